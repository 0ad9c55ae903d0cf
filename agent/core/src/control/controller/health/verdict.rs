//! Derives a server's health from the results of its checks and from its warm-up.

use crate::base::time::Instant;
use crate::control::warm_up::Warmth;
use std::time::Duration;

/// The step by which a warm-up is extended until the server's agent reports its end.
const AWAITS_REPORT: Duration = Duration::from_secs(1);

/// Everything that the verdict on one server depends on.
#[derive(Clone, Copy, Debug)]
pub struct HealthEvidence {
    /// No observer that counts finds the server down, after `rise` and `fall`.
    pub passes: bool,
    pub last: HealthVerdict,
    /// The configured length of a warm-up, or zero.
    pub warmup: Duration,
    /// The server has a warm-up and is in maintenance, where no check would see a restart.
    pub may_restart_unseen: bool,
    pub is_forced_up: bool,
    /// The report of the server's own agent, if that is reachable and knows.
    pub warmth: Option<Warmth>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HealthVerdict {
    Up,
    Down,
    /// The checks pass, but the server gets no clients before this time.
    WarmsUntil(Instant),
    /// A whole warm-up begins when the maintenance ends.
    WarmsAfterMaintenance,
}

impl HealthVerdict {
    pub const fn of(is_up: bool) -> Self {
        if is_up { Self::Up } else { Self::Down }
    }

    pub const fn is_up(self) -> bool {
        matches!(self, Self::Up)
    }

    pub const fn warms(self) -> bool {
        !matches!(self, Self::Up | Self::Down)
    }

    pub const fn warm_at(self) -> Option<Instant> {
        match self {
            Self::WarmsUntil(end) => Some(end),
            _ => None,
        }
    }
}

impl HealthEvidence {
    pub fn verdict(&self, now: Instant) -> HealthVerdict {
        // A server that was down keeps its reason, and warms up anyway once it passes.
        if self.may_restart_unseen && self.last != HealthVerdict::Down {
            return HealthVerdict::WarmsAfterMaintenance;
        }
        if !self.passes {
            return HealthVerdict::Down;
        }
        // A server that is forced UP already has clients, and must not go down when that ends.
        if self.is_forced_up || self.warmup.is_zero() {
            return HealthVerdict::Up;
        }
        let end = self.last.warm_at().unwrap_or(now + self.warmup);
        match self.warmth {
            Some(Warmth::Warm) => HealthVerdict::Up,
            Some(Warmth::Restarted) => HealthVerdict::WarmsUntil(end.max(now + AWAITS_REPORT)),
            None if !self.last.is_up() && now < end => HealthVerdict::WarmsUntil(end),
            None => HealthVerdict::Up,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::HealthVerdict::*;
    use super::*;

    #[test]
    fn the_verdict_follows_the_checks_and_the_warm_up() {
        let at = |seconds| Instant::from(Duration::from_secs(seconds));
        let (running, ending) = (WarmsUntil(at(130)), WarmsUntil(at(100)));
        // The last verdict, the warm-up in seconds, the evidence, and the verdict at second 100.
        for (before, warmup, facts, expected) in [
            (Up, 60, "passes", Up),
            (Up, 60, "", Down),
            (Up, 60, "forced", Down),
            (Down, 0, "passes", Up),
            (Down, 60, "", Down),
            (Down, 60, "passes", WarmsUntil(at(160))),
            (Down, 60, "passes forced", Up),
            (running, 60, "passes", running),
            (running, 60, "", Down),
            (running, 60, "passes forced", Up),
            (ending, 60, "passes", Up),
            (Down, 60, "passes warm", Up),
            (Down, 60, "warm", Down),
            (running, 60, "passes warm", Up),
            (Up, 60, "passes restarted", WarmsUntil(at(160))),
            (Up, 60, "passes restarted forced", Up),
            (ending, 60, "passes restarted", WarmsUntil(at(101))),
            (Up, 60, "maintenance", WarmsAfterMaintenance),
            (Up, 60, "maintenance passes forced", WarmsAfterMaintenance),
            (running, 60, "maintenance passes", WarmsAfterMaintenance),
            (Down, 60, "maintenance", Down),
            (WarmsAfterMaintenance, 60, "passes", WarmsUntil(at(160))),
            (WarmsAfterMaintenance, 60, "", Down),
        ] {
            let evidence = HealthEvidence {
                passes: facts.contains("passes"),
                last: before,
                warmup: Duration::from_secs(warmup),
                may_restart_unseen: facts.contains("maintenance"),
                is_forced_up: facts.contains("forced"),
                warmth: (facts.contains("warm").then_some(Warmth::Warm))
                    .or(facts.contains("restarted").then_some(Warmth::Restarted)),
            };
            assert_eq!(evidence.verdict(at(100)), expected, "{evidence:?}");
        }
    }
}
