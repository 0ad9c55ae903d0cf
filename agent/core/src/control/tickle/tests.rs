//! Tests of the exchange between owner and standby, and of the schedule.

use super::feed::{DECLINED_PAUSE, HEARTBEAT};
use super::schedule::{BURST, BURST_INTERVAL, PAUSES};
use super::standby::RETENTION;
use super::*;
use crate::base::time::Instant;
use crate::model::testing::{backend, config, frontend};
use crate::model::{ForwardMode, PortRange, VirtualIp};
use std::net::Ipv4Addr;
use std::ops::Range;
use std::time::Duration;

const START: Instant = Instant(1_000_000_000_000);

fn connections(numbers: Range<u32>) -> Vec<ClientConnection> {
    let vip = SocketAddr::from(([10, 0, 0, 100], 515));
    let of = |i| ClientConnection::new(vip, (Ipv4Addr::from(0x0b00_0000 + i), 721).into());
    numbers.map(of).collect()
}

fn list(numbers: Range<u32>) -> ConnectionList {
    ConnectionList::new(listed(numbers, 0..0))
}

fn listed(numbers: Range<u32>, busy: Range<u32>) -> Vec<ListedConnection> {
    let all = numbers.clone().zip(connections(numbers));
    Vec::from_iter(all.map(|(number, connection)| ListedConnection {
        connection,
        is_busy: busy.contains(&number),
    }))
}

/// Delivers updates until none is due. Returns them, and the orphans that came back.
fn exchange(
    feed: &mut Feed,
    standby: &mut Standby,
    now: Instant,
    list: &ConnectionList,
    is_tickling: bool,
) -> (Vec<Update>, Vec<ClientConnection>) {
    let (mut updates, mut orphans) = (Vec::new(), Vec::new());
    while let Some(update) = feed.due(now, list, is_tickling) {
        assert!(update.opened.len() + update.closed.len() <= BATCH_MAX);
        orphans.extend(feed.answered(now, standby.apply(now, update.clone())));
        updates.push(update);
        assert!(updates.len() < 1000, "the exchange does not end");
    }
    (updates, orphans)
}

/// An owner and a standby that agree on `list`.
fn in_step(list: &ConnectionList) -> (Feed, Standby) {
    let (mut feed, mut standby) = (Feed::new(1), Standby::default());
    exchange(&mut feed, &mut standby, START, list, false);
    (feed, standby)
}

#[test]
fn only_changes_are_sent() {
    let (mut feed, mut standby) = in_step(&list(0..5000));
    let (updates, _) = exchange(&mut feed, &mut standby, START, &list(2..5003), false);
    assert_eq!(updates.len(), 1);
    assert_eq!(updates[0].closed, connections(0..2));
    assert_eq!(updates[0].opened, listed(5000..5003, 0..0));
    assert_eq!(standby.take(START).all, connections(2..5003));
}

#[test]
fn a_standby_knows_which_connections_were_idle_last() {
    let (mut feed, mut standby) = in_step(&ConnectionList::new(listed(0..4, 0..2)));
    standby.keep(START, connections(4..5));
    let later = ConnectionList::new(listed(0..4, 1..4));
    let update = feed.due(START, &later, true).unwrap();
    assert_eq!(update.opened.len(), 3);
    standby.apply(START, update);
    let expected = Orphans {
        idle: connections(0..1),
        all: connections(0..5),
    };
    assert_eq!(standby.take(START), expected);
}

#[test]
fn a_held_orphan_is_tickled_only_after_the_wait() {
    let mut schedule = Schedule::default();
    schedule.add(START, connections(0..1));
    schedule.hold(connections(0..2));
    assert_eq!(schedule.burst(START, |_| true), connections(0..1));
    assert_eq!(schedule.unfinished().count(), 2);
    schedule.add_held(START + BURST_INTERVAL);
    let burst = schedule.burst(START + BURST_INTERVAL, |_| true);
    assert_eq!(burst, connections(1..2));
}

#[test]
fn a_postponed_burst_loses_no_orphan() {
    let mut schedule = Schedule::default();
    let later = START + Duration::from_millis(50);
    schedule.add(START, connections(0..3));
    schedule.postpone(later);
    assert_eq!(schedule.next_at(), Some(later));
    assert_eq!(schedule.burst(START, |_| true), []);
    assert_eq!(schedule.burst(later, |_| true), connections(0..3));
}

#[test]
fn an_owner_without_connections_falls_silent() {
    let (mut feed, mut standby) = in_step(&list(0..3));
    exchange(&mut feed, &mut standby, START, &list(0..0), false);
    assert_eq!(feed.due(START + RETENTION, &list(0..0), false), None);
    assert_eq!(standby.take(START).all, []);
}

#[test]
fn a_heartbeat_refills_a_restarted_standby() {
    let idle = list(0..3000);
    let (mut feed, _) = in_step(&idle);
    assert_eq!(feed.due(START + HEARTBEAT / 2, &idle, false), None);
    let mut restarted = Standby::default();
    let (updates, _) = exchange(&mut feed, &mut restarted, START + HEARTBEAT, &idle, false);
    assert!(updates[0].opened.is_empty());
    assert_eq!(restarted.take(START).all, connections(0..3000));
}

#[test]
fn a_lost_reply_repeats_one_update() {
    let (mut feed, mut standby) = in_step(&list(0..3));
    let lost = feed.due(START, &list(1..4), false).unwrap();
    standby.apply(START, lost.clone());
    let (updates, orphans) = exchange(&mut feed, &mut standby, START, &list(2..5), false);
    assert_eq!((&updates[0], updates.len(), orphans), (&lost, 2, vec![]));
    assert_eq!(standby.take(START).all, connections(2..5));
}

#[test]
fn a_node_that_declines_gets_no_address() {
    let (mut feed, busy) = (Feed::new(1), list(0..3));
    for now in [START, START + DECLINED_PAUSE] {
        assert_eq!(feed.due(now, &busy, false).unwrap().opened, []);
        feed.answered(now, UpdateReply::Declined);
        assert_eq!(feed.due(now + HEARTBEAT, &busy, false), None);
    }
    assert_eq!(feed.due(START + RETENTION, &list(0..0), false), None);
}

#[test]
fn the_next_owner_keeps_orphans_until_it_has_tickled_them() {
    for (is_tickling, kept) in [(true, 0..2100), (false, 2048..2100)] {
        let (_, mut standby) = in_step(&list(0..2048));
        let (mut next, own) = (Feed::new(2), list(2048..2100));
        let (_, orphans) = exchange(&mut next, &mut standby, START, &own, true);
        assert_eq!(orphans, connections(0..2048));
        exchange(&mut next, &mut standby, START, &own, is_tickling);
        assert_eq!(standby.take(START).all, connections(kept));
    }
}

#[test]
fn a_late_update_of_a_former_owner_changes_nothing() {
    let (mut former, mut standby) = in_step(&list(0..3));
    exchange(&mut Feed::new(2), &mut standby, START, &list(5..7), false);
    let late = former.due(START, &list(0..4), false).unwrap();
    assert_eq!(standby.apply(START, late), UpdateReply::OutOfStep);
    assert_eq!(standby.take(START).all, connections(5..7));
}

#[test]
fn a_standby_forgets_an_owner_without_a_successor() {
    for (after, kept) in [(RETENTION / 2, 0..6), (RETENTION, 0..0)] {
        let (_, mut standby) = in_step(&list(0..3));
        standby.keep(START, connections(3..6));
        standby.expire(START + after);
        assert_eq!(standby.take(START + after).all, connections(kept));
    }
}

#[test]
fn newer_orphans_displace_older_ones_at_the_limit() {
    let max = CONNECTIONS_MAX as u32;
    let full = list(1..max + 5);
    assert_eq!(full.as_slice().len(), CONNECTIONS_MAX);
    let mut standby = Standby::default();
    standby.keep(START, connections(0..1));
    standby.keep(START, connections(1..max + 1));
    assert!(standby.take(START).all == connections(1..max + 1));
}

/// Runs a schedule to its end, and returns every tickle with its time.
fn run(
    mut schedule: Schedule,
    wanted: impl Fn(&ClientConnection) -> bool,
) -> Vec<(Duration, ClientConnection)> {
    let mut sent = Vec::new();
    while let Some(now) = schedule.next_at() {
        let burst = schedule.burst(now, &wanted);
        assert!(burst.len() <= BURST);
        assert_eq!(schedule.burst(now + BURST_INTERVAL / 2, &wanted), []);
        sent.extend(burst.into_iter().map(|c| (now - START, c)));
    }
    assert_eq!(schedule.unfinished().count(), 0);
    sent
}

#[test]
fn each_wanted_orphan_is_tickled_five_times() {
    let (mut schedule, both) = (Schedule::default(), connections(0..2));
    schedule.add(START, both.clone());
    schedule.add(START, both.clone());
    let expected = [0, 150, 700, 2000, 5000].map(|ms| (Duration::from_millis(ms), both[0]));
    assert_eq!(run(schedule, |c| *c == both[0]), expected);
}

#[test]
fn tickles_continue_until_a_route_is_due() {
    let mut schedule = Schedule::new(START + Duration::from_secs(10));
    let both = connections(0..2);
    schedule.add(START, both.clone());
    let times = [0, 150, 700, 2000, 5000, 8000, 11_000];
    let expected = times.map(|ms| (Duration::from_millis(ms), both[0]));
    assert_eq!(run(schedule, |c| *c == both[0]), expected);
}

#[test]
fn repeats_wait_for_all_first_attempts() {
    let (mut schedule, all) = (Schedule::default(), connections(0..10_000));
    schedule.add(START, all.clone());
    let sent = run(schedule, |_| true);
    assert_eq!(sent.len(), all.len() * (PAUSES.len() + 1));
    assert!(sent[..all.len()].iter().map(|(_, c)| c).eq(&all));
    assert_eq!(sent[all.len() - 1].0, Duration::from_millis(498));
}

#[test]
fn only_tcp_ports_of_proxied_frontends_are_tickled() {
    let mut config = config(vec![backend("b", Vec::new())]);
    config.frontends = [515, 631, 137].map(|p| frontend("f", "b", p)).to_vec();
    config.frontends[1].forward = ForwardMode::Direct;
    config.frontends[2].listeners = vec![PortRange::one(Protocol::Udp, 137)];
    let ClientConnection { vip, client } = connections(0..1)[0];
    let vip = vip.ip();
    config.virtual_ips = vec![VirtualIp {
        name: "v".into(),
        address: vip,
        prefix: 24,
        routing: Default::default(),
        floating: Default::default(),
    }];
    let is_proxied =
        |ip, port| ClientConnection::new((ip, port).into(), client).is_proxied(&config);
    let ports = [515, 631, 137, 22].map(|port| is_proxied(vip, port));
    assert_eq!(ports, [true, false, false, false]);
    assert!(!is_proxied(client.ip(), 515));
}
