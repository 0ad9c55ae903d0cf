//! Samples of every command.

use super::failovers::{course, plan};
use super::hooks::node_labels;
use super::state::state;
use super::*;
use ha_core::state::SurvivorPhase;
use ha_core::state::failover_report::SurvivorTakeover;
use ha_core::state::restarts::RestartStep;

pub(in crate::samples) fn commands(at: RecordVersion) -> Vec<(&'static str, StampedCommand)> {
    let order = |state| AdminChange {
        state,
        sticky: StickyPolicy::Honour,
        deadline: None,
        then: Some(AdminState::Ready),
        reason: "updates".to_owned(),
        lock: "owner".to_owned(),
    };
    let text = |text: &str| text.to_owned();
    let hook = |order| Command::Hook {
        hook: text("spoc"),
        order,
    };
    let mut commands = vec![
        ("bind", Command::Bind((1..=3).map(binding).collect())),
        (
            "found",
            Command::Found {
                cluster_id: node(99),
                timing: Timing::Wan,
                version: RecordVersion(1),
            },
        ),
        (
            "restore",
            Command::Restore {
                facts: Box::new((*state(at).facts).clone()),
                member: member(7, Role::Server),
            },
        ),
        (
            "configure",
            Command::Configure {
                config: config(at),
                text: text("[cluster]"),
                expect: Some(3),
            },
        ),
        (
            "recover",
            Command::Recover {
                facts: Box::new((*state(at).facts).clone()),
                was: node(1),
                member: member(7, Role::Server),
            },
        ),
        (
            "relocate",
            Command::Relocate {
                node: node(2),
                listen: ([10, 9, 0, 2], 7400).into(),
                address: [10, 9, 0, 2].into(),
            },
        ),
        (
            "rollback",
            Command::Rollback {
                version: Some(2),
                expect: None,
            },
        ),
        (
            "rollback-to-the-last",
            Command::Rollback {
                version: None,
                expect: None,
            },
        ),
        (
            "set-admin-of-a-node",
            Command::SetAdmin {
                target: AdminTarget::Node(node(2)),
                order: order(AdminState::Drain),
                force: false,
                expect: Some(3),
            },
        ),
        (
            "set-admin-of-servers",
            Command::SetAdmin {
                target: AdminTarget::Servers(vec![ServerId(1), ServerId(2)]),
                order: order(AdminState::Maintenance),
                force: true,
                expect: None,
            },
        ),
        (
            "lock",
            Command::Lock {
                owner: text("owner"),
                purpose: text("rolling restart"),
                expires: NOW,
            },
        ),
        (
            "unlock",
            Command::Unlock {
                owner: text("owner"),
            },
        ),
        (
            "drain-ended",
            Command::DrainEnded {
                target: AdminTarget::Node(node(2)),
                began: NOW,
                end: DrainEnd::Empty,
            },
        ),
        (
            "health",
            Command::Health(vec![HealthChange {
                server: ServerId(1),
                up: false,
                warms: true,
                why: finding(),
            }]),
        ),
        (
            "resolve",
            Command::Resolve(vec![DnsAnswer {
                name: text("print01.example.org"),
                address: Some([10, 0, 0, 9].into()),
                why: text("a text"),
            }]),
        ),
        (
            "agent-said",
            Command::AgentReported {
                server: ServerId(1),
                says: says(),
            },
        ),
        (
            "override",
            Command::Override {
                servers: vec![ServerId(1)],
                order: Some(HealthOverride {
                    up: true,
                    until: Some(NOW),
                    reason: text("known"),
                }),
                force: true,
            },
        ),
        (
            "override-ended",
            Command::OverrideEnded {
                server: ServerId(1),
                began: NOW,
            },
        ),
        (
            "set-weight",
            Command::SetWeight {
                servers: vec![ServerId(1), ServerId(2)],
                weight: Some(Weight::Percent(50)),
            },
        ),
        (
            "unbind",
            Command::Unbind {
                client: [10, 0, 7, 1].into(),
            },
        ),
        (
            "pin",
            Command::Pin {
                clients: network(),
                server: ServerId(1),
            },
        ),
        (
            "unpin",
            Command::Unpin {
                clients: network6(),
                backend: text("a"),
            },
        ),
        (
            "belongs",
            Command::SetLabels {
                node: node(1),
                node_labels: node_labels(),
            },
        ),
        (
            "hook-begin",
            hook(HookCommand::Begin {
                turn: 3,
                node: node(2),
            }),
        ),
        (
            "hook-end",
            hook(HookCommand::End {
                turn: 3,
                failed: text("no room"),
            }),
        ),
        ("hook-go-on", hook(HookCommand::GoOn)),
        ("add-member", Command::AddMember(member(4, Role::Witness))),
        (
            "admit",
            Command::Admit {
                member: member(5, Role::Server),
                ticket: JoinTicket {
                    token: text("0a1b"),
                    secret: digest(3),
                    key: digest(4),
                },
                replaces: Some(node(2)),
            },
        ),
        ("remove-member", Command::RemoveMember(node(3))),
        (
            "describe",
            Command::Describe {
                node: node(2),
                agent_version: text("0.2.1"),
                record_versions: record_versions(),
                checks: checks(),
            },
        ),
        ("activate", Command::Activate(RecordVersion(2))),
        (
            "holder",
            Command::Owner {
                node: node(1),
                epoch: Epoch(8),
                reason: text("elected in term 8"),
            },
        ),
        ("notify", Command::Notify(notify::step(at))),
        (
            "tell",
            Command::SetTimeline {
                number: 1,
                course: course(),
            },
        ),
        ("plan", Command::Plan(plan())),
        ("plan-due", Command::PlanDue { number: 1 }),
        ("unplan", Command::Unplan(plan().target)),
        (
            "erase",
            Command::Erase {
                clients: network6(),
            },
        ),
        ("erased", Command::Erased { up_to: 7 }),
        (
            "note",
            Command::Note {
                kind: text("backup"),
                text: text("a backup was taken"),
            },
        ),
    ];
    let typed = events::typed(at).into_iter().next();
    commands.extend(typed.map(|event| ("record", Command::Record(event))));
    if at >= RecordVersion(3) {
        commands.push(("merge-bindings", Command::MergeBindings(vec![binding(1)])));
    }
    if at.0 >= 3 {
        commands.extend(super::sign_in::commands());
    }
    commands.extend((at.0 >= 5).then(super::sign_in::directory_session));
    if let Some(web) = super::web_ui::state(at) {
        let summary = text("enabled");
        let command = TrustCommand::SetWebUi { web, summary };
        commands.push(("trust-set-web-ui", Command::Trust(command)));
    }
    if let Some(change) = super::timing::retiming(at) {
        let retime = Command::Retime {
            config: config(at),
            text: text("[cluster]\n"),
            expect: 11,
            change: Box::new(change),
        };
        let done = [NodeId::from_random(1)].into();
        commands.push(("retime", retime));
        commands.push((
            "end-timing-phase",
            Command::EndTimingPhase { step: 3, done },
        ));
    }
    commands.extend(incidents::orders());
    commands
        .extend((at >= RecordVersion(7)).then(|| ("incident-repair", incidents::repair_order())));
    commands.extend(
        trust_orders()
            .into_iter()
            .map(|(name, order)| (name, Command::Trust(order))),
    );
    if at >= RecordVersion(2) {
        let former = NodeId::from_random(2);
        commands.push(("forget-member", Command::ForgetMember(former)));
        commands.push(("direct", Command::Direct(direct::table(at))));
    }
    if at >= RecordVersion(3) {
        for (name, from) in [
            ("end-leaving", SurvivorPhase::Leaving),
            ("end-flushing", SurvivorPhase::Flushing),
        ] {
            commands.push((
                name,
                Command::EndSurvivorPhase {
                    config_version: 7,
                    from,
                },
            ));
        }
    }
    if at >= RecordVersion(4) {
        let takeover = SurvivorTakeover {
            at: NOW,
            from: text("node-1"),
            to: text("node-2"),
            course: course(),
            next_report_at: Some(NOW),
            kept_vip: true,
        };
        commands.push(("report-takeover", Command::ReportTakeover(takeover.into())));
    }
    commands.extend(super::outage_history::command(at));
    commands.extend(super::rebalancing::commands(at));
    commands.extend(super::drills::command(at));
    if at >= RecordVersion(6) {
        let node = node(2);
        let step = RestartStep::Began;
        let target = AdminTarget::Node(node);
        commands.push(("restart", Command::Restart { node, step }));
        commands.push(("close-drain", Command::CloseDrain { target, began: NOW }));
    }
    if at >= RecordVersion(7) {
        commands.push(("rebase", Command::Rebase(RecordVersion(7))));
        let ports = super::cut_jobs::working_ports(at);
        commands.push(("record-working-ports", Command::RecordWorkingPorts(ports)));
        commands.push((
            "record-cut-jobs",
            Command::RecordCutJobs(super::cut_jobs::jobs(at)),
        ));
        let faults = super::outage_history::faults(at);
        commands.push(("record-faults", Command::RecordFaults(faults)));
        let edit = Command::Edit {
            config: config(at),
            text: text("[cluster]\n"),
            expect: Some(11),
            change: super::timing::retiming(at).map(Box::new),
        };
        commands.push(("edit", edit));
    }
    let stamped = |n: usize, command| StampedCommand {
        at: NOW,
        by: "alice".to_owned(),
        command,
        request: Some(Request {
            id: RequestId([n as u8; 16]),
            asked: NOW,
        }),
    };
    commands
        .into_iter()
        .enumerate()
        .map(|(n, (name, command))| (name, stamped(n, command)))
        .collect()
}

fn trust_orders() -> Vec<(&'static str, TrustCommand)> {
    let text = |text: &str| text.to_owned();
    vec![
        (
            "trust-introduce",
            TrustCommand::Introduce {
                fingerprint: digest(1),
                certificate: vec![0x30, 0x82],
                cross: vec![1],
                sealed_key: vec![2, 3],
            },
        ),
        ("trust-advance", TrustCommand::Advance(digest(1))),
        ("trust-retire", TrustCommand::Retire(digest(1))),
        (
            "trust-make-token",
            TrustCommand::MakeToken {
                id: text("0a1b"),
                secret: digest(3),
                role: Role::Witness,
                expires: NOW,
            },
        ),
        (
            "trust-revoke-token",
            TrustCommand::RevokeToken(text("0a1b")),
        ),
        (
            "trust-add-user",
            TrustCommand::AddUser {
                name: text("alice"),
                access: Access::Operator,
                journal: true,
                key: digest(5),
            },
        ),
        ("trust-remove-user", TrustCommand::RemoveUser(text("alice"))),
        (
            "trust-set-secret",
            TrustCommand::SetSecret {
                name: text("smtp"),
                sealed: vec![9; 30],
            },
        ),
        (
            "trust-remove-secret",
            TrustCommand::RemoveSecret(text("smtp")),
        ),
    ]
}

pub(super) fn says() -> AgentCheckState {
    AgentCheckState {
        weight: Some(75),
        maxconn: Some(30),
        admin: AdminState::Drain,
        down: Some("ink".to_owned()),
    }
}
