//! One node's step in a rolling run: drain, work, wait and set ready.

use ha_admin_client::states::enforced_usability;
use std::net::SocketAddr;
use std::time::Duration;

use ha_admin_client::health::is_healthy;
use ha_core::base::units::millis;
use ha_proto::ApplicationState;
use ha_proto::control::{ServerStatus, SetStateRequest, StatusReply};
use serde::Serialize;

use super::{Work, command, wait_for_leader};
use crate::args::StepArgs;
use crate::client::new_request;
use crate::clock;
use crate::commands::Context;
use crate::commands::drain::{Drain, DrainParams, End, still_serving, uncounted_cut};
use crate::commands::run::Run;
use crate::commands::state::follow;
use crate::commands::wait::{UNREACHABLE_TIMEOUT, WaitError, retry_transient, wait};
use crate::exit::{Exit, Failure};
use crate::output::{Progress, note};
use ha_os::process::StopSignal;

/// How long after its deadline a drain may take to end.
const DRAIN_GRACE: Duration = Duration::from_secs(15);
/// Timeout for moving the VIP off a drained node.
const MOVE_TIMEOUT: Duration = Duration::from_secs(15);
const MOVE_RETRY_DELAY: Duration = Duration::from_millis(200);
/// How long a restarted node must stay healthy. The first status may predate the restart.
const STEADY_MS: u64 = 5_000;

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
        let up = serving(&before, node);
        // Validate before changing anything: the address is passed to the user's shell command.
        let address = address_of(&before, node)?;
        let began = clock::now();
        let application = before.application_on(node);
        self.drain(application.is_some()).await?;
        self.move_leader_away().await?;
        self.finish_sessions().await?;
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
        self.back(&up).await?;
        let warmup = self.make_ready().await?;
        self.serving_again(
            &up,
            application.is_some_and(|a| !a.is(ApplicationState::Failed)),
            warmup,
        )
        .await?;
        Ok(StepTimes {
            node: node.to_owned(),
            drained_ms,
            command_ms,
            back_ms: millis(began.elapsed()),
        })
    }

    fn change(&self, state: &str) -> Result<SetStateRequest, Failure> {
        Ok(SetStateRequest {
            target: self.node.to_owned(),
            state: state.to_owned(),
            reason: "rolling restart".to_owned(),
            lock: self.owner.to_owned(),
            // All retries share one request ID.
            asked: Some(new_request()?),
            ..SetStateRequest::default()
        })
    }

    /// Empties the node as a patch does, and waits. Sessions that remain at the deadline are closed.
    async fn drain(&mut self, has_application: bool) -> Result<(), Failure> {
        let node = self.node;
        let started_ms = clock::unix_ms();
        let drain = SetStateRequest {
            force: self.args.force,
            yes: crate::commands::confirm::given(self.args.yes.yes),
            deadline_ms: millis(self.args.deadline),
            sticky: "move".to_owned(),
            ..self.change("drain")?
        };
        let accepted = retry_transient(&self.ctx.out, UNREACHABLE_TIMEOUT, async || {
            self.ctx.cluster.set_state(drain.clone()).await
        })
        .await?;
        if accepted.servers.is_empty() && !has_application {
            return Ok(());
        }
        let deadline_ms = started_ms + millis(self.args.deadline);
        let asked = DrainParams {
            target: node,
            started_ms,
            deadline_ms,
            then: false,
            ready_follows: false,
        };
        let followed = Drain::new(asked, accepted);
        let limit = self.args.deadline + DRAIN_GRACE;
        match follow(self.ctx, self.stop, limit, node, followed, deadline_ms).await? {
            End::Drained | End::Moved => Ok(()),
            End::Cut(cut) => {
                note(&format!(
                    "{node}: {cut} sessions were closed at the drain deadline"
                ));
                Ok(())
            }
            End::CutUncounted(cut, servers) => {
                note(&format!("{node}: {}", uncounted_cut(cut, &servers)));
                Ok(())
            }
            End::Uncountable(server) => Err(Failure::new(
                Exit::Deadline,
                format!("{node}: the connections of {server} cannot be counted: use `--deadline`"),
            )),
            End::Overdue(left) => Err(Failure::new(
                Exit::Deadline,
                format!("{node}: {left} sessions are still open after the drain deadline"),
            )),
            End::StillServing(why) => Err(still_serving(node, &why)),
            End::Cancelled(server) => Err(Failure::new(
                Exit::Cancelled,
                format!("the drain was cancelled: {server} was set to ready"),
            )),
        }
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
    async fn finish_sessions(&mut self) -> Result<(), Failure> {
        let limit = self.args.deadline;
        let mut sessions = 0;
        let node = self.node;
        let mut progress = Progress::new(&self.ctx.out);
        let look = |status: &StatusReply, _| {
            let found = status.nodes.iter().find(|n| n.name == node);
            sessions = found.map_or(0, |n| n.carried_sessions);
            if sessions > 0 {
                let line =
                    format!("{node} is drained; sessions that still pass through it: {sessions}");
                progress.show(&line, &line);
            }
            (sessions == 0 && !status.carried_sessions_pending).then_some(())
        };
        let end = wait(self.ctx, self.stop, limit, look).await;
        progress.clear();
        match end {
            Err(WaitError::TimedOut(_)) if sessions > 0 => {
                note(&format!(
                    "{node}: sessions that still pass through it at the deadline: {sessions}"
                ));
                Ok(())
            }
            Ok(()) | Err(WaitError::TimedOut(_)) => Ok(()),
            Err(why) => Err(why.failure(
                &format!("{node} remains drained"),
                &format!("run `ha-cli ready {node}` to return it to service"),
            )),
        }
    }

    /// Waits until the node has rejoined and the servers in `up` have been healthy for a while.
    async fn back(&mut self, up: &[String]) -> Result<(), Failure> {
        let node = self.node;
        let mut progress = Progress::new(&self.ctx.out);
        let mut healthy_since = None;
        let look = |status: &StatusReply, now_ms: u64| {
            let since = *healthy_since.get_or_insert(now_ms);
            if !is_back(status, node, up) {
                healthy_since = None;
            } else if now_ms >= since + STEADY_MS {
                return Some(());
            }
            let line = format!("waiting for {node} to rejoin and its servers to pass their checks");
            progress.show(&line, &line);
            None
        };
        let end = wait(self.ctx, self.stop, self.args.back_within, look).await;
        progress.clear();
        end.map_err(|why| {
            why.failure(
                &format!("{node} remains drained"),
                &format!(
                    "check its agent's log, then run `ha-cli ready {node}` to return it to service"
                ),
            )
        })
    }

    /// Returns the length of the warm-up that may follow.
    async fn make_ready(&mut self) -> Result<Duration, Failure> {
        let node = self.node;
        let ready = self.change("ready")?;
        let done = retry_transient(&self.ctx.out, UNREACHABLE_TIMEOUT, async || {
            self.ctx.cluster.set_state(ready.clone()).await
        })
        .await;
        done.map(|reply| Duration::from_millis(reply.warmup_ms))
            .map_err(|f| {
                f.remedy(format!(
                    "{node} is healthy but remains drained: run `ha-cli ready {node}` to \
                 return it to service"
                ))
            })
    }

    /// Waits until the servers in `up` accept clients again.
    async fn serving_again(
        &mut self,
        up: &[String],
        had_application: bool,
        warmup: Duration,
    ) -> Result<(), Failure> {
        let look = |status: &StatusReply, _: u64| {
            let mut servers = status.servers.iter().filter(|s| up.contains(&s.path()));
            let application = status.application_on(self.node).filter(|_| had_application);
            (servers.all(|s| enforced_usability(s).works())
                && application.is_none_or(|a| a.is_settled()))
            .then_some(())
        };
        let end = wait(
            self.ctx,
            self.stop,
            self.args.back_within.saturating_add(warmup),
            look,
        )
        .await;
        end.map_err(|why| {
            why.failure(
                &format!("{} is ready, but its servers are not UP", self.node),
                "run `ha-cli status` to see their checks",
            )
        })
    }
}

/// The node's servers that accept clients, as `BACKEND/SERVER`. Only these must come back
/// afterwards.
fn serving(status: &StatusReply, node: &str) -> Vec<String> {
    let servers = status.servers.iter();
    servers
        .filter(|s| s.node == node && s.serves_clients())
        .map(ServerStatus::path)
        .collect()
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

/// Whether the node has rejoined and none of the servers in `up` is down or warming up.
fn is_back(status: &StatusReply, node: &str, up: &[String]) -> bool {
    let nodes = &status.nodes;
    let down = |s: &ServerStatus| {
        up.contains(&s.path())
            && (s.state().is_down()
                || s.state().detail == ha_proto::ServerDetail::Warmup
                || s.direct_problem().is_some())
    };
    nodes
        .iter()
        .any(|n| n.name == node && is_healthy(status, n))
        && !status.servers.iter().any(down)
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

    #[test]
    fn the_wait_for_a_node_ends_rightly_for_every_state() {
        ha_test_support::states::check("nodes", "rolling", |row| {
            is_back(&ha_test_support::cluster_of!(row["state"]), "", &[])
        });
        let with_server = |row: &ha_test_support::states::Row| StatusReply {
            servers: vec![ha_test_support::server_of!(row)],
            ..ha_test_support::cluster_of!("follower")
        };
        ha_test_support::states::check("servers", "rolling", |row| {
            is_back(&with_server(row), "", &["/".to_owned()])
        });
        ha_test_support::states::check("servers", "serves", |row| {
            !serving(&with_server(row), "").is_empty()
        });
    }
}
