//! The notes that `apply` and `diff` print about the consequences of a configuration.

use crate::cross_checks::unused_labels;
use crate::direct;
use ha_config::{ClusterFile, backend_notes};
use ha_core::base::id::{NodeId, ServerId};
use ha_core::base::units::count;
use ha_core::control::controller::NodeReport;
use ha_core::control::hooks;
use ha_core::model::{Backend, ClusterConfig, SendProxy, Server, Source, exposed_ports};
use ha_core::routing::proxy_stats::ProxyCounters;
use ha_core::state::Facts;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Further notes are only counted.
const NOTES_MAX: usize = 100;

/// The runtime state that the notes depend on.
pub(crate) struct LiveState {
    pub(crate) counters: ProxyCounters,
    pub(crate) reports: BTreeMap<NodeId, NodeReport>,
    /// The direct connections of each server that can have some. `None` is an unknown count.
    pub(crate) direct: BTreeMap<ServerId, Option<u32>>,
}

/// Lists the consequences of a configuration that its diff does not show.
pub(crate) fn apply_notes(facts: &Facts, file: &ClusterFile, now: &LiveState) -> Vec<String> {
    let written = &file.config;
    let new = &*facts.expand_labels(&Arc::new(written.clone()));
    let known: Vec<&str> = facts.members.values().map(|m| m.name.as_str()).collect();
    let servers = |config: &'_ ClusterConfig| {
        let backends = config.backends.iter();
        let named = backends.flat_map(|b| {
            let names = b.servers.iter();
            names.map(|s| ((b.name.clone(), s.name.clone()), s.node.clone()))
        });
        named.collect::<BTreeMap<_, _>>()
    };
    let (old, servers) = (servers(&facts.config), servers(new));
    let unknown_nodes = servers.iter().filter_map(|((b, s), node)| {
        let node = node.as_deref().filter(|n| !known.contains(n))?;
        Some(format!(
            "server {b}/{s} is on node {node}, which has not joined, and gets no traffic until it does. Current nodes: {}",
            known.join(", ")
        ))
    });
    let gone = old.keys().filter(|name| !servers.contains_key(name)).map(|(b, s)| {
        let id = facts.server_id(b, s);
        let sessions = id.and_then(|id| now.counters.servers.get(&id)).map_or(0, |c| c.now);
        let Some(direct) = id.and_then(|id| now.direct.get(&id)).map_or(Some(0), |n| *n) else {
            return format!(
                "server {b}/{s} is removed: its direct connections cannot be counted, and may break. To let them finish, drain the server with a deadline first"
            );
        };
        match sessions.saturating_add(direct) {
            0 => format!("server {b}/{s} is removed: its clients move on their next connection"),
            open => format!(
                "server {b}/{s} is removed with {}: sessions continue until they end, and clients move on their next connection. To close the sessions, put the server into maintenance first",
                count(open.into(), "open session")
            ),
        }
    });
    let own = exposed_ports::warnings_for_members(new, &facts.members).into_iter();
    let mut all: Vec<String> = own.chain(unknown_nodes).chain(gone).collect();
    all.extend(routing_notes(&facts.config, new));
    all.extend(passphrase_note(&facts.config, new));
    all.extend(owner_probe_note(&facts.config, new));
    all.extend(directory_notes(facts, new));
    all.extend(clientip_notes(facts, new, now));
    all.extend(direct::config::notes(facts, new, &now.reports));
    all.extend(file.direct_notes.iter().cloned());
    let accepted = BTreeSet::from_iter(backend_notes(facts.written()));
    all.extend(
        backend_notes(written)
            .into_iter()
            .filter(|n| !accepted.contains(n)),
    );
    all.extend(secret_notes(facts, new));
    all.extend(hook_notes(facts, new));
    let unused = unused_labels(facts, written).into_iter();
    all.extend(unused.map(|label| label.warning));
    if let Some(more) = all.len().checked_sub(NOTES_MAX).filter(|n| *n > 0) {
        all.truncate(NOTES_MAX);
        all.push(format!("and {more} more"));
    }
    all
}

fn directory_notes(facts: &Facts, new: &ClusterConfig) -> Vec<String> {
    let old = facts.config.directory.as_deref();
    let new = new.directory.as_deref();
    let mut notes = Vec::new();
    if old.is_some_and(|old| !old.remapped_groups(new).is_empty()) {
        notes.push(
            "the members of each changed or removed directory group are signed out, but the join tokens and local users that they created remain valid".to_owned(),
        );
    }
    let mut admins = facts.trust.local_admins();
    if old != new && !admins.any(|(_, user)| user.password.is_some()) {
        notes.push(
            "no local admin has a password for signing in without the directory: add one with `ha-cli user add NAME --role admin --web`".to_owned(),
        );
    }
    notes
}

/// Warns about each server on a loopback address that is new, or whose ports change.
pub(crate) fn loopback_warnings(old: &ClusterConfig, new: &ClusterConfig) -> Vec<String> {
    // Only local clients reach such virtual IPs.
    if new.virtual_ips.iter().all(|v| v.address.is_loopback()) {
        return Vec::new();
    }
    let mut found = Vec::new();
    for backend in &new.backends {
        let name = &backend.name;
        let is_local = |s: &&Server| s.address.is_some_and(|a| a.to_canonical().is_loopback());
        let mut local = Vec::from_iter(backend.servers.iter().filter(is_local));
        if local.is_empty() || new.frontends_of(name).next().is_none() {
            continue;
        }
        let [before, after] =
            [old, new].map(|c| Vec::from_iter(c.frontends_of(name).map(|f| &f.listeners)));
        if before == after
            && let Some(known) = old.backends.iter().find(|b| b.name == *name)
        {
            local.retain(|s| {
                !known
                    .servers
                    .iter()
                    .any(|k| (k.address, k.port) == (s.address, s.port))
            });
        }
        found.extend(local.iter().map(|s| {
            format!(
                "server {name}/{} has a loopback address, so clients of the virtual IP reach the VIP owner's local-only ports and appear as local clients: check that the program there does not trust them",
                s.name
            )
        }));
    }
    found.truncate(NOTES_MAX);
    found
}

/// Says what the network must do for each virtual IP that begins or ceases to be routed.
fn routing_notes(old: &ClusterConfig, new: &ClusterConfig) -> Vec<String> {
    let notes = new.virtual_ips.iter().filter_map(|vip| {
        let address = vip.address;
        let mut known = old.virtual_ips.iter();
        let was_routed = known.any(|v| v.address == address && v.is_routed());
        match (was_routed, vip.is_routed()) {
            (false, true) => Some(format!(
                "virtual IP {address} is routed, so its owner does not announce it: a router or an outer load balancer must follow each move, and planned moves reset the open connections (see docs/advanced/routed-vip.md)"
            )),
            (true, false) => Some(format!(
                "virtual IP {address} is no longer routed: every node that can own it must be on its network segment"
            )),
            _ => None,
        }
    });
    notes.collect()
}

/// Warns of a change after which an outer load balancer may no longer find the VIP owner.
fn owner_probe_note(old: &ClusterConfig, new: &ClusterConfig) -> Option<String> {
    let before = old.owner_probe.as_deref()?;
    let still_works = new.owner_probe.as_deref().is_some_and(|after| {
        after.port == before.port
            && after.protocol == before.protocol
            && before.allow.iter().all(|n| after.allow.contains(n))
    });
    let note = "devices cannot connect while the outer load balancer relies on the former owner probe: change the balancer and the nodes' firewalls at the same time";
    (!still_works).then(|| note.to_owned())
}

/// Says where each new or changed hook writes files and runs programs.
fn hook_notes(facts: &Facts, new: &ClusterConfig) -> Vec<String> {
    let changed = new.hooks.iter().filter(|h| !facts.config.hooks.contains(h));
    let lines_for = changed.map(|hook| {
        let members = facts.members.values();
        let written = members.filter(|m| hooks::is_written_on(facts, hook, m.id));
        let names: Vec<&str> = written.map(|m| m.name.as_str()).collect();
        if hooks::listed_nodes(facts, hook).is_empty() {
            return format!(
                "hook {}: no node has the label {}, so nothing is written yet",
                hook.name, hook.of
            );
        }
        if names.is_empty() {
            return format!(
                "hook {}: no node has the label {}, so there is no file to write",
                hook.name, hook.label
            );
        }
        let then = hook
            .then
            .as_ref()
            .map_or_else(String::new, |then| format!(", then runs {then}"));
        format!(
            "hook {}: writes {} on {}, one node at a time{then}",
            hook.name,
            hook.file,
            names.join(", ")
        )
    });
    lines_for.collect()
}

/// A rollback can return to a passphrase that nobody remembers.
fn passphrase_note(old: &ClusterConfig, new: &ClusterConfig) -> Option<String> {
    let is_changed = old.backup.as_ref()?.secret != new.backup.as_ref()?.secret;
    is_changed.then(|| "scheduled backups get another passphrase: make sure that you know it. The existing backups keep theirs".to_owned())
}

/// Lists secrets that are referenced but not set.
fn secret_notes(facts: &Facts, new: &ClusterConfig) -> Vec<String> {
    let notifies = new.notifies.iter();
    let named = notifies.flat_map(|n| {
        n.secrets()
            .map(move |secret| (format!("notification channel {}", n.name), secret))
    });
    let named = named.chain(new.backup.iter().map(|b| ("backup".to_owned(), &b.secret)));
    let named = named.map(|(user, secret)| (user, secret.as_str()));
    // A new one is a problem, or comes with the file.
    let active = facts.written().check_secrets();
    let of_checks = Vec::from_iter(new.check_secrets().intersection(&active).cloned());
    let of_checks = of_checks
        .into_iter()
        .map(|(secret, user)| (format!("the check of {user}"), secret));
    let all = named.chain(of_checks);
    let missing = all.filter(|(_, secret)| !facts.trust.secrets.contains_key(*secret));
    missing
        .map(|(name, secret)| {
            format!("{name}: secret {secret} is not set: run `ha-cli secret set {secret}`")
        })
        .collect()
}

/// Notes on `source = "clientip"`: a caution when it is first enabled, and any obstacles.
fn clientip_notes(facts: &Facts, new: &ClusterConfig, now: &LiveState) -> Vec<String> {
    let asks = |b: &&Backend| b.source == Source::ClientIp;
    let before = |name: &str| {
        let mut backends = facts.config.backends.iter();
        backends.any(|b| asks(&b) && b.name == name)
    };
    let mut found = Vec::new();
    let mut nodes: BTreeSet<&str> = BTreeSet::new();
    for b in new.backends.iter().filter(asks) {
        nodes.extend(b.servers.iter().filter_map(|s| s.node.as_deref()));
        if !before(&b.name) {
            found.push(format!(
                "backend {}: source = \"clientip\" is experimental, and the servers' firewalls must allow the client addresses: see docs/advanced/client-addresses.md#requirements",
                b.name
            ));
        }
        if b.send_proxy != SendProxy::Off {
            found.push(format!(
                "backend {}: source = \"clientip\" and send_proxy both pass the client address: one of them is enough",
                b.name
            ));
        }
    }
    let members = facts.members.values();
    let members = members.filter(|m| nodes.contains(m.name.as_str()));
    for m in members.clone() {
        let lacks = now.reports.get(&m.id).map_or("", |r| r.clientip.as_str());
        if !lacks.is_empty() {
            found.push(format!(
                "{}: source = \"clientip\" does not work for servers on this node: {lacks}",
                m.name
            ));
        }
    }
    let other_family = new.virtual_ips.iter().filter(|v| {
        let mut members = members.clone();
        members.any(|m| m.address.is_ipv4() != v.address.is_ipv4())
    });
    found.extend(other_family.map(|v| {
        format!(
            "virtual_ip {}: servers see the VIP owner's address for these clients: source = \"clientip\" needs nodes whose `address` has the same IP version",
            v.name
        )
    }));
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_config::parse_cluster;

    use ha_core::model::Role;
    use ha_core::state::ClusterState;

    use crate::test_state::{add_member, configure};

    fn file(nodes: [u8; 2]) -> ClusterFile {
        let [a, b] = nodes.map(|n| {
            format!("[[backend.server]]\nname = \"s{n}\"\nnode = \"node-{n}\"\nport = 1\n")
        });
        let text = format!("[[backend]]\nname = \"b\"\n{a}{b}");
        parse_cluster("c", &text).unwrap()
    }

    #[test]
    fn notes_name_unknown_nodes_and_removed_servers() {
        let mut state = ClusterState::default();
        configure(&mut state, file([1, 2]).config);
        for (direct, words) in [
            (Some(1), "with 1 open session:"),
            (None, "cannot be counted"),
        ] {
            let mut now = now();
            now.direct.insert(ServerId(2), direct);
            let notes = apply_notes(&state.facts, &file([1, 22]), &now);
            assert!(notes.iter().any(|n| n.contains(words)), "{notes:#?}");
        }
        let notes = apply_notes(&state.facts, &file([1, 22]), &now());
        let gone = "server b/s2 is removed: its clients move";
        assert!(notes.iter().any(|n| n.starts_with(gone)), "{notes:#?}");
        let unjoined = "server b/s22 is on node node-22, which has not joined";
        assert!(notes.iter().any(|n| n.starts_with(unjoined)), "{notes:#?}");
    }

    #[test]
    fn publishing_a_loopback_port_causes_one_warning() {
        let config = |address: &str, port: u16| {
            let text = format!(
                r#"
virtual_ip = [{{ name = "v", address = "10.0.0.100/24" }}]
frontend = [{{ name = "f", virtual_ip = "v", listeners = [{port}], backend = "b" }}]
backend = [{{ name = "b", server = [{{ name = "s", address = "{address}" }}] }}]
"#
            );
            parse_cluster("c", &text).unwrap().config
        };
        let (remote, local) = (config("10.0.1.1", 80), config("127.0.0.1", 80));
        for (old, new, count) in [
            (&remote, &local, 1),
            (&local, &config("127.0.0.1", 81), 1),
            (&local, &local, 0),
            (&local, &remote, 0),
        ] {
            assert_eq!(loopback_warnings(old, new).len(), count);
        }
    }

    #[test]
    fn only_a_change_of_routing_has_a_note() {
        let [plain, routed] = [false, true].map(|flag| {
            let text = format!("[[virtual_ip]]\nname = 'v'\naddress = '10.0.0.9'\nrouted = {flag}");
            parse_cluster("c", &text).unwrap().config
        });
        assert!(routing_notes(&plain, &routed)[0].contains("planned moves reset"));
        assert!(routing_notes(&routed, &plain)[0].contains("no longer"));
        assert_eq!(routing_notes(&routed, &routed), [""; 0]);
    }

    #[test]
    fn a_probe_change_that_can_lock_out_the_balancer_has_a_note() {
        let config = |probe: &str| {
            let vip = "virtual_ip = [{ name = 'v', address = '::9', routed = true }]";
            parse_cluster("c", &format!("{vip}\n{probe}"))
                .unwrap()
                .config
        };
        let old = config("owner_probe.allow = '::1'");
        for (new, has_note) in [
            ("", true),
            ("owner_probe.allow = '::2'", true),
            ("owner_probe = { allow = '::1', port = 1 }", true),
            ("owner_probe = { allow = '::1', protocol = 'tcp' }", true),
            ("owner_probe.allow = ['::1', '::2']", false),
        ] {
            let note = owner_probe_note(&old, &config(new));
            assert_eq!(note.is_some(), has_note, "{new}");
        }
    }

    fn now() -> LiveState {
        LiveState {
            counters: ProxyCounters::default(),
            reports: BTreeMap::new(),
            direct: BTreeMap::new(),
        }
    }

    #[test]
    fn notes_list_the_requirements_of_clientip() {
        let mut state = ClusterState::default();
        let text = |source: &str| {
            format!(
                "[[virtual_ip]]\nname = \"six\"\naddress = \"fd00::100/64\"\n[[backend]]\nname = \"b\"\n{source}\n[[backend.server]]\nname = \"s\"\nnode = \"node-1\"\n"
            )
        };
        let id = add_member(&mut state, "node-1", Role::Server);
        let mut now = now();
        let report = NodeReport {
            clientip: "nft: no such program".into(),
            ..NodeReport::default()
        };
        now.reports.insert(id, report);
        let lines_for = |source: &str| {
            let file = parse_cluster("c", &text(source)).unwrap();
            apply_notes(&state.facts, &file, &now)
        };
        assert_eq!(lines_for(""), Vec::<String>::new());
        let found = lines_for("source = \"clientip\"\nsend_proxy = \"v2\"");
        let words = [
            "experimental",
            "one of them",
            "no such program",
            "virtual_ip six",
        ];
        assert_eq!(found.len(), words.len(), "{found:#?}");
        for (line, word) in found.iter().zip(words) {
            assert!(line.contains(word), "{line}");
        }
    }
}
