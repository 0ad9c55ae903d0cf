//! The kernel stops answering when the lease ends, without help from the agent.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream, UdpSocket};

use ha_vip_kernel::platform::{Kernel, boot_now};
use ha_vip_kernel::{ActiveFence, FenceMode, VipEvent, VipSettings};

use crate::net::{Net, V4, V6, ip};
use crate::probes::{Ask, Prober, ping_both, probe_all};
use crate::tools::{
    LEASE, Owner, Vipd, millis, ms, runs, sleep, summary, tcp_intercept, transparent_listener, vip,
    wait_for,
};

/// The end of the answers, in milliseconds after the renewal of a 240 ms lease.
const AT_THE_LATEST: f64 = 241.0;
const FAMILIES: [&str; 3] = ["arp", "inet", "netdev"];

/// Elements that are added by hand stand for elements that a lagging tick has not expired.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn elements_that_outlast_the_lease_do_not_open_the_fence() {
    let Some(net) = Net::new() else { return };
    let vipd = Vipd::start(&net, "a", "nftables", 240, &[V4, V6]);
    let probes = probe_all(&net);
    for probe in &probes {
        probe.wait_answer();
    }
    vipd.signal(libc::SIGSTOP);
    sleep(400);
    for family in FAMILIES {
        let add = format!("nft add element {family} ha_fence");
        net.sh("a", &format!("{add} lease4 {{ {V4} timeout 1m }}"));
        if family != "arp" {
            net.sh("a", &format!("{add} lease6 {{ {V6} timeout 1m }}"));
        }
    }
    sleep(200);
    for probe in &probes {
        let last = millis(vipd.renewed(), probe.last());
        assert!(last < AT_THE_LATEST, "answered after {last} ms");
    }
    let since = boot_now();
    replace_deadline(&net, "return");
    wait_for("answers without the deadline", ms(3000), || {
        probes[2].last() > since
    });
}

/// After a step of the wall clock, the rule drops every packet or none. All namespaces share that
/// clock, so the test replaces the rule instead, which also changes its handle.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_wrong_deadline_costs_one_renewal_and_extends_no_lease() {
    let Some(net) = Net::new() else { return };
    let mut owner = Owner::start(&net, "a", FenceMode::Nftables, LEASE);
    owner.configure(&[V4], vec![]);
    owner.kernel.hold(boot_now() + ms(30_000));
    let probe = Prober::start(&net, "c", Ask::Icmp, V4);
    probe.wait_answer();
    replace_deadline(&net, "drop");
    wait_for("silence", ms(3000), || probe.is_silent_for(ms(100)));
    let since = boot_now();
    owner.kernel.hold(since + ms(30_000));
    wait_for("answers", ms(3000), || probe.last() > since);
    // The tables are checked once a second.
    sleep(1200);
    let is_restored = |event: &VipEvent| matches!(event, VipEvent::Restored { .. });
    assert!(!owner.take_events().iter().any(is_restored));
    drop(owner);

    let vipd = Vipd::start(&net, "a", "nftables", 240, &[V4]);
    let since = boot_now();
    wait_for("answers", ms(3000), || probe.last() > since);
    vipd.signal(libc::SIGSTOP);
    replace_deadline(&net, "return");
    sleep(600);
    assert!(net.has_address("a", V4));
    // Only the tick ends this lease, and another node may own the VIP after 300 ms.
    assert!(millis(vipd.renewed(), probe.last()) < 300.0);
}

fn replace_deadline(net: &Net, verdict: &str) {
    let commands = FAMILIES.map(|family| {
        let chain = format!("{family} ha_fence deadline");
        format!("flush chain {chain}; add rule {chain} {verdict}")
    });
    net.sh("a", &format!("nft \"{}\"", commands.join("; ")));
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_stopped_or_killed_agent_answers_no_longer_than_its_lease() {
    let Some(net) = Net::new() else { return };
    let runs = runs(4, 10);
    for (signal, name) in [(libc::SIGSTOP, "SIGSTOP"), (libc::SIGKILL, "kill -9")] {
        let (mut icmp4, mut icmp6, mut arp4, mut gone4, mut gone6) =
            (vec![], vec![], vec![], vec![], vec![]);
        for run in 0..runs {
            let vipd = Vipd::start(&net, "a", "auto", 240, &[V4, V6]);
            let probes = probe_all(&net);
            for probe in &probes {
                probe.wait_answer();
            }
            // Not in step with the renewals.
            sleep(300 + 7 * run as u64);
            vipd.signal(signal);
            let stopped = boot_now();
            let until = stopped + ms(1500);
            while boot_now() < until && (gone4.len() <= run || gone6.len() <= run) {
                let now = boot_now();
                let out = net.sh("a", "ip addr show dev eth0");
                if gone4.len() <= run && !out.contains(V4) {
                    gone4.push(millis(vipd.renewed(), now));
                }
                if gone6.len() <= run && !out.contains(V6) {
                    gone6.push(millis(vipd.renewed(), now));
                }
            }
            let renewed = vipd.renewed();
            for (probe, list) in probes.iter().zip([&mut icmp4, &mut icmp6, &mut arp4]) {
                list.push(millis(renewed, probe.last()));
            }
        }
        for (probe, times) in [("ICMP v4", &icmp4), ("ICMP v6", &icmp6), ("ARP    ", &arp4)] {
            let times = summary(times);
            println!("{name}: last answer after the last renewal: {probe} {times}");
        }
        for (family, times) in [("v4", &gone4), ("v6", &gone6)] {
            let times = summary(times);
            println!("{name}: address gone after the last renewal: {family} {times}");
        }
        for last in [&icmp4, &icmp6, &arp4] {
            let is_fenced = last.iter().all(|ms| *ms < AT_THE_LATEST);
            assert!(is_fenced, "answered {last:?} ms after the last renewal");
        }
        assert_eq!(
            (gone4.len(), gone6.len()),
            (runs, runs),
            "the addresses expired"
        );
        ha_test_support::assert_timing!(
            Latency,
            gone4.iter().chain(&gone6).all(|t| *t < 1350.0),
            "1 s lifetime, timer slack and polling delay"
        );
    }
}

/// The watchdog must beat the address lifetime, whose timer can be a quarter of a second late.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_watchdog_removes_the_addresses_of_a_stopped_or_killed_agent() {
    let Some(net) = Net::new() else { return };
    let runs = runs(4, 10);
    for (signal, name, bound) in [
        (libc::SIGSTOP, "SIGSTOP", 1000.0),
        (libc::SIGKILL, "kill -9", 400.0),
    ] {
        let mut gone = vec![];
        for run in 0..runs {
            let vipd = Vipd::start(&net, "a", "warden", 240, &[V4, V6]);
            wait_for("both addresses", ms(2000), || {
                net.has_address("a", V4) && net.has_address("a", V6)
            });
            // Out of phase with the renewals, and long enough for the watchdog to learn both
            // addresses.
            sleep(500 + 23 * run as u64);
            vipd.signal(signal);
            let renewed = vipd.renewed();
            wait_for("the addresses are removed", ms(3000), || {
                !net.has_address("a", V4) && !net.has_address("a", V6)
            });
            gone.push(millis(renewed, boot_now()));
            vipd.signal(libc::SIGCONT);
        }
        println!(
            "{name}: addresses gone after the last renewal: {}",
            summary(&gone)
        );
        ha_test_support::assert_timing!(
            Latency,
            gone.iter().all(|t| *t < bound),
            "gone after {gone:?} ms, the bound is {bound}"
        );
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_agent_that_wakes_from_a_long_stop_does_not_answer() {
    let Some(net) = Net::new() else { return };
    // Stop the agent at many points of its 50 ms loop. A renewal in flight must have no effect.
    let (mut worst, runs) = (f64::MIN, runs(10, 30));
    for run in 0..runs as u64 {
        let vipd = Vipd::start(&net, "a", "auto", 240, &[V4]);
        let probe = Prober::start(&net, "c", Ask::Icmp, V4);
        probe.wait_answer();
        sleep(100 + run * 90 / runs as u64);
        vipd.signal(libc::SIGSTOP);
        let renewed = vipd.renewed();
        sleep(AT_THE_LATEST as u64 + 10);
        assert!(probe.is_silent_for(ms(5)), "silent while stopped");
        worst = worst.max(millis(renewed, probe.last()));
        // Resume the agent briefly and stop it again, usually before it can get a new lease.
        vipd.signal(libc::SIGCONT);
        let woke = boot_now();
        sleep(1);
        vipd.signal(libc::SIGSTOP);
        let renewed_again = vipd.renewed() > renewed;
        sleep(30);
        assert!(
            renewed_again || probe.last() < woke,
            "answered on an old lease"
        );
        vipd.signal(libc::SIGCONT);
    }
    println!("stopped: worst last answer {worst:.1} ms after the last renewal");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_open_connection_falls_silent_in_both_directions() {
    let Some(net) = Net::new() else { return };
    for (v4, address) in [(true, V4), (false, V6)] {
        let owner = Owner::start(&net, "a", FenceMode::Auto, LEASE);
        let intercept = tcp_intercept(address, &[5022..=5022]);
        let listener = net.within("a", move || transparent_listener(v4, 15000));
        owner.configure(&[address], vec![intercept]);
        owner.renew(true);
        Prober::start(&net, "c", Ask::Icmp, address).wait_answer();
        let mut client = net.within("c", move || {
            TcpStream::connect((address, 5022)).expect("connected")
        });
        let (mut server, _) = listener.accept().expect("accepted");
        let writing = std::thread::spawn(move || {
            while server.write_all(b"tick").is_ok() {
                sleep(2);
            }
        });
        let mut reader = client.try_clone().expect("clone");
        let reading =
            std::thread::spawn(move || while reader.read(&mut [0; 512]).is_ok_and(|n| n > 0) {});
        // Sees every frame from the virtual IP, whatever it is.
        let sniffer = Prober::start(&net, "c", Ask::Sniff, address);
        sleep(200);
        owner.renew(false);
        sleep(600);
        let (renewed, end) = (owner.renewed(), sniffer.last());
        println!(
            "{address}: last frame {:.1} ms after the last renewal",
            millis(renewed, end)
        );
        assert!(
            end > renewed && end < renewed + LEASE + ms(1),
            "silent after the lease"
        );
        owner.renew(true);
        let since = boot_now();
        wait_for("the connection lives on", ms(3000), || {
            sniffer.last() > since + ms(50)
        });
        client.write_all(b"x").expect("still connected");
        client.shutdown(Shutdown::Both).expect("shut");
        reading.join().expect("reader");
        drop(client);
        writing.join().expect("writer");
    }
}

/// A program that was paused just before a write or a close makes that call when it resumes.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn sockets_cannot_send_after_the_lifetime_fence_has_removed_their_address() {
    for (address, is_intercepted) in [(V4, true), (V6, true), (V6, false)] {
        let Some(net) = Net::parallel() else { return };
        let owner = Owner::start(&net, "a", FenceMode::Lifetime, ms(5000));
        let listener = net.within("a", move || match is_intercepted {
            true => transparent_listener(address == V4, 15000),
            false => std::net::TcpListener::bind(("::", 5022)).expect("bound"),
        });
        let intercept = is_intercepted.then(|| tcp_intercept(address, &[5022..=5022]));
        let configure = || owner.configure(&[address], Vec::from_iter(intercept.clone()));
        configure();
        // The filter must return after a firewall reload.
        net.sh("a", "nft flush ruleset");
        configure();
        owner.renew(true);
        Prober::start(&net, "c", Ask::Icmp, address).wait_answer();
        let _client = crate::service::connect(&net, "c", address, 5022).expect("connected");
        let (mut server, peer) = listener.accept().expect("accepted");
        let udp = net.within("a", move || UdpSocket::bind((address, 0)).expect("bound"));
        owner.renew(false);
        // A renewal may be under way.
        sleep(100);
        owner.release();
        assert!(!net.has_address("a", address));

        let sniffer = Prober::start(&net, "c", Ask::Sniff, address);
        sleep(100);
        let _ = (server.write(b"late"), udp.send_to(b"late", peer));
        drop(server);
        sleep(300);
        assert!(sniffer.last().is_zero(), "{address}, {is_intercepted}");
        owner.renew(true);
        sniffer.wait_answer();
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_expired_lease_is_not_sent() {
    let Some(net) = Net::new() else { return };
    let mut owner = Owner::start(&net, "a", FenceMode::Auto, LEASE);
    owner.configure(&[V4], vec![]);
    owner.kernel.hold(boot_now() - ms(3));
    sleep(50);
    let late = owner
        .take_events()
        .iter()
        .any(|e| matches!(e, VipEvent::FenceLate { by } if *by >= ms(3)));
    assert!(!net.has_address("a", V4));
    ha_test_support::assert_timing!(Stability, late, "no FenceLate event within 50 ms");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn each_fence_works_alone() {
    let Some(net) = Net::new() else { return };
    let runs = runs(4, 10);
    use ActiveFence::{Lifetime, Nftables};
    let rows = [
        (
            "nftables",
            FenceMode::Nftables,
            Nftables,
            240,
            AT_THE_LATEST,
            AT_THE_LATEST,
        ),
        // The kernel checks lifetimes up to a quarter of a second late, at most once a second, and
        // under a lock that all namespaces share (`check_lifetime` in net/ipv4/devinet.c). Most
        // addresses therefore expire within 1.25 s, and a missed one expires at the next check.
        (
            "lifetime",
            FenceMode::Lifetime,
            Lifetime,
            1100,
            1350.0,
            2350.0,
        ),
    ];
    for (name, mode, active, lease, most, bound) in rows {
        let owner = Owner::start(&net, "a", mode, ms(lease));
        assert_eq!(owner.kernel.fence(), active);
        drop(owner);
        let (mut last, mut stays) = (vec![], 0);
        for run in 0..runs {
            let vipd = Vipd::start(&net, "a", name, lease, &[V4, V6]);
            let probes = ping_both(&net);
            sleep(300 + 7 * run as u64);
            vipd.signal(libc::SIGKILL);
            // A stall of the machine looks like silence, so the silence must be a long one.
            wait_for("silence", ms(3900), || {
                probes.iter().all(|p| p.is_silent_for(ms(1000)))
            });
            last.extend(probes.iter().map(|p| millis(vipd.renewed(), p.last())));
            stays += u32::from(net.has_address("a", V4));
        }
        println!(
            "fence {name} alone: last answer {}; address stayed {stays} of {runs}",
            summary(&last)
        );
        assert!(last.iter().all(|l| *l < bound), "{name}: {last:?}");
        last.sort_by(f64::total_cmp);
        ha_test_support::assert_timing!(Latency, last[last.len() * 3 / 4] < most, "{name}");
        let expected = if active == Nftables { runs as u32 } else { 0 };
        assert_eq!(stays, expected);
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn without_nft_the_lifetime_fence_works_and_interception_fails() {
    let Some(net) = Net::new() else { return };
    for (fence, works) in [(FenceMode::Auto, true), (FenceMode::Nftables, false)] {
        let settings = VipSettings {
            fence,
            overrun: ms(240),
            nft: "/nowhere/nft".into(),
            ..VipSettings::new(ip("10.77.0.1"))
        };
        let (events, _news) = tokio::sync::mpsc::channel(8);
        let kernel = net.within("a", move || Kernel::start(settings, events));
        assert_eq!(kernel.is_ok(), works, "{fence:?}");
        let Ok(kernel) = kernel else { continue };
        assert_eq!(kernel.fence(), ActiveFence::Lifetime);
        let intercept = tcp_intercept(V4, &[5022..=5022]);
        assert!(
            kernel.configure(vec![vip(V4)], vec![intercept]).is_err(),
            "interception needs nft"
        );
        kernel.configure(vec![vip(V4)], vec![]).expect("plain");
        kernel.hold(boot_now() + ms(1100));
        wait_for("held", ms(500), || net.has_address("a", V4));
        kernel.shutdown();
        assert!(!net.has_address("a", V4));
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_busy_netfilter_never_extends_the_lease() {
    let Some(net) = Net::new() else { return };
    let vipd = Vipd::start(&net, "a", "auto", 240, &[V4]);
    let probe = Prober::start(&net, "c", Ask::Icmp, V4);
    probe.wait_answer();
    probe.forget_gap();
    // Large transactions of another program hold the lock that renewals need.
    let file = std::env::temp_dir().join(net.name("large"));
    let elements: Vec<String> = (0..40_000_u32)
        .map(|n| std::net::Ipv4Addr::from_bits(0x0a00_0000 + n * 7).to_string())
        .collect();
    let text = format!(
        "add table ip large\ndelete table ip large\ntable ip large {{\nset s {{\ntype ipv4_addr\nelements = {{ {} }}\n}}\n}}\n",
        elements.join(", ")
    );
    std::fs::write(&file, text).expect("written");
    let start = boot_now();
    let mut runs = 0;
    while boot_now() < start + ms(4000) {
        net.sh("a", &format!("nft -f {}", file.display()));
        runs += 1;
    }
    println!(
        "{runs} large transactions: longest gap {:?}, {} lost",
        probe.longest_gap(),
        probe.lost()
    );
    vipd.signal(libc::SIGSTOP);
    let renewed = vipd.renewed();
    net.sh("a", &format!("nft -f {}", file.display()));
    sleep(400);
    println!(
        "last answer {:.1} ms after the last renewal",
        millis(renewed, probe.last())
    );
    assert!(millis(renewed, probe.last()) < AT_THE_LATEST);
    std::fs::remove_file(file).expect("removed");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_standby_is_silent_even_with_a_manually_added_vip() {
    let Some(net) = Net::new() else { return };
    let owner = Owner::start(&net, "a", FenceMode::Auto, LEASE);
    owner.configure(&[V4, V6], vec![]);
    net.sh(
        "a",
        &format!("ip addr add {V4}/24 dev eth0; ip addr add {V6}/64 dev eth0 nodad"),
    );
    let probes = probe_all(&net);
    sleep(500);
    assert!(probes.iter().all(|p| p.last().is_zero()), "nothing answers");
    let neighbours = net.sh("c", "ip neigh show");
    assert!(
        !neighbours.contains("fd77::100 dev eth0 lladdr"),
        "no advertisement: {neighbours}"
    );
}

/// FRR 10 does not redistribute an address with `noprefixroute`.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_ipv4_vip_has_neither_a_prefix_route_nor_the_flag_against_one() {
    let Some(net) = Net::new() else { return };
    let _vipd = Vipd::start(&net, "a", "auto", 240, &[V4, V6]);
    for probe in &probe_all(&net) {
        probe.wait_answer();
    }
    let address = net.sh("a", &format!("ip addr show to {V4}"));
    assert!(
        address.contains(V4) && !address.contains("noprefixroute"),
        "{address}"
    );
    let routes = net.sh("a", "ip route");
    assert!(!routes.contains(V4), "{routes}");
}
