//! The peer network, which delays, drops, duplicates and partitions. The product's code answers the
//! calls.

use super::forgery;
use super::planted::Planted;
use super::scheduler::{self, WORLD};
use super::stalls::DRIVER;
use super::tamper;
use super::trace;
use super::universe::Universe;
use ha_core::base::id::NodeId;
use ha_core::control::revert_guard::{HistoryReply, HistoryRequest};
use ha_node::environment::{Call, CallError, CallTarget};
use ha_node::incoming::handle_request;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

#[derive(Debug, Default)]
pub struct Network {
    /// Blocked directions.
    pub cut: BTreeSet<(usize, usize)>,
    /// Additional time per packet.
    pub slow: BTreeMap<(usize, usize), Duration>,
    /// Packet loss per thousand.
    pub loss: u64,
    /// Higher packet loss for single directions.
    pub lossy: BTreeMap<(usize, usize), u64>,
    /// The node that `lossy` affects.
    pub lossy_node: Option<usize>,
    /// A node with limited bandwidth, in bytes per millisecond.
    pub thin: Option<(usize, u64)>,
    /// Additional delay of a `Release`.
    pub late_release: Duration,
    /// The target of the current handover. Only a planted bug uses it.
    pub waits_for: Option<usize>,
}

/// A caller's machine, and its ID at the time of the call.
#[derive(Clone, Copy, Debug)]
pub struct Sender {
    pub node: usize,
    pub id: NodeId,
}

/// Background packet loss per thousand.
pub const LOSS: u64 = 10;
/// The time until the transport's keepalive closes a silent connection.
const KEEPALIVE: Duration = Duration::from_millis(750);
/// Duplicated packets per thousand.
const TWICE: u64 = 5;

impl Network {
    /// The latency of the next packet, or `None` if it is lost.
    pub fn hop(&self, from: usize, to: usize) -> Option<Duration> {
        let here = self.lossy.get(&(from, to)).copied().unwrap_or_default();
        let lost = scheduler::happens(self.loss.max(here));
        let takes = Duration::from_micros(scheduler::between(200, 3000))
            + self.slow.get(&(from, to)).copied().unwrap_or_default();
        (!lost && !self.cut.contains(&(from, to))).then_some(takes)
    }
}

/// The transfer time on top of the latency.
fn takes(universe: &Universe, from: usize, to: usize, bytes: usize) -> Duration {
    let thin = universe.with(|s| s.network.thin);
    let thin = thin.filter(|(node, _)| [from, to].contains(node));
    thin.map_or(Duration::ZERO, |(_, rate)| {
        Duration::from_millis(bytes as u64 / rate)
    })
}

/// Sends a request without waiting for the reply.
pub fn say(universe: Arc<Universe>, from: Sender, to: CallTarget, call: Call, body: Vec<u8>) {
    let Some(target) = universe.node_at(&to.at) else {
        return;
    };
    trace::mark(&[&[from.node as u8, target as u8, call as u8], &body]);
    let (sender, _) = oneshot::channel();
    let reported = deliver(universe, from, (target, to.node), call, body, sender);
    scheduler::spawn_on(WORLD, reported);
}

/// Sends a request and waits for at most `within` on the sender's clock.
pub async fn call(
    universe: Arc<Universe>,
    from: Sender,
    to: CallTarget,
    call: Call,
    body: Vec<u8>,
    within: Duration,
) -> Result<Vec<u8>, CallError> {
    let Some(target) = universe.node_at(&to.at) else {
        return Err(CallError::Unreachable(format!("nobody at {}", to.at)));
    };
    if forgery::is_suppressed(&universe, from.id, call) {
        tokio::time::sleep(scheduler::in_world(within)).await;
        return Err(CallError::NoAnswer("in time".to_owned()));
    }
    while scheduler::is_stalled(from.node, DRIVER) {
        // The driver's thread also sends the packets.
        scheduler::world_ms(5).await;
    }
    trace::mark(&[&[from.node as u8, target as u8, call as u8], &body]);
    let (sender, answer) = oneshot::channel();
    // Delivery continues after the caller gives up.
    scheduler::spawn_on(
        WORLD,
        deliver(universe, from, (target, to.node), call, body, sender),
    );
    let answer = async {
        match answer.await {
            Ok(answer) => answer,
            // No reply will come, but only the keepalive reveals that.
            Err(_) => {
                tokio::time::sleep(KEEPALIVE).await;
                Err(CallError::NoAnswer("the connection is dead".to_owned()))
            }
        }
    };
    let late = |_| Err(CallError::NoAnswer("in time".to_owned()));
    tokio::time::timeout(scheduler::in_world(within), answer)
        .await
        .unwrap_or_else(late)
}

/// Carries a history request and its reply, for at most `within` on the sender's clock.
pub async fn history(
    universe: Arc<Universe>,
    from: Sender,
    to: CallTarget,
    request: HistoryRequest,
    within: Duration,
) -> Result<HistoryReply, CallError> {
    let refused = || CallError::Unreachable("connection refused".to_owned());
    match (universe.planted, &request) {
        (Planted::HistoriesNotCompared, HistoryRequest::Compare { history, .. }) => {
            // The caller's own history always agrees with its log.
            return Ok(HistoryReply {
                history: history.clone(),
                diverged: false,
                original: None,
            });
        }
        (Planted::OriginalNotAsked, HistoryRequest::Query)
        | (Planted::VoteNotSurrendered, HistoryRequest::TakeOver { .. }) => return Err(refused()),
        _ => {}
    }
    let target = universe.node_at(&to.at).ok_or_else(refused)?;
    let hop = |from: usize, to: usize| {
        let takes = universe.with(|s| s.network.hop(from, to).filter(|_| s.nodes[to].powered));
        async move {
            match takes {
                Some(takes) => tokio::time::sleep(takes).await,
                None => std::future::pending().await,
            }
        }
    };
    let exchange = async {
        hop(from.node, target).await;
        let peer = universe
            .running(target)
            .filter(|r| r.consensus.me() == to.node)
            .ok_or_else(refused)?
            .consensus;
        let reply = scheduler::spawn_on(target, async move {
            peer.answer_history(from.id, request).await
        })
        .await;
        hop(target, from.node).await;
        reply.ok().and_then(Result::ok).ok_or_else(refused)
    };
    let late = |_| Err(CallError::NoAnswer("in time".to_owned()));
    tokio::time::timeout(scheduler::in_world(within.min(KEEPALIVE)), exchange)
        .await
        .unwrap_or_else(late)
}

async fn deliver(
    universe: Arc<Universe>,
    Sender { node: from, id }: Sender,
    (to, addressee): (usize, NodeId),
    call: Call,
    body: Vec<u8>,
    sender: oneshot::Sender<Result<Vec<u8>, CallError>>,
) {
    tamper::on_send(&universe, from, call, &body).await;
    if call == Call::Release {
        let late = universe.with(|s| s.network.late_release);
        tokio::time::sleep(late).await;
    }
    let hop = |from, to| universe.with(|s| s.network.hop(from, to));
    let mut sender = Some(sender);
    let times = 1 + usize::from(scheduler::happens(TWICE));
    for _ in 0..times {
        let Some(hop_takes) = hop(from, to) else {
            continue;
        };
        tokio::time::sleep(hop_takes + takes(&universe, from, to, body.len())).await;
        if tamper::is_kept_waiting(&universe, from, call) {
            continue;
        }
        let (alive, known) = universe.with(|s| {
            (
                s.nodes[to].powered,
                s.nodes[to]
                    .running
                    .as_ref()
                    .map(|r| (r.consensus.clone(), r.driver.clone())),
            )
        });
        let answered = match known {
            None if !alive => continue,
            None => Err(CallError::Unreachable("nobody listens".to_owned())),
            // Its certificate names another node.
            Some((consensus, _)) if consensus.me() != addressee => Err(CallError::Unreachable(
                "another node answers there".to_owned(),
            )),
            Some((consensus, driver)) => {
                let asked = tamper::asked(universe.planted, to, call, &body);
                let id = tamper::heard_as(universe.planted, call, id, consensus.granted_to());
                let planted = universe.planted;
                let heard =
                    scheduler::spawn_named(to, tamper::waits_for(planted, call), async move {
                        let heard = handle_request(&consensus, &driver, id, call, &asked);
                        tamper::hearing(planted, call, heard).await
                    });
                // The peer's process died.
                let Ok(heard) = heard.await else { continue };
                universe.with(|s| s.note_call(call));
                heard
                    .inspect(|answer| trace::mark(&[&[to as u8, from as u8, call as u8], answer]))
                    .map(|answer| tamper::answered(&universe, to, call, &body, answer))
                    .map(|answer| forgery::answered(&universe, to, call, answer))
                    .map_err(|e| CallError::NoAnswer(e.to_string()))
            }
        };
        let Some(hop_takes) = hop(to, from) else {
            continue;
        };
        let size = answered.as_ref().map_or(0, Vec::len);
        tokio::time::sleep(hop_takes + takes(&universe, to, from, size)).await;
        if let Some(sender) = sender.take() {
            sender.send(answered).ok();
        }
    }
}
