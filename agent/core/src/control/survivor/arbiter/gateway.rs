//! Lets the gateway decide whether this node or the other servers are cut off.
//!
//! Any host proves a node's own port, but a guest on the same hypervisor does not prove its uplink. A
//! node that has lost contact with its peers therefore needs one answer of the gateway. Contact is a grant from
//! another node within a quorum, or the beacon of a node for which this one waits.

use crate::base::time::Instant;
use crate::control::survivor::{Round, SegmentAnswer, SegmentTiming, is_within};
use std::time::Duration;

/// A gateway that stays silent for longer than a reboot, while the cluster works, decides nothing.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(300);
/// Unanswered probes in a row after which the node cannot expect to claim.
const MISSES_MAX: u32 = 3;

#[derive(Debug)]
pub(crate) struct GatewayProof {
    /// The gateway has answered this machine, in this run or an earlier one.
    pub(crate) is_known: bool,
    contact_at: Instant,
    /// When this node sent the newest probe that the gateway answered.
    answered_at: Option<Instant>,
    /// The first of the unanswered probes that this node sent while it had contact.
    silent_since: Option<Instant>,
    /// The unanswered probes since the proof became due.
    misses: u32,
}

impl GatewayProof {
    /// The previous run may have had contact until `now`.
    pub(super) const fn new(now: Instant, is_known: bool) -> GatewayProof {
        GatewayProof {
            is_known,
            contact_at: now,
            answered_at: None,
            silent_since: None,
            misses: 0,
        }
    }

    pub(crate) fn on_contact(&mut self, at: Instant) {
        if at > self.contact_at {
            self.contact_at = at;
            self.misses = 0;
        }
    }

    pub(super) fn on_answer(&mut self, round: Round, answer: SegmentAnswer, timing: SegmentTiming) {
        if answer.gateway_answered {
            self.is_known = true;
            self.answered_at = self.answered_at.max(Some(round.sent));
            self.silent_since = None;
            self.misses = 0;
        } else if round.asks_gateway && self.has_contact(round.sent, timing) {
            let since = *self.silent_since.get_or_insert(round.sent);
            self.is_known &= round.sent < since + FORGOTTEN_AFTER;
        } else if round.asks_gateway {
            // A node that is cut off must not forget the gateway, however long that lasts.
            self.silent_since = None;
            self.misses = self.misses.saturating_add(1);
        }
    }

    /// Whether an answer to a probe that is sent `now` is needed, and would count.
    pub(super) fn is_due(&self, now: Instant, timing: SegmentTiming) -> bool {
        !self.is_given(timing) && !self.has_contact(now, timing)
    }

    pub(super) fn is_missing(&self, timing: SegmentTiming) -> bool {
        !self.is_given(timing) && self.misses >= MISSES_MAX
    }

    /// The time from which a lease counts, if some host answered the probe of `sent`.
    pub(super) fn limit(&self, sent: Instant, timing: SegmentTiming) -> Instant {
        if self.is_given(timing) {
            sent
        } else {
            sent.min(self.contact_at)
        }
    }

    fn is_given(&self, timing: SegmentTiming) -> bool {
        let is_answered = self
            .answered_at
            .is_some_and(|sent| !self.has_contact(sent, timing));
        is_answered || !self.is_known
    }

    fn has_contact(&self, at: Instant, timing: SegmentTiming) -> bool {
        is_within(at, Some(self.contact_at), timing.alone_after)
    }
}
