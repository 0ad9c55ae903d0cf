//! The names that users read in place of identifiers and port numbers.
//!
//! They are kept apart from the objects that they name. A node compares those objects to decide
//! what to restart, so a new name cannot restart a listener, a check or a hook.

use serde::Serialize;
use std::collections::BTreeMap;

/// The display names by identifier. An object without any has no entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct DisplayNames {
    pub frontends: BTreeMap<String, Naming>,
    pub backends: BTreeMap<String, Naming>,
    pub virtual_ips: BTreeMap<String, Naming>,
}

/// The display names of one object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Naming {
    pub display_name: Option<String>,
    /// The program behind each checked port.
    pub port_names: BTreeMap<u16, String>,
}

impl DisplayNames {
    /// Their keys in `cluster.toml`.
    pub const KEYS: [&'static str; 2] = ["display_name", "port_names"];

    /// The display name of a frontend, or else its identifier.
    pub fn service_name<'a>(&'a self, frontend: &'a str) -> &'a str {
        name_in(&self.frontends, frontend)
    }

    /// The display name of a backend, or else its identifier.
    pub fn backend_name<'a>(&'a self, backend: &'a str) -> &'a str {
        name_in(&self.backends, backend)
    }

    /// The name of the application behind the local ports of a virtual IP, or else its identifier.
    pub fn virtual_ip_name<'a>(&'a self, virtual_ip: &'a str) -> &'a str {
        name_in(&self.virtual_ips, virtual_ip)
    }

    pub fn port_name(&self, backend: &str, port: u16) -> Option<&str> {
        let names = &self.backends.get(backend)?.port_names;
        names.get(&port).map(String::as_str)
    }
}

fn name_in<'a>(all: &'a BTreeMap<String, Naming>, identifier: &'a str) -> &'a str {
    let name = all.get(identifier).and_then(|n| n.display_name.as_deref());
    name.unwrap_or(identifier)
}
