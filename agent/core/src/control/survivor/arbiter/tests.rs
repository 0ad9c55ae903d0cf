//! Cases that the simulation's scenarios are too short for, or do not model.

use super::*;
use crate::testing::{at_ms, node};

const ROUND: u64 = 300;

struct Driven {
    arbiter: Arbiter,
    now: u64,
    rank: u32,
}

impl Driven {
    fn survivor(rank: u32) -> Self {
        let arbiter = Arbiter::new(
            at_ms(0),
            SegmentTiming::of(Duration::from_millis(ROUND)),
            false,
        );
        let mut driven = Driven {
            arbiter,
            now: 0,
            rank,
        };
        driven.arbiter.set_role(at_ms(0), Candidate, 1);
        assert!((0..12).any(|_| driven.round(false)));
        driven.arbiter.set_role(at_ms(driven.now), Survivor, 1);
        driven
    }

    /// Returns whether the node may serve after one more round.
    fn round(&mut self, is_contested: bool) -> bool {
        self.now += ROUND;
        let now = at_ms(self.now);
        let round = self.arbiter.begin_round(now, true).unwrap();
        self.arbiter.on_answer(
            now,
            round,
            SegmentAnswer {
                is_live: true,
                vip_answered: false,
                is_contested,
            },
        );
        self.arbiter.permit_survivor(now, self.rank).is_some()
    }
}

fn beacon(from: u8, role: SegmentRole) -> VipBeacon {
    VipBeacon {
        node: node(from),
        kind: BeaconKind::Role(role),
        generation: 0,
        log: 1,
        is_confirmed: true,
        stamp: at_ms(0),
        offers_leadership: false,
    }
}

#[test]
fn an_established_survivor_outlasts_a_better_and_less_contested_rival() {
    let (mut established, mut joiner) = (Driven::survivor(0), Driven::survivor(2));
    assert!((0..200).all(|_| established.round(false)));
    let rounds = (0..100).position(|n| !joiner.round(n % 2 == 0)).unwrap();
    assert!((0..=rounds).all(|_| established.round(true)));
    assert!((0..100).any(|_| !established.round(true)));
}

#[test]
fn a_survivor_elected_after_yielding_skips_the_probe() {
    for (rival, skips) in [(Ready, true), (Survivor, false)] {
        let Driven {
            mut arbiter, now, ..
        } = Driven::survivor(0);
        let reaction = arbiter.on_beacon(at_ms(now), &beacon(2, Survivor), &beacon(1, rival), None);
        assert_eq!(reaction, Reaction::Yield);
        arbiter.end_survival();
        arbiter.set_role(at_ms(now), Standby, 1);
        assert_eq!(arbiter.permit_leader(at_ms(now + ROUND)).is_some(), skips);
    }
}
