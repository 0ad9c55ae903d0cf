//! The `exchange` check: sends data and matches the response, in one or more steps, optionally
//! inside TLS.

use crate::pattern::{MatchSchedule, compiled};
use crate::progress::{ProbePhase, ProbeProgress, with_timeout};
use crate::tcp::{connect, reset_on_close};
use crate::tls::{TlsRequest, TrustStores, open};
use ha_core::model::check::{CheckResult, CheckStatus, ExchangeStep, Probe};
use std::io::ErrorKind;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

pub(crate) async fn probe(
    asked: &Probe,
    steps: &[ExchangeStep],
    stores: &TrustStores,
) -> CheckResult {
    let progress = ProbeProgress::default();
    with_timeout(asked, &progress, async {
        if let Some(options) = asked.kind.options().filter(|o| o.ssl) {
            let request = TlsRequest {
                sni: options.sni.as_deref(),
                verify: options.verify,
            };
            let mut stream = open(asked, request, stores, &progress).await?;
            take_all(&mut stream, steps, &progress).await?;
            reset_on_close(stream.get_ref().0);
        } else {
            let mut stream = connect(asked).await?;
            take_all(&mut stream, steps, &progress).await?;
            reset_on_close(&stream);
        }
        Ok(CheckResult::of(CheckStatus::L7Ok))
    })
    .await
}

async fn take_all(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    steps: &[ExchangeStep],
    progress: &ProbeProgress,
) -> Result<(), CheckResult> {
    progress.enter(ProbePhase::Answer);
    for (number, step) in steps.iter().enumerate() {
        take(stream, step).await.map_err(|found| {
            let text = match steps.len() {
                1 => found.text.clone(),
                _ => format!("step {}: {}", number + 1, found.text),
            };
            found.with_text(&text)
        })?;
    }
    Ok(())
}

async fn take(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    step: &ExchangeStep,
) -> Result<(), CheckResult> {
    let broken = |e: std::io::Error| {
        CheckResult::of(CheckStatus::L7Rsp).with_text(&format!("connection lost: {e}"))
    };
    if !step.send.is_empty() {
        stream.write_all(&step.send).await.map_err(broken)?;
        stream.flush().await.map_err(broken)?;
    }
    let Some(expect) = &step.expect else {
        return Ok(());
    };
    let pattern = compiled(expect)?;
    let (mut received, mut schedule) = (Vec::new(), MatchSchedule::default());
    let most = usize::try_from(step.within).unwrap_or(usize::MAX);
    loop {
        let mut part = [0; 4096];
        let room = part.len().min(most - received.len());
        let read = match stream.read(&mut part[..room]).await {
            // Many servers close a TLS connection without `close_notify`.
            Err(e) if e.kind() == ErrorKind::UnexpectedEof => 0,
            read => read.map_err(broken)?,
        };
        received.extend_from_slice(&part[..read]);
        let over = read == 0 || received.len() >= most;
        if schedule.is_due(received.len(), over) && pattern.is_match(&received) {
            return Ok(());
        }
        if over {
            let ended = if read == 0 {
                "before the connection closed"
            } else {
                "and more"
            };
            let text = format!(
                "expected {expect:?}, received {:?} {ended}",
                String::from_utf8_lossy(&received[..received.len().min(60)])
            );
            return Err(CheckResult::of(CheckStatus::L7Rsp).with_text(&text));
        }
    }
}
