//! Connections, half-open connections and buffers are bounded, and idle connections cost nothing.

use super::client::{Plan, transfer};
use super::network::{HOP, Network, client_key, read_all, syn};
use super::{ms, pattern, secs};
use crate::handshake::MAX_HALF_OPEN;
use smoltcp::wire::TcpControl::{Fin, Psh, Rst, Syn};

#[test]
fn idle_connections_have_no_buffers_and_no_timers() {
    let mut network = Network::new();
    let mut open = Vec::new();
    for number in 0..200 {
        let (client, connection) = network.connect(number);
        network.inject(&client.data(Psh, 0, 16_000, 0));
        assert_eq!(read_all(&connection).0, 16_000);
        open.push((client, connection));
    }
    assert!(network.stack.counters().buffer_bytes > 0);
    network.wait(secs(1));
    assert_eq!(
        (network.stack.counters().buffer_bytes, network.due()),
        (0, None)
    );
    assert!(size_of::<crate::shared::Shared>() < 1024);

    // The connection still accepts the window that it advertised.
    let (client, connection) = &open[0];
    network.inject(&client.data(Psh, 16_000, 60_000, 0));
    let mut room = vec![0; 65_000];
    assert_eq!(connection.try_read(&mut room).unwrap(), 60_000);
    assert!(room[..60_000] == *pattern(16_000, 60_000));
}

#[test]
fn a_burst_of_short_jobs_does_not_pile_up_buffers() {
    let mut network = Network::new();
    let mut open = Vec::new();
    for number in 0..400 {
        let (client, connection) = network.connect(number);
        network.inject(&client.data(Psh, 0, 16_000, 0));
        read_all(&connection);
        open.push(connection);
        network.wait(ms(1));
        assert!(network.stack.counters().buffer_bytes < 16 << 20);
    }
}

#[test]
fn a_spent_budget_only_slows_transfers_down() {
    let plan = Plan {
        upload: 1 << 20,
        download: 1 << 20,
        one_way: ms(15),
        ..Plan::LAN
    };
    let mut network = Network::with(|settings| settings.buffer_budget = 0);
    let outcome = transfer(&mut network, plan);
    assert!(outcome.time > 3 * transfer(&mut Network::new(), plan).time);
    assert_eq!(outcome.connection.error(), None);
}

#[test]
fn clients_connect_during_a_syn_flood() {
    let mut network = Network::new();
    let (old, established) = network.connect(0);
    for number in 100..20_100 {
        network.knock(number).unwrap();
    }
    let counters = network.stack.counters();
    assert_eq!((counters.connections, counters.buffer_bytes), (1, 0));
    assert_eq!(counters.syn_cookies, 20_000 - MAX_HALF_OPEN as u64);

    network.inject(&old.data(Fin, 0, 1000, 0));
    assert_eq!(read_all(&established), (1000, None));

    // If the first segment is lost, the second must not pass for the start of the stream.
    let client = network.knock(1).unwrap();
    network.inject(&client.data(Fin, 1000, 1000, 0));
    assert_eq!(client.controls(&network), [Rst]);
    assert!(network.stack.accept().is_none());

    let (client, connection) = network.connect(2);
    connection.try_write(pattern(0, 10_000)).unwrap();
    let lengths: Vec<_> = client.seen(&network).iter().map(|seen| seen.len).collect();
    assert_eq!((lengths[0], lengths.iter().sum()), (1460, 10_000));
    drop(connection);
    network.wait(secs(32));
    assert_eq!(network.due(), None);
}

#[test]
fn the_syn_ack_is_repeated_when_the_last_ack_is_lost() {
    let mut network = Network::new();
    let client = network.knock(0).unwrap();
    network.wait(secs(60));
    assert_eq!(client.controls(&network), [Syn; 4]);
}

#[test]
fn a_silenced_handshake_repeats_no_syn_ack_and_can_still_be_completed() {
    let mut network = Network::new();
    let client = network.knock(0).unwrap();
    network.stack.silence_handshakes();
    network.wait(secs(20));
    assert_eq!(client.controls(&network), []);
    network.inject(&client.ack(0, 0, 256));
    assert!(network.stack.accept().is_some());
}

#[test]
fn a_silenced_handshake_does_not_reset_the_connection_of_another_node() {
    let mut network = Network::new();
    let client = network.knock(0).unwrap();
    let for_another_node = client.ack(0, 1 << 30, 256);
    network.inject(&for_another_node);
    assert_eq!(client.controls(&network), [Rst]);
    network.stack.silence_handshakes();
    network.inject(&for_another_node);
    assert_eq!(client.controls(&network), []);
    assert!(network.stack.recognises(&client.ack(0, 0, 256)));
    network.stack.reset_all();
    network.poll();
    assert_eq!(client.controls(&network), []);
}

#[test]
fn a_repeated_syn_ends_the_silence_of_its_handshake() {
    let mut network = Network::new();
    network.knock(0).unwrap();
    network.stack.silence_handshakes();
    let client = network.knock(0).unwrap();
    network.wait(secs(2));
    assert_eq!(client.controls(&network), [Syn]);
}

#[test]
fn sequence_numbers_tell_a_connection_from_another_with_the_same_ports() {
    let mut network = Network::new();
    let client = network.knock(0).unwrap();
    let own = client.ack(0, 0, 256);
    let own_reset = client.data(Rst, 0, 0, 1 << 30);
    let others = [
        client.ack(0, 1 << 30, 256),
        client.ack(1 << 30, 0, 256),
        client.data(Rst, 1 << 30, 0, 0),
    ];
    for stage in ["handshake", "connection"] {
        assert!(network.stack.recognises(&own), "{stage}");
        assert!(network.stack.recognises(&own_reset), "{stage}");
        for other in &others {
            assert!(!network.stack.recognises(other), "{stage}");
        }
        network.inject(&own);
    }
    assert!(!Network::new().stack.recognises(&own));
}

#[test]
fn limits_and_closed_ports_refuse_with_a_reset() {
    let mut network = Network::with(|s| (s.max_connections, s.backlog) = (2, 1));
    let (first, second) = (network.knock(0).unwrap(), network.knock(1).unwrap());
    network.inject(&first.ack(0, 0, 256));
    network.inject(&second.ack(0, 0, 256));
    assert_eq!(second.controls(&network), [Rst]);
    let mut open = vec![network.stack.accept().unwrap(), network.connect(2).1];
    assert!(network.knock(3).is_none());
    assert_eq!(network.stack.counters().refused, 2);

    open.clear();
    network.packets();
    let key = client_key(4);
    network.stack.receive(HOP, &key.packet(&syn(key)), false);
    network.poll();
    let seen = first.seen(&network)[0];
    assert_eq!((seen.control, seen.ack), (Rst, 0));
    assert!(network.knock(4).is_some());
}
