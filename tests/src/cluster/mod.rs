//! Starts, breaks and restores a cluster of `ha-agent` processes with sample servers.

pub mod files;
mod mode;
mod operate;
mod programs;
mod recovery;
mod service;
pub mod status;
mod timing;
mod windows;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

pub use files::{Agent, Backend, Config, DIRECT, Frontend, Plan, Server};
pub use mode::Mode;
pub use operate::CUT_OFF;
pub use programs::{agent_program, cached, cargo_build, cli_program, release_dir, script};
pub use status::Status;
pub use timing::Timing;

use crate::netns::{Machine, Topology};
use crate::process::Process;
use crate::servers;
use crate::system::System;
use crate::wine::Windows;
use crate::{sys, wait};

pub const AGENT_PORT: u16 = 7400;
const START: Duration = Duration::from_secs(30);

pub struct Cluster {
    pub plan: Plan,
    /// Agent addresses that differ from the machine's first address.
    pub moved: BTreeMap<u8, IpAddr>,
    // Declared before the topology, so that processes are reaped while their namespaces exist.
    agents: BTreeMap<u8, Process>,
    servers: BTreeMap<u8, Process>,
    windows: BTreeMap<u8, Windows>,
    topology: Topology,
}

impl Cluster {
    /// Creates the machines, sample servers and cluster, and waits until all serve.
    pub fn start(plan: Plan) -> Cluster {
        let cluster = Cluster::form(plan);
        cluster.wait_for_all_serving();
        cluster
    }

    /// Prints the end of each agent's log.
    pub(crate) fn print_logs(&self) {
        for agent in self.agents.values() {
            eprintln!("--- {}, its last words:\n{}", agent.name, agent.tail());
        }
    }

    /// Without sample servers. Start the servers, then call [`Cluster::wait_for_all_serving`].
    pub fn start_without_servers(config: Config) -> Cluster {
        Cluster::form(Plan {
            sample_servers: false,
            config,
            ..Plan::beside_others()
        })
    }

    /// Machines without agents. The test creates the cluster.
    pub fn machines_only(plan: Plan) -> Cluster {
        let mut topology = Topology::stored(
            plan.storage,
            plan.family,
            plan.nodes,
            plan.clients,
            plan.turn,
        );
        if !plan.sites.is_empty() {
            topology.divide_into_sites(&plan.sites);
        }
        Cluster {
            plan,
            moved: BTreeMap::new(),
            agents: BTreeMap::new(),
            servers: BTreeMap::new(),
            windows: BTreeMap::new(),
            topology,
        }
    }

    pub fn form(plan: Plan) -> Cluster {
        Cluster::machines_only(plan).with_members()
    }

    /// Starts the servers and agents after [`Cluster::machines_only`].
    pub fn with_members(mut self) -> Cluster {
        for number in self.plan.members() {
            self.start_server(number);
        }
        self.init(1);
        for number in self.plan.members().skip(1) {
            self.join(number, 1);
        }
        self
    }

    pub fn machine(&self, number: u8) -> &Machine {
        self.topology.node(number)
    }

    pub fn reached_at(&self, number: u8) -> IpAddr {
        let first = || self.machine(number).ip();
        self.moved.get(&number).copied().unwrap_or_else(first)
    }

    /// Creates the cluster on its first node and starts the agent.
    pub fn init(&mut self, number: u8) {
        let config = self.write_config(&self.plan.config);
        self.init_with(number, &config);
    }

    pub fn init_with(&mut self, number: u8, config: &str) {
        let agent = self.write_agent(number);
        let program = self.plan.agent_program();
        let words = [&program, "init", "--config", &agent, "--cluster", config];
        let done = self.machine(number).run(&words, START).ok();
        done.unwrap_or_else(|why| panic!("ha-agent init on node-{number}: {why}"));
        self.start_agent(number);
    }

    /// Joins a node through another, starts it and waits until it votes.
    pub fn join(&mut self, number: u8, through: u8) {
        self.try_join(number, through)
            .unwrap_or_else(|why| panic!("ha-agent join on node-{number}: {why}"));
        self.wait_for_member(number);
    }

    /// Like [`Cluster::join`], but returns a refusal and does not wait.
    pub fn try_join(&mut self, number: u8, through: u8) -> Result<(), String> {
        let token = self.token(through, &["--role", self.plan.role(number)])?;
        self.join_with(number, through, &["--token", &token])?;
        self.start_agent(number);
        Ok(())
    }

    pub fn token(&self, on: u8, words: &[&str]) -> Result<String, String> {
        let made = self
            .cli_at(on, &[&["token", "create"], words].concat(), START)
            .ok()?;
        let made: serde_json::Value =
            serde_json::from_str(&made).map_err(|e| format!("{e}: {made}"))?;
        made["token"]
            .as_str()
            .map(str::to_owned)
            .ok_or_else(|| made.to_string())
    }

    pub fn join_with(&self, number: u8, through: u8, words: &[&str]) -> Result<String, String> {
        let agent = self.write_agent(number);
        let member = SocketAddr::new(self.reached_at(through), AGENT_PORT).to_string();
        let program = self.plan.agent_program();
        self.machine(number)
            .run(
                &[
                    &[program.as_str(), "join", &member, "--config", &agent],
                    words,
                ]
                .concat(),
                START,
            )
            .ok()
    }

    pub fn start_agent(&mut self, number: u8) {
        match self.windows(number) {
            Some(windows) => windows.start_agent(),
            None => self.start_agent_of(number, &self.plan.agent_program()),
        }
    }

    /// A command that runs `program` on a node, with the privileges of its agent.
    pub fn agent_command(&self, number: u8, program: &str) -> Command {
        match self.plan.as_service {
            true => service::command(self.machine(number), program),
            false => self.machine(number).command(program),
        }
    }

    pub fn start_agent_of(&mut self, number: u8, program: &str) {
        self.spawn_agent(number, self.agent_command(number, program));
    }

    /// Starts the agent in a time namespace in which the machine booted about five seconds ago.
    pub fn start_agent_after_boot(&mut self, number: u8) {
        let uptime = std::fs::read_to_string("/proc/uptime").expect("/proc/uptime");
        let (seconds, _) = uptime.split_once('.').expect("a decimal uptime");
        let offset = 5 - seconds.parse::<i64>().expect("whole seconds");
        // Without `--fork`, the agent keeps the process ID.
        let mut command = self.machine(number).command("unshare");
        command.args(["--time", &format!("--boottime={offset}")]);
        command.arg(self.plan.agent_program());
        self.spawn_agent(number, command);
    }

    fn spawn_agent(&mut self, number: u8, mut command: Command) {
        let agent = self.write_agent(number);
        command
            .args(["run", "--config", &agent])
            .envs(self.plan.environment(self.machine(number)));
        let log = self.machine(number).dir().join("agent.log");
        self.agents.insert(
            number,
            Process::start(&format!("ha-agent on node-{number}"), command, &log),
        );
    }

    pub fn agent(&self, number: u8) -> &Process {
        self.agents
            .get(&number)
            .unwrap_or_else(|| panic!("the agent of node-{number} runs"))
    }

    pub fn agent_ended(&mut self, number: u8) -> bool {
        if let Some(windows) = self.windows(number) {
            return !windows.has_agent();
        }
        self.agents
            .get_mut(&number)
            .is_none_or(|agent| agent.ended().is_some())
    }

    #[track_caller]
    pub fn wait_for_exit(&mut self, number: u8, bound: Duration) {
        wait::until(&format!("node-{number} to exit"), bound, || {
            let ended = self.agent_ended(number);
            ended.then_some(()).ok_or_else(|| "it runs".to_owned())
        });
    }

    /// The agent's log output, across restarts.
    pub fn agent_log(&self, number: u8) -> String {
        let path = self.machine(number).dir().join("agent.log");
        std::fs::read_to_string(path).expect("agent.log")
    }

    pub fn init_three(&mut self) {
        self.init(1);
        self.join(2, 1);
        self.join(3, 1);
    }

    /// A timing assertion that `holder` owns the VIP for all of `span`.
    #[track_caller]
    pub fn assert_vip_stays(&self, owner: u8, span: Duration) {
        wait::stable_for("the VIP to stay", span, || match self.owner() {
            Some(still) if still == owner => Ok(()),
            other => Err(format!("{other:?} has it, not node-{owner}")),
        });
    }

    pub fn start_server(&mut self, number: u8) {
        if !self.plan.sample_servers || self.plan.witnesses.contains(&number) {
            return;
        }
        let server = servers::sample(
            self.machine(number),
            &format!("server-{number}"),
            self.plan.family.any(),
            &self.plan.ports,
        );
        self.servers.insert(number, server);
    }

    pub fn kill_server(&mut self, number: u8) -> Instant {
        self.servers
            .remove(&number)
            .unwrap_or_else(|| panic!("the server of node-{number} runs"))
            .kill();
        Instant::now()
    }

    pub fn freeze(&self, number: u8) -> Instant {
        self.signal_agent(number, libc::SIGSTOP);
        Instant::now()
    }

    pub fn thaw(&self, number: u8) {
        self.signal_agent(number, libc::SIGCONT);
    }

    fn signal_agent(&self, number: u8, signal: i32) {
        match self.windows(number) {
            Some(windows) => windows.signal_agent(signal),
            None => self.agent(number).signal(signal),
        }
    }

    /// Sends SIGTERM and waits for the agent to exit.
    pub fn stop_agent(&mut self, number: u8) {
        if let Some(mut agent) = self.agents.remove(&number) {
            agent.terminate(Duration::from_secs(30));
        }
    }

    /// Drops the processes of a node that lost power or left the cluster.
    pub fn forget(&mut self, number: u8) {
        self.agents.remove(&number);
        self.servers.remove(&number);
    }

    pub fn address_on(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.plan.vip(), port)
    }

    /// Waits for a VIP owner, all servers up, and all members voting (all but one of an even
    /// number).
    pub fn wait_for_all_serving(&self) {
        let members: Vec<_> = self
            .plan
            .members()
            .filter(|number| self.has_agent(*number))
            .collect();
        let bound = if self.windows.is_empty() {
            START
        } else {
            crate::wine::BOUND
        };
        wait::until(
            "all members to vote and all servers to be up",
            bound,
            || {
                let status = self.status()?;
                let sleeping: Vec<_> = members
                    .iter()
                    .filter(|&&number| !status.votes(&format!("node-{number}")))
                    .collect();
                let down: Vec<_> = status
                    .servers
                    .iter()
                    .filter(|server| server.status != "UP")
                    .collect();
                // An even number of voters adds no fault tolerance, so one node stays a learner.
                let all_vote = sleeping.len() <= usize::from(members.len().is_multiple_of(2));
                let ready = all_vote && down.is_empty() && status.owner.is_some();
                if ready {
                    Ok(())
                } else {
                    Err(format!(
                        "not voting {sleeping:?}, not up {down:?}, holder {:?}",
                        status.owner
                    ))
                }
            },
        );
        self.wait_for_owner(bound);
    }

    /// Waits until the node is a voter, or a learner in a cluster of even size.
    pub fn wait_for_member(&self, number: u8) {
        let name = format!("node-{number}");
        wait::until(&format!("{name} to be a voter"), START, || {
            let status = self.status()?;
            let odd_one = status.nodes.len().is_multiple_of(2) && status.follows(&name);
            if status.votes(&name) || odd_one {
                Ok(())
            } else {
                Err(format!("{:?}", status.nodes))
            }
        });
    }

    pub fn write_agent(&self, number: u8) -> String {
        let machine = self.machine(number);
        let path = machine.dir().join("agent.toml");
        let listen = SocketAddr::new(self.reached_at(number), AGENT_PORT).to_string();
        let agent = Agent {
            listen,
            ..Agent::of(machine, &self.plan)
        };
        let more = self.plan.agent_says.get(&number);
        let more = more.map(|text| text.replace("{dir}", &machine.dir().to_string_lossy()));
        let text = agent.to_toml() + &more.unwrap_or_default();
        std::fs::write(&path, text).expect("agent.toml");
        path.to_string_lossy().into_owned()
    }

    pub fn write_config(&self, config: &Config) -> String {
        let path: PathBuf = self.topology.dir().join("cluster.toml");
        std::fs::write(&path, config.to_toml()).expect("cluster.toml");
        path.to_string_lossy().into_owned()
    }
}

impl System for Cluster {
    fn name(&self) -> &str {
        "ha-agent"
    }

    fn topology(&self) -> &Topology {
        &self.topology
    }

    fn address(&self) -> SocketAddr {
        self.address_on(self.plan.ports[0])
    }

    fn direct_ports(&self) -> Vec<u16> {
        self.plan.config.direct_ports()
    }

    fn watchdog(&self, node: u8) -> Option<u32> {
        self.windows(node)?.watchdog()
    }

    fn owners(&self) -> Vec<u8> {
        match self.plan.vip() {
            IpAddr::V4(vip) if !self.windows.is_empty() => {
                self.topology.who_answers(vip, Duration::from_secs(1))
            }
            IpAddr::V4(vip) if self.plan.vip == "packet" => {
                self.topology.who_answers(vip, Duration::from_millis(100))
            }
            vip if !self.direct_ports().is_empty() => {
                let nodes = self.topology.nodes().iter();
                let owners = nodes.filter(|node| node.has_address_on_link(vip));
                owners.map(|node| node.number).collect()
            }
            vip => self.topology.who_has(vip),
        }
    }

    fn owner(&self) -> Option<u8> {
        let owners = self.owners();
        (owners.len() == 1).then(|| owners[0])
    }

    fn kill_machine(&mut self, node: u8) -> Instant {
        let at = self.machine(node).power_off();
        self.forget(node);
        at
    }

    fn kill_process(&mut self, node: u8) -> Instant {
        let at = Instant::now();
        match self.windows(node) {
            Some(windows) => windows.kill_agent(),
            None => drop(sys::signal(self.agent(node).pid(), libc::SIGKILL)),
        }
        self.agents.remove(&node);
        at
    }

    fn stop_process(&mut self, node: u8) -> Instant {
        self.freeze(node)
    }

    fn graceful_move(&mut self, from: u8) -> Instant {
        let at = Instant::now();
        self.move_leader(None)
            .unwrap_or_else(|why| panic!("move-leader away from node-{from}: {why}"));
        at
    }

    fn restore(&mut self, node: u8) {
        if !self.machine(node).is_on() {
            self.machine(node).power_on();
            if self.windows(node).is_some() {
                self.boot_windows(&[node]);
            }
        }
        if !self.servers.contains_key(&node) {
            self.start_server(node);
        }
        match self.has_agent(node) {
            // It may have been stopped.
            true => self.thaw(node),
            false => self.start_agent(node),
        }
        self.wait_for_all_serving();
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.print_logs();
        }
    }
}
