//! Serves as a survivor while the [`Arbiter`] permits it, and exchanges the beacons.

mod offer;
mod old_term;
pub mod phase;

use super::inputs::Inputs;
use super::owner::ownership::Ownership;
use super::{Action, DropReason};
use crate::base::id::{Epoch, NodeId};
use crate::base::network::Network;
use crate::base::time::Instant;
use crate::base::version::CURRENT;
use crate::control::lease::LeaseGrants;
use crate::control::lineage::StaleReason;
use crate::control::survivor::{
    Arbiter, BeaconKind, PathFaults, Reaction, Round, SegmentAnswer, SegmentFault, SegmentQuery,
    SegmentRole, SegmentTiming, VipBeacon,
};
use crate::control::vip_check::ObstacleKind;
use crate::model::{OnQuorumLoss, Role};
use crate::state::placement;
use offer::LeadershipOffer;
use old_term::RegainedLease;
use std::time::Duration;

/// The servers that a query may use as signs of life.
const SERVERS_MAX: usize = 32;
/// The least time between two replies to beacons, however many arrive.
const REPLY_GAP: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub(super) struct Survival {
    /// Present on a server while survivors are possible.
    arbiter: Option<Arbiter>,
    serving: Option<Serving>,
    yielded: Option<Yielded>,
    offer: LeadershipOffer,
    regained: RegainedLease,
    /// When this node last changed from a survivor to an owner with quorum.
    elected_at: Option<Instant>,
    is_unconfirmed: bool,
    /// The last [`Action::RememberGateway`]. It outlasts the arbiter.
    knows_gateway: bool,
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
    pub const fn is_serving(&self) -> bool {
        self.serving.is_some()
    }

    pub fn is_candidate(&self) -> bool {
        self.role() == SegmentRole::Candidate
    }

    /// Whether this leader lacks only the segment's permit.
    pub fn awaits_segment(&self) -> bool {
        self.role() == SegmentRole::Ready
    }

    pub fn next_deadline(&self, limit: Instant) -> Instant {
        let round = self.arbiter.as_ref().map(Arbiter::next_round);
        let renewal = self.serving.map(|serving| serving.next_renewal);
        round.into_iter().chain(renewal).fold(limit, Instant::min)
    }

    pub fn on_step(&mut self, now: Instant) {
        if let Some(arbiter) = &mut self.arbiter {
            arbiter.on_step(now);
        }
    }

    pub fn on_answer(
        &mut self,
        now: Instant,
        round: Round,
        answer: SegmentAnswer,
        actions: &mut Vec<Action>,
    ) {
        if let Some(arbiter) = &mut self.arbiter {
            arbiter.on_answer(now, round, answer);
        }
        self.remember_gateway(actions);
    }

    pub const fn recall_gateway(&mut self, is_known: bool) {
        self.knows_gateway = is_known;
    }

    /// Lets any host prove this node's link, until the gateway answers again.
    pub fn forget_gateway(&mut self, actions: &mut Vec<Action>) {
        if let Some(arbiter) = &mut self.arbiter {
            arbiter.gateway.is_known = false;
        }
        self.remember_gateway(actions);
    }

    fn remember_gateway(&mut self, actions: &mut Vec<Action>) {
        if let Some(arbiter) = &self.arbiter
            && arbiter.gateway.is_known != self.knows_gateway
        {
            self.knows_gateway = arbiter.gateway.is_known;
            actions.push(Action::RememberGateway(self.knows_gateway));
        }
    }

    /// A leader hands over. `was_owner`: it is this node, and it had the VIPs until now.
    pub fn on_handover(&mut self, now: Instant, was_owner: bool) {
        let Some(arbiter) = &mut self.arbiter else {
            return;
        };
        if arbiter.heard_survivor(now).is_none() {
            self.offer.on_handover(now);
        }
        if was_owner {
            arbiter.let_others_claim_first(now);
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

    /// Whether this node takes part in the arbitration on the segment.
    pub const fn is_possible(&self) -> bool {
        self.arbiter.is_some()
    }

    pub fn is_cut_off(&self, now: Instant) -> bool {
        self.arbiter.as_ref().is_some_and(|a| a.is_cut_off(now))
    }

    pub fn serving_without_quorum(&self) -> Option<Instant> {
        self.serving.map(|serving| serving.since)
    }

    pub fn heard_survivor(&self, now: Instant) -> Option<NodeId> {
        self.arbiter.as_ref()?.heard_survivor(now)
    }

    /// Whether the others may still take this owner for a survivor. A successor would then probe
    /// for the whole leader's wait, so two beacons must go out first.
    pub fn is_newly_elected(&self, now: Instant) -> bool {
        self.elected_at
            .zip(self.arbiter.as_ref())
            .is_some_and(|(at, arbiter)| now < at + arbiter.timing.round * 3 / 2)
    }

    /// The survivor to which this leader offers its leadership.
    pub fn offered_to(&self, inputs: &Inputs, now: Instant) -> Option<NodeId> {
        let survivor = self.arbiter.as_ref()?.blocking_survivor(now)?;
        self.offers_leadership(inputs, now).then_some(survivor)
    }

    /// The only server makes no offer, because it claims without waiting for a release.
    fn offers_leadership(&self, inputs: &Inputs, now: Instant) -> bool {
        self.offer.is_open(now)
            && !self.is_unconfirmed
            && inputs.facts.config.on_quorum_loss == OnQuorumLoss::Serve
            && !is_only_server(inputs)
    }

    pub fn path_faults(&self) -> PathFaults {
        let faults = self.arbiter.as_ref().map(|arbiter| arbiter.paths.faults());
        faults.unwrap_or_default()
    }

    pub fn segment_fault(&self, now: Instant) -> Option<SegmentFault> {
        self.arbiter.as_ref()?.fault(now)
    }

    pub const fn confirm_log(&mut self, is_confirmed: bool) {
        self.is_unconfirmed = !is_confirmed;
    }

    /// Starts or ends the arbiter after a change of the replicated state.
    pub fn follow_phase(&mut self, inputs: &Inputs, ownership: &Ownership, now: Instant) {
        let takes_part = inputs.facts.survivors_possible()
            && inputs.settings.role == Role::Server
            && !inputs.facts.config.virtual_ips.is_empty();
        // The stored timers lag behind the log while a node catches up.
        let settings = inputs
            .facts
            .timing_settings(inputs.settings.failover_timeout);
        let timing = takes_part.then(|| SegmentTiming::of(settings.failover_timeout));
        if let Some((arbiter, timing)) = self.arbiter.as_mut().zip(timing)
            && arbiter.timing.lease == timing.lease
        {
            // A change of the timeout that keeps the lease must not interrupt a survivor.
            arbiter.timing = timing;
        } else {
            let owns = ownership.holding().is_some();
            self.arbiter = timing.map(|timing| Arbiter::new(now, timing, owns, self.knows_gateway));
        }
        if let Some(arbiter) = &mut self.arbiter {
            arbiter.preserve_waits(now, !is_only_server(inputs));
            arbiter
                .stale_replies
                .set_other_servers(other_servers(inputs));
            arbiter.resumption.set_other_servers(other_servers(inputs));
        }
    }

    /// A grant that crossed the VIPs' segment saves a probe.
    pub fn note_grant_on_segment(&mut self, inputs: &Inputs, from: NodeId, sent: Instant) {
        let (facts, me) = (&inputs.facts, inputs.settings.me);
        let Some(arbiter) = self.arbiter.as_mut().filter(|_| from != me) else {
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
    pub fn limit_to_segment(
        &mut self,
        inputs: &Inputs,
        ownership: &Ownership,
        grants: &LeaseGrants,
        now: Instant,
        until: Instant,
        led_since: Instant,
    ) -> Option<Instant> {
        let granted_at = inputs.other_members().filter_map(|node| grants.heard(node));
        if let Some(arbiter) = &mut self.arbiter
            && let Some(at) = granted_at.max()
        {
            arbiter.gateway.on_contact(at);
        }
        if self
            .serving
            .is_some_and(|serving| led_since < serving.since)
        {
            self.regained.extend(now, until);
            if !self.regained.is_settled(inputs, grants, now) {
                return None;
            }
        }
        if let Some(serving) = &mut self.serving
            && until < serving.held_until
        {
            // A fence cannot be shortened, and the next leader relies on the grants to outlast it.
            serving.next_renewal = now + inputs.settings.lease_every;
            return None;
        }
        let is_last_resort = ownership.holding().is_none() && !inputs.own.eligible;
        let permitted = match &mut self.arbiter {
            // A survivor has at worst a full disk, and so serves at least as well.
            Some(arbiter) if is_last_resort && arbiter.may_have_survivor(now, led_since) => {
                return None;
            }
            Some(arbiter) if is_only_server(inputs) => arbiter.permit_only_server(now)?,
            Some(arbiter) => arbiter.permit_leader(now)?,
            None => until,
        };
        if self.end() {
            self.elected_at = Some(now);
        }
        self.offer = LeadershipOffer::default();
        Some(until.min(permitted))
    }

    /// Acquires, renews or releases the VIPs as a survivor. Returns whether it acquired them.
    pub fn reconcile(
        &mut self,
        inputs: &Inputs,
        ownership: &mut Ownership,
        now: Instant,
        stays_leader: bool,
        actions: &mut Vec<Action>,
    ) -> bool {
        let was_serving = self.is_serving();
        self.update_segment_role(inputs, ownership, now, stays_leader);
        let arbiter = self.arbiter.as_mut();
        match arbiter.and_then(|arbiter| arbiter.permit_survivor(now)) {
            None => self.stop_serving(ownership, DropReason::LeaseRanOut, actions),
            Some(_) if !self.may_survive(inputs, ownership) => {
                self.stop_serving(ownership, DropReason::NotEligible, actions)
            }
            Some(until) => self.serve(inputs, ownership, now, until, actions),
        }
        self.update_segment_role(inputs, ownership, now, stays_leader);
        !was_serving && self.is_serving()
    }

    /// A full disk is no obstacle, because a survivor writes nothing. Neither is a silent `gateway`,
    /// which the arbiter judges. A survivor that runs out of sockets keeps the VIP for its open sessions.
    ///
    /// Data below the supported record versions must first be rebased by a quorum. Until then, the
    /// other members may run an agent that follows other rules on the segment.
    fn may_survive(&self, inputs: &Inputs, ownership: &Ownership) -> bool {
        inputs.facts.config.on_quorum_loss == OnQuorumLoss::Serve
            && inputs.facts.active_version >= CURRENT.min
            && self.superseded_at != Some(inputs.raft.committed)
            && ownership.is_claim_permitted()
            && (inputs.own.eligible
                || matches!(
                    inputs.own.obstacle,
                    ObstacleKind::Disk | ObstacleKind::Gateway
                )
                || (inputs.own.lacks_sockets && self.is_serving()))
            && inputs.facts.members.contains_key(&inputs.settings.me)
    }

    fn update_segment_role(
        &mut self,
        inputs: &Inputs,
        ownership: &Ownership,
        now: Instant,
        stays_leader: bool,
    ) {
        let may_survive = self.may_survive(inputs, ownership);
        if let Some(arbiter) = &mut self.arbiter {
            let role = match (ownership.holding(), self.serving) {
                (Some(_), _) => SegmentRole::Owner,
                (None, Some(_)) => SegmentRole::Survivor,
                (None, None) => arbiter.waiting_role(now, stays_leader, may_survive),
            };
            arbiter.resumption.is_wanted =
                may_survive && ownership.has_paused_sessions() && !self.is_unconfirmed;
            arbiter.set_role(now, role, inputs.raft.committed);
        }
    }

    fn serve(
        &mut self,
        inputs: &Inputs,
        ownership: &mut Ownership,
        now: Instant,
        permitted: Instant,
        actions: &mut Vec<Action>,
    ) {
        let before = self.serving;
        if before.is_some_and(|serving| now < serving.next_renewal) {
            return;
        }
        let (epoch, until) = (
            Epoch(inputs.raft.term),
            permitted.min(now + inputs.settings.lease),
        );
        self.serving = Some(Serving {
            since: before.map_or(now, |serving| serving.since),
            held_until: until,
            next_renewal: now + inputs.settings.lease_every,
        });
        ownership.hold_addresses(epoch, until, actions);
        if before.is_none() {
            self.yielded = None;
            ownership.note_held_as_survivor();
        }
    }

    pub fn stop_serving(
        &mut self,
        ownership: &mut Ownership,
        why: DropReason,
        actions: &mut Vec<Action>,
    ) {
        if self.end() {
            ownership.drop_addresses(why, actions);
            actions.push(Action::Refresh);
        }
    }

    pub fn begin_round(
        &mut self,
        inputs: &Inputs,
        now: Instant,
        misses_members: bool,
        actions: &mut Vec<Action>,
    ) {
        let Some(arbiter) = &mut self.arbiter else {
            return;
        };
        let within = arbiter.timing.round * 2 / 3;
        let Some(round) = arbiter.begin_round(now, misses_members) else {
            return;
        };
        if arbiter.asks_to_resume(now) {
            for to in other_servers(inputs) {
                actions.push(self.tell(inputs, to, BeaconKind::Resuming, now));
            }
        }
        if round.announced == Some(SegmentRole::Ready) && !self.is_unconfirmed {
            self.offer.on_ready_beacon(now);
        }
        let beacon = round
            .announced
            .map(|role| self.beacon(inputs, BeaconKind::Role(role), now));
        actions.extend(beacon.map(|beacon| Action::SendBeacon {
            beacon,
            to_peers: !matches!(self.role(), SegmentRole::Owner | SegmentRole::Standby),
        }));
        if let Some(topic) = round.topic {
            let others = inputs
                .facts
                .members
                .values()
                .filter(|m| m.id != inputs.settings.me);
            let servers = placement::all(&inputs.facts)
                .take(SERVERS_MAX)
                .filter(|p| p.node.is_none());
            let leader = others.clone().filter(|m| Some(m.id) == inputs.raft.leader);
            let query = SegmentQuery {
                leader: leader.flat_map(|m| [m.address, m.listen.ip()]).collect(),
                members: others.flat_map(|m| [m.address, m.listen.ip()]).collect(),
                servers: servers.filter_map(|p| p.address()).collect(),
                members_count: round.members_count,
                asks_gateway: round.asks_gateway,
                topic,
                within,
                relayed: beacon.filter(|_| round.is_relayed),
            };
            actions.push(Action::QuerySegment { round, query });
        }
    }

    pub fn on_beacon(
        &mut self,
        inputs: &Inputs,
        ownership: &mut Ownership,
        now: Instant,
        other: VipBeacon,
        on_segment: Option<Instant>,
        actions: &mut Vec<Action>,
    ) {
        let own = self.beacon(inputs, BeaconKind::Role(self.role()), now);
        if let BeaconKind::Role(SegmentRole::Owner | SegmentRole::Survivor) = other.kind
            && let Some(arbiter) = &mut self.arbiter
        {
            // The replies are real even if the sender is a clone, removed or of an old generation.
            arbiter.stale_replies.restart();
        }
        if inputs.facts.trust.removed.contains_key(&other.node) {
            if matches!(other.kind, BeaconKind::Role(_)) {
                self.reply(
                    now,
                    self.beacon(inputs, BeaconKind::Removed(other.node), now),
                    actions,
                );
            }
            return;
        }
        if other.node == own.node || other.generation < own.generation {
            return;
        }
        if let BeaconKind::Role(SegmentRole::Owner | SegmentRole::Survivor) = other.kind {
            ownership.on_other_owner(actions);
        }
        if other.kind == BeaconKind::Role(SegmentRole::Owner) {
            self.offer = LeadershipOffer::default();
        }
        if other.generation > own.generation {
            self.superseded_at = Some(inputs.raft.committed);
        }
        if let Some(reason) = self.obsolescence(inputs, ownership, &own, &other) {
            ownership.permit_claim(false);
            return actions.push(Action::Fence(reason));
        }
        // A node that lacks entries may not know every server that has to cede.
        if matches!(other.kind, BeaconKind::CededTo(_)) && other.log > inputs.raft.committed {
            return;
        }
        // After a pause, the role is still that of an owner whose lease has run out.
        let has_lease = ownership.holding().is_some_and(|held| now < held.until);
        let arbiter = self.arbiter.as_mut();
        match arbiter.map(|arbiter| arbiter.on_beacon(now, &own, &other, on_segment)) {
            Some(Reaction::Yield) => self.yield_to(inputs, ownership, now, other, actions),
            Some(Reaction::Announce) if now >= self.next_announcement => {
                self.next_announcement = now + REPLY_GAP;
                actions.push(Action::Announce);
            }
            Some(Reaction::Reply) if has_lease => self.reply(now, own, actions),
            // A candidate's beacon also arrives on the segment, and one reply is enough.
            Some(Reaction::Tell(kind)) if on_segment.is_none() => {
                actions.push(self.tell(inputs, other.node, kind, other.stamp))
            }
            // The first release may have been lost.
            reaction if other.kind == BeaconKind::Role(SegmentRole::Ready) => {
                if let Some(release) = self.release_beacon(inputs, now) {
                    self.reply(now, release, actions);
                } else if reaction == Some(Reaction::Deny) {
                    self.reply(now, own, actions);
                }
            }
            _ => {}
        }
    }

    /// Only a survivor or an unconfirmed sole voter stops for a newer generation. A quorum may have
    /// removed the node that began it, which a beacon does not show.
    fn obsolescence(
        &self,
        inputs: &Inputs,
        ownership: &Ownership,
        own: &VipBeacon,
        other: &VipBeacon,
    ) -> Option<StaleReason> {
        if other.generation > own.generation {
            let (generation, own) = (other.generation, own.generation);
            return (self.is_serving() || (self.is_unconfirmed && inputs.is_only_voter()))
                .then_some(StaleReason::NewerGeneration { generation, own });
        }
        // A node that has applied its removal stops in order.
        let is_unaware = inputs.facts.members.contains_key(&own.node);
        (other.kind == BeaconKind::Removed(own.node) && is_unaware && ownership.holding().is_none())
            .then(|| StaleReason::Removed {
                says: inputs.facts.node_name(other.node),
            })
    }

    fn yield_to(
        &mut self,
        inputs: &Inputs,
        ownership: &mut Ownership,
        now: Instant,
        to: VipBeacon,
        actions: &mut Vec<Action>,
    ) {
        let why = match to.kind {
            BeaconKind::Role(SegmentRole::Ready) => DropReason::Handover,
            _ => DropReason::NotEligible,
        };
        // The lists need the peer port. A node that cannot write may not know the leader regardless.
        let reaches_leader = inputs.raft.leader == Some(to.node) || inputs.own.cannot_write;
        if why == DropReason::Handover && reaches_leader && inputs.can_finish() {
            ownership.carry_over();
        } else if why != DropReason::Handover {
            // The rival may be an owner that has just thawed, and is about to notice its loss.
            ownership.give_way();
        }
        self.stop_serving(ownership, why, actions);
        ownership.release(why, actions);
        self.yielded = Some(Yielded {
            to,
            at: now,
            pending_drop: Some(ownership.last_drop()),
        });
    }

    /// Tells the successor once this node no longer answers.
    pub fn confirm_yield(
        &mut self,
        inputs: &Inputs,
        now: Instant,
        drop: u64,
        actions: &mut Vec<Action>,
    ) {
        if let Some(yielded) = &mut self.yielded
            && yielded
                .pending_drop
                .take_if(|number| *number == drop)
                .is_some()
            && let Some(beacon) = self.release_beacon(inputs, now)
        {
            actions.push(Action::SendBeacon {
                beacon,
                to_peers: true,
            });
        }
    }

    fn release_beacon(&self, inputs: &Inputs, now: Instant) -> Option<VipBeacon> {
        let Yielded {
            to,
            at,
            pending_drop,
        } = self.yielded?;
        let is_recent = now < at + self.arbiter.as_ref()?.timing.lease;
        (pending_drop.is_none() && is_recent)
            .then(|| self.beacon(inputs, BeaconKind::ReleasedTo(to.node), to.stamp))
    }

    fn tell(&self, inputs: &Inputs, to: NodeId, kind: BeaconKind, stamp: Instant) -> Action {
        let beacon = self.beacon(inputs, kind, stamp);
        Action::SendBeaconTo { to, beacon }
    }

    fn reply(&mut self, now: Instant, beacon: VipBeacon, actions: &mut Vec<Action>) {
        if now >= self.next_reply {
            self.next_reply = now + REPLY_GAP;
            actions.push(Action::SendBeacon {
                beacon,
                to_peers: true,
            });
        }
    }

    fn beacon(&self, inputs: &Inputs, kind: BeaconKind, stamp: Instant) -> VipBeacon {
        let arbiter = self.arbiter.as_ref();
        VipBeacon {
            node: inputs.settings.me,
            kind,
            generation: inputs.facts.generation(),
            log: match kind {
                BeaconKind::Role(SegmentRole::Ready | SegmentRole::Owner) => inputs.raft.last_log,
                BeaconKind::Role(SegmentRole::Candidate) => {
                    arbiter.map_or(inputs.raft.committed, Arbiter::announced_log)
                }
                _ => inputs.raft.committed,
            },
            is_confirmed: !self.is_unconfirmed,
            offers_leadership: kind == BeaconKind::Role(SegmentRole::Ready)
                && self.offers_leadership(inputs, stamp),
            expects_to_claim: kind == BeaconKind::Role(SegmentRole::Candidate)
                && arbiter.is_some_and(|arbiter| arbiter.expects_to_claim(stamp)),
            stamp,
        }
    }
}

fn is_only_server(inputs: &Inputs) -> bool {
    other_servers(inputs).next().is_none()
}

fn other_servers(inputs: &Inputs) -> impl Iterator<Item = NodeId> {
    inputs
        .other_members()
        .filter(|node| inputs.facts.is_server(*node))
}
