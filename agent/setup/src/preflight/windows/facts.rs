//! Reads the facts about this Windows machine, mostly from the registry.

use super::firewall::{FirewallProfile, FirewallSettings};
use super::{NameChecking, WindowsFacts, WindowsSources};
use crate::preflight::change::Topic;
use crate::preflight::machine::{disk, listen, listeners};
use crate::preflight::{
    Check, Finding, PreflightContext, PreflightStage, Verdict, actions, finding, run_each,
};
use ha_core::base::network::Network;
use ha_core::control::source_scope::SourceFilter;
use ha_core::model::{PortRange, VirtualIp};
use ha_os::{clock, machine, paths, users};
use ha_vip_packet::host::Adapter;
use std::net::IpAddr;
use std::ptr::{null, null_mut};
use windows_registry::{LOCAL_MACHINE, Value};
use windows_sys::Win32::NetworkManagement::NetManagement::{
    NetApiBufferFree, NetGetJoinInformation, NetSetupDomainName,
};

const SERVICES: &str = r"SYSTEM\CurrentControlSet\Services";
const LOCAL_FIREWALL: &str =
    r"SYSTEM\CurrentControlSet\Services\SharedAccess\Parameters\FirewallPolicy";
const POLICY_FIREWALL: &str = r"SOFTWARE\Policies\Microsoft\WindowsFirewall";
/// The `Start` value of a disabled service.
const DISABLED: u32 = 4;
/// The line with which the entry of a share marks a print queue.
const PRINT_QUEUE: &str = "Type=1";

/// Runs all local checks.
pub(in crate::preflight) fn check(context: &PreflightContext) -> Vec<Finding> {
    let portable: [Check; 3] = [("disk", disk), ("listen", listen), ("listeners", listeners)];
    let mut findings = super::judge(&read(context), context);
    findings.extend(run_each(&portable, context));
    findings.push(finding("actions", actions::programs(context)));
    findings
}

fn read(context: &PreflightContext) -> WindowsFacts {
    let (release, _) = machine::kernel_release();
    let strings_of =
        |(_, value): (String, Value)| Vec::<String>::try_from(value).unwrap_or_default();
    let shares = values(&format!(r"{SERVICES}\LanmanServer\Shares"));
    // The Workstation and time services may not run yet after a boot.
    let is_starting = context.stage == PreflightStage::Starting;
    let not_checked = || "not checked at startup".to_owned();
    WindowsFacts {
        release,
        domain: if is_starting {
            Err(not_checked())
        } else {
            domain()
        },
        is_server: machine::is_server(),
        is_elevated: users::is_elevated(),
        data_needs_elevation: context.config.data_dir.starts_with(paths::base_dir()),
        time_service_disabled: is_disabled("W32Time"),
        synchronised: match is_starting {
            true => Err(not_checked()),
            false => {
                clock::is_synchronised().map_err(|error| format!("cannot ask `w32tm`: {error}"))
            }
        },
        firewall: firewall(),
        shares_printers: shares
            .into_iter()
            .flat_map(strings_of)
            .any(|line| line == PRINT_QUEUE),
        names: NameChecking {
            strict_checking_disabled: number(super::SMB_KEY, "DisableStrictNameChecking")
                == Some(1),
            dns_on_wire: number(super::PRINT_KEY, "DnsOnWire") == Some(1),
            optional_names: strings(super::SMB_KEY, "OptionalNames"),
            back_connection_names: strings(super::NTLM_KEY, "BackConnectionHostNames"),
        },
    }
}

fn domain() -> Result<Option<String>, String> {
    let (mut name, mut status) = (null_mut(), 0);
    // SAFETY: both outputs point to live variables. A null server is this machine.
    let code = unsafe { NetGetJoinInformation(null(), &mut name, &mut status) };
    if code != 0 {
        let error = std::io::Error::from_raw_os_error(code.cast_signed());
        return Err(format!("cannot read the domain membership: {error}"));
    }
    if name.is_null() {
        return Ok(None);
    }
    // SAFETY: after success, `name` is a NUL-terminated string that this function must free. It is
    // copied before that, and not read beyond its NUL.
    let text = unsafe {
        let length = (0..).take_while(|i| *name.add(*i) != 0).count();
        let text = String::from_utf16_lossy(std::slice::from_raw_parts(name, length));
        NetApiBufferFree(name.cast());
        text
    };
    Ok((status == NetSetupDomainName).then_some(text))
}

fn firewall() -> FirewallSettings {
    let profile = |name, local| {
        let policy = format!(r"{POLICY_FIREWALL}\{name}Profile");
        let local = format!(r"{LOCAL_FIREWALL}\{local}Profile");
        let setting = |value| number(&policy, value).or_else(|| number(&local, value));
        FirewallProfile {
            name,
            enabled: setting("EnableFirewall") != Some(0),
            allows_by_default: setting("DefaultInboundAction") == Some(0),
            blocks_all: setting("DoNotAllowExceptions") == Some(1),
            uses_local_rules: number(&policy, "AllowLocalPolicyMerge") != Some(0),
        }
    };
    let rules = |key| {
        let rules = values(&format!(r"{key}\FirewallRules")).into_iter();
        rules
            .filter_map(|(_, rule)| String::try_from(rule).ok())
            .collect()
    };
    FirewallSettings {
        service_disabled: is_firewall_disabled(),
        profiles: vec![
            profile("Domain", "Domain"),
            profile("Private", "Standard"),
            profile("Public", "Public"),
        ],
        local_rules: rules(LOCAL_FIREWALL),
        policy_rules: rules(POLICY_FIREWALL),
        program: std::env::current_exe()
            .unwrap_or_default()
            .display()
            .to_string(),
    }
}

/// `None` without the adapters, to whose subnets the rules can refer.
pub(in crate::preflight) fn source_filter(adapters: &[Adapter]) -> Option<Box<dyn SourceFilter>> {
    let addresses = adapters.iter().flat_map(|adapter| &adapter.addresses);
    let subnets = Vec::from_iter(addresses.map(|(ip, prefix)| Network::of(*ip, *prefix)));
    if subnets.is_empty() {
        return None;
    }
    let is_in_domain = domain().ok().map(|name| name.is_some());
    Some(Box::new(WindowsSources::new(
        firewall(),
        is_in_domain,
        subnets,
    )))
}

/// The local ports that setup should open.
pub(crate) fn closed_local_ports(vips: &[VirtualIp]) -> Vec<(IpAddr, PortRange)> {
    super::ports_without_rule(&firewall(), vips)
}

/// What still limits the local ports. A joining node learns them only after its preflight.
pub(crate) fn local_ports_warning(vips: &[VirtualIp]) -> Option<Finding> {
    let found = finding("VIP ports", super::local_ports::check(&firewall(), vips));
    (found.verdict == Verdict::Warning).then_some(found)
}

/// The checks of a configuration change.
pub(in crate::preflight) const TOPICS: [Topic; 2] = [
    Topic {
        key: "virtual_ip.local_ports",
        is_changed: |old, new| old.virtual_ips != new.virtual_ips,
        check: |context| Vec::from_iter(super::judge_local_ports(&firewall(), context)),
    },
    Topic {
        key: "backend.check",
        is_changed: |old, new| {
            use super::ping::{is_used, is_used_from_anywhere};
            (!is_used(old) && is_used(new))
                || (!is_used_from_anywhere(old) && is_used_from_anywhere(new))
        },
        check: |context| vec![finding("ping", super::ping::check(&firewall(), context))],
    },
];

/// A rule for the port covers the node's address, and in native mode also the virtual IP.
pub fn web_firewall(
    _: &ha_config::AgentConfig,
    _: &ha_core::model::ClusterConfig,
    port: u16,
) -> Vec<String> {
    Vec::from_iter(super::blocked_web_port(&firewall(), port))
}

/// Whether the service of Windows Firewall is disabled. `netsh` cannot add a rule then.
pub(crate) fn is_firewall_disabled() -> bool {
    is_disabled("MpsSvc")
}

fn is_disabled(service: &str) -> bool {
    number(&format!(r"{SERVICES}\{service}"), "Start") == Some(DISABLED)
}

fn number(key: &str, name: &str) -> Option<u32> {
    LOCAL_MACHINE.open(key).ok()?.get_u32(name).ok()
}

fn strings(key: &str, name: &str) -> Vec<String> {
    let found = LOCAL_MACHINE
        .open(key)
        .and_then(|key| key.get_multi_string(name));
    found
        .into_iter()
        .flatten()
        .filter(|line| !line.is_empty())
        .collect()
}

fn values(key: &str) -> Vec<(String, Value)> {
    let found = LOCAL_MACHINE
        .open(key)
        .and_then(|key| Ok(key.values()?.collect()));
    found.unwrap_or_default()
}
