//! Runs the system's administration programs.

use super::error::SystemError;
use std::ffi::OsStr;
use std::process::{Command, Stdio};

/// Runs a program to its end and returns its standard output.
pub(super) fn run(words: &[impl AsRef<OsStr>]) -> Result<String, SystemError> {
    let line: Vec<_> = words.iter().map(|w| w.as_ref().to_string_lossy()).collect();
    let line = line.join(" ");
    let (program, arguments) = words.split_first().ok_or(SystemError::EmptyCommand)?;
    let output = Command::new(program)
        .args(arguments)
        .env_remove("HA_TOKEN")
        .env_remove("HA_PASSPHRASE")
        .stdin(Stdio::null())
        .output()
        .map_err(|why| SystemError::CannotRun {
            line: line.clone(),
            why,
        })?;
    let printed = String::from_utf8_lossy(&output.stdout);
    if output.status.success() {
        return Ok(printed.into_owned());
    }
    // `netsh` prints its errors on standard output.
    let reason = format!("{}{printed}", String::from_utf8_lossy(&output.stderr));
    Err(SystemError::CommandFailed {
        line,
        status: output.status,
        reason,
    })
}
