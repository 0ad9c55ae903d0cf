//! Models the addresses that programs add to an adapter: duplicate detection and lifetimes.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::link::{Arp, ArpSocket, Link};

/// The defaults of `DadTransmits` and `RetransmitTime`.
pub const TRANSMITS: u32 = 3;
pub const RETRANSMIT: Duration = Duration::from_secs(1);
const INFINITE: u32 = u32::MAX;

/// Windows' error codes.
#[derive(Clone, Copy, Debug)]
pub enum Error {
    AccessDenied = 5,
    BadNetName = 67,
    NotFound = 1168,
    AlreadyExists = 5010,
}

/// The behaviour that Microsoft does not document, and faults.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct StackSettings {
    /// How long an address outlasts its lifetime.
    pub expiry_delay: Duration,
    /// Whether `ResolveIpNetEntry2` names its source address as the sender of the ARP request.
    pub resolves_from_source: bool,
    /// Detection always passes, so it cannot hide a late fence from the observer.
    pub misses_duplicates: bool,
    /// Creating, changing and deleting an address fail.
    pub denies_access: bool,
}

/// `NL_DAD_STATE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DadState {
    Tentative = 1,
    Duplicate = 2,
    Deprecated = 3,
    Preferred = 4,
}

impl DadState {
    pub fn is_usable(self) -> bool {
        matches!(self, DadState::Preferred | DadState::Deprecated)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressEvent {
    /// With the first state, which is `Preferred` for optimistic detection.
    Created(DadState),
    /// Detection has ended without a conflict.
    Announced,
    Duplicate,
    Deleted,
    Expired,
}

/// What a program sets. The lifetimes are in seconds.
#[derive(Clone, Copy)]
pub struct Properties {
    pub prefix: u8,
    pub valid: u32,
    pub preferred: u32,
    pub skip_as_source: bool,
}

struct Address {
    properties: Properties,
    set_at: Instant,
    state: DadState,
    /// While detection runs: its start, and the number of probes sent.
    detection: Option<(Instant, u32)>,
}

impl Address {
    /// The Linux interface has the address exactly while it is usable.
    fn enter(&mut self, state: DadState, ip: Ipv4Addr, link: &mut Link) {
        match (self.state.is_usable(), state.is_usable()) {
            (false, true) => link.add(ip, self.properties.prefix, self.properties.skip_as_source),
            (true, false) => _ = link.remove(ip),
            _ => {}
        }
        self.state = state;
    }

    fn has_outlived(&self, lifetime: u32, delay: Duration) -> bool {
        let end = Duration::from_secs(lifetime.into()).saturating_add(delay);
        self.set_at.elapsed() >= end
    }

    fn remaining(&self, lifetime: u32) -> u32 {
        match lifetime {
            INFINITE => INFINITE,
            _ => lifetime.saturating_sub(self.set_at.elapsed().as_secs() as u32),
        }
    }
}

pub struct Model {
    pub settings: StackSettings,
    pub events: Vec<AddressEvent>,
    pub requests_from_source: usize,
    pub link: Link,
    addresses: BTreeMap<Ipv4Addr, Address>,
}

impl Model {
    pub fn new(link: Link, settings: StackSettings) -> Model {
        Model {
            settings,
            events: Vec::new(),
            requests_from_source: 0,
            link,
            addresses: BTreeMap::new(),
        }
    }

    pub fn state(&self, ip: Ipv4Addr) -> Option<DadState> {
        self.addresses.get(&ip).map(|address| address.state)
    }

    /// Each row is an `Entry` of `iphlpapi.c`.
    pub fn list(&self) -> Vec<Vec<u32>> {
        let row = |(ip, address): (&Ipv4Addr, &Address)| {
            vec![
                self.link.index,
                ip.to_bits(),
                address.properties.prefix.into(),
                address.remaining(address.properties.valid),
                address.remaining(address.properties.preferred),
                address.properties.skip_as_source.into(),
                address.state as u32,
            ]
        };
        self.addresses.iter().map(row).collect()
    }

    pub fn create(
        &mut self,
        ip: Ipv4Addr,
        properties: Properties,
        is_optimistic: bool,
    ) -> Result<(), Error> {
        if self.addresses.contains_key(&ip) || self.link.has(ip) {
            return Err(Error::AlreadyExists);
        }
        let mut address = Address {
            properties,
            set_at: Instant::now(),
            state: DadState::Tentative,
            detection: Some((Instant::now(), 0)),
        };
        if is_optimistic {
            address.enter(DadState::Preferred, ip, &mut self.link);
        }
        self.events.push(AddressEvent::Created(address.state));
        self.addresses.insert(ip, address);
        Ok(())
    }

    pub fn set(&mut self, ip: Ipv4Addr, properties: Properties) -> Result<(), Error> {
        let address = self.addresses.get_mut(&ip).ok_or(Error::NotFound)?;
        let routing = |p: Properties| (p.prefix, p.skip_as_source);
        if address.state.is_usable() && routing(properties) != routing(address.properties) {
            self.link
                .update(ip, properties.prefix, properties.skip_as_source);
        }
        (address.properties, address.set_at) = (properties, Instant::now());
        if address.state == DadState::Deprecated {
            address.state = DadState::Preferred;
        }
        Ok(())
    }

    /// Also deletes a static address.
    pub fn delete(&mut self, ip: Ipv4Addr) -> Result<(), Error> {
        let was_usable = self.link.remove(ip);
        if self.addresses.remove(&ip).is_none() && !was_usable {
            return Err(Error::NotFound);
        }
        self.events.push(AddressEvent::Deleted);
        Ok(())
    }

    pub fn reset(&mut self) {
        for ip in std::mem::take(&mut self.addresses).into_keys() {
            self.link.remove(ip);
        }
    }

    /// Detection fails if another host uses the address or probes for it (RFC 5227, section 2.1.1).
    pub fn receive(&mut self, arp: &Arp) {
        let is_probe = arp.sender.is_unspecified();
        let ip = if is_probe { arp.target } else { arp.sender };
        if let Some(address) = self.addresses.get_mut(&ip)
            && !self.settings.misses_duplicates
            && address.detection.take().is_some()
        {
            address.enter(DadState::Duplicate, ip, &mut self.link);
            self.events.push(AddressEvent::Duplicate);
        }
    }

    pub fn expire(&mut self) {
        let delay = self.settings.expiry_delay;
        self.addresses.retain(|ip, address| {
            if address.has_outlived(address.properties.valid, delay) {
                self.link.remove(*ip);
                self.events.push(AddressEvent::Expired);
                return false;
            }
            if address.state.is_usable()
                && address.has_outlived(address.properties.preferred, delay)
            {
                address.state = DadState::Deprecated;
            }
            true
        });
    }

    /// Sends the probes and announcements that are due. Without a carrier, detection starts over.
    pub fn detect(&mut self, arp: &ArpSocket) {
        for (&ip, address) in &mut self.addresses {
            if address.state != DadState::Duplicate && !self.link.has_carrier() {
                address.enter(DadState::Tentative, ip, &mut self.link);
                address.detection = Some((Instant::now(), 0));
                continue;
            }
            let is_due = |(start, sent): &(Instant, u32)| start.elapsed() >= *sent * RETRANSMIT;
            match address.detection.filter(is_due) {
                None => {}
                Some((_, TRANSMITS)) => {
                    address.detection = None;
                    address.enter(DadState::Preferred, ip, &mut self.link);
                    arp.request(ip, ip);
                    self.events.push(AddressEvent::Announced);
                }
                Some((start, sent)) => {
                    address.detection = Some((start, sent + 1));
                    arp.request(Ipv4Addr::UNSPECIFIED, ip);
                }
            }
        }
    }
}
