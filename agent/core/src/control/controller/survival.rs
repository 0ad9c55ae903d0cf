//! Connects the [`Arbiter`] to the controller, and serves as a survivor.

use super::{Action, Controller, DropReason};
use crate::base::id::{Epoch, NodeId};
use crate::base::network::Network;
use crate::base::time::Instant;
use crate::control::lineage::StaleReason;
use crate::control::survivor::{
    Arbiter, BeaconKind, Reaction, Round, SegmentAnswer, SegmentFault, SegmentQuery, SegmentRole,
    SegmentTiming, VipBeacon,
};
use crate::model::{OnQuorumLoss, Role};
use crate::state::placement;
use std::time::Duration;

/// The servers that a query may use as signs of life.
const SERVERS_MAX: usize = 32;
/// The least time between two replies to beacons, however many arrive.
const REPLY_GAP: Duration = Duration::from_millis(50);

/// How long a leader that is cut off waits before it tries a node that reaches no gateway either.
const BLIND_HANDOVER_AFTER: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Survival {
    /// Present on a server while survivors are possible.
    arbiter: Option<Arbiter>,
    serving: Option<Serving>,
    yielded: Option<Yielded>,
    is_unconfirmed: bool,
    /// The commit index at which this node heard a newer generation. Only a quorum can pass it.
    superseded_at: Option<u64>,
    next_reply: Instant,
    next_announcement: Instant,
}

/// This node's ownership of the VIPs without a quorum.
#[derive(Clone, Copy, Debug)]
struct Serving {
    since: Instant,
    /// The fence stays open for no longer than under a quorum's lease.
    held_until: Instant,
    next_renewal: Instant,
}

/// The beacon to which this node last yielded.
#[derive(Clone, Copy, Debug)]
struct Yielded {
    to: VipBeacon,
    at: Instant,
    /// The number of the drop, until it has completed.
    pending_drop: Option<u64>,
}

impl Survival {
    pub(super) const fn is_serving(&self) -> bool {
        self.serving.is_some()
    }

    pub(super) fn is_candidate(&self) -> bool {
        self.role() == SegmentRole::Candidate
    }

    /// Whether this leader lacks only the segment's permit.
    pub(super) fn awaits_segment(&self) -> bool {
        self.role() == SegmentRole::Ready
    }

    pub(super) fn next_deadline(&self, limit: Instant) -> Instant {
        let round = self.arbiter.as_ref().map(Arbiter::next_round);
        let renewal = self.serving.map(|serving| serving.next_renewal);
        round.into_iter().chain(renewal).fold(limit, Instant::min)
    }

    pub(super) fn on_step(&mut self, now: Instant) {
        if let Some(arbiter) = &mut self.arbiter {
            arbiter.on_step(now);
        }
    }

    pub(super) fn on_answer(&mut self, now: Instant, round: Round, answer: SegmentAnswer) {
        if let Some(arbiter) = &mut self.arbiter {
            arbiter.on_answer(now, round, answer);
        }
    }

    fn role(&self) -> SegmentRole {
        self.arbiter.as_ref().map(Arbiter::role).unwrap_or_default()
    }

    /// Returns whether this node was serving.
    fn end(&mut self) -> bool {
        if let Some(arbiter) = &mut self.arbiter {
            arbiter.end_survival();
        }
        self.serving.take().is_some()
    }
}

impl Controller {
    /// Since when this node has answered for the VIPs as a survivor.
    pub fn serving_without_quorum(&self) -> Option<Instant> {
        self.survival.serving.map(|serving| serving.since)
    }

    /// The other node that serves as a survivor, if this node hears one.
    pub fn heard_survivor(&self, now: Instant) -> Option<NodeId> {
        self.survival.arbiter.as_ref()?.heard_survivor(now)
    }

    /// What keeps, or would keep, this node from serving as a survivor.
    pub fn segment_fault(&self, now: Instant) -> Option<SegmentFault> {
        self.survival.arbiter.as_ref()?.fault(now)
    }

    /// Sets whether this node's log is [confirmed](crate::control::history::Confirmation).
    pub const fn confirm_log(&mut self, is_confirmed: bool) {
        self.survival.is_unconfirmed = !is_confirmed;
    }

    pub(super) fn reaches_no_host(&self, node: NodeId) -> bool {
        self.report_of(node)
            .is_some_and(|r| r.segment_fault == Some(SegmentFault::NoHost))
    }

    /// Whether nothing answers this leader on the segment, and its successor is worth a try.
    pub(super) fn is_worse_connected_than_successor(&self, now: Instant) -> bool {
        self.survival
            .arbiter
            .as_ref()
            .is_some_and(|a| a.is_cut_off(now))
            && self.fallback_successor().is_some_and(|to| {
                !self.reaches_no_host(to) || now > self.led_since + BLIND_HANDOVER_AFTER
            })
    }

    /// Starts or ends the arbiter after a change of the replicated state.
    pub(super) fn follow_survivor_phase(&mut self, now: Instant) {
        let takes_part = self.facts.survivors_possible()
            && self.settings.role == Role::Server
            && !self.facts.config.virtual_ips.is_empty();
        // The stored timers lag behind the log while a node catches up.
        let settings = self.facts.timing_settings(self.settings.promise);
        let timing = takes_part.then(|| SegmentTiming::of(settings.failover_timeout));
        if timing != self.survival.arbiter.as_ref().map(|a| a.timing) {
            self.survival.arbiter =
                timing.map(|timing| Arbiter::new(now, timing, self.holding.is_some()));
        }
    }

    /// A grant that crossed the VIPs' segment saves a probe.
    pub(super) fn note_grant_on_segment(&mut self, from: NodeId, sent: Instant) {
        let (facts, me) = (&self.facts, self.settings.me);
        let Some(arbiter) = self.survival.arbiter.as_mut().filter(|_| from != me) else {
            return;
        };
        let is_on_segment = |node| {
            let mut subnets = facts
                .config
                .virtual_ips
                .iter()
                .map(|vip| Network::of(vip.address, vip.prefix));
            facts
                .members
                .get(&node)
                .is_some_and(|member| subnets.any(|subnet| subnet.contains(member.listen.ip())))
        };
        if is_on_segment(me) && is_on_segment(from) {
            arbiter.on_grant(sent);
        }
    }

    /// Limits a quorum's lease to the segment's permit. A survivor becomes an ordinary owner here.
    pub(super) fn limit_to_segment(&mut self, now: Instant, until: Instant) -> Option<Instant> {
        if let Some(serving) = &mut self.survival.serving
            && until < serving.held_until
        {
            // A fence cannot be shortened, and the next leader relies on the grants to outlast it.
            serving.next_renewal = now + self.settings.lease_every;
            return None;
        }
        let is_alone = !self.other_members().any(|node| self.facts.is_server(node));
        let is_last_resort = self.holding.is_none() && !self.own.eligible;
        let permitted = match &mut self.survival.arbiter {
            // A survivor is eligible, and so serves better.
            Some(arbiter) if is_last_resort && arbiter.may_have_survivor(now, self.led_since) => {
                return None;
            }
            Some(arbiter) if is_alone => arbiter.permit_only_server(now)?,
            Some(arbiter) => arbiter.permit_leader(now)?,
            None => until,
        };
        self.survival.end();
        Some(until.min(permitted))
    }

    /// Acquires, renews or releases the VIPs as a survivor, and begins the round that is due.
    pub(super) fn reconcile_survival(&mut self, now: Instant, actions: &mut Vec<Action>) {
        if self.survival.arbiter.is_none() {
            return self.stop_serving(DropReason::NotEligible, actions);
        }
        self.update_segment_role(now);
        let rank = self
            .other_members()
            .filter(|n| *n > self.settings.me)
            .count();
        let arbiter = self.survival.arbiter.as_mut();
        match arbiter.and_then(|arbiter| arbiter.permit_survivor(now, rank as u32)) {
            None => self.stop_serving(DropReason::LeaseRanOut, actions),
            Some(_) if !self.may_survive() => self.stop_serving(DropReason::NotEligible, actions),
            Some(until) => self.serve(now, until, actions),
        }
        self.update_segment_role(now);
        self.begin_round(now, actions);
    }

    fn may_survive(&self) -> bool {
        self.facts.config.on_quorum_loss == OnQuorumLoss::Serve
            && self.survival.superseded_at != Some(self.raft.committed)
            && self.claim_permitted
            && self.own.eligible
            && self.facts.members.contains_key(&self.settings.me)
    }

    fn update_segment_role(&mut self, now: Instant) {
        let may_survive = self.may_survive();
        let stays_leader = self.leads() && self.handover.is_none();
        if let Some(arbiter) = &mut self.survival.arbiter {
            let role = match (self.holding, self.survival.serving) {
                (Some(_), _) => SegmentRole::Owner,
                (None, Some(_)) => SegmentRole::Survivor,
                (None, None) => arbiter.waiting_role(now, stays_leader, may_survive),
            };
            arbiter.set_role(now, role, self.raft.committed);
        }
    }

    fn serve(&mut self, now: Instant, permitted: Instant, actions: &mut Vec<Action>) {
        let before = self.survival.serving;
        if before.is_some_and(|serving| now < serving.next_renewal) {
            return;
        }
        let (epoch, until) = (
            Epoch(self.raft.term),
            permitted.min(now + self.settings.lease),
        );
        self.survival.serving = Some(Serving {
            since: before.map_or(now, |serving| serving.since),
            held_until: until,
            next_renewal: now + self.settings.lease_every,
        });
        actions.push(Action::Hold { epoch, until });
        if before.is_none() {
            (self.survival.yielded, self.has_held) = (None, true);
            self.restart_checks(now);
            self.on_server_report(now, self.settings.me, &self.own.clone(), actions);
            actions.push(Action::Refresh);
        }
    }

    fn stop_serving(&mut self, why: DropReason, actions: &mut Vec<Action>) {
        if self.survival.end() {
            self.drop_addresses(why, actions);
            actions.push(Action::Refresh);
        }
    }

    fn begin_round(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let misses_members = match self.holding {
            Some(_) => !self.silent.is_empty(),
            None => self.has_lost_quorum(now),
        };
        let Some(arbiter) = &mut self.survival.arbiter else {
            return;
        };
        let within = arbiter.timing.round * 2 / 3;
        let Some(round) = arbiter.begin_round(now, misses_members) else {
            return;
        };
        actions.extend(round.announced.map(|role| Action::SendBeacon {
            beacon: self.beacon(BeaconKind::Role(role), now),
            to_peers: !matches!(role, SegmentRole::Owner | SegmentRole::Standby),
        }));
        if let Some(topic) = round.topic {
            let others = self
                .facts
                .members
                .values()
                .filter(|m| m.id != self.settings.me);
            let servers = placement::all(&self.facts)
                .take(SERVERS_MAX)
                .filter(|p| p.node.is_none());
            let query = SegmentQuery {
                members: others.flat_map(|m| [m.address, m.listen.ip()]).collect(),
                servers: servers.filter_map(|p| p.address()).collect(),
                members_count: round.members_count,
                topic,
                within,
            };
            actions.push(Action::QuerySegment { round, query });
        }
    }

    pub(super) fn on_beacon(
        &mut self,
        now: Instant,
        other: VipBeacon,
        on_segment: Option<Instant>,
        actions: &mut Vec<Action>,
    ) {
        let own = self.beacon(BeaconKind::Role(self.survival.role()), now);
        if self.facts.trust.removed.contains_key(&other.node) {
            if matches!(other.kind, BeaconKind::Role(_)) {
                self.reply(
                    now,
                    self.beacon(BeaconKind::Removed(other.node), now),
                    actions,
                );
            }
            return;
        }
        if other.node == own.node || other.generation < own.generation {
            return;
        }
        if other.generation > own.generation {
            self.survival.superseded_at = Some(self.raft.committed);
        }
        if let Some(reason) = self.obsolescence(&own, &other) {
            self.claim_permitted = false;
            return actions.push(Action::Fence(reason));
        }
        let arbiter = self.survival.arbiter.as_mut();
        match arbiter.map(|arbiter| arbiter.on_beacon(now, &own, &other, on_segment)) {
            Some(Reaction::Yield) => self.yield_to(now, other, actions),
            Some(Reaction::Announce) if now >= self.survival.next_announcement => {
                self.survival.next_announcement = now + REPLY_GAP;
                actions.push(Action::Announce);
            }
            Some(Reaction::Reply) => self.reply(now, own, actions),
            // The first release may have been lost.
            _ if other.kind == BeaconKind::Role(SegmentRole::Ready) => {
                if let Some(release) = self.release_beacon(now) {
                    self.reply(now, release, actions);
                }
            }
            _ => {}
        }
    }

    /// Only a survivor or an unconfirmed sole voter stops for a newer generation. A quorum may have
    /// removed the node that began it, which a beacon does not show.
    fn obsolescence(&self, own: &VipBeacon, other: &VipBeacon) -> Option<StaleReason> {
        if other.generation > own.generation {
            let (generation, own) = (other.generation, own.generation);
            return (self.survival.is_serving()
                || (self.survival.is_unconfirmed && self.is_only_voter()))
            .then_some(StaleReason::NewerGeneration { generation, own });
        }
        // A node that has applied its removal stops in order.
        let is_unaware = self.facts.members.contains_key(&own.node);
        (other.kind == BeaconKind::Removed(own.node) && is_unaware && self.holding.is_none()).then(
            || StaleReason::Removed {
                says: self.facts.node_name(other.node),
            },
        )
    }

    fn yield_to(&mut self, now: Instant, to: VipBeacon, actions: &mut Vec<Action>) {
        let why = match to.kind {
            BeaconKind::Role(SegmentRole::Ready) => DropReason::Handover,
            _ => DropReason::NotEligible,
        };
        self.stop_serving(why, actions);
        self.release_vip(why, actions);
        self.survival.yielded = Some(Yielded {
            to,
            at: now,
            pending_drop: Some(self.drops),
        });
    }

    /// Tells the successor once this node no longer answers.
    pub(super) fn confirm_yield(&mut self, now: Instant, drop: u64, actions: &mut Vec<Action>) {
        if let Some(yielded) = &mut self.survival.yielded
            && yielded
                .pending_drop
                .take_if(|number| *number == drop)
                .is_some()
            && let Some(beacon) = self.release_beacon(now)
        {
            actions.push(Action::SendBeacon {
                beacon,
                to_peers: true,
            });
        }
    }

    fn release_beacon(&self, now: Instant) -> Option<VipBeacon> {
        let Yielded {
            to,
            at,
            pending_drop,
        } = self.survival.yielded?;
        let is_recent = now < at + self.survival.arbiter.as_ref()?.timing.lease;
        (pending_drop.is_none() && is_recent)
            .then(|| self.beacon(BeaconKind::ReleasedTo(to.node), to.stamp))
    }

    fn reply(&mut self, now: Instant, beacon: VipBeacon, actions: &mut Vec<Action>) {
        if now >= self.survival.next_reply {
            self.survival.next_reply = now + REPLY_GAP;
            actions.push(Action::SendBeacon {
                beacon,
                to_peers: true,
            });
        }
    }

    fn beacon(&self, kind: BeaconKind, stamp: Instant) -> VipBeacon {
        VipBeacon {
            node: self.settings.me,
            kind,
            generation: self.facts.generation(),
            log: match kind {
                BeaconKind::Role(SegmentRole::Ready | SegmentRole::Owner) => self.raft.last_log,
                _ => self.raft.committed,
            },
            is_confirmed: !self.survival.is_unconfirmed,
            stamp,
        }
    }

    pub(super) fn other_members(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.facts
            .members
            .keys()
            .copied()
            .filter(|node| *node != self.settings.me)
    }
}
