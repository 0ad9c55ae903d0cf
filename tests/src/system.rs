//! The interface through which the product and the reference system get the same faults.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use crate::netns::Topology;
use crate::observer::Observer;
use crate::wait;

/// Nodes that share a VIP and forward its traffic to their servers.
pub trait System {
    fn name(&self) -> &str;

    fn topology(&self) -> &Topology;

    fn address(&self) -> SocketAddr;

    /// The ports on which the servers themselves answer from the VIP.
    fn direct_ports(&self) -> Vec<u16> {
        Vec::new()
    }

    /// The process that removes the VIP of a node in native mode if the agent does not.
    fn watchdog(&self, _node: u8) -> Option<u32> {
        None
    }

    /// Starts an observer for the VIP.
    fn observe(&self) -> Observer {
        let vips = [self.address().ip()];
        Observer::with_direct_ports(self.topology(), &vips, self.direct_ports())
    }

    /// The nodes that have the VIP.
    fn owners(&self) -> Vec<u8> {
        self.topology().who_has(self.address().ip())
    }

    /// The VIP owner, if there is exactly one.
    fn owner(&self) -> Option<u8>;

    /// Cuts the power of a machine and returns the time of the fault.
    fn kill_machine(&mut self, node: u8) -> Instant;

    /// Kills the system's processes on a node, but not its servers.
    fn kill_process(&mut self, node: u8) -> Instant;

    /// Freezes the system's processes on a node, but not its servers.
    fn stop_process(&mut self, node: u8) -> Instant;

    /// Moves the VIP away from a node, as the system's manual describes.
    fn graceful_move(&mut self, from: u8) -> Instant;

    /// Restores a node after any fault, and waits until it could take over.
    fn restore(&mut self, node: u8);

    #[track_caller]
    fn wait_for_owner(&self, bound: Duration) -> u8 {
        wait::until("exactly one node to have the address", bound, || {
            self.owner()
                .ok_or_else(|| format!("{:?} have it", self.owners()))
        })
    }

    /// Waits for an owner other than `old`, even if `old` still shows the VIP.
    #[track_caller]
    fn wait_for_other_owner(&self, old: u8, bound: Duration) -> u8 {
        wait::until(
            &format!("another node than node-{old} to have the address"),
            bound,
            || {
                let others = self.owners().into_iter().filter(|&node| node != old);
                others.min().ok_or_else(|| "no other has it".into())
            },
        )
    }
}
