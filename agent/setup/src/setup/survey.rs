//! Reads the state of the machine that a plan depends on. Changes nothing.

use super::error::{PlanError, SystemError};
use super::firewall::{self, ClosedPorts};
use super::grants::{self, Access, DROP_IN, POLKIT_RULE};
use super::node::{Layout, Request};
use super::plan::Machine;
use super::{platform, rsc, system};
use ha_config::cluster_file::FILE_MAX;
use ha_config::{AgentConfig, VipMode};
use ha_config_profiles::{Platform, Setting};
use ha_core::model::{ClusterConfig, PortRange};
use ha_node_host::vip;
use ha_os::text::{self, ReadError};
use ha_setup_bootstrap::identity::{Identity, IdentityError};
use ha_vip_kernel::{FirewallManager, VipSettings};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::{fs, io};

pub(super) fn layout() -> Layout {
    Layout {
        platform: platform::platform(),
        config: ha_os::paths::agent_config().into(),
        data_dir: ha_os::paths::data_dir().into(),
    }
}

pub(super) fn read_if_exists(path: &Path) -> Result<Option<String>, SystemError> {
    match text::read(path, FILE_MAX) {
        Ok(text) => Ok(Some(text)),
        Err(ReadError::Io(why)) if why.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(why) => Err(SystemError::Read {
            path: path.to_owned(),
            why,
        }),
    }
}

pub(super) fn has_node(layout: &Layout) -> Result<bool, SystemError> {
    match Identity::check_unclaimed(&layout.data_dir) {
        Ok(()) => Ok(false),
        Err(IdentityError::Taken { .. }) => Ok(true),
        Err(other) => Err(other.into()),
    }
}

pub(super) fn machine(
    request: &Request,
    config: &AgentConfig,
    layout: &Layout,
    agent_toml: Option<String>,
) -> Result<Machine, SystemError> {
    let has_node = !request.rejoins() && has_node(layout)?;
    let service = match ha_os::service::query() {
        Ok(status) => Some(status),
        Err(why) if why.kind() == io::ErrorKind::Unsupported => None,
        Err(why) => return Err(why.into()),
    };
    let paths = grants::application_paths(config);
    let paths = paths.filter_map(|path| Some((path.clone(), fs::canonicalize(path).ok()?)));
    let services = config.actions.iter().filter_map(|a| a.service.as_ref());
    let services = services.filter_map(|name| Some((name.clone(), platform::service_name(name)?)));
    let mut machine = Machine {
        files: BTreeMap::from_iter(agent_toml.map(|text| (layout.config.clone(), text))),
        has_node,
        service,
        paths: paths.collect(),
        services: services.collect(),
        access: BTreeMap::new(),
        has_polkit: false,
        needs_firewall_rule: false,
        closed_local_ports: None,
        rsc_adapters: Vec::new(),
        firewall: None,
    };
    if layout.platform != Platform::Linux {
        return Ok(machine);
    }
    machine.has_polkit = has_polkit();
    // Only root can read these, which a dry run may not be.
    for path in [DROP_IN, POLKIT_RULE] {
        let text = text::read(Path::new(path), FILE_MAX).ok();
        machine.files.extend(text.map(|text| (path.into(), text)));
    }
    for path in machine.paths.values().flat_map(|path| path.ancestors()) {
        if !machine.access.contains_key(path) {
            machine.access.insert(path.to_owned(), access(path)?);
        }
    }
    Ok(machine)
}

pub(super) fn has_polkit() -> bool {
    Path::new(POLKIT_RULE).parent().is_some_and(Path::exists)
}

/// The service that a setting names by default, if the machine has it and the agent may control it.
pub(super) fn default_service(setting: &Setting, layout: &Layout) -> Option<String> {
    let may_control = layout.platform != Platform::Linux || has_polkit();
    platform::service_name(setting.default.filter(|_| may_control)?)
}

/// Whether Windows Firewall lacks the rule for the cluster port and can take it.
pub(super) fn needs_firewall_rule(config: &AgentConfig, layout: &Layout) -> bool {
    let Platform::Windows { system_dir } = &layout.platform else {
        return false;
    };
    let show = grants::netsh(system_dir, "show", config.listen.port());
    !platform::is_firewall_disabled() && system::run(&show).is_err()
}

/// See [`Machine::closed_local_ports`].
pub(super) fn closed_local_ports(
    request: &Request,
    config: &AgentConfig,
) -> Result<Option<Vec<(IpAddr, PortRange)>>, PlanError> {
    if config.vip_mode() != VipMode::Native || platform::is_firewall_disabled() {
        return Ok(None);
    }
    let virtual_ips = new_cluster(request)?.map(|cluster| cluster.virtual_ips);
    Ok(Some(platform::closed_local_ports(
        &virtual_ips.unwrap_or_default(),
    )))
}

/// Whether a firewall may block this node's owner probe. A joining node learns of the probe later.
pub(super) fn may_block_probe(
    request: &Request,
    config: &AgentConfig,
    machine: &Machine,
) -> Result<bool, PlanError> {
    let has_firewall =
        machine.firewall.is_some() || (ha_os::WINDOWS && !platform::is_firewall_disabled());
    let can_answer = !matches!(config.vip_mode(), VipMode::None | VipMode::Native);
    let may_have_probe = match (new_cluster(request)?, &request.preview) {
        (Some(cluster), _) => cluster.owner_probe.is_some(),
        (None, Some(Ok(preview))) => preview.routed,
        (None, _) => true,
    };
    Ok(has_firewall && can_answer && may_have_probe)
}

pub(super) fn lacks_npcap() -> bool {
    let anywhere = VipSettings::new(Ipv4Addr::UNSPECIFIED.into());
    ha_os::WINDOWS && ha_vip_packet::preflight(&anywhere, &[]).driver.is_err()
}

/// The adapters of packet mode that coalesce received segments. A joining node does not know the
/// virtual IPs yet, so it takes the adapter of its own address.
pub(super) fn rsc_adapters(
    request: &Request,
    config: &AgentConfig,
) -> Result<Vec<rsc::Adapter>, PlanError> {
    if !ha_os::WINDOWS || config.vip_mode() != VipMode::Packet {
        return Ok(Vec::new());
    }
    let virtual_ips = new_cluster(request)?.map(|cluster| cluster.virtual_ips);
    let vips = vip::vips(&config.interfaces, &virtual_ips.unwrap_or_default());
    let adapters = ha_vip_packet::preflight(&vip::settings(config), &vips).adapters;
    let coalescing = adapters.into_iter().filter_map(|adapter| {
        Some(rsc::Adapter {
            remedy: adapter.settings?.disable_coalescing(&adapter.name)?,
            name: adapter.name,
        })
    });
    Ok(coalescing.collect())
}

fn new_cluster(request: &Request) -> Result<Option<ClusterConfig>, PlanError> {
    request.membership.cluster().map_err(PlanError::Cluster)
}

/// The active firewall, and the ports that it blocks of those that are known before a join.
pub(super) fn firewall(
    request: &Request,
    config: &AgentConfig,
) -> Result<Option<(FirewallManager, ClosedPorts)>, PlanError> {
    let Some(active) = firewall::active() else {
        return Ok(None);
    };
    let cluster = new_cluster(request)?;
    Ok(Some((
        active,
        firewall::closed_ports(active, config, cluster.as_ref()),
    )))
}

pub(super) fn access(path: &Path) -> Result<Access, SystemError> {
    let path = path.to_string_lossy();
    let shown = system::run(&["stat", "--format=%a:%g:%U:%G", "--", &*path])?;
    let parse = || {
        let mut fields = shown.trim_end().splitn(4, ':');
        Some(Access {
            mode: u32::from_str_radix(fields.next()?, 8).ok()?,
            gid: fields.next()?.parse().ok()?,
            owner: fields.next()?.to_owned(),
            group: fields.next()?.to_owned(),
        })
    };
    parse().ok_or_else(|| SystemError::UnknownOwner {
        path: path.to_string(),
        shown,
    })
}
