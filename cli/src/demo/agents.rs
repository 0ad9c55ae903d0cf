//! Starts, kills, restarts and queries the demo's three agents.

use std::ffi::OsStr;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ha_proto::control::{Failover, StatusReply};

use super::process::Process;
use super::topology::NODES;
use crate::client::{Cluster, LOCAL};
use crate::clock;
use crate::exit::{Exit, Failure};

/// How long `ha-agent init` and `join` may take.
const COMMAND_LIMIT: Duration = Duration::from_secs(30);

/// Lifetime of a join token.
const TOKEN_MS: u64 = 60_000;

/// Timeout for a status request.
const ANSWER_LIMIT: Duration = Duration::from_millis(500);

#[derive(Debug)]
struct Agent {
    name: &'static str,
    listen: SocketAddr,
    socket: String,
    config: PathBuf,
    log: PathBuf,
    running: Option<Process>,
}

/// The agents. Running ones are killed on drop.
#[derive(Debug)]
pub(super) struct Agents {
    program: PathBuf,
    /// This program's path, which Linux no longer reports once a build has replaced the file.
    cli: PathBuf,
    agents: Vec<Agent>,
    cluster: Cluster,
}

impl Agents {
    /// Prepares the agents without starting them.
    pub(super) fn new(
        program: PathBuf,
        dir: &Path,
        listen: &[SocketAddr],
        configs: Vec<PathBuf>,
    ) -> Self {
        // Each agent's socket is in its data directory.
        let socket =
            |name: &str| format!("{LOCAL}{}", dir.join(name).join("control.sock").display());
        let addresses = NODES.iter().map(|name| socket(name)).collect();
        let agent = |((&name, &listen), config): ((&&'static str, _), PathBuf)| Agent {
            name,
            listen,
            socket: socket(name),
            config,
            log: dir.join(format!("{name}.log")),
            running: None,
        };
        let agents = NODES.iter().zip(listen).zip(configs).map(agent).collect();
        Agents {
            program,
            cli: std::env::current_exe().unwrap_or_else(|_| "ha-cli".into()),
            agents,
            cluster: Cluster::new(addresses, None, ANSWER_LIMIT),
        }
    }

    /// Runs `ha-agent init` for the first node.
    pub(super) async fn init(&self, cluster: &Path) -> Result<(), Failure> {
        let first = &self.agents[0];
        let args = [
            "init".as_ref(),
            "--config".as_ref(),
            first.config.as_os_str(),
            "--cluster".as_ref(),
            cluster.as_os_str(),
        ];
        self.command(first, &args).await
    }

    /// Runs `ha-agent join` for another node.
    pub(super) async fn join(&self, index: usize) -> Result<(), Failure> {
        let mut first = Cluster::new(vec![self.agents[0].socket.clone()], None, COMMAND_LIMIT);
        let token = first.create_token(TOKEN_MS, "server".into()).await?.token;
        let agent = &self.agents[index];
        let member = self.agents[0].listen.to_string();
        let args = [
            "join".as_ref(),
            OsStr::new(&member),
            "--token".as_ref(),
            OsStr::new(&token),
            "--config".as_ref(),
            agent.config.as_os_str(),
        ];
        self.command(agent, &args).await
    }

    /// Starts `ha-agent run` in the background.
    pub(super) fn run(&mut self, index: usize) -> Result<(), Failure> {
        let agent = &mut self.agents[index];
        let args = [
            "run".as_ref(),
            "--config".as_ref(),
            agent.config.as_os_str(),
        ];
        agent.running = Some(start(&self.program, &args, &agent.log)?);
        Ok(())
    }

    /// Sends SIGKILL to the named agent and returns its index and process ID.
    pub(super) fn kill(&mut self, name: &str) -> Option<(usize, u32)> {
        let index = self.agents.iter().position(|agent| agent.name == name)?;
        let process = self.agents[index].running.take()?;
        Some((index, process.pid()))
    }

    /// Starts the command with which `ha-agent-shutdown.service` empties a machine that shuts down.
    pub(super) fn announce_shutdown(&self, index: usize) -> Result<Process, Failure> {
        let agent = &self.agents[index];
        let args = ["patch", "--for-reboot", "--yes", "--address", &agent.socket];
        Ok(Process::start(
            &self.cli,
            &args.map(OsStr::new),
            &agent.log,
        )?)
    }

    /// Asks an agent to exit, as a service manager does. [`Agents::ended`] reports when it has.
    pub(super) fn terminate(&mut self, index: usize) {
        if let Some(process) = &mut self.agents[index].running {
            process.terminate();
        }
    }

    /// The addresses of the agents' control sockets.
    pub(super) fn sockets(&self) -> Vec<String> {
        self.agents
            .iter()
            .map(|agent| agent.socket.clone())
            .collect()
    }

    /// The process id of an agent while it runs.
    pub(super) fn pid(&self, name: &str) -> Option<u32> {
        self.agents
            .iter()
            .find(|agent| agent.name == name)?
            .running
            .as_ref()
            .map(Process::pid)
    }

    /// The status from agent `whom`, or from any agent.
    pub(super) async fn status(&mut self, agent_index: Option<usize>) -> Option<StatusReply> {
        match agent_index {
            Some(index) => {
                Cluster::new(vec![self.agents[index].socket.clone()], None, ANSWER_LIMIT)
                    .status()
                    .await
                    .ok()
            }
            None => self.cluster.status().await.ok(),
        }
    }

    /// The latest report on a change from one VIP owner to another.
    pub(super) async fn last_failover(&mut self) -> Option<Failover> {
        let mut reports = self.cluster.failovers(0).await.ok()?.failovers.into_iter();
        reports.find(|report| !report.from.is_empty() && !report.to.is_empty())
    }

    /// The index of an agent that has exited by itself.
    pub(super) fn ended(&mut self) -> Option<usize> {
        let has_ended = |process: &mut Process| matches!(process.ended(), Ok(Some(_)));
        let mut agents = self.agents.iter_mut();
        agents.position(|agent| agent.running.as_mut().is_some_and(has_ended))
    }

    /// Fails if an agent has exited unexpectedly.
    pub(super) fn check(&mut self) -> Result<(), Failure> {
        for agent in &mut self.agents {
            if let Some(process) = &mut agent.running
                && let Some(status) = process.ended()?
            {
                let message = format!(
                    "`ha-agent run` of {} exited unexpectedly: {status}",
                    agent.name
                );
                return Err(Failure::new(Exit::Unexpected, message).remedy(log_tail(&agent.log)));
            }
        }
        Ok(())
    }

    /// The last lines of each agent's log.
    pub(super) fn log_tail(&self) -> String {
        let tails = self
            .agents
            .iter()
            .map(|agent| format!("{}: {}", agent.name, log_tail(&agent.log)));
        tails.collect::<Vec<_>>().join("\n  ")
    }

    /// Runs an agent command to completion.
    async fn command(&self, agent: &Agent, args: &[&OsStr]) -> Result<(), Failure> {
        let mut process = start(&self.program, args, &agent.log)?;
        let began = clock::now();
        let what = format!("`ha-agent {}` of {}", args[0].display(), agent.name);
        loop {
            match process.ended()? {
                Some(status) if status.success() => return Ok(()),
                Some(status) => {
                    let message = format!("{what} failed: {status}");
                    return Err(
                        Failure::new(Exit::Unexpected, message).remedy(log_tail(&agent.log))
                    );
                }
                None if began.elapsed() > COMMAND_LIMIT => {
                    let message = format!("{what} timed out after {COMMAND_LIMIT:?}");
                    return Err(
                        Failure::new(Exit::Unexpected, message).remedy(log_tail(&agent.log))
                    );
                }
                None => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    }
}

fn start(program: &Path, args: &[&OsStr], log: &Path) -> Result<Process, Failure> {
    Process::start(program, args, log).map_err(|why| {
        Failure::new(
            Exit::Unexpected,
            format!("cannot run {}: {why}", program.display()),
        )
        .remedy("give another executable with --agent FILE")
    })
}

/// The end of a log, for error messages. The log itself is deleted when the demo exits.
fn log_tail(log: &Path) -> String {
    let text = std::fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().collect();
    match &lines[lines.len().saturating_sub(10)..] {
        [] => "no output".into(),
        last => format!("last log lines:\n    {}", last.join("\n    ")),
    }
}
