//! The errors of actions that run outside a health check.

use ha_core::model::check::CheckResult;

/// Why an action did not succeed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ActionError {
    #[error("action {0} is not defined in agent.toml")]
    Undefined(String),
    #[error("action {action}: {result}")]
    Failed { action: String, result: CheckResult },
}

/// This platform's service manager does not accept the name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ServiceNameError {
    #[error(
        "{0:?} is not a systemd unit name, and this node runs Linux: write the name as for `systemctl status`"
    )]
    Systemd(String),
    #[error("{0:?} is not a Windows service name: `Get-Service` lists the names")]
    Windows(String),
}
