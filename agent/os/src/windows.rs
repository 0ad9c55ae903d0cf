//! Helpers for calling Win32 functions.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::windows::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::windows::io::{FromRawHandle as _, OwnedHandle};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::LazyLock;
use windows_sys::Win32::Foundation::{FILETIME, HANDLE, INVALID_HANDLE_VALUE, MAX_PATH};
use windows_sys::Win32::System::SystemInformation::{
    COMPUTER_NAME_FORMAT, GetComputerNameExW, GetSystemDirectoryW,
};

/// The text as UTF-16 with a terminating NUL.
pub fn wide(text: impl AsRef<OsStr>) -> Vec<u16> {
    text.as_ref().encode_wide().chain([0]).collect()
}

/// The text before the first NUL.
pub(crate) fn from_wide(buffer: &[u16]) -> OsString {
    OsString::from_wide(buffer.split(|unit| *unit == 0).next().unwrap_or_default())
}

/// Converts the `BOOL` that a function has just returned.
///
/// # Errors
/// The thread's last error, if `succeeded` is 0.
pub fn check(succeeded: i32) -> io::Result<()> {
    match succeeded {
        0 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}

/// Converts the result of a function that returns its error code.
///
/// # Errors
/// The code, unless it is 0.
pub fn check_code(code: u32) -> io::Result<()> {
    match code {
        0 => Ok(()),
        _ => Err(io::Error::from_raw_os_error(code.cast_signed())),
    }
}

/// The Win32 error code, or 0 for an error of another origin.
pub(crate) fn code(error: &io::Error) -> u32 {
    error.raw_os_error().unwrap_or_default().cast_unsigned()
}

/// Takes ownership of the handle that a function has just returned, or reports its failure.
///
/// # Safety
/// A valid `handle` has no other owner and is closed with `CloseHandle`.
pub(crate) unsafe fn owned(handle: HANDLE) -> io::Result<OwnedHandle> {
    if handle.is_null() || handle == INVALID_HANDLE_VALUE {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the caller guarantees it.
    Ok(unsafe { OwnedHandle::from_raw_handle(handle) })
}

/// The time in units of 100 ns.
pub(crate) fn ticks(time: FILETIME) -> u64 {
    u64::from(time.dwHighDateTime) << 32 | u64::from(time.dwLowDateTime)
}

/// Runs a program from the system directory. Its output is in the language of the installation.
pub(crate) fn system_tool(name: &str, arguments: &[&str]) -> io::Result<Output> {
    let mut command = Command::new(system_dir().join(name));
    command.args(arguments).stdin(Stdio::null()).output()
}

/// The directory of the system's programs, usually `C:\Windows\System32`.
pub fn system_dir() -> &'static Path {
    static PATH: LazyLock<PathBuf> = LazyLock::new(|| {
        let mut buffer = [0; MAX_PATH as usize];
        // SAFETY: the buffer has `MAX_PATH` units.
        match unsafe { GetSystemDirectoryW(buffer.as_mut_ptr(), MAX_PATH) } {
            1..MAX_PATH => from_wide(&buffer).into(),
            _ => r"C:\Windows\System32".into(),
        }
    });
    &PATH
}

pub(crate) fn computer_name(format: COMPUTER_NAME_FORMAT) -> io::Result<String> {
    let (mut buffer, mut size) = ([0; 256], 256);
    // SAFETY: `size` is the length of the buffer.
    check(unsafe { GetComputerNameExW(format, buffer.as_mut_ptr(), &raw mut size) })?;
    Ok(from_wide(&buffer).display().to_string())
}
