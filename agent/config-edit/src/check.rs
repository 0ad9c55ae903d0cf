//! Sets and removes the health check of a backend or of one server.

use crate::draft::{Draft, names};
use crate::form::{EditForm, Field, Filled, Input, Place, Result, one_of, words};
use crate::tree;
use ha_config::cluster_file::kind_options;
use ha_core::base::time::format_duration;
use ha_core::model::Check;
use ha_core::model::check::KindName;
use toml_edit::{Item, Value};

const KINDS: [(&str, &str); 7] = [
    ("none", "No check of its own"),
    ("tcp", "TCP connection"),
    ("http", "HTTP request"),
    ("https", "HTTPS request"),
    ("tls", "TLS handshake"),
    ("icmp", "Ping"),
    ("service", "Windows or systemd service"),
];
/// Each field with the spellings of its key.
const SCHEDULE: [(&str, [&str; 3]); 3] = [
    ("interval", ["inter", "interval", "probe_interval"]),
    ("fall", ["fall", "fail_detect_count", "faildetect"]),
    ("rise", ["rise", "pass_detect_count", "passdetect_count"]),
];

/// The table that has the check, or that gets it.
fn owner<'a>(draft: &'a mut Draft, backend: &str, server: Option<&str>) -> Result<&'a mut Item> {
    let at = draft.backend(backend)?;
    let table = &mut draft.document["backend"][at];
    let Some(server) = server else {
        let has_default = table
            .get("default_server")
            .is_some_and(|d| d.get("check").is_some());
        return Ok(if has_default {
            &mut table["default_server"]
        } else {
            table
        });
    };
    let servers = names(table, "server");
    let at = servers
        .iter()
        .position(|name| name == server)
        .ok_or_else(|| {
            let known = one_of(servers.iter().map(String::as_str));
            Place::Target.error(format!(
                "backend {backend} has no server entry {server:?}: {known}"
            ))
        })?;
    Ok(&mut table["server"][at])
}

/// The check that applies, which for a server without one is a copy of the backend's.
fn effective(draft: &mut Draft, backend: &str, server: Option<&str>) -> Result<Item> {
    let own = owner(draft, backend, server)?.get("check").cloned();
    let check = own.or(owner(draft, backend, None)?.get("check").cloned());
    Ok(check.unwrap_or_default())
}

/// The place of the only HTTP or HTTPS part of a combined check.
fn http_part(check: &Item) -> Option<(&'static str, usize)> {
    let key = kind_key(check);
    let mut found = tree::list(check, key)
        .enumerate()
        .filter(|(_, part)| options_of(kind_key(part)).contains(&"path"));
    let (at, _) = found.next()?;
    found.next().is_none().then_some((key, at))
}

/// The key that names a check's kind.
fn kind_key(check: &Item) -> &'static str {
    KindName::KNOWN
        .iter()
        .filter(|kind| kind_options(**kind).is_some())
        .map(|kind| kind.word())
        .find(|kind| check.get(kind).is_some())
        .unwrap_or("tcp")
}

fn options_of(kind: &str) -> &'static [&'static str] {
    KindName::from_word(kind)
        .and_then(kind_options)
        .unwrap_or_default()
}

fn has_a_port(kind: &str) -> bool {
    KindName::from_word(kind).is_some_and(KindName::has_a_port)
}

/// The kind and the ports for the form, in which `all` of TCP checks is TCP with several ports.
fn kind_and_ports(check: &Item) -> (&'static str, String) {
    let ports: Vec<String> = tree::list(check, "all")
        .map(|part| tree::text(part, "tcp"))
        .collect();
    match kind_key(check) {
        _ if check.is_none() => ("none", String::new()),
        "all" if !ports.contains(&String::new()) => ("tcp", ports.join(", ")),
        kind if has_a_port(kind) => (kind, tree::text(check, kind)),
        kind => (kind, String::new()),
    }
}

fn spelling(check: &Item, keys: [&'static str; 3]) -> &'static str {
    keys.into_iter()
        .find(|key| check.get(key).is_some())
        .unwrap_or(keys[0])
}

pub fn form(draft: &mut Draft, backend: &str, server: Option<&str>) -> Result<EditForm> {
    let check = effective(draft, backend, server)?;
    let with_path = http_part(&check).map_or(&check, |(key, at)| &check[key][at]);
    let (kind, ports) = kind_and_ports(&check);
    let [interval, fall, rise] =
        SCHEDULE.map(|(_, keys)| tree::text(&check, spelling(&check, keys)));
    let (default, count) = (Check::default(), Input::Number { min: 1, max: 1000 });
    let combined = [
        ("all", "All of several checks"),
        ("any", "Any of several checks"),
    ];
    let kinds = KINDS
        .into_iter()
        .chain(combined.into_iter().filter(|(k, _)| *k == kind));
    let mut fields = vec![
        Field::new("kind", "Kind", Input::choice(kinds))
            .value(kind)
            .keys(&["backend.check"])
            .required(true),
        Field::new("ports", "Ports", Input::Text)
            .value(ports)
            .help("A TCP check can have several ports, which must all answer.")
            .keys(&["backend.check.all"]),
        Field::new("path", "Path", Input::Text)
            .value(tree::text(with_path, "path"))
            .help("For HTTP and HTTPS, such as /health.")
            .keys(&["backend.check.path"]),
        Field::new("service", "Service name", Input::Text)
            .value(tree::text(&check, "service"))
            .help("For a service check, such as Spooler.")
            .keys(&["backend.check.service"]),
        Field::new("interval", "Interval", Input::Duration { max_days: 24 })
            .value(interval)
            .help(format!("Default: {}.", format_duration(default.inter))),
        Field::new("fall", "Failures until a server is down", count.clone())
            .value(fall)
            .help(format!("Default: {}.", default.fall)),
        Field::new("rise", "Successes until it is up again", count)
            .value(rise)
            .help(format!("Default: {}.", default.rise)),
    ];
    for field in &mut fields {
        let choices = KINDS.into_iter().map(|(choice, _)| choice).chain([kind]);
        // Another kind replaces all parts of a combined check.
        let has_http_part = |choice: &str| choice == kind && http_part(&check).is_some();
        let kinds = choices.filter(|choice| applies(field.name, choice, has_http_part(choice)));
        field.kinds = Some(kinds.collect());
    }
    let display_name = tree::text(
        &draft.document["backend"][draft.backend(backend)?],
        "display_name",
    );
    let subject = match server {
        Some(server) => format!("{backend}/{server}"),
        None if display_name.is_empty() => backend.to_owned(),
        None => display_name,
    };
    let mut form = EditForm::new(format!("Change the health check of {subject}"), fields);
    let servers = tree::list(
        &draft.document["backend"][draft.backend(backend)?],
        "server",
    );
    let own = servers.filter(|s| server.is_none() && s.get("check").is_some());
    let own: Vec<String> = own.map(|s| tree::text(s, "name")).collect();
    if !own.is_empty() {
        form.notes.push(format!(
            "these servers keep a check of their own: {}",
            own.join(", ")
        ));
        form.related = own;
    }
    Ok(form)
}

/// Whether a check of this kind uses the field.
fn applies(field: &str, kind: &str, has_http_part: bool) -> bool {
    match field {
        "kind" => true,
        "ports" => has_a_port(kind),
        "path" => has_http_part || options_of(kind).contains(&"path"),
        "service" => kind == "service",
        _ => kind != "none",
    }
}

/// Refuses new input that the kind would ignore.
fn check_relevance(kind: &str, has_http_part: bool, input: &Filled) -> Result<()> {
    for field in ["ports", "path", "service"]
        .into_iter()
        .chain(SCHEDULE.map(|(field, _)| field))
    {
        let is_new = input.is_changed(field) && !input.get(field).is_empty();
        if is_new && !applies(field, kind, has_http_part) {
            return Err(Place::Field(field).error(format!("this does not apply to the kind `{kind}`: choose another kind, or use `ha-cli config edit`")));
        }
    }
    Ok(())
}

pub fn change(
    draft: &mut Draft,
    backend: &str,
    server: Option<&str>,
    input: &Filled,
) -> Result<()> {
    if !input.has_changes() {
        return Ok(());
    }
    let current = effective(draft, backend, server)?;
    let part = http_part(&current).filter(|_| !input.is_changed("kind"));
    if input.is_changed("kind") && tree::list(&current, kind_key(&current)).count() > 0 {
        draft
            .notes
            .push("all parts of the combined check are removed, with their options".to_owned());
    }
    let (owner, kind) = (owner(draft, backend, server)?, input.get("kind"));
    check_relevance(kind, part.is_some(), input)?;
    if kind == "none" {
        tree::set(owner, "check", None);
        return Ok(());
    }
    if owner.get("check").is_none() {
        tree::set(
            owner,
            "check",
            Some(
                current
                    .into_value()
                    .unwrap_or_else(|_| tree::inline_table()),
            ),
        );
    }
    let (check, is_new_kind) = (&mut owner["check"], input.is_changed("kind"));
    let mut dropped = Vec::new();
    if is_new_kind {
        let old = kind_key(check);
        dropped.extend(options_of(old).iter().copied());
        dropped.retain(|key| check.get(key).is_some() && !options_of(kind).contains(key));
        dropped.iter().for_each(|key| tree::set(check, key, None));
        tree::rename(check, old, kind);
    }
    let is_due = |field| is_new_kind || input.is_changed(field);
    use KindName::*;
    match KindName::from_word(kind) {
        Some(Icmp) => tree::set(check, kind, Some(true.into())),
        Some(Service) if is_due("service") => {
            tree::set(check, kind, Some(input.get("service").into()))
        }
        Some(Tcp | Exchange | Http | Https | Tls | TlsHello | Udp) => {
            if is_due("ports") {
                set_ports(check, kind, input.get("ports"))?;
            }
        }
        Some(Service | Command | Always | All | Any | Agent | Connect) | None => {}
    }
    match part {
        Some((key, at)) if is_due("path") => {
            tree::set(&mut check[key][at], "path", input.toml("path"))
        }
        None if is_due("path") && options_of(kind).contains(&"path") => {
            tree::set(check, "path", input.toml("path"))
        }
        _ => {}
    }
    for (field, keys) in SCHEDULE {
        if input.is_changed(field) {
            tree::set(check, spelling(check, keys), input.toml(field));
        }
    }
    // A table of dotted keys would vanish with its last key.
    if check
        .as_table_like()
        .is_some_and(|t| t.is_dotted() && t.is_empty())
    {
        tree::set(owner, "check", Some(tree::inline_table()));
    }
    let note =
        |key| format!("the option `{key}` is removed, because a {kind} check does not have it");
    draft.notes.extend(dropped.into_iter().map(note));
    Ok(())
}

fn set_ports(check: &mut Item, kind: &str, list: &str) -> Result<()> {
    let port = |word: &str| {
        word.parse::<i64>()
            .ok()
            .filter(|port| (1..=65535).contains(port))
    };
    let ports: Vec<i64> = words(list)
        .map(port)
        .collect::<Option<_>>()
        .unwrap_or_default();
    match ports[..] {
        [port] if check.get("all").is_none() => tree::set(check, kind, Some(port.into())),
        [_, ..] if kind == "tcp" => set_tcp_parts(check, &ports),
        _ => {
            return Err(Place::Field("ports")
                .error("enter a port from 1 to 65535, or for TCP a list such as 515, 9100"));
        }
    }
    Ok(())
}

/// A new part gets the options of the first one.
fn set_tcp_parts(check: &mut Item, ports: &[i64]) {
    let first = tree::list(check, "all").next().cloned();
    let mut model = first.unwrap_or_else(|| {
        let mut part = Item::from(tree::inline_table());
        // The placeholder makes the port the first key of each part.
        tree::set(&mut part, "tcp", Some(true.into()));
        tree::rename(check, "tcp", "all");
        for key in options_of("tcp") {
            tree::set(
                &mut part,
                key,
                check.get(key).and_then(Item::as_value).cloned(),
            );
            tree::set(check, key, None);
        }
        tree::set(check, "all", Some(Value::Array(toml_edit::Array::new())));
        part
    });
    let had: Vec<i64> = tree::list(check, "all")
        .filter_map(|p| p.get("tcp")?.as_integer())
        .collect();
    for port in ports.iter().filter(|port| !had.contains(port)) {
        tree::set(&mut model, "tcp", Some((*port).into()));
        tree::push(check, "all", model.clone());
    }
    for at in (0..had.len()).rev().filter(|at| !ports.contains(&had[*at])) {
        tree::remove(check, "all", at);
    }
}
