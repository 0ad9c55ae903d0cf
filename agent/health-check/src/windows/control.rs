//! Service actions: start, stop and restart through the Service Control Manager.
//!
//! Windows refuses to stop a service while another depends on it. A stop therefore stops the
//! dependent services first, and a restart starts them again, as systemd does for `Requires=`.

use super::scm::{self, Service};
use super::threads;
use crate::ActionOutput;
use crate::error::ServiceNameError;
use crate::service_steps::{Controlled as _, Failure, Steps, cannot};
use ha_core::model::check::{CheckResult, CheckStatus};
use std::time::Duration;
use tokio::sync::Semaphore;
use windows_sys::Win32::System::Services::{
    SERVICE_ENUMERATE_DEPENDENTS, SERVICE_START, SERVICE_STOP,
};

/// The program name of a service action. It cannot clash with a `command`, whose path is absolute.
const PROGRAM: &str = "Service Control Manager";
/// The time after the deadline in which the thread may still report which service was late.
const REPORT_GRACE: Duration = Duration::from_millis(500);
static OPERATIONS: Semaphore = Semaphore::const_new(16);

pub(crate) fn service_command(service: &str, verb: &str) -> Result<Vec<String>, ServiceNameError> {
    if service.contains('\\') {
        return Err(ServiceNameError::Windows(service.to_owned()));
    }
    Ok([PROGRAM, verb, service].map(str::to_owned).into())
}

/// Runs a command from [`service_command`]. Returns `None` for any other command.
pub(crate) async fn run_built_in(command: &[String], within: Duration) -> Option<ActionOutput> {
    let [program, verb, name] = command else {
        return None;
    };
    if program != PROGRAM {
        return None;
    }
    let steps = Steps::within(within);
    let (owned_verb, owned_name) = (verb.clone(), name.clone());
    let work = move || run(&steps, &owned_verb, &owned_name);
    let running = threads::run("ha-service", &OPERATIONS, work);
    let ended = tokio::time::timeout(within.saturating_add(REPORT_GRACE), running).await;
    let (status, text) = match ended {
        Ok(Ok(Ok(()))) => return Some(CheckResult::of(CheckStatus::ProcOk).with_code(0).into()),
        Ok(Ok(Err(failure))) => failure,
        Ok(Err(error)) => failed(format!("cannot {verb} {name}: {error}")),
        Err(_) => (
            CheckStatus::ProcTout,
            format!("{verb} of {name} timed out after {within:?}"),
        ),
    };
    Some(CheckResult::of(status).with_text(&text).into())
}

const fn failed(text: String) -> Failure {
    (CheckStatus::ProcErr, text)
}

fn run(steps: &Steps, verb: &str, name: &str) -> Result<(), Failure> {
    match verb {
        "start" => steps.start(&open(name, SERVICE_START)?),
        "stop" => {
            let services = with_dependents(name, SERVICE_STOP)?;
            services.iter().try_for_each(|service| steps.stop(service))
        }
        "restart" => steps.restart(&with_dependents(name, SERVICE_STOP | SERVICE_START)?),
        _ => Err(failed(format!("unknown service operation {verb:?}"))),
    }
}

fn open(name: &str, rights: u32) -> Result<Service, Failure> {
    Service::open(name, rights).map_err(|error| failed(scm::explain(name, &error)))
}

/// Opens the active dependents and then the service, in the order for stopping. A missing right
/// therefore shows before anything has stopped.
fn with_dependents(name: &str, rights: u32) -> Result<Vec<Service>, Failure> {
    let service = open(name, rights | SERVICE_ENUMERATE_DEPENDENTS)?;
    let dependents = service.active_dependents();
    let dependents = dependents.map_err(|e| cannot("list the dependents of", &service, &e))?;
    let opened = dependents.iter().map(|name| open(name, rights));
    let services: Vec<Service> = opened.chain([Ok(service)]).collect::<Result<_, _>>()?;
    let is_agent = |s: &&Service| {
        s.status()
            .is_ok_and(|s| s.dwProcessId == std::process::id())
    };
    if let Some(agent) = services.iter().find(is_agent) {
        let agent = agent.name();
        return Err(failed(format!(
            "the agent cannot stop its own service: use `Restart-Service {agent}` on that node"
        )));
    }
    Ok(services)
}
