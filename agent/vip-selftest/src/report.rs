//! The facts and findings of one test, and its overall result.

use ha_setup::preflight::{self, CheckOutcome, Finding, Verdict};
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;

/// The `vip` mode under test.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Mode {
    #[default]
    Packet,
    Native,
}

impl Mode {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Mode::Packet => "packet",
            Mode::Native => "native",
        }
    }
}

macro_rules! checks {
    ($($check:ident = $name:literal in $($mode:ident)|+,)*) => {
        /// The checks, in the order of the report.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Check { $($check,)* }

        const CHECKS: &[(Check, &str, &[Mode])] = &[$((Check::$check, $name, &[$(Mode::$mode),+]),)*];
    };
}

checks! {
    Adapter = "adapter" in Packet | Native,
    Offloads = "offloads" in Packet,
    Address = "address" in Packet | Native,
    Arp = "ARP" in Packet,
    SendRate = "send rate" in Packet,
    Local = "local" in Packet,
    Ping = "ping" in Packet,
    WakeUp = "wake-up" in Packet,
    Detection = "detection" in Native,
    Takeover = "takeover" in Native,
    Renewal = "renewal" in Native,
    Expiry = "expiry" in Native,
    Watchdog = "watchdog" in Native,
    Peer = "peer" in Packet | Native,
    Frames = "frames" in Packet,
    SourceMac = "source MAC" in Packet,
    HostStack = "host stack" in Packet,
    Restart = "restart" in Packet,
    Fence = "fence" in Native,
    Move = "move" in Native,
    Announce = "announce" in Native,
    Duplicate = "duplicate" in Native,
    Cleanup = "cleanup" in Native,
}

impl Check {
    /// Whether the test is incomplete without this check.
    const fn is_required(self) -> bool {
        // Some drivers do not show their offloads, and `Frames` measures the effect. `WakeUp` needs
        // a machine that reaches its own address, which packet mode does not demand.
        !matches!(self, Check::Offloads | Check::WakeUp)
    }
}

/// The result of the whole test.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// Every required measurement ran, and no check failed.
    Passed,
    /// No check failed, but some did not run.
    Incomplete,
    Failed,
}

#[derive(Default)]
pub(crate) struct Report {
    mode: Mode,
    /// `None` is unknown.
    pub(crate) facts: BTreeMap<&'static str, Option<String>>,
    findings: BTreeMap<Check, Finding>,
}

impl Report {
    pub(crate) fn new(mode: Mode) -> Report {
        Report {
            mode,
            ..Report::default()
        }
    }

    /// Replaces an earlier result of the check.
    pub(crate) fn set(&mut self, check: Check, outcome: CheckOutcome) {
        self.findings
            .insert(check, preflight::finding(CHECKS[check as usize].1, outcome));
    }

    /// Sets the result of a check that the later ones depend on. Returns `None` if it has failed.
    pub(crate) fn require(&mut self, check: Check, outcome: CheckOutcome) -> Option<()> {
        self.set(check, outcome);
        (self.findings[&check].verdict != Verdict::Failed).then_some(())
    }

    pub(crate) fn skip(&mut self, checks: &[Check], why: &str) {
        for check in checks {
            self.set(*check, CheckOutcome::skipped(why));
        }
    }

    pub(crate) fn skip_the_rest(&mut self, why: &str, with_restart: bool) {
        for &(check, _, modes) in CHECKS {
            let is_requested =
                modes.contains(&self.mode) && (with_restart || check != Check::Restart);
            if is_requested && !self.findings.contains_key(&check) {
                self.set(check, CheckOutcome::skipped(why));
            }
        }
    }

    fn names(&self, verdict: Verdict) -> Vec<&str> {
        let matching = self.findings.values().filter(|f| f.verdict == verdict);
        matching.map(|f| f.check).collect()
    }

    pub(crate) fn outcome(&self) -> Outcome {
        let is_missing = |(check, finding): (&Check, &Finding)| {
            finding.verdict == Verdict::Skipped && check.is_required()
        };
        if !self.names(Verdict::Failed).is_empty() {
            Outcome::Failed
        } else if self.findings.iter().any(is_missing) {
            Outcome::Incomplete
        } else {
            Outcome::Passed
        }
    }

    pub(crate) fn json(&self) -> serde_json::Value {
        serde_json::json!({
            "result": self.outcome(),
            "facts": self.facts,
            "findings": Vec::from_iter(self.findings.values()),
            "failed": self.names(Verdict::Failed).len(),
        })
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, value) in &self.facts {
            writeln!(f, "{name:<16}  {}", value.as_deref().unwrap_or("unknown"))?;
        }
        writeln!(f)?;
        for finding in self.findings.values() {
            writeln!(f, "{finding}")?;
        }
        let passed = format!("\nPASSED: {} mode works on this machine.", self.mode.name());
        f.write_str(match self.outcome() {
            Outcome::Passed => &passed,
            Outcome::Incomplete => "\nINCOMPLETE: no check failed, but not all of them ran.",
            Outcome::Failed => "\nFAILED: apply the remedies above, then repeat the test.",
        })?;
        for (verdict, label) in [
            (Verdict::Failed, "Failed"),
            (Verdict::Warning, "Warnings"),
            (Verdict::Skipped, "Not run"),
        ] {
            let names = self.names(verdict);
            if !names.is_empty() {
                write!(f, " {label}: {}.", names.join(", "))?;
            }
        }
        writeln!(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transfer::Fault;
    use crate::verdicts;
    use ha_core::model::check::{CheckResult, CheckStatus};

    #[test]
    fn a_machine_that_cannot_reach_its_own_address_passes() {
        let mut report = Report::default();
        for &(check, ..) in CHECKS {
            report.set(check, CheckOutcome::ok(""));
        }
        let lost_ping = CheckResult::of(CheckStatus::SockErr);
        report.set(Check::Local, verdicts::local(&Err(Fault::NoConnection)));
        report.set(Check::Ping, verdicts::ping(&lost_ping));
        report.set(Check::WakeUp, verdicts::wake_up(None));
        assert_eq!(report.outcome(), Outcome::Passed);
        let text = report.to_string();
        assert!(
            text.ends_with("Warnings: local, ping. Not run: wake-up.\n"),
            "{text}"
        );
        report.skip(&[Check::Peer], "");
        assert_eq!(report.outcome(), Outcome::Incomplete);
    }

    #[test]
    fn a_test_passes_only_if_every_requested_check_ran() {
        let mut report = Report::default();
        for &(check, ..) in CHECKS.iter().filter(|(check, ..)| *check != Check::Restart) {
            report.set(check, CheckOutcome::ok(""));
        }
        report.skip_the_rest("", false);
        assert_eq!(report.outcome(), Outcome::Passed);
        report.skip_the_rest("", true);
        assert_eq!(report.outcome(), Outcome::Incomplete);
        report.set(Check::Address, CheckOutcome::failed("", ""));
        assert_eq!(report.outcome(), Outcome::Failed);
        assert!(
            report
                .to_string()
                .ends_with("Failed: address. Not run: restart.\n")
        );
    }
}
