//! The demo in the web UI: a print site whose servers the user can switch off, reboot and break.
//!
//! ```text
//!   12 printers --> VIP --> node-1 | node-2 | node-3    each: an agent, sign-in server and spooler
//!   browser --> tunnel --> the agents' web UI, with the panel --switches--> Site
//! ```

mod layout;
mod panel;
mod server;
mod simulated;

use std::path::Path;
use std::time::Duration;

use ha_proto::control::StatusReply;
use serde_json::{Value, json};
use tokio::sync::{mpsc, watch};

use super::agents::Agents;
use super::locate;
use super::screen::Screen;
use super::topology::{NODES, write_files};
use crate::args::DemoArgs;
use crate::client::Cluster;
use crate::exit::{Exit, Failure};
use crate::tunnel::{self, Gate};
use crate::{browser, clock};
use layout::{Layout, PRINTERS};
use panel::{Panel, Switch};
use server::Server;
use simulated::Printers;

const START_TIMEOUT: Duration = Duration::from_secs(60);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const REFRESH: Duration = Duration::from_millis(250);
const SWITCHES_MAX: usize = 8;

/// Runs the site until the future is dropped.
pub(super) async fn run(args: &DemoArgs, screen: &mut Screen) -> Result<(), Failure> {
    let program = locate::agent(args.agent.as_deref(), screen).await?;
    let listener = browser::listen(args.port.unwrap_or(0)).await?;
    // The site is dropped before its directory.
    let dir = tempfile::Builder::new().prefix("ha-demo-").tempdir()?;
    let layout = Layout::choose()?;
    let text = format!(
        "three real agents on this machine, with simulated applications and {PRINTERS} simulated printers"
    );
    screen.phase(
        "start",
        &text,
        json!({ "virtual_ip": layout.virtual_ip(), "dir": dir.path() }),
    )?;
    let (configs, cluster) = write_files(
        dir.path(),
        &layout.agents(),
        |data_dir| layout.agent_lines(data_dir),
        &layout.cluster_toml(),
    )?;
    let agents = Agents::new(program, dir.path(), &layout.agents(), configs);
    let mut site = Site::new(layout, agents, dir.path());
    site.form(&cluster, screen).await?;
    let printers = Printers::start(layout);

    let (publish, state) = watch::channel(site.state(&printers));
    let (switches, mut switched) = mpsc::channel(SWITCHES_MAX);
    let (gate, link) = Gate::new(listener.local_addr()?)?;
    let gate = gate.with_panel(Panel { state, switches });
    let sockets = site.agents.sockets();
    announce(screen, &link, &sockets, args.port.is_some())?;
    let _redirect_file = screen.is_watched().then(|| browser::open(&link));
    let web_ui = tunnel::serve(listener, gate, Cluster::new(sockets, None, REQUEST_TIMEOUT));

    let operate = async {
        loop {
            if let Ok(Some((index, switch))) = tokio::time::timeout(REFRESH, switched.recv()).await
            {
                site.switch(index, switch).await?;
                let node = NODES[index];
                let word = switch.word();
                screen.phase(
                    "switch",
                    &format!("{node}: {word}"),
                    json!({ "node": node, "switch": word }),
                )?;
            } else {
                site.refresh(screen).await?;
            }
            printers.hold_new_jobs(site.is_owner_shutting_down());
            publish.send_replace(site.state(&printers));
        }
    };
    tokio::select! {
        () = web_ui => Ok(()),
        failed = operate => failed,
    }
}

/// Prints the link, and how to reach the site in other ways.
fn announce(
    screen: &mut Screen,
    link: &str,
    sockets: &[String],
    has_port: bool,
) -> Result<(), Failure> {
    screen.phase("open", link, json!({ "url": link, "addresses": sockets }))?;
    if !has_port {
        screen.hint(
            "if your browser is on another machine, add `--port 8404` to the demo's command,",
        )?;
        screen.hint("and run `ssh -L 8404:127.0.0.1:8404 THIS-MACHINE` there")?;
    }
    let quote = if ha_os::WINDOWS { "''" } else { r"'\''" };
    let addresses = sockets.join(",").replace('\'', quote);
    let program = std::env::current_exe()?
        .display()
        .to_string()
        .replace('\'', quote);
    let (select, call) = match ha_os::WINDOWS {
        true => ("$env:HA_ADDRESS = ", "& "),
        false => ("export HA_ADDRESS=", ""),
    };
    screen.hint("to try the command line, run these in another window:")?;
    screen.hint(&format!("  {select}'{addresses}'"))?;
    screen.hint(&format!("  {call}'{program}' status"))?;
    screen.hint("press Ctrl-C to end the demo")
}

struct Site {
    agents: Agents,
    servers: Vec<Server>,
    /// The cluster's report on the last change of VIP owner, or null.
    failover: Value,
    /// The VIP owner when the last reboot began.
    owner: Option<usize>,
}

impl Site {
    fn new(layout: Layout, agents: Agents, dir: &Path) -> Site {
        let server = |index: usize| Server::off(layout, index, dir);
        Site {
            agents,
            servers: (0..NODES.len()).map(server).collect(),
            failover: Value::Null,
            owner: None,
        }
    }

    /// Creates the cluster, and waits until every node votes and every server is up. Printers that
    /// started earlier would all stick to the first server.
    async fn form(&mut self, cluster: &Path, screen: &mut Screen) -> Result<(), Failure> {
        for (index, node) in NODES.into_iter().enumerate() {
            match index {
                0 => self.agents.init(cluster).await?,
                _ => self.agents.join(index).await?,
            }
            self.switch(index, Switch::PowerOn).await?;
            self.until(&format!("{node} to start"), |status| {
                let mut nodes = status.nodes.iter();
                !status.holder.is_empty()
                    && nodes.any(|n| n.name == node && n.state().is_reachable())
            })
            .await?;
            screen.phase(
                "node",
                &format!("{node} is running"),
                json!({ "node": node }),
            )?;
        }
        self.until("all servers to be up", |status| {
            status.nodes.iter().all(|node| node.state().votes())
                && status.servers.len() == 2 * NODES.len()
                && status.servers.iter().all(|server| server.status == "UP")
        })
        .await
    }

    async fn until(
        &mut self,
        what: &str,
        done: impl Fn(&StatusReply) -> bool,
    ) -> Result<(), Failure> {
        let start = clock::now();
        while !self
            .agents
            .status(None)
            .await
            .is_some_and(|status| done(&status))
        {
            self.agents.check()?;
            if start.elapsed() > START_TIMEOUT {
                let message = format!("timed out after {START_TIMEOUT:?} waiting for {what}");
                return Err(Failure::new(Exit::Unexpected, message).remedy(self.agents.log_tail()));
            }
            tokio::time::sleep(REFRESH).await;
        }
        Ok(())
    }

    async fn switch(&mut self, index: usize, switch: Switch) -> Result<(), Failure> {
        if switch == Switch::Reboot && !self.is_owner_shutting_down() {
            self.find_owner().await;
        }
        self.servers[index].switch(switch, &mut self.agents).await
    }

    async fn find_owner(&mut self) {
        let status = self.agents.status(None).await;
        self.owner = status.and_then(|status| NODES.iter().position(|node| *node == status.holder));
    }

    /// On a network, a planned move of the VIP keeps the open connections. On loopback it resets
    /// them, so the printers begin no job that the end of this shutdown would cut.
    fn is_owner_shutting_down(&self) -> bool {
        self.owner
            .is_some_and(|index| self.servers[index].is_shutting_down())
    }

    async fn refresh(&mut self, screen: &mut Screen) -> Result<(), Failure> {
        while let Some(index) = self.agents.ended() {
            let server = &mut self.servers[index];
            // An agent also exits if the user removes its node. The rest of the site goes on.
            if !server.is_shutting_down() {
                let text = format!("the agent of {} has exited", NODES[index]);
                screen.phase("exit", &text, json!({ "node": NODES[index] }))?;
            }
            server.on_agent_exit(&mut self.agents).await;
        }
        for server in &mut self.servers {
            server.advance(&mut self.agents).await?;
        }
        if let Some(last) = self.agents.last_failover().await {
            self.failover = json!({ "from": last.from, "to": last.to, "gap_ms": last.gap_ms });
        }
        Ok(())
    }

    /// What the panel shows.
    fn state(&self, printers: &Printers) -> Value {
        let servers: Vec<Value> = self.servers.iter().map(Server::state).collect();
        json!({
            "servers": servers,
            "printers": printers.now(),
            "holds_new_jobs": self.is_owner_shutting_down(),
            "failover": self.failover,
        })
    }
}
