//! Tests of the reports of a survivor, which is node-2.

use super::*;
use crate::control::controller::DropReason;
use crate::state::ClusterState;
use crate::state::command::Command;
use crate::testing::{apply_at, at_ms, node, three_members, vip_owner};
use std::sync::Arc;

const RELEASING: ObservationKind = ObservationKind::Releasing {
    why: DropReason::Handover,
    sessions: 3,
    to: None,
};

struct Site {
    state: ClusterState,
    takeovers: Takeovers,
    now_ms: u64,
}

impl Site {
    /// node-2 has taken over from node-1.
    fn new() -> Site {
        let mut site = Site {
            state: three_members(),
            takeovers: Takeovers::new(node(2)),
            now_ms: 100_000,
        };
        site.apply(vip_owner(1, 1, "elected"));
        site.take_over(1, true);
        site
    }

    fn apply(&mut self, command: Command) {
        apply_at(&mut self.state, Timestamp(self.now_ms), command);
    }

    fn see(&mut self, kind: ObservationKind) {
        let (at, wall) = (at_ms(self.now_ms), Timestamp(self.now_ms));
        let timing = SegmentTiming::of(Duration::from_secs(2));
        let now = ClockReading { boot: at, wall };
        self.takeovers.on_seen(
            Observation { at, kind },
            now,
            &self.state.facts,
            timing,
            |_| Some(7),
        );
    }

    /// Takes over 6250 ms after the last sign of `from`, and serves for a day.
    fn take_over(&mut self, from: u8, is_measured: bool) {
        let after = Some((node(from), Duration::from_millis(6250)));
        self.see(ObservationKind::Survived {
            after,
            is_measured,
            follows_survivor: false,
        });
        self.now_ms += 86_400_000;
        assert_eq!(self.step(), None);
    }

    fn step(&mut self) -> Option<SurvivorTakeover> {
        self.takeovers.judge(|_| ClaimVerdict::Confirmed);
        self.takeovers
            .step(at_ms(self.now_ms), &self.state.facts, true, 5)
    }

    fn rows(&self) -> Vec<String> {
        let reports = self.takeovers.added_to(&self.state.facts.failovers);
        let rows = reports.kept.iter().map(|report| {
            let FailoverSubject::Owner { from, to, .. } = &report.what else {
                panic!("{report:?}");
            };
            let gap = report.course.as_ref().and_then(|c| c.gap.as_ref());
            format!("{} {from} {to} {:?}", report.number, gap.map(|g| g.length))
        });
        rows.collect()
    }

    /// Stores each takeover twice, as after a lost reply. That must not change the survivor's list.
    fn stored_rows(&mut self) -> Vec<String> {
        let before = self.rows();
        while let Some(takeover) = self.step() {
            for _ in 0..2 {
                self.apply(Command::ReportTakeover(Arc::new(takeover.clone())));
            }
        }
        assert!(self.takeovers.is_empty());
        assert_eq!(self.rows(), before);
        before
    }
}

#[test]
fn the_election_of_a_survivor_is_no_failover() {
    let mut site = Site::new();
    assert_eq!(site.rows(), ["1 node-1 node-2 Some(6s)"]);
    site.see(ObservationKind::Held(Epoch(2)));
    assert_eq!(site.step(), None);
    site.apply(vip_owner(2, 2, "handed over"));
    assert_eq!(site.stored_rows(), ["1 node-1 node-2 Some(6s)"]);
    // The leader's own timeline may have been under way.
    site.apply(Command::SetTimeline {
        number: 1,
        course: FailoverTimeline::default(),
    });
    let course = site.state.facts.failovers.kept[0].course.as_ref().unwrap();
    assert_eq!(course.began, Timestamp(94_000));
}

#[test]
fn a_leader_gets_the_vip_from_the_survivor_that_yields() {
    let mut site = Site::new();
    site.see(RELEASING);
    site.apply(vip_owner(1, 2, "elected"));
    assert_eq!(
        site.stored_rows(),
        ["1 node-1 node-2 Some(6s)", "2 node-2 node-1 None"]
    );
}

#[test]
fn each_takeover_has_a_report_and_missed_beacons_leave_its_downtime_unknown() {
    let mut site = Site::new();
    site.see(RELEASING);
    site.take_over(2, false);
    site.see(ObservationKind::Held(Epoch(2)));
    site.apply(vip_owner(2, 2, "handed over"));
    assert_eq!(
        site.stored_rows(),
        ["1 node-1 node-2 Some(6s)", "2 node-2 node-2 None"]
    );
}

#[test]
fn a_takeover_is_stored_without_a_next_owner() {
    let mut site = Site::new();
    site.see(RELEASING);
    assert_eq!(site.step(), None);
    site.now_ms += 30_000;
    assert!(site.step().is_some());
}

#[test]
fn a_failover_after_a_split_brain_is_not_from_the_survivor() {
    let mut site = Site::new();
    site.see(ObservationKind::MetOwner(node(1)));
    site.see(RELEASING);
    site.now_ms += 5000;
    site.apply(vip_owner(3, 2, "elected"));
    site.now_ms += 30_000;
    assert_eq!(
        site.stored_rows(),
        ["1 node-1 node-3 None", "2 node-1 node-2 Some(6s)"]
    );
}
