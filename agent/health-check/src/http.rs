//! The `http` and `https` checks: send a request, and test the status and the start of the body.

mod response;

use crate::CheckContext;
use crate::pattern::{MatchSchedule, compiled};
use crate::progress::{ProbePhase, ProbeProgress, with_timeout};
use crate::tcp::connect;
use crate::tls::{TlsRequest, open};
use ha_core::base::network::host_without_port;
use ha_core::model::check::{CheckResult, CheckStatus, HttpCheck, Probe, WITHIN_MAX};
use ha_core::model::secrets::PLACEHOLDER;
use response::Response;
use std::net::SocketAddr;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};

pub(crate) async fn probe(asked: &Probe, check: &HttpCheck, context: &CheckContext) -> CheckResult {
    let (progress, to) = (ProbeProgress::default(), asked.to());
    with_timeout(asked, &progress, async {
        let path = path_with_secret(check, context).await?;
        let Some(tls) = &check.tls else {
            let stream = connect(asked).await?;
            progress.enter(ProbePhase::Answer);
            return ask(stream, to, check, &path).await;
        };
        let host = check.host.as_deref().map(host_without_port);
        let request = TlsRequest {
            sni: tls.sni.as_deref().or(host),
            verify: tls.verify,
        };
        let stream = open(asked, request, &context.tls, &progress).await?;
        progress.enter(ProbePhase::Answer);
        ask(stream, to, check, &path).await
    })
    .await
}

async fn path_with_secret(
    check: &HttpCheck,
    context: &CheckContext,
) -> Result<String, CheckResult> {
    let Some(name) = &check.secret else {
        return Ok(check.path.clone());
    };
    let read = context.secrets.wait().await;
    let why = match read(name) {
        Ok(value) if value.chars().all(|c| c.is_ascii_graphic()) => {
            return Ok(check.path.replace(PLACEHOLDER, &value));
        }
        Ok(_) => format!("secret {name} has a space or a character that a URL cannot contain"),
        Err(result) => return Err(result),
    };
    Err(CheckResult::of(CheckStatus::SockErr).with_text(&why))
}

async fn ask(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    to: SocketAddr,
    check: &HttpCheck,
    path: &str,
) -> Result<CheckResult, CheckResult> {
    let bad = |why: &str| {
        CheckResult::of(CheckStatus::L7Rsp).with_text(&format!("no valid HTTP response: {why}"))
    };
    // The configuration allows no space or control character in any of these.
    let method = &check.method;
    let host = check.host.clone().unwrap_or_else(|| to.to_string());
    // As in HAProxy. Servers answer 411 if a method that takes a body has no length.
    let length = match method.as_str() {
        "GET" | "HEAD" | "OPTIONS" | "DELETE" => "",
        _ => "content-length: 0\r\n",
    };
    let request = format!(
        "{method} {path} HTTP/1.1\r\nhost: {host}\r\nuser-agent: ha-agent (health check)\r\nconnection: close\r\n{length}\r\n"
    );
    let lost = |e: std::io::Error| bad(&e.to_string());
    stream.write_all(request.as_bytes()).await.map_err(lost)?;
    stream.flush().await.map_err(lost)?;
    let response = Response::read(stream, method == "HEAD").await;
    evaluate(response.map_err(|why| bad(&why))?, check).await
}

async fn evaluate(
    response: Response<impl AsyncRead + Unpin>,
    check: &HttpCheck,
) -> Result<CheckResult, CheckResult> {
    let status = response.status;
    let wanted = |(from, to): &(u16, u16)| (*from..=*to).contains(&status);
    if !check.status.iter().any(wanted) {
        let ranges: Vec<String> = check.status.iter().map(range).collect();
        let text = format!("expected status {}, received {status}", ranges.join(", "));
        return Err(CheckResult::of(CheckStatus::L7Sts)
            .with_code(status)
            .with_text(&text));
    }
    if let Some(expect) = &check.expect {
        let pattern = compiled(expect)?;
        let found = |received: &[u8]| pattern.is_match(received);
        if !body_matches(response, found).await {
            return Err(CheckResult::of(CheckStatus::L7Rsp)
                .with_code(status)
                .with_text(&format!("the body does not match {expect:?}")));
        }
    }
    Ok(CheckResult::of(CheckStatus::L7Ok).with_code(status))
}

/// Whether the start of the body matches.
async fn body_matches(
    mut response: Response<impl AsyncRead + Unpin>,
    found: impl Fn(&[u8]) -> bool,
) -> bool {
    let (mut received, mut schedule) = (Vec::new(), MatchSchedule::default());
    while received.len() < WITHIN_MAX as usize && response.read_body(&mut received).await {
        received.truncate(WITHIN_MAX as usize);
        if schedule.is_due(received.len(), false) && found(&received) {
            return true;
        }
    }
    found(&received)
}

fn range((from, to): &(u16, u16)) -> String {
    if from == to {
        from.to_string()
    } else {
        format!("{from}-{to}")
    }
}
