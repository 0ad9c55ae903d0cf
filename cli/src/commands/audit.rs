//! `audit`: prints and verifies the audit log.

use std::path::{Path, PathBuf};

use ha_core::base::text::printable;
use ha_core::state::events::label::label;
use ha_os::text::{self, LineReader, ReadError};
use ha_trust::audit::{self, AuditVerifier};
use serde_json::json;
use tokio_stream::StreamExt as _;

use super::Context;
use crate::args::AuditCommand;
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::paint::Tint;

/// The limit for one line of a file, far above any entry or syslog message.
const LINE_MAX: usize = 16 << 20;

pub(super) async fn run(ctx: &mut Context, command: AuditCommand) -> Result<Exit, Failure> {
    match command {
        AuditCommand::Show { files, grep } => {
            let out = ctx.out;
            read(ctx, &files, &mut |line| print(&out, line, &grep)).await?;
            Ok(Exit::Done)
        }
        AuditCommand::Verify { files } => verify(ctx, &files).await,
    }
}

/// The last entry of the audit log, as its node reports it.
struct End {
    node: String,
    lines: u64,
    hash: String,
}

/// Passes each line to `each`, from `files` or else from the connected node.
async fn read(
    ctx: &mut Context,
    files: &[PathBuf],
    each: &mut dyn FnMut(&str) -> Result<(), Failure>,
) -> Result<Option<End>, Failure> {
    if !files.is_empty() {
        for file in files {
            from_file(file, each)?;
        }
        return Ok(None);
    }
    let mut pieces = ctx.cluster.audit().await?;
    let (mut end, mut rest) = (None, Vec::new());
    while let Some(piece) = pieces.next().await {
        let piece = piece?;
        end = end.or(Some(End {
            node: piece.node,
            lines: piece.lines,
            hash: piece.hash,
        }));
        rest.extend_from_slice(&piece.text);
        let Some(whole) = rest.iter().rposition(|b| *b == b'\n') else {
            continue;
        };
        for line in String::from_utf8_lossy(&rest[..whole]).lines() {
            each(line)?;
        }
        rest.drain(..=whole);
    }
    Ok(end)
}

fn from_file(
    path: &Path,
    each: &mut dyn FnMut(&str) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let wrong = |e: ReadError| {
        Failure::new(Exit::Usage, format!("{}: {e}", path.display()))
            .remedy("give a readable copy of the audit log, or no file to read the node's log")
    };
    let source = text::open_argument(path).map_err(|e| wrong(e.into()))?;
    let mut lines = LineReader::new(source, LINE_MAX).map_err(wrong)?;
    while let Some(line) = lines.next_line().map_err(wrong)? {
        each(&line)?;
    }
    Ok(())
}

/// Prints an entry that matches `grep`. Its text is not reworded, so that it matches other copies.
fn print(out: &Output, stored: &str, grep: &str) -> Result<(), Failure> {
    let Some(line) = audit::read(stored) else {
        return Ok(());
    };
    let kind = label(&line.kind);
    if !stored.contains(grep) && kind != grep {
        return Ok(());
    }
    if out.is_json() {
        return out.json_line(&line);
    }
    let by = if line.by.is_empty() {
        String::new()
    } else {
        format!("  (by {})", line.by)
    };
    let when = out.painter.paint(&printable(&line.at), Tint::Quiet);
    let text = printable(&line.text);
    out.line(&format!("{when}  {kind:<19}  {text}{}", printable(&by)))
}

async fn verify(ctx: &mut Context, files: &[PathBuf]) -> Result<Exit, Failure> {
    let mut verdict = AuditVerifier::default();
    let mut hashes = Vec::new();
    let mut verify_line = |line: &str| {
        verdict.read(line);
        hashes.push((verdict.last, verdict.hash.clone()));
        // The entry that the node reports as its last is among the most recent ones.
        if hashes.len() > 2000 {
            hashes.drain(..1000);
        }
        Ok(())
    };
    let end = read(ctx, files, &mut verify_line).await?;
    verdict.finish();
    let missing = end.as_ref().and_then(|end| {
        let known = hashes.iter().find(|(n, _)| *n == end.lines);
        let is_there = end.lines == 0 || known.is_some_and(|(_, hash)| *hash == end.hash);
        let message = format!(
            "{} wrote {} audit log entries, but the last one is missing or was changed",
            end.node, end.lines
        );
        (!is_there).then_some(message)
    });
    let is_unread = !files.is_empty() && verdict.first == 0 && verdict.is_intact();
    let is_good = verdict.is_intact() && missing.is_none() && !is_unread;
    if ctx.out.is_json() {
        ctx.out.json(&json!({
            "good": is_good, "trail": verdict, "end": missing,
            "node": end.as_ref().map(|end| end.node.as_str()),
        }))?;
    } else {
        for fault in &verdict.faults {
            ctx.out.line(&fault.to_string())?;
        }
        if verdict.more > 0 {
            ctx.out.line(&format!("and {} more", verdict.more))?;
        }
    }
    if is_unread {
        return Err(Failure::new(Exit::Unexpected, "no audit log entries found, so nothing was verified")
            .remedy("use a file with one unchanged entry on each line, as `ha-cli audit show --output json` writes it"));
    }
    if !is_good {
        let message = missing.unwrap_or_else(|| "audit log verification failed".to_owned());
        return Err(Failure::new(Exit::Unexpected, message)
            .remedy("compare it with another node's audit log or the copy on a syslog server"));
    }
    if !ctx.out.is_json() {
        ctx.out.line(&summary(&verdict))?;
    }
    Ok(Exit::Done)
}

fn summary(verdict: &AuditVerifier) -> String {
    if verdict.first == 0 {
        return "no audit log entries found".to_owned();
    }
    let (first, last) = (verdict.first, verdict.last);
    let mut text = format!(
        "entries {first} to {last} are intact; last hash {}",
        verdict.hash
    );
    if verdict.repeated > 0 {
        text += &format!("; duplicates: {}", verdict.repeated);
    }
    if verdict.others > 0 {
        text += &format!("; unrelated lines: {}", verdict.others);
    }
    text
}
