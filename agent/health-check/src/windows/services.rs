//! The `service` check: queries the Service Control Manager.
//!
//! ```text
//!   probe --> query --running--> a thread waits for the service to stop --> waiting checks run
//! ```
//!
//! Every probe queries, so a lost notification delays the result only until the next probe.

use super::scm::{self, Service};
use super::threads;
use crate::service_results::LastResults;
use ha_core::base::sync::lock;
use ha_core::model::check::{CheckResult, CheckStatus};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};
use windows_sys::Win32::Foundation::ERROR_PROCESS_ABORTED;
use windows_sys::Win32::System::Services::{
    SERVICE_RUNNING, SERVICE_STATUS_PROCESS, SERVICE_STOPPED,
};

/// Limits the threads that wait for an unresponsive Service Control Manager.
static QUERIES: Semaphore = Semaphore::const_new(16);
/// Each watched service occupies a thread. Further services are only polled.
const WATCHED_MAX: usize = 64;

/// The services that are watched for a stop.
#[derive(Default)]
pub(crate) struct Services(Arc<Watched>);

#[derive(Default)]
struct Watched {
    names: Mutex<BTreeSet<String>>,
    /// Those whose process has ended while they were running, until they run again.
    crashed: Mutex<BTreeSet<String>>,
    results: LastResults,
    news: Notify,
}

impl Watched {
    fn names(&self) -> MutexGuard<'_, BTreeSet<String>> {
        lock(&self.names)
    }
}

impl Services {
    /// A state from the Service Control Manager is `certain`. A failure to query it is not.
    pub(crate) async fn probe(&self, name: &str, within: Duration) -> CheckResult {
        let owned = name.to_owned();
        let watched = self.0.clone();
        let query = threads::run("ha-service", &QUERIES, move || {
            query(&owned, &watched.results)
        });
        let result = match tokio::time::timeout(within, query).await {
            Ok(Ok(result)) => result,
            Ok(Err(e)) => CheckResult::of(CheckStatus::SockErr).with_text(&e.to_string()),
            Err(_) => CheckResult::of(CheckStatus::ProcTout)
                .with_text("the Service Control Manager did not respond"),
        };
        if result.passed() {
            lock(&self.0.crashed).remove(name);
            self.watch(name);
        }
        result
    }

    /// Whether a service has crashed since its last probe that passed, and is still stopped.
    pub(crate) async fn has_crashed(&self, name: &str) -> bool {
        if !lock(&self.0.crashed).contains(name) {
            return false;
        }
        let owned = name.to_owned();
        let query = move || Service::open(&owned, 0).and_then(|service| service.status());
        let status = threads::run("ha-service", &QUERIES, query).await;
        matches!(status, Ok(Ok(status)) if is_aborted(&status))
    }

    /// Waits until a service that was running at its last probe stops, pauses or is deleted.
    pub(crate) async fn changed(&self) {
        self.0.news.notified().await;
    }

    fn watch(&self, name: &str) {
        let mut names = self.0.names();
        if names.len() >= WATCHED_MAX || names.contains(name) {
            return;
        }
        let (watched, owned) = (Arc::downgrade(&self.0), name.to_owned());
        let thread = std::thread::Builder::new().name("ha-service-watch".to_owned());
        if thread.spawn(move || watch(&owned, &watched)).is_ok() {
            names.insert(name.to_owned());
        }
    }
}

fn watch(name: &str, watched: &Weak<Watched>) {
    let is_wanted = || watched.strong_count() > 0;
    let service = Service::open(name, 0).ok();
    let change = service.and_then(|service| service.wait_for_stop(is_wanted));
    if let Some(watched) = watched.upgrade() {
        // After a request to stop, the first change is to a pending state, however the process ends.
        if change.as_ref().is_some_and(is_aborted) {
            lock(&watched.crashed).insert(name.to_owned());
        }
        watched.names().remove(name);
        if change.is_some() {
            watched.results.forget(name);
            watched.news.notify_one();
        }
    }
}

const fn is_aborted(status: &SERVICE_STATUS_PROCESS) -> bool {
    status.dwCurrentState == SERVICE_STOPPED && status.dwWin32ExitCode == ERROR_PROCESS_ABORTED
}

fn query(name: &str, results: &LastResults) -> CheckResult {
    let status = Service::open(name, 0).and_then(|service| service.status());
    let answer = status.map(|status| result_of(name, &status));
    match results.update(name, answer) {
        Ok(result) => result,
        // Not `certain`: this may be a typo in the configuration.
        Err(error) => failed(&scm::explain(name, &error)),
    }
}

fn result_of(name: &str, status: &SERVICE_STATUS_PROCESS) -> CheckResult {
    if status.dwCurrentState == SERVICE_RUNNING {
        return CheckResult::of(CheckStatus::ProcOk);
    }
    CheckResult {
        certain: true,
        ..failed(&format!("{name} is {}", scm::describe(status)))
    }
}

fn failed(text: &str) -> CheckResult {
    CheckResult::of(CheckStatus::ProcErr).with_text(text)
}
