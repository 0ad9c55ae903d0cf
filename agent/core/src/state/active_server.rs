//! Chooses the active server of each backend with `balance = "active-passive"`.
//!
//! The choice is a runtime pin of all clients, which `apply` moves in the same step as the change
//! that makes its server unusable. A sticky session would not do: it can expire, be evicted or be
//! used before it is committed, and one failed connection moves it. Each of these would give a
//! database two writers.

use super::{Facts, PinRecord, server_status};
use crate::base::id::ServerId;
use crate::base::network::Network;
use crate::base::time::Timestamp;
use crate::model::{AdminState, Backend, Balance, ClusterConfig, StickyPolicy};
use crate::state::command::{CommandResult, Outcome, Rejection};
use crate::state::events::EventKind;
use crate::state::overlay::Overlay;
use crate::state::placement::{self, Placement};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

/// The key of the pin. It stands for the clients of both IP versions.
const ALL_CLIENTS: Network = Network {
    address: IpAddr::V4(Ipv4Addr::UNSPECIFIED),
    prefix: 0,
};

fn active_passive(config: &ClusterConfig) -> impl Iterator<Item = &Backend> {
    let backends = config.backends.iter();
    backends.filter(|b| b.balance == Balance::ActivePassive)
}

impl Facts {
    /// The active server of an active/passive backend. `None` until a server has been usable.
    pub fn active_server(&self, backend: &Backend) -> Option<ServerId> {
        if backend.balance != Balance::ActivePassive {
            return None;
        }
        let pin = self.pins.get(&(backend.name.clone(), ALL_CLIENTS))?;
        Some(pin.server)
    }

    /// The record of who chose the active server, and when. `None` for other kinds of backend.
    pub fn active_pin(&self, backend: &str) -> Option<&PinRecord> {
        let pin = self.pins.get(&(backend.to_owned(), ALL_CLIENTS));
        pin.filter(|_| self.is_active_passive(backend))
    }

    pub(super) fn is_active_passive(&self, backend: &str) -> bool {
        active_passive(&self.config).any(|b| b.name == backend)
    }

    /// Handles a user's pin in an active/passive backend.
    pub(super) fn activate_server(
        &mut self,
        clients: Network,
        server: ServerId,
        at: Timestamp,
        by: &str,
    ) -> CommandResult {
        let facts = self.clone();
        let place = placement::of(&facts, server).ok_or(Rejection::ServerUnknown(server))?;
        if clients != ALL_CLIENTS {
            return Err(Rejection::ActivePassive(place.backend.name.clone()));
        }
        if facts.active_server(place.backend) != Some(server) {
            if !facts.can_become_active(&place) {
                return Err(Rejection::CannotActivate(place.name()));
            }
            self.make_active(&place, at, by);
        }
        Ok(Outcome::Done)
    }

    /// Replaces each active server that is unusable, if another server can take over. `before` is
    /// the configuration before the command.
    pub(super) fn choose_active_servers(&mut self, before: &Arc<ClusterConfig>, at: Timestamp) {
        if !Arc::ptr_eq(before, &self.config) {
            self.prune_pins(before);
        }
        if active_passive(&self.config).next().is_none() {
            return;
        }
        let facts = self.clone();
        for backend in active_passive(&facts.config) {
            let servers = || placement::in_backend(&facts, backend);
            let active = facts.active_server(backend);
            if servers().any(|p| Some(p.id) == active && facts.can_stay_active(&p)) {
                continue;
            }
            let usable = servers().filter(|p| facts.can_become_active(p));
            if let Some(next) = usable.min_by_key(|p| p.server.backup) {
                self.make_active(&next, at, "");
            }
        }
    }

    /// Leaves an active/passive backend no other pin, and a former one no active server.
    fn prune_pins(&mut self, before: &ClusterConfig) {
        let config = self.config.clone();
        let is_in = |config: &ClusterConfig, name: &str| {
            active_passive(config).any(|backend| backend.name == name)
        };
        Arc::make_mut(&mut self.pins).retain(|(backend, clients), _| {
            if is_in(&config, backend) {
                *clients == ALL_CLIENTS
            } else {
                !is_in(before, backend)
            }
        });
    }

    fn can_become_active(&self, place: &Placement<'_>) -> bool {
        let state = server_status::of(self, &Overlay::default(), place);
        let is_ready = state.admin == AdminState::Ready && state.share > 0;
        is_ready && state.up && place.address().is_some()
    }

    /// The clients count as sticky, so they stay during a drain that honours sticky sessions.
    fn can_stay_active(&self, place: &Placement<'_>) -> bool {
        let state = server_status::of(self, &Overlay::default(), place);
        let admits = match state.admin {
            AdminState::Ready => true,
            AdminState::Drain => {
                state.sticky == StickyPolicy::Honour && state.order.ended.is_none()
            }
            AdminState::Maintenance => false,
        };
        admits && state.up && place.address().is_some()
    }

    fn make_active(&mut self, place: &Placement<'_>, at: Timestamp, by: &str) {
        let (backend, server) = (&place.backend.name, &place.server.name);
        let record = PinRecord {
            server: place.id,
            since: at,
            by: by.to_owned(),
        };
        let old = Arc::make_mut(&mut self.pins).insert((backend.clone(), ALL_CLIENTS), record);
        let text = match old.and_then(|old| self.server_name(old.server)) {
            Some((_, old)) => {
                format!("active server of backend {backend} changed from {old} to {server}")
            }
            None => format!("active server of backend {backend} is {server}"),
        };
        let kind = "active-server".to_owned();
        self.event(at, EventKind::Note { kind, text }, by);
    }
}
