//! Failover reports. The leader completes one a few seconds after the event, when the members have
//! sent their observations, and again when a missing member returns.

use crate::conditions::ConditionWatch;
use crate::context::{Context, internal_command};
use crate::counters::CounterService;
use crate::error::RequestError;
use crate::observations::{Observations, TrafficSnapshot};
use crate::outage_history::OutageHistory;
use crate::tickle::Tickles;
use futures_util::future::join;
use ha_core::base::id::{NodeId, ServerId};
use ha_core::base::sync::lock;
use ha_core::base::time::Timestamp;
use ha_core::base::units::millis;
use ha_core::control::controller::ControllerSettings;
use ha_core::control::failover_report::recorder::{
    OBSERVATION_RETENTION, Observation, ObservationKind, PROBE_TIMEOUT,
};
use ha_core::control::failover_report::{
    ClockReading, OwnerChange, ServerLoss, Takeovers, concerns_takeover, moved,
};
use ha_core::control::survivor::SegmentTiming;
use ha_core::model::check::{CheckKind, CheckStatus, Probe};
use ha_core::model::{PortRange, Protocol};
use ha_core::routing::jobs::SILENCE_MAX;
use ha_core::state::Facts;
use ha_core::state::command::Command;
use ha_core::state::failover_report::{
    Downtime, FailoverReport, FailoverSubject, FailoverTimeline,
};
use ha_core::state::stick::StickTable;
use ha_os::source_ports;
use ha_proto::control as pb;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// By this time members have sent their observations and clients have reconnected.
const REPORT_AFTER: Duration = Duration::from_millis(2500);
/// Servers that fail within this time share one report.
const SAME_FAILURE: Duration = Duration::from_secs(1);
/// Poll interval for due failover reports.
const REPORT_EVERY: Duration = Duration::from_secs(1);
/// Candidate ports for probing the VIP. The first that no frontend uses is taken.
const PORTS: std::ops::Range<u16> = 9..1024;

/// Writes and lists failover reports.
pub(crate) struct Failovers {
    cx: Arc<Context>,
    counters: Arc<CounterService>,
    observations: Arc<Observations>,
    history: Arc<OutageHistory>,
    conditions: Arc<ConditionWatch>,
    tickles: Arc<Tickles>,
    takeovers: Mutex<Takeovers>,
}

impl Failovers {
    pub(crate) fn new(
        cx: Arc<Context>,
        counters: Arc<CounterService>,
        observations: Arc<Observations>,
        history: Arc<OutageHistory>,
        conditions: Arc<ConditionWatch>,
        tickles: Arc<Tickles>,
    ) -> Self {
        Failovers {
            takeovers: Mutex::new(Takeovers::new(cx.member.id)),
            cx,
            counters,
            observations,
            history,
            conditions,
            tickles,
        }
    }

    fn now(&self) -> ClockReading {
        ClockReading {
            boot: self.cx.env.clock.now(),
            wall: self.cx.env.clock.wall(),
        }
    }

    /// The sessions that this node passes on to former owners.
    fn passed_sessions(&self) -> u32 {
        let passed = self.cx.consensus.carry_over().next_owner.passed();
        let counted = passed
            .values()
            .filter(|c| c.session.is_some_and(|s| s.uses_slot));
        counted.count() as u32
    }

    /// Records the passed sessions of a release, and returns the release without them. Peers must
    /// get the whole count, because the leader subtracts the passed sessions itself.
    fn split_off_passed_sessions(&self, mut seen: Observation) -> Observation {
        if let ObservationKind::Releasing { sessions, .. } = &mut seen.kind {
            let passed = self.passed_sessions();
            *sessions = sessions.saturating_sub(passed);
            let kind = ObservationKind::PassedOn(passed);
            self.observations
                .record(self.cx.env.clock.now(), Observation { kind, ..seen });
        }
        seen
    }

    fn follow_takeovers(&self, seen: Observation) {
        let facts = self.cx.consensus.facts();
        let timing = SegmentTiming::of(self.cx.consensus.grant_length());
        let silence = match seen.kind {
            ObservationKind::Survived {
                after: Some((_, ago)),
                ..
            } => ago + timing.round,
            _ => Duration::ZERO,
        };
        let sessions_of = |node| {
            if node == self.cx.member.id {
                self.cx
                    .data_plane
                    .has_kept_sessions_since(seen.at)
                    .then_some(0)
            } else {
                self.observations
                    .sessions_of(node, seen.at.saturating_sub(silence))
            }
        };
        lock(&self.takeovers).on_seen(seen, self.now(), &facts, timing, sessions_of);
    }

    /// On a former survivor, sends one report to the leader if any is due.
    async fn report_takeover(&self) {
        if lock(&self.takeovers).is_empty() {
            return;
        }
        let split_brains = lock(&self.takeovers).judge(|at| self.history.verdict(at));
        for text in split_brains {
            tracing::warn!("{text}");
            self.cx.consensus.note_split_brain(text);
        }
        let (cx, now) = (&self.cx, self.cx.env.clock.now());
        let has_quorum = cx.driver.ask(move |c| c.has_lost_quorum(now)).await == Some(false);
        let (facts, sessions) = (cx.consensus.facts(), self.counters.open_sessions());
        let next_owner = &cx.consensus.carry_over().next_owner;
        // A thawed owner can restore the quorum before it has listed the sessions that it finishes.
        let is_count_final = !next_owner.awaits_list();
        if let Some((_, at)) = next_owner.last_thaw() {
            lock(&self.takeovers).on_owner_thawed(at, self.tickles.idle_orphans());
        }
        let due = lock(&self.takeovers).step(now, &facts, has_quorum, sessions);
        if let Some(takeover) = due.filter(|_| is_count_final) {
            cx.consensus.report_takeover(takeover);
        }
    }

    /// On the leader, completes one failover report if any is due.
    pub async fn complete_report(&self) {
        if self.cx.consensus.raft_status().leader != Some(self.cx.member.id) {
            return self.observations.clear_snapshots();
        }
        let now = self.now();
        let applied = self.cx.consensus.read();
        let facts = &applied.facts;
        let due = |s: &&Arc<FailoverReport>| {
            let age = now.wall.saturating_since(s.at);
            (REPORT_AFTER..OBSERVATION_RETENTION).contains(&age)
        };
        let mut completed = None;
        for report in facts.failovers.kept.iter().filter(due) {
            let course = match &report.what {
                FailoverSubject::Owner { .. } => self.owner_timeline(facts, report, now),
                FailoverSubject::Servers { .. } if report.course.is_some() => None,
                FailoverSubject::Servers { names, .. } => Some(
                    self.server_timeline(facts, &applied.stick, report, names, now)
                        .await,
                ),
            };
            if let Some(course) = course {
                completed = Some((report.number, course));
                break;
            }
        }
        let Some((number, course)) = completed else {
            let sessions = self.sessions_by_server();
            let (at, stick) = (now.wall, applied.stick);
            return self.observations.add_snapshot(TrafficSnapshot {
                at,
                sessions,
                stick,
            });
        };
        let stamped = internal_command(now.wall, Command::SetTimeline { number, course });
        // A failed proposal is repeated on the next call.
        if let Err(error) = self.cx.consensus.propose(stamped).await {
            tracing::debug!(%error, number, "failover report not committed yet");
        }
    }

    /// Returns `None` if the report exists and no further member has sent observations.
    fn owner_timeline(
        &self,
        facts: &Facts,
        report: &FailoverReport,
        now: ClockReading,
    ) -> Option<FailoverTimeline> {
        let FailoverSubject::Owner {
            from, to, epoch, ..
        } = &report.what
        else {
            return None;
        };
        let before = report.course.as_ref();
        if before.is_some_and(|course| course.unheard.is_empty()) {
            return None;
        }
        // A recovery removes the missing members, which must not look as if they had reported.
        if before.is_some() && facts.recovery.as_ref().is_some_and(|r| report.at <= r.at) {
            return None;
        }
        let id = |name: &str| facts.member_named(name).map(|m| m.id);
        let failover_timeout = self.cx.consensus.grant_length();
        let settings =
            ControllerSettings::of(self.cx.member.id, self.cx.member.role, failover_timeout);
        let (from, to) = (id(from), id(to));
        let known = self.observations.accounts(self.cx.member.id);
        let accounts: Vec<_> = known.iter().map(|(account, _)| account.clone()).collect();
        let change = OwnerChange {
            facts,
            from,
            to,
            epoch: *epoch,
            at: report.at,
            accounts: &accounts,
            lease: settings.lease,
            lease_every: settings.lease_answered_every,
        };
        let held = change.held_at(now);
        let has_reported = |node: &NodeId| {
            let reported = known.iter().find(|(account, _)| account.node == *node);
            reported.is_some_and(|(account, last)| {
                last.is_none_or(|last| last > held)
                    && concerns_takeover(&account.observations, held)
            })
        };
        // The observations of a thawed owner can overtake its list, which shows the sessions that it
        // finishes. The report stays open for that correction.
        let next_owner = &self.cx.consensus.carry_over().next_owner;
        let members = facts.members.values();
        let others =
            members.filter(|m| !has_reported(&m.id) || next_owner.awaits_thaw(now.boot, m.id));
        let unheard: Vec<String> = others.map(|m| m.name.clone()).collect();
        if before.is_some_and(|course| course.unheard.iter().all(|n| unheard.contains(n))) {
            return None;
        }
        let mut timeline = change.timeline(now);
        // Nobody can probe a loopback VIP, as in the demo, because it never leaves the machine. It
        // serves again as soon as the new owner has acquired it.
        let vip = facts.config.virtual_ips.first();
        let is_loopback = vip.is_some_and(|vip| vip.address.is_loopback());
        let length = now.wall_at(held).saturating_since(timeline.began);
        if let Some(to) = to.filter(|_| is_loopback && !length.is_zero()) {
            timeline.gap.get_or_insert(Downtime {
                length,
                within: settings.lease_answered_every,
                seen_by: facts.node_name(to),
            });
        }
        // A leader that has restarted has lost the observations behind the earlier measurement.
        if let Some(before) = before.filter(|b| b.gap.is_some() && timeline.gap.is_none()) {
            timeline = FailoverTimeline::clone(before);
        }
        timeline.sessions = timeline.sessions.or(before.and_then(|b| b.sessions));
        // A later owner may complete the report, and cannot know that the sessions resumed.
        let has_resumed = before.is_some_and(|course| course.sessions == Some(0))
            || (to == Some(self.cx.member.id) && self.cx.data_plane.has_kept_sessions_since(held));
        let has_thawed = next_owner.last_thaw().is_some_and(|(node, at)| {
            from == Some(node) && (held..held + SILENCE_MAX).contains(&at)
        });
        if has_thawed {
            let idle = self.tickles.idle_orphans();
            timeline.sessions = timeline.sessions.map(|all| all.min(idle));
        }
        if from == to && has_resumed {
            timeline.sessions = timeline.sessions.map(|_| 0);
        }
        Some(FailoverTimeline {
            moved: before.map_or_else(
                || (!facts.config.is_failover_only()).then(|| self.counters.open_sessions()),
                |course| course.moved,
            ),
            unheard,
            ..timeline
        })
    }

    async fn server_timeline(
        &self,
        facts: &Facts,
        stick: &StickTable,
        report: &FailoverReport,
        names: &[String],
        now: ClockReading,
    ) -> FailoverTimeline {
        let with_it = |since: Timestamp| {
            since >= report.at && since.saturating_since(report.at) <= SAME_FAILURE
        };
        let health = facts.health.iter();
        let lost = health.filter(|(_, h)| !h.up && with_it(h.since));
        let lost: BTreeSet<ServerId> = lost.map(|(id, _)| *id).collect();
        let loss = ServerLoss {
            facts,
            me: self.cx.member.id,
            names,
            at: report.at,
            faults: &self.conditions.faults(facts),
            sessions: None,
            moved: None,
        };
        let before = self.observations.snapshot_before(loss.missed_since());
        let count = |sessions: &BTreeMap<ServerId, u32>| -> u32 {
            lost.iter().filter_map(|id| sessions.get(id)).sum()
        };
        let open = self.sessions_by_server();
        // Only the lost server's own node counted its direct connections.
        let is_proxied = lost.iter().all(|id| !facts.direct.servers.contains_key(id));
        let sessions = before.as_ref().filter(|_| is_proxied);
        let sessions = sessions.map(|b| (count(&b.sessions), count(&open)));
        let (after, wall) = (stick.clone(), now.wall);
        // This is slow with a million sticky sessions.
        let counting =
            tokio::task::spawn_blocking(move || Some(moved(&before?.stick, &after, &lost, wall)));
        let moved = counting.await.ok().flatten();
        ServerLoss {
            sessions,
            moved,
            ..loss
        }
        .timeline(now)
    }

    fn sessions_by_server(&self) -> BTreeMap<ServerId, u32> {
        let counters = self.cx.data_plane.counters();
        let servers = counters.servers.iter().filter(|(_, c)| c.now > 0);
        servers.map(|(id, c)| (*id, c.now)).collect()
    }

    /// Lists the failover reports in this node's copy of the replicated state, and its own
    /// takeovers as a survivor.
    pub(crate) async fn failovers(
        &self,
        r: pb::FailoversRequest,
    ) -> Result<pb::FailoversReply, RequestError> {
        let may_be_old = self.cx.quorum_loss().await.map(Into::into);
        let facts = self.cx.consensus.facts();
        let reports = lock(&self.takeovers).added_to(&facts.failovers);
        let cut = facts.cut_jobs.by_report(&reports);
        let wanted = |s: &&Arc<FailoverReport>| r.number == 0 || s.number == r.number;
        let found = reports.kept.iter().rev().filter(wanted);
        let failovers: Vec<_> = found
            .map(|report| with_cut_jobs(failover(report), &cut))
            .collect();
        if failovers.is_empty() && r.number > 0 {
            return Err(RequestError::not_found(format!(
                "failover {} not found: `ha-cli failovers` lists the retained reports",
                r.number
            )));
        }
        Ok(pb::FailoversReply {
            failovers,
            may_be_old,
        })
    }
}

/// A former owner can cut jobs long after the report has counted the sessions.
fn with_cut_jobs(mut failover: pb::Failover, cut: &BTreeMap<u64, u32>) -> pb::Failover {
    if let Some(&jobs) = cut.get(&failover.number) {
        failover.jobs_cut = jobs;
        failover.sessions_lost = failover.sessions_lost.max(Some(jobs));
    }
    failover
}

fn failover(report: &FailoverReport) -> pb::Failover {
    let about = pb::Failover {
        number: report.number,
        at_ms: report.at.0,
        began_ms: report.at.0,
        ..pb::Failover::default()
    };
    let about = match &report.what {
        FailoverSubject::Owner {
            from,
            to,
            epoch,
            reason,
        } => pb::Failover {
            kind: "holder".to_owned(),
            from: from.clone(),
            to: to.clone(),
            epoch: epoch.0,
            reason: reason.clone(),
            ..about
        },
        FailoverSubject::Servers { names, count, why } => pb::Failover {
            kind: "server".to_owned(),
            servers: names.clone(),
            servers_count: *count,
            reason: why.clone(),
            ..about
        },
    };
    let Some(course) = &report.course else {
        return about;
    };
    let gap = course.gap.as_ref();
    let line = |line: &ha_core::state::failover_report::TimelineEntry| pb::FailoverLine {
        after_ms: line.at.0.cast_signed() - course.began.0.cast_signed(),
        node: line.node.clone(),
        text: line.text.clone(),
    };
    pb::Failover {
        told: true,
        began_ms: course.began.0,
        gap_ms: gap.map(|gap| millis(gap.length)),
        gap_within_ms: gap.map_or(0, |gap| millis(gap.within)),
        gap_seen_by: gap.map_or_else(String::new, |gap| gap.seen_by.clone()),
        sessions_lost: course.sessions,
        sessions_moved: course.moved,
        unheard: course.unheard.clone(),
        lines: course.lines.iter().map(line).collect(),
        ..about
    }
}

/// Records this node's observations, and completes failover reports while it is the leader.
pub(crate) async fn record_failovers(service: Arc<Failovers>) {
    let Some(mut observed) = service.cx.driver.observations() else {
        return;
    };
    let (cx, observations) = (&service.cx, &service.observations);
    let noting = async {
        while let Some(observation) = observed.recv().await {
            service.history.on_seen(observation);
            service.conditions.on_seen(observation);
            service.follow_takeovers(service.split_off_passed_sessions(observation));
            if observations.record(cx.env.clock.now(), observation) {
                let prober = Box::pin(probe_vip(service.clone()));
                cx.env.tasks.spawn("lookout", prober);
            }
        }
    };
    let reporting = async {
        loop {
            service.cx.env.clock.rest(REPORT_EVERY).await;
            service.report_takeover().await;
            service.complete_report().await;
        }
    };
    join(noting, reporting).await;
}

/// Probes the VIP while its owner is missing. Probes do not wait for each other.
async fn probe_vip(service: Arc<Failovers>) {
    let at = probe_address(&service.cx.consensus.facts());
    let (clock, observations) = (&service.cx.env.clock, &service.observations);
    while let Some(pace) = observations.next_probe_in(clock.now()) {
        if let Some(at) = at {
            let prober = service.clone();
            let look = async move {
                // Windows reports a refused connection only after it has retried for 2 s.
                let answered = match ha_os::WINDOWS {
                    true => answers_ping(&prober.cx, at.ip()).await,
                    false => is_answered(at, PROBE_TIMEOUT).await,
                };
                if answered {
                    let now = prober.cx.env.clock.now();
                    prober.observations.probe_answered(now);
                }
            };
            service.cx.env.tasks.spawn("look", Box::pin(look));
        }
        clock.sleep(pace).await;
    }
}

/// An unused port of the first virtual IP: the owner's kernel refuses the connection, and no server
/// sees it. Returns `None` if this machine has the address itself (`vip = "bind"`).
fn probe_address(facts: &Facts) -> Option<SocketAddr> {
    let vip = facts.config.virtual_ips.first()?;
    let ours = facts.config.frontends.iter();
    let ours: Vec<PortRange> = ours
        .filter(|f| f.virtual_ips.contains(&vip.name))
        .flat_map(|f| f.listeners.clone())
        .filter(|range| range.protocol == Protocol::Tcp)
        .collect();
    let is_free = |port: &u16| !ours.iter().any(|r| (r.first..=r.last).contains(port));
    let port = PORTS.into_iter().find(is_free)?;
    (!is_local(vip.address)).then_some(SocketAddr::new(vip.address, port))
}

/// Whether `address` is local to this machine. No packet is sent.
fn is_local(address: IpAddr) -> bool {
    let any = match address {
        IpAddr::V4(_) => IpAddr::from(Ipv4Addr::UNSPECIFIED),
        IpAddr::V6(_) => IpAddr::from(Ipv6Addr::UNSPECIFIED),
    };
    let from = UdpSocket::bind((any, 0)).and_then(|socket| {
        socket.connect((address, PORTS.start))?;
        socket.local_addr()
    });
    from.is_ok_and(|from| from.ip() == address)
}

async fn answers_ping(cx: &Context, address: IpAddr) -> bool {
    let ping = Probe {
        kind: CheckKind::Icmp,
        address,
        port: 0,
        within: PROBE_TIMEOUT,
        connect_within: None,
        header: None,
    };
    cx.env.prober.probe(ping).await.status == CheckStatus::L4Ok
}

async fn is_answered(at: SocketAddr, within: Duration) -> bool {
    match tokio::time::timeout(within, source_ports::connect(at)).await {
        Ok(Ok(_)) => true,
        Ok(Err(refused)) => refused.kind() == ErrorKind::ConnectionRefused,
        Err(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_config::parse_cluster;

    fn looks_at(listeners: &str) -> Option<u16> {
        let text = format!(
            "[[virtual_ip]]\nname = \"v\"\naddress = \"192.0.2.100/24\"\n[[frontend]]\nname = \"f\"\nvirtual_ip = \"v\"\nlisteners = [{listeners}]\nbackend = \"b\"\n[[backend]]\nname = \"b\"\n[[backend.server]]\nname = \"s\"\naddress = \"10.0.0.1\"\n"
        );
        let config = Arc::new(parse_cluster("c", &text).unwrap().config);
        let facts = Facts {
            config,
            ..Facts::default()
        };
        probe_address(&facts).map(|at| at.port())
    }

    #[test]
    fn the_vip_probe_avoids_frontend_ports() {
        assert_eq!(looks_at("5022"), Some(9));
        assert_eq!(looks_at("\"1-30\", 5022"), Some(31));
        assert_eq!(looks_at("\"1-65000\""), None);
        assert_eq!(probe_address(&Facts::default()), None);
    }

    #[tokio::test]
    async fn local_addresses_are_detected_and_a_refusal_counts_as_an_answer() {
        assert!(is_local(IpAddr::from([127, 0, 0, 1])));
        assert!(!is_local(IpAddr::from([192, 0, 2, 100])));
        let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let at = free.local_addr().unwrap();
        let patience = Duration::from_secs(60);
        assert!(is_answered(at, patience).await);
        drop(free);
        assert!(is_answered(at, patience).await);
    }
}
