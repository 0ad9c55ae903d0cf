//! Recognises a profile's application in an imported configuration, and gives the configuration
//! that profile's settings.
//!
//! The profile decides how clients are balanced and servers are checked. Names, ports, access
//! rules, limits and all other services stay as they were imported.

use crate::draft::{Backend, ClusterDraft, append, tables};
use crate::value::{Table, TableExt as _, Value};
use ha_config::{Problems, parse_cluster};
use ha_core::model::{ClusterConfig, Frontend, PortRange};
use std::collections::{BTreeMap, BTreeSet};
use toml_edit::DocumentMut;

/// Lower ports, such as 443, are used by too many applications to identify one.
const DISTINCTIVE_PORT_MIN: u16 = 1024;
/// The backend keys that shape a failover or belong to `balance`. A profile that omits one of them
/// relies on its default.
const RESET_KEYS: [&str; 4] = ["connect_timeout", "hash", "on_down", "redispatch"];

/// Which frontends and backends of a site play the part of a profile's.
#[derive(Debug, Default)]
pub struct ProfileMatch {
    /// The name in the profile, by the name in the site. A frontend that the site has split has no
    /// entry, because its parts must not share one display name.
    frontends: BTreeMap<String, String>,
    /// The name in the profile, by the name in the site.
    backends: BTreeMap<String, String>,
    /// The number of matched ports that identify the application.
    pub distinctive_ports: usize,
}

/// An imported `cluster.toml` with a profile's settings.
#[derive(Debug)]
pub struct Adoption {
    pub cluster: String,
    /// What differs from the import, one line for each table.
    pub changes: Vec<String>,
}

/// Why a site cannot take a profile's settings.
#[derive(Debug, thiserror::Error)]
pub enum AdoptionError {
    #[error("{0}")]
    Syntax(String),
    #[error(transparent)]
    Invalid(#[from] Problems),
}

impl ProfileMatch {
    /// `None` unless each frontend of the profile has a counterpart that uses only its ports.
    pub fn find(site: &ClusterConfig, profile: &ClusterConfig) -> Option<ProfileMatch> {
        let mut found = ProfileMatch::default();
        let mut virtual_ips = BTreeSet::new();
        for model in &profile.frontends {
            let matching = site.frontends.iter().filter(|f| is_part_of(f, model));
            let parts = Vec::from_iter(matching);
            match parts[..] {
                [] => return None,
                [only] => drop(
                    found
                        .frontends
                        .insert(only.name.clone(), model.name.clone()),
                ),
                _ => {}
            }
            for part in parts {
                let is_group = site.groups.iter().any(|group| group.name == part.backend);
                let role = found.backends.entry(part.backend.clone());
                let role = role.or_insert_with(|| model.backend.clone());
                if is_group || *role != model.backend {
                    return None;
                }
                virtual_ips.insert(&part.virtual_ips);
                let ports = part.listeners.iter().flat_map(|r| r.first..=r.last);
                found.distinctive_ports += ports.filter(|p| *p >= DISTINCTIVE_PORT_MIN).count();
            }
        }
        // Several installations of the application must not share the profile's stick table.
        (virtual_ips.len() == 1).then_some(found)
    }

    /// Takes the texts of the configurations that were matched.
    ///
    /// # Errors
    /// The profile's settings contradict others of the site.
    pub fn adopt(&self, site: &str, profile: &str) -> Result<Adoption, AdoptionError> {
        let mut draft = ClusterDraft::read(site).map_err(AdoptionError::Syntax)?;
        let model = ClusterDraft::read(profile).map_err(AdoptionError::Syntax)?;
        let comments = site.lines().map_while(|line| line.strip_prefix("# "));
        draft.comments = comments.map(str::to_owned).collect();
        for frontend in &mut draft.frontends {
            let role = self.frontends.get(name(frontend));
            let original = model
                .frontends
                .iter()
                .find(|f| role.is_some_and(|r| r == name(f)));
            if let Some(shown) = original.and_then(|original| original.text("display_name")) {
                frontend.set("display_name", shown);
            }
        }
        let mut changes = Vec::new();
        let selects_by_label = self.can_select_by_label(&draft);
        for backend in &mut draft.backends {
            let role = self.backends.get(name(&backend.keys));
            let mut originals = model.backends.iter();
            if let Some(original) = originals.find(|b| role.is_some_and(|r| r == name(&b.keys))) {
                changes.push(adopt_backend(backend, original, selects_by_label));
            }
        }
        // Hooks and the checks between nodes.
        let mut additions = DocumentMut::new();
        for (key, value) in model
            .top
            .iter()
            .filter(|(key, _)| !draft.top.contains_key(key))
        {
            let added = tables(Some(value.clone()));
            let names = Vec::from_iter(added.iter().map(name)).join(", ");
            changes.push(format!("{key}: adds {names}"));
            append(
                &mut additions,
                key,
                added.into_iter().map(Table::into_table),
            );
        }
        let cluster = format!("{draft}\n{additions}").trim_end().to_owned() + "\n";
        parse_cluster("the imported file", &cluster)?;
        Ok(Adoption { cluster, changes })
    }

    /// Whether the profile's label can replace the lists of servers without a loss: every backend
    /// has the same nodes, and nothing refers to a single server.
    fn can_select_by_label(&self, draft: &ClusterDraft) -> bool {
        let mut all_servers = draft.backends.iter().flat_map(|backend| &backend.servers);
        if all_servers.any(|server| server.contains_key("track")) {
            return false;
        }
        let mut node_sets = BTreeSet::new();
        let is_matched = |backend: &&Backend| self.backends.contains_key(name(&backend.keys));
        for backend in draft.backends.iter().filter(is_matched) {
            if !backend.pins.is_empty() || !backend.servers.iter().all(is_plain_node) {
                return false;
            }
            let nodes = backend.servers.iter().map(|server| server.text("node"));
            node_sets.insert(BTreeSet::from_iter(nodes));
        }
        node_sets.len() == 1
    }
}

fn is_part_of(frontend: &Frontend, model: &Frontend) -> bool {
    frontend.listeners.iter().all(|range| {
        (range.first..=range.last).all(|port| {
            let mut known = model.listeners.iter();
            known.any(|r: &PortRange| {
                r.protocol == range.protocol && (r.first..=r.last).contains(&port)
            })
        })
    })
}

/// Whether a server is a node without settings of its own. The profile replaces its check.
fn is_plain_node(server: &Table) -> bool {
    let mut keys = server.iter().map(|(key, _)| key);
    server.contains_key("node") && keys.all(|key| ["name", "node", "check"].contains(&key))
}

/// Returns the line for [`Adoption::changes`].
fn adopt_backend(backend: &mut Backend, model: &Backend, selects_by_label: bool) -> String {
    let mut changed = BTreeSet::new();
    for key in RESET_KEYS {
        if !model.keys.contains_key(key) && backend.keys.remove(key).is_some() {
            changed.insert(key);
        }
    }
    changed.extend(overwrite(&mut backend.keys, &model.keys, &["name"]));
    for original in model.servers.iter().take(1) {
        for server in &mut backend.servers {
            changed.extend(overwrite(server, original, &["name", "label", "port"]));
            // The server has the profile's check now.
            server.remove("track");
        }
    }
    let changed = Vec::from_iter(changed).join(", ");
    let mut line = format!("backend {}: changes {changed}", name(&backend.keys));
    if selects_by_label && let Some(label) = model.servers.first().and_then(|s| s.text("label")) {
        backend.servers.clone_from(&model.servers);
        line += &format!("; every node with the label {label} is a server");
    }
    line
}

/// Copies the keys of `model` that are not `kept`, and returns those whose value was different.
fn overwrite<'a>(table: &mut Table, model: &'a Table, kept: &[&str]) -> Vec<&'a str> {
    let mut changed = Vec::new();
    for (key, value) in model.iter().filter(|(key, _)| !kept.contains(key)) {
        if table.get(key).map(Value::to_string) != Some(value.to_string()) {
            table.set(key, value.clone());
            changed.push(key);
        }
    }
    changed
}

fn name(table: &Table) -> &str {
    table.text("name").unwrap_or_default()
}
