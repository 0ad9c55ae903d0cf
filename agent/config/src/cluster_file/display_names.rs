//! The keys `display_name` and `port_names` of frontends, backends and virtual IPs.

use super::RawCluster;
use crate::document::{Leaf, leaves};
use crate::problems::{Checker, PROBLEMS_MAX, Problems, listed};
use ha_core::base::text::{abbreviated, is_control};
use ha_core::model::{ClusterConfig, DisplayNames, Naming};
use std::collections::{BTreeMap, BTreeSet};
use toml::Spanned;

/// The maximum length of a display name, in characters.
pub const DISPLAY_NAME_MAX: usize = 63;
const PORT_NAMES_MAX: usize = 32;

pub(super) fn parse(checker: &mut Checker<'_>, raw: &RawCluster) -> DisplayNames {
    let (mut names, no_ports) = (DisplayNames::default(), BTreeMap::new());
    for f in raw.frontend.iter() {
        let found = naming(checker, "frontend", f.display_name.as_ref(), &no_ports);
        names
            .frontends
            .extend(found.map(|n| (f.name.get_ref().clone(), n)));
    }
    for b in raw.backend.iter() {
        let found = naming(checker, "backend", b.display_name.as_ref(), &b.port_names);
        names
            .backends
            .extend(found.map(|n| (b.name.get_ref().clone(), n)));
    }
    for v in raw.virtual_ip.iter() {
        let found = naming(
            checker,
            "virtual_ip",
            v.display_name.as_ref(),
            &v.port_names,
        );
        names
            .virtual_ips
            .extend(found.map(|n| (v.name.get_ref().clone(), n)));
    }
    names
}

/// A named port need not be checked, so that a change of the check cannot invalidate the file.
fn naming(
    checker: &mut Checker<'_>,
    table: &str,
    own: Option<&Spanned<String>>,
    ports: &BTreeMap<String, Spanned<String>>,
) -> Option<Naming> {
    let display_name = own.map(|name| text(checker, &format!("{table}.display_name"), name));
    let (key, mut port_names) = (format!("{table}.port_names"), BTreeMap::new());
    if let Some(surplus) = ports.values().nth(PORT_NAMES_MAX) {
        let (found, remedy) = (
            format!("{} names", ports.len()),
            format!("use at most {PORT_NAMES_MAX}"),
        );
        checker.problem(surplus.span().start, &key, found, remedy);
    }
    for (port, name) in ports.iter().take(PORT_NAMES_MAX) {
        match port.parse::<u16>() {
            // Other spellings of a number could name one port twice.
            Ok(number) if !port.starts_with(['0', '+']) => {
                port_names.insert(number, text(checker, &key, name));
            }
            _ => checker.problem(
                name.span().start,
                &key,
                format!("{:?}", abbreviated(port, DISPLAY_NAME_MAX)),
                "write a port from 1 to 65535 before each name, e.g. { 5555 = \"Spooler Controller\" }",
            ),
        }
    }
    let naming = Naming {
        display_name,
        port_names,
    };
    (naming != Naming::default()).then_some(naming)
}

fn text(checker: &mut Checker<'_>, key: &str, raw: &Spanned<String>) -> String {
    let name = raw.get_ref().trim();
    if !(1..=DISPLAY_NAME_MAX).contains(&name.chars().count()) || name.contains(is_control) {
        let found = format!("{:?}", abbreviated(name, DISPLAY_NAME_MAX));
        let remedy = format!("write one line of 1 to {DISPLAY_NAME_MAX} characters");
        checker.problem(raw.span().start, key, found, remedy);
    }
    name.to_owned()
}

/// Finds the services of `new` that share a name, unless they do so in `old` too. The parser accepts
/// them, because earlier releases stored such files.
///
/// # Errors
/// Returns one problem for each such name.
pub fn check_new_service_names(
    file: &str,
    text: &str,
    old: &ClusterConfig,
    new: &ClusterConfig,
) -> Result<(), Problems> {
    let stored = shared_names(old);
    let mut shared = shared_names(new);
    shared.retain(|name, users| !stored.get(name).is_some_and(|known| users.is_subset(known)));
    if shared.is_empty() {
        return Ok(());
    }
    let leaves = leaves(text);
    let mut checker = Checker::new(file, text);
    for (name, users) in shared.iter().take(PROBLEMS_MAX) {
        let leaf = leaves.iter().rfind(|leaf| names_service(leaf, name));
        let found = format!(
            "the name {:?} for more than one service (frontends {})",
            leaf.map_or(name, |leaf| &leaf.value),
            listed(users.iter().copied())
        );
        let at = leaf.map_or(0, |leaf| leaf.span.start);
        let remedy = "choose another name, so that pages and alerts tell the services apart";
        checker.problem(at, "frontend.display_name", found, remedy);
    }
    checker.finish(Some(()))
}

/// The names that several frontends go by, in lower case, each with those frontends.
fn shared_names(config: &ClusterConfig) -> BTreeMap<String, BTreeSet<&str>> {
    let mut users = BTreeMap::<String, BTreeSet<&str>>::new();
    for frontend in &config.frontends {
        let name = config.display_names.service_name(&frontend.name);
        let known = users.entry(name.to_lowercase()).or_default();
        known.insert(&frontend.name);
    }
    users.retain(|_, frontends| frontends.len() > 1);
    users
}

fn names_service(leaf: &Leaf, lower_case: &str) -> bool {
    leaf.key == "display_name"
        && leaf.probe.starts_with("\"frontend\"")
        && leaf.value.trim().to_lowercase() == lower_case
}

#[cfg(test)]
mod tests {
    use super::check_new_service_names;
    use crate::parse_cluster;
    use ha_core::model::diff::displayed_changes;

    fn backend(lines: &str) -> String {
        format!("[[backend]]\nname = 'b'\n{lines}\n[[backend.server]]\nname = 's'\nnode = 'n'")
    }

    /// Nodes restart only what differs in the rest of the configuration.
    #[test]
    fn a_name_changes_nothing_else() {
        let [plain, mut named] = ["", "display_name = 'Büro 1'\nport_names.515 = 'LPD'"]
            .map(|lines| parse_cluster("c", &backend(lines)).unwrap().config);
        assert_eq!(displayed_changes(&plain, &named).len(), 1);
        let names = std::mem::take(&mut named.display_names);
        assert_eq!(names.backend_name("b"), "Büro 1");
        assert_eq!(names.port_name("b", 515), Some("LPD"));
        assert_eq!(named, plain);
    }

    #[test]
    fn only_a_new_duplicate_of_a_service_name_is_a_problem() {
        let site = |second: &str| {
            format!(
                "virtual_ip = [{{ name = 'v', address = '10.0.0.9/24' }}]
frontend = [
{{ name = 'printing', virtual_ip = 'v', listeners = [1], backend = 'b' }},
{{ name = 'scan', virtual_ip = 'v', listeners = [2], backend = 'b', display_name = '{second}' }},
]
{}",
                backend("")
            )
        };
        let text = site("Printing");
        let distinct = parse_cluster("c", &site("Scanning")).unwrap().config;
        let shared = parse_cluster("c", &text).unwrap().config;
        let problems = check_new_service_names("c", &text, &distinct, &shared).unwrap_err();
        assert_eq!(problems.0[0].line, 4, "{problems}");
        assert!(problems.0[0].found.ends_with("(frontends printing, scan)"));
        for new in [&shared, &distinct] {
            assert_eq!(check_new_service_names("c", &text, &shared, new), Ok(()));
        }
    }

    #[test]
    fn an_invalid_name_or_port_is_refused_at_its_line() {
        let long = format!("display_name = '{}'", "x".repeat(64));
        for line in [
            long.as_str(),
            "display_name = ' '",
            "display_name = \"a\\nb\"",
            "port_names.0 = 'a'",
            "port_names.65536 = 'a'",
            "port_names.515 = ''",
        ] {
            let problems = parse_cluster("c", &backend(line)).unwrap_err();
            assert_eq!(problems.0[0].line, 3, "{line}");
        }
    }
}
