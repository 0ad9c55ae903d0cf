//! Parses `cluster.toml`. Each table has a module with its raw form, limits and validation.

mod backend;
mod certificate;
mod check;
mod check_connect;
mod cluster;
mod consistency_check;
mod direct;
mod directory;
mod display_names;
mod frontend;
mod group;
mod history;
mod hook;
mod mesh;
mod notify;
mod owner_probe;
mod persistence;
mod pin;
mod server;
mod survivors;
mod trigger;
mod virtual_ip;

pub use check::kind_options;
pub use direct::{direct_line, direct_owner_problem};
pub use display_names::{DISPLAY_NAME_MAX, check_new_service_names};
pub use survivors::leaving_serve_problems;

use crate::backup_schedule::{self, RawBackupSchedule};
use crate::bounded_list::BoundedList;
use crate::document::{Leaf, leaves};
use crate::old_keys;
use crate::problems::{Checker, Problems};
use backend::{BACKENDS_MAX, RawBackend};
use cluster::RawClusterTable;
use consistency_check::{CONSISTENCY_CHECKS_MAX, RawConsistencyCheck};
use directory::RawDirectory;
pub(crate) use directory::warn_of_damaged_ca;
use frontend::{FRONTENDS_MAX, LISTENERS_MAX, RawFrontend};
pub(crate) use frontend::{RawPorts, port_range};
use group::{GROUPS_MAX, RawGroup};
use ha_core::base::text::{is_control, validate_strings, validation_error};
use ha_core::model::{Backend, ClusterConfig, Frontend, Group, Timing, TimingSettings};
use hook::{HOOKS_MAX, RawHook};
use mesh::{MESH_PORTS_MAX, MESHES_MAX, RawMesh};
use notify::{NOTIFIES_MAX, RawNotify};
use owner_probe::RawOwnerProbe;
use serde::Deserialize;
use server::{DNS_NAMES_MAX, LABELLED_MAX, SERVERS_MAX};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;
use toml::Spanned;
use trigger::{RawTrigger, TRIGGERS_MAX};
use virtual_ip::{RawVirtualIp, VIRTUAL_IPS_MAX};

/// The maximum size of the file in bytes.
pub const FILE_MAX: usize = 1 << 20;
/// Bounds the parser's work by the number of `=`, `,`, `[`, `{` and `.` characters. The largest
/// file within the table limits has half as many. Comments and strings count too, so that quoting
/// cannot hide any.
const DELIMITERS_MAX: usize = 100_000;
/// Applies separately to all pins, to all `allow` and `deny` lists, and to all groups.
const NETWORKS_MAX: usize = 4096;

/// A valid `cluster.toml`, with the defaults filled in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterFile {
    /// Everything except the timing.
    pub config: ClusterConfig,
    /// `None` if the file does not set it.
    pub timing: Option<Timing>,
    /// `failover_timeout`, or `None` if the file does not set it.
    pub failover_timeout: Option<Duration>,
    /// Sentences about the keys that direct mode ignores or interprets differently.
    pub direct_notes: Vec<String>,
}

impl ClusterFile {
    /// The failover timeout that the file states, or that its `timing` implies.
    pub fn failover_timeout(&self) -> Option<Duration> {
        self.failover_timeout
            .or(self.timing.map(Timing::failover_timeout))
    }

    /// The timing of a cluster that is created from this file.
    pub fn initial_timing(&self) -> TimingSettings {
        TimingSettings::of_new_cluster(self.timing, self.failover_timeout)
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RawCluster {
    /// Cluster-wide settings.
    cluster: Option<RawClusterTable>,
    /// Up to 256 addresses that clients connect to.
    #[serde(default)]
    virtual_ip: BoundedList<RawVirtualIp, VIRTUAL_IPS_MAX>,
    /// The port that an outer load balancer polls.
    owner_probe: Option<RawOwnerProbe>,
    /// Sign-in with Active Directory.
    directory: Option<RawDirectory>,
    /// Scheduled backups on every node.
    backup: Option<RawBackupSchedule>,
    /// Up to 1024 sets of ports, with 4096 ports and ranges in total.
    #[serde(default)]
    frontend: BoundedList<RawFrontend, FRONTENDS_MAX>,
    /// Up to 1024 pools, with 4096 servers (each `backup_server` counts) and 256 DNS names in
    /// total. Direct mode allows 1024 servers and 256 pools, and warns above 32 pools.
    #[serde(default)]
    backend: BoundedList<RawBackend, BACKENDS_MAX>,
    /// Up to 256 groups of backends, with 1024 members in total.
    #[serde(default)]
    group: BoundedList<RawGroup, GROUPS_MAX>,
    /// Up to 64 managed configuration files.
    #[serde(default)]
    hook: BoundedList<RawHook, HOOKS_MAX>,
    /// Up to 64 responses to events.
    #[serde(default)]
    trigger: BoundedList<RawTrigger, TRIGGERS_MAX>,
    /// Up to 32 connectivity checks.
    #[serde(default)]
    mesh: BoundedList<RawMesh, MESHES_MAX>,
    /// Up to 32 checks for configuration drift.
    #[serde(default)]
    consistency_check: BoundedList<RawConsistencyCheck, CONSISTENCY_CHECKS_MAX>,
    /// Up to 32 notification channels.
    #[serde(default)]
    notify: BoundedList<RawNotify, NOTIFIES_MAX>,
}

/// Parses and validates `text`. `file` is the name to use in problems.
///
/// # Errors
/// Returns every problem found.
pub fn parse_cluster(file: &str, text: &str) -> Result<ClusterFile, Problems> {
    let mut checker = Checker::new(file, text);
    if !text_fits(&mut checker) {
        return checker.finish(None);
    }
    let text = &old_keys::convert(&mut checker);
    if checker.has_problems() {
        return checker.finish(None);
    }
    let mut checker = Checker::new(file, text);
    let raw: RawCluster = match toml::from_str(text) {
        Ok(raw) => raw,
        Err(e) => {
            checker.syntax(&e);
            return checker.finish(None);
        }
    };
    if !counts_fit(&mut checker, &raw) {
        return checker.finish(None);
    }
    checker.unique("virtual_ip.name", raw.virtual_ip.iter().map(|v| &v.name));
    checker.unique("frontend.name", raw.frontend.iter().map(|f| &f.name));
    checker.unique("backend.name", raw.backend.iter().map(|b| &b.name));
    checker.unique("group.name", raw.group.iter().map(|g| &g.name));
    checker.unique("hook.name", raw.hook.iter().map(|h| &h.name));
    checker.unique("trigger.name", raw.trigger.iter().map(|t| &t.name));
    checker.unique("mesh.name", raw.mesh.iter().map(|m| &m.name));
    let names = raw.consistency_check.iter().map(|c| &c.name);
    checker.unique("consistency_check.name", names);
    checker.unique("notify.name", raw.notify.iter().map(|n| &n.name));
    let virtual_ips = virtual_ip::parse_all(&mut checker, &raw.virtual_ip);
    let mut backends: Vec<Backend> = raw
        .backend
        .iter()
        .map(|b| backend::parse(&mut checker, b))
        .collect();
    let known = KnownNames::of(&raw);
    let frontends: Vec<Frontend> = raw
        .frontend
        .iter()
        .map(|f| frontend::parse(&mut checker, f, &known))
        .collect();
    let groups: Vec<Group> = raw
        .group
        .iter()
        .map(|g| group::parse(&mut checker, g, &known))
        .collect();
    let hooks = raw
        .hook
        .iter()
        .map(|h| hook::parse(&mut checker, h))
        .collect();
    group::share_tables(
        &mut checker,
        (&raw.group, &groups),
        (&raw.backend, &mut backends),
    );
    group::check_direct_member_use(&mut checker, &raw.frontend, &groups, &backends);
    server::check_tracking(&mut checker, &raw.backend, &backends);
    let triggers = raw
        .trigger
        .iter()
        .filter_map(|t| trigger::parse(&mut checker, t, &backends))
        .collect();
    frontend::check_port_overlap(&mut checker, &raw.frontend, &frontends);
    virtual_ip::check_local_ports(&mut checker, &raw.virtual_ip, &virtual_ips, &frontends);
    virtual_ip::check_routed(&mut checker, &raw.virtual_ip, &frontends);
    let owner_probe = raw
        .owner_probe
        .as_ref()
        .map(|p| owner_probe::parse(&mut checker, p, &virtual_ips, &frontends, &backends))
        .map(Box::new);
    let meshes = raw
        .mesh
        .iter()
        .map(|m| mesh::parse(&mut checker, m))
        .collect();
    let checks = raw
        .consistency_check
        .iter()
        .filter_map(|s| consistency_check::parse(&mut checker, s))
        .collect();
    let notifies = raw
        .notify
        .iter()
        .filter_map(|n| notify::parse(&mut checker, n))
        .collect();
    let directory = raw
        .directory
        .as_ref()
        .map(|d| Box::new(directory::parse(&mut checker, d)));
    let backup = raw
        .backup
        .as_ref()
        .map(|b| Box::new(backup_schedule::parse(&mut checker, b)));
    let display_names = Box::new(display_names::parse(&mut checker, &raw));
    let (global, timing, failover_timeout) =
        cluster::parse(&mut checker, raw.cluster.unwrap_or_default());
    let config = ClusterConfig {
        virtual_ips,
        frontends,
        backends,
        groups,
        hooks,
        triggers,
        meshes,
        consistency_checks: checks,
        notifies,
        display_names,
        owner_probe,
        directory,
        backup,
        ..global
    };
    frontend::check_http_mode(&mut checker, &raw.frontend, &raw.backend, &config);
    backend::check_fullconn(&mut checker, &raw.backend, &config);
    backend::check_active_passive(&mut checker, &raw.backend, &config);
    backend::check_client_source(&mut checker, &raw.backend, &config);
    let direct_notes = direct::check(&mut checker, (&raw.frontend, &raw.backend), &config);
    survivors::check(&mut checker, &config);
    check_storable(&mut checker, &config);
    checker.finish(Some(ClusterFile {
        config,
        timing,
        failover_timeout,
        direct_notes,
    }))
}

/// Warns if a valid file has more direct backends than are supported.
pub(crate) fn warn_of_direct_size(checker: &mut Checker<'_>, text: &str) {
    if let Ok(raw) = toml::from_str::<RawCluster>(text) {
        direct::warn_of_many_backends(checker, &raw.frontend);
    }
}

/// The names that frontends and groups may refer to.
pub(crate) struct KnownNames<'a> {
    virtual_ips: BTreeSet<&'a str>,
    backends: BTreeSet<&'a str>,
    /// The backends and the groups.
    targets: BTreeSet<&'a str>,
}

impl<'a> KnownNames<'a> {
    fn of(raw: &'a RawCluster) -> Self {
        let virtual_ips = raw.virtual_ip.iter().map(|v| v.name.get_ref().as_str());
        let backends = raw.backend.iter().map(|b| b.name.get_ref().as_str());
        let groups = raw.group.iter().map(|g| g.name.get_ref().as_str());
        KnownNames {
            virtual_ips: virtual_ips.collect(),
            backends: backends.clone().collect(),
            targets: backends.chain(groups).collect(),
        }
    }

    pub(crate) fn is_backend(&self, name: &str) -> bool {
        self.backends.contains(name)
    }

    pub(crate) fn require_backend(
        &self,
        checker: &mut Checker<'_>,
        key: &str,
        name: &Spanned<String>,
    ) {
        checker.require_known(key, name, &self.backends, "backend");
    }
}

/// Applies the Raft log's rules for text, so that `check` accepts only what `init` and `apply`
/// can store.
fn check_storable(checker: &mut Checker<'_>, config: &ClusterConfig) {
    let is_refused = |(_, c): &(usize, char)| is_control(*c) && !"\n\r\t".contains(*c);
    if let Some((at, c)) = checker.text().char_indices().find(is_refused) {
        let found = format!("the invisible character U+{:04X}", u32::from(c));
        checker.problem(at, "the file", found, "remove it, or type the line again");
    }
    if checker.has_problems() {
        return;
    }
    if let Err(invalid) = validate_strings(config) {
        let has_it = |l: &Leaf| validation_error(&l.value).as_ref() == Some(&invalid.why);
        let candidates = leaves(checker.text()).into_iter().filter(has_it);
        let leaf = candidates.max_by_key(|leaf| leaf.key == invalid.field);
        let (at, key) = leaf.map_or((0, invalid.field), |leaf| (leaf.span.start, leaf.key));
        let remedy = "a backslash needs single quotes around the value";
        checker.problem(at, &key, format!("a text that {}", invalid.why), remedy);
    }
}

/// Returns how many `[[key]]` tables a file can have, for the tables that describe services.
pub fn tables_max(key: &str) -> Option<usize> {
    match key {
        "virtual_ip" => Some(VIRTUAL_IPS_MAX),
        "frontend" => Some(FRONTENDS_MAX),
        "backend" => Some(BACKENDS_MAX),
        "backend.server" => Some(SERVERS_MAX),
        "group" => Some(GROUPS_MAX),
        _ => None,
    }
}

/// Checks the size limits before the text is parsed.
fn text_fits(checker: &mut Checker<'_>) -> bool {
    let (size, max) = (checker.text().len(), FILE_MAX);
    if size > max {
        let remedy =
            format!("use at most {max}: every node stores the file and its recent versions");
        checker.file_problem(format!("{size} bytes"), remedy);
        return false;
    }
    if checker.text().trim().is_empty() {
        let remedy = "the file is empty; check whether the command that generates it has failed";
        checker.file_problem("nothing", remedy);
        return false;
    }
    let delimiters = checker
        .text()
        .bytes()
        .filter(|b| b"=,[{.".contains(b))
        .count();
    if delimiters > DELIMITERS_MAX {
        checker.file_problem(
            format!("{delimiters} values, tables and keys (each of = , [ {{ . counts)"),
            format!(
                "use at most {DELIMITERS_MAX}; write consecutive ports as a range, e.g. \"5014-5019\""
            ),
        );
    }
    delimiters <= DELIMITERS_MAX
}

/// Checks the totals over the whole file before the tables are validated.
fn counts_fit(checker: &mut Checker<'_>, raw: &RawCluster) -> bool {
    let listeners = raw.frontend.iter().map(|f| f.listeners.get_ref().found());
    let pins = raw.backend.iter().flat_map(|b| b.pin.iter());
    let pins = pins.map(|p| p.clients.get_ref().all().len());
    let filtered = raw.frontend.iter().flat_map(|f| [&f.allow, &f.deny]);
    let filtered = filtered.flatten().map(|g| g.get_ref().all().len());
    let servers = raw.backend.iter().flat_map(|b| b.server.iter());
    let addresses = servers.filter_map(|s| Some(s.address.as_ref()?.get_ref().as_str()));
    let names: BTreeSet<&str> = addresses.filter(|a| a.parse::<IpAddr>().is_err()).collect();
    let labelled = raw.backend.iter().flat_map(|b| b.server.iter());
    let labelled = labelled.filter(|s| s.label.is_some()).count();
    let members = raw.group.iter().map(|g| g.member.found());
    let geo_networks = raw.group.iter().flat_map(|g| g.member.iter());
    let geo_networks = geo_networks.filter_map(|m| Some(m.clients.as_ref()?.get_ref().all().len()));
    let counted = [
        ("virtual_ip", raw.virtual_ip.found(), VIRTUAL_IPS_MAX),
        (
            "virtual_ip.local_ports",
            raw.virtual_ip.iter().map(RawVirtualIp::listed_ports).sum(),
            LISTENERS_MAX,
        ),
        ("frontend", raw.frontend.found(), FRONTENDS_MAX),
        ("frontend.listeners", listeners.sum(), LISTENERS_MAX),
        ("backend", raw.backend.found(), BACKENDS_MAX),
        (
            "backend.server",
            raw.backend.iter().map(|b| b.server.found()).sum(),
            SERVERS_MAX,
        ),
        (
            "backend.pin",
            raw.backend.iter().map(|b| b.pin.found()).sum(),
            NETWORKS_MAX,
        ),
        ("backend.pin.clients", pins.sum(), NETWORKS_MAX),
        (
            "backend.server.address, as DNS names",
            names.len(),
            DNS_NAMES_MAX,
        ),
        ("group", raw.group.found(), GROUPS_MAX),
        ("hook", raw.hook.found(), HOOKS_MAX),
        ("backend.server.label", labelled, LABELLED_MAX),
        ("mesh", raw.mesh.found(), MESHES_MAX),
        (
            "mesh.ports",
            raw.mesh.iter().map(RawMesh::ports).sum(),
            MESH_PORTS_MAX,
        ),
        ("group.member", members.sum(), BACKENDS_MAX),
        ("group.member.clients", geo_networks.sum(), NETWORKS_MAX),
        ("frontend.allow and deny", filtered.sum(), NETWORKS_MAX),
        ("notify", raw.notify.found(), NOTIFIES_MAX),
        ("trigger", raw.trigger.found(), TRIGGERS_MAX),
        (
            "consistency_check",
            raw.consistency_check.found(),
            CONSISTENCY_CHECKS_MAX,
        ),
    ];
    let mut fit = true;
    for (key, found, max) in counted.into_iter().filter(|(_, n, max)| n > max) {
        checker.problem(
            0,
            key,
            format!("{found} in total"),
            format!("use at most {max}"),
        );
        fit = false;
    }
    fit
}
