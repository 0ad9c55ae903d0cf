//! Dates a failure that began well before the old owner released the VIP.

use super::{MARGIN, NodeObservation, OwnerChange};
use crate::base::id::NodeId;
use crate::base::time::Instant;
use crate::control::failover_report::recorder::ObservationKind as Kind;
use std::time::Duration;

/// When clients began to fail, and the margin of error.
type Start = (Instant, Duration);

impl OwnerChange<'_> {
    /// `held` is the time of the takeover, and `prober` saw the VIP answer again. Returns `None` if
    /// the old owner served until its release, or has reported none.
    pub(super) fn first_failure(
        &self,
        seen: &[NodeObservation],
        held: Instant,
        prober: Option<NodeId>,
    ) -> Option<Start> {
        // Anything before the previous takeover belongs to another report.
        let earlier = &seen[..seen.partition_point(|s| s.at < held)];
        let is_takeover =
            |s: &NodeObservation| matches!(s.sight, Kind::Held(_) | Kind::Survived { .. });
        let tenure = earlier.rsplit(is_takeover).next()?;
        let release = tenure
            .iter()
            .rfind(|s| Some(s.by) == self.from && matches!(s.sight, Kind::Releasing { .. }));
        let stopped = release.and_then(|release| self.stopped_application(tenure, release.at));
        stopped
            .or_else(|| self.freeze(tenure))
            .or_else(|| self.lost_network(tenure, release?.at, prober?))
    }

    /// A check that fails only after the release does not count, because `on_loss` may have stopped
    /// the application. Nor does one beside a frontend, which kept working.
    fn stopped_application(&self, tenure: &[NodeObservation], released: Instant) -> Option<Start> {
        let mut own = tenure
            .iter()
            .filter(|s| Some(s.by) == self.from && s.at <= released);
        let check =
            own.rfind(|s| matches!(s.sight, Kind::VipCheckFailed { .. } | Kind::VipCheckPassed))?;
        let Kind::VipCheckFailed { margin } = check.sight else {
            return None;
        };
        let stopped = check.at.saturating_sub(margin);
        self.facts
            .config
            .frontends
            .is_empty()
            .then_some((stopped, margin))
    }

    fn freeze(&self, tenure: &[NodeObservation]) -> Option<Start> {
        let frozen = tenure
            .iter()
            .rfind(|s| Some(s.by) == self.from && s.sight == Kind::Frozen)?;
        // The kernel of a frozen agent answers until the lease ends, which is of no use to a proxied
        // client. A later answer came from a survivor.
        let useless_for = if self.has_proxy() {
            self.lease + MARGIN
        } else {
            Duration::ZERO
        };
        let half = self.lease_every / 2;
        (!has_answered_after(tenure, frozen.at + useless_for)).then_some((frozen.at + half, half))
    }

    /// An owner that loses its network, but not its carrier, keeps the VIP until its lease ends.
    fn lost_network(
        &self,
        tenure: &[NodeObservation],
        released: Instant,
        prober: NodeId,
    ) -> Option<Start> {
        let from = self.from?;
        let mut before = tenure.iter().filter(|s| s.by == prober && s.at < released);
        let contact =
            before.rfind(|s| [Kind::LastHeard(from), Kind::Heard(from)].contains(&s.sight))?;
        // A shorter silence precedes every release. After a longer one, the owner would have released
        // the VIP earlier, so the fault was the prober's.
        let lease_end = self.lease_every * 2..(self.lease + MARGIN) * 2;
        let was_silent =
            contact.sight == Kind::LastHeard(from) && lease_end.contains(&(released - contact.at));
        // If the VIP answered a probe, the owner was only cut off from the other agents.
        let was_lost = was_silent && !has_answered_after(tenure, contact.at);
        let half = self.lease_every / 2;
        was_lost.then_some((contact.at + half, half))
    }
}

fn has_answered_after(tenure: &[NodeObservation], at: Instant) -> bool {
    tenure
        .iter()
        .any(|s| s.sight == Kind::AddressSilent && s.at > at)
}
