//! Tests the order in which slots are granted, and that none is lost.

use super::*;

fn pool(max: u32) -> Arc<Pool> {
    let pool = Pool::new(Arc::default(), ServerId(1));
    pool.set(max, true);
    pool
}

fn now(pool: &Arc<Pool>) -> Slot {
    match pool.acquire(0) {
        Acquired::Now(slot) => slot,
        other => panic!("{other:?}"),
    }
}

fn later(acquired: Acquired) -> QueueTicket {
    match acquired {
        Acquired::Later(waiting) => waiting,
        other => panic!("{other:?}"),
    }
}

fn ready(waiting: &mut QueueTicket) -> Option<Slot> {
    waiting.turn.try_recv().ok()
}

#[test]
fn slots_go_to_waiters_in_order_and_skip_abandoned_tickets() {
    let pool = pool(1);
    let slot = now(&pool);
    let [mut first, left, mut third] = [0; 3].map(|_| later(pool.acquire(0)));
    assert_eq!((pool.used(), pool.waiting()), (1, 3));
    drop(left);
    drop(slot);
    let slot = ready(&mut first).expect("first in line");
    assert!(ready(&mut third).is_none());
    drop(slot);
    let slot = ready(&mut third).expect("second left");
    drop((first, third));
    assert_eq!((pool.used(), pool.waiting()), (1, 0));
    drop(slot);
    assert_eq!(pool.used(), 0);
}

#[test]
fn a_slot_granted_to_a_dropped_ticket_is_not_lost() {
    let pool = pool(1);
    let slot = now(&pool);
    let waiting = later(pool.acquire(0));
    drop(slot);
    drop(waiting);
    assert_eq!(pool.used(), 0);
    drop(now(&pool));
}

#[test]
fn the_queue_is_bounded_and_new_slots_shorten_it() {
    let pool = pool(1);
    let _slot = now(&pool);
    let mut waiting = later(pool.acquire(0));
    assert!(matches!(pool.acquire(1), Acquired::Full));
    pool.set(2, true);
    assert!(ready(&mut waiting).is_some());
}

#[test]
fn without_a_maximum_there_is_always_a_slot() {
    let pool = pool(0);
    let all: Vec<Slot> = (0..1000).map(|_| now(&pool)).collect();
    assert_eq!(pool.used(), 1000);
    drop(all);
    assert_eq!(pool.used(), 0);
}

/// Two servers of one backend, with a slot each.
fn two() -> [Arc<Pool>; 2] {
    let wait_queue: Arc<WaitQueue> = Arc::default();
    [1, 2].map(|id| {
        let pool = Pool::new(wait_queue.clone(), ServerId(id));
        pool.set(1, true);
        pool
    })
}

#[test]
fn any_freed_slot_serves_the_oldest_eligible_waiter() {
    for (first_freed, second_freed) in [(0, 1), (1, 0)] {
        let pools = two();
        let wait_queue = pools[0].wait_queue().clone();
        let mut slots = [Some(now(&pools[0])), Some(now(&pools[1]))];
        let mut oldest = later(wait_queue.acquire_any(pools.iter(), Vec::new()));
        let mut of_its_own = later(pools[second_freed].acquire(0));
        let mut youngest = later(wait_queue.acquire_any(pools.iter(), vec![ServerId(1)]));
        assert_eq!(
            (wait_queue.waiting_for_any(), pools[second_freed].waiting()),
            (2, 1)
        );
        slots[first_freed] = None;
        let got = ready(&mut oldest).expect("any slot will do");
        assert_eq!(got.server(), Some(pools[first_freed].server));
        slots[second_freed] = None;
        let own = ready(&mut of_its_own).expect("it is older than the youngest");
        assert!(ready(&mut youngest).is_none());
        drop((got, own));
        let last = ready(&mut youngest).expect("both are free");
        assert_eq!(
            last.server(),
            Some(ServerId(2)),
            "the other server is excluded"
        );
    }
}

#[test]
fn a_closed_pool_serves_only_its_own_queue() {
    let pools = two();
    let wait_queue = pools[0].wait_queue().clone();
    let (slot, _other) = (now(&pools[0]), now(&pools[1]));
    let mut any = later(wait_queue.acquire_any(pools.iter(), Vec::new()));
    pools[0].set(1, false);
    drop(slot);
    assert!(ready(&mut any).is_none(), "it drains");
    drop(now(&pools[0]));
    pools[0].set(1, true);
    assert!(ready(&mut any).is_some(), "it is back");
}

#[test]
fn no_slot_is_lost_between_threads_that_take_give_back_and_wait() {
    let pools = two();
    let wait_queue = pools[0].wait_queue().clone();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .expect("a runtime");
    let workers: Vec<_> = (0..4)
        .map(|worker| {
            let (pools, wait_queue) = (pools.clone(), wait_queue.clone());
            std::thread::spawn(move || {
                let runtime = tokio::runtime::Builder::new_current_thread()
                    .enable_time()
                    .build()
                    .expect("a runtime");
                for round in 0..2_000 {
                    let acquired = match (worker + round) % 3 {
                        0 => wait_queue.acquire_any(pools.iter(), Vec::new()),
                        n => pools[n - 1].acquire(0),
                    };
                    let slot = match acquired {
                        Acquired::Now(slot) => slot,
                        // A lost wake-up would block here until the test's timeout.
                        Acquired::Later(turn) => runtime.block_on(turn),
                        Acquired::Full => panic!("the queue is unlimited"),
                    };
                    drop(slot);
                }
            })
        })
        .collect();
    let ended = async {
        while !workers.iter().all(std::thread::JoinHandle::is_finished) {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    };
    runtime
        .block_on(async { tokio::time::timeout(std::time::Duration::from_secs(60), ended).await })
        .expect("a freed slot woke no waiter");
    assert_eq!((pools[0].used(), pools[1].used()), (0, 0));
    assert_eq!(wait_queue.waiting.load(SeqCst), 0);
}

/// As in HAProxy, a server's limit grows with the sessions in its backend.
#[test]
fn a_server_takes_more_the_more_sessions_its_backend_has() {
    let [first, second] = two();
    for pool in [&first, &second] {
        pool.ramp(2, 10);
        pool.set(8, true);
    }
    let mut held = vec![now(&first), now(&first)];
    let mut waiting = later(first.acquire(0));
    assert_eq!(first.limit(0), 2, "three sessions of ten");
    held.push(now(&second));
    held.push(now(&second));
    assert_eq!(first.limit(0), 4, "five of ten");
    drop(held.swap_remove(0));
    assert!(
        ready(&mut waiting).is_some(),
        "the next release applies the new limit"
    );
    let crowd: Vec<Slot> = (0..6).map(|_| now(&second)).collect();
    assert_eq!(
        (second.used(), second.limit(0)),
        (8, 8),
        "the backend is full"
    );
    assert!(
        matches!(second.acquire(0), Acquired::Later(_)),
        "never more"
    );
    drop((held, crowd));
    assert_eq!(
        (first.limit(0), first.wait_queue().used.load(SeqCst)),
        (2, 0)
    );
}
