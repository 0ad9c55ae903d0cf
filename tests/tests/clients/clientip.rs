//! With `source = "clientip"`, servers see the client's address, whichever node owns the VIP. The
//! configuration is the example in `docs/advanced/client-addresses.md#transparent-source-address`.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::time::{Duration, Instant};

use ha_core::routing::jobs::SILENCE_MAX;
use ha_tests::client::Session;
use ha_tests::cluster::{Cluster, Plan};
use ha_tests::in_both_families;
use ha_tests::netns::Family;
use ha_tests::observer::Observer;
use ha_tests::scenario::SOON;
use ha_tests::servers;
use ha_tests::system::System;
use ha_tests::wait;

const PAGE: &str = include_str!("../../../docs/advanced/client-addresses.md");
const PORT: u16 = 9100;
/// A reply arrives well within this time.
const REPORTED_WITHIN: Duration = Duration::from_secs(2);
/// The next owner waits for a silent one. The client's next retransmission then gets the reset.
const RESET_WITHIN: Duration = SILENCE_MAX.saturating_add(Duration::from_secs(4));

in_both_families!(servers_see_the_client_address_with_any_owner);

fn servers_see_the_client_address_with_any_owner(family: Family) {
    let mut cluster = Cluster::machines_only(
        Plan {
            clients: 2,
            sample_servers: false,
            ports: vec![PORT],
            ..Plan::beside_others()
        }
        .in_family(family),
    );
    let section = ha_test_support::manual::section(PAGE, "### Turning it on");
    let example = section.split("```toml\n").nth(1).expect("an example");
    let example = example.split("```").next().expect("it ends");
    let example = example.replace("10.0.0.100/24", &family.vip());
    // A long failover timeout keeps a busy machine from ending the sessions under test.
    let named = "name = \"site\"\n";
    let example = example.replacen(named, &format!("{named}promise = \"1600ms\"\n"), 1);
    let file = cluster.topology().dir().join("example.toml");
    std::fs::write(&file, example).expect("the example is written");
    let print = |node: u8| {
        let name = format!("server-{node} {{client}}");
        servers::sample(cluster.machine(node), &name, family.any(), &[PORT])
    };
    let programs: Vec<_> = (1..=3).map(print).collect();
    cluster.init_with(1, &file.to_string_lossy());
    for node in [2, 3] {
        cluster.join(node, 1);
    }
    cluster.wait_for_all_serving();
    let vip = cluster.address().ip();
    let observer = Observer::start(cluster.topology(), &[vip]);

    // Each client has sessions to all three servers, including the VIP owner's.
    let mut sessions = seen_by_all(&cluster, 3);
    for session in &mut sessions {
        session.ping().expect("it is answered");
    }
    let old = cluster.wait_for_agreed_owner(SOON);
    let at = cluster.kill_machine(old);
    let new = cluster.wait_for_other_owner(old, SOON);
    sessions.extend(seen_by_all(&cluster, 2));
    println!(
        "node-{old} -> node-{new}, all seen {:?} after its end",
        at.elapsed()
    );
    let fresh = sessions.split_off(sessions.len() - 2 * OF_EACH);
    for mut session in sessions {
        let asked = Instant::now();
        let kind = session.ping().map_err(|error| error.kind());
        assert_eq!(
            kind,
            Err(ErrorKind::ConnectionReset),
            "it is told, and does not hang"
        );
        ha_tests::assert_timing!(
            Latency,
            asked.elapsed() < RESET_WITHIN,
            "after {:?}",
            asked.elapsed()
        );
    }

    // The sessions through the new owner continue when it hands over.
    observer.phase("moved by hand");
    cluster.move_leader(None).expect("another one takes it");
    cluster.wait_for_other_owner(new, SOON);
    for mut session in fresh {
        session.ping().expect("the former owner finishes it");
    }
    seen_by_all(&cluster, 2);
    let report = observer.finish();
    println!("{report}");
    report.assert_changes_of_hand(vip, 2);
    drop(programs);
}

const OF_EACH: usize = 12;

/// Opens sessions from each client, and asserts that `servers` servers see its real address.
fn seen_by_all(cluster: &Cluster, servers: usize) -> Vec<Session> {
    let mut sessions = Vec::new();
    for client in cluster.topology().clients() {
        wait::until("a client to be served", SOON, || {
            let opened = Session::open(client, cluster.address(), REPORTED_WITHIN);
            opened.map(drop).map_err(|error| error.to_string())
        });
        let mut met = BTreeSet::new();
        for _ in 0..OF_EACH {
            let session = Session::open(client, cluster.address(), SOON).expect("served");
            let (server, seen) = session.server.split_once(' ').expect("an address");
            assert_eq!(seen, client.ip().to_string(), "{server}");
            met.insert(server.to_owned());
            sessions.push(session);
        }
        assert_eq!(met.len(), servers, "{met:?}");
    }
    sessions
}
