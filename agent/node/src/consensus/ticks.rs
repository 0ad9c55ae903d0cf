//! Pauses openraft's election and heartbeat timers while the lease replaces them.
//!
//! | lease granted to | openraft's timers |
//! |---|---|
//! | another voter | paused: this node does not campaign |
//! | this node, as leader | paused: the driver sends heartbeats with the leases |
//! | nobody, while the last leader has the first turn | paused |
//! | nobody, while this node starts and remembers another leader | paused |
//! | nobody, or a leader that is no longer a voter | running: some node has to campaign |
//!
//! A leader's election timer never runs. It would end a slow transfer after one election timeout,
//! and the leader would campaign against its own successor.

use super::Consensus;
use super::types::Runtime;
use ha_core::base::id::NodeId;
use ha_core::base::time::Instant;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;
use std::time::Duration;

/// Schedules a leader's heartbeats while openraft's timer is paused.
#[derive(Debug, Default)]
pub struct Heartbeats {
    /// The driver's first iteration, before which this node has answered no peer.
    started_at: Option<Instant>,
    last: Instant,
    /// The deadline for the next heartbeat, or the end of the wait after the start.
    latest: Option<Instant>,
    /// A `Lease` is sent in this driver iteration.
    with_lease: bool,
}

impl Heartbeats {
    /// The deadline for calling [`Consensus::update_tick`], if a timer depends on it.
    pub const fn latest(&self) -> Option<Instant> {
        self.latest
    }

    /// Notes that a `Lease` is being sent, which wakes all peers anyway.
    pub const fn note_lease(&mut self) {
        self.with_lease = true;
    }

    /// Whether a heartbeat is due. Together with a `Lease` it may be early by half of `every`. It
    /// must never be late, whatever the failover timeout: a leader rejects proposals once no quorum
    /// has responded for an election timeout.
    fn take_due(&mut self, now: Instant, every: Duration) -> bool {
        let with_lease = std::mem::take(&mut self.with_lease);
        let is_due = now >= self.last + if with_lease { every / 2 } else { every };
        if is_due {
            self.last = now;
        }
        self.latest = Some(self.last + every);
        is_due
    }
}

impl<R: Runtime> Consensus<R> {
    /// Pauses or resumes the timers, and returns whether a heartbeat is due. Call it on every
    /// event, several times per failover timeout, and by [`Heartbeats::latest`].
    pub fn update_tick(
        &self,
        heartbeats: &mut Heartbeats,
        awaits_leader: impl FnOnce(Instant) -> bool,
    ) -> bool {
        let (now, granted) = (self.env.clock.now(), self.granted_to());
        let paused = granted.is_some_and(|to| self.can_remain_leader(to));
        let started_at = *heartbeats.started_at.get_or_insert(now);
        let listens_until = self.listens_until(started_at, now);
        self.enable_timers(!paused && !awaits_leader(now) && listens_until.is_none());
        if !paused || granted != Some(self.me) {
            heartbeats.latest = listens_until;
            return false;
        }
        heartbeats.take_due(now, self.heartbeat)
    }

    /// Prevents elections until the driver runs. The first self-check can take longer than an election
    /// timeout, and this node would depose a leader that it could not hear yet.
    pub(crate) fn hold_elections(&self) {
        self.raft.runtime_config().elect(false);
    }

    /// The end of a starting node's wait for the leader that it remembers, if it is still waiting.
    /// Openraft allows a silent leader at least as much time.
    fn listens_until(&self, started_at: Instant, now: Instant) -> Option<Instant> {
        let config = self.raft.config();
        let end = started_at
            + Duration::from_millis(config.election_timeout_max + config.election_timeout_min);
        if now >= end {
            return None;
        }
        let leader = self.raft.metrics().borrow_watched().current_leader?;
        (leader != self.me && self.can_remain_leader(leader)).then_some(end)
    }

    /// Sets only a switch that changes, because each call wakes openraft's core.
    fn enable_timers(&self, enabled: bool) {
        let switches = self.raft.runtime_config();
        if switches.is_tick_enabled() != enabled {
            switches.tick(enabled);
        }
        let leads = self.raft.metrics().borrow_watched().state == ServerState::Leader;
        let may_campaign = enabled && !leads && !self.vote_pace.awaits_result();
        if switches.is_elect_enabled() != may_campaign {
            switches.elect(may_campaign);
        }
    }

    /// Whether the grantee can remain leader: it must be a voter on both sides of a joint
    /// membership.
    fn can_remain_leader(&self, node: NodeId) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let fits = match metrics.state {
            ServerState::Leader => node == self.me,
            // A candidate needs its timer to retry.
            ServerState::Candidate => false,
            _ => node != self.me,
        };
        let sets = metrics.membership_config.membership().get_joint_config();
        fits && sets.iter().all(|voters| voters.contains(&node))
    }

    pub async fn send_heartbeat(&self) {
        // This fails only if openraft has stopped, which is detected elsewhere.
        self.raft.trigger().heartbeat().await.ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The times in milliseconds at which heartbeats are sent, given one event per millisecond.
    fn beats(every: u64, lease_every: u64, first: u64) -> Vec<u64> {
        let (mut heartbeats, ms) = (Heartbeats::default(), Duration::from_millis);
        let is_due = |at: &u64| {
            if at.is_multiple_of(lease_every) {
                heartbeats.note_lease();
            }
            heartbeats.take_due(Instant::ZERO + ms(*at), ms(every))
        };
        (first..first + 5000).filter(is_due).collect()
    }

    #[test]
    fn heartbeats_align_with_leases() {
        for first in 1000..1096 {
            let beats = beats(200, 96, first);
            assert!(beats[1..].iter().all(|at| at % 96 == 0), "{beats:?}");
            assert!(beats[1..].windows(2).all(|two| two[1] - two[0] == 192));
        }
    }

    #[test]
    fn heartbeats_are_never_late() {
        for (every, lease_every) in [(200, 96), (60, 51), (500, 640), (200, 512)] {
            let beats = beats(every, lease_every, 1000);
            assert!(beats.len() as u64 >= 5000 / every, "{beats:?}");
            assert!(beats.windows(2).all(|two| two[1] - two[0] <= every));
        }
    }
}
