//! Endpoint lists for clients that try several addresses in turn: the virtual IPs first, then the
//! available servers, then the rest.

use crate::model::Frontend;
use crate::routing::usability::Usability;
use crate::routing::view::Routes;
use crate::state::Facts;
use crate::state::overlay::Overlay;
use crate::state::placement::{self, Placement};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// An address for a client to try.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub address: IpAddr,
    /// Set if the port differs from the frontend's.
    pub port: Option<u16>,
    /// The virtual IP, or the server as `backend/server`.
    pub name: String,
    /// The endpoint is available, as far as this node knows.
    pub serves: bool,
}

/// The distinct endpoints of a frontend, in the order in which to try them.
pub fn of(facts: &Facts, overlay: &Overlay, frontend: &Frontend) -> Vec<Endpoint> {
    let virtual_ips = facts.config.virtual_ips.iter();
    let own = virtual_ips.filter(|v| frontend.virtual_ips.contains(&v.name));
    let own = own.map(|v| Endpoint {
        address: v.address,
        port: None,
        name: v.name.clone(),
        serves: facts.owner.is_some(),
    });
    let usabilities = Routes::from_facts(facts, overlay).usabilities();
    let behind = facts.config.backends_behind(frontend);
    let servers = placement::all(facts).filter(|p| behind.contains(&p.backend.name.as_str()));
    let mut servers: Vec<Endpoint> = servers
        .filter_map(|p| of_server(frontend, &p, *usabilities.get(&p.id)?))
        .collect();
    // The sort is stable, so equal servers keep their configured order.
    servers.sort_by_key(|e| !e.serves);
    let mut seen = BTreeSet::new();
    let mut all: Vec<Endpoint> = own.chain(servers).collect();
    all.retain(|e| seen.insert((e.address, e.port)));
    all
}

fn of_server(frontend: &Frontend, place: &Placement<'_>, usability: Usability) -> Option<Endpoint> {
    let asked_for = |port: u16| {
        let mut listeners = frontend.listeners.iter();
        listeners.all(|l| (l.first, l.last) == (port, port))
    };
    Some(Endpoint {
        address: place.address()?,
        port: place.server.port.filter(|port| !asked_for(*port)),
        name: place.name(),
        // These clients connect to the server's own address.
        serves: usability.works() || matches!(usability, Usability::DirectFault | Usability::Hung),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::ServerId;
    use crate::model::check::{CheckKind, HealthReason};
    use crate::model::{AdminState, VirtualIp};
    use crate::state::ClusterState;
    use crate::state::command::{AdminTarget, Command};
    use crate::testing::*;

    #[test]
    fn vip_comes_first_and_down_servers_last() {
        let mut state = three_members();
        let mut config = config(vec![backend("b", (1..=3).map(server).collect())]);
        config.backends[0].check = Some(check(CheckKind::Icmp));
        config.frontends = vec![frontend("f", "b", 5022)];
        config.virtual_ips = vec![VirtualIp {
            name: "v".into(),
            address: [10, 0, 0, 100].into(),
            prefix: 24,
            routing: Default::default(),
            floating: Default::default(),
        }];
        apply(&mut state, configure(config));
        let names = |state: &ClusterState| -> Vec<String> {
            let facts = &state.facts;
            let all = of(facts, &Overlay::default(), &facts.config.frontends[0]);
            all.into_iter().map(|e| e.name).collect()
        };
        assert_eq!(names(&state), ["v", "b/s1", "b/s2", "b/s3"]);
        let change = health_change(ServerId(1), false, HealthReason::from_text("refused"));
        apply(&mut state, Command::Health(vec![change]));
        assert_eq!(names(&state), ["v", "b/s2", "b/s3", "b/s1"]);
        let drained = set_admin(AdminTarget::Node(node(2)), AdminState::Drain, false);
        apply(&mut state, drained);
        assert_eq!(names(&state), ["v", "b/s3", "b/s1", "b/s2"]);
    }
}
