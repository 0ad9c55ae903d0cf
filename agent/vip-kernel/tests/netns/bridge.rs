//! Virtual IPs on a Linux bridge whose traffic passes the IP firewall (`br_netfilter`).

use std::io::ErrorKind;
use std::net::{TcpListener, UdpSocket};

use ha_vip_kernel::FenceMode;

use crate::datagrams::transparent;
use crate::net::{Net, V4, V6, ip};
use crate::nft::{LimitedNft, start_with};
use crate::probes::{Ask, Prober};
use crate::service::{PORT, connect, echo, intercepts, start_echo, wait_served};
use crate::tools::{LONG_LEASE, Owner, ms, vip, wait_for};

/// Moves the addresses of host number `host` to a new bridge `br0` and turns filtering on.
pub fn move_to_bridge(net: &Net, node: &str, host: u8) {
    net.sh(
        node,
        &format!(
            "ip link add br0 type bridge mcast_snooping 0 && ip addr flush dev eth0 && \
             sysctl -qw net.ipv6.conf.br0.accept_dad=0 && \
             ip link set eth0 master br0 && ip link set br0 up && \
             ip addr add 10.77.0.{host}/24 dev br0 && ip addr add fd77::{host}/64 dev br0 nodad"
        ),
    );
    set_filtering(net, node, 1);
}

fn set_filtering(net: &Net, node: &str, value: u8) {
    net.sh(
        node,
        "test -d /proc/sys/net/bridge || modprobe br_netfilter",
    );
    for tables in ["iptables", "ip6tables", "arptables"] {
        net.sh(
            node,
            &format!("sysctl -qw net.bridge.bridge-nf-call-{tables}={value}"),
        );
    }
}

fn active_node_on_bridge(net: &Net) -> Owner {
    move_to_bridge(net, "a", 1);
    let owner = Owner::start_at(net, "a", "10.77.0.1", FenceMode::Auto, LONG_LEASE);
    owner.configure(&[V4, V6], intercepts(&[V4, V6]));
    owner.renew(true);
    for address in [V4, V6] {
        Prober::start(net, "c", Ask::Icmp, address).wait_answer();
    }
    owner
}

fn connect_error(net: &Net, address: &str, port: u16) -> Option<ErrorKind> {
    connect(net, "c", address, port).err().map(|e| e.kind())
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn tcp_is_served_while_bridge_filtering_is_turned_on_and_off() {
    let Some(net) = Net::parallel() else { return };
    let _owner = active_node_on_bridge(&net);
    // A local application listens on the same port and must never get the proxy's clients.
    let _application = net.within("a", || {
        [PORT, 22].map(|p| TcpListener::bind(("::", p)).unwrap())
    });
    let refused = Some(ErrorKind::ConnectionRefused);
    for address in [V4, V6] {
        assert!(connect(&net, "c", address, PORT).is_err(), "no proxy yet");
    }
    start_echo(&net, "a");
    let mut sessions = Vec::new();
    // With tcp_syncookies=2, the last ACK of every handshake must find the listener as well.
    for (filtering, cookies) in [(1, 1), (0, 1), (1, 2)] {
        set_filtering(&net, "a", filtering);
        net.sh(
            "a",
            &format!("sysctl -qw net.ipv4.tcp_syncookies={cookies}"),
        );
        for address in [V4, V6] {
            sessions.push(connect(&net, "c", address, PORT).expect(address));
            assert_eq!(connect_error(&net, address, 22), refused, "{address}");
        }
        sessions.iter().for_each(|s| echo(s).expect("echo"));
    }
    net.sh("a", "nft delete table ip ha_intercept");
    wait_served(&net, "c", V4);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn each_datagram_reaches_the_proxy_once() {
    let Some(net) = Net::parallel() else { return };
    let _owner = active_node_on_bridge(&net);
    for (address, source) in [(V4, "10.77.0.3"), (V6, "fd77::3")] {
        let proxy = net.within("a", move || transparent(address == V4));
        let client = net.within("c", move || UdpSocket::bind((source, 0)).unwrap());
        let mut buffer = [0; 2000];
        for length in [1, 1400] {
            client.send_to(&vec![7; length], (address, PORT)).unwrap();
            let (received, from) = proxy.recv_from(&mut buffer).expect(address);
            assert_eq!((received, from.ip()), (length, ip(source)));
        }
        assert!(proxy.recv(&mut buffer).is_err(), "a duplicate arrived");
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_host_firewall_still_applies_on_a_bridge() {
    let Some(net) = Net::parallel() else { return };
    let _owner = active_node_on_bridge(&net);
    start_echo(&net, "a");
    // Priority 10 is what firewalld uses.
    net.sh(
        "a",
        "nft \"add table inet host; add chain inet host input { type filter hook input priority 10; }; \
         add rule inet host input iif lo accept; add rule inet host input ip saddr 10.77.0.3 drop\"",
    );
    wait_served(&net, "b", V4);
    assert_eq!(connect_error(&net, V4, PORT), Some(ErrorKind::TimedOut));
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_node_that_cannot_serve_on_its_bridge_names_the_setting() {
    let Some(net) = Net::parallel() else { return };
    move_to_bridge(&net, "a", 1);
    set_filtering(&net, "a", 0);
    let nft = LimitedNft::rejecting(&net, " dup to ");
    let node = start_with(&net, nft.settings());
    node.configure(vec![vip(V4)], intercepts(&[V4]));
    let wait_eligible = || wait_for("eligible", ms(10_000), || node.obstacle().is_none());
    let wait_remedy = |remedy: &str| {
        wait_for(remedy, ms(10_000), || {
            node.obstacle().is_some_and(|o| o.contains(remedy))
        });
    };
    wait_eligible();
    set_filtering(&net, "a", 1);
    wait_remedy("sysctl -w net.bridge.bridge-nf-call-iptables=0");
    set_filtering(&net, "a", 0);
    wait_eligible();
    net.sh("a", "ip link set br0 type bridge nf_call_iptables 1");
    wait_remedy("ip link set br0 type bridge nf_call_iptables 0");
}
