//! On the leader, monitors the TLS certificates of servers and domain controllers, and the
//! frontends' DNS names. `ha_core::control::certificates` decides what is a problem.

mod directory;

use crate::context::Context;
use directory::DirectoryCheck;
use futures_util::stream::{self, StreamExt as _};
use ha_core::base::sync::lock;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::control::certificates::{name_problem, names_of, problems};
use ha_core::state::events::EventKind;
use ha_core::state::stored_text::reword;
use ha_core::state::{Facts, placement};
use ha_health_check::FetchError;
use ha_os::dns::{is_local_alias, resolve};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A persisting problem is reported again after this time.
const REPEAT_AFTER: Duration = Duration::from_secs(7 * 86_400);
/// Events per check, because one cause can affect many servers.
const EVENTS_MAX: usize = 16;
const KIND: &str = "certificate";
/// How often to poll whether a check is due.
const POLL_EVERY: Duration = Duration::from_secs(5);
const CHECK_EVERY: Duration = Duration::from_secs(600);
const CHECK_WITHIN: Duration = Duration::from_secs(5);
/// Concurrent connections or lookups.
const AT_A_TIME: usize = 8;

/// The certificate and DNS name problems that this node found as the leader.
pub(crate) struct CertificateMonitor {
    cx: Arc<Context>,
    problems: Mutex<Vec<String>>,
}

impl CertificateMonitor {
    pub(crate) fn new(cx: Arc<Context>) -> Self {
        CertificateMonitor {
            problems: Mutex::default(),
            cx,
        }
    }

    /// Stores the current problems and records an event for each new one.
    pub async fn update(&self, facts: &Facts, found: Vec<String>) {
        let now = self.cx.env.clock.wall();
        let mut new = found.clone();
        new.retain(|text| !was_reported(facts, text, now));
        for text in new.into_iter().take(EVENTS_MAX) {
            self.cx.record_event(KIND, text).await;
        }
        *lock(&self.problems) = found;
    }

    pub(crate) fn problems(&self) -> Vec<String> {
        let problems = lock(&self.problems);
        problems.iter().map(|p| reword(p).into_owned()).collect()
    }
}

fn was_reported(facts: &Facts, fault: &str, now: Timestamp) -> bool {
    let mut lately = facts.events.kept();
    lately.any(|event| {
        let same =
            matches!(&event.what, EventKind::Note { kind, text } if kind == KIND && text == fault);
        same && now.saturating_since(event.at) < REPEAT_AFTER
    })
}

/// Runs the checks while this node is the leader.
pub(crate) async fn monitor_certificates(monitor: Arc<CertificateMonitor>) {
    let clock = monitor.cx.env.clock.clone();
    let mut last: Option<(u64, Instant)> = None;
    let mut controllers = DirectoryCheck::default();
    loop {
        clock.rest(POLL_EVERY).await;
        if !monitor.cx.is_leader() {
            last = None;
            controllers = DirectoryCheck::default();
            continue;
        }
        let (facts, now) = (monitor.cx.consensus.facts(), clock.now());
        let is_fresh = |(version, at): (u64, Instant)| {
            version == facts.config_version && now.saturating_since(at) < CHECK_EVERY
        };
        if last.is_some_and(is_fresh) {
            continue;
        }
        let mut found = check_servers(&monitor.cx, &facts).await;
        found.extend(check_names(&facts).await);
        if let Some(directory) = &facts.config.directory {
            found.extend(controllers.run(directory, now, clock.wall()).await);
        }
        monitor.update(&facts, found).await;
        last = Some((facts.config_version, now));
    }
}

/// Checks the servers' certificates. Unreachable servers are left to the health checks. Events are
/// deduplicated by their text, also across versions.
async fn check_servers(cx: &Context, facts: &Facts) -> Vec<String> {
    let (machine, now) = (&cx.actions, cx.env.clock.wall());
    let asked = placement::all(facts).filter_map(|place| {
        let (rule, probe) = (place.backend.certificate?, place.certificate(CHECK_WITHIN)?);
        Some(async move {
            let names = names_of(&place);
            let name = names.first().copied();
            let found = match machine.certificate(&probe, name).await {
                Ok(shown) => problems(&shown, &names, rule, now),
                Err(FetchError::NoTls(why)) => {
                    let port = probe.port;
                    // Stored as is; `stored_text` has the displayed form.
                    vec![format!("nothing speaks TLS at port {port} ({why}): say where, certificate = {{ port = ... }}")]
                }
                Err(FetchError::Unreachable) => return None,
            };
            let found = found.into_iter();
            let full = |fault| format!("certificate of server {}: {fault}", place.name());
            Some(found.map(full).collect::<Vec<_>>())
        })
    });
    let asked: Vec<_> = asked.collect();
    let found = stream::iter(asked).buffered(AT_A_TIME);
    found.filter_map(std::future::ready).concat().await
}

async fn check_names(facts: &Facts) -> Vec<String> {
    let frontends = facts.config.frontends.iter();
    let named = frontends.flat_map(|f| f.names.iter().map(move |name| (f, name)));
    let asked: Vec<_> = named
        .map(|(frontend, name)| async move {
            // The system resolver blocks and has no timeout.
            let asked = name.clone();
            let asking = tokio::task::spawn_blocking(move || {
                (!is_local_alias(&asked)).then(|| resolve(&asked))
            });
            let found = match tokio::time::timeout(CHECK_WITHIN, asking).await {
                Ok(Ok(found)) => found?,
                _ => Err(io::Error::new(io::ErrorKind::TimedOut, "no answer")),
            };
            name_problem(&facts.config, frontend, name, &found)
        })
        .collect();
    let found = stream::iter(asked).buffered(AT_A_TIME);
    found.filter_map(std::future::ready).collect().await
}
