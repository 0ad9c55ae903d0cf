//! The effective state of a server, from all sources in order of precedence.
//!
//! | source | reports | effect |
//! |---|---|---|
//! | 1 administrator | maintenance | nothing else counts |
//! | 2 override | up or down | checks and the agent check's health are ignored |
//! | 3 checks, or those of the tracked server | down | down |
//! | 4 agent check | down, maint | down, in maintenance |
//!
//! Drains and weights are independent of this order. They decide which servers get new clients.

use crate::base::id::ServerId;
use crate::model::check::AgentCheckState;
use crate::model::{AdminState, ServerName, StickyPolicy};
use crate::state::overlay::{EarlyService, Overlay};
use crate::state::placement::{self, Placement};
use crate::state::{AdminRecord, Facts, Weight};

/// Limit on the length of a `track` chain. The configuration rejects cycles.
const TRACKED_MAX: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectiveState {
    /// The state that a user set. A maintenance or drain from the agent check appears only in
    /// `admin`.
    pub order: AdminRecord,
    pub admin: AdminState,
    pub sticky: StickyPolicy,
    /// Whether the server is healthy.
    pub up: bool,
    pub cause: StateCause,
    /// The displayed weight, 0 to 256.
    pub weight: u16,
    /// The weight in hundredths, reduced during slow start. Balancing uses this value.
    pub share: u32,
    /// 0 means no limit.
    pub maxconn: u32,
    /// The limit under light backend load, or 0 to always use `maxconn`.
    pub minconn: u32,
}

/// The source that determined the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateCause {
    /// The server has no check.
    Unchecked,
    /// A user set the state of the server or its node.
    Order,
    /// Its DNS name has never resolved.
    Unresolved,
    /// The tracked server is draining.
    DrainOf(ServerName),
    /// The tracked server is in maintenance.
    MaintenanceOf(ServerName),
    /// A user overrode the checks.
    Override,
    Checks,
    /// The server has clients during its warm-up, because no other was usable.
    LastResort,
    /// The checks of the tracked server.
    ChecksOf(ServerName),
    /// The agent check, with its reply.
    Itself(String),
}

impl EffectiveState {
    /// HAProxy's status text, in its order of precedence: `MAINT`, `DOWN`, `DRAIN`, then `UP` or
    /// `no check`. `checks` is the status text of the checks, if the caller has it.
    pub fn status_text(&self, checks: Option<&str>) -> String {
        let checks = checks.unwrap_or(if self.up { "UP" } else { "DOWN" });
        if self.admin == AdminState::Maintenance {
            return match &self.cause {
                StateCause::MaintenanceOf(other) => format!("MAINT (via {other})"),
                StateCause::Itself(_) => "MAINT (agent)".to_owned(),
                StateCause::Unresolved => "MAINT (resolution)".to_owned(),
                _ => "MAINT".to_owned(),
            };
        }
        let draining = self.admin == AdminState::Drain || self.share == 0;
        match (&self.cause, self.up, draining) {
            (StateCause::LastResort, _, false) => "UP (warmup)".to_owned(),
            (StateCause::LastResort, _, true) => "DRAIN (warmup)".to_owned(),
            (StateCause::Override, false, _) => "DOWN (forced)".to_owned(),
            (StateCause::Override, true, false) => "UP (forced)".to_owned(),
            (StateCause::ChecksOf(other), false, _) => format!("DOWN (via {other})"),
            (StateCause::ChecksOf(_), true, false) => "UP".to_owned(),
            (StateCause::Itself(_), false, _) => "DOWN (agent)".to_owned(),
            (_, false, _) => checks.to_owned(),
            (StateCause::DrainOf(other), true, true) => format!("DRAIN (via {other})"),
            (StateCause::Itself(_), true, true) => "DRAIN (agent)".to_owned(),
            (StateCause::Checks, true, true) => checks.replacen("UP", "DRAIN", 1),
            (_, true, true) => "DRAIN".to_owned(),
            (StateCause::Unchecked, true, false) => "no check".to_owned(),
            (_, true, false) => checks.to_owned(),
        }
    }
}

/// The effective state from the replicated state and the overlay.
pub fn of(facts: &Facts, overlay: &Overlay, place: &Placement<'_>) -> EffectiveState {
    effective_state(facts, overlay, place, 0)
}

pub fn of_id(facts: &Facts, overlay: &Overlay, id: ServerId) -> Option<EffectiveState> {
    placement::of(facts, id).map(|place| of(facts, overlay, &place))
}

fn effective_state(
    facts: &Facts,
    overlay: &Overlay,
    place: &Placement<'_>,
    depth: usize,
) -> EffectiveState {
    let order = facts.effective_admin(place.id, place.node_id());
    let nothing = crate::state::ServerOverrides::default();
    let adjusted = facts.adjusted.get(&place.id).unwrap_or(&nothing);
    let (admin, mut up, mut cause) = resolve_state(facts, overlay, place, depth, order.state);
    // A tracking server has another backend, which may not need it.
    let early = overlay
        .early
        .get(&place.id)
        .filter(|_| depth == 0 && !up && admin != AdminState::Maintenance);
    if early.is_some() {
        (up, cause) = (true, StateCause::LastResort);
    }
    let (weight, share) = weighted(
        place,
        adjusted.weight.as_ref().map(|w| w.weight),
        &adjusted.agent,
    );
    let grown = overlay.grown.get(&place.id).copied().unwrap_or(100);
    let of_full = |n: u32| {
        let part = u64::from(n) * u64::from(grown) / 100;
        u32::try_from(part).unwrap_or(n).max(u32::from(n > 0))
    };
    EffectiveState {
        sticky: order.sticky,
        admin,
        up,
        cause,
        weight,
        share: match early {
            Some(EarlyService::StickyClients) => 0,
            _ => of_full(share),
        },
        maxconn: of_full(adjusted.agent.maxconn.unwrap_or(place.server.maxconn)),
        minconn: of_full(place.server.minconn),
        order,
    }
}

fn resolve_state(
    facts: &Facts,
    overlay: &Overlay,
    place: &Placement<'_>,
    depth: usize,
    ordered: AdminState,
) -> (AdminState, bool, StateCause) {
    let tracked = place.server.track.as_ref().filter(|_| depth < TRACKED_MAX);
    let tracked = tracked.and_then(|name| {
        let id = facts.server_id(&name.backend, &name.server)?;
        let other = placement::of(facts, id)?;
        Some((name, effective_state(facts, overlay, &other, depth + 1)))
    });
    let by_checks = overlay.health.get(&place.id).copied();
    let (checks, by) = match &tracked {
        Some((name, other)) => (other.up, StateCause::ChecksOf((*name).clone())),
        None if place.check().is_none() => (true, StateCause::Unchecked),
        None => (
            by_checks.unwrap_or_else(|| facts.is_up(place.id)),
            StateCause::Checks,
        ),
    };
    if ordered == AdminState::Maintenance {
        return (ordered, checks, StateCause::Order);
    }
    if place.is_unresolved() {
        return (AdminState::Maintenance, checks, StateCause::Unresolved);
    }
    if let Some((name, other)) = &tracked
        && other.admin == AdminState::Maintenance
    {
        let via = StateCause::MaintenanceOf((*name).clone());
        return (AdminState::Maintenance, checks, via);
    }
    let drains = tracked
        .as_ref()
        .filter(|(_, other)| other.admin == AdminState::Drain && ordered == AdminState::Ready)
        .map(|(name, _)| (*name).clone());
    let ordered = if drains.is_some() {
        AdminState::Drain
    } else {
        ordered
    };
    let adjusted = facts.adjusted.get(&place.id);
    let forced = adjusted.and_then(|a| a.forced.as_ref());
    let says = adjusted.map(|a| &a.agent);
    let drained = says
        .filter(|s| s.admin == AdminState::Drain)
        .map_or(ordered, |s| ordered.max(s.admin));
    if let Some(forced) = forced {
        return (drained, forced.up, StateCause::Override);
    }
    if !checks {
        return (drained, false, by);
    }
    match says {
        Some(says) if says.admin == AdminState::Maintenance => {
            (says.admin, true, StateCause::Itself("maint".to_owned()))
        }
        Some(AgentCheckState {
            down: Some(why), ..
        }) => (drained, false, StateCause::Itself(why.clone())),
        _ if let Some(other) = drains => (drained, true, StateCause::DrainOf(other)),
        _ if ordered != AdminState::Ready => (drained, true, StateCause::Order),
        Some(says) if says.admin == AdminState::Drain => {
            (drained, true, StateCause::Itself("drain".to_owned()))
        }
        _ => (drained, true, by),
    }
}

/// The displayed weight and the weight in hundredths. A user's weight overrides the agent check's.
fn weighted(place: &Placement<'_>, ordered: Option<Weight>, says: &AgentCheckState) -> (u16, u32) {
    let configured = u32::from(place.server.weight);
    let percent = |p: u16| configured * u32::from(p);
    let share = match ordered {
        Some(Weight::Absolute(n)) => u32::from(n) * 100,
        Some(Weight::Percent(p)) => percent(p),
        None => says.weight.map_or(configured * 100, percent),
    }
    .min(25_600);
    // Round up, because a displayed weight of 0 means no new clients.
    (u16::try_from(share.div_ceil(100)).unwrap_or(256), share)
}

/// Whether the server fails its checks while its backend has the `expected_up` servers.
pub fn is_passive(facts: &Facts, overlay: &Overlay, place: &Placement<'_>) -> bool {
    let Some(last) = (place.backend.expected_up as usize).checked_sub(1) else {
        return false;
    };
    let state = of(facts, overlay, place);
    let all = placement::in_backend(facts, place.backend).map(|p| of(facts, overlay, &p));
    let mut active = all.filter(|s| s.up && s.admin != AdminState::Maintenance);
    !state.up
        && state.cause == StateCause::Checks
        && place.awaits().is_none()
        && active.nth(last).is_some()
}

#[cfg(test)]
mod tests;
