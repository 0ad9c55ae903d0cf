//! Watches the listeners of the local servers that have a `warmup`, which shows restarts that are
//! over before the next check.

use ha_core::base::id::{NodeId, ServerId};
use ha_core::base::time::Instant;
use ha_core::control::warm_up::{ListenerRecord, LocalState, RestartWatch, Warmth};
use ha_core::model::check::CheckKind;
use ha_core::model::check::ProbeOrigin;
use ha_core::routing::listeners::ports_of;
use ha_core::state::placement::Placement;
use ha_core::state::{Facts, placement};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

/// A later watch is for a new `warmup`, which must not take a serving application out.
const STARTS_WITHIN: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct Restarts {
    /// Another node serves without quorum, and may have seen the local servers down.
    pub(crate) hears_survivor: bool,
    started: Option<Instant>,
    watches: BTreeMap<ServerId, RestartWatch>,
}

impl Restarts {
    /// `listeners` is set if there is a new list. `passes` gives the verdict of this node's own check.
    pub(crate) fn poll(
        &mut self,
        now: Instant,
        (facts, me): (&Facts, NodeId),
        listeners: Option<&[SocketAddr]>,
        passes: impl Fn(ServerId) -> bool,
    ) {
        let is_starting = now < *self.started.get_or_insert(now) + STARTS_WITHIN;
        let mut before = std::mem::take(&mut self.watches);
        for place in placement::on_node(facts, me) {
            let (id, warmup) = (place.id, place.server.warmup);
            if warmup.is_zero() {
                continue;
            }
            let mut watch = before
                .remove(&id)
                .or_else(|| is_starting.then(|| RestartWatch::at_start(now, warmup)))
                .unwrap_or_default();
            if let Some((checked, open)) = listeners.and_then(|all| ports(&place, all)) {
                watch.on_listeners(&checked, &open);
            }
            let forced = facts.adjusted.get(&id).and_then(|a| a.forced.as_ref());
            let is_passing = passes(id) || passes_for_owner_alone(facts, &place);
            let state = LocalState {
                passes: is_passing && !facts.in_maintenance(id),
                is_up_in_cluster: facts.is_up(id) && !self.hears_survivor,
                is_forced_up: forced.is_some_and(|forced| forced.up),
            };
            watch.update(now, warmup, state);
            self.watches.insert(id, watch);
        }
    }

    /// Finds the restarts since the `earlier` record, which the agent's previous run has saved.
    pub(crate) fn compare(
        &mut self,
        (facts, me): (&Facts, NodeId),
        earlier: &ListenerRecord,
        present: &ListenerRecord,
    ) {
        let all = Vec::from_iter(present.listeners.iter().map(|(at, _)| *at));
        for place in placement::on_node(facts, me) {
            if let Some(watch) = self.watches.get_mut(&place.id)
                && let Some(kept) = present.kept_since(earlier, place.server.warmup)
                && ports(&place, &kept) != ports(&place, &all)
            {
                watch.on_restart();
            }
        }
    }

    /// Whether a restarted server is still up in the replicated state.
    pub(crate) fn has_unrecorded(&self, facts: &Facts) -> bool {
        let mut watches = self.watches.iter();
        watches.any(|(id, watch)| watch.warmth() == Some(Warmth::Restarted) && facts.is_up(*id))
    }

    pub(crate) fn is_watching(&self) -> bool {
        !self.watches.is_empty()
    }

    pub(crate) fn report(&self) -> BTreeMap<ServerId, Warmth> {
        let watches = self.watches.iter();
        watches
            .filter_map(|(id, watch)| Some((*id, watch.warmth()?)))
            .collect()
    }
}

/// Whether only the VIP owner's check counts, and passes. Such an application may refuse its own
/// machine, so its warm-up must not wait for this node's check.
fn passes_for_owner_alone(facts: &Facts, place: &Placement<'_>) -> bool {
    let is_ignored = place
        .check()
        .is_some_and(|check| !check.seen_by.counts(ProbeOrigin::Node));
    let warms = facts.health.get(&place.id).is_some_and(|h| h.warms);
    is_ignored && (warms || facts.is_up(place.id))
}

/// The TCP ports of a server's check, and those that are open at its address.
fn ports(
    place: &Placement<'_>,
    listeners: &[SocketAddr],
) -> Option<(BTreeSet<u16>, BTreeSet<u16>)> {
    let probe = place.probe(ProbeOrigin::Node)?;
    let open = ports_of(listeners, probe.address);
    Some(watched_ports(&probe.kind, place.server.port, &open))
}

/// The first port of an `any` stands for all its alternatives, and is open while one of them is.
fn watched_ports(
    check: &CheckKind,
    default: Option<u16>,
    open: &BTreeSet<u16>,
) -> (BTreeSet<u16>, BTreeSet<u16>) {
    let (mut checked, mut closed, mut parts) = (BTreeSet::new(), BTreeSet::new(), vec![check]);
    while let Some(part) = parts.pop() {
        if let CheckKind::All(all) = part {
            parts.extend(all);
            continue;
        }
        let leaves = part.leaves().into_iter();
        let ports: BTreeSet<u16> = leaves
            .filter_map(|leaf| leaf.connects()?.port().or(default))
            .collect();
        checked.extend(ports.first().copied());
        closed.extend(ports.first().copied().filter(|_| ports.is_disjoint(open)));
    }
    let open = &checked - &closed;
    (checked, open)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alternatives_are_closed_only_together() {
        let tcp = |port| CheckKind::Tcp {
            port,
            close: ha_core::model::check::CheckClose::Rst,
        };
        let either = CheckKind::Any(vec![tcp(Some(80)), CheckKind::Icmp, tcp(Some(443))]);
        let check = CheckKind::All(vec![tcp(None), either]);
        for (listener, open) in [(443, 80), (5022, 5022)] {
            assert_eq!(
                watched_ports(&check, Some(5022), &[listener].into()),
                ([80, 5022].into(), [open].into())
            );
        }
    }
}
