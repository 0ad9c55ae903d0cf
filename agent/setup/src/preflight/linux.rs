//! The local checks on Linux: kernel, privileges, file descriptors and clock.

use super::change::{Topic, addresses_changed};
use super::machine::{disk, listen, listeners};
use super::{Check, CheckOutcome, Finding, PreflightContext, finding, network, run_each};
use ha_config::VipMode;
use ha_os::{clock, machine, process};

/// The nftables rules need sets of ranges over two fields.
const KERNEL_MIN: (u32, u32) = (5, 6);
/// A session uses two file descriptors, and two more with `splice`.
const FILES_RECOMMENDED: u64 = 65_536;

/// Why the checks of kernel mode are skipped on some nodes.
pub(super) const NO_KERNEL_VIP: &str = "needed only on a server with vip = \"kernel\"";

/// The checks of kernel mode before a change of the configuration.
pub(super) const TOPICS: [Topic; 3] = [
    Topic {
        key: "virtual_ip.address",
        is_changed: addresses_changed,
        check: |context| {
            vec![
                finding("interface", network::interface(context)),
                finding("nftables", network::rules(context)),
                finding("addresses", network::addresses(context)),
            ]
        },
    },
    Topic {
        key: "frontend.listeners",
        is_changed: |_, _| true,
        check: |context| vec![finding("firewall", network::firewall(context))],
    },
    Topic {
        key: "backend.source",
        is_changed: |old, _| !super::change::uses_clientip(old),
        check: |context| vec![finding("clientip", network::clientip(context))],
    },
];

/// In output order.
const CHECKS: [Check; 13] = [
    ("kernel", kernel),
    ("privileges", privileges),
    ("files", files),
    ("clock", clock),
    ("disk", disk),
    ("listen", listen),
    ("proxy port", network::proxy_port),
    ("interface", network::interface),
    ("nftables", network::rules),
    ("addresses", network::addresses),
    ("firewall", network::firewall),
    ("listeners", listeners),
    ("clientip", network::clientip),
];

pub(super) fn check(context: &PreflightContext) -> Vec<Finding> {
    let mut findings = run_each(&CHECKS, context);
    findings.extend(super::sssd::check(context));
    findings
}

fn kernel(context: &PreflightContext) -> CheckOutcome {
    if !context.config.manages_kernel_addresses() {
        return CheckOutcome::skipped(NO_KERNEL_VIP);
    }
    let (release, version) = machine::kernel_release();
    match version {
        None => CheckOutcome::warning(
            format!("cannot parse kernel release {release:?}"),
            "Linux 5.6 or later is needed",
        ),
        Some(version) if version >= KERNEL_MIN => CheckOutcome::ok(format!("Linux {release}")),
        Some(_) => CheckOutcome::warning(
            format!("Linux {release}"),
            "upgrade to Linux 5.6 or later, unless the nftables check below passes",
        ),
    }
}

fn privileges(context: &PreflightContext) -> CheckOutcome {
    if context.config.vip_mode() == VipMode::Packet {
        return CheckOutcome::skipped("the check \"virtual IP\" covers packet mode");
    }
    if !context.config.manages_kernel_addresses() {
        return CheckOutcome::skipped("this node needs no privileges");
    }
    let missing = process::missing_network_privileges();
    if missing.is_empty() {
        return CheckOutcome::ok("CAP_NET_ADMIN and CAP_NET_RAW");
    }
    let found = format!("{} missing", missing.join(" and "));
    CheckOutcome(context.denied(), found, "run as root or with these capabilities (the systemd unit grants them), or set vip = \"bind\"".to_owned())
}

fn files(_: &PreflightContext) -> CheckOutcome {
    let max = match process::open_files_max() {
        Ok(max) => max,
        Err(error) => return CheckOutcome::warning(error.to_string(), ""),
    };
    files_for(max, machine::ephemeral_ports())
}

/// Assesses a file descriptor limit of `max` on a machine with this many ephemeral `ports`.
fn files_for(max: u64, ports: Option<u32>) -> CheckOutcome {
    let ports = ports.map_or_else(String::new, |ports| {
        format!("; source ports allow {ports} sessions per server")
    });
    let sessions = ha_proxy::sessions_for(max);
    let found = format!("the open file limit is {max}, which allows {sessions} sessions{ports}");
    if max >= FILES_RECOMMENDED {
        CheckOutcome::ok(found)
    } else {
        CheckOutcome::warning(
            found,
            format!(
                "raise the limit to {FILES_RECOMMENDED}: LimitNOFILE= in the unit, or `ulimit -Hn`"
            ),
        )
    }
}

fn clock(_: &PreflightContext) -> CheckOutcome {
    match clock::is_synchronised() {
        Ok(true) => CheckOutcome::ok("the wall clock is synchronised"),
        Ok(false) => CheckOutcome::warning(
            "the wall clock is not synchronised",
            "run chrony or systemd-timesyncd, or event times and maintenance windows will be wrong, and an error of over a day can make the nodes reject each other",
        ),
        // The systemd unit denies access to the clock.
        Err(error) => CheckOutcome::skipped(&error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::*;

    #[test]
    fn the_session_capacity_is_reported() {
        // Each session needs two descriptors, and two more with `splice`.
        let sessions = ha_proxy::sessions_for(65_536);
        assert!((10_000..30_000).contains(&sessions), "{sessions}");
        let CheckOutcome(verdict, found, _) = files_for(65_536, Some(28_232));
        assert_eq!(verdict, Verdict::Ok);
        assert_eq!(
            found,
            format!(
                "the open file limit is 65536, which allows {sessions} sessions; source ports allow 28232 sessions per server"
            )
        );
        let CheckOutcome(verdict, found, remedy) = files_for(1024, None);
        assert_eq!(verdict, Verdict::Warning);
        let sessions = ha_proxy::sessions_for(1024);
        assert!(
            found.ends_with(&format!("which allows {sessions} sessions"))
                && remedy.contains("LimitNOFILE="),
            "{found}: {remedy}"
        );
    }
}
