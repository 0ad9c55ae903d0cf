//! Carries the probes and the beacons of `on_quorum_loss = "serve"`.

use crate::cluster::planted::Planted;
use crate::cluster::scheduler::{self, WORLD, between, world_ms};
use crate::cluster::segment::Port;
use crate::cluster::state::State;
use crate::cluster::trace;
use crate::cluster::universe::Universe;
use crate::cluster::world::node_now;
use ha_core::control::controller::Event;
use ha_core::control::survivor::{QueryTopic, SegmentAnswer, SegmentQuery, VipBeacon};
use std::sync::Arc;
use std::time::Duration;

/// Probes once, at the start of the query, so that the answer is as old as it can be.
pub async fn query(universe: Arc<Universe>, me: usize, query: SegmentQuery) -> SegmentAnswer {
    if let Some(beacon) = query
        .relayed
        .filter(|_| universe.planted != Planted::RelayLost)
    {
        relay(&universe, me, beacon);
    }
    world_ms(between(1, 4)).await;
    let answer = universe.with(|s| {
        let has_host = s.segment.port(me) != Port::Dead && !s.segment.has_no_hosts;
        let has_member =
            (1..=universe.size()).any(|n| s.nodes[n].powered && s.segment.connects(me, n));
        let has_owner = s.segment.sees_another_owner(me) || s.segment.has_foreign_owner;
        let is_live = (has_host || (has_member && query.members_count)) && arrives(s);
        SegmentAnswer {
            is_live,
            gateway_answered: is_live && s.segment.hears_gateway(me),
            vip_answered: query.topic == QueryTopic::Vip && has_owner && arrives(s),
            has_member_mac: !s.segment.has_foreign_owner,
            paths: None,
        }
    });
    let awaits_gateway = query.asks_gateway && !answer.gateway_answered;
    if !answer.is_live || awaits_gateway || query.topic == QueryTopic::Vip {
        scheduler::sleep(query.within).await;
    }
    answer
}

pub fn broadcast(universe: &Arc<Universe>, from: usize, beacon: VipBeacon) {
    trace::note(&format!(
        "beacon of node-{from}: {:?}, log {}",
        beacon.kind, beacon.log
    ));
    for to in 1..=universe.size() {
        if universe.with(|s| s.segment.connects(from, to) && arrives(s)) {
            let delay = Duration::from_micros(between(200, 3000));
            deliver(universe.clone(), to, beacon, delay, true);
        }
    }
}

/// Only a copy for an isolated port is delivered, so that the others hide no loss of a broadcast.
fn relay(universe: &Arc<Universe>, from: usize, beacon: VipBeacon) {
    for to in (1..=universe.size()).filter(|to| *to != from) {
        let is_relayed = universe.with(|s| {
            !s.segment.connects(from, to)
                && s.segment.dead_path.is_none()
                && s.segment.reaches_gateway(from)
                && s.segment.reaches_gateway(to)
                && arrives(s)
        });
        if is_relayed {
            deliver(
                universe.clone(),
                to,
                beacon,
                Duration::from_micros(between(400, 6000)),
                false,
            );
        }
    }
}

pub fn send_to_peer(universe: &Arc<Universe>, from: usize, to: usize, beacon: VipBeacon) {
    if let Some(delay) = universe.with(|s| s.network.hop(from, to)) {
        deliver(universe.clone(), to, beacon, delay, false);
    }
}

/// A frozen agent reads the beacon when it resumes, and cannot tell its age.
fn deliver(universe: Arc<Universe>, to: usize, beacon: VipBeacon, delay: Duration, is_frame: bool) {
    scheduler::spawn_on(WORLD, async move {
        tokio::time::sleep(delay).await;
        if let Some(running) = universe.running(to) {
            scheduler::spawn_on(to, async move {
                if is_frame {
                    running.consensus.history().on_vip_beacon(&beacon);
                }
                running.driver.send(Event::Beacon {
                    beacon,
                    on_segment: is_frame.then(node_now),
                });
            });
        }
    });
}

fn arrives(state: &State) -> bool {
    !scheduler::happens(state.network.loss)
}
