//! Virtual IPs in a subnet in which the node has no address of its own.

use ha_vip_kernel::platform::preflight;
use ha_vip_kernel::{FenceMode, Vip, VipEvent, VipSettings};

use crate::net::{Net, V4, V6, ip};
use crate::service::{intercepts, start_echo, wait_served};
use crate::tools::{LONG_LEASE, Owner, ms, vip, wait_for};

const OTHER: [&str; 2] = ["10.78.0.100", "fd78::100"];

fn configure(owner: &Owner, addresses: [&str; 2]) {
    let vips = addresses
        .into_iter()
        .zip([24, 64])
        .map(|(address, prefix)| Vip {
            prefix: Some(prefix),
            ..vip(address)
        });
    owner
        .kernel
        .configure(vips.collect(), intercepts(&addresses))
        .expect("configured");
}

/// The numbers of the agent's routing tables begin with 121.
fn policy_routing(net: &Net) -> String {
    net.sh("a", "ip rule; ip -6 rule; ip route show table all | sed -n /table.121/p; ip -6 route show table all | sed -n /table.121/p")
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn clients_in_the_subnet_of_the_virtual_ip_are_served() {
    let Some(net) = Net::parallel() else { return };
    net.sh(
        "c",
        "ip addr flush dev eth0 scope global && ip addr add 10.78.0.3/24 dev eth0 && \
         ip addr add fd78::3/64 dev eth0 nodad",
    );
    net.sh(
        "a",
        "sysctl -qw net.ipv4.conf.all.rp_filter=1 net.ipv4.conf.eth0.rp_filter=1",
    );
    start_echo(&net, "a");
    let owner = Owner::start(&net, "a", FenceMode::Auto, LONG_LEASE);
    configure(&owner, OTHER);
    owner.renew(true);
    for change in [
        "true",
        // The kernel deletes the routes of an interface that goes down.
        "ip link set eth0 down && ip link set eth0 up",
        "ip rule del from 10.78.0.100 && ip -6 rule del from fd78::100",
        // Node b does not forward, so replies must not take the default route.
        "ip route add default via 10.77.0.2 && ip route add default via fd77::2",
    ] {
        net.sh("a", change);
        OTHER
            .iter()
            .for_each(|address| wait_served(&net, "c", address));
    }
    // The node's own traffic, such as health checks, keeps its route and its source address.
    let route = net.sh("a", "ip route get 10.78.0.3");
    assert!(
        route.contains("via 10.77.0.2 dev eth0 src 10.77.0.1"),
        "{route}"
    );
    let route = net.sh("a", "ip route get fd78::3");
    assert!(
        route.contains("via fd77::2") && route.contains("src fd77::1"),
        "{route}"
    );
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn return_routes_exist_only_while_they_are_needed() {
    let Some(net) = Net::parallel() else { return };
    let before = policy_routing(&net);
    let owner = Owner::start(&net, "a", FenceMode::Auto, LONG_LEASE);
    configure(&owner, OTHER);
    assert_ne!(policy_routing(&net), before);
    configure(&owner, [V4, V6]);
    assert_eq!(policy_routing(&net), before);
    configure(&owner, OTHER);
    drop(owner);
    wait_for("removed at shutdown", ms(5000), || {
        policy_routing(&net) == before
    });
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_routed_virtual_ip_has_no_announcements_and_no_conflicts() {
    const STALE: &str = "02:00:00:00:00:99";
    let Some(net) = Net::parallel() else { return };
    let mut owner = Owner::start(&net, "a", FenceMode::Auto, LONG_LEASE);
    let vips = [V4, V6].map(|address| Vip {
        is_routed: true,
        ..vip(address)
    });
    owner
        .kernel
        .configure(vips.to_vec(), vec![])
        .expect("configured");
    // Node b answers as a cloud's network does.
    net.sh(
        "b",
        &format!("ip addr add {V4}/24 dev eth0; ip addr add {V6}/64 dev eth0 nodad"),
    );
    let kernel = owner.kernel.clone();
    net.within("a", move || {
        let settings = VipSettings::new(ip("10.77.0.1"));
        assert_eq!(
            preflight::remote_conflicts(&settings, &vips, ms(200)).unwrap(),
            []
        );
        assert_eq!(kernel.probe_duplicate(ip(V4), ms(200)).unwrap(), None);
    });
    for address in [V4, V6] {
        net.sh(
            "c",
            &format!("ip neigh replace {address} dev eth0 lladdr {STALE} nud stale"),
        );
    }
    let stale_entries = || net.sh("c", "ip neigh").matches(STALE).count();
    owner.renew(true);
    wait_for("the address", ms(5000), || net.has_address("a", V6));
    std::thread::sleep(ms(200));
    assert_eq!(stale_entries(), 2);
    // The ARP request for this ping has the VIP as its sender.
    net.sh("b", &format!("ping -c 1 -W 0.2 -I {V4} 10.77.0.99 || true"));
    let events = owner.take_events();
    let is_arp = |e: &VipEvent| {
        matches!(
            e,
            VipEvent::Announced { .. } | VipEvent::AddressConflict { .. }
        )
    };
    assert!(!events.iter().any(is_arp), "{events:?}");
    owner.configure(&[V4, V6], vec![]);
    wait_for("the announcements", ms(5000), || stale_entries() == 0);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_owned_ipv6_vip_loses_noprefixroute_while_it_is_routed() {
    let Some(net) = Net::parallel() else { return };
    let owner = Owner::start(&net, "a", FenceMode::Nftables, LONG_LEASE);
    for is_routed in [false, true, false] {
        let vips = vec![Vip {
            is_routed,
            ..vip(V6)
        }];
        owner.kernel.configure(vips, vec![]).expect("configured");
        owner.renew(true);
        wait_for("the address's flags", ms(5000), || {
            let shown = net.sh("a", &format!("ip -6 address show to {V6}"));
            shown.contains(V6) && shown.contains("noprefixroute") != is_routed
        });
    }
}
