//! Lists of ports as users type them.

use crate::form::{Place, Result, words};
use crate::tree;
use ha_core::model::{PortRange, Protocol};
use toml_edit::Value;

const FIELD: Place = Place::Field("ports");

pub fn parse(list: &str) -> Result<Vec<PortRange>> {
    // Text that is copied from a manual has en dashes and spaces in its ranges.
    let list = Vec::from_iter(list.split(['-', '–']).map(str::trim)).join("-");
    let mut ranges = Vec::new();
    for word in words(&list) {
        let found = range(word).ok_or_else(|| {
            FIELD.error(format!("{word:?} is not a port: enter ports from 1 to 65535, such as 515, 9100-9102, udp/161"))
        })?;
        if ranges.iter().any(|r: &PortRange| r.overlaps(found)) {
            return Err(FIELD.error(format!("{found} is listed twice: enter each port once")));
        }
        ranges.push(found);
    }
    match ranges.is_empty() {
        true => Err(FIELD.error("enter at least one port")),
        false => Ok(ranges),
    }
}

pub fn range(word: &str) -> Option<PortRange> {
    let (protocol, ports) = word.split_once('/').unwrap_or(("tcp", word));
    let protocol = Protocol::from_word(&protocol.to_ascii_lowercase())?;
    let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
    let (first, last) = (first.trim().parse().ok()?, last.trim().parse().ok()?);
    (1..=last).contains(&first).then_some(PortRange {
        protocol,
        first,
        last,
    })
}

pub fn show(ranges: &[PortRange]) -> String {
    Vec::from_iter(ranges.iter().map(ToString::to_string)).join(", ")
}

pub fn value(range: PortRange) -> Value {
    match range == PortRange::tcp(range.first) {
        true => i64::from(range.first).into(),
        false => range.to_string().into(),
    }
}

/// The same text for all spellings of a listener.
pub fn identity(value: &Value) -> String {
    show(range(&tree::plain(value)).as_slice())
}

/// The parts of `ranges` outside `gone`.
pub fn without(mut ranges: Vec<PortRange>, gone: &[PortRange]) -> Vec<PortRange> {
    for gone in gone {
        let rest = |r: PortRange| match r.overlaps(*gone) {
            false => [Some(r), None],
            true => [
                (r.first < gone.first).then(|| PortRange {
                    last: gone.first - 1,
                    ..r
                }),
                (r.last > gone.last).then(|| PortRange {
                    first: gone.last + 1,
                    ..r
                }),
            ],
        };
        ranges = ranges.into_iter().flat_map(rest).flatten().collect();
    }
    ranges
}
