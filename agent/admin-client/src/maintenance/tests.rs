//! Tests the changes, effects and progress of each action.

use super::*;
use ha_proto::control::{
    ApplicationStatus, Asked, Condition, DirectStatus, DrainEnd, Endurance, FrontendStatus,
    GroupMemberStatus, GroupStatus, MaintainProgress, MaintainStart, MoveEffect, NodeStatus,
    PlannedMaintenance, ServerStatus, SetStateReply, VirtualIpStatus,
};
use ha_test_support::states::{Row, check};
use ha_test_support::{cluster_of, server_of};

/// `a/s1` and `a/s2` are on nodes, `b/s1` has the address of node-1, and the two `s9` have no agent.
fn cluster() -> StatusReply {
    let node = |n: u8| NodeStatus {
        name: format!("node-{n}"),
        address: format!("10.0.0.{n}:7400"),
        state: "follower".into(),
        admin: "ready".into(),
        voter: true,
        ..NodeStatus::default()
    };
    let server = |(backend, n, node): (&str, u8, &str)| ServerStatus {
        backend: backend.into(),
        server: format!("s{n}"),
        host: format!("10.0.0.{n}"),
        node: node.into(),
        status: "UP".into(),
        admin: "ready".into(),
        own_admin: "ready".into(),
        weight: 1,
        ..ServerStatus::default()
    };
    let servers = [
        ("a", 1, "node-1"),
        ("b", 1, ""),
        ("a", 2, "node-2"),
        ("a", 9, ""),
        ("b", 9, ""),
    ];
    StatusReply {
        nodes: vec![node(1), node(2), node(3)],
        servers: servers.map(server).into(),
        virtual_ips: vec![VirtualIpStatus::default()],
        ..StatusReply::default()
    }
}

fn set_server(status: &mut StatusReply, index: usize, state: &str, order: u64) {
    let server = &mut status.servers[index];
    server.admin = state.into();
    server.own_admin = state.into();
    server.order = order;
}

fn words(change: &Change) -> String {
    match change {
        Change::State(r) => format!("{} {} {} {}", r.target, r.state, r.sticky, r.then)
            .trim()
            .to_owned(),
        Change::Plan(r) if r.cancel => format!("{} cancel", r.target),
        Change::Plan(r) => format!("{} plan", r.target),
    }
}

fn changes(status: &StatusReply, request: &MaintainRequest) -> String {
    let all = Operation::new(status, request).unwrap().changes();
    Vec::from_iter(all.iter().map(words)).join(", ")
}

fn preview_of(status: &StatusReply, request: &MaintainRequest) -> MaintainReply {
    Operation::new(status, request).unwrap().preview()
}

/// The progress of a request that began at the time 17.
fn progress(status: &StatusReply, request: &MaintainRequest) -> MaintainProgress {
    let started = MaintainStart {
        began_ms: 17,
        ..MaintainStart::default()
    };
    let request = MaintainRequest {
        started: Some(started),
        ..request.clone()
    };
    preview_of(status, &request).progress.unwrap()
}

fn ended(target: &str, end: &str, began_ms: u64) -> DrainEnd {
    DrainEnd {
        began_ms,
        targets: vec![target.into()],
        end: end.into(),
        at_ms: 0,
    }
}

#[test]
fn each_action_covers_its_target() {
    const PATCH: &str = "10.0.0.1 drain move maintenance, node-1 drain move maintenance";
    let status = cluster();
    for (action, target, expected) in [
        (Action::Drain, "a/s1", "a/s1 drain move"),
        (Action::Drain, "node-1/a", "node-1/a drain move"),
        (Action::Drain, "10.0.0.1", "10.0.0.1 drain move"),
        (
            Action::Drain,
            "NODE-1",
            "10.0.0.1 drain move, node-1 drain move",
        ),
        (Action::Maintenance, "a/s1", "a/s1 drain move maintenance"),
        (Action::Restart, "node-2", "node-2 drain move"),
        (Action::Patch, "node-1", PATCH),
        (Action::Patch, "a/s1", PATCH),
        (Action::Patch, "b/s1", PATCH),
        (Action::Patch, "10.0.0.1", PATCH),
        (Action::Patch, "a/s9", "10.0.0.9 drain move maintenance"),
        (Action::Window, "node-1", "10.0.0.1 plan, node-1 plan"),
        (Action::Window, "a/s1", "a/s1 plan"),
    ] {
        assert_eq!(
            changes(&status, &action.on(target)),
            expected,
            "{action:?} {target}"
        );
    }
    let honour = MaintainRequest {
        sticky: "honour".into(),
        ..Action::Drain.on("node-1")
    };
    assert_eq!(changes(&status, &honour), "node-1 drain honour");
    let now = MaintainRequest {
        now: true,
        ..Action::Maintenance.on("a/s1")
    };
    assert_eq!(changes(&status, &now), "a/s1 maint");
    for unknown in ["", "a", "s1", "10.0.0.8", "node-2/b"] {
        let refused = Operation::new(&status, &Action::Drain.on(unknown))
            .map(drop)
            .unwrap_err();
        assert_eq!(refused.code(), tonic::Code::NotFound, "{unknown}");
    }
}

#[test]
fn a_return_ends_every_reason_of_its_target_and_no_other() {
    let mut status = cluster();
    status.nodes[0].admin = "maint".into();
    set_server(&mut status, 0, "drain", 1);
    set_server(&mut status, 1, "maint", 2);
    set_server(&mut status, 3, "maint", 3);
    set_server(&mut status, 4, "maint", 4);
    let all = "a/s1 ready, b/s1 ready, node-1 ready";
    for (action, target, expected) in [
        (Action::Return, "node-1", all),
        (Action::Ready, "node-1", all),
        (Action::Return, "node-1/a", "a/s1 ready, node-1 ready"),
        (Action::Ready, "a/s1", "a/s1 ready, node-1 ready"),
        (Action::Ready, "b/s1", "b/s1 ready"),
        (Action::Return, "a/s9", "a/s9 ready"),
        (Action::Return, "10.0.0.9", "a/s9 ready, b/s9 ready"),
        (Action::Return, "node-2", ""),
    ] {
        assert_eq!(
            changes(&status, &action.on(target)),
            expected,
            "{action:?} {target}"
        );
    }
    let rolling = MaintainRequest {
        lock: "mine".into(),
        ..Action::Return.on("node-1")
    };
    assert_eq!(changes(&status, &rolling), "node-1 ready");
    set_server(&mut status, 1, "drain", 2);
    status.servers[1].reason = "repair".into();
    assert_eq!(changes(&status, &rolling), "node-1 ready");
    assert_eq!(
        changes(&status, &Action::Restart.on("node-1")),
        "node-1 drain move"
    );
    status.servers[1].reason.clear();
    assert_eq!(changes(&status, &rolling), "b/s1 ready, node-1 ready");
    // Now each machine was patched with one command.
    status.servers[1].own_drain_ends = true;
    status.servers[4].order = 3;
    assert_eq!(changes(&status, &Action::Return.on("a/s1")), all);
    assert_eq!(
        changes(&status, &Action::Return.on("a/s9")),
        "a/s9 ready, b/s9 ready"
    );
}

#[test]
fn a_patch_during_a_window_takes_the_maintenance_over() {
    let mut status = cluster();
    status.nodes[1].admin = "maint".into();
    let patch = Action::Patch.on("node-2");
    assert_eq!(changes(&status, &patch), "");
    status.planned.push(PlannedMaintenance {
        target: "node-2".into(),
        state: "out".into(),
        ..PlannedMaintenance::default()
    });
    assert_eq!(changes(&status, &patch), "node-2 maint");
}

#[test]
fn a_request_from_before_another_change_is_not_carried_out() {
    let mut status = cluster();
    status.nodes[0].order = 8;
    status.servers[1].order = 3;
    let stale = |action: Action| MaintainRequest {
        expect_order: Some(5),
        asked: Some(Asked {
            id: "0".repeat(32),
            age_ms: 0,
        }),
        ..action.on("node-1")
    };
    let patch = stale(Action::Patch);
    let all = Operation::new(&status, &patch).unwrap().changes();
    let [Change::State(servers), Change::State(node)] = all.as_slice() else {
        panic!("{all:?}")
    };
    assert_eq!(
        (servers.expect_order, node.expect_order),
        (Some(3), Some(5))
    );
    assert_ne!(servers.asked, node.asked);
    assert!(
        preview_of(&status, &stale(Action::CancelWindow))
            .refusal
            .is_some()
    );
}

#[test]
fn a_refused_node_gets_its_servers_back() {
    let status = cluster();
    let patch = Action::Patch.on("node-1");
    for (failure, expected) in [
        (Status::failed_precondition("no"), "10.0.0.1 node-1 b/s1"),
        (Status::unavailable("again"), "10.0.0.1 node-1"),
    ] {
        let mut run = Operation::new(&status, &patch).unwrap().start().unwrap();
        let mut targets = Vec::new();
        while let Some(Change::State(change)) = run.next_change() {
            run.on_state(match change.target.as_str() {
                "node-1" => Err(failure.clone()),
                _ => Ok(SetStateReply::default()),
            });
            targets.push(change.target);
        }
        assert_eq!(targets.join(" "), expected);
        assert_eq!(run.finish().unwrap_err().code(), failure.code());
    }
}

#[test]
fn a_machine_is_empty_only_when_it_can_be_stopped() {
    let mut status = cluster();
    let mut after = |change: fn(&mut StatusReply)| {
        change(&mut status);
        Phase::of(&progress(&status, &Action::Patch.on("node-2")))
    };
    assert_eq!(after(|s| s.holder = "node-2".into()), Phase::InService);
    assert_eq!(
        after(|s| s.servers[2].status = "DOWN".into()),
        Phase::Returning
    );
    assert_eq!(
        after(|s| s.servers[2].own_admin = "maint".into()),
        Phase::InService
    );
    assert_eq!(
        after(|s| s.nodes[1].admin = "drain".into()),
        Phase::Draining
    );
    assert_eq!(after(|s| s.nodes[1].admin = "maint".into()), Phase::OwnsVip);
    assert_eq!(after(|s| s.holder.clear()), Phase::Empty);
    let is_only_voter = |s: &mut StatusReply| {
        s.endures = Some(Endurance {
            critical: vec!["node-2".into()],
            ..Endurance::default()
        })
    };
    assert_eq!(after(is_only_voter), Phase::NeededForQuorum);
    assert_eq!(
        after(|s| s.carried_sessions_pending = true),
        Phase::Finishing
    );
    assert_eq!(after(|s| s.servers[2].sessions = 1), Phase::Draining);
    assert_eq!(after(|s| s.cut_off = "no quorum".into()), Phase::Unknown);

    let mut status = cluster();
    status.nodes[0].admin = "maint".into();
    assert_eq!(
        progress(&status, &Action::Patch.on("node-1")).phase,
        "partly_in_service"
    );
}

#[test]
fn a_drain_is_done_only_when_the_leader_has_ended_it() {
    let mut status = cluster();
    let drain = Action::Drain.on("a/s1");
    assert_eq!(progress(&status, &drain).outcome, "cancelled");
    set_server(&mut status, 0, "drain", 1);
    status.servers[0].drain_runs = true;
    assert_eq!(progress(&status, &drain).outcome, "running");
    status.servers[0].drain_runs = false;
    status.ended_drains = vec![ended("a/s1", "deadline", 16), ended("a/s2", "deadline", 17)];
    let done = progress(&status, &drain);
    assert_eq!((done.outcome.as_str(), done.was_cut), ("done", false));
    status.ended_drains.push(ended("a/s1", "deadline", 17));
    assert!(progress(&status, &drain).was_cut);

    let behind = MaintainRequest {
        started: Some(MaintainStart {
            order: 2,
            ..MaintainStart::default()
        }),
        ..drain
    };
    assert_eq!(
        preview_of(&status, &behind).progress.unwrap().phase,
        "unknown"
    );
}

#[test]
fn a_drain_that_ends_ready_needs_its_recorded_end() {
    let mut status = cluster();
    let drain = MaintainRequest {
        then: "ready".into(),
        ..Action::Drain.on("a/s1")
    };
    assert_eq!(progress(&status, &drain).outcome, "cancelled");
    status.ended_drains = vec![ended("a/s1", "empty", 17)];
    assert_eq!(progress(&status, &drain).outcome, "done");
}

#[test]
fn a_node_is_not_drained_while_its_application_serves() {
    let mut status = cluster();
    status.nodes[2].admin = "drain".into();
    for (serves, outcome, sessions) in [(true, "running", 2), (false, "done", 0)] {
        status.nodes[2].application = Some(ApplicationStatus {
            serves,
            connections: serves.then_some(2),
            ..ApplicationStatus::default()
        });
        let now = progress(&status, &Action::Drain.on("node-3"));
        assert_eq!((now.outcome.as_str(), now.sessions), (outcome, sessions));
    }
}

#[test]
fn a_cut_off_only_voter_says_so() {
    for (other, condition, machine, is_refused, ends_wait) in [
        ("unreachable", "vip-down", "node-2", true, true),
        ("unreachable", "vip-down", "node-1", false, true),
        ("unreachable", "node-down", "node-2", false, false),
        ("learner", "vip-down", "node-2", false, false),
    ] {
        let mut status = cluster();
        status.answered_by = "node-1".into();
        status.leader = "node-1".into();
        status.nodes.truncate(2);
        status.nodes[1].state = other.into();
        status
            .servers
            .iter_mut()
            .for_each(|s| s.status = "DOWN".into());
        status.conditions.push(Condition {
            kind: condition.into(),
            ..Condition::default()
        });
        let preview = preview_of(&status, &Action::Return.on(machine));
        assert_eq!(preview.refusal.is_some(), is_refused);
        assert_eq!(
            preview.progress.unwrap().text.contains("is cut off"),
            ends_wait
        );
    }
}

#[test]
fn a_cut_is_a_risk_and_names_its_cause() {
    let mut status = cluster();
    status.holder = "node-2".into();
    status.sessions = 5;
    status.flows = 2;
    for (keeps_connections, risks) in [
        (true, ""),
        (
            false,
            "The move resets 3 open connections, because it is off.",
        ),
    ] {
        status.nodes[1].planned_move = Some(MoveEffect {
            patch_moves_last: false,
            keeps_connections,
            why_not: "it is off".into(),
        });
        assert_eq!(
            preview_of(&status, &Action::Patch.on("node-2"))
                .risks
                .concat(),
            risks
        );
    }
    assert!(
        preview_of(&status, &Action::Drain.on("node-2"))
            .risks
            .is_empty()
    );
    let now = MaintainRequest {
        now: true,
        ..Action::Maintenance.on("a/s1")
    };
    assert!(preview_of(&status, &now).risks[0].contains("cut at once"));
}

#[test]
fn only_an_action_that_moves_the_vip_warns_of_slow_disks() {
    let mut status = cluster();
    status.holder = "node-1".into();
    status.nodes[0].slow_disk = true;
    for (action, target, warns) in [
        (Action::Patch, "node-1", true),
        (Action::Patch, "node-2", false),
        (Action::Drain, "node-1", false),
    ] {
        let risks = preview_of(&status, &action.on(target)).risks.concat();
        assert_eq!(
            risks.contains("slow on node-1"),
            warns,
            "{action:?} {target}"
        );
    }
}

#[test]
fn each_backend_gets_its_own_advice() {
    let mut status = cluster();
    for server in &mut status.servers[2..] {
        server.status = "DOWN".into();
    }
    status.servers[4].role = "passive".into();
    let patch = Action::Patch.on("node-1");
    let mixed = preview_of(&status, &patch);
    assert_eq!(
        mixed.risks,
        ["a: No other server is usable, so its clients would not be served."]
    );
    assert!(
        mixed
            .effects
            .iter()
            .any(|line| line.starts_with("b: ") && line.contains("first stop"))
    );

    status.servers[4].status = "UP".into();
    let member = |backend: &str| GroupMemberStatus {
        backend: backend.into(),
        ..GroupMemberStatus::default()
    };
    status.groups = vec![GroupStatus {
        name: "all".into(),
        members: vec![member("a"), member("b")],
        ..GroupStatus::default()
    }];
    status.frontends = vec![FrontendStatus {
        backend: "all".into(),
        ..FrontendStatus::default()
    }];
    assert!(
        preview_of(&status, &patch).risks.is_empty(),
        "the group takes over"
    );
}

/// The only node has the name `n`, and the server of the row is `/`.
fn with_server(row: &Row) -> StatusReply {
    let mut status = cluster_of!("leader");
    status.nodes[0].name = "n".into();
    status.servers.push(ServerStatus {
        node: "n".into(),
        ..server_of!(row)
    });
    status
}

#[test]
fn the_waits_end_rightly_for_every_state() {
    let is_done = |status: &StatusReply, request: MaintainRequest| {
        progress(status, &request).outcome == "done"
    };
    let rolling = |target| MaintainRequest {
        lock: "mine".into(),
        ..Action::Return.on(target)
    };
    check("servers", "return", |row| {
        is_done(&with_server(row), Action::Return.on("n"))
    });
    check("servers", "ready", |row| {
        is_done(&with_server(row), Action::Ready.on("/"))
    });
    check("servers", "rolling", |row| {
        let mut status = with_server(row);
        status.servers[0].admin = "drain".into();
        progress(&status, &rolling("n")).awaited.is_empty()
    });
    check("nodes", "replicates", |row| {
        is_done(&cluster_of!(row["state"]), Action::Return.on(""))
    });
    check("nodes", "rolling", |row| {
        is_done(&cluster_of!(row["state"]), rolling(""))
    });
}

#[test]
fn a_return_also_reads_the_other_fields_and_the_tracked_server() {
    for (state, remarks, has_returned) in [
        ("DOWN", "passive unchecked", false),
        ("DOWN (warmup)", "passive", false),
        ("DOWN 1/2", "passive", false),
        ("UP (stale)", "", false),
        ("UP", "joining", false),
        ("UP", "active", true),
        ("UP", "restarting", false),
        ("DOWN", "tracked", false),
        ("DOWN", "tracked passive", true),
        ("DOWN (forced)", "tracked", true),
    ] {
        let has = |word: &str| remarks.split(' ').any(|remark| remark == word);
        let text = |word, text: &str| if has(word) { text } else { "" }.to_owned();
        let mut status = cluster_of!("leader");
        status.nodes[0].name = "here".into();
        status.servers.push(ServerStatus {
            backend: "a".into(),
            server: "b".into(),
            node: if has("tracked") { "there" } else { "here" }.into(),
            status: state.into(),
            admin: "ready".into(),
            role: text("passive", "passive"),
            check: text("unchecked", "INI"),
            usability: text("restarting", "restarting"),
            direct: (has("joining") || has("active")).then(|| DirectStatus {
                phase: remarks.into(),
                ..DirectStatus::default()
            }),
            ..ServerStatus::default()
        });
        status.servers.extend(has("tracked").then(|| ServerStatus {
            node: "here".into(),
            status: "DOWN (via a/b)".into(),
            ..ServerStatus::default()
        }));
        let outcome = progress(&status, &Action::Return.on("here")).outcome;
        assert_eq!(outcome == "done", has_returned, "{state}: {remarks}");
    }
}
