//! Visits the failing servers in turn, and probes whether they have recovered.

use super::parts::{Effect, Part};
use super::{FailureWatch, PROBE_AFTER, Subject, is_reported_closed};
use crate::base::time::Instant;
use crate::control::availability::CRITICAL_AFTER;
use crate::control::controller::context::Context;
use crate::control::controller::{Action, CheckPurpose};
use crate::model::check::{Probe, ProbeOrigin};
use std::collections::BTreeSet;

/// The failing servers of one review, which runs on the lease thread. The next review continues.
const REVIEWED_MAX: usize = 64;

impl FailureWatch {
    pub(super) fn review(&mut self, cx: &Context<'_>, now: Instant, actions: &mut Vec<Action>) {
        let reports = cx.reachable_reports().map(|(_, report)| report);
        let current = reports.filter(|report| report.config_version == cx.facts.config_version);
        let reported =
            BTreeSet::from_iter(current.flat_map(|report| report.failing.iter().copied()));
        let failing = self.failures.keys().chain(&reported).copied();
        let remaining =
            failing.filter(|id| Some(*id) >= self.next_reviewed && self.gets_clients(*id));
        let mut remaining = BTreeSet::from_iter(remaining).into_iter();
        for server in remaining.by_ref().take(REVIEWED_MAX) {
            let Some(subject) = Subject::of(&cx.facts, server, now) else {
                continue;
            };
            if reported.contains(&server) {
                self.on_failed(&subject, Part::NodeCheck, now);
            } else {
                self.forget(server, |part| part == Part::NodeCheck);
            }
            // The configuration or an override may have changed.
            self.forget(server, |part| subject.effect(part) == Effect::None);
            self.start_probes(&subject, actions);
            self.publish(&subject, true);
        }
        self.next_reviewed = remaining.next();
    }

    fn start_probes(&mut self, subject: &Subject<'_>, actions: &mut Vec<Action>) {
        let server = subject.place.id;
        for (part, failure) in self.failures.get_mut(&server).into_iter().flatten() {
            if subject.now < failure.probe_at || is_reported_closed(&self.closed, server, *part) {
                continue;
            }
            let place = &subject.place;
            if let Part::Port(port) = *part
                && let Some(address) = place.address()
            {
                failure.probe_at = subject.now + PROBE_AFTER;
                actions.push(Action::Probe {
                    server,
                    probe: Probe::connect((address, port).into(), PROBE_AFTER),
                    purpose: CheckPurpose::Port(port),
                });
            } else if *part == Part::Check
                && let Some(check) = place.check()
                && check.fastinter > CRITICAL_AFTER / 2
                && let Some(probe) = place.probe(ProbeOrigin::Owner)
            {
                // One lost reply would otherwise become critical before the next check.
                failure.probe_at = subject.now + check.fastinter + check.total_timeout();
                actions.push(Action::Probe {
                    server,
                    probe,
                    purpose: CheckPurpose::Repeat,
                });
            }
        }
    }
}
