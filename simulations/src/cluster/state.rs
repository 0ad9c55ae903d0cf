//! The mutable state of a run.

use super::counts::Counts;
use super::direct::Model;
use super::invariants::Invariants;
use super::machine::{Node, Service};
use super::network::Network;
use super::scheduler::world_now;
use super::segment::Segment;
use super::timing::TimerFiles;
use super::trace;
use ha_node::environment::Call;

pub struct State {
    pub network: Network,
    pub segment: Segment,
    pub direct: Model,
    pub site: super::site::Model,
    /// A copy or a recovery has begun a second log, so the invariants of one log do not apply.
    pub has_forked: bool,
    pub timers: TimerFiles,
    /// Indexed from 1. Index 0 stands for the world and is unused.
    pub nodes: Vec<Node>,
    pub invariants: Invariants,
    pub counts: Counts,
    pub violation: Option<String>,
}

impl State {
    /// Counts a delivered call.
    pub fn note_call(&mut self, call: Call) {
        match call {
            Call::InstallSnapshot => self.counts.add("snapshots installed"),
            Call::TransferLeader => self.counts.add("transfers received"),
            _ => {}
        }
    }

    /// Sets the state of a node's backend server.
    pub fn serve(&mut self, node: usize, service: Service) {
        let (is_up, now) = (service == Service::Up, world_now());
        self.nodes[node].service = service;
        let since = self.nodes[node].broken_since;
        self.nodes[node].broken_since = since.or(Some(now)).filter(|_| !is_up);
        if service == Service::Refusing {
            self.direct.on_application_died(node);
        }
        if is_up {
            let outcome = self.invariants.turn_around.on_back(node, now);
            self.check(outcome);
        }
    }

    /// Keeps the first violation.
    pub fn check(&mut self, outcome: Result<(), String>) {
        if let Err(what) = outcome
            && self.violation.is_none()
        {
            trace::note(&format!("VIOLATION {what}"));
            self.violation = Some(what);
        }
    }
}
