//! The demo scenario: start, run steadily, kill the leader, fail over, restart it and repeat.

use std::time::Duration;

use ha_core::base::units::millis;
use ha_proto::NodeState;
use ha_proto::control::StatusReply;
use serde_json::json;

use super::Tally;
use super::agents::Agents;
use super::locate;
use super::screen::{Live, Screen, stats_json};
use super::servers::SampleServers;
use super::topology::{NODES, SERVERS, Topology};
use super::traffic::{ClientStats, Traffic};
use crate::args::DemoArgs;
use crate::clock;
use crate::exit::{Exit, Failure};

/// Timeout for every step except the failover.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// Responses needed to conclude that the client stayed on its server.
const MIN_RESPONSES: u64 = 50;

/// Runs the scenario once, or until the future is dropped.
pub(super) async fn run(
    args: &DemoArgs,
    screen: &mut Screen,
    tally: &mut Tally,
) -> Result<(), Failure> {
    let program = locate::agent(args.agent.as_deref(), screen).await?;
    // Dropped in reverse order: client, agents, servers, then the directory.
    let dir = tempfile::Builder::new().prefix("ha-demo-").tempdir()?;
    let topology = Topology::choose()?;
    let (configs, cluster) = topology.write(dir.path())?;
    let virtual_address = topology.virtual_address;
    let text = format!(
        "three agents on loopback, virtual IP {virtual_address}, data in {}",
        dir.path().display()
    );
    screen.phase(
        "start",
        &text,
        json!({ "virtual_address": virtual_address, "dir": dir.path() }),
    )?;
    let text = "the sample servers run separately from the agents (`address` instead of `node` in \
     cluster.toml), so killing an agent does not stop a server";
    screen.phase("servers", text, json!({ "servers": SERVERS }))?;

    let servers = SampleServers::start(&SERVERS, topology.servers)?;
    let agents = Agents::new(program, dir.path(), &topology.agents, configs);
    let traffic = Traffic::start(topology.client, virtual_address, &SERVERS)?;
    let route = format!("{} -> {virtual_address}", topology.client);
    let mut stage = Stage {
        traffic,
        agents,
        screen,
        route,
        _servers: servers,
    };

    stage.form(&cluster).await?;
    loop {
        let leader = stage.steady(args.steady).await?;
        let killed = stage.kill_and_watch(&leader, tally).await?;
        if args.once {
            return Ok(());
        }
        stage.bring_back(killed).await?;
    }
}

/// The running components. Fields are dropped in this order.
struct Stage<'a> {
    traffic: Traffic,
    agents: Agents,
    _servers: SampleServers,
    screen: &'a mut Screen,
    route: String,
}

impl Stage<'_> {
    /// Creates the cluster on the first node and joins the others in turn.
    async fn form(&mut self, cluster: &std::path::Path) -> Result<(), Failure> {
        self.agents.init(cluster).await?;
        self.agents.run(0)?;
        self.until(STEP_TIMEOUT, "node-1 to become leader", |status, _| {
            status.leader == NODES[0]
        })
        .await?;
        for (index, name) in NODES.iter().enumerate().skip(1) {
            self.agents.join(index).await?;
            self.agents.run(index)?;
            self.until(STEP_TIMEOUT, &format!("{name} to join"), |status, _| {
                votes(status, name) || follows(status, name)
            })
            .await?;
        }
        let status = self
            .until(
                STEP_TIMEOUT,
                "the first responses to the client",
                |status, stats| {
                    !status.holder.is_empty()
                        && stats.answers >= MIN_RESPONSES
                        && NODES.iter().all(|name| votes(status, name))
                },
            )
            .await?;
        let stats = self.traffic.stats();
        let text = format!(
            "{} is the leader and VIP owner; the client is on {}",
            status.leader, stats.server
        );
        let fields = json!({ "leader": status.leader, "holder": status.holder, "epoch": status.epoch, "client": stats_json(&stats) });
        self.screen.phase("ready", &text, fields)
    }

    /// Queries one agent, or any, and updates the display with `now` as its last line.
    async fn show(
        &mut self,
        agent_index: Option<usize>,
        now: &str,
    ) -> Result<Option<StatusReply>, Failure> {
        self.agents.check()?;
        let status = self.agents.status(agent_index).await;
        let live = Live {
            now,
            status: status.as_ref(),
            stats: &self.traffic.stats(),
            route: &self.route,
        };
        self.screen.live(&live, |name| self.agents.pid(name))?;
        Ok(status)
    }

    /// Runs traffic for `time` and returns the leader.
    async fn steady(&mut self, time: Duration) -> Result<String, Failure> {
        self.traffic.mark();
        let start = clock::now();
        let status = self
            .until(
                time + STEP_TIMEOUT,
                "a steady state (three voters, leader owns the VIP) before killing the leader",
                |status, _| {
                    let whole = !status.leader.is_empty() && status.holder == status.leader;
                    start.elapsed() >= time && whole && NODES.iter().all(|name| votes(status, name))
                },
            )
            .await?;
        let stats = self.traffic.stats();
        self.same_server(&stats)?;
        let gap_ms = millis(stats.gap(clock::now()));
        let text = format!(
            "{} responses from {}, longest pause {gap_ms} ms",
            stats.answers_since_mark, stats.server
        );
        self.screen.phase(
            "steady",
            &text,
            json!({ "gap_ms": gap_ms, "client": stats_json(&stats) }),
        )?;
        Ok(status.leader)
    }

    /// Kills the leader, waits for the failover and returns the killed node's index.
    async fn kill_and_watch(&mut self, leader: &str, tally: &mut Tally) -> Result<usize, Failure> {
        let before = self.traffic.stats().server;
        self.traffic.mark();
        let Some((index, pid)) = self.agents.kill(leader) else {
            return Err(Failure::new(
                Exit::Unexpected,
                format!("the agents report {leader} as leader, but it is not running"),
            ));
        };
        self.screen.phase(
            "kill",
            &match ha_os::WINDOWS {
                true => format!("terminated {leader} (pid {pid})"),
                false => format!("SIGKILL to {leader} (pid {pid})"),
            },
            json!({ "node": leader, "pid": pid }),
        )?;
        let status = self
            .until(
                FAILOVER_TIMEOUT,
                "another node to take over",
                |status, stats| {
                    let other = |name: &str| !name.is_empty() && name != leader;
                    other(&status.leader)
                        && other(&status.holder)
                        && stats.answers_since_mark >= MIN_RESPONSES
                },
            )
            .await?;
        let stats = self.traffic.stats();
        let gap_ms = millis(stats.gap(clock::now()));
        let kept = stats.moves.is_empty() && stats.server == before;
        let text = format!(
            "{} took over; downtime for the client {gap_ms} ms; server before {before}, after {}",
            status.holder, stats.server
        );
        let fields = json!({ "killed": leader, "leader": status.leader, "holder": status.holder, "epoch": status.epoch,
                             "gap_ms": gap_ms, "server_before": before, "server_after": stats.server, "kept_server": kept });
        self.screen.phase("takeover", &text, fields)?;
        self.same_server(&stats)?;
        tally.gaps_ms.push(gap_ms);
        Ok(index)
    }

    /// Restarts the killed node and waits until it votes.
    async fn bring_back(&mut self, index: usize) -> Result<(), Failure> {
        let name = NODES[index];
        self.agents.run(index)?;
        let start = clock::now();
        // Query the node itself: the others may not have noticed that it was down.
        let what = format!("{name} to rejoin");
        let back = |status: &StatusReply, _: &ClientStats| {
            votes(status, name) && !status.leader.is_empty()
        };
        let status = self
            .until_reported_by(Some(index), STEP_TIMEOUT, &what, back)
            .await?;
        let took_ms = millis(start.elapsed());
        let text = format!(
            "{name} is back after {took_ms} ms, as follower of {}",
            status.leader
        );
        self.screen.phase(
            "back",
            &text,
            json!({ "node": name, "took_ms": took_ms, "leader": status.leader }),
        )
    }

    /// Polls and updates the display until `done` returns true.
    async fn until(
        &mut self,
        limit: Duration,
        what: &str,
        done: impl Fn(&StatusReply, &ClientStats) -> bool,
    ) -> Result<StatusReply, Failure> {
        self.until_reported_by(None, limit, what, done).await
    }

    /// Like `until`, but queries only the agent `whom` if given.
    async fn until_reported_by(
        &mut self,
        agent_index: Option<usize>,
        limit: Duration,
        what: &str,
        done: impl Fn(&StatusReply, &ClientStats) -> bool,
    ) -> Result<StatusReply, Failure> {
        let start = clock::now();
        let now = format!("waiting for {what}");
        loop {
            let status = self.show(agent_index, &now).await?;
            let stats = self.traffic.stats();
            if let Some(status) = status.filter(|status| done(status, &stats)) {
                return Ok(status);
            }
            if start.elapsed() > limit {
                let message = format!("timed out after {} s waiting for {what}", limit.as_secs());
                return Err(Failure::new(Exit::Unexpected, message).remedy(self.agents.log_tail()));
            }
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
    }

    /// The sample servers never fail, so the client must stay on the same one.
    fn same_server(&self, stats: &ClientStats) -> Result<(), Failure> {
        match stats.moves.first() {
            None => Ok(()),
            Some((from, to)) => {
                let message =
                    format!("the client moved from {from} to {to} although {from} was usable");
                Err(Failure::new(Exit::Unexpected, message).remedy(self.agents.log_tail()))
            }
        }
    }
}

/// Whether the node is a learner. The second node stays one until the third joins, because two
/// voters tolerate no more failures than one.
fn follows(status: &StatusReply, name: &str) -> bool {
    let mut nodes = status.nodes.iter();
    nodes.any(|node| node.name == name && node.state() == NodeState::Learner)
}

/// Whether the node is a reachable voter.
fn votes(status: &StatusReply, name: &str) -> bool {
    status
        .nodes
        .iter()
        .any(|node| node.name == name && node.state().votes())
}
