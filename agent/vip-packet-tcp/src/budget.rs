//! The sizes of buffers, and the memory that they share.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The size that every connection may have for each direction. It holds an initial window.
pub(crate) const SMALLEST: usize = 16 << 10;
/// This size allows 140 Mbit/s at a round trip of 30 ms.
pub(crate) const LARGEST: usize = 512 << 10;
/// Above this total, empty buffers are freed early. The allocator keeps freed memory resident, so
/// the peak decides what idle connections appear to cost.
const PLENTY: usize = 16 << 20;

/// The buffer sizes of one connection, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sizes {
    pub(crate) receive: usize,
    pub(crate) send: usize,
}

impl Sizes {
    pub(crate) const SMALLEST: Self = Self {
        receive: SMALLEST,
        send: SMALLEST,
    };
}

/// The next size for a buffer that limits its connection.
pub(crate) fn grown(size: usize) -> usize {
    (size * 8).min(LARGEST)
}

pub(crate) struct Budget {
    limit: usize,
    used: AtomicUsize,
    grants: AtomicUsize,
}

impl Budget {
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self {
            limit,
            used: AtomicUsize::new(0),
            grants: AtomicUsize::new(0),
        })
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    pub(crate) fn is_tight(&self) -> bool {
        self.used() + self.grants.load(Relaxed) * 2 * SMALLEST > PLENTY
    }

    /// Grants `wanted`, or [`Sizes::SMALLEST`] if the budget is spent.
    pub(crate) fn grant(self: &Arc<Self>, wanted: Sizes) -> Grant {
        // Jobs that wait for slow printers keep their buffers, and must leave some for others.
        let largest = wanted.receive.max(wanted.send) == LARGEST;
        let limit = if largest { self.limit / 2 } else { self.limit };
        let fits = |used| Some(used + charge(wanted)).filter(|&sum| sum <= limit);
        self.grants.fetch_add(1, Relaxed);
        let granted = self.used.try_update(Relaxed, Relaxed, fits);
        Grant {
            sizes: granted.map_or(Sizes::SMALLEST, |_| wanted),
            budget: self.clone(),
        }
    }
}

fn charge(sizes: Sizes) -> usize {
    sizes.receive + sizes.send - 2 * SMALLEST
}

/// A share of the budget, which dropping returns.
pub(crate) struct Grant {
    pub(crate) sizes: Sizes,
    budget: Arc<Budget>,
}

impl Drop for Grant {
    fn drop(&mut self) {
        self.budget.used.fetch_sub(charge(self.sizes), Relaxed);
        self.budget.grants.fetch_sub(1, Relaxed);
    }
}
