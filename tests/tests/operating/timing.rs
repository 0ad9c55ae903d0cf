//! Changes the timing of a cluster that serves a client.

use ha_tests::cluster::{Cluster, Plan, Timing};
use ha_tests::require_root;
use ha_tests::scenario::{SOON, Watched};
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

fn timers(cluster: &Cluster, node: u8) -> String {
    let identity = cluster.identity(node);
    format!(
        "{} {}",
        identity["timing"].as_str().unwrap(),
        identity["promise_ms"]
    )
}

#[test]
fn the_timing_changes_while_a_client_is_served() {
    require_root!();
    let plan = Plan::default();
    let mut config = plan.config.clone();
    let mut run = Watched::start(plan);
    let restart_all = |status: &str| status.contains("restart ha-agent on node-1, node-2, node-3,");
    let owner = run.holder();
    config.timing = Timing::Wan;
    let applied = run.cluster.apply(&config).unwrap();
    assert!(applied.contains("~ timing: lan -> wan"), "{applied}");
    wait_for_status(&run.cluster, restart_all);

    // With `lan`, this pause would move the VIP.
    run.cluster.freeze(owner);
    std::thread::sleep(std::time::Duration::from_millis(500));
    run.cluster.thaw(owner);
    run.served_again();
    run.assert_still_holder(owner);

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
    assert!(shown.contains("timing = \"wan\""), "{shown}");

    config.timing = Timing::Lan;
    run.cluster.apply(&config).unwrap();
    wait_for_status(&run.cluster, restart_all);
    // The file stops listing the longer grant once that has expired.
    try_until(
        SOON,
        || match &run.cluster.identity(owner)["timing_change"] {
            change if change["longest_grant_ms"] == 300 => Ok(()),
            change => Err(change.to_string()),
        },
    )
    .unwrap();
    run.served_again();
    let Watched {
        mut cluster,
        observer,
        client,
        ..
    } = run;
    println!("{}", client.finish());
    observer.finish().assert_single_holder();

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
