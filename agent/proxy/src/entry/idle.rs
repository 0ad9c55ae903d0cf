//! Decides when one side of a TCP session has timed out. All times are in milliseconds.

/// The timers and the send queue of one side.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Activity {
    /// 0: none.
    pub(super) timeout: u32,
    /// 0: `timeout` continues to apply after a half-close.
    pub(super) fin_timeout: u32,
    /// The other side has finished sending to this side.
    pub(super) half_closed: bool,
    /// Bytes for this side wait in the kernel's send queue.
    pub(super) queued: bool,
    /// Time since data last moved to or from this side.
    pub(super) idle: u32,
}

impl Activity {
    /// The half-close timeout starts only when this side has received everything.
    fn limit(&self) -> Option<u32> {
        let fin = self.half_closed && !self.queued && self.fin_timeout > 0;
        Some(if fin { self.fin_timeout } else { self.timeout }).filter(|limit| *limit > 0)
    }

    /// The time until this side times out. `None`: its timer is not running.
    ///
    /// A side that only waits for the other side is not idle: either its data is still queued for
    /// the other side, or it has finished sending and the other side's timer limits the session.
    pub(super) fn time_left(&self, other: &Activity) -> Option<u32> {
        let limit = self.limit()?;
        if self.queued {
            return Some(limit.saturating_sub(self.idle));
        }
        let waits = other.queued || (other.half_closed && other.limit().is_some());
        (!waits).then(|| limit.saturating_sub(self.idle.min(other.idle)))
    }
}
