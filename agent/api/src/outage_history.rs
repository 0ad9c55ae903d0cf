//! Records the outage history and the faults, and answers `Outages`.
//!
//! Sampling never waits for the delivery, which can hang on a disk or on the leader.

mod causes;
mod reply;
mod saved;

use crate::conditions::ConditionWatch;
use crate::context::Context;
use crate::counters::CounterService;
use crate::error::RequestError;
use crate::member_client::Members;
use ha_core::base::sync::lock;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::base::version::CURRENT;
use ha_core::control::failover_report::recorder::Observation;
use ha_core::control::failover_report::{ClaimVerdict, ClockReading};
use ha_core::control::outage_history::{Observer, SAMPLE_EVERY, Sample, Tenure};
use ha_core::state::Facts;
use ha_core::state::command::Command;
use ha_core::state::faults::Fault;
use ha_proto::control as pb;
use saved::SavedReport;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;

/// An idle cluster rarely writes its Raft log, because a write that meets the disk stall of a
/// nightly backup moves the VIP.
const REPORT_EVERY: Duration = Duration::from_secs(6 * 3600);
/// If all nodes lose power, up to this much of the time before becomes unknown.
const CHECKPOINT_EVERY: Duration = Duration::from_secs(60);
/// How often a node saves what it cannot deliver.
const SAVE_EVERY: Duration = Duration::from_secs(10);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct OutageHistory {
    cx: Arc<Context>,
    counters: Arc<CounterService>,
    conditions: Arc<ConditionWatch>,
    observer: Mutex<Observer>,
    saved: SavedReport,
    members: Members,
}

impl OutageHistory {
    pub(crate) fn new(
        cx: Arc<Context>,
        counters: Arc<CounterService>,
        conditions: Arc<ConditionWatch>,
        data_dir: &Path,
    ) -> Self {
        OutageHistory {
            observer: Mutex::default(),
            saved: SavedReport::new(data_dir),
            members: Members::new(cx.clone()),
            cx,
            counters,
            conditions,
        }
    }

    pub(crate) fn on_seen(&self, seen: Observation) {
        lock(&self.observer).on_seen(seen);
    }

    pub(crate) fn verdict(&self, took_over_at: Instant) -> ClaimVerdict {
        lock(&self.observer).verdict(took_over_at)
    }

    /// Returns a function that reads the time which all nodes use for the history.
    fn clock(&self) -> impl Fn() -> ClockReading + Send + use<> {
        let clock = self.cx.env.clock.clone();
        let correction = self.counters.clock_correction();
        move || ClockReading {
            boot: clock.now(),
            wall: Timestamp(clock.expiry_time().0.saturating_add_signed(correction)),
        }
    }

    /// Brings the observations up to date.
    async fn sample(&self) -> Result<Sample, RequestError> {
        let now = self.clock();
        let turn = self.cx.snapshots.0.acquire().await;
        let sample = self.cx.driver.ask(move |c| Sample::of(c, now())).await;
        drop(turn);
        let sample = sample.ok_or_else(|| RequestError::unavailable("the agent is stopping"))?;
        let mut observer = lock(&self.observer);
        if let Some(report) = self.saved.take_loaded(&sample.facts) {
            observer.adopt(&report);
        }
        observer.step(&sample);
        Ok(sample)
    }

    /// Adds to `facts` what only this node knows. Returns the end of its observation.
    fn add_pending(&self, facts: &mut Facts, sample: &Sample) -> Timestamp {
        let (report, now) = {
            let observer = lock(&self.observer);
            (observer.report(), observer.observed_until(sample.now.wall))
        };
        facts.record_availability(&report, now);
        now
    }

    /// The replicated state with the time that is not stored yet, which can be hours.
    pub(crate) async fn for_backup(&self, made: Timestamp) -> Result<Facts, RequestError> {
        let sample = self.sample().await?;
        let mut facts = Facts::clone(&self.cx.consensus.facts());
        // An older record version may be unable to hold the observations.
        if facts.active_version >= CURRENT.min {
            self.add_pending(&mut facts, &sample);
        }
        if facts.records_faults() {
            facts.faults = self.conditions.faults(&facts);
            Arc::make_mut(&mut facts.faults).end_all(made);
        }
        Ok(facts)
    }

    pub(crate) async fn outages(
        &self,
        r: pb::OutagesRequest,
    ) -> Result<pb::OutagesReply, RequestError> {
        let sample = self.sample().await?;
        let mut facts = Facts::clone(&sample.facts);
        let now = self.add_pending(&mut facts, &sample);
        facts.faults = self.conditions.faults(&facts);
        let may_be_old = if sample.has_lost_quorum {
            format!(
                "{} has no quorum, so it does not know what the other nodes have observed",
                self.cx.member.name
            )
        } else if sample.cannot_write {
            format!(
                "{} cannot write to its disk, so its history may be outdated",
                self.cx.member.name
            )
        } else {
            String::new()
        };
        Ok(pb::OutagesReply {
            may_be_old,
            ..reply::outages(&facts, &r, now)?
        })
    }

    /// The leader commits a member's report together with its own. Otherwise the silence that an
    /// isolated node has observed would appear as an outage until the next periodic report.
    pub(crate) async fn report_outages(
        &self,
        r: pb::ReportOutagesRequest,
    ) -> Result<pb::ReportOutagesReply, RequestError> {
        let sample = self.sample().await?;
        if !sample.may_propose {
            return Err(RequestError::unavailable(
                "this node cannot commit the report",
            ));
        }
        match saved::decode(&sample.facts, &r.record) {
            Some(Command::RecordAvailability(report)) => {
                lock(&self.observer).adopt(&report);
                self.deliver(&sample).await?;
            }
            Some(Command::RecordFaults(reports)) => self.deliver_faults(&sample, reports).await?,
            _ => {
                return Err(RequestError::invalid_argument(
                    "the record is not an outage report of this cluster",
                ));
            }
        }
        Ok(pb::ReportOutagesReply {})
    }

    async fn deliver(&self, sample: &Sample) -> Result<(), RequestError> {
        let report = lock(&self.observer).report();
        let now = self.clock()().wall;
        if !(sample.may_propose && report.is_empty()) {
            let command = Command::RecordAvailability(report.clone());
            self.commit(sample, now, command).await?;
        }
        lock(&self.observer).on_committed(&report, now);
        Ok(())
    }

    async fn deliver_faults(
        &self,
        sample: &Sample,
        reports: Vec<Fault>,
    ) -> Result<(), RequestError> {
        let now = self.clock()().wall;
        self.commit(sample, now, Command::RecordFaults(reports))
            .await
    }

    /// Proposes a report, or passes it to the leader.
    async fn commit(
        &self,
        sample: &Sample,
        now: Timestamp,
        report: Command,
    ) -> Result<(), RequestError> {
        let cx = &self.cx;
        match cx.consensus.raft_status().leader {
            _ if sample.may_propose => {
                cx.propose_at(now, "", None, report).await?;
            }
            Some(leader) if leader != cx.member.id && !sample.has_lost_quorum => {
                let request = pb::ReportOutagesRequest {
                    record: saved::encode(&sample.facts, report),
                };
                let pb::ReportOutagesReply {} = self
                    .members
                    .call(leader, "ReportOutages", request, CALL_TIMEOUT)
                    .await?;
            }
            _ => return Err(RequestError::unavailable("no leader can commit the report")),
        }
        Ok(())
    }

    /// Reads what the last run of the agent could not deliver.
    pub(crate) fn load(&self) {
        self.saved.load();
    }

    /// Saves the observations for the next run of the agent.
    pub(crate) async fn save(&self) {
        tokio::time::timeout(SAMPLE_EVERY / 2, self.sample())
            .await
            .ok();
        let report = lock(&self.observer).report();
        if !report.is_empty() {
            let report = Command::RecordAvailability(report);
            self.saved
                .write(saved::encode(&self.cx.consensus.facts(), report))
                .await;
        }
    }

    pub(crate) async fn run(self: Arc<Self>) {
        let (latest, samples) = watch::channel(None);
        let sampling = async {
            while let Ok(sample) = self.sample().await {
                latest.send_replace(Some(sample));
                self.cx.env.clock.rest(SAMPLE_EVERY).await;
            }
        };
        tokio::select! {
            biased;
            () = sampling => {}
            () = self.keep_delivering_faults(samples.clone()) => {}
            () = self.keep_delivering(samples) => {}
        }
    }

    async fn keep_delivering_faults(&self, mut samples: watch::Receiver<Option<Sample>>) {
        while samples.changed().await.is_ok() {
            let sample = samples.borrow_and_update().clone();
            // During an election, the disk and the Raft log belong to the takeover.
            let Some(sample) = sample.filter(|sample| sample.tenure.is_some()) else {
                continue;
            };
            let reports = self.conditions.unrecorded(&sample.facts);
            if !reports.is_empty() && self.deliver_faults(&sample, reports.clone()).await.is_ok() {
                self.conditions.on_recorded(&reports);
            }
        }
    }

    async fn keep_delivering(&self, mut samples: watch::Receiver<Option<Sample>>) {
        let (mut delivered, mut next_report) = (0, self.cx.env.clock.now() + REPORT_EVERY);
        let (mut saved, mut next_save) = (0, Instant::ZERO);
        while samples.changed().await.is_ok() {
            let sample = samples.borrow_and_update().clone();
            let Some(sample) = sample.filter(|s| saved::is_created(&s.facts)) else {
                continue;
            };
            let (now, revision) = (sample.now.boot, lock(&self.observer).revision());
            let is_standby = matches!(sample.tenure, Some(Tenure::Standby { .. }));
            if revision == delivered && (is_standby || now < next_report) {
                if now >= next_save {
                    next_save = now + CHECKPOINT_EVERY;
                    self.save().await;
                }
                continue;
            }
            // During an election, the disk and the Raft log belong to the takeover.
            if sample.tenure.is_none() && !lock(&self.observer).is_gap_lasting() {
                continue;
            }
            if self.deliver(&sample).await.is_ok() {
                (delivered, next_report) = (revision, now + REPORT_EVERY);
                next_save = now + CHECKPOINT_EVERY;
                self.saved.remove().await;
            } else if revision != saved || now >= next_save {
                (saved, next_save) = (revision, now + SAVE_EVERY);
                self.save().await;
            }
        }
    }
}
