//! The VIP owner's first choice: access lists, pins, sticky sessions, records and buckets.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Instant;

use ha_core::base::network::mask;
use ha_core::routing::direct::{BackendPlan, SeenClient, StickyChange, bucket_of};
use ha_core::state::direct::Destination;

use super::lab::{A, B, D, Lab, NODES, Node, VIPS, assert_alive, id};
use crate::net::{V4, V6, ip};
use crate::tools::runs;

const CLIENTS: [&str; 2] = ["10.77.0.3", "fd77::3"];

fn stick(client: IpAddr, server: Option<Node>) -> StickyChange {
    StickyChange {
        backend: "spool".into(),
        client,
        server: server.map(id),
    }
}

fn with_persistence(backend: &mut BackendPlan) {
    let itself = |node| (id(node), Destination::Server(id(node)));
    backend.sticky = Some(NODES.map(itself).into());
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_kernel_computes_the_same_bucket_as_the_core() {
    let Some(lab) = Lab::new() else { return };
    let hosts = (10..90).step_by(4);
    let clients = hosts.flat_map(|n| [(V4, format!("10.77.0.{n}")), (V6, format!("fd77::{n}"))]);
    let clients: Vec<_> = clients.collect();
    let add = |(vip, client): &(&str, String)| match *vip {
        V4 => format!("ip addr add {client} dev eth0"),
        _ => format!("ip addr add {client} dev eth0 nodad"),
    };
    lab.net.sh(
        "c",
        &clients.iter().map(add).collect::<Vec<_>>().join(" && "),
    );
    for (v4, v6) in [(32, 128), (29, 124), (0, 0)] {
        lab.install_with(&NODES, &NODES, |b| (b.mask_v4, b.mask_v6) = (v4, v6));
        for (vip, client) in &clients {
            let expected = NODES[bucket_of(mask(ip(client), v4, v6)) % NODES.len()];
            let connected = lab.connect_from("c", Some(ip(client)), vip).unwrap();
            assert_eq!(connected.server, expected, "{client} with /{v4} and /{v6}");
        }
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_longest_pin_wins_and_access_lists_refuse_only_new_connections() {
    let Some(lab) = Lab::new() else { return };
    let pin = |wide, narrow| {
        lab.install_with(&NODES, &[A], |backend| {
            let networks = ["10.0.0.0/8", "fd00::/8", "10.77.0.3", "fd77::3"];
            let networks = networks.map(|network| network.parse().unwrap());
            backend.pins = networks
                .into_iter()
                .zip([wide, wide, narrow, narrow])
                .collect();
        });
    };
    let assert_refused = |why| {
        for vip in VIPS {
            let error = lab.connect_from("c", None, vip).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::ConnectionRefused, "{why}: {vip}");
        }
    };
    pin(Destination::Server(id(B)), Destination::Server(id(D)));
    let clients = lab.connect("c", D);
    lab.connect("d", B);
    pin(Destination::Server(id(B)), Destination::Divert);
    lab.connect("c", A);
    pin(Destination::Server(id(B)), Destination::Nowhere);
    assert_refused("pinned to an unusable server");
    assert_alive(&clients, "pinned to an unusable server");

    let restrict = |allow: &[&str], deny: &[&str]| {
        lab.install_with(&NODES, &[B], |backend| {
            for listener in &mut backend.listeners {
                listener.allow = allow.iter().map(|n| n.parse().unwrap()).collect();
                listener.deny = deny.iter().map(|n| n.parse().unwrap()).collect();
            }
        });
    };
    restrict(&["10.77.0.0/24", "::/0"], &[]);
    lab.connect("c", B);
    restrict(&["10.77.0.0/24", "::/0"], &CLIENTS);
    assert_refused("denied");
    assert_alive(&clients, "denied");
    restrict(&["10.99.0.0/16"], &[]);
    assert_refused("not allowed");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn records_and_sticky_sessions_override_the_bucket() {
    let Some(lab) = Lab::new() else { return };
    let assert_seen = |server| {
        let seen = CLIENTS.map(|client| SeenClient {
            backend: "spool".into(),
            client: ip(client),
            server: id(server),
        });
        assert_eq!(lab.direct(A, |direct| direct.seen_clients()).unwrap(), seen);
    };
    let change = |server, of_d| {
        let mut plan = lab.plan(A, &NODES, &[A]);
        with_persistence(&mut plan.backends[0]);
        plan.backends[0]
            .sticky
            .as_mut()
            .unwrap()
            .insert(id(D), of_d);
        lab.install_on(A, plan, CLIENTS.map(|c| stick(ip(c), server)).to_vec());
    };
    lab.install_with(&NODES, &[B], with_persistence);
    lab.connect("c", B);
    assert_seen(B);
    lab.install_with(&NODES, &[A], with_persistence);
    lab.connect("c", B);
    change(Some(D), Destination::Server(id(D)));
    lab.connect("c", D);
    assert_seen(D);
    change(Some(D), Destination::Nowhere);
    lab.connect("c", A);
    assert_seen(A);
    change(Some(B), Destination::Nowhere);
    lab.connect("c", B);
    change(None, Destination::Nowhere);
    lab.connect("c", A);

    change(Some(D), Destination::Wait);
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| lab.connect_from("c", None, V4));
        crate::tools::sleep(200);
        assert!(!waiting.is_finished(), "the client waits");
        change(Some(D), Destination::Server(id(D)));
        assert_eq!(waiting.join().unwrap().unwrap().server, D);
    });
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn many_sticky_sessions_are_loaded_and_restored() {
    let Some(lab) = Lab::new() else { return };
    lab.send_to(A);
    let count = runs(20_000, 200_000) as u32;
    let others = (0..count).map(|n| IpAddr::V4(Ipv4Addr::from(0x0a80_0000 + n)));
    let all = others.chain(CLIENTS.map(ip));
    let sessions: Vec<_> = all.map(|client| stick(client, Some(D))).collect();
    let plans = [A, B].map(|taking| {
        let mut plan = lab.plan(A, &NODES, &[taking]);
        with_persistence(&mut plan.backends[0]);
        Arc::new(plan)
    });
    lab.direct(A, move |direct| {
        let [first, second] = plans;
        for (what, plan, sticky) in [
            ("new chains", first.clone(), Vec::new()),
            ("sticky sessions", first, sessions),
            ("all buckets", second, Vec::new()),
        ] {
            let start = Instant::now();
            direct.install(plan, sticky).unwrap();
            println!("{what}: {:?}", start.elapsed());
        }
    });
    lab.connect("c", D);
    // These steps run `nft`, which would time out if it read the sticky sessions.
    let mut plan = lab.plan(A, &NODES, &[A]);
    with_persistence(&mut plan.backends[0]);
    plan.backends[0].listeners[0].ports.pop();
    lab.install_on(A, plan, Vec::new());
    lab.net.within("a", || {
        let settings = ha_vip_kernel::VipSettings::new(ip("10.77.0.1"));
        ha_vip_kernel::platform::preflight::direct::kernel(&settings, &[ip(V4)]).unwrap();
        ha_vip_kernel::platform::preflight::firewall_problems(&settings, &[], &[]).unwrap();
    });
    super::lifecycle::break_and_wait(&lab, A, "nft flush ruleset");
    lab.connect("c", D);
}
