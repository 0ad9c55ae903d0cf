//! Limits concurrent connections of one class, per owner and in total. At a limit, the oldest idle
//! connection is evicted.

use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use tokio::sync::oneshot;

/// Who a connection counts against.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SlotOwner {
    /// A source address (see [`ha_core::base::limiter::limit_key`]).
    Address(IpAddr),
    Node(NodeId),
    User(String),
}

#[derive(Debug)]
pub(super) struct ConnectionSlots {
    per_owner: usize,
    all: usize,
    next: u64,
    /// Oldest first.
    taken: BTreeMap<u64, ConnectionSlot>,
}

#[derive(Debug)]
struct ConnectionSlot {
    owner: SlotOwner,
    /// The number of requests in progress.
    active_requests: u32,
    total_requests: u64,
    evict: oneshot::Sender<()>,
}

pub(super) type SharedSlots = Arc<Mutex<ConnectionSlots>>;

pub(super) fn new_slots(per_owner: usize, all: usize) -> SharedSlots {
    Arc::new(Mutex::new(ConnectionSlots {
        per_owner,
        all,
        next: 0,
        taken: BTreeMap::new(),
    }))
}

impl ConnectionSlots {
    /// The slot that must be evicted to admit `owner`, if any. `Err`: all candidates are busy.
    fn eviction_candidate(&self, owner: &SlotOwner) -> Result<Option<u64>, ()> {
        let same_owner = |slot: &&ConnectionSlot| slot.owner == *owner;
        let owner_at_limit = self.taken.values().filter(same_owner).count() >= self.per_owner;
        if !owner_at_limit && self.taken.len() < self.all {
            return Ok(None);
        }
        let is_evictable = |(_, slot): &(&u64, &ConnectionSlot)| {
            slot.active_requests == 0 && (!owner_at_limit || slot.owner == *owner)
        };
        let oldest = self.taken.iter().find(is_evictable);
        oldest.map(|(number, _)| Some(*number)).ok_or(())
    }

    fn evict(&mut self, number: u64) {
        if let Some(slot) = self.taken.remove(&number) {
            // The connection may already be closed.
            slot.evict.send(()).ok();
        }
    }
}

/// Takes a slot, with a signal for its eviction. `None`: every candidate has a request in progress.
pub(super) fn take(
    slots: &SharedSlots,
    owner: SlotOwner,
) -> Option<(SlotGuard, oneshot::Receiver<()>)> {
    let mut locked = lock(slots);
    if let Some(number) = locked.eviction_candidate(&owner).ok()? {
        locked.evict(number);
    }
    let (evict, evicted) = oneshot::channel();
    let number = locked.next;
    locked.next += 1;
    let slot = ConnectionSlot {
        owner,
        active_requests: 0,
        total_requests: 0,
        evict,
    };
    locked.taken.insert(number, slot);
    drop(locked);
    let slots = slots.clone();
    Some((SlotGuard { slots, number }, evicted))
}

/// Evicts the oldest idle connection, even below the limits. Returns whether there was one.
pub(super) fn make_room(slots: &SharedSlots) -> bool {
    let mut locked = lock(slots);
    let idle = locked
        .taken
        .iter()
        .find(|(_, slot)| slot.active_requests == 0);
    let Some(number) = idle.map(|(number, _)| *number) else {
        return false;
    };
    locked.evict(number);
    true
}

/// Holds a slot for the lifetime of its connection.
#[derive(Debug)]
pub(super) struct SlotGuard {
    slots: SharedSlots,
    number: u64,
}

impl SlotGuard {
    pub(super) fn handle(&self) -> SlotHandle {
        SlotHandle(self.slots.clone(), self.number)
    }

    /// Whether a request is in progress, and the total number of requests.
    pub(super) fn activity(&self) -> (bool, u64) {
        let locked = lock(&self.slots);
        let slot = locked.taken.get(&self.number);
        slot.map_or((false, 0), |slot| {
            (slot.active_requests > 0, slot.total_requests)
        })
    }
}

impl Drop for SlotGuard {
    fn drop(&mut self) {
        lock(&self.slots).taken.remove(&self.number);
    }
}

/// A reference to a connection's slot.
#[derive(Clone, Debug)]
pub struct SlotHandle(SharedSlots, u64);

impl SlotHandle {
    /// Marks an authorised request as in progress, which protects its connection from eviction.
    pub fn begin_request(&self) -> RequestGuard {
        if let Some(slot) = lock(&self.0).taken.get_mut(&self.1) {
            slot.active_requests += 1;
            slot.total_requests += 1;
        }
        RequestGuard(self.clone())
    }
}

/// A request in progress, until it is dropped.
#[derive(Debug)]
pub struct RequestGuard(SlotHandle);

impl Drop for RequestGuard {
    fn drop(&mut self) {
        let SlotHandle(slots, number) = &self.0;
        if let Some(slot) = lock(slots).taken.get_mut(number) {
            slot.active_requests = slot.active_requests.saturating_sub(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(i: u8) -> SlotOwner {
        SlotOwner::Address(IpAddr::from([10, 0, 0, i]))
    }

    fn was_evicted(evicted: &mut oneshot::Receiver<()>) -> bool {
        evicted.try_recv().is_ok()
    }

    #[test]
    fn the_oldest_idle_connection_is_evicted_first() {
        let slots = new_slots(2, 3);
        let (one, mut one_evicted) = take(&slots, from(1)).unwrap();
        let (_two, mut two_evicted) = take(&slots, from(2)).unwrap();
        let (_three, mut three_evicted) = take(&slots, from(3)).unwrap();
        let requests = one.handle().begin_request();
        assert_eq!(one.activity(), (true, 1));
        let (four, mut four_evicted) = take(&slots, from(4)).unwrap();
        assert!(
            !was_evicted(&mut one_evicted),
            "it has a request in progress"
        );
        assert!(was_evicted(&mut two_evicted) && !was_evicted(&mut three_evicted));
        drop(requests);
        assert_eq!(one.activity(), (false, 1));
        let _five = take(&slots, from(5)).unwrap();
        assert!(was_evicted(&mut one_evicted) && !was_evicted(&mut four_evicted));
        drop((one, four));
        assert_eq!(
            lock(&slots).taken.len(),
            2,
            "closed connections free their slots"
        );
    }

    #[test]
    fn an_owner_at_its_limit_evicts_its_own_connection() {
        let slots = new_slots(2, 9);
        let (_other, mut other_evicted) = take(&slots, from(1)).unwrap();
        let (_first, mut first_evicted) = take(&slots, from(2)).unwrap();
        let _second = take(&slots, from(2)).unwrap();
        let _third = take(&slots, from(2)).unwrap();
        assert!(was_evicted(&mut first_evicted) && !was_evicted(&mut other_evicted));
    }

    #[test]
    fn busy_connections_are_never_evicted() {
        let slots = new_slots(9, 2);
        let locked = [from(1), from(2)].map(|owner| take(&slots, owner).unwrap());
        let requests: Vec<_> = locked
            .iter()
            .map(|(slot, _)| slot.handle().begin_request())
            .collect();
        assert!(take(&slots, from(3)).is_none());
        assert!(!make_room(&slots));
        drop(requests);
        assert!(make_room(&slots));
        assert!(take(&slots, from(3)).is_some());
    }
}
