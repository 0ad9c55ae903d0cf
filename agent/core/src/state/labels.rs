//! Node labels, and label servers, which expand to one server on each node with the label.

use super::Facts;
use crate::base::id::NodeId;
use crate::base::time::Timestamp;
use crate::model::{Backend, ClusterConfig, Member, Server};
use crate::state::command::{CommandResult, Outcome, Rejection};
use crate::state::events::EventKind;
use crate::state::stored_text;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The labels and facts from a node's `agent.toml`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct NodeLabels {
    pub labels: BTreeSet<String>,
    /// Named values that hooks can write into files on other nodes.
    pub facts: BTreeMap<String, String>,
}

/// The members with `label`, sorted by name.
pub fn with_label<'a>(facts: &'a Facts, label: &str) -> Vec<(&'a Member, &'a NodeLabels)> {
    let known = |(id, of)| Some((facts.members.get(id)?, of));
    let all = facts.node_labels.iter().filter_map(known);
    let mut with: Vec<_> = all.filter(|(_, of)| of.labels.contains(label)).collect();
    with.sort_by(|(a, _), (b, _)| a.name.cmp(&b.name));
    with
}

pub fn has_label(facts: &Facts, node: NodeId, label: &str) -> bool {
    let of = facts.node_labels.get(&node);
    of.is_some_and(|of| of.labels.contains(label))
}

impl Facts {
    /// The active configuration as written, in which a label server is a single entry.
    pub fn written(&self) -> &Arc<ClusterConfig> {
        self.history.back().map_or(&self.config, |v| &v.config)
    }

    /// Expands each label server into one server per node with that label.
    pub fn expand_labels(&self, written: &Arc<ClusterConfig>) -> Arc<ClusterConfig> {
        let mut all = written.backends.iter().flat_map(|b| &b.servers);
        if all.all(|s| s.label.is_none()) {
            return written.clone();
        }
        let mut config = ClusterConfig::clone(written);
        for backend in &mut config.backends {
            backend.servers = self.expanded_servers(backend);
        }
        Arc::new(config)
    }

    /// On a name clash, an explicit server wins, and otherwise the first expansion.
    fn expanded_servers(&self, backend: &Backend) -> Vec<Server> {
        let single = backend.servers.iter().filter(|s| s.label.is_none());
        let mut taken: BTreeSet<String> = single.map(|s| s.name.clone()).collect();
        let mut servers = Vec::new();
        for server in &backend.servers {
            let Some(label) = &server.label else {
                servers.push(server.clone());
                continue;
            };
            for node in self.named_with(label) {
                let name = format!("{}-{node}", server.name);
                if taken.insert(name.clone()) {
                    servers.push(Server {
                        name,
                        node: Some(node.clone()),
                        ..server.clone()
                    });
                }
            }
        }
        servers
    }

    /// The names of the members with `label`. Includes members from before a recovery, whose
    /// servers await their return.
    fn named_with<'a>(&'a self, label: &'a str) -> BTreeSet<&'a String> {
        let former = self.recovery.iter().flat_map(|r| r.former.values());
        let former = former.filter(|f| f.node_labels.labels.contains(label));
        let members = with_label(self, label).into_iter().map(|(m, _)| &m.name);
        members.chain(former.map(|f| &f.name)).collect()
    }

    /// Re-expands the configuration after a label change.
    pub(super) fn refresh_label_servers(&mut self, at: Timestamp) {
        let config = self.expand_labels(self.written());
        if *config == *self.config {
            return;
        }
        let names = |config: &ClusterConfig| -> BTreeSet<String> {
            let backends = config.backends.iter();
            let all = backends.flat_map(|b| b.servers.iter().map(move |s| (b, s)));
            all.map(|(b, s)| format!("{}/{}", b.name, s.name)).collect()
        };
        let (before, now) = (names(&self.config), names(&config));
        self.assign_server_ids(&config);
        self.config = config;
        for (names, template) in [
            (now.difference(&before), stored_text::LABEL_SERVER_ADDED),
            (before.difference(&now), stored_text::LABEL_SERVER_REMOVED),
        ] {
            for name in names {
                let (kind, text) = ("label".to_owned(), template.fill(&[name]));
                self.event(at, EventKind::Note { kind, text }, "");
            }
        }
    }

    pub(super) fn update_labels(
        &mut self,
        node: NodeId,
        of: &NodeLabels,
        at: Timestamp,
    ) -> CommandResult {
        if !self.members.contains_key(&node) {
            return Err(Rejection::NodeUnknown(node.to_string()));
        }
        self.set_labels(node, of.clone());
        self.refresh_label_servers(at);
        Ok(Outcome::Done)
    }

    /// Stores a node's labels and facts. A node without any has no entry.
    pub(super) fn set_labels(&mut self, node: NodeId, of: NodeLabels) {
        let node_labels = Arc::make_mut(&mut self.node_labels);
        if of == NodeLabels::default() {
            node_labels.remove(&node);
        } else {
            node_labels.insert(node, of);
        }
    }
}
