//! Checks against a cluster member: connectivity in both directions, latency, clock and version.

use super::{CheckOutcome, PreflightContext, PreflightStage};
use ha_core::state::trust::Digest;
use ha_node_transport::channels::{self, IdlePolicy};
use ha_os::{boot_now, wall_now};
use ha_proto::control as pb;
use ha_proto::control::control_client::ControlClient;
use ha_setup_bootstrap::JOIN_TIMEOUT;
use ha_trust::tls::{self, cause};
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;
use tonic::transport::Channel;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause between attempts to reach a member that may be starting.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// The number of round trips to measure.
const ROUNDS: usize = 5;
/// Several lease renewals and heartbeats must fit into one failover timeout.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(100);
/// A LAN is faster than this.
const ROUND_TRIP_LAN: Duration = Duration::from_millis(20);
/// A certificate is valid from one day before it was issued.
const CERTIFICATE_SKEW_MAX_MS: u64 = 86_400_000;
/// The acceptable clock skew in milliseconds. Skew shifts event times and maintenance windows.
const SKEW_MAX_MS: u64 = 1000;

const MEMBER: &str = "member";

/// Why a request to the member failed.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error("{0}")]
    OtherCluster(String),
    #[error("{0}")]
    Unreachable(String),
}

pub(super) async fn check(context: &PreflightContext<'_>) -> Vec<(&'static str, CheckOutcome)> {
    let Some(address) = context.member else {
        return Vec::new();
    };
    if !address.contains(':') {
        let found = format!("{address}: the port is missing");
        let remedy =
            format!("add the port of the member's `listen` address, such as {address}:7400");
        return vec![(MEMBER, CheckOutcome::failed(found, remedy))];
    }
    let channel = match channel(address, context.authority) {
        Ok(channel) => channel,
        Err(_) => {
            return vec![(
                MEMBER,
                CheckOutcome::failed(
                    format!("{address} is not a valid HOST:PORT"),
                    "use the `listen` address of any member",
                ),
            )];
        }
    };
    let mut client = ControlClient::new(channel);
    // A script may join a node just after it started the member.
    let patience = if context.stage == PreflightStage::Joining {
        JOIN_TIMEOUT
    } else {
        Duration::ZERO
    };
    match wait_for_member(&mut client, patience).await {
        Ok(()) => {}
        Err(why) => {
            return vec![(
                MEMBER,
                CheckOutcome::failed(
                    format!("{address}: {why}"),
                    "use the `listen` address of a running member, and open that port in the firewall",
                ),
            )];
        }
    }
    let mut rounds = Vec::new();
    let mut last = None;
    for _ in 0..ROUNDS {
        let began = (boot_now(), wall_now());
        match ask(&mut client, String::new()).await {
            Ok(reply) => {
                let took = boot_now() - began.0;
                rounds.push(took);
                last = Some((reply, began.1.0 + took.as_millis() as u64 / 2));
            }
            Err(why) => {
                return vec![(
                    MEMBER,
                    CheckOutcome::failed(
                        format!("{address}: {why}"),
                        "the connection is unstable: check that agent and the network",
                    ),
                )];
            }
        }
    }
    let mut outcomes = vec![(MEMBER, round_trip(address, &mut rounds))];
    if let Some((reply, here)) = last {
        outcomes.push(("skew", skew(reply.wall_ms.abs_diff(here))));
        outcomes.push(("version", version(&reply.version)));
    }
    outcomes.push(("way back", return_path(context, &mut client, address).await));
    outcomes
}

/// A joining node verifies the member's CA. A manual check trusts any peer and sends no secret.
fn channel(
    address: &str,
    authority: Option<Digest>,
) -> Result<Channel, Box<dyn std::error::Error + Send + Sync>> {
    let config = Arc::new(tls::client_by_fingerprint(authority)?);
    Ok(channels::channel(
        address,
        None,
        Arc::new(move || config.clone()),
        IdlePolicy::KeepAlive,
    )?)
}

async fn wait_for_member(
    client: &mut ControlClient<Channel>,
    patience: Duration,
) -> Result<(), RequestError> {
    let deadline = boot_now() + patience;
    loop {
        match ask(client, String::new()).await {
            Err(RequestError::Unreachable(_)) if boot_now() < deadline => {
                tokio::time::sleep(RETRY_INTERVAL).await
            }
            result => return result.map(drop),
        }
    }
}

async fn ask(
    client: &mut ControlClient<Channel>,
    listen: String,
) -> Result<pb::ReachReply, RequestError> {
    match tokio::time::timeout(REQUEST_TIMEOUT, client.reach(pb::ReachRequest { listen })).await {
        Ok(Ok(reply)) => Ok(reply.into_inner()),
        Ok(Err(status)) => Err(match cause(&status) {
            cause if tls::is_other_cluster(&status) => RequestError::OtherCluster(cause),
            cause => RequestError::Unreachable(cause),
        }),
        Err(_) => Err(RequestError::Unreachable(format!(
            "no answer within {REQUEST_TIMEOUT:?}"
        ))),
    }
}

fn round_trip(address: &str, rounds: &mut [Duration]) -> CheckOutcome {
    rounds.sort();
    let round = rounds[rounds.len() / 2];
    let found = format!("{address} answers in {:.1} ms", round.as_secs_f64() * 1e3);
    // A busy machine delays some answers, whereas a slow network delays all of them.
    if rounds[0] >= ROUND_TRIP_MAX {
        CheckOutcome::failed(
            found,
            format!("the round-trip time between members must be below {ROUND_TRIP_MAX:?}"),
        )
    } else if round >= ROUND_TRIP_MAX {
        CheckOutcome::warning(
            format!(
                "{found}, and at best in {:.1} ms",
                rounds[0].as_secs_f64() * 1e3
            ),
            format!(
                "check the load of both machines and of the network: round trips must stay below {ROUND_TRIP_MAX:?}"
            ),
        )
    } else if round >= ROUND_TRIP_LAN {
        CheckOutcome::warning(
            found,
            "set timing = \"wan\" in cluster.toml if the members are at different sites",
        )
    } else {
        CheckOutcome::ok(found)
    }
}

fn skew(apart: u64) -> CheckOutcome {
    let found = format!("the wall clocks are {apart} ms apart");
    if apart <= SKEW_MAX_MS {
        CheckOutcome::ok(found)
    } else if apart > CERTIFICATE_SKEW_MAX_MS {
        CheckOutcome::failed(
            found,
            "correct the wrong clock, or the nodes may reject each other's certificates",
        )
    } else {
        CheckOutcome::warning(found, "synchronise both machines with the same time source")
    }
}

fn version(other: &str) -> CheckOutcome {
    let own = env!("CARGO_PKG_VERSION");
    if other == own {
        CheckOutcome::ok(format!("{own}, the same as this node"))
    } else {
        CheckOutcome::warning(
            format!("{other}, but this node runs {own}"),
            "run the same version on all nodes once the upgrade is done",
        )
    }
}

/// Checks that the member can connect to this node's `listen` address.
async fn return_path(
    context: &PreflightContext<'_>,
    client: &mut ControlClient<Channel>,
    address: &str,
) -> CheckOutcome {
    // Listen during the request. If this fails, this node's agent may be listening already.
    let _listener = TcpListener::bind(context.config.listen);
    match ask(client, context.config.listen.to_string()).await {
        Err(why) => CheckOutcome::warning(why.to_string(), ""),
        Ok(reply) if reply.not_tried => CheckOutcome::warning(
            format!(
                "{address} did not try {}: {}",
                context.config.listen, reply.why_not
            ),
            "verify that the other members can reach this node at that address",
        ),
        Ok(reply) if reply.why_not.is_empty() => {
            CheckOutcome::ok(format!("{address} reaches {}", context.config.listen))
        }
        Ok(reply) => CheckOutcome::failed(
            format!(
                "{address} cannot reach {}: {}",
                context.config.listen, reply.why_not
            ),
            "open that port in the firewall, and set `listen` to the address that the other members see",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::*;

    #[test]
    fn a_busy_machine_on_a_fast_network_is_warned_and_not_refused() {
        let mut rounds = [130, 103, 4, 250, 101].map(Duration::from_millis);
        assert_eq!(round_trip("m:1", &mut rounds).0, Verdict::Warning);
    }

    #[test]
    fn latency_skew_and_version_are_assessed() {
        let ms = Duration::from_millis;
        assert_eq!(
            [ms(1), ms(20), ms(100)].map(|round| round_trip("m:1", &mut [round]).0),
            [Verdict::Ok, Verdict::Warning, Verdict::Failed]
        );
        assert_eq!(
            [0, 1000, 1001].map(|apart| skew(apart).0),
            [Verdict::Ok, Verdict::Ok, Verdict::Warning]
        );
        assert_eq!(
            [env!("CARGO_PKG_VERSION"), "9.9.9"].map(|other| version(other).0),
            [Verdict::Ok, Verdict::Warning]
        );
    }
}
