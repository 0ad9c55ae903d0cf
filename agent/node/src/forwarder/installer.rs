//! Installs the newest plan and the sticky sessions, and reports the result.

use super::search_hold::SearchHold;
use super::{Derived, ErrorLog, Forwarder, Installed, counter, uses_direct_mode};
use futures_util::future::{Either, select};
use ha_core::base::time::Instant;
use ha_core::routing::direct::{BucketCache, DirectPlan, StickyBatch, StickyChange, StickyMirror};
use ha_core::routing::view::Routes;
use ha_core::state::Facts;
use ha_core::state::overlay::Overlay;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;

/// Sticky changes per call. A new plan waits for one such call at most.
pub(super) const BATCH_MAX: usize = 4096;
/// Lets the other tasks of the thread run between two batches.
const BATCH_PAUSE: Duration = Duration::from_millis(1);
/// Interval between checks of the links, the kernel's problem and expired sticky sessions.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A call that takes longer is reported, so that no takeover waits for it.
const SLOW_INSTALL: Duration = Duration::from_secs(2);
/// A call that makes no progress for this long is a problem.
const STALLED_INSTALL: Duration = Duration::from_secs(10);
/// The pause after the first failure. It doubles with each further one.
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(2);
/// Replaces [`RETRY_MAX`] while only the leftovers of a previous run are to be removed.
const LEFTOVERS_RETRY_MAX: Duration = Duration::from_secs(600);

struct Installer<'a> {
    forwarder: &'a Forwarder,
    installed: &'a watch::Sender<Installed>,
    facts: Option<Arc<Facts>>,
    wanted: Derived,
    /// The kernel has not been given `wanted.plan` yet.
    is_new: bool,
    /// Direct mode was in use during this run. Otherwise a failure is only logged.
    was_used: bool,
    /// The kernel has received a whole stick table during this run.
    has_loaded: bool,
    buckets: BucketCache,
    hold: SearchHold,
    mirror: StickyMirror,
    errors: ErrorLog,
    /// After a failure, the length and the end of the pause.
    retry: Option<(Duration, Instant)>,
}

pub(super) async fn run(forwarder: &Forwarder, installed: &watch::Sender<Installed>) {
    let mut installer = Installer {
        forwarder,
        installed,
        facts: None,
        wanted: Derived::default(),
        is_new: true,
        was_used: false,
        has_loaded: false,
        buckets: BucketCache::default(),
        hold: SearchHold::default(),
        mirror: StickyMirror::default(),
        errors: ErrorLog::default(),
        retry: None,
    };
    let Forwarder { clock, link, .. } = forwarder;
    loop {
        link.is_following.store(true, Ordering::SeqCst);
        let is_complete = installer.step().await;
        let is_in_use = installer.facts.as_deref().is_some_and(uses_direct_mode);
        link.is_following.store(is_in_use, Ordering::SeqCst);
        let pause = match installer.retry {
            Some((_, at)) => clock.sleep(at.saturating_since(clock.now())),
            None if !is_complete => {
                clock.sleep(BATCH_PAUSE).await;
                continue;
            }
            None if is_in_use => clock.rest(POLL_INTERVAL),
            None => Box::pin(std::future::pending()),
        };
        select(pin!(link.wake.notified()), pause).await;
    }
}

impl Installer<'_> {
    /// Makes at most one call. Returns whether the kernel has the state that was read.
    async fn step(&mut self) -> bool {
        let Forwarder { clock, read, .. } = self.forwarder;
        let state = read();
        if self.hold.expire(clock.now()) {
            self.facts = None;
        }
        self.derive(state.facts);
        let batch = match self.retry {
            Some((_, at)) if clock.now() < at && !self.is_new => return false,
            // The kernel's side keeps the failed batch, and more would make it grow without limit.
            Some(_) => StickyBatch::default(),
            None => (self.mirror).next_batch(&state.stick, clock.expiry_time(), BATCH_MAX),
        };
        drop(state.stick);
        if self.is_new || self.retry.is_some() || !batch.changes.is_empty() {
            self.install(batch.changes).await;
        }
        let is_complete = batch.is_complete && self.retry.is_none();
        self.has_loaded |= is_complete;
        let is_loading = self.was_used && !self.has_loaded;
        (self.forwarder.link.is_loading).store(is_loading, Ordering::SeqCst);
        self.publish(is_complete);
        is_complete
    }

    fn derive(&mut self, facts: Arc<Facts>) {
        if self.facts.as_ref().is_some_and(|f| Arc::ptr_eq(f, &facts)) {
            return;
        }
        self.was_used |= uses_direct_mode(&facts);
        let (wanted, me) = (&mut self.wanted, self.forwarder.me);
        wanted.routes = Routes::updated(&wanted.routes, &facts, &Overlay::default());
        wanted.table = facts.direct.clone();
        let mut plan = DirectPlan::cached(&wanted.table, &wanted.routes, me, &mut self.buckets);
        self.hold.apply(&wanted.plan, &mut plan);
        if plan != *wanted.plan {
            (wanted.plan, self.is_new) = (Arc::new(plan), true);
            self.installed.send_if_modified(|installed| {
                installed.is_superseded = true;
                false
            });
        }
        self.mirror.configure(&wanted.routes);
        self.facts = Some(facts);
    }

    async fn install(&mut self, sticky: Vec<StickyChange>) {
        let Forwarder { kernel, clock, .. } = self.forwarder;
        self.is_new = false;
        let mut call = kernel.install(self.wanted.plan.clone(), sticky);
        let (mut progress, mut moved_at) = (kernel.progress(), clock.now());
        let result = loop {
            if let Either::Left((result, _)) = select(&mut call, clock.sleep(SLOW_INSTALL)).await {
                break result;
            }
            if std::mem::replace(&mut progress, kernel.progress()) != progress {
                moved_at = clock.now();
            }
            // Direct mode may have begun during the call.
            if !self.was_used && !uses_direct_mode(&(self.forwarder.read)().facts) {
                continue;
            }
            (self.forwarder.link).update_report(|report| report.is_installing = true);
            if clock.now().saturating_since(moved_at) >= STALLED_INSTALL {
                let problem = format!(
                    "the kernel has not accepted the rules within {STALLED_INSTALL:?}: check whether the machine is overloaded"
                );
                tracing::warn!("{problem}");
                (self.forwarder.link).update_report(|report| report.problem = problem);
                break call.await;
            }
        };
        let message = "failed to install the rules of direct mode";
        if self.errors.check(result, message).is_some() {
            self.hold.on_installed(clock.now());
            if self.retry.take().is_some() {
                tracing::info!("installed the rules of direct mode");
            }
            return;
        }
        let longest = match self.was_used {
            true => RETRY_MAX,
            false => LEFTOVERS_RETRY_MAX,
        };
        let pause = (self.retry).map_or(RETRY_MIN, |(pause, _)| longest.min(pause * 2));
        self.retry = Some((pause, clock.now() + pause));
    }

    fn publish(&self, is_complete: bool) {
        let (Forwarder { kernel, me, .. }, wanted) = (self.forwarder, &self.wanted);
        let mut has_new_plan = false;
        if is_complete {
            self.installed.send_if_modified(|installed| {
                let before = std::mem::replace(&mut installed.derived, wanted.clone());
                installed.is_superseded = false;
                has_new_plan = !Arc::ptr_eq(&before.plan, &wanted.plan);
                has_new_plan || counter::interval(&before, *me) != counter::interval(wanted, *me)
            });
        }
        let has_rules = !wanted.plan.backends.is_empty();
        let failure = self
            .errors
            .0
            .as_ref()
            .map(ToString::to_string)
            .filter(|_| self.was_used);
        let problem = failure.or_else(|| has_rules.then(|| kernel.problem())?);
        self.forwarder.link.omission.send_replace(kernel.omission());
        let links = has_rules.then(|| kernel.links());
        self.forwarder.link.update_report(|report| {
            report.problem = problem.unwrap_or_default();
            report.is_installing = false;
            report.links = links.unwrap_or_default();
            if has_new_plan {
                report.installed = wanted.plan.number;
                report.connections.clear();
            }
        });
    }
}
