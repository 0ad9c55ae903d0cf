//! Finds the actions and files that a cluster expects in a node's `agent.toml`. No I/O.

use super::node::Membership;
use ha_config::{AgentConfig, VipMode};
use ha_core::model::check::CheckKind;
use ha_core::model::{Check, ClusterConfig, Destination, DigestSource, Server};
use std::collections::BTreeSet;

/// Says what a new cluster's file expects of this node in vain.
pub(super) fn note(membership: &Membership, node: &AgentConfig) -> Option<String> {
    let Membership::Create { text, .. } = membership else {
        return None;
    };
    let cluster = membership.cluster().ok()??;
    let missing = Vec::from_iter(list(&cluster, node)).join("; ");
    if missing.is_empty() {
        return None;
    }
    let profile = ha_config_profiles::origin(text).map_or("NAME", |profile| profile.name);
    Some(format!(
        "agent.toml will lack {missing}. `--profile {profile}` adds those of a profile; define the others after setup"
    ))
}

/// Names each action and file that `node` lacks, with the part of `cluster` that needs it.
pub(super) fn list(cluster: &ClusterConfig, node: &AgentConfig) -> BTreeSet<String> {
    let mut search = Search {
        node,
        missing: BTreeSet::new(),
    };
    let has_label = |label: &String| node.node_labels.labels.contains(label);
    for hook in cluster.hooks.iter().filter(|hook| has_label(&hook.label)) {
        let user = format!("the hook {}", hook.name);
        search.file(&hook.file, &user);
        search.actions(&hook.then, &user);
    }
    for trigger in cluster
        .triggers
        .iter()
        .filter(|t| t.label.iter().all(has_label))
    {
        let user = format!("the trigger {}", trigger.name);
        search.actions(trigger.undo.iter().chain([&trigger.action]), &user);
    }
    for check in cluster
        .consistency_checks
        .iter()
        .filter(|c| has_label(&c.label))
    {
        let user = format!("the consistency check {}", check.name);
        match &check.copy {
            DigestSource::Action(name) => search.actions([name], &user),
            DigestSource::File(name) => search.file(name, &user),
        }
    }
    for channel in &cluster.notifies {
        if let Destination::Action { name } = &channel.to {
            search.actions([name], &format!("the alert channel {}", channel.name));
        }
    }
    if node.vip_mode() != VipMode::None {
        for vip in &cluster.virtual_ips {
            let user = format!("the virtual IP {}", vip.address);
            search.actions(&vip.floating.on_gain, &user);
            search.actions(&vip.floating.on_loss, &user);
            search.check(vip.floating.check.as_ref(), &user);
        }
    }
    let is_checked_here = |server: &&Server| {
        server.node.iter().all(|name| *name == node.name) && server.label.iter().all(has_label)
    };
    for backend in &cluster.backends {
        let user = format!(
            "the health check of {}",
            cluster.display_names.backend_name(&backend.name)
        );
        for server in backend.servers.iter().filter(is_checked_here) {
            search.check(server.check.as_ref().or(backend.check.as_ref()), &user);
        }
    }
    search.missing
}

struct Search<'a> {
    node: &'a AgentConfig,
    missing: BTreeSet<String>,
}

impl Search<'_> {
    fn file(&mut self, name: &str, user: &str) {
        if self.node.files.iter().all(|file| file.name != name) {
            self.missing
                .insert(format!("the [[file]] {name}, which {user} needs"));
        }
    }

    fn actions<'n>(&mut self, names: impl IntoIterator<Item = &'n String>, user: &str) {
        for name in names {
            if self.node.actions.iter().all(|action| action.name != *name) {
                self.missing
                    .insert(format!("the [[action]] {name}, which {user} needs"));
            }
        }
    }

    fn check(&mut self, check: Option<&Check>, user: &str) {
        for kind in check.into_iter().flat_map(|check| check.kind.leaves()) {
            if let CheckKind::Command { action } = kind {
                self.actions([action], user);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_this_node_needs_and_lacks_is_named() {
        let cluster = "virtual_ip = [{ name = 'v', address = '10.0.0.9/24', on_gain = 'gain' }]
            hook = [{ name = 'own', of = 'a', label = 'a', file = 'list', then = 'reload' },
                    { name = 'other', of = 'a', label = 'b', file = 'elsewhere' }]";
        let node = "name = 'n'\ndata_dir = '/d'\nlisten = '10.0.0.1:7400'\nlabels = ['a']
            action = [{ name = 'reload', command = ['/bin/true'] }]";
        let cluster = ha_config::parse_cluster("c", cluster).unwrap().config;
        let node = AgentConfig::parse("a", node).unwrap();
        assert_eq!(
            Vec::from_iter(list(&cluster, &node)),
            [
                "the [[action]] gain, which the virtual IP 10.0.0.9 needs",
                "the [[file]] list, which the hook own needs",
            ]
        );
    }
}
