//! Sets up the sign-in with Active Directory. The form takes group names, and the file stores SIDs.

use crate::draft::Draft;
use crate::form::{EditForm, Field, Filled, Input, Place, Result, words};
use crate::tree;
use ha_core::model::directory::{Directory, GROUPS_MAX, GroupMapping, Sid};
use ha_core::state::trust::Access;
use std::collections::{BTreeMap, BTreeSet};
use toml_edit::{Item, Value};

/// The SIDs that a domain controller has found for group names.
pub type GroupSids = BTreeMap<String, Sid>;

const TABLE: &str = "directory";
const HISTORY: &str = "history";
/// The fields that list groups, and the least role that each gives.
const GROUP_FIELDS: [(&str, Access); 4] = [
    ("admin", Access::Admin),
    ("operator", Access::Operator),
    ("viewer", Access::Viewer),
    (HISTORY, Access::Viewer),
];
/// Active Directory allows spaces in a group's name, but neither of these.
const SEPARATORS: [char; 2] = [',', ';'];

pub(crate) fn form(draft: &Draft) -> EditForm {
    let directory = draft.config.directory.as_deref();
    let written = |key| {
        draft
            .document
            .get(TABLE)
            .map(|table| tree::text(table, key))
            .unwrap_or_default()
    };
    let ca = directory.map(|d| String::from_utf8_lossy(&d.ca));
    let groups = |field: &'static str, label| {
        let all = mappings(draft);
        let listed = all
            .iter()
            .filter(|g| g.access.word() == field || (field == HISTORY && g.journal));
        Field::new(field, label, Input::Text)
            .value(Vec::from_iter(listed.map(|g| shown(g, all))).join(", "))
    };
    let fields = vec![
        Field::new("domain", "Domain", Input::Text)
            .value(written("domain"))
            .help("The domain's DNS name, such as example.org.")
            .keys(&["directory.domain"])
            .required(true),
        Field::new("servers", "Domain controllers", Input::Text)
            .value(written("servers"))
            .help("Their full names, such as dc1.example.org, dc2.example.org. Every node must reach them on TCP port 636 (LDAPS).")
            .keys(&["directory.servers"])
            .required(true),
        Field::new("ca", "CA certificate (optional)", Input::Certificates)
            .value(ca.unwrap_or_default())
            .help("The CA that issued the controllers' certificates, as a .cer, .pem or .p7b file. The cluster trusts it only for this sign-in. If this is empty, each node uses the CAs that its operating system trusts.")
            .keys(&["directory.ca"]),
        groups("admin", "Admin groups")
            .help("Names of the domain's security groups, separated by commas. Nested groups count, and the highest role wins."),
        groups("operator", "Operator groups"),
        groups("viewer", "Viewer groups"),
        groups(HISTORY, "Groups that may read the connection history")
            .help("No role includes this permission. A group that is listed only here also gets the viewer role."),
    ];
    EditForm::new("Sign-in with Active Directory".to_owned(), fields)
}

fn mappings<'a>(draft: &'a Draft<'_>) -> &'a [GroupMapping] {
    draft.config.directory.as_deref().map_or(&[], |d| &d.groups)
}

/// The name in the file is free text, so the form shows the SID if the name would be misread.
fn shown<'a>(group: &'a GroupMapping, all: &[GroupMapping]) -> &'a str {
    let name = group.name.as_str();
    let is_unique = all.iter().filter(|other| other.name == name).count() == 1;
    if is_unique && names(name).eq([name]) && Sid::parse(name).is_none() {
        name
    } else {
        &group.sid.0
    }
}

fn names(list: &str) -> impl Iterator<Item = &str> {
    list.split(SEPARATORS)
        .map(str::trim)
        .filter(|name| !name.is_empty())
}

/// A mapped group keeps its SID. Otherwise, any edit could pass its role to another group that has
/// taken its name.
fn known_sid(draft: &Draft, input: &Filled, name: &str) -> Option<Sid> {
    let is_same_domain = |d: &&Directory| d.domain.eq_ignore_ascii_case(input.get("domain"));
    let mapped = || {
        let all = &draft
            .config
            .directory
            .as_deref()
            .filter(is_same_domain)?
            .groups;
        all.iter()
            .find(|g| shown(g, all) == name)
            .map(|g| g.sid.clone())
    };
    Sid::parse(name).or_else(mapped)
}

/// Gives a placeholder SID to each name that a controller must look up.
pub(crate) fn placeholders(draft: &Draft, input: &Filled) -> GroupSids {
    let all = GROUP_FIELDS
        .iter()
        .flat_map(|(field, _)| names(input.get(field)));
    let unknown = BTreeSet::from_iter(all.filter(|name| known_sid(draft, input, name).is_none()));
    let numbered = unknown.into_iter().zip(1000..);
    numbered
        .map(|(name, n)| (name.to_owned(), Sid(format!("S-1-5-21-1-1-1-{n}"))))
        .collect()
}

fn entered_groups(draft: &Draft, input: &Filled, found: &GroupSids) -> Result<Vec<GroupMapping>> {
    let mut groups: Vec<GroupMapping> = Vec::new();
    for (field, access) in GROUP_FIELDS {
        let place = Place::Field(field);
        for name in names(input.get(field)) {
            let Some(sid) = known_sid(draft, input, name).or_else(|| found.get(name).cloned())
            else {
                return Err(place.error(format!("the domain has no security group “{name}”: enter its pre-Windows 2000 name or its SID")));
            };
            if sid.is_too_broad() {
                return Err(place.error(format!("“{name}” would admit too many accounts: create a group for the people who need this access")));
            }
            let journal = field == HISTORY;
            // The fields begin with the highest role, so a group's first entry has its role.
            if let Some(group) = groups.iter_mut().find(|group| group.sid == sid) {
                group.journal |= journal;
                continue;
            }
            let name = if Sid::parse(name).is_some() { "" } else { name };
            groups.push(GroupMapping {
                sid,
                name: name.to_owned(),
                access,
                journal,
            });
        }
    }
    if !(1..=GROUPS_MAX).contains(&groups.len()) {
        return Err(Place::Field("admin").error(format!(
            "enter 1 to {GROUPS_MAX} groups, for this role or another"
        )));
    }
    Ok(groups)
}

pub(crate) fn change(draft: &mut Draft, input: &Filled, found: &GroupSids) -> Result<()> {
    let groups = entered_groups(draft, input, found)?;
    let table = draft.document[TABLE].or_insert(toml_edit::table());
    if input.is_changed("domain") {
        tree::set(table, "domain", input.toml("domain"));
    }
    if input.is_changed("servers") {
        let servers = words(input.get("servers"));
        // The order matters, and `set_list` would keep the old one.
        tree::set(table, "servers", Some(Value::from_iter(servers)));
    }
    if input.is_changed("ca") {
        tree::set(table, "ca", input.toml("ca"));
    }
    write_groups(table, groups);
    Ok(())
}

/// A group that stays keeps its table, and with it its comments.
fn write_groups(table: &mut Item, mut groups: Vec<GroupMapping>) {
    for at in (0..tree::list(table, "group").count()).rev() {
        let sid = Sid::parse(&tree::text(&table["group"][at], "sid"));
        match groups.iter().position(|g| Some(&g.sid) == sid.as_ref()) {
            Some(kept) => write_group(&mut table["group"][at], &groups.remove(kept)),
            None => tree::remove(table, "group", at),
        }
    }
    for group in groups {
        let mut entry = toml_edit::table();
        write_group(&mut entry, &group);
        tree::push(table, "group", entry);
    }
}

fn write_group(entry: &mut Item, group: &GroupMapping) {
    for (key, value) in [
        ("name", group.name.as_str()),
        ("sid", group.sid.0.as_str()),
        ("role", group.access.word()),
    ] {
        if !value.is_empty() && tree::text(entry, key) != value {
            tree::set(entry, key, Some(value.into()));
        }
    }
    if entry.get(HISTORY).and_then(Item::as_bool).unwrap_or(false) != group.journal {
        tree::set(entry, HISTORY, Some(group.journal.into()));
    }
}

pub(crate) fn remove(draft: &mut Draft) {
    tree::set(draft.document.as_item_mut(), TABLE, None);
}
