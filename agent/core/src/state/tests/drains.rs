//! Tests of drains, maintenance and the maintenance lock.
use super::*;
use crate::model::{Group, GroupBalance, GroupMember};
use crate::state::command::DrainEnd;

fn last_server_of_b() -> CommandResult {
    let backend = "b".into();
    Err(Rejection::LastServer { backend })
}

#[test]
fn the_last_usable_server_is_not_drained_without_force() {
    let mut log = Log::new();
    for (name, want) in [("s1", true), ("s2", true), ("s3", false)] {
        let target = AdminTarget::Servers(vec![log.server(name)]);
        let drained = log.set(target, AdminState::Drain, false);
        assert_eq!(drained.is_ok(), want, "{name}");
    }
    let last = AdminTarget::Servers(vec![log.server("s3")]);
    assert_eq!(
        log.set(last.clone(), AdminState::Maintenance, false),
        last_server_of_b()
    );
    assert!(log.set(last, AdminState::Drain, true).is_ok());
}

/// Its clients spill over to another member, unless that has no server or a frontend uses the
/// backend directly.
#[test]
fn a_group_member_may_drain_fully_while_another_member_serves() {
    let mut log = Log::new();
    let mut both = config(2);
    let mut far = both.backends[0].clone();
    (far.name, far.servers) = ("far".into(), vec![crate::testing::server(3)]);
    both.backends.push(far);
    both.groups = vec![Group {
        name: "g".into(),
        balance: GroupBalance::Priority,
        hold_down: Duration::ZERO,
        members: ["b", "far"]
            .map(|backend| GroupMember {
                backend: backend.into(),
                clients: Vec::new(),
                weight: 1,
            })
            .into(),
    }];
    both.frontends = vec![crate::testing::frontend("f", "g", 1)];
    log.ok(configure(both.clone()));
    let far = AdminTarget::Servers(vec![log.state.facts.server_id("far", "s3").unwrap()]);
    assert!(log.set(far.clone(), AdminState::Drain, false).is_ok());
    let near = AdminTarget::Servers(vec![log.server("s1"), log.server("s2")]);
    assert_eq!(log.set(near, AdminState::Drain, false), last_server_of_b());
    assert!(log.set(far.clone(), AdminState::Ready, false).is_ok());
    both.frontends
        .push(crate::testing::frontend("direct", "far", 2));
    log.ok(configure(both));
    assert!(log.set(far, AdminState::Drain, false).is_err());
}

#[test]
fn a_server_that_is_down_does_not_count_as_usable() {
    let mut log = Log::new();
    let down: Vec<HealthChange> = ["s1", "s2"]
        .map(|s| health_change(log.server(s), false, "L4CON"))
        .to_vec();
    log.ok(Command::Health(down));
    assert!(
        log.set(AdminTarget::Node(node(3)), AdminState::Drain, false)
            .is_err()
    );
}

#[test]
fn finished_drain_enters_its_next_state() {
    let mut log = Log::new();
    let target = AdminTarget::Servers(vec![log.server("s1")]);
    let order = AdminChange {
        state: AdminState::Drain,
        then: Some(AdminState::Maintenance),
        ..AdminChange::default()
    };
    log.ok(change_admin(target.clone(), order, false));
    let began = log.state.facts.server_admin[&log.server("s1")].since;
    log.ok(Command::DrainEnded {
        target: target.clone(),
        began,
        end: DrainEnd::Empty,
    });
    assert_eq!(
        log.state.facts.server_admin[&log.server("s1")].state,
        AdminState::Maintenance
    );
    log.set(target.clone(), AdminState::Ready, false).unwrap();
    log.ok(Command::DrainEnded {
        target,
        began,
        end: DrainEnd::Deadline,
    });
    assert!(
        log.state.facts.server_admin.is_empty(),
        "a drain that was taken back does not end"
    );
}

/// The one-node rule does not cover single servers on other nodes, so the user is warned.
#[test]
fn shortage_names_the_servers_already_out() {
    let mut log = Log::new();
    let servers = |log: &Log, name| AdminTarget::Servers(vec![log.server(name)]);
    let short = |log: &Log, target: &AdminTarget| {
        let order = AdminChange {
            state: AdminState::Drain,
            ..AdminChange::default()
        };
        log.state
            .facts
            .shortages(target, &order, Timestamp(50), |_| false)
    };
    let second = |log: &Log| {
        let short = short(log, &servers(log, "s2"));
        short.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    assert_eq!(second(&log), [""; 0]);
    log.set(servers(&log, "s1"), AdminState::Drain, false)
        .unwrap();
    assert_eq!(
        second(&log),
        ["2 of 3 servers of backend b would be out of service: s1 (drain by me) is already out"]
    );
    assert_eq!(
        short(&log, &AdminTarget::Node(node(2)))[0].would_be,
        2,
        "a node takes its servers with it"
    );
    assert_eq!(short(&log, &servers(&log, "s1")), [], "the same one again");
    log.health("s3", false);
    assert_eq!(second(&log), [""; 0], "nobody would be left: refused");
    log.set(servers(&log, "s1"), AdminState::Ready, false)
        .unwrap();
    assert_eq!(
        second(&log),
        ["2 of 3 servers of backend b would be out of service: s3 (down) is already out"]
    );
    let mut warming = health_change(log.server("s3"), false, "L4OK");
    warming.warms = true;
    log.ok(Command::Health(vec![warming]));
    assert!(second(&log)[0].contains("s3 (warming up)"));
    log.set(AdminTarget::Node(node(1)), AdminState::Drain, false)
        .unwrap();
    assert_eq!(
        short(&log, &AdminTarget::Node(node(2))),
        [],
        "two nodes at once: refused"
    );
}

fn drain(i: u8, owner: &str, force: bool) -> Command {
    let order = AdminChange {
        state: AdminState::Drain,
        lock: owner.into(),
        ..AdminChange::default()
    };
    change_admin(AdminTarget::Node(node(i)), order, force)
}
fn ready(i: u8) -> Command {
    change_admin(AdminTarget::Node(node(i)), AdminChange::default(), false)
}
fn unlock(owner: &str) -> Command {
    let owner = owner.into();
    Command::Unlock { owner }
}
fn lock(owner: &str, until: u64) -> Command {
    Command::Lock {
        owner: owner.into(),
        purpose: "rolling restart".into(),
        expires: Timestamp(until),
    }
}

#[test]
fn only_one_node_may_be_out() {
    let mut log = Log::new();
    log.ok(drain(1, "", false));
    log.ok(drain(1, "", false));
    assert!(
        matches!(log.apply(drain(2, "", false)), Err(Rejection::OtherNodeOut { node, .. }) if node == "node-1")
    );
    assert_rejected!(log, lock("alice", 1_000_000), OtherNodeOut);
    log.ok(drain(2, "", true));
    log.ok(ready(1));
    log.ok(ready(2));
    log.ok(drain(2, "", false));
}

#[test]
fn only_the_lock_owner_takes_nodes_out() {
    let mut log = Log::new();
    log.ok(lock("alice", 1_000_000));
    log.ok(lock("alice", 2_000_000));
    assert_rejected!(log, lock("bob", 1_000_000), Locked);
    assert_rejected!(log, drain(1, "", false), Locked);
    let one = AdminTarget::Servers(vec![log.server("s1")]);
    assert!(
        matches!(
            log.set(one, AdminState::Maintenance, false),
            Err(Rejection::Locked { .. })
        ),
        "nor a single server"
    );
    log.ok(drain(1, "alice", false));
    assert_rejected!(log, drain(2, "alice", false), OtherNodeOut);
    log.ok(ready(1));
    log.ok(unlock("bob"));
    assert_rejected!(
        log,
        drain(1, "", false),
        Locked,
        "it is not bob's to give back"
    );
    log.ok(drain(1, "", true));
    log.ok(ready(1));
    log.ok(unlock("alice"));
    log.ok(drain(1, "", false));
    log.ok(ready(1));
    log.ok(lock("carol", 5));
    log.at = 1_000_000;
    log.ok(drain(1, "", false));
    let expired = log.state.facts.maintenance.as_ref().unwrap();
    assert_eq!(expired.owner, "carol", "the lock expired without an unlock");
}

#[test]
fn a_passive_server_is_out_of_service_only_if_it_is_unanswered_or_drained() {
    let mut log = Log::new();
    let mut one_active = config(3);
    one_active.backends[0].expected_up = 1;
    log.ok(configure(one_active));
    log.health("s2", false);
    log.health("s3", false);
    let order = AdminChange {
        state: AdminState::Drain,
        ..AdminChange::default()
    };
    let shortages = |log: &Log, is_unanswered: bool| {
        let target = AdminTarget::Node(node(3));
        log.state
            .facts
            .shortages(&target, &order, Timestamp(50), |_| is_unanswered)
    };
    assert_eq!(shortages(&log, false), []);
    assert_eq!(shortages(&log, true).len(), 1);
    let second = AdminTarget::Servers(vec![log.server("s2")]);
    log.set(second, AdminState::Drain, false).unwrap();
    assert_eq!(shortages(&log, false).len(), 1);
}
