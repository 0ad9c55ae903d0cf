//! `support-bundle`: collects diagnostics into one plain-text file that the user can review before
//! sending. Text that might contain a secret is redacted.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use ha_core::base::time::Timestamp;
use serde::Serialize;
use tokio::process::Command;
use tokio_stream::StreamExt as _;

use super::Context;
use super::trust::new_file::NewFile;
use crate::clock;
use crate::exit::{Exit, Failure};
use crate::output::Progress;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum bytes per section. Longer output keeps its end.
const SECTION_MAX: usize = 8 << 20;
/// Local commands whose output is included.
const PROGRAMS: &[&str] = if ha_os::WINDOWS { WINDOWS } else { LINUX };
const WINDOWS: &[&str] = &[
    "cmd /d /c ver",
    "w32tm /query /status",
    "sc queryex ha-agent",
    "sc qc ha-agent",
    "wevtutil qe Application /q:*[System[Provider[@Name='ha-agent']]] /c:500 /rd:true /f:text",
    "ipconfig /all",
    "route print",
    "arp -a",
    "netsh advfirewall show allprofiles",
];
const LINUX: &[&str] = &[
    "uname -a",
    "cat /etc/os-release",
    "timedatectl",
    // `systemctl status` would show the arguments of a running action.
    "systemctl show ha-agent --no-pager -p UnitFileState,DropInPaths,ActiveState,SubState,StatusText,Result,ExecMainStatus,NRestarts,ActiveEnterTimestamp,MemoryCurrent,TasksCurrent",
    "journalctl -u ha-agent -n 5000 --no-pager -o short-iso-precise",
    "ip -details addr",
    "ip route show table all",
    "ip neigh",
    // `list tables` reads all set elements, and starts again at each lease renewal.
    "nft list chains",
    "df -h",
    "free -m",
];

pub(super) async fn run(ctx: &mut Context, file: Option<PathBuf>) -> Result<Exit, Failure> {
    let now = Timestamp(clock::unix_ms()).to_string();
    let stamp: String = now.chars().filter(char::is_ascii_alphanumeric).collect();
    let path = file.unwrap_or_else(|| PathBuf::from(format!("ha-support-{stamp}.txt")));
    let new_file = NewFile::create(&path)?;
    let mut progress = Progress::new(&ctx.out);
    let mut text = format!(
        "Support bundle from ha-cli {} at {now}. Contains server and client addresses, but no passwords or keys.\n",
        env!("CARGO_PKG_VERSION")
    );
    add_cluster_sections(ctx, &mut text, &mut progress).await;
    for program in PROGRAMS {
        progress.show(program, program);
        section(&mut text, program, &output(program).await);
    }
    if let Ok(agent) = ha_os::text::read(ha_os::paths::agent_config().as_ref(), 1 << 20) {
        section(
            &mut text,
            ha_os::paths::agent_config(),
            &ha_config::redact(&agent),
        );
    }
    progress.clear();
    std::fs::write(&path, &text)?;
    new_file.keep();
    done(ctx, &path, text.len())
}

fn done(ctx: &Context, path: &Path, bytes: usize) -> Result<Exit, Failure> {
    if ctx.out.is_json() {
        let made = serde_json::json!({ "file": path, "bytes": bytes });
        ctx.out.json(&made)?;
    } else {
        ctx.out.line(&format!(
            "wrote {}; review it before sending. It has system data from this machine \
             only, so run this command on the other nodes too",
            path.display()
        ))?;
    }
    Ok(Exit::Done)
}

/// Adds the cluster's sections. A failed request is recorded and does not stop the rest.
async fn add_cluster_sections(ctx: &mut Context, text: &mut String, progress: &mut Progress) {
    let mut note = |name: &str, output: Result<String, Failure>| {
        progress.show(name, name);
        let output = output.unwrap_or_else(|failure| format!("request failed: {failure}\n"));
        section(text, &format!("ha-cli {name}"), &output);
    };
    let status = ctx.cluster.status().await;
    let version = status.as_ref().map_or(0, |s| s.config_version);
    note("status", status.map(json));
    note(
        "explain vip",
        ctx.cluster.explain_vip(String::new()).await.map(json),
    );
    note("failovers", ctx.cluster.failovers(0).await.map(json));
    note("ca show", ctx.cluster.authorities().await.map(json));
    note(
        "config history",
        ctx.cluster.config_history(0).await.map(json),
    );
    if version > 0 {
        let shown = ctx.cluster.config_history(version).await;
        let shown = shown.map(|h| h.versions.into_iter().map(|v| v.text).collect::<String>());
        let shown = shown.map(|text| ha_config::redact(&text));
        note("config show", shown);
    }
    note("events", events(ctx).await);
}

async fn events(ctx: &mut Context) -> Result<String, Failure> {
    let mut events = ctx.cluster.events(0, String::new(), false, 0).await?;
    let mut text = String::new();
    while let Some(event) = events.next().await {
        let e = event?;
        let by = if e.by.is_empty() {
            String::new()
        } else {
            format!("  (by {})", e.by)
        };
        text += &format!("{}  {}  {}{by}\n", Timestamp(e.at_ms), e.kind, e.text);
    }
    Ok(text)
}

fn json(reply: impl Serialize) -> String {
    serde_json::to_string_pretty(&reply).unwrap_or_default()
}

fn section(text: &mut String, name: &str, output: &str) {
    let from = output.len().saturating_sub(SECTION_MAX);
    let from = (from..=output.len()).find(|at| output.is_char_boundary(*at));
    let output = &output[from.unwrap_or(0)..];
    *text += &format!("\n===== {name}\n{}\n", output.trim_end());
}

async fn output(line: &str) -> String {
    let mut words = line.split_whitespace();
    let Some(program) = words.next() else {
        return String::new();
    };
    let mut command = Command::new(program);
    command.args(words).stdin(Stdio::null()).kill_on_drop(true);
    match tokio::time::timeout(COMMAND_TIMEOUT, command.output()).await {
        Ok(Ok(output)) => [output.stdout, output.stderr]
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
            .concat(),
        Ok(Err(error)) => format!("cannot run the command: {error}"),
        Err(_) => format!("timed out after {COMMAND_TIMEOUT:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nft_reads_no_set_elements() {
        let mut commands = LINUX.iter().filter(|command| command.starts_with("nft "));
        assert!(commands.all(|c| ["nft list chains", "nft -t list ruleset"].contains(c)));
    }
}
