//! Merges the nodes' summaries of their connection histories, for the list of devices.

use ha_core::base::network::Network;
use ha_core::base::time::Timestamp;
use ha_core::state::Facts;
use ha_core::state::events::EventKind;
use ha_proto::control as pb;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

/// What the connection histories of all nodes say about each client.
#[derive(Default)]
pub(crate) struct ClusterContacts {
    clients: BTreeMap<Network, Vec<pb::ServerContact>>,
    /// The nodes that may know of later contacts.
    pub(crate) silent: Vec<pb::JournalSilence>,
    /// Up to this time, some node may have had contacts that it no longer knows.
    pub(crate) complete_since: Timestamp,
    /// Whether there is a direct frontend, whose connections are not recorded.
    pub(crate) omits_direct: bool,
}

impl ClusterContacts {
    /// Begins with the limits of the history that the replicated state shows.
    pub(crate) fn new(facts: &Facts, now: Timestamp) -> ClusterContacts {
        let mut complete_since = earlier(now, facts.config.journal.keep);
        // A new configuration does not bring back what its predecessor did not retain. Before the
        // first one, nothing was recorded.
        let mut retention = None;
        for version in facts.history.iter() {
            if let Some(keep) = retention.or((version.version == 1).then_some(Duration::ZERO)) {
                complete_since = complete_since.max(earlier(version.at, keep));
            }
            retention = Some(version.config.journal.keep);
        }
        for event in facts.events.kept() {
            // A node takes its history with it. A rejoin begins with a removal.
            if matches!(
                event.what,
                EventKind::MemberRemoved { .. } | EventKind::Recovered { .. } | EventKind::Restored
            ) {
                complete_since = complete_since.max(event.at);
            }
        }
        ClusterContacts {
            complete_since,
            omits_direct: facts.config.frontends.iter().any(|f| f.is_direct()),
            ..ClusterContacts::default()
        }
    }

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
            gap,
            ..pb::NodeContacts::default()
        });
        self.complete_since = self.complete_since.max(Timestamp(part.complete_since_ms));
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

    /// The latest contact on record. Before `complete_since`, there may have been a later one.
    pub(crate) fn last_contact(&self, client: Network) -> Option<Timestamp> {
        let contacts = self.clients.get(&client)?;
        contacts.iter().map(|c| Timestamp(c.at_ms)).max()
    }

    /// For each backend, the last server that the client used and that is not among `current`.
    pub(crate) fn previous_servers(
        &self,
        client: Network,
        current: &[String],
    ) -> Vec<&pb::ServerContact> {
        let mut contacts = Vec::from_iter(self.clients.get(&client).into_iter().flatten());
        contacts.sort_by_key(|contact| std::cmp::Reverse(contact.at_ms));
        let mut backends = BTreeSet::new();
        let mut previous = Vec::new();
        for contact in contacts {
            if let Some((backend, _)) = contact.server.split_once('/')
                && !current.contains(&contact.server)
                && backends.insert(backend)
            {
                previous.push(contact);
            }
        }
        previous.sort_by_key(|contact| &contact.server);
        previous
    }
}

fn earlier(at: Timestamp, by: Duration) -> Timestamp {
    Timestamp(at.0.saturating_sub(by.as_millis() as u64))
}
