//! A second agent on the same machine, and wall clocks that jump.

use std::time::Duration;

use ha_tests::client::{GapClient, Outcome};
use ha_tests::cluster::{Plan, agent_program};
use ha_tests::scenario::{SOON, Watched};
use ha_tests::{clock, require_root};

use crate::files::copy;

const BOUND: Duration = Duration::from_secs(20);

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_second_agent_takes_nothing_from_the_first() {
    require_root!();
    let run = Watched::start(Plan::beside_others());
    let owner = run.owner();
    let machine = run.cluster.machine(owner);
    let (own, other) = (
        machine.dir().join("agent.toml"),
        machine.dir().join("other.toml"),
    );
    let text = std::fs::read_to_string(&own).expect("its file");
    let data = machine.dir().join("data");
    assert!(text.contains(&*data.to_string_lossy()), "{text}");
    std::fs::write(
        &other,
        text.replace(
            &*data.to_string_lossy(),
            &machine.dir().join("other-data").to_string_lossy(),
        ),
    )
    .expect("a file");
    std::fs::create_dir(machine.dir().join("other-data")).expect("a directory");
    copy(&data, &machine.dir().join("other-data"), &["control.sock"]);
    let pid = run.cluster.agent(owner).pid();
    for words in [
        ["run", &*own.to_string_lossy()],
        ["run", &*other.to_string_lossy()],
        ["cleanup", &*own.to_string_lossy()],
    ] {
        let refused = machine.run(&[&agent_program(), words[0], "--config", words[1]], BOUND);
        assert!(
            refused.code == Some(1)
                && refused.stderr.contains(&format!(
                    "process {pid} (ha-agent, uid 0) manages the virtual IPs"
                )),
            "{words:?}: {refused:?}"
        );
    }
    run.served_again();
    let log = run.cluster.agent_log(owner);
    assert!(
        !log.contains("kernel state repaired") && !log.contains("removed by another program"),
        "something was taken from it:\n{log}"
    );
    run.finish()
        .assert_changes_of_hand(0)
        .assert_nothing_failed();
}

/// Wall clocks affect certificates and timestamps, but not the lease.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn wall_clock_jumps_have_no_effect() {
    require_root!("cc");
    let directory = tempfile::tempdir().expect("directory");
    let library = clock::library(directory.path()).expect("the guard looked for cc");
    let run = Watched::start(Plan {
        agent_env: clock::environment(&library),
        ..Plan::beside_others()
    });
    let owner = run.owner();
    let other = run.cluster.other_than(owner);
    const HOUR: i64 = 3600;
    for (node, hours) in [
        (owner, 5),
        (owner, -5),
        (other, 20),
        (other, -20),
        (owner, 0),
        (other, 0),
    ] {
        clock::step(run.cluster.machine(node), hours * HOUR);
        let server = not_of(&run.client);
        // Cause writes and new connections under the stepped clock.
        for order in ["drain", "ready"] {
            let given = order_at(&run, node, &[order, &server]).ok();
            given.unwrap_or_else(|why| panic!("{hours} h on node-{node}: {order}: {why}"));
        }
        run.served_again();
        run.assert_still_owner(owner);
    }
    // Timestamps from the future must not delay a drain. A drain can reset a session as it ends, so
    // use another server than the client's.
    let server = not_of(&run.client);
    let drain = ["drain", &server, "--deadline", "2s", "--wait=20s"];
    let drained = order_at(&run, owner, &drain);
    assert!(
        drained.text().contains("\"drained\"") || drained.text().contains("\"cut\""),
        "{drained:?}"
    );
    order_at(&run, owner, &["ready", &server])
        .ok()
        .expect("ready");
    // The step reached the agents: some events are dated in the future.
    let events = run
        .cluster
        .cli_at(owner, &["events"], SOON)
        .ok()
        .expect("events");
    let events: Vec<serde_json::Value> = events
        .lines()
        .filter_map(|l| serde_json::from_str(l).ok())
        .collect();
    let now = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .expect("after 1970")
        .as_millis() as u64;
    assert!(
        events.iter().any(|e| e["at_ms"]
            .as_u64()
            .is_some_and(|at| at > now + 4 * 3_600_000)),
        "no event of the future: {events:?}"
    );
    // A node that restarts with a stepped clock rejoins.
    let mut run = run;
    clock::step(run.cluster.machine(other), -20 * HOUR);
    run.cluster.stop_agent(other);
    run.cluster.start_agent(other);
    run.cluster.wait_for_all_serving();
    run.finish()
        .assert_changes_of_hand(0)
        .assert_nothing_failed();
}

/// Runs a command that changes the cluster. After a step of a clock, a retry can be rejected because
/// its timestamp is too old to deduplicate. This repeats the command then, as `ha-cli` advises.
fn order_at(run: &Watched, node: u8, words: &[&str]) -> ha_tests::process::Finished {
    let give = || run.cluster.cli_at(node, words, Duration::from_secs(25));
    let first = give();
    if first.stderr.contains("this request is too old") {
        return give();
    }
    first
}

/// A server to which the client was not sent last.
fn not_of(client: &GapClient) -> String {
    let history = client.history();
    let last = history
        .attempts
        .iter()
        .rev()
        .find_map(|a| match &a.outcome {
            Outcome::Answered(server) => Some(server.as_str()),
            _ => None,
        });
    let other = if last == Some("server-1") { 2 } else { 1 };
    format!("terminal-servers/server-{other}")
}
