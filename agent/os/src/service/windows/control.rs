//! Registers, configures, starts and stops the agent's service. All calls block.

use super::{COMMANDS, LONG_STOP_TICKS, TICK, is, os_error};
use crate::service::{EXIT_NEEDS_ADMIN, NAME, Status};
use crate::windows::owned;
use std::ffi::OsString;
use std::io;
use std::os::windows::io::{AsRawHandle as _, OwnedHandle};
use std::path::Path;
use std::ptr::{null, null_mut};
use std::time::Duration;
use windows_service::service::{
    Service, ServiceAccess, ServiceAction, ServiceActionType, ServiceErrorControl, ServiceExitCode,
    ServiceFailureActions, ServiceFailureResetPeriod, ServiceInfo, ServiceSidType,
    ServiceStartType, ServiceState, ServiceStatus, ServiceType,
};
use windows_service::service_manager::{ServiceManager, ServiceManagerAccess};
use windows_sys::Win32::Foundation::{
    ERROR_ACCESS_DENIED, ERROR_INVALID_LEVEL, ERROR_INVALID_PARAMETER,
    ERROR_SERVICE_ALREADY_RUNNING, ERROR_SERVICE_DOES_NOT_EXIST, ERROR_SERVICE_MARKED_FOR_DELETE,
    ERROR_SERVICE_NOT_ACTIVE, WAIT_OBJECT_0,
};
use windows_sys::Win32::System::Services::{
    ChangeServiceConfigW, QueryServiceStatusEx, SC_STATUS_PROCESS_INFO, SERVICE_AUTO_START,
    SERVICE_DISABLED, SERVICE_NO_CHANGE, SERVICE_STATUS_PROCESS,
};
use windows_sys::Win32::System::Threading::{
    OpenProcess, PROCESS_SYNCHRONIZE, WaitForSingleObject,
};

/// The display name and the arguments must match the MSI.
const DISPLAY_NAME: &str = "HA Agent";
const ARGUMENTS: [&str; 2] = ["run", "--service"];
const DESCRIPTION: &str = "Load balancer with virtual IP failover";
/// Seconds before each restart. The SCM repeats the last one for ever.
const RESTART_DELAYS: [u64; 3] = [1, 1, 5];
/// After this long without a failure, the delays start again.
const FAILURES_FORGOTTEN_AFTER: Duration = Duration::from_secs(600);
const POLL: Duration = Duration::from_millis(50);
/// Longer than a start, and than a stop that waits for jobs.
const WAIT_MAX: Duration = TICK.saturating_mul(LONG_STOP_TICKS + 15);

/// Returns [`Status::NotInstalled`] if there is no such service. Needs no privileges.
///
/// # Errors
/// The SCM cannot be asked.
pub fn query() -> io::Result<Status> {
    let query = || {
        let Some(service) = open(ServiceAccess::QUERY_STATUS)? else {
            return Ok(Status::NotInstalled);
        };
        Ok(match status(&service)?.current_state {
            ServiceState::Stopped => Status::Stopped,
            ServiceState::StartPending => Status::Starting,
            ServiceState::StopPending => Status::Stopping,
            _ => Status::Running,
        })
    };
    explained("query", query)
}

/// The service's command line, or `None` if it is not installed.
///
/// # Errors
/// The SCM cannot be asked.
pub fn program() -> io::Result<Option<OsString>> {
    explained("query", || {
        let config = open(ServiceAccess::QUERY_CONFIG)?.map(|service| service.query_config());
        let config = config.transpose().map_err(os_error)?;
        Ok(config.map(|config| config.executable_path.into_os_string()))
    })
}

/// Whether the SCM restarts the service after each failure, however many there have been.
pub(crate) fn restarts_after_failure() -> io::Result<bool> {
    explained("read the recovery actions of", || {
        let service = open_installed(ServiceAccess::QUERY_CONFIG)?;
        let start_type = service.query_config().map_err(os_error)?.start_type;
        let recovery = service.get_failure_actions().map_err(os_error)?;
        let actions = recovery.actions.unwrap_or_default();
        let restarts = |action: &ServiceAction| action.action_type == ServiceActionType::Restart;
        let is_enabled = start_type != ServiceStartType::Disabled;
        Ok(is_enabled && !actions.is_empty() && actions.iter().all(restarts))
    })
}

/// Creates the service for `program`, as LocalSystem and with automatic start. An existing service
/// is changed accordingly.
///
/// # Errors
/// The SCM refuses.
pub fn register(program: &Path) -> io::Result<()> {
    let info = ServiceInfo {
        name: NAME.into(),
        display_name: DISPLAY_NAME.into(),
        service_type: ServiceType::OWN_PROCESS,
        start_type: ServiceStartType::AutoStart,
        error_control: ServiceErrorControl::Normal,
        executable_path: program.to_owned(),
        launch_arguments: ARGUMENTS.map(OsString::from).to_vec(),
        dependencies: Vec::new(),
        account_name: None,
        account_password: None,
    };
    explained("register", || {
        let registered = match open(ServiceAccess::CHANGE_CONFIG)? {
            Some(service) => service.change_config(&info),
            None => manager(ServiceManagerAccess::CREATE_SERVICE)?
                .create_service(&info, ServiceAccess::QUERY_STATUS)
                .map(drop),
        };
        registered.map_err(os_error)
    })
}

/// Sets the description, recovery actions, preshutdown timeout and service SID. It can be repeated.
/// Returns `false` if the system has no service SIDs, like wine. The agent works without one.
///
/// # Errors
/// The service is not installed, or the SCM refuses.
pub fn configure() -> io::Result<bool> {
    let restart = |seconds| ServiceAction {
        action_type: ServiceActionType::Restart,
        delay: Duration::from_secs(seconds),
    };
    let recovery = ServiceFailureActions {
        reset_period: ServiceFailureResetPeriod::After(FAILURES_FORGOTTEN_AFTER),
        reboot_msg: None,
        command: None,
        actions: Some(RESTART_DELAYS.map(restart).to_vec()),
    };
    explained("configure", || {
        // Setting a restart action needs the right to start the service.
        let service = open_installed(ServiceAccess::CHANGE_CONFIG | ServiceAccess::START)?;
        service
            .set_description(DESCRIPTION)
            .and_then(|()| service.update_failure_actions(recovery))
            .and_then(|()| service.set_preshutdown_timeout(TICK * (LONG_STOP_TICKS + 5)))
            .map_err(os_error)?;
        let sid = service.set_config_service_sid_info(ServiceSidType::Unrestricted);
        match sid.map_err(os_error) {
            Err(error) if is(&error, ERROR_INVALID_LEVEL) => Ok(false),
            set => set.map(|()| true),
        }
    })
}

/// Stops and deletes the service. Returns whether it existed.
///
/// # Errors
/// The service does not stop, or the SCM refuses.
pub fn unregister() -> io::Result<bool> {
    stop()?;
    explained("remove", || {
        let Some(service) = open(ServiceAccess::DELETE)? else {
            return Ok(false);
        };
        unless(service.delete(), ERROR_SERVICE_MARKED_FOR_DELETE).map(|()| true)
    })
}

/// Enables the start at boot, starts the service and waits until the agent is ready.
///
/// # Errors
/// The service is not installed, or it stops again.
pub fn start() -> io::Result<()> {
    explained("start", || {
        let access = ServiceAccess::START | ServiceAccess::QUERY_STATUS;
        let service = open_installed(access | ServiceAccess::CHANGE_CONFIG)?;
        set_start_type(&service, SERVICE_AUTO_START)?;
        wait_while(&service, &[ServiceState::StopPending])?;
        unless(service.start::<&str>(&[]), ERROR_SERVICE_ALREADY_RUNNING)?;
        let status = wait_while(&service, &[ServiceState::StartPending])?;
        let why = match (status.current_state, status.exit_code) {
            (ServiceState::Running, _) => return Ok(()),
            (_, ServiceExitCode::ServiceSpecific(code)) if code == u32::from(EXIT_NEEDS_ADMIN) => {
                "the agent is not set up, its configuration is invalid, or it must rejoin"
            }
            _ => "the agent stopped during its start",
        };
        Err(io::Error::other(format!("{why}: see `{}`", COMMANDS.logs)))
    })
}

/// Stops the service, if it is installed, and waits until its process has exited.
///
/// # Errors
/// The service does not stop, or the SCM refuses.
pub fn stop() -> io::Result<()> {
    explained("stop", || {
        let Some(service) = open(ServiceAccess::STOP | ServiceAccess::QUERY_STATUS)? else {
            return Ok(());
        };
        // The SCM forgets the process once the service reports that it has stopped, but the
        // process keeps its program and its files locked until it exits.
        let find_process = || process_id(&service).and_then(|id| open_process(id).ok());
        let mut process = find_process();
        // A service accepts no control in these states.
        let pending = [ServiceState::StartPending, ServiceState::StopPending];
        if wait_while(&service, &pending)?.current_state != ServiceState::Stopped {
            process = find_process();
            unless(service.stop().map(drop), ERROR_SERVICE_NOT_ACTIVE)?;
            wait_while(
                &service,
                &[ServiceState::Running, ServiceState::StopPending],
            )?;
        }
        if process.is_some_and(|process| !exits_within(&process, WAIT_MAX)) {
            let text = format!("its process still runs after {WAIT_MAX:?}: end it in Task Manager");
            return Err(io::Error::new(io::ErrorKind::TimedOut, text));
        }
        Ok(())
    })
}

/// Disables the service, if it is installed. Only this cancels a restart that the SCM has queued
/// after a failure: [`stop`] does not.
///
/// # Errors
/// The SCM refuses.
pub fn disable() -> io::Result<()> {
    explained("disable", || match open(ServiceAccess::CHANGE_CONFIG)? {
        Some(service) => set_start_type(&service, SERVICE_DISABLED),
        None => Ok(()),
    })
}

/// The library can only replace the whole configuration.
fn set_start_type(service: &Service, start_type: u32) -> io::Result<()> {
    // SAFETY: the handle is open while `service` is borrowed. Null pointers and SERVICE_NO_CHANGE
    // leave the other settings as they are.
    let changed = unsafe {
        ChangeServiceConfigW(
            service.raw_handle(),
            SERVICE_NO_CHANGE,
            start_type,
            SERVICE_NO_CHANGE,
            null(),
            null(),
            null_mut(),
            null(),
            null(),
            null(),
            null(),
        )
    };
    match changed {
        0 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}

fn manager(access: ServiceManagerAccess) -> io::Result<ServiceManager> {
    ServiceManager::local_computer(None::<&str>, access).map_err(os_error)
}

fn open(access: ServiceAccess) -> io::Result<Option<Service>> {
    let opened = manager(ServiceManagerAccess::CONNECT)?.open_service(NAME, access);
    match opened.map_err(os_error) {
        Err(error) if is(&error, ERROR_SERVICE_DOES_NOT_EXIST) => Ok(None),
        opened => opened.map(Some),
    }
}

fn open_installed(access: ServiceAccess) -> io::Result<Service> {
    let missing = "it is not installed: run `ha-agent install`";
    open(access)?.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, missing))
}

fn status(service: &Service) -> io::Result<ServiceStatus> {
    let mut status = service.query_status().map_err(os_error)?;
    // Wine does not notice that a starting process has ended. Only the process sets a checkpoint.
    let has_reported = status.current_state == ServiceState::StartPending && status.checkpoint > 0;
    if has_reported && process_id(service).is_some_and(has_ended) {
        status.current_state = ServiceState::Stopped;
    }
    Ok(status)
}

/// The library gives the process only of a running service.
fn process_id(service: &Service) -> Option<u32> {
    let (mut status, mut needed) = (SERVICE_STATUS_PROCESS::default(), 0);
    // SAFETY: the handle is open, and the buffer is a structure of the stated kind and size.
    let found = unsafe {
        QueryServiceStatusEx(
            service.raw_handle(),
            SC_STATUS_PROCESS_INFO,
            (&raw mut status).cast(),
            size_of::<SERVICE_STATUS_PROCESS>() as u32,
            &mut needed,
        )
    };
    Some(status.dwProcessId).filter(|id| found != 0 && *id != 0)
}

/// A process that may not be opened still exists.
fn has_ended(process_id: u32) -> bool {
    match open_process(process_id) {
        Ok(process) => exits_within(&process, Duration::ZERO),
        Err(error) => is(&error, ERROR_INVALID_PARAMETER),
    }
}

fn open_process(process_id: u32) -> io::Result<OwnedHandle> {
    // SAFETY: the call takes plain values and returns a new handle or null.
    unsafe { owned(OpenProcess(PROCESS_SYNCHRONIZE, 0, process_id)) }
}

fn exits_within(process: &OwnedHandle, time: Duration) -> bool {
    let milliseconds = u32::try_from(time.as_millis()).unwrap_or(u32::MAX);
    // SAFETY: the handle is open while `process` is borrowed.
    unsafe { WaitForSingleObject(process.as_raw_handle(), milliseconds) == WAIT_OBJECT_0 }
}

/// Returns the first status that is in none of `states`.
fn wait_while(service: &Service, states: &[ServiceState]) -> io::Result<ServiceStatus> {
    let deadline = crate::boot_now() + WAIT_MAX;
    loop {
        let status = status(service)?;
        if !states.contains(&status.current_state) {
            return Ok(status);
        }
        if crate::boot_now() >= deadline {
            let (state, logs) = (status.current_state, COMMANDS.logs);
            let text = format!("its state is still {state:?} after {WAIT_MAX:?}: see `{logs}`");
            return Err(io::Error::new(io::ErrorKind::TimedOut, text));
        }
        std::thread::sleep(POLL);
    }
}

/// Treats the error `harmless` as success.
fn unless(result: windows_service::Result<()>, harmless: u32) -> io::Result<()> {
    match result.map_err(os_error) {
        Err(error) if is(&error, harmless) => Ok(()),
        result => result,
    }
}

fn explained<T>(verb: &str, act: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    act().map_err(|error| {
        let why = if is(&error, ERROR_ACCESS_DENIED) {
            "access is denied: rerun as an administrator".to_owned()
        } else if is(&error, ERROR_SERVICE_MARKED_FOR_DELETE) {
            "it is marked for deletion: close the Services console and try again".to_owned()
        } else {
            error.to_string()
        };
        io::Error::new(
            error.kind(),
            format!("cannot {verb} the service {NAME}: {why}"),
        )
    })
}
