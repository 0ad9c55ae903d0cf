//! The local checks on Windows. They judge [`WindowsFacts`] and read nothing themselves, so that
//! they can be tested on any system.

#[cfg(windows)]
pub(crate) mod facts;
mod firewall;
mod local_ports;
mod ping;
mod sources;
#[cfg(test)]
mod tests;

pub(crate) use firewall::port_numbers;
pub use firewall::{FirewallProfile, FirewallSettings};
pub use local_ports::ports_without_rule;
pub(crate) use ping::routed_subnets;
pub use sources::WindowsSources;

use super::{CheckOutcome, Finding, PreflightContext, PreflightStage, finding};
use firewall::{Access, Target};
use ha_config::VipMode;
use ha_core::model::{LocalPorts, PortRange, Protocol, Role};

/// The build of Windows Server 2016.
const BUILD_MIN: u32 = 14_393;
const SMB_PORTS: [u16; 2] = [139, 445];
const SMB_KEY: &str = r"SYSTEM\CurrentControlSet\Services\LanmanServer\Parameters";
const PRINT_KEY: &str = r"SYSTEM\CurrentControlSet\Control\Print";
const NTLM_KEY: &str = r"SYSTEM\CurrentControlSet\Control\Lsa\MSV1_0";

/// What the checks need to know about a Windows machine.
#[derive(Clone, Debug)]
pub struct WindowsFacts {
    /// For example `10.0.14393`.
    pub release: String,
    pub is_server: bool,
    pub is_elevated: bool,
    /// `data_dir` is in the directory that only administrators can open.
    pub data_needs_elevation: bool,
    /// The Active Directory domain, `None` in a workgroup, or why that is unknown.
    pub domain: Result<Option<String>, String>,
    pub time_service_disabled: bool,
    /// Whether the clock is synchronised, or why that is unknown.
    pub synchronised: Result<bool, String>,
    pub firewall: FirewallSettings,
    pub shares_printers: bool,
    pub names: NameChecking,
}

/// The registry values that let a print server answer under the virtual IP's name.
#[derive(Clone, Debug, Default)]
pub struct NameChecking {
    pub strict_checking_disabled: bool,
    pub dns_on_wire: bool,
    /// The SMB server's aliases.
    pub optional_names: Vec<String>,
    /// The names under which programs on this machine may log on to it.
    pub back_connection_names: Vec<String>,
}

/// The checks that are specific to Windows, in output order.
pub fn judge(facts: &WindowsFacts, context: &PreflightContext) -> Vec<Finding> {
    let mut findings = vec![
        finding("windows", edition(facts, context)),
        finding("privileges", privileges(facts, context)),
        finding("domain", domain(facts)),
        finding("clock", clock(facts)),
        finding("firewall", firewall(&facts.firewall, context)),
        finding("ping", ping::check(&facts.firewall, context)),
        finding("SMB names", names(facts, context)),
    ];
    findings.extend(judge_local_ports(&facts.firewall, context));
    findings
}

/// Windows Firewall sees the traffic of a virtual IP only in native mode.
fn judge_local_ports(settings: &FirewallSettings, context: &PreflightContext) -> Option<Finding> {
    (context.config.vip_mode() == VipMode::Native).then(|| {
        finding(
            "VIP ports",
            local_ports::check(settings, context.virtual_ips()),
        )
    })
}

fn edition(facts: &WindowsFacts, context: &PreflightContext) -> CheckOutcome {
    let edition = if facts.is_server { "server" } else { "client" };
    let found = format!("Windows {}, {edition} edition", facts.release);
    let remedy = "use Windows Server 2016 or later";
    match facts
        .release
        .split('.')
        .nth(2)
        .and_then(|build| build.parse::<u32>().ok())
    {
        None => CheckOutcome::warning(format!("{found}: cannot parse the version"), remedy),
        Some(build) if build < BUILD_MIN => CheckOutcome::warning(found, remedy),
        // A node on a loopback address is a trial.
        Some(_) if facts.is_server || context.config.listen.ip().is_loopback() => {
            CheckOutcome::ok(found)
        }
        Some(_) => CheckOutcome::warning(
            found,
            format!("{remedy} in production: client editions sleep and limit SMB connections"),
        ),
    }
}

fn privileges(facts: &WindowsFacts, context: &PreflightContext) -> CheckOutcome {
    const ELEVATE: &str = "open PowerShell with \"Run as administrator\" and try again";
    if facts.is_elevated {
        CheckOutcome::ok("this process is elevated")
    } else if context.config.vip_mode() == VipMode::Native {
        CheckOutcome(
            context.denied(),
            "this process is not elevated, so it cannot add the virtual IP to an adapter"
                .to_owned(),
            ELEVATE.to_owned(),
        )
    } else if facts.data_needs_elevation {
        let data_dir = context.config.data_dir.display();
        CheckOutcome(
            context.denied(),
            format!("this process is not elevated, so it cannot use {data_dir}"),
            ELEVATE.to_owned(),
        )
    } else {
        CheckOutcome::skipped("this data_dir needs no elevation, but installing the service does")
    }
}

/// Only for information: the agent needs no domain, but the balanced application may.
fn domain(facts: &WindowsFacts) -> CheckOutcome {
    match &facts.domain {
        Ok(Some(name)) => CheckOutcome::ok(format!("this machine is in the domain {name}")),
        Ok(None) => CheckOutcome::ok(
            "this machine is in no domain; the agent needs none, but the application may",
        ),
        Err(why) => CheckOutcome::skipped(why),
    }
}

fn clock(facts: &WindowsFacts) -> CheckOutcome {
    const EFFECT: &str = "or event times and maintenance windows will be wrong, and an error of over a day can make the nodes reject each other";
    match &facts.synchronised {
        Ok(true) => CheckOutcome::ok("the wall clock is synchronised"),
        _ if facts.time_service_disabled => CheckOutcome::warning(
            "the Windows Time service is disabled",
            format!(
                "unless another program sets the clock, run `Set-Service W32Time -StartupType Automatic; Start-Service W32Time`, {EFFECT}"
            ),
        ),
        Ok(false) => CheckOutcome::warning(
            "the wall clock is not synchronised",
            format!(
                "run `Start-Service W32Time; w32tm /resync` and check `w32tm /query /status`, {EFFECT}"
            ),
        ),
        Err(why) => CheckOutcome::skipped(why),
    }
}

/// The active profile can change, so all are judged. The check "way back" tries the port itself.
fn firewall(settings: &FirewallSettings, context: &PreflightContext) -> CheckOutcome {
    if context.config.listen.ip().is_loopback() {
        return CheckOutcome::skipped("`listen` is a loopback address");
    }
    let port = context.config.listen.port();
    if settings.service_disabled {
        return CheckOutcome::warning(
            "the Windows Firewall service (MpsSvc) is disabled, so its rules cannot be checked or changed",
            format!(
                "if other nodes cannot reach TCP port {port}, enable the service and allow the port"
            ),
        );
    }
    let profiles = settings.profiles.iter();
    let access: Vec<_> = profiles
        .map(|p| (p, settings.access(p, Target::Agent, port)))
        .collect();
    let open = access.iter().filter(|(_, access)| *access == Access::Open);
    let open: Vec<&str> = open.map(|(profile, _)| profile.name).collect();
    if open.len() == access.len() {
        return CheckOutcome::ok(format!("Windows Firewall allows TCP port {port}"));
    }
    if !open.is_empty() {
        return CheckOutcome::ok(format!(
            "Windows Firewall allows TCP port {port} only in these profiles: {} (`Get-NetConnectionProfile` shows the active one)",
            open.join(", ")
        ));
    }
    let found =
        format!("Windows Firewall blocks TCP port {port}, so other nodes cannot reach this one");
    CheckOutcome::warning(found, firewall::remedy(&access, PortRange::tcp(port), None))
}

/// The profiles of Windows Firewall that block the web UI's port, with the remedy.
pub fn blocked_web_port(settings: &FirewallSettings, port: u16) -> Option<String> {
    let access = settings
        .profiles
        .iter()
        .map(|p| (p, settings.access(p, Target::Agent, port)));
    let closed = Vec::from_iter(access.filter(|(_, access)| *access != Access::Open));
    let names = Vec::from_iter(closed.iter().map(|(profile, _)| profile.name)).join(", ");
    // The active profile is unknown, so one open profile is enough, as for the cluster port.
    let is_blocked = !closed.is_empty() && closed.len() == settings.profiles.len();
    (is_blocked && !settings.service_disabled).then(|| {
        format!(
            "Windows Firewall blocks TCP port {port} (profiles: {names}): {}",
            firewall::remedy(&closed, PortRange::tcp(port), None)
        )
    })
}

fn names(facts: &WindowsFacts, context: &PreflightContext) -> CheckOutcome {
    const VALUES_SET: &str = "the registry values for the virtual IP's name are set, but the name was not tested; if clients get error 0x709, see docs/applications/windows-print.md#error-0x709";
    if context.config.role == Role::Witness || context.stage == PreflightStage::Starting {
        return CheckOutcome::skipped("not checked on a witness or at startup");
    }
    let serves_smb = context.cluster.map(|cluster| {
        let local = cluster
            .virtual_ips
            .iter()
            .flat_map(|vip| match &vip.floating.local_ports {
                LocalPorts::Listed(ranges) => ranges.as_slice(),
                LocalPorts::None | LocalPorts::All => &[],
            });
        let mut ranges = cluster
            .frontends
            .iter()
            .flat_map(|f| &f.listeners)
            .chain(local);
        ranges.any(|r| {
            r.protocol == Protocol::Tcp
                && SMB_PORTS
                    .iter()
                    .any(|port| (r.first..=r.last).contains(port))
        })
    });
    match serves_smb {
        Some(false) => return CheckOutcome::skipped("no virtual IP has an SMB port"),
        None if !facts.shares_printers => {
            return CheckOutcome::skipped("this machine shares no printers");
        }
        _ => {}
    }
    let names = &facts.names;
    let (mut missing, mut remedies) = (Vec::new(), Vec::new());
    let smb_is_set = names.strict_checking_disabled || !names.optional_names.is_empty();
    for (is_set, key, value) in [
        (smb_is_set, SMB_KEY, "DisableStrictNameChecking"),
        (names.dns_on_wire, PRINT_KEY, "DnsOnWire"),
    ] {
        if !is_set {
            missing.push(value);
            remedies.push(format!(
                r"`Set-ItemProperty HKLM:\{key} {value} 1 -Type DWord`"
            ));
        }
    }
    if missing.is_empty() && names.back_connection_names.is_empty() {
        return CheckOutcome::ok(format!(
            r"{VALUES_SET}; for programs on this machine, add that name to BackConnectionHostNames in HKLM:\{NTLM_KEY}"
        ));
    }
    if missing.is_empty() {
        return CheckOutcome::ok(VALUES_SET);
    }
    CheckOutcome::warning(
        format!(
            "print queues may refuse clients that use the virtual IP's name; not set: {}",
            missing.join(", ")
        ),
        format!(
            "run {}, then restart Windows; see docs/applications/windows-print.md#2-set-the-registry-values",
            remedies.join(" and ")
        ),
    )
}
