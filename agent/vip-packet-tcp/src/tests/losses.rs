//! What is sent again after a loss, and when.

use super::network::{CLIENT, HOP, Network, Script, client_key, syn};
use super::{ms, pattern, secs};
use crate::{Connection, segment};
use smoltcp::wire::TcpControl;

const MSS: i64 = 1460;

/// A connection with ten segments in flight.
fn sending() -> (Network, Script, Connection) {
    let mut network = Network::new();
    let (client, connection) = network.connect(0);
    connection.try_write(pattern(0, 14_600)).unwrap();
    assert_eq!(network.packets().len(), 10);
    (network, client, connection)
}

/// An ACK that also reports the segments `from..to`. All numbers count segments.
fn sack(client: &Script, ack: i64, from: i64, to: i64) -> Vec<u8> {
    let mut segment = client.segment(TcpControl::None, 0, ack * MSS, 256 + to as u16);
    segment.sack_ranges[0] = Some((client.server.seq(from * MSS), client.server.seq(to * MSS)));
    client.key.packet(&segment)
}

fn sent(client: &Script, network: &Network) -> Vec<i64> {
    let seen = client.seen(network);
    seen.iter().map(|seen| seen.start / MSS).collect()
}

#[test]
fn each_gap_is_repaired_at_once_although_the_window_changes() {
    let (mut network, client, _connection) = sending();
    for to in 2..=5 {
        network.inject(&sack(&client, 0, 1, to));
    }
    assert_eq!(sent(&client, &network), [0]);
    network.inject(&sack(&client, 5, 6, 10));
    assert_eq!(sent(&client, &network), [5]);
}

#[test]
fn a_lost_tail_is_sent_again_as_a_whole() {
    let (mut network, client, connection) = sending();
    let (started, mut rounds) = (network.now(), 0);
    while connection.unacknowledged() > 0 {
        network.wait(ms(1));
        if let Some(last) = client.seen(&network).pop() {
            network.inject(&client.ack(0, last.start + last.len as i64, 256));
            rounds += 1;
        }
    }
    assert!(rounds < 8 && network.now() - started < ms(50), "{rounds}");
}

#[test]
fn a_silent_peer_is_tried_again_at_least_every_20_s() {
    let (mut network, client, _connection) = sending();
    for _ in 0..20 {
        network.wait(secs(21));
        assert_eq!(sent(&client, &network).first(), Some(&0));
    }
}

#[test]
fn an_ack_after_a_timeout_has_a_number_that_the_peer_accepts() {
    let (mut network, client, _connection) = sending();
    network.wait(secs(1));
    network.packets();
    network.inject(&client.data(TcpControl::Psh, 0, 10, 0));
    assert_eq!(sent(&client, &network), [10]);
}

#[test]
fn one_ack_for_many_segments_doubles_the_congestion_window() {
    let (mut network, client, connection) = sending();
    while connection.try_write(pattern(0, 60_000)).is_ok() {}
    assert_eq!(network.packets().len(), 0);
    network.inject(&client.ack(0, 10 * MSS, 4096));
    assert_eq!(network.packets().len(), 20);
}

#[test]
fn a_fraction_of_the_window_is_not_filled_with_a_short_segment() {
    let mut network = Network::new();
    let (client, connection) = network.connect(0);
    network.inject(&client.ack(0, 0, 20));
    connection.try_write(pattern(0, 16_000)).unwrap();
    let lengths: Vec<_> = client.seen(&network).iter().map(|seen| seen.len).collect();
    assert_eq!(lengths, [1460; 3]);
}

#[test]
fn window_updates_do_not_postpone_a_lost_fin() {
    let mut network = Network::new();
    let (client, connection) = network.connect(0);
    connection.finish_writing();
    network.packets();
    for window in [0, 256].repeat(10) {
        network.wait(ms(50));
        network.inject(&client.ack(0, 0, window));
    }
    assert!(client.controls(&network).contains(&TcpControl::Fin));
}

#[test]
fn a_lost_retransmission_is_repeated_within_3_ms() {
    let (mut network, client, _connection) = sending();
    network.inject(&sack(&client, 0, 1, 10));
    assert_eq!(sent(&client, &network), [0]);
    network.wait(ms(3));
    assert_eq!(sent(&client, &network), [0]);
}

#[test]
fn a_probe_follows_an_outage_of_100_ms_on_a_lossy_path() {
    let (mut network, client, _connection) = sending();
    network.inject(&sack(&client, 0, 1, 10));
    network.wait(ms(100));
    network.packets();
    network.wait(ms(50));
    assert_eq!(sent(&client, &network), [0]);
}

#[test]
fn a_pause_of_9_ms_repeats_nothing_long_after_a_loss() {
    let (mut network, client, connection) = sending();
    network.inject(&sack(&client, 0, 1, 10));
    for segments in (10..600).step_by(2) {
        network.inject(&client.ack(0, segments * MSS, 256));
        connection.try_write(pattern(0, 2 * MSS as usize)).unwrap();
    }
    assert_eq!(sent(&client, &network).last(), Some(&599));
    network.wait(ms(9));
    assert_eq!(network.packets().len(), 0);
}

/// The size of the segments that the client uploads.
const SMALL: i64 = 100;

/// Delivers the segments with these numbers, without the poll that ends a batch.
fn deliver(network: &Network, client: &Script, numbers: impl IntoIterator<Item = i64>) {
    for number in numbers {
        let packet = client.data(TcpControl::None, number * SMALL, SMALL as usize, 0);
        network.stack.receive(HOP, &packet, true);
    }
}

/// Ends the batch. Returns what each answer acknowledges, and its SACK blocks, in segments.
fn answers(network: &mut Network) -> Vec<(i64, Vec<(i64, i64)>)> {
    network.poll();
    let count = |seq| CLIENT.position(seq, 0) / SMALL;
    let mut answers = Vec::new();
    for packet in network.packets() {
        let (_, answer) = segment::parse(&packet).unwrap();
        let ack = count(segment::number(answer.ack_number.unwrap()));
        let ranges = answer.sack_ranges.into_iter().flatten();
        let blocks = ranges.map(|(from, to)| (count(from), count(to)));
        answers.push((ack, blocks.collect()));
    }
    answers
}

#[test]
fn a_gap_gets_six_acks_and_then_one_for_every_eight_segments() {
    let mut network = Network::new();
    let (client, _connection) = network.connect(0);
    deliver(&network, &client, [0].into_iter().chain(2..26));
    let expected = [3, 4, 5, 6, 7, 8, 16, 24, 26].map(|end| (1, vec![(2, end)]));
    assert_eq!(answers(&mut network), expected);
    deliver(&network, &client, [1]);
    assert_eq!(answers(&mut network), [(26, vec![])]);
}

#[test]
fn a_client_without_sack_gets_an_ack_for_each_segment_beyond_a_gap() {
    let mut network = Network::new();
    let key = client_key(0);
    let mut syn = syn(key);
    syn.sack_permitted = false;
    let client = network.knock_with(key, &syn).unwrap();
    network.inject(&client.ack(0, 0, 256));
    deliver(&network, &client, 1..22);
    assert_eq!(answers(&mut network), vec![(0, vec![]); 21]);
}

/// The third example of RFC 2018, section 7.
#[test]
fn each_ack_repeats_the_latest_blocks() {
    let mut network = Network::new();
    let (client, _connection) = network.connect(0);
    deliver(&network, &client, [0, 2, 4, 6, 3, 1]);
    let expected = [
        (1, vec![(2, 3)]),
        (1, vec![(4, 5), (2, 3)]),
        (1, vec![(6, 7), (4, 5), (2, 3)]),
        (1, vec![(2, 5), (6, 7)]),
        (5, vec![(6, 7)]),
    ];
    assert_eq!(answers(&mut network), expected);
}

#[test]
fn an_acknowledged_block_makes_room_for_another() {
    let mut network = Network::new();
    let (client, _connection) = network.connect(0);
    deliver(&network, &client, [3, 5, 7, 1, 0]);
    let last = answers(&mut network).pop();
    assert_eq!(last, Some((2, vec![(3, 4), (7, 8), (5, 6)])));
}

#[test]
fn a_reply_with_data_does_not_replace_a_sack() {
    let mut network = Network::new();
    let (client, connection) = network.connect(0);
    deliver(&network, &client, 1..9);
    connection.try_write(b"reply").unwrap();
    assert_eq!(answers(&mut network).pop(), Some((0, vec![(1, 9)])));
}
