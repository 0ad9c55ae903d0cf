//! Describes the changes of `[directory]`.

use crate::model::directory::{Directory, GroupMapping};

pub(super) fn changes(old: Option<&Directory>, new: Option<&Directory>) -> Vec<String> {
    let mut lines = Vec::from_iter(line("directory", old.map(connection), new.map(connection)));
    if let (Some(old), Some(new)) = (old, new)
        && old.ca != new.ca
    {
        lines.push("~ directory.ca: changed".to_owned());
    }
    let old_groups = old.into_iter().flat_map(|old| &old.groups);
    let removed =
        old_groups.filter(|group| new.is_none_or(|new| new.mapping(&group.sid).is_none()));
    for group in new.into_iter().flat_map(|new| &new.groups).chain(removed) {
        let [before, now] = [old, new].map(|side| side?.mapping(&group.sid).map(permissions));
        lines.extend(line(&format!("directory.group {}", group.sid), before, now));
    }
    if lines.is_empty() && old != new {
        lines.push("~ directory.group order".to_owned());
    }
    lines
}

fn line(what: &str, old: Option<String>, new: Option<String>) -> Option<String> {
    match (old, new) {
        (None, Some(new)) => Some(format!("+ {what}: {new}")),
        (Some(old), None) => Some(format!("- {what}: {old}")),
        (Some(old), Some(new)) if old != new => Some(format!("~ {what}: {old} -> {new}")),
        _ => None,
    }
}

fn connection(directory: &Directory) -> String {
    let servers = Vec::from_iter(directory.servers.iter().map(ToString::to_string));
    let ca = if directory.ca.is_empty() {
        ""
    } else {
        " with its own CA"
    };
    format!("{} at [{}]{ca}", directory.domain, servers.join(", "))
}

fn permissions(group: &GroupMapping) -> String {
    let mut text = group.access.word().to_owned();
    if group.journal {
        text += " with history";
    }
    if !group.name.is_empty() {
        text += &format!(" for \"{}\"", group.name);
    }
    text
}
