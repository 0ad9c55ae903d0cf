//! Summarises failed sign-ins and sign-ins by link, so that neither can flood the audit log.

use ha_core::base::time::Instant;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

const FAILURES_EVERY: Duration = Duration::from_secs(600);
const LINKS_EVERY: Duration = Duration::from_secs(10);
/// The pairs of address and name that one report lists.
const SOURCES_MAX: usize = 10;

#[derive(Default)]
pub(super) struct Summary {
    title: &'static str,
    /// The least time between two reports.
    every: Duration,
    total: u64,
    sources: BTreeMap<(IpAddr, Option<String>), u64>,
    /// The report that the leader has yet to record.
    unconfirmed: Option<String>,
    quiet_until: Option<Instant>,
}

impl Summary {
    pub(super) fn of_failures() -> Summary {
        Summary {
            title: "failed sign-ins",
            every: FAILURES_EVERY,
            ..Summary::default()
        }
    }

    pub(super) fn of_links() -> Summary {
        Summary {
            title: "signed in by link",
            every: LINKS_EVERY,
            ..Summary::default()
        }
    }

    /// Makes every further report due at once.
    pub(super) fn stop_waiting(&mut self) {
        (self.every, self.quiet_until) = (Duration::ZERO, None);
    }

    /// `user` is `None` for an unknown name, which may be a password in the wrong field.
    pub(super) fn note(&mut self, from: IpAddr, user: Option<String>) {
        self.total += 1;
        let source = (from, user);
        if self.sources.len() < SOURCES_MAX || self.sources.contains_key(&source) {
            *self.sources.entry(source).or_default() += 1;
        }
    }

    /// Returns the report that is due, until it is confirmed.
    pub(super) fn report(&mut self, now: Instant, node: &str) -> Option<String> {
        let is_due = self.total > 0 && self.quiet_until.is_none_or(|until| until <= now);
        if is_due && self.unconfirmed.is_none() {
            let total = std::mem::take(&mut self.total);
            let sources = std::mem::take(&mut self.sources);
            let others = total - sources.values().sum::<u64>();
            let listed = sources.iter().map(|((from, user), count)| {
                let user = user.as_deref().unwrap_or("an unknown user");
                format!("{count} as {user} from {from}")
            });
            let all = Vec::from_iter(listed.chain((others > 0).then(|| format!("{others} more"))));
            self.unconfirmed = Some(format!("{} on {node}: {}", self.title, all.join(", ")));
        }
        self.unconfirmed.clone()
    }

    pub(super) fn confirm(&mut self, now: Instant) {
        (self.unconfirmed, self.quiet_until) = (None, Some(now + self.every));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_failure_is_reported_at_once_and_later_ones_together() {
        let (mut failures, now) = (Summary::of_failures(), Instant::from(Duration::ZERO));
        failures.note([10, 0, 0, 1].into(), Some("alice".into()));
        let first = "failed sign-ins on n: 1 as alice from 10.0.0.1";
        assert_eq!(failures.report(now, "n").unwrap(), first);
        (0..100).for_each(|host| failures.note([10, 0, 0, host].into(), None));
        assert_eq!(failures.report(now, "n").unwrap(), first);
        failures.confirm(now);
        assert_eq!(failures.report(now, "n"), None);
        let later = failures.report(now + FAILURES_EVERY, "n").unwrap();
        assert!(
            later.ends_with("1 as an unknown user from 10.0.0.9, 90 more"),
            "{later}"
        );
    }
}
