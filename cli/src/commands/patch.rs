//! `patch` and `return`: take a whole machine out of service, and put it back.

use std::time::Duration;

use ha_admin_client::states;
use ha_core::base::units::millis;
use ha_os::process::StopSignal;
use ha_proto::control::{SetStateRequest, StatusReply};
use ha_proto::{Machine, MachinePhase};
use serde_json::json;

use super::stale::{mark_in_memory, note_if_in_memory};
use super::wait::{from_leader, from_owner, wait_on};
use super::{Context, leader, state};
use crate::args::{PatchArgs, ReturnArgs};
use crate::exit::{Exit, Failure};
use crate::output::Progress;

/// How long the virtual IP and the vote may take to move after the drain.
const HANDOVER: Duration = Duration::from_secs(60);

pub(super) async fn empty(ctx: &mut Context, args: PatchArgs) -> Result<Exit, Failure> {
    let status = ctx.cluster.status().await?;
    let machine = find(&status, &args.target)?;
    if machine.name == status.holder {
        leader::warn_of_resets(ctx, &status, &machine.name);
    }
    let mut drains = Vec::new();
    // In a request, 0 means no deadline.
    for request in machine.patch_requests(millis(args.deadline).max(1)) {
        let request = SetStateRequest {
            reason: args.reason.clone(),
            force: args.force,
            yes: args.yes.yes,
            ..request
        };
        match state::set(ctx, request).await {
            Ok(reply) => drains.push(reply.began_ms),
            Err(refusal) if drains.is_empty() => return Err(refusal),
            Err(refusal) => {
                for undo in machine.undo_requests() {
                    state::set(ctx, undo).await?;
                }
                return Err(refusal);
            }
        }
    }
    // Exit code 3 must mean that the machine is empty.
    let unfinished = |mut failure: Failure| {
        if failure.exit == Exit::Deadline {
            failure.exit = Exit::Refused;
        }
        failure
    };
    let limit = args.deadline.saturating_add(HANDOVER);
    follow(ctx, &machine.name, &[MachinePhase::Draining], limit)
        .await
        .map_err(unfinished)?;
    let handover = [
        MachinePhase::Draining,
        MachinePhase::OwnsVip,
        MachinePhase::NeededForQuorum,
    ];
    let after = follow(ctx, &machine.name, &handover, HANDOVER)
        .await
        .map_err(unfinished)?;
    let was_cut = after
        .ended_drains
        .iter()
        .any(|end| drains.contains(&end.began_ms) && end.end == "deadline");
    report(
        ctx,
        &find(&after, &machine.name)?,
        MachinePhase::Empty,
        false,
    )?;
    if !ctx.out.is_json() {
        ctx.out
            .line(&format!("next: ha-cli return {}", machine.name))?;
    }
    match was_cut {
        true => Err(Failure::new(
            Exit::Deadline,
            "the deadline closed the remaining sessions",
        )),
        false => Ok(Exit::Done),
    }
}

pub(super) async fn put_back(ctx: &mut Context, args: ReturnArgs) -> Result<Exit, Failure> {
    let status = ctx.cluster.status().await?;
    let machine = find(&status, &args.target)?;
    refuse_if_cut_off(&status, &machine.name)?;
    let (mut warmup_ms, mut in_memory) = (0, false);
    for request in machine.return_requests() {
        let reply = state::set(ctx, request).await?;
        warmup_ms = warmup_ms.max(reply.warmup_ms);
        in_memory |= reply.in_memory;
    }
    note_if_in_memory(in_memory);
    let limit = args
        .back_within
        .saturating_add(Duration::from_millis(warmup_ms));
    let after = follow(ctx, &machine.name, &[MachinePhase::Returning], limit).await?;
    report(
        ctx,
        &find(&after, &machine.name)?,
        MachinePhase::InService,
        in_memory,
    )?;
    super::rebalance::offer(ctx, &after)?;
    Ok(Exit::Done)
}

fn cut_off_failure(exit: Exit, message: String) -> Failure {
    Failure::new(exit, message).remedy("run `ha-cli return` on the node that serves the clients, or `ha-cli status` to see the cause")
}

fn refuse_if_cut_off(status: &StatusReply, machine: &str) -> Result<(), Failure> {
    if let Some(why) = status.return_refusal(machine) {
        return Err(cut_off_failure(Exit::Refused, why));
    }
    Ok(())
}

/// Ends the wait on a node that was cut off after it had accepted the change.
fn from_connected_owner(status: StatusReply) -> Result<StatusReply, Failure> {
    if let Some(why) = status.return_obstacle() {
        return Err(cut_off_failure(Exit::Unreachable, why));
    }
    from_owner(status)
}

fn find<'a>(status: &'a StatusReply, target: &str) -> Result<Machine<'a>, Failure> {
    let machine = Machine::find(status, target).ok_or_else(|| {
        Failure::new(Exit::NotFound, format!("unknown machine {target}"))
            .remedy("give a node, BACKEND/SERVER or a server's address from `ha-cli status`")
    })?;
    match machine.limitation() {
        Some(why) => Err(Failure::new(Exit::Refused, why)),
        None => Ok(machine),
    }
}

/// Shows progress while the machine is in one of the `pending` phases. Returns the last status.
async fn follow(
    ctx: &mut Context,
    name: &str,
    pending: &[MachinePhase],
    limit: Duration,
) -> Result<StatusReply, Failure> {
    let (mut stop, mut progress) = (StopSignal::listen()?, Progress::new(&ctx.out));
    let mut line = format!("{name} has not reached its new state yet");
    let is_for_person = ctx.is_for_person();
    let continues =
        |m: &Machine<'_>| m.phase() == MachinePhase::Unknown || pending.contains(&m.phase());
    let check = |status: &StatusReply, _| match Machine::find(status, name).filter(continues) {
        Some(machine) => {
            line = if is_for_person {
                states::of_machine(status, &machine)
            } else {
                machine.describe()
            };
            progress.show(&line, &line);
            None
        }
        None => Some(status.clone()),
    };
    let source = match pending {
        [MachinePhase::Returning] => from_connected_owner,
        _ => from_leader,
    };
    let end = wait_on(ctx, &mut stop, limit, source, check).await;
    progress.clear();
    end.map_err(|why| why.failure(&line, "run `ha-cli status` to follow it"))
}

fn report(
    ctx: &Context,
    machine: &Machine<'_>,
    goal: MachinePhase,
    in_memory: bool,
) -> Result<(), Failure> {
    if machine.phase() != goal {
        let remedy =
            "another command set the state of the node or of a server: see `ha-cli status`";
        return Err(Failure::new(Exit::Cancelled, machine.describe()).remedy(remedy));
    }
    if !ctx.out.is_json() {
        return ctx.say(&machine.describe());
    }
    let servers: Vec<String> = machine.servers.iter().map(|s| s.path()).collect();
    let result = json!({ "machine": machine.name, "result": goal, "servers": servers });
    ctx.out.json(&mark_in_memory(result, in_memory))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_proto::control::{Condition, NodeStatus};

    #[test]
    fn a_cut_off_only_voter_says_so() {
        let node = |name: &str, state: &str| NodeStatus {
            name: name.into(),
            state: state.into(),
            ..NodeStatus::default()
        };
        let condition = |kind: &str| Condition {
            kind: kind.into(),
            ..Condition::default()
        };
        for (other, conditions, machine, is_refused, ends_wait) in [
            ("unreachable", "vip-down", "b", true, true),
            ("unreachable", "vip-down", "a", false, true),
            ("unreachable", "vip-down segment-fault", "a", false, true),
            ("unreachable", "node-down", "b", false, false),
            ("learner", "vip-down", "b", false, false),
        ] {
            let status = StatusReply {
                answered_by: "a".into(),
                leader: "a".into(),
                nodes: vec![node("a", "leader"), node("b", other)],
                conditions: conditions.split(' ').map(condition).collect(),
                ..StatusReply::default()
            };
            assert_eq!(refuse_if_cut_off(&status, machine).is_err(), is_refused);
            assert_eq!(from_connected_owner(status).is_err(), ends_wait);
        }
    }
}
