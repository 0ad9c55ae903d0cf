//! Infers the changes of a setup that left no record, as in 0.3.0.

use super::change::{Change, SERVICE_USER};
use super::grants::{self, words};
use super::node::Layout;
use super::plan::Action;
use super::{firewall, survey, system};
use ha_config::AgentConfig;
use ha_config_profiles::Platform;
use ha_vip_kernel::FirewallManager;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

const GROUP_WRITE: u32 = 0o020;

/// Returns the changes that only setup can have made, and notes on those that anybody may have.
pub(super) fn find(
    config: &AgentConfig,
    layout: &Layout,
    known: &[Change],
) -> (Vec<Change>, Vec<String>) {
    let (mut changes, mut notes) = (Vec::new(), Vec::new());
    if let Platform::Windows { system_dir } = &layout.platform {
        let port = config.listen.port();
        if system::run(&grants::netsh(system_dir, "show", port)).is_ok()
            && let Action::Run { command, undo } = grants::firewall_rule(system_dir, port).action
        {
            changes.push(Change::Command { command, undo });
        }
        return (changes, notes);
    }
    let paths = grants::application_paths(config).filter_map(|path| path.canonicalize().ok());
    let paths: Vec<PathBuf> = paths.collect();
    let all: BTreeSet<&Path> = paths.iter().flat_map(|path| path.ancestors()).collect();
    for path in all {
        let is_new = !known.iter().any(|change| change.path() == Some(path));
        let Some(access) = survey::access(path)
            .ok()
            .filter(|a| is_new && a.owner != SERVICE_USER)
        else {
            continue;
        };
        let is_written = paths
            .iter()
            .any(|p| p == path || p.is_file() && p.parent() == Some(path));
        let is_shared = is_written && access.mode & GROUP_WRITE != 0;
        if access.group == SERVICE_USER {
            let (path, letters) = (path.to_owned(), "w".to_owned());
            changes.push(Change::Group { path: path.clone() });
            changes.extend(is_shared.then_some(Change::Mode { path, letters }));
        } else if is_shared {
            notes.push(format!("note: setup may have made {} writable for group {}: run `chmod g-w` on it unless the application needs that", path.display(), access.group));
        }
    }
    let rules = system::run(&["ufw", "show", "added"]).unwrap_or_default();
    for rule in rules.lines() {
        if let ["ufw", "allow", ports, "comment", "'ha-agent'"] =
            Vec::from_iter(rule.split(' '))[..]
        {
            changes.push(Change::Command {
                command: words(&["ufw", "allow", ports, "comment", "ha-agent"]),
                undo: words(&["ufw", "delete", "allow", ports]),
            });
        }
    }
    if firewall::active() == Some(FirewallManager::Firewalld) {
        notes.push(
            "note: setup may have opened ports in firewalld: review `firewall-cmd --list-ports`"
                .to_owned(),
        );
    }
    (changes, notes)
}
