//! What ties a virtual IP to a service on its owner: unproxied ports, a check and actions.

use super::{Check, ClusterConfig, PortRange, Protocol};
use serde::Serialize;
use std::time::Duration;

/// The default is a virtual IP that serves only its frontends.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Floating {
    pub local_ports: LocalPorts,
    /// Every node runs it against itself, and is not eligible while it fails.
    pub check: Option<Check>,
    pub on_all_down: OnAllDown,
    /// The action that a node runs after it has gained the address.
    pub on_gain: Option<String>,
    /// The action that a node runs after it has lost the address.
    pub on_loss: Option<String>,
    /// For this long after its check has recovered, a node comes after the other eligible nodes.
    pub warmup: Duration,
    /// While this many nodes are eligible, a negative answer to the check is no fault. 0: it always is.
    pub expected_up: u32,
}

impl ClusterConfig {
    /// Whether clients reach only programs on the VIP owner, so that a node is out of service only
    /// once the VIP has left it.
    pub fn is_failover_only(&self) -> bool {
        self.frontends.is_empty()
            && self
                .virtual_ips
                .iter()
                .any(|v| v.floating.local_ports != LocalPorts::None)
    }
}

/// The ports of a virtual IP that reach programs on the VIP owner without the proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub enum LocalPorts {
    #[default]
    None,
    /// Sorted, and disjoint from each other and from the listeners of the frontends.
    Listed(Vec<PortRange>),
    /// Every port without a frontend, and all other IP protocols.
    All,
}

impl LocalPorts {
    /// Returns the ports, given the `listeners` of the address's frontends.
    pub fn ranges(&self, listeners: &[PortRange]) -> Vec<PortRange> {
        match self {
            LocalPorts::None => Vec::new(),
            LocalPorts::Listed(ranges) => ranges.clone(),
            LocalPorts::All => [Protocol::Tcp, Protocol::Udp]
                .into_iter()
                .flat_map(|protocol| gaps(protocol, listeners))
                .collect(),
        }
    }
}

fn gaps(protocol: Protocol, taken: &[PortRange]) -> Vec<PortRange> {
    let mut taken: Vec<&PortRange> = taken.iter().filter(|r| r.protocol == protocol).collect();
    taken.sort_unstable();
    let range = |first, last| PortRange {
        protocol,
        first,
        last,
    };
    let (mut free, mut next) = (Vec::new(), 1);
    for used in taken {
        if next < used.first {
            free.push(range(next, used.first - 1));
        }
        let Some(after) = used.last.checked_add(1) else {
            return free;
        };
        next = next.max(after);
    }
    free.push(range(next, u16::MAX));
    free
}

/// What happens to the virtual IPs while the check fails on every node that could own them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum OnAllDown {
    /// One node owns them anyway.
    #[default]
    Keep,
    /// No node owns them, as in keepalived's FAULT state.
    Release,
}

impl OnAllDown {
    /// The value in the configuration file.
    pub const fn word(self) -> &'static str {
        match self {
            OnAllDown::Keep => "keep",
            OnAllDown::Release => "release",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_means_the_ports_without_a_frontend() {
        let all = |listeners: &[PortRange]| {
            let ranges = LocalPorts::All.ranges(listeners);
            ranges.iter().map(PortRange::to_string).collect::<Vec<_>>()
        };
        assert_eq!(all(&[]), ["1-65535", "udp/1-65535"]);
        let tcp = [65535, 54, 1, 53].map(PortRange::tcp);
        assert_eq!(all(&tcp), ["2-52", "55-65534", "udp/1-65535"]);
        let udp = [PortRange::one(Protocol::Udp, 65534)];
        assert_eq!(all(&udp), ["1-65535", "udp/1-65533", "udp/65535"]);
    }
}
