//! Finds out whether a sole voter that keeps the VIP has lost the network.
//!
//! Such an owner grants its own lease, so its dead switch port looks like dead machines. A survey of
//! the segment distinguishes the two. An owner with survivors needs none, because it releases the
//! VIP when no host answers.

use super::failures::{PROBE_AFTER, RELATED_WITHIN};
use super::{Evidence, ServerHealth};
use crate::base::id::ServerId;
use crate::base::time::Instant;
use crate::control::controller::Action;
use crate::control::controller::context::Context;
use crate::control::revert_guard::SegmentProbe;
use crate::routing::jobs::SILENCE_MAX;
use crate::state::placement::{self, Placement};

/// A survey asks each host only once, so a lost frame can make a single one silent.
const SILENT_SURVEYS_MIN: u32 = 2;

/// The evidence from one period in which the owner has heard no other member.
#[derive(Debug, Default)]
pub(super) struct Isolation {
    alone_since: Option<Instant>,
    /// The start of the last survey that a host has answered, or that could not run.
    answered_at: Option<Instant>,
    /// The start of the first survey after that one.
    unanswered_since: Option<Instant>,
    silent_surveys: u32,
    next_survey: Instant,
    /// Surveys have proved to be wrong in this period.
    is_blind: bool,
}

impl Isolation {
    const fn is_cut_off(&self) -> bool {
        self.silent_surveys >= SILENT_SURVEYS_MIN
    }

    /// The part of a silence up to `end` that is not due to this node's own connection.
    pub fn confirmed_until(&self, end: Instant) -> Instant {
        // The margin lets a survey finish without delaying the verdict on a dead machine.
        let limit = self.unanswered_since.map(|since| since + PROBE_AFTER);
        limit.map_or(end, |limit| end.min(limit))
    }
}

impl Evidence {
    /// Starts the survey that is due.
    pub(super) fn review_isolation(
        &mut self,
        cx: &Context<'_>,
        health: &ServerHealth,
        actions: &mut Vec<Action>,
    ) {
        let alone_since = cx.owns_alone_since();
        let alone_since = alone_since.filter(|_| !cx.facts.survivors_possible());
        if self.isolation.alone_since != alone_since {
            self.end_isolation(cx);
            self.isolation = Isolation {
                alone_since,
                ..Isolation::default()
            };
        }
        if alone_since.is_none() || self.isolation.is_blind || self.now < self.isolation.next_survey
        {
            return;
        }
        // Endless ARP requests could make a switch disable the port of the last node that serves.
        let mut places = placement::on_nodes(&cx.facts, cx.other_members());
        let is_needed = self.isolation.answered_at.is_none()
            || self.isolation.unanswered_since.is_some()
            || places.any(|place| self.awaits_verdict(cx, health, &place));
        if is_needed {
            // The result sets the next time, unless a full queue loses it.
            self.isolation.next_survey = self.now + RELATED_WITHIN;
            self.isolation.unanswered_since.get_or_insert(self.now);
            actions.push(Action::Survey);
        } else {
            self.isolation.next_survey = self.now + PROBE_AFTER;
        }
    }

    /// Whether a server is silent, and that has yet to cost it its clients or their jobs.
    fn awaits_verdict(
        &self,
        cx: &Context<'_>,
        health: &ServerHealth,
        place: &Placement<'_>,
    ) -> bool {
        let Some(silence) = place.node_id().and_then(|node| self.silences.get(&node)) else {
            return false;
        };
        // A machine that refuses the probes shows that the network works.
        let is_silent = self.is_silent(place.id) && silence.end >= silence.start + PROBE_AFTER;
        let is_brief = silence.end < silence.start.max(self.counts_from) + SILENCE_MAX;
        let is_checked = place.is_checked() && !cx.facts.in_maintenance(place.id);
        is_silent && (is_brief || (is_checked && health.checks().is_up(place.id)))
    }

    /// Ends the surveys on a segment whose hosts answer none, although clients arrive.
    pub(super) fn on_client_served(&mut self, cx: &Context<'_>, began: Instant) {
        // A client that arrived before the fault may first have tried the other server for this long.
        let doubted_since = self.isolation.unanswered_since;
        if doubted_since.is_some_and(|since| began >= since + RELATED_WITHIN * 3) {
            self.on_surveyed(cx, began, SegmentProbe::Failed);
            self.isolation.is_blind = true;
        }
    }

    pub(super) fn on_surveyed(&mut self, cx: &Context<'_>, began: Instant, result: SegmentProbe) {
        // The survey may belong to an earlier period.
        let is_outdated = self.isolation.alone_since.is_none_or(|since| began < since);
        if is_outdated || self.isolation.is_blind {
            return;
        }
        self.isolation.next_survey = began + PROBE_AFTER;
        if result == SegmentProbe::Silent {
            self.isolation.silent_surveys = self.isolation.silent_surveys.saturating_add(1);
            return;
        }
        self.end_isolation(cx);
        self.isolation.answered_at = Some(began);
        self.isolation.unanswered_since = None;
        self.isolation.silent_surveys = 0;
    }

    fn end_isolation(&mut self, cx: &Context<'_>) {
        if self.isolation.is_cut_off() {
            self.reconnected_at = self.now;
            self.forget_failed_probes(cx);
        }
    }

    /// Whether this node's own connection may have failed an attempt that `began` then.
    pub fn was_cut_off_from(&self, cx: &Context<'_>, server: ServerId, began: Instant) -> bool {
        let is_in_doubt = self.isolation.silent_surveys > 0 || began < self.reconnected_at;
        let is_remote = |place: Placement<'_>| !cx.facts.hosts(cx.settings.me, &place);
        is_in_doubt && placement::of(&cx.facts, server).is_some_and(is_remote)
    }

    /// When this owner last heard another machine, if it is cut off.
    pub fn cut_off_since(&self, cx: &Context<'_>) -> Option<Instant> {
        if !self.isolation.is_cut_off() {
            return None;
        }
        let places = placement::on_nodes(&cx.facts, cx.other_members());
        let servers = places.filter_map(|place| self.servers.get(&place.id));
        let connects = servers.flat_map(|server| server.port_worked_at.values());
        let signs = [self.isolation.alone_since, self.isolation.answered_at];
        connects.copied().chain(signs.into_iter().flatten()).max()
    }
}
