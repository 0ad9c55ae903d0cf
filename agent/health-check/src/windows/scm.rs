//! Safe wrappers for the Service Control Manager. Every call may block.
//!
//! The `windows-service` crate cannot list dependents or wait for a change. It also omits the
//! process ID of a starting service, by which the agent recognises its own service.

use crate::service_steps::{Controlled, State};
use ha_core::base::sync::lock;
use ha_os::windows::wide;
use std::ffi::c_void;
use std::io;
use std::ptr::{null, null_mut};
use std::sync::Mutex;
use windows_sys::Win32::Foundation::{
    ERROR_ACCESS_DENIED, ERROR_INVALID_NAME, ERROR_MORE_DATA, ERROR_SERVICE_ALREADY_RUNNING,
    ERROR_SERVICE_CANNOT_ACCEPT_CTRL, ERROR_SERVICE_DOES_NOT_EXIST, ERROR_SERVICE_NEVER_STARTED,
    ERROR_SERVICE_NOT_ACTIVE, ERROR_SERVICE_SPECIFIC_ERROR, ERROR_SUCCESS,
};
use windows_sys::Win32::System::Services::{
    CloseServiceHandle, ControlService, ENUM_SERVICE_STATUSW, EnumDependentServicesW,
    GetServiceKeyNameW, NotifyServiceStatusChangeW, OpenSCManagerW, OpenServiceW,
    QueryServiceStatusEx, SC_HANDLE, SC_MANAGER_CONNECT, SC_STATUS_PROCESS_INFO, SERVICE_ACTIVE,
    SERVICE_CONTINUE_PENDING, SERVICE_CONTROL_STOP, SERVICE_NOTIFY_2W,
    SERVICE_NOTIFY_DELETE_PENDING, SERVICE_NOTIFY_PAUSE_PENDING, SERVICE_NOTIFY_PAUSED,
    SERVICE_NOTIFY_STATUS_CHANGE, SERVICE_NOTIFY_STOP_PENDING, SERVICE_NOTIFY_STOPPED,
    SERVICE_PAUSE_PENDING, SERVICE_PAUSED, SERVICE_QUERY_STATUS, SERVICE_RUNNING,
    SERVICE_START_PENDING, SERVICE_STATUS, SERVICE_STATUS_PROCESS, SERVICE_STOP_PENDING,
    SERVICE_STOPPED, StartServiceW,
};
use windows_sys::Win32::System::Threading::SleepEx;

/// The longest service name, in UTF-16 units.
const NAME_MAX: usize = 256;
/// The largest list that `EnumDependentServicesW` returns, in bytes.
const DEPENDENTS_SIZE: usize = 64_000;
/// Milliseconds between the checks of whether a notification is still wanted.
const CANCEL_POLL: u32 = 1000;

struct Handle(SC_HANDLE);

impl Handle {
    fn new(raw: SC_HANDLE) -> io::Result<Handle> {
        if raw.is_null() {
            return Err(io::Error::last_os_error());
        }
        Ok(Handle(raw))
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        // SAFETY: the handle is open and is not used again.
        unsafe { CloseServiceHandle(self.0) };
    }
}

fn manager() -> io::Result<Handle> {
    // Under wine, connections that open at the same time do not recognise each other's handles.
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    let _turn = lock(&ONE_AT_A_TIME);
    // SAFETY: null selects the active database of this machine.
    Handle::new(unsafe { OpenSCManagerW(null(), null(), SC_MANAGER_CONNECT) })
}

fn succeeded(result: i32) -> io::Result<()> {
    match result {
        0 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}

/// Whether `error` has one of these system error codes.
fn is_one_of(error: &io::Error, codes: &[u32]) -> bool {
    let code = error.raw_os_error();
    code.is_some_and(|code| codes.contains(&(code as u32)))
}

/// An open service. Windows does not delete a service while it is open, so do not keep it.
pub(super) struct Service {
    name: String,
    handle: Handle,
}

impl Service {
    /// Opens a service for queries, and with the additional `rights`.
    pub(super) fn open(name: &str, rights: u32) -> io::Result<Service> {
        let (manager, wide_name) = (manager()?, wide(name));
        let rights = rights | SERVICE_QUERY_STATUS;
        // SAFETY: the manager is open and the name ends with a zero.
        let handle = Handle::new(unsafe { OpenServiceW(manager.0, wide_name.as_ptr(), rights) })?;
        let name = name.to_owned();
        Ok(Service { name, handle })
    }

    pub(super) fn status(&self) -> io::Result<SERVICE_STATUS_PROCESS> {
        let (mut status, mut needed) = (SERVICE_STATUS_PROCESS::default(), 0);
        // SAFETY: the handle is open, and the buffer has the type and size of this level.
        succeeded(unsafe {
            QueryServiceStatusEx(
                self.handle.0,
                SC_STATUS_PROCESS_INFO,
                (&raw mut status).cast(),
                size_of_val(&status) as u32,
                &raw mut needed,
            )
        })?;
        Ok(status)
    }

    /// The active services that depend on this one, also indirectly, in a safe order for stopping.
    pub(super) fn active_dependents(&self) -> io::Result<Vec<String>> {
        // The names follow the entries in the same buffer.
        let room = DEPENDENTS_SIZE / size_of::<ENUM_SERVICE_STATUSW>();
        let mut entries = vec![ENUM_SERVICE_STATUSW::default(); room];
        let (mut needed, mut count) = (0, 0);
        // SAFETY: the handle is open, and the buffer has the stated size.
        let listed = succeeded(unsafe {
            EnumDependentServicesW(
                self.handle.0,
                SERVICE_ACTIVE,
                entries.as_mut_ptr(),
                size_of_val(entries.as_slice()) as u32,
                &raw mut needed,
                &raw mut count,
            )
        });
        listed.map_err(|error| match is_one_of(&error, &[ERROR_MORE_DATA]) {
            true => io::Error::other("too many services depend on it"),
            false => error,
        })?;
        let names = entries.iter().take(count as usize).map(|entry| {
            let start = entry.lpServiceName;
            // SAFETY: each returned name ends with a zero inside `entries`, which is still alive.
            let name = unsafe {
                let length = (0..).take_while(|at| *start.add(*at) != 0).count();
                std::slice::from_raw_parts(start, length)
            };
            String::from_utf16_lossy(name)
        });
        Ok(names.collect())
    }

    /// Blocks while the service runs and `is_wanted`. Returns its status after the first change.
    pub(super) fn wait_for_stop(
        self,
        is_wanted: impl Fn() -> bool,
    ) -> Option<SERVICE_STATUS_PROCESS> {
        // Windows fills the request's buffer before it calls this.
        unsafe extern "system" fn notified(_: *const c_void) {}

        let changes = SERVICE_NOTIFY_STOPPED
            | SERVICE_NOTIFY_STOP_PENDING
            | SERVICE_NOTIFY_PAUSED
            | SERVICE_NOTIFY_PAUSE_PENDING
            | SERVICE_NOTIFY_DELETE_PENDING;
        let mut request = SERVICE_NOTIFY_2W {
            dwVersion: SERVICE_NOTIFY_STATUS_CHANGE,
            pfnNotifyCallback: Some(notified),
            pContext: null_mut(),
            ..SERVICE_NOTIFY_2W::default()
        };
        // SAFETY: `request` stays in place until the handle is closed and this thread has run any
        // callback that was queued before.
        if unsafe { NotifyServiceStatusChangeW(self.handle.0, changes, &raw mut request) }
            != ERROR_SUCCESS
        {
            return None;
        }
        let mut changed = false;
        while !changed && is_wanted() {
            // SAFETY: the call has no precondition. It returns non-zero after running a callback.
            changed = unsafe { SleepEx(CANCEL_POLL, 1) } != 0;
        }
        drop(self);
        // SAFETY: as above.
        unsafe { SleepEx(0, 1) };
        changed.then_some(request.ServiceStatus)
    }
}

impl Controlled for Service {
    fn name(&self) -> &str {
        &self.name
    }

    fn state(&self) -> io::Result<(State, String)> {
        let status = self.status()?;
        let state = match status.dwCurrentState {
            SERVICE_STOPPED => State::Stopped,
            SERVICE_RUNNING => State::Running,
            SERVICE_PAUSED => State::Paused,
            _ => State::Pending,
        };
        Ok((state, describe(&status)))
    }

    /// Windows first starts the services that this one depends on.
    fn request_start(&self) -> io::Result<()> {
        // SAFETY: the handle is open, and there are no arguments.
        match succeeded(unsafe { StartServiceW(self.handle.0, 0, null()) }) {
            Err(e) if is_one_of(&e, &[ERROR_SERVICE_ALREADY_RUNNING]) => Ok(()),
            result => result,
        }
    }

    fn request_stop(&self) -> io::Result<bool> {
        let mut status = SERVICE_STATUS::default();
        // SAFETY: the handle is open and `status` is valid for writing.
        let sent = unsafe { ControlService(self.handle.0, SERVICE_CONTROL_STOP, &raw mut status) };
        let changed = [ERROR_SERVICE_NOT_ACTIVE, ERROR_SERVICE_CANNOT_ACCEPT_CTRL];
        match succeeded(sent) {
            Err(e) if is_one_of(&e, &changed) => Ok(false),
            result => result.map(|()| true),
        }
    }
}

/// The state, and for a failed service the reason, such as `stopped (exit code 7)`.
pub(super) fn describe(status: &SERVICE_STATUS_PROCESS) -> String {
    let state = match status.dwCurrentState {
        SERVICE_STOPPED => "stopped",
        SERVICE_START_PENDING => "starting",
        SERVICE_STOP_PENDING => "stopping",
        SERVICE_RUNNING => "running",
        SERVICE_CONTINUE_PENDING => "resuming",
        SERVICE_PAUSE_PENDING => "pausing",
        SERVICE_PAUSED => "paused",
        _ => "in an unknown state",
    };
    match status.dwWin32ExitCode {
        _ if status.dwCurrentState != SERVICE_STOPPED => state.to_owned(),
        ERROR_SUCCESS | ERROR_SERVICE_NEVER_STARTED => state.to_owned(),
        ERROR_SERVICE_SPECIFIC_ERROR => {
            format!("{state} (exit code {})", status.dwServiceSpecificExitCode)
        }
        code => format!("{state}: {}", io::Error::from_raw_os_error(code as i32)),
    }
}

/// Whether [`Service::open`] failed because no service has that name.
fn is_missing(error: &io::Error) -> bool {
    is_one_of(error, &[ERROR_SERVICE_DOES_NOT_EXIST, ERROR_INVALID_NAME])
}

/// Explains why [`Service::open`] failed.
pub(super) fn explain(name: &str, error: &io::Error) -> String {
    if is_one_of(error, &[ERROR_ACCESS_DENIED]) {
        return format!("access to service {name} is denied: run the agent as LocalSystem");
    }
    if !is_missing(error) {
        return format!("cannot open service {name}: {error}");
    }
    match name_for_display_name(name) {
        Some(actual) => format!("{name} is a display name: use the service name {actual}"),
        None => format!("Windows service {name} not found: `Get-Service` lists the names"),
    }
}

/// The service name for a service name or a display name. `None` if there is no such service.
pub fn find_service(name: &str) -> Option<String> {
    let opened = Service::open(name, 0).ok().map(|service| service.name);
    opened.or_else(|| name_for_display_name(name))
}

fn name_for_display_name(display_name: &str) -> Option<String> {
    let (manager, display_name) = (manager().ok()?, wide(display_name));
    let mut name = [0; NAME_MAX + 1];
    let mut length = name.len() as u32;
    // SAFETY: the manager is open, the input ends with a zero, and `name` has `length` units.
    let found = unsafe {
        GetServiceKeyNameW(
            manager.0,
            display_name.as_ptr(),
            name.as_mut_ptr(),
            &raw mut length,
        )
    };
    succeeded(found).ok()?;
    let name = name.split(|unit| *unit == 0).next()?;
    Some(String::from_utf16_lossy(name))
}
