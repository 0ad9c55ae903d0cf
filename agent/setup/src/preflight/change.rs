//! Finds the problems that a change of the configuration brings to this machine.

use super::{CheckOutcome, Finding, MACHINE_TOPICS, PreflightContext, Verdict, finding};
use ha_config::VipMode;
use ha_core::model::{ClusterConfig, LocalPorts, Source};

/// The checks that depend on one setting.
pub(super) struct Topic {
    pub key: &'static str,
    /// Whether the checks must run for a change from the first configuration to the second.
    pub is_changed: fn(&ClusterConfig, &ClusterConfig) -> bool,
    pub check: fn(&PreflightContext) -> Vec<Finding>,
}

const USE_NATIVE_MODE: &str = "remove the setting (Failover only in the web UI), or first change agent.toml on each such node and restart its agent: vip = \"native\" serves local ports on Windows, vip = \"kernel\" does so on Linux, and vip = \"none\" leaves them to other nodes";
const USE_LINUX_OWNERS: &str = "remove the setting, or set vip = \"none\" on this node and let Linux nodes in kernel mode own the virtual IP";

const TOPICS: &[Topic] = &[
    Topic {
        key: "virtual_ip.address",
        is_changed: addresses_changed,
        check: super::packet::check,
    },
    Topic {
        key: "virtual_ip.address",
        is_changed: addresses_changed,
        check: super::native::check,
    },
    Topic {
        key: "virtual_ip.address",
        is_changed: addresses_changed,
        check: super::subnet::check,
    },
    Topic {
        key: "virtual_ip.local_ports",
        is_changed: |old, _| !has_local_ports(old),
        check: check_local_ports,
    },
    Topic {
        key: "backend.source",
        is_changed: |old, _| !uses_clientip(old),
        check: |context| {
            super::packet::refuse_if(
                context,
                uses_clientip,
                "source = \"clientip\"",
                USE_LINUX_OWNERS,
            )
        },
    },
    Topic {
        key: "frontend.allow",
        is_changed: |old, new| old.frontends != new.frontends,
        check: super::scope::check,
    },
    Topic {
        key: "frontend.forward",
        is_changed: |_, _| true,
        check: |context| super::check_direct(context, super::Members::new()),
    },
];

fn check_local_ports(context: &PreflightContext) -> Vec<Finding> {
    if context.config.vip_mode() == VipMode::Bind && context.cluster.is_some_and(has_local_ports) {
        let found = "bind mode does not support `local_ports`";
        let refusal = CheckOutcome::failed(found, USE_NATIVE_MODE);
        return vec![finding("virtual IP", refusal)];
    }
    super::packet::refuse_if(context, has_local_ports, "local_ports", USE_NATIVE_MODE)
}

fn has_local_ports(config: &ClusterConfig) -> bool {
    let mut vips = config.virtual_ips.iter();
    vips.any(|vip| vip.floating.local_ports != LocalPorts::None)
}

pub(super) fn uses_clientip(config: &ClusterConfig) -> bool {
    config.backends.iter().any(|b| b.source == Source::ClientIp)
}

pub(super) fn addresses_changed(old: &ClusterConfig, new: &ClusterConfig) -> bool {
    let addresses = |config: &ClusterConfig| {
        let vips = config.virtual_ips.iter();
        Vec::from_iter(vips.map(|vip| (vip.name.clone(), vip.address, vip.prefix, vip.is_routed())))
    };
    addresses(old) != addresses(new)
}

/// The warnings and failures of `new` that `old` does not have, each with the key that it concerns.
pub fn introduced(old: &PreflightContext, new: &PreflightContext) -> Vec<(&'static str, Finding)> {
    let configs = old.cluster.zip(new.cluster);
    let mut all = super::native_limits::introduced(old, new);
    let check_probe = |context| Vec::from_iter(super::owner_probe::check(context, old.cluster));
    let of_probe = only_new(check_probe(new), || check_probe(old));
    all.extend(of_probe.into_iter().map(|finding| ("owner_probe", finding)));
    for topic in MACHINE_TOPICS
        .iter()
        .chain(TOPICS)
        .filter(|t| configs.is_none_or(|(a, b)| (t.is_changed)(a, b)))
    {
        let found = only_new((topic.check)(new), || (topic.check)(old));
        all.extend(found.into_iter().map(|finding| (topic.key, finding)));
    }
    all
}

/// A check that has already failed only warns, so that it blocks no repair.
pub(super) fn only_new(
    mut found: Vec<Finding>,
    earlier: impl FnOnce() -> Vec<Finding>,
) -> Vec<Finding> {
    found.retain(|finding| finding.verdict >= Verdict::Warning);
    if found.is_empty() {
        return found;
    }
    let earlier = earlier();
    found.retain(|finding| !earlier.contains(finding));
    for finding in &mut found {
        if earlier
            .iter()
            .any(|e| e.check == finding.check && e.verdict == Verdict::Failed)
        {
            finding.verdict = Verdict::Warning;
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Failed, Ok, Warning};
    use super::*;

    #[test]
    fn only_a_new_failure_refuses_a_change() {
        let finding = |(verdict, found): (Verdict, &str)| Finding {
            check: "direct",
            verdict,
            found: found.to_owned(),
            remedy: String::new(),
        };
        for (before, after, expected) in [
            ((Ok, "a"), (Failed, "b"), Some(Failed)),
            ((Warning, "a"), (Failed, "b"), Some(Failed)),
            ((Failed, "a"), (Failed, "b"), Some(Warning)),
            ((Failed, "a"), (Failed, "a"), None),
            ((Failed, "a"), (Ok, "b"), None),
            ((Ok, "a"), (Warning, "b"), Some(Warning)),
        ] {
            let found = only_new(vec![finding(after)], || vec![finding(before)]);
            assert_eq!(
                found.first().map(|f| f.verdict),
                expected,
                "{before:?} {after:?}"
            );
        }
    }
}
