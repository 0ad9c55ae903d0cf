//! Checks a configuration with direct frontends against the members, which the file does not know.

use ha_config::{Problem, direct_line, direct_owner_problem};
use ha_core::base::id::NodeId;
use ha_core::control::controller::NodeReport;
use ha_core::model::{Backend, ClusterConfig, Frontend, Member, Server};
use ha_core::state::Facts;
use ha_core::state::direct::DirectHost;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

type Reports = BTreeMap<NodeId, NodeReport>;

fn direct_frontends(config: &ClusterConfig) -> impl Iterator<Item = &Frontend> {
    config.frontends.iter().filter(|f| f.is_direct())
}

fn direct_backends(config: &ClusterConfig) -> impl Iterator<Item = &Backend> {
    let names = BTreeSet::from_iter(direct_frontends(config).map(|f| &f.backend));
    let backends = config.backends.iter();
    backends.filter(move |b| names.contains(&b.name))
}

/// Why a member cannot take part in direct mode, if it has reported a reason.
fn unsupported<'a>(reports: &'a Reports, member: &Member) -> Option<&'a str> {
    let why = &reports.get(&member.id)?.direct.unsupported;
    (!why.is_empty()).then_some(why)
}

/// The reasons to refuse `written`, whose labels are not expanded yet.
pub(crate) fn problems(
    (file, text): (&str, &str),
    facts: &Facts,
    written: &ClusterConfig,
    reports: &Reports,
) -> Vec<Problem> {
    if !written.frontends.iter().any(Frontend::is_direct) {
        return Vec::new();
    }
    let line = direct_line(text);
    let mut members: Vec<&Member> = facts.members.values().collect();
    members.sort_by_key(|m| &m.name);
    let may_own = |m: &Member| {
        facts.is_server(m.id) && !reports.get(&m.id).is_some_and(NodeReport::never_owns_vip)
    };
    let owners = members.iter().filter(|m| may_own(m));
    let owners = owners.filter_map(|m| Some((&m.name, unsupported(reports, m)?)));
    let mut found: Vec<Problem> = owners
        .map(|(node, why)| direct_owner_problem(file, line, node, why))
        .collect();
    let mut refuse = |what: String, remedy: String| {
        found.push(Problem {
            file: file.to_owned(),
            line,
            key: "frontend.forward".to_owned(),
            found: format!("\"direct\", but {what}"),
            remedy,
        });
    };
    let config = facts.expand_labels(&Arc::new(written.clone()));
    for b in direct_backends(&config) {
        let mut nodes: BTreeMap<&str, &str> = BTreeMap::new();
        for s in &b.servers {
            let (backend, server) = (&b.name, &s.name);
            let is_its_address = |m: &&&Member| s.node.is_none() && s.address == Some(m.address);
            let host = members.iter().find(is_its_address);
            if let Some(host) = host.filter(|m| unsupported(reports, m).is_none()) {
                let node = &host.name;
                refuse(
                    format!("server {backend}/{server} has the address of {node}"),
                    format!(
                        "write node = {node:?} instead of `address`, so that its agent accepts the forwarded packets"
                    ),
                );
            } else if let Some(node) = &s.node
                && let Some(first) = nodes.insert(node, server)
            {
                refuse(
                    format!("the servers {first} and {server} of backend {backend} are both on {node}"),
                    "direct mode cannot tell two servers on one machine apart: remove one of them, or a label of that node".to_owned(),
                );
            }
        }
    }
    found.truncate(ha_config::PROBLEMS_MAX);
    found
}

/// Names the servers that become receive-only, and the frontends whose connections are reset.
pub(crate) fn notes(facts: &Facts, new: &ClusterConfig, reports: &Reports) -> Vec<String> {
    let cause = |s: &Server| match &s.node {
        None => Some("it is not on a node".to_owned()),
        Some(node) => {
            let why = unsupported(reports, facts.member_named(node)?)?;
            Some(format!("{node} cannot configure direct mode ({why})"))
        }
    };
    let mut found = Vec::new();
    for b in direct_backends(new) {
        let is_set_up = |s: &Server| {
            let id = facts.server_id(&b.name, &s.name);
            let entry = id.and_then(|id| facts.direct.servers.get(&id));
            entry.is_some_and(|entry| {
                matches!(entry.host, DirectHost::ReceiveOnly(_))
                    && entry.problem.is_empty()
                    && s.address
                        .is_none_or(|address| entry.address == Some(address))
            })
        };
        let servers = b.servers.iter().filter(|s| !is_set_up(s));
        found.extend(servers.filter_map(|s| {
            Some(format!(
                "server {}/{} is receive-only, because {}. It gets no direct clients until you configure it to accept the VIP: see docs/advanced/direct-mode.md#prepare-a-receive-only-server",
                b.name, s.name, cause(s)?
            ))
        }));
    }
    let before = BTreeSet::from_iter(direct_frontends(&facts.config).map(|f| &f.name));
    let was_direct = |f: &&Frontend| !f.is_direct() && before.contains(&f.name);
    found.extend(new.frontends.iter().filter(was_direct).map(|f| {
        format!(
            "frontend {} returns to the proxy: its open direct connections are reset",
            f.name
        )
    }));
    found
}
