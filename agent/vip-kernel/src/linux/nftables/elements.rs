//! Updates nftables set elements over netlink, including the lease elements of the fence.
//!
//! A lease element allows this node to answer for an address until the element expires. One
//! transaction covers all VIPs in all sets, so they expire together. A claim or renewal also sets the
//! [`deadline`].
//!
//! - *claim*: add, delete, add. This works whether or not the element exists.
//! - *renew*: delete and add the guard, an element that no rule uses, and reset the other timeouts.
//!   If the guard has expired, the kernel rejects the whole transaction (`ENOENT`). A renewal that
//!   is delayed beyond the lease between reading the clock and entering the kernel therefore has no
//!   effect.
//! - *remove*: add, delete.
//!
//! Since Linux 6.12, adding an existing element with an expiration resets its timeout in place.
//! Older kernels ignore that, so the element is deleted and added in one transaction. A packet that
//! is looked up in that microsecond may miss both elements and be dropped.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use super::deadline;
use super::ruleset::{FENCE, Features};
use super::sets::{self, Element, SetChange, SetName};
use crate::linux::netlink::addresses::with_bytes;
use crate::linux::netlink::message::{Message, Messages, attributes};
use crate::linux::netlink::{NLM_F_ACK, NLM_F_CREATE, NLM_F_REQUEST, Netlink};

pub(crate) const SUBSYSTEM: u16 = 10 << 8;
pub(crate) const NFPROTO_INET: u8 = 1;
pub(crate) const NFPROTO_IPV4: u8 = 2;
pub(crate) const NFPROTO_ARP: u8 = 3;
pub(crate) const NFPROTO_NETDEV: u8 = 5;
pub(crate) const NFPROTO_IPV6: u8 = 10;
const BATCH_BEGIN: u16 = 0x10;
const BATCH_END: u16 = 0x11;
const NEWSETELEM: u16 = SUBSYSTEM | 12;
pub(crate) const GETSETELEM: u16 = SUBSYSTEM | 13;
pub(crate) const DELSETELEM: u16 = SUBSYSTEM | 14;
const GETGEN: u16 = SUBSYSTEM | 16;
const GEN_ID: u16 = 1;
pub(crate) const LIST_TABLE: u16 = 1;
pub(crate) const LIST_SET: u16 = 2;
pub(crate) const LIST_ELEMENTS: u16 = 3;
pub(crate) const LIST_ELEM: u16 = 1;
pub(crate) const ELEM_KEY: u16 = 1;
pub(crate) const ELEM_DATA: u16 = 2;
const ELEM_TIMEOUT: u16 = 4;
const ELEM_EXPIRATION: u16 = 5;
const ELEM_KEY_END: u16 = 10;
const DATA_VALUE: u16 = 1;

/// Minimum timeout. The kernel rounds down to its tick (at most 10 ms), and some kernels treat zero
/// ticks as no timeout.
pub(crate) const MIN_TTL: Duration = Duration::from_millis(20);

/// The key of the guard.
const GUARD: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 0));

/// The kernel replies within the send call, so this timeout is only a safeguard.
const TIMEOUT: Duration = Duration::from_millis(50);

/// Element limits per message and per transaction. Attribute lengths have 16 bits, and the socket's
/// send buffer holds 200 KiB.
pub(crate) const MAX_PER_MESSAGE: usize = 256;
const MAX_PER_TRANSACTION: usize = 2048;

/// The open socket over which elements are renewed.
pub(crate) struct ElementSocket {
    netlink: Netlink,
    features: Features,
}

impl ElementSocket {
    pub(crate) fn open(features: Features) -> io::Result<Self> {
        let netlink = Netlink::open(libc::NETLINK_NETFILTER, TIMEOUT)?;
        Ok(Self { netlink, features })
    }

    /// Sets the timeout of the elements, creating them if necessary.
    pub(crate) fn claim(
        &mut self,
        members: &[IpAddr],
        ttl: Duration,
        until: Duration,
    ) -> io::Result<()> {
        let steps = [ElementOp::Add(ttl), ElementOp::Delete, ElementOp::Add(ttl)];
        self.send(members, &steps, &steps, Some(until))
    }

    /// Resets the timeout of unexpired elements. Fails with `NotFound` if they or the table are
    /// gone.
    pub(crate) fn renew(
        &mut self,
        members: &[IpAddr],
        ttl: Duration,
        until: Duration,
    ) -> io::Result<()> {
        let replace = [ElementOp::Delete, ElementOp::Add(ttl)];
        if self.features.in_place {
            self.send(members, &replace, &[ElementOp::Add(ttl)], Some(until))
        } else {
            self.send(members, &replace, &replace, Some(until))
        }
    }

    /// Sets only the deadline. Used to detect support for it.
    pub(crate) fn set_deadline(&mut self, until: Duration) -> io::Result<()> {
        batch(&mut self.netlink, |out, next| {
            deadline::write(out, next, until)
        })
    }

    /// Removes the elements. Fails with `NotFound` if the tables are gone.
    pub(crate) fn remove(&mut self, members: &[IpAddr]) -> io::Result<()> {
        self.send(
            members,
            &[],
            &[ElementOp::Add(MIN_TTL), ElementOp::Delete],
            None,
        )
    }

    /// Adds existing elements again. Used only to detect support for in-place renewal.
    pub(crate) fn prolong(&mut self, members: &[IpAddr], ttl: Duration) -> io::Result<()> {
        self.send(members, &[], &[ElementOp::Add(ttl)], None)
    }

    /// Deletes unexpired elements. Fails with `NotFound` if one has expired.
    pub(crate) fn delete_unexpired(&mut self, members: &[IpAddr]) -> io::Result<()> {
        self.send(members, &[], &[ElementOp::Delete], None)
    }

    /// Sets the timeout of the elements in the sets `{name}4` and `{name}6`, or removes them.
    pub(crate) fn expire_in(
        &mut self,
        name: &str,
        families: &[u8],
        members: &BTreeSet<IpAddr>,
        ttl: Option<Duration>,
    ) -> io::Result<()> {
        if members.is_empty() {
            return Ok(());
        }
        let steps = match ttl {
            Some(ttl) if self.features.in_place => vec![ElementOp::Add(ttl)],
            Some(ttl) => vec![ElementOp::Add(ttl), ElementOp::Delete, ElementOp::Add(ttl)],
            None => vec![ElementOp::Add(MIN_TTL), ElementOp::Delete],
        };
        batch(&mut self.netlink, |out, next| {
            for (version, ipv4) in [(4, true), (6, false)] {
                let keys = || members.iter().filter(|m| m.is_ipv4() == ipv4);
                for family in families.iter().filter(|_| keys().next().is_some()) {
                    for step in &steps {
                        step.write(out, next(), *family, &format!("{name}{version}"), keys());
                    }
                }
            }
        })
    }

    /// Blocks new connections to these addresses for 200 ms, or lifts the block.
    pub(crate) fn park(&mut self, members: &[IpAddr], is_parked: bool) -> io::Result<()> {
        if is_parked {
            return change(&mut self.netlink, &sets::parked(members, true));
        }
        // Delete them separately, because each may have expired or never been added.
        let one_by_one = members
            .iter()
            .flat_map(|m| sets::parked(std::slice::from_ref(m), false));
        one_by_one
            .map(|c| change(&mut self.netlink, &[c]))
            .filter(|r| !matches!(r, Err(e) if e.kind() == io::ErrorKind::NotFound))
            .collect()
    }

    fn send(
        &mut self,
        members: &[IpAddr],
        guard_steps: &[ElementOp],
        member_steps: &[ElementOp],
        until: Option<Duration>,
    ) -> io::Result<()> {
        if members.is_empty() {
            return Ok(());
        }
        let until = until.filter(|_| self.features.deadline);
        let sets = self.features.lease_sets();
        batch(&mut self.netlink, |out, next| {
            if let Some(until) = until {
                deadline::write(out, next, until);
            }
            for step in guard_steps {
                step.write(
                    out,
                    next(),
                    NFPROTO_NETDEV,
                    "guard",
                    std::iter::once(&GUARD),
                );
            }
            for step in member_steps {
                for set in &sets {
                    let keys = || members.iter().filter(|m| m.is_ipv4() == set.ipv4);
                    if keys().next().is_some() {
                        step.write(out, next(), set.family, set.name, keys());
                    }
                }
            }
        })
    }
}

/// Sends one transaction. `fill` writes its messages, taking sequence numbers from its argument.
pub(crate) fn batch(
    netlink: &mut Netlink,
    fill: impl FnOnce(&mut Messages, &mut dyn FnMut() -> u32),
) -> io::Result<()> {
    netlink.transaction(|out, first| {
        let mut sequence = first;
        let mut next = || {
            sequence = sequence.wrapping_add(1);
            sequence.wrapping_sub(1)
        };
        let head = [0, 0, 0, 10];
        out.begin(BATCH_BEGIN, NLM_F_REQUEST, next(), &head);
        out.end();
        fill(out, &mut next);
        // One acknowledgement is enough: it follows the whole batch, and errors are always
        // reported.
        out.flag(NLM_F_ACK);
        out.begin(BATCH_END, NLM_F_REQUEST, next(), &head);
        out.end();
        sequence.wrapping_sub(first)
    })
}

/// Applies changes to sets without timeouts, in one transaction per 2048 elements. Fails with
/// `NotFound` if a table, a set or an element to delete is missing.
pub(crate) fn change(netlink: &mut Netlink, changes: &[SetChange]) -> io::Result<()> {
    let pieces: Vec<(&SetChange, &[Element])> = changes
        .iter()
        .flat_map(|c| {
            c.elements
                .chunks(MAX_PER_MESSAGE)
                .map(move |piece| (c, piece))
        })
        .collect();
    let mut rest = pieces.as_slice();
    while !rest.is_empty() {
        let mut elements = 0;
        let fit = rest.iter().take_while(|(_, piece)| {
            elements += piece.len();
            elements <= MAX_PER_TRANSACTION
        });
        let (some, others) = rest.split_at(fit.count().max(1));
        rest = others;
        batch(netlink, |out, next| {
            for (change, piece) in some {
                message(
                    out,
                    next(),
                    change.is_new,
                    (change.set.family, change.set.table, &change.set.set),
                    |out| {
                        for element in *piece {
                            let nest = out.nest(LIST_ELEM);
                            key(out, ELEM_KEY, &element.key);
                            if let Some(last) = &element.last {
                                key(out, ELEM_KEY_END, last);
                            }
                            if let Some(data) = &element.data {
                                key(out, ELEM_DATA, data);
                            }
                            out.close(nest);
                        }
                    },
                );
            }
        })?;
    }
    Ok(())
}

/// One message that adds or deletes the elements of a set (family, table, name) that `fill` writes.
pub(crate) fn message(
    out: &mut Messages,
    sequence: u32,
    is_new: bool,
    (family, table, set): (u8, &str, &str),
    fill: impl FnOnce(&mut Messages),
) {
    let (kind, create) = if is_new {
        (NEWSETELEM, NLM_F_CREATE)
    } else {
        (DELSETELEM, 0)
    };
    out.begin(kind, NLM_F_REQUEST | create, sequence, &[family, 0, 0, 0]);
    out.put_str(LIST_TABLE, table);
    out.put_str(LIST_SET, set);
    let elements = out.nest(LIST_ELEMENTS);
    fill(out);
    out.close(elements);
    out.end();
}

/// Reads the ruleset generation, which the kernel increments on each change to any table.
pub(crate) fn generation(netlink: &mut Netlink) -> io::Result<u32> {
    let read = |message: Message<'_>| {
        let value = attributes(message.payload.get(4..)?)
            .find(|(kind, _)| *kind == GEN_ID)
            .map(|(_, value)| value)?;
        Some(u32::from_be_bytes(value.try_into().ok()?))
    };
    let found = netlink.get(GETGEN, &[0; 4], |_| {}, read)?;
    found.ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// Lists the elements of a set. Fails with `NotFound` if the set is missing.
pub(crate) fn list(netlink: &mut Netlink, set: &SetName) -> io::Result<Vec<Element>> {
    let fill = |out: &mut Messages| {
        out.put_str(LIST_TABLE, set.table);
        out.put_str(LIST_SET, &set.set);
    };
    let found = netlink.dump(GETSETELEM, &[set.family, 0, 0, 0], fill, |message| {
        (message.kind == NEWSETELEM).then(|| read(message))
    })?;
    Ok(found.into_iter().flatten().collect())
}

pub(crate) fn read(message: Message<'_>) -> Vec<Element> {
    let within = |value, wanted: u16| {
        attributes(value)
            .filter(move |(kind, _)| *kind == wanted)
            .map(|(_, value)| value)
    };
    let key = |element, kind| {
        within(element, kind)
            .flat_map(|key| within(key, DATA_VALUE))
            .next()
            .map(<[u8]>::to_vec)
    };
    let elements = within(message.payload.get(4..).unwrap_or_default(), LIST_ELEMENTS)
        .flat_map(|list| within(list, LIST_ELEM));
    elements
        .filter_map(|element| {
            Some(Element {
                key: key(element, ELEM_KEY)?,
                last: key(element, ELEM_KEY_END),
                data: key(element, ELEM_DATA),
            })
        })
        .collect()
}

pub(crate) fn key(out: &mut Messages, kind: u16, bytes: &[u8]) {
    let value = out.nest(kind);
    out.put(DATA_VALUE, bytes);
    out.close(value);
}

#[derive(Clone, Copy)]
enum ElementOp {
    Add(Duration),
    Delete,
}

impl ElementOp {
    fn write<'a>(
        self,
        out: &mut Messages,
        sequence: u32,
        family: u8,
        set: &str,
        keys: impl Iterator<Item = &'a IpAddr>,
    ) {
        message(
            out,
            sequence,
            matches!(self, ElementOp::Add(_)),
            (family, FENCE, set),
            |out| {
                for address in keys {
                    let element = out.nest(LIST_ELEM);
                    with_bytes(*address, |bytes| key(out, ELEM_KEY, bytes));
                    if let ElementOp::Add(ttl) = self {
                        // Rounded down, but never to 0.
                        let ttl_ms = ttl.max(MIN_TTL).as_millis() as u64;
                        out.put(ELEM_TIMEOUT, &ttl_ms.to_be_bytes());
                        out.put(ELEM_EXPIRATION, &ttl_ms.to_be_bytes());
                    }
                    out.close(element);
                }
            },
        );
    }
}
