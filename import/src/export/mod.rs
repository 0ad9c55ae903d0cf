//! Converts `cluster.toml` to haproxy.cfg.
//!
//! The output is imported again and compared with the original. Each key that does not survive the
//! round trip is added as a `#@` annotation, so nothing is lost, including keys of later versions.

mod backend;
mod check;
mod compare;
mod frontend;
mod writer;

use crate::draft::{Backend, ClusterDraft};
use crate::findings::Ledger;
use crate::value::{IntoToml as _, Table, TableExt as _};
use crate::vips::{VipTable, VirtualIp};
use crate::{ImportRequest, InputFile, read};
use compare::differences;
use std::collections::BTreeSet;
use writer::Lines;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExportResult {
    pub haproxy: String,
    /// Servers whose address is unknown, as `backend/server`.
    pub unresolved: Vec<String>,
    /// The settings that HAProxy will not apply exactly, such as `frontend print: log, names`.
    pub annotated: Vec<String>,
}

/// The `#@` annotations of each frontend, and of each backend and its servers.
#[derive(Clone, Debug, Default)]
struct Annotations {
    frontends: Vec<Table>,
    backends: Vec<(Table, Vec<Table>)>,
}

/// Returns the address of a backend's server, including the port if it has one.
type AddressLookup<'a> = &'a dyn Fn(&str, &str) -> Option<String>;

/// State shared by the sections of the exported file.
struct ExportContext<'a> {
    draft: &'a ClusterDraft,
    annotation: &'a Annotations,
    address: AddressLookup<'a>,
    unresolved: Vec<String>,
}

/// Exports a cluster configuration. `address` supplies the addresses of servers that run on nodes.
///
/// # Errors
/// Returns the parser's message if `cluster` is not valid TOML.
pub fn export(cluster: &str, address: AddressLookup<'_>) -> Result<ExportResult, String> {
    let draft = ClusterDraft::read(cluster)?;
    let plain = render(&draft, &Annotations::default(), address);
    let annotation = annotations(&draft, &plain.haproxy);
    Ok(render(&draft, &annotation, address))
}

fn render(
    draft: &ClusterDraft,
    annotation: &Annotations,
    address: AddressLookup<'_>,
) -> ExportResult {
    let mut context = ExportContext {
        draft,
        annotation,
        address,
        unresolved: Vec::new(),
    };
    let mut lines = Lines::default();
    let cluster = draft.top.table("cluster");
    let name = cluster.and_then(|c| c.text("name")).unwrap_or_default();
    lines.comment(&format!(
        "Cluster {name:?}, exported by `ha-cli export --haproxy`."
    ));
    lines.comment("Comments that start with #@ are cluster.toml settings with no HAProxy equivalent. `ha-cli import` reads them.");
    lines.head("global");
    for (key, value) in draft.top.iter() {
        lines.annotation(&Table::of(key, value.clone()));
    }
    for (key, tables) in [("virtual_ip", &draft.virtual_ips), ("group", &draft.groups)] {
        if !tables.is_empty() {
            lines.annotation(&Table::of(key, tables.clone()));
        }
    }
    context.tables(&mut lines);
    for (number, frontend) in draft.frontends.iter().enumerate() {
        context.frontend(number, frontend, &mut lines);
    }
    for (number, backend) in draft.backends.iter().enumerate() {
        context.backend(number, backend, &mut lines);
    }
    context.unresolved.dedup();
    ExportResult {
        haproxy: lines.text(),
        unresolved: context.unresolved,
        annotated: annotated(draft, annotation),
    }
}

/// Lists the keys that are only in annotations, other than those that merely name something.
fn annotated(draft: &ClusterDraft, annotation: &Annotations) -> Vec<String> {
    const NAMES: [&str; 5] = ["address", "cluster", "name", "node", "virtual_ip"];
    let named =
        |kind: &str, table: &Table| format!("{kind} {}", table.text("name").unwrap_or_default());
    let mut all = vec![("the cluster".to_owned(), vec![&draft.top])];
    all.extend(
        draft
            .virtual_ips
            .iter()
            .map(|ip| (named("virtual IP", ip), vec![ip])),
    );
    for (frontend, keys) in draft.frontends.iter().zip(&annotation.frontends) {
        all.push((named("frontend", frontend), vec![keys]));
    }
    for (backend, (keys, servers)) in draft.backends.iter().zip(&annotation.backends) {
        all.push((
            named("backend", &backend.keys),
            servers.iter().chain([keys]).collect(),
        ));
    }
    let describe = |(object, tables): (String, Vec<&Table>)| {
        let keys = tables
            .iter()
            .flat_map(|table| table.iter().map(|(key, _)| key));
        let keys: BTreeSet<&str> = keys.filter(|key| !NAMES.contains(key)).collect();
        (!keys.is_empty()).then(|| format!("{object}: {}", Vec::from_iter(keys).join(", ")))
    };
    all.into_iter().filter_map(describe).collect()
}

/// Finds the settings that importing `haproxy` would lose.
fn annotations(draft: &ClusterDraft, haproxy: &str) -> Annotations {
    let ips = draft.virtual_ips.iter().filter_map(|ip| {
        let text = ip.text("address")?;
        let (address, prefix) = text.split_once('/').unwrap_or((text, ""));
        Some(VirtualIp {
            name: ip.text("name")?.to_owned(),
            address: address.parse().ok()?,
            prefix: prefix.parse().ok(),
        })
    });
    let ips: Vec<VirtualIp> = ips.collect();
    let request = ImportRequest {
        haproxy: &[InputFile {
            name: "haproxy.cfg",
            text: haproxy,
        }],
        keepalived: &[],
        virtual_ips: &ips,
        nodes: &[],
        variable: &|_| None,
    };
    let imported = read(&request, &mut VipTable::default(), &mut Ledger::default());
    let named = |name: Option<&str>, tables: &[Table]| {
        let found = tables.iter().find(|t| t.text("name") == name);
        found.cloned().unwrap_or_default()
    };
    let frontends = draft.frontends.iter().map(|frontend| {
        let converted = named(frontend.text("name"), &imported.frontends);
        let mut annotation = differences(frontend, &converted);
        // Rules can express a group's current choice, but not its name.
        let to = frontend.text("backend").unwrap_or_default();
        if draft.groups.iter().any(|g| g.text("name") == Some(to)) {
            annotation.set("backend", to);
        }
        annotation
    });
    let backends = draft.backends.iter().map(|backend| {
        let name = backend.keys.text("name");
        let is_it = |b: &&Backend| b.keys.text("name") == name;
        let converted = imported
            .backends
            .iter()
            .find(is_it)
            .cloned()
            .unwrap_or_default();
        let mut keys = differences(&backend.keys, &converted.keys);
        let pins = |b: &Backend| b.pins.clone().into_toml();
        if compare::canonical("pin", &pins(backend)) != compare::canonical("pin", &pins(&converted))
        {
            keys.set("pin", pins(backend));
        }
        let servers = backend.servers.iter().map(|server| {
            let mut converted = named(server.text("name"), &converted.servers);
            if server.get("node").is_some() {
                converted.remove("address");
            }
            differences(server, &converted)
        });
        (keys, servers.collect())
    });
    Annotations {
        frontends: frontends.collect(),
        backends: backends.collect(),
    }
}
