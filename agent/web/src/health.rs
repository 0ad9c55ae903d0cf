//! The overall state and the severities, as the web UI and the metrics publish them.

use ha_proto::Service;
use ha_proto::control::Condition;

/// The verdict of `ha-cli status --check`. The values are its exit codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    Ok = 0,
    Warning = 1,
    Critical = 2,
    Unknown = 3,
}

impl Health {
    pub const fn of(service: Service) -> Health {
        match service {
            Service::Well => Health::Ok,
            Service::Degraded => Health::Warning,
            Service::None | Service::CutOff => Health::Critical,
            Service::Unknown => Health::Unknown,
        }
    }

    pub const fn word(self) -> &'static str {
        match self {
            Health::Ok => "ok",
            Health::Warning => "warning",
            Health::Critical => "critical",
            Health::Unknown => "unknown",
        }
    }
}

/// Spells out syslog's `crit`, because Prometheus rules conventionally use `critical`.
pub fn severity(condition: &Condition) -> &str {
    match condition.severity.as_str() {
        "crit" => "critical",
        other => other,
    }
}
