//! What is sent again after a loss, and when.

use super::network::{Network, Script};
use super::{ms, pattern, secs};
use crate::Connection;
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
