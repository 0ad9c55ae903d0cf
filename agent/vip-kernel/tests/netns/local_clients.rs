//! A program on the active node gets an error, and does not hang, when the virtual IP moves away.

use std::io::{ErrorKind, Read as _};
use std::net::{TcpListener, TcpStream};

use ha_core::routing::gate::PAUSE_MAX;
use ha_vip_kernel::platform::cleanup;
use ha_vip_kernel::{FenceMode, VipSettings};

use crate::net::{Net, V4, V6, ip};
use crate::probes::{Ask, Prober};
use crate::service::{PORT, connect, echo, intercepts, start_echo, wait_served};
use crate::tools::{LONG_LEASE, Owner, Vipd, sleep};

/// The last address is how an IPv6 socket connects to IPv4, as Java programs do.
const TARGETS: [&str; 3] = [V4, V6, "::ffff:10.77.0.100"];

fn connect_locally(net: &Net) -> [TcpStream; 3] {
    for address in [V4, V6] {
        Prober::start(net, "c", Ask::Icmp, address).wait_answer();
    }
    TARGETS.map(|address| connect(net, "a", address, PORT).expect(address))
}

fn assert_aborted(mut client: &TcpStream) {
    let read = client.read(&mut [0]).map_err(|e| e.kind());
    assert!(
        matches!(
            read,
            Err(ErrorKind::ConnectionAborted | ErrorKind::ConnectionReset)
        ),
        "{client:?}: {read:?}"
    );
}

fn start_node(net: &Net, node: &str) -> Owner {
    start_echo(net, node);
    let owner = Owner::start(net, node, FenceMode::Auto, LONG_LEASE);
    owner.configure(&[V4, V6], intercepts(&[V4, V6]));
    owner
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn local_clients_are_aborted_after_the_pause_or_at_a_release() {
    let Some(net) = Net::parallel() else { return };
    let owner = start_node(&net, "a");
    for release in [false, true] {
        owner.renew(true);
        let clients = connect_locally(&net);
        clients.iter().for_each(|c| echo(c).expect("echo"));
        owner.renew(false);
        if release {
            owner.release();
        } else {
            std::thread::sleep(PAUSE_MAX);
        }
        clients.iter().for_each(assert_aborted);
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn only_clients_of_the_removed_address_are_aborted() {
    let Some(net) = Net::parallel() else { return };
    let owner = start_node(&net, "a");
    owner.renew(true);
    let [v4, v6, _] = connect_locally(&net);
    owner.configure(&[V6], intercepts(&[V6]));
    assert_aborted(&v4);
    echo(&v6).expect("the other address still serves");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_starting_standby_keeps_connections_to_the_active_node() {
    let Some(net) = Net::parallel() else { return };
    let active = start_node(&net, "b");
    active.renew(true);
    wait_served(&net, "a", V4);
    let clients = connect_locally(&net);
    let standby = start_node(&net, "a");
    standby.release();
    sleep(200);
    clients.iter().for_each(|c| echo(c).expect("echo"));
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn local_clients_are_aborted_when_the_agent_is_frozen_or_killed() {
    for (fence, signal) in [
        ("warden", libc::SIGSTOP),
        ("warden", libc::SIGKILL),
        ("nftables", libc::SIGKILL),
    ] {
        let Some(net) = Net::parallel() else { return };
        let _server = net.within("a", || TcpListener::bind(("::", PORT)).unwrap());
        let mut agent = Vipd::start(&net, "a", fence, 1000, &[V4, V6]);
        let clients = connect_locally(&net);
        // The agent reports its addresses to the warden four times a second.
        sleep(500);
        agent.signal(signal);
        if fence != "warden" {
            // systemd kills the warden with the agent and then runs `ha-agent cleanup`.
            agent.child.wait().unwrap();
            let settings = VipSettings::new(ip("10.77.0.1"));
            net.within("a", move || cleanup(&settings, &[ip(V4), ip(V6)]))
                .expect("cleanup");
        }
        clients.iter().for_each(assert_aborted);
    }
}
