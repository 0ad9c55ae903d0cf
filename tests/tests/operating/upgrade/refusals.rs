//! Where a rolling upgrade is not possible, the new agent refuses to start and writes nothing.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use ha_tests::carry_over::BOUND;
use ha_tests::cluster::{Cluster, release_dir};
use ha_tests::require_root;

use super::{LATEST_RELEASE, OLD_RELEASE, OLD_VERSION, create_token, start_release, status};

/// Every path below `dir`, with its content if it is a regular file.
fn contents(dir: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            found.extend(contents(&path));
        }
        let bytes = path.is_file().then(|| fs::read(&path).expect("a file"));
        found.insert(path, bytes);
    }
    found
}

/// Runs the new agent on a stopped node. It must name one of the running `peers`.
#[track_caller]
fn assert_refuses(cluster: &mut Cluster, node: u8, peers: &[&str]) {
    let before = contents(&cluster.data(node));
    let release = cluster.plan.release.take();
    let run = cluster.ha_agent(node, &["run"]);
    cluster.plan.release = release;

    let output = run.text() + &run.stderr;
    assert!(matches!(run.code, Some(1..)), "{:?}: {output}", run.code);
    let refusal = output.lines().find(|l| l.contains("cannot run beside"));
    let refusal = refusal.expect(&output);
    assert!(peers.iter().any(|peer| refusal.contains(peer)), "{output}");

    let after = contents(&cluster.data(node));
    let paths = before.keys().chain(after.keys());
    let changed = Vec::from_iter(paths.filter(|path| before.get(*path) != after.get(*path)));
    assert!(changed.is_empty(), "the agent changed {changed:?}");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_agent_refuses_to_start_beside_an_old_release() {
    require_root!();
    let Some(release) = release_dir(OLD_RELEASE) else {
        return;
    };
    let mut cluster = start_release(release);
    cluster.stop_agent(3);
    assert_refuses(&mut cluster, 3, &["node-1", "node-2"]);

    cluster.start_agent(3);
    cluster.wait_for_all_serving();
    cluster.make_owner(3, BOUND);
    create_token(&cluster);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_agent_refuses_to_start_beside_the_latest_release_at_an_old_version() {
    require_root!();
    let Some(old) = release_dir(OLD_RELEASE) else {
        return;
    };
    let Some(latest) = release_dir(LATEST_RELEASE) else {
        return;
    };
    let mut cluster = start_release(old);
    for node in 1..=3 {
        cluster.stop_agent(node);
    }
    // The absent node-3 keeps the cluster at its version.
    cluster.plan.release = Some(latest);
    cluster.start_agent(1);
    cluster.start_agent(2);
    cluster.wait_for_agreed_owner(BOUND);
    assert_eq!(status(&cluster)["active_version"], OLD_VERSION);

    // The old release wrote the data of node-3 last, and the latest release that of node-2.
    assert_refuses(&mut cluster, 3, &["node-1", "node-2"]);
    cluster.stop_agent(2);
    assert_refuses(&mut cluster, 2, &["node-1"]);

    cluster.start_agent(2);
    cluster.wait_for_agreed_owner(BOUND);
    create_token(&cluster);
}
