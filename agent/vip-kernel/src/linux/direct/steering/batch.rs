//! Changes the sets and chains of the steering rules over netlink.

use std::collections::BTreeMap;
use std::io;

use crate::linux::netlink::message::{Message, Messages, attributes, text};
use crate::linux::netlink::{NLM_F_REQUEST, Netlink};
use crate::linux::nftables::elements::{
    self, ELEM_DATA, ELEM_KEY, GETSETELEM, LIST_ELEM, LIST_ELEMENTS, LIST_SET, LIST_TABLE,
    MAX_PER_MESSAGE, NFPROTO_NETDEV, SUBSYSTEM,
};
use crate::linux::nftables::nft::{CHAIN_NAME, RULE_CHAIN};
use crate::linux::nftables::rule::DELRULE;
use crate::linux::nftables::ruleset::{FENCE, STEERING};

const DELCHAIN: u16 = SUBSYSTEM | 5;
const GETSET: u16 = SUBSYSTEM | 10;
const DELSET: u16 = SUBSYSTEM | 11;
/// The attribute with the table's name has the same number in all of these messages.
const TABLE_NAME: u16 = 1;
const SET_NAME: u16 = 2;
const DATA_VERDICT: u16 = 2;
const VERDICT_CODE: u16 = 1;
const VERDICT_CHAIN: u16 = 2;
const GOTO: i32 = -4;
const HEAD: [u8; 4] = [NFPROTO_NETDEV, 0, 0, 0];

/// What a set holds for a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Value {
    Member,
    Data(Vec<u8>),
    Goto(String),
}

/// The elements of a set, by their keys in the kernel's encoding.
pub(super) type Elements = BTreeMap<Vec<u8>, Value>;

/// One element of a set that changes from or to `None`, or changes its value.
pub(super) struct Change<'a> {
    pub(super) set: &'a str,
    pub(super) key: &'a [u8],
    pub(super) existed: bool,
    pub(super) value: Option<&'a Value>,
}

/// Lists what must change so that a set holds `wanted` instead of `have`.
pub(super) fn difference<'a>(
    set: &'a str,
    have: &'a Elements,
    wanted: &'a Elements,
) -> impl Iterator<Item = Change<'a>> {
    let gone = have.keys().filter(|key| !wanted.contains_key(*key));
    let different = wanted.iter().filter(|(k, v)| have.get(*k) != Some(v));
    gone.chain(different.map(|(key, _)| key))
        .map(move |key| Change {
            set,
            key,
            existed: have.contains_key(key),
            value: wanted.get(key),
        })
}

/// Applies the changes in one transaction.
pub(super) fn commit(netlink: &mut Netlink, changes: &[Change<'_>]) -> io::Result<()> {
    if changes.is_empty() {
        return Ok(());
    }
    elements::batch(netlink, |out, next| {
        let of_one_set = changes.chunk_by(|a, b| a.set == b.set);
        for piece in of_one_set.flat_map(|set| set.chunks(MAX_PER_MESSAGE)) {
            let set = (NFPROTO_NETDEV, FENCE, piece[0].set);
            let deleted = || piece.iter().filter(|c| c.existed);
            if deleted().next().is_some() {
                elements::message(out, next(), false, set, |out| {
                    deleted().for_each(|c| element(out, c.key, &Value::Member));
                });
            }
            let added = || piece.iter().filter_map(|c| Some((c.key, c.value?)));
            if added().next().is_some() {
                elements::message(out, next(), true, set, |out| {
                    added().for_each(|(key, value)| element(out, key, value));
                });
            }
        }
    })
}

fn element(out: &mut Messages, key: &[u8], value: &Value) {
    let element = out.nest(LIST_ELEM);
    elements::key(out, ELEM_KEY, key);
    match value {
        Value::Member => {}
        Value::Data(data) => elements::key(out, ELEM_DATA, data),
        Value::Goto(chain) => {
            let data = out.nest(ELEM_DATA);
            let verdict = out.nest(DATA_VERDICT);
            out.put(VERDICT_CODE, &GOTO.to_be_bytes());
            out.put_str(VERDICT_CHAIN, chain);
            out.close(verdict);
            out.close(data);
        }
    }
    out.close(element);
}

/// Deletes chains with their rules, and sets, in one transaction.
///
/// The `nft` program would do this too, but when it exits after a deletion, the kernel blocks the
/// lease renewals for an RCU grace period.
pub(super) fn delete(netlink: &mut Netlink, chains: &[String], sets: &[String]) -> io::Result<()> {
    if chains.is_empty() && sets.is_empty() {
        return Ok(());
    }
    elements::batch(netlink, |out, next| {
        // Rules refer to sets and chains, and sets refer to chains.
        for (kind, attribute, names) in [
            (DELRULE, RULE_CHAIN, chains),
            (DELSET, SET_NAME, sets),
            (DELCHAIN, CHAIN_NAME, chains),
        ] {
            for name in names {
                out.begin(kind, NLM_F_REQUEST, next(), &HEAD);
                out.put_str(TABLE_NAME, FENCE);
                out.put_str(attribute, name);
                out.end();
            }
        }
    })
}

/// The names of the steering sets in the kernel.
pub(super) fn list_sets(netlink: &mut Netlink) -> io::Result<Vec<String>> {
    let name = |message: Message<'_>| {
        let (_, name) = attributes(message.payload.get(4..)?).find(|a| a.0 == SET_NAME)?;
        Some(text(name)).filter(|name| name.starts_with(STEERING))
    };
    match netlink.dump_steady(GETSET, &HEAD, |out| out.put_str(TABLE_NAME, FENCE), name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        found => found,
    }
}

/// Whether the set exists and has the key.
pub(super) fn contains(netlink: &mut Netlink, set: &str, key: &[u8]) -> io::Result<bool> {
    let request = |out: &mut Messages| {
        out.put_str(LIST_TABLE, FENCE);
        out.put_str(LIST_SET, set);
        let list = out.nest(LIST_ELEMENTS);
        element(out, key, &Value::Member);
        out.close(list);
    };
    match netlink.get(GETSETELEM, &HEAD, request, |_| Some(())) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        found => found.map(|_| true),
    }
}

/// Lists the keys and values of a map that packets change. A missing map is empty.
pub(super) fn list_map(netlink: &mut Netlink, set: &str) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
    let request = |out: &mut Messages| {
        out.put_str(LIST_TABLE, FENCE);
        out.put_str(LIST_SET, set);
    };
    match netlink.dump_changing(GETSETELEM, &HEAD, request, |m| Some(elements::read(m))) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        found => {
            let found = found?.into_iter().flatten();
            Ok(found.filter_map(|e| Some((e.key, e.data?))).collect())
        }
    }
}
