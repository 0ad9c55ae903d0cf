//! Builds backends from their own settings and from the options that their servers share.

use super::Assembler;
use super::frontends::{set_duration, set_keepalive};
use crate::draft::{Backend, tables};
use crate::findings::LineId;
use crate::haproxy::keywords::{DOWN_REMEDY, DOWN_SERVERS};
use crate::haproxy::proxy::{Proxy, ProxySide};
use crate::haproxy::routing::{MatchedNetworks, networks};
use crate::haproxy::server::{Needs, Server, ServerHost};
use crate::haproxy::stick::{StickKey, persistence};
use crate::names::clean;
use crate::value::{Table, TableExt as _};
use ha_core::model::{self, FIN_TIMEOUT, IDLE_TIMEOUT};
use std::collections::BTreeSet;

/// The default of `retries` in both HAProxy and `cluster.toml`.
const RETRIES: i64 = 3;
const RETRIES_MAX: u32 = 100;
/// Maximum networks in a backend's pins.
const NETWORKS_MAX: usize = 1024;
/// HAProxy's default `error-limit`.
const ERRORS: u32 = 10;

impl<'a> Assembler<'a, '_> {
    pub(super) fn backend(&mut self, p: &Proxy<'a>) -> Option<Backend> {
        let is_reached = self.reached.contains_key(p.name);
        if !p.listens {
            self.unreached_rules(p, is_reached);
        }
        if p.servers.is_empty() {
            let why = "the section has no servers";
            p.checks.unused(why, self.ledger);
            for rule in &p.pins {
                self.ledger.refuse(rule.at, why, "remove the line");
            }
            if !is_reached && p.table.is_none() && !p.is_frontend {
                let message = "omitted, because the backend has no servers and no frontend uses it";
                self.ledger.note(p.at, message);
            }
            return None;
        }
        let reached = self.reached.get(p.name).cloned().unwrap_or_default();
        let http = reached.iter().any(|r| r.http);
        let mut keys = Table::of("name", clean(p.name));
        self.balance(p, &mut keys);
        self.persistence(p, &mut keys);
        let tunnel = p.duration(ProxySide::Back, "tunnel").filter(|_| !http);
        if let Some(setting) = p.key(ProxySide::Back, "tunnel").filter(|_| http) {
            let message = "`client_timeout` and `server_timeout` also apply to upgraded (WebSocket) connections";
            self.ledger.advise(
                setting.at,
                message,
                "raise them if such connections stay idle for longer",
            );
        }
        let server = p
            .duration(ProxySide::Back, "server_timeout")
            .unwrap_or_default();
        set_duration(
            &mut keys,
            "server_timeout",
            tunnel.unwrap_or(server),
            IDLE_TIMEOUT,
        );
        let fin = p
            .duration(ProxySide::Back, "server_fin_timeout")
            .unwrap_or_default();
        set_duration(&mut keys, "server_fin_timeout", fin, FIN_TIMEOUT);
        let default_connect = model::Backend::default().connect_timeout;
        let connect = p
            .duration(ProxySide::Back, "connect_timeout")
            .unwrap_or(default_connect);
        set_duration(&mut keys, "connect_timeout", connect, default_connect);
        let queue = p
            .duration(ProxySide::Back, "queue_timeout")
            .filter(|q| !q.is_zero());
        set_duration(
            &mut keys,
            "queue_timeout",
            queue.unwrap_or(connect),
            connect,
        );
        set_keepalive(p, ProxySide::Back, &mut keys);
        self.retries(p, &mut keys);
        let closes = p.enabled(ProxySide::Both, "server_close").is_some();
        if http && (closes || reached.iter().any(|r| r.closes)) {
            keys.set("server_close", true);
        }
        self.shared_server_options(p, &mut keys);
        self.fullconn(p, &mut keys);
        let servers = self.servers(p);
        let pins = self.pins(p);
        // A refusal can end a conversion before it has read everything.
        if !self.ledger.has_refusals() {
            p.refuse_unread(ProxySide::Back, self.ledger);
            if http {
                p.refuse_unread(ProxySide::Both, self.ledger);
            }
            p.servers
                .iter()
                .for_each(|server| server.refuse_unread_options(self.ledger));
        }
        keys.merge(&p.annotation);
        // Pins in a `#@` annotation replace all others.
        let annotated_pins = tables(keys.remove("pin"));
        Some(Backend {
            keys,
            servers,
            pins: if annotated_pins.is_empty() {
                pins
            } else {
                annotated_pins
            },
        })
    }

    fn retries(&mut self, p: &Proxy<'a>, keys: &mut Table) {
        if let Some(setting) = p.key(ProxySide::Back, "retries") {
            let retries = setting.value.as_integer().unwrap_or(RETRIES);
            if retries > i64::from(RETRIES_MAX) {
                self.ledger.note(
                    setting.at,
                    format!("the agent retries at most {RETRIES_MAX} times"),
                );
                keys.set("retries", RETRIES_MAX);
            } else if retries != RETRIES {
                keys.set("retries", setting.value.clone());
            }
        }
        if p.enabled(ProxySide::Back, "redispatch").is_none() {
            keys.set("redispatch", false);
        }
        match p.enabled(ProxySide::Back, "persist") {
            Some(at) if p.stick.is_some() || !p.pins.is_empty() => {
                self.ledger.refuse(at, DOWN_SERVERS, DOWN_REMEDY)
            }
            Some(at) => self
                .ledger
                .unneeded(at, "`option persist` applies only with persistence"),
            None => {}
        }
    }

    fn balance(&mut self, p: &Proxy<'a>, keys: &mut Table) {
        keys.set("balance", "roundrobin");
        let Some(setting) = p.key(ProxySide::Back, "balance") else {
            let message = "`balance` is not set, so roundrobin is used (HAProxy's default until 3.x changed it to random)";
            return self.ledger.note(p.at, message);
        };
        let how = setting.value.as_str().unwrap_or_default();
        let word = match how {
            "" | "roundrobin" | "static-rr" => "roundrobin",
            "leastconn" | "first" | "source" => how,
            "hash src" => "source",
            "hash dst" => "hash",
            _ if how == "random" || how.starts_with("random(") && how.ends_with(')') => "random",
            "uri" if !p.http => {
                return self.ledger.note(
                    setting.at,
                    "in mode tcp, HAProxy also uses roundrobin instead",
                );
            }
            _ => {
                let message = "this balancing algorithm is not supported";
                let remedy = "use `balance source` if one server per client address is acceptable, or `leastconn` if clients need not return to the same server";
                return self.ledger.refuse(setting.at, message, remedy);
            }
        };
        keys.set("balance", word);
        if word == "hash" {
            keys.set("hash", "dst");
        }
        if matches!(word, "source" | "hash") {
            let message = "the hash function differs from HAProxy's, so clients may change their server once at the switchover";
            self.ledger.note(setting.at, message);
        }
        let ids: Vec<Option<u32>> = p.servers.iter().map(|s| s.options.number("id")).collect();
        if word == "first" && !is_in_id_order(&ids) {
            let message = "HAProxy fills the servers in the order of their `id`, and the agent in the order of the file";
            self.ledger
                .refuse(setting.at, message, "sort the `server` lines by `id`");
        }
    }

    /// Converts `stick on dst`, which sends all clients to one server until that server fails.
    fn active_passive(&mut self, p: &Proxy<'a>, at: LineId, table: &str, keys: &mut Table) {
        let is_shared = self.table_users.get(table) > Some(&1);
        if is_shared || !p.pins.is_empty() || self.grouped.contains(p.name) {
            let message = "active/passive is not supported with a shared stick table, with `use-server`, or in one of several backends of a frontend";
            let remedy =
                "let one `listen` section serve all ports of these servers, with its own table";
            return self.ledger.refuse(at, message, remedy);
        }
        let is_watched = |s: &Server| {
            ["check", "agent-check", "track"]
                .iter()
                .any(|o| s.options.has(o))
        };
        if p.enabled(ProxySide::Back, "redispatch").is_some() && !p.servers.iter().all(is_watched) {
            let message = "the agent leaves the active server only if its check fails, and some servers have no check";
            self.ledger
                .refuse(at, message, "add `check` to every server");
        }
        keys.remove("hash");
        keys.set("balance", "active-passive");
        let message = "all clients on all addresses use one server until its check fails, at first the first usable one; the choice never expires, and a change resets open sessions";
        let remedy = "if HAProxy is using another server, run `ha-cli activate BACKEND/SERVER` before the switchover";
        self.ledger.advise(at, message, remedy);
    }

    fn persistence(&mut self, p: &Proxy<'a>, keys: &mut Table) {
        let Some(stick) = &p.stick else {
            return;
        };
        let of = stick.table.filter(|table| *table != p.name);
        let Some(table) = self.stick_tables.get(of.unwrap_or(p.name)).copied() else {
            let message = "the `stick-table` for this rule is not defined";
            let owner = of
                .and_then(|name| self.proxies.get(name))
                .map_or(p.at, |owner| owner.at);
            return self.ledger.refuse_for_lack(
                stick.at,
                owner,
                message,
                "add `stick-table type ip size 100k expire 30m`",
            );
        };
        let reads_it = |other: &&Proxy<'a>| {
            other.stick.as_ref().is_some_and(|s| {
                s.reads_table() && s.table.unwrap_or(other.name) == of.unwrap_or(p.name)
            })
        };
        if !stick.reads_table() && !self.proxies.values().any(reads_it) {
            let message = "no `stick match` reads this table, so the backend has no sticky sessions, as in HAProxy";
            return self.ledger.note(stick.at, message);
        }
        if !stick.is_complete(self.ledger) {
            return;
        }
        let mut persistence = match stick.key {
            StickKey::Shared => {
                return self.active_passive(p, stick.at, of.unwrap_or(p.name), keys);
            }
            StickKey::Client(masks) => persistence(table, masks),
        };
        if !table.holds_addresses {
            let message = "only stick tables of IP addresses are supported";
            return self
                .ledger
                .refuse(stick.at, message, "use `stick-table type ip`");
        }
        if let Some(name) = of {
            persistence.set("table", clean(name));
        }
        let name = of.unwrap_or(p.name).to_owned();
        // HAProxy matches servers in a shared table by name. The agent matches them by host.
        let hosts: BTreeSet<ServerHost> = p.servers.iter().map(|s| s.address.clone()).collect();
        let known = self.sharing.entry(name.clone()).or_default();
        let is_alone = !self.grouped.contains(p.name);
        if is_alone && !known.is_empty() && known.is_disjoint(&hosts) {
            let at = stick.at;
            let message = format!(
                "sticky sessions in table {name} refer to hosts, and the backends that share it have no host in common, so a client that uses both would be rebalanced each time"
            );
            self.ledger
                .refuse(at, message, "give this backend its own `stick-table`");
        }
        known.extend(hosts);
        self.tables.insert(name, table.size);
        keys.set("persistence", persistence);
    }

    /// Converts the options that HAProxy sets per server and `cluster.toml` sets per backend.
    fn shared_server_options(&mut self, p: &Proxy<'a>, keys: &mut Table) {
        let servers: &[&Server] = &p.servers.iter().collect::<Vec<_>>();
        let purges = self.for_all(servers, "on-marked-down");
        keys.set("on_down", if purges { "purge" } else { "keep" });
        self.backups(p, keys);
        let maxqueue = self.uniform(
            servers,
            |s| s.options.number("maxqueue").unwrap_or(0_u32),
            "maxqueue",
        );
        if maxqueue > 0 {
            keys.set("maxqueue", maxqueue);
        }
        self.observe(servers, keys);
        if let Some(version) = self.uniform(servers, |s| s.options.send_proxy(), "send-proxy") {
            keys.set("send_proxy", version);
        }
        let by_default = p.enabled(ProxySide::Back, "usesrc").is_some();
        let is_transparent = |s: &Server| {
            s.options
                .get("usesrc")
                .map_or(by_default, |v| v.as_bool() == Some(true))
        };
        if self.uniform(servers, is_transparent, "source") {
            let off_node = servers.iter().find(|s| self.node_of(s).is_none());
            match off_node {
                None => keys.set("source", "clientip"),
                Some(server) => {
                    let message = "`usesrc` needs servers that run on nodes, because replies from other hosts would bypass the VIP owner";
                    let remedy = "if an agent runs on this server, pass --node NAME=ADDRESS, otherwise use `send-proxy`";
                    self.ledger.refuse(server.at, message, remedy);
                }
            }
        }
    }

    /// Converts the options that decide when clients use backup servers and when they return.
    fn backups(&mut self, p: &Proxy<'a>, keys: &mut Table) {
        let (backups, active): (Vec<&Server>, Vec<&Server>) =
            p.servers.iter().partition(|s| s.is_backup());
        let returns = self.uniform(&backups, |s| s.options.has("non-stick"), "non-stick");
        if self.for_all(&active, "on-marked-up") {
            keys.set("on_up", "shutdown-backup-sessions");
        } else if returns {
            keys.set("on_up", "return");
        }
        if keys.text("balance") == Some("active-passive") && keys.remove("on_up").is_some() {
            let message = "an active/passive backend has no failback, so `on-marked-up` and `non-stick` are not supported with `stick on dst`";
            let remedy = "remove the option, and move the clients back with `ha-cli activate`";
            self.ledger.refuse(p.at, message, remedy);
        }
        for server in backups.iter().filter(|s| s.options.has("on-marked-up")) {
            self.ledger.unneeded(
                server.at,
                "`on-marked-up`: HAProxy also ignores it on a backup server",
            );
        }
        for server in &p.servers {
            let is_shared = p
                .stick
                .as_ref()
                .is_some_and(|stick| stick.key == StickKey::Shared);
            match &p.stick {
                _ if !server.options.has("non-stick") => {}
                None => self
                    .ledger
                    .unneeded(server.at, "`non-stick`: the backend has no `stick` line"),
                Some(_) if server.is_backup() && !is_shared => {}
                Some(_) => {
                    let message = "`non-stick` is supported only on the backup servers of a backend with `stick on src`";
                    self.ledger.refuse(
                        server.at,
                        message,
                        "remove it if clients may stay on this server",
                    );
                }
            }
        }
        match p.enabled(ProxySide::Back, "allbackups") {
            Some(at) if backups.len() > 1 => {
                let message = "`option allbackups` is not supported: only the first usable backup server receives traffic";
                self.ledger.refuse(
                    at,
                    message,
                    "remove the line if one backup server is enough",
                );
            }
            Some(at) => self
                .ledger
                .unneeded(at, "the backend has at most one backup server"),
            None => {}
        }
    }

    fn observe(&mut self, servers: &[&Server], keys: &mut Table) {
        for server in servers {
            let Some(layer) = server.options.text("observe") else {
                server.lacks(Needs::Observe, "the server has no `observe`", self.ledger);
                continue;
            };
            if server
                .options
                .text("on-error")
                .is_some_and(|word| word != "fail-check")
                || layer != "layer4"
            {
                let message = "only failed connections are observed, and `error-limit` of them count as one failed check";
                self.ledger.note(server.at, message);
            }
        }
        let errors = |s: &Server| {
            s.options
                .has("observe")
                .then(|| s.options.number("error-limit").unwrap_or(ERRORS))
        };
        if let Some(errors) = self.uniform(servers, errors, "observe") {
            keys.set("observe", errors);
        }
    }

    /// Whether any server has the option. The others get a note that it applies to them too.
    fn for_all(&mut self, servers: &[&Server], option: &str) -> bool {
        let (with, without): (Vec<&Server>, Vec<&Server>) =
            servers.iter().partition(|s| s.options.has(option));
        for server in without.iter().filter(|_| !with.is_empty()) {
            let message = format!(
                "another server's `{option}` also applies to this one, because it is a setting of the backend"
            );
            self.ledger.note(server.at, message);
        }
        !with.is_empty()
    }

    /// Returns the first server's value of an option, and refuses a server whose value differs.
    fn uniform<T: PartialEq + Default>(
        &mut self,
        servers: &[&Server],
        of: impl Fn(&Server) -> T,
        word: &str,
    ) -> T {
        let Some(first) = servers.first() else {
            return T::default();
        };
        let value = of(first);
        if let Some(other) = servers.iter().find(|s| of(s) != value) {
            let beside = self.ledger.name(first.at, other.at);
            let message = format!(
                "`{word}` differs from {beside}, but can only be set for the whole backend"
            );
            self.ledger.refuse(
                other.at,
                message,
                "use the same value on all servers, or split the backend",
            );
        }
        value
    }

    /// Sets `fullconn`, the load at which servers with `minconn` reach their `maxconn`.
    fn fullconn(&mut self, p: &Proxy<'a>, keys: &mut Table) {
        if let Some(setting) = p.key(ProxySide::Back, "fullconn") {
            return keys.set("fullconn", setting.value.clone());
        }
        let number = |s: &Server, key| s.options.number::<u32>(key).unwrap_or(0);
        let grows = |s: &&Server| (1..number(s, "maxconn")).contains(&number(s, "minconn"));
        let Some(server) = p.servers.iter().find(grows) else {
            return;
        };
        let reached = self.reached.get(p.name).cloned().unwrap_or_default();
        let all: Option<Vec<u32>> = reached
            .iter()
            .map(|r| r.maxconn.filter(|n| *n > 0))
            .collect();
        match all.filter(|all| !all.is_empty()) {
            // HAProxy's default: a tenth of the frontends' total `maxconn`.
            Some(all) => {
                let sum: u64 = all.into_iter().map(u64::from).sum();
                keys.set(
                    "fullconn",
                    u32::try_from(sum.div_ceil(10)).unwrap_or(u32::MAX),
                );
            }
            None => {
                let message = "`minconn` needs `fullconn`, which is not set and cannot be derived from a frontend's `maxconn`";
                self.ledger
                    .refuse(server.at, message, "add `fullconn N` to the backend");
                // A placeholder keeps the partial output valid.
                keys.set("fullconn", 1_u32);
            }
        }
    }

    fn pins(&mut self, p: &Proxy<'a>) -> Vec<Table> {
        let mut found: Vec<Table> = Vec::new();
        let mut pinned = MatchedNetworks::default();
        for rule in &p.pins {
            let networks = networks(&p.acls, &rule.condition);
            let is_there = p.servers.iter().any(|s| s.name == rule.name);
            let Some(networks) = networks.filter(|_| is_there && pinned.count() < NETWORKS_MAX)
            else {
                let message = "unsupported condition or unknown server";
                let remedy = "pin clients by address: `use-server NAME if { src NETWORK }`";
                self.ledger.refuse(rule.at, message, remedy);
                continue;
            };
            // HAProxy uses the first matching rule, and a network can be pinned to only one server.
            let new = pinned.add_new(networks);
            if new.is_empty() {
                self.ledger
                    .inert(rule.at, "an earlier rule already matches these clients");
                continue;
            }
            let message =
                "these clients are pinned, and get no other server while this one is down";
            self.ledger.note(rule.at, message);
            let clients: Vec<String> = new.iter().map(ToString::to_string).collect();
            let mut pin = Table::of("clients", clients);
            pin.set("server", clean(rule.name));
            found.push(pin);
        }
        found
    }
}

/// Whether the IDs ascend. HAProxy gives a server without one the next free number.
fn is_in_id_order(ids: &[Option<u32>]) -> bool {
    let taken: BTreeSet<u32> = ids.iter().flatten().copied().collect();
    let free = |position: u32| (position..).find(|id| !taken.contains(id));
    (1..)
        .zip(ids)
        .map(|(position, id)| id.or_else(|| free(position)))
        .is_sorted()
}
