//! Announcements correct wrong entries in neighbour caches.

use ha_vip_kernel::FenceMode;
use ha_vip_kernel::platform::boot_now;

use crate::net::{Net, V4, V6};
use crate::probes::{Ask, Prober, ping_both};
use crate::tools::{LEASE, Owner, millis, ms, sleep, summary, wait_for};

/// Installs a reachable neighbour entry with another node's MAC address.
fn poison_cache(net: &Net, address: &str) {
    let mac = net.mac("b");
    let command = format!("ip neigh replace {address} lladdr {mac} dev eth0 nud reachable");
    net.sh("c", &command);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_wrong_neighbour_entry_is_corrected_within_2_5_s() {
    let Some(net) = Net::parallel() else { return };
    // Keep the client from revalidating the entry by itself.
    for family in ["ipv4", "ipv6"] {
        net.sh(
            "c",
            &format!("sysctl -qw net.{family}.neigh.eth0.base_reachable_time_ms=600000"),
        );
    }
    let owner = Owner::start(&net, "a", FenceMode::Auto, LEASE);
    owner.configure(&[V4, V6], vec![]);
    owner.renew(true);
    let probes = ping_both(&net);
    let held_since = boot_now();
    let mut healed = [vec![], vec![]];
    for round in 0..8_u64 {
        // Run most rounds after the initial burst of announcements.
        if round == 2 {
            let until = held_since + ms(11_000);
            std::thread::sleep(until.saturating_sub(boot_now()));
        }
        sleep(37 * round);
        sleep(170 * (round % 4));
        for ((probe, address), list) in probes.iter().zip([V4, V6]).zip(&mut healed) {
            poison_cache(&net, address);
            let misled = boot_now();
            wait_for("silence", ms(500), || {
                probe.is_silent_for(ms(20)) || probe.last() > misled + ms(30)
            });
            wait_for("the owner again", ms(10_000), || {
                probe.last() > misled + ms(20)
            });
            list.push(millis(misled, boot_now()));
        }
    }
    for (address, list) in [V4, V6].iter().zip(&healed) {
        println!("{address}: found again after {}", summary(list));
    }
    assert!(healed.iter().flatten().all(|h| *h < 2500.0), "{healed:?}");
}

/// Each conflict follows an announcement, so the next scheduled one would be 1 to 2 s away.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_conflict_triggers_an_immediate_announcement() {
    let Some(net) = Net::new() else { return };
    let owner = Owner::start(&net, "a", FenceMode::Auto, LEASE);
    owner.configure(&[V4], vec![]);
    owner.renew(true);
    Prober::start(&net, "c", Ask::Icmp, V4).wait_answer();
    let ours = net.mac("a");
    let is_right = || net.sh("c", &format!("ip neigh show {V4}")).contains(&ours);
    net.sh(
        "b",
        &format!("ip addr add {V4}/32 dev eth0; sysctl -qw net.ipv4.conf.eth0.arp_notify=1"),
    );
    let mut took = [1, 2, 3].map(|last| {
        // Wait for two announcements, because a conflict is answered at most once a second.
        for _ in 0..2 {
            poison_cache(&net, V4);
            wait_for("an announcement", ms(5000), is_right);
        }
        poison_cache(&net, V4);
        net.sh(
            "b",
            &format!("ip link set eth0 address 02:00:00:00:77:b{last}"),
        );
        wait_for("the answer", ms(5000), is_right)
    });
    took.sort();
    ha_test_support::assert_timing!(Latency, took[1] < ms(500), "{took:?}");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_new_mac_address_is_announced_immediately() {
    let Some(net) = Net::parallel() else { return };
    let owner = Owner::start(&net, "a", FenceMode::Auto, LEASE);
    owner.configure(&[V4, V6], vec![]);
    owner.renew(true);
    let probes = ping_both(&net);
    // Wait out the initial burst of announcements.
    sleep(10_500);
    let mut took = vec![];
    for last in 1..=8_u64 {
        // Vary the offset from the periodic announcements.
        sleep(230 * last);
        net.sh(
            "a",
            &format!("ip link set eth0 address 02:00:00:00:77:0{last}"),
        );
        let changed = boot_now();
        for probe in &probes {
            wait_for("the new MAC address", ms(5000), || probe.last() > changed);
        }
        took.push(millis(changed, boot_now()));
    }
    println!("found at a new hardware address after {}", summary(&took));
    took.sort_by(f64::total_cmp);
    ha_test_support::assert_timing!(
        Latency,
        took[took.len() / 2] < 200.0 && took[took.len() - 1] < 1000.0,
        "{took:?}"
    );
}
