//! Parses ACL conditions on client address, port, connection counts and backend availability.
//! Conditions that inspect traffic are not supported.

use super::words::{Parsed, SEE_MANUAL, Words, invalid, unsupported};
use ha_core::base::network::Network;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

/// Maximum values per ACL name. They are parsed again for each rule that uses the name.
const VALUES_MAX: usize = 4096;

pub(super) const ADDRESSES_IN_FILE: &str =
    "the condition does not list its addresses inline, and addresses in a file are not imported";
pub(super) const ADDRESSES_IN_FILE_REMEDY: &str =
    "list them in the rule: `{ src 10.1.0.0/16 10.2.0.0/16 }`";

/// What one term of a condition tests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Predicate {
    Always,
    /// The client's address is in one of these networks.
    From(Vec<Network>),
    /// The destination port is in one of these ranges.
    Port(Vec<(u16, u16)>),
    /// The backend has no usable server. `None` means the current backend.
    Dead(Option<String>),
    /// The backend has a usable server.
    Alive(String),
    /// The client exceeded this many connections in a table's period.
    Rate(Counter),
    /// The client has more than this many open sessions.
    Sessions(Counter),
    /// An unsupported test, identified by its first word.
    Other(String),
}

/// A limit on a counter in a stick table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Counter {
    pub max: u32,
    pub table: Option<String>,
    /// `src_*` looks the client up in the table, whereas `sc*` reads the tracked entry.
    pub is_looked_up: bool,
}

impl Predicate {
    /// Whether a `use_backend` rule with only this test can be converted.
    pub(super) const fn is_routable(&self) -> bool {
        matches!(
            self,
            Predicate::Always
                | Predicate::From(_)
                | Predicate::Port(_)
                | Predicate::Dead(_)
                | Predicate::Alive(_)
        )
    }

    /// Whether this is a `src` test whose addresses are not all inline.
    pub(super) fn reads_a_file(&self) -> bool {
        matches!(self, Predicate::Other(word) if word == "src")
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Term {
    pub not: bool,
    pub predicate: Predicate,
}

/// An OR of ANDs.
pub(super) type Condition = Vec<Vec<Term>>;

/// The ACLs that HAProxy defines itself, other than `METH_*` and `HTTP*`.
const PREDEFINED: [&str; 6] = [
    "FALSE",
    "LOCALHOST",
    "RDP_COOKIE",
    "REQ_CONTENT",
    "TRUE",
    "WAIT_END",
];

/// The `acl` definitions of a proxy.
#[derive(Debug, Default)]
pub(super) struct Acls<'a> {
    /// The section that defines each name, and its lines, which are ORed.
    named: BTreeMap<&'a str, (usize, Vec<Vec<&'a str>>)>,
    /// The section that is being read. It cannot use the ACLs of its `defaults`.
    section: usize,
}

impl<'a> Acls<'a> {
    pub(super) fn enter_section(&mut self) {
        self.section += 1;
    }

    pub(super) fn define(&mut self, name: &'a str, criterion: &[&'a str]) {
        let entry = self.named.entry(name).or_insert((self.section, Vec::new()));
        entry.1.push(criterion.to_vec());
    }

    /// Parses what follows `acl`.
    pub(super) fn read_definition(&mut self, words: &mut Words<'a>) -> Parsed<()> {
        let name = words.value("acl")?;
        let criterion = [vec![words.value("acl")?], words.remainder()].concat();
        if self
            .named
            .get(name)
            .is_some_and(|(section, _)| *section != self.section)
        {
            return unsupported(
                "`defaults` has an ACL with the same name",
                "rename one of them",
            );
        }
        self.define(name, &criterion);
        Ok(())
    }

    /// Takes the condition at the end of a rule, and checks its syntax and names.
    pub(super) fn read_condition(&self, words: &mut Words<'a>) -> Parsed<Vec<&'a str>> {
        if !words.starts_with("if") && !words.starts_with("unless") {
            return Ok(Vec::new());
        }
        let condition = words.remainder();
        let mut terms = condition[1..]
            .iter()
            .map(|word| word.trim_start_matches('!'));
        while let Some(name) = terms.next() {
            let is_known = match name {
                "" | "||" | "or" => true,
                "{" if terms.any(|word| word == "}") => true,
                "{" => return invalid("the condition lacks a `}`", SEE_MANUAL),
                _ if name.starts_with("METH_") || name.starts_with("HTTP") => true,
                _ => {
                    PREDEFINED.contains(&name)
                        || self
                            .named
                            .get(name)
                            .is_some_and(|(section, _)| *section == self.section)
                }
            };
            if !is_known {
                let message = format!("the ACL `{name}` is not defined before this line");
                return invalid(message, "define it earlier in the same section");
            }
            let lines = self
                .named
                .get(name)
                .into_iter()
                .flat_map(|(_, lines)| lines);
            let values = lines
                .take(VALUES_MAX + 1)
                .map(|words| words.len().max(2) - 1);
            if values.sum::<usize>() > VALUES_MAX {
                let message = format!("the ACL `{name}` has more than {VALUES_MAX} values");
                return unsupported(message, "combine them into larger networks or ranges");
            }
        }
        Ok(condition)
    }

    fn of(&self, name: &str) -> Predicate {
        let Some((_, criteria)) = self.named.get(name) else {
            return match name {
                "TRUE" => Predicate::Always,
                "FALSE" => Predicate::From(Vec::new()),
                "LOCALHOST" => criterion(&["src", "127.0.0.0/8", "::1"]),
                other => Predicate::Other(other.to_owned()),
            };
        };
        let mut all = criteria.iter().map(|c| criterion(c));
        let first = all
            .next()
            .unwrap_or_else(|| Predicate::Other(name.to_owned()));
        all.fold(first, |before, next| match (before, next) {
            (Predicate::From(mut some), Predicate::From(more)) => {
                some.extend(more);
                Predicate::From(some)
            }
            (Predicate::Port(mut some), Predicate::Port(more)) => {
                some.extend(more);
                Predicate::Port(some)
            }
            (Predicate::Other(name), _) | (_, Predicate::Other(name)) => Predicate::Other(name),
            _ => Predicate::Other(name.to_owned()),
        })
    }

    /// Parses the condition of a rule: nothing, `if ..` or `unless ..`.
    pub(super) fn condition(&self, words: &[&str]) -> Condition {
        let always = Term {
            not: false,
            predicate: Predicate::Always,
        };
        let Some((word, rest)) = words.split_first() else {
            return vec![vec![always]];
        };
        let mut any = vec![Vec::new()];
        let (mut not, mut at) = (false, 0);
        while let Some(mut word) = rest.get(at).copied() {
            at += 1;
            if word == "||" || word == "or" {
                any.push(Vec::new());
                continue;
            }
            while let Some(stripped) = word.strip_prefix('!') {
                (not, word) = (!not, stripped);
            }
            let predicate = match word {
                "" => continue,
                "{" => {
                    let end = rest[at..].iter().position(|w| *w == "}");
                    let end = end.map_or(rest.len(), |end| at + end);
                    let inside = &rest[at..end];
                    at = end + 1;
                    criterion(inside)
                }
                name => self.of(name),
            };
            let term = Term { not, predicate };
            not = false;
            if let Some(all) = any.last_mut() {
                all.push(term);
            }
        }
        match *word {
            "if" => any,
            "unless" => negated(any),
            other => vec![vec![Term {
                not: false,
                predicate: Predicate::Other(other.to_owned()),
            }]],
        }
    }
}

/// Negates a single AND or a single OR. Anything more complex becomes unsupported.
fn negated(any: Condition) -> Condition {
    let turn = |term: Term| Term {
        not: !term.not,
        ..term
    };
    if let [all] = any.as_slice() {
        return all.iter().cloned().map(|t| vec![turn(t)]).collect();
    }
    if any.iter().all(|all| all.len() == 1) {
        return vec![any.into_iter().flatten().map(turn).collect()];
    }
    vec![vec![Term {
        not: false,
        predicate: Predicate::Other("unless".to_owned()),
    }]]
}

fn criterion(words: &[&str]) -> Predicate {
    let Some((word, values)) = words.split_first() else {
        return Predicate::Other(String::new());
    };
    let other = || Predicate::Other((*word).to_owned());
    let (name, argument) = match word.split_once('(') {
        Some((name, argument)) => (name, argument.strip_suffix(')').unwrap_or(argument)),
        None => (*word, ""),
    };
    // `sc_conn_rate(0,TABLE)` is equivalent to `sc0_conn_rate(TABLE)`.
    let (tracked, table) = match name.strip_prefix("sc_") {
        Some(what) => (Some(what), argument.split_once(',').map_or("", |(_, t)| t)),
        None => {
            let short = name.strip_prefix("sc");
            let short = short.map(|s| s.trim_start_matches(|c: char| c.is_ascii_digit()));
            let what = short.and_then(|s| s.strip_prefix('_'));
            (what.or_else(|| name.strip_prefix("src_")), argument)
        }
    };
    let counter = threshold(values, false).map(|max| Counter {
        max,
        table: (!table.is_empty()).then(|| table.to_owned()),
        is_looked_up: name.starts_with("src_"),
    });
    match (name, tracked) {
        ("always_true", _) => Predicate::Always,
        ("src", _) => networks(values).map_or_else(other, |n| Predicate::From(with_ipv4(n))),
        ("dst_port", _) => ports(values).map_or_else(other, Predicate::Port),
        ("nbsrv", _) if threshold(values, true) == Some(0) => {
            Predicate::Dead((!argument.is_empty()).then(|| argument.to_owned()))
        }
        ("nbsrv", _) if threshold(values, false) == Some(0) => {
            Predicate::Alive(argument.to_owned())
        }
        (_, Some("conn_rate" | "sess_rate")) => counter.map_or_else(other, Predicate::Rate),
        (_, Some("conn_cur")) => counter.map_or_else(other, Predicate::Sessions),
        _ => other(),
    }
}

/// HAProxy also compares an IPv4 client with IPv6 networks, as `::ffff:A.B.C.D`.
fn with_ipv4(mut networks: Vec<Network>) -> Vec<Network> {
    let mapped = Ipv4Addr::UNSPECIFIED.to_ipv6_mapped().to_bits();
    let covers = |n: &Network| match n.address {
        IpAddr::V6(own) => (own.to_bits() ^ mapped).leading_zeros() >= u32::from(n.prefix),
        IpAddr::V4(_) => false,
    };
    if networks.iter().any(covers) {
        networks.push(Network::of(Ipv4Addr::UNSPECIFIED.into(), 0));
    }
    networks
}

/// With `below`, the largest number that satisfies `lt N`, `le N` or `N`. Otherwise, the largest
/// number that fails `gt N` or `ge N`.
fn threshold(values: &[&str], below: bool) -> Option<u32> {
    match (values, below) {
        (["lt", n], true) | (["ge", n], false) => n.parse::<u32>().ok()?.checked_sub(1),
        (["le" | "eq", n] | [n], true) | (["gt", n], false) => n.parse().ok(),
        _ => None,
    }
}

fn ports(values: &[&str]) -> Option<Vec<(u16, u16)>> {
    let values = values.strip_prefix(&["eq"]).unwrap_or(values);
    let range = |value: &&str| {
        let (first, last) = value.split_once([':', '-']).unwrap_or((value, value));
        let range = (first.parse().ok()?, last.parse().ok()?);
        (range.0 > 0 && range.0 <= range.1).then_some(range)
    };
    let all: Option<Vec<_>> = values.iter().map(range).collect();
    all.filter(|all| !all.is_empty())
}

/// Parses networks as HAProxy does: host bits are ignored, and a netmask may replace the prefix.
pub(super) fn networks(values: &[&str]) -> Option<Vec<Network>> {
    let mut found = Vec::new();
    let mut values = values.iter();
    while let Some(value) = values.next() {
        match *value {
            "-n" | "-i" | "--" => continue,
            "-m" if values.next() == Some(&"ip") => continue,
            _ => {}
        }
        let (address, length) = value.split_once('/').unwrap_or((value, ""));
        let address: IpAddr = address.parse().ok()?;
        let max = if address.is_ipv4() { 32 } else { 128 };
        let length = match (length, length.parse::<Ipv4Addr>()) {
            ("", _) => max,
            (_, Ok(mask)) => ha_core::base::network::netmask_prefix(mask)?,
            (length, Err(_)) => length.parse().ok().filter(|l| *l <= max)?,
        };
        let length = match address.to_canonical() == address {
            true => length,
            false => length.checked_sub(96)?,
        };
        let network = Network::of(address, length);
        if !found.contains(&network) {
            found.push(network);
        }
    }
    (!found.is_empty()).then_some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Vec<Vec<(bool, Predicate)>> {
        let mut acls = Acls::default();
        acls.define("good", &["src", "10.0.0.0/8"]);
        acls.define("good", &["src", "192.168.0.1/255.255.0.0"]);
        acls.define("host", &["hdr(host)", "-i", "a"]);
        let words: Vec<&str> = line.split(' ').filter(|w| !w.is_empty()).collect();
        let condition = acls.condition(&words);
        let term = |t: Term| (t.not, t.predicate);
        condition
            .into_iter()
            .map(|all| all.into_iter().map(term).collect())
            .collect()
    }

    fn from(networks: &[&str]) -> Predicate {
        Predicate::From(networks.iter().map(|n| n.parse().unwrap()).collect())
    }

    #[test]
    fn conditions_parse_as_in_haproxy() {
        let valid = from(&["10.0.0.0/8", "192.168.0.0/16"]);
        let other = |word: &str| Predicate::Other(word.to_owned());
        let counter = |max, table: Option<&str>, is_looked_up| Counter {
            max,
            table: table.map(str::to_owned),
            is_looked_up,
        };
        for (line, expected) in [
            (
                "if { src ::/0 }",
                vec![vec![(false, from(&["::/0", "0.0.0.0/0"]))]],
            ),
            (
                "if { src ::ffff:10.0.0.0/104 }",
                vec![vec![(false, from(&["10.0.0.0/8"]))]],
            ),
            ("", vec![vec![(false, Predicate::Always)]]),
            ("if good", vec![vec![(false, valid.clone())]]),
            ("if ! good", vec![vec![(true, valid.clone())]]),
            ("unless good", vec![vec![(true, valid.clone())]]),
            (
                "if !good !{ src 1.2.3.4 }",
                vec![vec![(true, valid.clone()), (true, from(&["1.2.3.4"]))]],
            ),
            (
                "if { dst_port 80 5014:5019 } || host",
                vec![
                    vec![(false, Predicate::Port(vec![(80, 80), (5014, 5019)]))],
                    vec![(false, other("hdr(host)"))],
                ],
            ),
            (
                "if { nbsrv(main) lt 1 }",
                vec![vec![(false, Predicate::Dead(Some("main".to_owned())))]],
            ),
            (
                "if { nbsrv(main) lt 2 }",
                vec![vec![(false, other("nbsrv(main)"))]],
            ),
            (
                "if { src_conn_rate(t) gt 100 }",
                vec![vec![(
                    false,
                    Predicate::Rate(counter(100, Some("t"), true)),
                )]],
            ),
            (
                "if { sc0_conn_rate ge 100 }",
                vec![vec![(false, Predicate::Rate(counter(99, None, false)))]],
            ),
            (
                "if { sc_conn_rate(0,t) gt 5 }",
                vec![vec![(false, Predicate::Rate(counter(5, Some("t"), false)))]],
            ),
            (
                "if { src_conn_cur gt 9 }",
                vec![vec![(false, Predicate::Sessions(counter(9, None, true)))]],
            ),
            ("if { src -f /etc/list }", vec![vec![(false, other("src"))]]),
        ] {
            assert_eq!(parse(line), expected, "{line}");
        }
    }
}
