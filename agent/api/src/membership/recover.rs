//! `ha-cli recover`: makes this node the only member while its agent keeps serving.

use super::{Membership, meet};
use crate::context::{BY_MAX, Context};
use crate::error::RequestError;
use crate::validate::fits;
use ha_core::control::controller::Controller;
use ha_core::control::recovery_guards::{RecoveryRefusal, check_named, check_node, other_names};
use ha_core::control::revert_guard::SegmentProbe;
use ha_node::recovery::StoredState;
use ha_node_transport::lineage::{self, check_others_unreachable, places};
use ha_proto::control as pb;
use std::fmt::Display;
use std::io;
use std::time::Duration;

/// How long the reply waits until the node accepts changes and has stored those in its memory.
const READY_WITHIN: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(50);

impl Membership {
    pub(crate) async fn recover(
        &self,
        r: pb::RecoverRequest,
    ) -> Result<pb::RecoverReply, RequestError> {
        fits("`by`", &r.by, BY_MAX)?;
        let _guard = self.lock.take("a recovery".to_owned())?;
        let cx = &*self.cx;
        let disk = read_checked(cx, &r).await?;
        check_alone(cx, &disk).await?;
        if r.dry_run {
            return Ok(describe(cx, &disk));
        }
        drop(disk);
        let closed = cx.consensus.close_log().await.map_err(failed)?;
        // The log could grow until it was closed.
        let disk = read_checked(cx, &r).await?;
        let (reply, now, by) = (describe(cx, &disk), cx.env.clock.wall(), r.by.clone());
        let first = blocking(move || closed.next_generation(disk, now, &by)).await?;
        cx.consensus.begin_generation(first).await.map_err(failed)?;
        tracing::warn!(
            generation = reply.generation,
            by = r.by,
            "recovered the cluster with this node as its only member"
        );
        let deadline = cx.env.clock.now() + READY_WITHIN;
        while !is_ready(cx).await {
            if cx.env.clock.now() >= deadline {
                return Err(RequestError::aborted(
                    "the cluster is recovered, but this node is not ready for changes yet: see `ha-cli status` and the agent's log",
                ));
            }
            cx.env.clock.sleep(POLL).await;
        }
        Ok(reply)
    }
}

/// Reads the whole log, because its uncommitted end may have acknowledged changes.
async fn read_checked(cx: &Context, r: &pb::RecoverRequest) -> Result<StoredState, RequestError> {
    let store = cx.env.store.clone();
    let disk = blocking(move || StoredState::read(&*store)).await?;
    let (facts, me) = (&disk.state.facts, cx.member.id);
    check_node(facts, &disk.voters(), me, cx.member.role).map_err(|why| match why {
        RecoveryRefusal::OnlyVoter => refused(format!(
            "{why}: to replace a lost node, run `ha-cli token create --replace NAME`"
        )),
        why => refused(why),
    })?;
    check_named(&other_names(facts, me), &r.switched_off).map_err(refused)?;
    Ok(disk)
}

/// Looks for any sign of another running node. The survey ignores this machine's own answer.
async fn check_alone(cx: &Context, disk: &StoredState) -> Result<(), RequestError> {
    let (facts, me) = (&disk.state.facts, cx.member.id);
    let question = lineage::question(facts.cluster_id, &meet::cluster_lineage(cx));
    let (places, instead) = (places(facts, me), "follow the advice of `ha-cli status`");
    let (members, segment) = tokio::join!(
        check_others_unreachable(&cx.trust, &places, &question, instead),
        cx.env.addresses.survey(Vec::new())
    );
    members.map_err(refused)?;
    let now = cx.env.clock.now();
    let obstacle = move |c: &Controller| {
        if segment == SegmentProbe::Claimed || c.heard_survivor(now).is_some() {
            Some("another machine answers for the virtual IP: power it off")
        } else if !c.has_lost_quorum(now) {
            Some("this node had quorum a moment ago: check `ha-cli status`")
        } else if c.report_of(me).is_some_and(|own| own.cannot_write) {
            Some(
                "this node cannot write its Raft log: free space in its data directory, restart the agent if a write has failed",
            )
        } else {
            None
        }
    };
    match cx.driver.ask(obstacle).await {
        None => Err(RequestError::unavailable("the agent is stopping")),
        Some(Some(why)) => Err(refused(format!(
            "{why}, and try again. Nothing was changed"
        ))),
        Some(None) => Ok(()),
    }
}

async fn is_ready(cx: &Context) -> bool {
    let now = cx.env.clock.now();
    cx.driver.ask(move |c| c.is_current(now)).await == Some(true)
        && !cx.is_survivor()
        && !cx.consensus.has_local_changes()
}

fn describe(cx: &Context, disk: &StoredState) -> pb::RecoverReply {
    let (facts, last) = (&disk.state.facts, disk.last.unwrap_or_default());
    pb::RecoverReply {
        cluster: facts.config.name.clone(),
        name: cx.member.name.clone(),
        generation: facts.generation() + 1,
        last_term: last.term,
        last_index: last.index,
        last_ms: disk.last_at.0,
        bindings: cx.consensus.sticky_sessions().len() as u64,
        switched_off: Vec::from_iter(other_names(facts, cx.member.id)),
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, RequestError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(failed)?.map_err(failed)
}

fn refused(why: impl Display) -> RequestError {
    RequestError::failed_precondition(why.to_string())
}

fn failed(error: impl Display) -> RequestError {
    RequestError::aborted(format!("the recovery did not finish: {error}"))
}
