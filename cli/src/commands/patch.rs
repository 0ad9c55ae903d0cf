//! `patch` and `return`: take a whole machine out of service, and put it back.

use std::time::Duration;

use ha_admin_client::states;
use ha_core::base::units::millis;
use ha_os::process::StopSignal;
use ha_proto::control::{SetStateReply, SetStateRequest, StatusReply};
use ha_proto::{Machine, MachinePhase};
use serde_json::json;

use super::stale::{mark_in_memory, note_if_in_memory};
use super::wait::{from_leader, from_owner, wait_on};
use super::{Context, choose_from, leader, state};
use crate::args::{PatchArgs, ReturnArgs};
use crate::exit::{Exit, Failure};
use crate::output::Progress;

pub(super) mod local;
mod reboot;
mod turns;

/// How long the virtual IP and the vote may take to move after the drain.
const HANDOVER: Duration = Duration::from_secs(60);

/// A patch that the cluster has accepted.
struct Started {
    machine: String,
    /// The start of each drain, which identifies its end in the status.
    drains: Vec<u64>,
}

pub(super) async fn empty(ctx: &mut Context, args: PatchArgs) -> Result<Exit, Failure> {
    if args.for_reboot {
        return reboot::prepare(ctx).await;
    }
    let target = local::target(ctx, args.target.as_deref()).await?;
    let Started { machine, drains } = match args.take_turns {
        Some(limit) => turns::start_in_turn(ctx, &target, &args, limit).await?,
        None => {
            let status = ctx.cluster.status().await?;
            start(ctx, &status, &find(&status, &target)?, &args).await?
        }
    };
    // Exit code 3 must mean that the machine is empty.
    let unfinished = |mut failure: Failure| {
        if failure.exit == Exit::Deadline {
            failure.exit = Exit::Refused;
        }
        failure
    };
    let limit = args.deadline.saturating_add(HANDOVER);
    follow(ctx, &machine, &[MachinePhase::Draining], limit)
        .await
        .map_err(unfinished)?;
    let handover = [
        MachinePhase::Draining,
        MachinePhase::OwnsVip,
        MachinePhase::NeededForQuorum,
    ];
    let after = follow(ctx, &machine, &handover, HANDOVER)
        .await
        .map_err(unfinished)?;
    let was_cut = after
        .ended_drains
        .iter()
        .any(|end| drains.contains(&end.began_ms) && end.end == "deadline");
    report(ctx, &find(&after, &machine)?, MachinePhase::Empty, false)?;
    if !ctx.out.is_json() {
        ctx.out.line(&format!("next: ha-cli return {machine}"))?;
    }
    match was_cut {
        true => Err(Failure::new(
            Exit::Deadline,
            "the deadline closed the remaining sessions",
        )),
        false => Ok(Exit::Done),
    }
}

async fn start(
    ctx: &mut Context,
    status: &StatusReply,
    machine: &Machine<'_>,
    args: &PatchArgs,
) -> Result<Started, Failure> {
    if machine.name == status.holder {
        leader::warn_of_move(ctx, status, &machine.name);
    }
    // In a request, 0 means no deadline.
    let mut requests = machine.patch_requests(millis(args.deadline).max(1));
    let mut undo = machine.undo_requests();
    if args.take_turns.is_some() && requests.len() > 1 && machine.return_requests().is_empty() {
        // The node's request decides the race for the turn, but comes last. A plain drain, which
        // moves neither devices nor the VIP, decides it before a loser empties any server.
        let of_node = |state: &str| SetStateRequest {
            target: machine.name.clone(),
            state: state.into(),
            ..SetStateRequest::default()
        };
        requests.insert(0, of_node("drain"));
        undo.push(of_node("ready"));
    }
    let mut drains = Vec::new();
    for request in requests {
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
                for request in undo {
                    state::set(ctx, request).await?;
                }
                return Err(refusal);
            }
        }
    }
    Ok(Started {
        machine: machine.name.clone(),
        drains,
    })
}

pub(super) async fn put_back(ctx: &mut Context, mut args: ReturnArgs) -> Result<Exit, Failure> {
    let out = ctx.out;
    let mut identify = async || {
        let target = local::target(ctx, args.target.as_deref()).await?;
        let status = ctx.cluster.status().await?;
        let machine = find(&status, &target)?.name;
        let agent = if args.local {
            Some(local::agent(ctx)?)
        } else {
            local::agent_of(ctx, &machine).await
        };
        let is_local = agent.is_some();
        if let Some(agent) = agent {
            agent.prepare_shutdown(true).await?;
        }
        Ok::<_, Failure>((status, machine, is_local))
    };
    let (status, machine, is_local) = if args.local {
        local::retry_within(&out, &mut args.back_within, identify).await?
    } else {
        identify().await?
    };
    let replies = if is_local {
        let attempt = async || {
            let status = current(ctx.cluster.status().await?)?;
            make_ready(ctx, &status, &machine).await
        };
        local::retry_within(&out, &mut args.back_within, attempt).await?
    } else {
        make_ready(ctx, &status, &machine).await?
    };
    let warmup_ms = replies.iter().map(|r| r.warmup_ms).max().unwrap_or(0);
    let in_memory = replies.iter().any(|r| r.in_memory);
    note_if_in_memory(in_memory);
    let limit = args
        .back_within
        .saturating_add(Duration::from_millis(warmup_ms));
    let after = follow(ctx, &machine, &[MachinePhase::Returning], limit).await?;
    report(
        ctx,
        &find(&after, &machine)?,
        MachinePhase::InService,
        in_memory,
    )?;
    super::rebalance::offer(ctx, &after)?;
    Ok(Exit::Done)
}

async fn make_ready(
    ctx: &mut Context,
    status: &StatusReply,
    machine: &str,
) -> Result<Vec<SetStateReply>, Failure> {
    refuse_if_cut_off(status, machine)?;
    let mut replies = Vec::new();
    for request in find(status, machine)?.return_requests() {
        replies.push(state::set(ctx, request).await?);
    }
    Ok(replies)
}

/// Refuses an agent's own data, which after a boot may not show that the machine is out.
fn current(status: StatusReply) -> Result<StatusReply, Failure> {
    if status.is_stale() {
        return Err(cut_off_failure(Exit::NoMajority, status.cut_off));
    }
    from_owner(status)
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
    Machine::find(status, target).map_or_else(|| find_in_any_case(status, target), Ok)
}

/// Windows has the machine's name in upper case, whatever the case of its node's name.
fn find_in_any_case<'a>(status: &'a StatusReply, target: &str) -> Result<Machine<'a>, Failure> {
    let nodes = status.nodes.iter().map(|node| node.name.clone());
    let mut names = Vec::from_iter(nodes.chain(status.servers.iter().map(|s| s.path())));
    names.retain(|name| name.eq_ignore_ascii_case(target));
    if names.len() > 1 {
        let message = format!("the name {target} is ambiguous");
        return Err(Failure::new(Exit::NotFound, message).remedy(choose_from(&names)));
    }
    let machine = names.first().and_then(|name| Machine::find(status, name));
    machine.ok_or_else(|| {
        Failure::new(Exit::NotFound, format!("unknown machine {target}"))
            .remedy("give a node, BACKEND/SERVER or a server's address from `ha-cli status`")
    })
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
