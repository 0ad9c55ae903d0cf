//! `--restore`: opens a backup, and says what its restore does and leaves to do.
//!
//! A backup gives this node only what a cluster gives a replacement: the labels and facts of the
//! lost member with its name. Paths, services and programs come from the profile and the user.

use super::error::RestoreError;
use super::node::{Membership, Request};
use super::options::Options;
use super::undefined;
use ha_config::AgentConfig;
use ha_config_profiles::Profile;
use ha_core::base::text::printable_lines;
use ha_core::model::{ClusterConfig, OnAllDown, Role, native};
use ha_core::state::Facts;
use ha_core::state::labels::NodeLabels;
use ha_format::backup::Backup;
use ha_proto::control::{JoinPreview, Predecessor};
use ha_trust::passphrase;
use std::collections::BTreeMap;
use std::path::Path;

const POWER_OFF: &str = "POWER OFF all old nodes first: one that runs but is unreachable causes a split brain. Changes made after the backup are lost";

/// Asks for the passphrase and decrypts the backup. `None` without `--restore`.
pub(super) fn open(options: &Options) -> Result<Option<Box<Backup>>, RestoreError> {
    let Some(path) = options.restore.clone() else {
        return Ok(None);
    };
    let encrypted = match ha_setup_migrate::read_backup(&path) {
        Ok(encrypted) => encrypted,
        Err(why) => return Err(RestoreError::Read { path, why }),
    };
    let passphrase = passphrase::ask(options.passphrase_file.as_deref(), false)?;
    match ha_setup_migrate::open_backup(&passphrase, &encrypted) {
        Ok(backup) => Ok(Some(Box::new(backup))),
        Err(why) => Err(RestoreError::Open { path, why }),
    }
}

/// What the lost cluster would have answered to a join of `name`, without the hooks.
pub(super) fn preview(
    backup: &Backup,
    name: &str,
    profile: Option<Profile>,
) -> Result<JoinPreview, RestoreError> {
    let facts = &backup.facts;
    if facts
        .member_named(name)
        .is_some_and(|member| member.role == Role::Witness)
    {
        return Err(RestoreError::Witness {
            name: name.to_owned(),
        });
    }
    let origin = facts
        .history
        .back()
        .and_then(|version| ha_config_profiles::origin(&version.text));
    if let Some(origin) = origin
        && profile.is_none_or(|given| given.name != origin.name)
    {
        return Err(RestoreError::NeedsProfile {
            profile: origin.name,
        });
    }
    let predecessor = lost_nodes(facts).remove(name).map(|old| Predecessor {
        labels: old.labels.into_iter().collect(),
        facts: old.facts.into_iter().collect(),
        ..Predecessor::default()
    });
    let obstacles = native::unsupported(&facts.config, Some(backup.timing().failover_timeout));
    Ok(JoinPreview {
        role: Role::Server.word().to_owned(),
        predecessor,
        native_obstacles: obstacles.iter().map(ToString::to_string).collect(),
        failover_only: facts.config.is_failover_only(),
        ..JoinPreview::default()
    })
}

/// The backup's members by name, including those that it awaited after an earlier recovery.
fn lost_nodes(facts: &Facts) -> BTreeMap<&str, NodeLabels> {
    let mut nodes = BTreeMap::new();
    for (name, (_, former)) in facts.awaited_members() {
        nodes.insert(name, former.node_labels.clone());
    }
    for (id, member) in facts.members.iter() {
        let labels = facts.node_labels.get(id).cloned();
        nodes.insert(member.name.as_str(), labels.unwrap_or_default());
    }
    nodes
}

/// Whether a single node owns the virtual IPs whatever its application does. If not, setup does
/// not wait for an owner, because a missing action would then undo the restore.
pub(super) fn always_has_owner(cluster: &ClusterConfig) -> bool {
    let mut floating = cluster.virtual_ips.iter().map(|vip| &vip.floating);
    !cluster.virtual_ips.is_empty()
        && floating.all(|f| f.on_all_down == OnAllDown::Keep && f.on_gain.is_none())
}

/// The plan's notes about a restore.
pub(super) fn notes(request: &Request, config: &AgentConfig) -> Vec<String> {
    let Membership::Restore { backup, .. } = &request.membership else {
        return Vec::new();
    };
    let mut notes = vec![POWER_OFF.to_owned()];
    if request.predecessor().is_none() {
        let names = Vec::from_iter(lost_nodes(&backup.facts).into_keys()).join(", ");
        notes.push(format!("the backup has no node {}, so this is a new one. To take the labels and servers of a lost node, add --name with one of: {names}", request.name));
    }
    let missing = undefined::list(backup.facts.written(), config);
    notes.extend(
        missing
            .iter()
            .map(|what| format!("agent.toml will LACK {what}")),
    );
    if !missing.is_empty() && config.files.is_empty() {
        notes.push("if these belong to an application's profile, add --profile now: see `ha-cli profile list`".to_owned());
    }
    notes.extend(
        returning_users(&backup.facts).map(|users| format!("the restore brings back {users}")),
    );
    notes
}

fn returning_users(facts: &Facts) -> Option<String> {
    let names = Vec::from_iter(facts.trust.users.keys().map(String::as_str)).join(", ");
    (!names.is_empty()).then(|| {
        format!("these users, who have access even if you removed them after the backup: {names}")
    })
}

/// What is left to do after the restore. `path` is that of `agent.toml`.
pub(super) fn next_steps(facts: &Facts, config: &AgentConfig, path: &Path) -> String {
    let mut lines = vec!["next: `ha-cli status` shows the cluster".to_owned()];
    for what in undefined::list(facts.written(), config) {
        lines.push(format!(
            "- Define {what}, in {}. Then restart the agent.",
            path.display()
        ));
    }
    for name in lost_nodes(facts)
        .into_keys()
        .filter(|name| *name != config.name)
    {
        lines.push(format!(
            "- Bring back {name}: `ha-cli token create --replace {name}` prints the command for it."
        ));
    }
    lines.extend(returning_users(facts).map(|users| format!("- Review {users}.")));
    if facts.config.backup.is_none() {
        lines.push(
            "- Scheduled backups are off. Turn them on under Tools in the web UI.".to_owned(),
        );
    }
    printable_lines(&lines.join("\n")).into_owned()
}
