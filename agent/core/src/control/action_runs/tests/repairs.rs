//! Tests of the repairs that nodes request, and of triggers with a service action.

use super::*;
use crate::control::emptying::{OpenSession, Path, SessionState};
use crate::control::repair::RunState::{Crashed, Other, Running};
use crate::control::repair::{
    LocalSocket, Repairable, RunState, count_proxied_jobs, is_local_job, next_step,
};
use crate::control::tickle::ClientConnection;
use crate::model::AdminState;
use crate::model::Severity;
use crate::state::command::{AdminChange, AdminTarget};
use crate::state::events::EventKind;
use crate::state::events::condition::{ConditionKind, ConditionNote};
use crate::state::events::filter::REPAIR;

const PORT: u16 = 5022;

impl Site {
    /// Lets a node request what is due. Returns whether there was anything.
    fn watch(&mut self, i: u8, state: RunState, hung: &[u16]) -> bool {
        let service = Repairable {
            name: "spoc".into(),
            start: Some("undo".into()),
            restart: "purge".into(),
            ports: vec![PORT],
        };
        let (hung, now) = (hung.iter().copied().collect(), Timestamp(self.now));
        let step = next_step(&self.state.facts, node(i), (&service, state), &hung, now);
        step.map(|step| self.order(step).unwrap()).is_some()
    }

    fn notes(&self) -> Vec<String> {
        let events = self.state.facts.events.kept();
        let notes = events.filter_map(|event| match &event.what {
            EventKind::Note { kind, text } => Some(format!("{kind}: {text}")),
            _ => None,
        });
        notes.collect()
    }

    fn take_out(&mut self, i: u8) {
        let order = AdminChange {
            state: AdminState::Maintenance,
            ..AdminChange::default()
        };
        let command = Command::SetAdmin {
            target: AdminTarget::Node(node(i)),
            order,
            force: true,
            expect: None,
        };
        self.apply(command).unwrap();
    }
}

#[test]
fn a_service_gets_two_repairs_in_an_hour_and_each_has_one_event() {
    let mut site = site(Vec::new());
    assert!(!site.watch(2, Other, &[PORT]) && !site.watch(2, Running, &[515]));
    assert!(site.watch(2, Crashed, &[]));
    assert!(!site.watch(2, Crashed, &[]), "it is under way");
    let run = site.one(RunOutcome::Done);
    assert_eq!((run.action.as_str(), run.manual), ("undo", false));
    site.later(1800);
    assert!(site.watch(2, Running, &[PORT]));
    assert_eq!(site.one(RunOutcome::Failed).action, "purge");
    assert!(site.begun.iter().all(|(id, _)| *id == node(2)));
    site.later(60);
    assert!(site.watch(2, Crashed, &[]) && site.is_quiet());
    site.later(100_000);
    site.lead();
    assert!(!site.watch(2, Crashed, &[]), "it has given up for good");
    let expected = [
        "crashed. The agent has started it, and it runs again (incident 1)",
        "stopped answering. The agent could not repair it (exit 0) (incident 2)",
        "crashed. The agent has given up after two repairs within an hour (incident 3)",
    ];
    let expected = expected.map(|text| format!("{REPAIR}: spoc on node-2 has {text}"));
    assert_eq!(site.notes(), expected);
    assert!(site.watch(2, Running, &[]) && site.state.facts.incidents.open.is_empty());
    assert!(site.watch(2, Crashed, &[]));
}

#[test]
fn a_restart_waits_for_other_nodes_and_a_start_only_for_its_own() {
    let works: [fn(&mut Site, u8); 3] = [
        |site, i| site.take_out(i),
        |site, i| site.health(i.into(), false, true),
        |site, i| assert!(site.watch(i, Running, &[PORT])),
    ];
    for work in works {
        let mut site = site(Vec::new());
        work(&mut site, 3);
        assert!(!site.watch(3, Crashed, &[]) && !site.watch(3, Running, &[PORT]));
        assert!(!site.watch(2, Running, &[PORT]));
        assert!(site.watch(2, Crashed, &[]));
    }
}

#[test]
fn only_the_last_active_server_is_started() {
    for has_trigger in [false, true] {
        let mut site = site(Vec::new());
        let mut config = ClusterConfig::clone(&site.state.facts.config);
        config.backends[0].expected_up = 1;
        config.triggers = if has_trigger { triggers() } else { Vec::new() };
        site.apply(configure(config)).unwrap();
        site.health(1, false, false);
        site.health(2, false, false);
        assert!(!site.watch(2, Crashed, &[]), "another server is active");
        site.later(5);
        site.health(3, false, false);
        assert!(!site.watch(2, Crashed, &[]), "another one was active later");
        assert_eq!(site.watch(3, Crashed, &[]), !has_trigger);
    }
}

#[test]
fn a_direct_connection_and_a_raw_one_count_as_jobs() {
    let site = site(Vec::new());
    let (own, owner, device) = (member(2).address, member(1).address, [10, 9, 9, 9].into());
    for (client, port, bytes_in, has_client_closed, expected) in [
        (device, PORT, Some(300), false, true),
        (device, PORT, None, false, true),
        (device, PORT, None, true, false),
        (device, PORT, Some(90_000), true, true),
        (device, 515, Some(300), true, true),
        (owner, PORT, Some(300), false, false),
        (owner, 9100, Some(300), true, true),
        (owner, 9100, Some(0), true, false),
    ] {
        let socket = LocalSocket {
            connection: ClientConnection::new((own, port).into(), (client, 40_000).into()),
            bytes_in,
            has_client_closed,
        };
        let is_job = is_local_job(&site.state.facts, node(2), &socket, &[PORT, 9100].into());
        assert_eq!(is_job, expected, "{socket:?}");
    }
}

#[test]
fn the_service_action_of_a_trigger_runs_only_on_the_failed_node() {
    let mut site = site(triggers());
    site.is_service = true;
    site.silent.insert(node(3));
    site.assign_purge();
    assert!(site.is_quiet());
    site.silent.clear();
    site.one(RunOutcome::Done);
    assert_eq!(site.begun[0].0, node(3));
}

#[test]
fn a_document_in_either_direction_is_a_job_and_a_small_request_is_none() {
    let site = site(Vec::new());
    for (port, state, bytes_in, progress, expected) in [
        (PORT, SessionState::Job, 300, 300, 0),
        (PORT, SessionState::Job, 300, 90_000, 1),
        (PORT, SessionState::Unanswered, 90_000, 90_000, 1),
        (PORT, SessionState::Idle, 90_000, 90_000, 0),
        (515, SessionState::Job, 300, 300, 1),
    ] {
        let (vip, client) = (([10, 0, 0, 100], port), ([10, 9, 9, 9], 40_000));
        let session = OpenSession {
            connection: ClientConnection::new(vip.into(), client.into()),
            path: Path::Proxy,
            server: Some(ServerId(2)),
            began: None,
            state,
            bytes_in,
            progress,
        };
        let count = count_proxied_jobs(&site.state.facts, [&session].into_iter(), &[PORT].into());
        assert_eq!(count.jobs, expected, "{session:?}");
    }
}

#[test]
fn a_hung_service_stays_abandoned_between_its_trials() {
    let mut site = site(Vec::new());
    for _ in 0..2 {
        assert!(site.watch(2, Running, &[PORT]));
        site.one(RunOutcome::Done);
        site.later(60);
    }
    assert!(site.watch(2, Running, &[PORT]) && site.incident().is_abandoned_repair());
    for has_ended in [false, true] {
        let note = ConditionNote {
            kind: ConditionKind::ServerHung,
            subject: "b/s2:5022",
            severity: Severity::Warning,
            has_ended,
            text: "",
        };
        site.apply(Command::Record(note.to_event())).unwrap();
        assert_eq!(site.watch(2, Running, &[]), has_ended);
    }
}

#[test]
fn the_command_of_a_trigger_prefers_the_failed_node() {
    let mut site = site(triggers());
    site.assign_purge();
    site.one(RunOutcome::Done);
    assert_eq!(site.begun[0].0, node(3));
}
