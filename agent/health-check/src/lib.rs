//! Health check probes, one module per check kind. A probe tests one server once, with a timeout.
//!
//! ```text
//!   Probe --kind--> tcp, exchange, http, tls, udp, icmp, agent    over the network, from any node
//!              \--> service, command                              on the server: `CheckContext`
//!              \--> all, any                                      several checks concurrently
//! ```

#![deny(unsafe_code)]

mod agent;
mod certificate;
mod combined;
mod command;
mod error;
mod exchange;
mod http;
#[cfg(target_os = "linux")]
mod linux;
mod pattern;
mod progress;
#[cfg(any(windows, test))]
mod service_results;
#[cfg(any(windows, test))]
mod service_steps;
mod shortage;
mod tcp;
mod tls;
mod udp;
#[cfg(windows)]
#[allow(unsafe_code, reason = "it calls the Windows API")]
mod windows;

#[cfg(target_os = "linux")]
use linux as platform;
#[cfg(windows)]
use windows as platform;

#[cfg(windows)]
pub use windows::find_service;

pub use certificate::{FetchError, read as read_certificate};
pub use command::{Action, ActionOutput, OUTPUT_MAX};
pub use error::{ActionError, ServiceNameError};
pub use pattern::{PatternError, check as check_pattern, is_found as pattern_is_found};
pub use shortage::find_shortage;
pub use tls::verifying_client;

use ha_core::control::repair::RunState;
use ha_core::model::check::{CheckKind, CheckResult, CheckStatus, Probe};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// Returns the value of a secret by its name, or a message for the user.
pub type SecretReader = Box<dyn Fn(&str) -> Result<String, CheckResult> + Send + Sync>;

/// The local resources of checks: actions, services, trusted certificates and secrets.
#[derive(Default)]
pub struct CheckContext {
    actions: BTreeMap<String, command::ActionSlot>,
    services: platform::Services,
    tls: tls::TrustStores,
    secrets: tokio::sync::SetOnce<SecretReader>,
}

impl CheckContext {
    pub fn new(actions: impl IntoIterator<Item = Action>) -> CheckContext {
        let named = actions
            .into_iter()
            .map(|a| (a.name.clone(), command::ActionSlot::new(a)));
        CheckContext {
            actions: named.collect(),
            ..CheckContext::default()
        }
    }

    /// Lets checks read secrets. Until the first call, a check that needs one waits.
    pub fn read_secrets_with(&self, reader: SecretReader) {
        self.secrets.set(reader).ok();
    }

    /// The actions defined on this node.
    pub fn actions(&self) -> impl Iterator<Item = &Action> {
        self.actions.values().map(command::ActionSlot::action)
    }

    /// Checks whether a local service is running.
    pub async fn service(&self, name: &str, within: Duration) -> CheckResult {
        self.services.probe(name, within).await
    }

    /// Tells a crash of a local service from a stop.
    pub async fn run_state(&self, name: &str, within: Duration) -> RunState {
        let found = self.service(name, within).await;
        if found.passed() {
            return RunState::Running;
        }
        let asking = tokio::time::timeout(within, self.services.has_crashed(name));
        if found.certain && asking.await == Ok(true) {
            RunState::Crashed
        } else {
            RunState::Other
        }
    }

    /// Waits until the state of a checked service may have changed.
    pub async fn changed(&self) {
        self.services.changed().await;
    }

    /// Runs an action outside a check, with `variables` in its environment.
    ///
    /// # Errors
    /// Fails if the action is not defined on this node or does not succeed.
    pub async fn run(
        &self,
        action: &str,
        variables: &[(&str, String)],
        within: Duration,
    ) -> Result<(), ActionError> {
        let done = self
            .run_with_output(action, variables, within)
            .await?
            .result;
        if done.status == CheckStatus::ProcOk {
            return Ok(());
        }
        Err(ActionError::Failed {
            action: action.to_owned(),
            result: done,
        })
    }

    /// Runs an action and returns its output, whether or not it succeeds.
    ///
    /// # Errors
    /// Fails if the action is not defined on this node.
    pub async fn run_with_output(
        &self,
        action: &str,
        variables: &[(&str, String)],
        within: Duration,
    ) -> Result<ActionOutput, ActionError> {
        match self.actions.get(action) {
            Some(slot) => Ok(command::run(slot, variables, within).await),
            None => Err(ActionError::Undefined(action.to_owned())),
        }
    }
}

/// The [`Action::command`] that applies `verb` (`start`, `stop` or `restart`) to a local service.
///
/// # Errors
/// This platform's service manager does not accept the name.
pub fn service_command(service: &str, verb: &str) -> Result<Vec<String>, ServiceNameError> {
    platform::service_command(service, verb)
}

/// Probes one server. It finishes soon after [`Probe::total_timeout`], whatever the server does.
pub fn probe(
    probe: Probe,
    context: Arc<CheckContext>,
) -> Pin<Box<dyn Future<Output = CheckResult> + Send>> {
    Box::pin(async move {
        let (to, within) = (probe.to(), probe.within);
        match probe.kind.plain() {
            CheckKind::Tcp { close, .. } => tcp::probe(&probe, *close).await,
            CheckKind::Exchange { steps, .. } => exchange::probe(&probe, steps, &context.tls).await,
            CheckKind::TlsHello { sni, .. } => tls::hello::probe(&probe, sni.as_deref()).await,
            CheckKind::Http(http) => http::probe(&probe, http, &context).await,
            CheckKind::Tls { sni, days, .. } => {
                tls::probe(&probe, sni.as_deref(), *days, &context.tls).await
            }
            CheckKind::Udp { send, expect, .. } => {
                udp::probe(to, within, send, expect.as_deref()).await
            }
            CheckKind::Icmp => platform::icmp::probe(probe.address, within).await,
            CheckKind::Agent { .. } => agent::probe(&probe).await,
            CheckKind::Service { name } => context.services.probe(name, within).await,
            CheckKind::Command { action } => match context.actions.get(action) {
                Some(action) => command::probe(action, &probe).await,
                None => CheckResult::of(CheckStatus::ProcErr)
                    .with_text(&ActionError::Undefined(action.clone()).to_string()),
            },
            CheckKind::Always { up: true } => CheckResult::connected(),
            CheckKind::Always { up: false } => CheckResult::refused(),
            CheckKind::All(_) => combined::all(&probe, &context).await,
            CheckKind::Any(_) => combined::any(&probe, &context).await,
            // An unknown kind. `apply` rejects a configuration with kinds that a node does not
            // support.
            CheckKind::Other { .. } | CheckKind::Connect(..) => {
                CheckResult::of(CheckStatus::SockErr)
            }
        }
    })
}
