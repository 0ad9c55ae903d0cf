//! The tables of `cluster.toml`, as import builds them and export reads them.
//!
//! In memory, each server has all its own settings. Reading expands `default_server` and the
//! backend's `check`, and writing factors them out again.

use crate::value::{Table, TableExt as _, Value, parse_table};
use std::fmt;
use toml_edit::{ArrayOfTables, DocumentMut, Item, Table as Section};

/// The longest check that is written as an inline table.
const LINE_MAX: usize = 110;
/// The keys that `default_server` accepts.
const SHARED: [&str; 6] = [
    "weight",
    "maxconn",
    "minconn",
    "slowstart",
    "warmup",
    "init_state",
];

#[derive(Clone, Debug, Default)]
pub(crate) struct Backend {
    pub keys: Table,
    pub servers: Vec<Table>,
    pub pins: Vec<Table>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterDraft {
    /// `cluster`, and all other top-level keys that have no field here.
    pub top: Table,
    pub virtual_ips: Vec<Table>,
    pub frontends: Vec<Table>,
    pub backends: Vec<Backend>,
    pub groups: Vec<Table>,
    /// The comment lines at the top of the file.
    pub comments: Vec<String>,
}

/// The tables in an array. Other values are skipped.
pub(crate) fn tables(value: Option<Value>) -> Vec<Table> {
    let list = match value {
        Some(Value::Array(list)) => list,
        _ => return Vec::new(),
    };
    let table = |value| match value {
        Value::InlineTable(table) => Some(table),
        _ => None,
    };
    list.into_iter().filter_map(table).collect()
}

impl ClusterDraft {
    /// Parses a file that the cluster has accepted.
    ///
    /// # Errors
    /// Returns the parser's message if the text is not valid TOML.
    pub(crate) fn read(text: &str) -> Result<ClusterDraft, String> {
        let mut top = parse_table(text)?;
        let mut cluster = match top.remove("cluster") {
            Some(Value::InlineTable(cluster)) => cluster,
            _ => Table::default(),
        };
        if cluster.get("name").is_none() {
            cluster.set("name", "cluster");
        }
        top.set("cluster", cluster);
        Ok(ClusterDraft {
            virtual_ips: tables(top.remove("virtual_ip")),
            frontends: tables(top.remove("frontend")),
            backends: tables(top.remove("backend"))
                .into_iter()
                .map(Backend::of)
                .collect(),
            groups: tables(top.remove("group")),
            top,
            comments: Vec::new(),
        })
    }
}

impl Backend {
    fn of(mut keys: Table) -> Backend {
        let mut servers = tables(keys.remove("server"));
        let defaults = match keys.remove("default_server") {
            Some(Value::InlineTable(defaults)) => defaults,
            _ => Table::default(),
        };
        let check = keys.remove("check");
        for server in &mut servers {
            for (key, value) in defaults.iter() {
                if server.get(key).is_none() {
                    server.set(key, value.clone());
                }
            }
            let is_checked = server.get("check").is_some() || server.get("track").is_some();
            if let Some(check) = check.as_ref().filter(|_| !is_checked) {
                server.set("check", check.clone());
            }
        }
        Backend {
            pins: tables(keys.remove("pin")),
            keys,
            servers,
        }
    }

    /// Removes the most common check from the servers and returns it.
    fn shared_check(servers: &mut [Table]) -> Option<Value> {
        let mut counted: Vec<(String, &Value, usize)> = Vec::new();
        for check in servers.iter().filter_map(|s| s.get("check")) {
            let text = check.to_string();
            match counted.iter_mut().find(|(known, ..)| *known == text) {
                Some((.., count)) => *count += 1,
                None => counted.push((text, check, 1)),
            }
        }
        // Reversed so that the first one wins a tie, because `max_by_key` returns the last.
        let (text, shared, _) = counted.into_iter().rev().max_by_key(|(.., count)| *count)?;
        let shared = shared.clone();
        for server in servers {
            match server.get("check") {
                Some(check) if check.to_string() == text => drop(server.remove("check")),
                None if server.get("track").is_none() => {
                    server.set("check", Table::of("always", "up"));
                }
                _ => {}
            }
        }
        Some(shared)
    }

    fn shared_keys(servers: &mut [Table]) -> Table {
        let mut shared = Table::default();
        let [first, others @ ..] = &*servers else {
            return shared;
        };
        for key in SHARED.iter().filter(|_| !others.is_empty()) {
            let text = |server: &Table| server.get(key).map(Value::to_string);
            let is_shared = others.iter().all(|s| text(s) == text(first));
            if let Some(value) = first.get(key).filter(|_| is_shared) {
                shared.set(key, value.clone());
            }
        }
        for server in servers {
            shared.iter().for_each(|(key, _)| drop(server.remove(key)));
        }
        shared
    }

    fn section(&self) -> Section {
        let mut servers = self.servers.clone();
        let mut keys = self.keys.clone();
        let check = Backend::shared_check(&mut servers);
        let shared = Backend::shared_keys(&mut servers);
        if !shared.is_empty() {
            keys.set("default_server", shared);
        }
        let mut backend = keys.into_table();
        match check {
            Some(Value::InlineTable(check)) if check.pairs().len() > LINE_MAX => {
                backend.insert("check", Item::Table(subsection(check)));
            }
            Some(check) => drop(backend.insert("check", Item::Value(check))),
            None => {}
        }
        append(&mut backend, "server", servers.into_iter().map(subsection));
        append(
            &mut backend,
            "pin",
            self.pins.iter().cloned().map(subsection),
        );
        backend
    }
}

/// A section with no blank line before its header.
fn subsection(keys: Table) -> Section {
    let mut section = keys.into_table();
    section.decor_mut().set_prefix("");
    section
}

/// Adds `[[key]]` sections, if there are any.
pub(crate) fn append(parent: &mut Section, key: &str, sections: impl Iterator<Item = Section>) {
    let sections: ArrayOfTables = sections.collect();
    if !sections.is_empty() {
        parent.insert(key, Item::ArrayOfTables(sections));
    }
}

impl fmt::Display for ClusterDraft {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for comment in &self.comments {
            writeln!(f, "# {}", ha_core::base::text::printable(comment))?;
        }
        let mut top = self.top.clone();
        let cluster = top.remove("cluster");
        let mut root = top.into_table();
        if let Some(Value::InlineTable(cluster)) = cluster {
            root.insert("cluster", Item::Table(cluster.into_table()));
        }
        for (key, tables) in [
            ("virtual_ip", &self.virtual_ips),
            ("frontend", &self.frontends),
        ] {
            append(
                &mut root,
                key,
                tables.iter().cloned().map(Table::into_table),
            );
        }
        append(
            &mut root,
            "backend",
            self.backends.iter().map(Backend::section),
        );
        let groups = self.groups.iter().cloned().map(|mut keys| {
            let members = tables(keys.remove("member"));
            let mut group = keys.into_table();
            append(&mut group, "member", members.into_iter().map(subsection));
            group
        });
        append(&mut root, "group", groups);
        write!(f, "{}", DocumentMut::from(root))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = r#"[cluster]
name = "site"

[[virtual_ip]]
name = "print"
address = "10.0.0.100/24"

[[backend]]
name = "b"
default_server = { weight = 2 }
check = { tcp = 80 }
[[backend.server]]
name = "one"
address = "10.0.0.1"
[[backend.server]]
name = "two"
address = "10.0.0.2"
check = { tcp = 81 }
[[backend.server]]
name = "three"
address = "10.0.0.3"
[[backend.pin]]
clients = "10.1.2.3"
server = "one"

[[group]]
name = "g"
[[group.member]]
backend = "b"
"#;

    #[test]
    fn shared_settings_are_expanded_and_factored_out_again() {
        let draft = ClusterDraft::read(TEXT).unwrap();
        let servers = &draft.backends[0].servers;
        let defaults: Vec<String> = servers.iter().map(Table::pairs).collect();
        assert!(
            defaults[0].ends_with("weight = 2, check = { tcp = 80 }"),
            "{defaults:?}"
        );
        assert!(defaults[1].contains("tcp = 81"), "{defaults:?}");
        assert_eq!(draft.to_string(), TEXT);
    }

    #[test]
    fn a_server_without_a_check_stays_without() {
        let text = TEXT.replace("check = { tcp = 81 }", "track = \"b/one\"");
        let mut draft = ClusterDraft::read(&text).unwrap();
        draft.backends[0].servers[2].remove("check");
        let text = draft.to_string();
        assert!(text.contains("check = { always = \"up\" }"), "{text}");
        assert_eq!(text.matches("check =").count(), 2, "{text}");
    }
}
