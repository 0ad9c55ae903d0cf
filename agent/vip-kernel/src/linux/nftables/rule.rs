//! Encodes simple nftables rules for netlink, where the `nft` program cannot write them.

use super::elements::{self, SUBSYSTEM};
use super::nft::RULE_CHAIN;
use crate::linux::netlink::message::Messages;
use crate::linux::netlink::{NLM_F_CREATE, NLM_F_REQUEST};

pub(crate) const NEWRULE: u16 = SUBSYSTEM | 6;
pub(crate) const GETRULE: u16 = SUBSYSTEM | 7;
pub(crate) const DELRULE: u16 = SUBSYSTEM | 8;
pub(crate) const RULE_TABLE: u16 = 1;
pub(crate) const RULE_HANDLE: u16 = 3;
const RULE_EXPRESSIONS: u16 = 4;
pub(crate) const RULE_USERDATA: u16 = 7;
/// Every expression uses this register, except for the verdict.
const REGISTER: u32 = 1;

/// The keys of the `meta` expression.
#[derive(Clone, Copy)]
pub(crate) enum Meta {
    Priority = 2,
    Mark = 3,
    Family = 15,
    /// The wall clock in nanoseconds.
    Time = 30,
}

#[derive(Clone, Copy)]
pub(crate) enum Verdict {
    Drop = 0,
    Return = -5,
}

/// One step of a rule. The comparisons test what was loaded last.
#[derive(Clone, Copy)]
pub(crate) enum Expression<'a> {
    Load(Meta),
    /// Loads bytes of the IP header.
    LoadHeader {
        offset: u32,
        length: u32,
    },
    /// Prepares a number of 64 bits for `AtLeast`, which compares byte by byte.
    ToBigEndian64,
    AtLeast(&'a [u8]),
    Equals(&'a [u8]),
    Differs(&'a [u8]),
    IsIn(&'a str),
    Then(Verdict),
}

/// The user data of a rule with this comment, which has at most 127 bytes.
pub(crate) fn comment(text: &str) -> Vec<u8> {
    [&[0, text.len() as u8 + 1], text.as_bytes(), &[0]].concat()
}

/// Writes the message that puts a rule first in a chain (family, table, name).
pub(crate) fn insert(
    out: &mut Messages,
    sequence: u32,
    (family, table, chain): (u8, &str, &str),
    expressions: &[Expression<'_>],
    purpose: &str,
) {
    let flags = NLM_F_REQUEST | NLM_F_CREATE;
    out.begin(NEWRULE, flags, sequence, &[family, 0, 0, 0]);
    out.put_str(RULE_TABLE, table);
    out.put_str(RULE_CHAIN, chain);
    let list = out.nest(RULE_EXPRESSIONS);
    for expression in expressions {
        let element = out.nest(1);
        out.put_str(1, expression.name());
        let data = out.nest(2);
        expression.write(out);
        out.close(data);
        out.close(element);
    }
    out.close(list);
    out.put(RULE_USERDATA, &comment(purpose));
    out.end();
}

/// Writes the message that deletes all rules of a chain (family, table, name).
pub(crate) fn flush(out: &mut Messages, sequence: u32, (family, table, chain): (u8, &str, &str)) {
    out.begin(DELRULE, NLM_F_REQUEST, sequence, &[family, 0, 0, 0]);
    out.put_str(RULE_TABLE, table);
    out.put_str(RULE_CHAIN, chain);
    out.end();
}

/// Appends numbers as the attributes 1, 2, 3 and so on.
pub(crate) fn put_numbers(out: &mut Messages, numbers: &[u32]) {
    for (kind, number) in (1..).zip(numbers) {
        out.put(kind, &number.to_be_bytes());
    }
}

impl Expression<'_> {
    const fn name(self) -> &'static str {
        match self {
            Self::Load(_) => "meta",
            Self::LoadHeader { .. } => "payload",
            Self::ToBigEndian64 => "byteorder",
            Self::Equals(_) | Self::Differs(_) | Self::AtLeast(_) => "cmp",
            Self::IsIn(_) => "lookup",
            Self::Then(_) => "immediate",
        }
    }

    /// The attributes are numbered as in `linux/netfilter/nf_tables.h`.
    fn write(self, out: &mut Messages) {
        const NETWORK_HEADER: u32 = 1;
        const HOST_TO_NETWORK: u32 = 1;
        const GREATER_OR_EQUAL: u32 = 5;
        match self {
            Self::Load(key) => put_numbers(out, &[REGISTER, key as u32]),
            Self::LoadHeader { offset, length } => {
                put_numbers(out, &[REGISTER, NETWORK_HEADER, offset, length]);
            }
            Self::Equals(value) | Self::Differs(value) => {
                let operator = u32::from(matches!(self, Self::Differs(_)));
                put_numbers(out, &[REGISTER, operator]);
                elements::key(out, 3, value);
            }
            Self::ToBigEndian64 => put_numbers(out, &[REGISTER, REGISTER, HOST_TO_NETWORK, 8, 8]),
            Self::AtLeast(value) => {
                put_numbers(out, &[REGISTER, GREATER_OR_EQUAL]);
                elements::key(out, 3, value);
            }
            Self::IsIn(set) => {
                out.put_str(1, set);
                out.put(2, &REGISTER.to_be_bytes());
            }
            Self::Then(verdict) => {
                put_numbers(out, &[0]);
                let data = out.nest(2);
                let code = out.nest(2);
                out.put(1, &(verdict as i32).to_be_bytes());
                out.close(code);
                out.close(data);
            }
        }
    }
}
