//! Counts the sessions that a change of VIP owner has ended.
//!
//! The report is written seconds later, when the old owner may have restarted or owned the VIP
//! again. Only observations of the end of this one ownership therefore count.

use super::{CLOCK_ERROR, NodeObservation, OwnerChange};
use crate::base::time::Instant;
use crate::control::failover_report::recorder::ObservationKind::{
    Frozen, Held, LastSessions, PassedOn, Released, Releasing,
};

impl OwnerChange<'_> {
    /// `seen` is in order of time, and the new owner acquired the VIP at `held`.
    pub(super) fn lost_sessions(&self, seen: &[NodeObservation], held: Instant) -> Option<u32> {
        let from = self.from?;
        let acquired = seen
            .iter()
            .rposition(|s| s.at < held && matches!(s.sight, Held(_)));
        let seen = &seen[acquired.unwrap_or(0)..];
        let (during, after) = seen.split_at(seen.partition_point(|s| s.at <= held + CLOCK_ERROR));
        let own_count = |s: &NodeObservation| match s.sight {
            Releasing { sessions, .. } if s.by == from => {
                Some(sessions.saturating_sub(passed_on_at(seen, s)))
            }
            _ => None,
        };
        if let Some(count) = during.iter().rev().find_map(own_count) {
            return Some(count);
        }
        // A frozen owner releases the VIP only when it runs again.
        let has_frozen = during.iter().any(|s| s.by == from && s.sight == Frozen);
        if has_frozen && let Some(count) = after.iter().find_map(own_count) {
            return Some(count);
        }
        // After a handover, only the old owner knows whether it is finishing its sessions.
        if during.iter().any(|s| s.sight == Released(from)) {
            return None;
        }
        let counts = during.iter().filter_map(|s| match s.sight {
            LastSessions(node, count) if node == from => Some((s.at, count)),
            _ => None,
        });
        let (lost_at, _) = counts.clone().next_back()?;
        // An agent that restarts at once reports no sessions before its silence is noticed.
        let at_loss = counts.filter(|(at, _)| *at + self.lease >= lost_at);
        at_loss.map(|(_, count)| count).max()
    }
}

fn passed_on_at(seen: &[NodeObservation], release: &NodeObservation) -> u32 {
    // The two observations may arrive in separate messages, which shifts their times.
    let counts = seen.iter().filter_map(|s| match s.sight {
        PassedOn(count) if s.by == release.by => Some((s.at.0.abs_diff(release.at.0), count)),
        _ => None,
    });
    counts.min().map_or(0, |(_, count)| count)
}
