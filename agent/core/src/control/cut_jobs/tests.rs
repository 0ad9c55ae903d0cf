//! Which jobs a node names, and when.

use super::*;
use crate::model::VirtualIp;
use crate::state::ClusterState;
use crate::state::command::Command;
use crate::state::overlay::Overlay;
use crate::testing::{
    apply, at_ms, backend, config, configure, frontend, node, server, three_members,
};
use std::sync::Arc;

struct Site {
    state: ClusterState,
    routes: Routes,
    ledger: CutLedger,
}

impl Site {
    fn new() -> Site {
        let mut state = three_members();
        let mut config = config(vec![backend("b", vec![server(1)])]);
        config.frontends = vec![frontend("print", "b", 9100)];
        config.virtual_ips = vec![VirtualIp {
            name: "v".into(),
            address: [10, 0, 0, 100].into(),
            prefix: 24,
            routing: Default::default(),
            floating: Default::default(),
        }];
        apply(&mut state, configure(config));
        let routes = Routes::from_facts(&state.facts, &Overlay::default());
        Site {
            state,
            routes,
            ledger: CutLedger::default(),
        }
    }

    fn with<T>(&mut self, change: impl FnOnce(&mut CutLedger, Names<'_>) -> T) -> T {
        let names = Names {
            facts: &self.state.facts,
            routes: &self.routes,
            wall: Timestamp(5000),
        };
        change(&mut self.ledger, names)
    }

    fn receive(&mut self, ms: u64, run: u64, running: Vec<Job>) {
        let list = JobList {
            run,
            sequence: ms,
            running,
            cut: Vec::new(),
        };
        self.with(|ledger, names| ledger.receive(at_ms(ms), names, node(2), list));
    }

    fn stay_silent(&mut self, ms: std::ops::Range<u64>, silence: Silence) {
        for ms in ms.step_by(250) {
            self.with(|ledger, names| ledger.follow_silence(at_ms(ms), names, node(2), silence));
        }
    }

    fn end(&mut self, ms: u64, job: Job, reason: CloseReason) {
        self.with(|ledger, names| {
            ledger.on_ended(at_ms(ms), names, node(1), &[(job, reason)], false)
        });
    }

    fn causes(&self) -> Vec<CutCause> {
        self.ledger
            .unrecorded()
            .iter()
            .map(|job| job.cause)
            .collect()
    }
}

fn job(session: u64) -> Job {
    Job {
        id: JobId {
            started: Timestamp(1),
            session,
        },
        client: [10, 0, 7, 21].into(),
        local: ([10, 0, 0, 100], 9100).into(),
        server: Some(ServerId(1)),
        bytes: 20_000,
    }
}

#[test]
fn neither_a_client_that_gives_up_nor_a_scanner_has_a_cut_job() {
    let mut site = Site::new();
    site.end(0, job(1), CloseReason::ClientAbort);
    site.end(
        0,
        Job {
            server: None,
            bytes: 30,
            ..job(2)
        },
        CloseReason::ConnectFailed,
    );
    assert_eq!(site.causes(), []);
    site.end(0, job(3), CloseReason::ServerDown);
    assert_eq!(site.causes(), [CutCause::ServerLost]);
}

#[test]
fn the_jobs_of_a_silent_node_are_cut_after_12_seconds_under_another_owner() {
    let mut site = Site::new();
    site.receive(0, 1, vec![job(1)]);
    site.stay_silent(0..100_000, Silence::Unexplained);
    site.stay_silent(100_000..111_000, Silence::Telling);
    assert_eq!(site.causes(), []);
    site.stay_silent(111_000..112_500, Silence::Telling);
    assert_eq!(site.causes(), [CutCause::NodeLost]);
    assert_eq!(site.ledger.unrecorded()[0].node, "node-2");
}

#[test]
fn a_new_run_has_lost_the_jobs_of_the_last_and_a_finished_job_is_forgotten() {
    let mut site = Site::new();
    site.receive(0, 1, vec![job(1), job(2)]);
    site.receive(1000, 1, vec![job(2)]);
    site.receive(500, 1, vec![job(1), job(2)]);
    site.receive(2000, 2, Vec::new());
    assert_eq!(
        Vec::from_iter(site.ledger.unrecorded().iter().map(|job| job.id.session)),
        [2]
    );
}

#[test]
fn one_fault_is_recorded_at_once_and_only_once() {
    let mut site = Site::new();
    site.end(0, job(1), CloseReason::ServerDown);
    site.end(2000, job(2), CloseReason::ServerAbort);
    assert!(!site.ledger.is_due(at_ms(4999)) && site.ledger.is_due(at_ms(5000)));
    let jobs = site.ledger.unrecorded().to_vec();
    apply(&mut site.state, Command::RecordCutJobs(jobs));
    site.end(6000, job(1), CloseReason::LeaseEnded);
    assert_eq!(site.causes(), []);
    assert!(!site.ledger.is_due(at_ms(60_000)));
}

#[test]
fn an_address_is_masked_or_left_out_like_those_of_the_connection_history() {
    let mut site = Site::new();
    Arc::make_mut(&mut Arc::make_mut(&mut site.state.facts).config)
        .journal
        .mask_v4 = 24;
    site.end(0, job(1), CloseReason::Killed);
    Arc::make_mut(&mut Arc::make_mut(&mut site.state.facts).config)
        .journal
        .keep = Duration::ZERO;
    site.end(0, job(2), CloseReason::Killed);
    let clients = site.ledger.unrecorded().iter().map(|job| job.client);
    assert_eq!(Vec::from_iter(clients), ["10.0.7.0/24".parse().ok(), None]);
}
