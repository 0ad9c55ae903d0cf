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
            complete_since_ms: self.contacts().map_or(0, |c| c.complete_since.0),
            omits_direct: self.contacts().is_some_and(|c| c.omits_direct),
            ..pb::DevicesReply::default()
        }
    }

    fn contacts(&self) -> Option<&ClusterContacts> {
        self.history.as_ref().map(|history| &history.contacts)
    }

    /// Whether even the latest contacts may be missing.
    fn has_gap(&self) -> bool {
        self.contacts()
            .is_some_and(|contacts| self.lacks_sessions || !contacts.silent.is_empty())
    }

    /// Whether a device may have had a contact that matters to this query, and that it cannot see.
    fn is_uncertain(&self) -> bool {
        let Some(History {
            contacts,
            absent_since: Some(since),
        }) = &self.history
        else {
            return self.has_gap();
        };
        self.has_gap() || contacts.omits_direct || *since <= contacts.complete_since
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
            path(facts, server).is_some_and(|path| previous.iter().any(|c| c.server == path))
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
            // It has only a sticky session. Its contacts may be among those that the query cannot
            // see. Otherwise it was erased, or is silent since before the history begins.
            None => self.is_uncertain(),
        }
    }

    fn describe(&self, facts: &Facts, usages: &[Usage]) -> pb::Device {
        let client = usages[0].client;
        let servers = current_servers(facts, usages);
        let open = usages.iter().filter(|usage| usage.is_open).count() as u64;
        let mut device = pb::Device {
            client: client.to_string(),
            open,
            servers,
            previous_unknown: self.history.is_some(),
            ..pb::Device::default()
        };
        // The latest of an incomplete set of contacts would be a guess.
        if let Some(contacts) = self.contacts().filter(|_| !self.has_gap())
            && let Some(last) = contacts.last_contact(client)
            && last >= contacts.complete_since
        {
            let previous = contacts.previous_servers(client, &device.servers);
            let known = previous
                .iter()
                .filter(|c| c.at_ms >= contacts.complete_since.0);
            device.last_contact_ms = last.0;
            device.previous_servers = known.map(|c| c.server.clone()).collect();
            device.previous_unknown = device.previous_servers.len() < previous.len();
        }
        if open > 0 {
            device.last_contact_ms = self.now.0;
        }
        device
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
                ..pb::NodeContacts::default()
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

    /// An idle node knows that a device used `app/a` at time 3, and `web/b` at time 6. A busy node
    /// has dropped its records up to `complete_since_ms`.
    fn ask(complete_since_ms: u64, since: Option<u64>, omits_direct: bool) -> pb::DevicesReply {
        let facts = ClusterState::default().facts;
        let servers = [("app/a", 3), ("web/b", 6)].map(|(server, at_ms)| pb::ServerContact {
            server: server.to_owned(),
            at_ms,
        });
        let idle = pb::NodeContacts {
            clients: vec![pb::ClientContacts {
                client: "10.0.0.1".to_owned(),
                servers: servers.into(),
            }],
            ..pb::NodeContacts::default()
        };
        let busy = pb::NodeContacts {
            complete_since_ms,
            ..pb::NodeContacts::default()
        };
        let mut contacts = ClusterContacts::default();
        contacts.omits_direct = omits_direct;
        for part in [busy, idle] {
            let reply = pb::JournalReply {
                contacts: Some(part),
                ..pb::JournalReply::default()
            };
            contacts.add(&facts, "node", Ok(reply));
        }
        let query = DeviceQuery {
            network: None,
            server: None,
            offset: 0,
            limit: 9,
            history: Some(History {
                contacts,
                absent_since: since.map(Timestamp),
            }),
            lacks_sessions: false,
            now: Timestamp(9),
        };
        let unrecorded = Usage::open("10.0.0.2:1".parse().unwrap(), None);
        query.run(&facts, [unrecorded].into_iter())
    }

    #[test]
    fn a_contact_is_unknown_if_another_node_may_have_dropped_a_later_one() {
        for (complete_since, last_contact, previous, is_unknown) in [
            (3, 6, "app/a web/b", false),
            (4, 6, "web/b", true),
            (7, 0, "", true),
        ] {
            let reply = ask(complete_since, None, false);
            assert_eq!(reply.complete_since_ms, complete_since);
            let device = &reply.devices[0];
            assert_eq!(device.last_contact_ms, last_contact);
            assert_eq!(device.previous_servers.join(" "), previous);
            assert_eq!(device.previous_unknown, is_unknown);
            assert!(reply.devices[1].previous_unknown, "it has no record");
        }
    }

    #[test]
    fn an_absence_is_certain_only_if_the_history_covers_it() {
        for (since, omits_direct, uncertain) in [
            (Some(8), false, false),
            (Some(7), false, true),
            (Some(8), true, true),
            (None, true, false),
        ] {
            let reply = ask(7, since, omits_direct);
            assert_eq!(reply.uncertain, uncertain, "{since:?} {omits_direct}");
            assert_eq!(reply.omits_direct, omits_direct);
        }
    }
}
