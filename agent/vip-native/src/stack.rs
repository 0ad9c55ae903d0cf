//! The calls that native mode needs from the operating system.

use ha_vip::frames::Mac;
use ha_vip_packet::host::Adapter;
use std::io;
use std::net::{IpAddr, Ipv4Addr};

/// An address on one interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Binding {
    /// The interface index.
    pub index: u32,
    pub address: Ipv4Addr,
}

/// The result of duplicate address detection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressState {
    /// Detection is running, or the adapter has no carrier.
    Tentative,
    /// The machine answers for the address.
    Usable,
    /// Another machine has answered. Windows does not test the address again.
    Duplicate,
    /// The lifetime has ended, but the address is still listed.
    Invalid,
}

/// A row of the address table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressEntry {
    pub binding: Binding,
    pub state: AddressState,
    /// The valid lifetime in seconds, unless it is infinite.
    pub lifetime: Option<u32>,
    pub skip_as_source: bool,
}

impl AddressEntry {
    /// Whether an agent may have added it. Static addresses and those of Windows Failover
    /// Clustering have no lifetime, and those from DHCP are used as a source.
    pub const fn is_managed(&self) -> bool {
        self.skip_as_source && self.lifetime.is_some()
    }
}

/// When a new address becomes usable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detection {
    /// At once, while duplicate address detection runs.
    Optimistic,
    /// After duplicate address detection, which takes about 3 s.
    Ordinary,
}

/// The IPv4 stack of one machine. Every method blocks, and fails with the system's error.
pub trait IpStack: Send + Sync + 'static {
    fn adapters(&self) -> io::Result<Vec<Adapter>>;
    fn addresses(&self) -> io::Result<Vec<AddressEntry>>;
    /// Adds an address with `SkipAsSource` and a lifetime.
    fn add(
        &self,
        binding: Binding,
        prefix: u8,
        seconds: u32,
        detection: Detection,
    ) -> io::Result<()>;
    /// Restarts the lifetime. Never adds the address.
    fn renew(&self, binding: Binding, seconds: u32) -> io::Result<()>;
    /// Also succeeds if the address or its interface is absent.
    fn remove(&self, binding: Binding) -> io::Result<()>;
    /// Discards the cached MAC address of `target` and asks for it by ARP. Takes about 3 s if no
    /// machine answers.
    fn resolve(&self, target: Binding, source: Option<Ipv4Addr>) -> io::Result<Option<Mac>>;
    /// The adapter's gateways, followed by the cached neighbours in its subnets.
    fn hosts(&self, adapter: &Adapter) -> Vec<Ipv4Addr>;
    fn gateways(&self, adapter: &Adapter) -> Vec<Ipv4Addr>;
    /// The hosts that have a static ARP entry.
    fn static_neighbours(&self, adapter: &Adapter) -> Vec<IpAddr>;
    /// Discards the cached MAC address of `target` and sends it a datagram, so that the stack asks
    /// for it by ARP on behalf of `source`. Does not wait for the answer.
    fn send_datagram(&self, target: Binding, source: Ipv4Addr) -> io::Result<()>;
}
