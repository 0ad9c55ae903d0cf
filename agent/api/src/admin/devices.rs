//! Groups the open and sticky sessions by client. It does not read the connection history, which
//! needs its own permission.

use ha_core::base::id::ServerId;
use ha_core::base::network::Network;
use ha_core::base::time::Timestamp;
use ha_core::routing::view::{ClientKind, Routes};
use ha_core::state::Facts;
use ha_core::state::stick::StickTable;
use ha_proto::control as pb;
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// An open or a sticky session.
pub(super) struct Usage {
    client: Network,
    /// `None` while an open session has no server.
    server: Option<ServerId>,
    is_open: bool,
}

impl Usage {
    pub(super) fn open(client: SocketAddr, server: Option<ServerId>) -> Usage {
        Usage {
            client: Network::of(client.ip(), u8::MAX),
            server,
            is_open: true,
        }
    }
}

/// The sticky sessions, once for each backend that follows them.
pub(super) fn sticky<'a>(
    routes: &'a Routes,
    stick: &'a StickTable,
    now: Timestamp,
) -> impl Iterator<Item = Usage> + 'a {
    let alive = stick.iter().filter(move |(_, entry)| entry.is_alive(now));
    alive.flat_map(move |(key, entry)| {
        let backends = routes.backends.iter().filter(move |b| b.table == key.table);
        backends.filter_map(move |backend| {
            let persistence = backend.persistence.as_ref()?;
            let prefix = if key.client.is_ipv4() {
                persistence.mask_v4
            } else {
                persistence.mask_v6
            };
            // A pin overrides the sticky session.
            let place = backend
                .pinned(key.client)
                .or_else(|| backend.named_by(entry))?;
            let is_usable = |i: usize| backend.servers[i].accepts(ClientKind::Bound);
            let place = backend.in_place_of(place, is_usable).unwrap_or(place);
            Some(Usage {
                client: Network::of(key.client, prefix),
                server: Some(backend.servers.get(place)?.id),
                is_open: false,
            })
        })
    })
}

/// Selects a page of devices.
pub(super) struct DeviceQuery {
    pub(super) network: Option<Network>,
    pub(super) server: Option<ServerId>,
    pub(super) offset: usize,
    pub(super) limit: usize,
}

impl DeviceQuery {
    /// Only the devices of the page are converted to text.
    pub(super) fn run(&self, facts: &Facts, all: impl Iterator<Item = Usage>) -> pb::DevicesReply {
        let mut usages = Vec::from_iter(all.filter(|usage| {
            self.network
                .is_none_or(|network| network.overlaps(usage.client))
        }));
        usages.sort_unstable_by_key(|usage| usage.client);
        let devices = || {
            usages
                .chunk_by(|a, b| a.client == b.client)
                .filter(|device| {
                    self.server.is_none() || device.iter().any(|usage| usage.server == self.server)
                })
        };
        let page = devices().skip(self.offset).take(self.limit);
        pb::DevicesReply {
            devices: page.map(|usages| describe(facts, usages)).collect(),
            total: devices().count() as u64,
            ..pb::DevicesReply::default()
        }
    }
}

/// Takes all usages of one client.
fn describe(facts: &Facts, usages: &[Usage]) -> pb::Device {
    let servers = BTreeSet::from_iter(usages.iter().filter_map(|usage| usage.server));
    let names = servers.into_iter().filter_map(|id| facts.server_name(id));
    pb::Device {
        client: usages[0].client.to_string(),
        servers: names
            .map(|(backend, server)| format!("{backend}/{server}"))
            .collect(),
        open: usages.iter().filter(|usage| usage.is_open).count() as u64,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_core::state::ClusterState;

    #[test]
    fn a_device_is_listed_once_with_all_its_open_sessions() {
        let open = [
            ("10.0.0.10:1", 1),
            ("10.0.0.9:1", 1),
            ("[::ffff:10.0.0.10]:2", 2),
            ("10.0.0.8:1", 2),
        ]
        .map(|(client, server)| Usage::open(client.parse().unwrap(), Some(ServerId(server))));
        let query = DeviceQuery {
            network: None,
            server: Some(ServerId(1)),
            offset: 0,
            limit: 9,
        };
        let reply = query.run(&ClusterState::default().facts, open.into_iter());
        let found = Vec::from_iter(reply.devices.iter().map(|d| (d.client.as_str(), d.open)));
        assert_eq!(found, [("10.0.0.9", 1), ("10.0.0.10", 2)]);
    }
}
