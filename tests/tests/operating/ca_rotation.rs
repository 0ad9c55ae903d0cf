//! CA rotation and short-lived certificates under traffic.

use std::collections::BTreeSet;
use std::time::Duration;

use ha_tests::cluster::Plan;
use ha_tests::require_root;
use ha_tests::scenario::Watched;
use ha_tests::system::System;
use ha_tests::wait;

use crate::remote_user::{by, context};

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn ca_rotation_under_load_fails_no_request() {
    require_root!();
    let run = Watched::start(Plan::beside_others());
    let owner = run.owner();
    let context = context(&run.cluster, "alice", "viewer");
    let client = run.cluster.topology().client(1);
    let fingerprints = || -> BTreeSet<String> {
        let shown = run.cluster.cli_json(&["ca", "show"]).expect("ca show");
        shown["authorities"]
            .as_array()
            .expect("a list")
            .iter()
            .map(|a| a["fingerprint"].as_str().expect("text").to_owned())
            .collect()
    };
    let first = fingerprints();
    let rotated = run
        .cluster
        .cli_at(owner, &["ca", "rotate", "--yes"], Duration::from_secs(60));
    rotated.ok().expect("rotated");
    // The old credentials file still works, and is renewed on use.
    let before = std::fs::read(&context).expect("the context");
    by(client, &context, &["status"])
        .ok()
        .expect("both are believed in between");
    assert_ne!(
        std::fs::read(&context).expect("the context"),
        before,
        "it was renewed by being used"
    );
    run.cluster
        .cli(&["ca", "retire", "--yes"])
        .expect("retired");
    by(client, &context, &["status"])
        .ok()
        .expect("with the new one");
    let second = fingerprints();
    assert!(
        first.len() == 1 && second.len() == 1 && first != second,
        "{first:?} {second:?}"
    );

    // Run for 20 s with certificates that are valid for 10 s.
    let short = run
        .cluster
        .write_config(&run.cluster.plan.config)
        .replace("cluster.toml", "short.toml");
    let text = run.cluster.plan.config.to_toml().replacen(
        "[cluster]\n",
        "[cluster]\ncertificate_lifetime = \"10s\"\n",
        1,
    );
    assert!(text.contains("certificate_lifetime"));
    std::fs::write(&short, text).expect("short.toml");
    run.cluster
        .cli(&["apply", "--yes", &short])
        .expect("applied");
    // Another rotation forces the first of the 10 s certificates.
    run.cluster
        .cli_at(owner, &["ca", "rotate", "--yes"], Duration::from_secs(60))
        .ok()
        .expect("rotated again");
    let renewals = |n: u8| {
        run.cluster
            .agent_log(n)
            .matches("node certificate renewed")
            .count()
    };
    wait::until(
        "each node to renew its certificate again and again",
        Duration::from_secs(60),
        || {
            let counts: Vec<usize> = (1..=3).map(renewals).collect();
            if counts.iter().all(|c| *c >= 5) {
                Ok(())
            } else {
                Err(format!("{counts:?}"))
            }
        },
    );
    run.cluster.wait_for_all_serving();
    run.finish()
        .assert_changes_of_hand(0)
        .assert_nothing_failed();
}
