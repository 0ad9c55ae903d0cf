//! Runtime state of individual servers: health, overrides, weights, pins and DNS addresses.

use super::{Facts, plain};
use crate::base::id::ServerId;
use crate::base::network::Network;
use crate::base::time::Timestamp;
use crate::model::ClusterConfig;
use crate::model::check::{AgentCheckState, HealthReason};
use crate::state::command::{
    CommandResult, DnsAnswer, HealthChange, HealthOverride, Outcome, Rejection,
};
use crate::state::events::EventKind;
use crate::state::{
    DnsRecord, HealthRecord, OverrideRecord, PinRecord, ServerOverrides, Weight, WeightRecord,
    placement, stored_text,
};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

impl Facts {
    /// Whether a user has forced the server up or down.
    pub fn forced_health(&self, server: ServerId) -> Option<bool> {
        Some(self.adjusted.get(&server)?.forced.as_ref()?.up)
    }

    /// Sets a health override, or clears it if `order` is `None`.
    pub(crate) fn override_health(
        &mut self,
        servers: &[ServerId],
        order: Option<&HealthOverride>,
        force: bool,
        at: Timestamp,
        by: &str,
    ) -> CommandResult {
        let names = self.names_of(servers)?;
        let served = self.backends_served();
        let record = order.map(|order| OverrideRecord {
            up: order.up,
            until: order.until,
            since: at,
            by: by.to_owned(),
            reason: order.reason.clone(),
        });
        for id in servers {
            self.adjust(*id, |a| a.forced.clone_from(&record));
        }
        if record.is_some_and(|r| !r.up) && !force {
            self.check_still_served(served)?;
        }
        let what = match order {
            Some(order) => EventKind::Overridden {
                servers: names,
                up: order.up,
                until: order.until,
                reason: order.reason.clone(),
            },
            None => EventKind::OverrideEnded { servers: names },
        };
        self.event(at, what, by);
        Ok(Outcome::Done)
    }

    /// Clears an expired override, unless a newer one has replaced it.
    pub(super) fn override_ended(
        &mut self,
        server: ServerId,
        began: Timestamp,
        at: Timestamp,
    ) -> CommandResult {
        let forced = self.adjusted.get(&server).and_then(|a| a.forced.as_ref());
        if forced.is_some_and(|f| f.since == began) {
            self.adjust(server, |a| a.forced = None);
            let servers = self.names_of(&[server])?;
            self.event(at, EventKind::OverrideEnded { servers }, "");
        }
        Ok(Outcome::Done)
    }

    /// `None` restores the configured weight, or the one from the agent check.
    pub(super) fn set_weight(
        &mut self,
        servers: &[ServerId],
        weight: Option<Weight>,
        at: Timestamp,
        by: &str,
    ) -> CommandResult {
        let names = self.names_of(servers)?;
        let record = weight.map(|weight| WeightRecord {
            weight,
            since: at,
            by: by.to_owned(),
        });
        for id in servers {
            self.adjust(*id, |a| a.weight.clone_from(&record));
        }
        self.event(
            at,
            EventKind::WeightSet {
                servers: names,
                weight,
            },
            by,
        );
        Ok(Outcome::Done)
    }

    pub(super) fn set_agent_state(
        &mut self,
        server: ServerId,
        says: &AgentCheckState,
        at: Timestamp,
    ) -> CommandResult {
        // The server may have been removed meanwhile.
        let Ok(names) = self.names_of(&[server]) else {
            return Ok(Outcome::Done);
        };
        let before = self.adjusted.get(&server).map(|a| a.agent.clone());
        let before = before.unwrap_or_default();
        let says = AgentCheckState {
            down: says.down.as_deref().map(plain),
            ..says.clone()
        };
        self.adjust(server, |a| a.agent = says.clone());
        // Weight changes follow the load and would flood the event log.
        if (before.admin, &before.down) != (says.admin, &says.down) {
            let state = match (&says.down, says.admin) {
                (Some(why), _) => format!("down ({why})"),
                (None, admin) => format!("up, {}", admin.word()),
            };
            let server = names.concat();
            self.event(at, EventKind::AgentReported { server, state }, "");
        }
        Ok(Outcome::Done)
    }

    /// Clears the agent check state of servers that no longer have an agent check.
    pub(super) fn prune_agent_states(&mut self) {
        let asked = |id: &ServerId| {
            let place = placement::of(self, *id)?;
            place.check()?.agent
        };
        let kept = self.adjusted.keys().filter(|id| asked(id).is_none());
        let forgotten: Vec<ServerId> = kept.copied().collect();
        for id in forgotten {
            self.adjust(id, |a| a.agent = AgentCheckState::default());
        }
    }

    pub(crate) fn adjust(&mut self, server: ServerId, change: impl FnOnce(&mut ServerOverrides)) {
        let adjusted: &mut BTreeMap<_, _> = Arc::make_mut(&mut self.adjusted);
        let one = adjusted.entry(server).or_default();
        change(one);
        if *one == ServerOverrides::default() {
            adjusted.remove(&server);
        }
    }

    fn names_of(&self, servers: &[ServerId]) -> Result<Vec<String>, Rejection> {
        let name = |id: &ServerId| {
            self.server_name(*id)
                .map(|(b, s)| format!("{b}/{s}"))
                .ok_or(Rejection::ServerUnknown(*id))
        };
        servers.iter().map(name).collect()
    }

    pub(super) fn note_health(&mut self, changes: &[HealthChange], at: Timestamp) -> Outcome {
        let mut health = BTreeMap::clone(&self.health);
        let (mut lost, mut first) = (Vec::new(), String::new());
        let goes_down = changes.iter().any(|c| !c.up);
        let served = goes_down.then(|| self.backends_with_clients());
        for change in changes {
            let Some((backend, server)) = self.server_name(change.server) else {
                continue;
            };
            let server = format!("{backend}/{server}");
            let before = health.get_mut(&change.server);
            let was_up = before.as_ref().is_none_or(|h| h.up);
            let fails = !change.up && !change.warms;
            let failed_to_return = fails && before.as_deref().is_some_and(|h| self.is_returning(h));
            match before {
                // The state is unchanged, so keep its time and reason.
                Some(known) if known.up == change.up && !failed_to_return => {
                    known.warms = change.warms;
                }
                _ => {
                    let record = HealthRecord {
                        up: change.up,
                        warms: change.warms,
                        since: at,
                        why: change.why.plain(),
                    };
                    health.insert(change.server, record);
                }
            }
            // A new server that starts in warm-up has not gone down.
            let has_restarted = change.why.code == HealthReason::RESTART;
            if (was_up != change.up && (!change.warms || has_restarted)) || failed_to_return {
                let why = change.why.plain();
                let what = if change.up {
                    EventKind::ServerWentUp { server, why }
                } else {
                    if lost.is_empty() {
                        first.clone_from(&why.code);
                    }
                    lost.push(server.clone());
                    EventKind::ServerWentDown { server, why }
                };
                self.event(at, what, "");
            }
        }
        self.health = Arc::new(health);
        self.servers_lost(lost, first, at);
        self.note_unserved(served.unwrap_or_default(), at);
        Outcome::Done
    }

    /// Whether a failure of a server that is not up yet gets its own reason and event.
    fn is_returning(&self, health: &HealthRecord) -> bool {
        match self.active_version.0 {
            6.. => health.warms,
            2..6 => [HealthReason::MAINTENANCE, HealthReason::RESTART].contains(&&*health.why.code),
            _ => false,
        }
    }

    /// Pins clients, replacing any runtime pin of the same clients in that backend.
    pub(super) fn pin(
        &mut self,
        clients: Network,
        server: ServerId,
        at: Timestamp,
        by: &str,
    ) -> CommandResult {
        let Some((backend, name)) = self.server_name(server) else {
            return Err(Rejection::ServerUnknown(server));
        };
        if self.is_active_passive(backend) {
            return self.activate_server(clients, server, at, by);
        }
        let (key, name) = ((backend.to_owned(), clients), format!("{backend}/{name}"));
        if self.pins.len() >= PINS_MAX && !self.pins.contains_key(&key) {
            return Err(Rejection::TooMany("pins".to_owned(), PINS_MAX as u64));
        }
        let record = PinRecord {
            server,
            since: at,
            by: by.to_owned(),
        };
        Arc::make_mut(&mut self.pins).insert(key, record);
        let what = EventKind::Pinned {
            clients: clients.to_string(),
            server: name,
        };
        self.event(at, what, by);
        Ok(Outcome::Done)
    }

    pub(super) fn unpin(
        &mut self,
        clients: Network,
        backend: &str,
        at: Timestamp,
        by: &str,
    ) -> CommandResult {
        if self.is_active_passive(backend) {
            return Err(Rejection::ActivePassive(backend.to_owned()));
        }
        let key = (backend.to_owned(), clients);
        let Some(record) = self.pins.get(&key) else {
            return Err(Rejection::NotPinned(clients.to_string(), key.0));
        };
        let name = self.server_name(record.server);
        let server = name.map_or_else(String::new, |(b, s)| format!("{b}/{s}"));
        Arc::make_mut(&mut self.pins).remove(&key);
        let what = EventKind::Unpinned {
            clients: clients.to_string(),
            server,
        };
        self.event(at, what, by);
        Ok(Outcome::Done)
    }

    /// Stores the answers for names that are still configured. An answer may arrive late.
    pub(super) fn resolve(&mut self, answers: &[DnsAnswer], at: Timestamp) -> Outcome {
        let config = self.config.clone();
        let asked = config.dns_names();
        for answer in answers.iter().filter(|a| asked.contains(a.name.as_str())) {
            let name = answer.name.clone();
            let before = self.dns.get(&name).and_then(|known| known.address);
            let why = plain(&answer.why);
            let record = DnsRecord {
                address: answer.address.or(before),
                since: at,
                lost: answer.address.is_none().then(|| why.clone()),
            };
            Arc::make_mut(&mut self.dns).insert(name.clone(), record);
            let text = match (answer.address, before) {
                (Some(now), Some(before)) if now == before => {
                    format!("{name} resolves again: {now}")
                }
                (Some(now), Some(before)) => stored_text::DNS_CHANGED.fill(&[&name, &now, &before]),
                (Some(now), None) => format!("{name} is {now}"),
                (None, Some(last)) => {
                    format!("{name} does not resolve ({why}): its last address, {last}, is kept")
                }
                (None, None) => format!("{name} does not resolve: {why}"),
            };
            let kind = "dns".to_owned();
            self.event(at, EventKind::Note { kind, text }, "");
        }
        Outcome::Done
    }

    pub(super) fn prune_dns(&mut self) {
        let config = self.config.clone();
        let asked = config.dns_names();
        if self.dns.keys().any(|name| !asked.contains(name.as_str())) {
            Arc::make_mut(&mut self.dns).retain(|name, _| asked.contains(name.as_str()));
        }
    }

    /// For each answer, the servers with that name and their new address.
    pub(super) fn servers_moved(&self, answers: &[DnsAnswer]) -> Vec<(BTreeSet<ServerId>, IpAddr)> {
        let moved = answers.iter().filter_map(|answer| {
            let backends = self.config.backends.iter();
            let all = backends.flat_map(|b| b.servers.iter().map(move |s| (b, s)));
            let its = all.filter(|(_, s)| s.dns_name.as_ref() == Some(&answer.name));
            let ids = its.filter_map(|(b, s)| self.server_id(&b.name, &s.name));
            Some((ids.collect(), answer.address?))
        });
        moved.collect()
    }
}

/// Limit on runtime pins. Larger sets belong in the configuration.
pub const PINS_MAX: usize = 1024;

impl ClusterConfig {
    /// The distinct DNS names of servers.
    pub fn dns_names(&self) -> BTreeSet<&str> {
        let servers = self.backends.iter().flat_map(|b| &b.servers);
        servers.filter_map(|s| s.dns_name.as_deref()).collect()
    }
}
