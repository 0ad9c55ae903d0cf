//! Finds what import needs, besides HAProxy's own lines, to restore the configuration.

use super::compare::{canonical, differences};
use super::frontend::strings;
use crate::draft::ClusterDraft;
use crate::findings::{FindingLevel, Ledger};
use crate::marks::Mark;
use crate::value::{IntoToml as _, Table, TableExt as _};
use crate::vips::VipTable;
use crate::{ImportRequest, InputFile, read};
use std::collections::{BTreeMap, BTreeSet};

/// Lists the keys that import derives from HAProxy's lines, but that the original lacks.
const UNSET: &str = "unset";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Place {
    Frontend(String),
    Backend(String),
    /// A backend, and a server's name in `cluster.toml`.
    Server(String, String),
}

/// The `#@` annotations of frontends, backends and servers.
#[derive(Default)]
pub(super) struct Annotations(BTreeMap<Place, Table>);

fn name(table: &Table) -> String {
    table.text("name").unwrap_or_default().to_owned()
}

/// The first of several items with one name wins.
fn by_name<T>(items: Vec<T>, table: fn(&T) -> &Table) -> BTreeMap<String, T> {
    let named = items.into_iter().rev();
    named.map(|item| (name(table(&item)), item)).collect()
}

impl Annotations {
    /// The annotations without which import cannot tell what a section or a server stands for.
    pub(super) fn of_names(draft: &ClusterDraft) -> Annotations {
        let mut found = Annotations::default();
        for frontend in &draft.frontends {
            let place = Place::Frontend(name(frontend));
            if draft
                .groups
                .iter()
                .any(|g| g.text("name") == frontend.text("backend"))
            {
                found.copy(&place, frontend, &["backend"]);
            }
            if strings(frontend.get("listeners"))
                .iter()
                .any(|l| l.starts_with("udp/"))
            {
                found.copy(&place, frontend, &["listeners"]);
            }
        }
        for backend in &draft.backends {
            for server in &backend.servers {
                let place = Place::Server(name(&backend.keys), name(server));
                match server.contains_key("label") {
                    true => found.copy(&place, server, &["name", "label"]),
                    false => found.copy(&place, server, &["node"]),
                }
            }
        }
        found
    }

    pub(super) fn get(&self, place: &Place) -> Table {
        self.0.get(place).cloned().unwrap_or_default()
    }

    fn copy(&mut self, place: &Place, from: &Table, keys: &[&str]) {
        for (key, value) in from.iter().filter(|(key, _)| keys.contains(key)) {
            self.0
                .entry(place.clone())
                .or_default()
                .set(key, value.clone());
        }
    }

    /// Adds the settings that importing `haproxy` would lose.
    pub(super) fn add_lost_keys(&mut self, draft: &ClusterDraft, haproxy: &str) {
        let imported = import(haproxy, &mut Ledger::default());
        let mut frontends = by_name(imported.frontends, |frontend| frontend);
        for frontend in &draft.frontends {
            let converted = frontends.remove(&name(frontend)).unwrap_or_default();
            self.add(Place::Frontend(name(frontend)), frontend, converted);
        }
        let mut backends = by_name(imported.backends, |backend| &backend.keys);
        for backend in &draft.backends {
            let of = name(&backend.keys);
            let converted = backends.remove(&of).unwrap_or_default();
            let place = Place::Backend(of.clone());
            self.add(place.clone(), &backend.keys, converted.keys);
            let pins = backend.pins.clone().into_toml();
            if canonical("pin", &pins) != canonical("pin", &converted.pins.into_toml()) {
                self.0.entry(place).or_default().set("pin", pins);
            }
            let mut servers = by_name(converted.servers, |server| server);
            for server in &backend.servers {
                let converted = servers.remove(&name(server)).unwrap_or_default();
                self.add(Place::Server(of.clone(), name(server)), server, converted);
            }
        }
    }

    fn add(&mut self, place: Place, original: &Table, mut converted: Table) {
        let annotation = self.0.entry(place).or_default();
        annotation.merge(&differences(original, &converted));
        converted.merge(annotation);
        let surplus = differences(&converted, original);
        let surplus = surplus.iter().map(|(key, _)| key);
        let surplus: Vec<&str> = surplus.filter(|key| !original.contains_key(key)).collect();
        if !surplus.is_empty() {
            annotation.set(UNSET, surplus);
        }
    }
}

/// Removes the imported keys that annotations withdraw.
pub(crate) fn apply_unset(draft: &mut ClusterDraft) {
    let backends = draft.backends.iter_mut();
    let tables = backends.flat_map(|b| b.servers.iter_mut().chain([&mut b.keys]));
    for table in tables.chain(&mut draft.frontends) {
        for key in strings(table.remove(UNSET).as_ref()) {
            table.remove(&key);
        }
        if table.contains_key("label") {
            table.remove("address");
            table.remove("node");
        }
    }
}

/// Whether an import has restored every frontend, backend and server.
pub(super) fn is_complete(draft: &ClusterDraft, restored: &ClusterDraft) -> bool {
    let names = |draft: &ClusterDraft| {
        let backends = draft
            .backends
            .iter()
            .flat_map(|b| b.servers.iter().chain([&b.keys]));
        Vec::from_iter(backends.chain(&draft.frontends).map(name))
    };
    names(restored) == names(draft)
}

/// Marks the lines that import would refuse, but whose settings the annotations preserve. Returns
/// the marked text and its imported draft.
pub(super) fn mark_refused_lines(mut haproxy: String) -> (String, ClusterDraft) {
    let mut marked = BTreeSet::new();
    // One refusal can hide another.
    loop {
        let mut ledger = Ledger::default();
        let restored = import(&haproxy, &mut ledger);
        let findings = ledger.into_report().findings.into_iter();
        let refused = findings
            .filter(|f| f.level == FindingLevel::Refused)
            .flat_map(|f| f.lines);
        let refused: BTreeSet<u32> = refused.filter(|number| marked.insert(*number)).collect();
        if refused.is_empty() {
            return (haproxy, restored);
        }
        let mark = |(number, line): (u32, &str)| match refused.contains(&number) {
            true => Mark::Annotated.append_to(line) + "\n",
            false => format!("{line}\n"),
        };
        haproxy = (1..).zip(haproxy.lines()).map(mark).collect();
    }
}

fn import(text: &str, ledger: &mut Ledger) -> ClusterDraft {
    let name = "haproxy.cfg";
    let request = ImportRequest {
        haproxy: &[InputFile { name, text }],
        keepalived: &[],
        virtual_ips: &[],
        nodes: &[],
        variable: &|_| None,
    };
    read(&request, &mut VipTable::default(), ledger)
}
