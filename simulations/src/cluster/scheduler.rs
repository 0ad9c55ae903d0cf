//! The deterministic scheduler. Every task belongs to a node or to the world (node 0), uses that
//! node's clock and random numbers, and pauses and dies with it.
//!
//! All state is thread-local. Time is tokio's paused clock, which jumps from timer to timer.

use ha_core::base::hash::mix;
use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::task::{AbortHandle, JoinHandle};

/// The owner of the tasks for the network, disks, clients and faults.
pub const WORLD: usize = 0;

/// Selects by name which tasks of a node stall.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stall {
    Only(&'static str),
    AllBut(&'static str),
}

impl Stall {
    fn has(self, name: &str) -> bool {
        match self {
            Stall::Only(those) => name == those,
            Stall::AllBut(others) => name != others,
        }
    }
}

struct NodeTasks {
    /// How much faster its clock runs than world time.
    drift_ppm: i64,
    /// The initial value of its clock, in nanoseconds.
    offset: u64,
    /// Total nanoseconds for which its clock was stopped.
    lost: u64,
    /// The world time at which its clock stopped.
    stopped: Option<u64>,
    paused: bool,
    still: Option<Stall>,
    /// The lag of its wall clock, in milliseconds.
    wall_behind: i64,
    wakers: Vec<Waker>,
    tasks: Vec<AbortHandle>,
    draws: u64,
}

struct Scheduler {
    base: tokio::time::Instant,
    seed: u64,
    current: usize,
    nodes: Vec<NodeTasks>,
}

thread_local! {
    static SCHEDULER: RefCell<Option<Scheduler>> = const { RefCell::new(None) };
}

fn with<T>(look: impl FnOnce(&mut Scheduler) -> T) -> T {
    SCHEDULER.with_borrow_mut(|s| look(s.as_mut().expect("a run has begun on this thread")))
}

/// Starts a run on this thread. `drifts` is in ppm, from node 1 on.
pub fn begin(seed: u64, drifts: &[i64]) {
    let node = |(index, drift_ppm): (usize, i64)| {
        // Boot-time clocks differ between machines and must never be compared.
        let offset = 1_000_000_000 + mix(seed ^ index as u64) % 3_600_000_000_000;
        NodeTasks {
            drift_ppm,
            offset,
            lost: 0,
            stopped: None,
            paused: false,
            still: None,
            wall_behind: 0,
            wakers: Vec::new(),
            tasks: Vec::new(),
            draws: 0,
        }
    };
    let nodes = std::iter::once(0)
        .chain(drifts.iter().copied())
        .enumerate()
        .map(node)
        .collect();
    SCHEDULER.set(Some(Scheduler {
        base: tokio::time::Instant::now(),
        seed,
        current: WORLD,
        nodes,
    }));
}

/// World time since the run began, in nanoseconds.
pub fn world_now() -> u64 {
    with(|s| s.base.elapsed().as_nanos() as u64)
}

pub fn current() -> usize {
    with(|s| s.current)
}

/// Like [`current`], but safe at any time, even outside a run.
pub fn whose() -> Option<usize> {
    let current = |s: &RefCell<Option<Scheduler>>| Some(s.try_borrow().ok()?.as_ref()?.current);
    SCHEDULER.try_with(current).ok().flatten()
}

/// A node's boot-time clock, in nanoseconds.
pub fn clock_of(node: usize) -> u64 {
    with(|s| {
        let now = s.base.elapsed().as_nanos() as u64;
        let n = &s.nodes[node];
        let ran = n.stopped.unwrap_or(now) - n.lost;
        let drift = i128::from(ran) * i128::from(n.drift_ppm) / 1_000_000;
        n.offset + (i128::from(ran) + drift) as u64
    })
}

/// Converts a duration on the current node's clock to world time.
pub fn in_world(local: Duration) -> Duration {
    with(|s| {
        let rate = 1_000_000 + s.nodes[s.current].drift_ppm;
        // Round up: a sleeper that woke before its deadline would loop for ever.
        Duration::from_nanos((local.as_nanos() * 1_000_000).div_ceil(rate as u128) as u64)
    })
}

/// The next random number of the current node.
pub fn draw() -> u64 {
    with(|s| {
        let (seed, current) = (s.seed, s.current);
        let node = &mut s.nodes[current];
        node.draws += 1;
        mix(mix(seed.wrapping_add(mix(current as u64))).wrapping_add(node.draws))
    })
}

/// A random number below `bound`.
pub fn below(bound: u64) -> u64 {
    draw() % bound.max(1)
}

/// A random number in `from..to`.
pub fn between(from: u64, to: u64) -> u64 {
    from + below(to - from)
}

/// Returns true with the given probability.
pub fn happens(per_mille: u64) -> bool {
    below(1000) < per_mille
}

/// Pauses a node's tasks, and optionally its clock.
pub fn pause(node: usize, clock_goes_on: bool) {
    let now = world_now();
    with(|s| {
        let n = &mut s.nodes[node];
        n.paused = true;
        n.stopped = (!clock_goes_on).then_some(now);
    });
}

pub fn resume(node: usize) {
    let now = world_now();
    let wakers = with(|s| {
        let n = &mut s.nodes[node];
        n.paused = false;
        n.lost += n.stopped.take().map_or(0, |since| now - since);
        std::mem::take(&mut n.wakers)
    });
    wakers.into_iter().for_each(Waker::wake);
}

/// Stalls the selected tasks until [`end_stall`].
pub fn stall(node: usize, which: Stall) {
    with(|s| s.nodes[node].still = Some(which));
}

pub fn is_stalled(node: usize, name: &str) -> bool {
    with(|s| s.nodes[node].still.is_some_and(|still| still.has(name)))
}

/// Ends a stall, but not a pause.
pub fn end_stall(node: usize) {
    let wakers = with(|s| {
        s.nodes[node].still = None;
        std::mem::take(&mut s.nodes[node].wakers)
    });
    wakers.into_iter().for_each(Waker::wake);
}

/// Restarts a node's boot-time clock. None of its tasks may be running.
pub fn set_uptime(node: usize, uptime: Duration) {
    let now = world_now();
    with(|s| (s.nodes[node].lost, s.nodes[node].offset) = (now, uptime.as_nanos() as u64));
}

/// Sets the lag of a node's wall clock, in milliseconds.
pub fn set_wall_back(node: usize, by: i64) {
    with(|s| s.nodes[node].wall_behind = by);
}

pub fn wall_behind(node: usize) -> i64 {
    with(|s| s.nodes[node].wall_behind)
}

pub fn is_paused(node: usize) -> bool {
    with(|s| s.nodes[node].paused)
}

/// Aborts all tasks of a node.
pub fn crash(node: usize) {
    let tasks = with(|s| std::mem::take(&mut s.nodes[node].tasks));
    tasks.into_iter().for_each(|t| t.abort());
    resume(node);
    end_stall(node);
}

pub fn spawn_on<T>(node: usize, task: T) -> JoinHandle<T::Output>
where
    T: Future + Send + 'static,
    T::Output: Send + 'static,
{
    spawn_named(node, "", task)
}

/// Spawns a task that can be stalled by name.
#[allow(
    clippy::disallowed_methods,
    reason = "this is the simulation's own spawn function"
)]
pub fn spawn_named<T>(node: usize, name: &'static str, task: T) -> JoinHandle<T::Output>
where
    T: Future + Send + 'static,
    T::Output: Send + 'static,
{
    let handle = tokio::spawn(Owned {
        node,
        name,
        task: Box::pin(task),
    });
    if node != WORLD {
        with(|s| {
            let tasks = &mut s.nodes[node].tasks;
            if tasks.len() >= 256 {
                tasks.retain(|t| !t.is_finished());
            }
            tasks.push(handle.abort_handle());
        });
    }
    handle
}

pub fn sleep(local: Duration) -> tokio::time::Sleep {
    tokio::time::sleep(in_world(local))
}

pub fn world_ms(ms: u64) -> tokio::time::Sleep {
    tokio::time::sleep(Duration::from_millis(ms))
}

struct Owned<F> {
    node: usize,
    name: &'static str,
    task: Pin<Box<F>>,
}

impl<F: Future> Future for Owned<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let (node, name) = (self.node, self.name);
        let outer = with(|s| {
            if s.nodes[node].paused || s.nodes[node].still.is_some_and(|still| still.has(name)) {
                s.nodes[node].wakers.push(cx.waker().clone());
                return None;
            }
            Some(std::mem::replace(&mut s.current, node))
        });
        let Some(outer) = outer else {
            return Poll::Pending;
        };
        let polled = self.task.as_mut().poll(cx);
        with(|s| s.current = outer);
        polled
    }
}
