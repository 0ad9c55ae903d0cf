//! No interface of a standby answers for the VIP, including interfaces that are added later.

use std::process::Command;

use ha_vip_kernel::{FenceMode, Vip};

use crate::bridge::move_to_bridge;
use crate::net::{Net, V4, V6};
use crate::probes::{Ask, Prober};
use crate::service::{intercepts, start_echo, wait_served};
use crate::tools::{LEASE, Owner, Vipd, ms, sleep, vip, wait_for};

/// Whether the neighbour table of `node` has a MAC address for `address`.
fn is_resolved(net: &Net, node: &str, address: &str) -> bool {
    net.sh(node, &format!("ip neigh show {address}"))
        .contains("lladdr")
}

/// Another interface of `node` on the same segment, up and without an address.
fn plug_in(net: &Net, node: &str, interface: &str) {
    let (switch, name) = (net.name("sw"), net.name(node));
    crate::net::sh(&format!(
        "ip -n {switch} link add name {node}-{interface} type veth peer name {interface} netns {name} && \
         ip -n {switch} link set {node}-{interface} master bridge0 up && \
         ip -n {name} link set {interface} up"
    ));
    net.sh(
        node,
        &format!("sysctl -qw net.ipv6.conf.{interface}.accept_dad=0"),
    );
}

fn start_probes(net: &Net) -> [Prober; 2] {
    // The ping from `c` also triggers a neighbour solicitation.
    [
        Prober::start(net, "b", Ask::Arp, V4),
        Prober::start(net, "c", Ask::Icmp, V6),
    ]
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_second_interface_on_the_same_segment_does_not_answer() {
    let Some(net) = Net::parallel() else { return };
    plug_in(&net, "a", "eth1");
    net.sh("a", "ip addr add 10.77.0.11/24 dev eth1");
    let owner = Owner::start(&net, "a", FenceMode::Auto, LEASE);
    owner.configure(&[V4, V6], vec![]);
    // Linux answers ARP on any interface, but neighbour discovery only on the address's own.
    net.sh(
        "a",
        &format!("ip addr add {V4}/32 dev eth0; ip addr add {V6}/64 dev eth1 nodad"),
    );
    let probes = start_probes(&net);
    sleep(600);
    assert!(probes[0].last().is_zero(), "ARP is answered");
    assert!(
        !is_resolved(&net, "c", V6),
        "a neighbour solicitation is answered"
    );
    // Confirm that an owner does answer these probes.
    owner.renew(true);
    probes[0].wait_answer();
    wait_for("resolved", ms(3000), || is_resolved(&net, "c", V6));
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_interface_that_appears_while_the_agent_is_stopped_does_not_answer() {
    let Some(net) = Net::parallel() else { return };
    let vipd = Vipd::start(&net, "a", "auto", 240, &[V4, V6]);
    let probes = start_probes(&net);
    probes.iter().for_each(|p| _ = p.wait_answer());
    vipd.signal(libc::SIGSTOP);
    wait_for("silence", ms(2000), || {
        probes.iter().all(|p| p.is_silent_for(ms(300)))
    });
    wait_for("the addresses expire", ms(3000), || {
        !net.has_address("a", V4) && !net.has_address("a", V6)
    });
    net.sh("c", "ip neigh flush dev eth0");
    net.sh("a", &format!("ip addr add {V4}/32 dev eth0"));
    let silent_since = probes[0].last();
    // Probes are sent every 2 ms, so they hit each new interface immediately.
    for interface in ["eth1", "eth2", "eth3"] {
        plug_in(&net, "a", interface);
        net.sh("a", &format!("ip addr add {V6}/64 dev {interface} nodad"));
        sleep(200);
        assert_eq!(probes[0].last(), silent_since, "ARP is answered");
        assert!(
            !is_resolved(&net, "c", V6),
            "a neighbour solicitation is answered on {interface}"
        );
        net.sh("a", &format!("ip addr del {V6}/64 dev {interface}"));
    }
}

/// A standby neither answers nor drops traffic that it only bridges.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_bridged_guest_of_a_standby_finds_the_owner() {
    let Some(net) = Net::parallel() else { return };
    let owner = Owner::start(&net, "a", FenceMode::Auto, LEASE);
    owner.configure(&[V4, V6], intercepts(&[V4, V6]));
    owner.renew(true);
    start_echo(&net, "a");
    start_echo(&net, "b");
    move_to_bridge(&net, "b", 2);
    let guest = net.name("guest");
    let _guest = Guest(guest.clone());
    let b = net.name("b");
    crate::net::sh(&format!(
        "ip netns add {guest} && \
         ip -n {b} link add name vnet0 type veth peer name eth0 netns {guest} && \
         ip -n {b} link set vnet0 master br0 up && ip -n {guest} link set eth0 up && \
         ip -n {guest} addr add 10.77.0.4/24 dev eth0 && ip -n {guest} addr add fd77::4/64 dev eth0 nodad"
    ));
    let standby = Owner::start_at(&net, "b", "10.77.0.2", FenceMode::Auto, LEASE);
    standby.configure(&[V4, V6], intercepts(&[V4, V6]));
    let ask = Prober::start(&net, "guest", Ask::Arp, V4);
    ask.wait_answer();
    for address in [V4, V6] {
        wait_served(&net, "guest", address);
    }
    // A bridge can carry the VIP like any other interface.
    owner.release();
    standby.renew(true);
    for address in [V4, V6] {
        wait_served(&net, "c", address);
        wait_served(&net, "guest", address);
    }
    assert!(net.sh("b", "ip addr show dev br0").contains(V4));
}

struct Guest(String);

impl Drop for Guest {
    fn drop(&mut self) {
        let _ = Command::new("ip").args(["netns", "del", &self.0]).status();
    }
}

#[test]
#[ignore = "needs a kernel with 802.1Q VLANs (CONFIG_VLAN_8021Q)"]
fn a_virtual_ip_works_on_a_vlan() {
    let create = "ip link add link eth0 name eth0.20 type vlan id 20";
    let client =
        format!("{create} && ip link set eth0.20 up && ip addr add 10.78.0.3/24 dev eth0.20");
    check_second_interface("eth0.20", create, &client);
}

#[test]
#[ignore = "needs a kernel with the bonding driver (CONFIG_BONDING)"]
fn a_virtual_ip_works_on_a_bond() {
    let create = "ip link add bond7 type bond mode active-backup && ip link set eth1 down && \
                  ip link set eth1 master bond7";
    check_second_interface("bond7", create, UNTAGGED_CLIENT);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_virtual_ip_works_on_a_bridge() {
    let create = "ip link add br7 type bridge && ip link set eth1 master br7";
    check_second_interface("br7", create, UNTAGGED_CLIENT);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_virtual_ip_works_on_a_macvlan() {
    let create = "ip link add mv7 link eth1 type macvlan mode bridge";
    check_second_interface("mv7", create, UNTAGGED_CLIENT);
}

const UNTAGGED_CLIENT: &str = "ip addr add 10.78.0.3/24 dev eth0";

/// Serves one virtual IP on `eth0` and another on `name`, which the command `create` adds.
fn check_second_interface(name: &str, create: &str, in_client: &str) {
    let Some(net) = Net::parallel() else { return };
    plug_in(&net, "a", "eth1");
    net.sh("a", create);
    start_echo(&net, "a");
    net.sh("a", &format!("ip link set {name} up"));
    net.sh("c", in_client);
    net.sh("a", "ip link set eth1 up");
    let owner = Owner::start(&net, "a", FenceMode::Auto, LEASE);
    let there = "10.78.0.100";
    let vips = vec![
        vip(V4),
        Vip {
            prefix: Some(24),
            interface: Some(name.to_owned()),
            ..vip(there)
        },
    ];
    owner
        .kernel
        .configure(vips, intercepts(&[V4, there]))
        .expect(name);
    owner.renew(true);
    for address in [V4, there] {
        wait_served(&net, "c", address);
    }
    assert!(net.has_address("a", V4), "{name}");
    let on = net.sh("a", &format!("ip addr show dev {name}"));
    assert!(on.contains(there), "{name}: {on}");
    // They move together, and without a lease both are silent.
    owner.renew(false);
    let probes = [V4, there].map(|a| Prober::start(&net, "c", Ask::Icmp, a));
    wait_for("silence", ms(3000), || {
        probes.iter().all(|p| p.is_silent_for(ms(300)))
    });
}
