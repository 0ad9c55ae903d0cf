//! Merges the nodes' summaries of their connection histories, for the list of devices.

use ha_core::base::network::Network;
use ha_core::base::time::Timestamp;
use ha_core::state::Facts;
use ha_proto::control as pb;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// What the connection histories of all nodes say about each client.
#[derive(Default)]
pub(crate) struct ClusterContacts {
    clients: BTreeMap<Network, Vec<pb::ServerContact>>,
    /// The nodes that may know of later contacts.
    pub(crate) silent: Vec<pb::JournalSilence>,
}

impl ClusterContacts {
    /// Adds the reply of a node, or the reason why there is none.
    pub(crate) fn add(
        &mut self,
        facts: &Facts,
        node: &str,
        reply: Result<pb::JournalReply, String>,
    ) {
        let older = || "it runs an older release".to_owned();
        let part = reply.and_then(|reply| reply.contacts.ok_or_else(older));
        let part = part.unwrap_or_else(|gap| pb::NodeContacts {
            clients: Vec::new(),
            gap,
        });
        if !part.gap.is_empty() {
            self.silent.push(pb::JournalSilence {
                node: node.to_owned(),
                why: part.gap,
            });
        }
        for mut found in part.clients {
            let Ok(address) = found.client.parse::<IpAddr>() else {
                continue;
            };
            let client = Network::of(address, u8::MAX);
            // Hide erased clients even if the node has not erased them yet.
            let is_shown = |c: &pb::ServerContact| !facts.is_erased(client, Timestamp(c.at_ms));
            found.servers.retain(is_shown);
            if !found.servers.is_empty() {
                self.clients
                    .entry(client)
                    .or_default()
                    .extend(found.servers);
            }
        }
    }

    pub(crate) fn clients(&self) -> impl Iterator<Item = Network> {
        self.clients.keys().copied()
    }

    pub(crate) fn last_contact(&self, client: Network) -> Option<Timestamp> {
        let contacts = self.clients.get(&client)?;
        contacts.iter().map(|c| Timestamp(c.at_ms)).max()
    }

    /// For each backend, the last server that the client used and that is not among `current`.
    pub(crate) fn previous_servers(&self, client: Network, current: &[String]) -> Vec<String> {
        let mut contacts = Vec::from_iter(self.clients.get(&client).into_iter().flatten());
        contacts.sort_by_key(|contact| std::cmp::Reverse(contact.at_ms));
        let mut backends = BTreeSet::new();
        let mut previous = Vec::new();
        for contact in contacts {
            if let Some((backend, _)) = contact.server.split_once('/')
                && !current.contains(&contact.server)
                && backends.insert(backend)
            {
                previous.push(contact.server.clone());
            }
        }
        previous.sort();
        previous
    }
}
