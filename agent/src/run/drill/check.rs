//! Tests from a standby that the VIP owner answers on every port and transfers data intact.

use crate::run::probe_client::{ProbeError, greet, identify};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use ha_api::context::Context;
use ha_core::base::hex;
use ha_core::base::id::NodeId;
use ha_core::base::time::Instant;
use ha_core::base::units::millis;
use ha_core::control::drill::{
    TRANSFER_BYTES, TRANSFER_CHUNK, TRANSFER_REQUEST, TRANSFER_TIMEOUT, fill,
};
use ha_core::control::vip_probe::{PortKind, ProbeTarget, STEP_TIMEOUT};
use ha_core::model::VirtualIp;
use ha_core::state::Facts;
use ha_os::boot_now;
use ha_proto::control as pb;
use ring::digest::{Context as Hash, SHA256, SHA256_OUTPUT_LEN};
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Ports whose turn comes later than this are reported as not tested.
const PORTS_WITHIN: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
const PORTS_AT_ONCE: usize = 8;

/// The proxied ports among `targets` come first. Without one there is no transfer.
pub(super) async fn run(cx: &Context, targets: Vec<ProbeTarget>) -> pb::DrillCheck {
    let (facts, deadline) = (cx.consensus.facts(), boot_now() + PORTS_WITHIN);
    let tests = stream::iter(targets.clone().into_iter().enumerate());
    let tests = tests.map(|(i, target)| test_port(cx, target, deadline).map(move |r| (i, r)));
    // A port that is retried until the deadline must not hold up the later ones.
    let answers: BTreeMap<_, _> = tests.buffer_unordered(PORTS_AT_ONCE).collect().await;
    let answers = Vec::from_iter(answers.into_values());
    let is_proxied = |target: &&ProbeTarget| target.kind == PortKind::Proxied;
    let reachable = answers.iter().position(Result::is_ok);
    let mut done = pb::DrillTransfer {
        bytes: TRANSFER_BYTES as u64,
        ..pb::DrillTransfer::default()
    };
    let transferred = match reachable.map(|index| &targets[index]).filter(is_proxied) {
        Some(target) => transfer(&facts, *target, &mut done).await,
        None => Err("no port of the proxy is reachable".to_owned()),
    };
    done.error = transferred.err().unwrap_or_default();
    let ports = targets
        .iter()
        .zip(answers)
        .map(|(target, answer)| pb::DrillPort {
            address: target.at.to_string(),
            answered_by: answer
                .as_ref()
                .map(|n| facts.node_name(*n))
                .unwrap_or_default(),
            error: answer.err().unwrap_or_default(),
        });
    pb::DrillCheck {
        ports: ports.collect(),
        transfer: targets.first().filter(is_proxied).map(|_| done),
        ..pb::DrillCheck::default()
    }
}

/// Tries twice, because a source port may meet the remains of a connection that a fault cut.
pub(super) async fn twice<T, F: Future<Output = Result<T, ProbeError>>>(
    attempt: impl Fn() -> F,
) -> Result<T, ProbeError> {
    match attempt().await {
        Ok(done) => Ok(done),
        Err(_) => attempt().await,
    }
}

async fn test_port(cx: &Context, target: ProbeTarget, deadline: Instant) -> Result<NodeId, String> {
    if boot_now() > deadline {
        return Err(format!("not tested within {PORTS_WITHIN:?}"));
    }
    let config = cx.consensus.facts().config.clone();
    let has_on_gain = |v: &VirtualIp| v.address == target.at.ip() && v.floating.on_gain.is_some();
    let may_be_starting =
        target.kind == PortKind::Local && config.virtual_ips.iter().any(has_on_gain);
    loop {
        let answer = twice(|| identify(cx, target, STEP_TIMEOUT)).await;
        if answer.is_ok() || !may_be_starting || boot_now() > deadline {
            return answer.map_err(|error| error.to_string());
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

async fn transfer(
    facts: &Facts,
    target: ProbeTarget,
    done: &mut pb::DrillTransfer,
) -> Result<(), String> {
    let greeted = twice(|| greet(target, TRANSFER_REQUEST, STEP_TIMEOUT)).await;
    let (mut stream, node) = greeted.map_err(|error| error.to_string())?;
    done.answered_by = facts.node_name(node);
    let why = match tokio::time::timeout(TRANSFER_TIMEOUT, exchange(&mut stream, done)).await {
        Ok(Ok(())) => return Ok(()),
        Ok(Err(error)) => error.kind().to_string(),
        Err(_) => {
            format!("not finished within {TRANSFER_TIMEOUT:?}; check the MTU and the offloads")
        }
    };
    let direction = match done.upload_received.is_empty() {
        true => "upload to",
        false => "download from",
    };
    Err(format!("the {direction} {} failed: {why}", target.at))
}

async fn exchange(stream: &mut TcpStream, done: &mut pb::DrillTransfer) -> io::Result<()> {
    let (mut chunk, mut digest) = (vec![0; TRANSFER_CHUNK], [0; SHA256_OUTPUT_LEN]);
    let (began, mut hash) = (boot_now(), Hash::new(&SHA256));
    let mut state = began.0;
    for _ in 0..TRANSFER_BYTES / TRANSFER_CHUNK {
        fill(&mut state, &mut chunk);
        hash.update(&chunk);
        stream.write_all(&chunk).await?;
        tokio::task::yield_now().await;
    }
    done.upload_sent = hex::encode(hash.finish().as_ref());
    stream.read_exact(&mut digest).await?;
    done.upload_received = hex::encode(&digest);
    done.upload_ms = millis(boot_now().saturating_since(began));

    let (began, mut hash) = (boot_now(), Hash::new(&SHA256));
    for _ in 0..TRANSFER_BYTES / TRANSFER_CHUNK {
        stream.read_exact(&mut chunk).await?;
        hash.update(&chunk);
    }
    done.download_received = hex::encode(hash.finish().as_ref());
    stream.read_exact(&mut digest).await?;
    done.download_sent = hex::encode(&digest);
    done.download_ms = millis(boot_now().saturating_since(began));
    Ok(())
}
