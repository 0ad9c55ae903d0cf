//! Resolves the address of each peer.
//!
//! In order of precedence: the address that the peer advertised (until the log has a newer one),
//! the address in the replicated state, and the address in openraft's membership. The last never
//! changes, because openraft warns that changing it can cause a split brain. Calls verify the
//! peer's certificate, so a wrong address only causes a failed call.

use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use ha_core::state::Facts;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};

/// The current peer addresses, shared by everything that opens connections.
#[derive(Clone)]
pub struct PeerAddresses {
    advertised: Arc<Mutex<BTreeMap<NodeId, AdvertisedAddress>>>,
    facts: Arc<dyn Fn() -> Arc<Facts> + Send + Sync>,
}

/// The address that a node advertised, and the one that the log had at that time.
struct AdvertisedAddress {
    listen: SocketAddr,
    instead_of: SocketAddr,
}

impl PeerAddresses {
    /// `facts` returns the current replicated state.
    pub fn new(facts: impl Fn() -> Arc<Facts> + Send + Sync + 'static) -> Self {
        PeerAddresses {
            advertised: Arc::default(),
            facts: Arc::new(facts),
        }
    }

    /// The node's address, or `otherwise` if it is neither advertised nor in the log.
    pub fn of(&self, node: NodeId, otherwise: &str) -> String {
        let facts = (self.facts)();
        let advertised = self
            .current_advertised(&facts)
            .get(&node)
            .map(|advertised| advertised.listen);
        advertised
            .or_else(|| facts.members.get(&node).map(|m| m.listen))
            .map_or_else(|| otherwise.to_owned(), |at| at.to_string())
    }

    /// Records the address that an authenticated member advertised, and returns whether the log
    /// differs. Non-members are ignored, which bounds the table.
    pub fn note(&self, node: NodeId, listen: SocketAddr) -> bool {
        let facts = (self.facts)();
        let mut advertised = self.current_advertised(&facts);
        let Some(known) = facts.members.get(&node) else {
            return false;
        };
        if known.listen == listen {
            advertised.remove(&node);
            return false;
        }
        let instead_of = known.listen;
        advertised.insert(node, AdvertisedAddress { listen, instead_of });
        true
    }

    /// Drops addresses that were advertised before the log last changed the node's address. A node
    /// advertises only until the log has its address, so it may have moved again unnoticed.
    fn current_advertised(
        &self,
        facts: &Facts,
    ) -> MutexGuard<'_, BTreeMap<NodeId, AdvertisedAddress>> {
        let mut all = lock(&self.advertised);
        let in_log = |node: &NodeId| facts.members.get(node).map(|m| m.listen);
        all.retain(|node, advertised| in_log(node) == Some(advertised.instead_of));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_core::model::{Member, Role};
    use std::collections::BTreeSet;

    #[test]
    fn a_members_advertised_address_applies_until_the_log_changes() {
        let node = NodeId::from_random;
        let at = |host: u8| SocketAddr::from(([10, 0, 0, host], 7400));
        let log = Arc::new(Mutex::new(Arc::new(Facts::default())));
        let put = |host| {
            let member = Member {
                id: node(1),
                name: "node-1".into(),
                listen: at(host),
                address: at(host).ip(),
                role: Role::Server,
                version: String::new(),
                record_versions: ha_core::base::version::CURRENT,
                checks: BTreeSet::new(),
            };
            let members = Arc::new(BTreeMap::from([(node(1), member)]));
            *log.lock().unwrap() = Arc::new(Facts {
                members,
                ..Facts::default()
            });
        };
        let read = log.clone();
        let peer_addresses = PeerAddresses::new(move || read.lock().unwrap().clone());
        let of = |n| peer_addresses.of(node(n), "membership:1");
        assert_eq!(of(1), "membership:1");
        assert!(!peer_addresses.note(node(1), at(7)), "not a member");
        assert_eq!(of(1), "membership:1");
        put(1);
        assert_eq!(of(1), "10.0.0.1:7400");
        assert!(peer_addresses.note(node(1), at(2)));
        assert_eq!(of(1), "10.0.0.2:7400");
        put(2);
        assert!(!peer_addresses.note(node(1), at(2)));
        put(3);
        assert_eq!(of(1), "10.0.0.3:7400", "the advertised address is obsolete");
        assert!(peer_addresses.note(node(1), at(4)));
        put(5);
        assert_eq!(
            of(1),
            "10.0.0.5:7400",
            "moved again without advertising here"
        );
        put(3);
        assert_eq!(of(1), "10.0.0.3:7400", "moved back");
        assert_eq!(of(2), "membership:1");
    }
}
