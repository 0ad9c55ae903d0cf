//! Transfers arrive whole and quickly under loss, shrinking windows and a small path MTU.

use super::client::{Plan, transfer};
use super::network::Network;
use super::{Random, ms, pattern, secs, seeds};
use std::time::Duration;

fn mbit_per_second(plan: Plan) -> f64 {
    let time = transfer(&mut Network::new(), plan).time;
    (plan.upload + plan.download) as f64 * 8e-6 / time.as_secs_f64()
}

#[test]
fn random_transfers_arrive_whole() {
    for seed in seeds(300) {
        let mut random = Random(!seed);
        let sizes = [0, 1, 1460, 16_384, 70_000, 400_000];
        let shrinks = random.below(2) == 0;
        let plan = Plan {
            seed,
            upload: random.pick(&sizes),
            download: random.pick(&sizes),
            loss: random.pick(&[0, 1, 3, 3]),
            disorder: random.pick(&[0, 0, 3]),
            one_way: Duration::from_micros(random.pick(&[250, 2000, 15_000])),
            path_mtu: random.pick(&[1500, 1500, 1400]),
            shrinks,
            slow_reader: random.below(3) == 0,
            modern: random.below(5) > 0,
            // A window that keeps closing prevents the timeouts that reveal a black hole.
            black_hole: !shrinks && random.below(2) == 0,
            mss: random.pick(&[1460, 1460, 536, 256]),
            buffer: random.pick(&[1 << 20, 1 << 20, 8192]),
            answers_after: random.pick(&[None, None, Some(10_000), Some(200_000)]),
        };
        let budget = random.pick(&[64 << 20, 64 << 20, 150_000, 0]);
        let mut network = Network::with(|settings| settings.buffer_budget = budget);
        drop(transfer(&mut network, plan));
        network.wait(secs(31));
        let counters = network.stack.counters();
        assert_eq!((counters.connections, counters.buffer_bytes), (0, 0));
    }
}

#[test]
fn downloads_stay_fast_under_loss() {
    for (loss, least) in [(1, 50.0), (3, 8.0)] {
        let download = 10 << 20;
        let speed = mbit_per_second(Plan {
            download,
            loss,
            ..Plan::LAN
        });
        assert!(speed > least, "{speed} Mbit/s at {loss} % loss");
    }
}

#[test]
fn windows_grow_for_a_round_trip_of_30_ms() {
    for (upload, download) in [(20 << 20, 0), (0, 20 << 20)] {
        let one_way = ms(15);
        let speed = mbit_per_second(Plan {
            upload,
            download,
            one_way,
            ..Plan::LAN
        });
        assert!(speed > 90.0, "{speed} Mbit/s with {upload} bytes up");
    }
}

#[test]
fn a_download_never_waits_for_a_delayed_ack() {
    for download in [1, 2000, 15_000, 20_000, 200_000, 2 << 20] {
        let time = transfer(
            &mut Network::new(),
            Plan {
                download,
                ..Plan::LAN
            },
        )
        .time;
        assert!(time < ms(50), "{download} bytes took {time:?}");
    }
}

#[test]
fn a_delayed_ack_causes_no_retransmission() {
    let mut network = Network::new();
    let (client, connection) = network.connect(0);
    connection.try_write(pattern(0, 100)).unwrap();
    network.wait(ms(205));
    network.inject(&client.ack(0, 100, 256));
    network.wait(secs(5));
    assert_eq!(client.seen(&network).len(), 1);
}

#[test]
fn a_download_passes_a_path_mtu_of_1400() {
    let plan = Plan {
        download: 500_000,
        path_mtu: 1400,
        ..Plan::LAN
    };
    let time = transfer(&mut Network::new(), plan).time;
    assert!(time < ms(300), "{time:?}");
}

#[test]
fn a_download_passes_a_path_that_sends_no_icmp() {
    for (path_mtu, download) in [(1400, 500_000), (1400, 1400), (1000, 500_000), (1000, 1000)] {
        let plan = Plan {
            download,
            path_mtu,
            black_hole: true,
            ..Plan::LAN
        };
        let time = transfer(&mut Network::new(), plan).time;
        assert!(time < secs(15), "{time:?} for {plan:?}");
    }
}

#[test]
fn an_outage_does_not_shrink_the_segments() {
    let mut network = Network::new();
    let (client, connection) = network.connect(0);
    connection.try_write(pattern(0, 1460)).unwrap();
    network.wait(secs(60));
    network.inject(&client.ack(0, 1460, 256));
    network.packets();
    connection.try_write(pattern(1460, 1460)).unwrap();
    assert_eq!(client.seen(&network)[0].len, 1460);
}

#[test]
fn a_buffer_grows_while_more_than_an_unscaled_window_is_unread() {
    let mut network = Network::new();
    let (client, connection) = network.connect_without_scaling(0);
    for at in (0..110_000).step_by(10_000) {
        network.inject(&client.data(smoltcp::wire::TcpControl::Psh, at, 10_000, 0));
        if at == 0 {
            connection.try_read(&mut [0; 10_000]).unwrap();
        }
    }
    network.inject(&client.ack(110_000, 0, u16::MAX));
    connection.try_write(pattern(0, 20_000)).unwrap();
    let mut room = vec![0; 110_000];
    assert_eq!(connection.try_read(&mut room).unwrap(), 100_000);
    assert!(room[..50_000] == *pattern(10_000, 50_000));
    assert!(room[50_000..100_000] == *pattern(60_000, 50_000));
    assert_eq!(connection.try_write(pattern(0, 20_000)).unwrap(), 20_000);
}

#[test]
fn bytes_that_a_shrinking_window_dropped_are_sent_again() {
    let mut network = Network::new();
    let (client, connection) = network.connect(0);
    connection.try_write(pattern(0, 5000)).unwrap();
    network.inject(&client.ack(0, 1460, 0));
    network.wait(ms(1));
    network.packets();
    network.inject(&client.ack(0, 1460, 256));
    let first = client.seen(&network)[0];
    assert_eq!((first.start, first.len), (1460, 1460));
}

#[test]
fn a_zero_window_survives_hours_and_a_lost_update() {
    let mut network = Network::new();
    let (client, connection) = network.connect(0);
    connection.keep_alive(secs(60));
    connection.try_write(pattern(0, 5000)).unwrap();
    network.inject(&client.ack(0, 1460, 0));
    network.packets();
    for _ in 0..500 {
        network.wait(secs(20));
        let probes = client.seen(&network);
        assert!(!probes.is_empty() && probes.iter().all(|p| (p.start, p.len) == (1459, 0)));
        network.inject(&client.ack(0, 1460, 0));
        assert_eq!(connection.silent_for(), Some(Duration::ZERO));
    }
    assert_eq!(connection.send_queue().moved_ago, 10_000_000);
    network.wait(secs(60));
    assert_eq!(connection.silent_for(), Some(secs(60)));
    network.packets();
    network.inject(&client.ack(0, 1460, 256));
    assert_eq!(client.seen(&network)[0].start, 1460);
}

#[test]
fn window_updates_count_after_both_sides_have_closed() {
    let mut network = Network::new();
    let (client, connection) = network.connect(0);
    network.inject(&client.data(smoltcp::wire::TcpControl::Fin, 0, 0, 0));
    network.inject(&client.ack(1, 0, 0));
    connection.try_write(pattern(0, 1000)).unwrap();
    connection.finish_writing();
    network.packets();
    network.inject(&client.ack(1, 0, 256));
    assert_eq!(client.seen(&network)[0].len, 1000);
}

#[test]
fn an_advertised_window_is_honoured_to_its_last_byte() {
    let mut network = Network::new();
    let (client, connection) = network.connect(0);
    let (mut at, mut edge) = (0, 16_000);
    // The application reads 1 MB, which enlarges the buffer, and then stops.
    while at < edge {
        let len = (edge - at).min(1459);
        network.inject(&client.data(smoltcp::wire::TcpControl::None, at, len as usize, 0));
        at += len;
        if at < 1 << 20 {
            connection.try_read(&mut [0; 1459]).unwrap();
        }
        for seen in client.seen(&network) {
            assert_eq!(seen.ack, at);
            edge = edge.max(at + (i64::from(seen.window) << 4));
        }
    }
    assert!(connection.unread() > 500_000);
}
