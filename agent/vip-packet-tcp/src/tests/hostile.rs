//! Forged and damaged packets, and panics, harm no other connection.

use super::network::{HOP, Network, client_key, read_all, syn};
use super::{Random, ms, pattern, secs, seeds};
use crate::Hop;
use crate::environment::lock;
use smoltcp::wire::TcpControl::{self, Fin, Psh, Rst};
use std::collections::BTreeSet;
use std::io::ErrorKind::{ConnectionAborted, WouldBlock};
use std::sync::atomic::Ordering::Relaxed;

#[test]
fn initial_sequence_numbers_depend_on_the_secret_and_the_client() {
    let mut tops = BTreeSet::new();
    for secret in 0..8 {
        let mut network = Network::with(|settings| settings.secret = [secret; 16]);
        tops.extend((0..8).map(|client| network.knock(client).unwrap().server.0 >> 12));
    }
    assert_eq!(tops.len(), 64);
}

#[test]
fn segments_with_wrong_numbers_change_nothing() {
    let mut network = Network::new();
    let (client, connection) = network.connect(0);
    let forger = Hop { mac: [2; 6], ..HOP };
    for (packet, answers) in [
        (client.data(Rst, 1, 0, 0), 1),
        (client.data(Rst, 1 << 20, 0, 0), 0),
        (client.data(Fin, 0, 10, 1), 1),
        (client.data(Fin, 1 << 20, 10, 0), 1),
        (client.key.packet(&syn(client.key)), 1),
    ] {
        network.wait(secs(1));
        network.stack.receive(forger, &packet, true);
        network.poll();
        assert_eq!(client.controls(&network), vec![TcpControl::None; answers]);
        assert_eq!(*lock(&network.wire.last_hop), HOP);
        assert_eq!(read_all(&connection), (0, Some(WouldBlock)));
    }
}

#[test]
fn icmp_must_quote_bytes_in_flight_and_cannot_go_below_576() {
    let mut network = Network::new();
    let (client, connection) = network.connect(0);
    connection.try_write(pattern(0, 2920)).unwrap();
    let packets = network.packets();
    network.inject(&client.ack(0, 1460, 256));
    network.stack.packet_too_big(&packets[0][..28], 1000);
    assert_eq!(client.seen(&network), []);
    network.stack.packet_too_big(&packets[1][..28], 68);
    assert_eq!(client.seen(&network)[0].len, 536);
}

#[test]
fn a_panic_costs_one_connection() {
    let mut network = Network::new();
    let ((victim, lost), (client, kept)) = (network.connect(0), network.connect(1));
    network.wire.panic_once.store(true, Relaxed);
    network.inject(&victim.data(Fin, 0, 1000, 0));
    assert_eq!(victim.controls(&network), [Rst]);
    assert_eq!(read_all(&lost), (0, Some(ConnectionAborted)));
    network.inject(&client.data(Fin, 0, 1000, 0));
    assert_eq!(read_all(&kept), (1000, None));
    let counters = network.stack.counters();
    assert_eq!((counters.panics, counters.connections), (1, 1));
}

#[test]
fn damaged_segments_cause_no_panic_and_no_leak() {
    for seed in seeds(200) {
        let (mut network, mut random) = (Network::new(), Random(seed));
        let (bystander, untouched) = network.connect(0x0101_0101);
        let (client, connection) = network.connect(0);
        let (mut received, mut sent, mut acked) = (0, 0, 0);
        for _ in 0..300 {
            let at = received + random.pick(&[0, 0, 0, 0, -1, 1, -700, 1460, 16_000]);
            acked = random.pick(&[acked, acked, sent, (acked + sent) / 2]);
            let control = if random.below(200) == 0 { Fin } else { Psh };
            let window = random.pick(&[0, 1, 8, 256, 256, 65_535]);
            let mut segment = client.segment(control, at, acked, window);
            segment.payload = pattern(0, random.pick(&[0, 0, 1, 1460, 9000]));
            let range = (client.server.seq(acked + 1460), client.server.seq(sent));
            segment.sack_ranges[0] = random.pick(&[None, Some(range)]);
            let mut packet = match random.below(20) {
                0 => client_key(1).packet(&syn(client_key(1))),
                _ => client.key.packet(&segment),
            };
            for _ in 0..random.pick(&[0, 0, 1, 1, 3]) {
                let index = random.below(packet.len().min(56) as u64) as usize;
                packet[index] ^= random.pick(&[1, 2, 8, 16, 128, 251]);
            }
            if random.below(30) == 0 {
                packet.truncate(random.below(60) as usize);
            }
            network.inject(&packet);
            let _ = connection.try_read(&mut [0; 9000][..random.below(9000) as usize]);
            let _ = connection.try_write(pattern(0, random.below(20_000) as usize));
            network.wait(ms(random.pick(&[0, 0, 0, 0, 5, 700])));
            for mut packet in network.packets() {
                let Some((key, out)) = crate::segment::parse(&packet) else {
                    continue;
                };
                if let Some(ack) = out.ack_number.filter(|_| key == client.key) {
                    let end = out.seq_number + out.payload.len();
                    sent = sent.max(client.server.position(end.0 as u32, sent));
                    received = super::network::CLIENT.position(ack.0 as u32, received);
                }
                if random.below(300) == 0 {
                    packet[random.below(28) as usize] ^= random.below(256) as u8;
                    let quoted = &packet[..random.below(40) as usize];
                    (network.stack).packet_too_big(quoted, random.below(1600) as u16);
                }
            }
        }
        network.inject(&bystander.data(Fin, 0, 1000, 0));
        assert_eq!(read_all(&untouched), (1000, None), "seed {seed}");
        drop((connection, untouched));
        network.wait(secs(200));
        let counters = network.stack.counters();
        let left = (counters.panics, counters.connections, counters.buffer_bytes);
        assert_eq!(left, (0, 0, 0), "seed {seed}");
    }
}
