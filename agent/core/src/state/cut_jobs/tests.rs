//! The record of the cut jobs, its events and its addresses.

use super::*;
use crate::state::ClusterState;
use crate::state::command::Command;
use crate::testing::{apply_at, three_members, vip_owner};

const DAY: u64 = 86_400_000;

fn job(session: u64, cause: CutCause, at: u64) -> CutJob {
    CutJob {
        id: JobId {
            started: Timestamp(1),
            session,
        },
        client: Some(Network::of([10, 0, 7, session as u8].into(), 32)),
        frontend: "print".into(),
        port: 9100,
        server: "b/s".into(),
        node: "node-1".into(),
        at: Timestamp(at),
        bytes: 20_000,
        cause,
        event: 0,
    }
}

fn record(state: &mut ClusterState, at: u64, jobs: Vec<CutJob>) -> Arc<Facts> {
    apply_at(state, Timestamp(at), Command::RecordCutJobs(jobs))
}

#[test]
fn each_cause_gets_one_event_without_an_address() {
    let mut state = three_members();
    let before = state.facts.events.last_seq();
    let jobs = vec![
        job(1, CutCause::NodeLost, 9),
        job(2, CutCause::ServerLost, 9),
        job(3, CutCause::NodeLost, 9),
    ];
    record(&mut state, 10, jobs.clone());
    let facts = record(&mut state, 11, jobs);
    let texts = Vec::from_iter(
        facts
            .events
            .after(before)
            .map(|event| event.what.to_string()),
    );
    assert_eq!(
        texts,
        [
            "1 job was cut, because server b/s failed",
            "2 jobs were cut, because node-1 failed; the list may be incomplete, or include a job that had just finished"
        ]
    );
    let sessions = facts
        .cut_jobs
        .of_event(before + 2)
        .map(|job| job.id.session);
    assert_eq!(Vec::from_iter(sessions), [1, 3]);
}

#[test]
fn an_address_is_erased_and_expires_and_its_job_stays() {
    let mut state = three_members();
    record(
        &mut state,
        DAY,
        vec![job(1, CutCause::Stop, DAY), job(2, CutCause::Stop, DAY)],
    );
    let has_clients =
        |facts: &Facts| Vec::from_iter(facts.cut_jobs.kept.iter().map(|job| job.client.is_some()));
    let clients = "10.0.7.1".parse().unwrap();
    let facts = apply_at(&mut state, Timestamp(DAY), Command::Erase { clients });
    assert_eq!(has_clients(&facts), [false, true]);
    assert_eq!(
        has_clients(&record(&mut state, 30 * DAY, Vec::new())),
        [false, true]
    );
    assert_eq!(
        has_clients(&record(&mut state, 31 * DAY, Vec::new())),
        [false, false]
    );
}

#[test]
fn the_record_is_bounded_and_a_dropped_job_is_not_announced_again() {
    let mut state = three_members();
    let jobs =
        |range: std::ops::Range<u64>| Vec::from_iter(range.map(|n| job(n, CutCause::Stop, n)));
    record(&mut state, 5000, jobs(1..901));
    let facts = record(&mut state, 5000, jobs(901..1801));
    assert_eq!(facts.cut_jobs.kept.len(), CUT_JOBS_MAX);
    assert_eq!(record(&mut state, 5000, jobs(1..901)).events, facts.events);
}

#[test]
fn a_failover_counts_the_jobs_that_its_former_owner_cuts_minutes_later() {
    let mut state = three_members();
    for (minute, owner) in [(1, 1), (2, 2), (60, 3)] {
        apply_at(
            &mut state,
            Timestamp(minute * 60_000),
            vip_owner(owner, minute, ""),
        );
    }
    let at = 7 * 60_000;
    let facts = record(
        &mut state,
        at,
        vec![job(1, CutCause::Stop, at), job(2, CutCause::User, at)],
    );
    assert_eq!(facts.cut_jobs.by_report(&facts.failovers), [(1, 1)].into());
}
