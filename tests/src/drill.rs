//! Runs `ha-cli drill` with the harness as the service manager, and checks its report.

use std::time::{Duration, Instant};

use serde_json::Value;

use crate::cluster::{Cluster, Plan};
use crate::process::Process;
use crate::wait;

/// Tells an agent that something restarts it. Without it, the drill skips the kill.
pub const SUPERVISED: (&str, &str) = ("HA_AGENT_SUPERVISED", "1");
/// `RestartSec` of the systemd unit.
const RESTART_DELAY: Duration = Duration::from_secs(1);
const BOUND: Duration = Duration::from_secs(240);

/// Lets the drill kill the agents of `plan`.
pub fn supervised(mut plan: Plan) -> Plan {
    plan.agent_env
        .push((SUPERVISED.0.into(), SUPERVISED.1.into()));
    plan
}

/// A running `ha-cli drill --yes`, which talks to the agent of its own node.
pub struct Drill {
    pub process: Process,
}

impl Drill {
    /// `format` is the value of `--output`.
    pub fn start(cluster: &Cluster, node: u8, format: &str, words: &[&str]) -> Drill {
        let machine = cluster.machine(node);
        let log = machine.dir().join("drill.log");
        std::fs::write(&log, "").expect("an empty log");
        let mut command = machine.command("sh");
        command
            .args(["-c", r#"exec "$@" >"$0""#])
            .arg(log.with_extension("out"))
            .args(cluster.cli_launcher(node))
            .args(["--output", format, "drill", "--yes"])
            .args(words);
        let process = Process::start("ha-cli drill", command, &log);
        Drill { process }
    }

    #[track_caller]
    pub fn wait_for_progress(&self, text: &str) {
        wait::until(text, BOUND, || {
            let log = self.process.tail();
            log.contains(text).then_some(()).ok_or(log)
        });
    }

    /// Restarts killed agents until the drill ends. Returns its exit code and standard output.
    #[track_caller]
    pub fn finish(mut self, cluster: &mut Cluster) -> (Option<i32>, String) {
        let mut killed_at = None;
        let status = wait::until("the drill to end", BOUND, || {
            let killed = cluster
                .plan
                .members()
                .find(|node| cluster.agent_ended(*node));
            if let Some(node) = killed
                && killed_at.get_or_insert_with(Instant::now).elapsed() >= RESTART_DELAY
            {
                cluster.start_agent(node);
                killed_at = None;
            }
            self.process.ended().ok_or_else(|| self.process.tail())
        });
        let log = &self.process.log;
        println!("{}", crate::process::tail(log, 60));
        let printed = std::fs::read_to_string(log.with_extension("out"));
        (status.code(), printed.expect("the drill's output"))
    }
}

/// Asserts that a JSON report has three passed steps for each of `nodes` nodes, with evidence.
#[track_caller]
pub fn assert_passed(printed: &str, nodes: usize) {
    let report: Value = serde_json::from_str(printed).expect("a JSON report");
    let steps = report["steps"].as_array().expect("steps");
    assert_eq!(steps.len(), 3 * nodes);
    for step in steps {
        assert_eq!(step["result"], "passed", "{step}");
        assert_ne!(step["new_owner"], step["node"], "{step}");
        assert_eq!(step["double_answers"], Value::Array(vec![]), "{step}");
        assert!(
            step["ports"]
                .as_array()
                .is_some_and(|ports| !ports.is_empty()),
            "{step}"
        );
        let transfer = &step["transfer"];
        assert_eq!(transfer["answered_by"], step["new_owner"], "{step}");
        assert_eq!(
            transfer["upload_sent"].as_str().map(str::len),
            Some(64),
            "{step}"
        );
        assert_eq!(
            transfer["download_sent"], transfer["download_received"],
            "{step}"
        );
        assert_eq!(
            step["connection_survived"].as_bool(),
            (step["step"] == "handover").then_some(true),
            "{step}"
        );
        // Nobody takes over from a silent owner at once, with any timing.
        let least = if step["step"] == "handover" { 1 } else { 80 };
        assert!(step["downtime_ms"].as_u64() >= Some(least), "{step}");
    }
    assert_eq!(
        (&report["result"], &report["restored"]),
        (&"passed".into(), &true.into())
    );
}
