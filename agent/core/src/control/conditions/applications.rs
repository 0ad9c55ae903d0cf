//! The faults of an application that no verdict on a single server shows.

use super::{Condition, ConditionKind, Situation};
use crate::control::vip_probe::{ProbeFailure, ProbeFault, VipFault};
use crate::model::{AdminState, Backend, ClusterConfig, LocalPorts, Protocol, Severity};
use crate::state::placement::{self, Placement};
use crate::state::server_status::{self, StateCause};

impl VipFault {
    /// The first failure, if the application on the VIP owner is the likely cause: only its local
    /// ports fail, and they are closed. A firewall usually drops a connection instead.
    pub fn closed_port(&self, config: &ClusterConfig) -> Option<&ProbeFailure> {
        let is_local = |failure: &ProbeFailure| {
            let mut vips = config.virtual_ips.iter();
            let vip = vips.find(|vip| vip.address == failure.at.ip());
            let Some(LocalPorts::Listed(ranges)) = vip.map(|vip| &vip.floating.local_ports) else {
                return false;
            };
            ranges
                .iter()
                .any(|range| range.contains(Protocol::Tcp, failure.at.port()))
        };
        // Windows Firewall suppresses the refusal, but an owner in native mode sees the listeners.
        let is_closed = |failure: &ProbeFailure| match self.is_listening {
            Some(is_listening) => !is_listening,
            None => failure.fault == ProbeFault::Refused,
        };
        let all_are_closed = self.failures.iter().all(|f| is_local(f) && is_closed(f));
        self.failures.first().filter(|_| all_are_closed)
    }
}

impl Situation<'_> {
    pub(super) fn describe_unreachable(&self, fault: &VipFault) -> String {
        // An owner that sees the listeners names the program already.
        let refused = fault
            .closed_port(&self.facts.config)
            .filter(|_| fault.is_listening.is_none());
        let Some(ProbeFailure { at, .. }) = refused else {
            return fault.to_string();
        };
        format!(
            "the application does not answer, so clients cannot reach the VIP on {} at {at}: connection refused. Start it. If it runs, check that it listens on all addresses, and run `ha-agent preflight`",
            fault.owner
        )
    }

    /// Warns where more servers pass their check than `expected_up`.
    pub(super) fn extra_active(&self) -> impl Iterator<Item = Condition> {
        let backends = self.facts.config.backends.iter();
        let backends = backends.filter(|backend| backend.expected_up > 0);
        backends
            .filter_map(|backend| self.extra_servers(backend))
            .chain(self.extra_nodes())
    }

    fn extra_servers(&self, backend: &Backend) -> Option<Condition> {
        let is_active = |place: &Placement<'_>| {
            let state = server_status::of(self.facts, self.overlay, place);
            // In a switchover, the new server is up before the verdict on the old one.
            let is_failing = self.serving.failing_since(place.id).is_some();
            state.up
                && state.cause == StateCause::Checks
                && state.admin != AdminState::Maintenance
                && !is_failing
        };
        let active = placement::in_backend(self.facts, backend).filter(is_active);
        let names = active.map(|place| place.name()).collect();
        too_many(&backend.name, names, backend.expected_up)
    }

    /// A node reports one result for the checks of all virtual IPs.
    fn extra_nodes(&self) -> Option<Condition> {
        let vips = self.facts.config.virtual_ips.iter();
        let expected = vips
            .map(|vip| vip.floating.expected_up)
            .max()
            .filter(|expected| *expected > 0)?;
        let active = self
            .heard()
            .filter(|(node, report)| report.eligible && !self.in_maintenance(*node));
        let names = active.map(|(node, _)| self.facts.node_name(node)).collect();
        too_many("", names, expected)
    }
}

fn too_many(subject: &str, mut active: Vec<String>, expected: u32) -> Option<Condition> {
    if active.len() <= expected as usize {
        return None;
    }
    active.sort();
    let text = format!(
        "{} servers pass the health check ({}), but `expected_up` is {expected}",
        active.len(),
        active.join(", ")
    );
    Some(Condition::new(
        ConditionKind::ExtraActive,
        subject,
        Severity::Warning,
        text,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Floating, PortRange, VirtualIp};

    #[test]
    fn only_a_closed_local_port_blames_the_application() {
        let local = PortRange {
            protocol: Protocol::Tcp,
            first: 515,
            last: 515,
        };
        let mut config = crate::testing::config(Vec::new());
        config.virtual_ips = vec![VirtualIp {
            name: "v".into(),
            address: [10, 0, 0, 100].into(),
            prefix: 24,
            routing: Default::default(),
            floating: Floating {
                local_ports: LocalPorts::Listed(vec![local]),
                ..Floating::default()
            },
        }];
        for (port, fault, is_listening, is_blamed) in [
            (515, ProbeFault::Refused, None, true),
            (515, ProbeFault::NoAnswer, None, false),
            (515, ProbeFault::NoAnswer, Some(false), true),
            (515, ProbeFault::Refused, Some(true), false),
            (9100, ProbeFault::Refused, None, false),
        ] {
            let failure = ProbeFailure {
                at: ([10, 0, 0, 100], port).into(),
                fault,
                epoch: Default::default(),
            };
            let found = VipFault {
                failures: vec![failure],
                is_listening,
                ..VipFault::default()
            };
            assert_eq!(found.closed_port(&config).is_some(), is_blamed, "{found:?}");
        }
    }
}
