//! Exit codes and the failure type of all commands. Scripts rely on the codes.

use std::io;
use std::process::ExitCode;

use serde::Serialize;

/// The exit codes, documented for users in [`HELP`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Exit {
    Done = 0,
    Unexpected = 1,
    /// Invalid arguments, or an unreadable input file.
    Usage = 2,
    /// A drain closed sessions at its deadline, `--wait` timed out, or a drill skipped a step.
    Deadline = 3,
    /// The cluster refused, for example to drain the last usable server.
    Refused = 4,
    /// Ctrl-C while waiting, a declined confirmation, or a cancelled drain.
    Cancelled = 5,
    /// No agent answered at any of the addresses.
    Unreachable = 6,
    /// The target, client or version does not exist.
    NotFound = 7,
    /// The configuration is invalid; nothing was changed.
    Invalid = 8,
    /// The agent has no quorum: nothing was changed, and its data may be stale.
    NoMajority = 9,
    /// `diff --exit-code` has found a difference.
    Drift = 10,
    /// `status --check`: WARNING.
    Degraded = 101,
    /// `status --check`: CRITICAL.
    NoService = 102,
    /// `status --check`: UNKNOWN.
    #[serde(rename = "nobody_knows")]
    Unknown = 103,
}

impl Exit {
    pub fn code(self) -> u8 {
        match self {
            // The monitoring plugin convention.
            Exit::Degraded => 1,
            Exit::NoService => 2,
            Exit::Unknown => 3,
            other => other as u8,
        }
    }
}

/// The table of exit codes that ends `help --all`.
pub const HELP: &str = "\
Exit codes:
  0  success
  1  unexpected error, or a failed check (demo, drill, audit verify, service status)
  2  usage error: invalid arguments, unreadable file, or no local agent and no --context
  3  incomplete: a drain cut sessions at its deadline, --wait expired, or a drill skipped a step
  4  refused by the cluster, for example draining the last usable server
  5  cancelled: Ctrl-C, a declined confirmation, or a cancelled drain or rebalancing
  6  no agent reachable
  7  not found: target, client or version
  8  invalid configuration (apply, diff), or one that cannot be fully converted (import)
  9  no quorum, or no answer from the leader: nothing was changed, and any data shown may be stale
  10 the cluster differs from the file (diff --exit-code)
`status --check` uses monitoring plugin codes instead: 0 OK, 1 WARNING, 2 CRITICAL, 3 UNKNOWN.";

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        ExitCode::from(exit.code())
    }
}

/// Why a command failed, and what the user can do about it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    pub exit: Exit,
    pub message: String,
    /// The next step for the user; may be empty.
    pub remedy: String,
    /// Standard output was closed: exit without a message.
    pub quiet: bool,
    /// The cluster will accept the request if the user confirms it.
    pub confirm: bool,
    /// A guard refused: another node is out, the lock is held, or no usable server would remain.
    pub needs_force: bool,
}

impl Failure {
    pub fn new(exit: Exit, message: impl Into<String>) -> Self {
        Failure {
            exit,
            message: message.into(),
            remedy: String::new(),
            quiet: false,
            confirm: false,
            needs_force: false,
        }
    }

    pub fn usage(error: impl ToString) -> Self {
        Failure::new(Exit::Usage, error.to_string())
    }

    pub fn unexpected(error: impl ToString) -> Self {
        Failure::new(Exit::Unexpected, error.to_string())
    }

    /// Whether a retry may succeed, for example after an election.
    pub fn is_transient(&self) -> bool {
        matches!(self.exit, Exit::Unreachable | Exit::NoMajority)
    }

    #[must_use]
    pub fn remedy(mut self, remedy: impl Into<String>) -> Self {
        self.remedy = remedy.into();
        self
    }
}

impl From<Failure> for ha_admin_client::CallError {
    fn from(failure: Failure) -> Self {
        ha_admin_client::CallError {
            is_transient: failure.is_transient(),
            message: failure.message,
        }
    }
}

/// A write error. A closed pipe (`ha-cli events | head`) is a normal exit.
impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        let closed = error.kind() == io::ErrorKind::BrokenPipe;
        let exit = if closed { Exit::Done } else { Exit::Unexpected };
        Failure {
            quiet: closed,
            ..Failure::new(exit, format!("cannot write: {error}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_is_in_the_help() {
        for code in 0..=9 {
            assert!(
                HELP.lines()
                    .any(|line| line.starts_with(&format!("  {code}  "))),
                "{code}"
            );
        }
    }

    #[test]
    fn a_closed_pipe_is_a_normal_and_quiet_end() {
        let failure = Failure::from(io::Error::from(io::ErrorKind::BrokenPipe));
        assert_eq!((failure.exit, failure.quiet), (Exit::Done, true));
    }
}
