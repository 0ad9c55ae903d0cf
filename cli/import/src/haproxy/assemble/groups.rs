//! Resolves each frontend's target to a backend or a group.

use super::frontends::PendingFrontend;
use crate::draft::{ClusterDraft, tables};
use crate::findings::{Ledger, LineId};
use crate::haproxy::routing::{OMITTED, Target};
use crate::names::{NameAllocator, clean};
use crate::position::OutputTable;
use crate::value::{Table, TableExt as _, Value};
use std::collections::{BTreeMap, BTreeSet};

/// Sets each frontend's `backend`, and creates a group where it has several backends.
pub(super) fn resolve_targets(
    pending: Vec<PendingFrontend>,
    draft: &mut ClusterDraft,
    ledger: &mut Ledger,
) {
    let mut names = NameAllocator::default();
    let mut known: BTreeMap<String, Option<Value>> = BTreeMap::new();
    for backend in &draft.backends {
        let name = backend.keys.text("name").unwrap_or_default();
        names.allocate(name);
        known.insert(name.to_owned(), backend.keys.get("persistence").cloned());
    }
    for group in &draft.groups {
        // Groups from `#@` annotations are used unchanged.
        known.insert(group.text("name").unwrap_or_default().to_owned(), None);
    }
    // Frontends with the same target share a group.
    let mut groups: Vec<(Target, String)> = Vec::new();
    // Frontends that use a backend directly.
    let mut direct: Vec<(LineId, usize)> = Vec::new();
    for mut frontend in pending {
        let backends = frontend.to.backends();
        if let Some(name) = backends
            .iter()
            .find(|name| !known.contains_key(&clean(name)))
        {
            report_missing(frontend.at, name, ledger);
            continue;
        }
        let name = match (
            &frontend.to,
            groups.iter().find(|(to, _)| *to == frontend.to),
        ) {
            (Target::One(name), _) => {
                direct.push((frontend.at, draft.frontends.len()));
                clean(name)
            }
            (_, Some((_, name))) => name.clone(),
            (to, None) => {
                if !has_shared_persistence(to, &known, &groups) {
                    let message =
                        "the backends of this frontend have different sticky session settings";
                    let remedy =
                        "use the same `stick on src table NAME` in all of them, or in none";
                    ledger.refuse(frontend.at, message, remedy);
                    let first = to.backends().first().map(|name| clean(name));
                    frontend.keys.set("backend", first.unwrap_or_default());
                    draft.frontends.push(frontend.keys);
                    continue;
                }
                let of = frontend.keys.text("name").unwrap_or_default();
                let name = names.allocate(of);
                draft.groups.extend(to.group(&name));
                groups.push((to.clone(), name.clone()));
                name
            }
        };
        frontend.keys.set("backend", name);
        draft.frontends.push(frontend.keys);
    }
    for (at, frontend) in direct {
        let keys = &mut draft.frontends[frontend];
        let name = keys.text("backend").unwrap_or_default();
        let binds = known.get(name).is_some_and(Option::is_some);
        let has = |to: &Target| to.backends().iter().any(|b| clean(b) == name);
        if let Some((_, group)) = groups.iter().find(|(to, _)| binds && has(to)) {
            let message = format!(
                "backend {name} has sticky sessions and is also one of several backends of another frontend"
            );
            let remedy = "use the same backends in both frontends";
            ledger.refuse(at, message, remedy);
            keys.set("backend", group.as_str());
        }
    }
    drop_unused_server_close(draft);
}

/// Refuses a frontend whose backend was not converted, unless a refused line explains that.
fn report_missing(frontend: LineId, name: &str, ledger: &mut Ledger) {
    let backend = ledger.origin_of(&OutputTable::Backend(clean(name)));
    if ledger.outline.is_refused(backend.unwrap_or(frontend)) {
        return ledger.note(frontend, OMITTED);
    }
    let message = match backend {
        Some(_) => format!("backend {name} has no servers"),
        None => {
            format!("backend {name} is disabled, is missing or serves only HAProxy's own pages")
        }
    };
    ledger.refuse(
        frontend,
        message,
        "add a backend with servers, or remove the frontend",
    );
}

/// Removes `server_close` from backends that have no HTTP frontend, for example after a refusal.
fn drop_unused_server_close(draft: &mut ClusterDraft) {
    let http = draft
        .frontends
        .iter()
        .filter(|f| f.text("mode") == Some("http"));
    let mut targets: BTreeSet<&str> = http.filter_map(|f| f.text("backend")).collect();
    let groups = draft
        .groups
        .iter()
        .filter(|g| g.text("name").is_some_and(|n| targets.contains(n)));
    let members = groups.flat_map(|g| tables(g.get("member").cloned()));
    let members: Vec<Table> = members.collect();
    targets.extend(members.iter().filter_map(|m| m.text("backend")));
    for backend in &mut draft.backends {
        let name = backend.keys.text("name").unwrap_or_default();
        if !targets.contains(name) {
            backend.keys.remove("server_close");
        }
    }
}

/// Whether all members have the same persistence, and no sticky member is in another group.
fn has_shared_persistence(
    to: &Target,
    known: &BTreeMap<String, Option<Value>>,
    groups: &[(Target, String)],
) -> bool {
    let persistence = |name: &&str| known.get(&clean(name)).cloned().flatten();
    let key = |value: Option<Value>| match value {
        Some(Value::InlineTable(table)) => {
            let of = |key: &str| table.get(key).map(Value::to_string);
            Some((of("table"), of("mask"), of("mask6")))
        }
        _ => None,
    };
    let members = to.backends();
    let mut keys = members.iter().map(|name| key(persistence(name)));
    let first = keys.next().flatten();
    if keys.any(|key| key != first) {
        return false;
    }
    let elsewhere = |name: &&str| {
        groups
            .iter()
            .any(|(other, _)| other.backends().contains(name))
    };
    first.is_none() || !members.iter().any(elsewhere)
}
