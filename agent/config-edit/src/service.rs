//! Changes and removes a service: a frontend with its backend or group.

use crate::draft::Draft;
use crate::form::{EditForm, Field, Filled, Input, Place, Result};
use crate::{ports, tree};
use ha_config::cluster_file::DISPLAY_NAME_MAX;
use ha_config::units::RETENTION_MAX_DAYS;
use ha_core::base::time::format_duration;
use ha_core::model::{Frontend, PortRange};

const ALGORITHMS: [(&str, &str); 6] = [
    ("roundrobin", "Round robin"),
    ("leastconn", "Least connections"),
    ("source", "Hash of the client address"),
    ("first", "First available server"),
    ("random", "Random"),
    ("active-passive", "Active/passive"),
];

pub fn ports_field() -> Field {
    Field::new("ports", "Ports", Input::Text)
        .help("For example 515, 9100-9102, udp/161.")
        .keys(&["frontend.listeners", "virtual_ip.local_ports"])
        .required(true)
}

fn find(draft: &Draft, name: &str) -> Result<(usize, Frontend)> {
    let at = draft.find("frontend", "service", name)?;
    Ok((at, draft.config.frontends[at].clone()))
}

pub fn form(draft: &Draft, name: &str) -> Result<EditForm> {
    let (_, frontend) = find(draft, name)?;
    let ports = ports_field().value(ports::show(&frontend.listeners));
    let shown = draft.config.display_names.service_name(name);
    let display_name = Field::new("display_name", "Name", Input::Text)
        .value(shown)
        .help(format!("Commands and metrics keep the identifier {name}."))
        .keys(&["frontend.display_name"]);
    let mut form = EditForm::new(format!("Change service {shown}"), vec![display_name, ports]);
    let Ok(at) = draft.backend(&frontend.backend) else {
        return Ok(form);
    };
    let backend = &draft.config.backends[at];
    let expire = backend
        .persistence
        .as_ref()
        .map(|p| format_duration(p.expire));
    form.fields.extend([
        Field::new("balance", "Load balancing", Input::choice(ALGORITHMS))
            .value(backend.balance.word())
            .keys(&["backend.balance"])
            .required(true),
        Field::new(
            "sticky",
            "Sticky sessions",
            Input::Duration {
                max_days: RETENTION_MAX_DAYS,
            },
        )
        .value(expire.unwrap_or_default())
        .help(
            "How long an idle client keeps its server, such as 30m. An empty field turns them off.",
        )
        .keys(&["backend.persistence", "backend.persistence.expire"]),
        Field::new("stick_table", "Stick table", Input::Name)
            .value(backend.persistence.as_ref().map_or("", |p| &p.table))
            .help("Services with the same table send a client to the same machine.")
            .keys(&["backend.persistence.table"]),
    ]);
    let users = draft
        .config
        .frontends_of(&backend.name)
        .map(|f| f.name.as_str());
    let others: Vec<&str> = users.filter(|other| *other != name).collect();
    if !others.is_empty() {
        form.notes.push(format!(
            "load balancing and sticky sessions are shared with {}",
            others.join(", ")
        ));
    }
    Ok(form)
}

pub fn change(draft: &mut Draft, name: &str, input: &Filled) -> Result<()> {
    let (at, frontend) = find(draft, name)?;
    if input.is_changed("display_name") {
        rename(draft, at, input);
    }
    if input.is_changed("ports") {
        set_ports(draft, at, ports::parse(input.get("ports"))?);
    }
    let Ok(at) = draft.backend(&frontend.backend) else {
        return Ok(());
    };
    if let Some(old) = &draft.config.backends[at].persistence
        && input.get("sticky").is_empty()
    {
        let users =
            Vec::from_iter(draft.users_of_table(&old.table).map(|b| b.name.as_str())).join(", ");
        draft.notes.push(format!("all sticky session settings of this backend are removed, including its place in the stick table {} (used by {users})", old.table));
    }
    let backend = &mut draft.document["backend"][at];
    if input.is_changed("balance") {
        tree::set(backend, "balance", input.toml("balance"));
        tree::set(backend, "hash", None);
    }
    match input.toml("sticky") {
        _ if !input.is_changed("sticky") => {}
        None => tree::set(backend, "persistence", None),
        expire => {
            if backend.get("persistence").is_none() {
                tree::set(backend, "persistence", Some(tree::inline_table()));
            }
            tree::set(&mut backend["persistence"], "expire", expire);
        }
    }
    if input.is_changed("stick_table") {
        match backend.get("persistence") {
            Some(_) => tree::set(
                &mut backend["persistence"],
                "table",
                input.toml("stick_table"),
            ),
            None if input.get("stick_table").is_empty() => {}
            None => return Err(Place::Field("sticky").error("a stick table needs a duration")),
        }
    }
    Ok(())
}

/// A backend that goes by the name of its service is renamed with it.
fn rename(draft: &mut Draft, at: usize, input: &Filled) {
    const KEY: &str = "display_name";
    let (frontend, names) = (&draft.config.frontends[at], &draft.config.display_names);
    let value = input.toml(KEY).filter(|_| input.get(KEY) != frontend.name);
    let is_valid = input.get(KEY).chars().count() <= DISPLAY_NAME_MAX;
    // The parser should report an invalid name only once.
    if is_valid
        && names.backend_name(&frontend.backend) == names.service_name(&frontend.name)
        && let Ok(backend) = draft.backend(&frontend.backend)
    {
        tree::set(&mut draft.document["backend"][backend], KEY, value.clone());
    }
    tree::set(&mut draft.document["frontend"][at], KEY, value);
}

fn set_ports(draft: &mut Draft, at: usize, ranges: Vec<PortRange>) {
    let frontend = &draft.config.frontends[at];
    let gone = ports::without(frontend.listeners.clone(), &ranges);
    let backends = draft
        .config
        .backends
        .iter()
        .filter(|b| b.name == frontend.backend);
    let checks = backends
        .flat_map(|b| &b.check)
        .flat_map(|c| c.kind.leaves());
    for port in checks.filter_map(|kind| kind.port()) {
        if gone.iter().any(|r| r.overlaps(PortRange::tcp(port))) {
            draft
                .notes
                .push(format!("the health check still uses port {port}"));
        }
    }
    let values = ranges.into_iter().map(ports::value).collect();
    tree::set_list(
        &mut draft.document["frontend"][at],
        "listeners",
        values,
        ports::identity,
        |a, b| {
            ports::range(a)
                .zip(ports::range(b))
                .is_some_and(|(a, b)| a.overlaps(b))
        },
    );
}

pub fn add_ports(draft: &mut Draft, name: &str, input: &Filled) -> Result<()> {
    let (at, frontend) = find(draft, name)?;
    let added = ports::without(ports::parse(input.get("ports"))?, &frontend.listeners);
    set_ports(draft, at, [frontend.listeners, added].concat());
    Ok(())
}

pub fn remove_ports(draft: &mut Draft, name: &str, input: &Filled) -> Result<()> {
    let (at, frontend) = find(draft, name)?;
    let gone = ports::parse(input.get("ports"))?;
    if let Some(other) = ports::without(gone.clone(), &frontend.listeners).first() {
        let own = ports::show(&frontend.listeners);
        return Err(Place::Target.error(format!(
            "service {name} has no port {other}: its ports are {own}"
        )));
    }
    let rest = ports::without(frontend.listeners, &gone);
    if rest.is_empty() {
        return Err(Place::Form.error(format!(
            "service {name} would have no port: remove the service instead"
        )));
    }
    set_ports(draft, at, rest);
    Ok(())
}

/// Also removes the group and the backends that nothing else uses.
pub fn remove(draft: &mut Draft, name: &str) -> Result<()> {
    let (_, frontend) = find(draft, name)?;
    let (config, target) = (&draft.config, &frontend.backend);
    let is_unused = |backend: &&String| {
        let other_groups = config.groups.iter().filter(|g| g.name != *target);
        config.frontends_of(backend).all(|f| f.name == name)
            && other_groups
                .flat_map(|g| &g.members)
                .all(|m| m.backend != **backend)
    };
    let group = config.groups.iter().filter(|g| g.name == *target);
    let members = group.flat_map(|g| &g.members).map(|m| &m.backend);
    let unused = members.chain([target]).filter(is_unused);
    let tables = unused.flat_map(|name| [("backend", name), ("group", name)]);
    for (table, name) in tables.chain([("frontend", &frontend.name)]) {
        if let Ok(at) = draft.find(table, table, name) {
            tree::remove(draft.document.as_item_mut(), table, at);
        }
    }
    let ports = ports::show(&frontend.listeners);
    draft.notes.push(format!(
        "the virtual IP will refuse new connections to {ports}"
    ));
    Ok(())
}
