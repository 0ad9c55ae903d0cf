//! The nodes of a cluster that run Windows. `ha-agent setup` installs their agents as services.

use super::Cluster;
use crate::wine::Windows;

impl Cluster {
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
