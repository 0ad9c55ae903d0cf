//! Whether two tables mean the same: a key that is left out is what it is by default, and a duration has many spellings.

use crate::value::{Table, Value, read_span};
use std::time::Duration;

/// What keys are when nobody says them.
const USUAL: &[(&str, &str)] = &[
    ("accept_proxy", ""),
    ("allow", ""),
    ("backup", "false"),
    ("balance", "roundrobin"),
    ("by", "client-ip"),
    ("client_fin_timeout", "0"),
    ("client_timeout", "35m"),
    ("close", "rst"),
    ("connect_timeout", "5s"),
    ("deny", ""),
    ("down_for", "0"),
    ("expire", "30m"),
    ("fall", "3"),
    ("forwardfor", "add"),
    ("fullconn", "0"),
    ("http_request_timeout", "10s"),
    ("init_state", "up"),
    ("inter", "2s"),
    ("keepalive", "1m"),
    ("mask", "32"),
    ("maxconn", "0"),
    ("maxqueue", "0"),
    ("method", "GET"),
    ("minconn", "0"),
    ("mode", "tcp"),
    ("on_down", "purge"),
    ("on_up", "keep"),
    ("path", "/"),
    ("redispatch", "true"),
    ("retries", "3"),
    ("rise", "2"),
    ("send_proxy", "off"),
    ("server_close", "false"),
    ("server_fin_timeout", "0"),
    ("server_timeout", "35m"),
    ("slowstart", "0"),
    ("source", "auto"),
    ("spread", "0%"),
    ("status", "200-399"),
    ("udp_timeout", "30s"),
    ("warmup", "0"),
    ("weight", "1"),
];

/// Lists whose order says nothing.
const SETS: [&str; 5] = ["accept_proxy", "allow", "clients", "deny", "listeners"];

/// A value in the one form in which it is compared.
pub(super) fn normal(key: &str, value: &Value) -> Value {
    match value {
        Value::Number(number) => Value::Text(number.to_string()),
        Value::Flag(flag) => Value::Text(flag.to_string()),
        Value::List(list) if list.len() == 1 => normal(key, &list[0]),
        Value::List(list) => {
            let mut list: Vec<Value> = list.iter().map(|v| normal(key, v)).collect();
            if SETS.contains(&key) {
                list.sort_by_key(ToString::to_string);
            }
            Value::List(list)
        }
        Value::Table(table) => {
            let mut keys: Vec<(&str, Value)> =
                table.iter().map(|(k, v)| (k, normal(k, v))).collect();
            keys.retain(|(key, value)| usual(key).as_ref() != Some(value));
            keys.sort_by(|one, other| one.0.cmp(other.0));
            let mut table = Table::default();
            keys.into_iter()
                .for_each(|(key, value)| table.set(key, value));
            Value::Table(table)
        }
        Value::Span(span) => Value::Text(span.as_micros().to_string()),
        Value::Text(text) => match read_span(text, Duration::from_millis(1)) {
            Some(span) if text.ends_with(|c: char| c.is_ascii_alphabetic()) => {
                Value::Text(span.as_micros().to_string())
            }
            _ => value.clone(),
        },
        Value::Other(_) => value.clone(),
    }
}

fn usual(key: &str) -> Option<Value> {
    let (_, text) = USUAL.iter().find(|(known, _)| *known == key)?;
    Some(normal(key, &Value::from(*text)))
}

/// What must be said beside `back` so that it means what `here` means.
pub(super) fn differences(here: &Table, back: &Table) -> Table {
    let mut found = Table::default();
    let meant = |table: &Table, key: &str| {
        let said = table.get(key).map(|value| normal(key, value));
        said.or_else(|| usual(key))
    };
    for (key, value) in here.iter() {
        if meant(here, key) != meant(back, key) {
            found.set(key, value.clone());
        }
    }
    for (key, value) in back.iter().filter(|(key, _)| here.get(key).is_none()) {
        if usual(key).is_some_and(|usual| usual != normal(key, value)) {
            let usual = USUAL.iter().find(|(known, _)| *known == key);
            let text = usual.map_or("", |(_, text)| text);
            found.set(
                key,
                match (text, text.parse::<i64>()) {
                    ("true" | "false", _) => Value::Flag(text == "true"),
                    (_, Ok(number)) => Value::Number(number),
                    _ => Value::from(text),
                },
            );
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(text: &str) -> Table {
        let read: toml::Table = toml::from_str(text).unwrap();
        read.into()
    }

    #[test]
    fn only_what_means_something_else_is_said() {
        let here = table(
            "client_timeout = \"35m\"\nmaxconn = 5\nlisteners = [1, 2]\nbackend = \"b\"\nnew = true",
        );
        let mut back = table("maxconn = 5\nlisteners = [2, 1]\nbackend = \"b\"");
        assert_eq!(differences(&here, &back), table("new = true"));
        back.set("mode", "http");
        back.set("client_timeout", Duration::from_secs(5));
        let expected = table("client_timeout = \"35m\"\nmode = \"tcp\"\nnew = true");
        let found = differences(&here, &back);
        assert!(
            expected
                .iter()
                .all(|(key, value)| found.get(key) == Some(value)),
            "{found}"
        );
        let check = |text: &str| table(&format!("check = {{ {text} }}"));
        for (one, other, same) in [
            ("tcp = 5", "tcp = 5, inter = \"2000ms\", rise = 2", true),
            ("tcp = 5, inter = \"1m\"", "tcp = 5, inter = \"60s\"", true),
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
