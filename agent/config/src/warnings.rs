//! Finds lines of a valid file that probably do not mean what their author intended.

use crate::address_faults::MISTYPED;
use crate::agent_file::{AgentConfig, RawAgent};
use crate::cluster_file::{RawCluster, warn_of_damaged_ca, warn_of_direct_size};
use crate::document::{Leaf, leaves};
use crate::old_keys::with_current_keys;
use crate::problems::{BACKSLASH_REMEDY, Checker, has_escaped_path};
use crate::units::NOT_A_DURATION;
use ha_core::base::network::{StrayNetmask, is_mistyped_address};
use ha_core::model::ForwardMode;
use ha_core::state::Facts;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};

/// The keys whose values are labels, and those whose values are node names.
const LABEL_KEYS: &[&str] = &["label", "labels", "of"];
const NODE_KEYS: &[&str] = &["node", "prefer"];
const CASE_REMEDY: &str = "names are case-sensitive, so use one spelling";

/// The node names and labels that exist outside the file.
#[derive(Debug, Default)]
pub struct NodeNames<'a> {
    nodes: BTreeSet<&'a str>,
    labels: BTreeSet<&'a str>,
}

impl<'a> NodeNames<'a> {
    pub fn of_agent(agent: &'a AgentConfig) -> Self {
        let labels = agent.node_labels.labels.iter();
        NodeNames {
            nodes: [agent.name.as_str()].into(),
            labels: labels.map(String::as_str).collect(),
        }
    }

    pub fn of_cluster(facts: &'a Facts) -> Self {
        let labels = facts.node_labels.values().flat_map(|of| &of.labels);
        NodeNames {
            nodes: facts.members.values().map(|m| m.name.as_str()).collect(),
            labels: labels.map(String::as_str).collect(),
        }
    }

    /// Warns about node names, and about labels, that differ from each other only in case.
    pub fn case_warnings(&self) -> Vec<String> {
        let mut found = Vec::new();
        for (kind, names) in [("node names", &self.nodes), ("labels", &self.labels)] {
            let mut seen = BTreeMap::new();
            for name in names {
                if let Some(other) = seen.insert(name.to_ascii_lowercase(), name) {
                    found.push(format!(
                        "the {kind} {other} and {name} differ only in case; {CASE_REMEDY}"
                    ));
                }
            }
        }
        found
    }
}

/// Returns the warnings for a valid `agent.toml`, each with its file and line.
pub fn agent_warnings(file: &str, text: &str) -> Vec<String> {
    warnings::<RawAgent>(file, text, &NodeNames::default())
}

/// Returns the warnings for a valid `cluster.toml`, each with its file and line.
pub fn cluster_warnings(file: &str, text: &str, known: &NodeNames<'_>) -> Vec<String> {
    warnings::<RawCluster>(file, text, known)
}

fn warnings<Raw: DeserializeOwned>(file: &str, text: &str, known: &NodeNames<'_>) -> Vec<String> {
    let text = &with_current_keys(text);
    let mut checker = Checker::new(file, text);
    let leaves = leaves(text);
    warn_of_bare_durations::<Raw>(&mut checker, &leaves);
    warn_of_misread_strings(&mut checker, &leaves);
    warn_of_other_case(&mut checker, &leaves, LABEL_KEYS, &known.labels);
    warn_of_other_case(&mut checker, &leaves, NODE_KEYS, &known.nodes);
    warn_of_damaged_ca(&mut checker, &leaves);
    // Most files do not use direct mode, and need not be parsed again.
    if leaves.iter().any(|l| l.value == ForwardMode::Direct.word()) {
        warn_of_direct_size(&mut checker, text);
    }
    let found = checker.finish(Some(())).err().unwrap_or_default();
    found.0.iter().map(ToString::to_string).collect()
}

fn warn_of_bare_durations<Raw: DeserializeOwned>(checker: &mut Checker<'_>, leaves: &[Leaf]) {
    // The parser's complaint about a probe shows whether its key is a duration, so that no list
    // of such keys has to be maintained.
    let is_duration = |probe: &str| {
        toml::from_str::<Raw>(probe).is_err_and(|e| e.message().contains(NOT_A_DURATION))
    };
    let mut probed = BTreeMap::new();
    for leaf in leaves {
        let Ok(number @ 1..) = leaf.value.trim().parse::<u64>() else {
            continue;
        };
        let known = probed.entry(&leaf.probe);
        if *known.or_insert_with(|| is_duration(&leaf.probe)) {
            let found = format!("{number} without a unit, which means milliseconds");
            let remedy = format!("write \"{number}s\" for seconds, or \"{number}ms\"");
            checker.problem(leaf.span.start, &leaf.key, found, remedy);
        }
    }
}

fn warn_of_misread_strings(checker: &mut Checker<'_>, leaves: &[Leaf]) {
    for Leaf {
        key, span, value, ..
    } in leaves
    {
        let written = checker.text().get(span.clone()).unwrap_or_default();
        // A check's request and reply are full of intended escapes.
        let is_data = key.starts_with("send") || key.starts_with("expect");
        if written.starts_with('"') && !is_data && has_escaped_path(written) {
            checker.problem(span.start, key, written, BACKSLASH_REMEDY);
        }
        if ["mailer", "syslog", "proxy"].contains(&key.as_str())
            && let Some(host) = value
                .split(['/', ':'])
                .find(|part| is_mistyped_address(part))
        {
            checker.problem(
                span.start,
                key,
                format!("{host}, {MISTYPED}"),
                "correct the address",
            );
        }
        // An error in `web.plain` would keep an upgraded agent from starting.
        if key == "plain"
            && let Ok(entry) = value.parse()
            && let Some(stray) = StrayNetmask::find(&[entry])
        {
            let found = format!("the netmask {value} as a separate entry");
            checker.problem(span.start, key, found, stray.remedy());
        }
        // PEM allows either line ending.
        if key != "ca" && written.contains("\r\n") && value.contains("\r\n") {
            let found = "a multi-line string whose value includes the file's CRLF line endings";
            let remedy = r"write the string on one line, with \n or \r\n where it needs them";
            checker.problem(span.start, key, found, remedy);
        }
    }
}

/// Reports the first use of each spelling that differs only in case from a known or earlier one.
fn warn_of_other_case(
    checker: &mut Checker<'_>,
    leaves: &[Leaf],
    keys: &[&str],
    known: &BTreeSet<&str>,
) {
    let folded = known.iter().map(|name| (name.to_ascii_lowercase(), *name));
    let mut first: BTreeMap<String, &str> = folded.collect();
    let mut seen: BTreeSet<&str> = known.iter().copied().collect();
    for leaf in leaves.iter().filter(|l| keys.contains(&l.key.as_str())) {
        let name = leaf.value.as_str();
        let other = *first.entry(name.to_ascii_lowercase()).or_insert(name);
        if seen.insert(name) && other != name {
            let found = format!("{name:?}, which differs only in case from {other:?}");
            checker.problem(leaf.span.start, &leaf.key, found, CASE_REMEDY);
        }
    }
}
