//! Summarises failed sign-ins and sign-ins by link, so that neither can flood the audit log.

use ha_core::base::text::{TEXT_MAX, printable};
use ha_core::base::time::Instant;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

const FAILURES_EVERY: Duration = Duration::from_secs(600);
const LINKS_EVERY: Duration = Duration::from_secs(10);
/// The pairs of address and name that one report lists.
const SOURCES_MAX: usize = 10;
/// The bytes of a report's entries. The leader refuses a text that exceeds [`TEXT_MAX`].
const ENTRIES_MAX: usize = TEXT_MAX - 160;
/// Longest reason, in bytes.
const REASON_MAX: usize = 300;
/// The reports of failed domain sign-ins that need not wait. Only the audit log shows an
/// administrator why such a sign-in was refused.
const DIRECTORY_BURST: u32 = 20;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Source {
    from: IpAddr,
    user: Option<String>,
    reason: String,
}

#[derive(Default)]
pub(super) struct Summary {
    title: &'static str,
    /// The least time between two reports.
    every: Duration,
    /// How many reports may come ahead of that schedule.
    burst: u32,
    sources: BTreeMap<Source, u64>,
    /// The attempts for which `sources` had no room.
    unlisted: u64,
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

    pub(super) fn of_directory_failures() -> Summary {
        Summary {
            title: "failed domain sign-ins",
            burst: DIRECTORY_BURST,
            ..Summary::of_failures()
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
        self.note_reason(from, user, "");
    }

    pub(super) fn note_reason(&mut self, from: IpAddr, user: Option<String>, reason: &str) {
        let reason = printable(reason);
        let end = (0..=REASON_MAX).rfind(|end| reason.is_char_boundary(*end));
        let reason = reason[..end.unwrap_or(0)].to_owned();
        let source = Source { from, user, reason };
        if self.sources.len() < SOURCES_MAX || self.sources.contains_key(&source) {
            *self.sources.entry(source).or_default() += 1;
        } else {
            self.unlisted += 1;
        }
    }

    /// Returns the report that is due, until it is confirmed.
    pub(super) fn report(&mut self, now: Instant, node: &str) -> Option<String> {
        let horizon = now + self.every * self.burst;
        let is_due =
            !self.sources.is_empty() && self.quiet_until.is_none_or(|until| until <= horizon);
        if is_due && self.unconfirmed.is_none() {
            let all = self.take_entries();
            self.unconfirmed = Some(format!("{} on {node}: {}", self.title, all.join(", ")));
        }
        self.unconfirmed.clone()
    }

    pub(super) fn confirm(&mut self, now: Instant) {
        let scheduled = self.quiet_until.map_or(now, |until| until.max(now));
        self.quiet_until = Some(scheduled + self.every);
        self.unconfirmed = None;
    }

    /// Takes the entries that fit into one report. The others wait for the next.
    fn take_entries(&mut self) -> Vec<String> {
        let mut entries = Vec::new();
        let mut size = 0;
        while let Some(first) = self.sources.first_entry() {
            let Source { from, user, reason } = first.key();
            let user = user.as_deref().unwrap_or("an unknown user");
            let mut entry = format!("{} as {user} from {from}", first.get());
            if !reason.is_empty() {
                entry = format!("{entry} ({reason})");
            }
            size += entry.len();
            if size > ENTRIES_MAX && !entries.is_empty() {
                break;
            }
            entries.push(entry);
            first.remove();
        }
        if self.unlisted > 0 {
            entries.push(format!("{} more", std::mem::take(&mut self.unlisted)));
        }
        entries
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_of_long_reasons_is_limited_in_size_and_number() {
        let mut failures = Summary::of_directory_failures();
        let now = Instant::from(Duration::ZERO);
        for number in 0..=DIRECTORY_BURST + 1 {
            for host in 0..20 {
                failures.note_reason([10, 0, 0, host].into(), None, &"日".repeat(500));
            }
            let report = failures.report(now, &"n".repeat(63));
            assert_eq!(report.is_some(), number <= DIRECTORY_BURST);
            assert!(report.unwrap_or_default().len() <= TEXT_MAX);
            failures.confirm(now);
        }
    }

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
