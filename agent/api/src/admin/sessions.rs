//! Lists and closes sessions, and publishes the signed endpoint list of a frontend.

use super::devices::{self, DeviceQuery, History, Usage};
use super::{carried, sticky};
use crate::context::Context;
use crate::direct::remote::{DirectSessions, merge};
use crate::error::RequestError;
use crate::journal::ClusterContacts;
use crate::validate::{client_address, network, optional, server_id, sessions_limit};
use crate::work_queue::WorkQueue;
use ha_core::base::time::Timestamp;
use ha_core::model::ForwardMode;
use ha_core::routing::endpoints;
use ha_core::routing::proxy_stats::{SessionFilter, SessionInfo};
use ha_core::routing::view::Routes;
use ha_core::state::command::Command;
use ha_core::state::overlay::Overlay;
use ha_proto::control as pb;
use ha_trust::jws::sign;
use std::sync::Arc;

/// Direct connections in the reply of `whereis`.
const WHEREIS_MAX: u32 = 100;
/// Default and largest number of devices per reply.
const DEVICES: u32 = 1000;
const DEVICES_MAX: u32 = 50_000;
/// The proxied sessions that one list of devices examines.
const EXAMINED_MAX: usize = 200_000;

/// Handles the RPCs that concern the proxied sessions and the direct connections of all nodes.
pub(crate) struct SessionService {
    cx: Arc<Context>,
    direct: DirectSessions,
    /// Sorts the devices, of which there can be millions.
    sorter: WorkQueue,
}

impl SessionService {
    pub(crate) fn new(cx: Arc<Context>) -> Self {
        SessionService {
            direct: DirectSessions::new(cx.clone()),
            sorter: WorkQueue::default(),
            cx,
        }
    }

    pub(crate) async fn list(
        &self,
        r: pb::SessionsRequest,
    ) -> Result<pb::SessionsReply, RequestError> {
        let may_be_old = self.cx.staleness().await?;
        let facts = self.cx.consensus.facts();
        let server = optional(&r.server, |name| server_id(&facts, name))?;
        let client = optional(&r.client, client_address)?;
        let limit = sessions_limit(r.limit);
        let mut parts = proxied(&self.cx, SessionFilter { client, server }, limit);
        let direct = pb::DirectSessionsRequest {
            client: r.client,
            server_id: server.map(|id| id.0),
            id: 0,
            limit: r.limit,
        };
        parts.extend(self.direct.list(&direct).await);
        Ok(pb::SessionsReply {
            may_be_old,
            ..merge(parts, limit)
        })
    }

    pub(crate) async fn devices(
        &self,
        r: pb::DevicesRequest,
    ) -> Result<pb::DevicesReply, RequestError> {
        self.list_devices(r, None).await
    }

    /// Adds what the connection history knows. The caller has audited the query.
    pub(crate) async fn devices_with_history(
        &self,
        r: pb::JournalRequest,
        wanted: pb::JournalDevices,
        contacts: ClusterContacts,
    ) -> Result<pb::DevicesReply, RequestError> {
        let list = pb::DevicesRequest {
            network: r.client,
            server: r.server,
            offset: wanted.offset,
            limit: r.limit,
        };
        let since = wanted.absent_since_ms;
        let history = History {
            contacts,
            absent_since: (since > 0).then_some(Timestamp(since)),
        };
        self.list_devices(list, Some(history)).await
    }

    async fn list_devices(
        &self,
        r: pb::DevicesRequest,
        history: Option<History>,
    ) -> Result<pb::DevicesReply, RequestError> {
        let cx = &self.cx;
        let may_be_old = cx.staleness().await?;
        let facts = cx.consensus.facts();
        let limit = if r.limit == 0 { DEVICES } else { r.limit };
        let network = optional(&r.network, network)?;
        let server = optional(&r.server, |name| server_id(&facts, name))?;
        let overlay = cx.overlay().await;
        let permit = self.sorter.reserve(true)?;
        let direct = self
            .direct
            .list(&pb::DirectSessionsRequest::default())
            .await;
        let mut direct = merge(direct, usize::MAX);
        let missing = std::mem::take(&mut direct.missing);
        // The sorter has a low priority, so it must not take the proxy's locks.
        let (own, own_total) = cx
            .data_plane
            .sessions(SessionFilter::default(), EXAMINED_MAX);
        let carried = carried::select(
            &cx.consensus.carry_over().next_owner.passed(),
            SessionFilter::default(),
        );
        let examined = (own.len() + direct.sessions.len()) as u64;
        let unexamined = direct
            .total
            .saturating_add(own_total as u64)
            .saturating_sub(examined);
        let query = DeviceQuery {
            network,
            server,
            offset: r.offset as usize,
            limit: limit.min(DEVICES_MAX) as usize,
            history,
            lacks_sessions: unexamined > 0 || !missing.is_empty(),
            now: cx.env.clock.wall(),
        };
        let stick = cx.consensus.sticky_sessions();
        let now = cx.env.clock.expiry_time();
        let list = move || {
            let routes = Routes::from_facts(&facts, &overlay);
            let proxied = own
                .into_iter()
                .chain(carried.iter().map(|s| s.info(&routes)));
            let direct = direct.sessions.iter().filter_map(|s| {
                Some(Usage::open(
                    s.client.parse().ok()?,
                    facts.server_id(&s.backend, &s.server),
                ))
            });
            let open = proxied
                .map(|s| Usage::open(s.client, s.server))
                .chain(direct);
            query.run(&facts, open.chain(devices::sticky(&routes, &stick, now)))
        };
        let (page, _) = self.sorter.run(permit, list).await?;
        Ok(pb::DevicesReply {
            may_be_old,
            missing,
            unexamined,
            ..page
        })
    }

    pub(crate) async fn whereis(
        &self,
        r: pb::WhereisRequest,
    ) -> Result<pb::WhereisReply, RequestError> {
        let found = sticky::whereis(&self.cx, &r).await?;
        let direct = pb::DirectSessionsRequest {
            client: r.client,
            limit: WHEREIS_MAX,
            ..pb::DirectSessionsRequest::default()
        };
        let open = merge(self.direct.list(&direct).await, sessions_limit(WHEREIS_MAX));
        Ok(pb::WhereisReply {
            connections: open.sessions,
            missing: open.missing,
            ..found
        })
    }

    /// Closes one session, or all sessions of a server. The event is recorded first.
    pub(crate) async fn end(
        &self,
        r: pb::EndSessionsRequest,
    ) -> Result<pb::EndSessionsReply, RequestError> {
        let cx = &self.cx;
        let server = match r.server.as_str() {
            "" if r.id == 0 => {
                return Err(RequestError::invalid_argument(
                    "specify a session ID, or BACKEND/SERVER to close all sessions of a server",
                ));
            }
            "" => None,
            name => Some(server_id(&cx.consensus.facts(), name)?),
        };
        let id = (r.id > 0).then_some(r.id);
        let request = pb::DirectSessionsRequest {
            client: String::new(),
            server_id: server.map(|id| id.0),
            id: r.id,
            limit: 1,
        };
        let direct = merge(self.direct.list(&request).await, 0);
        let next_owner = &cx.consensus.carry_over().next_owner;
        let filter = SessionFilter {
            client: None,
            server,
        };
        let mut carried = carried::select(&next_owner.passed(), filter);
        carried.retain(|session| id.is_none_or(|id| id == session.id));
        let found = direct
            .total
            .saturating_add(carried.len() as u64)
            .saturating_add(cx.data_plane.count_sessions(id, server) as u64);
        let text = match (id, found, direct.missing.first()) {
            (Some(id), 0, Some(pb::MissingSessions { node, why, .. })) => {
                return Err(RequestError::failed_precondition(format!(
                    "cannot close session 0x{id:x} on {node}: {why}"
                )));
            }
            (Some(_), 0, None) => {
                return Err(RequestError::not_found(
                    "session not found: it may have ended",
                ));
            }
            (None, 0, _) => {
                let missing = direct.missing;
                return Ok(pb::EndSessionsReply { ended: 0, missing });
            }
            (Some(id), ..) => format!("closed session 0x{id:x}"),
            (None, ..) => format!("closed {found} sessions of {}", r.server),
        };
        let kind = "sessions-ended".to_owned();
        cx.propose(&r.by, Command::Note { kind, text }).await?;
        for session in &carried {
            next_owner.kill(session.connection);
        }
        let proxied = (cx.data_plane.end_sessions(id, server) + carried.len()) as u64;
        let mut reply = match direct.total {
            0 => pb::EndSessionsReply {
                ended: 0,
                missing: direct.missing,
            },
            _ => self.direct.end(&request).await,
        };
        reply.ended = reply.ended.saturating_add(proxied);
        Ok(reply)
    }
}

/// The sessions of this node's proxy, and those of the former VIP owners.
fn proxied(cx: &Context, filter: SessionFilter, limit: usize) -> Vec<pb::SessionsReply> {
    let facts = cx.consensus.facts();
    let routes = Routes::from_facts(&facts, &Overlay::default());
    let (sessions, total) = cx.data_plane.sessions(filter, limit);
    let now = cx.env.clock.wall();
    let one = |s: SessionInfo, node: String| {
        let names = s.server.and_then(|id| facts.server_name(id));
        let (backend, server) = names.unwrap_or_default();
        let view = s.server.and_then(|id| routes.server(id));
        let address = view.and_then(|(_, v)| Some((v.address?, v.port)));
        pb::SessionInfo {
            id: s.id,
            protocol: s.protocol.word().to_owned(),
            client: s.client.to_string(),
            frontend: s.frontend,
            port: u32::from(s.local.port()),
            backend: backend.to_owned(),
            server: server.to_owned(),
            server_address: address.map_or_else(String::new, |(a, p)| {
                std::net::SocketAddr::new(a, p.unwrap_or(s.local.port())).to_string()
            }),
            age_ms: now.saturating_since(s.started).as_millis() as u64,
            bytes_in: s.bytes_in,
            bytes_out: s.bytes_out,
            forward: ForwardMode::Proxy.word().to_owned(),
            node,
            idle_ms: 0,
        }
    };
    let part = |sessions: Vec<pb::SessionInfo>, total: usize| pb::SessionsReply {
        sessions,
        total: total as u64,
        ..pb::SessionsReply::default()
    };
    let own = sessions.into_iter().map(|s| one(s, cx.member.name.clone()));
    let carried = carried::select(&cx.consensus.carry_over().next_owner.passed(), filter);
    let others = carried
        .iter()
        .take(limit)
        .map(|s| one(s.info(&routes), facts.node_name(s.node)));
    vec![
        part(own.collect(), total),
        part(others.collect(), carried.len()),
    ]
}

pub(crate) async fn endpoints(
    cx: &Context,
    r: pb::EndpointsRequest,
) -> Result<pb::EndpointsReply, RequestError> {
    let facts = cx.consensus.facts();
    let mut frontends = facts.config.frontends.iter();
    let frontend = frontends.find(|f| f.name == r.frontend).ok_or_else(|| {
        let names = facts.config.frontends.iter().map(|f| f.name.as_str());
        let names: Vec<&str> = names.collect();
        let there = match names.as_slice() {
            [] => "none is configured".to_owned(),
            names => format!("use one of {}", names.join(", ")),
        };
        let text = format!("unknown frontend {}: {there}", r.frontend);
        RequestError::not_found(text)
    })?;
    let overlay = cx.overlay().await;
    let endpoints = endpoints::of(&facts, &overlay, frontend).into_iter();
    let endpoint = |e: endpoints::Endpoint| pb::Endpoint {
        address: e.address.to_string(),
        port: e.port.map_or(0, u32::from),
        name: e.name,
        serves: e.serves,
    };
    let mut reply = pb::EndpointsReply {
        cluster: facts.config.name.clone(),
        frontend: frontend.name.clone(),
        at_ms: cx.env.clock.wall().0,
        endpoints: endpoints.map(endpoint).collect(),
        signed: String::new(),
    };
    let content = ha_proto::unsigned(&reply);
    let signed = sign(content.as_bytes(), &cx.trust.live().keyring);
    reply.signed = signed.map_err(|e| RequestError::internal(e.to_string()))?;
    Ok(reply)
}
