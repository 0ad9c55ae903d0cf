//! Checks that this machine can run the agent, without changing anything.
//!
//! A failed check stops the commands that create a node. At startup it is only logged, because a
//! degraded node is better than none.

#[cfg(windows)]
mod actions;
mod change;
#[cfg(target_os = "linux")]
mod direct;
mod hooks;
#[cfg(target_os = "linux")]
mod linux;
mod machine;
mod member;
mod native;
mod native_limits;
#[cfg(target_os = "linux")]
mod network;
mod owner_probe;
mod packet;
pub mod scope;
#[cfg(target_os = "linux")]
mod sssd;
mod subnet;
pub mod survivor;
pub mod windows;

pub use change::introduced;
pub use hooks::answer_try_write;
pub(crate) use native::ANNOUNCE_CHECK;

pub use owner_probe::ProbeObstacle;
pub use packet::{offloads, open_to_all};

#[cfg(target_os = "linux")]
pub use direct::check as check_direct;
#[cfg(target_os = "linux")]
use linux::{TOPICS as MACHINE_TOPICS, check as check_machine};
#[cfg(target_os = "linux")]
pub(crate) use network::blocked_ports;
#[cfg(target_os = "linux")]
use network::source_filter;
#[cfg(target_os = "linux")]
pub use network::web_firewall;
#[cfg(windows)]
pub use windows::facts::web_firewall;
#[cfg(windows)]
use windows::facts::{TOPICS as MACHINE_TOPICS, check as check_machine, source_filter};

use ha_config::AgentConfig;
use ha_core::model::{ClusterConfig, PortRange, VirtualIp};
use ha_core::state::trust::Digest;
use ha_vip_kernel::FirewallManager;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

/// The result of a check, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    Skipped,
    Ok,
    /// The agent will work, with limitations.
    Warning,
    /// The agent will not work.
    Failed,
}

impl Verdict {
    /// The label in text output.
    pub const fn word(self) -> &'static str {
        match self {
            Verdict::Skipped => "skip",
            Verdict::Ok => "ok",
            Verdict::Warning => "WARN",
            Verdict::Failed => "FAIL",
        }
    }
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The check's name, which scripts may compare.
    pub check: &'static str,
    pub verdict: Verdict,
    pub found: String,
    /// What to do about it. Empty if there is nothing to do.
    pub remedy: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:<4}  {:<10}  {}",
            self.verdict.word(),
            self.check,
            self.found
        )?;
        if self.remedy.is_empty() {
            Ok(())
        } else {
            write!(f, "\n{:18}{}", "", self.remedy)
        }
    }
}

/// The verdict, finding and remedy of a [`Finding`].
pub struct CheckOutcome(Verdict, String, String);

impl CheckOutcome {
    pub fn skipped(why: &str) -> CheckOutcome {
        CheckOutcome(Verdict::Skipped, why.to_owned(), String::new())
    }
    pub fn ok(found: impl Into<String>) -> CheckOutcome {
        CheckOutcome(Verdict::Ok, found.into(), String::new())
    }
    pub fn warning(found: impl Into<String>, remedy: impl Into<String>) -> CheckOutcome {
        CheckOutcome(Verdict::Warning, found.into(), remedy.into())
    }
    pub fn failed(found: impl Into<String>, remedy: impl Into<String>) -> CheckOutcome {
        CheckOutcome(Verdict::Failed, found.into(), remedy.into())
    }
}

/// When the checks run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PreflightStage {
    /// `ha-agent preflight`. This node's agent may be running.
    Manual,
    /// Before a cluster is created.
    Creating,
    /// Before this node joins.
    Joining,
    /// At startup. Only what may have changed is checked.
    Starting,
    /// Before the cluster of this running node changes its configuration.
    Applying,
}

/// The input of the checks.
pub struct PreflightContext<'a> {
    pub config: &'a AgentConfig,
    /// The cluster configuration, if known.
    pub cluster: Option<&'a ClusterConfig>,
    /// The failover timeout, if known.
    pub failover_timeout: Option<Duration>,
    /// The `HOST:PORT` of a member to check against.
    pub member: Option<&'a str>,
    /// The CA that the member must present. `None` accepts any.
    pub authority: Option<Digest>,
    pub stage: PreflightStage,
}

impl PreflightContext<'_> {
    /// The cluster's virtual IPs, if known.
    pub fn virtual_ips(&self) -> &[VirtualIp] {
        self.cluster.map_or(&[], |c| &c.virtual_ips)
    }

    /// The verdict for a missing privilege. A manual run may have fewer privileges than the
    /// service.
    fn denied(&self) -> Verdict {
        if self.stage == PreflightStage::Manual {
            Verdict::Warning
        } else {
            Verdict::Failed
        }
    }
}

/// The names of other members, by a virtual IP and their address on its segment.
pub type Members = BTreeMap<(IpAddr, IpAddr), String>;

/// A Windows node never forwards, and the VIP owner probes its servers.
#[cfg(windows)]
pub fn check_direct(_: &PreflightContext, _: Members) -> Vec<Finding> {
    Vec::new()
}

/// Setup has rules of its own for Windows Firewall.
#[cfg(windows)]
pub(crate) const fn blocked_ports(_: &AgentConfig, _: Option<&ClusterConfig>) -> Vec<BlockedPorts> {
    Vec::new()
}

/// Ports that this node needs, and that firewalld or ufw blocks for everybody.
pub(crate) struct BlockedPorts {
    pub manager: FirewallManager,
    pub ports: Vec<PortRange>,
    pub interface: Option<String>,
}

type Check = (&'static str, fn(&PreflightContext) -> CheckOutcome);

/// Runs all checks. The local ones block for about a second, or longer on a slow disk or user
/// lookup. An unreachable member adds 3 s, and before a join the join timeout as well.
pub async fn run_all(context: &PreflightContext<'_>) -> Vec<Finding> {
    let mut findings = check_machine(context);
    findings.extend(packet::check(context));
    findings.extend(native::check(context));
    findings.extend(native_limits::check(context));
    findings.extend(subnet::check(context));
    findings.extend(scope::check(context));
    findings.extend(survivor::check(context));
    findings.extend(owner_probe::check(context, None));
    findings.extend(check_direct(context, Members::new()));
    findings.push(finding("hooks", hooks::files(context)));
    findings.extend(check_member(context).await);
    findings
}

/// Checks latency, clock skew, version and the return path against the member, if one is given.
pub async fn check_member(context: &PreflightContext<'_>) -> Vec<Finding> {
    member::check(context)
        .await
        .into_iter()
        .map(|(check, outcome)| finding(check, outcome))
        .collect()
}

fn run_each(checks: &[Check], context: &PreflightContext) -> Vec<Finding> {
    let run = |(check, run): &Check| finding(check, run(context));
    checks.iter().map(run).collect()
}

pub fn finding(check: &'static str, CheckOutcome(verdict, found, remedy): CheckOutcome) -> Finding {
    Finding {
        check,
        verdict,
        found,
        remedy,
    }
}

/// The number of failed checks.
pub fn failed(findings: &[Finding]) -> usize {
    findings
        .iter()
        .filter(|f| f.verdict == Verdict::Failed)
        .count()
}
