//! Keeps the kernel's rules for direct mode in step with the replicated state.
//!
//! ```text
//!   replicated state --> installer --Installed--> counter: counts and resets connections
//!                            |            +-----> clients: binds the clients that the owner saw
//!                            |            +-----> faults: checks the local servers
//!                            +--DirectReport, with the counts and faults--> reporter
//! ```
//!
//! The four loops share one background task. A slow call in one of them does not delay the others.

mod clients;
mod counter;
mod faults;
mod installer;
mod search_hold;
#[cfg(test)]
mod tests;

use crate::consensus::machine::AppliedState;
use crate::environment::{Clock, Forwarding, ForwardingError};
use crate::sticky_writer::LogBinder;
use ha_core::base::id::NodeId;
use ha_core::control::direct::DirectReport;
use ha_core::routing::direct::DirectPlan;
use ha_core::routing::view::Routes;
use ha_core::state::Facts;
use ha_core::state::direct::DirectTable;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::{Notify, watch};

/// Connects the forwarder to the rest of the node. No method waits.
pub(crate) struct ForwarderLink {
    wake: Notify,
    /// Every applied entry wakes the forwarder. Otherwise only one that starts direct mode does.
    is_following: AtomicBool,
    /// The first load of this run needs further batches. A takeover would wait for all of them.
    is_loading: AtomicBool,
    /// See [`Forwarding::omission`].
    omission: watch::Sender<Option<String>>,
    owns_vip: watch::Sender<bool>,
    report: watch::Sender<DirectReport>,
}

impl ForwarderLink {
    /// `unsupported` is the reason why the node has no forwarder.
    pub(crate) fn new(unsupported: Option<String>) -> Arc<Self> {
        Arc::new(ForwarderLink {
            wake: Notify::new(),
            is_following: AtomicBool::new(false),
            is_loading: AtomicBool::new(false),
            omission: watch::Sender::new(None),
            owns_vip: watch::Sender::new(false),
            report: watch::Sender::new(DirectReport {
                unsupported: unsupported.unwrap_or_default(),
                ..DirectReport::default()
            }),
        })
    }

    /// Call after each applied entry.
    pub(crate) fn on_applied(&self) {
        if self.is_following.load(Ordering::SeqCst) {
            self.wake.notify_one();
        }
    }

    /// Call when the facts have changed.
    pub(crate) fn on_facts(&self, facts: &Facts) {
        if uses_direct_mode(facts) {
            self.wake.notify_one();
        }
    }

    pub(crate) fn set_owner(&self, owns_vip: bool) {
        self.owns_vip.send_replace(owns_vip);
    }

    /// Signals each change of the report.
    pub(crate) fn subscribe(&self) -> watch::Receiver<DirectReport> {
        self.report.subscribe()
    }

    /// The report, and why direct mode makes the node ineligible for the virtual IP.
    pub(crate) fn report(&self, facts: &Facts) -> (DirectReport, Option<String>) {
        let report = self.report.borrow().clone();
        let omission = self.omission.borrow().clone();
        let why_not = match (report.problem.as_str(), report.unsupported.as_str()) {
            ("", "") if omission.is_some() => omission
                .map(|why| format!("it does not serve the new or changed direct frontends: {why}")),
            // The owner's earlier rules are in effect, so a move would only add an interruption.
            ("", "") if report.is_installing && !*self.owns_vip.borrow() => {
                Some("it is installing the rules of direct frontends".to_owned())
            }
            ("", "") => (self.is_loading.load(Ordering::SeqCst))
                .then(|| "it is loading the sticky sessions of direct frontends".to_owned()),
            ("", why) => (facts.config.has_direct_frontend())
                .then(|| format!("it cannot serve direct frontends: {why}")),
            (why, _) => Some(format!("its forwarding rules are not in effect: {why}")),
        };
        (report, why_not)
    }

    fn update_report(&self, change: impl FnOnce(&mut DirectReport)) {
        self.report.send_if_modified(|report| {
            let before = report.clone();
            change(report);
            *report != before
        });
    }
}

/// The table outlasts the last direct frontend, and a takeover waits for it meanwhile.
fn uses_direct_mode(facts: &Facts) -> bool {
    facts.config.has_direct_frontend() || !facts.direct.is_empty()
}

/// The forwarder of a node that supports direct mode.
pub(crate) struct Forwarder {
    pub(crate) me: NodeId,
    pub(crate) kernel: Arc<dyn Forwarding>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) binder: Arc<LogBinder>,
    pub(crate) link: Arc<ForwarderLink>,
    /// Reads the replicated state.
    pub(crate) read: Box<dyn Fn() -> AppliedState + Send + Sync>,
}

/// A plan and what it was derived from.
#[derive(Clone, Debug, Default)]
struct Derived {
    plan: Arc<DirectPlan>,
    table: Arc<DirectTable>,
    routes: Arc<Routes>,
}

/// The last plan that the kernel received with all sticky sessions.
#[derive(Clone, Debug, Default)]
struct Installed {
    derived: Derived,
    /// The kernel may have a newer plan.
    is_superseded: bool,
}

impl Forwarder {
    /// Never returns. Until `caught_up` completes, the state may be older than the rules that the
    /// previous run left in the kernel, so those stay as they are.
    pub(crate) async fn run(self, caught_up: impl Future<Output = ()>) {
        caught_up.await;
        let (sender, installed) = watch::channel(Installed::default());
        futures_util::future::join4(
            installer::run(&self, &sender),
            counter::run(&self, installed.clone()),
            faults::run(&self, installed.clone()),
            clients::run(&self, installed),
        )
        .await;
    }
}

/// Logs the error of a repeated call only when it changes.
#[derive(Default)]
struct ErrorLog(Option<ForwardingError>);

impl ErrorLog {
    fn check<T>(&mut self, result: Result<T, ForwardingError>, message: &str) -> Option<T> {
        let error = result.as_ref().err();
        if let Some(error) = error.filter(|error| self.0.as_ref() != Some(error)) {
            tracing::warn!(%error, "{message}");
        }
        self.0 = error.cloned();
        result.ok()
    }
}
