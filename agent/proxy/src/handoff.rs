//! Spreads new TCP connections evenly over the workers.
//!
//! Which worker accepts a connection does not depend on the load: in `bind` mode the port decides,
//! in kernel mode a hash, and in packet mode the first to wake. A worker therefore compares itself
//! with one other worker, and hands the connection over if that one has clearly fewer sessions.

use crate::worker::{Handoff, Worker};
use std::rc::Rc;
use tokio::sync::mpsc::{self, Receiver, Sender};

/// Connections that may wait for one worker. The accepting worker keeps any further ones.
const WAITING_MAX: usize = 32;
/// A worker may have one more session for this many of the other's, because a handoff costs a
/// wake-up.
const TOLERANCE: usize = 4;

/// Creates one queue for each worker.
pub(crate) fn queues(workers: usize) -> (Vec<Sender<Handoff>>, Vec<Receiver<Handoff>>) {
    (0..workers).map(|_| mpsc::channel(WAITING_MAX)).unzip()
}

/// Runs `admit` at once on this worker, or soon on one with fewer sessions.
pub(crate) fn assign(worker: &Rc<Worker>, admit: impl FnOnce(&Rc<Worker>) + Send + 'static) {
    match less_loaded(worker).and_then(|queue| queue.try_reserve().ok()) {
        Some(permit) => permit.send(Box::new(admit)),
        None => admit(worker),
    }
}

/// Admits the connections that other workers hand over, until the task is aborted.
pub(crate) async fn receive(worker: Rc<Worker>, mut queue: Receiver<Handoff>) {
    while let Some(admit) = queue.recv().await {
        admit(&worker);
    }
}

fn less_loaded(worker: &Worker) -> Option<&Sender<Handoff>> {
    let (tables, queues) = (worker.shared().tables(), worker.handoffs());
    let distance = 1 + (worker.random() as usize).checked_rem(queues.len() - 1)?;
    let other = (worker.index() + distance) % queues.len();
    let [own_load, other_load] =
        [worker.index(), other].map(|i| tables[i].tcp_len() + WAITING_MAX - queues[i].capacity());
    let is_less = other_load + other_load / TOLERANCE < own_load;
    (is_less && !worker.shared().is_late(other)).then_some(&queues[other])
}
