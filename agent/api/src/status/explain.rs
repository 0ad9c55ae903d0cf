//! Explains why a virtual IP is where it is (`ha-cli explain vip`).

use crate::context::Context;
use crate::context::quorum::ControllerStatus;
use crate::error::RequestError;
use ha_core::base::id::NodeId;
use ha_core::control::controller::{NodeReport, RaftRole};
use ha_core::model::{Failback, Member};
use ha_core::state::Facts;
use ha_proto::control as pb;

pub(crate) async fn explain_vip(
    cx: &Context,
    r: pb::ExplainVipRequest,
) -> Result<pb::ExplainVipReply, RequestError> {
    let (now, snapshot, may_be_old) = cx.status_and_staleness().await?;
    let facts = cx.consensus.facts();
    let vips = facts.config.virtual_ips.iter();
    let vips = vips.filter(|v| r.name.is_empty() || v.name == r.name);
    let mut lines: Vec<String> = vips
        .map(|v| format!("{} ({}/{})", v.name, v.address, v.prefix))
        .collect();
    if lines.is_empty() {
        return Err(RequestError::not_found(if r.name.is_empty() {
            "no virtual_ip is configured".to_owned()
        } else {
            format!("unknown virtual IP {}: `ha-cli status` lists them", r.name)
        }));
    }
    let left = snapshot.lease_until.map(|u| u.saturating_since(now));
    let me = &cx.member.name;
    let leads = snapshot.raft.role == RaftRole::Leader;
    let survivor = snapshot.contact.survivor.map(|node| facts.node_name(node));
    if !leads || snapshot.quorum_lost {
        // The explanation itself says that the data may be stale.
        lines.extend(last_known_state(cx, &facts, &snapshot));
        return Ok(pb::ExplainVipReply {
            may_be_old: None,
            lines,
            holder: survivor.unwrap_or_default(),
        });
    }
    let confirmation = cx.consensus.history().confirmation();
    let unconfirmed = confirmation.describe(me);
    let owner = match &survivor {
        Some(name) => format!("{name} is serving without quorum"),
        None => "no VIP owner".to_owned(),
    };
    match (&facts.owner, left) {
        (Some(h), Some(left)) if h.node == cx.member.id => {
            lines.push(format!(
                "owned by {me} since {}, epoch {}: {}",
                h.since, h.epoch, h.reason
            ));
            lines.push(format!(
                "the lease is valid for another {} ms and is renewed by {} of {} voters",
                left.as_millis(),
                cx.voter_count() - snapshot.unreachable.len(),
                cx.voter_count()
            ));
            lines.push(format!("enforced by: {}", cx.env.addresses.fence()));
        }
        _ if unconfirmed.is_some() && !confirmation.may_claim() => lines.push(owner),
        _ => lines.push(format!(
            "{owner}: {me} is the leader, but {}",
            why_not_held(&facts, &snapshot, cx.member.id)
        )),
    }
    lines.extend(unconfirmed);
    lines.push(match &facts.config.failback {
            Failback::Never => "the VIP stays on its owner until that node fails or you move it (failback = \"never\")".to_owned(),
            Failback::Manual => "the VIP moves back only with `ha-cli move-leader` (failback = \"manual\")".to_owned(),
            Failback::Auto { prefer, hold_down } => format!("the VIP returns to {prefer} once that node has been healthy for {hold_down:?} (failback = \"auto\")"),
        });
    if facts.config.has_direct_frontend() {
        lines.push(format!(
            "direct frontends keep their connections when the VIP moves; a node takes over once its kernel has forwarding table {}",
            facts.direct.number
        ));
    }
    for m in facts.members.values().filter(|m| m.id != cx.member.id) {
        let why = why_candidate(&facts, &snapshot, m);
        lines.push(format!("{}: {why}", m.name));
    }
    let vip_owner = left.map(|_| me.clone()).or(survivor).unwrap_or_default();
    Ok(pb::ExplainVipReply {
        may_be_old,
        lines,
        holder: vip_owner,
    })
}

/// Explains what a follower, or a leader without quorum, last knew.
fn last_known_state(cx: &Context, facts: &Facts, snapshot: &ControllerStatus) -> Vec<String> {
    let now = cx.env.clock.now();
    let why = if snapshot.quorum_lost {
        cx.describe_quorum_loss(now, &snapshot.contact).message
    } else {
        format!("the leader does not respond to {}", cx.member.name)
    };
    if snapshot.contact.survivor.is_some() {
        let next = "the survivor keeps the VIP, and yields only to a leader with quorum that cannot hand over to it (on_quorum_loss = \"serve\")";
        return vec![why, next.to_owned()];
    }
    let unless = match facts.survivors_possible() {
        true => "another node has quorum or serves without it",
        false => "that node still has quorum",
    };
    let held = facts.owner.as_ref().map_or_else(
        || "last known VIP owner: none".to_owned(),
        |h| {
            format!(
                "last known VIP owner: {}; the VIP is down unless {unless}",
                facts.node_name(h.node)
            )
        },
    );
    vec![why, held]
}

fn why_not_held(facts: &Facts, snapshot: &ControllerStatus, me: NodeId) -> String {
    if let Some(to) = snapshot.handing_over_to {
        return format!("it is handing over to {}", facts.node_name(to));
    }
    if snapshot.raft.applied_term != snapshot.raft.term {
        return "it has not applied the Raft log of its term yet (check for a slow disk)"
            .to_owned();
    }
    match snapshot.reports.get(&me) {
        Some(r) if !r.eligible => r.why_not.clone(),
        Some(NodeReport {
            segment_fault: Some(fault),
            ..
        }) => fault.to_string(),
        Some(r) if lacks_direct_table(facts, r) => {
            "its kernel does not have the current forwarding table yet".to_owned()
        }
        _ if facts.survivors_possible() => {
            "it is waiting until no other node can be serving without quorum".to_owned()
        }
        _ => "a majority of the voters has not granted it the lease in time".to_owned(),
    }
}

fn lacks_direct_table(facts: &Facts, report: &NodeReport) -> bool {
    !facts.direct.is_empty() && report.direct.installed < facts.direct.number
}

fn why_candidate(facts: &Facts, snapshot: &ControllerStatus, m: &Member) -> String {
    if snapshot.successor == Some(m.id) {
        return "would take over".to_owned();
    }
    if snapshot.fenced.contains(&m.id) || snapshot.has_lost_its_log.contains(&m.id) {
        return "cannot take over: its data is stale, so it must rejoin".to_owned();
    }
    if snapshot.raft.learners.contains(&m.id) && !facts.survivors_possible() {
        return "cannot take over: a learner, not a voter".to_owned();
    }
    if snapshot.unreachable.contains(&m.id) {
        return "cannot take over: unreachable".to_owned();
    }
    if let Some(a) = facts.node_admin.get(&m.id) {
        return format!(
            "takes over only as a last resort: its state is set to {}",
            a.state.word()
        );
    }
    match snapshot.reports.get(&m.id) {
        Some(r) if !r.eligible => format!("cannot take over: {}", r.why_not),
        Some(_) => "could take over".to_owned(),
        None => "has not responded yet".to_owned(),
    }
}
