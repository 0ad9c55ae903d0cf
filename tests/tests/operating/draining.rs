//! Draining the VIP owner interrupts no session before the deadline.

use std::time::{Duration, Instant};

use ha_tests::client::Session;
use ha_tests::cluster::{Cluster, Plan};
use ha_tests::in_both_families;
use ha_tests::netns::Family;
use ha_tests::require_root;
use ha_tests::scenario::{SOON, Watched};
use ha_tests::system::System;
use ha_tests::wait;

in_both_families!(draining_the_owner_ends_no_session_early,);

const DEADLINE: Duration = Duration::from_secs(6);

/// The VIP moves first. The sessions to all servers pass through the former owner until the deadline.
fn draining_the_owner_ends_no_session_early(family: Family) {
    let run = Watched::over(Cluster::start(Plan {
        clients: 6,
        ..Plan::beside_others().in_family(family)
    }));
    let owner = run.owner();
    let (name, drained) = (format!("node-{owner}"), format!("server-{owner}"));
    let mut sessions: Vec<Session> = (1..=6)
        .map(|n| {
            let client = run.cluster.topology().client(n);
            Session::open(client, run.on(5014), SOON).expect("a session")
        })
        .collect();
    let on_drained = sessions.iter().filter(|s| s.server == drained).count();
    assert!(
        (1..6).contains(&on_drained),
        "sessions on both kinds of servers"
    );
    let (before, began) = (run.cluster.other_than(owner), Instant::now());
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| {
            let words = [
                "drain",
                &name,
                "--sticky",
                "honour",
                "--deadline",
                "6s",
                "--then",
                "maintenance",
                "--wait",
            ];
            let ended = run.cluster.cli_at(before, &words, SOON * 2);
            (ended, run.cluster.status_at(before))
        });
        run.cluster.wait_for_server(&drained, "DRAIN");
        while began.elapsed() + Duration::from_secs(1) < DEADLINE {
            for session in &mut sessions {
                let alive = session.ping();
                alive.unwrap_or_else(|e| panic!("the session to {}: {e}", session.server));
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        assert!(!run.cluster.owners().contains(&owner));
        let (ended, after) = waiting.join().expect("no panic");
        assert_eq!(ended.code, Some(3), "{}{}", ended.stderr, ended.text());
        // The measuring client may add one session.
        let reported: serde_json::Value = serde_json::from_str(&ended.text()).expect("JSON");
        let cut = reported["sessions"].as_u64().expect("a number");
        assert!(cut >= on_drained as u64, "{on_drained} kept: {reported}");
        // `--wait` also waited for the switch to maintenance.
        let after = after.expect("a status");
        assert_eq!(after.server(&drained), "MAINT");
    });
    for session in &mut sessions {
        let ended = wait::until("the deadline to end the session", SOON, || {
            session.ping().err().ok_or("still echoes".into())
        });
        assert_ne!(ended.kind(), std::io::ErrorKind::WouldBlock, "no reset");
    }
    run.cluster.wait_for_other_owner(owner, SOON);
    let moved = run.cluster.cli(&["events", "--grep", "hands over"]);
    let moved = moved.expect("events");
    assert!(
        moved.contains(&format!("{name} hands over to"))
            && moved.contains("draining for maintenance"),
        "{moved}"
    );
    run.served_again();
    run.finish().assert_changes_of_hand(1);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn drain_reports_sticky_clients_until_they_are_moved() {
    require_root!();
    let cluster = Cluster::start(Plan::beside_others());
    let visit = || {
        let client = cluster.topology().client(1);
        Session::open(client, cluster.address_on(5014), SOON).map(|session| session.server)
    };
    let server = wait::until("the first connection", SOON, || {
        visit().map_err(|e| e.to_string())
    });
    let target = format!("terminal-servers/{server}");
    let sticky_clients = |more: &[&str]| {
        let words = [&["drain", &target, "--wait"], more].concat();
        let reply = cluster.cli_at(1, &words, SOON).text();
        let reply: serde_json::Value = serde_json::from_str(&reply).expect("JSON");
        reply["sticky_clients"].as_u64()
    };
    wait::until(
        "the sticky session to be replicated",
        SOON,
        || match sticky_clients(&["--sticky", "honour"]) {
            Some(1) => Ok(()),
            other => Err(format!("{other:?} sticky clients")),
        },
    );
    assert_eq!(visit().expect("a session"), server);
    assert_eq!(sticky_clients(&[]), Some(0));
    assert_ne!(visit().expect("a session"), server);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn moves_avoid_nodes_in_maintenance_and_log_their_user() {
    require_root!();
    let run = Watched::start(Plan::beside_others());
    let owner = run.owner();
    let out = run.cluster.other_than(owner);
    let name = format!("node-{out}");
    let set = |words: &[&str]| run.cluster.cli(words).expect("done");
    set(&["maintenance", &name]);
    let refused = run.cluster.cli_at(owner, &["move-leader", &name], SOON);
    assert_eq!(refused.code, Some(4), "{}", refused.stderr);
    assert!(
        refused
            .stderr
            .contains(&format!("{name} is in maintenance (by "))
            && refused.stderr.contains("ha-cli ready"),
        "{}",
        refused.stderr
    );
    set(&["ready", &name]);
    wait::until("it to be taken", SOON, || {
        run.cluster.move_leader(Some(out)).map(drop)
    });
    run.cluster.wait_for_other_owner(owner, SOON);
    let events = set(&["events", "--grep", "hands over"]);
    assert_eq!(events.lines().count(), 1, "one move: {events}");
    assert!(
        events.contains(&format!("node-{owner} hands over to {name}: "))
            && events.contains("requested by"),
        "{events}"
    );
    run.served_again();
    run.finish().assert_changes_of_hand(1);
}
