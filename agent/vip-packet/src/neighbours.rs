//! The routes and the ARP cache of one adapter. Does no I/O.
//!
//! The source of a client's frames is only the last resort. A Hyper-V team replaces it, a VRRP
//! router does not send from its virtual MAC address, and a forwarded SYN has that of the old owner.

use crate::arp_budget::ArpBudget;
use crate::routes::{Route, next_hop};
use ha_vip::frames::Mac;
use std::collections::{BTreeMap, VecDeque};
use std::net::Ipv4Addr;
use std::time::Duration;

/// How long packets wait for an ARP reply.
const REPLY_TIMEOUT: Duration = Duration::from_millis(100);
/// An entry that is used after this time is confirmed again. These three are Linux's defaults.
const REACHABLE_TIME: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const REQUESTS_MAX: u8 = 3;
/// Limits the requests for a host whose source changes all the time, as that of a team does.
const SOURCE_CHANGE_DELAY: Duration = Duration::from_secs(5);
/// Leaves room for the system's neighbours in a search for a live host.
const RECENT_MAX: usize = 8;
const HOSTS_MAX: usize = 16_384;
const DEFERRED_MAX: usize = 4096;
const DEFERRED_POLL: Duration = Duration::from_millis(50);
const WAITING_BYTES_MAX: usize = 4 << 20;

/// Where a packet goes if the routes or ARP give no next hop.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fallback {
    /// The source of the client's last frame.
    Source(Mac),
    /// The host to ask if no route matches. A tickle ACK precedes any frame of its client.
    Host(Ipv4Addr),
}

/// Sends an IPv4 packet to a MAC address.
type Output<'a> = &'a mut dyn FnMut(Mac, &[u8]);

#[derive(Debug, Default)]
pub(crate) struct Neighbours {
    pub(crate) routes: Vec<Route>,
    hosts: BTreeMap<Ipv4Addr, Host>,
    waiting: BTreeMap<Ipv4Addr, Waiting>,
    waiting_bytes: usize,
    /// The VIP and the host of each request that waits for the rate limit, in sending order.
    deferred: VecDeque<(Ipv4Addr, Ipv4Addr)>,
    next_eviction: Duration,
}

#[derive(Debug, Default)]
struct Host {
    mac: Option<Mac>,
    next_request: Duration,
    unanswered: u8,
    /// When a packet last went to it while it answered ARP.
    used: Duration,
    /// The last [`Fallback::Source`].
    source: Option<Mac>,
    is_deferred: bool,
}

impl Host {
    fn record_request(&mut self, now: Duration) {
        self.mac.take_if(|_| self.unanswered >= REQUESTS_MAX);
        self.unanswered = self.unanswered.saturating_add(1);
        self.next_request = now + RETRY_INTERVAL;
    }
}

#[derive(Debug)]
struct Waiting {
    /// `Duration::MAX` while the request is deferred.
    until: Duration,
    packets: Vec<(Fallback, Vec<u8>)>,
}

impl Neighbours {
    /// Sends the packet or keeps it until an ARP reply. Returns the host to send a request for.
    pub(crate) fn send(
        &mut self,
        (vip, client, fallback): (Ipv4Addr, Ipv4Addr, Fallback),
        packet: &[u8],
        now: Duration,
        budget: &ArpBudget,
        out: Output<'_>,
    ) -> Option<Ipv4Addr> {
        let (source, address) = match (fallback, self.next_hop(client)) {
            (Fallback::Source(mac), address) => (Some(mac), address),
            (Fallback::Host(host), address) => (None, address.or(Some(host))),
        };
        // Gateways are few, and each serves many clients, so no limit applies to them.
        let is_gateway = address != Some(client);
        let Some(address) = address.filter(|address| is_gateway || self.has_room(*address, now))
        else {
            out(source?, packet);
            return None;
        };
        let host = self.hosts.entry(address).or_default();
        if host.unanswered == 0 {
            host.used = now;
        }
        let is_first_reply = source.is_some() && host.source.is_none();
        // A new source can mean that a router has failed over and its announcement was lost.
        if source.is_some_and(|new| host.source.replace(new).is_some_and(|old| old != new)) {
            host.next_request = host.next_request.min(now + SOURCE_CHANGE_DELAY);
        }
        // A client whose frames come from its cached address needs no confirmation.
        let is_confirmed = !is_gateway && source.is_some() && source == host.mac;
        let is_due = now >= host.next_request && !is_confirmed;
        let asks = is_due && (is_gateway || self.deferred.is_empty() && budget.admit(now));
        if is_due && !asks && !host.is_deferred && self.deferred.len() < DEFERRED_MAX {
            host.is_deferred = true;
            self.deferred.push_back((vip, address));
        }
        // The source may not reach a client that wants to print, so it precedes the idle ones.
        if is_first_reply
            && host.is_deferred
            && let Some(place) = self.deferred.iter().rposition(|(_, to)| *to == address)
        {
            self.deferred.remove(place);
            self.deferred.push_front((vip, address));
        }
        // A packet that has another way waits only for a first request, and never for the limit.
        let begins_wait = match source {
            Some(_) => asks && host.unanswered == 0,
            None => asks || host.is_deferred,
        };
        if begins_wait && host.mac.is_none() {
            let until = if asks {
                now + REPLY_TIMEOUT
            } else {
                Duration::MAX
            };
            let packets = Vec::new();
            self.waiting
                .entry(address)
                .or_insert(Waiting { until, packets });
        }
        if asks {
            host.record_request(now);
        }
        // Deferred tickle ACKs leave room for the packets that wait for a gateway.
        let bytes_max = WAITING_BYTES_MAX / if is_gateway { 1 } else { 2 };
        if let Some(waiting) = self.waiting.get_mut(&address)
            && (source.is_none() || waiting.until <= now + REPLY_TIMEOUT)
            && self.waiting_bytes < bytes_max
        {
            self.waiting_bytes += packet.len();
            waiting.packets.push((fallback, packet.to_vec()));
        } else if let Some(mac) = host.mac.or(source) {
            out(mac, packet);
        }
        asks.then_some(address)
    }

    pub(crate) fn has_deferred(&self) -> bool {
        !self.deferred.is_empty()
    }

    /// Takes the VIP and the host of the first deferred request, if the rate limit allows it.
    pub(crate) fn next_deferred(
        &mut self,
        now: Duration,
        budget: &ArpBudget,
    ) -> Option<(Ipv4Addr, Ipv4Addr)> {
        loop {
            let (vip, address) = *self.deferred.front()?;
            let host = self.hosts.entry(address).or_default();
            let is_due = now >= host.next_request;
            if is_due && !budget.admit(now) {
                return None;
            }
            self.deferred.pop_front();
            host.is_deferred = false;
            // The last tickle may have passed, so a slow client gets more time to reply.
            if let Some(waiting) = self.waiting.get_mut(&address) {
                waiting.until = waiting.until.min(now + RETRY_INTERVAL);
            }
            if is_due {
                host.record_request(now);
                return Some((vip, address));
            }
        }
    }

    /// The resolved hosts, beginning with the most recently used.
    pub(crate) fn recent(&self) -> Vec<(std::net::IpAddr, Mac)> {
        let mut hosts = Vec::from_iter(&self.hosts);
        hosts.sort_unstable_by_key(|(_, host)| std::cmp::Reverse(host.used));
        let resolved = hosts
            .into_iter()
            .filter_map(|(address, host)| Some(((*address).into(), host.mac?)));
        resolved.take(RECENT_MAX).collect()
    }

    /// The MAC address of the client's next hop, however old the entry is.
    pub(crate) fn cached(&self, client: Ipv4Addr) -> Option<Mac> {
        self.hosts.get(&self.next_hop(client)?)?.mac
    }

    /// A client that has asked for a VIP is on the segment, whatever the routes say.
    fn next_hop(&self, client: Ipv4Addr) -> Option<Ipv4Addr> {
        match self.hosts.get(&client) {
            Some(Host { mac: Some(_), .. }) => Some(client),
            _ => next_hop(&self.routes, client),
        }
    }

    fn has_room(&mut self, address: Ipv4Addr, now: Duration) -> bool {
        if self.hosts.len() >= HOSTS_MAX && now >= self.next_eviction {
            self.next_eviction = now + RETRY_INTERVAL;
            self.hosts
                .retain(|_, host| host.is_deferred || now < host.next_request);
        }
        self.hosts.len() < HOSTS_MAX || self.hosts.contains_key(&address)
    }

    /// Takes the sender of an ARP frame. Only a frame that `is_for_vip` adds a host (RFC 826).
    pub(crate) fn learn(
        &mut self,
        (address, mac): (Ipv4Addr, Mac),
        is_for_vip: bool,
        now: Duration,
        out: Output<'_>,
    ) {
        if self.hosts.contains_key(&address) || is_for_vip && self.has_room(address, now) {
            let host = self.hosts.entry(address).or_default();
            (host.mac, host.next_request, host.unanswered) = (Some(mac), now + REACHABLE_TIME, 0);
        }
        for (_, packet) in self
            .waiting
            .remove(&address)
            .into_iter()
            .flat_map(|w| w.packets)
        {
            self.waiting_bytes -= packet.len();
            out(mac, &packet);
        }
    }

    /// Ends the waits that got no reply. Returns the time until a wait or a request is due.
    pub(crate) fn expire(&mut self, now: Duration, out: Output<'_>) -> Option<Duration> {
        self.waiting.retain(|_, waiting| {
            for (fallback, packet) in waiting.packets.iter().take_while(|_| waiting.until <= now) {
                self.waiting_bytes -= packet.len();
                if let Fallback::Source(mac) = fallback {
                    out(*mac, packet);
                }
            }
            now < waiting.until
        });
        self.waiting
            .values()
            .map(|waiting| waiting.until.saturating_sub(now))
            .chain(self.has_deferred().then_some(DEFERRED_POLL))
            .min()
    }

    /// Forgets all but the routes.
    pub(crate) fn clear(&mut self) {
        let routes = std::mem::take(&mut self.routes);
        *self = Neighbours {
            routes,
            ..Neighbours::default()
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_core::base::network::Network;

    const ROUTER: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);
    const VIP: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 100);
    const CLIENT: Ipv4Addr = Ipv4Addr::new(10, 7, 0, 9);
    const SOURCE: Fallback = Fallback::Source([8; 6]);

    /// The second field has the first byte of each MAC address that got a packet.
    struct Cache(Neighbours, Vec<u8>, ArpBudget);

    impl Cache {
        fn new(gateway: Ipv4Addr) -> Cache {
            let routes = vec![Route {
                to: Network::of(ROUTER.into(), 8),
                gateway,
                metric: 0,
            }];
            Cache(
                Neighbours {
                    routes,
                    ..Neighbours::default()
                },
                Vec::new(),
                ArpBudget::default(),
            )
        }

        fn send(&mut self, client: Ipv4Addr, fallback: Fallback, ms: u64) -> Option<Ipv4Addr> {
            self.0.send(
                (VIP, client, fallback),
                &[0; 1024],
                Duration::from_millis(ms),
                &self.2,
                &mut |mac, _| self.1.push(mac[0]),
            )
        }

        fn learn(&mut self, mac: u8, ms: u64) {
            self.0.learn(
                (ROUTER, [mac; 6]),
                false,
                Duration::from_millis(ms),
                &mut |mac, _| self.1.push(mac[0]),
            );
        }

        fn expire(&mut self, ms: u64) -> Option<Duration> {
            self.0
                .expire(Duration::from_millis(ms), &mut |mac, _| self.1.push(mac[0]))
        }
    }

    #[test]
    fn packets_wait_for_one_reply_and_follow_the_routers_announcements() {
        let mut cache = Cache::new(ROUTER);
        assert_eq!(cache.send(CLIENT, SOURCE, 0), Some(ROUTER));
        assert_eq!(cache.send(CLIENT, Fallback::Host(CLIENT), 0), None);
        assert_eq!(cache.expire(0), Some(REPLY_TIMEOUT));
        cache.learn(2, 1);
        cache.learn(4, 2);
        assert_eq!(cache.send(CLIENT, SOURCE, 3), None);
        assert_eq!((cache.expire(200), cache.1), (None, vec![2, 2, 4]));
    }

    #[test]
    fn the_source_serves_without_a_route_or_a_reply() {
        let mut cache = Cache::new(ROUTER);
        assert_eq!(cache.send([192, 0, 2, 1].into(), SOURCE, 0), None);
        cache.send(CLIENT, SOURCE, 0);
        cache.expire(100);
        assert_eq!(cache.send(CLIENT, SOURCE, 101), None);
        cache.learn(2, 200);
        for second in 31..35 {
            assert_eq!(cache.send(CLIENT, SOURCE, second * 1000), Some(ROUTER));
        }
        assert_eq!(cache.1, [8, 8, 8, 2, 2, 2, 8]);
    }

    #[test]
    fn a_new_source_causes_an_early_request() {
        let (mut cache, other) = (Cache::new(ROUTER), Fallback::Source([6; 6]));
        cache.send(CLIENT, SOURCE, 0);
        cache.learn(2, 0);
        assert_eq!(cache.send(CLIENT, other, 6000), None);
        assert_eq!(cache.send(CLIENT, other, 11_000), Some(ROUTER));
    }

    #[test]
    fn a_flood_of_silent_hosts_is_bounded_and_then_forgotten() {
        let mut cache = Cache::new(Ipv4Addr::UNSPECIFIED);
        for host in 0..30_000 {
            cache.send((ROUTER.to_bits() + host).into(), SOURCE, 0);
        }
        assert_eq!(
            (cache.0.hosts.len(), cache.0.deferred.len()),
            (HOSTS_MAX, DEFERRED_MAX)
        );
        cache.expire(100);
        assert_eq!((cache.1.len(), cache.0.waiting_bytes), (30_000, 0));
        cache.send(CLIENT, SOURCE, 1000);
        assert_eq!(cache.0.hosts.len(), DEFERRED_MAX + 1);
    }

    #[test]
    fn deferred_tickles_delay_neither_replies_nor_a_gateway() {
        let mut cache = Cache::new(Ipv4Addr::UNSPECIFIED);
        let client = |number: u32| Ipv4Addr::from(CLIENT.to_bits() + number);
        for host in (0..20_000).map(client) {
            cache.send(host, Fallback::Host(host), 0);
        }
        assert_eq!(cache.0.waiting_bytes, WAITING_BYTES_MAX / 2);
        assert_eq!(
            cache.send([192, 0, 2, 1].into(), Fallback::Host(ROUTER), 1),
            Some(ROUTER)
        );
        cache.learn(2, 2);
        cache.expire(100);
        assert_eq!(cache.send(client(50), SOURCE, 100), None);
        assert_eq!(cache.1, [2, 8]);
        let next = cache.0.next_deferred(Duration::from_secs(2), &cache.2);
        assert_eq!(next, Some((VIP, client(50))));
    }

    #[test]
    fn a_failover_tickles_every_client_within_the_limit_of_arp_inspection() {
        for vips in 1..=3 {
            let mut cache = Cache::new(Ipv4Addr::UNSPECIFIED);
            let mut schedule = ha_vip::announce::AnnounceSchedule::claimed(Duration::ZERO);
            let mut frames = Vec::new();
            for ms in 0..45_000 {
                let now = Duration::from_millis(ms);
                if schedule.due() <= now {
                    for _ in 0..vips * (2 + usize::from(schedule.is_in_burst(now))) {
                        cache.2.count(now);
                        frames.push(ms);
                    }
                    schedule.announced(now);
                }
                let client = Ipv4Addr::from(CLIENT.to_bits() + ms as u32);
                let asked = match ms {
                    0..200 => cache.send(client, Fallback::Host(client), ms),
                    _ => cache.0.next_deferred(now, &cache.2).map(|(_, host)| host),
                };
                if let Some(host) = asked {
                    cache.2.count(now);
                    frames.push(ms);
                    cache.expire(ms);
                    cache.0.learn((host, [2; 6]), false, now, &mut |mac, _| {
                        cache.1.push(mac[0])
                    });
                }
            }
            assert_eq!((cache.1.len(), cache.expire(45_000)), (200, None), "{vips}");
            assert!(
                frames.windows(15).all(|w| w[14] - w[0] >= 1000),
                "{frames:?}"
            );
            assert_eq!(cache.send(CLIENT, Fallback::Source([2; 6]), 90_000), None);
        }
    }
}
