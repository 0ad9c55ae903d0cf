//! Connections to living servers survive whatever happens to the VIP owner.

use std::collections::BTreeSet;

use ha_tests::client::many;
use ha_tests::cluster::{Cluster, agent_program};
use ha_tests::datagrams::{UdpClient, UdpServer};
use ha_tests::netns::Family;
use ha_tests::scenario::SOON;
use ha_tests::streams::{banners, wait_for_servers};
use ha_tests::system::System as _;
use ha_tests::{process, servers};

use super::{NODES, PORT, add_service, all_but, client, lose_the_owner, plan, start, streams};

const PROXIED: u16 = 5014;
const UDP: u16 = 5353;
/// Its servers greet each client with the client's address.
const MIRROR: u16 = 5023;

ha_tests::in_both_families!(connections_survive_a_move_a_restart_a_kill_and_a_power_loss);

fn connections_survive_a_move_a_restart_a_kill_and_a_power_loss(family: Family) {
    let mut plan = plan(family);
    plan.config.frontends[0].listeners = format!("{PORT}, {MIRROR}, \"udp/{UDP}\"");
    add_service(&mut plan, "proxied", PROXIED, "", "");
    let mut cluster = start(plan);
    let udp_server = |node| {
        let (name, any) = (format!("server-{node}"), family.any());
        UdpServer::with_pktinfo(
            cluster.machine(node),
            &name,
            any.trim_matches(['[', ']']),
            UDP,
        )
    };
    let _udp_servers = NODES.map(udp_server);
    servers_see_the_clients_address(&cluster);

    let observer = cluster.observe();
    let asking = cluster.topology().keep_asking(cluster.plan.vip());
    let streams = streams(&cluster);
    let check = |cluster: &Cluster, when: &str| {
        let tally = streams.settle(SOON);
        println!("{when}: the longest silence was {:?}", tally.silence);
        tally.assert_intact(when);
        // A server stays in use while its agent is away.
        new_clients_reach(cluster, &NODES);
    };
    check(&cluster, "before any fault");

    let old = cluster.wait_for_agreed_owner(SOON);
    cluster.graceful_move(old);
    cluster.wait_for_other_owner(old, SOON);
    check(&cluster, "after a move");

    for (fault, is_kill) in [("a stop", false), ("kill -9", true)] {
        observer.phase(fault);
        let old = cluster.wait_for_agreed_owner(SOON);
        match is_kill {
            true => _ = cluster.kill_process(old),
            false => cluster.stop_agent(old),
        }
        // The unit's `ExecStopPost`.
        let mut cleanup = cluster.agent_command(old, &agent_program());
        cleanup.args(["cleanup", "--for-restart"]);
        process::run(cleanup, b"", SOON).ok().unwrap();
        cluster.wait_for_other_owner(old, SOON);
        check(&cluster, &format!("after {fault}"));
        cluster.restore(old);
        check(&cluster, &format!("after {fault} and a start"));
    }

    observer.phase("power loss");
    let dead = lose_the_owner(&mut cluster, &streams);
    new_clients_reach(&cluster, &all_but(dead));
    streams.settle(SOON).assert_intact("at the end");

    drop(asking);
    let report = observer.finish();
    report.assert_changes_of_hand(cluster.plan.vip(), 4);
}

fn servers_see_the_clients_address(cluster: &Cluster) {
    let any = cluster.plan.family.any();
    let mirror = |node| servers::sample(cluster.machine(node), "{client}", any, &[MIRROR]);
    let _mirrors = NODES.map(mirror);
    let own = |index| many::address_like(cluster.plan.vip(), index).to_string();
    let seen = banners(client(cluster), 0..30, cluster.address_on(MIRROR));
    assert_eq!(seen, Ok((0..30).map(own).collect()));
}

/// By direct TCP, through the proxy on the same VIP, and by direct UDP.
fn new_clients_reach(cluster: &Cluster, nodes: &[u8]) {
    for port in [PORT, PROXIED] {
        wait_for_servers(client(cluster), cluster.address_on(port), nodes);
    }
    let fragmented = "x".repeat(5000);
    let server_of = |index| {
        let from = many::address_like(cluster.plan.vip(), index);
        let client = UdpClient::open(client(cluster), Some(from), cluster.address_on(UDP));
        let server = client.insist("small", SOON);
        assert_eq!(client.insist(&fragmented, SOON), server);
        server
    };
    let wanted = nodes.iter().map(|node| format!("server-{node}"));
    assert_eq!(
        BTreeSet::from_iter((0..30).map(server_of)),
        BTreeSet::from_iter(wanted)
    );
}
