//! Exports stick tables.
//!
//! In a shared table, the agent finds a client's server by its host. HAProxy looks for its name and
//! then for its ID, so the servers on one host get the same ID.

use super::difference::Differences;
use super::servers::{Instance, Servers};
use super::writer::Lines;
use crate::value::TIMER_MAX;
use ha_core::base::time::format_duration;
use ha_core::model::{Backend, Balance, ClusterConfig, Persistence};
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Default)]
struct StickTable<'a> {
    /// The longest expiry of its backends.
    expire: Duration,
    /// By backend and server. Empty unless the table is shared.
    ids: BTreeMap<(&'a str, &'a str), usize>,
    /// Different servers have the same name.
    has_ambiguous_names: bool,
}

impl<'a> StickTable<'a> {
    fn new(config: &ClusterConfig, servers: &'a Servers<'a>, mut users: Vec<&'a Backend>) -> Self {
        let expiries = users
            .iter()
            .filter_map(|b| Some(b.persistence.as_ref()?.expire));
        let mut table = StickTable {
            expire: expiries.max().unwrap_or_default(),
            ..StickTable::default()
        };
        if users.len() == 1 {
            return table;
        }
        // `balance first` fills servers in the order of their IDs.
        users.sort_by_key(|b| b.balance != Balance::First);
        let (mut counts, mut ids, mut named) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        for backend in users {
            // In a group, the ID must also tell the members apart.
            let group = config
                .groups
                .iter()
                .find(|g| g.members.iter().any(|m| m.backend == backend.name));
            let scope = group.map_or(&backend.name, |g| &g.name);
            for server in servers.of(&backend.name) {
                let on_host = counts.entry((scope, server.host())).or_insert(0);
                *on_host += 1;
                let next = ids.len() + 1;
                let id = *ids.entry((server.host(), *on_host)).or_insert(next);
                table.has_ambiguous_names |= *named.entry(&server.name).or_insert(id) != id;
                table.ids.insert((&backend.name, &server.name), id);
            }
        }
        table
    }
}

pub(super) struct StickTables<'a> {
    config: &'a ClusterConfig,
    servers: &'a Servers<'a>,
    has_ipv6_clients: bool,
    /// By the name of their section.
    tables: BTreeMap<String, StickTable<'a>>,
}

/// The section with the table. An active/passive backend already has a table, and only one fits.
pub(super) fn section(servers: &Servers<'_>, persistence: &Persistence) -> String {
    let name = &persistence.table;
    // Every backend has at least one server.
    let first = servers.of(name).first();
    let is_taken = first.is_some_and(|s| s.backend.balance == Balance::ActivePassive);
    format!("{name}{}", if is_taken { ":table" } else { "" })
}

/// A PROXY header can name an IPv6 client even on an IPv4 address.
fn has_ipv6_clients(config: &ClusterConfig) -> bool {
    config.virtual_ips.iter().any(|ip| ip.address.is_ipv6())
        || config.frontends.iter().any(|f| !f.accept_proxy.is_empty())
}

impl<'a> StickTables<'a> {
    pub(super) fn new(config: &'a ClusterConfig, servers: &'a Servers<'a>) -> Self {
        let mut users: BTreeMap<String, Vec<&Backend>> = BTreeMap::new();
        for backend in &config.backends {
            if let Some(persistence) = &backend.persistence {
                users
                    .entry(section(servers, persistence))
                    .or_default()
                    .push(backend);
            }
        }
        let tables = users
            .into_iter()
            .map(|(name, users)| (name, StickTable::new(config, servers, users)));
        StickTables {
            config,
            servers,
            has_ipv6_clients: has_ipv6_clients(config),
            tables: tables.collect(),
        }
    }

    /// HAProxy's type `ip` cannot store IPv6 addresses.
    pub(super) const fn table_type(&self) -> &'static str {
        if self.has_ipv6_clients { "ipv6" } else { "ip" }
    }

    /// The sample that identifies a client. With one argument, `ipmask` fails for IPv6.
    pub(super) fn client_key(&self, v4: u8, v6: u8) -> String {
        match (v4, v6, self.has_ipv6_clients) {
            (32, 128, _) | (32, _, false) => "src".to_owned(),
            (_, _, false) => format!("src,ipmask({v4})"),
            (_, _, true) => format!("src,ipmask({v4},{v6})"),
        }
    }

    pub(super) fn id(&self, server: &Instance<'_>) -> Option<usize> {
        let table = self
            .tables
            .get(&section(self.servers, server.backend.persistence.as_ref()?))?;
        table
            .ids
            .get(&(server.backend.name.as_str(), server.name.as_str()))
            .copied()
    }

    fn declare(&self, table: &StickTable<'_>, lines: &mut Lines) {
        let (kind, size) = (self.table_type(), self.config.bindings_max);
        let mut line = format!("stick-table type {kind} size {size}");
        if table.expire <= TIMER_MAX {
            line += &format!(" expire {}", format_duration(table.expire));
        }
        if table.has_ambiguous_names {
            line += " srvkey addr";
        }
        lines.line(line);
    }

    /// Writes a section for each table that is not named after a backend.
    pub(super) fn sections(&self, lines: &mut Lines) {
        for (name, table) in &self.tables {
            if self.servers.of(name).is_empty() {
                lines.head(&format!("backend {name}"));
                self.declare(table, lines);
            }
        }
    }

    pub(super) fn rules(
        &self,
        backend: &Backend,
        lines: &mut Lines,
        differences: &mut Differences,
    ) {
        if let Some(table) = self.tables.get(&backend.name) {
            self.declare(table, lines);
        }
        let Some(persistence) = &backend.persistence else {
            return;
        };
        let name = section(self.servers, persistence);
        let key = self.client_key(persistence.mask_v4, persistence.mask_v6);
        match name == backend.name {
            true => lines.line(format!("stick on {key}")),
            false => lines.line(format!("stick on {key} table {name}")),
        }
        let object = format!("backend {}", backend.name);
        let expire = self.tables[&name].expire;
        if expire > TIMER_MAX {
            let effect = "HAProxy cannot time more than 24 days, so it keeps sticky sessions until the table is full";
            differences.add(&object, "persistence", effect);
        } else if expire != persistence.expire {
            let effect = format!(
                "HAProxy keeps all sticky sessions of table {name} for {}",
                format_duration(expire)
            );
            differences.add(&object, "persistence", &effect);
        }
        let ids = self.servers.of(&backend.name).iter().map(|s| self.id(s));
        if backend.balance == Balance::First && !ids.is_sorted() {
            let effect = "HAProxy fills the servers in the order of their `id`, which the shared stick table sets";
            differences.add(&object, "balance", effect);
        }
    }
}
