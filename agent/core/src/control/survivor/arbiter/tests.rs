//! Cases that the simulation's scenarios are too short for, or do not model.

use super::*;
use crate::control::survivor::PathTest;
use crate::testing::{at_ms, node};

const ROUND: u64 = 300;

struct Driven {
    arbiter: Arbiter,
    now: u64,
}

impl Driven {
    fn survivor() -> Self {
        let arbiter = Arbiter::new(
            at_ms(0),
            SegmentTiming::of(Duration::from_millis(ROUND)),
            false,
            false,
        );
        let mut driven = Driven { arbiter, now: 0 };
        driven.arbiter.set_role(at_ms(0), Candidate, 1);
        assert!((0..12).any(|_| driven.round()));
        driven.arbiter.set_role(at_ms(driven.now), Survivor, 1);
        driven
    }

    /// Returns whether the node may serve after one more round.
    fn round(&mut self) -> bool {
        self.now += ROUND;
        let now = at_ms(self.now);
        let round = self.arbiter.begin_round(now, true).unwrap();
        self.arbiter.on_answer(
            now,
            round,
            SegmentAnswer {
                is_live: true,
                ..SegmentAnswer::default()
            },
        );
        self.arbiter.permit_survivor(now).is_some()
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
        expects_to_claim: role == Candidate,
    }
}

#[test]
fn a_survivor_elected_after_yielding_skips_the_probe() {
    for (rival, skips) in [(Ready, true), (Survivor, false)] {
        let Driven {
            mut arbiter, now, ..
        } = Driven::survivor();
        let reaction = arbiter.on_beacon(at_ms(now), &beacon(2, Survivor), &beacon(1, rival), None);
        assert_eq!(reaction, Reaction::Yield);
        arbiter.end_survival();
        arbiter.set_role(at_ms(now), Standby, 1);
        assert_eq!(arbiter.permit_leader(at_ms(now + ROUND)).is_some(), skips);
    }
}

fn timing(failover_timeout: u64) -> SegmentTiming {
    SegmentTiming::of(Duration::from_millis(failover_timeout))
}

#[test]
fn each_wait_outlasts_the_lease_of_every_member() {
    for timeout in (50..60_000).step_by(50) {
        let timing = timing(timeout);
        assert!(timing.leader_wait >= timing.lease * 5 / 4);
        assert!(timing.survivor_wait >= timing.beacon_validity + timing.lease / 4);
        assert!(timing.lease > Duration::from_millis(timeout) + timing.round * 2);
    }
}

#[test]
fn paused_sessions_outlast_a_freeze_and_the_wait_after_it() {
    use crate::routing::{gate::PAUSE_MAX, jobs::SILENCE_MAX};
    for timeout in (150..=10_000).step_by(50) {
        let timing = timing(timeout);
        let lease = Duration::from_millis(timeout * 4 / 5);
        let wait = timing.silence * 2 + timing.survivor_wait;
        assert!(lease + PAUSE_MAX > SILENCE_MAX + wait, "{timeout} ms");
    }
}

/// When a standby that last heard the owner at 10 s claims, if the gateway answers in that period.
fn claim_with_gateway(is_known: bool, answers: std::ops::Range<u64>) -> Option<u64> {
    let mut arbiter = standby();
    arbiter.gateway.is_known = is_known;
    arbiter.set_role(at_ms(11_000), Candidate, 1);
    (11_000..400_000).step_by(500).find(|ms| {
        let now = at_ms(*ms);
        let round = arbiter.begin_round(now, true).unwrap();
        let answer = SegmentAnswer {
            is_live: true,
            gateway_answered: answers.contains(ms),
            ..SegmentAnswer::default()
        };
        arbiter.on_answer(now, round, answer);
        let lacks_gateway = arbiter.fault(now) == Some(SegmentFault::NoGateway);
        assert!(*ms < 20_000 || answers.start < *ms + 1 && answers.end > 12_000 || lacks_gateway);
        arbiter.permit_survivor(now).is_some()
    })
}

#[test]
fn a_candidate_needs_one_answer_of_a_known_gateway_clearly_after_its_loss() {
    assert_eq!(claim_with_gateway(false, 0..0), Some(16_500));
    assert_eq!(claim_with_gateway(true, 12_000..12_001), Some(16_500));
    assert_eq!(claim_with_gateway(true, 0..12_000), None);
    assert_eq!(claim_with_gateway(true, 30_000..30_001), Some(35_500));
}

/// A node with the `wan` timing that has heard the owner at 10 s.
fn standby() -> Arbiter {
    let (mut arbiter, at) = (
        Arbiter::new(at_ms(0), timing(2000), false, false),
        at_ms(10_000),
    );
    arbiter.on_beacon(at, &beacon(2, Standby), &beacon(1, Owner), Some(at));
    arbiter
}

#[test]
fn a_takeover_without_a_probe_ends_in_time_even_if_its_first_beacon_is_lost() {
    let (mut arbiter, now) = (standby(), at_ms(13_500));
    arbiter.on_grant(now);
    assert_eq!(arbiter.permit_leader(now), Some(at_ms(14_000)));
    arbiter.set_role(now, Owner, 1);
    arbiter.begin_round(now, false);
    arbiter.on_grant(at_ms(13_600));
    assert_eq!(arbiter.permit_leader(at_ms(13_700)), Some(at_ms(15_500)));
}

/// Runs the round that is due on a live segment. Returns whether it sent a beacon.
fn announces(arbiter: &mut Arbiter, now: Instant) -> bool {
    let Some(round) = arbiter.begin_round(now, false) else {
        return false;
    };
    let answer = SegmentAnswer {
        is_live: true,
        ..SegmentAnswer::default()
    };
    arbiter.on_answer(now, round, answer);
    round.announced.is_some()
}

#[test]
fn a_node_that_wakes_is_silent_while_a_candidate_may_still_claim() {
    for (case, heard_until, expects_to_claim, expected) in [
        ("no candidate", 0, true, 15_625),
        ("a blocked candidate", 30_000, false, 15_625),
        ("a candidate that fails", 17_400, true, 18_400),
        ("an overdue candidate", 30_000, true, 22_400),
    ] {
        for role in [Ready, Candidate] {
            let mut arbiter = standby();
            arbiter.preserve_waits(at_ms(10_000), true);
            let rival = VipBeacon {
                expects_to_claim,
                ..beacon(3, Candidate)
            };
            let first_beacon = (15_000..30_000).step_by(25).find(|ms| {
                let now = at_ms(*ms);
                arbiter.on_step(now);
                arbiter.set_role(now, role, 1);
                if ms % 500 == 400 && *ms <= heard_until {
                    arbiter.on_beacon(now, &beacon(2, role), &rival, Some(now));
                }
                announces(&mut arbiter, now)
            });
            assert_eq!(first_beacon, Some(expected), "{case}, {role:?}");
        }
    }
}

#[test]
fn a_candidate_keeps_its_wait_and_its_rank_through_new_entries_and_its_election() {
    let mut arbiter = standby();
    arbiter.preserve_waits(at_ms(10_000), true);
    let claimed = (11_000..30_000).step_by(25).find(|ms| {
        let now = at_ms(*ms);
        let leads = *ms >= 14_500;
        let role = arbiter.waiting_role(now, leads, true);
        arbiter.set_role(now, role, ms / 1000);
        announces(&mut arbiter, now);
        leads && arbiter.permit_leader(now).is_some()
    });
    assert_eq!(claimed, Some(16_025));
    assert_eq!(arbiter.announced_log(), 11);
}

#[test]
fn a_candidate_that_is_elected_during_its_first_round_takes_the_shorter_wait() {
    for (case, failover_timeout, is_outranked, elected_at, expected) in [
        ("wan", 2000, false, 11_200, Candidate),
        ("lan", 300, false, 11_200, Ready),
        ("a restarted wait", 2000, true, 11_200, Ready),
        ("an unanswered round", 2000, false, 11_500, Ready),
    ] {
        let mut arbiter = Arbiter::new(at_ms(0), timing(failover_timeout), false, false);
        let began = at_ms(11_000);
        arbiter.preserve_waits(began, true);
        arbiter.set_role(began, Candidate, 1);
        // A host must answer before the first beacon.
        assert!(!announces(&mut arbiter, began));
        let round = arbiter.begin_round(began, true).unwrap();
        assert_eq!(round.announced, Some(Candidate));
        let now = at_ms(elected_at);
        if is_outranked {
            arbiter.on_beacon(now, &beacon(2, Candidate), &beacon(1, Candidate), None);
        }
        assert_eq!(arbiter.permit_leader(now), None);
        assert_eq!(arbiter.waiting_role(now, true, true), expected, "{case}");
    }
}

#[test]
fn a_candidate_that_cannot_claim_asks_for_no_silence() {
    for (is_cached, vip_answered) in [(false, false), (true, false), (false, true)] {
        let mut arbiter = standby();
        arbiter.preserve_waits(at_ms(10_000), true);
        arbiter.set_role(at_ms(11_000), Candidate, 1);
        for now in (11_000..=15_000).step_by(500).map(at_ms) {
            let round = Round {
                topic: Some(QueryTopic::Paths),
                ..arbiter.begin_round(now, true).unwrap()
            };
            let paths = Some(PathTest {
                is_cached,
                is_relayed: Some(true),
            });
            arbiter.on_answer(
                now,
                round,
                SegmentAnswer {
                    is_live: true,
                    vip_answered,
                    has_member_mac: true,
                    gateway_answered: false,
                    paths,
                },
            );
        }
        assert_eq!(
            arbiter.expects_to_claim(at_ms(15_000)),
            !is_cached && !vip_answered
        );
    }
}

#[test]
fn stale_replies_need_a_confirmed_leader_and_denials_throughout_its_wait() {
    let cached = SegmentAnswer {
        is_live: true,
        vip_answered: true,
        has_member_mac: true,
        gateway_answered: false,
        paths: None,
    };
    for (is_confirmed, denies_until, claims) in [
        (true, 30_000, true),
        (true, 23_000, false),
        (false, 30_000, false),
    ] {
        let mut arbiter = standby();
        let others = [node(1)].into_iter();
        arbiter.stale_replies.set_other_servers(others);
        arbiter.set_role(at_ms(20_000), Ready, 1);
        let own = VipBeacon {
            is_confirmed,
            ..beacon(2, Ready)
        };
        let has_claimed = (20_000..30_000).step_by(500).any(|ms| {
            let now = at_ms(ms);
            if ms < denies_until {
                arbiter.on_beacon(now, &own, &beacon(1, Standby), Some(now));
            }
            let round = arbiter.begin_round(now, false).unwrap();
            arbiter.on_answer(now, round, cached);
            arbiter.permit_leader(now).is_some()
        });
        assert_eq!(has_claimed, claims, "{is_confirmed} {denies_until}");
    }
}

fn told(from: u8, kind: BeaconKind, stamp: u64) -> VipBeacon {
    VipBeacon {
        kind,
        stamp: at_ms(stamp),
        ..beacon(from, Standby)
    }
}

/// When a candidate claims that has waited since 11 s and gets one beacon at `ms`.
fn claim_after(ms: u64, message: VipBeacon) -> (Option<u64>, Reaction) {
    let mut arbiter = standby();
    let mut reaction = Reaction::Nothing;
    arbiter.set_role(at_ms(11_000), Candidate, 1);
    let claimed = (11_000..30_000).step_by(25).find(|now| {
        if *now == ms {
            reaction = arbiter.on_beacon(at_ms(ms), &beacon(2, Candidate), &message, None);
        }
        announces(&mut arbiter, at_ms(*now));
        arbiter.permit_survivor(at_ms(*now)).is_some()
    });
    (claimed, reaction)
}

#[test]
fn a_statement_about_the_owner_counts_for_one_failover_timeout() {
    for (subject, asked_at, expected) in [
        (2, 12_025, 19_025),
        (2, 12_000, 16_025),
        (4, 13_900, 16_025),
    ] {
        let statement = told(3, BeaconKind::OwnerHeard(node(subject)), asked_at);
        assert_eq!(claim_after(14_000, statement).0, Some(expected));
    }
}

#[test]
fn a_statement_about_the_owner_stops_no_survivor() {
    let mut driven = Driven::survivor();
    let statement = told(3, BeaconKind::OwnerHeard(node(2)), driven.now);
    driven
        .arbiter
        .on_beacon(at_ms(driven.now), &beacon(2, Survivor), &statement, None);
    assert!((0..20).all(|_| driven.round()));
}

#[test]
fn a_candidate_cedes_only_at_the_start_of_its_wait() {
    let request = told(1, BeaconKind::Resuming, 0);
    let cession = Reaction::Tell(BeaconKind::CededTo(node(1)));
    assert_eq!(claim_after(12_000, request), (Some(17_025), cession));
    assert_eq!(
        claim_after(14_000, request),
        (Some(16_025), Reaction::Nothing)
    );
}

#[test]
fn a_candidate_that_cedes_is_silent_although_the_last_owner_is_overdue() {
    let mut arbiter = standby();
    arbiter.preserve_waits(at_ms(10_000), true);
    let own = beacon(2, Candidate);
    let last_beacon = (11_000..30_000).step_by(25).filter(|ms| {
        let now = at_ms(*ms);
        arbiter.on_step(now);
        arbiter.set_role(now, Candidate, 1);
        if ms % 500 == 400 {
            let last_owner = VipBeacon {
                log: 2,
                ..beacon(1, Candidate)
            };
            arbiter.on_beacon(now, &own, &last_owner, Some(now));
            if *ms > 20_000 {
                let reaction =
                    arbiter.on_beacon(now, &own, &told(1, BeaconKind::Resuming, 0), None);
                assert_eq!(reaction, Reaction::Tell(BeaconKind::CededTo(node(1))));
            }
        }
        announces(&mut arbiter, now)
    });
    let last_beacon = last_beacon.max().unwrap();
    assert!((19_000..20_400).contains(&last_beacon), "{last_beacon}");
}

#[test]
fn the_last_owner_is_not_silent_for_a_candidate_that_has_ceded() {
    for (candidates, asked_at, is_silent) in [
        (&[1][..], 20_000, false),
        (&[1], 19_000, true),
        (&[3, 1], 20_000, true),
        (&[3], 20_000, true),
    ] {
        let (now, own) = (at_ms(20_000), beacon(2, Ready));
        let mut arbiter = standby();
        arbiter.preserve_waits(at_ms(12_000), true);
        arbiter.on_step(now);
        arbiter.set_role(now, Ready, 1);
        for &from in candidates {
            arbiter.on_beacon(now, &own, &beacon(from, Candidate), Some(now));
        }
        assert!(arbiter.defers_until(now).is_some());
        let cession = told(1, BeaconKind::CededTo(node(2)), asked_at);
        arbiter.on_beacon(now, &own, &cession, None);
        let defers = arbiter.defers_until(now).is_some();
        assert_eq!(defers, is_silent, "{candidates:?}, {asked_at} ms");
    }
}

#[test]
fn the_last_owner_skips_its_wait_only_if_every_server_has_just_ceded() {
    for (cessions, expected) in [
        (&[(1, 20_000), (3, 20_000)][..], 20_025),
        (&[(1, 20_000)], 25_025),
        (&[(1, 20_000), (3, 15_000)], 25_025),
        (&[(1, 20_000), (3, 21_000)], 25_025),
    ] {
        let mut arbiter = standby();
        arbiter.set_role(at_ms(12_000), Owner, 1);
        arbiter.set_role(at_ms(20_000), Ready, 1);
        arbiter.resumption.is_wanted = true;
        arbiter
            .resumption
            .set_other_servers([1, 3].map(node).into_iter());
        for &(from, asked_at) in cessions {
            let cession = told(from, BeaconKind::CededTo(node(2)), asked_at);
            arbiter.on_beacon(at_ms(20_000), &beacon(2, Ready), &cession, None);
        }
        let claimed = (20_000..30_000).step_by(25).find(|ms| {
            announces(&mut arbiter, at_ms(*ms));
            arbiter.permit_leader(at_ms(*ms)).is_some()
        });
        assert_eq!(claimed, Some(expected), "{cessions:?}");
    }
}
