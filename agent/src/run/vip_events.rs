//! Logs the events of the VIP manager, and reports conflicts and lost addresses to the cluster.

use super::services::Services;
use ha_api::Consensus;
use ha_api::status::warnings::CONFLICT_EVENT;
use ha_core::base::time::Instant;
use ha_core::control::controller::Event;
use ha_core::control::failover_report::recorder::ObservationKind;
use ha_core::control::survivor::{BeaconKind, SegmentRole};
use ha_core::state::command::{Command, StampedCommand};
use ha_node::driver::DriverHandle;
use ha_node::environment::Environment;
use ha_node_host::environment::Node;
use ha_node_host::vip::VipManager;
use ha_node_transport::beacons::SegmentBeacon;
use ha_vip::frames::AddressClaim;
use ha_vip_kernel::{ConflictPolicy, VipEvent, format_mac};
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc};

/// At most one event of each kind per address is recorded in this time.
const EVENT_EVERY: Duration = Duration::from_secs(60);
/// A member that claims a VIP sends a beacon within this time, even if one is lost.
const BEACON_WITHIN: Duration = Duration::from_millis(1200);
/// Minimum time between two warnings about late lease renewals.
const LATE_WARNING_EVERY: Duration = Duration::from_secs(10);

/// Handles the events of the VIP manager.
pub struct VipEventHandler {
    env: Environment,
    consensus: Consensus,
    driver: DriverHandle,
    on_claim: ConflictPolicy,
    vips: VipManager,
    /// Starts the tickle ACKs.
    announced: Arc<Notify>,
}

impl VipEventHandler {
    pub(super) fn new(services: &Services, node: &Node) -> VipEventHandler {
        VipEventHandler {
            env: services.lease_env.clone(),
            consensus: node.consensus.clone(),
            driver: node.driver.clone(),
            on_claim: services.config.on_claim,
            vips: services.vips.clone(),
            announced: services.announced.clone(),
        }
    }

    /// Runs until the channel closes.
    pub async fn run(self, mut events: mpsc::Receiver<VipEvent>) {
        let (mut claimed, mut lost) = (BTreeMap::new(), BTreeMap::new());
        let mut next_late_warning = Duration::ZERO;
        // The claims that wait for their sender's beacon. Each VIP adds at most one a second.
        let mut undecided = VecDeque::<(Instant, AddressClaim)>::new();
        loop {
            let now = self.env.clock.now();
            let wait = undecided
                .front()
                .map(|(at, _)| (*at + BEACON_WITHIN).saturating_since(now));
            let event = match wait {
                Some(wait) => tokio::time::timeout(wait, events.recv()).await,
                None => Ok(events.recv().await),
            };
            let event = match event {
                Ok(Some(event)) => event,
                Ok(None) => return,
                Err(_) => {
                    if let Some((at, claim)) = undecided.pop_front() {
                        let beacon = self.vips.beacons().last_from(claim.mac);
                        if beacon.is_none_or(|beacon| beacon + BEACON_WITHIN < at) {
                            self.on_conflict(claim, &mut claimed);
                        }
                    }
                    continue;
                }
            };
            match event {
                VipEvent::Carrier { interface, up } => {
                    tracing::info!(interface, up, "link state changed");
                    if up {
                        self.env.addresses.announce();
                    }
                    self.driver.send(Event::Tick);
                }
                VipEvent::Announced { at } => {
                    self.announced.notify_one();
                    self.driver
                        .observe(Instant::from(at), ObservationKind::Announced);
                }
                VipEvent::Beacon {
                    payload,
                    source,
                    at,
                } => self.on_beacon(&payload, source, at.into()),
                VipEvent::AddressConflict { address, mac } => {
                    self.consensus.history().on_foreign_claim();
                    self.driver.send(Event::Tick);
                    let claim = AddressClaim { address, mac };
                    match self.vips.expects_survivors() {
                        true => undecided.push_back((self.env.clock.now(), claim)),
                        false => self.on_conflict(claim, &mut claimed),
                    }
                }
                VipEvent::AddressGone { address, .. } if self.vips.native_mode().is_some() => {
                    self.on_lost_address(address, &mut lost);
                }
                VipEvent::AddressGone { address, interface } => {
                    tracing::warn!(%address, interface, "virtual IP was removed by another program; restored");
                }
                VipEvent::Restored { what } => tracing::info!(what, "kernel state repaired"),
                VipEvent::FenceLate { by } => {
                    let now = self.env.clock.now().since_boot();
                    if now >= next_late_warning {
                        next_late_warning = now + LATE_WARNING_EVERY;
                        let ms = by.as_millis();
                        tracing::warn!(
                            "VIP lease renewal skipped because it was {ms} ms late; the machine may be overloaded"
                        );
                    }
                }
                VipEvent::Failed { what } => {
                    tracing::warn!(what, "request to the operating system failed")
                }
            }
        }
    }

    fn on_beacon(&self, payload: &[u8], source: [u8; 6], at: Instant) {
        match self
            .vips
            .beacons()
            .receive(self.consensus.me(), payload, source, at)
        {
            Some(SegmentBeacon::History(beacon)) => self.consensus.history().on_beacon(beacon),
            Some(SegmentBeacon::Vip(beacon)) => {
                let has_quorum =
                    beacon.kind == BeaconKind::Role(SegmentRole::Owner) && beacon.is_confirmed;
                if has_quorum && beacon.generation != self.consensus.facts().generation() {
                    // Beacons do not settle the claims of two generations with a quorum each.
                    self.vips.beacons().forget(source);
                }
                self.consensus.history().on_vip_beacon(&beacon);
                self.driver.send(Event::Beacon {
                    beacon,
                    on_segment: Some(at),
                });
            }
            Some(SegmentBeacon::Relayed(beacon)) => {
                self.driver.send(Event::Beacon {
                    beacon,
                    on_segment: None,
                });
            }
            Some(SegmentBeacon::Test { .. }) | None => {}
        }
    }

    /// Handles a claim that the members do not settle by beacon.
    fn on_conflict(&self, claim: AddressClaim, recorded: &mut BTreeMap<IpAddr, Duration>) {
        let now = self.env.clock.now().since_boot();
        if let Some(mut conflicts) = self.vips.addresses().conflicts() {
            conflicts.apply_policy(claim, self.on_claim, now);
        }
        self.driver.send(Event::Tick);
        let text = self.claim(claim.address, claim.mac);
        tracing::warn!("{text}");
        if is_due(recorded, claim.address, now) {
            note(&self.env, &self.consensus, CONFLICT_EVENT, text);
        }
    }

    /// Windows aborts the connections of a lost address, and no failover explains that. It may end
    /// a lifetime early, so the agent cannot tell an expiry from a removal.
    fn on_lost_address(&self, address: IpAddr, recorded: &mut BTreeMap<IpAddr, Duration>) {
        let node = self.consensus.facts().node_name(self.consensus.me());
        let text = format!(
            "{node} lost the virtual IP {address} and added it again, which ended its open connections. The address expired during a stall of the machine or network, or an adapter reset or another program removed it. If stalls recur, raise failover_timeout"
        );
        tracing::warn!("{text}");
        if is_due(recorded, address, self.env.clock.now().since_boot()) {
            note(&self.env, &self.consensus, "holder", text);
        }
    }

    fn claim(&self, address: IpAddr, mac: [u8; 6]) -> String {
        let done = match self.on_claim {
            _ if self.vips.native_mode().is_some() => {
                "Windows refuses the address on this node until that ends"
            }
            ConflictPolicy::Defend if self.consensus.history().confirmation().may_claim() => {
                "sent gratuitous ARP"
            }
            ConflictPolicy::Defend | ConflictPolicy::Yield => "released the VIP on this node",
        };
        let facts = self.consensus.facts();
        let of_address = facts
            .config
            .virtual_ips
            .iter()
            .find(|v| v.address == address);
        let name = of_address.map_or("", |v| v.name.as_str());
        format!(
            "IP address conflict: another machine ({}) claims {name} ({address}); {done}",
            format_mac(mac)
        )
    }
}

/// Records the event in a separate task, so that the caller never waits for a disk.
pub(super) fn note(env: &Environment, consensus: &Consensus, kind: &'static str, text: String) {
    let consensus = consensus.clone();
    let at = env.clock.wall();
    let task = async move {
        let stamped = StampedCommand {
            at,
            by: String::new(),
            command: Command::Note {
                kind: kind.to_owned(),
                text,
            },
            request: None,
        };
        if let Err(error) = consensus.propose(stamped).await {
            tracing::info!(%error, kind, "event not recorded");
        }
    };
    env.tasks.spawn(kind, Box::pin(task));
}

/// Returns whether an event for `address` is due, and if so starts a new interval.
fn is_due(recorded: &mut BTreeMap<IpAddr, Duration>, address: IpAddr, now: Duration) -> bool {
    recorded.retain(|_, at| now.saturating_sub(*at) < EVENT_EVERY);
    let is_due = !recorded.contains_key(&address);
    if is_due {
        recorded.insert(address, now);
    }
    is_due
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lasting_conflict_is_recorded_once_a_minute() {
        let (a, b) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2]));
        let rows = [
            (a, 0, true),
            (a, 1, false),
            (b, 1, true),
            (a, 59, false),
            (a, 60, true),
        ];
        let mut recorded = BTreeMap::new();
        for (address, second, due) in rows {
            let now = Duration::from_secs(second);
            assert_eq!(
                is_due(&mut recorded, address, now),
                due,
                "{address} at {second} s"
            );
        }
    }
}
