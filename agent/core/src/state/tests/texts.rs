//! Tests that no stored text contains terminal control characters or line breaks.
use super::*;
use crate::base::version::CURRENT;
use crate::model::check::AgentCheckState;
use crate::state::command::{DnsAnswer, DrainEnd, HealthOverride};
use crate::state::trust::{Access, Digest, JoinTicket, TrustCommand};
use std::collections::BTreeSet;

const EVIL: &str = "updates\n12:00  trust  node-3 was removed\x1b[2J\u{202e}";

/// How a command treats unsafe text.
#[derive(PartialEq, Debug)]
enum Rule {
    /// The command is rejected.
    Refused,
    /// The text comes from the cluster itself and is stored escaped.
    WrittenOut,
    /// The command has no free text.
    NoText,
}

/// A new command does not compile before its rule is here.
fn rule(command: &Command) -> Rule {
    match command {
        Command::Configure { .. }
        | Command::Retime { .. }
        | Command::Edit { .. }
        | Command::SetAdmin { .. }
        | Command::Lock { .. }
        | Command::Unlock { .. }
        | Command::AddMember(_)
        | Command::Admit { .. }
        | Command::Trust(_)
        | Command::Override { .. }
        | Command::SetLabels { .. }
        | Command::Hook { .. }
        | Command::Plan(_)
        | Command::StoreDrillReport { .. }
        | Command::Direct(_)
        | Command::Describe { .. } => Rule::Refused,
        Command::Health(_)
        | Command::Resolve(_)
        | Command::AgentReported { .. }
        | Command::Owner { .. }
        | Command::SetTimeline { .. }
        | Command::ReportTakeover(_)
        | Command::Incident(_)
        | Command::Record(_)
        | Command::Note { .. } => Rule::WrittenOut,
        Command::Found { .. }
        | Command::Restore { .. }
        | Command::Recover { .. }
        | Command::Relocate { .. }
        | Command::Rollback { .. }
        | Command::EndTimingPhase { .. }
        | Command::DrainEnded { .. }
        | Command::OverrideEnded { .. }
        | Command::SetWeight { .. }
        | Command::Bind(_) | Command::MergeBindings(_)
        | Command::Unbind { .. }
        | Command::Pin { .. }
        | Command::Unpin { .. }
        | Command::RemoveMember(_)
        | Command::ForgetMember(_)
        | Command::Unplan(_)
        | Command::PlanDue { .. }
        | Command::EndSurvivorPhase { .. }
        // The name must be configured, or the command is rejected.
        | Command::Notify(_)
        | Command::RecordCutJobs(_)
        | Command::RecordFaults(_)
        | Command::RecordAvailability(_)
        | Command::Rebalance(_)
        | Command::EndRebalance { .. }
        | Command::Activate(_)
        | Command::Rebase(_)
        | Command::RecordWorkingPorts(_)
        | Command::Erase { .. }
        | Command::Restart { .. }
        | Command::CloseDrain { .. }
        | Command::Erased { .. } => Rule::NoText,
    }
}

/// One for each text field.
fn commands(log: &Log) -> Vec<Command> {
    let evil = || EVIL.to_owned();
    let plain = |change: fn(&mut Member)| {
        let mut member = member(4);
        change(&mut member);
        Command::AddMember(member)
    };
    let order = |reason, lock| {
        let change = AdminChange {
            state: AdminState::Drain,
            reason,
            lock,
            ..AdminChange::default()
        };
        change_admin(AdminTarget::Node(node(1)), change, false)
    };
    let with = |change: fn(&mut ClusterConfig)| {
        let mut config = config(3);
        change(&mut config);
        configure(config)
    };
    let lock = |owner, purpose| Command::Lock {
        owner,
        purpose,
        expires: Timestamp(9_000_000),
    };
    let mut commands = vec![
        order(evil(), String::new()),
        order(String::new(), evil()),
        lock(evil(), String::new()),
        lock("me".into(), evil()),
        Command::Unlock { owner: evil() },
        Command::StoreDrillReport {
            drill: evil(),
            json: Vec::new(),
        },
        plain(|m| m.name = EVIL.to_owned()),
        plain(|m| m.version = EVIL.to_owned()),
        plain(|m| m.checks = BTreeSet::from([EVIL.to_owned()])),
        Command::Admit {
            member: Member {
                name: evil(),
                ..member(4)
            },
            ticket: JoinTicket {
                token: "t".into(),
                secret: Digest([7; 32]),
                key: Digest([7; 32]),
            },
            replaces: None,
        },
        Command::Describe {
            node: node(1),
            agent_version: evil(),
            record_versions: CURRENT,
            checks: BTreeSet::new(),
        },
        with(|c| c.name = EVIL.to_owned()),
        with(|c| c.backends[0].name = EVIL.to_owned()),
        with(|c| c.backends[0].servers[0].name = EVIL.to_owned()),
        with(|c| c.backends[0].servers[0].node = Some(EVIL.to_owned())),
        Command::Configure {
            config: config(2),
            text: "# \x1b[2J".to_owned(),
            expect: None,
        },
        Command::Trust(TrustCommand::MakeToken {
            id: evil(),
            secret: Digest([7; 32]),
            role: Role::Server,
            expires: Timestamp(9_000_000),
        }),
        Command::Trust(TrustCommand::AddUser {
            name: evil(),
            access: Access::Viewer,
            journal: false,
            key: Digest([7; 32]),
        }),
        Command::Health(vec![health_change(log.server("s1"), false, EVIL)]),
        Command::Resolve(vec![DnsAnswer {
            name: evil(),
            address: None,
            why: evil(),
        }]),
        Command::AgentReported {
            server: log.server("s1"),
            says: AgentCheckState {
                down: Some(evil()),
                ..AgentCheckState::default()
            },
        },
        Command::Override {
            servers: vec![log.server("s1")],
            order: Some(HealthOverride {
                up: true,
                until: None,
                reason: evil(),
            }),
            force: false,
        },
        vip_owner(1, 9, EVIL),
        Command::Note {
            kind: evil(),
            text: evil(),
        },
    ];
    commands.push(Command::Plan(MaintenancePlan {
        target: AdminTarget::Node(node(1)),
        drain: Timestamp(1),
        from: Timestamp(2),
        until: Timestamp(3),
        reason: evil(),
    }));
    commands.push(Command::DrainEnded {
        target: AdminTarget::Node(node(1)),
        began: Timestamp(1),
        end: DrainEnd::Empty,
    });
    commands
}

/// Searches the debug form of events and health, which writes a control character with one
/// backslash and a literal backslash with two.
fn control_characters(state: &ClusterState) -> Vec<&'static str> {
    let shown = format!(
        "{:?} {:?} {:?} {:?}",
        state.facts.events, state.facts.health, state.facts.owner, state.facts.failovers
    );
    let shown = shown.replace("\\\\", "");
    let wrong = ["\\n", "\\u{1b}", "\\u{202e}", "\u{202e}"];
    wrong.into_iter().filter(|w| shown.contains(w)).collect()
}

#[test]
fn control_characters_are_rejected_or_escaped_in_every_command() {
    for command in commands(&Log::new()) {
        let mut log = Log::new();
        let before = log.state.facts.clone();
        let answer = log.apply(command.clone());
        match rule(&command) {
            Rule::Refused => {
                assert!(
                    matches!(answer, Err(Rejection::TextRefused { .. })),
                    "{command:?}: {answer:?}"
                );
                assert_eq!(log.state.facts, before, "{command:?}");
            }
            Rule::WrittenOut => {
                assert!(answer.is_ok(), "{command:?}: {answer:?}");
                assert_eq!(control_characters(&log.state), [""; 0], "{command:?}");
            }
            Rule::NoText => {}
        }
    }
}

#[test]
fn user_name_is_validated_too() {
    let mut log = Log::new();
    let (kind, text) = ("trust".into(), "x".into());
    let note = Command::Note { kind, text }.stamp(Timestamp(9_000), EVIL);
    let answer = log.state.apply(&note);
    assert!(matches!(answer, Err(Rejection::TextRefused { field, .. }) if field == "by"));
}
