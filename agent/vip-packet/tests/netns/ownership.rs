//! The lease, conflicts, probes and changes of the adapter.

use crate::lab::{Lab, VIP, echo_stream, ip, round_trip, vip, wait_for};
use ha_core::control::revert_guard::SegmentProbe;
use ha_core::routing::clientip::ClientIpConfig;
use ha_vip::{AddressInUse, ConflictPolicy, ReleaseReason, VipEvent, VirtualIps as _};
use std::io::{ErrorKind, Read as _, Write as _};
use std::time::Duration;

const LONG: Duration = Duration::from_secs(120);
const MAC_B: [u8; 6] = [2, 0, 0, 0, 0, 2];

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn nothing_is_sent_before_or_after_the_lease() {
    let Some(lab) = Lab::new() else { return };
    let mut a = lab.node("a", |_| {});
    assert!(!lab.is_answered());
    let lease = Duration::from_millis(1500);
    a.acquire(lease);
    let mut stream = lab.connect("c", VIP, 7).unwrap();
    round_trip(&stream);
    std::thread::sleep(lease);
    let sent = a.vips.counters().sent;
    stream.write_all(b"x").unwrap();
    a.vips.announce();
    assert!(!lab.is_answered());
    assert_eq!(
        (a.vips.counters().sent, a.vips.tcp_counters().connections),
        (sent, 1)
    );
    a.acquire(LONG);
    let mut echo = [0];
    stream.read_exact(&mut echo).unwrap();
    assert_eq!(&echo, b"x");
    assert!(lab.is_answered());
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_release_resets_connections_and_the_announcement_moves_clients() {
    let Some(lab) = Lab::new() else { return };
    let mut nodes = [lab.owner("a"), lab.node("b", |_| {})];
    for (why, mac) in [
        (ReleaseReason::Handover, ":02 "),
        (ReleaseReason::Ended, ":01 "),
    ] {
        let mut stream = lab.connect("c", VIP, 7).unwrap();
        round_trip(&stream);
        nodes[0].release(why);
        let sent = nodes[0].vips.counters().sent;
        let error = stream.read(&mut [0]).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionReset);
        // This request still goes to the old owner.
        lab.udp("c", 7).send(b"x").unwrap();
        nodes[1].acquire(LONG);
        wait_for("the ARP cache", || {
            lab.sh("c", &format!("ip neigh show {VIP}")).contains(mac)
        });
        assert_eq!(nodes[0].vips.counters().sent, sent);
        nodes.swap(0, 1);
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn probes_find_another_user_of_the_address_and_beacons_arrive() {
    let Some(lab) = Lab::new() else { return };
    let (mut a, mut b) = (lab.node("a", |_| {}), lab.node("b", |_| {}));
    let survey = || lab.within("a", || a.vips.probe_segment(&[ip("10.77.0.3")]));
    assert_eq!(survey(), SegmentProbe::Free);
    b.acquire(LONG);
    assert_eq!(survey(), SegmentProbe::Claimed);
    let mut answers = Vec::new();
    let watch = || {
        a.vips.watch_arp(ip(VIP), &mut |heard| {
            answers.extend(heard.iter().filter(|a| !a.is_announcement).map(|a| a.mac));
            answers.is_empty()
        })
    };
    lab.within("a", watch).unwrap();
    assert_eq!(answers[0], MAC_B);
    let wanted = ["10.77.0.1", "10.77.0.2", "10.77.0.9"].map(vip);
    let settings = ha_vip::VipSettings::new(ip("10.77.0.1"));
    let expected = [
        (wanted[0].address, AddressInUse::Own),
        (wanted[1].address, AddressInUse::Other { mac: MAC_B }),
    ];
    assert_eq!(lab.within("a", || a.vips.find_conflicts(&wanted)), expected);
    let facts = lab.within("a", || ha_vip_packet::preflight(&settings, &wanted));
    assert_eq!(facts.conflicts, expected);
    assert_eq!(
        (&*facts.adapters[0].name, facts.adapters[0].mtu),
        ("eth0", 1500)
    );

    a.hold(LONG, true);
    a.wait_for_obstacle(Some("is used by another machine (02:00:00:00:00:02)"));
    a.hold(LONG, true);
    b.vips.broadcast(b"hello");
    a.wait_for_event(|e| matches!(e, VipEvent::Beacon { payload, .. } if payload == b"hello"));
    assert_eq!(a.vips.counters().sent, 0);
    b.release(ReleaseReason::Ended);
    a.wait_for_obstacle(None);
    a.hold(LONG, true);
    wait_for("an answer", || lab.is_answered());
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_conflict_is_reported_and_resolved_by_the_policy() {
    let Some(lab) = Lab::new() else { return };
    let mut a = lab.owner("a");
    let mut b = lab.node("b", |settings| settings.on_conflict = ConflictPolicy::Yield);
    b.acquire(LONG);
    a.wait_for_event(|e| matches!(e, VipEvent::AddressConflict { mac, .. } if *mac == MAC_B));
    b.wait_for_obstacle(Some("another machine (02:00:00:00:00:01)"));
    assert_eq!(a.vips.obstacle(), None);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_port_that_does_not_forward_is_silent_and_loses_its_gateway() {
    let Some(lab) = Lab::new() else { return };
    let a = lab.node("a", |settings| settings.gateways = vec![ip("10.77.0.3")]);
    let b = lab.node("b", |settings| settings.gateways = vec![ip("10.77.0.3")]);
    lab.sh("switch", "ip link set to-a nomaster");
    let survey = lab.within("a", || a.vips.probe_segment(&[ip("10.77.0.3")]));
    assert_eq!(survey, SegmentProbe::Silent);
    wait_for("the lost gateway", || a.vips.lost_gateway().is_some());
    assert_eq!(b.vips.lost_gateway(), None);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn carrier_loss_a_new_mac_and_a_new_adapter_are_handled() {
    let Some(lab) = Lab::new() else { return };
    let mut a = lab.owner("a");
    let stream = lab.connect("c", VIP, 7).unwrap();
    for (state, is_up) in [("down", false), ("up", true)] {
        lab.sh("a", &format!("ip link set eth0 {state}"));
        a.wait_for_event(|e| matches!(e, VipEvent::Carrier { up, .. } if *up == is_up));
        a.wait_for_obstacle((!is_up).then_some("no carrier"));
    }
    round_trip(&stream);
    lab.sh("a", "ip link set eth0 address 02:00:00:00:00:09");
    round_trip(&stream);
    assert_eq!(a.vips.counters().reopened, 1);
    lab.sh("a", "ip link del eth0");
    a.wait_for_obstacle(Some("no interface"));
    lab.plug_in("a", 1);
    // The reset may arrive before the write.
    let written = (&stream).write_all(b"x");
    let error = written.and_then(|()| (&stream).read(&mut [0])).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    echo_stream(&lab.connect("c", VIP, 7).unwrap(), 1000);
}

struct Owner(std::process::Child);

impl Drop for Owner {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).ok();
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_suspended_owner_answers_nothing_and_later_ignores_what_was_queued() {
    const LEASE: Duration = Duration::from_millis(700);
    // The test runs itself a second time, as an owner that renews its lease whenever it can.
    if let Ok(name) = std::env::var("HA_PACKET_LAB") {
        let a = Lab::attach(name).node("a", |_| {});
        for _ in 0..30_000 {
            a.hold(LEASE, false);
            std::thread::sleep(Duration::from_millis(1));
        }
        return;
    }
    let Some(lab) = Lab::new() else { return };
    let mut again = std::process::Command::new(std::env::current_exe().unwrap());
    again
        .args(["--include-ignored", "a_suspended_owner"])
        .env("HA_PACKET_LAB", lab.id());
    let owner = Owner(again.stdout(std::process::Stdio::null()).spawn().unwrap());
    // SAFETY: the process is a child that has not been waited for.
    let signal = |number| assert_eq!(unsafe { libc::kill(owner.0.id() as i32, number) }, 0);
    wait_for("an answer", || lab.is_answered());
    let socket = lab.udp("c", 7);
    signal(libc::SIGSTOP);
    std::thread::sleep(LEASE);
    for _ in 0..2000 {
        socket.send(b"old").unwrap();
    }
    assert!(!lab.is_answered());
    signal(libc::SIGCONT);
    wait_for("an answer", || lab.is_answered());
    crate::lab::echo_datagram(&socket, 100);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_node_declines_what_it_cannot_serve() {
    let Some(lab) = Lab::new() else { return };
    let a = lab.node("a", |_| {});
    for (change, undo, obstacle) in [
        (
            "sysctl -w net.ipv4.ip_forward=1",
            "sysctl -w net.ipv4.conf.eth0.forwarding=0",
            "IP forwarding is enabled on eth0",
        ),
        (
            "ip addr add 10.77.0.100 dev lo",
            "ip addr del 10.77.0.100/32 dev lo",
            "static address",
        ),
    ] {
        for (command, expected) in [(change, Some(obstacle)), (undo, None)] {
            lab.sh("a", command);
            // This spares the wait for the next periodic check.
            a.configure(&[VIP]);
            a.wait_for_obstacle(expected);
        }
    }
    a.vips.configure_clientip(ClientIpConfig {
        servers: vec![(ip("10.77.0.2"), Vec::new())],
        ..ClientIpConfig::default()
    });
    a.wait_for_obstacle(Some("clientip"));
    a.configure(&[VIP, "fd77::100"]);
    a.wait_for_obstacle(Some("only IPv4"));
    a.hold(LONG, false);
    assert!(!lab.is_answered());
}

/// Windows does not pass a thread's priority on to the threads that it starts.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_packet_threads_raise_their_own_priority() {
    let Some(lab) = Lab::new() else { return };
    let _a = lab.owner("a");
    let nice = format!(
        "cut -d' ' -f2,19 /proc/{}/task/*/stat; true",
        std::process::id()
    );
    for thread in [
        "ha-packet",
        "ha-packet-send",
        "ha-packet-timer",
        "ha-adapters",
    ] {
        wait_for(thread, || {
            lab.sh("a", &nice).contains(&format!("({thread}) -10"))
        });
    }
}
