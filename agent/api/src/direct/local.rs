//! Lists and resets the direct connections of this node's servers, at the leader's request.

use crate::context::Context;
use crate::error::RequestError;
use crate::validate::{client_address, optional, sessions_limit};
use ha_core::base::id::{NodeId, ServerId};
use ha_core::base::units::millis;
use ha_core::model::{ForwardMode, Frontend, Protocol};
use ha_core::routing::direct::DirectConnection;
use ha_core::routing::view::Routes;
use ha_core::state::Facts;
use ha_core::state::direct::{DirectHost, Phase};
use ha_core::state::overlay::Overlay;
use ha_proto::control as pb;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

/// Marks the ID of a direct connection. The proxy's IDs are smaller, and every ID stays exact in
/// JSON parsers that use doubles.
const DIRECT_ID: u64 = 1 << 52;
/// The low bits of an ID, which come from the socket. The 16 above them come from the server.
const COOKIE_BITS: u32 = 36;
const SERVER_MASK: u64 = 0xffff;
/// The name of a server that still has connections after its removal from the configuration.
const REMOVED: &str = "(removed)";

/// A server runs on one node, so its part makes the ID unique in the cluster.
pub(super) fn session_id(server: ServerId, cookie: u64) -> u64 {
    let server = u64::from(server.0) & SERVER_MASK;
    DIRECT_ID | (server << COOKIE_BITS) | (cookie & ((1 << COOKIE_BITS) - 1))
}

/// Whether `id` has the form of a direct connection's ID.
pub(super) const fn is_direct_id(id: u64) -> bool {
    id >> DIRECT_ID.trailing_zeros() == 1
}

/// Whether `id` can be that of a connection to `server`.
pub(super) fn is_id_on(id: u64, server: ServerId) -> bool {
    id >> COOKIE_BITS == session_id(server, 0) >> COOKIE_BITS
}

/// Returns `backend/server` for an entry of the table.
pub(super) fn server_path(facts: &Facts, id: ServerId) -> String {
    let entry = facts.direct.servers.get(&id);
    let removed = (entry.map_or("", |entry| entry.backend.as_str()), REMOVED);
    let (backend, server) = facts.server_name(id).unwrap_or(removed);
    format!("{backend}/{server}")
}

/// A connection with the frontend and the server that it belongs to.
pub(super) struct Found<'a> {
    id: u64,
    connection: DirectConnection,
    frontend: &'a Frontend,
    server: ServerId,
}

/// The connections that match the request, in the order of their IDs.
pub(super) fn select<'a>(
    (facts, routes): (&Facts, &'a Routes),
    me: NodeId,
    r: &pb::DirectSessionsRequest,
    connections: Vec<DirectConnection>,
) -> Result<Vec<Found<'a>>, RequestError> {
    let client = optional(&r.client, client_address)?.map(|client| client.to_canonical());
    let mut servers: BTreeMap<&str, ServerId> = BTreeMap::new();
    let entries = facts.direct.servers.iter();
    for (id, entry) in entries.filter(|(_, e)| e.host == DirectHost::Node(me)) {
        // During a rename, two entries stand for the same sockets.
        let known = servers.entry(&entry.backend).or_insert(*id);
        if !matches!(entry.phase, Phase::Leaving | Phase::Closing) {
            *known = *id;
        }
    }
    let place = |connection: DirectConnection| {
        let frontend = &routes.frontend_at(Protocol::Tcp, connection.local)?.spec;
        let server = *servers.get(frontend.backend.as_str())?;
        frontend.is_direct().then_some(Found {
            id: session_id(server, connection.cookie),
            connection,
            frontend,
            server,
        })
    };
    let is_wanted = |found: &Found<'_>| {
        let is_from = |client: IpAddr| found.connection.client.ip().to_canonical() == client;
        client.is_none_or(is_from)
            && r.server_id.is_none_or(|id| id == found.server.0)
            && (r.id == 0 || r.id == found.id)
    };
    let found = connections.into_iter().filter_map(place);
    let mut found: Vec<Found<'_>> = found.filter(is_wanted).collect();
    found.sort_unstable_by_key(|found| found.id);
    Ok(found)
}

pub(super) fn describe(facts: &Facts, node: &str, found: &Found<'_>) -> pb::SessionInfo {
    let DirectConnection { client, local, .. } = found.connection;
    let name = facts.server_name(found.server).map(|(_, server)| server);
    let entry = facts.direct.servers.get(&found.server);
    let address = entry.and_then(|e| Some(SocketAddr::new(e.address?, local.port())));
    pb::SessionInfo {
        id: found.id,
        client: SocketAddr::new(client.ip().to_canonical(), client.port()).to_string(),
        frontend: found.frontend.name.clone(),
        port: u32::from(local.port()),
        backend: found.frontend.backend.clone(),
        server: name.unwrap_or(REMOVED).to_owned(),
        server_address: address.map_or_else(String::new, |a| a.to_string()),
        age_ms: 0,
        bytes_in: found.connection.bytes_in,
        bytes_out: found.connection.bytes_out,
        protocol: Protocol::Tcp.word().to_owned(),
        forward: ForwardMode::Direct.word().to_owned(),
        node: node.to_owned(),
        idle_ms: millis(found.connection.idle),
    }
}

pub(crate) async fn sessions(
    cx: &Context,
    r: pb::DirectSessionsRequest,
) -> Result<pb::SessionsReply, RequestError> {
    let kernel = cx.env.addresses.forwarding()?;
    let connections = kernel.connections().await?;
    let facts = cx.consensus.facts();
    let routes = Routes::from_facts(&facts, &Overlay::default());
    let found = select((&facts, &routes), cx.member.id, &r, connections)?;
    let page = found.iter().take(sessions_limit(r.limit));
    Ok(pb::SessionsReply {
        sessions: page.map(|f| describe(&facts, &cx.member.name, f)).collect(),
        total: found.len() as u64,
        ..pb::SessionsReply::default()
    })
}

/// The leader has recorded the event.
pub(crate) async fn end_sessions(
    cx: &Context,
    r: pb::DirectSessionsRequest,
) -> Result<pb::EndSessionsReply, RequestError> {
    if r.id == 0 && r.server_id.is_none() {
        return Err(RequestError::invalid_argument(
            "specify a session ID or a server",
        ));
    }
    let kernel = cx.env.addresses.forwarding()?;
    let connections = kernel.connections().await?;
    let facts = cx.consensus.facts();
    let routes = Routes::from_facts(&facts, &Overlay::default());
    let found = select((&facts, &routes), cx.member.id, &r, connections)?;
    let reset = kernel.reset(found.into_iter().map(|f| f.connection).collect());
    Ok(pb::EndSessionsReply {
        ended: reset.await? as u64,
        missing: Vec::new(),
    })
}
