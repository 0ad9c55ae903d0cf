//! Sends this node's beacons, and remembers which members it has heard on the segment.

use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::control::survivor::{SegmentQuery, SegmentRole};
use ha_node_transport::beacons::SegmentBeacon;
use ha_os::boot_now;
use ha_os::process::{Priority, set_thread_priority};
use ha_trust::store::TrustStore;
use ha_vip::VirtualIps;
use ha_vip::frames::Mac;
use ha_vip::query::{PathResponder, QueryBeacons, RELAY_REPLY, RELAY_REQUEST};
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const QUEUE_MAX: usize = 16;
/// A beacon that has waited longer no longer describes this node.
const SEND_WITHIN: Duration = Duration::from_millis(250);
/// More senders than any cluster has.
const SENDERS_MAX: usize = 256;
/// The number of test beacons in an exchange, and their interval.
const TESTS: u32 = 4;
const TEST_INTERVAL: Duration = Duration::from_millis(250);
/// Anybody can request this reply, so it must not use up the ARP rate that a switch allows.
const RELAY_REPLY_INTERVAL: Duration = Duration::from_secs(1);

pub struct Beacons {
    trust: Arc<TrustStore>,
    /// To the thread that sends them in order, because an adapter can block.
    queue: SyncSender<(Instant, Vec<u8>)>,
    /// The latest beacon from each MAC address.
    heard: Mutex<BTreeMap<Mac, (Instant, NodeId)>>,
    next_reply: Mutex<Instant>,
    next_relay_reply: Mutex<Instant>,
    path_tests: Mutex<PathResponder>,
    gateway_relays: AtomicBool,
}

impl Beacons {
    /// Starts a thread, which ends when the result is dropped.
    pub(super) fn start(
        trust: Arc<TrustStore>,
        addresses: &Arc<dyn VirtualIps>,
    ) -> io::Result<Beacons> {
        let (queue, waiting) = sync_channel::<(Instant, Vec<u8>)>(QUEUE_MAX);
        let addresses = Arc::downgrade(addresses);
        let send = move || {
            set_thread_priority(Priority::High).ok();
            for (queued, payload) in waiting {
                if let Some(addresses) = addresses.upgrade()
                    && boot_now() < queued + SEND_WITHIN
                {
                    addresses.broadcast(&payload);
                }
            }
        };
        std::thread::Builder::new()
            .name("ha-beacon".to_owned())
            .spawn(send)?;
        Ok(Beacons {
            trust,
            queue,
            heard: Mutex::default(),
            next_reply: Mutex::new(Instant(0)),
            next_relay_reply: Mutex::new(Instant(0)),
            path_tests: Mutex::default(),
            gateway_relays: AtomicBool::new(false),
        })
    }

    /// Never blocks.
    pub(super) fn send(&self, beacon: SegmentBeacon) {
        if let Some(payload) = self.seal(beacon) {
            self.enqueue(payload);
        }
    }

    fn seal(&self, beacon: SegmentBeacon) -> Option<Vec<u8>> {
        beacon.seal(&self.trust.live().keyring.seal)
    }

    fn enqueue(&self, payload: Vec<u8>) {
        if self.queue.try_send((boot_now(), payload)).is_err() {
            tracing::debug!("beacon dropped, because the network adapter is busy");
        }
    }

    /// Authenticates a beacon that arrived `at` that time, notes its sender, and answers a test.
    pub fn receive(
        &self,
        me: NodeId,
        payload: &[u8],
        source: Mac,
        at: Instant,
    ) -> Option<SegmentBeacon> {
        if payload == RELAY_REQUEST && *lock(&self.next_relay_reply) <= at {
            *lock(&self.next_relay_reply) = at + RELAY_REPLY_INTERVAL;
            self.enqueue(RELAY_REPLY.to_vec());
        }
        if let Some(receipt) = lock(&self.path_tests).receive(payload, at.since_boot()) {
            self.enqueue(receipt);
        }
        let beacon = SegmentBeacon::open(&self.trust.live().keyring.seal, payload)?;
        let node = match beacon {
            // Its sender may know nothing of survivors.
            SegmentBeacon::History(_) => return Some(beacon),
            SegmentBeacon::Relayed(_) => {
                self.gateway_relays.store(true, Relaxed);
                return Some(beacon);
            }
            SegmentBeacon::Vip(beacon) => beacon.node,
            SegmentBeacon::Test { node, wants_reply } => {
                if wants_reply && *lock(&self.next_reply) <= boot_now() {
                    self.send_test(me, false);
                }
                node
            }
        };
        // A clone of this machine is no other member.
        if node != me {
            let mut heard = lock(&self.heard);
            if heard.len() == SENDERS_MAX {
                heard.pop_first();
            }
            heard.insert(source, (at, node));
        }
        Some(beacon)
    }

    /// Stops treating `source` as a member.
    pub fn forget(&self, source: Mac) {
        lock(&self.heard).remove(&source);
    }

    fn send_test(&self, node: NodeId, wants_reply: bool) {
        *lock(&self.next_reply) = boot_now() + TEST_INTERVAL;
        self.send(SegmentBeacon::Test { node, wants_reply });
    }

    pub(super) fn for_query(&self, query: &SegmentQuery) -> QueryBeacons {
        QueryBeacons {
            relayed: query
                .relayed
                .and_then(|beacon| self.seal(SegmentBeacon::Relayed(beacon))),
            member_macs: lock(&self.heard).keys().copied().collect(),
        }
    }

    /// Whether this node is a survivor, and has received no beacon through the gateway as such.
    pub(super) fn survives_without_relay(&self, role: SegmentRole) -> bool {
        let is_survivor = role == SegmentRole::Survivor;
        !self.gateway_relays.fetch_and(is_survivor, Relaxed) && is_survivor
    }

    /// When another member last sent a beacon from this MAC address.
    pub fn last_from(&self, source: Mac) -> Option<Instant> {
        lock(&self.heard).get(&source).map(|(at, _)| *at)
    }

    /// Asks the other members for beacons, and returns those that it hears within a second.
    pub async fn exchange(&self, me: NodeId) -> Vec<NodeId> {
        let start = boot_now();
        for _ in 0..TESTS {
            self.request(me);
            tokio::time::sleep(TEST_INTERVAL).await;
        }
        self.heard_since(start)
    }

    /// Asks the other members for one beacon each.
    pub fn request(&self, me: NodeId) {
        self.send_test(me, true);
    }

    pub fn heard_since(&self, start: Instant) -> Vec<NodeId> {
        let heard = lock(&self.heard);
        heard
            .values()
            .filter(|(at, _)| *at >= start)
            .map(|(_, node)| *node)
            .collect()
    }
}
