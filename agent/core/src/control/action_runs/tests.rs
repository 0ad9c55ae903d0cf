//! Tests of incidents from the leader's proposal to the run on a node.

use super::*;
use crate::base::time::Instant;
use crate::model::check::HealthReason;
use crate::model::{ClusterConfig, EVERY_SERVER, ServerName, TriggerCondition};
use crate::state::ClusterState;
use crate::state::command::{Command, CommandResult, HealthChange, Rejection};
use crate::testing::{backend, configure, member, new_cluster, node, server, vip_owner};
use std::collections::BTreeSet;

mod bounds;
mod faults;
mod manual;
mod repairs;

/// Three nodes with a server each. The first owns the VIP, and all offer the actions.
struct Site {
    state: ClusterState,
    now: u64,
    runners: BTreeMap<NodeId, ActionRunner>,
    idempotent: bool,
    is_service: bool,
    silent: BTreeSet<NodeId>,
    /// Every run that started: node, incident and action.
    begun: Vec<(NodeId, ActionRun)>,
}

fn triggers() -> Vec<Trigger> {
    let when = |name: &str, on| Trigger {
        name: name.into(),
        on,
        action: name.into(),
        undo: None,
        label: None,
        dry_run: false,
    };
    let all = ServerName {
        backend: "b".into(),
        server: EVERY_SERVER.into(),
    };
    let down = TriggerCondition::Down {
        servers: vec![all],
        down_for: Duration::from_secs(120),
    };
    let purge = Trigger {
        undo: Some("undo".into()),
        ..when("purge", down)
    };
    let route = when(
        "route",
        TriggerCondition::Events(vec!["holder-changed".into()]),
    );
    vec![purge, route]
}

fn site(triggers: Vec<Trigger>) -> Site {
    let mut site = Site {
        state: new_cluster(),
        now: 1_000_000,
        runners: BTreeMap::new(),
        idempotent: false,
        is_service: false,
        silent: BTreeSet::new(),
        begun: Vec::new(),
    };
    for i in 1..=3 {
        site.apply(Command::AddMember(member(i))).unwrap();
        site.start(i);
    }
    let backends = vec![backend("b", (1..=3).map(server).collect())];
    site.holds(1, 1);
    let config = ClusterConfig {
        backends,
        triggers,
        ..ClusterConfig::default()
    };
    site.apply(configure(config)).unwrap();
    site
}

impl Site {
    fn apply(&mut self, command: Command) -> CommandResult {
        self.state.apply(&command.stamp(Timestamp(self.now), ""))
    }
    fn clock(&self) -> Instant {
        Instant(self.now * 1_000_000)
    }
    /// Restarts a node's agent.
    fn start(&mut self, i: u8) {
        let life = self.now + u64::from(i);
        let runner = ActionRunner::new(node(i), life, self.clock());
        self.runners.insert(node(i), runner);
    }
    fn holds(&mut self, i: u8, epoch: u64) {
        self.apply(vip_owner(i, epoch, "")).unwrap();
    }
    fn health(&mut self, i: u32, up: bool, warms: bool) {
        let change = HealthChange {
            server: ServerId(i),
            up,
            warms,
            why: HealthReason::from_text("a step"),
        };
        self.apply(Command::Health(vec![change])).unwrap();
    }
    fn reported(&self, id: NodeId) -> Option<ActionReport> {
        let offer = ActionOffer {
            is_service: self.is_service,
            idempotent: self.idempotent,
            timeout: Duration::from_secs(30),
        };
        let names = ["purge", "undo", "route"];
        let offers = names.map(|n| (n.to_owned(), offer)).into();
        let runner = self.runners.get(&id)?;
        (!self.silent.contains(&id)).then(|| runner.report(offers, self.clock()))
    }
    /// Applies the leader's proposals.
    fn lead(&mut self) -> Vec<IncidentCommand> {
        let reported: BTreeMap<_, _> = (1..=3)
            .filter_map(|i| Some((node(i), self.reported(node(i))?)))
            .collect();
        let facts = self.state.facts.clone();
        let epoch = facts.owner.as_ref().unwrap().epoch;
        let orders = decide(&facts, Timestamp(self.now), epoch, |id| reported.get(&id));
        for order in &orders {
            self.apply(Command::Incident(order.clone())).unwrap();
        }
        orders
    }
    /// The runs that the nodes start.
    fn run(&mut self) -> Vec<ActionRun> {
        let (facts, now) = (self.state.facts.clone(), self.clock());
        let mut begun = Vec::new();
        for (id, runner) in &mut self.runners {
            if !self.silent.contains(id) {
                let runs = runner.step(&facts, now).into_iter();
                begun.extend(runs.map(|run| (*id, run)));
            }
        }
        self.begun.extend(begun.iter().cloned());
        begun.into_iter().map(|(_, run)| run).collect()
    }
    fn ends(&mut self, run: &ActionRun, how: RunOutcome) {
        let text = "exit 0".to_owned();
        for runner in self.runners.values_mut() {
            let text = text.clone();
            runner.ended(run.number, run.turn, RunResult { how, text });
        }
    }
    /// Starts one run and ends it with this outcome.
    fn one(&mut self, how: RunOutcome) -> ActionRun {
        self.lead();
        self.lead();
        let runs = self.run();
        let [run] = runs.as_slice() else {
            panic!("{runs:?} {:?}", self.state.facts.incidents)
        };
        self.ends(run, how);
        self.lead();
        run.clone()
    }
    fn later(&mut self, seconds: u64) {
        self.now += seconds * 1000;
    }
    /// Keeps `s3` down until its trigger fires and the leader has assigned the run.
    fn assign_purge(&mut self) {
        self.health(3, false, false);
        self.later(120);
        self.lead();
        self.lead();
    }
    fn incident(&self) -> &Incident {
        let open = &self.state.facts.incidents.open;
        open.values().next_back().expect("one is open")
    }
    fn is_quiet(&mut self) -> bool {
        self.lead().is_empty() && self.run().is_empty()
    }
    fn order(&mut self, order: IncidentCommand) -> CommandResult {
        self.apply(Command::Incident(order))
    }
}

fn variable<'a>(run: &'a ActionRun, name: &str) -> &'a str {
    let found = run.variables.iter().find(|(n, _)| *n == name);
    found.map_or("", |(_, value)| value)
}

#[test]
fn long_outage_runs_the_action_once_and_recovery_runs_undo() {
    let mut site = site(triggers());
    site.health(3, false, false);
    site.later(119);
    assert!(site.is_quiet(), "a reboot does nothing");
    site.later(1);
    let run = site.one(RunOutcome::Done);
    assert_eq!((run.action.as_str(), run.turn), ("purge", 1));
    let seen = ["HA_SERVER", "HA_BACKEND", "HA_NODE", "HA_STEP", "HA_EPOCH"];
    let seen = seen.map(|name| variable(&run, name));
    assert_eq!(seen, ["s3", "b", "node-3", "do", "1"]);
    site.later(10_000);
    assert!(site.is_quiet(), "once");
    site.health(3, false, true);
    assert!(site.is_quiet(), "it warms up: it is not back yet");
    site.health(3, true, false);
    let undo = site.one(RunOutcome::Done);
    assert_eq!(undo.action, "undo");
    let of = |run| variable(run, "HA_INCIDENT").to_owned();
    assert_eq!(of(&undo), of(&run), "the undo knows what it takes back");
    assert!(site.state.facts.incidents.open.is_empty() && site.is_quiet());
    site.health(3, false, false);
    site.later(120);
    let again = site.one(RunOutcome::Done);
    assert_ne!(of(&again), of(&run), "another time is another incident");
}

#[test]
fn short_outage_maintenance_and_power_cut_run_nothing() {
    let mut site = site(triggers());
    site.health(3, false, false);
    site.later(100);
    site.health(3, true, false);
    site.later(100);
    assert!(site.is_quiet());
    site.health(3, false, false);
    site.later(3600);
    // After a power cut, another node owns the VIP.
    site.holds(2, 2);
    site.later(119);
    let purges = |orders: Vec<IncidentCommand>| {
        let mut orders = orders.into_iter();
        orders.any(|o| matches!(o, IncidentCommand::Open { .. }))
    };
    assert!(!purges(site.lead()), "a new VIP owner restarts the timer");
    site.later(1);
    assert!(purges(site.lead()));
}

#[test]
fn interrupted_action_is_retried_only_if_idempotent() {
    for (idempotent, after_restart) in [
        (false, IncidentState::Unknown),
        (true, IncidentState::Waits),
    ] {
        let mut site = site(triggers());
        site.idempotent = idempotent;
        site.assign_purge();
        let runs = site.run();
        assert_eq!(runs.len(), 1);
        let first = site.begun[0].0;
        // Its agent is killed and started again.
        let number = (1..=3).find(|i| node(*i) == first).unwrap();
        site.later(1);
        site.start(number);
        site.lead();
        assert_eq!(site.incident().stands, after_restart);
        site.later(3600);
        if idempotent {
            let again = site.one(RunOutcome::Done);
            assert_eq!(
                variable(&again, "HA_INCIDENT"),
                variable(&runs[0], "HA_INCIDENT")
            );
            assert_ne!(site.begun[1].0, first, "another node tries it");
            continue;
        }
        assert!(site.is_quiet(), "an operator decides");
        site.order(IncidentCommand::Retry { number: 1 }).unwrap();
        site.one(RunOutcome::Done);
        assert_eq!(
            (site.begun.len(), site.incident().stands),
            (2, IncidentState::Done)
        );
    }
}

#[test]
fn partitioned_runner_reports_its_result_on_return() {
    let mut site = site(triggers());
    site.assign_purge();
    let run = site.run().remove(0);
    let who = site.begun[0].0;
    site.silent.insert(who);
    site.later(44);
    assert!(site.lead().is_empty(), "it may still be running");
    site.later(1);
    site.lead();
    assert_eq!(site.incident().stands, IncidentState::Unknown);
    site.ends(&run, RunOutcome::Done);
    site.silent.clear();
    site.lead();
    assert_eq!(site.incident().stands, IncidentState::Done);
    assert_eq!(site.begun.len(), 1);
}

/// The node was partitioned before it learned of its turn, and learns of it after another node has
/// run it.
#[test]
fn late_turn_is_not_started() {
    let mut site = site(triggers());
    site.assign_purge();
    let old = site.state.facts.clone();
    site.later(11);
    let who = site.incident().turn.unwrap().node;
    let now = site.clock();
    let late = site.runners.get_mut(&who).unwrap();
    assert_eq!(late.step(&old, now), [], "its log is an old one");
    site.lead();
    assert_eq!(
        site.incident().stands,
        IncidentState::Waits,
        "surely not begun"
    );
    site.later(2);
    site.one(RunOutcome::Done);
    assert_eq!(site.begun.len(), 1);
}

#[test]
fn a_trigger_gets_the_new_owners_address_while_the_old_owner_is_dead() {
    let mut site = site(triggers());
    site.silent.insert(node(1));
    site.holds(3, 5);
    let run = site.one(RunOutcome::Done);
    assert_eq!(site.begun[0].0, node(2));
    assert_eq!(variable(&run, "HA_NODE_HOST"), "10.0.0.3");
}

#[test]
fn owner_changes_are_handled_in_order() {
    let mut site = site(triggers());
    site.idempotent = true;
    site.holds(2, 5);
    site.lead();
    let first = site.run().remove(0);
    assert_eq!(variable(&first, "HA_EPOCH"), "5");
    site.holds(3, 6);
    assert!(site.is_quiet(), "one after the other");
    site.ends(&first, RunOutcome::Failed);
    site.lead();
    let second = site.one(RunOutcome::Done);
    assert_eq!(
        (variable(&second, "HA_EPOCH"), variable(&second, "HA_NODE")),
        ("6", "node-3")
    );
    site.later(10_000);
    assert!(site.is_quiet(), "an old address would come back");
    let open = &site.state.facts.incidents.open;
    assert!(open.len() == 1 && open[&1].stands == IncidentState::Failed);
    site.order(IncidentCommand::Forget { number: 1 }).unwrap();
    assert!(site.state.facts.incidents.open.is_empty());
}

#[test]
fn an_outage_of_every_server_opens_an_incident_for_each() {
    let mut site = site(triggers());
    for i in 1..=3 {
        site.health(i, false, false);
    }
    site.later(120);
    let opens = |order: &&IncidentCommand| matches!(order, IncidentCommand::Open { .. });
    assert_eq!(site.lead().iter().filter(opens).count(), 3);
    assert_eq!(site.lead().iter().filter(opens).count(), 0);
}
