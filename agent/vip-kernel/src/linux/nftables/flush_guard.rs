//! Drops the packets for the virtual IPs while a firewall reload has deleted the agent's tables.
//!
//! ```text
//!   the agent's table: stamp the packet --> the guard: drop a packet without the stamp
//! ```
//!
//! `nft flush ruleset` spares a table that a netlink socket owns. Only that socket can change such
//! a table, so the guard is a small table of its own. The stamp is the packet's priority, which has
//! no meaning for an arriving packet.
//!
//! The guard also has the flag `persist` (Linux 6.9), because `nft -j list ruleset` in nftables
//! before 1.1 crashes on a table with exactly one flag. The table therefore outlives a killed
//! agent. Its addresses expire, so that it blocks an older release only briefly.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use super::elements::{
    self, DELSETELEM, ELEM_KEY, LIST_ELEM, NFPROTO_INET, NFPROTO_IPV4, NFPROTO_IPV6, SUBSYSTEM,
};
use super::nft::{CHAIN_NAME, NEWCHAIN};
use super::rule::{self, Expression, Meta, Verdict};
use crate::linux::clock::boot_now;
use crate::linux::netlink::addresses::with_bytes;
use crate::linux::netlink::message::Messages;
use crate::linux::netlink::{NLM_F_CREATE, NLM_F_REQUEST, Netlink};

const NEWTABLE: u16 = SUBSYSTEM;
const DELTABLE: u16 = SUBSYSTEM | 2;
const NEWSET: u16 = SUBSYSTEM | 9;
const OWNER_AND_PERSIST: u32 = 2 | 4;
const INPUT_HOOK: u32 = 1;
const SET_HAS_TIMEOUT: u32 = 0x10;
const CHAIN: &str = "input";
const EXPIRY: Duration = Duration::from_secs(30);
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// The guard of one of the agent's tables.
#[derive(Clone, Copy)]
pub(crate) struct FlushGuardSpec {
    /// The guard's own table.
    pub(crate) name: &'static str,
    /// Directly after the input chain that stamps the packets.
    pub(crate) priority: i32,
    pub(crate) stamp: u16,
}

/// The set of one address family.
struct AddressSet {
    name: &'static str,
    family: u8,
    /// The number by which `nft` knows the type of the addresses.
    key_type: u32,
    /// The place of the destination address in the header.
    offset: u32,
    length: u32,
}

const SETS: [AddressSet; 2] = [
    AddressSet {
        name: "vip4",
        family: NFPROTO_IPV4,
        key_type: 7,
        offset: 16,
        length: 4,
    },
    AddressSet {
        name: "vip6",
        family: NFPROTO_IPV6,
        key_type: 8,
        offset: 24,
        length: 16,
    },
];

impl FlushGuardSpec {
    /// The statement that lets a packet pass the guard.
    pub(crate) fn statement(self) -> String {
        format!("meta priority set {:x}:0", self.stamp)
    }

    /// Deletes the guard, unless another socket owns it.
    pub(crate) fn remove(self, netfilter: &mut Netlink) {
        let removed = elements::batch(netfilter, |out, next| {
            self.begin(out, DELTABLE, 0, next());
            out.end();
        });
        if let Err(error) = removed
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::debug!(%error, table = self.name, "cannot delete the table");
        }
    }

    /// The table's name is the first attribute of every message.
    fn begin(self, out: &mut Messages, kind: u16, flags: u16, sequence: u32) {
        let head = [NFPROTO_INET, 0, 0, 0];
        out.begin(kind, NLM_F_REQUEST | flags, sequence, &head);
        out.put_str(1, self.name);
    }

    /// The attributes are numbered as in `linux/netfilter/nf_tables.h`.
    fn create(self, netfilter: &mut Netlink) -> io::Result<()> {
        elements::batch(netfilter, |out, next| {
            self.begin(out, NEWTABLE, NLM_F_CREATE, next());
            out.put(2, &OWNER_AND_PERSIST.to_be_bytes());
            out.end();
            self.begin(out, NEWCHAIN, NLM_F_CREATE, next());
            out.put_str(CHAIN_NAME, CHAIN);
            let hook = out.nest(4);
            rule::put_numbers(out, &[INPUT_HOOK, self.priority.cast_unsigned()]);
            out.close(hook);
            out.end();
            for set in &SETS {
                self.begin(out, NEWSET, NLM_F_CREATE, next());
                out.put_str(2, set.name);
                let id = set.family.into();
                let numbers = [
                    (3, SET_HAS_TIMEOUT),
                    (4, set.key_type),
                    (5, set.length),
                    (10, id),
                ];
                for (kind, number) in numbers {
                    out.put(kind, &number.to_be_bytes());
                }
                out.put(11, &(EXPIRY.as_millis() as u64).to_be_bytes());
                out.end();
                let (offset, length) = (set.offset, set.length);
                let stamp = (u32::from(self.stamp) << 16).to_ne_bytes();
                let expressions = [
                    Expression::Load(Meta::Priority),
                    Expression::Differs(&stamp),
                    Expression::Load(Meta::Family),
                    Expression::Equals(&[set.family]),
                    Expression::LoadHeader { offset, length },
                    Expression::IsIn(set.name),
                    Expression::Then(Verdict::Drop),
                ];
                let (chain, purpose) = (
                    (NFPROTO_INET, self.name, CHAIN),
                    "ha-agent restores its tables",
                );
                rule::insert(out, next(), chain, &expressions, purpose);
            }
        })
    }

    fn fill(self, netfilter: &mut Netlink, addresses: &BTreeSet<IpAddr>) -> io::Result<()> {
        elements::batch(netfilter, |out, next| {
            for set in &SETS {
                // A deletion without elements empties the set.
                self.begin(out, DELSETELEM, 0, next());
                out.put_str(elements::LIST_SET, set.name);
                out.end();
                let is_ipv4 = set.family == NFPROTO_IPV4;
                for address in addresses.iter().filter(|a| a.is_ipv4() == is_ipv4) {
                    let name = (NFPROTO_INET, self.name, set.name);
                    elements::message(out, next(), true, name, |out| {
                        let element = out.nest(LIST_ELEM);
                        with_bytes(*address, |bytes| elements::key(out, ELEM_KEY, bytes));
                        out.close(element);
                    });
                }
            }
        })
    }
}

/// Maintains one guard. Every call must use the same socket, which then owns the table.
pub(crate) struct FlushGuard {
    table: FlushGuardSpec,
    /// The guard exists while this is not empty.
    addresses: BTreeSet<IpAddr>,
    refresh_at: Duration,
    /// The kernel cannot protect a table, or the agent is stopping.
    is_off: bool,
}

impl FlushGuard {
    pub(crate) const fn new(table: FlushGuardSpec) -> FlushGuard {
        FlushGuard {
            table,
            addresses: BTreeSet::new(),
            refresh_at: Duration::ZERO,
            is_off: false,
        }
    }

    /// Deletes the guard for good.
    pub(crate) fn retire(&mut self, netfilter: &mut Netlink) {
        self.cover(netfilter, &BTreeSet::new());
        self.is_off = true;
    }

    /// Call before the guarded table stops stamping the packets for all other addresses.
    pub(crate) fn restrict(&mut self, netfilter: &mut Netlink, addresses: &BTreeSet<IpAddr>) {
        self.cover(netfilter, &(&self.addresses & addresses));
    }

    /// Call while the guarded table stamps the packets for `addresses`, at least every few seconds.
    pub(crate) fn cover(&mut self, netfilter: &mut Netlink, addresses: &BTreeSet<IpAddr>) {
        let is_fresh = addresses.is_empty() || boot_now() < self.refresh_at;
        if self.is_off || (*addresses == self.addresses && is_fresh) {
            return;
        }
        let mut write = || {
            if self.addresses.is_empty() {
                self.table.create(netfilter)?;
            }
            self.table.fill(netfilter, addresses)
        };
        match (!addresses.is_empty()).then(&mut write) {
            Some(Ok(())) => {
                self.addresses.clone_from(addresses);
                self.refresh_at = boot_now() + REFRESH_INTERVAL;
                return;
            }
            Some(Err(error)) => {
                tracing::debug!(%error, "the virtual IPs are not guarded against `nft flush ruleset`");
                // Kernels reject an unknown flag with one of these.
                let code = error.raw_os_error();
                self.is_off = matches!(code, Some(libc::EINVAL | libc::EOPNOTSUPP));
            }
            None => {}
        }
        self.table.remove(netfilter);
        self.addresses.clear();
    }
}
