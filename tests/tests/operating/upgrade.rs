//! Upgrades from the real binaries of earlier releases.
//!
//! Under load, the main test upgrades two of three nodes from the latest release, rolls them back,
//! and then upgrades all three. It uses that release's `ha-cli` throughout. It fails on a cut job,
//! a split brain, a lost write, a lost sticky session, or an alarm about a planned move.

mod refusals;
mod stopped;
mod survivor;

use ha_tests::carry_over::{BOUND, Jobs, wait_for_fault_tolerance};
use ha_tests::client::{History, Pace, many};
use ha_tests::cluster::{Cluster, Plan, Timing, agent_program, release_dir};
use ha_tests::scenario::{SOON, Watched};
use ha_tests::servers::receivers::Receivers;
use ha_tests::system::System;
use ha_tests::turn::Turn;
use ha_tests::wait;
use ha_tests::{assert_timing, require_root};
use serde_json::Value;
use std::path::PathBuf;
use std::time::Duration;

const LATEST_RELEASE: &str = "0.7.0";
/// The record version of the latest release.
const RELEASED_VERSION: u64 = 6;
/// The newest record version of the working tree.
const NEWEST_VERSION: u64 = 7;
/// A release from which no rolling upgrade is possible.
const OLD_RELEASE: &str = "0.5.0";
/// The record version of that release.
const OLD_VERSION: u64 = 4;
/// The leader waits a minute after the last node's upgrade.
const ACTIVE_WITHIN: Duration = Duration::from_secs(120);
/// Outlasts three retransmissions, so that a request that a move has delayed differs from a lost one.
const PATIENCE: Duration = Duration::from_secs(5);
/// Each of the seven steps moves the VIP at most twice.
const MOVES_MAX: usize = 2 * 7;
/// New sticky clients per step.
const CLIENTS: u32 = 20;

struct Upgrade {
    run: Watched,
    steps: u32,
    sticky: many::Map,
    /// The IDs of the join tokens that serve as acknowledged writes.
    tokens: Vec<String>,
}

impl Upgrade {
    /// Restarts a node with another program, then makes it the leader of the mixed cluster.
    fn replace(&mut self, node: u8, program: &str) {
        let step = format!("node-{node} runs {program}");
        println!("{step}");
        wait_for_fault_tolerance(&self.run.cluster);
        let replaced = release_of(&self.run.cluster, node);
        self.run.phase(&step);
        self.run.cluster.stop_agent(node);
        // The node has to catch up on this write after its restart.
        self.run.served_again();
        self.write();
        self.run.cluster.start_agent_of(node, program);
        // The procedure waits for both. Until the leader has heard the new agent, its fault
        // tolerance still counts the old one.
        wait::until("the status to show the other release", BOUND, || {
            let shown = release_of(&self.run.cluster, node);
            (shown != replaced).then_some(()).ok_or(shown)
        });
        wait_for_fault_tolerance(&self.run.cluster);
        self.run.cluster.wait_for_all_serving();
        self.run.phase(&format!("{step} and leads"));
        self.run.cluster.make_owner(node, BOUND);
        self.run.served_again();
        self.write();
        self.verify();
        println!("  so far: {}", self.run.client.history());
    }

    fn write(&mut self) {
        self.tokens.push(create_token(&self.run.cluster));
    }

    /// Checks that the current leader has every earlier write and sticky session.
    fn verify(&mut self) {
        let cluster = &self.run.cluster;
        assert_has_tokens(cluster, self.run.owner(), &self.tokens);
        let ask = |count| many::ask(cluster.topology().client(1), count, cluster.address(), SOON);
        if self.steps > 0 {
            many::assert_nobody_moved(&self.sticky, &ask(self.steps * CLIENTS));
        }
        self.steps += 1;
        self.sticky = ask(self.steps * CLIENTS);
    }
}

/// Starts three nodes of a release. All keep their votes while they are stopped.
fn start_release(release: PathBuf) -> Cluster {
    let mut plan = Plan::beside_others();
    plan.release = Some(release);
    plan.config.timing = Timing::Wan;
    plan.config.voter_timeout = Some("0s");
    Cluster::start(plan)
}

fn status(cluster: &Cluster) -> Value {
    cluster.cli_json(&["status"]).expect("the status")
}

/// The release that the status shows for a node, whose own agent may not answer yet.
fn release_of(cluster: &Cluster, node: u8) -> String {
    let output = cluster.cli_at(cluster.other_than(node), &["status"], SOON);
    let status: Value = serde_json::from_str(&output.text()).expect("JSON");
    let mut nodes = status["nodes"].as_array().into_iter().flatten();
    let found = nodes.find(|shown| shown["name"] == format!("node-{node}"));
    found.expect("the node")["version"].to_string()
}

/// Makes an acknowledged write, and returns its ID.
fn create_token(cluster: &Cluster) -> String {
    let reply = cluster.cli_json(&["token", "create"]).expect("a token");
    reply["id"].as_str().expect("a token ID").to_owned()
}

#[track_caller]
fn assert_has_tokens(cluster: &Cluster, node: u8, tokens: &[String]) {
    let listed = cluster.cli_at(node, &["token", "list"], SOON);
    let listed = listed.ok().expect("the token list");
    for id in tokens {
        assert!(listed.contains(id), "token {id} is lost: {listed}");
    }
}

#[track_caller]
fn wait_for_newest_version(cluster: &Cluster, node: u8, bound: Duration) {
    let path = cluster.data(node).join("version.json");
    wait::until(&format!("node-{node} to store the version"), bound, || {
        let text = std::fs::read_to_string(&path).map_err(|error| error.to_string())?;
        let stored: Value = serde_json::from_str(&text).expect("JSON");
        let is_newest = stored["active"] == NEWEST_VERSION;
        is_newest.then_some(()).ok_or(text)
    });
}

fn notify_of_moves(cluster: &Cluster) -> Receivers {
    let (machine, dir) = (cluster.topology().client(2), cluster.topology().dir());
    Receivers::certificates(machine, dir);
    let receivers = Receivers::start(machine, dir);
    let mut config = cluster.plan.config.clone();
    config.further = format!(
        "[[notify]]\nname = \"moves\"\nwebhook = \"http://{}:8080/\"\nevents = \"holder\"\nrate_limit = \"0\"\n",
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

/// A move may delay one connection by a second, because the next owner drops its segments until it
/// has the former owner's list.
fn assert_few_are_late(history: &History) {
    let waits = history.attempts.iter().map(|a| a.ended - a.started);
    let late = waits.filter(|wait| *wait >= Pace::default().bound).count();
    assert_timing!(Latency, late <= MOVES_MAX, "{late} were late: {history}");
}

/// Once the newest version is active, the release's agent can neither start nor join.
fn assert_release_is_refused(cluster: &mut Cluster) {
    let owner = wait_for_fault_tolerance(cluster);
    let standby = cluster.other_than(owner);
    cluster.stop_agent(standby);
    let run = cluster.ha_agent(standby, &["run"]);
    let refusal = run.ok().expect_err("the agent is too old");
    let version = format!("version {NEWEST_VERSION}");
    assert!(refusal.contains(&version), "{refusal}");

    let refusal = cluster.try_join(4, owner).expect_err("it is too old");
    let remedy = format!("install an ha-agent there that supports {version}");
    assert!(refusal.contains(&remedy), "{refusal}");
    cluster.start_agent_of(standby, &agent_program());
    cluster.wait_for_all_serving();
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn three_nodes_upgrade_roll_back_and_upgrade_without_cutting_a_job() {
    require_root!("openssl", "rsyslogd", "aiosmtpd");
    let Some(release) = release_dir(LATEST_RELEASE) else {
        return;
    };
    let plan = Plan {
        turn: Turn::BesideOthers,
        release: Some(release),
        nodes: 4,
        clients: 2,
        ..Plan::timed(Timing::Wan)
    };
    let old = plan.agent_program();
    let new = agent_program();
    let mut upgrade = Upgrade {
        run: Watched::patient(plan, PATIENCE),
        steps: 0,
        sticky: many::Map::default(),
        tokens: Vec::new(),
    };
    let cluster = &upgrade.run.cluster;
    let receivers = notify_of_moves(cluster);
    let jobs = Jobs::start(cluster.topology().client(1), cluster.address());
    upgrade.verify();
    println!("before the upgrade: {}", upgrade.run.client.history());

    // One node always stays on the release, so the new version cannot activate yet.
    let steps = [
        (2, &new),
        (3, &new),
        (3, &old),
        (2, &old),
        (3, &new),
        (1, &new),
    ];
    for (node, program) in steps {
        let ended = jobs.count();
        upgrade.replace(node, program);
        assert!(jobs.count() > ended, "no job ran during the step");
        let status = status(&upgrade.run.cluster);
        assert_eq!(status["active_version"], RELEASED_VERSION);
    }
    let pending = status(&upgrade.run.cluster)["upgrade"].to_string();
    assert!(pending.contains("upgrade node-2"), "{pending}");

    upgrade.replace(2, &new);
    for node in 1..=3 {
        wait_for_newest_version(&upgrade.run.cluster, node, ACTIVE_WITHIN);
    }
    upgrade.write();
    upgrade.verify();
    let status = status(&upgrade.run.cluster);
    assert_eq!(status["active_version"], NEWEST_VERSION);
    assert_eq!(status["upgrade"], "");

    let cut = Vec::from_iter(jobs.finish().into_iter().filter_map(Result::err));
    assert!(cut.is_empty(), "{} jobs were cut: {cut:?}", cut.len());
    assert_moves_are_notices(&receivers);
    assert_release_is_refused(&mut upgrade.run.cluster);
    upgrade.verify();
    // `finish` fails if two nodes ever answered for the VIP.
    let seen = upgrade.run.finish();
    seen.assert_no_connect_failed(MOVES_MAX);
    assert_few_are_late(&seen.history);
}
