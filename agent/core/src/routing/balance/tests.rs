//! Tests of server selection.
mod shares;

use super::*;
use crate::base::id::ServerId;
use crate::model::{AdminState, OnDown, Persistence, SendProxy, Source, StickyPolicy};
use crate::routing::view::Substitute;
use crate::state::stick::{StickEntry, StickIndex};
use crate::testing::binding;
use std::sync::Arc;
use std::time::Duration;

#[derive(Default)]
struct FakeLoads {
    sessions: BTreeMap<u32, u32>,
    seed: u64,
}
impl Loads for FakeLoads {
    fn sessions(&self, s: &ServerView) -> u32 {
        self.sessions.get(&s.id.0).copied().unwrap_or(0)
    }
    fn random(&mut self) -> u64 {
        self.seed += 1;
        mix(self.seed)
    }
}

pub(in crate::routing) fn server(id: u32, weight: u16) -> ServerView {
    ServerView {
        id: ServerId(id),
        name: format!("s{id}"),
        address: Some(IpAddr::from([10, 0, 0, id as u8])),
        port: None,
        weight,
        share: u32::from(weight) * 100,
        backup: false,
        maxconn: 0,
        minconn: 0,
        admin: AdminState::Ready,
        sticky: StickyPolicy::Honour,
        up: true,
        warms: false,
        failing: false,
        has_direct_fault: false,
        liveness: Liveness::Heard,
        overdue_ports: [].into(),
        hang: None,
        shunned_by: Default::default(),
        dead: false,
        restarting: false,
        cut: None,
        substitute: None,
        reclaimed: false,
    }
}

pub(in crate::routing) fn backend(balance: Balance, servers: Vec<ServerView>) -> BackendView {
    let s = Duration::from_secs;
    let persistence = Some(Persistence {
        expire: s(1800),
        table: "b".into(),
        ..Persistence::default()
    });
    BackendView {
        name: "b".into(),
        balance,
        persistence,
        table: "b".into(),
        on_down: OnDown::Purge,
        fullconn: 0,
        connect_timeout: s(5),
        server_timeout: s(0),
        server_fin_timeout: s(0),
        keepalive: s(0),
        queue_timeout: s(5),
        send_proxy: SendProxy::Off,
        source: Source::Auto,
        server_close: false,
        maxqueue: 0,
        retries: 3,
        redispatch: true,
        pins: Arc::default(),
        servers,
    }
}

fn info(client: IpAddr) -> ClientInfo {
    let to = IpAddr::from([10, 0, 0, 100]);
    ClientInfo {
        client,
        to,
        is_away: false,
    }
}

fn client(n: u32) -> IpAddr {
    IpAddr::V4((0x0a4d_0000 + n).into())
}

/// The picks for the new clients `0..n`, which share one round-robin state.
fn picks(b: &BackendView, turns: &mut RoundRobinState, n: u32) -> Vec<Pick> {
    let (stick, mut loads) = (StickTable::default(), FakeLoads::default());
    let next = |c| {
        pick(
            b,
            &stick,
            info(client(c)),
            Timestamp(0),
            turns,
            &mut loads,
            &[],
        )
    };
    (0..n).map(next).collect()
}

/// Adds the picks to each server's count.
fn tally(picks: Vec<Pick>, count: &mut [u32]) {
    for (c, pick) in picks.into_iter().enumerate() {
        match pick {
            Pick::Balanced(i) => count[i] += 1,
            other => panic!("client {c}: {other:?}"),
        }
    }
}

/// How often each server is chosen for `n` different new clients.
fn shares(b: &BackendView, n: u32) -> Vec<u32> {
    let mut count = vec![0; b.servers.len()];
    tally(picks(b, &mut RoundRobinState::default(), n), &mut count);
    count
}

/// The pick for a client without a binding, with no earlier pick and no load.
fn first_pick(b: &BackendView, info: ClientInfo) -> Pick {
    let (mut turns, mut loads) = (RoundRobinState::default(), FakeLoads::default());
    let stick = StickTable::default();
    pick(b, &stick, info, Timestamp(0), &mut turns, &mut loads, &[])
}

/// The pick for `client(7)` without a binding.
fn unbound(b: &BackendView, loads: &mut FakeLoads) -> Pick {
    one(b, &StickTable::default(), loads, &[])
}

/// Servers numbered from 1, with these weights.
fn weighted(balance: Balance, weights: &[u16]) -> BackendView {
    let servers = (1..).zip(weights).map(|(id, weight)| server(id, *weight));
    backend(balance, servers.collect())
}

fn one(b: &BackendView, stick: &StickTable, loads: &mut FakeLoads, tried: &[usize]) -> Pick {
    let (info, mut turns) = (info(client(7)), RoundRobinState::default());
    pick(b, stick, info, Timestamp(1), &mut turns, loads, tried)
}

fn bound_to(id: u32) -> StickTable {
    let b = backend(Balance::RoundRobin, vec![server(id, 1)]);
    let mut t = StickIndex::default();
    let entry = binding(ServerId(id), id as u8, Timestamp(0), 60);
    t.put(b.stick_key(client(7)).unwrap(), entry, 10);
    t.table().clone()
}

#[test]
fn roundrobin_shares_by_weight_and_never_in_bursts() {
    assert_eq!(
        shares(&weighted(Balance::RoundRobin, &[5, 1, 2]), 800),
        [500, 100, 200]
    );
    let b = weighted(Balance::RoundRobin, &[2, 1]);
    let order = picks(&b, &mut RoundRobinState::default(), 6);
    assert_eq!(order, [0, 1, 0, 0, 1, 0].map(Pick::Balanced));
}

#[test]
fn only_weights_above_zero_get_a_share() {
    for balance in [Balance::RoundRobin, Balance::Source, Balance::Random] {
        let got = shares(&weighted(balance, &[256, 1, 0]), 20_000);
        assert!(got[1] > 0, "{balance:?}: {got:?}");
        assert_eq!(got[2], 0, "{balance:?}");
    }
}

#[test]
fn source_follows_weights_and_moves_only_a_removed_servers_clients() {
    let mut b = weighted(Balance::Source, &[1, 2, 1]);
    let got = shares(&b, 40_000);
    for (got, want) in got.iter().zip([10_000, 20_000, 10_000]) {
        assert!(got.abs_diff(want) < want / 4, "{got} of {want}");
    }
    let choose = |b: &BackendView, c| first_pick(b, info(client(c)));
    let before: Vec<Pick> = (0..5000).map(|c| choose(&b, c)).collect();
    b.servers[2].up = false;
    for (c, was) in before.iter().enumerate() {
        let now = choose(&b, c as u32);
        if *was == Pick::Balanced(2) {
            assert_ne!(now, *was)
        } else {
            assert_eq!(now, *was)
        }
    }
}

#[test]
fn leastconn_counts_sessions_per_weight_and_rotates_on_ties() {
    let b = weighted(Balance::LeastConn, &[1, 2, 1]);
    let mut loads = FakeLoads {
        sessions: [(1, 3), (2, 4), (3, 3)].into(),
        ..FakeLoads::default()
    };
    assert_eq!(unbound(&b, &mut loads), Pick::Balanced(1));
    let quiet = picks(&b, &mut RoundRobinState::default(), 4);
    assert!(
        [0, 1, 2]
            .iter()
            .all(|i| quiet.contains(&Pick::Balanced(*i))),
        "{quiet:?}"
    );
}

#[test]
fn first_fills_servers_in_order() {
    let mut b = weighted(Balance::First, &[1, 1]);
    b.servers[0].maxconn = 2;
    let mut loads = FakeLoads::default();
    assert_eq!(unbound(&b, &mut loads), Pick::Balanced(0));
    loads.sessions.insert(1, 2);
    assert_eq!(unbound(&b, &mut loads), Pick::Balanced(1));
}

#[test]
fn sticky_client_returns_to_its_usable_server() {
    let mut b = weighted(Balance::First, &[1, 1]);
    let (stick, mut loads) = (bound_to(2), FakeLoads::default());
    assert_eq!(one(&b, &stick, &mut loads, &[]), Pick::Sticky(1));
    for (change, then) in [
        (
            (|s: &mut ServerView| s.admin = AdminState::Drain) as fn(&mut ServerView),
            Pick::Sticky(1),
        ),
        (|s| s.share = 0, Pick::Sticky(1)),
        (
            |s| {
                s.admin = AdminState::Drain;
                s.sticky = StickyPolicy::Move
            },
            Pick::Balanced(0),
        ),
        (|s| s.admin = AdminState::Maintenance, Pick::Balanced(0)),
        (|s| s.up = false, Pick::Balanced(0)),
        (|s| s.address = None, Pick::Balanced(0)),
        (|s| s.liveness = Liveness::Suspect, Pick::Balanced(0)),
    ] {
        b.servers[1] = server(2, 1);
        change(&mut b.servers[1]);
        assert_eq!(one(&b, &stick, &mut loads, &[]), then, "{:?}", b.servers[1]);
    }
    b.servers[1] = server(2, 1);
    assert_eq!(
        one(&b, &stick, &mut loads, &[1]),
        Pick::Balanced(0),
        "it failed for this connection"
    );
}

#[test]
fn binding_from_another_backend_selects_the_same_host() {
    let mut other = server(9, 1);
    other.address = Some(IpAddr::from([10, 0, 0, 2]));
    let b = backend(Balance::First, vec![server(1, 1), other]);
    assert_eq!(
        one(&b, &bound_to(2), &mut FakeLoads::default(), &[]),
        Pick::Sticky(1)
    );
}

#[test]
fn a_backup_serves_only_when_nothing_else_does() {
    let mut b = weighted(Balance::RoundRobin, &[1, 1, 1]);
    b.servers[1].backup = true;
    b.servers[2].backup = true;
    let (stick, mut loads) = (StickTable::default(), FakeLoads::default());
    assert_eq!(one(&b, &stick, &mut loads, &[]), Pick::Balanced(0));
    assert_eq!(
        one(&b, &stick, &mut loads, &[0]),
        Pick::Balanced(1),
        "the first backup"
    );
    assert_eq!(one(&b, &stick, &mut loads, &[0, 1, 2]), Pick::Nothing);
}

#[test]
fn clients_of_a_suspect_server_are_diverted_consistently() {
    let mut b = backend(Balance::RoundRobin, (1..=4).map(|n| server(n, 1)).collect());
    b.servers[1].liveness = Liveness::Suspect;
    let (mut turns, mut loads) = (RoundRobinState::default(), FakeLoads::default());
    let (stick, info) = (bound_to(2), info(client(7)));
    let mut go = || pick(&b, &stick, info, Timestamp(1), &mut turns, &mut loads, &[]);
    let first = go();
    assert!(matches!(first, Pick::Balanced(i) if i != 1), "{first:?}");
    assert!((0..5).all(|_| go() == first));
}

#[test]
fn workers_begin_their_turns_at_different_servers() {
    let b = backend(Balance::RoundRobin, (1..=4).map(|n| server(n, 1)).collect());
    let first = |worker| {
        let (mut turns, mut loads) = (RoundRobinStates::of_worker(worker), FakeLoads::default());
        let (stick, info, turns) = (StickTable::default(), info(client(1)), turns.of("b"));
        pick(&b, &stick, info, Timestamp(0), turns, &mut loads, &[])
    };
    let chosen: Vec<Pick> = (0..4).map(first).collect();
    assert_eq!(chosen, [0, 1, 2, 3].map(Pick::Balanced));
}

#[test]
fn a_server_that_may_be_cold_gets_new_clients_only_if_it_must() {
    let mut b = weighted(Balance::First, &[1, 1]);
    b.servers[0].liveness = Liveness::MayBeCold;
    let loads = &mut FakeLoads::default();
    assert_eq!(unbound(&b, loads), Pick::Balanced(1));
    assert_eq!(one(&b, &bound_to(1), loads, &[]), Pick::Sticky(0));
    assert_eq!(one(&b, &bound_to(2), loads, &[1]), Pick::Balanced(0));
    b.servers[1].liveness = Liveness::Suspect;
    assert_eq!(unbound(&b, loads), Pick::Balanced(0));
}

#[test]
fn a_suspect_server_is_better_than_none() {
    let mut b = weighted(Balance::RoundRobin, &[1, 1]);
    b.servers
        .iter_mut()
        .for_each(|s| s.liveness = Liveness::Suspect);
    assert!(matches!(
        unbound(&b, &mut FakeLoads::default()),
        Pick::Balanced(_)
    ));
}

#[test]
fn full_server_queues_sticky_clients_and_diverts_new_ones() {
    let mut b = weighted(Balance::First, &[1, 1]);
    b.servers.iter_mut().for_each(|s| s.maxconn = 1);
    let mut loads = FakeLoads {
        sessions: [(2, 1)].into(),
        ..FakeLoads::default()
    };
    assert_eq!(one(&b, &bound_to(2), &mut loads, &[]), Pick::Wait(1));
    assert_eq!(unbound(&b, &mut loads), Pick::Balanced(0));
    loads.sessions.insert(1, 1);
    assert_eq!(
        unbound(&b, &mut loads),
        Pick::WaitForAny,
        "of whichever server a slot is free first"
    );
    b.balance = Balance::Source;
    let hashed = hashed(&b, info(client(7)), &[0, 1]).unwrap();
    for sessions in [[(1, 1), (2, 1)].to_vec(), vec![(b.servers[hashed].id.0, 1)]] {
        loads.sessions = sessions.into_iter().collect();
        assert_eq!(
            unbound(&b, &mut loads),
            Pick::Wait(hashed),
            "a client belongs to a server by its hash, full or not"
        );
    }
}

#[test]
fn last_resort_backup_uses_its_own_queue() {
    let mut b = weighted(Balance::RoundRobin, &[1, 1]);
    b.servers[1].backup = true;
    b.servers.iter_mut().for_each(|s| s.maxconn = 1);
    let mut loads = FakeLoads {
        sessions: [(1, 1), (2, 1)].into(),
        ..FakeLoads::default()
    };
    let stick = StickTable::default();
    assert_eq!(open_to_new_clients(&b), [0]);
    assert_eq!(one(&b, &stick, &mut loads, &[]), Pick::WaitForAny);
    assert_eq!(one(&b, &stick, &mut loads, &[0]), Pick::Wait(1));
}

fn of(hash: HashKey) -> BackendView {
    weighted(Balance::Hash(hash), &[1, 2, 1])
}

fn there(b: &BackendView, n: u32, to: u8) -> usize {
    let info = ClientInfo {
        client: client(n),
        to: IpAddr::from([10, 0, 0, to]),
        is_away: false,
    };
    match first_pick(b, info) {
        Pick::Balanced(i) => i,
        other => panic!("{other:?}"),
    }
}

#[test]
fn source_hash_equals_balance_source() {
    let source = weighted(Balance::Source, &[1, 2, 1]);
    for n in 0..500 {
        assert_eq!(there(&of(HashKey::Src), n, 100), there(&source, n, 7));
    }
}

#[test]
fn destination_hash_selects_one_server_per_address() {
    let b = of(HashKey::Dst);
    for to in 100..140 {
        assert!((0..50).all(|n| there(&b, n, to) == there(&b, 0, to)));
    }
    let used: std::collections::BTreeSet<usize> = (100..140).map(|to| there(&b, 0, to)).collect();
    assert_eq!(used.len(), 3, "different addresses have different servers");
}

#[test]
fn combined_hash_uses_both_addresses_and_weights() {
    let b = of(HashKey::Both);
    let moved = (0..1000).filter(|n| there(&b, *n, 100) != there(&b, *n, 101));
    assert!(moved.count() > 400, "independent of each other");
    let mut count = [0u32; 3];
    for n in 0..4000 {
        count[there(&b, n, 100)] += 1;
    }
    for (got, want) in count.iter().zip([1000u32, 2000, 1000]) {
        assert!(got.abs_diff(want) < want / 4, "{count:?}");
    }
}

#[test]
fn hashed_client_queues_for_its_full_server() {
    let mut b = of(HashKey::Both);
    let i = there(&b, 7, 100);
    b.servers[i].maxconn = 1;
    let mut loads = FakeLoads::default();
    loads.sessions.insert(b.servers[i].id.0, 1);
    assert_eq!(unbound(&b, &mut loads), Pick::Wait(i));
}

/// Two servers. The pinned clients, including `client(7)`, go to the second.
fn pinned(balance: Balance) -> BackendView {
    let mut b = weighted(balance, &[1, 1]);
    let pin = |text: &str, server| (text.parse().unwrap(), server);
    b.pins = Arc::new(
        [pin("10.77.0.0/29", 1), pin("10.77.0.3", 0)]
            .into_iter()
            .collect(),
    );
    b
}

#[test]
fn pin_overrides_binding_and_algorithm() {
    for balance in ALL {
        let b = pinned(balance);
        for stick in [StickTable::default(), bound_to(1), bound_to(2)] {
            assert_eq!(
                one(&b, &stick, &mut FakeLoads::default(), &[]),
                Pick::Sticky(1)
            );
        }
    }
    assert_eq!(
        pinned(Balance::First).pinned(client(3)),
        Some(0),
        "the longest prefix"
    );
    assert_eq!(pinned(Balance::First).pinned(client(9)), None);
}

#[test]
fn pinned_client_is_refused_if_its_server_is_unusable() {
    let (stick, mut loads) = (bound_to(1), FakeLoads::default());
    for (change, then) in [
        (
            (|s: &mut ServerView| s.up = false) as fn(&mut ServerView),
            Pick::Nothing,
        ),
        (|s| s.admin = AdminState::Maintenance, Pick::Nothing),
        (|s| s.address = None, Pick::Nothing),
        (
            |s| {
                s.admin = AdminState::Drain;
                s.sticky = StickyPolicy::Move;
            },
            Pick::Nothing,
        ),
        (|s| s.admin = AdminState::Drain, Pick::Sticky(1)),
        (|s| s.share = 0, Pick::Sticky(1)),
        (|s| s.backup = true, Pick::Sticky(1)),
        (|s| s.liveness = Liveness::Suspect, Pick::Sticky(1)),
    ] {
        let mut b = pinned(Balance::RoundRobin);
        change(&mut b.servers[1]);
        assert_eq!(one(&b, &stick, &mut loads, &[]), then, "{:?}", b.servers[1]);
    }
    let b = pinned(Balance::RoundRobin);
    assert_eq!(
        one(&b, &stick, &mut loads, &[1]),
        Pick::Nothing,
        "it failed"
    );
}

#[test]
fn a_pinned_client_queues_although_other_servers_are_free() {
    let mut b = pinned(Balance::RoundRobin);
    b.servers[1].maxconn = 2;
    let mut loads = FakeLoads::default();
    loads.sessions.insert(2, 2);
    assert_eq!(unbound(&b, &mut loads), Pick::Wait(1));
}

#[test]
fn pin_to_a_missing_server_blocks_the_client() {
    let mut b = pinned(Balance::RoundRobin);
    let all = "0.0.0.0/0".parse().unwrap();
    b.pins = Arc::new([(all, usize::MAX)].into_iter().collect());
    assert_eq!(
        one(&b, &bound_to(1), &mut FakeLoads::default(), &[]),
        Pick::Nothing
    );
}

/// Two servers, and a third as the substitute of the second.
fn three(balance: Balance, now: bool) -> BackendView {
    let mut b = weighted(balance, &[1, 1, 1]);
    b.servers[1].up = !now;
    b.servers[2].substitute = Some(Substitute { of: 1, now });
    b
}

const ALL: [Balance; 5] = [
    Balance::RoundRobin,
    Balance::LeastConn,
    Balance::Source,
    Balance::First,
    Balance::Random,
];

#[test]
fn substitute_is_idle_while_its_primary_is_up() {
    for balance in ALL {
        assert_eq!(shares(&three(balance, false), 500)[2], 0, "{balance:?}");
    }
}

#[test]
fn substitute_takes_exactly_its_primarys_share() {
    for balance in [Balance::RoundRobin, Balance::Random, Balance::Source] {
        let up = shares(&three(balance, false), 2000);
        let down = shares(&three(balance, true), 2000);
        assert_eq!(down[1], 0, "{balance:?}");
        if balance == Balance::Source {
            assert_eq!((down[0], down[2]), (up[0], up[1]), "the same clients");
        }
        assert!(down[2].abs_diff(1000) < 200, "{balance:?}: {down:?}");
    }
}

#[test]
fn sticky_and_pinned_clients_move_to_the_substitute_and_back() {
    for (now, want) in [(true, 2), (false, 1)] {
        let mut b = three(Balance::RoundRobin, now);
        let mut loads = FakeLoads::default();
        assert_eq!(one(&b, &bound_to(2), &mut loads, &[]), Pick::Sticky(want));
        let client = crate::base::network::Network::of(client(7), 32);
        b.pins = Arc::new([(client, 1)].into_iter().collect());
        assert_eq!(one(&b, &bound_to(1), &mut loads, &[]), Pick::Sticky(want));
    }
}

#[test]
fn when_both_are_down_bound_clients_are_balanced_and_pinned_ones_refused() {
    let mut b = three(Balance::RoundRobin, true);
    b.servers[2].up = false;
    let mut loads = FakeLoads::default();
    assert_eq!(one(&b, &bound_to(2), &mut loads, &[]), Pick::Balanced(0));
    let client = crate::base::network::Network::of(client(7), 32);
    b.pins = Arc::new([(client, 1)].into_iter().collect());
    assert_eq!(one(&b, &bound_to(2), &mut loads, &[]), Pick::Nothing);
}

#[test]
fn suspect_server_yields_to_a_healthy_substitute() {
    let mut b = three(Balance::RoundRobin, false);
    b.servers[1].liveness = Liveness::Suspect;
    b.servers[2].substitute = Some(Substitute { of: 1, now: true });
    let mut loads = FakeLoads::default();
    assert_eq!(one(&b, &bound_to(2), &mut loads, &[]), Pick::Sticky(2));
    b.servers[2].liveness = Liveness::Suspect;
    b.servers[0].up = false;
    assert_eq!(one(&b, &bound_to(2), &mut loads, &[]), Pick::Sticky(1));
}

#[test]
fn leastconn_finds_a_server_while_other_workers_change_the_loads() {
    /// Each reading finds one more session.
    struct Rising(std::cell::Cell<u32>);
    impl Loads for Rising {
        fn sessions(&self, _: &ServerView) -> u32 {
            self.0.replace(self.0.get() + 1)
        }
        fn random(&mut self) -> u64 {
            0
        }
    }
    let picked = pick(
        &weighted(Balance::LeastConn, &[1, 1]),
        &StickTable::default(),
        info(client(7)),
        Timestamp(0),
        &mut RoundRobinState::default(),
        &mut Rising(0.into()),
        &[],
    );
    assert_eq!(picked, Pick::Balanced(0));
}
