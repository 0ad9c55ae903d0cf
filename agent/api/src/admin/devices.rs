//! Groups the open and sticky sessions by client. The connection history needs its own permission,
//! so only some queries come with it.

use crate::journal::ClusterContacts;
use ha_core::base::id::ServerId;
use ha_core::base::network::Network;
use ha_core::base::time::Timestamp;
use ha_core::routing::view::{ClientKind, Routes};
use ha_core::state::Facts;
use ha_core::state::stick::StickTable;
use ha_proto::control as pb;
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// An open or a sticky session, or a client's presence in the connection history.
pub(super) struct Usage {
    client: Network,
    /// `None` for the history, and while an open session has no server.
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

    fn past(client: Network) -> Usage {
        Usage {
            client,
            server: None,
            is_open: false,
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

/// The part of a query that needs the connection history.
pub(super) struct History {
    pub(super) contacts: ClusterContacts,
    /// Selects the devices without a contact since then.
    pub(super) absent_since: Option<Timestamp>,
}

/// Selects a page of devices.
pub(super) struct DeviceQuery {
    pub(super) network: Option<Network>,
    pub(super) server: Option<ServerId>,
    pub(super) offset: usize,
    pub(super) limit: usize,
    pub(super) history: Option<History>,
    /// Whether some open sessions are not among the usages.
    pub(super) lacks_sessions: bool,
    pub(super) now: Timestamp,
}

impl DeviceQuery {
    /// Only the devices of the page are converted to text.
    pub(super) fn run(&self, facts: &Facts, all: impl Iterator<Item = Usage>) -> pb::DevicesReply {
        let past = self.contacts().into_iter().flat_map(|c| c.clients());
        let mut usages = Vec::from_iter(all.chain(past.map(Usage::past)).filter(|usage| {
            self.network
                .is_none_or(|network| network.overlaps(usage.client))
        }));
        usages.sort_unstable_by_key(|usage| usage.client);
        let devices = usages.chunk_by(|a, b| a.client == b.client);
        let devices = devices.filter(|d| self.matches_server(facts, d) && self.matches_absence(d));
        let devices = Vec::from_iter(devices);
        let page = devices.iter().skip(self.offset).take(self.limit);
        pb::DevicesReply {
            devices: page.map(|usages| self.describe(facts, usages)).collect(),
            total: devices.len() as u64,
            silent: self.contacts().map_or_default(|c| c.silent.clone()),
            uncertain: self.is_uncertain(),
            ..pb::DevicesReply::default()
        }
    }

    fn contacts(&self) -> Option<&ClusterContacts> {
        self.history.as_ref().map(|history| &history.contacts)
    }

    /// Whether a device may have had a contact that this query cannot see.
    fn is_uncertain(&self) -> bool {
        self.contacts()
            .is_some_and(|contacts| self.lacks_sessions || !contacts.silent.is_empty())
    }

    /// This and the following functions take all usages of one client.
    fn matches_server(&self, facts: &Facts, usages: &[Usage]) -> bool {
        let Some(server) = self.server else {
            return true;
        };
        if usages.iter().any(|usage| usage.server == Some(server)) {
            return true;
        }
        self.contacts().is_some_and(|contacts| {
            let current = current_servers(facts, usages);
            let previous = contacts.previous_servers(usages[0].client, &current);
            path(facts, server).is_some_and(|path| previous.contains(&path))
        })
    }

    fn matches_absence(&self, usages: &[Usage]) -> bool {
        let Some(History {
            contacts,
            absent_since: Some(since),
        }) = &self.history
        else {
            return true;
        };
        if usages.iter().any(|usage| usage.is_open) {
            return false;
        }
        match contacts.last_contact(usages[0].client) {
            Some(at) => at < *since,
            // It has only a sticky session. A silent node may have its history. Otherwise it has
            // none, because it connects directly or was erased.
            None => self.is_uncertain(),
        }
    }

    fn describe(&self, facts: &Facts, usages: &[Usage]) -> pb::Device {
        let client = usages[0].client;
        let servers = current_servers(facts, usages);
        let open = usages.iter().filter(|usage| usage.is_open).count() as u64;
        // The latest of an incomplete set of contacts would be a guess.
        let contacts = self.contacts().filter(|_| !self.is_uncertain());
        let last_contact = if open > 0 {
            Some(self.now)
        } else {
            contacts.and_then(|c| c.last_contact(client))
        };
        pb::Device {
            client: client.to_string(),
            open,
            last_contact_ms: last_contact.map_or(0, |at| at.0),
            previous_servers: contacts.map_or_default(|c| c.previous_servers(client, &servers)),
            servers,
        }
    }
}

fn current_servers(facts: &Facts, usages: &[Usage]) -> Vec<String> {
    let ids = BTreeSet::from_iter(usages.iter().filter_map(|usage| usage.server));
    ids.into_iter().filter_map(|id| path(facts, id)).collect()
}

fn path(facts: &Facts, id: ServerId) -> Option<String> {
    let (backend, server) = facts.server_name(id)?;
    Some(format!("{backend}/{server}"))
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
            history: None,
            lacks_sessions: false,
            now: Timestamp(7),
        };
        let reply = query.run(&ClusterState::default().facts, open.into_iter());
        let found = Vec::from_iter(reply.devices.iter().map(|d| (d.client.as_str(), d.open)));
        assert_eq!(found, [("10.0.0.9", 1), ("10.0.0.10", 2)]);
    }

    #[test]
    fn a_connected_device_has_come_back_and_a_gap_makes_the_others_unknown() {
        let facts = ClusterState::default().facts;
        let client = |client: &str| pb::ClientContacts {
            client: client.to_owned(),
            servers: vec![pb::ServerContact {
                server: "app/a".to_owned(),
                at_ms: 3,
            }],
        };
        let summary = pb::JournalReply {
            contacts: Some(pb::NodeContacts {
                clients: vec![client("10.0.0.1"), client("10.0.0.2")],
                gap: String::new(),
            }),
            ..pb::JournalReply::default()
        };
        let of_older_release = pb::JournalReply::default();
        for (other_node, lacks_sessions, last_contact_ms) in [
            (&summary, false, 3),
            (&summary, true, 0),
            (&of_older_release, false, 0),
        ] {
            let mut contacts = ClusterContacts::default();
            contacts.add(&facts, "node-1", Ok(summary.clone()));
            contacts.add(&facts, "node-2", Ok(other_node.clone()));
            let query = DeviceQuery {
                network: None,
                server: None,
                offset: 0,
                limit: 9,
                history: Some(History {
                    contacts,
                    absent_since: Some(Timestamp(5)),
                }),
                lacks_sessions,
                now: Timestamp(7),
            };
            let open = Usage::open("10.0.0.1:1".parse().unwrap(), None);
            let reply = query.run(&facts, [open].into_iter());
            let found = reply
                .devices
                .iter()
                .map(|d| (&*d.client, d.last_contact_ms));
            assert_eq!(Vec::from_iter(found), [("10.0.0.2", last_contact_ms)]);
            assert_eq!(reply.uncertain, last_contact_ms == 0);
        }
    }
}
