//! Tests of the frame engine. `etherparse` builds or checks packets independently of it.

use super::packets::Fragmenter;
use super::testing::*;
use super::*;
use etherparse::{Ipv4Header, Ipv4HeaderSlice, UdpHeader};
use rand::{RngExt as _, SeedableRng as _};

const NOW: Duration = Duration::from_secs(100);
const VIA_ROUTER: Hop = Hop { mac: ROUTER, ..OWN };

fn untrusted(bytes: &[u8]) -> Frame<'_> {
    Frame {
        bytes,
        is_trusted: false,
        age: Duration::ZERO,
    }
}

/// Names the actions or the reason for dropping the frame.
fn outcome(engine: &mut Engine, frame: Frame<'_>, mode: Mode, now: Duration) -> String {
    let mut names = Vec::new();
    let result = engine.receive(OWN, frame, mode, now, &mut |action| {
        names.push(match action {
            Action::Arp(_) => "arp".to_owned(),
            Action::Send(_, message) => format!("icmp {}/{}", message.bytes[0], message.bytes[1]),
            Action::Tcp { listens: true, .. } => "tcp".to_owned(),
            Action::Tcp { .. } => "tcp closed".to_owned(),
            Action::Udp { payload, .. } => format!("udp {}", payload.len()),
            Action::TooBig { client, mtu, .. } => format!("mtu {client} {mtu}"),
            Action::Conflict(_) => "conflict".to_owned(),
            Action::Beacon { .. } => "beacon".to_owned(),
        });
    });
    names.extend(result.err().map(|why| format!("{why:?}")));
    names.join(", ")
}

fn serve(engine: &mut Engine, bytes: &[u8]) -> String {
    outcome(engine, untrusted(bytes), SERVING, NOW)
}

fn with(mut frame: Vec<u8>, at: usize, bytes: &[u8]) -> Vec<u8> {
    frame[at..at + bytes.len()].copy_from_slice(bytes);
    frame
}

fn syn() -> Vec<u8> {
    frame(ROUTER, &segment(CLIENT, 9100, SYN, &[]))
}

#[test]
fn each_kind_of_frame_gets_its_action() {
    let request = || frames::arp_request(ROUTER, CLIENT, VIP);
    let tagged = |f: Vec<u8>, tag: [u8; 2]| [&f[..12], &VLAN, &tag, &f[12..]].concat();
    let announcement = |mac| frames::announcements(VIP.into(), mac).remove(0);
    let syn_from = |mac, from| frame(mac, &segment(from, 9100, SYN, &[]));
    let udp = |port| datagram(port, b"abc").remove(0);
    let too_big = |mtu: u16, from| {
        let sent = header(from, CLIENT, TCP).packet(&[&[0; 8]]);
        icmp_from_client([3, 4], &[&[0, 0], &mtu.to_be_bytes(), &sent]).remove(0)
    };
    let ping = || icmp_from_client([8, 0], &[&[1; 12]]).remove(0);
    let other_mac = [2, 0, 0, 0, 0, 9];
    #[rustfmt::skip]
    let rows = [
        ("request", request(), "arp"),
        ("request from this machine", frames::arp_request(OWN.mac, HOST, VIP), "arp"),
        ("request for the host", frames::arp_request(ROUTER, CLIENT, HOST), ""),
        ("request to another MAC", with(request(), 0, &other_mac), ""),
        ("probe", frames::probe(VIP.into(), ROUTER), "arp"),
        ("own probe", frames::probe(VIP.into(), OWN.mac), ""),
        ("announcement", announcement(ROUTER), "conflict"),
        ("own announcement", announcement(OWN.mac), ""),
        ("beacon", frames::beacon(ROUTER, b"x"), "beacon"),
        ("own beacon", frames::beacon(OWN.mac, b"x"), ""),
        ("other VLAN", tagged(request(), [0, 10]), "OtherVlan"),
        ("TCP in another VLAN", tagged(syn(), [0, 10]), "OtherVlan"),
        ("another host and VLAN", tagged(frames::arp_request(ROUTER, CLIENT, HOST), [0, 10]), ""),
        ("priority tag", tagged(syn(), [0x60, 0]), "tcp"),
        ("SYN with padding", [syn(), vec![9; 6]].concat(), "tcp"),
        ("closed port", frame(ROUTER, &segment(CLIENT, 80, SYN, &[])), "tcp closed"),
        ("other MAC", with(syn(), 0, &other_mac), ""),
        ("broadcast", with(syn(), 0, &[0xff; 6]), ""),
        ("from a multicast MAC", with(syn(), 6, &[1]), ""),
        ("from a multicast address", syn_from(ROUTER, [224, 0, 0, 1].into()), "Malformed"),
        ("from the VIP", syn_from(ROUTER, VIP), "Malformed"),
        ("truncated", syn()[..50].to_vec(), "Malformed"),
        ("IP checksum", with(syn(), 22, &[1]), "BadChecksum"),
        ("TCP checksum", with(syn(), 40, &[1]), "BadChecksum"),
        ("local, no checksums", with(with(syn_from(OWN.mac, HOST), 24, &[0, 0]), 50, &[0, 0]), "tcp"),
        ("forwarded by this machine", syn_from(OWN.mac, CLIENT), ""),
        ("UDP", udp(137), "udp 3"),
        ("UDP checksum", with(udp(137), 42, b"x"), "BadChecksum"),
        ("UDP without checksum", with(udp(137), 40, &[0, 0]), "udp 3"),
        ("UDP length", with(udp(137), 38, &[0, 7]), "Malformed"),
        ("closed UDP port", udp(138), "icmp 3/3"),
        ("ping", ping(), "icmp 0/0"),
        ("ICMP checksum", with(ping(), 44, &[0]), "BadChecksum"),
        ("path MTU", too_big(1400, VIP), "mtu 192.0.2.7 1400"),
        ("absurd path MTU", too_big(0, VIP), "mtu 192.0.2.7 576"),
        ("path MTU of another host", too_big(1400, HOST), "Malformed"),
    ];
    for (case, bytes, expected) in rows {
        assert_eq!(serve(&mut engine(), &bytes), expected, "{case}");
        let standby = outcome(&mut engine(), untrusted(&bytes), Mode::Standby, NOW);
        assert_eq!(standby, if case == "beacon" { "beacon" } else { "" });
    }
}

#[test]
fn only_tcp_above_the_mtu_on_windows_may_have_stale_checksums() {
    let tcp = |length| frame(ROUTER, &segment(CLIENT, 9100, ACK, &vec![7; length]));
    for (bytes, is_windows, expected) in [
        (tcp(1461), true, "tcp"),
        (tcp(1461), false, "BadChecksum"),
        (tcp(1460), true, "BadChecksum"),
        (with(tcp(1461), 23, &[UDP]), true, "BadChecksum"),
        // A fragment.
        (with(tcp(1468), 20, &[0x20]), true, "BadChecksum"),
    ] {
        let mut engine = engine();
        engine.setup.trusts_coalesced = is_windows;
        for (field, value) in [(24, [0, 0]), (24, [1, 2]), (50, [0, 0]), (50, [1, 2])] {
            assert_eq!(
                serve(&mut engine, &with(bytes.clone(), field, &value)),
                expected
            );
        }
    }
}

#[test]
fn a_spare_address_is_left_to_a_machine_that_probes_for_it() {
    let (mut engine, probe) = (engine(), frames::probe(VIP.into(), ROUTER));
    assert_eq!(serve(&mut engine, &probe), "arp");
    engine.never_defends = true;
    assert_eq!(serve(&mut engine, &probe), "");
    assert_eq!(
        serve(&mut engine, &frames::arp_request(ROUTER, CLIENT, VIP)),
        "arp"
    );
}

#[test]
fn a_vip_is_served_only_on_its_adapter() {
    let other = Hop { adapter: 1, ..OWN };
    for bytes in [syn(), frames::arp_request(ROUTER, CLIENT, VIP)] {
        let act = &mut |action: Action<'_>| panic!("{action:?}");
        let result = engine().receive(other, untrusted(&bytes), SERVING, NOW, act);
        assert_eq!(result, Ok(()));
    }
}

#[test]
fn a_handover_ignores_syns_and_serves_open_connections() {
    let ack = frame(ROUTER, &segment(CLIENT, 9100, ACK, b"data"));
    let drain = |bytes: &[u8]| outcome(&mut engine(), untrusted(bytes), Mode::Draining, NOW);
    assert_eq!([drain(&syn()), drain(&ack)], ["", "tcp"]);
}

#[test]
fn frames_from_before_a_suspension_are_dropped() {
    let ms = Duration::from_millis;
    let request = frames::arp_request(ROUTER, CLIENT, VIP);
    let announcement = frames::announcements(VIP.into(), ROUTER).remove(0);
    for (bytes, age, owned_for, expected) in [
        (&request, 2000, 5, "Stale"),
        (&announcement, 2000, 5, "Stale"),
        (&request, 100, 200, "arp"),
        (&request, 3_600_000, 500, "arp"),
    ] {
        let (mut frame, owned_for) = (untrusted(bytes), ms(owned_for));
        frame.age = ms(age);
        let found = outcome(&mut engine(), frame, Mode::Serving { owned_for }, NOW);
        assert_eq!(found, expected);
    }
}

#[test]
fn offloaded_checksum_validation_does_not_cover_fragments() {
    let trusted = |engine: &mut Engine, bytes: &[u8]| {
        let mut frame = untrusted(bytes);
        frame.is_trusted = true;
        outcome(engine, frame, SERVING, NOW)
    };
    let coalesced = frame(ROUTER, &segment(CLIENT, 9100, ACK, &[1; 65_000]));
    let (engine, coalesced) = (&mut engine(), with(coalesced, 50, &[0, 0]));
    assert_eq!(serve(engine, &coalesced), "BadChecksum");
    assert_eq!(trusted(engine, &coalesced), "tcp");
    let fragments = datagram(137, &[1; 2000]);
    assert_eq!(trusted(engine, &with(fragments[0].clone(), 99, &[2])), "");
    assert_eq!(trusted(engine, &fragments[1]), "BadChecksum");
}

#[test]
fn a_checksum_that_another_guest_left_to_its_adapter_is_accepted() {
    let whole = frame(ROUTER, &segment(CLIENT, 9100, ACK, &[1; 3000]));
    // The pseudo-header of RFC 9293, with the length or without it.
    let unfinished = |length: u16| {
        let sum = etherparse::checksum::Sum16BitWords::new()
            .add_4bytes(CLIENT.octets())
            .add_4bytes(VIP.octets())
            .add_2bytes([0, TCP])
            .add_2bytes(length.to_be_bytes());
        with(whole.clone(), 50, &(!sum.ones_complement()).to_ne_bytes())
    };
    let engine = &mut engine();
    assert_eq!(serve(engine, &unfinished(3020)), "tcp");
    assert_eq!(serve(engine, &unfinished(0)), "tcp");
    assert_eq!(serve(engine, &unfinished(3021)), "BadChecksum");
    let with_header_checksum = |frame, value: [u8; 2]| with(frame, 24, &value);
    let rows = [
        (with_header_checksum(unfinished(3020), [0, 0]), "tcp"),
        (
            with_header_checksum(unfinished(3020), [0, 1]),
            "BadChecksum",
        ),
        (with_header_checksum(whole.clone(), [0, 0]), "BadChecksum"),
    ];
    for (frame, expected) in rows {
        assert_eq!(serve(engine, &frame), expected);
    }
}

#[test]
fn a_large_send_from_this_machine_becomes_consecutive_segments() {
    let data: Vec<u8> = (0..100_000u32).map(|n| (n % 251) as u8).collect();
    let start = with(segment(HOST, 9100, ACK | FIN, &[]), 2, &[0, 0]);
    let bytes = frame(OWN.mac, &[&start[..], &data].concat());
    let (mut joined, mut fins) = (Vec::new(), Vec::new());
    let act = &mut |action: Action<'_>| {
        let Action::Tcp { packet, hop, .. } = action else {
            panic!("{action:?}");
        };
        assert_eq!(hop, OWN);
        assert_eq!(packet[24..28], (1 + joined.len() as u32).to_be_bytes());
        joined.extend_from_slice(&packet[40..]);
        fins.push(packet[33] & FIN);
    };
    let result = engine().receive(OWN, untrusted(&bytes), SERVING, NOW, act);
    assert_eq!((result, fins), (Ok(()), vec![0, 0, 0, FIN]));
    assert!(joined == data);
}

#[test]
fn fragments_are_reassembled_in_any_order_and_replies_go_to_the_router() {
    let data: Vec<u8> = (0..65_507u32).map(|n| (n % 251) as u8).collect();
    let mut fragments = datagram(137, &data);
    fragments.reverse();
    fragments.insert(3, fragments[1].clone());
    let (mut engine, mut found) = (engine(), Vec::new());
    for bytes in &fragments {
        let act = &mut |action: Action<'_>| match action {
            Action::Udp { hop, payload, .. } => found.push((hop, payload == data)),
            other => panic!("{other:?}"),
        };
        let result = engine.receive(OWN, untrusted(bytes), SERVING, NOW, act);
        assert_eq!(result, Ok(()));
    }
    assert_eq!(found, [(VIA_ROUTER, true)]);
    assert!(datagram(137, &[0; 65_508]).is_empty());
}

#[test]
fn reassembly_gives_up_on_overlaps_old_fragments_and_floods() {
    let fragment = |id, offset, length| {
        let header = Header {
            id,
            offset,
            more: true,
            ..header(CLIENT, VIP, UDP)
        };
        frame(ROUTER, &header.packet(&[&vec![1; length]]))
    };
    let others = |count: u16| (0..count).map(|id| fragment(id + 2, 0, 8)).collect();
    let fragments = datagram(137, &[1; 2000]);
    for (case, between, wait, expected) in [
        ("63 other packets", others(63), 4, "udp 2000"),
        ("64 other packets", others(64), 0, ""),
        ("timeout", Vec::new(), 5, ""),
        ("overlap", vec![fragment(1, 8, 16)], 0, ""),
        ("beyond 64 KiB", vec![fragment(1, 65_528, 16)], 0, ""),
    ] {
        let engine = &mut engine();
        for bytes in [&fragments[0]].into_iter().chain(&between) {
            assert_eq!(serve(engine, bytes), "");
        }
        let later = NOW + Duration::from_secs(wait);
        let found = outcome(engine, untrusted(&fragments[1]), SERVING, later);
        assert_eq!(found, expected, "{case}");
    }
}

#[test]
fn port_unreachable_is_sent_100_times_a_second() {
    let (engine, closed) = (&mut engine(), datagram(138, b"x").remove(0));
    let replies = (0..150).filter(|_| serve(engine, &closed) == "icmp 3/3");
    assert_eq!(replies.count(), 100);
    let later = NOW + Duration::from_secs(1);
    let found = outcome(engine, untrusted(&closed), SERVING, later);
    assert_eq!(found, "icmp 3/3");
}

#[test]
fn replies_have_valid_checksums_and_fit_the_path_for_ten_minutes() {
    let (from, to) = (SocketAddrV4::new(VIP, 137), SocketAddrV4::new(CLIENT, 5000));
    let payload = [0xa7; 2001];
    let message = Message::udp(from, to, &payload).unwrap();
    let ip = Ipv4Header::new(0, 64, UDP.into(), VIP.octets(), CLIENT.octets()).unwrap();
    let expected = UdpHeader::with_ipv4_checksum(137, 5000, &ip, &payload).unwrap();
    assert_eq!(message.bytes[..8], expected.to_bytes());
    let mut fragmenter = Fragmenter::default();
    fragmenter.lower_mtu(CLIENT, 1000, NOW);
    fragmenter.lower_mtu(CLIENT, 1200, NOW);
    let mut layout = |seconds| -> Vec<_> {
        let packets = fragmenter.packets(&message, 1500, NOW + Duration::from_secs(seconds));
        let read = |packet: &Vec<u8>| {
            let h = Ipv4HeaderSlice::from_slice(packet).unwrap().to_header();
            assert_eq!(h.header_checksum, h.calc_header_checksum());
            (h.total_len, h.fragment_offset.value(), h.more_fragments)
        };
        packets.iter().map(read).collect()
    };
    let narrow = [(996, 0, true), (996, 122, true), (77, 244, false)];
    assert_eq!(layout(599), narrow);
    assert_eq!(layout(600), [(1500, 0, true), (549, 185, false)]);
}

#[test]
fn mutated_frames_break_no_invariant() {
    let rounds = match std::env::var_os("HA_FULL") {
        Some(_) => 2_000_000,
        None => 20_000,
    };
    let (samples, mut random) = (samples(), rand::rngs::StdRng::seed_from_u64(36));
    for _ in 0..rounds {
        let mut input = Vec::new();
        for _ in 0..random.random_range(1..4) {
            let mut sample = samples[random.random_range(..samples.len())].clone();
            for _ in 0..random.random_range(0..4) {
                // The headers of the first frame, or those of the last.
                let at = random.random_range(..sample.len().min(200));
                let at = [at % 72, sample.len() - 1 - at][random.random_range(..2usize)];
                sample[at] = [0, 0xff, random.random()][random.random_range(..3usize)];
            }
            input.extend(sample);
        }
        testing::frames(&input);
    }
}
