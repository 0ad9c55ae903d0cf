//! The tables of configuration keys, from the doc comments of the structs that `ha-config` parses.

use std::collections::BTreeMap;
use std::fs;

use ha_config::{AgentConfig, parse_cluster};
use ha_test_support::generated::{assert_current, table};

use super::declarations::{Member, first_type, read_tree};
use crate::fixture;
use crate::sources::root;

/// Structs whose keys are all described by another struct.
const SUBSETS: [(&str, &str); 2] = [("RawServerSettings", "RawServer"), ("RawStep", "RawCheck")];

/// The structs of `agent.toml`. All others belong to `cluster.toml`.
const AGENT_TABLES: [&str; 7] = [
    "RawAgent",
    "RawAction",
    "RawBackup",
    "RawFile",
    "RawLog",
    "RawRuntimeSocket",
    "RawWeb",
];

#[test]
fn the_reference_describes_every_key() {
    let mut structs = structs();
    for (subset, whole) in SUBSETS {
        for Key { name, .. } in structs.remove(subset).expect(subset) {
            let is_described = structs[whole].iter().any(|key| key.name == name);
            assert!(is_described, "`{name}` of {subset} is not in {whole}");
        }
    }
    let blocks = structs.iter().map(|(name, keys)| {
        let rows: Vec<_> = keys.iter().map(Key::row).collect();
        (
            name.as_str(),
            table(["key", "default", "description"], &rows),
        )
    });
    let (of_agent, of_cluster): (Vec<_>, Vec<_>) =
        blocks.partition(|(name, _)| AGENT_TABLES.contains(name));
    assert_current("docs/reference/agent-toml.md", "keys", &of_agent);
    assert_current("docs/reference/cluster-toml.md", "keys", &of_cluster);
}

#[test]
fn setting_a_key_to_its_stated_default_changes_nothing() {
    let read = |name| fs::read_to_string(fixture(name)).unwrap();
    let (agent, cluster) = (read("reference/agent.toml"), read("reference/cluster.toml"));
    let parse_agent = |text: &str| AgentConfig::parse("agent.toml", text);
    let parse_cluster = |text: &str| {
        let file = parse_cluster("cluster.toml", text);
        file.map(|file| (file.initial_timing(), file.config))
    };
    let mut wrong = Vec::new();
    for (name, keys) in structs() {
        for line in keys.iter().filter_map(Key::default_line) {
            let mut unchanged = try_line(&agent, &name, &line, parse_agent);
            unchanged.extend(try_line(&cluster, &name, &line, parse_cluster));
            if unchanged.is_empty() {
                wrong.push(format!(
                    "{name}: no table in reference/*.toml accepts {line}"
                ));
            } else if unchanged.contains(&false) {
                wrong.push(format!("{name}: {line} is not the default"));
            }
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

/// Inserts `line` at each comment `# NAME` in turn. For each valid result, returns whether it means
/// the same as `base`.
fn try_line<T: PartialEq>(
    base: &str,
    name: &str,
    line: &str,
    parse: impl Fn(&str) -> Result<T, ha_config::Problems>,
) -> Vec<bool> {
    let expected = parse(base).unwrap();
    base.match_indices(&format!("# {name}\n"))
        .filter_map(|(at, _)| parse(&format!("{}\n{line} {}", &base[..at], &base[at..])).ok())
        .map(|parsed| parsed == expected)
        .collect()
}

struct Key {
    name: String,
    aliases: Vec<String>,
    default: String,
    description: String,
}

impl Key {
    fn of(field: &Member) -> Key {
        let serde = |prefix| {
            let values = field.attributes.split(prefix).skip(1);
            values.map(|rest| rest.split('"').next().unwrap().to_owned())
        };
        let is_optional =
            field.field_type.starts_with("Option<") || field.attributes.contains("default");
        let unstated = if is_optional { "" } else { "required" };
        let stated = field.doc.split_once("Default: ");
        let (description, default) = stated.unwrap_or((&field.doc, unstated));
        Key {
            name: serde("rename = \"").next().unwrap_or(field.name.clone()),
            aliases: serde("alias = \"").collect(),
            default: default.trim_end_matches('.').to_owned(),
            description: description.trim().to_owned(),
        }
    }

    fn row(&self) -> [String; 3] {
        let mut names = format!("`{}`", self.name);
        if !self.aliases.is_empty() {
            names += &format!(" (`{}`)", self.aliases.join("`, `"));
        }
        [names, self.default.clone(), self.description.clone()]
    }

    /// `KEY = DEFAULT`, if the default begins with a TOML value in backticks.
    fn default_line(&self) -> Option<String> {
        let (value, _) = self.default.strip_prefix('`')?.split_once('`')?;
        let line = format!("{} = {value}", self.name);
        line.parse::<toml::Table>().is_ok().then_some(line)
    }
}

/// The keys of each table, by the name of its struct. Every table refuses unknown keys.
fn structs() -> BTreeMap<String, Vec<Key>> {
    let source = read_tree(&root().join("agent/config/src"));
    let mut structs = BTreeMap::new();
    for (name, fields) in source.split("deny_unknown_fields").skip(1).map(first_type) {
        let keys = Vec::from_iter(fields.iter().map(Key::of));
        let previous = structs.insert(name.to_owned(), keys);
        assert!(previous.is_none(), "two structs are named {name}");
    }
    structs
}
