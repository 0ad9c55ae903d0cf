//! Collects diagnostics into one plain text that the user can review before sending it. Text that
//! might contain a secret is redacted.

pub mod this_agent;

use crate::CallError;
use ha_core::base::time::Timestamp;
use ha_proto::control as pb;
use serde::Serialize;
use std::fmt::Display;
use std::io;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::Command;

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

/// A client of the Control API whose requests time out.
pub trait Cluster {
    async fn status(&mut self) -> Result<pb::StatusReply, CallError>;
    async fn explain_vip(&mut self) -> Result<pb::ExplainVipReply, CallError>;
    async fn failovers(&mut self) -> Result<pb::FailoversReply, CallError>;
    async fn authorities(&mut self) -> Result<pb::AuthoritiesReply, CallError>;
    async fn config_history(&mut self, version: u64) -> Result<pb::ConfigHistoryReply, CallError>;
    async fn events(&mut self) -> Result<Vec<pb::EventRecord>, CallError>;
}

pub fn file_name(now: Timestamp) -> String {
    let mut stamp = now.to_string();
    stamp.retain(|c| c.is_ascii_alphanumeric());
    format!("ha-support-{stamp}.txt")
}

/// A support bundle in the making. A section that fails is recorded and does not stop the rest.
pub struct Bundle {
    header: String,
    /// One line for each section that is missing or incomplete.
    gaps: String,
    sections: String,
}

impl Bundle {
    pub fn new(program: &str, now: Timestamp) -> Bundle {
        let version = env!("CARGO_PKG_VERSION");
        Bundle {
            header: format!(
                "Support bundle from {program} {version} at {now}. Contains server and client addresses, but no passwords or keys.\n"
            ),
            gaps: String::new(),
            sections: String::new(),
        }
    }

    /// Adds a line to the beginning of the bundle.
    pub fn note(&mut self, line: &str) {
        self.header.extend([line, "\n"]);
    }

    pub async fn add_cluster(&mut self, cluster: &mut impl Cluster) {
        let status = cluster.status().await;
        let version = status.as_ref().map_or(0, |s| s.config_version);
        self.add_reply("status", status.map(json));
        self.add_reply("explain vip", cluster.explain_vip().await.map(json));
        self.add_reply("failovers", cluster.failovers().await.map(json));
        self.add_reply("ca show", cluster.authorities().await.map(json));
        self.add_reply("config history", cluster.config_history(0).await.map(json));
        if version > 0 {
            let shown = cluster.config_history(version).await;
            let shown = shown.map(|h| h.versions.into_iter().map(|v| v.text).collect::<String>());
            self.add_reply("config show", redacted(|| shown).await);
        }
        let events = cluster.events().await;
        self.add_reply(
            "events",
            events.map(|all| all.iter().map(event_line).collect()),
        );
    }

    /// Adds what this process may read of its machine. `progress` receives each command.
    pub async fn add_machine(&mut self, mut progress: impl FnMut(&str)) {
        let account = ha_os::users::name(ha_os::users::current()).await;
        self.note(&format!(
            "The system data was read with the account {account}."
        ));
        for program in PROGRAMS {
            progress(program);
            self.add_command(program, COMMAND_TIMEOUT).await;
        }
        if let Some(log) = this_agent::recent_log() {
            self.add_section("recent log of the running agent", &log);
        }
        let path = this_agent::CONFIG_PATH.get().cloned();
        let path = path.unwrap_or_else(|| ha_os::paths::agent_config().into());
        let name = path.display().to_string();
        match redacted(move || ha_os::text::read(&path, 1 << 20)).await {
            Ok(text) => self.add_section(&name, &text),
            Err(why) => self.add_gap(&name, &why),
        }
    }

    pub fn finish(self) -> String {
        let heading = if self.gaps.is_empty() {
            ""
        } else {
            "\n===== Missing or incomplete\n"
        };
        [&self.header, heading, &self.gaps, &self.sections].concat()
    }

    fn add_reply(&mut self, command: &str, reply: Result<String, impl Display>) {
        let name = format!("ha-cli {command}");
        let text = reply.unwrap_or_else(|why| {
            self.add_gap(&name, &why.to_string());
            format!("request failed: {why}")
        });
        self.add_section(&name, &text);
    }

    async fn add_command(&mut self, line: &str, within: Duration) {
        let (output, errors) = match tokio::time::timeout(within, run(line)).await {
            Ok(Ok(ran)) => ran,
            Ok(Err(error)) => (String::new(), format!("cannot run the command: {error}")),
            Err(_) => (String::new(), format!("timed out after {within:?}")),
        };
        // Without permission, `journalctl` can print a hint and still succeed.
        if !errors.is_empty() {
            self.add_gap(line, &errors);
        }
        self.add_section(line, &(output + &errors));
    }

    fn add_gap(&mut self, name: &str, why: &str) {
        self.gaps += &format!(
            "{name}: {}\n",
            why.trim().lines().next().unwrap_or_default()
        );
    }

    fn add_section(&mut self, name: &str, text: &str) {
        let text = &text[text.ceil_char_boundary(text.len().saturating_sub(SECTION_MAX))..];
        self.sections
            .extend(["\n===== ", name, "\n", text.trim_end(), "\n"]);
    }
}

/// Reads and redacts a configuration file on a thread that may block.
async fn redacted<E: Display + Send + 'static>(
    read: impl FnOnce() -> Result<String, E> + Send + 'static,
) -> Result<String, String> {
    let work = tokio::task::spawn_blocking(|| read().map(|text| ha_config::redact(&text)));
    let text = work.await.map_err(|error| error.to_string())?;
    text.map_err(|error| error.to_string())
}

fn event_line(event: &pb::EventRecord) -> String {
    let by = match event.by.as_str() {
        "" => String::new(),
        by => format!("  (by {by})"),
    };
    format!(
        "{}  {}  {}{by}\n",
        Timestamp(event.at_ms),
        event.kind,
        event.text
    )
}

fn json(reply: impl Serialize) -> String {
    serde_json::to_string_pretty(&reply).unwrap_or_default()
}

/// Returns a command's output and its errors, which include a failed exit status.
async fn run(line: &str) -> io::Result<(String, String)> {
    let mut words = line.split_whitespace();
    let mut child = Command::new(words.next().unwrap_or_default())
        .args(words)
        // The tools of systemd would report to it in the agent's name.
        .env_remove("NOTIFY_SOCKET")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
    let (output, mut errors, status) = tokio::try_join!(tail(stdout), tail(stderr), child.wait())?;
    if !status.success() {
        errors += &status.to_string();
    }
    Ok((output, errors))
}

/// Reads a pipe to its end, and keeps the last [`SECTION_MAX`] bytes.
async fn tail(pipe: Option<impl AsyncRead + Unpin>) -> io::Result<String> {
    let (mut pipe, mut bytes) = (pipe.ok_or(io::ErrorKind::BrokenPipe)?, Vec::new());
    while (&mut pipe).take(1 << 20).read_to_end(&mut bytes).await? > 0 {
        bytes.drain(..bytes.len().saturating_sub(SECTION_MAX));
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nft_reads_no_set_elements() {
        let mut commands = LINUX.iter().filter(|command| command.starts_with("nft "));
        assert!(commands.all(|c| ["nft list chains", "nft -t list ruleset"].contains(c)));
    }

    #[tokio::test]
    async fn missing_sections_are_listed_first() {
        let mut bundle = Bundle::new("a test", Timestamp(0));
        for command in ["echo fine", "false", "cat /no/such/file", "no-such-program"] {
            bundle.add_command(command, Duration::from_secs(60)).await;
        }
        bundle.add_reply("ca show", Err("no quorum".to_owned()));
        let text = bundle.finish();
        let gaps = text.split("\n===== ").nth(1).unwrap().lines().skip(1);
        let names = Vec::from_iter(gaps.map(|line| line.split_once(": ").unwrap().0));
        assert_eq!(
            names,
            [
                "false",
                "cat /no/such/file",
                "no-such-program",
                "ha-cli ca show"
            ]
        );
        assert!(text.contains("===== echo fine\nfine\n"), "{text}");
    }

    #[tokio::test]
    async fn long_output_keeps_its_end() {
        let long = "x".repeat(SECTION_MAX) + "end";
        let kept = tail(Some(long.as_bytes())).await.unwrap();
        assert!(kept.len() == SECTION_MAX && kept.ends_with("end"));
    }
}
