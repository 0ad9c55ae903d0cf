//! Adds, changes and removes the servers of a backend.

use crate::draft::{Draft, name_field, named_table, names};
use crate::form::{EditForm, Field, Filled, Input, Place, Result, one_of};
use crate::tree;
use ha_core::model::{ClusterConfig, Server};
use toml_edit::Item;

/// Fields with their keys. A server has exactly one location.
const LOCATIONS: [(&str, &str); 3] = [("node", "node"), ("host", "address"), ("label", "label")];
const OPTIONS: [&str; 5] = ["port", "weight", "warmup", "backup", "backup_server"];

/// How a `[[backend.server]]` defines a server.
enum Origin {
    Own,
    /// By its label, on this node.
    Label(String),
    BackupServer,
}

/// The nodes on which the label of the table `entry` creates a server.
fn labelled_nodes(draft: &Draft, backend: usize, entry: usize) -> Vec<String> {
    let backend = &draft.config.backends[backend];
    let table = &backend.servers[entry];
    let running = draft.members.servers.iter();
    running
        .filter(|[of, ..]| *of == backend.name && table.label.is_some())
        .filter(|[_, name, node]| *name == format!("{}-{node}", table.name))
        .map(|[.., node]| node.clone())
        .collect()
}

/// The table whose label would create the server `name`, and the server's node.
fn by_label(draft: &Draft, backend: usize, name: &str) -> Option<(usize, String)> {
    let tables = names(&draft.document["backend"][backend], "server");
    tables.iter().enumerate().find_map(|(at, table)| {
        let node = name.strip_prefix(table)?.strip_prefix('-')?.to_owned();
        labelled_nodes(draft, backend, at)
            .contains(&node)
            .then_some((at, node))
    })
}

fn find(draft: &Draft, backend: usize, name: &str) -> Result<(usize, Origin)> {
    let tables = names(&draft.document["backend"][backend], "server");
    let index = |name: &str| tables.iter().position(|table| table == name);
    let model = &draft.config.backends[backend];
    let primary = model.servers.iter().find(|s| s.name == name);
    let primary = primary.and_then(|s| index(s.instead_of.as_ref()?));
    let found = index(name)
        .map(|at| (at, Origin::Own))
        .or(primary.map(|at| (at, Origin::BackupServer)))
        .or_else(|| by_label(draft, backend, name).map(|(at, node)| (at, Origin::Label(node))));
    found.ok_or_else(|| {
        let running = draft
            .members
            .servers
            .iter()
            .filter(|[of, ..]| *of == model.name);
        let known = one_of(running.map(|[_, name, _]| name.as_str()));
        Place::Target.error(format!(
            "backend {} has no server {name:?}: {known}",
            model.name
        ))
    })
}

/// A table for the server that the label of `table` creates on `node`.
fn on_node(table: &Item, node: &str) -> Item {
    let mut own = table.clone();
    tree::set(
        &mut own,
        "name",
        Some(format!("{}-{node}", tree::text(table, "name")).into()),
    );
    tree::set(&mut own, "label", None);
    tree::set(&mut own, "node", Some(node.into()));
    own
}

fn fields(draft: &Draft, backend: usize, server: &Item) -> Vec<Field> {
    let defaults = draft.document["backend"][backend].get("default_server");
    let if_empty = |key: &str, usual: &str| {
        let inherited = defaults.and_then(|d| d.get(key)?.as_value());
        format!(
            "Default: {}.",
            inherited.map_or(usual.to_owned(), tree::plain)
        )
    };
    let backup = server
        .get("backup")
        .or(defaults.and_then(|d| d.get("backup")));
    let nodes = draft.members.nodes.iter().map(|n| (n.as_str(), n.as_str()));
    // The label is typed, because it may be that of a node that has not joined yet.
    let labels = match Vec::from_iter(draft.members.labels.iter().map(String::as_str)).join(", ") {
        none if none.is_empty() => none,
        all => format!("Labels in use: {all:.200}."),
    };
    let mut fields = vec![
        Field::new(
            "node",
            "Node",
            Input::choice([("", "None")].into_iter().chain(nodes)),
        )
        .value(tree::text(server, "node"))
        .keys(&["backend.server.node"]),
        Field::new("host", "Address", Input::Text)
            .value(tree::text(server, "address"))
            .help("Instead of a node: the IP address or DNS name of another machine.")
            .keys(&["backend.server.address"]),
        Field::new("label", "Label", Input::Name)
            .help(format!(
                "Instead of one node: every node with this label. {labels}"
            ))
            .value(tree::text(server, "label"))
            .keys(&["backend.server.label"]),
        Field::new("port", "Port", Input::PORT)
            .value(tree::text(server, "port"))
            .help(if_empty("port", "the port that the client connected to"))
            .keys(&["backend.server.port"]),
        Field::new("weight", "Weight", Input::Number { min: 0, max: 256 })
            .value(tree::text(server, "weight"))
            .help(format!(
                "The relative share of new clients. {}",
                if_empty("weight", "1")
            ))
            .keys(&["backend.server.weight"]),
        Field::new("warmup", "Warm-up", Input::Delay)
            .value(tree::text(server, "warmup"))
            .help(format!(
                "How long a restarted server waits for its application after its checks pass, such as 90s. {}",
                if_empty("warmup", "0s")
            ))
            .keys(&["backend.server.warmup"]),
        Field::new("backup", "Backup server", Input::Flag)
            .value(if backup.and_then(Item::as_bool) == Some(true) {
                "1"
            } else {
                ""
            })
            .help("It gets clients only while no other server is usable.")
            .keys(&["backend.server.backup"]),
    ];
    fields.extend(server.get("backup_server").map(|_| {
        Field::new(
            "backup_server",
            "Address and port of its dedicated backup",
            Input::Text,
        )
        .value(tree::text(server, "backup_server"))
        .keys(&["backend.server.backup_server"])
    }));
    fields
}

/// Whether a check or one of its parts has `addr`. A copy would not check the new server.
fn names_a_host(check: &toml_edit::Value) -> bool {
    match (check.as_inline_table(), check.as_array()) {
        (Some(table), _) => table
            .iter()
            .any(|(key, value)| key == "addr" || names_a_host(value)),
        (_, parts) => parts.into_iter().flatten().any(names_a_host),
    }
}

/// A table with the port and the check that all servers of the backend have in common.
fn like_the_others(draft: &Draft, backend: usize, name: &str) -> Item {
    let servers = &draft.config.backends[backend].servers;
    let mut others = servers.iter().filter(|s| s.instead_of.is_none());
    let mut table = named_table(name);
    for (key, is_common) in [
        ("port", others.clone().all(|s| s.port == servers[0].port)),
        ("check", others.all(|s| s.check == servers[0].check)),
    ] {
        let common = draft.document["backend"][backend]["server"][0]
            .get(key)
            .filter(|_| is_common);
        tree::set(
            &mut table,
            key,
            common
                .and_then(|item| item.clone().into_value().ok())
                .filter(|value| !names_a_host(value)),
        );
    }
    table
}

pub fn new_form(draft: &Draft, backend: &str) -> Result<EditForm> {
    let index = draft.backend(backend)?;
    let mut fields = fields(draft, index, &like_the_others(draft, index, ""));
    fields.insert(0, name_field(&["backend.server.name"]));
    Ok(EditForm::new(format!("Add a server to {backend}"), fields))
}

pub fn form(draft: &Draft, backend: &str, name: &str) -> Result<EditForm> {
    let index = draft.backend(backend)?;
    let (at, origin) = find(draft, index, name)?;
    let table = &draft.document["backend"][index]["server"][at];
    let mut form = EditForm::new(
        format!("Change server {backend}/{name}"),
        fields(draft, index, table),
    );
    match origin {
        Origin::Own => {}
        Origin::BackupServer => form.fields.retain(|f| f.name == "backup_server"),
        Origin::Label(node) => {
            form.fields.retain(|f| OPTIONS.contains(&f.name));
            let (label, all) = (tree::text(table, "label"), tree::text(table, "name"));
            form.notes.push(format!("the label {label} creates this server. A change gives {node} an entry of its own. To change all servers of the label that have no entry, edit {backend}/{all}"));
            form.related.push(all);
        }
    }
    Ok(form)
}

fn write(server: &mut Item, input: &Filled) -> Result<()> {
    let is_new =
        |(field, _): &(&str, &str)| input.is_changed(field) && !input.get(field).is_empty();
    let entered: Vec<_> = LOCATIONS.into_iter().filter(is_new).collect();
    if let [(_, new)] = entered[..] {
        for (_, old) in LOCATIONS {
            tree::rename(server, old, new);
        }
    }
    for (field, key) in LOCATIONS {
        // A new location replaces the old one.
        if input.is_changed(field) || !entered.is_empty() {
            tree::set(
                server,
                key,
                input
                    .toml(field)
                    .filter(|_| entered.contains(&(field, key))),
            );
        }
    }
    if LOCATIONS
        .iter()
        .filter(|(_, key)| server.get(key).is_some())
        .count()
        != 1
    {
        return Err(
            Place::Field("node").error("give exactly one of a node, a host address and a label")
        );
    }
    for key in OPTIONS.into_iter().filter(|key| input.is_changed(key)) {
        tree::set(server, key, input.toml(key));
    }
    Ok(())
}

/// The name of the backend's server that has the same location and port as `new`.
fn same_place(draft: &Draft, backend: usize, new: &Item) -> Option<String> {
    let table = &draft.document["backend"][backend];
    let node = tree::text(new, "node");
    names(table, "server")
        .into_iter()
        .enumerate()
        .find_map(|(at, name)| {
            let agrees = |key| tree::text(&table["server"][at], key) == tree::text(new, key);
            if !agrees("port") {
                None
            } else if labelled_nodes(draft, backend, at).contains(&node) {
                Some(format!("{name}-{node}"))
            } else {
                LOCATIONS.iter().all(|(_, key)| agrees(key)).then_some(name)
            }
        })
}

/// Warns if a server's check stays on a port that its clients no longer use. A port that never had
/// clients, such as that of a status page, is deliberate and gets no note.
pub fn check_port_note(
    old: &ClusterConfig,
    new: &ClusterConfig,
    backend: &str,
    name: &str,
) -> Option<String> {
    let before = old.backends.iter().find(|b| b.name == backend)?;
    let after = new.backends.iter().find(|b| b.name == backend)?;
    let server = after
        .servers
        .iter()
        .find(|s| s.name == name && s.track.is_none())?;
    let listeners = Vec::from_iter(new.frontends_of(backend).flat_map(|f| &f.listeners));
    let serves = |s: &Server, port: u16| match s.port {
        Some(own) => own == port,
        None => listeners
            .iter()
            .any(|range| (range.first..=range.last).contains(&port)),
    };
    let parts = server
        .check
        .as_ref()
        .or(after.check.as_ref())?
        .kind
        .leaves();
    let port = parts
        .iter()
        .filter_map(|kind| kind.port())
        .find(|port| !serves(server, *port) && before.servers.iter().any(|s| serves(s, *port)))?;
    Some(format!(
        "the health check still uses port {port}, but server {backend}/{name} gets its clients on another port: change the health check of this server"
    ))
}

pub fn add(draft: &mut Draft, backend: &str, input: &Filled) -> Result<()> {
    let (index, name) = (draft.backend(backend)?, input.get("name"));
    if find(draft, index, name).is_ok() {
        return Err(Place::Field("name").error(format!(
            "backend {backend} already has a server {name}: choose another name"
        )));
    }
    let mut server = like_the_others(draft, index, name);
    let table = &draft.document["backend"][index];
    let is_watched = |t: &Item| t.get("check").or(t.get("track")).is_some();
    if !is_watched(&server)
        && !is_watched(table)
        && !table.get("default_server").is_some_and(is_watched)
    {
        draft.notes.push(format!("the new server has no health check, so it gets clients even while it is down: set a check for backend {backend}"));
    }
    write(&mut server, input)?;
    if let Some(other) = same_place(draft, index, &server) {
        draft.notes.push(format!("server {backend}/{other} is already on that machine and port, so the machine would get two shares of the clients"));
    }
    tree::push(&mut draft.document["backend"][index], "server", server);
    Ok(())
}

pub fn change(draft: &mut Draft, backend: &str, name: &str, input: &Filled) -> Result<()> {
    let index = draft.backend(backend)?;
    let (mut at, origin) = find(draft, index, name)?;
    let backend = &mut draft.document["backend"][index];
    if let Origin::Label(node) = origin
        && input.has_changes()
    {
        // A table of its own takes precedence over the label.
        let own = on_node(&backend["server"][at], &node);
        at += 1;
        tree::insert(backend, "server", at, own);
    }
    write(&mut backend["server"][at], input)
}

pub fn remove(draft: &mut Draft, backend: &str, name: &str) -> Result<()> {
    let index = draft.backend(backend)?;
    if let (at, Origin::BackupServer) = find(draft, index, name)? {
        tree::set(
            &mut draft.document["backend"][index]["server"][at],
            "backup_server",
            None,
        );
        return Ok(());
    }
    if let Some((at, _)) = by_label(draft, index, name) {
        expand_label(draft, index, at);
    }
    let table = &mut draft.document["backend"][index];
    let servers = names(table, "server");
    if servers.len() == 1 {
        return Err(Place::Form.error(format!("{name} is the last server of backend {backend}: add another one first, or remove the service")));
    }
    if let Some(at) = servers.iter().position(|server| server == name) {
        tree::remove(table, "server", at);
    }
    Ok(())
}

/// Replaces a table with a label by one for each of its servers. They keep their names, and thereby
/// their sessions and states.
fn expand_label(draft: &mut Draft, backend: usize, at: usize) {
    let nodes = labelled_nodes(draft, backend, at);
    let backend = &mut draft.document["backend"][backend];
    let (table, taken) = (backend["server"][at].clone(), names(backend, "server"));
    for own in nodes.iter().rev().map(|node| on_node(&table, node)) {
        if !taken.contains(&tree::text(&own, "name")) {
            tree::insert(backend, "server", at + 1, own);
        }
    }
    tree::remove(backend, "server", at);
    let label = tree::text(&table, "label");
    draft.notes.push(format!("the other servers with the label {label} get entries of their own, and a new node with that label no longer becomes a server of this backend"));
}
