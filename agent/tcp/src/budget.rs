//! The sizes of buffers, and the memory that they share.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The size that every connection may have for each direction. It holds an initial window.
pub(crate) const SMALLEST: usize = 16 << 10;
/// This size allows 140 Mbit/s at a round trip of 30 ms.
pub(crate) const LARGEST: usize = 512 << 10;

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
}

impl Budget {
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        let used = AtomicUsize::new(0);
        Arc::new(Self { limit, used })
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    /// Grants `wanted`, or [`Sizes::SMALLEST`] if the budget is spent.
    pub(crate) fn grant(self: &Arc<Self>, wanted: Sizes) -> Grant {
        let fits = |used| Some(used + charge(wanted)).filter(|&sum| sum <= self.limit);
        let granted = self.used.fetch_update(Relaxed, Relaxed, fits);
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
    }
}
