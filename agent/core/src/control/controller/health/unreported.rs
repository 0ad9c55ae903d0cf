//! Keeps new clients from a machine that may have restarted while its agent could not report.
//!
//! A quick reboot fails too few checks to begin a warm-up. It also looks like a freeze, which must
//! cost no session, so the servers stay up and keep their sticky clients.

use crate::base::id::{NodeId, ServerId};
use crate::base::time::Instant;
use crate::state::{Facts, placement};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[derive(Debug, Default)]
pub struct UnreportedRestarts(BTreeMap<NodeId, Machine>);

#[derive(Debug, Default)]
struct Machine {
    /// The end of a warm-up that began with the last failed probe.
    warm_at: Instant,
    /// Includes those without a warm-up, whose sticky sessions can bind a client to the machine.
    servers: Vec<ServerId>,
}

/// Each change returns whether it affects the routes.
impl UnreportedRestarts {
    /// A server with this `warmup` has failed a probe while its `node` was unreachable.
    pub fn on_failed(
        &mut self,
        now: Instant,
        facts: &Facts,
        node: NodeId,
        warmup: Duration,
    ) -> bool {
        if warmup.is_zero() {
            return false;
        }
        let machine = self.0.entry(node).or_default();
        machine.warm_at = machine.warm_at.max(now + warmup);
        let is_new = machine.servers.is_empty();
        if is_new {
            machine.servers = placement::on_node(facts, node).map(|p| p.id).collect();
        }
        is_new
    }

    pub fn on_report(&mut self, node: NodeId) -> bool {
        self.0.remove(&node).is_some()
    }

    pub fn expire(&mut self, now: Instant) -> bool {
        let before = self.0.len();
        self.0.retain(|_, machine| now < machine.warm_at);
        self.0.len() < before
    }

    pub fn servers(&self) -> BTreeSet<ServerId> {
        self.0.values().flat_map(|m| &m.servers).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::*;

    #[test]
    fn a_machine_may_be_cold_until_its_report_or_the_end_of_its_warm_up() {
        let backends = ["a", "b"].map(|name| backend(name, vec![server(1), server(2)]));
        let facts = apply(&mut three_members(), configure(config(backends.into())));
        let on_node = ["a", "b"].map(|name| facts.server_id(name, "s2").unwrap());
        let warmup = Duration::from_secs(6);
        let mut restarts = UnreportedRestarts::default();
        assert!(!restarts.on_failed(at_ms(0), &facts, node(1), Duration::ZERO));
        assert!(restarts.on_failed(at_ms(0), &facts, node(1), warmup));
        assert!(restarts.on_failed(at_ms(0), &facts, node(2), warmup));
        assert!(!restarts.on_failed(at_ms(2000), &facts, node(2), warmup));
        assert!(restarts.on_report(node(1)));
        assert!(!restarts.expire(at_ms(7999)));
        assert_eq!(restarts.servers(), on_node.into());
        assert!(restarts.expire(at_ms(8000)));
        assert!(restarts.servers().is_empty());
    }
}
