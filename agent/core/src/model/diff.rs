//! Describes the differences between two configurations, one line per changed object.
//!
//! The audit log hashes these lines on every node, so the wording of an existing key must never
//! change. [`displayed_changes`] gives the form for people.

mod directory;
mod show;

use crate::base::units::count;
use crate::model::check::CheckKind;
use crate::model::*;
use show::ConfigDisplay;
use std::collections::BTreeMap;
use std::time::Duration;

/// Further lines are only counted.
const CHANGES_MAX: usize = 200;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    Audit,
    Display,
}

/// Like [`changes`], in the terms of the manual.
pub fn displayed_changes(old: &ClusterConfig, new: &ClusterConfig) -> Vec<String> {
    let mut redactor = secrets::Redactor::default();
    let lines = describe(&redactor.config(old), &redactor.config(new), Style::Display);
    lines.iter().map(|line| reword(line)).collect()
}

/// Returns the changes from `old` to `new`, with credentials hidden.
pub fn changes(old: &ClusterConfig, new: &ClusterConfig) -> Vec<String> {
    let mut redactor = secrets::Redactor::default();
    unredacted_changes(&redactor.config(old), &redactor.config(new))
}

/// The changes as the audit log has them before record version 3.
pub fn unredacted_changes(old: &ClusterConfig, new: &ClusterConfig) -> Vec<String> {
    describe(old, new, Style::Audit)
}

fn describe(old: &ClusterConfig, new: &ClusterConfig, style: Style) -> Vec<String> {
    // The first configuration has no earlier cluster settings to compare with.
    let is_first = *old == ClusterConfig::default();
    let mut lines: Vec<String> = of_cluster(old, new)
        .into_iter()
        .filter(|_| !is_first)
        .map(|difference| format!("~ {difference}"))
        .collect();
    // These come early, so that the limit on lines never hides a change of permissions.
    lines.extend(directory::changes(
        old.directory.as_deref(),
        new.directory.as_deref(),
    ));
    compare(
        &mut lines,
        "virtual_ip ",
        (&old.virtual_ips, &new.virtual_ips),
        |v| &v.name,
        |old, new| of_virtual_ip(old, new, style),
    );
    compare(
        &mut lines,
        "frontend ",
        (&old.frontends, &new.frontends),
        |f| &f.name,
        of_frontend,
    );
    let before = by_name(&old.backends, |b| &b.name);
    for b in &new.backends {
        match before.get(b.name.as_str()) {
            None => lines.push(format!("+ backend {} with {}", b.name, size(b, style))),
            Some(o) => {
                let what = format!("server {}/", b.name);
                let servers = (o.servers.as_slice(), b.servers.as_slice());
                compare(
                    &mut lines,
                    &what,
                    servers,
                    |s| &s.name,
                    |old, new| of_server(old, new, style),
                );
                let found = of_backend(o, b, style);
                if !found.is_empty() {
                    lines.push(format!("~ backend {}: {}", b.name, found.join(", ")));
                }
            }
        }
    }
    let now = by_name(&new.backends, |b| &b.name);
    let gone = |o: &&Backend| !now.contains_key(o.name.as_str());
    for o in old.backends.iter().filter(gone) {
        lines.push(format!("- backend {}", o.name));
    }
    let name: fn(&Backend) -> &String = |b| &b.name;
    if in_both(&old.backends, &new.backends, name) != in_both(&new.backends, &old.backends, name) {
        lines.push("~ backend order".to_owned());
    }
    let groups = (old.groups.as_slice(), new.groups.as_slice());
    compare(&mut lines, "group ", groups, |g| &g.name, of_group);
    compare(
        &mut lines,
        "hook ",
        (&old.hooks, &new.hooks),
        |h| &h.name,
        of_hook,
    );
    let triggers = (old.triggers.as_slice(), new.triggers.as_slice());
    compare(&mut lines, "when ", triggers, |w| &w.name, of_trigger);
    let meshes = (old.meshes.as_slice(), new.meshes.as_slice());
    compare(&mut lines, "mesh ", meshes, |m| &m.name, of_mesh);
    let checks = (
        old.consistency_checks.as_slice(),
        new.consistency_checks.as_slice(),
    );
    compare(
        &mut lines,
        "same ",
        checks,
        |s| &s.name,
        of_consistency_check,
    );
    let notifies = (old.notifies.as_slice(), new.notifies.as_slice());
    compare(&mut lines, "notify ", notifies, |n| &n.name, of_notify);
    lines.extend(renamed(old, new));
    let more = lines.len().saturating_sub(CHANGES_MAX);
    if more > 0 {
        lines.truncate(CHANGES_MAX);
        lines.push(format!("and {more} more"));
    }
    lines
}

/// The changed display names of the objects that both configurations have.
fn renamed(old: &ClusterConfig, new: &ClusterConfig) -> Vec<String> {
    let (before, now) = (&old.display_names, &new.display_names);
    let virtual_ips = in_both(&old.virtual_ips, &new.virtual_ips, |v| &v.name);
    let frontends = in_both(&old.frontends, &new.frontends, |f| &f.name);
    let backends = in_both(&old.backends, &new.backends, |b| &b.name);
    let (mut lines, none) = (Vec::new(), Naming::default());
    for (table, names, before, now) in [
        (
            "virtual_ip",
            virtual_ips,
            &before.virtual_ips,
            &now.virtual_ips,
        ),
        ("frontend", frontends, &before.frontends, &now.frontends),
        ("backend", backends, &before.backends, &now.backends),
    ] {
        for name in names {
            let found = of_naming(
                before.get(name).unwrap_or(&none),
                now.get(name).unwrap_or(&none),
            );
            if !found.is_empty() {
                lines.push(format!("~ {table} {name}: {}", found.join(", ")));
            }
        }
    }
    lines
}

/// Counts the servers of a backend. The number that a label selects changes with the members.
fn size(backend: &Backend, style: Style) -> String {
    if style == Style::Audit {
        return format!("{} servers", backend.servers.len());
    }
    let labels = backend.servers.iter().filter_map(|s| s.label.as_ref());
    let each = labels.map(|label| format!("a server on each node with the label {label}"));
    let mut parts: Vec<String> = each.collect();
    let single = backend.servers.len() - parts.len();
    if single > 0 {
        parts.insert(0, count(single as u64, "server"));
    }
    parts.join(" and ")
}

/// Replaces the old names of keys in a line of [`changes`] by the documented ones.
fn reword(line: &str) -> String {
    const PREFIXES: [(&str, &str); 6] = [
        ("when ", "trigger "),
        ("same ", "consistency_check "),
        ("bindings_max:", "sticky_sessions_max:"),
        ("journal.keep:", "history.retention:"),
        ("journal.", "history."),
        ("voter_timeout: as usual", "voter_timeout: default"),
    ];
    let (sign, rest) = line.split_at_checked(2).unwrap_or((line, ""));
    let renamed = |(old, new): &(&str, &str)| Some(format!("{new}{}", rest.strip_prefix(old)?));
    let rest = PREFIXES.iter().find_map(renamed).unwrap_or(rest.to_owned());
    let rest = rest.replace(" at_most: ", " rate_limit: ");
    sign.to_owned() + &rest.replace("-> as usual", "-> default")
}

fn by_name<T>(list: &[T], name: fn(&T) -> &String) -> BTreeMap<&str, &T> {
    // With duplicate names, which validation rejects, the first one wins.
    list.iter().rev().map(|t| (name(t).as_str(), t)).collect()
}

fn compare<T: PartialEq>(
    lines: &mut Vec<String>,
    what: &str,
    (old, new): (&[T], &[T]),
    name: fn(&T) -> &String,
    differences: impl Fn(&T, &T) -> Vec<String>,
) {
    let (before, now) = (by_name(old, name), by_name(new, name));
    for n in new {
        match before.get(name(n).as_str()) {
            None => lines.push(format!("+ {what}{}", name(n))),
            Some(&o) if o != n => lines.push(format!(
                "~ {what}{}: {}",
                name(n),
                differences(o, n).join(", ")
            )),
            Some(_) => {}
        }
    }
    for o in old.iter().filter(|o| !now.contains_key(name(o).as_str())) {
        lines.push(format!("- {what}{}", name(o)));
    }
    if in_both(old, new, name) != in_both(new, old, name) {
        lines.push(format!("~ {}order", what.replace('/', " ")));
    }
}

/// Returns the names that are in both lists, in the order of `list`.
fn in_both<'a, T>(list: &'a [T], other: &[T], name: fn(&T) -> &String) -> Vec<&'a String> {
    let other = by_name(other, name);
    list.iter()
        .map(name)
        .filter(|n| other.contains_key(n.as_str()))
        .collect()
}

/// Defines a function that lists the fields in which two values differ, as `weight: 1 -> 5`. It
/// destructures the value, so a field that is missing here is a compile error.
/// `field("key")` shows a field under another name.
macro_rules! differences {
    ($function:ident $(($style:ident))?, $record:ident {
        $($field:ident $(($key:literal))? as $shown:expr),* $(,)?
    } but $($skipped:ident),*) => {
        fn $function(old: &$record, new: &$record $(, $style: Style)?) -> Vec<String> {
            let $record { $($field: _,)* $($skipped: _,)* } = old;
            let mut found = Vec::new();
            $(if old.$field != new.$field {
                let key = [$($key,)? stringify!($field)][0];
                found.extend($shown(key, &old.$field, &new.$field));
            })*
            found
        }
    };
}

differences!(of_cluster, ClusterConfig {
    name("cluster name") as shown, failback as shown, bindings_max as shown,
    certificate_lifetime as shown, voter_timeout as voter_timeout, journal as journal,
    on_quorum_loss as shown, planned_timing as shown,
    on_move as shown, auto_rebalance as shown, owner_probe as shown, backup as shown,
} but virtual_ips, frontends, backends, groups, hooks, triggers, meshes, consistency_checks, notifies, display_names, directory);
differences!(of_naming, Naming { display_name as shown, port_names as shown } but);
differences!(of_notify, NotifyChannel {
    to as shown, wants("events") as shown, at_most as shown, hours as shown,
    secret as shown, options as channel_options,
} but name);
differences!(of_channel_options, ChannelOptions {
    format as shown, headers as headers, proxy as shown, oauth as shown,
    proxy_user as shown, proxy_secret as shown, framing as shown,
    test_interval as shown,
} but);
differences!(of_group, Group { balance as shown, hold_down as shown, members("member") as shown } but name);
differences!(of_hook, Hook {
    of as shown, label as shown, file as shown, then as shown, wait as shown,
} but name);
differences!(of_trigger, Trigger {
    on as shown, action("do") as shown, undo as shown, label as shown, dry_run as shown,
} but name);
differences!(of_mesh, Mesh { label as shown, ports as shown, within as shown } but name);
differences!(of_consistency_check, ConsistencyCheck { copy as copy, label as shown, every as shown } but name);
differences!(of_virtual_ip(style), VirtualIp {
    address as shown, prefix as shown, floating as |_, old, new| of_floating(old, new, style),
    routing as |_, old, new| of_routing(old, new),
} but name);
differences!(of_routing, Routing { routed as shown, follow_within as follow_within } but);
differences!(of_floating(style), Floating {
    local_ports as shown, check as |key, old, new| check(key, old, new, style), on_all_down as shown, on_gain as shown, on_loss as shown,
    warmup as shown, expected_up as shown,
} but);
differences!(of_frontend, Frontend {
    virtual_ips("virtual_ip") as shown, listeners as shown, backend as shown, maxconn as shown,
    limit as limit, client_timeout as shown, client_fin_timeout as shown, keepalive as shown,
    mode as mode, accept_proxy as shown, udp_timeout as shown, allow as shown, deny as shown,
    log as shown, log_sample as percent, names as shown, forwardfor_except as shown,
    forward as shown,
} but name);
differences!(of_journal, Journal { keep as shown, size as shown, mask_v4 as shown, mask_v6 as shown } but);
differences!(of_limit, ClientLimit { sessions as shown, rate as shown, mask_v4 as shown, mask_v6 as shown } but);
differences!(of_backend(style), Backend {
    balance as shown, persistence as persistence, check as |key, old, new| check(key, old, new, style), on_down as shown, down_for as shown, fullconn as shown,
    connect_timeout as shown, server_timeout as shown, server_fin_timeout as shown, keepalive as shown,
    queue_timeout as shown, maxqueue as shown, retries as shown, redispatch as shown, observe as shown, send_proxy as shown,
    server_close as shown, pins as shown, on_up as shown, source as shown, certificate as shown,
    expected_up as shown, avoid_hung as shown,
} but name, servers);
differences!(of_http, HttpMode { forwardfor as shown, request_timeout("http_request_timeout") as shown } but);
differences!(of_server(style), Server {
    node as shown, label as shown, address as shown, port as shown, weight as shown, backup as shown, maxconn as shown, minconn as shown,
    check as |key, old, new| check(key, old, new, style), track as shown, warmup as shown, slowstart as shown, init_state as shown,
    instead_of as shown, dns_name("DNS name") as shown,
} but name);
differences!(of_persistence, Persistence {
    expire as shown, table as shown, mask_v4 as shown, mask_v6 as shown, mode as shown,
} but);
differences!(of_check(style), Check {
    kind as |key, old, new| check_kind(key, old, new, style),
    inter as shown, fastinter as shown, downinter as shown, timeout as shown, connect_timeout as shown,
    rise as shown, fall as shown, spread as percent, seen_by as shown, addr as shown, agent as shown,
} but);

fn shown<T: ConfigDisplay>(field: &str, old: &T, new: &T) -> Vec<String> {
    vec![format!("{field}: {} -> {}", old.show(), new.show())]
}

fn voter_timeout(field: &str, old: &Option<Duration>, new: &Option<Duration>) -> Vec<String> {
    let words = |d: &Option<Duration>| d.map_or_else(|| "as usual".to_owned(), |d| d.show());
    vec![format!("{field}: {} -> {}", words(old), words(new))]
}

fn follow_within(field: &str, old: &Option<Duration>, new: &Option<Duration>) -> Vec<String> {
    let old = old.unwrap_or(FOLLOW_WITHIN);
    let new = new.unwrap_or(FOLLOW_WITHIN);
    shown(field, &old, &new)
}

fn journal(field: &str, old: &Journal, new: &Journal) -> Vec<String> {
    within(field, of_journal(old, new))
}

fn limit(field: &str, old: &ClientLimit, new: &ClientLimit) -> Vec<String> {
    within(field, of_limit(old, new))
}

fn mode(field: &str, old: &Mode, new: &Mode) -> Vec<String> {
    match (old, new) {
        // The HTTP settings are keys of the frontend itself.
        (Mode::Http(old), Mode::Http(new)) => of_http(old, new),
        _ => shown(field, old, new),
    }
}

fn persistence(field: &str, old: &Option<Persistence>, new: &Option<Persistence>) -> Vec<String> {
    match (old, new) {
        (Some(old), Some(new)) => within(field, of_persistence(old, new)),
        _ => shown(field, old, new),
    }
}

fn check(field: &str, old: &Option<Check>, new: &Option<Check>, style: Style) -> Vec<String> {
    let words = |check: &Option<Check>| match check {
        Some(c) if style == Style::Display => {
            format!("{} every {}", c.kind.with_options(), c.inter.show())
        }
        _ => check.show(),
    };
    match (old, new) {
        (Some(old), Some(new)) => within(field, of_check(old, new, style)),
        _ => vec![format!("{field}: {} -> {}", words(old), words(new))],
    }
}

fn check_kind(field: &str, old: &CheckKind, new: &CheckKind, style: Style) -> Vec<String> {
    let (before, after) = (old.with_options(), new.with_options());
    match style == Style::Display && before != after {
        true => vec![format!("{field}: {before} -> {after}")],
        false => shown(field, old, new),
    }
}

/// The options are keys of the channel itself.
fn channel_options(_: &str, old: &ChannelOptions, new: &ChannelOptions) -> Vec<String> {
    of_channel_options(old, new)
}

/// Omits the values, because a token may have been written in place of `{secret}`, and the audit
/// log is forwarded to other systems.
fn headers(
    field: &str,
    old: &BTreeMap<String, String>,
    new: &BTreeMap<String, String>,
) -> Vec<String> {
    let added = new.keys().filter(|name| !old.contains_key(*name));
    let describe = |name: &String| {
        let change = match (old.get(name), new.get(name)) {
            (before, now) if before == now => return None,
            (None, _) => "added",
            (_, None) => "removed",
            _ => "changed",
        };
        Some(format!("{field}.{name}: {change}"))
    };
    old.keys().chain(added).filter_map(describe).collect()
}

fn percent(field: &str, old: &u8, new: &u8) -> Vec<String> {
    vec![format!("{field}: {old}% -> {new}%")]
}

fn copy(_: &str, old: &DigestSource, new: &DigestSource) -> Vec<String> {
    vec![format!("{old} -> {new}")]
}

fn within(field: &str, differences: Vec<String>) -> Vec<String> {
    let full = |d: String| format!("{field}.{d}");
    differences.into_iter().map(full).collect()
}

#[cfg(test)]
mod tests;
