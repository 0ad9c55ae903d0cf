//! The `tls_hello` check, which sends a ClientHello (RFC 5246, section 7.4.1.2) and reads the start
//! of the reply. It derives no keys, so it can offer cipher suites that rustls does not implement.

use super::failed;
use crate::progress::{ProbePhase, ProbeProgress, with_timeout};
use crate::tcp::{connect, reset_on_close};
use ha_core::model::check::{CheckResult, CheckStatus, Probe};
use rustls::pki_types::DnsName;
use std::net::IpAddr;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

const ALERT: u8 = 21;
const HANDSHAKE: u8 = 22;
const TLS_1_2: u16 = 0x0303;

/// The TLS 1.2 suites of rustls, by IANA number: ECDHE with AES-GCM or ChaCha20.
const MODERN: &[u16] = &[0xc02b, 0xc02c, 0xc02f, 0xc030, 0xcca8, 0xcca9];
/// Older suites, by the feature that rustls lacks.
#[rustfmt::skip]
const OLD: [(&str, &[u16]); 3] = [
    ("ECDHE and CBC", &[0xc023, 0xc024, 0xc027, 0xc028, 0xc009, 0xc00a, 0xc013, 0xc014, 0xc012]),
    ("DHE key exchange", &[0x9e, 0x9f, 0xccaa, 0x67, 0x6b, 0x33, 0x39, 0x16, 0x40, 0x6a, 0x32, 0x38]),
    ("RSA key exchange", &[0x9c, 0x9d, 0x3c, 0x3d, 0x2f, 0x35, 0x0a, 0x05, 0x04]),
];
/// Signals secure renegotiation (RFC 5746), without which some servers refuse a client.
const RENEGOTIATION: u16 = 0x00ff;
/// X25519, P-256, P-384 and P-521.
const GROUPS: &[u16] = &[29, 23, 24, 25];
/// RSA, RSA-PSS, ECDSA and DSA with SHA-2 and SHA-1, and Ed25519.
const SIGNATURES: &[u16] = &[
    0x0401, 0x0501, 0x0601, 0x0201, 0x0804, 0x0805, 0x0806, 0x0403, 0x0503, 0x0603, 0x0203, 0x0402,
    0x0202, 0x0807,
];

enum Reply {
    Hello { version: u16, suite: u16 },
    Alert,
}

/// As in HAProxy, an alert passes too: it shows that a TLS server is answering.
pub(crate) async fn probe(asked: &Probe, sni: Option<&str>) -> CheckResult {
    let progress = ProbeProgress::default();
    with_timeout(asked, &progress, async {
        greet(asked, sni, &all_suites(), &progress).await?;
        Ok(CheckResult::of(CheckStatus::L6Ok))
    })
    .await
}

/// After a failed handshake, explains it if the server has no version or suite in common with
/// rustls. The error cannot tell: OpenSSL sends a general alert, and Windows resets the connection.
pub(super) async fn outdated(asked: &Probe, sni: Option<&str>) -> Option<String> {
    let progress = ProbeProgress::default();
    let asking = async {
        let modern = greet(asked, sni, MODERN, &progress).await;
        if matches!(
            modern,
            Ok(Reply::Hello {
                version: TLS_1_2,
                ..
            })
        ) {
            return None;
        }
        greet(asked, sni, &all_suites(), &progress).await.ok()
    };
    let reply = tokio::time::timeout(asked.within / 2, asking).await;
    let Reply::Hello { version, suite } = reply.ok()?? else {
        return None;
    };
    let (lacking, _) = OLD.iter().find(|(_, suites)| suites.contains(&suite))?;
    let offered = match version {
        TLS_1_2 => &format!("TLS 1.2 with {lacking}"),
        0x0302 => "TLS 1.1",
        0x0301 => "TLS 1.0",
        _ => "SSL 3.0",
    };
    Some(format!(
        "server needs {offered}: enable TLS 1.2 with ECDHE and AES-GCM, or use a `tls_hello` check"
    ))
}

fn all_suites() -> Vec<u16> {
    let old = OLD.iter().flat_map(|(_, suites)| *suites);
    MODERN.iter().chain(old).copied().collect()
}

async fn greet(
    asked: &Probe,
    sni: Option<&str>,
    suites: &[u16],
    progress: &ProbeProgress,
) -> Result<Reply, CheckResult> {
    let hello = client_hello(sni, suites)?;
    let mut stream = connect(asked).await?;
    reset_on_close(&stream);
    progress.enter(ProbePhase::Hello);
    let lost = |e: std::io::Error| failed(&format!("no reply to the TLS hello: {e}"));
    stream.write_all(&hello).await.map_err(lost)?;
    let mut record = [0; 5];
    stream.read_exact(&mut record).await.map_err(lost)?;
    match record {
        [ALERT, 3, ..] => return Ok(Reply::Alert),
        [HANDSHAKE, 3, ..] => {}
        _ => {
            let start = record.escape_ascii();
            return Err(failed(&format!("the reply is not TLS: \"{start}\"")));
        }
    }
    // The message's type and length, the version, 32 random bytes and the session ID's length.
    let mut start = [0; 39];
    stream.read_exact(&mut start).await.map_err(lost)?;
    let mut session = vec![0; start[38].into()];
    stream.read_exact(&mut session).await.map_err(lost)?;
    Ok(Reply::Hello {
        version: u16::from_be_bytes([start[4], start[5]]),
        suite: stream.read_u16().await.map_err(lost)?,
    })
}

fn client_hello(sni: Option<&str>, suites: &[u16]) -> Result<Vec<u8>, CheckResult> {
    let extension = |number: u8, data: &[u8]| [&[0, number][..], &with_length(data)].concat();
    let mut extensions = Vec::new();
    // An address is not allowed as SNI.
    if let Some(name) = sni.filter(|name| name.parse::<IpAddr>().is_err()) {
        DnsName::try_from(name)
            .map_err(|_| failed(&format!("{name} is not a valid TLS server name")))?;
        let host_name = [&[0][..], &with_length(name.as_bytes())].concat();
        extensions.extend(extension(0, &with_length(&host_name)));
    }
    // Extended master secret, groups, uncompressed points and signature algorithms.
    extensions.extend(extension(23, &[]));
    extensions.extend(extension(10, &list(GROUPS)));
    extensions.extend(extension(11, &[1, 0]));
    extensions.extend(extension(13, &list(SIGNATURES)));
    let body = [
        &TLS_1_2.to_be_bytes()[..],
        // The 32 random bytes. No key depends on them.
        b"ha-agent health check, TLS hello",
        // No session ID.
        &[0],
        &list(&[suites, &[RENEGOTIATION]].concat()),
        // No compression.
        &[1, 0],
        &with_length(&extensions),
    ];
    // Message type 1, whose length has three bytes, in a record that TLS 1.0 servers accept.
    let message = [&[1, 0][..], &with_length(&body.concat())].concat();
    Ok([&[HANDSHAKE, 3, 1][..], &with_length(&message)].concat())
}

fn list(numbers: &[u16]) -> Vec<u8> {
    let bytes: Vec<u8> = numbers.iter().flat_map(|n| n.to_be_bytes()).collect();
    with_length(&bytes)
}

/// A DNS name has at most 253 bytes, so every length fits.
fn with_length(data: &[u8]) -> Vec<u8> {
    [&(data.len() as u16).to_be_bytes()[..], data].concat()
}
