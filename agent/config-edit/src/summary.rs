//! States an edit in words. The difference between two files can mislead: to remove one server of
//! a label, an edit adds a table for each of the others.

use crate::form::{EditForm, Field, Filled, Input, words};
use crate::{Job, Setting, channel, ports};
use ha_core::model::secrets::without_query;
use ha_core::model::{ClusterConfig, PortRange};

pub fn of(
    job: &Job,
    form: &EditForm,
    input: &Filled,
    (old, new): (&ClusterConfig, &ClusterConfig),
) -> Vec<String> {
    let mut lines = services(old, new);
    let (name, fields) = (input.get("name"), form.fields.iter());
    match job {
        Job::AddService { .. } if input.get("failover_only").is_empty() => {
            let server = |word: &str| match word.strip_prefix("label:") {
                Some(label) => format!("every node with the label {label}"),
                None => word.to_owned(),
            };
            let servers = listed(words(input.get("servers")).map(server));
            lines.push(format!("+ a server on {servers}"));
        }
        Job::AddService { .. } => {
            lines.push("+ the application's health check to the virtual IP".to_owned())
        }
        Job::AddServer { backend } => {
            lines.push(format!("+ server {backend}/{name}"));
            lines.extend(fields.filter_map(|f| setting(f, input)));
        }
        Job::AddChannel(_) => {
            lines.push(format!("+ alert channel {name}"));
            lines.extend(fields.filter_map(|f| setting(f, input)));
        }
        Job::RemoveServer { backend, name } => lines.push(format!("- server {backend}/{name}")),
        Job::ChangeSetting(Setting::NoDirectory) => {
            lines.push("- the sign-in with Active Directory".to_owned())
        }
        Job::ChangeSetting(Setting::Backups) => {
            let others = fields.filter(|f| f.name != channel::REPEATED_PASSPHRASE);
            lines.extend(others.filter_map(|f| change(f, input)));
        }
        Job::RemoveChannel(name) => lines.push(format!("- alert channel {name}")),
        Job::ChangeService(_) | Job::AddPorts(_) | Job::RemovePorts(_) => {
            let others = fields.filter(|f| f.name != "ports");
            lines.extend(others.filter_map(|f| change(f, input)));
        }
        _ => lines.extend(fields.filter_map(|f| change(f, input))),
    }
    lines
}

/// The services, ports and backends that come and go.
fn services(old: &ClusterConfig, new: &ClusterConfig) -> Vec<String> {
    let mut lines = Vec::new();
    for (sign, preposition, with, other) in [('+', "to", new, old), ('-', "from", old, new)] {
        for frontend in &with.frontends {
            let name = with.display_names.service_name(&frontend.name);
            let own = &frontend.listeners;
            lines.extend(
                match other.frontends.iter().find(|f| f.name == frontend.name) {
                    None => ports_beyond(own, &[])
                        .map(|ports| format!("{sign} service {name} on {ports}")),
                    Some(f) => ports_beyond(own, &f.listeners)
                        .map(|ports| format!("{sign} {ports} {preposition} {name}")),
                },
            );
        }
    }
    for (before, vip) in old.virtual_ips.iter().zip(&new.virtual_ips) {
        let [had, has] = [before, vip].map(|v| v.floating.local_ports.ranges(&[]));
        let added = ports_beyond(&has, &had);
        lines.extend(added.map(|ports| format!("+ {ports} to virtual IP {}", vip.address)));
    }
    for backend in &old.backends {
        if new.backends.iter().all(|b| b.name != backend.name) {
            let name = old.display_names.backend_name(&backend.name);
            lines.push(format!("- backend {name} with its servers"));
        }
    }
    lines
}

/// Names the ports of `ranges` that `known` lacks.
fn ports_beyond(ranges: &[PortRange], known: &[PortRange]) -> Option<String> {
    match ports::without(ranges.to_vec(), known).as_slice() {
        [] => None,
        [one] if one.first == one.last => Some(format!("port {one}")),
        all => Some(format!(
            "ports {}",
            listed(all.iter().map(ToString::to_string))
        )),
    }
}

fn listed(items: impl Iterator<Item = String>) -> String {
    match Vec::from_iter(items).as_slice() {
        [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        all => all.concat(),
    }
}

/// A field of a new object.
fn setting(field: &Field, input: &Filled) -> Option<String> {
    let is_stated = field.name != "name" && !input.get(field.name).is_empty();
    is_stated.then(|| format!("{}: {}", field.label, entered(field, input)))
}

fn change(field: &Field, input: &Filled) -> Option<String> {
    let (label, old, new) = (
        &field.label,
        shown(field, &field.value),
        entered(field, input),
    );
    input
        .is_changed(field.name)
        .then(|| match (old.as_str(), new.as_str()) {
            // The difference is in a hidden part.
            _ if old == new => format!("~ “{label}”"),
            (_, "") => format!("~ “{label}” from {old} to not set"),
            ("", _) => format!("~ “{label}” to {new}"),
            _ => format!("~ “{label}” from {old} to {new}"),
        })
}

fn entered(field: &Field, input: &Filled) -> String {
    match field.name {
        "mailer" => channel::mailer(input),
        name => shown(field, input.get(name)),
    }
}

/// A value as the form shows it, without credentials.
fn shown(field: &Field, value: &str) -> String {
    match &field.input {
        Input::Secret => "hidden".to_owned(),
        Input::Certificates if !value.is_empty() => "the uploaded file".to_owned(),
        Input::Flag if value.is_empty() => "no".to_owned(),
        Input::Flag => "yes".to_owned(),
        Input::Choice(options) => {
            let chosen = options.iter().find(|(option, _)| option == value);
            chosen.map_or(value, |(_, label)| label.as_str()).to_owned()
        }
        _ if field.name == "path" => without_query(value, || "[hidden]".to_owned()),
        _ => value.to_owned(),
    }
}
