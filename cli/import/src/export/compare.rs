//! Compares tables by meaning, ignoring default values and the spelling of durations.

use crate::value::{IntoToml as _, Table, TableExt as _, Value, parse_duration};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// Keys whose lists are unordered.
const SETS: [&str; 6] = [
    "accept_proxy",
    "allow",
    "clients",
    "deny",
    "forwardfor_except",
    "listeners",
];

fn default_value(key: &str) -> Option<Value> {
    static DEFAULTS: LazyLock<BTreeMap<&str, String>> =
        LazyLock::new(|| ha_config::default_values().into_iter().collect());
    let text = DEFAULTS.get(key)?.as_str();
    Some(match (text.parse::<bool>(), text.parse::<u32>()) {
        (Ok(flag), _) => flag.into_toml(),
        (_, Ok(number)) => number.into_toml(),
        _ => text.into_toml(),
    })
}

/// A form that is equal for values with the same meaning.
pub(super) fn canonical(key: &str, value: &Value) -> String {
    let text = match value {
        Value::Array(list) => {
            let mut items: Vec<String> = list.iter().map(|v| canonical(key, v)).collect();
            if SETS.contains(&key) {
                items.sort();
            }
            return match items.len() {
                1 => items.remove(0),
                _ => format!("[{}]", items.join(",")),
            };
        }
        Value::InlineTable(table) => {
            // In a check, these keys do not have the defaults that they have in a backend.
            let is_explicit = |key: &str| matches!(key, "send_proxy" | "connect_timeout");
            let pairs = table
                .iter()
                .filter(|(key, value)| is_explicit(key) || !is_default(key, value));
            let mut pairs: Vec<String> = pairs
                .map(|(k, v)| format!("{k:?}={}", canonical(k, v)))
                .collect();
            pairs.sort();
            return format!("{{{}}}", pairs.join(","));
        }
        Value::String(text) => {
            let text = text.value();
            let has_unit = text.ends_with(|c: char| c.is_ascii_alphabetic());
            let duration = parse_duration(text).filter(|_| has_unit);
            duration.map_or_else(|| text.clone(), |d| d.as_micros().to_string())
        }
        other => other.to_string(),
    };
    format!("{text:?}")
}

pub(super) fn is_default(key: &str, value: &Value) -> bool {
    default_value(key).is_some_and(|default| canonical(key, &default) == canonical(key, value))
}

/// The keys to set in `imported` so that it means the same as `original`.
pub(super) fn differences(original: &Table, imported: &Table) -> Table {
    let mut found = Table::default();
    for (key, value) in original {
        let is_kept = match imported.get(key) {
            Some(other) => canonical(key, value) == canonical(key, other),
            None => is_default(key, value),
        };
        if !is_kept {
            found.set(key, value.clone());
        }
    }
    for (key, value) in imported
        .iter()
        .filter(|(key, _)| original.get(key).is_none())
    {
        if let Some(default) = default_value(key).filter(|_| !is_default(key, value)) {
            found.set(key, default);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn table(text: &str) -> Table {
        crate::value::parse_table(text).unwrap()
    }

    #[test]
    fn only_differences_in_meaning_are_reported() {
        let original = table(
            "client_timeout = \"35m\"\nmaxconn = 5\nlisteners = [1, 2]\nbackend = \"b\"\nnew = true",
        );
        let mut imported = table("maxconn = 5\nlisteners = [2, 1]\nbackend = \"b\"");
        assert_eq!(differences(&original, &imported).pairs(), "new = true");
        imported.set("mode", "http");
        imported.set("client_timeout", Duration::from_secs(5));
        let expected = table("client_timeout = \"35m\"\nmode = \"tcp\"\nnew = true");
        let found = differences(&original, &imported);
        assert!(
            expected
                .iter()
                .all(|(key, value)| found.get(key).map(Value::to_string) == Some(value.to_string())),
            "{found}"
        );
        let check = |text: &str| table(&format!("check = {{ {text} }}"));
        for (one, other, same) in [
            ("tcp = 5", "tcp = 5, inter = \"2000ms\", rise = 2", true),
            ("tcp = 5, inter = \"1m\"", "tcp = 5, inter = \"60s\"", true),
            ("inter = \"1h30m\"", "inter = \"90m\"", true),
            ("tcp = 5", "tcp = 6", false),
        ] {
            assert_eq!(
                differences(&check(one), &check(other)).is_empty(),
                same,
                "{one}"
            );
        }
    }
}
