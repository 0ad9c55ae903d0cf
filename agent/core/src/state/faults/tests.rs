//! Tests of merging and bounding the record of faults.

use super::*;
use crate::state::command::Command;
use crate::state::cut_jobs::JobId;
use crate::testing::{apply_at, three_members};

fn fault(subject: &str, start: u64, end: Option<u64>) -> Fault {
    Fault {
        kind: ConditionKind::ServerDown,
        subject: subject.to_owned(),
        severity: Severity::Warning,
        machine: String::new(),
        backend: String::new(),
        start: Timestamp(start),
        end: end.map(Timestamp),
        is_planned: false,
        is_drill: false,
        cause: "Printing was not answering".to_owned(),
        devices: None,
        jobs_cut: 0,
    }
}

fn times(faults: &Faults) -> Vec<(u64, Option<u64>)> {
    Vec::from_iter(faults.iter().map(|f| (f.start.0, f.end.map(|end| end.0))))
}

#[test]
fn reports_of_one_fault_merge_and_the_newest_says_whether_it_is_open() {
    let mut faults = Faults::default();
    for ((start, end), expected) in [
        ((10, None), vec![(10, None)]),
        // A new leader has seen it only since its election.
        ((15, None), vec![(10, None)]),
        ((15, Some(20)), vec![(10, Some(20))]),
        ((20, None), vec![(10, Some(20)), (20, None)]),
        ((2, Some(4)), vec![(2, Some(4)), (10, Some(20)), (20, None)]),
        ((8, None), vec![(2, Some(4)), (8, None)]),
        // The clock was set back.
        ((8, Some(6)), vec![(2, Some(4)), (8, Some(8))]),
    ] {
        let report = fault("b/s", start, end);
        faults.add(&report);
        assert_eq!(times(&faults), expected);
        assert!(faults.has(&report));
    }
}

#[test]
fn a_flapping_server_displaces_only_its_own_faults() {
    let mut faults = Faults::default();
    faults.add(&fault("b/calm", 0, Some(5)));
    faults.add(&fault("b/open", 0, None));
    for n in 0..15_000 {
        faults.add(&fault("b/flapping", 2 * n, Some(2 * n + 1)));
    }
    faults.limit(Timestamp(30_000));
    let bytes: usize = faults.iter().map(Fault::bytes).sum();
    assert!((BYTES_MAX - 100..=BYTES_MAX).contains(&bytes));
    let kept = times(&faults);
    assert_eq!(kept[0], (0, Some(5)));
    assert_eq!(kept[kept.len() - 2..], [(29_998, Some(29_999)), (0, None)]);
}

#[test]
fn a_fault_counts_its_cut_jobs_in_any_order() {
    let job = |session, server: &str, at| CutJob {
        id: JobId {
            started: Timestamp(1),
            session,
        },
        client: None,
        frontend: "print".into(),
        port: 9100,
        server: server.into(),
        node: "node-1".into(),
        at: Timestamp(at),
        bytes: 1,
        cause: CutCause::ServerLost,
        event: 0,
    };
    let mut state = three_members();
    for (command, cut) in [
        (Command::RecordCutJobs(vec![job(1, "b/s", 10_000)]), None),
        (
            Command::RecordFaults(vec![fault("b/s", 10_000, Some(20_000))]),
            Some(1),
        ),
        (
            Command::RecordCutJobs(vec![
                job(2, "b/s", 15_000),
                job(3, "b/t", 15_000),
                job(4, "b/s", 50_000),
            ]),
            Some(2),
        ),
    ] {
        let facts = apply_at(&mut state, Timestamp(60_000), command);
        assert_eq!(facts.faults.iter().next().map(|f| f.jobs_cut), cut);
    }
}
