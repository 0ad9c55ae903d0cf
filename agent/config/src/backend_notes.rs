//! Finds backends that serve several ports without a health check or sticky sessions.

use ha_core::model::{Backend, Balance, ClusterConfig, FrontendIndex, Server};

/// Returns one sentence for each omission.
pub fn backend_notes(config: &ClusterConfig) -> Vec<String> {
    let (mut notes, index) = (Vec::new(), FrontendIndex::new(config));
    for backend in &config.backends {
        let name = &backend.name;
        let frontends = index.of(config, name);
        let ranges = frontends.iter().flat_map(|f| &f.listeners);
        let ports: usize = ranges.map(|r| (r.first..=r.last).len()).sum();
        if ports < 2 || !are_several(backend.servers.iter()) {
            continue;
        }
        let is_watched = |s: &Server| s.check.is_some() || s.track.is_some();
        if backend.check.is_none() && !backend.servers.iter().any(is_watched) {
            notes.push(format!(
                "backend {name} has no health check, so a failed server still gets clients: add `check = {{ tcp = PORT }}`"
            ));
        }
        if spreads_a_client(backend) && frontends.iter().any(|f| !f.is_direct()) {
            notes.push(format!(
                "backend {name} serves several ports without sticky sessions, so a client can reach another server on each port: add `persistence = {{}}`"
            ));
        }
    }
    notes
}

fn are_several<'a>(servers: impl Iterator<Item = &'a Server>) -> bool {
    servers.enumerate().any(|(n, s)| n > 0 || s.label.is_some())
}

fn spreads_a_client(backend: &Backend) -> bool {
    use Balance::{LeastConn, Random, RoundRobin};
    let is_active = |s: &&Server| !s.backup && s.instead_of.is_none();
    backend.persistence.is_none()
        && matches!(backend.balance, RoundRobin | LeastConn | Random)
        && are_several(backend.servers.iter().filter(is_active))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn several_ports_and_servers_need_a_check_and_sticky_sessions() {
        for (ports, keys, server, expected) in [
            ("80, 81", "", "label", &["health check", "sticky"][..]),
            ("'80-81'", "check.tcp = 80", "label", &["sticky"]),
            ("80, 81", "balance = 'source'", "label", &["health check"]),
            ("80, 81", "check.tcp = 80\npersistence = {}", "label", &[]),
            ("80", "", "label", &[]),
            ("80, 81", "", "node", &[]),
        ] {
            let text = format!(
                "virtual_ip = [{{ name = 'v', address = '10.0.0.9/24' }}]
                frontend = [{{ name = 'f', virtual_ip = 'v', listeners = [{ports}], backend = 'b' }}]
                [[backend]]\nname = 'b'\n{keys}\nserver = [{{ name = 's', {server} = 'x' }}]"
            );
            let notes = backend_notes(&crate::parse_cluster("c", &text).unwrap().config);
            assert_eq!(notes.len(), expected.len(), "{text}");
            assert!(notes.iter().zip(expected).all(|(n, e)| n.contains(e)));
        }
    }
}
