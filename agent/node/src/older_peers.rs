//! Finds the members that run an older release, before a node with old data starts.

use crate::environment::{Call, CallTarget, Peers};
use futures_util::future::join_all;
use ha_core::base::id::NodeId;
use ha_core::base::version::{CURRENT, RecordVersion};
use ha_core::control::lease::Lease;
use ha_core::model::Member;
use ha_core::state::Facts;
use std::time::Duration;

/// The names of the other members that answer `within` that time and lack the newest version.
pub async fn find(peers: &dyn Peers, facts: &Facts, me: NodeId, within: Duration) -> Vec<String> {
    let others = facts.members.values().filter(|member| member.id != me);
    let answers = join_all(others.map(|member| name_if_older(peers, member, within))).await;
    answers.into_iter().flatten().collect()
}

async fn name_if_older(peers: &dyn Peers, member: &Member, within: Duration) -> Option<String> {
    // No voter grants a lease of term 0. Every release reads it, and answers with its versions.
    let ping = Lease {
        term: 0,
        sent: Default::default(),
    };
    let body = ha_format::encode_message(RecordVersion::FIRST, CURRENT, &ping).ok()?;
    let to = CallTarget {
        node: member.id,
        at: member.listen.to_string(),
    };
    let reply = peers.call(to, Call::Lease, body, within).await.ok()?;
    let supported = ha_format::sender_versions(&reply)?;
    (supported.max < CURRENT.max).then(|| member.name.clone())
}
