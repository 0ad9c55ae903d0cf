//! The faults that make a running node look dead, for the product and for keepalived.

use std::time::Duration;

use super::{BOUND, STEADY};
use crate::cluster::{AGENT_PORT, Cluster, Timing};
use crate::observer::Report;
use crate::system::System;

/// Longer than keepalived waits, and twice as long as a survivor does with `lan`.
const LENGTH: Duration = Duration::from_secs(6);
/// Twice as long as a survivor waits with `wan`.
const WAN_LENGTH: Duration = Duration::from_secs(12);
const AFTERMATH: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The switch drops the peer port and VRRP between all nodes.
    BlockedPort,
    Frozen,
    PulledCable,
    /// The port keeps its carrier and forwards nothing. Only the observer still reaches the node.
    DeadSwitchPort,
}

impl Fault {
    pub const ALL: [Fault; 4] = [
        Fault::BlockedPort,
        Fault::Frozen,
        Fault::PulledCable,
        Fault::DeadSwitchPort,
    ];

    /// Causes the fault on `node` and ends it, and prints what happened. The report has phase 0 for
    /// the fault and phase 1 for the time after it. Also returns the client's longest downtime.
    pub fn run(self, system: &mut dyn System, node: u8, label: &str) -> (Report, Duration) {
        self.run_for(LENGTH, system, node, label)
    }

    fn run_for(
        self,
        length: Duration,
        system: &mut dyn System,
        node: u8,
        label: &str,
    ) -> (Report, Duration) {
        let vip = system.address().ip();
        let (client, observer) = (super::client(system, 1), system.observe());
        let (topology, port) = (system.topology(), system.topology().node(node).port());
        let _asking = topology.keep_asking(vip);
        match self {
            Fault::BlockedPort => {
                topology.drop_frames(&format!("tcp dport {AGENT_PORT}"));
                topology.drop_frames("ip protocol 112");
            }
            Fault::Frozen => drop(system.stop_process(node)),
            Fault::PulledCable => drop(topology.node(node).unplug()),
            Fault::DeadSwitchPort => {
                topology.remove_switch_addresses();
                topology.drop_frames(&format!("iifname {port}"));
                topology.drop_frames(&format!("oifname {port}"));
            }
        }
        std::thread::sleep(length);
        observer.phase("the fault ends");
        system.topology().heal();
        system.topology().node(node).plug();
        system.restore(node);
        std::thread::sleep(AFTERMATH);
        client.wait_for_service(STEADY, BOUND);
        let (report, downtime) = (observer.finish(), client.finish().gap().stall);
        let [during, after] = [0, 1].map(|phase| report.overlap(vip, phase));
        println!(
            "{}, {} nodes, {label}, {self:?}: two owners for {during:.1?}, and {after:.1?} afterwards; downtime {downtime:.1?}",
            system.name(),
            system.topology().nodes().len()
        );
        (report, downtime)
    }
}

/// Asserts one owner and service during each fault of the VIP owner, and with `HA_FULL` of a standby.
pub fn assert_one_owner(cluster: &mut Cluster, faults: &[Fault]) {
    let length = match cluster.plan.config.timing {
        Timing::Wan => WAN_LENGTH,
        Timing::Lan | Timing::Fast => LENGTH,
    };
    let mut slow = Vec::new();
    for role in ["owner"]
        .into_iter()
        .chain(super::is_full().then_some("standby"))
    {
        for fault in faults {
            let owner = cluster.wait_for_owner(BOUND);
            let node = if role == "owner" {
                owner
            } else {
                owner % cluster.plan.nodes + 1
            };
            let label = format!("{}, {}, {role}", cluster.plan.vip, cluster.plan.vip());
            let (report, downtime) = fault.run_for(length, cluster, node, &label);
            report.assert_no_overlap(cluster.plan.vip());
            slow.extend((downtime >= length).then_some((role, fault, downtime)));
        }
    }
    crate::assert_timing!(Downtime, slow.is_empty(), "{slow:?}");
}
