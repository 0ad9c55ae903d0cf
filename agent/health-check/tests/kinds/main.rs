//! Tests each check kind against servers that are healthy, faulty, slow or stopped.

#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a test that cannot go on fails; its tasks belong to its runtime"
)]

mod local;
mod network;
mod peers;
mod privileges;
mod responses;
mod tls;

use ha_core::model::check::{CheckKind, CheckResult, Probe};
use ha_health_check::{CheckContext, probe};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

const LOCALHOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// Enough for a loaded machine. Checks that must time out get less.
const WITHIN: Duration = Duration::from_secs(30);

/// Runs a check against a local port.
async fn found(kind: &CheckKind, port: u16, within: Duration) -> CheckResult {
    found_on(kind, port, within, CheckContext::default()).await
}

async fn found_on(
    kind: &CheckKind,
    port: u16,
    within: Duration,
    context: CheckContext,
) -> CheckResult {
    let asked: Probe = kind
        .probe(LOCALHOST, Some(port), within)
        .expect("it has a port");
    // A check must end after its timeout, whatever the server does.
    let bound = within + WITHIN;
    let found = tokio::time::timeout(bound, probe(asked, Arc::new(context))).await;
    found.expect("a check ends")
}

/// A port with no listener.
fn closed() -> u16 {
    let listener = std::net::TcpListener::bind(SocketAddr::new(LOCALHOST, 0)).expect("a free port");
    listener.local_addr().expect("bound").port()
}
