//! Exports the rules that select a group's member and a pinned server.

use super::ExportContext;
use super::difference::Differences;
use super::health::Tracking;
use super::stick;
use super::writer::Lines;
use ha_core::base::network::Network;
use ha_core::model::{Backend, Group, GroupBalance};

fn matches(acl: &str, networks: &[Network], lines: &mut Lines) -> String {
    lines.source(
        acl,
        &Vec::from_iter(networks.iter().map(Network::to_string)),
    )
}

/// The conditions, one of which holds if a client's longest matching prefix is in `own`.
fn longest_match(acl: &str, own: &[Network], all: &[Network], lines: &mut Lines) -> Vec<String> {
    let (mut whole, mut found) = (Vec::new(), Vec::new());
    for (number, network) in own.iter().enumerate() {
        let inside = all
            .iter()
            .filter(|n| n.prefix > network.prefix && network.overlaps(**n));
        let inside: Vec<Network> = inside.copied().collect();
        if inside.is_empty() {
            whole.push(*network);
        } else {
            let except = matches(&format!("{acl}:except-{number}"), &inside, lines);
            found.push(format!("{{ src {network} }} !{except}"));
        }
    }
    if !whole.is_empty() {
        found.push(matches(acl, &whole, lines));
    }
    found
}

fn pinned(backend: &Backend) -> Vec<Network> {
    backend
        .pins
        .iter()
        .flat_map(|pin| pin.clients.iter().copied())
        .collect()
}

/// Writes the pins. `use-server` alone would balance a client whose server is down.
pub(super) fn pins(backend: &Backend, tracking: &Tracking, lines: &mut Lines) {
    let (all, mut uses) = (pinned(backend), Lines::default());
    for (number, pin) in backend.pins.iter().enumerate() {
        let spare = backend
            .servers
            .iter()
            .find(|s| s.instead_of.as_ref() == Some(&pin.server));
        for clients in longest_match(&format!("pin-{number}"), &pin.clients, &all, lines) {
            uses.line(format!("use-server {} if {clients}", pin.server));
            let mut down = format!("!{}", tracking.is_up(&backend.name, &pin.server));
            if let Some(spare) = spare {
                uses.derived(format!("use-server {} if {clients}", spare.name));
                down += &format!(" !{}", tracking.is_up(&backend.name, &spare.name));
            }
            lines.derived(format!("tcp-request content reject if {clients} {down}"));
        }
    }
    lines.append(uses);
}

impl ExportContext<'_> {
    /// Writes the rules that select the backend, or the members of a group in evaluation order.
    pub(super) fn routing_rules(&self, to: &str, lines: &mut Lines, differences: &mut Differences) {
        let Some(group) = self.config.groups.iter().find(|g| g.name == to) else {
            return lines.line(format!("default_backend {to}"));
        };
        let (object, mut rules) = (format!("group {to}"), Lines::default());
        if !group.hold_down.is_zero() {
            differences.add(
                &object,
                "hold_down",
                "HAProxy sends new clients to a recovered member at once",
            );
        }
        self.affinity_rules(group, &mut rules);
        match group.balance {
            GroupBalance::Priority => {}
            GroupBalance::Geo => geo_rules(group, &mut rules),
            GroupBalance::RoundRobin => {
                let effect = "HAProxy draws a member at random by weight, and does not share out a failed member's clients by weight";
                differences.add(&object, "balance", effect);
                let mut left: u32 = group.members.iter().map(|m| u32::from(m.weight)).sum();
                for member in &group.members {
                    let is_drawn = format!("{{ rand({left}) lt {} }} ", member.weight);
                    use_if_usable(&member.backend, &is_drawn, &mut rules);
                    left -= u32::from(member.weight);
                }
            }
        }
        if let Some((last, others)) = group.members.split_last() {
            others
                .iter()
                .for_each(|m| use_if_usable(&m.backend, "", &mut rules));
            rules.line(format!("default_backend {}", last.backend));
        }
        lines.append_derived(rules);
    }

    /// Sends a client to the member with its pin, or else with its sticky session.
    fn affinity_rules(&self, group: &Group, lines: &mut Lines) {
        let members = group.members.iter();
        let members =
            members.filter_map(|m| self.config.backends.iter().find(|b| b.name == m.backend));
        for backend in members.clone().filter(|b| !b.pins.is_empty()) {
            let clients = matches(&format!("{}:pinned", backend.name), &pinned(backend), lines);
            lines.line(format!("use_backend {} if {clients}", backend.name));
        }
        for (name, persistence) in members.filter_map(|b| Some((&b.name, b.persistence.as_ref()?)))
        {
            let key = self
                .sticky
                .client_key(persistence.mask_v4, persistence.mask_v6);
            let table = stick::section(self.servers, persistence);
            for (position, server) in (1..).zip(self.servers.of(name)) {
                let id = self.sticky.id(server).unwrap_or(position);
                let is_up = self.tracking.is_up(name, &server.name);
                lines.line(format!(
                    "use_backend {name} if {{ {key},table_server_id({table}) -m int eq {id} }} {is_up}"
                ));
            }
        }
    }
}

fn use_if_usable(backend: &str, condition: &str, lines: &mut Lines) {
    lines.line(format!(
        "use_backend {backend} if {condition}{{ nbsrv({backend}) gt 0 }}"
    ));
}

fn geo_rules(group: &Group, lines: &mut Lines) {
    let all: Vec<Network> = group
        .members
        .iter()
        .flat_map(|m| m.clients.iter().copied())
        .collect();
    for member in group.members.iter().filter(|_| !all.is_empty()) {
        let acl = format!("{}:clients", member.backend);
        let conditions = match member.clients.is_empty() {
            true => vec![format!("!{}", matches(&acl, &all, lines))],
            false => longest_match(&acl, &member.clients, &all, lines),
        };
        for clients in conditions {
            use_if_usable(&member.backend, &format!("{clients} "), lines);
        }
    }
}
