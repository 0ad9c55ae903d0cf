//! Tests of counters across failovers, crashes, restarts and resets.

use super::*;
use crate::routing::counters::{PeakCounter, SumCounter};

fn node(n: u128) -> NodeId {
    NodeId::from_random(n)
}

fn object() -> CounterScope {
    CounterScope::Server(ServerId(1))
}

fn live(sessions: u64, most: u64) -> BTreeMap<CounterScope, Counters> {
    let mut numbers = Counters::default();
    numbers.sums[SumCounter::Sessions as usize] = sessions;
    numbers.peaks[PeakCounter::Sessions as usize] = most;
    BTreeMap::from([(object(), numbers)])
}

fn started(n: u128, life: u64, file: BTreeMap<NodeId, NodeCounters>) -> CounterLedger {
    CounterLedger::new(node(n), Timestamp(life), CounterResets::default(), file)
}

/// Sends the changes since `told` to another ledger.
fn feed(from: &CounterLedger, reported: &mut u64, to: &mut CounterLedger) {
    let (look, news) = from.changes_since(*reported);
    let objects = news.into_iter().map(|(o, n)| (o.clone(), *n)).collect();
    let life = from.life();
    to.merge_account(from.me, from.cleared(), NodeCounters { life, objects });
    *reported = look;
}

fn sessions(ledger: &CounterLedger) -> u64 {
    ledger.of(None, &object()).sum(SumCounter::Sessions)
}

#[test]
fn totals_include_failed_nodes() {
    let (mut one, mut two) = (
        started(1, 10, BTreeMap::new()),
        started(2, 10, BTreeMap::new()),
    );
    let (mut to_two, mut to_one) = (0, 0);
    one.count(live(100, 5));
    feed(&one, &mut to_two, &mut two);
    one.count(live(130, 5));
    feed(&one, &mut to_two, &mut two);
    assert_eq!(one.changes_since(to_two).1.len(), 0, "no changes to send");
    // The first node fails and the second takes over.
    two.count(live(7, 2));
    assert_eq!(sessions(&two), 137);
    assert_eq!(two.of(None, &object()).peak(PeakCounter::Sessions), 5);
    assert_eq!(
        two.of(Some(node(2)), &object()).sum(SumCounter::Sessions),
        7
    );
    // It returns with a file older than its last update, and counts before it asks its peers.
    let mut file = BTreeMap::new();
    let objects = live(90, 5);
    let life = Timestamp(10);
    file.insert(node(1), NodeCounters { life, objects });
    let mut one = started(1, 20, file);
    one.count(live(3, 1));
    assert_eq!(sessions(&one), 93);
    one.merge_ledger(two.cleared(), two.accounts().clone());
    assert_eq!(sessions(&one), 130 + 3 + 7);
    // Repeating the exchange counts nothing twice.
    one.merge_ledger(two.cleared(), two.accounts().clone());
    let mut reported = 0;
    feed(&one, &mut reported, &mut two);
    one.merge_ledger(two.cleared(), two.accounts().clone());
    feed(&two, &mut to_one, &mut one);
    assert_eq!((sessions(&one), sessions(&two)), (140, 140));
}

#[test]
fn restarted_counters_continue_the_totals() {
    let mut ledger = started(1, 10, BTreeMap::new());
    for (now, all) in [(50, 50), (60, 60), (4, 64), (5, 65)] {
        ledger.count(live(now, 1));
        assert_eq!(sessions(&ledger), all);
    }
}

#[test]
fn reset_applies_to_every_copy() {
    let (mut one, mut two) = (
        started(1, 10, BTreeMap::new()),
        started(2, 10, BTreeMap::new()),
    );
    one.count(live(100, 9));
    let mut reported = 0;
    feed(&one, &mut reported, &mut two);
    let cleared = CounterResets {
        all: Timestamp(50),
        peaks: Timestamp(50),
    };
    assert!(one.apply_resets(cleared) && !one.apply_resets(cleared));
    one.count(live(101, 9));
    assert_eq!(sessions(&one), 1);
    // The other node has not seen the reset, so its values are void.
    let mut late = 0;
    feed(&two, &mut late, &mut one);
    one.merge_ledger(two.cleared(), two.accounts().clone());
    assert_eq!(sessions(&one), 1);
    let mut reported = 0;
    feed(&one, &mut reported, &mut two);
    assert_eq!((sessions(&two), two.cleared()), (1, cleared));
}

#[test]
fn unconfigured_objects_expire() {
    let mut ledger = started(1, 10, BTreeMap::new());
    ledger.count(live(5, 1));
    let start = Instant::from(Duration::from_secs(1000));
    ledger.forget(start, |_| false);
    ledger.forget(start + RETENTION / 2, |_| true);
    ledger.forget(start + RETENTION, |_| false);
    assert_eq!(sessions(&ledger), 5, "it was configured meanwhile");
    ledger.forget(start + RETENTION * 2, |_| false);
    assert_eq!(sessions(&ledger), 0);
    // Peers cannot grow the ledger without limit.
    let most = OBJECTS_MAX as u32 + 10;
    let many = (0..most).map(|n| (CounterScope::Server(ServerId(n)), Counters::default()));
    let reported = NodeCounters {
        life: Timestamp(1),
        objects: many.collect(),
    };
    ledger.merge_account(node(2), CounterResets::default(), reported);
    for n in 3..3 + 2 * ACCOUNTS_MAX as u128 {
        ledger.merge_account(node(n), CounterResets::default(), NodeCounters::default());
    }
    assert_eq!(ledger.accounts().len(), ACCOUNTS_MAX);
    assert_eq!(ledger.accounts()[&node(2)].objects.len(), OBJECTS_MAX);
    // A node that started later evicts the oldest account.
    let life = Timestamp(9);
    let objects = live(4, 1);
    let newest = NodeCounters { life, objects };
    ledger.merge_account(node(999), CounterResets::default(), newest);
    assert_eq!(ledger.accounts().len(), ACCOUNTS_MAX);
    assert_eq!(sessions(&ledger), 4);
    for n in 1000..1010 {
        let first = n as u32 * 10_000;
        let many =
            (first..first + most).map(|n| (CounterScope::Server(ServerId(n)), Counters::default()));
        let (life, objects) = (Timestamp(9), many.collect());
        ledger.merge_account(
            node(n),
            CounterResets::default(),
            NodeCounters { life, objects },
        );
    }
    let others = ledger.accounts().values().map(|a| a.objects.len());
    assert_eq!(others.sum::<usize>(), OTHERS_MAX);
}

/// A damaged or hostile account yields wrong numbers but no panic.
#[test]
fn huge_values_saturate() {
    let mut largest = Counters {
        sums: [u64::MAX; crate::routing::counters::SUMS],
        peaks: [u64::MAX; crate::routing::counters::PEAKS],
        last: Timestamp(u64::MAX),
        ..Counters::default()
    };
    let (ms, of) = (u64::MAX, crate::routing::counters::WINDOW);
    largest
        .means
        .fill(crate::routing::counters::Mean { ms, of });
    let account = NodeCounters {
        life: Timestamp(u64::MAX),
        objects: BTreeMap::from([(object(), largest)]),
    };
    let all = BTreeMap::from([(node(1), account.clone()), (node(2), account)]);
    let mut ledger = started(1, 10, all.clone());
    ledger.count(live(5, 1));
    ledger.merge_ledger(CounterResets::default(), all);
    assert_eq!(sessions(&ledger), u64::MAX);
    let mean = ledger
        .of(None, &object())
        .mean(crate::routing::counters::TimingPhase::Total);
    assert_eq!(mean, u64::MAX / crate::routing::counters::WINDOW);
}
