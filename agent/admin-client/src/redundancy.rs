//! What the loss of servers means for clients. This is only advice: the agent's guards decide.

use crate::states::{backends, enforced_usability, is_node_lost};
use ha_proto::control::{ServerStatus, StatusReply};
use ha_proto::{AdminMode, ServerDetail};

/// Where a backend's new clients go without some of its servers.
#[derive(Debug)]
pub enum Fallback<'a> {
    /// Its other usable servers, or else those of its groups.
    Servers(Vec<&'a ServerStatus>),
    /// A passive server, once the active application has stopped.
    Passive,
    /// Only servers whose application may not be ready.
    Warming,
    Nothing,
}

impl<'a> Fallback<'a> {
    /// `rest` holds the servers that remain, of all backends.
    pub fn of(status: &StatusReply, backend: &str, rest: &[&'a ServerStatus]) -> Self {
        let usable = |names: &[&str]| -> Vec<&'a ServerStatus> {
            let all = rest.iter().copied();
            all.filter(|s| names.contains(&s.backend.as_str()) && enforced_usability(s).works())
                .collect()
        };
        let own = usable(&[backend]);
        if !own.is_empty() {
            return Fallback::Servers(own);
        }
        let services = status.frontends.iter().map(|f| backends(status, f));
        let spilled: Vec<_> = services
            .filter(|names| names.contains(&backend))
            .map(|names| usable(&names))
            .collect();
        let others = || rest.iter().filter(|s| s.backend == backend);
        if !spilled.is_empty() && spilled.iter().all(|servers| !servers.is_empty()) {
            let mut servers = spilled.concat();
            servers.sort_by_key(|s| s.id);
            servers.dedup_by_key(|s| s.id);
            Fallback::Servers(servers)
        } else if others().any(|s| is_spare(status, s)) {
            Fallback::Passive
        } else if others()
            .any(|s| s.admin() == AdminMode::Ready && s.state().detail == ServerDetail::Warmup)
        {
            Fallback::Warming
        } else {
            Fallback::Nothing
        }
    }
}

/// Whether the server is passive, and would get clients once it is active.
fn is_spare(status: &StatusReply, server: &ServerStatus) -> bool {
    server.is_passive()
        && server.admin() == AdminMode::Ready
        && server.weight > 0
        && !is_node_lost(status, server)
}
