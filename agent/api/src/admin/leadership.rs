//! Moves the leadership, and with it the virtual IPs, to another node.

use crate::context::Context;
use crate::context::quorum::slow_disks;
use crate::error::RequestError;
use ha_core::base::id::NodeId;
use ha_core::control::controller::{Event, HandoverReason, Urgency};
use ha_proto::control as pb;
use std::time::Duration;

/// How long to wait for another node to become leader.
const HANDOVER_WITHIN: Duration = Duration::from_secs(5);
/// The same while an election runs or a disk is slow. `ha-cli move-leader` waits for 45 s.
const SLOW_HANDOVER_WITHIN: Duration = Duration::from_secs(40);

/// Whether this node leaves the cluster, in which case any successor will do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeavesCluster {
    Yes,
    No,
}

pub(crate) async fn hand_over(
    cx: &Context,
    by: &str,
    leaving: LeavesCluster,
) -> Result<NodeId, RequestError> {
    let target = cx.driver.ask(move |c| match leaving {
        LeavesCluster::Yes => c.successor(Urgency::Forced),
        LeavesCluster::No => c.successor_for_user(),
    });
    let target = target.await.flatten();
    let to = target.ok_or_else(|| RequestError::failed_precondition("no other node can take over: it must be a reachable voter in the ready state with a working proxy (see `ha-cli status`)"))?;
    move_to(cx, to, by).await
}

/// Starts a handover and waits until another node leads.
async fn move_to(cx: &Context, to: NodeId, by: &str) -> Result<NodeId, RequestError> {
    let by = if by.is_empty() { "an operator" } else { by };
    let order = Event::MoveLeader {
        to: Some(to),
        reason: HandoverReason::Operator(by.to_owned()),
    };
    let term = cx.consensus.raft_status().term;
    if !cx.driver.send_reliably(order).await {
        return Err(RequestError::unavailable("the agent is stopping"));
    }
    let began = cx.env.clock.now();
    let mut limit = HANDOVER_WITHIN;
    loop {
        cx.env.clock.sleep(Duration::from_millis(5)).await;
        let raft = cx.consensus.raft_status();
        let leader = raft.leader;
        if let Some(leader) = leader.filter(|l| *l != cx.member.id) {
            return Ok(leader);
        }
        if limit == SLOW_HANDOVER_WITHIN && leader.is_some() && raft.term > term {
            return Err(RequestError::aborted(format!(
                "leadership was not moved: {} won the election again",
                cx.member.name
            )));
        }
        if cx.env.clock.now() < began + limit {
            continue;
        }
        let slow = cx.driver.ask(slow_disks).await;
        let may_succeed = slow.is_some_and(|slow| leader.is_none() || !slow.is_empty());
        if limit == SLOW_HANDOVER_WITHIN || !may_succeed {
            return Err(RequestError::deadline_exceeded(format!(
                "the handover has begun, but no other node took over within {limit:?}: check `ha-cli status`"
            )));
        }
        limit = SLOW_HANDOVER_WITHIN;
    }
}

pub(crate) async fn move_leader(
    cx: &Context,
    r: pb::MoveLeaderRequest,
) -> Result<pb::MoveLeaderReply, RequestError> {
    let began = cx.env.clock.now();
    if let Some(moved) = earlier_move(cx, &r)? {
        return Ok(moved);
    }
    let to = if r.to.is_empty() {
        hand_over(cx, &r.by, LeavesCluster::No).await?
    } else {
        let member = cx.find_member(&r.to)?;
        if member.id == cx.member.id {
            return Ok(pb::MoveLeaderReply {
                from: member.name.clone(),
                to: member.name,
                took_ms: 0,
            });
        }
        let id = member.id;
        let able = cx.driver.ask(move |c| c.may_take_over(id)).await;
        able.ok_or_else(|| RequestError::failed_precondition("the agent is stopping"))?
            .map_err(|why| RequestError::failed_precondition(why.to_string()))?;
        let leads = move_to(cx, id, &r.by).await?;
        if leads != id {
            let other = cx.consensus.facts().node_name(leads);
            return Err(RequestError::aborted(format!(
                "{} did not take over in time; {other} is the leader",
                member.name
            )));
        }
        leads
    };
    let took = cx.env.clock.now().saturating_since(began);
    let facts = cx.consensus.facts();
    Ok(pb::MoveLeaderReply {
        from: cx.member.name.clone(),
        to: facts.node_name(to),
        took_ms: took.as_millis() as u64,
    })
}

/// Handles a late or repeated request, which must not move the leadership a second time.
/// Returns `None` if the leader and term are as expected, or the request names none.
fn earlier_move(
    cx: &Context,
    r: &pb::MoveLeaderRequest,
) -> Result<Option<pb::MoveLeaderReply>, RequestError> {
    let (own, term) = (&cx.member.name, cx.consensus.raft_status().term);
    if r.from.is_empty() || (r.from == *own && r.expect_term == term) {
        return Ok(None);
    }
    if r.from == *own || (!r.to.is_empty() && r.to != *own) {
        return Err(RequestError::aborted(format!(
            "leadership was not moved: the request was made while {} led term {}, but {own} leads term {term}",
            r.from, r.expect_term
        )));
    }
    Ok(Some(pb::MoveLeaderReply {
        from: r.from.clone(),
        to: own.clone(),
        took_ms: 0,
    }))
}
