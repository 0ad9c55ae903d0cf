//! An agent runs out of memory or file descriptors, or its log output blocks.

use std::net::TcpStream;
use std::time::Duration;

use ha_tests::client::many;
use ha_tests::cluster::Plan;
use ha_tests::scenario::{SOON, Watched};
use ha_tests::site::Site;
use ha_tests::system::System;
use ha_tests::{memory, require_root, wait};

const BOUND: Duration = Duration::from_secs(20);

/// Each new client grows the stick table, until an allocation fails.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_owner_out_of_memory_hands_over_without_losing_bindings() {
    require_root!("prlimit");
    const NEW_CLIENTS: u32 = 4_000;
    let mut run = Watched::start(Plan {
        agent_env: memory::environment(),
        ..Plan::default()
    });
    let old = run.owner();
    let crowd = |run: &Watched| {
        many::ask(
            run.cluster.topology().client(1),
            NEW_CLIENTS,
            run.cluster.address(),
            SOON,
        )
    };
    memory::leave(run.cluster.agent(old).pid(), 256 << 10);
    let met = crowd(&run);
    let new = run.cluster.wait_for_other_owner(old, SOON);
    run.served_again();
    run.cluster.stop_agent(old);
    let words = run.cluster.agent_log(old);
    // Most allocation failures abort. Those returned as errors stop the agent cleanly.
    let how = ["memory allocation of", "Cannot allocate memory"]
        .into_iter()
        .find(|how| words.contains(how));
    let how = how.unwrap_or_else(|| panic!("it did not run out of memory:\n{words}"));
    // Every client that was served keeps its server on the remaining nodes.
    many::assert_nobody_moved(&met, &crowd(&run));
    run.cluster.start_agent(old);
    run.cluster.wait_for_all_serving();
    run.phase("there is memory again");
    wait::until("it to hold again", SOON, || {
        run.cluster.move_leader(Some(old))
    });
    run.served_again();
    many::assert_nobody_moved(&met, &crowd(&run));
    println!(
        "{:?}: node-{old} ran out of memory ({how}), node-{new} took over",
        many::count(&met)
    );
    run.finish().assert_changes_of_hand(2);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_agent_survives_and_reports_descriptor_exhaustion() {
    require_root!("prlimit");
    let mut site = Site::start();
    // All connections are of one client here.
    let file = site.data().with_file_name("cluster.toml");
    let config = std::fs::read_to_string(&file).expect("its configuration");
    let unlimited = config.replacen("[[backend]]", "limit = { sessions = 0 }\n[[backend]]", 1);
    std::fs::write(&file, unlimited).expect("the new one");
    let applied = site.cli(&["apply", "--yes", &file.to_string_lossy()]);
    applied.ok().expect("applied");
    site.agent.terminate(BOUND);
    site.start_under(&["prlimit", "--nofile=120:120"]);
    site.serves();
    // More connections than descriptors, so some wait or are rejected.
    let crowd: Vec<TcpStream> = (0..300)
        .filter_map(|_| TcpStream::connect_timeout(&site.front, Duration::from_millis(200)).ok())
        .collect();
    assert!(crowd.len() > 60, "{}", crowd.len());
    wait::until("the operator to be told", BOUND, || {
        let status = site.cli(&["status"]).ok()?;
        if status.contains("file descriptors") {
            Ok(())
        } else {
            Err(status)
        }
    });
    drop(crowd);
    site.serves();
    site.holds();
}

/// Simulates a stalled service manager: the log pipe fills up with trace output.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_agent_survives_a_blocked_log_reader() {
    require_root!("python3");
    let mut site = Site::start();
    site.agent.terminate(BOUND);
    let nobody_reads = "import os, sys\n\
        there, here = os.pipe()\n\
        os.set_inheritable(there, True)\n\
        os.dup2(here, 2)\n\
        os.environ['HA_LOG'] = 'trace'\n\
        os.execv(sys.argv[1], sys.argv[1:])";
    site.start_under(&["python3", "-c", nobody_reads]);
    site.serves();
    site.holds();
    wait::throughout("it to hold", Duration::from_secs(3), || site.leads());
}
