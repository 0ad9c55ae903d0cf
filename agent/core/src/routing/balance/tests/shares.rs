//! Tests of the distribution of thousands of clients.

use super::*;

/// Asserts that the counts match the weights within a percentage.
fn assert_shares(got: &[u32], weights: &[u32], within: u32) {
    let (all, sum): (u32, u32) = (got.iter().sum(), weights.iter().sum());
    for (got_one, weight) in got.iter().zip(weights) {
        let want = all * weight / sum;
        assert!(
            got_one.abs_diff(want) * 100 <= want * within,
            "{got:?} for {weights:?}"
        );
    }
}

fn three(balance: Balance) -> BackendView {
    weighted(balance, &[1, 2, 3])
}

#[test]
fn of_6000_clients_each_server_gets_its_share() {
    assert_shares(&shares(&three(Balance::RoundRobin), 6000), &[1, 2, 3], 2);
    assert_shares(&shares(&three(Balance::Source), 6000), &[1, 2, 3], 10);
    assert_shares(&shares(&three(Balance::Random), 6000), &[1, 2, 3], 10);
}

#[test]
fn per_worker_round_robin_shares_evenly() {
    let b = three(Balance::RoundRobin);
    let mut count = vec![0; 3];
    for worker in 0..8 {
        let mut turns = RoundRobinStates::of_worker(worker);
        tally(picks(&b, turns.of(&b.name), 750), &mut count);
    }
    assert_shares(&count, &[1, 2, 3], 2);
}

#[test]
fn source_moves_exactly_the_clients_of_the_server_that_dies() {
    let mut b = three(Balance::Source);
    let all = |b: &BackendView| -> Vec<Pick> {
        (0..6000).map(|n| first_pick(b, info(client(n)))).collect()
    };
    let before = all(&b);
    b.servers[1].up = false;
    let after = all(&b);
    let was_there = before.iter().filter(|p| **p == Pick::Balanced(1)).count();
    let moved = before.iter().zip(&after).filter(|(a, b)| a != b).count();
    assert_eq!(moved, was_there);
    assert!(was_there > 1500, "{was_there}");
}

#[test]
fn weight_zero_keeps_only_sticky_clients() {
    for balance in [
        Balance::RoundRobin,
        Balance::LeastConn,
        Balance::Source,
        Balance::First,
        Balance::Random,
        Balance::Hash(crate::model::HashKey::Both),
    ] {
        let b = weighted(balance, &[0, 1, 1]);
        assert_eq!(shares(&b, 6000)[0], 0, "{balance:?}");
        let mut loads = FakeLoads::default();
        assert_eq!(one(&b, &bound_to(1), &mut loads, &[]), Pick::Sticky(0));
    }
}

/// A server's share in each tenth of its slow start, in percent of its full share.
#[test]
fn slow_start_share_grows_linearly() {
    let mut turns = RoundRobinState::default();
    for tenth in 1..=10u32 {
        let mut b = weighted(Balance::RoundRobin, &[1, 1]);
        let grown = tenth * 10;
        b.servers[1].share = grown;
        let mut count = [0u32; 2];
        tally(picks(&b, &mut turns, 600), &mut count);
        let part = count[1] * 100 / count[0];
        assert!(part.abs_diff(grown) <= 10, "{part}% in place of {grown}%");
    }
}

/// With `source`, one server's weight does not move clients between the other servers.
#[test]
fn weight_change_moves_only_that_servers_clients() {
    let of = |first: u32| {
        let mut b = weighted(Balance::Source, &[100, 50, 50]);
        b.servers[0].share = first;
        picks(&b, &mut RoundRobinState::default(), 6000)
    };
    let before = of(10_000);
    // Weight 0, the steps of a slow start, and the highest weight.
    for share in [0, 100, 1000, 5000, 9900, 25_600] {
        let after = of(share);
        let (mut moved, mut of_first) = (0, 0);
        for (was, is) in before.iter().zip(&after) {
            let first = Pick::Balanced(0);
            moved += u32::from(was != is);
            of_first += u32::from(*is == first);
            assert!(was == is || *was == first || *is == first, "{was:?} {is:?}");
        }
        let want = 6000 * share / (share + 10_000);
        assert!(
            of_first.abs_diff(want) <= 6000 / 50,
            "{of_first} at {share}"
        );
        assert!(moved.abs_diff(want.abs_diff(3000)) <= 6000 / 50, "{moved}");
    }
}

/// A new VIP owner has no round-robin state and no sessions. Only the bindings survive.
#[test]
fn shares_stay_even_after_a_failover() {
    let one = |id| server(id, 1);
    for balance in [
        Balance::RoundRobin,
        Balance::LeastConn,
        Balance::Source,
        Balance::Random,
    ] {
        let b = backend(balance, (1..=3).map(one).collect());
        let mut bindings = StickIndex::default();
        let mut sessions = [0u32; 3];
        for owner in 1..=6 {
            let mut loads = FakeLoads::default();
            let mut turns: Vec<RoundRobinStates> =
                (0..4).map(RoundRobinStates::of_worker).collect();
            sessions = [0; 3];
            // All earlier clients return, mixed with 300 new ones.
            let all = owner * 300;
            for n in (0..all).map(|n| n * 7919 % all) {
                let (who, turns) = (info(client(n)), turns[n as usize % 4].of(&b.name));
                let stick = bindings.table().clone();
                let found = pick(&b, &stick, who, Timestamp(1), turns, &mut loads, &[]);
                let (Pick::Sticky(i) | Pick::Balanced(i)) = found else {
                    panic!("{found:?}")
                };
                let entry = StickEntry {
                    server: b.servers[i].id,
                    host: who.to,
                    bound_at: Timestamp(0),
                    used_at: Timestamp(0),
                    expire: Duration::from_secs(60),
                };
                bindings.put(b.stick_key(who.client).unwrap(), entry, 10_000);
                *loads.sessions.entry(b.servers[i].id.0).or_default() += 1;
                sessions[i] += 1;
            }
        }
        let (most, least) = (sessions.iter().max(), sessions.iter().min());
        let (most, least) = (most.unwrap(), least.unwrap());
        assert!(most * 10 <= least * 12, "{balance:?}: {sessions:?}");
    }
}
