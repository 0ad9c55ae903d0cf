//! Collects what HAProxy does differently from the agent.

use super::compare::is_default;
use crate::draft::ClusterDraft;
use crate::value::{Table, TableExt as _};
use ha_core::model::DisplayNames;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A setting that HAProxy cannot apply exactly.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Difference {
    /// For example `backend print`.
    pub object: String,
    /// The affected servers of a backend. Empty if it concerns the whole object.
    pub servers: Vec<String>,
    /// The key in `cluster.toml`, or `state` for a runtime state such as a drain.
    pub setting: String,
    /// What HAProxy does instead.
    pub effect: String,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.object)?;
        match self.servers.as_slice() {
            [] => {}
            [one] => write!(f, ", server {one}")?,
            several => write!(f, ", servers {}", several.join(", "))?,
        }
        write!(f, ": `{}`: {}", self.setting, self.effect)
    }
}

/// The keys that export translates. Any other is reported, so a new key is never lost silently.
const FRONTEND_KEYS: &str = "accept_proxy allow backend client_fin_timeout client_timeout deny forwardfor forwardfor_except http_request_timeout keepalive limit listeners maxconn mode name virtual_ip";
const BACKEND_KEYS: &str = "avoid_hung balance connect_timeout fullconn hash keepalive maxqueue name observe on_down on_up persistence queue_timeout redispatch retries send_proxy server_close server_fin_timeout server_timeout";
const SERVER_KEYS: &str =
    "address backup check label maxconn minconn name node port slowstart track weight";

/// What HAProxy does without a setting.
fn effect_of(key: &str) -> &'static str {
    match key {
        "backup" => "HAProxy writes no backups",
        "backup_server" => {
            "HAProxy uses it for pinned clients, and for others only when all active servers are down"
        }
        "certificate" => "HAProxy does not warn about the servers' certificates",
        "consistency_check" => "HAProxy does not compare the nodes",
        "directory" => "HAProxy has no sign-in with Active Directory",
        "down_for" => "HAProxy closes the sessions of a failed server without this delay",
        "expected_up" => "HAProxy shows passive servers as DOWN",
        "forward" => {
            "HAProxy proxies the connections, so servers see its address, and sessions end with it"
        }
        "hook" => "HAProxy does not update the managed files",
        "init_state" => "HAProxy starts the server as UP, until its first check fails",
        "log" | "log_sample" => "HAProxy logs no sessions until you add `log`",
        "mesh" => "HAProxy does not check connectivity between nodes",
        "names" => "HAProxy does not monitor these DNS names",
        "notify" => "HAProxy sends no notifications",
        "owner_probe" => "HAProxy does not answer the outer load balancer's probe",
        "source" => "HAProxy uses `usesrc clientip`, but you must route the servers' replies to it",
        "trigger" => "HAProxy runs no actions",
        "udp_timeout" => "HAProxy does not forward UDP",
        "warmup" => "HAProxy sends clients as soon as the checks pass",
        _ => "HAProxy ignores this setting",
    }
}

fn untranslated<'a>(table: &'a Table, translated: &'a str) -> impl Iterator<Item = &'a str> {
    let set = table.iter().filter(|(key, value)| !is_default(key, value));
    // Display names have no effect on clients, and annotations keep them.
    set.map(|(key, _)| key)
        .filter(|key| !DisplayNames::KEYS.contains(key))
        .filter(|key| !translated.split(' ').any(|known| known == *key))
}

/// The affected servers, by object, setting and effect.
#[derive(Default)]
pub(super) struct Differences(BTreeMap<(String, String, String), BTreeSet<String>>);

impl Differences {
    pub(super) const CLUSTER: &str = "the cluster";

    /// The settings without an equivalent, other than those of servers.
    pub(super) fn of_settings(draft: &ClusterDraft) -> Differences {
        let named = |kind: &str, table: &Table| {
            format!("{kind} {}", table.text("name").unwrap_or_default())
        };
        let mut all = vec![(Differences::CLUSTER.to_owned(), &draft.top, "cluster")];
        all.extend(
            draft
                .frontends
                .iter()
                .map(|f| (named("frontend", f), f, FRONTEND_KEYS)),
        );
        all.extend(
            draft
                .backends
                .iter()
                .map(|b| (named("backend", &b.keys), &b.keys, BACKEND_KEYS)),
        );
        let mut found = Differences::default();
        for (object, table, translated) in all {
            for key in untranslated(table, translated) {
                found.add(&object, key, effect_of(key));
            }
        }
        for ip in &draft.virtual_ips {
            for key in untranslated(ip, "address name") {
                let effect = "HAProxy does not manage a floating IP; use keepalived for it";
                found.add(&named("virtual IP", ip), key, effect);
            }
        }
        found
    }

    fn entry(&mut self, object: &str, setting: &str, effect: &str) -> &mut BTreeSet<String> {
        self.0
            .entry((object.to_owned(), setting.to_owned(), effect.to_owned()))
            .or_default()
    }

    pub(super) fn add(&mut self, object: &str, setting: &str, effect: &str) {
        self.entry(object, setting, effect);
    }

    pub(super) fn add_server(&mut self, backend: &str, server: &str, setting: &str, effect: &str) {
        self.entry(&format!("backend {backend}"), setting, effect)
            .insert(server.to_owned());
    }

    /// Adds a server's settings that have no equivalent.
    pub(super) fn add_server_settings(&mut self, backend: &str, server: &str, keys: &Table) {
        for key in untranslated(keys, SERVER_KEYS) {
            self.add_server(backend, server, key, effect_of(key));
        }
    }

    pub(super) fn by_object(&self) -> Vec<String> {
        let mut settings: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for (object, setting, _) in self.0.keys() {
            settings.entry(object).or_default().insert(setting);
        }
        let each = settings.into_iter();
        each.map(|(object, keys)| format!("{object}: {}", Vec::from_iter(keys).join(", ")))
            .collect()
    }

    pub(super) fn into_list(self) -> Vec<Difference> {
        let each = self.0.into_iter();
        each.map(|((object, setting, effect), servers)| Difference {
            object,
            servers: Vec::from_iter(servers),
            setting,
            effect,
        })
        .collect()
    }
}
