//! A stream ends with a FIN only if it is whole, and a dead peer is noticed.

use super::network::{Network, VIP, read_all};
use super::{ms, pattern, secs};
use smoltcp::wire::TcpControl::{self, Fin, Psh, Rst};
use std::io::ErrorKind::{ConnectionAborted, ConnectionReset, TimedOut, WouldBlock};
use std::net::Ipv4Addr;
use std::task::{Context, Waker};

#[test]
fn unread_bytes_outlast_time_wait() {
    let mut network = Network::new();
    let (client, connection) = network.connect(0);
    connection.finish_writing();
    network.inject(&client.data(Fin, 0, 12_000, 1));
    network.wait(secs(600));
    assert_eq!(network.stack.counters().connections, 0);
    assert_eq!(read_all(&connection), (12_000, None));
    assert_eq!(connection.error(), None);
}

#[test]
fn a_fin_counts_only_after_every_byte_before_it() {
    // The first segment exceeds the receive buffer, and the second follows a gap.
    for (at, len, fits) in [(0, 20_000, 16_384), (1000, 1000, 0)] {
        let mut network = Network::new();
        let (client, connection) = network.connect(0);
        network.inject(&client.data(Fin, at, len, 0));
        assert_eq!(read_all(&connection), (fits, Some(WouldBlock)));
        assert!(!connection.peer_is_done());
        network.inject(&client.data(Psh, 0, at as usize + len, 0));
        assert!(connection.received_fin());
    }
}

#[test]
fn a_reset_follows_the_received_bytes_and_is_never_eof() {
    let mut network = Network::new();
    let (client, connection) = network.connect(0);
    let cx = &mut Context::from_waker(Waker::noop());
    connection.try_write(b"status").unwrap();
    network.inject(&client.data(Psh, 0, 1000, 0));
    assert!(connection.poll_aborted(cx).is_pending());
    network.inject(&client.data(Rst, 1000, 0, 0));
    assert!(connection.poll_aborted(cx).is_ready());
    network.wait(secs(5));
    assert_eq!(read_all(&connection), (1000, Some(ConnectionReset)));
    assert_eq!(read_all(&connection), (0, Some(ConnectionReset)));
    let queue = connection.send_queue();
    assert_eq!((queue.bytes, queue.closed), (6, true));
}

#[test]
fn a_whole_job_stays_whole_after_a_reset() {
    let mut network = Network::new();
    let (client, connection) = network.connect(0);
    network.inject(&client.data(Fin, 0, 1000, 0));
    network.inject(&client.data(Rst, 1001, 0, 0));
    assert_eq!(read_all(&connection), (1000, None));
    assert_eq!(
        connection.try_write(b"x").unwrap_err().kind(),
        ConnectionReset
    );
}

#[test]
fn dropping_resets_at_both_ends_of_the_bytes_in_flight() {
    let mut network = Network::new();
    let (client, connection) = network.connect(0);
    connection.try_write(pattern(0, 1000)).unwrap();
    network.packets();
    drop(connection);
    network.wait(secs(5));
    let seen = client.seen(&network);
    let seen: Vec<_> = seen.iter().map(|s| (s.control, s.start)).collect();
    assert_eq!(seen, [(Rst, 1000), (Rst, 0)]);
}

#[test]
fn fin_on_close_retransmits_for_a_limited_time() {
    let mut network = Network::new();
    let (client, connection) = network.connect(0);
    connection.try_write(pattern(0, 1000)).unwrap();
    connection.fin_on_close();
    drop(connection);
    network.packets();
    network.wait(secs(1));
    assert_eq!(client.seen(&network)[0].len, 1000);
    network.inject(&client.ack(0, 1000, 256));
    network.wait(secs(1));
    assert_eq!(client.controls(&network), [Fin, Fin]);
    network.wait(secs(120));
    assert_eq!(client.controls(&network).pop(), Some(Rst));
    assert_eq!(network.stack.counters().connections, 0);
}

#[test]
fn a_client_is_not_reset_before_reading_a_complete_response() {
    let mut network = Network::new();
    let (client, connection) = network.connect(0);
    connection.try_write(pattern(0, 1000)).unwrap();
    connection.fin_on_close();
    drop(connection);
    network.inject(&client.ack(0, 1001, 256));
    network.packets();
    network.wait(secs(121));
    assert_eq!(client.controls(&network), []);
    assert_eq!(network.stack.counters().connections, 0);
}

#[test]
fn bytes_without_a_reader_cause_a_reset() {
    for before_the_drop in [true, false] {
        let mut network = Network::new();
        let (client, connection) = network.connect(0);
        connection.fin_on_close();
        let kept = before_the_drop.then_some(connection);
        network.inject(&client.data(Psh, 0, 10, 0));
        drop(kept);
        assert_eq!(client.controls(&network).pop(), Some(Rst));
    }
}

#[test]
fn time_wait_answers_a_repeated_fin_and_yields_to_a_new_connection() {
    let mut network = Network::new();
    let (client, connection) = network.connect(0);
    connection.finish_writing();
    network.inject(&client.data(Fin, 0, 0, 1));
    drop(connection);
    network.wait(secs(3));
    network.packets();
    network.inject(&client.data(Fin, 0, 0, 1));
    assert_eq!(client.controls(&network), [TcpControl::None]);
    let (client, connection) = network.connect(0);
    network.wait(secs(60));
    network.inject(&client.data(Fin, 0, 10, 0));
    assert_eq!(read_all(&connection), (10, None));
}

#[test]
fn ending_an_address_spares_the_others() {
    let mut network = Network::new();
    let (client, connection) = network.connect(0);
    network.knock(1).unwrap();
    network.stack.reset_address(Ipv4Addr::new(192, 0, 2, 2));
    assert_eq!((network.packets().len(), connection.error()), (0, None));
    network.stack.reset_address(VIP);
    assert_eq!(client.controls(&network), [Rst, Rst]);
    assert_eq!(read_all(&connection), (0, Some(ConnectionAborted)));
}

#[test]
fn keepalive_ends_a_connection_after_twice_its_time() {
    let mut network = Network::new();
    let (client, connection) = network.connect(0);
    connection.keep_alive(secs(60));
    network.wait(secs(60));
    assert_eq!(client.seen(&network)[0].start, -1);
    network.inject(&client.ack(0, 0, 256));
    network.wait(secs(120) - ms(1));
    assert_eq!((network.packets().len(), connection.error()), (4, None));
    network.wait(ms(1));
    assert_eq!(read_all(&connection), (0, Some(TimedOut)));
}

#[test]
fn the_keepalive_byte_of_windows_is_answered_and_not_read() {
    let mut network = Network::new();
    let (client, connection) = network.connect(0);
    network.inject(&client.data(Psh, 0, 10, 0));
    for pause in [ms(1), secs(60)] {
        network.wait(pause);
        network.packets();
        network.inject(&client.data(TcpControl::None, 9, 1, 0));
        assert_eq!(client.seen(&network)[0].ack, 10);
    }
    assert_eq!(read_all(&connection), (10, Some(WouldBlock)));
}

#[test]
fn unanswered_data_is_reported_and_times_out() {
    let mut network = Network::new();
    let (_, connection) = network.connect(0);
    network.wait(secs(3600));
    assert_eq!(connection.silent_for(), None);
    connection.try_write(b"x").unwrap();
    network.wait(secs(100));
    assert_eq!(connection.silent_for(), Some(secs(100)));
    network.wait(secs(800));
    assert_eq!(connection.error(), Some(TimedOut));
}
