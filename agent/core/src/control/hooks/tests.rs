//! Tests of a hook's rollout, step by step.

use super::*;
use crate::base::id::ServerId;
use crate::model::ClusterConfig;
use crate::model::check::HealthReason;
use crate::state::hooks::HookTurn;
use crate::state::{ClusterState, NewGeneration};
use crate::testing::{
    apply_at, backend, configure, health_change, member, new_cluster, node, server,
};

const WAIT: Duration = Duration::from_secs(300);

struct Round {
    state: ClusterState,
    now: u64,
    reported: BTreeMap<NodeId, NodeDetails>,
}

/// Nodes 1 to 3 have the Spooler Controller label, and nodes 1 and 2 the Management Server label.
fn round() -> Round {
    let mut round = Round {
        state: new_cluster(),
        now: 1000,
        reported: BTreeMap::new(),
    };
    for i in 1..=3 {
        round.apply(Command::AddMember(member(i)));
    }
    let config = ClusterConfig {
        backends: vec![backend("ts", (1..=3).map(server).collect())],
        hooks: vec![Hook {
            name: "spoc".into(),
            of: "management".into(),
            label: "spoc".into(),
            file: "spoc.conf".into(),
            then: None,
            wait: WAIT,
        }],
        ..ClusterConfig::default()
    };
    round.apply(configure(config));
    for i in 1..=3 {
        let labels = if i < 3 { "management spoc" } else { "spoc" };
        let labels = labels.split(' ').map(str::to_owned).collect();
        round.reported(i).node_labels.labels = labels;
        round.says(i, "+serverIP2=10.0.0.2");
    }
    for _ in 1..=3 {
        assert!(matches!(round.step(), Some(Command::SetLabels { .. })));
    }
    round
}

#[test]
fn a_node_awaited_after_a_recovery_stays_in_the_files() {
    let mut round = round();
    round.continue_on(1, false);
    round.says(11, "-serverIP2=10.0.0.2\n");
    assert_eq!(round.step(), None, "node-2 is expected back");
    let waiting = round.state.clone();

    round.says(11, "+serverIP3=10.0.0.4\n");
    assert_eq!(round.begins(), Some(node(11)), "additions do not wait");

    round.state = waiting;
    round.says(11, "-serverIP2=10.0.0.2\n");
    round.apply(Command::ForgetMember(node(2)));
    assert_eq!(round.begins(), Some(node(11)), "node-3 is not listed");
}

#[test]
fn an_interrupted_turn_is_repeated_once_it_removes_no_awaited_node() {
    for from_backup in [false, true] {
        let mut round = round();
        round.begins();
        round.continue_on(1, from_backup);
        assert_eq!(round.step(), None, "the file has not been inspected");
        round.says(11, "-serverIP2=10.0.0.2\n");
        assert_eq!(round.step(), None, "node-2 is expected back");
        round.apply(Command::AddMember(Member {
            id: node(12),
            ..member(2)
        }));
        round.says(11, "");
        assert_eq!(
            round.begins(),
            Some(node(11)),
            "the action may not have run"
        );
    }
}

#[test]
fn the_turn_of_a_lost_node_does_not_block_the_next_generation() {
    for from_backup in [false, true] {
        let mut round = round();
        round.begins();
        round.continue_on(2, from_backup);
        round.says(11, "+serverIP2=10.0.0.2\n");
        assert_eq!(round.begins(), Some(node(11)));
    }
}

#[test]
fn a_stopped_rollout_stays_stopped_at_the_recovered_node() {
    let mut round = round();
    round.begins();
    round.ends(1, "no licence");
    round.step();
    round.continue_on(1, false);
    round.says(11, "+serverIP2=10.0.0.2\n");
    assert_eq!((round.step(), round.turn().node), (None, node(11)));
}

impl Round {
    /// Recovers or restores the cluster on node `i`, whose id becomes 11.
    fn continue_on(&mut self, i: u8, from_backup: bool) {
        let mut facts = Box::new((*self.state.facts).clone());
        let (was, now) = (node(i), Timestamp(self.now));
        let member = Member {
            id: node(11),
            ..member(i)
        };
        let generation = NewGeneration {
            node: &member.name,
            id: member.id,
            reason: "",
            data_from: now,
            now,
        };
        generation.prepare(&mut facts);
        self.state = ClusterState::default();
        self.apply(match from_backup {
            true => Command::Restore { facts, member },
            false => Command::Recover { facts, was, member },
        });
        self.reported(11).node_labels = self.reported(i).node_labels.clone();
    }
    fn reported(&mut self, i: u8) -> &mut NodeDetails {
        self.reported.entry(node(i)).or_default()
    }
    /// Sets the difference that a node reports for its file.
    fn says(&mut self, i: u8, differs: &str) {
        let reported = self.reported(i).hooks.entry("spoc".into()).or_default();
        reported.differs = differs.into();
    }
    /// The node reports its turn as finished.
    fn ends(&mut self, i: u8, failed: &str) {
        let turn = self.turn().turn;
        let differs = if failed.is_empty() { "" } else { "+x" };
        self.says(i, differs);
        let reported = self.reported(i).hooks.get_mut("spoc").unwrap();
        (reported.turn, reported.failed) = (turn, failed.into());
    }
    fn turn(&self) -> &HookTurn {
        &self.state.facts.hooks["spoc"]
    }
    fn apply(&mut self, command: Command) {
        self.now += 1;
        apply_at(&mut self.state, Timestamp(self.now), command);
    }
    /// Applies the leader's proposals.
    fn step(&mut self) -> Option<Command> {
        self.step_after(SETTLE_TIME)
    }
    fn step_after(&mut self, unchanged: Duration) -> Option<Command> {
        let (reported, now) = (self.reported.clone(), Timestamp(self.now));
        let commands = decide(&self.state.facts, now, unchanged, |id| reported.get(&id));
        assert!(commands.len() <= 1);
        let command = commands.into_iter().next()?;
        self.apply(command.clone());
        Some(command)
    }
    fn begins(&mut self) -> Option<NodeId> {
        match self.step()? {
            Command::Hook {
                order: HookCommand::Begin { node, .. },
                ..
            } => Some(node),
            other => panic!("{other:?}"),
        }
    }
    fn health(&mut self, i: u32, up: bool) {
        let change = health_change(ServerId(i), up, HealthReason::from_text("a step"));
        self.apply(Command::Health(vec![change]));
    }
    fn is_locked(&self) -> bool {
        self.state.facts.maintenance.is_some()
    }
}

#[test]
fn rollout_waits_for_the_servers_of_each_node() {
    let mut round = round();
    for i in 1..=3 {
        assert_eq!(round.begins(), Some(node(i)));
        assert!(round.is_locked(), "nobody takes another node out meanwhile");
        assert_eq!(round.step(), None, "it is under way");
        round.health(u32::from(i), false);
        round.ends(i, "");
        assert_eq!(round.step(), None, "its server is not up again");
        round.health(u32::from(i), true);
        assert!(round.step().is_some());
        assert!(round.turn().failed.is_empty() && !round.is_locked());
    }
    assert_eq!(round.step(), None, "all files are right");
}

#[test]
fn rollout_proceeds_in_name_order() {
    let (mut round, mut unchanged) = (round(), SettleTimer::default());
    let mut step_at = |round: &mut Round, second| {
        let now = Instant::ZERO + Duration::from_secs(second);
        round.step_after(unchanged.note(&round.state.facts, now))
    };
    (1..=3).for_each(|i| round.says(i, ""));
    assert_eq!(step_at(&mut round, 0), None);
    round
        .reported(3)
        .node_labels
        .labels
        .insert("management".into());
    let labelled = step_at(&mut round, 60);
    assert!(matches!(labelled, Some(Command::SetLabels { .. })));

    round.says(2, "+serverIP3=10.0.0.3");
    assert_eq!(step_at(&mut round, 61), None, "node-1 has not looked yet");
    round.says(1, "+serverIP3=10.0.0.3");
    // A change that affects no file does not delay the rollout.
    round.health(3, false);
    assert!(step_at(&mut round, 64).is_some());
    assert_eq!(round.turn().node, node(1));
}

#[test]
fn failure_stops_the_rollout_until_resumed() {
    let mut round = round();
    round.begins();
    round.ends(1, "the action ended with 3");
    round.step();
    assert_eq!(round.turn().failed, "the action ended with 3");
    assert!(!round.is_locked());
    assert_eq!(round.step(), None, "the rest is untouched");
    let order = HookCommand::GoOn;
    round.apply(Command::Hook {
        hook: "spoc".into(),
        order,
    });
    let before = round.turn().turn;
    round.says(1, "");
    assert_eq!(
        round.begins(),
        Some(node(1)),
        "the same again, although its file is right"
    );
    assert!(
        round.turn().turn > before,
        "what it said of the last turn does not count"
    );
    assert_eq!(round.step(), None);
}

#[test]
fn timeout_stops_the_rollout() {
    for responds in [false, true] {
        let mut round = round();
        round.begins();
        round.health(1, false);
        if responds {
            round.ends(1, "");
        } else {
            round.reported.remove(&node(1));
        }
        round.now += WAIT.as_millis() as u64 - 10;
        assert_eq!(round.step(), None);
        round.now += 10;
        round.step();
        let why = if responds {
            "ts/s1 did not come back up"
        } else {
            "did not report completion"
        };
        assert!(round.turn().failed.contains(why), "{:?}", round.turn());
    }
}

#[test]
fn an_action_waits_for_every_job_but_not_for_ever() {
    use WaitStep::{Busy, Empty, Recount, Wait};
    let idle = [(0, 0, Empty)];
    let one_job = [(0, 1, Wait), (40, 0, Recount), (40, 0, Empty)];
    let last_server = [
        (0, 1, Wait),
        (40, 0, Recount),
        (40, 2, Wait),
        (90, 0, Recount),
        (90, 0, Empty),
    ];
    let never_idle = [(299, 1, Wait), (300, 0, Recount), (300, 1, Busy)];
    for counts in [&idle[..], &one_job, &last_server, &never_idle] {
        let mut wait = ActionWait::until(Instant::ZERO + WAIT);
        for (second, jobs, step) in counts {
            let now = Instant::ZERO + Duration::from_secs(*second);
            assert_eq!(wait.review(now, *jobs), *step, "{counts:?}");
        }
    }
}

#[test]
fn a_turn_with_an_action_has_time_for_the_jobs_and_stores_no_drain() {
    let mut round = round();
    let mut config = (*round.state.facts.config).clone();
    config.hooks[0].then = Some("restart".into());
    round.apply(configure(config));
    round.begins();
    // No event announces the hook's restart, because that would explain a failure of its server.
    for (i, is_announced) in [(1, false), (2, true)] {
        let before = round.state.facts.events.last_seq();
        let step = crate::state::restarts::RestartStep::Began;
        round.apply(Command::Restart {
            node: node(i),
            step,
        });
        let facts = &round.state.facts;
        assert!(facts.is_restarting(node(i)));
        assert_eq!(facts.events.last_seq() > before, is_announced);
    }
    // The return may be that from a reboot before the turn, whose alerts it must turn on again.
    let before = round.state.facts.events.last_seq();
    round.apply(Command::Restart {
        node: node(1),
        step: crate::state::restarts::RestartStep::Returned,
    });
    assert!(round.state.facts.events.last_seq() > before);

    round.reported.remove(&node(1));
    round.now += 2 * WAIT.as_millis() as u64 - 10;
    assert_eq!(round.step(), None);
    round.now += 10;
    round.step();
    assert!(round.turn().failed.contains("within 600s"));
    let facts = &round.state.facts;
    assert!(!facts.has_hook_turn(node(1)) && !round.is_locked());
    assert!(facts.node_admin.is_empty() && facts.server_admin.is_empty());
}

#[test]
fn removed_node_does_not_block_the_rollout() {
    let mut round = round();
    round.begins();
    round.reported.remove(&node(1));
    round.apply(Command::RemoveMember(node(1)));
    assert!(!round.is_locked());
    assert_eq!(round.begins(), Some(node(2)));
    let facts = &round.state.facts;
    let named = listed_nodes(facts, &facts.config.hooks[0]);
    assert_eq!(named.len(), 1, "the other nodes remove it from their files");
}

#[test]
fn rollout_waits_for_the_maintenance_lock() {
    let mut round = round();
    round.apply(Command::Lock {
        owner: "alice".into(),
        purpose: "updates".into(),
        expires: Timestamp(u64::MAX),
    });
    assert_eq!(round.step(), None);
    round.apply(Command::Unlock {
        owner: "alice".into(),
    });
    assert_eq!(round.begins(), Some(node(1)));
}

#[test]
fn node_details_are_bounded() {
    let mut reported = NodeDetails::default();
    for i in 0..200 {
        reported.node_labels.labels.insert(format!("{i}"));
        reported
            .node_labels
            .facts
            .insert(format!("{i}"), "x".repeat(9000));
        reported.hooks.insert(
            format!("{i}"),
            HookReport {
                differs: "ä".repeat(9000),
                ..HookReport::default()
            },
        );
    }
    let reported = reported.bounded();
    assert_eq!(
        (
            reported.node_labels.labels.len(),
            reported.node_labels.facts.len()
        ),
        (64, 0)
    );
    assert!(
        reported.hooks.len() == 64
            && reported
                .hooks
                .values()
                .all(|s| s.differs.chars().count() == 4096)
    );
}

#[test]
fn unused_label_empties_no_file() {
    let mut round = round();
    let mut config = (*round.state.facts.config).clone();
    config.hooks[0].of = "managment".into();
    round.apply(configure(config));
    for i in 1..=3 {
        round.says(i, "-serverIP2=10.0.0.2");
    }
    assert_eq!(round.step(), None);
}
