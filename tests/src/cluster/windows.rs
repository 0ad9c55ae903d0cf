//! The nodes of a cluster that run Windows. `ha-agent setup` installs their agents as services.

use super::{AGENT_PORT, Cluster, Plan};
use crate::wait;
use crate::wine::{Adapter, BOUND, Windows};

impl Cluster {
    /// Like [`Cluster::start`], with Windows nodes in native mode.
    pub fn start_native(plan: Plan) -> Cluster {
        let mut cluster = Cluster::machines_only(plan);
        cluster.boot_windows(&Vec::from_iter(cluster.plan.members()));
        for node in cluster.plan.members() {
            cluster.start_server(node);
            let windows = &cluster.windows[&node];
            windows.install_ip_helper();
            let first = format!("{}:{AGENT_PORT}", cluster.machine(1).ip());
            let source = if node == 1 {
                windows.write(r"C:\cluster.toml", cluster.plan.config.to_toml());
                format!(r"--cluster C:\cluster.toml --listen {first}")
            } else {
                let token = wait::until("a token", BOUND, || cluster.token(1, &[]));
                format!("--join {first} --token {token}")
            };
            windows.set_up(&format!(
                "setup {source} --name node-{node} --vip native --yes"
            ));
        }
        cluster.wait_for_all_serving();
        cluster
    }

    /// Like [`Cluster::init`], on a Windows machine that has the stand-in for Npcap.
    pub fn init_with_npcap(&mut self, node: u8, adapter: Adapter) {
        self.boot_windows(&[node]);
        let windows = &self.windows[&node];
        windows.set_adapter(adapter);
        windows.install_npcap();
        windows.write(r"C:\cluster.toml", self.plan.config.to_toml());
        let listen = format!("{}:{AGENT_PORT}", self.machine(node).ip());
        windows.set_up(&format!(
            r"setup --cluster C:\cluster.toml --name node-{node} --listen {listen} --yes"
        ));
    }

    /// Starts wine on these machines. All further operations on their agents use the Windows
    /// programs.
    pub fn boot_windows(&mut self, nodes: &[u8]) {
        let boot = |node: u8| {
            let machine = self.machine(node);
            let variables = self.plan.environment(machine);
            move || (node, Windows::boot_with(machine, &variables))
        };
        let booted: Vec<_> = std::thread::scope(|scope| {
            let threads: Vec<_> = nodes.iter().map(|&node| scope.spawn(boot(node))).collect();
            let results = threads.into_iter().map(|thread| thread.join());
            results.map(|result| result.expect("wine boots")).collect()
        });
        self.windows.extend(booted);
    }

    /// `None` for a Linux node.
    pub fn windows(&self, node: u8) -> Option<&Windows> {
        self.windows.get(&node)
    }

    /// Whether the node's agent was started and has not been stopped. It may be suspended.
    pub(super) fn has_agent(&self, node: u8) -> bool {
        self.agents.contains_key(&node) || self.windows(node).is_some_and(Windows::has_agent)
    }

    /// The nodes to ask about the cluster. Programs start slowly under wine, so at most one of
    /// them runs Windows.
    pub(super) fn nodes_to_ask(&self) -> impl Iterator<Item = u8> {
        let windows = self.windows.keys().filter(|node| self.has_agent(**node));
        self.agents.keys().chain(windows.take(1)).copied()
    }
}
