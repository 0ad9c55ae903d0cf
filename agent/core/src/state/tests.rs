//! Tests of what commands change and what they must not change.
pub(crate) mod bindings;
mod configure;
mod directory;
mod drains;
mod notify;
mod requests;
mod texts;
mod timing;
mod trust;
mod versions;

use super::*;
use crate::model::check::{CheckClose, CheckKind};
use crate::model::*;
use crate::state::command::{AdminChange, AdminTarget, HealthChange};
use crate::state::stick::StickKey;
use crate::testing::{
    self, apply_at, backend, binding, change_admin, check, configure, health_change, member, node,
    rollback, server, set_admin, vip_owner,
};
use std::net::IpAddr;
use std::time::Duration;

pub(crate) fn config(servers: u8) -> ClusterConfig {
    let mut backend = backend("b", (1..=servers).map(server).collect());
    backend.check = Some(testing::check(CheckKind::Icmp));
    testing::config(vec![backend])
}

#[derive(Default)]
pub(crate) struct Log {
    pub(crate) state: ClusterState,
    pub(crate) at: u64,
}
impl Log {
    pub(crate) fn new() -> Self {
        let mut log = Log::default();
        for i in 1..=3 {
            log.ok(Command::AddMember(member(i)));
        }
        log.ok(configure(config(3)));
        log
    }
    pub(crate) fn apply(&mut self, command: Command) -> CommandResult {
        self.at += 1000;
        self.state.apply(&command.stamp(Timestamp(self.at), "me"))
    }
    pub(crate) fn ok(&mut self, command: Command) -> Outcome {
        self.apply(command).unwrap()
    }
    pub(crate) fn set(
        &mut self,
        target: AdminTarget,
        state: AdminState,
        force: bool,
    ) -> CommandResult {
        self.apply(set_admin(target, state, force))
    }
    pub(crate) fn health(&mut self, name: &str, up: bool) {
        let change = health_change(self.server(name), up, "L4CON");
        self.ok(Command::Health(vec![change]));
    }

    pub(crate) fn server(&self, name: &str) -> ServerId {
        self.state.facts.server_id("b", name).unwrap()
    }
}

/// Asserts that the log rejects the command with a matching [`Rejection`] variant.
macro_rules! assert_rejected {
    ($log:ident, $command:expr, $variant:ident $(, $note:literal)?) => {{
        let result = $log.apply($command);
        let rejected = matches!(result, Err(Rejection::$variant { .. }));
        assert!(rejected, "{result:?} {}", concat!($($note)?));
    }};
}
use assert_rejected;

#[test]
fn a_refused_command_changes_nothing() {
    let mut log = Log::new();
    let before = log.state.facts.clone();
    for command in [
        Command::AddMember(Member {
            name: "other".into(),
            ..member(1)
        }),
        Command::AddMember(Member {
            id: node(9),
            ..member(1)
        }),
        rollback(Some(77)),
        rollback(None),
        Command::Configure {
            config: config(1),
            text: String::new(),
            expect: Some(9),
        },
        Command::RemoveMember(node(9)),
        vip_owner(9, 1, ""),
        change_admin(
            AdminTarget::Servers(vec![ServerId(99)]),
            AdminChange::default(),
            true,
        ),
    ] {
        assert!(log.apply(command.clone()).is_err(), "{command:?}");
        assert_eq!(log.state.facts, before, "{command:?}");
    }
}

#[test]
fn old_epoch_cannot_become_vip_owner() {
    let mut log = Log::new();
    log.ok(vip_owner(2, 5, "elected"));
    assert!(log.apply(vip_owner(1, 4, "late")).is_err());
    assert_eq!(log.state.facts.owner.as_ref().unwrap().node, node(2));
}

#[test]
fn briefly_fast_clock_has_no_lasting_effect() {
    let mut log = Log::new();
    let key = StickKey {
        table: "b".into(),
        client: IpAddr::from([10, 1, 1, 1]),
    };
    let entry = binding(log.server("s1"), 1, Timestamp(1), 3600);
    // The leader's clock is a day ahead until it is corrected.
    let note = Command::Note {
        kind: "x".into(),
        text: "y".into(),
    };
    apply_at(&mut log.state, Timestamp(86_400_000), note);
    log.ok(Command::Bind(vec![(key.clone(), entry)]));
    assert!(
        log.state.stick.table().get(&key, log.state.clock).is_some(),
        "what was bound just now has not expired"
    );
    // The lock still expires on time, and later commands use the corrected clock.
    log.ok(Command::Lock {
        owner: "gone".into(),
        purpose: "p".into(),
        expires: Timestamp(log.at + 1500),
    });
    log.ok(Command::Lock {
        owner: "other".into(),
        purpose: "p".into(),
        expires: Timestamp(log.at + 90_000),
    });
    log.ok(Command::Unlock {
        owner: "other".into(),
    });
    log.ok(configure(config(2)));
    assert!(log.state.stick.table().get(&key, log.state.clock).is_some());
    let mut without = config(2);
    without.backends[0].servers.remove(0);
    log.ok(configure(without));
    assert!(
        log.state.stick.table().get(&key, log.state.clock).is_none(),
        "its server is gone"
    );
}

#[test]
fn restore_keeps_the_cluster_but_not_its_nodes() {
    let mut log = Log::new();
    log.ok(Command::Found {
        cluster_id: node(99),
        timing: Timing::Fast,
        version: crate::base::version::CURRENT.max,
    });
    log.ok(set_admin(
        AdminTarget::Servers(vec![ServerId(1)]),
        AdminState::Maintenance,
        true,
    ));
    log.ok(set_admin(
        AdminTarget::Node(node(1)),
        AdminState::Drain,
        true,
    ));
    let before = Facts::clone(&log.state.facts);
    let restore = |i: u8| Command::Restore {
        facts: Box::new(before.clone()),
        member: member(i),
    };
    let mut new = ClusterState::default();
    let at = Timestamp(1 << 40);
    let refused = new.apply(&restore(1).stamp(at, "restore"));
    assert_eq!(refused, Err(Rejection::NodeRemoved(node(1))));
    new.apply(&restore(7).stamp(at, "restore")).unwrap();
    let after = &new.facts;
    assert_eq!(
        (
            after.cluster_id,
            after.timing,
            &after.config,
            &after.server_ids
        ),
        (node(99), Timing::Fast, &before.config, &before.server_ids)
    );
    assert_eq!(after.server_admin, before.server_admin);
    assert_eq!(after.members.keys().collect::<Vec<_>>(), [&node(7)]);
    assert!(after.node_admin.is_empty() && after.owner.is_none());
    assert_eq!((before.generation(), after.generation()), (1, 2));
    let recovery = after.recovery.as_ref().unwrap();
    assert_eq!((recovery.node, recovery.former.len()), (node(7), 3));
    assert!(
        (1..=3).all(|i| after.trust.removed.contains_key(&node(i))),
        "former members are banned"
    );
    assert_eq!(
        new.apply(&restore(8).stamp(at, "")),
        Err(Rejection::AlreadyFounded)
    );
}
