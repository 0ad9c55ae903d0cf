//! The result of one health check.

use crate::base::text::is_control;
use serde::Serialize;
use std::fmt;
use std::time::Duration;

/// HAProxy's `check_status`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum CheckStatus {
    /// A local error prevented the check.
    SockErr,
    /// This machine has no source port, buffer or descriptor left, which is no verdict on the server.
    NoSocket,
    L4Ok,
    L4Con,
    /// The connection timed out.
    L4Tout,
    /// The TLS handshake succeeded.
    L6Ok,
    /// The response is not TLS, or the certificate is wrong.
    L6Rsp,
    /// The handshake timed out.
    L6Tout,
    /// The response is as expected.
    L7Ok,
    /// The response is invalid or does not match.
    L7Rsp,
    /// The response has an unexpected status.
    L7Sts,
    /// The response timed out.
    L7Tout,
    /// The command succeeded, or the service is running.
    ProcOk,
    /// The command failed, or the service is not running.
    ProcErr,
    /// The command timed out.
    ProcTout,
    /// Client connections failed `observe` times in a row.
    Observed,
}

impl CheckStatus {
    pub const fn word(self) -> &'static str {
        match self {
            CheckStatus::SockErr | CheckStatus::NoSocket => "SOCKERR",
            CheckStatus::L4Ok => "L4OK",
            CheckStatus::L4Con => "L4CON",
            CheckStatus::L4Tout => "L4TOUT",
            CheckStatus::L6Ok => "L6OK",
            CheckStatus::L6Rsp => "L6RSP",
            CheckStatus::L6Tout => "L6TOUT",
            CheckStatus::L7Ok => "L7OK",
            CheckStatus::L7Rsp => "L7RSP",
            CheckStatus::L7Sts => "L7STS",
            CheckStatus::L7Tout => "L7TOUT",
            CheckStatus::ProcOk => "PROCOK",
            CheckStatus::ProcErr => "PROCERR",
            CheckStatus::ProcTout => "PROCTOUT",
            CheckStatus::Observed => "L4CON (observed)",
        }
    }

    pub const fn passes(self) -> bool {
        matches!(
            self,
            CheckStatus::L4Ok | CheckStatus::L6Ok | CheckStatus::L7Ok | CheckStatus::ProcOk
        )
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CheckResult {
    pub status: CheckStatus,
    /// An HTTP status or an exit code.
    pub code: Option<u16>,
    /// One line of details; may be empty.
    pub text: String,
    pub took: Duration,
    /// The result is authoritative rather than a sample, so one failure marks the server down.
    pub certain: bool,
    /// The connection was refused. [`CheckStatus::L4Con`] alone may also mean an unreachable host.
    pub is_refusal: bool,
}

/// The number of characters kept, because a server's response may be long.
const TEXT_MAX: usize = 120;

impl CheckResult {
    pub const fn of(status: CheckStatus) -> CheckResult {
        CheckResult {
            status,
            code: None,
            text: String::new(),
            took: Duration::ZERO,
            certain: false,
            is_refusal: false,
        }
    }

    pub const fn connected() -> CheckResult {
        CheckResult::of(CheckStatus::L4Ok)
    }

    pub const fn refused() -> CheckResult {
        let mut result = CheckResult::of(CheckStatus::L4Con);
        result.is_refusal = true;
        result
    }

    pub const fn timed_out() -> CheckResult {
        CheckResult::of(CheckStatus::L4Tout)
    }

    /// Sets the text, truncated and with control characters replaced by spaces.
    #[must_use]
    pub fn with_text(mut self, text: &str) -> CheckResult {
        let plain = text.chars().map(|c| if is_control(c) { ' ' } else { c });
        self.text = plain.take(TEXT_MAX).collect();
        self
    }

    #[must_use]
    pub const fn with_code(mut self, code: u16) -> CheckResult {
        self.code = Some(code);
        self
    }

    #[must_use]
    pub const fn after(mut self, took: Duration) -> CheckResult {
        self.took = took;
        self
    }

    pub const fn passed(&self) -> bool {
        self.status.passes()
    }

    /// Whether the result says anything about the server.
    pub const fn is_verdict(&self) -> bool {
        !matches!(self.status, CheckStatus::NoSocket)
    }

    /// The status with its code: `L7STS/503`.
    pub fn word(&self) -> String {
        let code = self.code.map_or(String::new(), |code| format!("/{code}"));
        format!("{}{code}", self.status.word())
    }

    /// The short form for tables: `L7STS/503 in 12ms`.
    pub fn brief(&self) -> String {
        let took = self.took.as_millis();
        let within = if self.took.is_zero() {
            String::new()
        } else {
            format!(" in {took}ms")
        };
        format!("{}{within}", self.word())
    }
}

/// The full form: `L7STS/503 in 12ms: wanted 200-399`.
impl fmt::Display for CheckResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.brief())?;
        if self.text.is_empty() {
            return Ok(());
        }
        write!(f, ": {}", self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_use_haproxys_notation() {
        let of = CheckResult::of;
        let ms = Duration::from_millis;
        assert_eq!(CheckResult::connected().to_string(), "L4OK");
        let wrong = of(CheckStatus::L7Sts).with_code(503).after(ms(12));
        assert_eq!(wrong.brief(), "L7STS/503 in 12ms");
        assert_eq!(
            wrong.with_text("wanted\n200\u{1b}\u{202e}").to_string(),
            "L7STS/503 in 12ms: wanted 200  "
        );
        let long = of(CheckStatus::L7Rsp).with_text(&"é".repeat(500));
        assert_eq!(long.text.chars().count(), TEXT_MAX);
        assert!(!long.passed() && of(CheckStatus::L6Ok).passed());
    }
}
