//! Decides the steps of a setup from the request and the state of the machine. No I/O.

#[cfg(test)]
mod tests;

use super::change::Change;
use super::error::{PlanError, SetupError};
use super::firewall::{self, ClosedPorts, Reversible};
use super::grants::{self, Access};
use super::node::{self, Layout, Membership, Node, Request};
use super::{replacement, restarts, restore, rsc, timing, undefined};
use ha_config::{AgentConfig, VipMode, parse_cluster};
use ha_config_profiles::Platform;
use ha_core::model::{ClusterConfig, PortRange, Role};
use ha_os::service::Status;
use ha_vip_kernel::FirewallManager;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

/// What [`plan`] needs to know about the machine.
pub(super) struct Machine {
    /// The content of those files that exist, of the ones that a plan may write.
    pub files: BTreeMap<PathBuf, String>,
    /// The data directory contains a node, and the plan keeps it.
    pub has_node: bool,
    /// `None` without a service manager.
    pub service: Option<Status>,
    /// The application's files and directories that exist, each with its path without links.
    pub paths: BTreeMap<PathBuf, PathBuf>,
    /// The application's services that exist, each with its systemd unit.
    pub services: BTreeMap<String, String>,
    /// Linux: the ownership of `paths` and of their ancestors.
    pub access: BTreeMap<PathBuf, Access>,
    /// Linux: polkit is installed.
    pub has_polkit: bool,
    /// Windows: setup may add the firewall rule for the cluster port, and it is missing. The rules
    /// for ping are added with it.
    pub needs_firewall_rule: bool,
    /// Windows in native mode: the local ports without a firewall rule, of those that are known
    /// before a join. `None` if setup may not open them.
    pub closed_local_ports: Option<Vec<(IpAddr, PortRange)>>,
    /// Windows: the adapters on which the user wants RSC disabled.
    pub rsc_adapters: Vec<rsc::Adapter>,
    /// Linux: the firewall that setup may change, and the needed ports that it blocks.
    pub firewall: Option<(FirewallManager, ClosedPorts)>,
}

impl Machine {
    /// Whether the node is set up and running.
    pub(super) fn is_running(&self) -> bool {
        self.has_node && self.service == Some(Status::Running)
    }
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Empty if the node is set up and running.
    pub steps: Vec<Step>,
    pub notes: Vec<String>,
}

impl Plan {
    /// The files that the plan writes.
    pub(super) fn files(&self) -> impl Iterator<Item = (&Path, &str)> {
        self.steps.iter().filter_map(|step| match &step.action {
            Action::Write { path, text } => Some((path.as_path(), text.as_str())),
            _ => None,
        })
    }
}

#[derive(Debug)]
pub(super) struct Step {
    /// The step for people, in the imperative.
    pub text: String,
    pub action: Action,
}

impl Step {
    pub(super) fn new(text: impl Into<String>, action: Action) -> Step {
        Step {
            text: text.into(),
            action,
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Stops the agent of a node that rejoins.
    Stop,
    Preflight,
    Install,
    Write {
        path: PathBuf,
        text: String,
    },
    Run {
        command: Vec<String>,
        undo: Vec<String>,
    },
    RunEach(Vec<Reversible>),
    /// Gives the service access to a path of the application.
    Grant(Change),
    /// Runs the command and waits for the network. An undo would restart the adapter again, so
    /// there is none.
    DisableRsc(Vec<String>),
    /// Opens the ports of the virtual IPs, which a joining node learns from the cluster.
    OpenPorts(FirewallManager),
    /// The same for Windows Firewall, given the path of System32.
    OpenWindowsPorts(String),
    /// Allows ping from the subnets of the virtual IPs, given the path of System32.
    AllowRoutedPing(String),
    /// Opens the port of the owner probe, if the cluster has one.
    OpenProbePort,
    Web(super::web::WebSetup),
    /// Creates, joins, rejoins or restores the cluster.
    Enter,
    Start,
    Wait,
}

/// Orders the steps so that the join, which uses up the token, comes as late as possible. A node
/// that is set up but not running gets only the steps that it lacks.
pub(super) fn plan(
    request: &Request,
    node: &Node,
    layout: &Layout,
    machine: &Machine,
) -> Result<Plan, PlanError> {
    if request.existing.is_none() {
        check_existing(node, layout, machine)?;
    }
    let mut plan = Plan::default();
    let disable_rsc = rsc::steps(&layout.platform, &machine.rsc_adapters);
    let wait = Step::new("wait until the node is healthy", Action::Wait);
    if machine.is_running() {
        if !disable_rsc.is_empty() {
            plan.steps = disable_rsc;
            plan.steps.push(wait);
        }
        return Ok(plan);
    }
    // An administrator who has written agent.toml has also arranged the service's permissions.
    let is_generated = node::origin(&node.text).is_some();
    if is_generated {
        check_application(&node.config, machine)?;
    }
    let steps = &mut plan.steps;
    let allows_ping = machine.needs_firewall_rule && request.role == Role::Server;
    // Preflight has the member connect to this node, so the port must be open by then.
    if let Platform::Windows { system_dir } = &layout.platform {
        let rule = grants::firewall_rule(system_dir, request.listen.port());
        steps.extend(machine.needs_firewall_rule.then_some(rule));
        let closed = machine.closed_local_ports.as_deref().unwrap_or_default();
        steps.extend(firewall::windows_step(system_dir, closed));
        steps
            .extend(allows_ping.then(|| firewall::ping_step(system_dir, request.has_routed_vip())));
        if request.role == Role::Server && matches!(request.mode.vip, None | Some(VipMode::Packet))
        {
            plan.notes.push("owning the virtual IP on Windows is experimental and needs Npcap: run `ha-cli drill` before clients depend on it".to_owned());
        }
    }
    plan.notes.extend_from_slice(&request.mode.notes);
    if let Some((firewall, closed)) = &machine.firewall {
        steps.extend(firewall::step(*firewall, closed));
    }
    // Preflight needs the cluster port.
    if request.rejoins()
        && !matches!(
            machine.service,
            None | Some(Status::NotInstalled | Status::Stopped)
        )
    {
        steps.push(Step::new("stop the service", Action::Stop));
    }
    if !machine.has_node {
        steps.push(Step::new("check this machine", Action::Preflight));
    }
    if matches!(machine.service, None | Some(Status::NotInstalled)) {
        steps.push(Step::new("install the service ha-agent", Action::Install));
    } else if layout.platform != Platform::Linux {
        steps.push(Step::new("configure the service ha-agent", Action::Install));
    }
    if !machine.files.contains_key(&layout.config) {
        let (path, text) = (layout.config.clone(), node.text.clone());
        let what = format!("write {}", path.display());
        let repaired = node::repaired_services(&node.config).join(", ");
        if !repaired.is_empty() {
            plan.notes.push(format!(
                "the agent will repair {repaired} by itself (`repair` in agent.toml)"
            ));
        }
        steps.push(Step::new(what, Action::Write { path, text }));
    }
    if layout.platform == Platform::Linux && is_generated {
        let keeps_files = machine.has_node || request.rejoins();
        steps.extend(grants::linux(&node.config, machine, keeps_files)?);
    }
    steps.extend(disable_rsc);
    if !machine.has_node {
        steps.push(enter(request, &node.config)?);
        plan.notes.extend(timing::note(&request.membership));
        plan.notes.extend(super::routing::note(request));
        plan.notes.extend(replacement::notes(request, &node.config));
        plan.notes.extend(restore::notes(request, &node.config));
        plan.notes
            .extend(undefined::note(&request.membership, &node.config));
    }
    plan.notes.extend(restarts::notes(request, &node.config));
    let start = "start the service, and start it at every boot";
    steps.push(Step::new(start, Action::Start));
    steps.push(wait);
    if matches!(request.membership, Membership::Join { .. }) {
        steps.extend(open_after_join(&node.config, layout, machine));
    }
    // A node that can own the virtual IPs is in their subnets.
    if let Platform::Windows { system_dir } = &layout.platform
        && allows_ping
        && !request.has_routed_vip()
        && node.config.vip_mode() == VipMode::None
    {
        let text = "allow ping from the subnets of the virtual IPs in Windows Firewall";
        steps.push(Step::new(text, Action::AllowRoutedPing(system_dir.clone())));
    }
    if machine.service.is_none() {
        plan.notes.push(SetupError::NoServiceManager.to_string());
    }
    Ok(plan)
}

fn open_after_join(config: &AgentConfig, layout: &Layout, machine: &Machine) -> Option<Step> {
    let (name, action) = match (&layout.platform, &machine.firewall) {
        (Platform::Windows { system_dir }, _) if machine.closed_local_ports.is_some() => (
            "Windows Firewall",
            Action::OpenWindowsPorts(system_dir.clone()),
        ),
        (_, Some((active, _))) if config.manages_kernel_addresses() => {
            (firewall::name(*active), Action::OpenPorts(*active))
        }
        _ => return None,
    };
    let text = format!("allow the ports of the virtual IPs in {name}, from any address");
    Some(Step::new(text, action))
}

fn check_existing(node: &Node, layout: &Layout, machine: &Machine) -> Result<(), PlanError> {
    let path = layout.config.clone();
    let Some(existing) = machine.files.get(&layout.config) else {
        if !machine.has_node {
            return Ok(());
        }
        return Err(PlanError::MissingConfig {
            data_dir: layout.data_dir.clone(),
            path,
        });
    };
    let differences = node::differences(existing, node);
    if differences.is_empty() {
        return Ok(());
    }
    let remedy = if machine.has_node {
        "to change this node, edit that file and restart the agent; to change the cluster, use `ha-cli apply`"
    } else {
        "move that file away, or use it with `ha-agent init`, `ha-agent join`, `ha-agent restore` or `ha-agent rejoin`"
    };
    Err(PlanError::ConfiguredDifferently {
        path,
        differences,
        remedy,
    })
}

/// Finds a wrong path or service before the cluster depends on it.
fn check_application(config: &AgentConfig, machine: &Machine) -> Result<(), PlanError> {
    let paths = grants::application_paths(config).filter(|p| !machine.paths.contains_key(*p));
    let services = config.actions.iter().filter_map(|a| a.service.as_ref());
    let services = services.filter(|name| !machine.services.contains_key(*name));
    let missing: Vec<String> = paths
        .map(|path| path.display().to_string())
        .chain(services.map(|name| format!("the service {name:?}")))
        .collect();
    if missing.is_empty() {
        return Ok(());
    }
    Err(PlanError::MissingApplication { missing })
}

fn enter(request: &Request, config: &AgentConfig) -> Result<Step, PlanError> {
    let what = match &request.membership {
        Membership::Join { address, .. } if request.rejoins() => format!(
            "rejoin the cluster through {address} with the existing agent.toml, and move any previous data to {}",
            config.data_dir.join("before-TIME").display()
        ),
        Membership::Join { address, .. } => match request.predecessor() {
            Some(old) => replacement::step(old, config, address),
            None => format!("join the cluster through {address}"),
        },
        Membership::Restore { backup, .. } => {
            let cluster = &backup.facts.config;
            check_own_address(config, cluster)?;
            format!(
                "restore the cluster {} from the backup of {}",
                cluster.name, backup.made
            )
        }
        Membership::Create { source, text } => {
            let cluster = parse_cluster(source, text)
                .map_err(PlanError::Cluster)?
                .config;
            ha_config::check_new_addresses(source, text, None, &cluster)
                .map_err(PlanError::Cluster)?;
            check_own_address(config, &cluster)?;
            format!("create the cluster {} from {source}", cluster.name)
        }
    };
    Ok(Step::new(what, Action::Enter))
}

fn check_own_address(config: &AgentConfig, cluster: &ClusterConfig) -> Result<(), PlanError> {
    match config.conflicting_virtual_ips(&cluster.virtual_ips).first() {
        None => Ok(()),
        Some(own) => Err(PlanError::OwnAddress {
            virtual_ip: own.virtual_ip.to_string(),
            own: own.to_string(),
        }),
    }
}
