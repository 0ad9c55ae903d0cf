//! Tests of a leader, node 1, with the `wan` timing and two peers.

use super::*;
use crate::testing::{at_ms, node};
use std::collections::BTreeSet;

const EVERY_MS: u64 = 320;
const MINUTE: u64 = 60_000 / EVERY_MS;

/// `reply` gives the milliseconds that a peer takes in a round. Returns every node that is ever blamed.
fn blamed(rounds: u64, mut reply: impl FnMut(u8, u64) -> Option<u64>) -> Vec<u8> {
    let mut meters = [2, 3].map(|peer| (peer, LossMeter::default()));
    let mut found = BTreeSet::new();
    for round in 0..rounds {
        let sent = round * EVERY_MS;
        let mut links = LinkLosses::default();
        for (peer, meter) in &mut meters {
            meter.on_sent(at_ms(sent));
            if let Some(took) = reply(*peer, round) {
                meter.on_reply(at_ms(sent + took), at_ms(sent), 0, false);
            }
            links.0.extend(meter.loss().map(|loss| (node(*peer), loss)));
        }
        found.extend((1..=3).filter(|i| links.blames(node(*i), node(1))));
    }
    Vec::from_iter(found)
}

/// The percentage of late replies that was measured at 20 % loss.
const HEAVY: u64 = 18;
/// The most that 3 % loss in each direction can cause.
const MILD: u64 = 6;

/// These percentages of the replies of nodes 2 and 3 are late.
fn losing(percent: [u64; 2], mut seed: u64) -> impl FnMut(u8, u64) -> Option<u64> {
    move |peer, _| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        let is_lost = (seed >> 33) % 100 < percent[usize::from(peer - 2)];
        Some(if is_lost { 205 } else { 1 })
    }
}

#[test]
fn heavy_loss_names_only_the_node_that_has_it() {
    for seed in 0..20 {
        assert_eq!(blamed(2 * MINUTE, losing([HEAVY, HEAVY], seed)), [1]);
        assert_eq!(blamed(2 * MINUTE, losing([HEAVY, 0], seed)), [2]);
        assert_eq!(blamed(3 * MINUTE, losing([1, HEAVY], seed)), [3]);
    }
}

#[test]
fn mild_loss_is_no_fault() {
    assert!(blamed(60 * MINUTE, losing([MILD, MILD], 1)).is_empty());
    assert!(blamed(60 * MINUTE, losing([MILD, 0], 2)).is_empty());
}

#[test]
fn outages_distance_and_load_are_no_loss() {
    let cases: [fn(u8, u64) -> Option<u64>; 5] = [
        // The network stops for 5 s in every 20 s.
        |_, round| (round % 60 >= 15).then_some(1),
        // A peer is off in every second minute.
        |peer, round| (peer == 2 || round % (2 * MINUTE) < MINUTE).then_some(1),
        // A peer is far away.
        |peer, round| Some(if peer == 2 { 1 } else { 80 + round % 3 * 30 }),
        // The paths become longer.
        |_, round| Some(if round < MINUTE { 1 } else { 150 }),
        // All machines are busy.
        |_, round| {
            Some(if round % 20 == 19 {
                250
            } else {
                round * 37 % 90
            })
        },
    ];
    for (number, case) in cases.into_iter().enumerate() {
        assert!(blamed(10 * MINUTE, case).is_empty(), "case {number}");
    }
}

#[test]
fn a_dead_peer_is_no_evidence_against_the_leader() {
    let mut lossy = losing([HEAVY, 0], 1);
    let reply = |peer, round| lossy(peer, round).filter(|_| peer == 2 || round < 2 * MINUTE);
    assert_eq!(blamed(5 * MINUTE, reply), [2]);
}

#[test]
fn reported_pauses_and_restarts_explain_late_replies() {
    for (pauses, restarts) in [(false, false), (true, false), (false, true)] {
        let mut meter = LossMeter::default();
        for round in 0..200 {
            let sent = at_ms(u64::from(round) * EVERY_MS);
            let count = if pauses { round / 6 } else { 0 };
            meter.on_sent(sent);
            if round % 6 < 3 {
                meter.on_reply(sent, sent, count, restarts && round % 6 == 0);
            }
        }
        assert_eq!(meter.loss().unwrap().is_lossy(), !pauses && !restarts);
    }
}
