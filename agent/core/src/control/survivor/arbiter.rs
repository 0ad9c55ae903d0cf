//! Decides from beacons and probes whether this node may answer for the VIPs.
//!
//! ```text
//!   Standby --no owner heard--> Candidate --survivor's wait--> Survivor --elected--+
//!      |                                                                           v
//!      +--leader with a lease--> Ready --recent owner, release or leader's wait--> Owner
//! ```

mod deference;
mod gateway;
mod resumption;
mod stale_replies;
#[cfg(test)]
mod tests;

use super::SegmentRole::{Candidate, Owner, Ready, Standby, Survivor};
use super::faults::FaultTracker;
use super::paths::PathMonitor;
use super::{
    BeaconKind, QueryTopic, Round, SegmentAnswer, SegmentFault, SegmentRole, SegmentTiming,
    VipBeacon, is_within,
};
use crate::base::id::NodeId;
use crate::base::time::Instant;
use deference::Deference;
use gateway::GatewayProof;
use resumption::Resumption;
use stale_replies::StaleReplies;
use std::time::Duration;

/// How often a node in a healthy cluster checks that it could become a survivor.
pub(crate) const IDLE_INTERVAL: Duration = Duration::from_secs(5);

/// What a beacon requires of this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reaction {
    Nothing,
    /// Stop answering, in favour of the sender.
    Yield,
    /// Correct the neighbours, which may have the sender's MAC address.
    Announce,
    /// Tell the sender, which does not hear this owner on the segment.
    Reply,
    /// Tell the sender, a waiting leader, that this node does not answer for the VIPs.
    Deny,
    /// Send this to the sender alone, with its stamp.
    Tell(BeaconKind),
}

#[derive(Debug)]
pub(crate) struct Arbiter {
    pub(crate) timing: SegmentTiming,
    role: SegmentRole,
    role_since: Instant,
    next_round: Instant,
    next_idle_round: Instant,
    last_step: Instant,
    /// Frames that are read before this time may have waited in a buffer during a pause.
    buffered_until: Instant,
    /// When this node sent the newest message that any host on the segment answered.
    live_at: Option<Instant>,
    /// The same for hosts that are not members.
    host_at: Option<Instant>,
    /// The same for lease grants.
    granted_at: Option<Instant>,
    /// When this node sent its last beacon as an owner.
    owner_beacon_at: Option<Instant>,
    /// When this node sent its last beacon that an answer followed.
    answered_beacon_at: Instant,
    /// No candidate on the segment has been waiting since before this time.
    announced_at: Instant,
    /// The first and the last of the announced rounds in which the VIPs were free.
    quiet: Option<(Instant, Instant)>,
    /// Earlier rounds do not count towards a wait.
    wait_from: Instant,
    /// The log position that the present wait announces.
    log: u64,
    /// Whether the last round in this role had a beacon.
    is_announcing: bool,
    /// Whether a running wait, of this node or another, outlasts an election and the return of a node.
    preserves_waits: bool,
    /// No other node can be a survivor before this time, so a leader need not probe.
    exclusive_until: Instant,
    /// The end of this node's segment lease as a survivor.
    survives_until: Instant,
    /// When this leader last asked for a permit in vain.
    refused_at: Option<Instant>,
    /// When a node, this one included, was last known to answer for the VIPs.
    owner_at: Option<Instant>,
    /// When this node last read the beacon of an owner with quorum on the segment.
    quorum_owner_at: Option<Instant>,
    survivor: Option<(NodeId, Instant)>,
    deference: Deference,
    faults: FaultTracker,
    pub(crate) gateway: GatewayProof,
    pub(crate) paths: PathMonitor,
    pub(crate) stale_replies: StaleReplies,
    pub(crate) resumption: Resumption,
}

impl Arbiter {
    /// `owns`: the node has the VIPs already, from before survivors were possible.
    pub(crate) fn new(
        now: Instant,
        timing: SegmentTiming,
        owns: bool,
        knows_gateway: bool,
    ) -> Self {
        let mut deference = Deference::default();
        deference.on_absence(now, timing);
        Arbiter {
            timing,
            role: Standby,
            role_since: now,
            next_round: now,
            next_idle_round: now,
            last_step: now,
            // The agent receives frames before its controller runs.
            buffered_until: now + timing.round,
            live_at: owns.then_some(now),
            host_at: None,
            granted_at: None,
            owner_beacon_at: None,
            answered_beacon_at: Instant::ZERO,
            announced_at: if owns { now } else { Instant::ZERO },
            quiet: None,
            wait_from: now,
            log: 0,
            is_announcing: false,
            preserves_waits: false,
            exclusive_until: if owns { now + timing.lease } else { now },
            survives_until: now,
            refused_at: None,
            owner_at: None,
            quorum_owner_at: None,
            survivor: None,
            deference,
            faults: FaultTracker::default(),
            gateway: GatewayProof::new(now, knows_gateway),
            paths: PathMonitor::default(),
            stale_replies: StaleReplies::default(),
            resumption: Resumption::new(now),
        }
    }

    pub(crate) const fn role(&self) -> SegmentRole {
        self.role
    }

    /// The log position by which this node ranks as a candidate.
    pub(crate) const fn announced_log(&self) -> u64 {
        self.log
    }

    /// Whether other nodes gain by letting this node finish its wait.
    pub(crate) fn expects_to_claim(&self, now: Instant) -> bool {
        let is_blocked = self.paths.faults().has_arp_cache
            || self.fault(now) == Some(SegmentFault::ForeignAnswer);
        self.preserves_waits && self.role == Candidate && !is_blocked
    }

    pub(crate) fn preserve_waits(&mut self, now: Instant, preserves: bool) {
        if self.preserves_waits && !preserves && self.role == Ready {
            // The only server counts its time in this role as announced.
            self.role_since = now;
            self.next_round = now;
        }
        self.preserves_waits = preserves;
    }

    /// Notices a pause of this process. Call it before each event.
    pub(crate) fn on_step(&mut self, now: Instant) {
        if now > self.last_step + self.timing.round * 2 {
            self.buffered_until = now + self.timing.round;
            self.deference.on_absence(now, self.timing);
            self.is_announcing &= self.is_wait_running(now);
        }
        self.last_step = now;
    }

    /// Has this node listen for longer than the others need to become candidates.
    pub(crate) fn let_others_claim_first(&mut self, now: Instant) {
        self.deference
            .on_absence(now + self.timing.silence, self.timing);
    }

    /// The role of a node that does not answer for the VIPs.
    pub(crate) fn waiting_role(&self, now: Instant, leads: bool, may_survive: bool) -> SegmentRole {
        let hears_owner = is_within(now, self.owner_at, self.timing.silence);
        // A lease that flaps must not restart the leader's wait.
        let is_refused = leads && is_within(now, self.refused_at, self.timing.lease / 2);
        let may_be_candidate = may_survive && !hears_owner;
        // An elected candidate finishes its wait instead of beginning the leader's.
        let has_head_start = self.is_wait_running(now) || self.is_first_round_worth_keeping(now);
        let keeps_wait = self.preserves_waits && self.role == Candidate && has_head_start;
        if may_be_candidate && (keeps_wait || !is_refused) {
            Candidate
        } else if is_refused {
            Ready
        } else {
            Standby
        }
    }

    /// Until when this node withholds its first beacon, which could restart a candidate's wait.
    fn defers_until(&self, now: Instant) -> Option<Instant> {
        let must_wait =
            self.role == Candidate || (self.role == Ready && now >= self.exclusive_until);
        let has_survivor = self.blocking_survivor(now).is_some();
        if !self.preserves_waits || !must_wait || self.is_announcing || has_survivor {
            return None;
        }
        if is_within(now, self.resumption.ceded_at(now), self.timing.silence) {
            return None;
        }
        let until = self.deference.silent_until(now, self.role, self.timing);
        (now < until).then_some(until)
    }

    /// A new role starts a round at once.
    pub(crate) fn set_role(&mut self, now: Instant, role: SegmentRole, log: u64) {
        if matches!(role, Owner | Survivor) {
            self.owner_at = Some(now);
            self.resumption.held_at = now;
            self.faults.on_owner_heard(now, true, self.timing);
        }
        // A rival that outranked the shorter log has not been waiting for this node. A candidate
        // must therefore either keep its rank or begin again.
        let stays_candidate = role == Candidate && self.role == Candidate;
        let keeps_rank = self.preserves_waits && stays_candidate && self.is_announcing;
        if log != self.log && !keeps_rank {
            self.log = log;
            if role == Candidate {
                self.restart_wait(now);
            }
        }
        if role != self.role {
            (self.role, self.role_since, self.next_round) = (role, now, now);
            self.is_announcing = false;
            // A link that was dead in the last idle round may have returned just now.
            self.deference.on_return(now, self.timing);
            self.stale_replies.restart();
            self.restart_wait(now);
        }
    }

    pub(crate) fn next_round(&self) -> Instant {
        match self.role {
            Standby => self.next_idle_round,
            _ => self.next_round,
        }
    }

    /// Begins a round if one is due. `misses_members`: an owner cannot reach every member, or
    /// another node has no quorum.
    pub(crate) fn begin_round(&mut self, now: Instant, misses_members: bool) -> Option<Round> {
        if now < self.next_round() {
            return None;
        }
        self.next_round = now + self.timing.round;
        // A new owner's first query must not depend on a gateway.
        let is_settled = self.role == Standby || (self.role == Owner && now > self.role_since);
        let is_idle_round = is_settled && now >= self.next_idle_round;
        if is_idle_round {
            self.next_idle_round = now + IDLE_INTERVAL;
        }
        let defers_until = self.defers_until(now);
        if let Some(until) = defers_until {
            self.next_round = self.next_round.min(until);
        }
        let is_fresh = |at| is_within(now, at, self.timing.gap_max());
        // A node that cannot claim must not make the others wait.
        let announces = match self.role {
            Standby => misses_members,
            Candidate | Ready if defers_until.is_some() => false,
            Candidate | Ready if self.gateway.is_missing(self.timing) => false,
            Candidate => is_fresh(self.host_at),
            Ready => is_fresh(self.live_at),
            Survivor | Owner => true,
        };
        self.is_announcing = announces;
        let has_grants = is_within(now, self.granted_at, self.timing.lease / 4)
            && is_within(now, Some(self.announced_at), self.timing.round * 3 / 2);
        if self.role == Owner {
            self.owner_beacon_at = Some(now);
        }
        let is_relayed = match self.role {
            Standby => false,
            Owner => misses_members,
            Candidate | Ready | Survivor => announces,
        };
        let topic = match self.role {
            Candidate | Ready if announces => Some(QueryTopic::Vip),
            Owner if has_grants && !is_idle_round && !is_relayed => None,
            Standby if !misses_members && self.paths.is_due(now) => Some(QueryTopic::Paths),
            _ => Some(QueryTopic::Hosts),
        };
        // A member's answer cannot replace the gateway's, and would hide that another host answers.
        let asks_gateway = is_idle_round || self.gateway.is_due(now, self.timing);
        Some(Round {
            sent: now,
            announced: announces.then_some(self.role),
            is_relayed,
            members_count: matches!(self.role, Ready | Owner) && !asks_gateway,
            asks_gateway,
            topic,
        })
    }

    /// A member on the segment has granted the lease that was sent at `sent`.
    pub(crate) fn on_grant(&mut self, sent: Instant) {
        if let Some(at) = self.owner_beacon_at.filter(|at| *at <= sent) {
            self.count_beacon(at);
        }
        self.granted_at = self.granted_at.max(Some(sent));
        self.live_at = self.live_at.max(Some(sent));
    }

    pub(crate) fn on_answer(&mut self, now: Instant, round: Round, answer: SegmentAnswer) {
        self.paths.on_answer(round, answer.paths);
        self.faults.on_answer(now, round, answer, self.timing);
        self.gateway.on_answer(round, answer, self.timing);
        if answer.vip_answered {
            self.restart_wait(now);
            if round.announced == Some(Ready) && round.sent >= self.role_since {
                self.stale_replies.on_reply(round.sent, answer, self.timing);
            }
        }
        if !answer.is_live {
            if !is_within(now, self.live_at, self.timing.gap_max()) {
                // The link may return at any time before the next round.
                self.deference
                    .on_absence(round.sent + self.timing.round, self.timing);
                if self.role == Standby {
                    self.deference.on_idle_round_missed();
                }
            }
            return;
        }
        let sent = round.sent;
        self.deference.on_return(sent, self.timing);
        self.live_at = self.live_at.max(Some(sent));
        if !round.members_count {
            self.host_at = self.host_at.max(Some(sent));
        }
        if matches!(round.announced, Some(Ready | Owner | Survivor)) {
            self.count_beacon(sent);
        }
        if sent < self.role_since {
            return;
        }
        match round.announced {
            None if self.defers_until(now).is_some() || self.gateway.is_missing(self.timing) => {}
            None => self.next_round = now,
            Some(Survivor) if now < self.survives_until => {
                self.survives_until = self.survives_until.max(self.lease_from(sent));
            }
            Some(Candidate | Ready) if sent >= self.wait_from && !answer.vip_answered => {
                self.quiet = Some(extend_wait(self.quiet, sent, self.timing));
            }
            Some(_) => {}
        }
    }

    /// `own` describes this node. `on_segment` is when the frame was read, unless the beacon came
    /// over the peer port.
    pub(crate) fn on_beacon(
        &mut self,
        now: Instant,
        own: &VipBeacon,
        other: &VipBeacon,
        on_segment: Option<Instant>,
    ) -> Reaction {
        let role = match other.kind {
            BeaconKind::Role(role) => role,
            BeaconKind::ReleasedTo(node) => return self.on_release(now, other, node == own.node),
            BeaconKind::Resuming => return self.on_resuming(now, other.node),
            BeaconKind::CededTo(node) if node == own.node => {
                self.resumption.on_cession(now, other.node, other.stamp);
                // The sender of an older cession may have begun a new wait.
                if is_within(now, Some(other.stamp), self.timing.round) {
                    self.deference.on_cession(now, other.node);
                }
                return Reaction::Nothing;
            }
            BeaconKind::OwnerHeard(node) if node == own.node && self.role == Candidate => {
                if (other.stamp..other.stamp + self.timing.reply_validity).contains(&now) {
                    self.restart_wait(now);
                }
                return Reaction::Nothing;
            }
            BeaconKind::Removed(_) | BeaconKind::CededTo(_) | BeaconKind::OwnerHeard(_) => {
                return Reaction::Nothing;
            }
        };
        if matches!(role, Owner | Survivor) {
            self.owner_at = Some(now);
            self.survivor = (role == Survivor).then_some((other.node, now));
            self.faults
                .on_owner_heard(now, on_segment.is_some(), self.timing);
            if !matches!(self.role, Owner | Survivor) {
                self.gateway.on_contact(now);
            }
        }
        if on_segment.is_some() {
            self.deference.on_return(now, self.timing);
        }
        if role == Candidate && other.expects_to_claim {
            self.deference.on_candidate(now, other.node, self.timing);
        }
        // A leader that is unconfirmed or lacks entries may not know every server.
        if self.role == Ready && matches!(role, Standby | Candidate) && own.outranks(other) {
            self.stale_replies.on_denial(now, other.node);
        }
        match (self.role, role) {
            // This is safe, because the leader needs a release, a silent VIP or this node's denial.
            (Survivor, Ready) if other.offers_leadership => {}
            (Survivor, Survivor | Ready | Owner) if other.outranks(own) => {
                if role == Ready {
                    // The leader may hand its leadership to this node next.
                    self.exclusive_until = self.survives_until;
                }
                return Reaction::Yield;
            }
            (Owner, Survivor) if !own.outranks(other) => {
                self.exclusive_until = now;
                return Reaction::Yield;
            }
            (Owner | Survivor, Survivor) | (Survivor, Owner) if on_segment.is_some() => {
                return Reaction::Announce;
            }
            (Owner, Candidate | Survivor) => return Reaction::Reply,
            (Owner | Survivor, _) => {}
            (_, Survivor) => {
                self.exclusive_until = now;
                self.restart_wait(now);
            }
            (_, Owner) => {
                let has_quorum = other.is_confirmed && other.generation == own.generation;
                if let Some(at) = on_segment.filter(|at| has_quorum && *at >= self.buffered_until) {
                    self.quorum_owner_at = Some(at);
                    self.exclude_survivors_from(at);
                }
                self.restart_wait(now);
            }
            // A node that cannot be a candidate sends no beacons of its own.
            (Standby, Ready) if !is_within(now, self.owner_at, self.timing.silence) => {
                return Reaction::Deny;
            }
            // This is less than the silence, so that it delays no takeover from a dead owner.
            (Standby, Candidate)
                if is_within(now, self.quorum_owner_at, self.timing.round * 3 / 2) =>
            {
                return Reaction::Tell(BeaconKind::OwnerHeard(other.node));
            }
            (Candidate, Ready | Candidate) if role == Ready || other.outranks(own) => {
                self.gateway.on_contact(now);
                self.restart_wait(now);
            }
            _ => {}
        }
        Reaction::Nothing
    }

    /// Whether this last owner asks the others to cede. A node that cannot claim must not delay them.
    pub(crate) fn asks_to_resume(&self, now: Instant) -> bool {
        self.resumption.is_open(now)
            && matches!(self.role, Candidate | Ready)
            && is_within(now, self.live_at, self.timing.silence)
    }

    fn on_resuming(&mut self, now: Instant, from: NodeId) -> Reaction {
        // This node's own fence may still be open.
        let has_held = now < self.resumption.held_at + self.timing.lease;
        let hears_owner = is_within(now, self.owner_at, self.timing.silence);
        // After a common pause, no wait is further ahead. A frozen owner gets no turn.
        let is_ahead = self.is_wait_running(now)
            && self
                .quiet
                .is_some_and(|(first, _)| now > first + self.timing.round * 3);
        let has_claim = self.role == Ready || self.resumption.is_open(now) || is_ahead;
        if has_held || hears_owner || has_claim {
            return Reaction::Nothing;
        }
        self.restart_wait(now);
        self.is_announcing = false;
        self.deference
            .on_absence(now + self.timing.round, self.timing);
        Reaction::Tell(BeaconKind::CededTo(from))
    }

    fn on_release(&mut self, now: Instant, release: &VipBeacon, is_to_me: bool) -> Reaction {
        self.survivor.take_if(|(node, _)| *node == release.node);
        match self.role {
            Owner | Survivor => return Reaction::Announce,
            Ready if is_to_me && (self.role_since..=now).contains(&release.stamp) => {
                self.exclude_survivors_from(release.stamp);
            }
            _ => {}
        }
        Reaction::Nothing
    }

    /// Until when a leader with a quorum of grants may answer. A refusal makes the node `Ready`.
    pub(crate) fn permit_leader(&mut self, now: Instant) -> Option<Instant> {
        // An elected candidate claims like a survivor that is elected at once.
        self.finish_survivor_wait(now);
        // One round without an answer for the VIPs covers a former member, which nobody has asked.
        if let Some(at) = self.resumption.ceded_at(now)
            && self.has_waited(now, self.quiet, Duration::ZERO)
        {
            self.exclude_survivors_from(at);
        }
        let is_over = |rounds| self.has_waited(now, rounds, self.timing.leader_wait);
        let has_waited =
            self.role == Ready && (is_over(self.quiet) || is_over(self.stale_replies.rounds));
        if has_waited {
            self.announced_at = self.announced_at.max(self.answered_beacon_at);
        }
        let is_exclusive = has_waited || now < self.exclusive_until.max(self.survives_until);
        let until = self.live_at.map(|at| self.lease_from(at));
        let until = until.filter(|until| is_exclusive && now < *until);
        self.refused_at = until.is_none().then_some(now);
        self.exclusive_until = self.exclusive_until.max(until?);
        until
    }

    /// The only server of a cluster needs no host. It still announces itself first, because a former
    /// member may be a survivor.
    pub(crate) fn permit_only_server(&mut self, now: Instant) -> Option<Instant> {
        (self.live_at, self.announced_at) = (Some(now), now);
        self.gateway.on_contact(now);
        if self.role == Ready && now >= self.role_since + self.timing.silence {
            self.exclude_survivors_from(now);
        }
        self.permit_leader(now)
    }

    /// Whether this node hears a survivor, or has not listened long enough `since` to know.
    pub(crate) fn may_have_survivor(&self, now: Instant, since: Instant) -> bool {
        self.heard_survivor(now).is_some()
            || (now >= self.exclusive_until && now < since + self.timing.silence)
    }

    /// Until when this node may answer without a quorum.
    pub(crate) fn permit_survivor(&mut self, now: Instant) -> Option<Instant> {
        self.finish_survivor_wait(now);
        (now < self.survives_until).then_some(self.survives_until)
    }

    pub(crate) const fn end_survival(&mut self) {
        self.survives_until = Instant::ZERO;
    }

    /// Whether this leader cannot serve because nothing answers it on the segment.
    pub(crate) fn is_cut_off(&self, now: Instant) -> bool {
        let since = self.live_at.max(Some(self.role_since));
        self.role == Ready && !is_within(now, since, self.timing.gap_max())
    }

    pub(crate) fn heard_survivor(&self, now: Instant) -> Option<NodeId> {
        let (node, at) = self.survivor?;
        (now < at + self.timing.lease && !matches!(self.role, Owner | Survivor)).then_some(node)
    }

    /// The survivor that keeps this leader waiting, if its beacon of the last round has arrived.
    pub(crate) fn blocking_survivor(&self, now: Instant) -> Option<NodeId> {
        let (node, at) = self.survivor?;
        (self.role == Ready && now < at + self.timing.round * 3 / 2).then_some(node)
    }

    pub(crate) fn fault(&self, now: Instant) -> Option<SegmentFault> {
        let lacks_gateway = self.gateway.is_missing(self.timing);
        let fault = self.faults.fault(now, self.timing);
        fault.or_else(|| lacks_gateway.then_some(SegmentFault::NoGateway))
    }

    /// The end of the lease that an answered message gives. The second limit covers a port that dies
    /// between a takeover without a probe and the first beacon.
    fn lease_from(&self, sent: Instant) -> Instant {
        let sent = self.gateway.limit(sent, self.timing);
        (sent + self.timing.lease).min(self.announced_at + self.timing.beacon_validity)
    }

    /// A beacon may be lost although an answer follows it, so one alone does not bridge a long gap.
    fn count_beacon(&mut self, sent: Instant) {
        if sent > self.answered_beacon_at {
            let gap_max = self.timing.beacon_validity - self.timing.lease + self.timing.round * 3;
            self.answered_beacon_at = sent;
            self.announced_at = sent.clamp(self.announced_at, self.announced_at + gap_max);
        }
    }

    /// Every candidate that is on the segment has restarted its wait at `at` or later.
    fn exclude_survivors_from(&mut self, at: Instant) {
        self.announced_at = self.announced_at.max(at);
        self.exclusive_until = self.exclusive_until.max(at + self.timing.lease);
    }

    const fn restart_wait(&mut self, now: Instant) {
        (self.quiet, self.wait_from) = (None, now);
    }

    fn finish_survivor_wait(&mut self, now: Instant) {
        if let Some((_, last)) = self.quiet
            && self.role == Candidate
            && self.has_waited(now, self.quiet, self.timing.survivor_wait)
        {
            self.announced_at = last;
            self.survives_until = self.gateway.limit(last, self.timing) + self.timing.lease;
        }
    }

    fn is_wait_running(&self, now: Instant) -> bool {
        is_within(now, self.quiet.map(|(_, last)| last), self.timing.gap_max())
    }

    /// Whether the round in progress can begin a wait that ends before a new leader's wait would.
    fn is_first_round_worth_keeping(&self, now: Instant) -> bool {
        let is_in_progress = self.is_announcing && now < self.next_round;
        let can_count = self.wait_from + self.timing.round <= self.next_round;
        is_in_progress && can_count && self.timing.survivor_wait <= self.timing.leader_wait
    }

    fn has_waited(&self, now: Instant, rounds: Option<(Instant, Instant)>, wait: Duration) -> bool {
        rounds
            .is_some_and(|(first, last)| last >= first + wait && now < last + self.timing.round * 2)
    }
}

/// Adds a good round to a wait, given by its first and last round. A long gap begins a new wait.
fn extend_wait(
    rounds: Option<(Instant, Instant)>,
    sent: Instant,
    timing: SegmentTiming,
) -> (Instant, Instant) {
    let before = rounds.filter(|(_, last)| sent <= *last + timing.gap_max());
    before.map_or((sent, sent), |(first, last)| (first, last.max(sent)))
}
