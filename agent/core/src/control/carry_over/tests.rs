//! Tests of the lists, and of the end of a carry-over.

use super::*;
use crate::base::id::NodeId;
use crate::model::{AdminState, Floating, VirtualIp};
use crate::state::AdminRecord;
use crate::state::command::DrainEnd;
use crate::testing::{at_ms, frontend, node};
use std::net::Ipv4Addr;
use std::sync::Arc;

const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 100));
const MAC: Mac = [2, 0, 0, 0, 0, 1];
const HOUR_MS: u64 = 3_600_000;

fn facts() -> Facts {
    let mut facts = Facts::default();
    let config = Arc::make_mut(&mut facts.config);
    config.frontends = vec![frontend("f", "b", 9100)];
    config.virtual_ips = vec![VirtualIp {
        name: "v".to_owned(),
        address: VIP,
        prefix: 24,
        routing: Default::default(),
        floating: Floating::default(),
    }];
    facts
}

fn facts_with(admin: AdminRecord) -> Facts {
    Facts {
        node_admin: [(node(1), admin)].into(),
        ..facts()
    }
}

fn connection(port: u16) -> ClientConnection {
    ClientConnection {
        vip: (VIP, 9100).into(),
        client: ([10, 0, 0, 7], port).into(),
    }
}

fn sessions(ports: impl IntoIterator<Item = u16>, is_job: bool) -> Connections {
    let session = |client| CarriedSession {
        client,
        server: Some(ServerId(1)),
        uses_slot: true,
        is_job,
        started: Timestamp(1),
        bytes_in: 0,
        bytes_out: 0,
    };
    ports
        .into_iter()
        .map(connection)
        .map(|c| (c, Some(session(c.client))))
        .collect()
}

fn ports<T>(listed: &BTreeMap<ClientConnection, T>) -> Vec<u16> {
    listed.keys().map(|c| c.client.port()).collect()
}

/// Node 1 after a move at time 0. `in_stack` are the connections of its TCP stack.
fn moved(in_stack: &[ClientConnection], open: &Connections) -> Finishing {
    let remainder = Remainder {
        macs: [(VIP, MAC)].into(),
        connections: in_stack.to_vec(),
    };
    Finishing::new(at_ms(0), &facts(), remainder, open)
}

/// The decision at `ms` about one session, while an owner answers.
fn end_at(ms: u64, facts: &Facts, is_job: bool) -> Option<FinishEnd> {
    let open = sessions([1], is_job);
    let mut finishing = moved(&[], &open);
    finishing.on_owner(node(2), at_ms(ms));
    finishing.list(at_ms(ms), &open);
    finishing.end(at_ms(ms), facts, node(1), None)
}

#[test]
fn a_cluster_needs_a_proxy_and_the_setting() {
    let mut facts = facts();
    assert_eq!(check_cluster(&facts), Ok(()));
    Arc::make_mut(&mut facts.config).on_move = OnMove::Reset;
    assert_eq!(check_cluster(&facts), Err(ResetCause::TurnedOff));
    Arc::make_mut(&mut facts.config).virtual_ips[0]
        .routing
        .routed = true;
    assert_eq!(check_cluster(&facts), Err(ResetCause::Routed));
    Arc::make_mut(&mut facts.config).frontends.clear();
    assert_eq!(check_cluster(&facts), Err(ResetCause::NoProxy));
}

#[test]
fn a_list_has_only_proxied_connections_and_shrinks_until_it_is_done() {
    let local = ClientConnection {
        vip: (VIP, 22).into(),
        ..connection(4)
    };
    let mut finishing = moved(&[connection(2), local], &sessions([1], true));
    let open = sessions([1, 3], true);
    assert_eq!(ports(&finishing.list(at_ms(999), &open)), [1, 2]);
    finishing.on_owner(node(2), at_ms(999));
    assert_eq!(ports(&finishing.list(at_ms(1000), &open)), [1]);
    assert!(finishing.has_jobs());
    finishing.on_owner(node(2), at_ms(1500));
    let none = Connections::new();
    for (ms, end) in [(1999, None), (2000, Some(FinishEnd::Done))] {
        finishing.list(at_ms(ms), &none);
        assert!(!finishing.has_jobs());
        assert_eq!(finishing.end(at_ms(ms), &facts(), node(1), None), end);
    }
}

#[test]
fn jobs_come_first_at_the_connection_limit() {
    let mut open = sessions(1..=CARRIED_MAX as u16, false);
    open.extend(sessions([60_000], true));
    let listed = moved(&[connection(0)], &open).list(at_ms(0), &open);
    assert_eq!(listed.len(), CARRIED_MAX);
    assert!(listed.contains_key(&connection(60_000)));
    assert!(!listed.contains_key(&connection(0)));
}

#[test]
fn only_a_job_or_a_patch_outlasts_the_hour() {
    let limit = Some(FinishEnd::TimeLimit);
    assert_eq!(end_at(HOUR_MS - 1, &facts(), false), None);
    assert_eq!(end_at(9 * HOUR_MS, &facts(), true), None);
    assert_eq!(end_at(HOUR_MS, &facts(), false), limit);
    let later = Some(Timestamp(2 * HOUR_MS));
    let patch = Some(AdminState::Maintenance);
    for (then, deadline, end) in [
        (patch, later, None),
        (patch, None, None),
        (None, later, limit),
    ] {
        let facts = facts_with(AdminRecord {
            state: AdminState::Drain,
            then,
            deadline,
            ..AdminRecord::default()
        });
        assert_eq!(end_at(HOUR_MS, &facts, false), end, "{then:?} {deadline:?}");
    }
}

#[test]
fn maintenance_keeps_only_jobs_and_a_deadline_keeps_nothing() {
    for (ms, ended, is_job, end) in [
        (999, None, false, None),
        (1000, None, false, Some(FinishEnd::Maintenance)),
        (1000, None, true, None),
        (0, Some(DrainEnd::Deadline), true, Some(FinishEnd::Deadline)),
    ] {
        let facts = facts_with(AdminRecord {
            state: AdminState::Maintenance,
            ended,
            ..AdminRecord::default()
        });
        assert_eq!(end_at(ms, &facts, is_job), end, "{ms} ms, job: {is_job}");
    }
}

#[test]
fn the_setting_ends_a_running_carry_over() {
    let mut facts = facts();
    Arc::make_mut(&mut facts.config).on_move = OnMove::Reset;
    assert_eq!(end_at(0, &facts, true), Some(FinishEnd::TurnedOff));
}

#[test]
fn without_an_owner_the_connections_end_after_the_pause() {
    let mut finishing = moved(&[], &sessions([1], true));
    assert_eq!(finishing.on_owner(node(2), at_ms(1000)), at_ms(3000));
    assert_eq!(finishing.on_owner(node(2), at_ms(500)), at_ms(3000));
    for (ms, end) in [(32_999, None), (33_000, Some(FinishEnd::NoOwner))] {
        assert_eq!(finishing.end(at_ms(ms), &facts(), node(1), None), end);
    }
}

#[test]
fn a_pause_ends_neither_a_small_job_nor_its_close() {
    let facts = facts_with(AdminRecord {
        state: AdminState::Maintenance,
        ..AdminRecord::default()
    });
    let idle = sessions([1], false);
    for is_frozen in [true, false] {
        let open = sessions([1, 2], true);
        let mut finishing = moved(&[], &open);
        finishing.list(at_ms(250), &open);
        let first = if is_frozen { 8000 } else { 500 };
        for ms in (first..17_000).step_by(250) {
            assert_eq!(ports(&finishing.list(at_ms(ms), &idle)), [1, 2], "{ms} ms");
            assert_eq!(finishing.end(at_ms(ms), &facts, node(1), None), None);
            if ms >= 8000 {
                finishing.on_owner(node(2), at_ms(ms));
            }
        }
        assert_eq!(finishing.list(at_ms(17_000), &idle), idle);
        assert!(!finishing.has_jobs());
    }
}

#[test]
fn a_pause_before_the_first_list_ends_no_small_job() {
    for (began, is_accident, is_kept) in
        [(100, false, false), (100, true, true), (5000, false, true)]
    {
        let open = sessions([1], true);
        let remainder = Remainder {
            macs: [(VIP, MAC)].into(),
            connections: Vec::new(),
        };
        let mut finishing = Finishing::new(at_ms(began), &facts(), remainder, &open);
        finishing.allow_for_pause(at_ms(0), is_accident);
        finishing.list(at_ms(began), &open);
        finishing.on_owner(node(2), at_ms(began));
        finishing.list(at_ms(began + 250), &sessions([1], false));
        assert_eq!(finishing.has_jobs(), is_kept, "{began} ms, {is_accident}");
    }
}

/// The second in which the carry-over ends, given each second's owner and misdirected client.
fn misdirected_at(owner: fn(u64) -> Option<NodeId>, client: fn(u64) -> Option<u64>) -> Option<u64> {
    let mut finishing = moved(&[], &sessions([1], true));
    let mut clients = MisdirectedClients::default();
    (0..200).find(|&second| {
        let now = at_ms(second * 1000);
        if let Some(owner) = owner(second) {
            finishing.on_owner(owner, now);
        }
        if let Some(client) = client(second) {
            clients.record(now, [10, 0, 1, client as u8].into());
        }
        finishing.end(now, &facts(), node(1), clients.since()) == Some(FinishEnd::Misdirected)
    })
}

#[test]
fn only_several_clients_for_some_seconds_show_a_misdirecting_network() {
    let end = |client| misdirected_at(|_| Some(node(2)), client);
    assert_eq!(end(|s| Some(s % 3)), Some(11));
    assert_eq!(end(|s| Some(s % 2)), None, "two busy devices");
    assert_eq!(end(|s| (s % 6 == 0).then_some(s)), None, "rare devices");
    assert_eq!(end(|s| (s % 30 < 4).then_some(s)), None, "short bursts");
}

#[test]
fn the_network_gets_time_to_find_each_owner() {
    let end = |owner| misdirected_at(owner, Some);
    assert_eq!(end(|s| (s >= 10).then(|| node(2))), Some(21));
    assert_eq!(end(|s| Some(node(if s < 10 { 2 } else { 3 }))), Some(21));
    assert_eq!(end(|s| (!(5..10).contains(&s)).then(|| node(2))), Some(21));
}

#[test]
fn a_misdirecting_network_is_an_event() {
    for (end, has_event) in [(FinishEnd::Misdirected, true), (FinishEnd::Done, false)] {
        let event = end.event(&facts(), node(1), Timestamp(1));
        assert_eq!(event.is_some(), has_event);
    }
}

fn list(term: u64, sequence: u64, ports: &[u16]) -> CarriedList {
    CarriedList {
        term,
        sequence,
        has_released: true,
        macs: [(VIP, MAC)].into(),
        connections: sessions(ports.iter().copied(), true),
    }
}

#[test]
fn an_overtaken_list_is_ignored() {
    let mut ledger = Ledger::default();
    for (term, sequence, port, passed) in [(5, 2, 1, 1), (5, 1, 2, 1), (4, 9, 3, 1), (6, 1, 4, 4)] {
        ledger.receive(at_ms(0), node(1), list(term, sequence, &[port]));
        assert_eq!(ports(&ledger.passed(&Connections::new())), [passed]);
    }
}

#[test]
fn each_handover_needs_its_own_list() {
    let mut ledger = Ledger::default();
    ledger.receive(at_ms(0), node(1), list(5, 1, &[]));
    assert!(ledger.has_list(node(1), 5, at_ms(0)));
    assert!(!ledger.has_list(node(1), 6, at_ms(0)));
    assert!(!ledger.has_list(node(2), 5, at_ms(0)));
    let regained = CarriedList {
        has_released: false,
        ..list(5, 2, &[])
    };
    ledger.receive(at_ms(0), node(1), regained);
    assert!(!ledger.has_list(node(1), 5, at_ms(0)));
}

#[test]
fn a_reused_port_belongs_to_the_latest_owner() {
    for (earlier, later) in [(node(1), node(2)), (node(2), node(1))] {
        let mut ledger = Ledger::default();
        ledger.receive(at_ms(0), later, list(6, 1, &[2, 3]));
        ledger.receive(at_ms(0), earlier, list(5, 1, &[1, 2, 3]));
        let passed = ledger.passed(&sessions([3], false));
        assert_eq!(ports(&passed), [1, 2]);
        assert_eq!(passed[&connection(1)].node, earlier);
        assert_eq!(passed[&connection(2)].node, later);
    }
}

#[test]
fn a_silent_former_owner_is_forgotten_but_not_for_a_freeze_of_this_node() {
    for (timeout_ms, forgotten_at) in [(300, 12_000), (20_000, 20_000)] {
        let timeout = Duration::from_millis(timeout_ms);
        let mut ledger = Ledger::default();
        ledger.receive(at_ms(0), node(1), list(5, 1, &[1]));
        ledger.expire(at_ms(HOUR_MS), timeout, true);
        assert!(!ledger.is_empty());
        ledger.receive(at_ms(HOUR_MS), node(1), list(5, 2, &[1]));
        for ms in (0..=forgotten_at).step_by(250) {
            ledger.expire(at_ms(HOUR_MS + ms), timeout, true);
            assert_eq!(ledger.is_empty(), ms == forgotten_at, "{ms} ms");
        }
    }
}

#[test]
fn only_the_jobs_of_a_silent_former_owner_wait_for_it() {
    for (timeout_ms, forgotten_at) in [(300, 2000), (5000, 5000)] {
        let mut ledger = Ledger::default();
        let mut mixed = list(5, 1, &[1]);
        mixed.connections.extend(sessions([2], false));
        ledger.receive(at_ms(0), node(1), mixed);
        for ms in (0..12_000).step_by(250) {
            ledger.expire(at_ms(ms), Duration::from_millis(timeout_ms), true);
            let kept: &[u16] = if ms < forgotten_at { &[1, 2] } else { &[1] };
            assert_eq!(ports(&ledger.passed(&Connections::new())), kept, "{ms} ms");
        }
    }
}

#[test]
fn the_strongest_order_is_repeated_until_its_session_ends() {
    let mut ledger = Ledger::default();
    ledger.receive(at_ms(0), node(1), list(5, 1, &[1, 2]));
    for order in [
        SessionOrder::Leave,
        SessionOrder::Kill,
        SessionOrder::Expire,
    ] {
        ledger.order(connection(1), order);
    }
    ledger.order(connection(3), SessionOrder::Kill);
    for sequence in [2, 3] {
        let orders = ledger.receive(at_ms(0), node(1), list(5, sequence, &[1, 2]));
        assert_eq!(
            orders,
            BTreeMap::from([(connection(1), SessionOrder::Kill)])
        );
    }
    let mut reused = list(7, 4, &[1]);
    for session in reused.connections.values_mut().flatten() {
        session.started = Timestamp(2);
    }
    assert!(ledger.receive(at_ms(0), node(1), reused).is_empty());
}

#[test]
fn a_node_without_the_vip_keeps_a_list_for_the_whole_pause() {
    let mut ledger = Ledger::default();
    ledger.receive(at_ms(0), node(1), list(5, 1, &[1]));
    for ms in (0..=32_000).step_by(250) {
        // The lease outlasts the start of the outage, and returns briefly.
        let owns_vip = ms < 1500 || (9000..10_500).contains(&ms);
        ledger.expire(at_ms(ms), Duration::from_millis(1600), owns_vip);
        assert_eq!(ledger.is_empty(), ms == 32_000, "{ms} ms");
    }
}

#[test]
fn a_silent_owner_is_awaited_until_its_list_arrives_or_for_twelve_seconds() {
    for (listed_at, done_at) in [(500, 13_000), (6000, 6000)] {
        let mut awaited = AwaitedLists::default();
        let mut ledger = Ledger::default();
        awaited.on_owner_heard(at_ms(1000), node(1));
        assert_eq!(awaited.until(), None, "it may still own the VIP");
        assert!(awaited.on_hold(at_ms(3000), |_| true));
        assert!(!awaited.on_hold(at_ms(3300), |_| true));
        // A list from before the last lease describes an earlier pause.
        ledger.receive(at_ms(listed_at), node(1), list(5, 1, &[1]));
        for ms in (listed_at.max(3500)..=done_at).step_by(500) {
            assert_eq!(awaited.until(), Some(at_ms(13_000)), "{ms} ms");
            awaited.end(&awaited.clone().completed(at_ms(ms), &ledger));
        }
        assert_eq!(awaited.until(), None);
    }
}

#[test]
fn a_handover_delays_the_tickles_until_its_list_arrives_or_for_a_second() {
    let mut awaited = AwaitedLists::default();
    awaited.on_owner_heard(at_ms(900), node(1));
    assert!(!awaited.awaits_handover(at_ms(1000)), "it may be dead");
    awaited.on_release(at_ms(1000), node(1), 5);
    assert!(awaited.awaits_handover(at_ms(1000)));
    // The release has overtaken this lease.
    awaited.on_owner_heard(at_ms(1010), node(1));
    assert!(awaited.awaits_handover(at_ms(1999)));
    assert!(!awaited.awaits_handover(at_ms(2000)));

    let mut ledger = Ledger::default();
    ledger.receive(at_ms(1100), node(1), list(5, 1, &[1]));
    awaited.end(&awaited.clone().completed(at_ms(1100), &ledger));
    assert!(!awaited.awaits_handover(at_ms(1100)));
}

#[test]
fn a_handover_delays_the_resets_until_its_list_arrives_or_for_twelve_seconds() {
    for (listed_at, done_at) in [(None, 13_000), (Some(6000), 6000)] {
        let mut awaited = AwaitedLists::default();
        let mut ledger = Ledger::default();
        awaited.on_release(at_ms(1000), node(1), 5);
        for ms in (1000..=done_at).step_by(500) {
            assert_eq!(awaited.until(), Some(at_ms(13_000)), "{ms} ms");
            if listed_at == Some(ms) {
                ledger.receive(at_ms(ms), node(1), list(5, 1, &[1]));
            }
            awaited.end(&awaited.clone().completed(at_ms(ms), &ledger));
        }
        assert_eq!(awaited.until(), None);
    }
}

#[test]
fn the_handover_of_a_survivor_is_awaited_unless_its_list_has_arrived() {
    let mut awaited = AwaitedLists::default();
    awaited.on_owner_heard(at_ms(900), node(1));
    awaited.on_survivor_release(at_ms(1000), node(1));
    assert!(awaited.on_hold(at_ms(1010), |_| true));
    assert!(awaited.awaits_handover(at_ms(1999)));
    assert_eq!(awaited.until(), Some(at_ms(12_900)), "jobs wait longer");

    let mut ledger = Ledger::default();
    ledger.receive(at_ms(1100), node(1), list(5, 1, &[1]));
    awaited.end(&awaited.clone().completed(at_ms(1100), &ledger));
    // The survivor repeats its beacon.
    awaited.on_survivor_release(at_ms(1200), node(1));
    assert!(!awaited.awaits_handover(at_ms(1200)));
}

#[test]
fn a_witness_and_a_long_gone_owner_are_not_awaited() {
    let mut awaited = AwaitedLists::default();
    awaited.on_owner_heard(at_ms(0), node(1));
    awaited.on_owner_heard(at_ms(11_000), node(3));
    assert!(!awaited.on_hold(at_ms(12_000), |n| n != node(3)));
    assert_eq!(awaited.until(), None);
}

#[test]
fn an_agent_that_has_heard_no_owner_awaits_each_server_until_it_hears_it() {
    let mut awaited = AwaitedLists::default();
    awaited.on_first_hold(at_ms(3000), at_ms(0), false, [node(1), node(3)].into_iter());
    assert!(awaited.on_hold(at_ms(3000), |_| true));
    awaited.on_heard(at_ms(3100), node(3));
    assert_eq!(awaited.until(), Some(at_ms(12_000)));
    awaited.on_heard(at_ms(5000), node(1));
    awaited.on_heard(at_ms(5500), node(1));
    assert_eq!(awaited.until(), Some(at_ms(5000) + LIST_WAIT_AFTER_START));

    let mut awaited = AwaitedLists::default();
    awaited.on_owner_heard(at_ms(500), node(1));
    awaited.on_first_hold(at_ms(3000), at_ms(0), false, [node(1), node(3)].into_iter());
    assert!(!awaited.on_hold(at_ms(3000), |n| n == node(3)));
}

#[test]
fn the_list_of_a_node_that_owns_the_vip_again_is_forgotten() {
    let mut awaited = AwaitedLists::default();
    let mut ledger = Ledger::default();
    ledger.receive(at_ms(1000), node(1), list(5, 1, &[1]));
    // The first is a lease that the list has overtaken.
    for (heard_at, is_kept) in [(1100, true), (6000, false)] {
        awaited.on_owner_heard(at_ms(heard_at), node(1));
        ledger.forget_regained(&awaited);
        assert_eq!(!ledger.is_empty(), is_kept);
    }
}
