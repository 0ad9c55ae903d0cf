//! Applies the thresholds to the evidence. This changes nothing, and finds nothing against a server
//! of which nothing is known.

use super::Evidence;
use super::parts::{Effect, Part, client_ports};
use crate::base::id::ServerId;
use crate::control::carry_over::PERMIT;
use crate::control::controller::context::Context;
use crate::model::OnDown;
use crate::routing::dispatch::TURN_AROUND;
use crate::routing::jobs::SILENCE_MAX;
use crate::state::overlay::{Findings, Liveness};
use crate::state::{Facts, placement};
use std::collections::BTreeSet;

impl Evidence {
    pub fn findings(&self, cx: &Context<'_>) -> Findings {
        let mut found = Findings::default();
        if cx.runs_checks() {
            self.judge_machines(cx, &mut found);
            self.judge_ports(cx, &mut found);
        }
        self.add_shared_silences(cx, &mut found);
        if self.owner_since.is_some() {
            self.add_hangs(&mut found);
        }
        for &node in cx.facts.members.keys().filter(|n| cx.is_shutting_down(**n)) {
            let servers = placement::all(&cx.facts).filter(|place| cx.facts.hosts(node, place));
            found.restarting.extend(servers.map(|place| place.id));
        }
        if !found.restarting.is_empty() {
            found.failing_beside_restart = self.failing(&cx.facts);
        }
        // The owner repeats its verdict in every reply, for as long as it holds.
        if !cx.answers_for_vip() && self.now < self.reported_at + PERMIT {
            found.dead.clone_from(&self.reported_dead);
        }
        found
    }

    /// The servers on which a client would fail, by the latest checks and connects.
    pub fn failing(&self, facts: &Facts) -> BTreeSet<ServerId> {
        let mut failing = BTreeSet::new();
        for (&id, server) in &self.servers {
            if server.failures.is_empty() && !server.has_failed_check {
                continue;
            }
            let Some(place) = placement::of(facts, id) else {
                continue;
            };
            // No outage is dated by the check of a spare or by an edited check, but both can fail.
            let is_undated = !self.gets_clients(id) || self.now < server.edited_until;
            let fails_check = is_undated
                && server.has_failed_check
                && Part::Check.effect(facts, &place) == Effect::Server;
            // Nothing probes the ports of a spare again, so its failures may be outdated.
            let failed = client_ports(&place).filter(|port| server.failures.contains_key(port));
            let all: usize = place.listeners().map(|l| (l.first..=l.last).len()).sum();
            let fails_ports = self.gets_clients(id) && failed.count() >= all.max(1);
            if self.serving.failing_since(id).is_some() || fails_check || fails_ports {
                failing.insert(id);
            }
        }
        failing
    }

    /// A later finding replaces an earlier one, and is always worse.
    fn judge_machines(&self, cx: &Context<'_>, found: &mut Findings) {
        // This includes the servers without a warm-up, which can bind a client to the machine.
        for place in placement::on_nodes(&cx.facts, self.cold_until.keys().copied()) {
            found.liveness.insert(place.id, Liveness::MayBeCold);
        }
        for place in placement::on_nodes(&cx.facts, cx.unreachable_nodes()) {
            if !self.is_silent(place.id) {
                if self.recent_probe(place.id).is_none_or(|p| !p.has_passed) {
                    found.liveness.insert(place.id, Liveness::Suspect);
                }
                continue;
            }
            found.liveness.insert(place.id, Liveness::Silent);
            // A leader without the VIP may be cut off itself. Its deadline would let a warming
            // server keep its sticky clients afterwards.
            let silence = place.node_id().and_then(|node| self.silences.get(&node));
            let Some((silence, owner_since)) = silence.zip(self.owner_since) else {
                continue;
            };
            let backend = place.backend;
            // The probes before a takeover count, or its clients would wait twice.
            let since = silence.start.max(self.counts_from);
            let until = self.isolation.confirmed_until(silence.end);
            if until >= since + backend.connect_timeout {
                found.liveness.insert(place.id, Liveness::Overdue);
            }
            // They do not count for a reset. Nor do the probes of a guessed port or of a check that
            // is overridden, which a firewall may drop.
            if until >= since.max(owner_since) + SILENCE_MAX + backend.down_for
                && place.is_checked()
                && cx.facts.forced_health(place.id) != Some(true)
                && backend.on_down != OnDown::Keep
            {
                found.dead.insert(place.id);
            }
        }
    }

    fn judge_ports(&self, cx: &Context<'_>, found: &mut Findings) {
        for (&(server, port), &since) in &self.closed {
            let Some(place) = placement::of(&cx.facts, server) else {
                continue;
            };
            // A restart that a client's retries would outlast must move nobody.
            let timeout = place.backend.connect_timeout;
            if self.now < since + timeout.max(timeout.min(TURN_AROUND) * place.backend.retries) {
                continue;
            }
            found.overdue_ports.entry(server).or_default().insert(port);
            // A port that no check tests may stay closed on a server that is in use.
            let mut parts = place.check().into_iter().flat_map(|c| c.kind.leaves());
            let is_checked = parts.any(|part| part.port().or(place.server.port) == Some(port));
            let report = place.node_id().and_then(|node| cx.report_of(node));
            if is_checked && report.is_some_and(|report| report.failing.contains(&server)) {
                found.stopped.insert(server);
            }
        }
    }
}
