//! Tests of failover timelines and of the limits on reports.

use super::*;
use crate::base::id::Epoch;
use crate::control::controller::DropReason;
use crate::control::failover_report::recorder::ObservationKind;
use crate::model::Frontend;
use crate::state::command::Command;
use crate::state::events::EventKind;
use crate::state::failover_report::{
    FailoverSubject, FailoverTimeline, LINES_MAX, NAMES_MAX, REPORTS_MAX, TimelineEntry,
};
use crate::testing::{
    apply, apply_at, backend, config, configure, frontend, health_change, node, server,
    three_members, vip_owner,
};
use std::sync::Arc;
use std::time::Duration;

/// The second node builds the timeline. This is its wall clock when the first node is lost.
const WALL: u64 = 1_800_000_000_000;
/// An offset that keeps all instants positive.
const BASE: u64 = 100_000;

fn ms(ms: i64) -> Instant {
    Instant((BASE as i64 + ms) as u64 * 1_000_000)
}

fn observed(at: i64, kind: ObservationKind) -> Observation {
    Observation { at: ms(at), kind }
}

fn account(i: u8, seen: &[(i64, ObservationKind)]) -> NodeObservations {
    NodeObservations {
        node: node(i),
        observations: seen.iter().map(|(at, kind)| observed(*at, *kind)).collect(),
    }
}

/// The timeline of the second node's takeover at 305 ms, built 3 s after the loss.
fn timeline_of(accounts: &[NodeObservations]) -> FailoverTimeline {
    timeline_with(vec![frontend("f", "b", 80)], accounts)
}

fn timeline_with(frontends: Vec<Frontend>, accounts: &[NodeObservations]) -> FailoverTimeline {
    let mut facts = Arc::unwrap_or_clone(three_members().facts);
    Arc::make_mut(&mut facts.config).frontends = frontends;
    let change = OwnerChange {
        facts: &facts,
        from: Some(node(1)),
        to: Some(node(2)),
        epoch: Epoch(5),
        at: Timestamp(WALL + 306),
        accounts,
        lease: Duration::from_millis(240),
        lease_every: Duration::from_millis(48),
    };
    let now = ClockReading {
        boot: ms(3000),
        wall: Timestamp(WALL + 3000),
    };
    change.timeline(now)
}

fn gap_of(timeline: &FailoverTimeline) -> Option<(u128, u128, &str)> {
    let gap = timeline.gap.as_ref()?;
    Some((
        gap.length.as_millis(),
        gap.within.as_millis(),
        gap.seen_by.as_str(),
    ))
}

/// Observations of an owner that was killed at 0.
fn taken_over(last: i64) -> [NodeObservations; 2] {
    let second = [
        (last, ObservationKind::LastHeard(node(1))),
        (last, ObservationKind::LastSessions(node(1), 12)),
        (285, ObservationKind::Campaigned),
        (301, ObservationKind::Elected(5)),
        (305, ObservationKind::Held(Epoch(5))),
        (309, ObservationKind::Announced),
    ];
    let third = [
        (last, ObservationKind::LastHeard(node(1))),
        (304, ObservationKind::Heard(node(2))),
        (311, ObservationKind::AddressAnswers),
    ];
    [account(2, &second), account(3, &third)]
}

#[test]
fn killed_owner_is_lost_when_its_connections_close() {
    let [second, mut third] = taken_over(-15);
    let disconnected = observed(1, ObservationKind::Disconnected(node(1)));
    third.observations.insert(1, disconnected);
    let timeline = timeline_of(&[second, third]);
    assert_eq!(gap_of(&timeline), Some((310, 5, "node-3")));
    assert_eq!(timeline.began, Timestamp(WALL + 1));
    assert_eq!(timeline.sessions, Some(12));
    let lines: Vec<String> = timeline
        .lines
        .iter()
        .map(|l| format!("{} {} {}", l.at.0 as i64 - WALL as i64, l.node, l.text))
        .collect();
    let expected = [
        "-15 node-2 last heard from node-1",
        "-15 node-3 last heard from node-1",
        "1 node-3 lost its connection from node-1: the agent there stopped",
        "225 node-1 lease expired: its fence blocks all VIP traffic, whatever the state of the node",
        "285 node-2 started an election",
        "301 node-2 was elected in term 5",
        "304 node-3 granted the lease to node-2",
        "305 node-2 acquired the VIP (epoch 5): a quorum granted the lease",
        "309 node-2 announced the VIP by ARP",
        "311 node-3 saw the VIP answer again",
    ];
    assert_eq!(lines, expected, "{lines:#?}");
}

#[test]
fn power_loss_has_a_margin_of_error() {
    // The owner sent a `Lease` every 48 ms, the last one 15 ms earlier.
    let timeline = timeline_of(&taken_over(-15));
    assert_eq!(gap_of(&timeline), Some((302, 29, "node-3")));
    assert_eq!(timeline.began, Timestamp(WALL + 9));
}

#[test]
fn partitioned_owner_answers_until_its_lease_ends() {
    let [second, mut third] = taken_over(-15);
    let silent = observed(224, ObservationKind::AddressSilent);
    third.observations.insert(1, silent);
    let released = ObservationKind::Releasing {
        why: DropReason::LeaseRanOut,
        sessions: 9,
        to: None,
    };
    let own = [
        (-14, ObservationKind::AnsweredLast(node(2))),
        (225, released),
        (226, ObservationKind::Gone),
    ];
    let all = timeline_of(&[second, third, account(1, &own)]);
    assert_eq!(gap_of(&all), Some((85, 5, "node-3")));
    assert_eq!(all.sessions, Some(9), "it knows better");
    let text = "released the VIP, with 9 sessions, because no quorum renewed the lease in time";
    assert!(all.lines.iter().any(|l| l.text == text), "{all:#?}");
    assert!(!all.lines.iter().any(|l| l.text.contains("lease expired")));
}

#[test]
fn frozen_agent_is_down_although_its_kernel_answers() {
    let mut accounts = taken_over(-15).to_vec();
    let silent = observed(224, ObservationKind::AddressSilent);
    accounts[1].observations.insert(1, silent);
    // Until the old owner reports, it may only have been partitioned.
    assert_eq!(gap_of(&timeline_of(&accounts)), Some((302, 220, "node-3")));
    let without_proxy = timeline_with(vec![], &accounts);
    assert_eq!(gap_of(&without_proxy), Some((87, 5, "node-3")));
    for (by, at, kind, length, within) in [
        (1, 290, ObservationKind::Gone, 302, 29),
        (1, 900, ObservationKind::Gone, 302, 29),
        (2, 226, ObservationKind::Released(node(1)), 87, 5),
        (2, 0, ObservationKind::Disconnected(node(1)), 87, 5),
    ] {
        let all = [accounts.clone(), vec![account(by, &[(at, kind)])]].concat();
        assert_eq!(gap_of(&timeline_of(&all)), Some((length, within, "node-3")));
    }
}

#[test]
fn pauses_before_and_after_a_handover_are_not_part_of_it() {
    let with_pauses = |pauses: &[(i64, i64)]| {
        let probes = pauses.iter().flat_map(|(from, to)| {
            [
                (*from, ObservationKind::AddressSilent),
                (*to, ObservationKind::AddressAnswers),
            ]
        });
        timeline_of(&[
            account(1, &[(281, ObservationKind::Gone)]),
            account(2, &[(305, ObservationKind::Held(Epoch(5)))]),
            account(3, &Vec::from_iter(probes)),
        ])
    };
    let plain = with_pauses(&[(280, 311)]);
    assert_eq!(
        (gap_of(&plain), plain.lines.len()),
        (Some((30, 5, "node-3")), 4)
    );
    assert_eq!(with_pauses(&[(200, 230), (280, 311), (500, 540)]), plain);
    assert_eq!(with_pauses(&[(500, 540)]), with_pauses(&[]));
}

#[test]
fn downtime_counts_from_the_first_failure_and_not_from_the_release() {
    use ObservationKind::{Frozen, Gone, Held, Releasing, VipCheckFailed, VipCheckPassed};
    let release = Releasing {
        why: DropReason::LeaseRanOut,
        sessions: 0,
        to: None,
    };
    let failed = VipCheckFailed {
        margin: Duration::from_secs(2),
    };
    for (case, last_heard, own, downtime) in [
        ("handover", 280, vec![], 11),
        ("lost network", 0, vec![], 287),
        ("isolated prober", -30_000, vec![], 11),
        ("freeze", 280, vec![(-3000, Frozen)], 3287),
        (
            "earlier freeze",
            280,
            vec![(-3000, Frozen), (-900, Held(Epoch(4)))],
            11,
        ),
        ("stopped application", 280, vec![(-9000, failed)], 11_311),
        (
            "restarted application",
            280,
            vec![(-9000, failed), (-4000, VipCheckPassed)],
            11,
        ),
        ("stopped by on_loss", 280, vec![(302, failed)], 11),
    ] {
        let [second, third] = taken_over(last_heard);
        let own = [own, vec![(299, release), (300, Gone)]].concat();
        let timeline = timeline_with(vec![], &[account(1, &own), second, third]);
        assert_eq!(gap_of(&timeline).unwrap().0, downtime, "{case}");
    }
}

#[test]
fn only_the_end_of_this_ownership_counts_for_the_lost_sessions() {
    use ObservationKind::{Frozen, Held, LastSessions, Released, Releasing};
    let release = |sessions| Releasing {
        why: DropReason::Handover,
        sessions,
        to: None,
    };
    for (case, by, seen, lost) in [
        (
            "earlier handover",
            1,
            vec![(-5000, release(0)), (-900, Held(Epoch(4)))],
            Some(12),
        ),
        (
            "later handover",
            1,
            vec![(2000, Held(Epoch(6))), (2500, release(0))],
            Some(12),
        ),
        (
            "freeze",
            1,
            vec![(0, Frozen), (2000, release(14))],
            Some(14),
        ),
        (
            "quick restart",
            3,
            vec![(-14, LastSessions(node(1), 0))],
            Some(12),
        ),
        (
            "earlier silence",
            3,
            vec![(-9000, LastSessions(node(1), 50))],
            Some(12),
        ),
        ("handover", 1, vec![(280, release(0))], Some(0)),
        (
            "unreported handover",
            3,
            vec![(280, Released(node(1)))],
            None,
        ),
    ] {
        let [second, third] = taken_over(-15);
        let timeline = timeline_of(&[second, third, account(by, &seen)]);
        assert_eq!(timeline.sessions, lost, "{case}");
    }
}

#[test]
fn passed_sessions_are_not_lost() {
    let release = ObservationKind::Releasing {
        why: DropReason::Handover,
        sessions: 10,
        to: None,
    };
    let seen = [(280, ObservationKind::PassedOn(4)), (280, release)];
    let [second, third] = taken_over(-15);
    let timeline = timeline_of(&[second, third, account(1, &seen)]);
    assert_eq!(timeline.sessions, Some(6));
}

#[test]
fn unobserved_downtime_is_unknown() {
    let [second, mut third] = taken_over(-15);
    third.observations.pop();
    let timeline = timeline_of(&[second, third]);
    assert_eq!(timeline.gap, None);
    assert_eq!(timeline.began, Timestamp(WALL + 9));
    // Earlier answers belong to another failover.
    let early = account(
        3,
        &[
            (-5000, ObservationKind::AddressSilent),
            (-4000, ObservationKind::AddressAnswers),
        ],
    );
    assert_eq!(timeline_of(&[early]).gap, None);
}

#[test]
fn each_owner_change_opens_a_report_and_two_raise_an_alarm() {
    let mut state = three_members();
    let mut holds = |i: u8, epoch, at| {
        let owner = vip_owner(i, epoch, "elected");
        apply_at(&mut state, Timestamp(at), owner)
    };
    let alarms = |facts: &crate::state::Facts| {
        let events = facts.events.kept();
        events
            .filter(|e| matches!(e.what, EventKind::OwnerFlapping { .. }))
            .count()
    };
    assert_eq!(holds(1, 1, 1000).failovers.kept.len(), 0, "nobody was lost");
    let facts = holds(2, 2, 100_000);
    let first = facts.failovers.get(1).unwrap();
    assert!(
        matches!(&first.what, FailoverSubject::Owner { from, to, .. } if (from.as_str(), to.as_str()) == ("node-1", "node-2"))
    );
    assert_eq!(alarms(&facts), 0);
    assert_eq!(facts.failovers.recent_moves(Timestamp(100_000)), None);
    let facts = holds(1, 3, 159_000);
    assert_eq!(alarms(&facts), 1);
    assert_eq!(facts.failovers.recent_moves(Timestamp(159_000)), Some(2));
    let facts = holds(2, 4, 400_000);
    assert_eq!(alarms(&facts), 1);
    let course = FailoverTimeline {
        lines: vec![
            TimelineEntry {
                at: Timestamp(1),
                node: "node-1".into(),
                text: "x\n".repeat(500),
            };
            100
        ],
        ..FailoverTimeline::default()
    };
    let facts = apply(&mut state, Command::SetTimeline { number: 2, course });
    let timeline = facts.failovers.get(2).unwrap().course.as_ref().unwrap();
    assert_eq!(timeline.lines.len(), LINES_MAX);
    assert!(timeline.lines[0].text.len() <= 400 && !timeline.lines[0].text.contains('\n'));
}

#[test]
fn simultaneous_server_failures_share_one_report() {
    let mut state = three_members();
    let servers = (0..40).map(server).collect();
    let facts = apply(&mut state, configure(config(vec![backend("b", servers)])));
    let mut set = |range: std::ops::Range<u8>, up, at| {
        let change =
            |n| health_change(facts.server_id("b", &format!("s{n}")).unwrap(), up, "L4CON");
        let changes = Command::Health(range.map(change).collect());
        apply_at(&mut state, Timestamp(at), changes)
    };
    set(1..3, false, 1000);
    let facts = set(3..31, false, 1500);
    let FailoverSubject::Servers { names, count, why } = &facts.failovers.get(1).unwrap().what
    else {
        panic!("a separate report")
    };
    assert_eq!(
        (names.len(), *count, why.as_str()),
        (NAMES_MAX, 30, "L4CON")
    );
    for n in 1..200 {
        set(1..2, true, 10_000 * n);
        set(1..2, false, 10_000 * n + 5000);
    }

    apply(&mut state, vip_owner(1, 1, ""));
    let facts = apply(&mut state, vip_owner(2, 2, ""));
    assert_eq!(facts.failovers.kept.len(), REPORTS_MAX + 1);
    assert_eq!(facts.failovers.moves().count(), 1);
}
