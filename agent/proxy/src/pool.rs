//! The connection slots (`maxconn`) of servers and frontends. They are counted exactly across all
//! workers, and a free slot goes to the oldest waiter that may use it.
//!
//! ```text
//!   acquire --free, no waiters--> Slot ------drop------> oldest eligible waiter, else free
//!       \-----room in the queue--> QueueTicket --its turn--> Slot
//!        \----------no room------> Full
//! ```
//!
//! A backend has one [`WaitQueue`], and each of its servers has a [`Pool`]. Without waiters, slots
//! are taken and released with atomic counters alone. A waiter registers first and then rechecks
//! for a slot. A releaser decrements first and then checks for waiters. One of them therefore
//! always sees the other. `ha_core::routing::waiters` picks the waiter, and the caller applies the
//! timeout.

use super::atomic_counters::Peak;
use ha_core::base::id::ServerId;
use ha_core::base::sync::lock;
use ha_core::routing::balance::slots;
use ha_core::routing::waiters::{Queue, Waiters};
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use tokio::sync::oneshot;

/// Abandoned queue entries are purged when they outnumber the waiters by this many.
const LEFT_MAX: usize = 64;

/// The waiters for the slots of one backend or frontend.
#[derive(Debug, Default)]
pub(super) struct WaitQueue {
    waiters: Mutex<Waiters<oneshot::Sender<Slot>>>,
    /// All waiters, including those for a particular server.
    waiting: AtomicU32,
    /// Waiters that accept any server.
    for_any: AtomicU32,
    /// Slots in use across all servers.
    used: AtomicU32,
    /// `fullconn`: the sessions at which a server's limit has grown from `minconn` to `maxconn`.
    full: AtomicU32,
    peak: Peak,
}

/// The slots of one server or frontend.
#[derive(Debug)]
pub(super) struct Pool {
    wait_queue: Arc<WaitQueue>,
    server: ServerId,
    /// `maxconn`; 0 means unlimited.
    max: AtomicU32,
    /// `minconn`; 0 means that `max` always applies.
    min: AtomicU32,
    /// Whether clients that are not bound to a server may take a slot.
    open: AtomicBool,
    used: AtomicU32,
    waiting: AtomicU32,
    peak: Peak,
    peak_waiting: Peak,
}

/// One slot. Dropping it passes it to the next waiter.
#[derive(Debug)]
pub(super) struct Slot(Option<Arc<Pool>>);

/// A place in the queue. Dropping it leaves the queue.
#[derive(Debug)]
pub(super) struct QueueTicket {
    wait_queue: Arc<WaitQueue>,
    /// `None` accepts any server.
    pool: Option<Arc<Pool>>,
    turn: oneshot::Receiver<Slot>,
}

/// The result of requesting a slot.
#[derive(Debug)]
pub(super) enum Acquired {
    Now(Slot),
    Later(QueueTicket),
    /// The queue is full.
    Full,
}

impl WaitQueue {
    /// The peak queue length.
    pub(super) const fn peak(&self) -> &Peak {
        &self.peak
    }

    /// Resets the peak to the current length.
    pub(super) fn reset_peak(&self) {
        self.peak.reset(self.waiting());
    }

    /// Sessions queued for the backend or for a particular server.
    pub(super) fn waiting(&self) -> u32 {
        self.waiting.load(SeqCst)
    }

    /// Queued sessions that accept any server.
    pub(super) fn waiting_for_any(&self) -> u32 {
        self.for_any.load(SeqCst)
    }

    /// Takes a slot from one of `pools`, which must belong to this queue, or joins the queue. Slots
    /// freed later on the servers in `except` are not accepted.
    pub(super) fn acquire_any<'p>(
        self: &Arc<WaitQueue>,
        pools: impl Iterator<Item = &'p Arc<Pool>>,
        except: Vec<ServerId>,
    ) -> Acquired {
        let mut waiters = self.waiters();
        let place = self.enter(&mut waiters, Queue::Backend { except }, None);
        for pool in pools {
            pool.hand_out(&mut waiters);
        }
        drop(waiters);
        place.look()
    }

    fn enter(
        self: &Arc<WaitQueue>,
        waiters: &mut Waiters<oneshot::Sender<Slot>>,
        queue: Queue,
        pool: Option<Arc<Pool>>,
    ) -> QueueTicket {
        // Abandoned entries stay until their turn, so they could pile up behind a long session.
        if waiters.len() > 2 * self.waiting.load(SeqCst) as usize + LEFT_MAX {
            waiters.forget(oneshot::Sender::is_closed);
        }
        let (sender, turn) = oneshot::channel();
        waiters.push(queue, sender);
        let of_queue = pool.as_ref().map_or(&self.for_any, |p| &p.waiting);
        let ahead = of_queue.fetch_add(1, SeqCst);
        if let Some(pool) = &pool {
            pool.peak_waiting.note(ahead + 1);
        }
        self.peak.note(self.waiting.fetch_add(1, SeqCst) + 1);
        QueueTicket {
            wait_queue: self.clone(),
            pool,
            turn,
        }
    }

    fn waiters(&self) -> MutexGuard<'_, Waiters<oneshot::Sender<Slot>>> {
        lock(&self.waiters)
    }
}

impl Pool {
    /// Creates an unlimited pool that is closed to unbound clients.
    pub(super) fn new(wait_queue: Arc<WaitQueue>, server: ServerId) -> Arc<Pool> {
        Arc::new(Pool {
            wait_queue,
            server,
            max: AtomicU32::new(0),
            min: AtomicU32::new(0),
            open: AtomicBool::new(false),
            used: AtomicU32::new(0),
            waiting: AtomicU32::new(0),
            peak: Peak::default(),
            peak_waiting: Peak::default(),
        })
    }

    pub(super) fn used(&self) -> u32 {
        self.used.load(SeqCst)
    }

    /// The peak number of used slots, and the peak queue length.
    pub(super) const fn peaks(&self) -> (&Peak, &Peak) {
        (&self.peak, &self.peak_waiting)
    }

    /// Resets the peaks to the current values.
    pub(super) fn reset_peaks(&self) {
        self.peak.reset(self.used());
        self.peak_waiting.reset(self.waiting());
    }

    /// Wraps a slot that is already counted.
    fn slot(self: &Arc<Pool>) -> Slot {
        self.peak.note(self.used());
        Slot(Some(self.clone()))
    }

    /// Sessions queued for this pool in particular.
    pub(super) fn waiting(&self) -> u32 {
        self.waiting.load(SeqCst)
    }

    /// The queue of the pool's backend.
    pub(super) fn wait_queue(&self) -> &Arc<WaitQueue> {
        &self.wait_queue
    }

    /// Sets `minconn` and `fullconn`. As in HAProxy, the limit is re-evaluated when a session
    /// arrives at the server or leaves it.
    pub(super) fn ramp(&self, min: u32, full: u32) {
        self.min.store(min, SeqCst);
        self.wait_queue.full.store(full, SeqCst);
    }

    /// The current slot limit, counting `coming` extra sessions. 0 means unlimited.
    pub(super) fn limit(&self, coming: u32) -> u32 {
        let (min, max) = (self.min.load(SeqCst), self.max.load(SeqCst));
        if min == 0 {
            return max;
        }
        let wait_queue = &self.wait_queue;
        let there = wait_queue.used.load(SeqCst) + wait_queue.waiting.load(SeqCst) + coming;
        slots(min, max, wait_queue.full.load(SeqCst), there)
    }

    /// Sets `maxconn` (0 means unlimited) and whether unbound clients may take a slot. New slots go
    /// to waiters. Lowering the limit ends no session.
    pub(super) fn set(self: &Arc<Pool>, max: u32, open: bool) {
        self.max.store(max, SeqCst);
        self.open.store(open, SeqCst);
        self.serve_queue();
    }

    /// Takes a slot that no waiter may use, without joining the queue.
    pub(super) fn try_acquire(self: &Arc<Pool>) -> Option<Slot> {
        if self.wait_queue.waiting.load(SeqCst) == 0 && self.take(1) {
            return Some(self.slot());
        }
        let mut waiters = self.wait_queue.waiters();
        self.hand_out(&mut waiters);
        self.take(1).then(|| self.slot())
    }

    /// Takes a slot, or joins a queue of at most `longest` waiters (0 means unlimited).
    pub(super) fn acquire(self: &Arc<Pool>, longest: u32) -> Acquired {
        if self.wait_queue.waiting.load(SeqCst) == 0 && self.take(1) {
            return Acquired::Now(self.slot());
        }
        let mut waiters = self.wait_queue.waiters();
        self.hand_out(&mut waiters);
        if longest > 0 && self.waiting() >= longest {
            return if self.take(1) {
                Acquired::Now(self.slot())
            } else {
                Acquired::Full
            };
        }
        let queue = Queue::Server(self.server);
        let place = self
            .wait_queue
            .enter(&mut waiters, queue, Some(self.clone()));
        self.hand_out(&mut waiters);
        drop(waiters);
        place.look()
    }

    /// Takes a slot whatever the limit, for a session that is already open on another node.
    pub(super) fn occupy(self: &Arc<Pool>) -> Slot {
        self.used.fetch_add(1, SeqCst);
        self.wait_queue.used.fetch_add(1, SeqCst);
        self.slot()
    }

    /// `coming` is 1 for a caller that is not queued, and so not counted yet.
    fn take(&self, coming: u32) -> bool {
        let max = self.limit(coming);
        let one_more = |used: u32| (max == 0 || used < max).then_some(used + 1);
        let taken = self.used.try_update(SeqCst, SeqCst, one_more).is_ok();
        if taken {
            self.wait_queue.used.fetch_add(1, SeqCst);
        }
        taken
    }

    fn give_back(&self) {
        self.used.fetch_sub(1, SeqCst);
        self.wait_queue.used.fetch_sub(1, SeqCst);
    }

    fn serve_queue(self: &Arc<Pool>) {
        if self.wait_queue.waiting.load(SeqCst) > 0 {
            self.hand_out(&mut self.wait_queue.waiters());
        }
    }

    /// Gives free slots to waiters, oldest first.
    fn hand_out(self: &Arc<Pool>, waiters: &mut Waiters<oneshot::Sender<Slot>>) {
        while !waiters.is_empty() && self.take(0) {
            let open = self.open.load(SeqCst);
            loop {
                let Some(turn) = waiters.next(self.server, open, oneshot::Sender::is_closed) else {
                    // A caller that missed this slot is waiting for the lock held here, and then
                    // rechecks.
                    self.give_back();
                    return;
                };
                match turn.send(self.slot()) {
                    Ok(()) => break,
                    // The waiter has just left. Disarm the slot, whose drop would take the lock
                    // held here.
                    Err(mut refused) => refused.0 = None,
                }
            }
        }
    }
}

impl Slot {
    /// The server that the slot belongs to. Meaningless for a frontend's slot.
    pub(super) fn server(&self) -> Option<ServerId> {
        self.0.as_ref().map(|pool| pool.server)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let Some(pool) = self.0.take() else { return };
        pool.give_back();
        pool.serve_queue();
    }
}

impl QueueTicket {
    /// The position in the server's queue and in the backend's queue.
    pub(super) fn place(&self) -> [u32; 2] {
        match &self.pool {
            Some(pool) => [pool.waiting(), 0],
            None => [0, self.wait_queue.waiting_for_any()],
        }
    }

    /// Returns the slot at once if it has already been granted.
    fn look(mut self) -> Acquired {
        match self.turn.try_recv() {
            Ok(slot) => Acquired::Now(slot),
            Err(_) => Acquired::Later(self),
        }
    }
}

impl Future for QueueTicket {
    type Output = Slot;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Slot> {
        match Pin::new(&mut self.turn).poll(cx) {
            Poll::Ready(Ok(slot)) => Poll::Ready(slot),
            // A sender is dropped only if the ticket or the queue is gone, and both are alive here.
            Poll::Ready(Err(_)) | Poll::Pending => Poll::Pending,
        }
    }
}

impl Drop for QueueTicket {
    fn drop(&mut self) {
        let of_queue = self
            .pool
            .as_ref()
            .map_or(&self.wait_queue.for_any, |p| &p.waiting);
        of_queue.fetch_sub(1, SeqCst);
        self.wait_queue.waiting.fetch_sub(1, SeqCst);
    }
}

#[cfg(test)]
mod tests;
