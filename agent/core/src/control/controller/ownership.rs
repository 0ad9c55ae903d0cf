//! Requests the lease, and acquires, extends and releases the VIP according to it.

use super::{Action, Controller, DropReason, HolderState};
use crate::base::id::{Epoch, NodeId};
use crate::base::time::Instant;
use crate::control::lease::Lease;
use crate::control::vip_check::VipCheckState;
use crate::model::Role;
use crate::state::command::Command;
use std::time::Duration;

impl Controller {
    /// Sets whether a lease suffices to hold the virtual IP. It does not on a fenced node, or on a
    /// sole voter without [evidence](crate::control::history::Confirmation). Takes effect at the
    /// next step.
    pub const fn permit_claim(&mut self, permitted: bool) {
        self.claim_permitted = permitted;
    }

    pub(super) fn send_lease(&mut self, now: Instant, actions: &mut Vec<Action>) {
        if now < self.next_lease || !self.polls_peers(now) {
            return;
        }
        self.next_lease = now + self.settings.lease_every;
        // Learners are included, so that promoting one does not interrupt the lease.
        let to = self
            .other_voters()
            .chain(self.raft.learners.iter().copied())
            .collect();
        self.links.on_sent(now, &to);
        if self.quorum_check.is_paused() {
            let ping = Lease { term: 0, sent: now };
            actions.push(Action::Ping { ping, to });
            return;
        }
        actions.push(Action::SendLease {
            lease: Lease {
                term: self.raft.term,
                sent: now,
            },
            to,
        });
    }

    /// Delays the next `Lease` once every reachable node has answered the latest one.
    pub(super) fn on_lease_answered(&mut self, from: NodeId, lease: Lease, length: Duration) {
        self.hold.on_acknowledged(from, lease, length);
        self.note_grant_on_segment(from, lease.sent);
        let answered = |n: &NodeId| self.hold.heard(*n) >= Some(lease.sent);
        let asked = self
            .other_voters()
            .chain(self.raft.learners.iter().copied());
        if asked
            .filter(|n| !self.silent.contains(n))
            .chain([self.settings.me])
            .all(|n| answered(&n))
        {
            let calm = lease.sent + self.settings.lease_answered_every;
            self.next_lease = self.next_lease.max(calm);
        }
    }

    pub(super) fn reconcile_ownership(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let until = self.hold.until(&self.raft.voters).filter(|u| *u > now);
        if until.is_some() {
            self.quorum_seen = now;
        }
        let Some(until) = until else {
            return self.release_vip(DropReason::LeaseRanOut, actions);
        };
        if !self.may_own_vip() || !self.checks_permit_vip(now) || self.defers_takeover(now) {
            return self.release_vip(DropReason::NotEligible, actions);
        }
        let was_survivor = self.survival.is_serving();
        let Some(until) = self.limit_to_segment(now, until) else {
            return self.release_vip(DropReason::LeaseRanOut, actions);
        };
        if was_survivor {
            self.checks.propose_differences(now, &self.facts, actions);
        }
        let epoch = Epoch(self.raft.term);
        match &mut self.holding {
            Some(h) if h.epoch == epoch => {
                if until > h.until {
                    h.until = until;
                    actions.push(Action::Hold { epoch, until });
                }
            }
            _ => {
                self.holding = Some(HolderState {
                    epoch,
                    until,
                    since: now,
                    alone: !self.has_held && self.other_voters().next().is_none(),
                    last_resort: !self.own.eligible,
                });
                self.has_held = true;
                actions.push(Action::Hold { epoch, until });
                actions.push(Action::Refresh);
                let reason = self.takeover_reason();
                actions.push(Action::Propose(Command::Holder {
                    node: self.settings.me,
                    epoch,
                    reason,
                }));
            }
        }
    }

    /// A leader may own the VIP once it has applied an entry of its own term, because it then knows
    /// every committed entry. An owner that becomes ineligible keeps the VIP until it has handed
    /// over.
    pub(super) fn may_own_vip(&self) -> bool {
        self.claim_permitted
            && self.settings.role == Role::Server
            && self.raft.applied_term == self.raft.term
            && self.handover.is_none()
            && (self.holding.is_some() || !self.awaits_direct_table())
            && (self.own.eligible
                || self.holding.is_some()
                || self.fallback_successor().is_none()
                || self.lacks_write_quorum())
    }

    /// Whether the checks of the virtual IPs let this node own them. Taking them runs `on_gain`,
    /// so this node must not do that on a guess.
    fn checks_permit_vip(&self, now: Instant) -> bool {
        let state = self.own.vip_check();
        if self.holding.is_some() {
            return state != Some(VipCheckState::Barred);
        }
        let mut vips = self.facts.config.virtual_ips.iter();
        if vips.any(|v| v.floating.check.is_some())
            && self.own.config_version != self.facts.config_version
        {
            return false;
        }
        match state {
            None => true,
            Some(VipCheckState::Impaired) if self.better_last_resort().is_some() => false,
            // By then every running node has reported whether it can take over.
            Some(VipCheckState::Failing | VipCheckState::Impaired) => {
                now.saturating_since(self.led_since) > self.settings.promise * 2
            }
            Some(VipCheckState::Pending | VipCheckState::Barred) => false,
        }
    }

    /// Whether to probe for an IP address conflict before answering for the VIPs. This applies if
    /// no node has owned them yet, so that any answer is foreign. It also applies if this node has
    /// just started as the only voter, because no other node's grant then rules out a second owner.
    pub fn probes_for_conflict(&self) -> bool {
        self.facts.holder.is_none() || self.holding.is_some_and(|h| h.alone)
    }

    fn takeover_reason(&self) -> String {
        match self.previous_leader {
            Some(old) if self.released_by == Some((old, self.raft.term.saturating_sub(1))) => {
                format!("handed over by {}", self.facts.node_name(old))
            }
            Some(old) if self.facts.members.contains_key(&old) => {
                let heard = self.hold.heard(old).is_some();
                let what = if heard {
                    "is no longer the leader"
                } else {
                    "is unreachable"
                };
                format!(
                    "elected in term {}, {} {what}",
                    self.raft.term,
                    self.facts.node_name(old)
                )
            }
            _ => format!("elected in term {}", self.raft.term),
        }
    }

    pub(super) fn release_vip(&mut self, why: DropReason, actions: &mut Vec<Action>) {
        if self.holding.take().is_some() {
            self.drop_addresses(why, actions);
        }
    }

    pub(super) fn drop_addresses(&mut self, why: DropReason, actions: &mut Vec<Action>) {
        self.drops += 1;
        actions.push(Action::Drop {
            why,
            number: self.drops,
        });
    }

    /// Whether this node is the leader, has a quorum of lease grants at `now`, and has applied an
    /// entry of its own term. No other node can then have been elected, so it knows every committed
    /// entry.
    ///
    /// False for a leader that is losing its vote: a sole voter elects itself without a message,
    /// and its own grant does not stop it. False during a handover, which ends all grants. A
    /// witness can be current.
    pub fn is_current(&self, now: Instant) -> bool {
        let until = self.hold.until(&self.raft.voters);
        self.leads()
            && self.hold.term() == self.raft.term
            && self.raft.applied_term == self.raft.term
            && self.raft.votes_throughout(self.settings.me)
            && self.handover.is_none()
            && until.is_some_and(|until| until > now)
    }
}
