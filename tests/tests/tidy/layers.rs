//! Checks the direction of dependencies between crates, and between the modules of a crate.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use super::{none, root, sources};

/// The layers of `ha-core`. Each may use only those before it.
const CORE_LAYERS: [&str; 5] = ["base", "model", "state", "routing", "control"];

/// The workspace crates and [`WATCHED`] libraries that each crate may depend on.
const ALLOWED: &str = "
    agent/core:
    agent/manual:
    agent/certificates: rustls
    agent/config-profiles: ha-core
    agent/vip-packet-tcp: tokio
    agent/os: ha-core tokio
    agent/format: ha-core
    agent/hook-files: ha-os
    agent/config: ha-certificates ha-core ha-hook-files ha-os
    agent/connection-history: ha-core ha-os
    agent/node: ha-core ha-format openraft openraft-rt tokio
    agent/proxy: ha-core ha-os ha-vip-packet ha-vip-packet-tcp libc socket2 tokio
    agent/vip: ha-core
    agent/vip-kernel: ha-core ha-vip libc netlink-sys socket2 tokio
    agent/vip-packet: ha-core ha-os ha-vip ha-vip-packet-tcp libc socket2 tokio
    agent/vip-native: ha-core ha-os ha-vip-packet ha-vip tokio
    agent/health-check: ha-certificates ha-core ha-os hyper libc rustls socket2 tokio
    agent/notify: ha-certificates ha-core ha-os rustls tokio ureq
    agent/directory: ha-certificates ha-core ha-health-check ha-os ldap3 rustls tokio
    agent/trust: ha-certificates ha-core ha-os rustls tokio
    agent/config-edit: ha-config ha-core ha-config-profiles
    agent/admin-client: ha-config ha-core ha-os ha-proto tokio tonic
    agent/web: ha-certificates ha-config ha-core ha-config-edit ha-os ha-config-profiles ha-proto ha-admin-client hyper tokio tonic
    agent/node-store: ha-core ha-node ha-os ha-format ha-trust sled
    agent/node-transport: ha-core ha-node ha-os ha-proto ha-trust socket2 tokio tonic
    agent/api: ha-health-check ha-config ha-core ha-connection-history ha-node ha-notify ha-os ha-config-profiles ha-proto ha-format \
        ha-admin-client ha-directory ha-node-transport ha-trust ha-web openraft-rt-tokio tokio tonic
    agent/node-host: ha-vip-kernel ha-health-check ha-config ha-core ha-vip-native ha-node ha-os ha-vip-packet ha-proxy \
        ha-vip ha-node-transport ha-trust openraft-rt-tokio socket2 tokio libc
    agent/setup-bootstrap: ha-config ha-core ha-node-host ha-node ha-os ha-proto ha-format ha-node-store ha-node-transport \
        ha-trust tokio tonic
    agent/setup-migrate: ha-setup-bootstrap ha-core ha-node ha-os ha-format ha-node-store ha-trust
    agent/setup: ha-vip-kernel ha-setup-bootstrap ha-health-check ha-config ha-core ha-hook-files ha-node-host ha-vip-native \
        ha-os ha-vip-packet ha-config-profiles ha-proto ha-proxy ha-vip ha-node-transport ha-trust tokio tonic \
        ha-format ha-setup-migrate libc
    agent/vip-selftest: ha-health-check ha-core ha-vip-native ha-os ha-vip-packet ha-vip ha-setup socket2 tokio
    cli/import: ha-config ha-core
    cli: ha-certificates ha-config ha-core ha-config-edit ha-import ha-os ha-config-profiles ha-proto ha-admin-client ha-trust ha-version hyper tokio tonic
    simulations: ha-api ha-config ha-core ha-node ha-config-profiles ha-format openraft openraft-rt openraft-rt-tokio tokio";

/// Libraries that perform I/O.
const WATCHED: &str = "hyper ldap3 libc netlink-sys openraft openraft-rt openraft-rt-tokio rustls sled socket2 tokio tonic ureq";

/// The data plane is checked for cycles file by file, the other crates by top-level module.
const PROXY: &str = "agent/proxy/src/";

/// The modules that each module imports.
type Imports = BTreeMap<String, BTreeSet<String>>;

fn crates() -> impl Iterator<Item = (&'static str, &'static str)> {
    let rows = ALLOWED.trim().lines();
    rows.map(|row| row.trim().split_once(':').unwrap())
}

/// The lines of a file before its test module, without comments.
fn product_code(text: &str) -> impl Iterator<Item = &str> {
    let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let lines = product.lines().map(str::trim);
    lines.filter(|line| !line.starts_with("//"))
}

/// The identifiers that follow `prefix` in a line.
fn names_after<'a>(line: &'a str, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    let is_separator = |c: char| !c.is_alphanumeric() && c != '_';
    let rests = line.split(prefix).skip(1);
    rests.filter_map(move |rest| rest.split(is_separator).next())
}

/// The imports between the top-level modules in `dir`, whose paths begin with `prefix`.
fn top_level_imports(dir: &str, prefix: &str) -> Imports {
    let mut imports = Imports::new();
    for (path, text) in sources() {
        let Some(name) = path
            .strip_prefix(dir)
            .and_then(|p| p.split(['/', '.']).next())
        else {
            continue;
        };
        if !path[dir.len()..].contains("test") {
            let used = product_code(&text).flat_map(|line| names_after(line, prefix));
            let others = used.filter(|used| *used != name).map(str::to_owned);
            imports.entry(name.to_owned()).or_default().extend(others);
        }
    }
    assert!(!imports.is_empty(), "{dir} has no sources");
    imports
}

/// The imports between the files of the proxy. A module is named by its path, as `tcp::accept`.
fn proxy_imports() -> Imports {
    let module = |(path, text): (String, String)| {
        let name = path.strip_prefix(PROXY)?.strip_suffix(".rs")?;
        let name = name.strip_suffix("/mod").unwrap_or(name).replace('/', "::");
        (name != "lib" && !name.ends_with("tests")).then_some((name, text))
    };
    let files: BTreeMap<_, _> = sources().into_iter().filter_map(module).collect();
    let imported = |name: &str, line: &str| {
        let parent = name.rsplit_once("::").map_or("", |(parent, _)| parent);
        let path = line.strip_prefix("use ")?;
        let path = match path.strip_prefix("super::") {
            Some(rest) if parent.is_empty() => rest.to_owned(),
            Some(rest) => format!("{parent}::{rest}"),
            None => path.strip_prefix("crate::")?.to_owned(),
        };
        let named = |module: &&String| {
            let rest = path.strip_prefix(module.as_str());
            rest.is_some_and(|rest| rest.starts_with("::") || rest.starts_with(';'))
        };
        files.keys().filter(named).max_by_key(|m| m.len()).cloned()
    };
    let of_file = |(name, text): (&String, &String)| {
        let used = product_code(text).filter_map(|line| imported(name, line));
        (name.clone(), used.collect())
    };
    files.iter().map(of_file).collect()
}

/// One complaint for each module that imports itself through others.
fn cycles(dir: &str, imports: &Imports) -> Vec<String> {
    let in_cycle = |start: &&String| {
        let (mut reached, mut open) = (BTreeSet::new(), vec![*start]);
        while let Some(module) = open.pop() {
            let used = imports.get(module).into_iter().flatten();
            open.extend(used.filter(|next| reached.insert(*next)));
        }
        reached.contains(start)
    };
    let complaint = |name| format!("{dir}{name} is in an import cycle: move the shared part down");
    imports.keys().filter(in_cycle).map(complaint).collect()
}

#[test]
fn the_files_of_the_proxy_have_no_import_cycle() {
    let imports = proxy_imports();
    let count: usize = imports.values().map(BTreeSet::len).sum();
    assert!(count > 20, "found only {count} imports");
    none(cycles(PROXY, &imports));
}

#[test]
fn top_level_modules_have_no_import_cycle() {
    let dirs = crates().map(|(dir, _)| dir).chain(["agent"]);
    let mut scopes: Vec<_> = dirs
        .map(|dir| (format!("{dir}/src/"), "crate::".to_owned()))
        .collect();
    scopes.retain(|(dir, _)| dir != PROXY);
    // The types of `model` and `state` refer to each other, so cycles are allowed within those.
    for layer in ["base", "routing", "control"] {
        scopes.push((
            format!("agent/core/src/{layer}/"),
            format!("crate::{layer}::"),
        ));
    }
    let found = |(dir, prefix): &(String, String)| cycles(dir, &top_level_imports(dir, prefix));
    none(scopes.iter().flat_map(found).collect());
}

#[test]
fn core_layers_use_only_lower_layers() {
    let imports = top_level_imports("agent/core/src/", "crate::");
    assert!(imports["control"].contains("state"), "found no imports");
    let mut complaints = Vec::new();
    for (index, layer) in CORE_LAYERS.iter().enumerate() {
        let higher = CORE_LAYERS[index..].iter();
        let used = higher.filter(|higher| imports[*layer].contains(**higher));
        complaints.extend(used.map(|higher| format!("{layer} uses the higher layer {higher}")));
    }
    none(complaints);
}

#[test]
fn crates_list_only_allowed_dependencies() {
    let mut complaints = Vec::new();
    for (dir, allowed) in crates() {
        let manifest = fs::read_to_string(root().join(dir).join("Cargo.toml")).unwrap();
        let mut section = "";
        for line in manifest.lines() {
            if line.starts_with('[') {
                section = line;
            }
            let name = line.split(['.', ' ', '=']).next().unwrap();
            if section.contains("dependencies")
                && !section.contains("dev-")
                && (name.starts_with("ha-") || WATCHED.split(' ').any(|watched| watched == name))
                && !allowed.split(' ').any(|allowed| allowed == name)
            {
                complaints.push(format!(
                    "{dir} depends on {name}: use a trait, or agent/src"
                ));
            }
        }
    }
    none(complaints);
}

#[test]
fn files_that_people_save_are_read_by_ha_os() {
    let dirs =
        "cli/src/ cli/import/src/ agent/config/src/ agent/src/commands agent/setup/src/setup";
    let mut readers = sources();
    readers.retain(|(path, text)| {
        dirs.split(' ').any(|dir| path.starts_with(dir))
            && !path.contains("tests")
            && !path.contains("/demo/")
            && product_code(text).any(|line| line.contains("fs::read_to_string("))
    });
    let complaint = |(path, _)| format!("{path} assumes plain UTF-8: use `ha_os::text::read`");
    none(readers.into_iter().map(complaint).collect());
}

#[test]
fn request_handlers_do_not_use_grpc() {
    let mut users = sources();
    users.retain(|(path, text)| path.starts_with("agent/api/src/") && text.contains("tonic::"));
    assert!(!users.is_empty(), "found no gRPC code");
    let exempt = ["/grpc", "/member_client.rs", "/test_cluster", "/src/tests"];
    users.retain(|(path, _)| !exempt.iter().any(|part| path.contains(part)));
    let complaint = |(path, _)| format!("{path} uses tonic: return a RequestError instead");
    none(users.into_iter().map(complaint).collect());
}
