//! Keeps a node from restarting the wait of a candidate that is ahead of it.
//!
//! Only announced rounds count towards a wait, so a node that withholds its beacons cannot claim.
//! No rule in this file therefore matters for safety.

use crate::base::id::NodeId;
use crate::base::time::Instant;
use crate::control::survivor::{SegmentRole, SegmentTiming};

#[derive(Debug, Default)]
pub(super) struct Deference {
    listens_until: Instant,
    /// A standby's round was unanswered, and nothing has shown since that its link works.
    may_lack_link: bool,
    rival: Option<Rival>,
}

/// An unbroken series of beacons from candidates that expect to claim.
#[derive(Clone, Copy, Debug)]
struct Rival {
    first_heard: Instant,
    last_heard: Instant,
    /// `None` if several nodes have sent these beacons.
    sender: Option<NodeId>,
}

impl Deference {
    /// This node may have missed every beacon before `until`.
    pub(super) fn on_absence(&mut self, until: Instant, timing: SegmentTiming) {
        // The quarter allows for a late beacon.
        self.listens_until = self.listens_until.max(until + timing.round * 5 / 4);
    }

    /// The rounds of a standby are too rare to show when its link returns.
    pub(super) const fn on_idle_round_missed(&mut self) {
        self.may_lack_link = true;
    }

    /// Ends the absence that a missed idle round has begun, if there is one.
    pub(super) fn on_return(&mut self, now: Instant, timing: SegmentTiming) {
        if std::mem::take(&mut self.may_lack_link) {
            self.on_absence(now, timing);
        }
    }

    pub(super) fn on_candidate(&mut self, now: Instant, node: NodeId, timing: SegmentTiming) {
        let known = self.current_rival(now, timing);
        let is_alone = known.is_none_or(|rival| rival.sender == Some(node));
        self.rival = Some(Rival {
            first_heard: known.map_or(now, |rival| rival.first_heard),
            last_heard: now,
            sender: is_alone.then_some(node),
        });
    }

    /// `node` has just given up its wait for this node. If no other candidate was heard, this node
    /// stops listening. It has missed one only if that began together with `node`, which is rare.
    pub(super) fn on_cession(&mut self, now: Instant, node: NodeId) {
        if self.rival.is_some_and(|rival| rival.sender == Some(node)) {
            self.rival = None;
            self.listens_until = self.listens_until.min(now);
        }
    }

    /// Until when a candidate or a ready leader should send no beacon. The time may have passed.
    pub(super) fn silent_until(
        &self,
        now: Instant,
        role: SegmentRole,
        timing: SegmentTiming,
    ) -> Instant {
        let Some(rival) = self.current_rival(now, timing) else {
            return self.listens_until;
        };
        // Candidates that saw the same failure begin together, and their rank decides.
        if role == SegmentRole::Candidate && rival.first_heard >= self.listens_until {
            return self.listens_until;
        }
        let overdue_at = rival.first_heard + timing.survivor_wait + timing.silence * 2;
        let rival_counts_until = overdue_at.min(rival.last_heard + timing.silence);
        // A node that has just ceded or returned listens first, even if the rival is overdue.
        rival_counts_until.max(self.listens_until)
    }

    fn current_rival(&self, now: Instant, timing: SegmentTiming) -> Option<Rival> {
        self.rival
            .filter(|rival| now < rival.last_heard + timing.silence)
    }
}
