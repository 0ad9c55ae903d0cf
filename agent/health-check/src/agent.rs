//! The `agent` check (HAProxy's agent-check): connects and reads one line, which `ha-core`
//! interprets.

use crate::progress::{ProbePhase, ProbeProgress, with_timeout};
use crate::tcp::connect;
use ha_core::base::text::is_control;
use ha_core::model::check::{AGENT_LINE_MAX, CheckResult, CheckStatus, Probe};
use tokio::io::AsyncReadExt as _;

pub(crate) async fn probe(asked: &Probe) -> CheckResult {
    let progress = ProbeProgress::default();
    with_timeout(asked, &progress, async {
        let mut stream = connect(asked).await?;
        progress.enter(ProbePhase::Answer);
        let mut line = Vec::new();
        let mut part = [0; AGENT_LINE_MAX];
        while line.len() < AGENT_LINE_MAX && !line.iter().any(|b| b"\r\n".contains(b)) {
            let room = AGENT_LINE_MAX - line.len();
            let read = stream.read(&mut part[..room]).await.map_err(|e| {
                CheckResult::of(CheckStatus::L7Rsp).with_text(&format!("connection lost: {e}"))
            })?;
            if read == 0 {
                break;
            }
            line.extend_from_slice(&part[..read]);
        }
        let line = String::from_utf8_lossy(&line);
        let line = line.split(['\r', '\n']).next().unwrap_or_default();
        // `with_text` would cut off the words at the end of a long line.
        Ok(CheckResult {
            text: line.replace(is_control, " "),
            ..CheckResult::of(CheckStatus::L7Ok)
        })
    })
    .await
}
