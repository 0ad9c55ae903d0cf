//! Counters and the connection history survive failovers, except for the last 2 s before a kill.
//! `HA_FULL=1` runs over 100,000 sessions and five failovers.

use std::collections::BTreeSet;
use std::time::Duration;

use ha_tests::client::{Outcome, many};
use ha_tests::cluster::{Cluster, Plan};
use ha_tests::require_root;
use ha_tests::scenario::SOON;
use ha_tests::system::System;
use ha_tests::wait;

/// Sessions that ended longer ago survive the loss of the VIP owner.
const KEPT_AFTER: Duration = Duration::from_secs(2);

/// The total sessions of all frontends and of all servers.
fn totals(cluster: &Cluster) -> Result<[u64; 2], String> {
    let status = cluster.cli_json(&["status"])?;
    Ok(["frontends", "servers"].map(|list| {
        let rows = status[list].as_array().into_iter().flatten();
        rows.filter_map(|row| row["sessions_total"].as_u64()).sum()
    }))
}

type Went = [String; 3];

/// The connection history of all nodes, read page by page.
fn journal(cluster: &Cluster, asked: &[&str]) -> Result<BTreeSet<Went>, String> {
    let (mut all, mut after) = (BTreeSet::new(), String::new());
    loop {
        let words = ["history", "--limit", "5000", "--after", &after];
        let page = cluster.cli_json(&[&words, asked].concat())?;
        if page["silent"].as_array().is_none_or(|s| !s.is_empty()) {
            return Err(format!("{}", page["silent"]));
        }
        for session in page["sessions"].as_array().into_iter().flatten() {
            all.insert(["client", "server", "node"].map(|key| {
                let text = session[key].as_str();
                text.unwrap_or_else(|| panic!("no {key}: {session}")).into()
            }));
        }
        match page["next"].as_str() {
            Some(next) if !next.is_empty() => after = next.to_owned(),
            _ => return Ok(all),
        }
    }
}

/// The expected history entries of these clients.
fn went(served: &many::Map, node: u8) -> impl Iterator<Item = Went> {
    served.iter().map(move |(client, outcome)| match outcome {
        Outcome::Answered(server) => [
            client.to_string(),
            format!("terminal-servers/{server}"),
            format!("node-{node}"),
        ],
        other => panic!("{client}: {other:?}"),
    })
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn sessions_are_counted_and_found_over_kills_moves_and_restarts() {
    require_root!();
    let (sessions, changes) = match std::env::var("HA_FULL") {
        Ok(_) => (20_000, 5),
        Err(_) => (3_400, 2),
    };
    let mut cluster = Cluster::start(Plan::default());
    let mut before = totals(&cluster).expect("a status");
    let (mut held, mut expected) = (BTreeSet::new(), BTreeSet::new());
    let erased = many::address(0).to_string();
    for lap in 0..=changes {
        let owner = cluster.wait_for_agreed_owner(SOON);
        held.insert(owner);
        let client = cluster.topology().client(1);
        let served = many::ask(client, sessions, cluster.address(), SOON);
        expected.extend(went(&served, owner));
        if lap == changes {
            break;
        }
        // A retry counts as another session.
        let least = before.map(|all| all + u64::from(sessions));
        let all = wait::until("all to be counted", SOON, || {
            let found = totals(&cluster)?;
            let is_all = found
                .iter()
                .zip(least)
                .all(|(found, least)| *found >= least);
            is_all
                .then_some(found)
                .ok_or(format!("{found:?}, at least {least:?}"))
        });
        let as_before = |cluster: &Cluster| match totals(cluster)? {
            found if found == all => Ok(()),
            found => Err(format!("{found:?}, and there were {all:?}")),
        };
        if lap % 2 == 1 {
            let next = (1..=3).find(|node| !held.contains(node));
            cluster.move_leader(next).expect("another one takes it");
        } else {
            // This wait is the guarantee under test, so there is no condition to poll.
            std::thread::sleep(KEPT_AFTER);
            cluster.kill_process(owner);
            // Corrupt its counters file. The other nodes have the values.
            let file = cluster.data(owner).join("counters");
            std::fs::write(file, "damaged").expect("its data directory");
        }
        cluster.wait_for_other_owner(owner, SOON);
        wait::until("the next holder to know all", SOON, || as_before(&cluster));
        if lap == 0 {
            // Erase a client while the only node with its sessions is down.
            let words = ["history", "erase", &erased, "--yes"];
            wait::until("it to be erased", SOON, || cluster.cli(&words));
            expected.retain(|[client, ..]| *client != erased);
        }
        cluster.restore(owner);
        if lap == 0 {
            wait::until("the one who was away to erase it", SOON, || {
                let left = journal(&cluster, &["--client", &erased])?;
                left.is_empty().then_some(()).ok_or(format!("{left:?}"))
            });
        }
        // By then the node has reported its counts from before and after the restart.
        let what = "that nothing is missing or counted twice";
        wait::throughout(what, KEPT_AFTER, || as_before(&cluster));
        before = all;
    }
    wait::until("all sessions to be found", SOON, || {
        let found = journal(&cluster, &[])?;
        let missing: Vec<_> = expected.difference(&found).take(5).collect();
        let more = found.len() - expected.intersection(&found).count();
        let is_all = missing.is_empty() && more == 0;
        let seen = || {
            format!(
                "{} found, {more} too many, missing {missing:?}",
                found.len()
            )
        };
        is_all.then_some(()).ok_or_else(seen)
    });
    println!("{} sessions, held by {held:?}", expected.len());
    assert_eq!(held.len(), 3);
    let what = cluster.cli(&["events", "--grep", "connection history queried"]);
    let what = what.expect("events");
    assert!(what.contains("queried"), "who read it is told: {what}");
    let audit = cluster.cli(&["audit", "show"]).expect("the audit log");
    assert!(audit.contains(&erased), "{audit}");
}
