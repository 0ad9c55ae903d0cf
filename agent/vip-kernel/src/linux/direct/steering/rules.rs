//! Turns a plan into the chains, sets and elements with which the VIP owner steers packets.
//!
//! ```text
//!  interface --lease?--> VIP --port--> allow, deny --> choose --> record --> send
//!                         |--ICMP error--> a copy for each server               ^
//!                         |--returned by the first choice--> own sockets        |
//!  loopback <--no socket--------------------------------------/                 |
//!      \--> search <--returned by an asked server;  after the last one: choose -/
//! ```
//!
//! Between `choose` and `send`, the packet mark holds the server's id. Maps with that value cost
//! the same to update at any size, whereas the kernel validates every element of a verdict map in
//! each transaction that adds one.
//!
//! The chains depend only on the frontends, the interfaces and the prefix lengths in use. MAC
//! addresses are raw payload (`@ll`), because `ether` would not match on loopback.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::net::IpAddr;
use std::sync::Arc;

use ha_core::base::id::ServerId;
use ha_core::base::network::Network;
use ha_core::model::{PortRange, Protocol};
use ha_core::routing::direct::{
    BUCKET_SEED, BUCKETS, BackendPlan, DirectListener, DirectPlan, SEEN_FOR, Target,
};
use ha_core::state::direct::{Destination, Mac};

use super::batch::{Elements, Value};
use crate::linux::direct::marker::{
    ASKED, ASKED_RETURNED, FINAL, FIRST, FIRST_RETURNED, OWN, PROBE, PROXIED, REFUSED, SEARCHING,
    SERVED,
};
use crate::linux::direct::ports::ranges;
use crate::linux::direct::site::{LOOPBACK, OtherAdapter, Segment, Site};
use crate::linux::netlink::addresses::with_bytes;
use crate::linux::nftables::family::{CONTINUES, FAMILIES, Family};
use crate::linux::nftables::ruleset::STEERING;

/// The values of the mark that name no server.
const REFUSE: u32 = u32::MAX;
const WAIT: u32 = u32::MAX - 1;
const DIVERT: u32 = u32::MAX - 2;
const NO_BUCKET: u32 = u32::MAX - 3;
const TO_MAC: &str = "@ll,0,48";
const FROM_MAC: &str = "@ll,48,48";
const ETHER_TYPE: &str = "@ll,96,16";
const MARKS: &str = "type mark;";
const MARK_TO_MARK: &str = "type mark : mark;";
const MARK_TO_MAC: &str = "typeof meta mark : @ll,0,48;";
const MACS: &str = "typeof @ll,48,48;";
/// The source address of frames on loopback.
const LOOPBACK_MAC: Mac = [0; 6];
/// Limits the sets that packets fill. A client that does not fit is steered but not recorded.
const DYNAMIC: &str = "size 65535; flags dynamic,timeout;";
/// How long the later fragments of a packet can follow its first.
const FRAGMENT_TIMEOUT: &str = "2s";
/// ICMP errors above this rate are not copied, so that the node cannot amplify a flood.
const COPY_RATE: &str = "2000/second burst 500 packets";
/// The number of rules that copy ICMP errors is a multiple of this, so that it rarely changes.
const COPY_SLOTS: usize = 16;

/// A set or map.
#[derive(Debug)]
pub(super) struct Set {
    /// The keyword `set` or `map`.
    pub(super) kind: &'static str,
    /// Never changes for one name.
    pub(super) declaration: String,
    /// Empty if packets or sticky sessions fill the set.
    pub(super) elements: Arc<Elements>,
}

#[derive(Debug, Default)]
pub(super) struct Rules {
    /// The rules of each chain, on separate lines. Its name has their hash, so a changed chain is
    /// built beside the one in use, and an unchanged one is kept.
    pub(super) chains: BTreeMap<String, String>,
    pub(super) sets: BTreeMap<String, Set>,
    /// The interfaces that need a base chain with [`entry_rules`].
    pub(super) interfaces: BTreeMap<u32, String>,
    /// The buckets of each backend as elements, which are reused while they stay the same.
    buckets: BTreeMap<String, (Arc<[ServerId]>, Arc<Elements>)>,
}

/// The rules of every base chain. The lease element decides whether this node steers.
pub(super) fn entry_rules() -> String {
    let rule = |family: &Family| {
        let (Family { ip, lease, .. }, entries) = (family, entries(family));
        format!("{ip} daddr @{lease} meta pkttype host iif . {ip} daddr vmap @{entries}\n")
    };
    FAMILIES.iter().map(rule).collect()
}

fn entries(family: &Family) -> String {
    format!("{STEERING}entries_{}", family.ip)
}

/// The map of a backend's sticky sessions.
pub(super) fn sticky_map(backend: &str, family: &Family) -> String {
    set_name(backend, &format!("sticky_{}", family.ip))
}

/// The map of the clients that a backend's rules have recorded.
pub(super) fn seen_map(backend: &str, family: &Family) -> String {
    set_name(backend, &format!("seen_{}", family.ip))
}

/// Names that users choose are hashed, because nftables restricts their characters.
fn set_name(owner: impl Hash, role: &str) -> String {
    format!("{STEERING}{:016x}_{role}", hash(owner))
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// The part of a set's name that the sets of one backend or virtual IP share.
pub(super) fn owner_of(set: &str) -> &str {
    set.get(..STEERING.len() + 16).unwrap_or(set)
}

pub(super) fn address_key(address: IpAddr) -> Vec<u8> {
    with_bytes(address, <[u8]>::to_vec)
}

pub(super) fn mark_value(mark: u32) -> Value {
    Value::Data(mark_key(mark))
}

fn mark_key(mark: u32) -> Vec<u8> {
    mark.to_ne_bytes().to_vec()
}

fn marks(marks: impl IntoIterator<Item = u32>) -> Elements {
    let member = |mark| (mark_key(mark), Value::Member);
    marks.into_iter().map(member).collect()
}

fn mac_value(mac: Mac) -> Value {
    Value::Data(mac.to_vec())
}

/// The address at which a server on another machine receives the packets for `vip`.
fn mac_of(target: &Target, vip: IpAddr) -> Option<Mac> {
    match target {
        Target::Local => None,
        Target::Node(links) => links.iter().find(|l| l.vip == vip).map(|l| l.mac),
        Target::ReceiveOnly(mac) => Some(*mac),
    }
}

/// Returns a match for the ports of one protocol, if there are any.
fn port_match<'a>(
    ports: impl IntoIterator<Item = &'a PortRange>,
    protocol: Protocol,
) -> Option<String> {
    let text = |range: &std::ops::RangeInclusive<u16>| match range.clone().into_inner() {
        (first, last) if first == last => first.to_string(),
        (first, last) => format!("{first}-{last}"),
    };
    let ports: Vec<String> = ranges(ports, protocol).iter().map(text).collect();
    let protocol = protocol.word();
    match ports.as_slice() {
        [] => None,
        [one] => Some(format!("{protocol} dport {one}")),
        several => Some(format!("{protocol} dport {{ {} }}", several.join(", "))),
    }
}

/// One virtual IP and its interface.
struct Vip<'a> {
    address: IpAddr,
    family: &'static Family,
    segment: &'a Segment,
}

impl Vip<'_> {
    fn own_mac(&self) -> String {
        let digits = self.segment.mac.map(|byte| format!("{byte:02x}"));
        format!("0x{}", digits.concat())
    }

    /// The statements that send a frame whose destination is set.
    fn forward(&self) -> String {
        let (mac, index) = (self.own_mac(), self.segment.index);
        format!("{FROM_MAC} set {mac} meta mark set 0 fwd to {index}")
    }
}

/// A backend on one virtual IP.
struct Lane<'a> {
    backend: &'a BackendPlan,
    vip: &'a Vip<'a>,
}

impl Lane<'_> {
    fn set_name(&self, role: &str) -> String {
        let role = format!("{role}_{:016x}", hash(self.vip.address));
        set_name(&self.backend.name, &role)
    }

    fn servers(&self, is_wanted: impl Fn(&Target) -> bool) -> Elements {
        let targets = self.backend.targets.iter();
        marks(targets.filter(|t| is_wanted(t.1)).map(|(id, _)| id.0))
    }

    /// The expression that identifies a client.
    fn client(&self) -> String {
        self.vip.family.client(match self.vip.family.ipv4 {
            true => self.backend.mask_v4,
            false => self.backend.mask_v6,
        })
    }
}

impl Rules {
    pub(super) fn of(plan: &DirectPlan, site: &Site, before: &Rules) -> Rules {
        let mut rules = Rules::default();
        for BackendPlan { name, buckets, .. } in &plan.backends {
            let known = before
                .buckets
                .get(name)
                .filter(|(known, _)| known == buckets);
            let entry = known.cloned().unwrap_or_else(|| {
                let servers = buckets.iter().map(|id| mark_value(id.0));
                (
                    buckets.clone(),
                    Arc::new((0..).map(mark_key).zip(servers).collect()),
                )
            });
            rules.buckets.insert(name.clone(), entry);
        }
        rules.interfaces.insert(LOOPBACK, "lo".to_owned());
        for family in &FAMILIES {
            let mut elements = Elements::new();
            for (&address, segment) in site.segments.iter().filter(|s| family.has(*s.0)) {
                rules.interfaces.insert(segment.index, segment.name.clone());
                let others = segment.others.iter().map(|a| (a.index, a.name.clone()));
                rules.interfaces.extend(others);
                let vip = Vip {
                    address,
                    family,
                    segment,
                };
                for (index, chain) in rules.vip(plan, &vip) {
                    let key = [index.to_ne_bytes().to_vec(), address_key(address)].concat();
                    elements.insert(key, Value::Goto(chain));
                }
            }
            let declaration = format!("type iface_index . {} : verdict;", family.address_type);
            rules.map(entries(family), &declaration, elements);
        }
        rules
    }

    fn chain(&mut self, role: &str, rules: String) -> String {
        let name = format!("{STEERING}{:016x}_{role}", hash(&rules));
        self.chains.insert(name.clone(), rules);
        name
    }

    fn set(&mut self, name: String, declaration: &str, elements: Elements) -> String {
        self.declare("set", name, declaration, elements.into())
    }

    fn map(&mut self, name: String, declaration: &str, elements: Elements) -> String {
        self.declare("map", name, declaration, elements.into())
    }

    /// Returns the expression that refers to the set.
    fn declare(
        &mut self,
        kind: &'static str,
        name: String,
        declaration: &str,
        elements: Arc<Elements>,
    ) -> String {
        let reference = format!("@{name}");
        let set = Set {
            kind,
            declaration: declaration.to_owned(),
            elements,
        };
        self.sets.insert(name, set);
        reference
    }

    /// Returns the first chain for the packets from each interface.
    fn vip(&mut self, plan: &DirectPlan, vip: &Vip<'_>) -> Vec<(u32, String)> {
        let Family {
            ip,
            ttl,
            icmp,
            icmp_errors,
            address_type,
            later_fragment,
            ..
        } = vip.family;
        let [mut ports, mut searches, mut fragments, mut probes] = <[String; 4]>::default();
        let mut servers = BTreeSet::new();
        for backend in &plan.backends {
            let listeners = || backend.listeners.iter().filter(|l| l.vip == vip.address);
            if listeners().next().is_none() {
                continue;
            }
            let lane = Lane { backend, vip };
            let declaration =
                format!("type {address_type} . mark; {DYNAMIC} timeout {FRAGMENT_TIMEOUT};");
            let begun = self.set(lane.set_name("fragments"), &declaration, Elements::new());
            let send = self.send(&lane);
            let choose = self.choose(&lane, &begun, &send);
            fragments += &format!("{ip} saddr . meta mark {begun} goto {choose}\n");
            for listener in listeners() {
                let admit = self.admit(listener, vip.family, &choose, &send);
                for protocol in [Protocol::Tcp, Protocol::Udp] {
                    if let Some(matches) = port_match(&listener.ports, protocol) {
                        ports += &format!("{matches} goto {admit}\n");
                    }
                }
            }
            if let Some(matches) = port_match(listeners().flat_map(|l| &l.ports), Protocol::Tcp) {
                let search = self.search(&lane, &choose);
                searches += &format!("{matches} goto {search}\n");
                probes += &self.answer_probes(backend, &matches);
            }
            let targets = backend.targets.values();
            servers.extend(targets.filter_map(|target| mac_of(target, vip.address)));
        }
        let searches = self.chain("searches", searches + "drop");
        let fragments = format!("{}\n{fragments}meta mark set 0", vip.family.mark_fragment());
        let fragments = self.chain("fragments", fragments);
        let probes = self.chain("probes", probes);
        let peers = plan.peers.iter().filter(|link| link.vip == vip.address);
        let peers = peers.map(|link| (link.mac.to_vec(), Value::Member));
        let peers = self.set(set_name(vip.address, "peers"), MACS, peers.collect());
        let marked = self.marked(vip, &peers, &searches);
        let copy = self.copy(vip, &servers);
        let outside = format!(
            "{ttl} {}-{ASKED_RETURNED} jump {marked}
             {ttl} {PROBE} {FROM_MAC} {peers} jump {probes}
             {later_fragment} goto {fragments}
             {ports}{icmp} type {{ {icmp_errors} }} goto {copy}",
            FIRST - 1
        );
        let inside = format!(
            "meta mark {SERVED:#x} accept
             meta mark {PROXIED:#x} accept
             meta mark {SEARCHING:#x} goto {searches}
             {ttl} {PROBE} jump {probes}
             {ports}"
        );
        let outside = self.chain("vip", outside);
        let mut entries = vec![(LOOPBACK, self.chain("loopback", inside))];
        for adapter in &vip.segment.others {
            entries.push((adapter.index, self.other_adapter(vip, adapter, &outside)));
        }
        entries.push((vip.segment.index, outside));
        entries
    }

    /// Linux answers ARP on every interface, so a second adapter on the segment receives clients
    /// too. The proxy serves those in the adapter's own subnets, which other servers may not reach.
    fn other_adapter(&mut self, vip: &Vip<'_>, adapter: &OtherAdapter, outside: &str) -> String {
        let Family { ip, ether_type, .. } = vip.family;
        // A frame with a VLAN tag belongs to another interface.
        let mut rules = format!("{ETHER_TYPE} != {ether_type:#x} accept\n");
        for Network { address, prefix } in &adapter.subnets {
            rules += &format!("{ip} saddr {address}/{prefix} accept\n");
        }
        self.chain("adapter", format!("{rules}goto {outside}"))
    }

    /// Returns the rules for a standby's probe of these ports. The probe goes to the local server
    /// if that gets clients, and is otherwise reset. The VIP owner probes the other servers.
    fn answer_probes(&mut self, backend: &BackendPlan, ports: &str) -> String {
        let is_serving = backend
            .local
            .iter()
            .any(|server| backend.buckets.contains(&server.id));
        let serving = marks(is_serving.then_some(0));
        let serving = self.set(set_name(&backend.name, "serving"), MARKS, serving);
        format!(
            "{ports} meta mark set 0 meta mark {serving} meta mark set {OWN:#x} accept
             {ports} meta mark set {REFUSED:#x} accept\n"
        )
    }

    /// Handles packets whose TTL is in the range of the markers.
    fn marked(&mut self, vip: &Vip<'_>, peers: &str, searches: &str) -> String {
        let ttl = vip.family.ttl;
        // A former member that still has its rules would return a packet again and again. The
        // fourth rule is for packets that the previous owner has steered to this node.
        let rules = format!(
            "{ttl} & 1 == 1 drop
             {FROM_MAC} != {peers} {ttl} {FIRST_RETURNED}-{ASKED_RETURNED} drop
             {FROM_MAC} != {peers} {ttl} set 64 return
             {ttl} {FIRST}-{FINAL} accept
             {ttl} {FIRST_RETURNED} meta mark set {OWN:#x} accept
             goto {searches}"
        );
        self.chain("marked", rules)
    }

    /// Copies an ICMP error to all servers, because any of them may have caused it. The original
    /// goes on to this node's own sockets.
    fn copy(&mut self, vip: &Vip<'_>, servers: &BTreeSet<Mac>) -> String {
        let (ttl, mac, index) = (vip.family.ttl, vip.own_mac(), vip.segment.index);
        let slots = (0..)
            .map(mark_key)
            .zip(servers.iter().copied().map(mac_value));
        let slots = self.map(
            set_name(vip.address, "copies"),
            MARK_TO_MAC,
            slots.collect(),
        );
        let mut rules = format!(
            "limit rate over {COPY_RATE} accept
             {ttl} set {FIRST} {FROM_MAC} set {mac}\n"
        );
        for slot in 0..servers.len().max(1).next_multiple_of(COPY_SLOTS) {
            rules += &format!(
                "meta mark set {slot} {TO_MAC} set meta mark map {slots} meta mark set 0 \
                 dup to {index}\n"
            );
        }
        rules += &format!("{ttl} set 64 {TO_MAC} set {mac} meta mark set 0");
        self.chain("copy", rules)
    }

    /// Applies `allow` and `deny` to new connections and to datagrams.
    fn admit(
        &mut self,
        listener: &DirectListener,
        family: &Family,
        choose: &str,
        send: &str,
    ) -> String {
        if listener.allow.is_empty() && listener.deny.is_empty() {
            return choose.to_owned();
        }
        let accept = format!("goto {choose}");
        let refuse = format!("meta mark set {REFUSE:#x} goto {send}");
        let mut rules = format!("{CONTINUES} {accept}\n");
        for (role, networks, verdict) in [
            ("deny", &listener.deny, &refuse),
            ("allow", &listener.allow, &accept),
        ] {
            for (prefix, elements) in
                by_prefix(family, networks.iter().map(|n| (*n, Value::Member)))
            {
                let role = format!("{role}_{}_{prefix}", family.ip);
                let name = set_name((&listener.frontend, listener.vip), &role);
                let set = self.set(name, &format!("type {};", family.address_type), elements);
                rules += &format!("{} {set} {verdict}\n", family.client(prefix));
            }
        }
        rules += if listener.allow.is_empty() {
            &accept
        } else {
            &refuse
        };
        self.chain("admit", rules)
    }

    /// Sets the mark to the client's first choice.
    fn choose(&mut self, lane: &Lane<'_>, begun: &str, send: &str) -> String {
        let (backend, family, client) = (lane.backend, lane.vip.family, lane.client());
        let Family {
            ip,
            address_type,
            more_fragments,
            ..
        } = family;
        let buckets = self.buckets[&backend.name].1.clone();
        // With a size, the kernel does not rehash the map while it is filled. A transaction that
        // replaces every bucket holds each twice.
        let declaration = format!("{MARK_TO_MARK} size {};", 2 * BUCKETS);
        let name = set_name(&backend.name, "buckets");
        let buckets = self.declare("map", name, &declaration, buckets);
        let by_bucket = |next: &str| {
            format!(
                "meta mark set jhash {client} mod {BUCKETS} seed {BUCKET_SEED:#x} \
                 meta mark set meta mark map {buckets} goto {next}
                 meta mark set {NO_BUCKET:#x} goto {send}"
            )
        };
        let by_address = format!("type {address_type} : mark;");
        let mark = family.mark_fragment();
        let mut rules =
            format!("{more_fragments} {mark} update {begun} {{ {ip} saddr . meta mark }}\n");
        let pin = |(network, to): &(Network, Destination)| {
            let mark = match to {
                Destination::Server(id) => id.0,
                Destination::Wait => WAIT,
                Destination::Divert => DIVERT,
                Destination::Nowhere => REFUSE,
            };
            (*network, mark_value(mark))
        };
        let pins = by_prefix(family, backend.pins.iter().map(pin));
        if !pins.is_empty() {
            let pinned = format!("meta mark != {DIVERT:#x} goto {send}\n{}", by_bucket(send));
            let pinned = self.chain("pinned", pinned);
            for (prefix, elements) in pins.into_iter().rev() {
                let name = set_name(&backend.name, &format!("pins_{ip}_{prefix}"));
                let (map, network) = (self.map(name, &by_address, elements), family.client(prefix));
                rules += &format!("meta mark set {network} map {map} goto {pinned}\n");
            }
        }
        let Some(destinations) = &backend.sticky else {
            return self.chain("choose", rules + &by_bucket(send));
        };
        let follow = destinations.iter().filter_map(|(id, to)| match to {
            Destination::Server(to) => Some((mark_key(id.0), mark_value(to.0))),
            Destination::Wait => Some((mark_key(id.0), mark_value(WAIT))),
            Destination::Divert | Destination::Nowhere => None,
        });
        let name = |role| set_name(&backend.name, role);
        let follow = self.map(name("follow"), MARK_TO_MARK, follow.collect());
        let accepts =
            |(id, to): (&ServerId, &Destination)| (*to == Destination::Server(*id)).then_some(id.0);
        let accepting = marks(destinations.iter().filter_map(accepts));
        let accepting = self.set(name("accepting"), MARKS, accepting);
        let sticky = sticky_map(&backend.name, family);
        let sticky = self.map(sticky, &by_address, Elements::new());
        let (seen, record) = self.record(lane, send);
        rules += &format!(
            "meta mark set {client} map {sticky} meta mark set meta mark map {follow} goto {record}
             meta mark set {client} map {seen} meta mark {accepting} goto {record}
             {}",
            by_bucket(&record)
        );
        self.chain("choose", rules)
    }

    /// Records the client's server. Returns the map of the records, and the chain.
    fn record(&mut self, lane: &Lane<'_>, send: &str) -> (String, String) {
        let (backend, family, client) = (&lane.backend.name, lane.vip.family, lane.client());
        let address = family.address_type;
        let expiring = format!("{DYNAMIC} timeout {}ms;", SEEN_FOR.as_millis());
        let declaration = format!("type {address} : mark; {expiring}");
        let seen = self.map(seen_map(backend, family), &declaration, Elements::new());
        let name = set_name(backend, &format!("pairs_{}", family.ip));
        let declaration = format!("type {address} . mark; {expiring}");
        let pairs = self.set(name, &declaration, Elements::new());
        let receive_only = lane.servers(|target| matches!(target, Target::ReceiveOnly(_)));
        let receive_only = self.set(set_name(backend, "receive_only"), MARKS, receive_only);
        // `update` keeps the value of an element, so a record with another server is deleted first.
        let (record, pair) = (
            format!("{client} : meta mark"),
            format!("{client} . meta mark"),
        );
        let rules = format!(
            "{CONTINUES} meta mark != {receive_only} goto {send}
             meta mark {WAIT:#x} goto {send}
             {pair} != {pairs} delete {seen} {{ {record} }}
             update {pairs} {{ {pair} }} update {seen} {{ {record} }}
             goto {send}"
        );
        (seen, self.chain("record", rules))
    }

    /// Sends the packet to the server in the mark. Without a server, the search begins at this
    /// node's own sockets.
    fn send(&mut self, lane: &Lane<'_>) -> String {
        let (backend, ttl, forward) = (lane.backend, lane.vip.family.ttl, lane.vip.forward());
        let macs = backend.targets.iter().filter_map(|(id, target)| {
            Some((mark_key(id.0), mac_value(mac_of(target, lane.vip.address)?)))
        });
        let macs = self.map(lane.set_name("macs"), MARK_TO_MAC, macs.collect());
        let local = lane.servers(|target| *target == Target::Local);
        let local = self.set(set_name(&backend.name, "local"), MARKS, local);
        // Before Linux 6.17, a packet can miss a bucket while that is being replaced.
        let has_no_server = backend.buckets.is_empty() && !backend.waits;
        let refused = marks(std::iter::once(REFUSE).chain(has_no_server.then_some(NO_BUCKET)));
        let refused = self.set(set_name(&backend.name, "refused"), MARKS, refused);
        let own = format!("meta mark set {OWN:#x} accept");
        let rules = format!(
            "{ttl} != {FINAL} {TO_MAC} set meta mark map {macs} {ttl} set {FIRST} {forward}
             {ttl} {FINAL} {TO_MAC} set meta mark map {macs} {forward}
             meta mark {local} {own}
             {ttl} != {FINAL} {CONTINUES} {own}
             meta mark != {refused} drop
             {ttl} {FINAL} {own}
             meta mark set {REFUSED:#x} accept"
        );
        self.chain("send", rules)
    }

    /// Passes a returned packet to the server that follows its sender.
    fn search(&mut self, lane: &Lane<'_>, choose: &str) -> String {
        let (backend, ttl, forward) = (lane.backend, lane.vip.family.ttl, lane.vip.forward());
        let (mut order, mut is_partial) = (vec![LOOPBACK_MAC], backend.is_search_partial);
        for server in &backend.search {
            let target = backend.targets.get(server);
            match target.and_then(|target| mac_of(target, lane.vip.address)) {
                // A repeated address would make the packet circle.
                Some(mac) if order.contains(&mac) => {}
                Some(mac) => order.push(mac),
                None => is_partial = true,
            }
        }
        let steps = order.windows(2).map(|w| (w[0].to_vec(), mac_value(w[1])));
        let declaration = format!("typeof {FROM_MAC} : {TO_MAC};");
        let next = self.map(lane.set_name("next"), &declaration, steps.collect());
        let last = order.last().filter(|_| !is_partial);
        let last = last.map(|mac| (mac.to_vec(), Value::Member));
        let last = self.set(lane.set_name("last"), MACS, last.into_iter().collect());
        let rules = format!(
            "{TO_MAC} set {FROM_MAC} map {next} {ttl} set {ASKED} {forward}
             {FROM_MAC} {last} {ttl} set {FINAL} goto {choose}
             drop"
        );
        self.chain("search", rules)
    }
}

/// Groups the networks of a family by their prefix length. Each length gets a hash set and a rule,
/// because interval sets are slow to change and cannot hold nested networks.
fn by_prefix(
    family: &Family,
    networks: impl Iterator<Item = (Network, Value)>,
) -> BTreeMap<u8, Elements> {
    let mut groups = BTreeMap::<u8, Elements>::new();
    for (network, value) in networks.filter(|(network, _)| family.has(network.address)) {
        let group = groups.entry(network.prefix).or_default();
        group.entry(address_key(network.address)).or_insert(value);
    }
    groups
}
