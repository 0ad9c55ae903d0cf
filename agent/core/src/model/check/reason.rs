//! The reason for a server's health state: the result, the check and the observing node.

use super::CheckStatus;
use super::{CheckKind, CheckResult};
use crate::base::text::printable;
use serde::Serialize;
use std::fmt;
use std::time::Duration;

/// The observation that decided a server's state.
///
/// `ClusterState::apply` stores it and writes its text into events, so the output of `plain` and
/// `Display` must stay byte for byte.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct HealthReason {
    /// HAProxy's check status, with its number if there is one: `L4CON`, `L7STS/503`.
    pub code: String,
    /// Details; may be empty.
    pub text: String,
    /// The duration of the check; zero if it was not measured.
    pub took: Duration,
    /// The check, such as `tcp 5022`; empty if the reason is not a check.
    pub check: String,
    pub seen_by: String,
    /// Whether `seen_by` is the server's own node.
    pub beside: bool,
}

impl HealthReason {
    /// The code of a server whose warm-up waits for the end of its maintenance.
    pub const MAINTENANCE: &str = "MAINT";
    /// The code of a server that restarted before its checks failed.
    pub const RESTART: &str = "RESTART";

    pub fn of(result: &CheckResult, kind: &CheckKind) -> HealthReason {
        HealthReason {
            code: result.word(),
            text: result.text.clone(),
            took: result.took,
            check: kind.to_string(),
            ..HealthReason::default()
        }
    }

    /// Returns a reason that does not come from a check.
    pub fn from_text(text: &str) -> HealthReason {
        HealthReason {
            text: text.to_owned(),
            ..HealthReason::default()
        }
    }

    /// Whether no connection could be opened.
    pub fn is_connect_failure(&self) -> bool {
        matches!(self.code.as_str(), "L4CON" | "L4CON (observed)" | "L4TOUT")
    }

    /// Whether the application has answered the check, or a command has given an exit code.
    pub fn is_answer(&self) -> bool {
        let (status, number) = self.code.split_once('/').unwrap_or((&self.code, ""));
        let is = |known: CheckStatus| status == known.word();
        is(CheckStatus::L7Sts)
            || is(CheckStatus::L7Rsp)
            || (is(CheckStatus::ProcErr) && !number.is_empty())
    }

    /// The reason in words and without its code, for display only: `tcp 5022: connection timed out`.
    pub fn summary(&self) -> String {
        let cause = in_words(&self.code, &self.text);
        match self.text.is_empty() && !self.check.is_empty() {
            true => format!("{}: {cause}", self.check),
            false => cause.to_owned(),
        }
    }

    /// The reason in words, for display only: `connection timed out (L4TOUT, tcp 5022, checked from
    /// node-2)`.
    pub fn describe(&self) -> String {
        let cause = in_words(&self.code, &self.text);
        let node = match self.seen_by.as_str() {
            "" => String::new(),
            node => format!("checked from {node}"),
        };
        let parts = [
            cause,
            self.code.as_str(),
            self.check.as_str(),
            node.as_str(),
        ];
        let parts: Vec<&str> = parts.into_iter().filter(|p| !p.is_empty()).collect();
        match parts.as_slice() {
            [first, rest @ ..] if !rest.is_empty() => format!("{first} ({})", rest.join(", ")),
            _ => parts.concat(),
        }
    }

    /// The fields that may contain untrusted text.
    pub(crate) const fn texts(&mut self) -> [&mut String; 4] {
        [
            &mut self.text,
            &mut self.check,
            &mut self.seen_by,
            &mut self.code,
        ]
    }

    /// Returns a copy with control characters escaped.
    pub(crate) fn plain(&self) -> HealthReason {
        let mut plain = self.clone();
        for text in plain.texts() {
            *text = printable(text).into_owned();
        }
        plain
    }
}

/// A check's result in plain words: its details if it has any, or else the meaning of its code.
fn in_words<'a>(code: &str, details: &'a str) -> &'a str {
    if !details.is_empty() {
        return details;
    }
    match code.split('/').next().unwrap_or_default() {
        "L4OK" | "L6OK" | "L7OK" | "PROCOK" => "check passed",
        "SOCKERR" => "check could not be started",
        "L4CON" => "connection refused or host unreachable",
        "L4CON (observed)" => "client connections failed",
        "L4TOUT" => "connection timed out",
        "L6RSP" => "TLS handshake failed",
        "L6TOUT" => "TLS handshake timed out",
        "L7RSP" => "unexpected response",
        "L7STS" => "unexpected HTTP status",
        "L7TOUT" => "response timed out",
        "PROCERR" => "service or command failed",
        "PROCTOUT" => "command timed out",
        _ => "",
    }
}

impl CheckResult {
    /// See [`HealthReason::is_answer`].
    pub fn is_answer(&self) -> bool {
        HealthReason::from(self.word().as_str()).is_answer()
    }

    /// The result in plain words: `connection timed out`.
    pub fn in_words(&self) -> &str {
        in_words(self.status.word(), &self.text)
    }

    /// The result in plain words, with its code: `connection timed out (L4TOUT)`.
    pub fn describe(&self) -> String {
        format!("{} ({})", self.in_words(), self.word())
    }
}

impl From<&str> for HealthReason {
    fn from(code: &str) -> HealthReason {
        HealthReason {
            code: code.to_owned(),
            ..HealthReason::default()
        }
    }
}

/// `L7STS/503 in 12ms: wanted 200-399 (http 80 /, seen from node-2)`.
impl fmt::Display for HealthReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.code)?;
        if !self.took.is_zero() {
            write!(f, " in {}ms", self.took.as_millis())?;
        }
        if !self.text.is_empty() {
            let colon = if self.code.is_empty() { "" } else { ": " };
            write!(f, "{colon}{}", self.text)?;
        }
        let seen_by = match (self.seen_by.as_str(), self.beside) {
            ("", _) => String::new(),
            (node, true) => format!("seen by {node} itself"),
            (node, false) => format!("seen from {node}"),
        };
        match (self.check.as_str(), seen_by.as_str()) {
            ("", "") => Ok(()),
            ("", one) | (one, "") => write!(f, " ({one})"),
            (check, seen_by) => write!(f, " ({check}, {seen_by})"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::check::CheckStatus;

    #[test]
    fn a_failure_without_details_has_a_text() {
        let result = CheckResult::of(CheckStatus::ProcErr).with_code(3);
        assert_eq!(result.describe(), "service or command failed (PROCERR/3)");
        let reason = HealthReason::of(&CheckResult::timed_out(), &CheckKind::Icmp);
        assert_eq!(reason.summary(), "icmp: connection timed out");
        let reason = HealthReason::from("L7STS/503");
        assert_eq!(reason.describe(), "unexpected HTTP status (L7STS/503)");
    }

    #[test]
    fn an_exit_code_is_an_answer_and_a_stopped_service_is_not() {
        let is_answer = |result: CheckResult| result.is_answer();
        assert!(is_answer(
            CheckResult::of(CheckStatus::L7Sts).with_code(503)
        ));
        assert!(is_answer(
            CheckResult::of(CheckStatus::ProcErr).with_code(1)
        ));
        assert!(!is_answer(CheckResult::of(CheckStatus::ProcErr)));
        assert!(!is_answer(CheckResult::refused()));
    }

    #[test]
    fn a_reason_is_one_line() {
        let ms = Duration::from_millis;
        let result = CheckResult::of(CheckStatus::L7Sts).with_code(503);
        let result = result.after(ms(12)).with_text("wanted 200-399");
        let mut found = HealthReason::of(&result, &CheckKind::Icmp);
        assert_eq!(found.to_string(), format!("{result} (icmp)"));
        found.seen_by = "node-2".to_owned();
        let from = "L7STS/503 in 12ms: wanted 200-399 (icmp, seen from node-2)";
        assert_eq!(found.to_string(), from);
        found.beside = true;
        let shown = "wanted 200-399 (L7STS/503, icmp, checked from node-2)";
        assert_eq!(found.describe(), shown);
        assert!(found.to_string().ends_with("(icmp, seen by node-2 itself)"));
        assert_eq!(HealthReason::from("L4CON").to_string(), "L4CON");
        assert_eq!(
            HealthReason::from_text("nobody looked").to_string(),
            "nobody looked"
        );
    }
}
