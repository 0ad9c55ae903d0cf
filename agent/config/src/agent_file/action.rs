//! `[[action]]`: commands that the cluster may run on this node.

use super::platform::{WINDOWS, is_absolute};
use crate::bounded_list::BoundedList;
use crate::cluster_file::{RawPorts, port_range};
use crate::problems::Checker;
use crate::units::ConfigDuration;
use crate::values::{NAME_REMEDY, is_name};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;
use toml::Spanned;

/// The default of [`ActionConfig::timeout`].
const TIMEOUT: Duration = Duration::from_secs(30);
/// The default for a service: systemd allows 90 s to stop and 90 s to start.
const SERVICE_TIMEOUT: Duration = Duration::from_secs(190);
const ACTIONS_MAX: usize = 256;
/// The ports of one action, counting each port of a range.
const PORTS_MAX: usize = 256;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActionConfig {
    /// The name in the file, or `SERVICE:VERB` for a generated action. Names in the file cannot
    /// contain a colon.
    pub name: String,
    /// The program and its arguments, which are not passed to a shell. Empty with `control`.
    pub command: Vec<String>,
    /// What the service manager does in place of a program.
    pub control: Option<ServiceControl>,
    /// The service that the action restarts.
    pub service: Option<String>,
    /// The ports on which that service listens, in ascending order.
    pub ports: Vec<u16>,
    /// `None`: the agent's user.
    pub user: Option<String>,
    /// The working directory; `None`: `/`, or the system directory on Windows.
    pub directory: Option<PathBuf>,
    /// After this time the process and its children are killed.
    pub timeout: Duration,
    /// Whether the action may be run again if its outcome is unknown.
    pub idempotent: bool,
    /// The `manual` key: whether users may run the action on demand.
    pub by_hand: bool,
    /// Whether the node runs the action by itself when its service has crashed or hangs.
    pub repair: bool,
}

/// An operation on a local service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceControl {
    pub service: String,
    /// `start`, `stop` or `restart`.
    pub verb: &'static str,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RawAction {
    /// Unique on the node.
    pub name: Spanned<String>,
    /// List of an absolute path and its arguments. No shell is involved.
    pub command: Option<Spanned<Vec<String>>>,
    /// In place of `command`: the Windows service or systemd unit to restart. `ha-cli service` can
    /// then also start and stop it.
    pub service: Option<Spanned<String>>,
    /// Up to 256 ports on which `service` listens: `[5022, "5014-5019"]`. If one fails, its problem
    /// card offers to restart this service.
    pub ports: Option<Spanned<BoundedList<RawPorts, PORTS_MAX>>>,
    /// Maximum run time. Default: `"30s"`; for a service `"190s"`.
    pub timeout: Option<Spanned<ConfigDuration>>,
    /// Account to run as. Linux only. Default: the agent's.
    pub user: Option<Spanned<String>>,
    /// Absolute path of the working directory. Default: `/` or `System32`.
    pub directory: Option<Spanned<std::path::PathBuf>>,
    /// Allow automatic retries. Default: `false`.
    #[serde(default)]
    pub idempotent: bool,
    /// Allow `ha-cli run` for this `command`. Default: `false`.
    pub manual: Option<bool>,
    /// Let this node start `service` after a crash, and run the action when one of its `ports`
    /// hangs. Default: `false`.
    pub repair: Option<Spanned<bool>>,
}

pub(crate) fn parse_all(checker: &mut Checker<'_>, raw: &[RawAction]) -> Vec<ActionConfig> {
    if raw.len() > ACTIONS_MAX {
        let found = format!("{} actions", raw.len());
        checker.problem(0, "action", found, format!("use at most {ACTIONS_MAX}"));
    }
    let (mut names, mut services) = (BTreeSet::new(), BTreeSet::new());
    let actions = raw.iter().take(ACTIONS_MAX);
    let actions: Vec<ActionConfig> = actions
        .map(|raw| {
            let (at, name) = (raw.name.span().start, raw.name.get_ref());
            if !is_name(name) {
                checker.problem(at, "action.name", format!("{name:?}"), NAME_REMEDY);
            } else if !names.insert(name) {
                let found = format!("{name:?} a second time");
                let remedy = "give each one a unique name";
                checker.problem(at, "action.name", found, remedy);
            }
            let action = parse(checker, raw);
            if let (Some(service), Some(at)) = (&action.service, &raw.service)
                && !services.insert(service.clone())
            {
                let found = format!("{service:?} a second time");
                let remedy =
                    "define one action for each service; several hooks and triggers can share it";
                checker.problem(at.span().start, "action.service", found, remedy);
            }
            action
        })
        .collect();
    let of_services = actions.iter().flat_map(service_actions).collect::<Vec<_>>();
    actions.into_iter().chain(of_services).collect()
}

fn parse(checker: &mut Checker<'_>, raw: &RawAction) -> ActionConfig {
    let command = parse_program(checker, raw);
    let default = match raw.service {
        Some(_) => SERVICE_TIMEOUT,
        None => TIMEOUT,
    };
    if let Some(directory) = raw.directory.as_ref().filter(|d| !is_absolute(d.get_ref())) {
        checker.invalid("action.directory", directory, "write an absolute path");
    }
    if let Some(user) = raw.user.as_ref().filter(|_| WINDOWS) {
        let remedy = "remove `user`: on Windows, actions run under the agent's account";
        checker.invalid("action.user", user, remedy);
    }
    ActionConfig {
        name: raw.name.get_ref().clone(),
        command,
        control: raw.service.as_ref().map(|service| ServiceControl {
            service: service.get_ref().clone(),
            verb: "restart",
        }),
        service: raw.service.as_ref().map(|s| s.get_ref().clone()),
        ports: parse_ports(checker, raw),
        user: raw.user.as_ref().map(|u| u.get_ref().clone()),
        directory: raw.directory.as_ref().map(|d| d.get_ref().clone()),
        timeout: checker.positive("action.timeout", raw.timeout.as_ref(), default),
        idempotent: raw.idempotent,
        by_hand: raw.manual.unwrap_or(raw.service.is_some()),
        repair: parse_repair(checker, raw),
    }
}

fn parse_repair(checker: &mut Checker<'_>, raw: &RawAction) -> bool {
    let Some(repair) = raw.repair.as_ref().filter(|repair| *repair.get_ref()) else {
        return false;
    };
    if raw.service.is_none() && raw.ports.is_none() {
        let remedy = "add the `ports` of the program that `command` restarts";
        checker.problem(
            repair.span().start,
            "action.repair",
            "nothing to watch",
            remedy,
        );
    }
    true
}

fn parse_ports(checker: &mut Checker<'_>, raw: &RawAction) -> Vec<u16> {
    const KEY: &str = "action.ports";
    let Some(listed) = &raw.ports else {
        return Vec::new();
    };
    let at = listed.span().start;
    if raw.service.is_none() && raw.repair.is_none() {
        let remedy = "name the `service` that listens on them, or remove `ports`";
        checker.problem(at, KEY, "`ports` without `service`", remedy);
    }
    let mut ports = BTreeSet::new();
    for entry in listed.get_ref().iter() {
        match port_range(entry) {
            // One port above the limit is enough to refuse a huge range.
            Ok(range) => ports.extend((range.first..=range.last).take(PORTS_MAX + 1)),
            Err(found) => {
                let remedy = "write ports from 1 to 65535, or ranges: [5022, \"5014-5019\"]";
                checker.problem(at, KEY, found, remedy);
            }
        }
    }
    if ports.len().max(listed.get_ref().found()) > PORTS_MAX {
        let found = format!("more than {PORTS_MAX} ports");
        checker.problem(
            at,
            KEY,
            found,
            "list only the ports that devices or health checks use",
        );
    }
    Vec::from_iter(ports)
}

/// Returns the configured command, which is empty for a service.
fn parse_program(checker: &mut Checker<'_>, raw: &RawAction) -> Vec<String> {
    match (&raw.command, &raw.service) {
        (Some(command), None) => {
            let is_path = |program: &String| is_absolute(Path::new(program));
            if !command.get_ref().first().is_some_and(is_path) {
                let remedy = if WINDOWS {
                    r"write the absolute path of a program in single quotes, then its arguments: ['C:\Windows\System32\sc.exe', 'query', 'Spooler']"
                } else {
                    "write the absolute path of a program, then its arguments: [\"/usr/bin/lpstat\", \"-r\"]"
                };
                checker.invalid("action.command", command, remedy);
            }
            command.get_ref().clone()
        }
        (None, Some(service)) => {
            if !is_service_name(service.get_ref()) {
                checker.invalid(
                    "action.service",
                    service,
                    "write the name of a service as for `systemctl status` or `Get-Service`, e.g. \"spoc\"",
                );
            }
            Vec::new()
        }
        (Some(_), Some(service)) => {
            let found = "both `command` and `service`".to_owned();
            let remedy = "keep one of them";
            checker.problem(service.span().start, "action.service", found, remedy);
            Vec::new()
        }
        (None, None) => {
            let remedy = "add `command = [\"/path\", \"argument\"]`, or `service = \"spoc\"`";
            checker.problem(raw.name.span().start, "action", "nothing to run", remedy);
            Vec::new()
        }
    }
}

/// Generates `SERVICE:start`, `SERVICE:stop` and `SERVICE:restart` for a manual or repairing action.
fn service_actions(action: &ActionConfig) -> Vec<ActionConfig> {
    let Some(service) = action
        .service
        .as_ref()
        .filter(|_| action.by_hand || action.repair)
    else {
        return Vec::new();
    };
    let verbs = ["start", "stop", "restart"].into_iter();
    let one = |verb| ActionConfig {
        name: format!("{service}:{verb}"),
        control: Some(ServiceControl {
            service: service.clone(),
            verb,
        }),
        service: None,
        ports: Vec::new(),
        repair: false,
        ..action.clone()
    };
    verbs.map(one).collect()
}

/// Accepts the name of a systemd unit or a Windows service, without wildcards.
fn is_service_name(name: &str) -> bool {
    let letter = |c: char| c.is_alphanumeric() || "-_.@:\\ $#&+,(){}™®".contains(c);
    (1..=100).contains(&name.len()) && name.trim() == name && name.chars().all(letter)
}
