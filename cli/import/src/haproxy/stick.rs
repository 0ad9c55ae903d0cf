//! Parses `stick-table` and `stick` lines.

use super::keywords::PERSISTENCE_REMEDY;
use super::words::{Listed, NONE, ONE, Outcome, Parsed, Words, duration, invalid, unsupported};
use crate::findings::{Ledger, LineId};
use crate::value::{MS, Table, TableExt as _};
use ha_core::base::network::netmask_prefix;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::time::Duration;

/// The longest expiry in `cluster.toml`, used for entries that never expire in HAProxy.
const EXPIRE_MAX: Duration = Duration::from_secs(825 * 86_400);
const EXAMPLE: &str = "write `stick-table type ip size 100k expire 30m`";

/// The IPv4 and IPv6 prefix lengths that identify a client.
pub(super) type Masks = (Option<u32>, Option<u32>);

const REPLICATED: &str = "sticky sessions are always replicated to every node";
const NO_EFFECT: &[Listed] = &[
    ("len", ONE, "applies only to keys that are not supported"),
    ("peers", ONE, REPLICATED),
    ("recv-only", NONE, REPLICATED),
    ("srvkey", ONE, "sticky sessions refer to hosts"),
    ("write-to", ONE, REPLICATED),
];
const DIFFERS: &[Listed] = &[(
    "nopurge",
    NONE,
    "at `sticky_sessions_max`, the entry that is closest to expiry is evicted",
)];

/// The relevant settings of a `stick-table`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StickTable {
    pub holds_addresses: bool,
    pub size: u64,
    pub expire: Option<Duration>,
    /// The period over which a client's new connections are counted.
    pub rate: Option<Duration>,
    pub counts_sessions: bool,
}

/// Parses a size such as `200k`. Suffixes are powers of 1024.
fn size(text: &str) -> Option<u64> {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit: u64 = match &text[digits.len()..] {
        "" => 1,
        "k" | "K" => 1 << 10,
        "m" | "M" => 1 << 20,
        "g" | "G" => 1 << 30,
        _ => return None,
    };
    Some(u64::from(digits.parse::<u32>().ok()?) * unit)
}

impl StickTable {
    pub(super) fn read(words: &mut Words<'_>) -> Parsed<StickTable> {
        const TYPES: [&str; 6] = ["ip", "ipv4", "ipv6", "integer", "string", "binary"];
        let (mut table, mut kind) = (StickTable::default(), None);
        while words.peek().is_some() {
            if words.skip_option(NO_EFFECT, DIFFERS)? {
                continue;
            }
            match words.value("stick-table")? {
                "type" => kind = Some(words.one_of("type", &TYPES)?),
                "size" => table.size = words.converted("size", size)?,
                "expire" => table.expire = Some(words.duration("expire", MS)?),
                // Other counters matter only to conditions, which are refused.
                "store" => words
                    .value("store")?
                    .split(',')
                    .for_each(|s| table.store(s)),
                word => return invalid(format!("unknown option `{word}`"), EXAMPLE),
            }
        }
        let Some(kind) = kind.filter(|_| table.size > 0) else {
            return invalid("the table lacks `type` or `size`", EXAMPLE);
        };
        table.holds_addresses = kind.starts_with("ip");
        Ok(table)
    }

    fn store(&mut self, counter: &str) {
        self.counts_sessions |= counter == "conn_cur";
        if let Some(("conn_rate" | "sess_rate", period)) = counter.split_once('(') {
            let period = period.strip_suffix(')').and_then(|p| duration(p, MS));
            self.rate = self.rate.or(period.map(|(period, _)| period));
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StickKey {
    Client(Masks),
    /// The key is the same for all clients, such as `dst`, so they all use one server.
    Shared,
}

/// `stick on`, or the equivalent pair of `stick match` and `stick store-request`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Stick<'a> {
    pub at: LineId,
    pub key: StickKey,
    /// The proxy that owns the table, if the rule names one.
    pub table: Option<&'a str>,
    matches: bool,
    stores: bool,
}

impl<'a> Stick<'a> {
    /// Adds a `stick` line to the earlier ones of its section.
    pub(super) fn read(known: &mut Option<Stick<'a>>, words: &mut Words<'a>) -> Parsed<Outcome> {
        let kind = words.one_of("stick", &["on", "match", "store-request", "store-response"])?;
        let key = match words.value("stick")? {
            _ if kind == "store-response" => {
                let message = "persistence based on the server's response is not supported";
                return unsupported(message, PERSISTENCE_REMEDY);
            }
            "dst" | "be_id" | "be_name" | "int(0)" | "int(1)" => StickKey::Shared,
            key if key.starts_with("dst") || key.starts_with("nbsrv") => {
                let remedy =
                    "use `stick on dst` if all clients of the backend should use one server";
                return unsupported("this key is not supported", remedy);
            }
            key => match masks(key) {
                Some(masks) => StickKey::Client(masks),
                None if key.starts_with("src,ipmask(") => {
                    let message = "`ipmask` is supported only as the last converter, with prefix lengths or contiguous netmasks";
                    return unsupported(message, "write a key such as `src,ipmask(24)`");
                }
                None => {
                    let message = "only the client's address and `dst` are supported as the key";
                    return unsupported(message, PERSISTENCE_REMEDY);
                }
            },
        };
        let table = words
            .eat("table")
            .then(|| words.value("table"))
            .transpose()?;
        if words.starts_with("if") || words.starts_with("unless") {
            let remedy = "give the clients that need it their own frontend and backend";
            return unsupported("conditional persistence is not supported", remedy);
        }
        let stick = known.get_or_insert(Stick {
            at: words.at(),
            key,
            table,
            matches: false,
            stores: false,
        });
        if (stick.key, stick.table) != (key, table) {
            let message = "an earlier `stick` line has another key or table";
            return unsupported(message, "keep the one that the service depends on");
        }
        stick.matches |= kind != "store-request";
        stick.stores |= kind != "match";
        Ok(Outcome::Converted)
    }

    /// Whether the rules choose a server from the table.
    pub(super) const fn reads_table(&self) -> bool {
        self.matches
    }

    /// Refuses rules that only match or only store.
    pub(super) fn is_complete(&self, ledger: &mut Ledger) -> bool {
        if !(self.matches && self.stores) {
            let message = "`stick match` and `stick store-request` are supported only together";
            let remedy = "use `stick on` if this backend may both read and write the table";
            ledger.refuse(self.at, message, remedy);
        }
        self.matches && self.stores
    }
}

/// The `persistence` of a backend that sticks on the client's address.
pub(super) fn persistence(table: &StickTable, masks: Masks) -> Table {
    let mut keys = Table::of("by", "client-ip");
    let expire = table.expire.filter(|e| !e.is_zero());
    keys.set("expire", expire.unwrap_or(EXPIRE_MAX));
    set_masks(&mut keys, masks);
    keys
}

pub(super) fn set_masks(keys: &mut Table, (mask, mask6): Masks) {
    for (key, mask) in [("mask", mask), ("mask6", mask6)] {
        if let Some(mask) = mask {
            keys.set(key, mask);
        }
    }
}

/// The prefix lengths of `src`, `src,ipmask(24)` or `src,ipmask(255.255.255.0,64)`.
pub(super) fn masks(key: &str) -> Option<Masks> {
    let rest = key.strip_prefix("src")?;
    if rest.is_empty() {
        return Some((None, None));
    }
    let masks = rest.strip_prefix(",ipmask(")?.strip_suffix(')')?;
    let (v4, v6) = masks.split_once(',').unwrap_or((masks, ""));
    let v4 = match v4.parse::<Ipv4Addr>() {
        Ok(mask) => u32::from(netmask_prefix(mask)?),
        Err(_) => v4.parse::<u32>().ok().filter(|n| *n <= 32)?,
    };
    let v6 = match v6.parse::<Ipv6Addr>().map(Ipv6Addr::to_bits) {
        Ok(mask) if mask.leading_ones() == mask.count_ones() => Some(mask.count_ones()),
        _ if v6.is_empty() => None,
        _ => Some(v6.parse::<u32>().ok().filter(|n| *n <= 128)?),
    };
    Some((Some(v4), v6))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::haproxy::words::Statement;

    #[test]
    fn a_table_and_a_stick_line_make_persistence() {
        let mut ledger = Ledger::default();
        let lines = [
            "type ip size 200k expire 30m store conn_cur,conn_rate(10s)",
            "match src,ipmask(24)",
            "store-request src,ipmask(24)",
        ];
        let [first, matches, stores] = lines.map(|line| Statement::of(line, &mut ledger));
        let mut table = StickTable::default();
        let verdict = first.read(|words| {
            table = StickTable::read(words)?;
            Ok(Outcome::Converted)
        });
        assert!(!verdict.is_refused());
        assert_eq!(
            (table.size, table.rate),
            (204_800, Some(Duration::from_secs(10)))
        );
        let mut stick = None;
        for (line, is_complete) in [(&matches, false), (&stores, true)] {
            assert!(
                !line
                    .read(|words| Stick::read(&mut stick, words))
                    .is_refused()
            );
            assert_eq!(
                stick.as_ref().unwrap().is_complete(&mut ledger),
                is_complete
            );
        }
        assert_eq!(stick.unwrap().key, StickKey::Client((Some(24), None)));
        let expected = "by = \"client-ip\", expire = \"30m\", mask = 24";
        assert_eq!(persistence(&table, (Some(24), None)).pairs(), expected);
        assert_eq!(masks("req.cookie(a)"), None);
        assert_eq!(masks("src,ipmask(24,64)"), Some((Some(24), Some(64))));
    }

    #[test]
    fn a_contiguous_netmask_is_a_prefix_length() {
        for (written, expected) in [
            ("255.255.255.0", Some((Some(24), None))),
            ("255.255.254.0,64", Some((Some(23), Some(64)))),
            ("24,ffff:ffff::", Some((Some(24), Some(32)))),
            ("255.0.255.0", None),
            ("24,ffff::1", None),
            ("24,255.0.0.0", None),
            ("ffff::", None),
        ] {
            assert_eq!(masks(&format!("src,ipmask({written})")), expected);
        }
    }
}
