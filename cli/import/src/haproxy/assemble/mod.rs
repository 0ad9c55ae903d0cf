//! Combines the parsed sections into frontends, backends and groups.

mod access;
mod backends;
mod frontends;
mod groups;
mod loopback;
mod omitted;
mod selected;
mod servers;

use super::global::Global;
use super::proxy::{Proxy, proxy};
use super::routing::{FAILOVER, FAILOVER_REMEDY, Target};
use super::sections::{Section, SectionKind, sections};
use super::stick::StickTable;
use super::words::Statement;
use crate::draft::{ClusterDraft, tables};
use crate::findings::Ledger;
use crate::haproxy::server::ServerHost;
use crate::names::{NameAllocator, clean};
use crate::outline::SECTIONS_MAX;
use crate::position::OutputTable;
use crate::value::{Table, TableExt as _, Value};
use crate::vips::{VipTable, VirtualIp};
use crate::{BINDINGS_LIMIT, BINDINGS_MAX, Node};
use std::collections::{BTreeMap, BTreeSet};

/// State shared between sections during assembly.
struct Assembler<'a, 'b> {
    proxies: BTreeMap<&'a str, &'a Proxy<'a>>,
    /// The names of all backends in the files, including those that are left out.
    defined: BTreeSet<&'a str>,
    /// The stick tables, by the name of their section.
    stick_tables: BTreeMap<&'a str, &'a StickTable>,
    global: &'a Global,
    nodes: &'a [Node],
    own: loopback::OwnPorts,
    vips: &'b mut VipTable,
    ledger: &'b mut Ledger,
    names: NameAllocator,
    /// The frontends of each backend.
    reached: BTreeMap<String, Vec<FrontendInfo>>,
    /// The size of each stick table that is used for persistence.
    tables: BTreeMap<String, u64>,
    /// The server hosts of each stick table.
    sharing: BTreeMap<String, BTreeSet<ServerHost>>,
    /// Backends that are in a group. A client has a sticky session in one member at a time.
    grouped: BTreeSet<String>,
    /// DNS names of servers.
    dns: BTreeSet<String>,
    /// How many backends stick on each table.
    table_users: BTreeMap<&'a str, usize>,
}

/// What a backend needs to know about one of its frontends.
#[derive(Clone, Copy, Debug)]
struct FrontendInfo {
    http: bool,
    closes: bool,
    maxconn: Option<u32>,
}

/// Converts all files as one configuration.
pub(crate) fn assemble(
    files: &[Vec<Statement>],
    nodes: &[Node],
    vips: &mut VipTable,
    draft: &mut ClusterDraft,
    ledger: &mut Ledger,
) {
    let sections = sections(files, ledger);
    let mut global = Global::default();
    for section in sections
        .iter()
        .filter(|s| s.own.kind == SectionKind::Global)
    {
        for line in section.own.lines {
            global.take(line, ledger);
        }
    }
    let is_export = !global.annotation.is_empty();
    annotated_vips(&mut global.annotation, vips);
    draft
        .groups
        .extend(tables(global.annotation.remove("group")));
    let mut proxies = read(&sections, ledger);
    let own = loopback::OwnPorts::of(&proxies);
    let backends = proxies.iter().filter(|p| p.is_backend);
    let defined = backends.map(|p| p.name).collect();
    let before = proxies.len();
    selected::retain_selected(&mut proxies, ledger);
    if ledger.outline.first_excess().is_some() {
        return;
    }
    // The user may select only sections of keepalived.
    let needs_service = !files.is_empty() && (proxies.len() == before || !proxies.is_empty());
    let proxies = omitted::keep_services(proxies, is_export, ledger);
    let is_backend = proxies.iter().filter(|p| p.is_backend);
    let stick_tables = proxies
        .iter()
        .filter_map(|p| Some((p.name, p.table.as_ref()?)));
    let mut table_users = BTreeMap::new();
    for p in &proxies {
        if let Some(stick) = &p.stick {
            *table_users
                .entry(stick.table.unwrap_or(p.name))
                .or_default() += 1;
        }
    }
    let mut assembler = Assembler {
        proxies: is_backend.map(|p| (p.name, p)).collect(),
        stick_tables: stick_tables.collect(),
        defined,
        table_users,
        global: &global,
        nodes,
        own,
        vips,
        ledger,
        names: NameAllocator::default(),
        reached: BTreeMap::new(),
        tables: BTreeMap::new(),
        sharing: BTreeMap::new(),
        grouped: BTreeSet::new(),
        dns: BTreeSet::new(),
    };
    let mut pending = Vec::new();
    for proxy in proxies.iter().filter(|p| p.is_frontend) {
        assembler.ledger.enter(Some(proxy.at));
        pending.extend(assembler.frontends(proxy));
    }
    for to in pending.iter().map(|w| w.to.backends()) {
        if to.len() > 1 {
            assembler.grouped.extend(to.into_iter().map(str::to_owned));
        }
    }
    for proxy in proxies.iter().filter(|p| p.is_backend) {
        assembler.ledger.enter(Some(proxy.at));
        assembler
            .ledger
            .origin(OutputTable::Backend(clean(proxy.name)), proxy.at);
        draft.backends.extend(assembler.backend(proxy));
    }
    assembler.ledger.enter(None);
    // This comes after the backends, because any refusal ends their search for unread settings, and
    // `--partial` is the way to accept this one. An exported file describes a group anyway.
    for frontend in pending.iter().filter(|_| !is_export) {
        if matches!(&frontend.to, Target::Geo(members) if members.len() > 1) {
            assembler
                .ledger
                .refuse(frontend.at, FAILOVER, FAILOVER_REMEDY);
        }
    }
    let is_empty = pending.is_empty() && !is_export && needs_service;
    groups::resolve_targets(pending, draft, assembler.ledger);
    if is_empty && !assembler.ledger.has_refusals() {
        let message = "the configuration has no service to import";
        let remedy = "pass every file that HAProxy reads, including those with `frontend` and `listen` sections";
        assembler.ledger.refuse_input(None, message, remedy);
    }
    let bindings: u64 = assembler.tables.values().sum();
    cluster_settings(&global, bindings, draft);
}

/// Adds the named virtual IPs from `#@` annotations.
fn annotated_vips(annotation: &mut Table, vips: &mut VipTable) {
    for mut ip in tables(annotation.remove("virtual_ip")) {
        let text = ip.text("address").unwrap_or_default();
        let (address, prefix) = text.split_once('/').unwrap_or((text, ""));
        if let Ok(address) = address.parse() {
            vips.declare(VirtualIp {
                name: clean(ip.text("name").unwrap_or_default()),
                address,
                prefix: prefix.parse().ok(),
            });
            ip.remove("address");
            ip.remove("name");
            vips.keys(address).merge(&ip);
        }
    }
}

fn cluster_settings(global: &Global, bindings: u64, draft: &mut ClusterDraft) {
    // An exported file can have old key names. If it has both names of a key, validation says so.
    let annotation = global.annotation.clone().into_table().to_string();
    let current = crate::value::parse_table(&ha_config::with_current_keys(&annotation));
    draft
        .top
        .merge(current.as_ref().unwrap_or(&global.annotation));
    let mut cluster = match draft.top.remove("cluster") {
        Some(Value::InlineTable(cluster)) => cluster,
        _ => Table::of("name", "site"),
    };
    if bindings > u64::from(BINDINGS_MAX) && !cluster.contains_key("sticky_sessions_max") {
        let max = bindings.min(u64::from(BINDINGS_LIMIT));
        cluster.set(
            "sticky_sessions_max",
            u32::try_from(max).unwrap_or(BINDINGS_LIMIT),
        );
    }
    draft.top.set("cluster", cluster);
}

/// Parses the proxy sections. A name may be used by one frontend and one backend.
fn read<'a>(sections: &[Section<'a>], ledger: &mut Ledger) -> Vec<Proxy<'a>> {
    let mut names: BTreeSet<(bool, String)> = BTreeSet::new();
    let mut found = Vec::new();
    for section in sections
        .iter()
        .filter(|s| s.own.kind != SectionKind::Global)
    {
        let own = section.own;
        let cover = |ledger: &mut Ledger| {
            own.lines
                .iter()
                .for_each(|line| ledger.part_of(line.at, own.at))
        };
        if found.len() >= SECTIONS_MAX {
            let message = format!("the file has more than {SECTIONS_MAX} sections");
            ledger.refuse(own.at, message, "split the file");
            ledger.exceeds_limit = true;
            cover(ledger);
            continue;
        }
        let proxy = proxy(section, ledger);
        if own.kind == SectionKind::Defaults {
            // HAProxy rejects an invalid line even if no section inherits it.
            proxy
                .verdicts
                .iter()
                .for_each(|(_, verdict)| verdict.record_errors(ledger));
            continue;
        }
        let twice = (proxy.is_frontend && !names.insert((true, clean(own.name))))
            | (proxy.is_backend && !names.insert((false, clean(own.name))));
        if twice {
            let message = "another section has the same name";
            ledger.refuse(own.at, message, "rename one of them");
            cover(ledger);
            continue;
        }
        found.push(proxy);
    }
    found
}
