//! Rolling upgrades from the real binaries of a release, whose `ha-cli` is used throughout.
//!
//! `HA_UPGRADE_FROM` names a release or commit to use instead of the latest release.
//!
//! Under traffic, the main test upgrades two of three nodes, rolls them back, and then upgrades all
//! three. It fails on a split brain, a lost write, a lost sticky session, an alarm about a planned
//! move, or failed connections beyond a few resets per move.

mod activation;
mod survivor;

use ha_tests::client::{Outcome, many};
use ha_tests::cluster::{Cluster, Plan, agent_program, release_dir};
use ha_tests::scenario::{SOON, Watched};
use ha_tests::servers::receivers::Receivers;
use ha_tests::system::System;
use ha_tests::wait;
use ha_tests::{assert_timing, require_root};
use serde_json::Value;
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Instant;

const LATEST_RELEASE: &str = "0.6.0";
/// New sticky clients per step.
const CLIENTS: u32 = 20;

struct Upgrade {
    run: Watched,
    steps: u32,
    sticky: many::Map,
    /// The IDs of the join tokens that serve as acknowledged writes.
    tokens: Vec<String>,
    /// The nodes that run the current program.
    upgraded: BTreeSet<u8>,
    /// When the release's agent handed the VIP over.
    handovers_of_release: Vec<Range<Instant>>,
}

impl Upgrade {
    /// Restarts a node with another program, then makes it the leader of the mixed cluster.
    fn replace(&mut self, node: u8, program: &str) {
        let step = format!("node-{node} runs {program}");
        println!("{step}");
        self.run.phase(&step);
        self.record_handover(|cluster| cluster.stop_agent(node));
        // The node has to catch up on this write after its restart.
        self.run.served_again();
        self.write();
        self.run.cluster.start_agent_of(node, program);
        if program == agent_program() {
            self.upgraded.insert(node);
        } else {
            self.upgraded.remove(&node);
        }
        self.run.cluster.wait_for_all_serving();
        self.run.phase(&format!("{step} and leads"));
        self.record_handover(|cluster| cluster.make_owner(node, SOON));
        self.run.served_again();
        self.write();
        self.verify();
        println!("  so far: {}", self.run.client.history());
    }

    /// Runs a step that may move the VIP.
    fn record_handover(&mut self, step: impl FnOnce(&mut Cluster)) {
        let owner = self.run.owner();
        let began = Instant::now();
        step(&mut self.run.cluster);
        if self.run.owner() != owner && !self.upgraded.contains(&owner) {
            self.handovers_of_release.push(began..Instant::now());
        }
    }

    fn write(&mut self) {
        let reply = json(&self.run.cluster, &["token", "create"]);
        self.tokens
            .push(reply["id"].as_str().expect("a token ID").to_owned());
    }

    /// Checks that the current leader has every earlier write and sticky session.
    fn verify(&mut self) {
        let cluster = &self.run.cluster;
        let listed = cluster.cli_at(self.run.owner(), &["token", "list"], SOON);
        let listed = listed.ok().expect("the token list");
        for id in &self.tokens {
            assert!(listed.contains(id), "token {id} is lost: {listed}");
        }
        let ask = |count| many::ask(cluster.topology().client(1), count, cluster.address(), SOON);
        if self.steps > 0 {
            many::assert_nobody_moved(&self.sticky, &ask(self.steps * CLIENTS));
        }
        self.steps += 1;
        self.sticky = ask(self.steps * CLIENTS);
    }
}

fn initial_release() -> String {
    std::env::var("HA_UPGRADE_FROM").unwrap_or_else(|_| LATEST_RELEASE.into())
}

fn json(cluster: &Cluster, words: &[&str]) -> Value {
    serde_json::from_str(&cluster.cli(words).expect("the command succeeds")).expect("JSON")
}

fn notify_of_moves(cluster: &Cluster) -> Receivers {
    let (machine, dir) = (cluster.topology().client(2), cluster.topology().dir());
    Receivers::certificates(machine, dir);
    let receivers = Receivers::start(machine, dir);
    let mut config = cluster.plan.config.clone();
    config.further = format!(
        "[[notify]]\nname = \"moves\"\nwebhook = \"http://{}:8080/\"\nevents = \"holder\"\nat_most = \"0\"\n",
        machine.ip()
    );
    cluster.apply(&config).expect("the channel");
    receivers
}

fn assert_moves_are_notices(receivers: &Receivers) {
    let messages = receivers.received();
    let events = messages
        .iter()
        .filter(|m| m["way"] == "hook")
        .flat_map(|m| m["body"]["events"].as_array())
        .flatten();
    let (notices, alarms): (Vec<_>, Vec<_>) = events.partition(|e| e["severity"] == "notice");
    assert!(notices.len() >= 7, "{notices:?}");
    assert_timing!(
        Stability,
        alarms.is_empty(),
        "planned moves raised {alarms:?}"
    );
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn three_nodes_upgrade_roll_back_and_upgrade_under_traffic() {
    require_root!("openssl", "rsyslogd", "aiosmtpd");
    let Some(release) = release_dir(&initial_release()) else {
        return;
    };
    let plan = Plan {
        release: Some(release),
        clients: 2,
        ..Plan::default()
    };
    let (old, new) = (plan.agent_program(), agent_program());
    let mut upgrade = Upgrade {
        run: Watched::start(plan),
        steps: 0,
        sticky: many::Map::default(),
        tokens: Vec::new(),
        upgraded: BTreeSet::new(),
        handovers_of_release: Vec::new(),
    };
    let receivers = notify_of_moves(&upgrade.run.cluster);
    upgrade.verify();
    println!("before the upgrade: {}", upgrade.run.client.history());
    let active_version = |cluster: &Cluster| {
        json(cluster, &["status"])["active_version"]
            .as_u64()
            .expect("a version")
    };
    let initial = active_version(&upgrade.run.cluster);

    // node-1 stays on the old release, so no new record version can activate before the rollback.
    for (node, program) in [(2, &new), (3, &new), (3, &old), (2, &old)] {
        upgrade.replace(node, program);
        assert_eq!(active_version(&upgrade.run.cluster), initial);
        if node == 3 && initial < 3 {
            let add = ["user", "add", "bob", "--role=admin", "--web", "--generate"];
            // The release's `ha-cli` lacks these options.
            let cluster = &mut upgrade.run.cluster;
            let release = cluster.plan.release.take();
            let refusal = cluster.cli_at(2, &add, SOON).ok().unwrap_err();
            cluster.plan.release = release;
            assert!(
                refusal.contains("upgrade ha-agent on every node"),
                "{refusal}"
            );
        }
    }
    for node in [3, 1, 2] {
        upgrade.replace(node, &new);
    }
    wait::until("any new record version to activate", 8 * SOON, || {
        let pending = json(&upgrade.run.cluster, &["status"])["upgrade"].clone();
        (pending == "").then_some(()).ok_or(pending.to_string())
    });
    assert_eq!(active_version(&upgrade.run.cluster), activation::NEWEST);
    upgrade.write();
    upgrade.verify();
    // Release 0.2.0 rates every move as a failover.
    if initial > 1 {
        assert_moves_are_notices(&receivers);
    }
    // `finish` fails if two nodes ever answered for the VIP.
    let mut seen = upgrade.run.finish();
    // Releases up to 0.5.0 can close their fence before the reset of a connection has left. Such a
    // connection counts as reset. Later programs must send every reset.
    if initial >= 5 {
        upgrade.handovers_of_release.clear();
    }
    for handover in &upgrade.handovers_of_release {
        for attempt in &mut seen.history.attempts {
            let was_open = attempt.started < handover.end && handover.start < attempt.ended;
            if was_open && attempt.outcome == Outcome::Unanswered {
                attempt.outcome = Outcome::Reset;
            }
        }
    }
    // Each step moves the VIP at most twice.
    seen.assert_no_connect_failed(2 * 7);
}
