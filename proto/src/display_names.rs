//! Looks up the names that users read. An object without one goes by its identifier.

use crate::control::{ServerStatus, StatusReply};

impl StatusReply {
    pub fn service_name<'a>(&'a self, frontend: &'a str) -> &'a str {
        self.display_name("frontend", frontend, 0)
            .unwrap_or(frontend)
    }

    pub fn backend_name<'a>(&'a self, backend: &'a str) -> &'a str {
        self.display_name("backend", backend, 0).unwrap_or(backend)
    }

    /// The name of the application behind the local ports of a virtual IP.
    pub fn virtual_ip_name<'a>(&'a self, virtual_ip: &'a str) -> &'a str {
        self.display_name("virtual_ip", virtual_ip, 0)
            .unwrap_or(virtual_ip)
    }

    /// The program behind a checked port of a backend.
    pub fn port_name(&self, backend: &str, port: u16) -> Option<&str> {
        self.display_name("backend", backend, port)
            .filter(|_| port > 0)
    }

    /// The program behind a checked port of a virtual IP.
    pub fn local_port_name(&self, virtual_ip: &str, port: u16) -> Option<&str> {
        self.display_name("virtual_ip", virtual_ip, port)
            .filter(|_| port > 0)
    }

    /// The name of the server's node, unless that could also mean another server of its backend.
    pub fn server_name<'a>(&self, server: &'a ServerStatus) -> &'a str {
        let is_namesake = |other: &ServerStatus| {
            other.backend == server.backend
                && other.server != server.server
                && (other.node == server.node || other.server == server.node)
        };
        match server.node.is_empty() || self.servers.iter().any(is_namesake) {
            true => &server.server,
            false => &server.node,
        }
    }

    fn display_name(&self, table: &str, name: &str, port: u16) -> Option<&str> {
        let all = &self.display_names;
        let port = u32::from(port);
        let wanted = (rank(table), name, port);
        let sorted =
            all.binary_search_by_key(&wanted, |n| (rank(&n.table), n.name.as_str(), n.port));
        // A program may have built the reply itself, in any order.
        let index = sorted.ok().or_else(|| {
            all.iter()
                .position(|n| n.port == port && n.name == name && n.table == table)
        })?;
        Some(&all[index].text)
    }
}

/// Agents list the display names by table in this order, then by identifier, then by port.
fn rank(table: &str) -> u8 {
    match table {
        "frontend" => 0,
        "backend" => 1,
        "virtual_ip" => 2,
        _ => 3,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::DisplayName;

    #[test]
    fn a_name_belongs_to_one_table_and_port() {
        let named = |port, text: &str| DisplayName {
            table: "backend".into(),
            name: "a".into(),
            port,
            text: text.into(),
        };
        let status = StatusReply {
            display_names: vec![named(5555, "Spooler Controller"), named(0, "Paragon")],
            ..StatusReply::default()
        };
        assert_eq!(status.backend_name("a"), "Paragon");
        assert_eq!(status.service_name("a"), "a");
        let ports = [5555, 5022, 0].map(|port| status.port_name("a", port));
        assert_eq!(ports, [Some("Spooler Controller"), None, None]);
    }

    #[test]
    fn a_server_goes_by_its_node_only_if_that_is_unambiguous() {
        let server = |(server, node): (&str, &str)| ServerStatus {
            server: server.into(),
            node: node.into(),
            ..ServerStatus::default()
        };
        let status = StatusReply {
            servers: [("a", "n1"), ("b", "n2"), ("c", "n2"), ("d", "")]
                .map(server)
                .into(),
            ..StatusReply::default()
        };
        let names = Vec::from_iter(status.servers.iter().map(|s| status.server_name(s)));
        assert_eq!(names, ["n1", "b", "c", "d"]);
    }
}
