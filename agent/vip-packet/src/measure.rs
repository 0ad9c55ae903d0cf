//! Measures an adapter for `ha-agent selftest`, through the devices that the agent uses.
//!
//! The measurements block. They send few ARP frames, because a switch with ARP inspection disables
//! a port that sends many.

mod tally;

pub use tally::{Inbound, Neighbour, Outbound};

use crate::adapter::{self, Adapter};
use crate::counters::Totals;
use crate::engine::Frame;
use crate::error::DeviceError;
use crate::fence::Fence;
use crate::link::{Link, Sink};
use crate::platform;
use ha_core::base::network::Network;
use ha_core::base::sync::lock;
use ha_os::boot_now;
use ha_vip::frames::{self, Mac};
use ha_vip::{VipSettings, format_mac};
use ha_vip_packet_tcp::Hop;
use std::cmp::Reverse;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::Duration;
use tally::{DISCARD_PORT, Tally};

const ARP_INTERVAL: Duration = Duration::from_millis(500);
/// The longest duration of a measurement that causes load.
const LOAD: Duration = Duration::from_secs(1);
/// The EtherType for local experiments (IEEE 802), which hosts ignore.
const EXPERIMENTAL: [u8; 2] = [0x88, 0xb5];

/// A spare address, and the adapter whose subnet contains it.
#[derive(Clone, Debug)]
pub struct Target {
    /// The address that the test uses as its VIP.
    pub spare: Ipv4Addr,
    /// This machine's address in that subnet.
    pub own: Ipv4Addr,
    /// The subnet of both addresses.
    pub subnet: Network,
    adapter: Adapter,
    adapters: Vec<Adapter>,
}

/// Why an address cannot serve as the spare address.
#[derive(Debug, thiserror::Error)]
pub enum TargetError {
    #[error(transparent)]
    Device(#[from] DeviceError),
    #[error("no Ethernet adapter{} is in the subnet of {spare}", named(.interface.as_deref()))]
    NoAdapter {
        spare: Ipv4Addr,
        interface: Option<String>,
    },
    #[error("{0} is in use by this machine")]
    Local(Ipv4Addr),
    #[error("{spare} is the network or broadcast address of {subnet}")]
    NotAHost { spare: Ipv4Addr, subnet: Network },
    #[error("{0} is this machine's gateway")]
    Gateway(Ipv4Addr),
}

fn named(interface: Option<&str>) -> String {
    interface.map_or_else(String::new, |name| format!(" named {name:?}"))
}

impl Target {
    /// Sends nothing.
    ///
    /// # Errors
    /// The address is not a host address in the subnet of an Ethernet adapter, or this machine has it.
    pub fn find(spare: Ipv4Addr, interface: Option<&str>) -> Result<Target, TargetError> {
        let adapters = platform::adapters()?;
        let is_named =
            |a: &&Adapter| interface.is_none_or(|name| a.name.eq_ignore_ascii_case(name));
        let ethernet = adapters.iter().filter(|a| a.mac.is_some()).filter(is_named);
        let subnets = ethernet.flat_map(|a| {
            a.addresses
                .iter()
                .map(move |(own, prefix)| (a, *own, Network::of(*own, *prefix)))
        });
        let best = subnets
            .filter(|(_, _, subnet)| subnet.contains(spare.into()))
            .min_by_key(|(_, _, subnet)| Reverse(subnet.prefix));
        let Some((adapter, IpAddr::V4(own), subnet)) = best else {
            let interface = interface.map(str::to_owned);
            return Err(TargetError::NoAdapter { spare, interface });
        };
        let target = Target {
            spare,
            own,
            subnet,
            adapter: adapter.clone(),
            adapters,
        };
        let hosts = u32::MAX.checked_shr(subnet.prefix.into()).unwrap_or(0);
        if target.is_local(spare.into()) {
            Err(TargetError::Local(spare))
        } else if [0, hosts].contains(&(spare.to_bits() & hosts)) {
            Err(TargetError::NotAHost { spare, subnet })
        } else if target.gateway() == Some(spare) {
            Err(TargetError::Gateway(spare))
        } else {
            Ok(target)
        }
    }

    /// The name of the adapter.
    pub fn interface(&self) -> &str {
        &self.adapter.name
    }

    /// Settings that make packet mode use this adapter.
    pub fn settings(&self) -> VipSettings {
        VipSettings {
            interface: Some(self.adapter.name.clone()),
            ..VipSettings::new(self.own.into())
        }
    }

    /// Whether the operating system has this address.
    pub fn is_local(&self, address: IpAddr) -> bool {
        adapter::local_use(&self.settings(), address, &self.adapters).is_some()
    }

    /// The adapter's default gateway.
    pub fn gateway(&self) -> Option<Ipv4Addr> {
        self.next_hop(Ipv4Addr::UNSPECIFIED)
    }

    /// The host on the segment through which the adapter reaches `to`.
    pub fn next_hop(&self, to: Ipv4Addr) -> Option<Ipv4Addr> {
        if self.subnet.contains(to.into()) {
            return Some(to);
        }
        let routes = platform::routes(&self.adapter.name).ok()?;
        crate::routes::next_hop(&routes, to).filter(|hop| !hop.is_unspecified())
    }

    /// Named facts about the machine and the adapter. `None` is unknown.
    pub fn inventory(&self) -> Vec<(&'static str, Option<String>)> {
        let adapter = &self.adapter;
        let forwarding = if adapter.forwards { "on" } else { "off" };
        let mut facts = platform::inventory(adapter);
        facts.extend([
            ("adapter", Some(adapter.name.clone())),
            (
                "adapter_address",
                Some(format!("{}/{}", self.own, self.subnet.prefix)),
            ),
            ("adapter_mac", adapter.mac.map(format_mac)),
            ("adapter_mtu", Some(adapter.mtu.to_string())),
            ("ip_forwarding", Some(forwarding.to_owned())),
        ]);
        facts
    }
}

/// A link that passes its frames to a function until it is dropped.
struct Reader(Arc<Link>);

struct Callback<F>(F);

impl<F: Fn(Frame<'_>) + Send + 'static> Sink for Callback<F> {
    fn frame(&self, _: Hop, frame: Frame<'_>) {
        self.0(frame);
    }
    fn end_of_batch(&self) {}
    fn link_failed(&self) {}
}

impl Reader {
    fn open(
        adapter: &Adapter,
        to: Ipv4Addr,
        each: impl Fn(Frame<'_>) + Send + 'static,
    ) -> Result<Reader, DeviceError> {
        let (link, capture) = Link::open(0, adapter, &[to])?;
        link.start(capture, Callback(each));
        Ok(Reader(link))
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// Observes the frames for the spare address. It does not answer them.
pub struct Meter {
    target: Target,
    inbound: Reader,
    outbound: Mutex<Option<Reader>>,
    tally: Arc<Mutex<Tally>>,
}

impl Meter {
    /// # Errors
    /// The adapter cannot be opened.
    pub fn open(target: &Target, peer: Option<Ipv4Addr>) -> Result<Meter, DeviceError> {
        let mac = target.adapter.mac.unwrap_or_default();
        let tally = Arc::new(Mutex::new(Tally::new(target.spare, mac, peer)));
        let shared = tally.clone();
        let inbound = Reader::open(&target.adapter, target.spare, move |frame| {
            lock(&shared).received(frame.bytes, frame.age, boot_now().since_boot());
        })?;
        Ok(Meter {
            target: target.clone(),
            inbound,
            outbound: Mutex::default(),
            tally,
        })
    }

    fn mac(&self) -> Mac {
        self.inbound.0.own.mac
    }

    /// Sends an ARP frame up to `attempts` times, until `answer` has a result.
    fn ask<T>(
        &self,
        frame: &[u8],
        attempts: u32,
        answer: fn(&Tally) -> Option<T>,
    ) -> Result<Option<T>, DeviceError> {
        const POLLS: u32 = 10;
        let link = &self.inbound.0;
        for _ in 0..attempts {
            lock(&self.tally).asked_at = boot_now().since_boot();
            link.send_unfenced(frame)?;
            for _ in 0..POLLS {
                sleep(ARP_INTERVAL / POLLS);
                if let Some(found) = answer(&lock(&self.tally)) {
                    return Ok(Some(found));
                }
            }
        }
        link.failure()
            .cloned()
            .map(DeviceError::Failed)
            .map_or(Ok(None), Err)
    }

    /// Finds out within 7 s who uses the spare address. An agent on this machine may not answer on
    /// the wire, but announces its VIPs three times meanwhile.
    ///
    /// # Errors
    /// The adapter has failed.
    pub fn find_user(&self) -> Result<Option<Mac>, DeviceError> {
        let request = frames::arp_request(self.mac(), self.target.own, self.target.spare);
        self.ask(&request, 14, |tally| tally.user)
    }

    /// Times an ARP exchange with `host`.
    ///
    /// # Errors
    /// The adapter has failed.
    pub fn resolve(&self, host: Ipv4Addr) -> Result<Option<Neighbour>, DeviceError> {
        lock(&self.tally).await_reply(host);
        let request = frames::arp_request(self.mac(), self.target.own, host);
        self.ask(&request, 4, |tally| tally.reply)
    }

    /// Sends `count` copies of a frame in one batch, and returns how many the adapter took.
    fn send(&self, frame: &[u8], count: u64) -> u64 {
        let (fence, totals, now) = (Fence::default(), Totals::default(), boot_now());
        fence.open(now + Duration::from_secs(10), now);
        for _ in 0..count {
            self.inbound.0.queue(&[frame], &totals);
        }
        self.inbound.0.flush(&fence, &totals);
        totals.sent.get()
    }

    /// The frames per second that the adapter takes in batches of `batch`. Sends at most 512 short
    /// frames, which `to` ignores.
    pub fn send_rate(&self, to: Mac, batch: u64) -> u64 {
        let frame = [&to[..], &self.mac(), &EXPERIMENTAL].concat();
        let start = boot_now();
        let elapsed = || boot_now().saturating_since(start);
        let batches = (0..512 / batch).take_while(|number| *number == 0 || elapsed() < LOAD);
        let sent: u64 = batches.map(|_| self.send(&frame, batch)).sum();
        sent * 1_000_000 / (elapsed().as_micros() as u64).max(1)
    }

    /// The longest time that a frame waits for the reader during one second in which `busy_threads`
    /// compute. `None` if this machine's datagrams do not reach the spare address.
    pub fn wake_up_delay(&self, busy_threads: usize) -> Option<Duration> {
        let socket = UdpSocket::bind((self.target.own, 0)).ok()?;
        let end = boot_now() + LOAD;
        std::thread::scope(|scope| {
            for _ in 0..busy_threads {
                scope.spawn(|| while boot_now() < end {});
            }
            while socket
                .send_to(&[0], (self.target.spare, DISCARD_PORT))
                .is_ok()
                && boot_now() < end
            {
                sleep(Duration::from_millis(20));
            }
        });
        // A starved reader gets its frames only now.
        sleep(Duration::from_millis(100));
        lock(&self.tally).longest_wait.take()
    }

    /// Also observes what this machine sends to `peer` through the next hop `via`.
    ///
    /// # Errors
    /// The adapter cannot be opened.
    pub fn watch_replies(&self, peer: Ipv4Addr, via: Mac) -> Result<(), DeviceError> {
        // The capture filter selects frames by their destination.
        let adapter = Adapter {
            mac: Some(via),
            ..self.target.adapter.clone()
        };
        let tally = self.tally.clone();
        let reader = Reader::open(&adapter, peer, move |frame| lock(&tally).sent(frame.bytes))?;
        *lock(&self.outbound) = Some(reader);
        Ok(())
    }

    /// The traffic with the peer so far.
    pub fn traffic(&self) -> (Inbound, Outbound) {
        let tally = lock(&self.tally);
        (tally.inbound.clone(), tally.outbound)
    }

    /// Points the segment's ARP caches to the machine that has claimed the spare address.
    pub fn yield_to(&self, user: Mac) {
        self.send(&frames::correction(self.target.spare, user, self.mac()), 2);
    }
}
