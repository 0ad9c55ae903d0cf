//! Builds the command line of a program or a service action, and decodes its output.

use super::services::is_unit_name;
use crate::ActionOutput;
use crate::error::ServiceNameError;
use std::process::Command;
use std::time::Duration;

/// The command that runs `program`, to which the caller appends the arguments.
pub(crate) fn command(program: &str) -> Command {
    Command::new(program)
}

pub(crate) fn decode(output: &[u8]) -> String {
    String::from_utf8_lossy(output).into_owned()
}

/// `systemctl` waits for the operation to finish and prints the reason for a failure.
pub(crate) fn service_command(service: &str, verb: &str) -> Result<Vec<String>, ServiceNameError> {
    if !is_unit_name(service) {
        return Err(ServiceNameError::Systemd(service.to_owned()));
    }
    let words = ["systemctl", "--no-ask-password", verb, "--", service];
    Ok(words.map(str::to_owned).into())
}

/// Every command is a program on Linux.
pub(crate) async fn run_built_in(_: &[String], _: Duration) -> Option<ActionOutput> {
    None
}
