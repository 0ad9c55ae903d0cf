//! Why the service manager may not restart a killed agent.

use std::io;

/// The error of [`check_restart`](super::check_restart).
#[derive(Debug, thiserror::Error)]
pub enum RestartError {
    #[error("the agent does not run as a {manager} service")]
    NotAService { manager: &'static str },
    #[error("the agent is not the main process of ha-agent.service")]
    NotMainProcess,
    #[error("ha-agent.service has Restart={0}")]
    Policy(String),
    #[error("cannot read the unit's restart policy: {0}")]
    ReadPolicy(io::Error),
    #[error(
        "the service ha-agent is disabled, or one of its recovery actions is not a restart (`sc qfailure ha-agent`)"
    )]
    RecoveryActions,
    #[error(transparent)]
    ReadRecoveryActions(io::Error),
}
