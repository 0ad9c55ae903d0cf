//! Says which application services the cluster's hooks restart because of a new node. No I/O.

use super::node::Request;
use ha_config::AgentConfig;
use ha_proto::control::JoinHook;

pub(super) fn notes(request: &Request, config: &AgentConfig) -> Vec<String> {
    let Some(hooks) = hooks(request) else {
        let services = config.actions.iter().filter_map(|a| a.service.as_ref());
        let note = |service| {
            format!(
                "the agent may RESTART the service {service} right after setup, here and on other nodes, to update its list of servers"
            )
        };
        return services.map(note).collect();
    };
    let mut notes = Vec::new();
    for hook in hooks.iter().filter(|hook| !hook.then.is_empty()) {
        let action = config.actions.iter().find(|a| a.name == hook.then);
        let does = match action.and_then(|action| action.service.as_ref()) {
            Some(service) => format!("RESTART the service {service}"),
            None => format!("run the action {}", hook.then),
        };
        let file = config.files.iter().find(|file| file.name == hook.file);
        if let Some(file) = file.filter(|_| request.labels.contains(&hook.label)) {
            notes.push(format!("the agent will edit {} and {does} right after setup or when other nodes have finished, if its list of {} servers is out of date", file.path.display(), hook.of));
        }
        let was_listed = request
            .predecessor()
            .is_some_and(|old| old.labels.contains(&hook.of));
        if (was_listed || request.labels.contains(&hook.of)) && !hook.nodes.is_empty() {
            notes.push(format!("the cluster will {does} on {}, one node at a time, if this changes their list of nodes with the label {}", hook.nodes.join(", "), hook.of));
        }
    }
    notes
}

/// `None` if the cluster has not named them.
fn hooks(request: &Request) -> Option<Vec<JoinHook>> {
    let Some(cluster) = request.membership.cluster().ok()? else {
        return Some(request.preview.clone()?.ok()?.hooks);
    };
    let hooks = cluster.hooks.into_iter().map(|hook| JoinHook {
        of: hook.of,
        label: hook.label,
        file: hook.file,
        then: hook.then.unwrap_or_default(),
        nodes: Vec::new(),
    });
    Some(hooks.collect())
}
