//! Sets up and operates both systems with the settings of the `paragon` profile.

use std::path::PathBuf;
use std::thread::sleep;
use std::time::Duration;

use ha_tests::cluster::{Cluster, Config, Plan, Timing};
use ha_tests::peer::{Adverts, CONTROLLER_PORT, HTTP_PORT, PORT, Peer, Tuning};
use ha_tests::system::System;
use ha_tests::turn::Turn;
use ha_tests::wait;

const DRAIN_DEADLINE: Duration = Duration::from_secs(5);

/// The settings of ha-agent that the command line chooses.
#[derive(Clone, Copy)]
pub struct Settings {
    pub timing: Timing,
    pub vip: &'static str,
    pub warmup: Duration,
}

pub trait Balancer: System {
    fn nodes(&self) -> Vec<u8> {
        Vec::from_iter(self.topology().nodes().iter().map(|node| node.number))
    }

    /// Starts all nodes for the first time, and waits until their servers are up.
    fn install(&mut self, timeout: Duration);

    /// Starts a node after a boot, without waiting.
    fn launch(&mut self, node: u8);

    /// Starts a node's processes after their crash, without waiting.
    fn relaunch(&mut self, node: u8) {
        self.launch(node);
    }

    /// Drains a node, moves the VIP away from it and puts it in maintenance.
    fn take_out(&mut self, node: u8, timeout: Duration);

    /// Ends the maintenance, without waiting for a warm-up.
    fn bring_back(&mut self, node: u8, timeout: Duration);

    /// Does what the shipped systemd units do in a shutdown before any service stops. Those of
    /// keepalived and HAProxy do nothing.
    fn prepare_shutdown(&self, _node: u8, _timeout: Duration) {}

    /// Stops the balancer as its systemd units do, and waits for its exit.
    fn stop_cleanly(&mut self, node: u8);

    /// Waits until every warm-up has ended. HAProxy has none.
    fn wait_for_warm_up(&self, _timeout: Duration) {}

    /// Ends the maintenance of the last running node, as its local administrator.
    fn bring_back_alone(&self, node: u8, timeout: Duration);

    /// `None` if the system writes nothing.
    fn data_dir(&self, _node: u8) -> Option<PathBuf> {
        None
    }

    /// Restarts an agent that has exited, as its systemd unit does.
    fn restart_if_exited(&mut self, _node: u8) {}
}

/// Creates the machines for ha-agent, or without settings for keepalived and HAProxy.
pub fn create(nodes: u8, clients: u8, settings: Option<Settings>) -> Box<dyn Balancer> {
    let Some(settings) = settings else {
        let peer = Peer::machines_only(
            nodes,
            clients,
            Adverts::Default,
            Tuning::Site,
            Turn::BesideOthers,
        );
        return Box::new(peer);
    };
    let mut config = Config::simple(PORT, &Vec::from_iter(1..=nodes));
    config.timing = settings.timing;
    config.on_quorum_loss = Some("serve");
    config.frontends[0].listeners = format!("{PORT}, {HTTP_PORT}");
    config.backends[0].settings = format!(
        r#"balance = "roundrobin"
persistence = {{ by = "client-ip", expire = "30m", table = "devices" }}
default_server = {{ warmup = "{}s" }}
[backend.check]
all = [{{ tcp = {CONTROLLER_PORT}, close = "rst" }}, {{ tcp = {PORT}, close = "rst" }}]
inter = "5s"
fall = 3
rise = 2
"#,
        settings.warmup.as_secs()
    );
    Box::new(Cluster::machines_only(Plan {
        nodes,
        first_members: nodes,
        clients,
        config,
        vip: settings.vip,
        ..Plan::beside_others()
    }))
}

impl Balancer for Cluster {
    fn install(&mut self, timeout: Duration) {
        self.init(1);
        for node in self.plan.members().skip(1) {
            self.join(node, 1);
        }
        self.wait_for_warm_up(timeout);
        self.wait_for_all_serving();
    }

    fn wait_for_warm_up(&self, timeout: Duration) {
        wait::until("any warm-up to end", timeout, || {
            let servers = self.status()?.servers;
            let are_up = servers.iter().all(|server| server.status == "UP");
            are_up.then_some(()).ok_or_else(|| format!("{servers:?}"))
        });
    }

    fn launch(&mut self, node: u8) {
        self.start_agent_after_boot(node);
    }

    fn relaunch(&mut self, node: u8) {
        self.start_agent(node);
    }

    fn take_out(&mut self, node: u8, timeout: Duration) {
        let (name, deadline) = (format!("node-{node}"), format!("{DRAIN_DEADLINE:?}"));
        let words = ["patch", &name, "--deadline", &deadline, "--yes"];
        let result = self.cli_at(self.other_than(node), &words, timeout);
        // The command exits with 3 if the deadline has closed sessions.
        assert!(matches!(result.code, Some(0 | 3)), "{}", result.stderr);
    }

    fn bring_back(&mut self, node: u8, timeout: Duration) {
        let words = ["ready", self.machine(node).name.as_str()];
        let result = self.cli_at(self.other_than(node), &words, timeout).ok();
        result.expect("ha-cli ready");
    }

    fn prepare_shutdown(&self, node: u8, timeout: Duration) {
        let result = self.cli_at(node, &["patch", "--for-reboot", "--yes"], timeout);
        // The command exits with 3 if jobs still run at its deadline.
        assert!(matches!(result.code, Some(0 | 3)), "{}", result.stderr);
    }

    fn stop_cleanly(&mut self, node: u8) {
        self.stop_agent(node);
    }

    fn bring_back_alone(&self, node: u8, timeout: Duration) {
        let words = ["return", self.machine(node).name.as_str()];
        // The node refuses the command until it has taken over.
        wait::until("ha-cli return", timeout, || {
            self.cli_at(node, &words, timeout).ok()
        });
    }

    fn data_dir(&self, node: u8) -> Option<PathBuf> {
        Some(self.data(node))
    }

    fn restart_if_exited(&mut self, node: u8) {
        if self.agent_ended(node) {
            self.start_agent(node);
        }
    }
}

impl Balancer for Peer {
    fn install(&mut self, timeout: Duration) {
        for node in self.nodes() {
            self.start_balancer(node);
        }
        for node in self.nodes() {
            self.wait_for_checks(node);
        }
        self.wait_for_owner(timeout);
    }

    fn launch(&mut self, node: u8) {
        self.start_balancer(node);
    }

    fn take_out(&mut self, node: u8, timeout: Duration) {
        let server = format!("server terminal-servers/server-{node}");
        // Sticky clients then move at their next connection, as with `ha-cli patch`.
        let clear = format!("clear table terminal-servers data.server_id eq {node}");
        command_all(self, &format!("set {server} state drain; {clear}"), timeout);
        sleep(DRAIN_DEADLINE);
        let stop = format!("set {server} state maint; shutdown sessions {server}");
        command_all(self, &stop, timeout);
        if self.owner() == Some(node) {
            self.graceful_move(node);
        }
    }

    fn bring_back(&mut self, node: u8, timeout: Duration) {
        let ready = format!("set server terminal-servers/server-{node} state ready");
        command_all(self, &ready, timeout);
        self.restore(node);
    }

    /// The two units have no order, so this takes the better one: the VIP leaves first.
    fn stop_cleanly(&mut self, node: u8) {
        self.graceful_move(node);
        // HAProxy's unit sends SIGTERM, which ends it as abruptly.
        self.kill_process(node);
    }

    /// HAProxy forgot the maintenance when its machine rebooted.
    fn bring_back_alone(&self, _node: u8, _timeout: Duration) {}
}

/// HAProxy's peers do not share server states, so each one needs the command.
fn command_all(peer: &Peer, line: &str, timeout: Duration) {
    for node in peer.nodes() {
        let reply = wait::until("HAProxy", timeout, || peer.runtime_command(node, line));
        assert!(reply.trim().is_empty(), "{line}: {reply}");
    }
}
