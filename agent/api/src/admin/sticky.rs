//! Shows and clears sticky sessions, and pins clients to servers.

use crate::context::Context;
use crate::direct::whereis::choices;
use crate::error::RequestError;
use crate::validate::{client_address, network, optional, server_id};
use ha_core::base::id::ServerId;
use ha_core::base::network::{Network, mask};
use ha_core::base::time::Timestamp;
use ha_core::control::controller::Controller;
use ha_core::routing::view::{BackendView, ClientKind, Routes};
use ha_core::state::Facts;
use ha_core::state::command::Command;
use ha_core::state::overlay::Overlay;
use ha_core::state::stick::{StickEntry, StickKey};
use ha_proto::control as pb;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Sticky sessions per reply.
const BINDINGS_MAX: usize = 10_000;

/// Clears a client's sticky sessions.
pub(crate) async fn unbind(
    cx: &Context,
    r: pb::UnbindRequest,
) -> Result<pb::UnbindReply, RequestError> {
    let client = client_address(&r.client)?;
    // The state machine looks the entries up at this time, which must be the proxy's.
    let began = cx.env.clock.expiry_time();
    let applied = cx.consensus.read();
    let bound = applied.facts.stick_keys(client).into_iter();
    let bound = bound.filter_map(|key| applied.stick.get(&key, began).copied());
    let names = bound.filter_map(|e| applied.facts.server_name(e.server));
    let servers = names.map(|(b, s)| format!("{b}/{s}")).collect();
    cx.recall_or_propose(began, &r.by, r.asked.as_ref(), Command::Unbind { client })
        .await?;
    Ok(pb::UnbindReply { servers })
}

pub(crate) async fn pin(cx: &Context, r: pb::PinRequest) -> Result<pb::PinReply, RequestError> {
    let clients = network(&r.clients)?;
    let server = server_id(&cx.consensus.facts(), &r.target)?;
    change_pin(cx, &r, clients, Command::Pin { clients, server }).await
}

pub(crate) async fn unpin(cx: &Context, r: pb::PinRequest) -> Result<pb::PinReply, RequestError> {
    let clients = network(&r.clients)?;
    // Accept BACKEND/SERVER as well as BACKEND.
    let backend = r.target.split('/').next().unwrap_or_default().to_owned();
    change_pin(cx, &r, clients, Command::Unpin { clients, backend }).await
}

async fn change_pin(
    cx: &Context,
    r: &pb::PinRequest,
    clients: Network,
    command: Command,
) -> Result<pb::PinReply, RequestError> {
    let began = cx.env.clock.wall();
    cx.recall_or_propose(began, &r.by, r.asked.as_ref(), command)
        .await?;
    let clients = clients.to_string();
    Ok(pb::PinReply { clients })
}

/// Counts the clients that a sticky session would still send to one of these servers.
pub(super) fn clients_of(cx: &Context, servers: impl Iterator<Item = ServerId>) -> u64 {
    let (applied, now) = (cx.consensus.read(), cx.env.clock.expiry_time());
    let routes = Routes::from_facts(&applied.facts, &Overlay::default());
    // A session that another backend of the table created leads to the same host.
    let hosts: BTreeSet<(&str, IpAddr)> = servers
        .filter_map(|id| routes.server(id))
        .filter(|(backend, server)| {
            backend.persistence.is_some() && server.accepts(ClientKind::Bound)
        })
        .filter_map(|(backend, server)| Some((&*backend.table, server.address?)))
        .collect();
    let entries = applied.stick.iter();
    let clients: BTreeSet<IpAddr> = entries
        .filter(|(key, entry)| entry.is_alive(now) && hosts.contains(&(&*key.table, entry.host)))
        .map(|(key, _)| key.client)
        .collect();
    clients.len() as u64
}

/// The pin that applies to a client in one backend.
fn pin_of(facts: &Facts, b: &BackendView, client: IpAddr) -> Option<pb::PinInfo> {
    let (clients, place) = b.pins.find(client)?;
    let server = b.servers.get(*place)?;
    let given = facts.active_pin(&b.name);
    let given = given.or_else(|| facts.pins.get(&(b.name.clone(), clients)));
    Some(pb::PinInfo {
        backend: b.name.clone(),
        server: format!("{}/{}", b.name, server.name),
        usable: server.accepts(ClientKind::Bound),
        clients: clients.to_string(),
        by: given.map_or_else(String::new, |pin| pin.by.clone()),
        since_ms: given.map_or(Timestamp(0), |pin| pin.since).0,
    })
}

fn binding_info(
    key: &StickKey,
    entry: &StickEntry,
    server: String,
    usable: bool,
    now: Timestamp,
) -> pb::BindingInfo {
    pb::BindingInfo {
        table: key.table.to_string(),
        client: key.client.to_string(),
        server,
        address: entry.host.to_string(),
        bound_at_ms: entry.bound_at.0,
        expires_in_ms: entry.ends_at().saturating_since(now).as_millis() as u64,
        usable,
        server_id: entry.server.0,
    }
}

pub(crate) async fn tables(
    cx: &Context,
    r: pb::TablesRequest,
) -> Result<pb::TablesReply, RequestError> {
    let may_be_old = cx.staleness().await?;
    let applied = cx.consensus.read();
    let (facts, now) = (&applied.facts, cx.env.clock.expiry_time());
    let config = &facts.config;
    let backends = config.backends.iter();
    let configured = backends.filter_map(|b| b.persistence.as_ref());
    let mut used: BTreeMap<&str, u64> = configured.map(|p| (p.table.as_str(), 0)).collect();
    let keys = optional(&r.client, client_address)?.map(|client| facts.stick_keys(client));
    let mut bindings = Vec::new();
    let stick = cx.consensus.sticky_sessions();
    for (key, entry) in stick.iter().filter(|(_, e)| e.is_alive(now)) {
        *used.entry(&key.table).or_default() += 1;
        let meant = *key.table == *r.table && keys.as_ref().is_none_or(|k| k.contains(key));
        if meant && bindings.len() < BINDINGS_MAX {
            bindings.push((key, entry));
        }
    }
    let one = |(key, entry): (&StickKey, &StickEntry)| {
        let server = facts.server_name(entry.server);
        let name = server.map_or_else(String::new, |(b, s)| format!("{b}/{s}"));
        binding_info(key, entry, name, server.is_some(), now)
    };
    let size = u64::from(config.bindings_max);
    let tables = used.iter().map(|(name, used)| pb::TableInfo {
        name: (*name).to_owned(),
        used: *used,
        size,
    });
    Ok(pb::TablesReply {
        tables: tables.collect(),
        bindings: bindings.into_iter().map(one).collect(),
        may_be_old,
    })
}

/// Leaves out the client's direct connections, which other nodes know.
pub(super) async fn whereis(
    cx: &Context,
    r: &pb::WhereisRequest,
) -> Result<pb::WhereisReply, RequestError> {
    let may_be_old = cx.staleness().await?;
    let client = client_address(&r.client)?;
    let applied = cx.consensus.read();
    let now = cx.env.clock.expiry_time();
    let routes = Routes::from_facts(&applied.facts, &cx.overlay().await);
    let keys: Vec<IpAddr> = routes
        .backends
        .iter()
        .filter_map(|b| b.persistence.as_ref())
        .map(|p| mask(client, p.mask_v4, p.mask_v6))
        .collect();
    let matches = |(k, e): &(&StickKey, &StickEntry)| keys.contains(&k.client) && e.is_alive(now);
    let stick = cx.consensus.sticky_sessions();
    let found = stick.iter().filter(matches).map(|(k, e)| {
        let names = applied.facts.server_name(e.server);
        let name = names.map_or_else(|| e.server.to_string(), |(b, s)| format!("{b}/{s}"));
        let view = routes.server(e.server);
        let usable = view.is_some_and(|(_, s)| s.accepts(ClientKind::Bound) && !s.is_silent());
        binding_info(k, e, name, usable, now)
    });
    let bindings: Vec<_> = found.collect();
    let pinned = routes.backends.iter();
    let pinned = pinned.filter_map(|b| pin_of(&applied.facts, b, client));
    // The log still names an owner that has released the VIP.
    let has_released = |c: &Controller| c.raft().leader == Some(c.me()) && c.holding().is_none();
    let has_active_node =
        applied.facts.config.is_failover_only() && cx.driver.ask(has_released).await == Some(false);
    Ok(pb::WhereisReply {
        may_be_old,
        bindings,
        pins: pinned.collect(),
        active_node: match &applied.facts.owner {
            Some(owner) if has_active_node => applied.facts.node_name(owner.node),
            _ => String::new(),
        },
        direct: choices(&applied.facts, &applied.stick, client, now),
        ..pb::WhereisReply::default()
    })
}
