//! One node's step in a rolling run: drain, work, wait and set ready.

use std::net::SocketAddr;
use std::time::Duration;

use ha_admin_client::maintenance::{Action, Outcome, Phase};
use ha_core::base::units::millis;
use ha_proto::control::{MaintainProgress, MaintainRequest, StatusReply};
use serde::Serialize;

use super::{Work, command, wait_for_leader};
use crate::args::StepArgs;
use crate::clock;
use crate::commands::Context;
use crate::commands::operation::{DEADLINE_GRACE, Operation};
use crate::commands::run::Run;
use crate::commands::state::overdue;
use crate::commands::wait::{UNREACHABLE_TIMEOUT, WaitError, retry_transient};
use crate::exit::{Exit, Failure};
use crate::output::note;
use ha_os::process::StopSignal;

/// Timeout for moving the VIP off a drained node.
const MOVE_TIMEOUT: Duration = Duration::from_secs(15);
const MOVE_RETRY_DELAY: Duration = Duration::from_millis(200);
/// How long a restarted node must stay healthy. The first status may predate the restart.
const STEADY_FOR: Duration = Duration::from_secs(5);

/// How long each step took at one node.
#[derive(Debug, Serialize)]
pub(super) struct StepTimes {
    pub(super) node: String,
    pub(super) drained_ms: u64,
    pub(super) command_ms: u64,
    pub(super) back_ms: u64,
}

pub(super) struct NodeStep<'a> {
    pub(super) ctx: &'a mut Context,
    pub(super) stop: &'a mut StopSignal,
    pub(super) args: &'a StepArgs,
    pub(super) work: &'a Work,
    /// Identifies this run as the owner of the maintenance lock.
    pub(super) owner: &'a str,
    pub(super) node: &'a str,
}

impl NodeStep<'_> {
    /// Runs all steps. After a failure the node stays in its current state.
    pub(super) async fn take(mut self) -> Result<StepTimes, Failure> {
        let node = self.node;
        let before = wait_for_leader(self.ctx).await?;
        // Validate before changing anything: the address is passed to the user's shell command.
        let address = address_of(&before, node)?;
        let began = clock::now();
        let mut restart = self.drain().await?;
        self.move_leader_away().await?;
        self.finish_sessions(&mut restart).await?;
        let drained_ms = millis(began.elapsed());

        let began = clock::now();
        let worked = match self.work {
            Work::Command(command, within) => {
                let to = (node, address.as_str());
                command::run(self.ctx, self.stop, command, *within, to).await
            }
            Work::Action(action, within) => {
                let run = Run {
                    node,
                    action,
                    within: *within,
                    interrupts: true,
                    force: self.args.force,
                    lock: self.owner,
                };
                run.once(self.ctx, self.stop).await.map(drop)
            }
        };
        worked.map_err(|f| {
            let back = format!(
                "{node} remains drained: run `ha-cli ready {node}` to return it to service"
            );
            let first = match f.remedy.as_str() {
                "" => String::new(),
                first => format!("{first}. "),
            };
            f.remedy(format!("{first}{back}"))
        })?;
        let command_ms = millis(began.elapsed());

        let began = clock::now();
        self.put_back(restart).await?;
        Ok(StepTimes {
            node: node.to_owned(),
            drained_ms,
            command_ms,
            back_ms: millis(began.elapsed()),
        })
    }

    async fn begin(&mut self, request: MaintainRequest) -> Result<Operation, Failure> {
        let request = MaintainRequest {
            reason: "rolling restart".to_owned(),
            lock: self.owner.to_owned(),
            ..request
        };
        let out = self.ctx.out;
        let attempt = async || Operation::begin(self.ctx, request.clone()).await;
        retry_transient(&out, UNREACHABLE_TIMEOUT, attempt).await
    }

    /// Empties the node as a patch does, and waits. Sessions that remain at the deadline are closed.
    async fn drain(&mut self) -> Result<Operation, Failure> {
        let request = MaintainRequest {
            force: self.args.force,
            yes: self.args.yes.yes,
            deadline_ms: millis(self.args.deadline),
            ..Action::Restart.on(self.node)
        };
        let mut restart = self.begin(request).await?;
        let has_drained = |now: &MaintainProgress| {
            Outcome::of(now) != Outcome::Running || Phase::of(now) != Phase::Draining
        };
        let limit = self.args.deadline.saturating_add(DEADLINE_GRACE);
        let end = match restart
            .follow(self.ctx, self.stop, limit, has_drained)
            .await
        {
            Ok(end) => end,
            Err(WaitError::TimedOut(_)) => return Err(overdue(&restart)),
            Err(why) => return Err(restart.unfinished(why)),
        };
        restart.check(&end)?;
        if end.was_cut {
            note(&format!("{}: {}", self.node, restart.describe_cut()));
        }
        Ok(restart)
    }

    /// Moves leadership and the virtual IPs away if the drain has not, as where they must move last.
    /// Retries because a successor may not be ready yet.
    async fn move_leader_away(&mut self) -> Result<(), Failure> {
        let (node, began) = (self.node, clock::now());
        let still = |f: Failure| {
            let message = format!("{node} is drained but still the leader: {}", f.message);
            Failure { message, ..f }.remedy("run `ha-cli explain vip` to see why")
        };
        loop {
            let status = wait_for_leader(self.ctx).await?;
            if status.leader != node && status.holder != node {
                return Ok(());
            }
            // The drain may be moving them already, and they must not move twice.
            let cluster = &mut self.ctx.cluster;
            let moved = cluster
                .move_leader_from(node.to_owned(), status.term, String::new())
                .await;
            if let Err(failure) = moved
                && began.elapsed() > MOVE_TIMEOUT
            {
                return Err(still(failure));
            }
            if began.elapsed() > MOVE_TIMEOUT * 2 {
                let message = "leadership returned to it after the transfer";
                return Err(still(Failure::new(Exit::Deadline, message)));
            }
            tokio::select! {
                biased;
                () = self.stop.received() => {
                    return Err(Failure::new(Exit::Cancelled, format!("interrupted; {node} remains drained")));
                }
                () = tokio::time::sleep(MOVE_RETRY_DELAY) => {}
            }
        }
    }

    /// Waits for the sessions that pass through the node as a former VIP owner. They get a deadline of
    /// their own, because they may have begun just before the move.
    async fn finish_sessions(&mut self, restart: &mut Operation) -> Result<(), Failure> {
        match restart
            .finish(self.ctx, self.stop, self.args.deadline)
            .await
        {
            Ok(end) => restart.check(&end),
            Err(WaitError::TimedOut(_)) if Phase::of(&restart.last) != Phase::OwnsVip => {
                note(&format!("at the deadline, {}", restart.last.text));
                Ok(())
            }
            Err(why) => Err(restart.unfinished(why)),
        }
    }

    /// Waits until the node has rejoined and its servers have passed their checks for a while. Then
    /// returns it, and waits until they accept clients again.
    async fn put_back(&mut self, mut restart: Operation) -> Result<(), Failure> {
        let node = self.node;
        let limit = self.args.back_within;
        Action::Return
            .word()
            .clone_into(&mut restart.request.action);
        let mut healthy_since = None;
        let is_steady = |now: &MaintainProgress| {
            let since = healthy_since.unwrap_or_else(clock::now);
            healthy_since = now.awaited.is_empty().then_some(since);
            healthy_since.is_some() && since.elapsed() >= STEADY_FOR
        };
        let end = restart.follow(self.ctx, self.stop, limit, is_steady).await;
        let remedy = format!("run `ha-cli ready {node}` to return it to service");
        end.map_err(|why| {
            let remedy = format!("check its agent's log, then {remedy}");
            why.failure(
                &format!("{node} remains drained: {}", restart.last.text),
                &remedy,
            )
        })?;

        let begun = self.begin(Action::Return.on(node)).await;
        let mut back = begun
            .map_err(|f| f.remedy(format!("{node} is healthy but remains drained: {remedy}")))?;
        let ignored = restart.request.started.unwrap_or_default().ignored;
        back.request.started.get_or_insert_default().ignored = ignored;
        let limit = limit.saturating_add(Duration::from_millis(back.reply.warmup_ms));
        let end = back.finish(self.ctx, self.stop, limit).await;
        back.check(&end.map_err(|why| back.unfinished(why))?)
    }
}

/// The node's listen address. The agent's reply is untrusted, so the address and name are
/// validated.
fn address_of(status: &StatusReply, node: &str) -> Result<String, Failure> {
    let found = status.nodes.iter().find(|n| n.name == node);
    let text = found.map_or("", |n| n.address.as_str());
    let address = text.parse::<SocketAddr>().map_err(|_| {
        Failure::new(
            Exit::Unexpected,
            format!("the agent reported an invalid address {text:?} for {node}: nothing was done"),
        )
        .remedy(
            "the responding agent is faulty or compromised: investigate it, and use \
         another node with --address",
        )
    })?;
    if !is_name(node) {
        return Err(Failure::new(
            Exit::Unexpected,
            format!("the agent reported an invalid node name {node:?}: nothing was done"),
        ));
    }
    Ok(address.to_string())
}

/// Whether a name is safe as a shell word: letters, digits, `-`, `_` and `.`, with no leading `-`.
fn is_name(name: &str) -> bool {
    let letter = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    (1..=63).contains(&name.len()) && name.chars().all(letter) && !name.starts_with('-')
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_proto::control::NodeStatus;

    #[test]
    fn shell_arguments_are_validated() {
        let of = |name: &str, address: &str| {
            let node = NodeStatus {
                name: name.to_owned(),
                address: address.to_owned(),
                ..NodeStatus::default()
            };
            let status = StatusReply {
                nodes: vec![node],
                ..StatusReply::default()
            };
            address_of(&status, name)
        };
        for address in ["10.0.0.1:7400", "[fd00::1]:7400"] {
            assert_eq!(of("node-1", address).expect("an address"), address);
        }
        for address in [
            "",
            "-oProxyCommand=touch$IFS/tmp/x:7400",
            "10.0.0.1",
            "10.0.0.1:7400;id",
            "$(id):7400",
            "10.0.0.1:7400\n",
            "host:7400",
        ] {
            let failure = of("node-1", address).expect_err(address);
            assert!(failure.message.contains("nothing was done"), "{failure}");
        }
        for name in ["-oProxyCommand", "a b", "a;id", "a\x1b[2J"] {
            assert!(of(name, "10.0.0.1:7400").is_err(), "{name}");
        }
    }
}
