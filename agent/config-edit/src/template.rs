//! Adds a service with the frontends and backends of a profile, or in its failover-only form.

use crate::draft::{Draft, names};
use crate::form::{EditForm, Field, Filled, Input, Place, Result, one_of, words};
use crate::service::ports_field;
use crate::{ports, service_name, tree};
use ha_config_profiles::{Profile, Setting, SettingKind};
use std::collections::BTreeSet;
use toml_edit::{DocumentMut, Item};

/// The profile that asks for the ports.
pub const BLANK_PROFILE: &str = "custom";
/// Each ticked box is a value of the HTML form, and their number is limited.
const OFFERED_MAX: usize = 32;
const SERVER_KEYS: &[&str] = &[
    "backend.server",
    "backend.server.name",
    "backend.server.address",
    "backend.server.label",
];

fn find(name: &str) -> Result<Profile> {
    ha_config_profiles::find(name).map_err(|error| Place::Target.error(error.to_string()))
}

/// The other settings describe the cluster, which already exists.
fn is_asked(setting: &Setting) -> bool {
    !matches!(setting.kind, SettingKind::Address | SettingKind::Names) && setting.name != "cluster"
}

pub fn form(draft: &Draft, profile: &str) -> Result<EditForm> {
    let profile = find(profile)?;
    let addresses = draft.config.virtual_ips.iter();
    let addresses =
        Vec::from_iter(addresses.map(|v| (v.name.clone(), format!("{} ({})", v.address, v.name))));
    let Some((first, _)) = addresses.first().cloned() else {
        return Err(Place::Form.error(
            "the cluster has no virtual IP: add a [[virtual_ip]] with `ha-cli config edit`",
        ));
    };
    let suggested = if profile.name == BLANK_PROFILE {
        ""
    } else {
        profile.name
    };
    let has_nodes = profile
        .settings()
        .iter()
        .any(|s| s.kind == SettingKind::Names);
    let servers = match profile.default_labels().first() {
        Some(label) if !has_nodes => format!("label:{label}"),
        _ => draft.members.nodes.join(", "),
    };
    let nodes = draft.members.nodes.iter().map(|n| (n.clone(), n.clone()));
    let labels = draft.members.labels.iter();
    let labels = labels.map(|l| {
        (
            format!("label:{l}"),
            format!("Every node with the label {l}"),
        )
    });
    let offered = nodes.chain(labels).take(OFFERED_MAX).collect();
    let mut fields = vec![
        Field::new("name", "Name", Input::Text)
            .value(suggested)
            .help("For example Office printing.")
            .keys(&[
                "frontend.name",
                "frontend.display_name",
                "backend.name",
                "group.name",
            ])
            .required(true),
    ];
    fields.extend(
        profile
            .settings()
            .into_iter()
            .filter(is_asked)
            .map(setting_field),
    );
    fields.extend([
        Field::new("virtual_ip", "Virtual IP", Input::Choice(addresses))
            .value(first)
            .keys(&["frontend.virtual_ip", "frontend.listeners", "virtual_ip.local_ports"])
            .required(true),
        Field::new("servers", "Servers", Input::List(offered))
            .value(servers)
            .help("IP addresses or full DNS names of machines that are not nodes, separated by commas.")
            .keys(SERVER_KEYS)
            .required(true),
        Field::new("failover_only", "Failover only", Input::Flag)
            .value(if draft.config.is_failover_only() { "1" } else { "" })
            .help("Do not balance: the VIP owner serves all clients, so the name and the servers are not used. Windows nodes in native mode need this. The application must already run.")
            .keys(&["virtual_ip.check"]),
    ]);
    let title = match profile.name {
        BLANK_PROFILE => "Add a service".to_owned(),
        _ => format!("Add {}", profile.title()),
    };
    let mut form = EditForm::new(title, fields);
    form.notes.extend(missing_hooks_note(draft, profile));
    Ok(form)
}

/// An edit cannot add hooks: they would fail until each node had their files and actions.
fn missing_hooks_note(draft: &Draft, profile: Profile) -> Option<String> {
    let mut missing = profile.with_hooks(true).hooks();
    missing.retain(|name| draft.config.hooks.iter().all(|hook| hook.name != *name));
    if missing.is_empty() {
        return None;
    }
    Some(format!(
        "this does not add the profile's hooks ({}), so ha-agent will not update the lists of servers in the application's files. The hooks need settings on each machine: see docs/applications/dispatcher-suite.md#adding-the-hooks-later",
        missing.join(", ")
    ))
}

fn setting_field(setting: Setting) -> Field {
    if setting.name == "ports" {
        return ports_field().help(
            "For example 515, 9100-9102, udp/161. The health check connects to the first TCP port.",
        );
    }
    let mut label = setting.name.replace('_', " ");
    label[..1].make_ascii_uppercase();
    Field::new(setting.name, &label, Input::Text)
        .value(setting.default.unwrap_or_default())
        .help(format!(
            "Enter {}, for example {}.",
            setting.meaning, setting.example
        ))
        .required(true)
}

fn render(profile: Profile, input: &Filled) -> Result<DocumentMut> {
    let mut given = Vec::new();
    for setting in profile.settings() {
        let value = match setting.name {
            "ports" => ports::show(&ports::parse(input.get("ports"))?),
            name if is_asked(&setting) => input.get(name).to_owned(),
            _ => setting.example.to_owned(),
        };
        let value = setting
            .value(Some(&value))
            .map_err(|why| Place::Field(setting.name).error(why.to_string()))?;
        given.push((setting.name.to_owned(), value));
    }
    let text = profile
        .write(&given)
        .map_err(|why| Place::Form.error(why.to_string()))?;
    text.parse::<DocumentMut>()
        .map_err(|why| Place::Form.error(why.message()))
}

pub fn add(draft: &mut Draft, profile: &str, input: &Filled) -> Result<()> {
    let template = render(find(profile)?, input)?;
    match input.get("failover_only") {
        "" => add_balanced(draft, profile, template.as_item(), input)?,
        _ => add_local(draft, template.as_item(), input.get("virtual_ip")),
    }
    Ok(())
}

fn add_local(draft: &mut Draft, template: &Item, virtual_ip: &str) {
    let all = names(draft.document.as_item(), "virtual_ip");
    if let Some(at) = all.iter().position(|name| name == virtual_ip) {
        if draft.document["virtual_ip"][at].get("check").is_some() {
            draft.notes.push(format!("virtual IP {virtual_ip} keeps the intervals of its check and any `warmup`, instead of the profile's (see docs/reference/profiles.md). An `expected_up` applies to the combined check"));
        }
        ha_config_profiles::serve_locally(template, &mut draft.document["virtual_ip"][at]);
    }
    draft.notes.push(format!("the ports and the check become part of virtual IP {virtual_ip}, and all virtual IPs leave a node that fails the check: open the ports in each node's firewall, and change or remove them with `ha-cli config edit`"));
}

fn add_balanced(draft: &mut Draft, profile: &str, template: &Item, input: &Filled) -> Result<()> {
    let typed = input.get("name");
    let identifier = service_name::identifier(draft, typed)?;
    let name = identifier.as_str();
    if name != typed {
        draft
            .notes
            .push(format!("commands and metrics use the identifier {name}"));
    }
    // The template's names stay unless the user has replaced the suggested one.
    let display_name = |table: &str, own: String| match table {
        _ if !own.is_empty() && (typed == profile || table == "backend") => Some(own),
        "frontend" if names(template, table).len() > 1 => Some(service_name::of_part(typed, &own)),
        _ => (name != typed).then(|| typed.to_owned()),
    };
    let renamed = |table: &str, old: String| match names(template, table).len() {
        1 => Some(name.into()),
        _ => Some(format!("{name}-{old}").into()),
    };
    let servers = Vec::from_iter(words(input.get("servers")));
    let labels = servers.iter().filter(|s| s.starts_with("label:")).count();
    let has_node = draft
        .members
        .nodes
        .iter()
        .any(|n| servers.contains(&n.as_str()));
    if labels + usize::from(has_node) > 1 {
        draft.notes.push("a node that matches several of your choices becomes a server for each, and gets that many shares of the clients".to_owned());
    }
    for table in ["frontend", "backend"] {
        for original in tree::list(template, table) {
            let mut copy = original.clone();
            tree::set(
                &mut copy,
                "name",
                renamed(table, tree::text(original, "name")),
            );
            let shown = display_name(table, tree::text(original, "display_name"));
            tree::set(&mut copy, "display_name", shown.map(Into::into));
            if table == "frontend" {
                tree::set(&mut copy, "virtual_ip", input.toml("virtual_ip"));
                tree::set(
                    &mut copy,
                    "backend",
                    renamed("backend", tree::text(original, "backend")),
                );
            } else {
                set_servers(&mut copy, input.get("servers"), &draft.members.nodes)?;
            }
            let stick_table = copy
                .get("persistence")
                .and_then(|p| p.get("table")?.as_str());
            if stick_table.is_some_and(|table| !can_share(draft, table, input.get("servers"))) {
                tree::set(&mut copy["persistence"], "table", Some(name.into()));
            }
            tree::push(draft.document.as_item_mut(), table, copy);
        }
    }
    Ok(())
}

/// Whether the template's stick table is free, or belongs to a backend on the same machines. Paragon
/// and Phoenix share one, so that a client uses one machine for both.
fn can_share(draft: &mut Draft, table: &str, servers: &str) -> bool {
    let Some(other) = draft.users_of_table(table).next() else {
        return true;
    };
    let wanted = BTreeSet::from_iter(words(servers).map(str::to_owned));
    let written = other.servers.iter().filter_map(|s| {
        let label = s.label.as_ref().map(|label| format!("label:{label}"));
        label
            .or(s.node.clone())
            .or(s.dns_name.clone())
            .or(s.address.map(|a| a.to_string()))
    });
    let running = draft
        .members
        .servers
        .iter()
        .filter(|[of, ..]| *of == other.name);
    let is_same =
        wanted == written.collect() || wanted == running.map(|[.., node]| node.clone()).collect();
    let note = match is_same {
        true => format!("sticky sessions are shared with backend {}", other.name),
        false => format!(
            "sticky sessions are not shared with backend {}, which has other servers",
            other.name
        ),
    };
    draft.notes.push(note);
    draft.notes.dedup();
    is_same
}

/// Replaces the servers of a template by copies of its first one.
fn set_servers(backend: &mut Item, list: &str, nodes: &[String]) -> Result<()> {
    let mut model = backend["server"][0].clone();
    tree::set(&mut model, "node", None);
    tree::set(&mut model, "label", None);
    tree::set(backend, "server", None);
    for word in words(list) {
        let (key, value) = match word.strip_prefix("label:") {
            Some(label) => ("label", label),
            None if nodes.iter().any(|node| node == word) => ("node", word),
            None if word.contains(['.', ':']) => ("address", word),
            None => {
                let known = one_of(nodes.iter().map(String::as_str));
                return Err(Place::Field("servers").error(format!(
                    "{word:?} is not a node: {known}, an IP address or a full DNS name"
                )));
            }
        };
        let name = value.replace(
            |c: char| !c.is_ascii_alphanumeric() && !".-".contains(c),
            "_",
        );
        let mut server = model.clone();
        tree::set(&mut server, "name", Some(format!("{name:.63}").into()));
        tree::set(&mut server, key, Some(value.into()));
        tree::push(backend, "server", server);
    }
    match words(list).next() {
        Some(_) => Ok(()),
        None => Err(Place::Field("servers").error("enter at least one server")),
    }
}
