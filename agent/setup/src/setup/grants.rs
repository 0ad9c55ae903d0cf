//! The permissions that the service needs for a node's files and actions. No I/O.
//!
//! On Linux the service is an unprivileged user in a read-only sandbox. On Windows it runs as
//! LocalSystem and needs only a firewall rule.

use super::change::{Change, SERVICE_USER};
use super::error::PlanError;
use super::plan::{Action, Machine, Step};
use ha_config::AgentConfig;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

pub(super) const DROP_IN: &str = "/etc/systemd/system/ha-agent.service.d/setup.conf";
pub(super) const POLKIT_RULE: &str = "/etc/polkit-1/rules.d/50-ha-agent-setup.rules";
/// What the unit's `ProtectHome` and `PrivateTmp` hide.
const HIDDEN: [&str; 5] = ["/home", "/root", "/run/user", "/tmp", "/var/tmp"];

const READ: u32 = 4;
const WRITE: u32 = 2;
const ENTER: u32 = 1;

/// The ownership and mode of a file or directory.
#[derive(Clone, Debug)]
pub(super) struct Access {
    pub owner: String,
    pub group: String,
    pub gid: u32,
    pub mode: u32,
}

/// The files that hooks edit, and the directories in which actions write.
pub(super) fn application_paths(config: &AgentConfig) -> impl Iterator<Item = &PathBuf> {
    let directories = config.actions.iter().filter_map(|a| a.directory.as_ref());
    config
        .files
        .iter()
        .map(|file| &file.path)
        .chain(directories)
}

/// A `netsh` command about the rule for the cluster port.
pub(super) fn netsh(system_dir: &str, verb: &str, port: u16) -> Vec<String> {
    netsh_rule(system_dir, verb, &format!("ha-agent-cluster-{port}"))
}

/// The arguments of `netsh` for a rule that opens a port.
pub(super) fn allow_inbound(port: u16) -> Vec<String> {
    let local_port = format!("localport={port}");
    words(&["dir=in", "action=allow", "protocol=TCP", &local_port])
}

pub(super) fn netsh_rule(system_dir: &str, verb: &str, name: &str) -> Vec<String> {
    let program = format!(r"{system_dir}\netsh.exe");
    let name = format!("name={name}");
    words(&[&program, "advfirewall", "firewall", verb, "rule", &name])
}

pub(super) fn firewall_rule(system_dir: &str, port: u16) -> Step {
    let command = [netsh(system_dir, "add", port), allow_inbound(port)].concat();
    let undo = netsh(system_dir, "delete", port);
    let what = format!("allow TCP port {port} in Windows Firewall");
    Step::new(what, Action::Run { command, undo })
}

/// The steps that the machine lacks. On a node that was set up, the files may contain the user's
/// changes, so `keeps_files` writes only those that are missing.
pub(super) fn linux(
    config: &AgentConfig,
    machine: &Machine,
    keeps_files: bool,
) -> Result<Vec<Step>, PlanError> {
    let needs = needs(config, machine);
    let is_hidden = |path: &&&Path| HIDDEN.iter().any(|hidden| path.starts_with(hidden));
    if let Some(path) = needs.keys().rfind(is_hidden) {
        return Err(PlanError::HiddenBySandbox {
            path: path.to_path_buf(),
            hidden: &HIDDEN,
        });
    }
    let (mut steps, mut groups) = (Vec::new(), BTreeMap::new());
    for (path, needed) in &needs {
        if let Some(access) = machine.access.get(*path) {
            steps.extend(share(path, access, *needed, &mut groups));
        }
    }
    let writable = needs
        .iter()
        .filter(|(_, needed)| **needed == READ | WRITE | ENTER);
    let writable: Vec<&Path> = writable.map(|(path, _)| *path).collect();
    let units: BTreeSet<&str> = machine.services.values().map(String::as_str).collect();
    let mut write = |path: &str, text: String, what: String| {
        let existing = machine.files.get(Path::new(path));
        if existing.is_none_or(|old| *old != text && !keeps_files) {
            let action = Action::Write {
                path: path.into(),
                text,
            };
            steps.push(Step::new(format!("{what} ({path})"), action));
        }
    };
    if !writable.is_empty() {
        let list: Vec<String> = writable.iter().map(|p| p.display().to_string()).collect();
        let mut what = format!("let the service write in {}", list.join(", "));
        for group in groups.values() {
            what += &format!(", as a member of group {group}");
        }
        write(DROP_IN, drop_in(&list, &groups), what);
    }
    if !units.is_empty() {
        let list = units.iter().copied().collect::<Vec<_>>().join(", ");
        if !machine.has_polkit {
            return Err(PlanError::NoPolkit { list });
        }
        let what = format!("let the service start and stop {list}");
        write(POLKIT_RULE, polkit_rule(&units), what);
    }
    Ok(steps)
}

/// The permission bits that the service needs on each path. A hook writes its file in place, and
/// keeps the previous version in the same directory.
fn needs<'a>(config: &AgentConfig, machine: &'a Machine) -> BTreeMap<&'a Path, u32> {
    let mut needs = BTreeMap::new();
    for path in application_paths(config) {
        let Some(real) = machine.paths.get(path) else {
            continue;
        };
        let files = config.files.iter().filter(|file| file.path == *path);
        let first = files.map(|file| file.editor.as_ref().map_or(READ, |_| READ | WRITE));
        let first = first.max().into_iter();
        let bits = first
            .chain([READ | WRITE | ENTER])
            .chain(std::iter::repeat(ENTER));
        for (path, bits) in real.ancestors().zip(bits) {
            *needs.entry(path).or_default() |= bits;
        }
    }
    needs
}

/// Gives the service `needed` through the path's group, and adds that group to `groups`.
fn share(
    path: &Path,
    access: &Access,
    needed: u32,
    groups: &mut BTreeMap<u32, String>,
) -> Vec<Step> {
    if access.owner == SERVICE_USER || access.mode & needed == needed {
        return Vec::new();
    }
    let (shown, mut group, mut steps) = (path.display(), access.group.as_str(), Vec::new());
    if access.gid == 0 {
        // Membership of the group root would open much more, and root itself needs no group.
        group = SERVICE_USER;
        let what = format!("change the group of {shown} from root to {group}");
        let path = path.to_owned();
        steps.push(Step::new(what, Action::Grant(Change::Group { path })));
    } else if group != SERVICE_USER {
        groups.insert(access.gid, group.to_owned());
    }
    let lacking = needed & !(access.mode >> 3);
    let letters = [(READ, 'r'), (WRITE, 'w'), (ENTER, 'x')].into_iter();
    let letters: String = letters
        .filter_map(|(bit, letter)| (lacking & bit != 0).then_some(letter))
        .collect();
    if !letters.is_empty() {
        let what = format!("give group {group} access to {shown} (`chmod g+{letters}`)");
        let path = path.to_owned();
        steps.push(Step::new(
            what,
            Action::Grant(Change::Mode { path, letters }),
        ));
    }
    steps
}

fn drop_in(writable: &[String], groups: &BTreeMap<u32, String>) -> String {
    let mut text = "# Written by `ha-agent setup`.\n[Service]\n".to_owned();
    for directory in writable {
        // With `-` the agent still starts while the directory is missing.
        let quoted = serde_json::Value::from(format!("-{}", directory.replace('%', "%%")));
        text += &format!("ReadWritePaths={quoted}\n");
    }
    for (gid, name) in groups {
        text += &format!("# {name}\nSupplementaryGroups={gid}\n");
    }
    text
}

pub(super) fn polkit_rule(units: &BTreeSet<&str>) -> String {
    format!(
        r#"// Written by `ha-agent setup`.
polkit.addRule(function(action, subject) {{
    if (action.id == "org.freedesktop.systemd1.manage-units" && subject.user == "{SERVICE_USER}" &&
        {}.indexOf(action.lookup("unit")) >= 0) {{
        return polkit.Result.YES;
    }}
}});
"#,
        serde_json::json!(units)
    )
}

pub(super) fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}
