//! How IP address conflicts and unreachable gateways affect a node's eligibility.

use std::sync::Arc;

use ha_core::base::time::Instant;
use ha_vip_kernel::platform::{boot_now, start};
use ha_vip_kernel::{ConflictPolicy, ReleaseReason, VipEvent, VipSettings, VirtualIps, format_mac};
use tokio::sync::mpsc::Receiver;

use crate::net::{Net, V4, V6, ip};
use crate::nft::NoTraffic;
use crate::tools::{LEASE, ms, sleep, vip, wait_for};

fn started(net: &Net, settings: VipSettings) -> (Arc<dyn VirtualIps>, Receiver<VipEvent>) {
    let (sender, events) = tokio::sync::mpsc::channel(256);
    let (manager, _) = net
        .within("a", move || start(settings, Arc::new(NoTraffic), sender))
        .expect("started");
    manager.configure(vec![vip(V4), vip(V6)], vec![]);
    wait_for("ready", ms(3000), || manager.obstacle().is_none());
    (manager, events)
}

/// Renews the lease until the condition is true.
fn hold_until(
    manager: &Arc<dyn VirtualIps>,
    what: &str,
    at_most: u64,
    mut is: impl FnMut() -> bool,
) {
    wait_for(what, ms(at_most), || {
        manager.hold(Instant::ZERO + boot_now() + LEASE, false);
        sleep(40);
        is()
    });
}

/// Makes machine `b` announce both addresses while node `a` owns them.
fn claim(net: &Net, manager: &Arc<dyn VirtualIps>) {
    std::thread::scope(|scope| {
        let claiming = scope.spawn(|| {
            // The kernel announces each IPv6 address when the MAC address changes.
            net.sh(
                "b",
                &format!(
                    "sysctl -qw net.ipv6.conf.eth0.ndisc_notify=1; \
                     ip addr add {V4}/32 dev eth0; ip addr add {V6}/128 dev eth0 nodad; \
                     ip link set eth0 address {THEIRS}; \
                     arping -c 1 -U -I eth0 -S {V4} {V4} || arping -c 1 -U -I eth0 {V4}"
                ),
            )
        });
        hold_until(manager, "the conflicting announcements", 10_000, || {
            claiming.is_finished()
        });
        claiming.join().expect("claimed");
    });
}

const THEIRS: &str = "02:00:00:00:77:bb";

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_standby_with_a_static_vip_is_ineligible_and_names_the_remedy() {
    let Some(net) = Net::parallel() else { return };
    let (manager, _events) = started(&net, VipSettings::new(ip("10.77.0.1")));
    net.sh("a", &format!("ip addr add {V4}/24 dev eth0"));
    let remedy = format!("ip addr del {V4}/24 dev eth0");
    wait_for("the remedy", ms(5000), || {
        manager.obstacle().is_some_and(|why| why.contains(&remedy))
    });
    net.sh("a", &remedy);
    wait_for("eligibility", ms(5000), || manager.obstacle().is_none());
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn conflicts_are_reported_with_the_mac_and_defended_in_both_families() {
    let Some(net) = Net::parallel() else { return };
    let (manager, mut events) = started(&net, VipSettings::new(ip("10.77.0.1")));
    hold_until(&manager, "held", 2000, || net.has_address("a", V4));
    claim(&net, &manager);
    let mut seen = vec![];
    hold_until(&manager, "both conflicts", 5000, || {
        while let Ok(event) = events.try_recv() {
            if let VipEvent::AddressConflict { address, mac } = event {
                seen.push((address, format_mac(mac)));
            }
        }
        [V4, V6]
            .iter()
            .all(|a| seen.iter().any(|(s, _)| *s == ip(a)))
    });
    for address in [V4, V6] {
        assert!(seen.contains(&(ip(address), THEIRS.to_owned())), "{seen:?}");
    }
    assert_eq!(manager.obstacle(), None, "the node stays eligible");
    let ours = net.mac("a");
    let ping = format!("ping -c 1 -W 1 {V4} > /dev/null; ip neigh show {V4}");
    let has_learnt = || net.sh("c", &ping).contains(&ours);
    hold_until(&manager, "the owner's MAC in the cache", 5000, has_learnt);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_yielding_node_is_ineligible_until_the_conflict_ends() {
    let Some(net) = Net::parallel() else { return };
    let settings = VipSettings {
        on_conflict: ConflictPolicy::Yield,
        ..VipSettings::new(ip("10.77.0.1"))
    };
    let (manager, _events) = started(&net, settings);
    hold_until(&manager, "held", 2000, || net.has_address("a", V4));
    claim(&net, &manager);
    let words = "this node yields (`on_conflict` in agent.toml)";
    hold_until(&manager, "it to yield", 5000, || {
        manager.obstacle().is_some_and(|o| o.contains(words))
    });
    let (done, away) = std::sync::mpsc::channel();
    manager.release(
        ReleaseReason::Ended,
        Box::new(move || done.send(()).expect("heard")),
    );
    away.recv_timeout(ms(1000)).expect("released");
    // Longer than the node yields without probing again.
    sleep(14_000);
    assert!(
        manager.obstacle().is_some(),
        "the other machine is still there"
    );
    net.sh(
        "b",
        &format!("ip addr del {V4}/32 dev eth0; ip addr del {V6}/128 dev eth0"),
    );
    wait_for("eligibility", ms(20_000), || manager.obstacle().is_none());
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_node_that_reaches_no_gateway_is_ineligible() {
    for gateway in ["10.77.0.2", "fd77::2"] {
        let Some(net) = Net::parallel() else { return };
        let settings = VipSettings {
            // One of them is enough.
            gateways: vec![ip("10.77.0.250"), ip(gateway)],
            ..VipSettings::new(ip("10.77.0.1"))
        };
        let (manager, _events) = started(&net, settings);
        sleep(5000);
        assert_eq!(manager.lost_gateway(), None, "{gateway} answers");
        net.sh("b", "ip link set eth0 down");
        let lost = wait_for("the gateway to be reported down", ms(10_000), || {
            manager
                .lost_gateway()
                .is_some_and(|o| o.contains("no gateway answers"))
        });
        net.sh(
            "b",
            "ip link set eth0 up; ip addr replace fd77::2/64 dev eth0 nodad",
        );
        let back = wait_for("the gateway to be reported up", ms(10_000), || {
            manager.lost_gateway().is_none()
        });
        println!("{gateway}: down after {lost:?}, up after {back:?}");
        drop(manager);
    }
}
