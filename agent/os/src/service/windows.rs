//! The agent as a Windows service: the process's side of the Service Control Manager (SCM).
//!
//! The SCM runs the recovery actions when a process ends without having reported that it stopped.
//! A failure that a restart can cure therefore ends the process in that way. The alternative,
//! `SERVICE_CONFIG_FAILURE_ACTIONS_FLAG`, takes effect only after a reboot, and would also restart
//! an agent that needs an administrator.

mod control;
mod event_log;

pub(crate) use control::restarts_after_failure;
pub use control::{configure, disable, program, query, register, start, stop, unregister};
pub use event_log::{EventLog, register_event_source, unregister_event_source};

use super::{Commands, EXIT_NEEDS_ADMIN, JOBS_WAIT, NAME, ServiceState};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;
use windows_service::service::{
    ServiceControl, ServiceControlAccept, ServiceExitCode, ServiceState as ScmState, ServiceStatus,
    ServiceType,
};
use windows_service::service_control_handler::{
    self, ServiceControlHandlerResult, ServiceStatusHandle,
};
use windows_service::service_dispatcher;
use windows_sys::Win32::Foundation::ERROR_FAILED_SERVICE_CONTROLLER_CONNECT;

pub const COMMANDS: Commands = Commands {
    enable: "Start-Service ha-agent",
    start: "Start-Service ha-agent",
    stop: "Stop-Service ha-agent",
    restart: "Restart-Service ha-agent",
    logs: "Get-EventLog Application -Source ha-agent -Newest 20",
    listeners: "netstat -abno",
    admin: "as an administrator",
};

/// The limits below count these ticks and not the clock, so that a paused virtual machine does not
/// look like a hung agent.
const TICK: Duration = Duration::from_secs(1);
const START_TICKS: u32 = 90;
const WATCHDOG_TICKS: u32 = 20;
/// Stopping takes up to 3 s to hand over leadership and 3 s to flush the Raft log.
const STOP_TICKS: u32 = 15;
/// The limit of a stop that waits for jobs.
const LONG_STOP_TICKS: u32 = STOP_TICKS + (JOBS_WAIT.as_secs() / TICK.as_secs()) as u32;

/// What the thread that reports to the SCM learns from the other threads.
enum Progress {
    Ready,
    Alive,
    Stopping,
    FinishingJobs,
    Exited(u8),
}

type Program = Box<dyn FnOnce() -> u8 + Send>;

/// The SCM's callbacks carry no context of ours.
static PROGRAM: Mutex<Option<Program>> = Mutex::new(None);
static PROGRESS: OnceLock<Sender<Progress>> = OnceLock::new();
static IS_SYSTEM_STOPPING: AtomicBool = AtomicBool::new(false);

/// Whether this process runs as a service.
pub fn is_supervised() -> bool {
    PROGRESS.get().is_some()
}

/// Whether the stop request came from a shutdown of the machine.
pub fn is_system_stopping() -> bool {
    IS_SYSTEM_STOPPING.load(Ordering::SeqCst)
}

/// How long the agent may go without [`ServiceState::Alive`] before it is ended and restarted.
pub fn watchdog_timeout() -> Option<Duration> {
    is_supervised().then(|| TICK * WATCHDOG_TICKS)
}

/// Sends a report. The SCM has no status line, so the texts are dropped.
pub fn notify(state: ServiceState<'_>) {
    send(match state {
        ServiceState::Ready => Progress::Ready,
        ServiceState::Alive(_) => Progress::Alive,
        ServiceState::Stopping(_) => Progress::Stopping,
        ServiceState::FinishingJobs(_) => Progress::FinishingJobs,
    });
}

/// Windows has no systemd journal.
pub fn stderr_is_journal() -> bool {
    false
}

fn send(progress: Progress) {
    if let Some(sender) = PROGRESS.get() {
        sender.send(progress).ok();
    }
}

/// Runs `program` as the service, and returns once the service has stopped. The SCM restarts the
/// service unless the program's exit code is 0 or [`EXIT_NEEDS_ADMIN`].
///
/// # Errors
/// The SCM did not start this process.
pub fn run(program: impl FnOnce() -> u8 + Send + 'static) -> io::Result<()> {
    if let Ok(mut slot) = PROGRAM.lock() {
        *slot = Some(Box::new(program));
    }
    service_dispatcher::start(NAME, service_main).map_err(|error| match os_error(error) {
        error if is(&error, ERROR_FAILED_SERVICE_CONTROLLER_CONNECT) => io::Error::other(format!(
            "--service is only for the Service Control Manager: run `{}`, or omit --service to run in this console",
            COMMANDS.start
        )),
        error => error,
    })
}

extern "system" fn service_main(_: u32, _: *mut *mut u16) {
    let (sender, progress) = channel();
    PROGRESS.set(sender).ok();
    let program = PROGRAM.lock().ok().and_then(|mut slot| slot.take());
    let Some(program) = program else { return };
    let handle = match service_control_handler::register(NAME, on_control) {
        Ok(handle) => handle,
        Err(error) => fail(&format!("cannot register the service: {}", os_error(error))),
    };
    report(handle, ScmState::StartPending, 0);
    let started = std::thread::Builder::new()
        .name("ha-main".to_owned())
        // As much as a main thread has on Linux.
        .stack_size(8 << 20)
        .spawn(move || {
            let code = std::panic::catch_unwind(std::panic::AssertUnwindSafe(program));
            send(Progress::Exited(code.unwrap_or(1)));
        });
    if let Err(error) = started {
        fail(&format!("cannot start the main thread: {error}"));
    }
    let code = supervise(handle, &progress);
    report(handle, ScmState::Stopped, code);
}

/// Preshutdown comes while the network and the other services still work, so the agent can drain
/// the machine and hand over leadership.
fn on_control(control: ServiceControl) -> ServiceControlHandlerResult {
    match control {
        ServiceControl::Stop | ServiceControl::Preshutdown => {
            // The threads that are woken below read the flag at once.
            if control == ServiceControl::Preshutdown {
                IS_SYSTEM_STOPPING.store(true, Ordering::SeqCst);
            }
            send(Progress::Stopping);
            crate::process::request_stop();
            ServiceControlHandlerResult::NoError
        }
        ServiceControl::Interrogate => ServiceControlHandlerResult::NoError,
        _ => ServiceControlHandlerResult::NotImplemented,
    }
}

/// Reports each change of state and enforces the time limits. Returns the exit code of a service
/// that is to stay stopped; in all other cases it ends the process.
fn supervise(handle: ServiceStatusHandle, progress: &Receiver<Progress>) -> u8 {
    let (mut state, mut ticks) = (ScmState::StartPending, 0);
    let mut stop_ticks = STOP_TICKS;
    loop {
        match (progress.recv_timeout(TICK), state) {
            (Ok(Progress::Ready), ScmState::StartPending) => {
                (state, ticks) = (ScmState::Running, 0);
                report(handle, state, 0);
            }
            (Ok(Progress::Stopping), ScmState::StartPending | ScmState::Running) => {
                (state, ticks) = (ScmState::StopPending, 0);
                report(handle, state, 0);
            }
            (Ok(Progress::Alive), ScmState::Running) => ticks = 0,
            (Ok(Progress::FinishingJobs), _) => stop_ticks = LONG_STOP_TICKS,
            (Ok(Progress::Exited(code)), ScmState::StopPending)
            | (Ok(Progress::Exited(code @ (0 | EXIT_NEEDS_ADMIN))), _) => return code,
            (Ok(Progress::Exited(code)), _) => std::process::exit(code.into()),
            (Ok(_), _) => {}
            (Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected), _) => ticks += 1,
        }
        match state {
            ScmState::StartPending if ticks >= START_TICKS => {
                fail(&format!(
                    "the agent did not start within {ticks} s and is restarted"
                ));
            }
            ScmState::Running if ticks >= WATCHDOG_TICKS => {
                fail(&format!(
                    "the agent has not responded for {ticks} s and is restarted"
                ));
            }
            ScmState::StopPending if ticks >= stop_ticks => {
                log_error(&format!(
                    "the agent did not stop within {ticks} s and is terminated"
                ));
                return 1;
            }
            _ => {}
        }
    }
}

fn report(handle: ServiceStatusHandle, state: ScmState, code: u8) {
    let (checkpoint, wait_hint) = match state {
        ScmState::StartPending => (1, TICK * START_TICKS),
        ScmState::StopPending => (1, TICK * LONG_STOP_TICKS),
        _ => (0, Duration::ZERO),
    };
    let status = ServiceStatus {
        service_type: ServiceType::OWN_PROCESS,
        current_state: state,
        controls_accepted: match state {
            ScmState::Running => ServiceControlAccept::STOP | ServiceControlAccept::PRESHUTDOWN,
            _ => ServiceControlAccept::empty(),
        },
        exit_code: match code {
            0 => ServiceExitCode::NO_ERROR,
            code => ServiceExitCode::ServiceSpecific(code.into()),
        },
        checkpoint,
        wait_hint,
        process_id: None,
    };
    if let Err(error) = handle.set_service_status(status) {
        log_error(&format!(
            "cannot report the service's state: {}",
            os_error(error)
        ));
    }
}

/// Bypasses the agent's logger, which may be what hangs.
fn log_error(text: &str) {
    EventLog::open().and_then(|log| log.error(text)).ok();
}

/// Ends the process so that the SCM restarts it.
fn fail(why: &str) -> ! {
    log_error(why);
    std::process::exit(1)
}

/// The library's own text for a system error omits the cause.
fn os_error(error: windows_service::Error) -> io::Error {
    match error {
        windows_service::Error::Winapi(error) => error,
        other => io::Error::other(other),
    }
}

fn is(error: &io::Error, code: u32) -> bool {
    error
        .raw_os_error()
        .is_some_and(|raw| raw.cast_unsigned() == code)
}

/// The directory of the service's socket, which does not depend on its data directory.
pub fn runtime_dir() -> Option<std::path::PathBuf> {
    is_supervised().then(|| crate::paths::base_dir().to_owned())
}
