//! Describes a server's checks for the status.

use super::{Checks, NodeVerdict};
use crate::base::id::ServerId;
use crate::base::time::Instant;
use crate::model::check::{CheckResult, HealthReason};

/// Characters of the last result that a table shows. Events have the full text.
const SHOWN_MAX: usize = 80;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CheckReport {
    /// The status and the last result, in HAProxy's format. They are only for display.
    pub status: String,
    pub last: String,
    /// The result of the latest check, if it failed.
    pub failure: Option<HealthReason>,
    /// That check got no answer from the application.
    pub is_unanswered: bool,
    /// It failed from here, although it passes on the server's own machine.
    pub is_blocked: bool,
    /// The server is down, and has passed some of the checks that it needs.
    pub is_recovering: bool,
    /// The expected end of its running warm-up.
    pub warm_at: Option<Instant>,
    /// When this node's verdict last changed.
    pub changed_at: Option<Instant>,
    /// This node's own last result, and HAProxy's `check_health`, `rise` and `fall`.
    pub result: Option<CheckResult>,
    pub scale: Option<[u16; 3]>,
}

impl Checks {
    pub fn report(&self, server: ServerId) -> Option<CheckReport> {
        let watched = self.watched.get(&server)?;
        let mut report = CheckReport {
            changed_at: watched.changed_at,
            result: watched.here.last().cloned(),
            scale: Some(watched.here.health().scale()),
            ..CheckReport::default()
        };
        if let NodeVerdict::Down(why) = &watched.node {
            report.status = "DOWN".to_owned();
            report.last = why.to_string();
            report.failure = Some(why.clone());
            report.is_unanswered = !why.is_answer();
            return Some(report);
        }
        let health = watched.here.health();
        report.status = health.to_string();
        let has_result = report.result.is_some();
        report.is_recovering = has_result && !health.is_up() && !health.is_fully_down();
        report.last = match watched.skipped.as_ref().or(watched.here.last()) {
            Some(last) => last.to_string().chars().take(SHOWN_MAX).collect(),
            None => "INI".to_owned(),
        };
        if let Some(last) = watched.here.last().filter(|last| !last.passed()) {
            report.failure = Some(HealthReason::of(last, &watched.here.check().kind));
            report.is_unanswered = !last.is_answer();
            // An older failure may only predate the start of the service.
            let passed_since = watched.passes_locally_since;
            report.is_blocked = watched.on != self.me
                && passed_since.is_some_and(|since| since < watched.checked_at);
        }
        report.warm_at = watched.verdict.warm_at();
        if report.warm_at.is_some() {
            report.status = "DOWN (warmup)".to_owned();
        } else if watched.node == NodeVerdict::Up && !watched.scheduled {
            report.status = if watched.verdict.is_up() {
                "UP"
            } else {
                "DOWN"
            }
            .to_owned();
            report.last = "reported by its node".to_owned();
        }
        Some(report)
    }
}
