//! Finds the edits that a file would undo. No I/O.
//!
//! An *edit* is a change by a form or an editing command since a file was last applied. A file
//! undoes it if the file has the value from before the edit. The comparison is one of parsed
//! configurations, so the file's layout and notation do not matter.
//!
//! An export from which somebody has deleted an edit equals the old file. While there are edits, an
//! export therefore has a mark, which tells the edits that its author has seen.

use ha_core::model::ClusterConfig;
use ha_core::state::timing::Retiming;
use ha_core::state::{ConfigVersion, Facts};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const MARK: &str = "# Exported from version ";
/// Further changes are only counted.
const NAMED_MAX: usize = 20;

/// The time tells the version from that of another cluster.
pub(super) fn export_mark(version: &ConfigVersion) -> String {
    format!(
        "{MARK}{} ({}). `ha-cli apply` reads this line.",
        version.version, version.at.0
    )
}

/// The text to store. A later export must not inherit the mark.
pub(super) fn without_export_mark(text: &str) -> String {
    let lines = text.split_inclusive('\n');
    lines.filter(|line| !line.starts_with(MARK)).collect()
}

/// Names what the file with this text, configuration and change of the timing would undo.
pub(super) fn edits(
    facts: &Facts,
    text: &str,
    config: &ClusterConfig,
    retiming: Option<Retiming>,
) -> Vec<String> {
    let Some(base) = &facts.edit_base else {
        return Vec::new();
    };
    let mut versions = facts.history.iter().rev();
    let exported = versions.find(|v| text.contains(&export_mark(v)));
    let seen = exported.map_or(0, |v| v.version).max(base.version);
    // The file can be a copy of any version since, which may differ from both ends.
    let unseen = facts.history.iter().filter(|v| v.version >= seen);
    let mut earlier = Vec::from_iter(unseen.clone().map(|v| &v.config));
    if seen == base.version {
        earlier.push(&base.config);
    }
    let active = tree(facts.written());
    let file = tree(config);
    let mut found = BTreeSet::new();
    for before in earlier {
        compare("", [&tree(before), &active, &file], &mut found);
    }
    let mut retimings = unseen
        .filter(|v| v.version > seen)
        .filter_map(|v| v.retiming);
    if retiming.is_some_and(|new| retimings.any(|edit| edit.from == new.to)) {
        found.insert("the change of the timing".to_owned());
    }
    let more = found.len().saturating_sub(NAMED_MAX);
    let mut named = Vec::from_iter(found.into_iter().take(NAMED_MAX));
    named.extend((more > 0).then(|| format!("{more} more")));
    named
}

/// Covers every setting, also those that are added later.
fn tree(config: &ClusterConfig) -> Value {
    serde_json::to_value(config).expect("the keys of a configuration's maps are names or numbers")
}

/// Compares one object before an edit, now, and in the file. `object` is empty for the cluster, and
/// otherwise ends with a space. No value is named, because it can be a credential.
fn compare(object: &str, all: [&Value; 3], found: &mut BTreeSet<String>) {
    for key in keys(all) {
        let values = all.map(|value| &value[key]);
        if let [Some(before), Some(active), Some(file)] = values.map(by_name) {
            for name in before.keys().chain(active.keys()).collect::<BTreeSet<_>>() {
                let part = format!("{object}{} {name}", table(key));
                match [&before, &active, &file].map(|list| list.get(name).copied()) {
                    [None, Some(_), None] => {
                        found.insert(format!("the addition of {part}"));
                    }
                    [Some(_), None, Some(_)] => {
                        found.insert(format!("the removal of {part}"));
                    }
                    [Some(before), Some(active), Some(file)] => {
                        compare(&format!("{part} "), [before, active, file], found);
                    }
                    _ => {}
                }
            }
        } else if is_undone(values) {
            found.insert(format!("the change of {object}{key}"));
        }
    }
}

/// Whether the file has the earlier value of a setting, or of any part of it.
fn is_undone(all: [&Value; 3]) -> bool {
    let [before, active, file] = all;
    if before == active || active == file {
        return false;
    }
    if before == file {
        return true;
    }
    if all.iter().all(|value| value.is_object()) {
        let mut parts = keys(all).into_iter();
        return parts.any(|key| is_undone(all.map(|value| &value[key])));
    }
    let [Some(before), Some(active), Some(file)] = all.map(items) else {
        return false;
    };
    let mut edited = before.symmetric_difference(&active);
    edited.any(|item| file.contains(item) == before.contains(item))
}

fn keys(all: [&Value; 3]) -> BTreeSet<&str> {
    let objects = all.into_iter().filter_map(Value::as_object);
    objects.flat_map(|o| o.keys().map(String::as_str)).collect()
}

/// The objects of a list such as the backends. `None` for any other value.
fn by_name(list: &Value) -> Option<BTreeMap<&str, &Value>> {
    let objects = list.as_array()?.iter();
    objects.map(|o| Some((o["name"].as_str()?, o))).collect()
}

/// The items of a list such as the ports. `None` for any other value.
fn items(list: &Value) -> Option<BTreeSet<String>> {
    Some(list.as_array()?.iter().map(Value::to_string).collect())
}

/// The name in `cluster.toml` of the tables in a list.
fn table(list: &str) -> &str {
    match list {
        "notifies" => "notify",
        "meshes" => "mesh",
        "whens" => "trigger",
        "sames" => "consistency_check",
        other => other.strip_suffix('s').unwrap_or(other),
    }
}
