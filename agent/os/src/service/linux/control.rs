//! Starts and stops the agent's systemd unit. All calls block.

use super::COMMANDS;
use crate::service::Status;
use std::io;
use std::path::Path;
use std::process::Command;

const UNIT: &str = "ha-agent.service";

/// Returns [`Status::NotInstalled`] if there is no such unit. Needs no privileges.
///
/// # Errors
/// `Unsupported` if this machine does not run systemd.
pub fn query() -> io::Result<Status> {
    show("LoadState,ActiveState").map(|shown| status_in(&shown))
}

/// One `Name=value` line for each of the comma-separated `properties` of the unit.
pub(crate) fn show(properties: &str) -> io::Result<String> {
    systemctl(&["show", &format!("--property={properties}"), UNIT])
}

fn status_in(shown: &str) -> Status {
    let value = |key| shown.lines().find_map(|line| line.strip_prefix(key));
    match (value("ActiveState="), value("LoadState=")) {
        (Some("active" | "reloading"), _) => Status::Running,
        (Some("activating"), _) => Status::Starting,
        (Some("deactivating"), _) => Status::Stopping,
        (_, Some("not-found")) => Status::NotInstalled,
        _ => Status::Stopped,
    }
}

/// Enables the start at boot, starts the service and waits until the agent is ready.
///
/// # Errors
/// The unit is not installed, or the agent stops again.
pub fn start() -> io::Result<()> {
    systemctl(&["enable", UNIT])?;
    systemctl(&["start", UNIT])?;
    // `start` also succeeds if it skips the unit because agent.toml is missing.
    match query()? {
        Status::Running => Ok(()),
        _ => Err(io::Error::other(format!(
            "the service ha-agent did not start: see `{}`",
            COMMANDS.logs
        ))),
    }
}

/// Stops the service, if it is installed, and waits until it has stopped.
///
/// # Errors
/// systemd refuses.
pub fn stop() -> io::Result<()> {
    if_installed("stop")
}

/// Disables the start at boot, if the service is installed.
///
/// # Errors
/// systemd refuses.
pub fn disable() -> io::Result<()> {
    if_installed("disable")
}

fn if_installed(verb: &str) -> io::Result<()> {
    match query()? {
        Status::NotInstalled => Ok(()),
        _ => systemctl(&[verb, UNIT]).map(drop),
    }
}

fn systemctl(args: &[&str]) -> io::Result<String> {
    if !Path::new("/run/systemd/system").exists() {
        let text = "this machine does not run systemd: start the agent with `ha-agent run`";
        return Err(io::Error::new(io::ErrorKind::Unsupported, text));
    }
    let failed = |why: &str| io::Error::other(format!("systemctl {}: {why}", args.join(" ")));
    let mut command = Command::new("systemctl");
    let done = command.arg("--no-ask-password").args(args).output();
    let done = done.map_err(|error| failed(&error.to_string()))?;
    if !done.status.success() {
        return Err(failed(String::from_utf8_lossy(&done.stderr).trim()));
    }
    Ok(String::from_utf8_lossy(&done.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unit_states_are_translated() {
        for (load, active, status) in [
            ("not-found", "inactive", Status::NotInstalled),
            ("not-found", "active", Status::Running),
            ("loaded", "failed", Status::Stopped),
            ("loaded", "activating", Status::Starting),
            ("loaded", "deactivating", Status::Stopping),
        ] {
            let shown = format!("LoadState={load}\nActiveState={active}\n");
            assert_eq!(status_in(&shown), status, "{shown}");
        }
    }
}
