//! Runs a [maintenance operation](ha_admin_client::maintenance) on the leader or on a survivor.

use crate::admin::{check_state, plan, set_state};
use crate::context::{Context, Destination};
use crate::error::ErrorKind;
use ha_admin_client::maintenance::{Change, Operation};
use ha_proto::control as pb;
use tonic::Status;

pub(super) async fn run(
    cx: &Context,
    status: &pb::StatusReply,
    r: &pb::MaintainRequest,
    to: Destination,
) -> Result<pb::MaintainReply, Status> {
    let operation = Operation::new(status, r)?;
    let mut run = operation.start()?;
    // A refusal should find nothing changed. The undoing is left for a race.
    if let changes @ [_, _, ..] = operation.changes().as_slice() {
        for change in changes {
            if let Change::State(change) = change
                && cx
                    .earlier_result(cx.env.clock.wall(), change.asked.as_ref())
                    .is_none()
            {
                check_state(cx, change).await?;
            }
        }
    }
    while let Some(change) = run.next_change() {
        match change {
            Change::State(r) => run.on_state(set_state(cx, r, to).await.map_err(Status::from)),
            Change::Plan(r) => run.on_plan(plan(cx, r).await.map_err(Status::from)),
        }
    }
    run.finish()
}

/// Only the leader adds the refusals of its guards.
pub(super) async fn preview(
    cx: &Context,
    status: &pb::StatusReply,
    r: &pb::MaintainRequest,
) -> Result<pb::MaintainReply, Status> {
    let operation = Operation::new(status, r)?;
    let mut reply = operation.preview();
    if r.started.is_some() || reply.refusal.is_some() || !cx.is_leader() {
        return Ok(reply);
    }
    for change in operation.changes() {
        let Change::State(change) = change else {
            continue;
        };
        let Err(error) = check_state(cx, &change).await else {
            continue;
        };
        let overrule = match error.kind {
            ErrorKind::InvalidArgument => return Err(error.into()),
            ErrorKind::NeedsForce => "force",
            ErrorKind::Confirm => "yes",
            _ => "",
        };
        // `force` includes the confirmation, so it is the one to ask for.
        if reply.refusal.as_ref().is_none_or(|r| r.overrule == "yes") {
            reply.refusal = Some(pb::MaintainRefusal {
                text: error.text,
                overrule: overrule.to_owned(),
                lasting: false,
            });
        }
    }
    Ok(reply)
}
