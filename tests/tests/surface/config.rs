//! Collects the configuration keys and values that `ha-agent check` accepts.

use std::collections::BTreeSet;
use std::fs;

use ha_tests::process::Finished;
use toml::{Table, Value};

use crate::{Items, SNAPSHOT, fixture, run};

const UNKNOWN_KEY: &str = "zzzzzzzzzz";
const UNKNOWN_KEY_ERROR: &str = "found unknown key `";

pub fn collect() -> Items {
    let mut items = Items::new();
    let values: Table = fs::read_to_string(fixture("values.toml"))
        .unwrap()
        .parse()
        .unwrap();
    for file in ["agent", "cluster"] {
        let mut search = KeySearch {
            file,
            items: &mut items,
            plain_keys: BTreeSet::new(),
        };
        search.visit("", "@", "");
        for change in values[file]["changes"].as_str().unwrap().lines() {
            let mut config = values[file]["base"].clone();
            let table: Table = change.replace("; ", "\n").parse().expect(change);
            merge(&mut config, Value::Table(table));
            if check(file, &toml::to_string(&config).unwrap()).code == Some(0) {
                items.insert(format!("value {file}.toml {change}"));
            }
        }
    }
    items
}

/// Finds the keys of one file.
struct KeySearch<'a> {
    file: &'a str,
    items: &'a mut Items,
    /// The keys that hold no table, each with the list of its table's keys. A kind of table can occur
    /// in many places, and every attempt starts the agent.
    plain_keys: BTreeSet<(String, String)>,
}

impl KeySearch<'_> {
    /// Writes an unknown key at the `@` of `template`; the error then lists the keys of that table.
    /// Returns whether the table exists.
    fn visit(&mut self, path: &str, template: &str, parent_keys: &str) -> bool {
        let file = self.file;
        let error = check(file, &template.replace('@', &format!("{UNKNOWN_KEY} = 1"))).stderr;
        if !error.contains(UNKNOWN_KEY_ERROR) {
            return false;
        }
        let (_, keys) = error.trim().rsplit_once(": ").unwrap();
        // A combined health check contains health checks.
        if keys == parent_keys {
            return true;
        }
        let mut accepted = BTreeSet::from_iter(keys.split(", "));
        let prefix = format!("key {file}.toml {path}");
        let released = SNAPSHOT
            .lines()
            .filter_map(|item| item.strip_prefix(&prefix));
        // The error does not list the former name of a key, which an old file can still have.
        for key in released.filter(|key| !key.contains('.')) {
            if !accepted.contains(key) && is_known(file, template, key) {
                accepted.insert(key);
            }
        }
        for key in accepted {
            self.items.insert(format!("key {file}.toml {path}{key}"));
            let key_in_table = (key.to_owned(), keys.to_owned());
            if self.plain_keys.contains(&key_in_table) {
                continue;
            }
            let holds_table = ["{ @ }", "[{ @ }]"].iter().any(|value| {
                let nested = template.replace('@', &format!("{key} = {value}"));
                self.visit(&format!("{path}{key}."), &nested, keys)
            });
            if !holds_table {
                self.plain_keys.insert(key_in_table);
            }
        }
        true
    }
}

/// Whether `key` can stand at the `@` of `template`, with a value of some type.
fn is_known(file: &str, template: &str, key: &str) -> bool {
    let text = template.replace('@', &format!("{key} = 1"));
    !check(file, &text).stderr.contains(UNKNOWN_KEY_ERROR)
}

/// Applies a change. A change to an array of tables applies to its first table.
fn merge(config: &mut Value, change: Value) {
    match (config, change) {
        (Value::Table(table), Value::Table(changes)) => {
            for (key, value) in changes {
                merge(table.entry(key).or_insert(Value::Boolean(false)), value);
            }
        }
        (Value::Array(tables), change @ Value::Table(_)) => merge(&mut tables[0], change),
        (config, change) => *config = change,
    }
}

fn check(file: &str, text: &str) -> Finished {
    let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    fs::write(&path, text).unwrap();
    let flag = if file == "agent" {
        "--config"
    } else {
        "--cluster"
    };
    run("ha-agent", &["check", flag, path.to_str().unwrap()])
}
