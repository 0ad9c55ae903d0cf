//! Observes this node's conditions, and carries out what `ha_core::control::conditions` decides: it
//! records events, hands alerts to the notifier and writes the agent's log.

use crate::context::Context;
use crate::context::quorum::ControllerStatus;
use crate::cross_checks::cross_check_conditions;
use crate::observations::Observations;
use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::control::conditions::{
    Change, Condition, ConditionKind, Devices, STEP_EVERY, Sign, Situation, Tracker, Viewpoint,
    log, node_conditions,
};
use ha_core::control::controller::{Controller, RaftRole};
use ha_core::control::failover_report::ClockReading;
use ha_core::control::failover_report::recorder::Observation;
use ha_core::model::Severity;
use ha_core::state::Facts;
use ha_core::state::events::typed::TypedEvent;
use ha_core::state::faults::{Fault, Faults};
use ha_core::state::overlay::Overlay;
use ha_core::state::stick::StickTable;
use ha_proto::control as pb;
use std::collections::BTreeSet;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How long one round waits for its notes to be committed. The next round repeats the rest.
const RECORD_WITHIN: Duration = Duration::from_secs(3);
/// Holds the alerts that this node announced itself, so that their ends are sent after a restart too.
const MARKER: &str = "open-outages";
/// The data directory of record version 6 has the alert about the quorum in this file.
const V6_QUORUM_MARKER: &str = "quorum-lost";
/// The marker keeps this much space, so that a full disk still has room for it.
const MARKER_SIZE: usize = 4096;

/// The conditions that this node has observed.
pub(crate) struct ConditionWatch {
    cx: Arc<Context>,
    tracker: Mutex<Tracker>,
    observations: Arc<Observations>,
    /// The sticky sessions at the previous round. Devices leave a server as soon as it fails.
    earlier_stick: Mutex<Option<StickTable>>,
    data_dir: PathBuf,
}

impl ConditionWatch {
    pub(crate) fn new(cx: Arc<Context>, observations: Arc<Observations>, data_dir: &Path) -> Self {
        let timeout = cx.consensus.grant_length();
        ConditionWatch {
            tracker: Mutex::new(Tracker::new(&cx.member.name, timeout, cx.env.clock.now())),
            observations,
            earlier_stick: Mutex::default(),
            data_dir: data_dir.to_owned(),
            cx,
        }
    }

    /// The conditions of the nodes and of the service.
    pub(crate) async fn observe(
        &self,
        now: Instant,
        facts: &Facts,
        snapshot: &ControllerStatus,
    ) -> Vec<Condition> {
        self.observe_with_signs(now, facts, snapshot).await.0
    }

    async fn observe_with_signs(
        &self,
        now: Instant,
        facts: &Facts,
        snapshot: &ControllerStatus,
    ) -> (Vec<Condition>, Vec<Sign>) {
        let (mut found, signs) = self.observe_service(now, facts, snapshot).await;
        let stale = (&snapshot.fenced, &snapshot.has_lost_its_log);
        found.extend(node_conditions(facts, stale, &snapshot.reports));
        found.extend(cross_check_conditions(facts, snapshot));
        (found, signs)
    }

    /// A follower with quorum lacks the members' reports, and finds only what it sees as a survivor.
    async fn observe_service(
        &self,
        now: Instant,
        facts: &Facts,
        snapshot: &ControllerStatus,
    ) -> (Vec<Condition>, Vec<Sign>) {
        let cx = &self.cx;
        let follows = snapshot.raft.role != RaftRole::Leader && !snapshot.quorum_lost;
        if follows && snapshot.contact.serves_since.is_none() {
            return Default::default();
        }
        let read = |c: &Controller| {
            (
                c.vip_verdict(),
                c.members_awaited_to_stop(),
                c.link_losses(),
                c.unanswered_spares(),
            )
        };
        let (probe, awaited_to_stop, links, spares) = cx.driver.ask(read).await.unwrap_or_default();
        let situation = Situation {
            me: cx.member.id,
            wall: self.now().wall_at(now),
            facts,
            overlay: &snapshot.overlay,
            routes: &snapshot.routes,
            serving: &snapshot.serving,
            owns: snapshot.lease_until.is_some_and(|until| until > now),
            survivor: snapshot.contact.survivor,
            confirmation: cx.consensus.history().confirmation(),
            probe: &probe,
            links: &links,
            unanswered_spares: &spares,
            awaited_to_stop: &awaited_to_stop,
            unreachable: &snapshot.unreachable,
            reports: &snapshot.reports,
            tolerance: snapshot.fault_tolerance.as_ref(),
        };
        let mut signs = situation.onsets();
        let found = if follows {
            situation.of_survivor()
        } else if snapshot.quorum_lost {
            signs.extend(situation.missing_nodes());
            let loss = cx.describe_quorum_loss(now, &snapshot.contact);
            situation.without_quorum(&cx.member.name, &loss.message)
        } else {
            situation.conditions()
        };
        (found, signs)
    }

    pub(crate) fn with_tracker<T>(&self, read: impl FnOnce(&Tracker) -> T) -> T {
        read(&lock(&self.tracker))
    }

    /// The record of faults, with those that only this node knows.
    pub(crate) fn faults(&self, facts: &Facts) -> Arc<Faults> {
        lock(&self.tracker).faults(facts)
    }

    pub(crate) fn unrecorded(&self, facts: &Facts) -> Vec<Fault> {
        lock(&self.tracker).unrecorded(facts)
    }

    pub(crate) fn on_recorded(&self, reports: &[Fault]) {
        lock(&self.tracker).on_recorded(reports);
    }

    pub(crate) fn on_seen(&self, seen: Observation) {
        lock(&self.tracker).on_seen(self.now(), &self.cx.consensus.facts(), seen);
    }

    fn now(&self) -> ClockReading {
        ClockReading {
            boot: self.cx.env.clock.now(),
            wall: self.cx.env.clock.wall(),
        }
    }

    /// Only a node itself sees the first failed check of its application.
    fn failed_applications(&self, facts: &Facts, conditions: &[Condition]) -> Vec<Sign> {
        let is_ineligible = |c: &&Condition| c.kind == ConditionKind::NodeIneligible;
        let clocks = self.now();
        let mut signs = Vec::new();
        for condition in conditions.iter().filter(is_ineligible) {
            let accounts = self.observations.accounts(self.cx.member.id).into_iter();
            let mut accounts = accounts.map(|(account, _)| account);
            let own = accounts.find(|own| facts.node_name(own.node) == condition.subject);
            if let Some(at) = own.and_then(|own| own.application_failed_at()) {
                let subject = condition.subject.clone();
                signs.push(Sign::Onset(condition.kind, subject, clocks.wall_at(at)));
            }
        }
        signs
    }

    async fn count_devices(&self, facts: &Facts) {
        let stick = self.cx.consensus.sticky_sessions();
        let earlier = lock(&self.earlier_stick).replace(stick.clone());
        if !lock(&self.tracker).needs_devices() {
            return;
        }
        let now = self.cx.env.clock.expiry_time();
        let count = move || Devices::count(&earlier.unwrap_or(stick), now);
        if let Ok(devices) = tokio::task::spawn_blocking(count).await {
            lock(&self.tracker).on_devices(facts, &devices);
        }
    }

    /// The text of a current condition, with its cause and the next step.
    pub(crate) fn text(&self, kind: ConditionKind, subject: &str) -> Option<String> {
        lock(&self.tracker).text(kind, subject).map(str::to_owned)
    }

    pub(crate) fn awaits_condition(&self, facts: &Facts) -> bool {
        lock(&self.tracker).awaits_condition(facts)
    }

    pub(crate) fn lost_nodes(&self, facts: &Facts) -> BTreeSet<NodeId> {
        let tracker = lock(&self.tracker);
        let members = tracker
            .lost_nodes()
            .filter_map(|name| facts.member_named(name));
        members.map(|member| member.id).collect()
    }

    /// Observes once. Returns `None` if the agent is stopping.
    async fn round(&self, channels: Vec<Condition>) -> Option<(Vec<Change>, Standing)> {
        let (cx, now) = (&self.cx, self.cx.env.clock.now());
        let standing = cx.driver.ask(move |c| Standing::of(c, now)).await?;
        let facts = cx.consensus.facts();
        // A removed node has no quorum for good, and that is no outage.
        let is_member = facts.members.contains_key(&cx.member.id);
        // A former owner without a log cannot follow the election, but it hears the next owner.
        let is_only_finishing = cx.consensus.has_storage_failed()
            && cx.consensus.carry_over().former_owner.is_finishing();
        let observes = standing.leads
            || standing.viewpoint == Viewpoint::Survivor
            || (is_member && standing.has_lost_quorum);
        let (conditions, viewpoint) = if is_only_finishing {
            (Vec::new(), Viewpoint::Stale)
        } else if observes {
            let snapshot = cx.controller_status(now).await.ok()?;
            let (found, mut signs) = self.observe_with_signs(now, &facts, &snapshot).await;
            signs.extend(self.failed_applications(&facts, &found));
            let wall = self.now().wall_at(now);
            lock(&self.tracker).on_signs(ClockReading { boot: now, wall }, &facts, signs);
            // A leader that has stepped down meanwhile finds nothing, and must end no condition.
            let has_changed = standing.leads != (snapshot.raft.role == RaftRole::Leader)
                || standing.has_lost_quorum != snapshot.quorum_lost;
            let viewpoint = if has_changed {
                Viewpoint::Stale
            } else {
                standing.viewpoint
            };
            ([found, channels].concat(), viewpoint)
        } else {
            (Vec::new(), standing.viewpoint)
        };
        lock(&self.tracker).set_failover_timeout(cx.consensus.grant_length());
        // The observation may have waited for other nodes.
        let wall = self.now().wall_at(now);
        let changes = lock(&self.tracker).step((now, wall), &facts, viewpoint, conditions);
        if observes {
            self.count_devices(&facts).await;
        } else {
            lock(&self.earlier_stick).take();
        }
        if lock(&self.tracker).needs_survey(now, &facts) {
            let result = cx.env.addresses.survey(Vec::new()).await;
            lock(&self.tracker).on_survey(now, result);
        }
        Some((changes, standing))
    }

    async fn save_marker(&self) {
        let alerts = lock(&self.tracker).raised();
        let data_dir = self.data_dir.clone();
        let saved = tokio::task::spawn_blocking(move || write_marker(&data_dir, &alerts));
        // A hanging disk must not stop the observation.
        if let Ok(Ok(Err(error))) = tokio::time::timeout(STEP_EVERY / 2, saved).await {
            tracing::warn!(%error, file = %self.data_dir.join(MARKER).display(), "cannot update the record of open alerts");
        }
    }

    fn load_marker(&self) {
        let read = |name| std::fs::read_to_string(self.data_dir.join(name)).unwrap_or_default();
        let mut tracker = lock(&self.tracker);
        tracker.resume_raised(&read(MARKER));
        if !read(V6_QUORUM_MARKER).trim().is_empty() {
            let kind = ConditionKind::QuorumLost.word();
            tracker.resume_raised(&format!("{kind}/{}", self.cx.member.name));
        }
    }
}

/// A fault as the API shows it. An open one lasts until `now`.
pub(crate) fn describe_fault(fault: &Fault, now: Timestamp) -> pb::Fault {
    pb::Fault {
        kind: fault.kind.word().to_owned(),
        subject: fault.subject.clone(),
        severity: fault.severity.word().to_owned(),
        machine: fault.machine.clone(),
        backend: fault.backend.clone(),
        start_ms: fault.start.0,
        end_ms: fault.end.unwrap_or(now).max(fault.start).0,
        is_ongoing: fault.end.is_none(),
        is_planned: fault.is_planned,
        is_drill: fault.is_drill,
        cause: if fault.is_of_server() {
            format!("{} on {}.", fault.cause, fault.machine)
        } else {
            format!("{}.", fault.cause)
        },
        devices: fault.devices,
        jobs_cut: fault.jobs_cut,
    }
}

/// This node's place in the cluster.
#[derive(Clone, Copy)]
struct Standing {
    leads: bool,
    has_lost_quorum: bool,
    viewpoint: Viewpoint,
}

impl Standing {
    fn of(controller: &Controller, now: Instant) -> Standing {
        Standing {
            leads: controller.raft().role == RaftRole::Leader,
            has_lost_quorum: controller.has_lost_quorum(now),
            viewpoint: Viewpoint::of(controller, now),
        }
    }
}

/// Observes this node's conditions until the agent stops. `send_directly` takes the alerts that
/// cannot go through the Raft log, and `channels` returns the conditions of the channels.
pub(crate) async fn watch_conditions(
    watch: Arc<ConditionWatch>,
    send_directly: impl Fn(TypedEvent),
    channels: impl Fn() -> Vec<Condition>,
) {
    let cx = &watch.cx;
    watch.load_marker();
    watch.save_marker().await;
    // Unset until this node has caught up, so that old changes are not logged again.
    let mut logged: Option<Arc<Facts>> = None;
    let mut caught_up = pin!(cx.consensus.caught_up());
    let mut logged_overlay = Overlay::default();
    loop {
        let mut rest = cx.env.clock.rest(STEP_EVERY);
        loop {
            tokio::select! {
                biased;
                // Waiting for the next round would skip the changes in between.
                () = &mut caught_up, if logged.is_none() => logged = Some(cx.consensus.facts()),
                () = &mut rest => break,
            }
        }
        let Some((changes, standing)) = watch.round(channels()).await else {
            return;
        };
        let has_alerts = changes.iter().any(|c| !matches!(c, Change::Record(_)));
        let mut notes = Vec::new();
        for change in changes {
            let (severity, alert) = match change {
                Change::Record(note) => {
                    notes.push(note);
                    continue;
                }
                Change::Raise(alert) => (severity_of(&alert), alert),
                Change::Resolve(alert) => (Severity::Notice, alert),
            };
            write_log(severity, &alert.display());
            send_directly(alert);
        }
        if has_alerts {
            watch.save_marker().await;
        }
        tokio::time::timeout(RECORD_WITHIN, record(cx, notes))
            .await
            .ok();
        let facts = cx.consensus.facts();
        if let Some(before) = &mut logged
            && !Arc::ptr_eq(before, &facts)
        {
            for (severity, line) in log::changes(before, &facts, standing.leads) {
                write_log(severity, &line);
            }
            *before = facts.clone();
        }
        let before = std::mem::take(&mut logged_overlay);
        if cx.is_survivor() {
            logged_overlay = cx.overlay().await;
            for (severity, line) in log::survivor_changes(&facts, &before, &logged_overlay) {
                write_log(severity, &line);
            }
        }
    }
}

/// Overwrites the file in place and pads it with empty lines. Truncating it first would give its
/// space to the program that fills the disk.
fn write_marker(data_dir: &Path, text: &str) -> std::io::Result<()> {
    let padded = format!("{text:\n<MARKER_SIZE$}");
    let mut options = std::fs::File::options();
    let mut file = options
        .write(true)
        .create(true)
        .truncate(false)
        .open(data_dir.join(MARKER))?;
    file.write_all(padded.as_bytes())?;
    file.set_len(padded.len() as u64)?;
    ha_os::fs::remove_if_exists(&data_dir.join(V6_QUORUM_MARKER))
}

const fn severity_of(alert: &TypedEvent) -> Severity {
    match alert {
        TypedEvent::Condition(note) => note.severity,
        _ => Severity::Critical,
    }
}

async fn record(cx: &Context, notes: Vec<TypedEvent>) {
    for note in notes {
        cx.record(note).await;
    }
}

fn write_log(severity: Severity, line: &str) {
    match severity {
        Severity::Critical => tracing::error!("{line}"),
        Severity::Warning => tracing::warn!("{line}"),
        Severity::Notice | Severity::Info => tracing::info!("{line}"),
    }
}
