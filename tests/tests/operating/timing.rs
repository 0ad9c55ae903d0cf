//! Changes the timing of a cluster that serves a client.

use ha_tests::cluster::{Cluster, Config, Plan, Timing};
use ha_tests::require_root;
use ha_tests::scenario::{SOON, Watched};
use ha_tests::system::System as _;
use ha_tests::wait::try_until;

fn wait_for_status(cluster: &Cluster, is_wanted: impl Fn(&str) -> bool) {
    let found = try_until(SOON, || {
        let status = cluster.cli(&["status"])?;
        if is_wanted(&status) {
            Ok(())
        } else {
            Err(status)
        }
    });
    found.unwrap();
}

/// The file stops listing a longer grant once that has expired.
fn wait_for_longest_grant(cluster: &Cluster, node: u8, millis: u64) {
    let found = try_until(SOON, || match &cluster.identity(node)["timing_change"] {
        change if change["longest_grant_ms"] == millis => Ok(()),
        change => Err(change.to_string()),
    });
    found.unwrap();
}

fn timers(cluster: &Cluster, node: u8) -> String {
    let identity = cluster.identity(node);
    format!(
        "{} {}",
        identity["timing"].as_str().unwrap(),
        identity["promise_ms"]
    )
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_timing_changes_while_a_client_is_served() {
    require_root!();
    let plan = Plan::beside_others();
    let mut config = plan.config.clone();
    let mut run = Watched::start(plan);
    let restart_all = |status: &str| status.contains("restart ha-agent on node-1, node-2, node-3,");
    config.timing = Timing::Wan;
    let applied = run.cluster.apply(&config).unwrap();
    assert!(applied.contains("~ timing: lan -> wan"), "{applied}");
    wait_for_status(&run.cluster, restart_all);

    // With `lan`, this pause would move the VIP.
    let owner = run.owner();
    run.cluster.freeze(owner);
    std::thread::sleep(std::time::Duration::from_millis(500));
    run.cluster.thaw(owner);
    run.served_again();
    run.assert_still_owner(owner);

    for node in (1..=3).filter(|node| *node != owner).chain([owner]) {
        run.cluster.stop_agent(node);
        run.cluster.start_agent(node);
        let name = format!("node-{node}");
        wait_for_status(&run.cluster, |status| {
            let awaits = |line: &str| line.contains("timing change") && line.contains(&name);
            !status.lines().any(awaits)
        });
        assert_eq!(timers(&run.cluster, node), "wan 2000");
    }
    wait_for_status(&run.cluster, |status| !status.contains("timing change"));
    run.cluster.cli(&["rollback", "--yes"]).unwrap();
    let shown = run.cluster.cli(&["config", "show"]).unwrap();
    assert!(shown.contains(r#"timing = \"wan\""#), "{shown}");

    config.timing = Timing::Lan;
    run.cluster.apply(&config).unwrap();
    wait_for_status(&run.cluster, restart_all);
    wait_for_longest_grant(&run.cluster, owner, 300);
    run.served_again();
    let Watched {
        mut cluster,
        observer,
        client,
        ..
    } = run;
    println!("{}", client.finish());
    observer.finish().assert_single_owner();

    // A recovery completes the change, and a node that joins gets the new timing.
    for node in 1..=3 {
        cluster.stop_agent(node);
    }
    let recover = [
        "recover",
        "--alone",
        "--switched-off=node-2",
        "--switched-off=node-3",
    ];
    cluster.ha_agent(1, &recover).ok().unwrap();
    cluster.start_agent(1);
    wait_for_status(&cluster, |status| !status.contains("timing change"));
    cluster.rejoin(2, 1);
    assert_eq!([1, 2].map(|node| timers(&cluster, node)), ["lan 300"; 2]);
}

/// The fence gets no renewal until the longer lease has nearly run out.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_shorter_timeout_interrupts_no_client() {
    require_root!();
    for fence in ["auto", "lifetime"] {
        let mut plan = Plan::beside_others();
        (plan.config.failover_timeout, plan.fence) = (Some("5s"), fence);
        let mut config = plan.config.clone();
        let run = Watched::start(plan);
        if fence == "lifetime" {
            config.failover_timeout = Some("1s");
            let refusal = run.cluster.apply(&config).unwrap_err();
            assert!(refusal.contains("on the address lifetime"), "{refusal}");
        }
        config.failover_timeout = Some("1600ms");
        run.cluster.apply(&config).unwrap();
        wait_for_longest_grant(&run.cluster, run.owner(), 1600);
        run.finish()
            .assert_changes_of_hand(0)
            .assert_nothing_failed();
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_suggested_steps_change_survivor_timing_and_backups_keep_it() {
    require_root!();
    let mut plan = Plan {
        nodes: 4,
        ..Plan::beside_others()
    };
    plan.config.on_quorum_loss = Some("serve");
    let config = plan.config.clone();
    let mut cluster = Cluster::start(plan);
    let apply = |policy, failover_timeout| {
        cluster.apply(&Config {
            on_quorum_loss: Some(policy),
            failover_timeout,
            ..config.clone()
        })
    };
    let refusal = apply("serve", Some("600ms")).unwrap_err();
    println!("{refusal}");
    assert!(refusal.contains("(5) apply"), "{refusal}");
    apply("stop", None).unwrap();
    wait_for_status(&cluster, |status| !status.contains("not in effect"));
    apply("stop", Some("600ms")).unwrap();
    wait_for_status(&cluster, |status| !status.contains("timing change"));
    // The active text now lacks the timeout.
    apply("serve", None).unwrap();

    let path = |name| cluster.topology().dir().join(name).display().to_string();
    let (file, phrase) = (path("backup"), path("phrase"));
    std::fs::write(&phrase, "correct horse").unwrap();
    let words = |command| [command, file.as_str(), "--passphrase-file", &phrase];
    cluster.cli(&words("backup")).unwrap();
    for node in 1..=3 {
        cluster.kill_machine(node);
    }
    cluster.ha_agent(4, &words("restore")).ok().unwrap();
    cluster.start_agent(4);
    cluster.wait_for_owner(SOON);
    assert_eq!(timers(&cluster, 4), "lan 600");
    let shown = cluster.cli(&["config", "show"]).unwrap();
    assert!(shown.contains(r#"failover_timeout = \"600ms\""#), "{shown}");
}
