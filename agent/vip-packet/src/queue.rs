//! A bounded queue from the packet threads to any number of tasks.

use ha_core::base::sync::lock;
use std::collections::VecDeque;
use std::sync::Mutex;
use tokio::sync::Notify;

pub(crate) struct Queue<T> {
    /// The items with their weights, and the sum of the weights.
    items: Mutex<(VecDeque<(T, usize)>, usize)>,
    capacity: usize,
    added: Notify,
}

impl<T> Queue<T> {
    pub(crate) fn new(capacity: usize) -> Self {
        Queue {
            items: Mutex::default(),
            capacity,
            added: Notify::new(),
        }
    }

    /// Returns false, and drops the item, if it does not fit.
    pub(crate) fn push(&self, item: T, weight: usize) -> bool {
        let mut items = lock(&self.items);
        let fits = items.1 + weight <= self.capacity;
        if fits {
            items.0.push_back((item, weight));
            items.1 += weight;
            drop(items);
            self.added.notify_one();
        }
        fits
    }

    pub(crate) fn is_half_full(&self) -> bool {
        lock(&self.items).1 >= self.capacity / 2
    }

    pub(crate) fn try_pop(&self) -> Option<T> {
        let mut items = lock(&self.items);
        let (item, weight) = items.0.pop_front()?;
        items.1 -= weight;
        Some(item)
    }

    /// Cancelling the future loses no item.
    pub(crate) async fn pop(&self) -> T {
        loop {
            // `Notify` stores only one permit, so the task registers before it checks the queue.
            let mut added = std::pin::pin!(self.added.notified());
            if let Some(item) = self.try_pop() {
                return item;
            }
            added.as_mut().enable();
            if let Some(item) = self.try_pop() {
                return item;
            }
            added.await;
        }
    }

    pub(crate) fn clear(&self) {
        let items = std::mem::take(&mut *lock(&self.items));
        drop(items);
    }
}
