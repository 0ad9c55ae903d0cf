//! The life cycle of a VIP: acquire, repair, hand over and clean up.

use ha_vip_kernel::platform::{boot_now, cleanup};
use ha_vip_kernel::{FenceMode, VipEvent, VipSettings};

use crate::net::{Net, V4, V6, ip};
use crate::probes::{Ask, Prober, ping_both};
use crate::tools::{LEASE, Owner, Vipd, millis, ms, sleep, summary, tcp_intercept, wait_for};

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_claimed_address_answers_and_a_released_one_does_not() {
    let Some(net) = Net::new() else { return };
    let owner = Owner::start(&net, "a", FenceMode::Auto, LEASE);
    owner.configure(&[V4, V6], vec![]);
    let probes = [
        Prober::start(&net, "c", Ask::Arp, V4),
        Prober::start(&net, "b", Ask::Icmp, V6),
    ];
    let (mut claim4, mut claim6, mut released) = (vec![], vec![], vec![]);
    for _ in 0..10 {
        sleep(20);
        assert!(probes.iter().all(|p| p.is_silent_for(ms(10))));
        let start = boot_now();
        owner.kernel.hold(start + LEASE);
        owner.renew(true);
        wait_for("an answer", ms(1000), || probes[0].last() > start);
        claim4.push(millis(start, probes[0].last()));
        wait_for("an answer", ms(3000), || probes[1].last() > start);
        claim6.push(millis(start, probes[1].last()));
        released.push(owner.release().as_secs_f64() * 1000.0);
        let end = boot_now();
        sleep(30);
        assert!(
            probes.iter().all(|p| p.last() < end + ms(1)),
            "silent after release"
        );
        assert!(!net.has_address("a", V4) && !net.has_address("a", V6));
    }
    println!(
        "claim to first ARP answer (asked every 2 ms): {}",
        summary(&claim4)
    );
    println!(
        "claim to first ICMPv6 answer (after failed resolution): {}",
        summary(&claim6)
    );
    println!("release to done: {}", summary(&released));
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn clients_reach_the_new_owner_after_a_handover() {
    let Some(net) = Net::new() else { return };
    let a = Owner::start(&net, "a", FenceMode::Auto, LEASE);
    let b = Owner::start(&net, "b", FenceMode::Auto, LEASE);
    a.configure(&[V4, V6], vec![]);
    b.configure(&[V4, V6], vec![]);
    a.renew(true);
    let probes = ping_both(&net);
    let mut gaps = [vec![], vec![]];
    for turn in 0..10 {
        let (from, to) = if turn % 2 == 0 { (&a, &b) } else { (&b, &a) };
        from.release();
        let start = boot_now();
        to.kernel.hold(start + LEASE);
        to.renew(true);
        for (probe, list) in probes.iter().zip(&mut gaps) {
            wait_for("the new owner", ms(2000), || probe.last() > start);
            list.push(millis(start, probe.last()));
        }
    }
    println!(
        "handed over, claim to first ICMP answer: v4 {}",
        summary(&gaps[0])
    );
    println!(
        "handed over, claim to first ICMP answer: v6 {}",
        summary(&gaps[1])
    );
    ha_test_support::assert_timing!(
        Latency,
        gaps.iter().flatten().all(|g| *g < 100.0),
        "announced, so neighbours know at once"
    );
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn deleted_addresses_and_tables_are_restored_within_a_second() {
    let Some(net) = Net::new() else { return };
    let mut owner = Owner::start(&net, "a", FenceMode::Auto, LEASE);
    owner.configure(&[V4, V6], vec![]);
    owner.renew(true);
    let probes = ping_both(&net);
    owner.take_events();
    let mut restore_times = vec![];
    for _ in 0..5 {
        net.sh(
            "a",
            &format!("ip addr del {V4}/32 dev eth0; ip addr del {V6}/128 dev eth0"),
        );
        let start = boot_now();
        for probe in &probes {
            wait_for("restored", ms(1000), || probe.last() > start);
        }
        restore_times.push(millis(start, boot_now()));
        sleep(100);
    }
    println!(
        "deleted by hand, answers again after: {}",
        summary(&restore_times)
    );
    let events = owner.take_events();
    assert!(
        events
            .iter()
            .any(|e| matches!(e, VipEvent::AddressGone { .. })),
        "{events:?}"
    );
    assert!(
        events
            .iter()
            .any(|e| matches!(e, VipEvent::Restored { .. })),
        "{events:?}"
    );

    sleep(300);
    probes.iter().for_each(Prober::forget_gap);
    let whole = rules(&net);
    for what in [
        "flush ruleset",
        "flush chain inet ha_fence output",
        "delete table netdev ha_fence",
    ] {
        net.sh("a", &format!("nft {what}"));
        let took = wait_for("tables are back", ms(2000), || rules(&net) == whole);
        println!("nft {what}: tables are back after {took:?}");
        sleep(100);
    }
    for (table, set, element) in [
        ("netdev ha_fence", "vip4", V4),
        ("inet ha_fence", "vip6", V6),
    ] {
        net.sh("a", &format!("nft flush set {table} {set}"));
        let took = wait_for("the element is back", ms(2000), || {
            net.sh("a", &format!("nft list set {table} {set}"))
                .contains(element)
        });
        println!("nft flush set {table} {set}: {element} is back after {took:?}");
    }
    for probe in &probes {
        println!(
            "longest gap {:?}, {} probes lost",
            probe.longest_gap(),
            probe.lost()
        );
        ha_test_support::assert_timing!(Latency, probe.longest_gap() < ms(60));
    }
    // When the link goes down, the kernel deletes IPv6 addresses and does not restore them.
    net.sh("a", "ip link set eth0 down");
    wait_for("carrier is lost", ms(1000), || {
        !owner.kernel.carrier() && owner.kernel.is_unplugged()
    });
    net.sh("a", "ip link set eth0 up");
    let start = boot_now();
    for probe in &probes {
        wait_for("answers after link up", ms(4000), || probe.last() > start);
    }
    println!(
        "link up, answers again after {:.1} ms",
        millis(start, boot_now())
    );
    assert!(owner.kernel.carrier() && !owner.kernel.is_unplugged());
    let events = owner.take_events();
    assert!(
        events.contains(&VipEvent::Carrier {
            interface: "eth0".into(),
            up: true
        }),
        "{events:?}"
    );
}

fn rules(net: &Net) -> String {
    // Omit the elements, whose remaining timeouts differ, and the generated set numbers.
    let listed = net.sh("a", "nft -s list ruleset");
    let mut lines: Vec<&str> = listed.lines().filter(|l| !l.contains("expires")).collect();
    lines.retain(|l| !l.contains("elements =") && !l.trim().starts_with("fd77"));
    // Each renewal replaces this rule.
    lines.retain(|l| !l.contains("end of the lease"));
    lines.sort_unstable();
    lines.join("\n")
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn leftovers_are_removed_at_start_and_by_cleanup() {
    let Some(net) = Net::new() else { return };
    for by_cleanup in [true, false] {
        let mut vipd = Vipd::start(&net, "a", "nftables", 240, &[V4, V6]);
        wait_for("held", ms(1000), || net.has_address("a", V6));
        vipd.signal(libc::SIGKILL);
        // The process keeps its lock until the kernel has closed its other sockets.
        vipd.child.wait().expect("killed");
        assert!(net.has_address("a", V4) && net.has_address("a", V6), "left");
        assert!(net.sh("a", "nft list ruleset").contains("ha_fence"), "left");
        let settings = VipSettings::new(ip("10.77.0.1"));
        if by_cleanup {
            let removed = net
                .within("a", move || cleanup(&settings, &[]))
                .expect("clean");
            assert_eq!(removed.len(), 2);
            assert!(!net.sh("a", "nft list ruleset").contains("ha_fence"));
        } else {
            let owner = Owner::start(&net, "a", FenceMode::Auto, LEASE);
            assert!(!net.has_address("a", V4) && !net.has_address("a", V6));
            let start = boot_now();
            drop(owner);
            wait_for("gone", ms(1000), || {
                !net.sh("a", "nft list ruleset").contains("ha_fence")
            });
            println!("shutdown took {:?}", boot_now() - start);
        }
        assert!(!net.has_address("a", V4) && !net.has_address("a", V6));
        assert!(
            net.has_address("a", "10.77.0.1"),
            "unmanaged addresses stay"
        );
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn conflicts_are_detected_before_and_after_acquiring() {
    let Some(net) = Net::new() else { return };
    let mut owner = Owner::start(&net, "a", FenceMode::Auto, LEASE);
    owner.configure(&[V4, V6], vec![]);
    for address in [V4, V6] {
        let start = boot_now();
        let kernel = owner.kernel.clone();
        let found = net.within("a", move || kernel.probe_duplicate(ip(address), ms(200)));
        assert_eq!(found.expect("asked"), None);
        println!("{address}: nobody, after {:?}", boot_now() - start);
    }
    net.sh(
        "b",
        &format!("ip addr add {V4}/24 dev eth0; ip addr add {V6}/64 dev eth0 nodad"),
    );
    let mac = net.mac("b");
    for address in [V4, V6] {
        let start = boot_now();
        let kernel = owner.kernel.clone();
        let found = net.within("a", move || kernel.probe_duplicate(ip(address), ms(200)));
        let found = found.expect("asked").expect("found");
        println!("{address}: conflict found after {:?}", boot_now() - start);
        let found: Vec<String> = found.iter().map(|b| format!("{b:02x}")).collect();
        assert_eq!(found.join(":"), mac);
    }
    owner.renew(true);
    wait_for("held", ms(1000), || net.has_address("a", V4));
    owner.take_events();
    net.sh(
        "b",
        &format!("arping -c 1 -U -I eth0 -S {V4} {V4} || arping -c 1 -U -I eth0 {V4}"),
    );
    let mut seen = vec![];
    wait_for("the conflict", ms(1000), || {
        seen.extend(owner.take_events());
        seen.iter()
            .any(|e| matches!(e, VipEvent::AddressConflict { address, .. } if *address == ip(V4)))
    });
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_thousand_configurations_leave_no_gap() {
    let Some(net) = Net::new() else { return };
    let mut owner = Owner::start(&net, "a", FenceMode::Auto, LEASE);
    let other = "10.77.0.101";
    let intercept = |ports: Vec<_>| tcp_intercept(V4, &ports);
    owner.configure(&[V4, V6], vec![intercept(vec![5022..=5022])]);
    let listener = net.within("a", || crate::tools::transparent_listener(true, 15000));
    owner.renew(true);
    let probes = [
        Prober::start(&net, "b", Ask::Icmp, V4),
        Prober::start(&net, "c", Ask::Icmp, V6),
    ];
    probes.iter().for_each(|p| _ = p.wait_answer());
    let stream = net.within("c", || {
        std::net::TcpStream::connect((V4, 5022)).expect("connected")
    });
    let (mut server, _) = listener.accept().expect("accepted");
    let echo = std::thread::spawn(move || {
        let mut copy = server.try_clone().expect("clone");
        std::io::copy(&mut server, &mut copy)
    });
    let running = std::thread::spawn(move || ping_pong(stream));
    sleep(100);
    probes.iter().for_each(Prober::forget_gap);
    let start = boot_now();
    let mut took = vec![];
    // Run at least 1000 rounds, and long enough for 1000 round trips on the connection.
    for round in 0..10_000_u16 {
        let before = boot_now();
        if round >= 1000 && before - start > ms(2000) {
            break;
        }
        let vips: &[&str] = if round % 3 == 0 {
            &[V4, V6, other]
        } else {
            &[V4, V6]
        };
        // Every fourth leaves out the connection's own port.
        let first = if round % 4 == 3 {
            6000..=6000
        } else {
            5022..=5022
        };
        owner.configure(
            vips,
            vec![intercept(vec![first, 7000 + round..=8000 + round])],
        );
        took.push(millis(before, boot_now()));
    }
    let spent = boot_now() - start;
    println!(
        "{} configurations in {spent:?}: {}",
        took.len(),
        summary(&took)
    );
    for probe in &probes {
        println!(
            "longest gap {:?}, {} probes lost",
            probe.longest_gap(),
            probe.lost()
        );
        ha_test_support::assert_timing!(Stability, probe.lost() == 0);
    }
    owner.release();
    let (rounds, slowest) = running.join().expect("ping pong");
    println!("connection: {rounds} round trips, slowest {slowest:.1} ms");
    ha_test_support::assert_timing!(Latency, rounds > 1000 && slowest < 100.0);
    let events = owner.take_events();
    assert!(
        !events.iter().any(|e| matches!(e, VipEvent::Failed { .. })),
        "{events:?}"
    );
    drop(echo);
}

/// Makes round trips until one takes 500 ms. Returns their number and the slowest in ms.
fn ping_pong(mut stream: std::net::TcpStream) -> (u64, f64) {
    use std::io::{Read as _, Write as _};
    stream.set_read_timeout(Some(ms(500))).expect("timeout");
    let (mut rounds, mut slowest) = (0, 0.0_f64);
    loop {
        let before = boot_now();
        let mut byte = [7];
        if stream.write_all(&byte).is_err() || stream.read_exact(&mut byte).is_err() {
            return (rounds, slowest);
        }
        slowest = slowest.max(millis(before, boot_now()));
        rounds += 1;
        sleep(1);
    }
}
