//! The client of the `Meet` RPC, which compares cluster generations with peers: at startup, before
//! a recovery, and to inform nodes of an earlier generation.
//!
//! The peer may present any node certificate from a trusted CA, so a node with a different ID at a
//! member's address also counts.

use crate::channels::{self, IdlePolicy, client_tls};
use ha_core::base::id::NodeId;
use ha_core::base::time::Timestamp;
use ha_core::control::lineage::{ClusterLineage, PeerInfo};
use ha_core::state::Facts;
use ha_proto::consensus::consensus_client::ConsensusClient;
use ha_proto::consensus::{MeetReply, MeetRequest};
use ha_trust::store::TrustStore;
use ha_trust::tls::cause;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// A current or former member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerAddress {
    pub name: String,
    pub listen: SocketAddr,
}

/// What answered at an address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ContactResult {
    /// No agent of this cluster, with the reason.
    Unreachable(String),
    /// An agent of this cluster.
    Agent(NodeId, PeerInfo),
    /// An agent of this cluster that returned this error instead of an answer.
    Refused(String),
}

/// The peers that may know a later generation: other members and former members.
pub fn places(facts: &Facts, me: NodeId) -> Vec<PeerAddress> {
    let members = facts.members.values().filter(|m| m.id != me);
    let former = facts.recovery.iter().flat_map(|r| r.former.values());
    let members = members.map(|m| (&m.name, m.listen));
    let all = members.chain(former.map(|f| (&f.name, f.listen)));
    let peer = |(name, listen): (&String, _)| PeerAddress {
        name: name.clone(),
        listen,
    };
    all.map(peer).collect()
}

/// A request that carries this node's view of the cluster's lineage.
pub fn question(cluster: NodeId, known: &ClusterLineage) -> MeetRequest {
    let (by, at) = match &known.recovered {
        Some((_, by, at)) => (by.clone(), at.0),
        None => (String::new(), 0),
    };
    MeetRequest {
        cluster: cluster.0.as_bytes().to_vec(),
        generation: known.generation,
        recovered_by: by,
        recovered_at_ms: at,
        listen: String::new(),
        address: String::new(),
        fenced: false,
        recovered_from: known
            .recovered_from
            .map_or_else(Vec::new, |id| id.0.as_bytes().to_vec()),
    }
}

/// Queries all addresses concurrently, for at most `within`. Results keep the order of `places`.
pub async fn ask(
    trust: &Arc<TrustStore>,
    places: &[PeerAddress],
    question: &MeetRequest,
    within: Duration,
) -> Vec<(PeerAddress, ContactResult)> {
    let mut asking = JoinSet::new();
    for (number, peer) in places.iter().enumerate() {
        let (trust, at, question) = (trust.clone(), peer.listen, question.clone());
        asking.spawn(async move { (number, ask_one(&trust, at, question, within).await) });
    }
    let silent = ContactResult::Unreachable(format!("no answer within {within:?}"));
    let mut results: Vec<(PeerAddress, ContactResult)> =
        places.iter().map(|p| (p.clone(), silent.clone())).collect();
    while let Some(answer) = asking.join_next().await {
        if let Ok((number, answer)) = answer {
            results[number].1 = answer;
        }
    }
    results
}

/// How long a recovery waits for other nodes. It is longer than at startup, since safety matters more.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(3);

/// A node answers that a recovery or restore would replace.
#[derive(Debug)]
pub struct NotLost {
    peer: PeerAddress,
    answer: String,
    instead: &'static str,
}

impl std::fmt::Display for NotLost {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} is not lost: at {} {}. Nothing was changed. Either {}, or power that machine off and try again",
            self.peer.name, self.peer.listen, self.answer, self.instead
        )
    }
}

impl std::error::Error for NotLost {}

/// Contacts every node that could still be serving. Returns why each one is unreachable.
///
/// # Errors
/// A node answers. The message recommends `instead`.
pub async fn check_others_unreachable(
    trust: &Arc<TrustStore>,
    places: &[PeerAddress],
    question: &MeetRequest,
    instead: &'static str,
) -> Result<Vec<(PeerAddress, String)>, NotLost> {
    let mut unreachable = Vec::new();
    for (peer, result) in ask(trust, places, question, CONTACT_TIMEOUT).await {
        let answer = match result {
            ContactResult::Unreachable(why) => {
                unreachable.push((peer, why));
                continue;
            }
            ContactResult::Agent(_, met) => format!(
                "an agent answers as {} (generation {})",
                met.name, met.known.generation
            ),
            ContactResult::Refused(answer) => format!("an agent answers: {answer}"),
        };
        return Err(NotLost {
            peer,
            answer,
            instead,
        });
    }
    Ok(unreachable)
}

async fn ask_one(
    trust: &Arc<TrustStore>,
    at: SocketAddr,
    question: MeetRequest,
    within: Duration,
) -> ContactResult {
    let cluster = question.cluster.clone();
    let channel =
        match channels::channel(&at.to_string(), None, client_tls(trust), IdlePolicy::Closed) {
            Ok(channel) => channel,
            Err(e) => return ContactResult::Unreachable(cause(&e)),
        };
    let mut client = ConsensusClient::new(channel);
    match tokio::time::timeout(within, client.meet(question)).await {
        Err(_) => ContactResult::Unreachable(format!("no answer within {within:?}")),
        // A transport error: the peer is unreachable or its certificate is not trusted.
        Ok(Err(status)) if std::error::Error::source(&status).is_some() => {
            ContactResult::Unreachable(cause(&status))
        }
        Ok(Err(status)) => ContactResult::Refused(status.message().to_owned()),
        Ok(Ok(reply)) => {
            let reply = reply.into_inner();
            if reply.cluster != cluster {
                return ContactResult::Unreachable(
                    "the agent at this address belongs to another cluster".to_owned(),
                );
            }
            parse_reply(reply).unwrap_or_else(|| ContactResult::Refused("invalid reply".to_owned()))
        }
    }
}

fn parse_reply(reply: MeetReply) -> Option<ContactResult> {
    let node = NodeId::from_slice(&reply.node)?;
    let recovered = match reply.recovered_by.is_empty() {
        true => None,
        false => Some((
            NodeId::from_slice(&reply.recovered_node)?,
            reply.recovered_by,
            Timestamp(reply.recovered_at_ms),
        )),
    };
    let known = ClusterLineage {
        generation: reply.generation,
        recovered,
        recovered_from: None,
    };
    let (name, removed) = (reply.name, reply.removed);
    Some(ContactResult::Agent(
        node,
        PeerInfo {
            name,
            known,
            removed,
            original: reply.original.parse().ok(),
        },
    ))
}

/// Keeps only the answers from agents of this cluster.
pub fn agents(results: Vec<(PeerAddress, ContactResult)>) -> Vec<PeerInfo> {
    let agent = |(_, results)| match results {
        ContactResult::Agent(_, met) => Some(met),
        _ => None,
    };
    results.into_iter().filter_map(agent).collect()
}
