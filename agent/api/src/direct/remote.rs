//! Asks the servers' nodes, on the leader, to list or reset their direct connections.

use super::counts::{RECEIVE_ONLY, gets_packets};
use super::local::{self, is_direct_id, is_id_on, server_path};
use crate::context::Context;
use crate::error::RequestError;
use crate::member_client::{MemberError, Members, UNREACHABLE};
use futures_util::future::join_all;
use ha_core::base::id::{NodeId, ServerId};
use ha_core::control::controller::Controller;
use ha_core::state::Facts;
use ha_core::state::direct::DirectHost;
use ha_proto::Message;
use ha_proto::control as pb;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// How long a node has to answer. Ending sessions takes two calls, and `ha-cli` waits longer.
const MEMBER_WITHIN: Duration = Duration::from_secs(2);
/// Limit on concurrent queries, because each makes every node list its sockets.
const QUERIES_MAX: usize = 4;
/// Largest reply of a node, in bytes. A full page with the longest names has half as many.
const REPLY_MAX: usize = 8 << 20;

/// The servers that a request concerns.
#[derive(Debug, Default)]
pub(super) struct Recipients {
    /// Each node to ask, with those of its servers that can have working connections.
    pub(super) nodes: BTreeMap<NodeId, Vec<ServerId>>,
    /// The receive-only servers.
    pub(super) missing: Vec<pb::MissingSessions>,
}

impl Recipients {
    pub(super) fn of(facts: &Facts, r: &pb::DirectSessionsRequest) -> Recipients {
        let mut found = Recipients::default();
        for (id, entry) in &facts.direct.servers {
            let has_session = r.id == 0 || (is_direct_id(r.id) && is_id_on(r.id, *id));
            if !has_session || r.server_id.is_some_and(|wanted| wanted != id.0) {
                continue;
            }
            match entry.host {
                DirectHost::Node(node) => {
                    let servers = found.nodes.entry(node).or_default();
                    servers.extend(gets_packets(entry).then_some(*id));
                }
                _ if gets_packets(entry) && r.id == 0 => found.missing.push(pb::MissingSessions {
                    server: server_path(facts, *id),
                    node: String::new(),
                    why: RECEIVE_ONLY.to_owned(),
                }),
                _ => {}
            }
        }
        found
    }

    /// Takes the result of each node, in the order of `nodes`. Returns the replies, and the servers
    /// that they leave out.
    pub(super) fn gather<A>(
        self,
        facts: &Facts,
        results: Vec<Result<A, String>>,
    ) -> (Vec<A>, Vec<pb::MissingSessions>) {
        let (mut replies, mut missing) = (Vec::new(), self.missing);
        for ((node, servers), result) in self.nodes.into_iter().zip(results) {
            match result {
                Ok(reply) => replies.push(reply),
                Err(why) => missing.extend(servers.into_iter().map(|id| pb::MissingSessions {
                    server: server_path(facts, id),
                    node: facts.node_name(node),
                    why: why.clone(),
                })),
            }
        }
        (replies, missing)
    }
}

/// The direct connections of the cluster.
pub(crate) struct DirectSessions {
    cx: Arc<Context>,
    members: Members,
    queries: Semaphore,
}

impl DirectSessions {
    pub(crate) fn new(cx: Arc<Context>) -> Self {
        DirectSessions {
            members: Members::new(cx.clone()),
            cx,
            queries: Semaphore::new(QUERIES_MAX),
        }
    }

    /// Each node contributes up to `r.limit` sessions.
    pub(crate) async fn list(&self, r: &pb::DirectSessionsRequest) -> Vec<pb::SessionsReply> {
        let own = || local::sessions(&self.cx, r.clone());
        let (mut replies, missing) = self.ask("DirectSessionsOfNode", r, own).await;
        replies.push(pb::SessionsReply {
            missing,
            ..pb::SessionsReply::default()
        });
        replies
    }

    pub(crate) async fn end(&self, r: &pb::DirectSessionsRequest) -> pb::EndSessionsReply {
        let own = || local::end_sessions(&self.cx, r.clone());
        let (replies, missing) = self.ask("EndDirectSessionsOfNode", r, own).await;
        let ended = replies.iter().map(|reply| reply.ended);
        pb::EndSessionsReply {
            ended: ended.fold(0, u64::saturating_add),
            missing,
        }
    }

    async fn ask<A: Message + Default, F: Future<Output = Result<A, RequestError>>>(
        &self,
        method: &str,
        r: &pb::DirectSessionsRequest,
        own: impl Fn() -> F,
    ) -> (Vec<A>, Vec<pb::MissingSessions>) {
        let (cx, facts) = (&self.cx, self.cx.consensus.facts());
        let recipients = Recipients::of(&facts, r);
        if recipients.nodes.is_empty() {
            return (Vec::new(), recipients.missing);
        }
        let _turn = self.queries.acquire().await;
        let unreachable = cx.driver.ask(Controller::unreachable).await;
        let (unreachable, own) = (&unreachable.unwrap_or_default(), &own);
        let nodes: Vec<NodeId> = recipients.nodes.keys().copied().collect();
        let results = nodes.into_iter().map(|node| async move {
            if node == cx.member.id {
                own().await.map_err(|error| error.text)
            } else if unreachable.contains(&node) {
                Err(UNREACHABLE.to_owned())
            } else {
                let reply = self.call(node, method, r.clone()).await;
                reply.map_err(|error| error.to_string())
            }
        });
        let results = join_all(results).await;
        recipients.gather(&facts, results)
    }

    async fn call<A: Message + Default>(
        &self,
        node: NodeId,
        method: &str,
        r: pb::DirectSessionsRequest,
    ) -> Result<A, MemberError> {
        let client = self.members.client(node)?.with_reply_max(REPLY_MAX);
        Ok(client.call_within(method, r, MEMBER_WITHIN).await?)
    }
}

/// Joins lists into one of at most `limit` sessions. The lists take turns, so that a short page
/// shows every node.
pub(crate) fn merge(parts: Vec<pb::SessionsReply>, limit: usize) -> pb::SessionsReply {
    let mut all = pb::SessionsReply::default();
    let mut ranked = Vec::new();
    for (part, list) in parts.into_iter().enumerate() {
        all.total = all.total.saturating_add(list.total);
        all.missing.extend(list.missing);
        let sessions = list.sessions.into_iter().take(limit).enumerate();
        ranked.extend(sessions.map(|(rank, session)| (rank, part, session)));
    }
    ranked.sort_by_key(|(rank, ..)| *rank);
    ranked.truncate(limit);
    ranked.sort_by_key(|(_, part, _)| *part);
    all.sessions = ranked.into_iter().map(|(.., session)| session).collect();
    all
}
