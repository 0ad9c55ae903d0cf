//! Lists the changes between two configurations, in which a server of a label can get or lose an
//! entry of its own. That adds or removes a table, but it only changes the server.

use ha_core::model::diff::displayed_changes;
use ha_core::model::{ClusterConfig, Server};
use ha_core::state::Facts;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) fn changes(facts: &Facts, old: &ClusterConfig, new: &ClusterConfig) -> Vec<String> {
    displayed_changes(
        &with_replaced_servers(facts, old, new),
        &with_replaced_servers(facts, new, old),
    )
}

/// Adds an entry for each server of a label that has a different entry of its own in `other`.
fn with_replaced_servers(
    facts: &Facts,
    config: &ClusterConfig,
    other: &ClusterConfig,
) -> ClusterConfig {
    let written = Arc::new(config.clone());
    let expanded = facts.expand_labels(&written);
    let others = BTreeMap::from_iter(other.backends.iter().map(|b| (&b.name, &b.servers)));
    let mut result = Arc::unwrap_or_clone(written);
    for (backend, running) in result.backends.iter_mut().zip(&expanded.backends) {
        let Some(entries) = others.get(&backend.name) else {
            continue;
        };
        let of_labels = running.servers.iter().filter(|s| s.label.is_some());
        let of_labels = BTreeMap::from_iter(of_labels.map(|s| (&s.name, s)));
        for (at, entry) in entries.iter().enumerate() {
            let Some(&of_label) = of_labels.get(&entry.name) else {
                continue;
            };
            let replaced = Server {
                label: None,
                ..of_label.clone()
            };
            // Without a difference, the entry itself is the change.
            if replaced != *entry {
                let at = at.min(backend.servers.len());
                backend.servers.insert(at, replaced);
            }
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_state::{add_member, apply};
    use ha_core::model::Role;
    use ha_core::state::ClusterState;
    use ha_core::state::command::Command;
    use ha_core::state::labels::NodeLabels;

    fn config(own: &str) -> ClusterConfig {
        let servers = format!("{{ name = 's', label = 'p' }}, {own} {{ name = 'x', node = 'n' }}");
        let text = format!("backend = [{{ name = 'b', server = [{servers}] }}]");
        ha_config::parse_cluster("c", &text).unwrap().config
    }

    #[test]
    fn an_entry_for_a_server_of_a_label_is_a_change_of_that_server() {
        let mut state = ClusterState::default();
        let node = add_member(&mut state, "node-1", Role::Server);
        let node_labels = NodeLabels {
            labels: ["p".to_owned()].into(),
            ..NodeLabels::default()
        };
        apply(&mut state, Command::SetLabels { node, node_labels });
        let plain = config("");
        let edited = config("{ name = 's-node-1', node = 'node-1', weight = 4 },");
        for (old, new, expected) in [
            (&plain, &edited, "~ server b/s-node-1: weight: 1 -> 4"),
            (&edited, &plain, "~ server b/s-node-1: weight: 4 -> 1"),
        ] {
            assert_eq!(changes(&state.facts, old, new), [expected]);
        }
    }
}
