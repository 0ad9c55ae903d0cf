//! Debounces conditions, and decides when a fault has begun or ended.
//!
//! The replicated state says which conditions have been announced, so a new leader ends what its
//! predecessor began and announces nothing twice.

mod boot;
mod local_alerts;
mod survivors;
mod witness;

pub use witness::{STEP_EVERY, Sign};

use super::{Condition, ConditionKind, VipOwner};
use crate::base::id::ServerId;
use crate::base::time::{Instant, Timestamp, outlasting};
use crate::control::availability::port_of_subject;
use crate::control::controller::{Controller, QUORUM_GRACE, RaftRole};
use crate::control::failover_report::ClockReading;
use crate::control::vip_probe::UNTIL_REPORTED;
use crate::model::{Protocol, Severity};
use crate::state::direct::any_problem;
use crate::state::events::condition::ConditionNote;
use crate::state::events::typed::TypedEvent;
use crate::state::overlay::Overlay;
use crate::state::restarts::Restart;
use crate::state::{Facts, placement, server_status};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use witness::Witness;

/// A condition is over once it has been absent for this long.
const CLEAR_AFTER: Duration = Duration::from_secs(2);
/// Longer than a restart of an agent. With the batching of notifications, this makes 12 s.
pub(crate) const RESTART: Duration = Duration::from_secs(8);
const _: () = assert!(RESTART.as_secs() < Restart::STEADY_FOR.as_secs());
/// Longer than an election with a split vote.
const FAILOVER: Duration = outlasting(5, &[QUORUM_GRACE]);
/// For faults that a check has already confirmed.
pub(crate) const CONFIRMED: Duration = Duration::from_secs(2);
/// Longer than a restart of a mail server or of another receiver.
const RECEIVER_RESTART: Duration = Duration::from_secs(60);
/// Longer than an application takes to change its active server.
const SWITCHOVER: Duration = Duration::from_secs(60);
/// A condition that stays below its announced severity for this long ends and begins again, so that
/// a relapse is announced. A restarted standby needs less to rejoin a failing VIP probe.
const EASED_AFTER: Duration = outlasting(15, &UNTIL_REPORTED);
/// Limit on the changes in one step. The others follow in the next.
const CHANGES_MAX: usize = 16;

type Key = (ConditionKind, String);

/// A condition that has begun or ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Append this note to the event log. It is repeated until it is there.
    Record(TypedEvent),
    /// This node must send this note itself, without the event log.
    Raise(TypedEvent),
    /// It must send this end of such an alert to the same channels.
    Resolve(TypedEvent),
}

/// What a node can know of the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Viewpoint {
    /// It leads with a quorum, and observes all conditions.
    Leader,
    /// The same, but full or failed disks may keep its notes and its messages out of the log.
    LeaderWithoutLog,
    /// Its event log is current. It knows of a closed port of its own servers before the log does.
    Follower { has_closed_port: bool },
    /// It serves without a lease, possibly beside a leader, and observes the servers and backends.
    Survivor,
    /// It knows only whether it has quorum.
    Stale,
}

impl Viewpoint {
    pub fn of(c: &Controller, now: Instant) -> Viewpoint {
        let raft = c.raft();
        // A new leader may not have applied its predecessor's notes yet.
        let has_quorum = !c.has_lost_quorum(now);
        let is_caught_up = has_quorum && raft.leader.is_some() && raft.applied_term == raft.term;
        let leads = has_quorum && raft.role == RaftRole::Leader;
        if leads && c.cannot_commit() {
            Viewpoint::LeaderWithoutLog
        } else if leads && is_caught_up {
            Viewpoint::Leader
        } else if c.serving_without_quorum().is_some() {
            Viewpoint::Survivor
        } else if is_caught_up {
            Viewpoint::Follower {
                has_closed_port: c.has_closed_port(),
            }
        } else {
            Viewpoint::Stale
        }
    }

    const fn leads(self) -> bool {
        matches!(self, Self::Leader | Self::LeaderWithoutLog)
    }

    const fn follows(self) -> bool {
        matches!(self, Self::Follower { .. })
    }

    /// The state of the disks or of the ports does not interrupt a role.
    fn continues(self, before: Viewpoint) -> bool {
        self == before || (self.leads() && before.leads()) || (self.follows() && before.follows())
    }
}

#[derive(Debug)]
struct Seen {
    condition: Condition,
    /// When it began or last became more severe.
    since: Instant,
    /// When it reached its present severity.
    steady_since: Instant,
    /// When it reached its present phase.
    phase_since: Instant,
    first: Timestamp,
    last: Instant,
}

impl Seen {
    /// Whether the condition has stayed below an earlier severity for long enough to begin again.
    fn has_eased(&self, earlier: Severity, now: Instant, facts: &Facts) -> bool {
        let Condition { kind, subject, .. } = &self.condition;
        self.condition.severity < earlier
            && self.last == now
            && now.saturating_since(self.steady_since) >= EASED_AFTER
            && (*kind != ConditionKind::ServerDown || is_passive(facts, subject))
    }
}

/// One node's memory of the conditions that it has observed.
#[derive(Debug)]
pub struct Tracker {
    me: String,
    failover_timeout: Duration,
    started: Instant,
    /// A survey has found that the network works and that no node answers for the VIP.
    has_found_vip_free: bool,
    next_survey: Instant,
    seen: BTreeMap<Key, Seen>,
    /// The present viewpoint, and when its role began.
    viewpoint: (Viewpoint, Instant),
    /// The conditions that this node announced itself and has not yet ended, with their severities.
    raised: BTreeMap<Key, Severity>,
    /// Since when this node has led without a log.
    log_lost_at: Option<Instant>,
    /// The conditions that this node has raised or adopted since the last logged event.
    taken_over: BTreeSet<Key>,
    /// The number of that event.
    last_event: u64,
    /// The severity at which this run of the agent has announced its loss of quorum. A duplicate is
    /// better than silence.
    announced: Option<Severity>,
    witness: Witness,
}

impl Tracker {
    pub const fn set_failover_timeout(&mut self, timeout: Duration) {
        self.failover_timeout = timeout;
    }

    pub fn new(me: &str, failover_timeout: Duration, now: Instant) -> Tracker {
        Tracker {
            me: me.to_owned(),
            failover_timeout,
            started: now,
            has_found_vip_free: false,
            next_survey: now,
            seen: BTreeMap::new(),
            viewpoint: (Viewpoint::Stale, now),
            raised: BTreeMap::new(),
            log_lost_at: None,
            taken_over: BTreeSet::new(),
            announced: None,
            last_event: 0,
            witness: Witness::default(),
        }
    }

    /// When this node first observed a condition that is still current.
    pub fn since(&self, condition: &Condition) -> Option<Timestamp> {
        let key = (condition.kind, condition.subject.clone());
        self.seen.get(&key).map(|seen| seen.first)
    }

    /// The text of a current condition.
    pub fn text(&self, kind: ConditionKind, subject: &str) -> Option<&str> {
        let seen = self.seen.get(&(kind, subject.to_owned()))?;
        Some(&seen.condition.text)
    }

    /// The nodes that have been unreachable for longer than a handover makes them seem.
    pub fn lost_nodes(&self) -> impl Iterator<Item = &str> {
        let is_lost = |s: &&Seen| {
            s.condition.kind == ConditionKind::NodeDown
                && s.last.saturating_since(s.since) >= CONFIRMED
        };
        let lost = self.seen.values().filter(is_lost);
        lost.map(|seen| seen.condition.subject.as_str())
    }

    /// Whether a node is unreachable or a service is down, and that has yet to be announced.
    pub fn awaits_condition(&self, facts: &Facts) -> bool {
        self.seen.iter().any(|(key, seen)| {
            let is_outage = key.0 == ConditionKind::BackendDown
                && seen.condition.severity == Severity::Critical;
            (is_outage || key.0 == ConditionKind::NodeDown) && facts.announced(key).is_none()
        })
    }

    /// Takes the current conditions, about once a second.
    pub fn step(
        &mut self,
        (now, wall): (Instant, Timestamp),
        facts: &Facts,
        viewpoint: Viewpoint,
        conditions: Vec<Condition>,
    ) -> Vec<Change> {
        for mut condition in conditions {
            if condition.owner == VipOwner::Inaudible && self.may_have_unheard_survivor(facts) {
                condition.severity = Severity::Warning;
            }
            let key = (condition.kind, condition.subject.clone());
            let before = self.seen.get(&key);
            let no_worse = before.filter(|s| condition.severity <= s.condition.severity);
            let same = before.filter(|s| condition.severity == s.condition.severity);
            let same_phase = before.filter(|s| condition.phase == s.condition.phase);
            let seen = Seen {
                phase_since: same_phase.map_or(now, |s| s.phase_since),
                steady_since: same.map_or(now, |s| s.steady_since),
                since: no_worse.map_or(now, |s| s.since),
                first: before.map_or(condition.began.unwrap_or(wall), |s| s.first),
                last: now,
                condition,
            };
            self.seen.insert(key, seen);
        }
        self.seen
            .retain(|_, s| now.saturating_since(s.last) < CLEAR_AFTER);
        let (before, since) = self.viewpoint;
        let continues = viewpoint.continues(before);
        self.viewpoint = (viewpoint, if continues { since } else { now });
        let has_no_log = viewpoint == Viewpoint::LeaderWithoutLog;
        self.log_lost_at = has_no_log.then(|| self.log_lost_at.unwrap_or(now));
        self.witness(ClockReading { boot: now, wall }, facts);
        let mut changes = Vec::from_iter(self.raise_quorum_alert(now, facts));
        changes.extend(self.raise_alerts(now, facts));
        changes.extend(self.resolve_alerts(now, facts));
        // A leader without a log keeps trying, because a disk that is nearly full still takes notes.
        if viewpoint.leads() {
            if self.last_event != facts.events.last_seq() {
                self.last_event = facts.events.last_seq();
                self.taken_over.clear();
            }
            let ends = self.ends(now, now.saturating_since(self.viewpoint.1), facts);
            let ends = ends.chain(self.eased(now, facts));
            let notes = self.beginnings(now, facts).chain(ends).take(CHANGES_MAX);
            changes.extend(notes.map(Change::Record));
            for ((kind, node), seen) in &self.seen {
                if *kind == ConditionKind::LeftOut && self.has_lasted(seen, now) {
                    changes.extend(super::absences::reminder(facts, node).map(Change::Record));
                }
            }
        }
        changes
    }

    /// Whether the condition is present and has lasted long enough to announce.
    fn has_lasted(&self, seen: &Seen, now: Instant) -> bool {
        let (viewpoint, since) = self.viewpoint;
        let hold = match seen.condition.kind {
            // A failing application has already outlasted an ordinary failover.
            ConditionKind::VipDown if seen.condition.began.is_some() => Some(CONFIRMED),
            // A new owner inherits the probe's failures, so it first lets the standbys probe again.
            ConditionKind::VipUnreachable if viewpoint.leads() && now < since + CONFIRMED => None,
            kind => self.hold_time(kind),
        };
        seen.last == now && hold.is_some_and(|hold| now.saturating_since(seen.since) >= hold)
    }

    /// How long a condition must last before it is announced. `None` if it never is.
    fn hold_time(&self, kind: ConditionKind) -> Option<Duration> {
        use ConditionKind::*;
        Some(match kind {
            QuorumLost | VipDown => self.fails_over_in(),
            // A restarted agent grants no lease for one failover timeout.
            NodeDown | RedundancyLost => RESTART.max(self.failover_timeout + CONFIRMED),
            NodeIneligible | DirectFailed | ServerDown => RESTART,
            BackendDown | PortDown | HookFailed | NodeStale | DiskFault | AdapterFault
            | BackupFailed | NodeOverdue | PacketLoss | ServerHung | VipFlapping | JobsWaiting => {
                CONFIRMED
            }
            SegmentFault | ProbeMissing | StopPending | LeftOut => RESTART,
            ChannelFailed => RECEIVER_RESTART,
            ExtraActive => SWITCHOVER,
            // The probe has failed several times by then.
            VipUnreachable => Duration::ZERO,
            MaintenanceLock | Connectivity | Consistency | Uneven | Advisory => return None,
        })
    }

    fn fails_over_in(&self) -> Duration {
        FAILOVER.max(self.failover_timeout * 3)
    }

    fn own_loss_of_quorum(&self) -> Key {
        (ConditionKind::QuorumLost, self.me.clone())
    }

    /// How long a new leader, or a new agent, needs to notice what is wrong.
    fn settles_in(&self) -> Duration {
        CLEAR_AFTER + self.failover_timeout * 2
    }

    fn beginnings(&self, now: Instant, facts: &Facts) -> impl Iterator<Item = TypedEvent> {
        // A failed check has its own event. This announces a failure that outlasts maintenance, and
        // a warming server that is the last resort, unless its alert is still open.
        let is_down = |server: &str| {
            let health = server_named(facts, server).and_then(|id| facts.health.get(&id));
            health.is_some_and(|h| !h.up)
        };
        let is_new = move |(key, seen): &(&Key, &Seen)| {
            let severity = seen.condition.severity;
            let open = facts.open_conditions().get(*key);
            // The lack of redundancy has outlasted the restarts that kept it from people.
            let is_repeated = key.0 == ConditionKind::RedundancyLost
                && severity >= Severity::Warning
                && facts.restarts.is_empty()
                && open.is_some_and(|open| open.restart_of.is_some());
            self.has_lasted(seen, now)
                && (open.is_none_or(|open| open.severity < severity) || is_repeated)
                && match key.0 {
                    ConditionKind::QuorumLost | ConditionKind::LeftOut => false,
                    ConditionKind::VipDown => !self.awaits_survivor(seen, now, facts),
                    ConditionKind::ServerDown => severity > Severity::Notice && is_down(&key.1),
                    _ => true,
                }
        };
        let new = self.seen.iter().filter(is_new);
        new.map(|(_, seen)| beginning(&seen.condition))
    }

    /// Ends what has become less severe. Once that is recorded, it begins at its present severity.
    fn eased(&self, now: Instant, facts: &Facts) -> impl Iterator<Item = TypedEvent> {
        facts
            .open_conditions()
            .iter()
            .filter_map(move |(key, open)| {
                let seen = self.seen.get(key)?;
                let has_eased = seen.has_eased(open.severity, now, facts);
                has_eased.then(|| end(key, open.severity, &eased_text(&seen.condition)))
            })
    }

    /// Whether the outage of `backend` continues on a port whose alert has yet to begin. An end
    /// before that would announce a recovery.
    fn awaits_port_down(&self, now: Instant, facts: &Facts, backend: &str) -> bool {
        self.seen.iter().any(|((kind, port), seen)| {
            *kind == ConditionKind::PortDown
                && leads_to(facts, port, backend)
                && !self.has_lasted(seen, now)
        })
    }

    /// A condition is not over merely because this node cannot observe it.
    fn is_observable(&self, (kind, subject): &Key, now: Instant, facts: &Facts) -> bool {
        let is_seen = |kind, subject: &str| self.seen.contains_key(&(kind, subject.to_owned()));
        match kind {
            ConditionKind::VipUnreachable => {
                let mut kinds = self.seen.keys().map(|(kind, _)| *kind);
                !kinds.any(|seen| seen == *kind || seen == ConditionKind::VipDown)
            }
            ConditionKind::NodeIneligible
            | ConditionKind::NodeStale
            | ConditionKind::DiskFault
            | ConditionKind::AdapterFault
            | ConditionKind::SegmentFault
            | ConditionKind::ProbeMissing
            | ConditionKind::BackupFailed => !is_seen(ConditionKind::NodeDown, subject),
            // The outage of the whole service hides that of a port.
            ConditionKind::PortDown => !self.seen.iter().any(|((kind, name), seen)| match kind {
                ConditionKind::VipDown => true,
                ConditionKind::BackendDown => {
                    seen.condition.severity == Severity::Critical && leads_to(facts, subject, name)
                }
                _ => false,
            }),
            ConditionKind::BackendDown => !self.awaits_port_down(now, facts, subject),
            // A service that loses its last server has not regained a spare.
            ConditionKind::RedundancyLost => !self.seen.iter().any(|((kind, _), seen)| {
                *kind == ConditionKind::BackendDown && seen.condition.severity == Severity::Critical
            }),
            // Without a VIP owner, nobody sees the requests.
            ConditionKind::ServerHung => !is_seen(ConditionKind::VipDown, ""),
            ConditionKind::Connectivity | ConditionKind::Consistency => false,
            ConditionKind::DirectFailed => {
                !is_seen(ConditionKind::ServerDown, subject)
                    && server_named(facts, subject)
                        .is_none_or(|id| any_problem(facts, id).is_none())
            }
            _ => true,
        }
    }

    fn ends(
        &self,
        now: Instant,
        led_for: Duration,
        facts: &Facts,
    ) -> impl Iterator<Item = TypedEvent> {
        let over = facts.open_conditions().iter().filter(move |(key, _)| {
            led_for >= self.settles_in()
                && !self.seen.contains_key(*key)
                && self.is_observable(key, now, facts)
        });
        over.flat_map(move |(key, open)| {
            let own_end = end(key, open.severity, &end_text(facts, key));
            end_for_removed_node(facts, key)
                .into_iter()
                .chain([own_end])
        })
    }
}

/// A node that is removed while it is unreachable never ends the alert that it may have sent itself.
fn end_for_removed_node(facts: &Facts, (kind, node): &Key) -> Option<TypedEvent> {
    (*kind == ConditionKind::NodeDown && facts.member_named(node).is_none()).then(|| {
        let text = format!("{node} was removed, which ends any alert about its quorum");
        end(
            &(ConditionKind::QuorumLost, node.clone()),
            Severity::Critical,
            &text,
        )
    })
}

fn beginning(condition: &Condition) -> TypedEvent {
    let note: ConditionNote<&str> = ConditionNote {
        kind: condition.kind,
        subject: &condition.subject,
        severity: condition.severity,
        has_ended: false,
        text: &condition.text,
    };
    note.to_event()
}

fn end((kind, subject): &Key, severity: Severity, text: &str) -> TypedEvent {
    let note: ConditionNote<&str> = ConditionNote {
        kind: *kind,
        subject,
        severity,
        has_ended: true,
        text,
    };
    note.to_event()
}

fn eased_text(Condition { severity, text, .. }: &Condition) -> String {
    format!("severity lowered to {}: {text}", severity.word())
}

/// Looks up `backend/server`.
fn server_named(facts: &Facts, path: &str) -> Option<ServerId> {
    let (backend, server) = path.split_once('/')?;
    facts.server_id(backend, server)
}

/// Unlike a server that warms up, a passive one gets no verdict that would end its failure.
fn is_passive(facts: &Facts, path: &str) -> bool {
    let place = server_named(facts, path).and_then(|id| placement::of(facts, id));
    place.is_some_and(|place| server_status::is_passive(facts, &Overlay::default(), &place))
}

/// Whether the frontend of `port`, the subject of a `port-down`, uses this backend.
fn leads_to(facts: &Facts, port: &str, backend: &str) -> bool {
    port_of_subject(port).is_some_and(|(name, _)| {
        let frontends = facts.frontends_of(backend);
        frontends.iter().any(|frontend| frontend.name == name)
    })
}

fn is_port_configured(facts: &Facts, subject: &str) -> bool {
    port_of_subject(subject).is_some_and(|(name, port)| {
        let frontends = facts.config.frontends.iter().filter(|f| f.name == name);
        frontends
            .flat_map(|f| &f.listeners)
            .any(|range| range.contains(Protocol::Tcp, port))
    })
}

/// A mark also lapses without a reply, so this must not claim that the server works.
fn hang_end_text(facts: &Facts, subject: &str) -> String {
    let Some((server, port)) = port_of_subject(subject) else {
        return format!("server {subject} no longer counts as hung");
    };
    let Some(id) = server_named(facts, server) else {
        return format!("server {server} is no longer configured");
    };
    if facts.in_maintenance(id) {
        format!("server {server} is in maintenance")
    } else if facts.health.get(&id).is_some_and(|h| !h.up && !h.warms) {
        format!("server {server} now counts as DOWN instead of hung")
    } else {
        format!("server {server} no longer counts as hung on port {port}")
    }
}

fn end_text(facts: &Facts, (kind, subject): &Key) -> String {
    use ConditionKind::*;
    let config = &facts.config;
    match kind {
        // This also ends when a third node shows which of the two is at fault.
        PacketLoss if subject.is_empty() => {
            "the warning about packet loss between two nodes has ended".to_owned()
        }
        NodeDown | NodeIneligible | NodeStale | DiskFault | AdapterFault | BackupFailed
        | SegmentFault | ProbeMissing | NodeOverdue | PacketLoss
            if facts.member_named(subject).is_none() =>
        {
            format!("{subject} is no longer a member")
        }
        BackendDown if config.backends.iter().all(|b| b.name != *subject) => {
            format!("backend {subject} is no longer configured")
        }
        PortDown if !is_port_configured(facts, subject) => {
            format!("port {subject} is no longer configured")
        }
        DirectFailed | ServerDown if server_named(facts, subject).is_none() => {
            format!("server {subject} is no longer configured")
        }
        ChannelFailed if config.notifies.iter().all(|n| n.name != *subject) => {
            format!("notification channel {subject} is no longer configured")
        }
        VipDown | VipUnreachable if config.virtual_ips.is_empty() => {
            "no virtual IP is configured".to_owned()
        }
        RedundancyLost if facts.members.len() == 1 => {
            "the cluster has only one member left".to_owned()
        }
        ProbeMissing if config.owner_probe.is_none() => {
            "the owner probe is no longer configured".to_owned()
        }
        QuorumLost => format!("quorum restored: {subject} has quorum again"),
        VipDown => "the virtual IPs have a working owner again".to_owned(),
        VipUnreachable => "the virtual IPs are reachable again".to_owned(),
        BackendDown => format!("backend {subject} has a usable server again"),
        PortDown => format!("port {subject} no longer fails on every server"),
        JobsWaiting => format!("jobs no longer pile up on port {subject}"),
        ExtraActive => "no more servers are active than expected".to_owned(),
        NodeDown => format!("{subject} is reachable again"),
        NodeIneligible => format!("{subject} can own the VIP again"),
        RedundancyLost => "redundancy restored: any one node can fail".to_owned(),
        HookFailed => format!("hook {subject} no longer reports a failure"),
        DirectFailed => format!("server {subject} no longer has a problem in direct mode"),
        ServerDown if server_named(facts, subject).is_some_and(|id| facts.in_maintenance(id)) => {
            format!("server {subject} is in maintenance")
        }
        ServerDown => format!("server {subject} no longer counts as DOWN"),
        ServerHung => hang_end_text(facts, subject),
        SegmentFault => format!("{subject} no longer reports a fault of its network segment"),
        StopPending => format!(
            "`on_quorum_loss = {:?}` is in effect",
            config.on_quorum_loss.word()
        ),
        ProbeMissing => format!("{subject} no longer waits for polls of its owner probe"),
        PacketLoss => format!("{subject} no longer has heavy packet loss"),
        VipFlapping => "the virtual IPs no longer keep moving".to_owned(),
        NodeStale => format!("{subject} has current data again"),
        AdapterFault => format!("{subject} no longer has a network adapter fault"),
        DiskFault => format!("the disk of {subject} no longer has a problem"),
        BackupFailed => format!("the backups of {subject} no longer fail"),
        ChannelFailed => format!("notification channel {subject} no longer fails"),
        NodeOverdue => format!("{subject} is no longer overdue"),
        MaintenanceLock | Connectivity | Consistency | Uneven | LeftOut | Advisory => {
            format!("{subject}: ended")
        }
    }
}
