//! Evaluates the conditions of nftables rules for a packet of which only some fields are known.

use std::net::IpAddr;

use ha_core::model::Protocol;
use serde_json::{Value, json};

/// Whether a condition holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MatchResult {
    Yes,
    No,
    /// The result depends on an unknown field.
    Unknown,
    /// The listing does not say what the condition tests.
    Unreadable,
}

/// A client's first packet, or the reply to it.
#[derive(Debug, Clone)]
pub(crate) struct Packet {
    pub(crate) protocol: Protocol,
    /// Whether the packet is addressed to the VIP or sent from it.
    pub(crate) inbound: bool,
    pub(crate) address: IpAddr,
    pub(crate) port: u16,
    pub(crate) interface: String,
    /// The connection tracking state.
    pub(crate) state: &'static str,
    /// The source of an inbound packet. `None` stands for any client.
    pub(crate) client: Option<IpAddr>,
}

impl Packet {
    /// The netfilter hooks that the packet traverses.
    pub(crate) fn hooks(&self) -> &'static [&'static str] {
        if self.inbound {
            &["prerouting", "input"]
        } else {
            &["output", "postrouting"]
        }
    }

    /// Evaluates a `match` expression.
    pub(crate) fn matches(&self, condition: &Value) -> MatchResult {
        let outcome = self.equals(&condition["left"], &condition["right"]);
        match condition["op"].as_str() {
            _ if matches!(self.field(&condition["left"]), Field::Absent) => MatchResult::No,
            Some("==" | "in") => outcome,
            Some("!=") => outcome.not(),
            _ => MatchResult::Unknown,
        }
    }

    /// Whether a field equals `wanted` or is contained in it.
    pub(crate) fn equals(&self, field: &Value, wanted: &Value) -> MatchResult {
        match self.field(field) {
            Field::Unknown => MatchResult::Unknown,
            // A condition on a field of another protocol never matches.
            Field::Absent => MatchResult::No,
            Field::Is(values) => MatchResult::any(values.iter().map(|v| value_matches(v, wanted))),
        }
    }

    /// Returns every notation of the field's value.
    fn field(&self, field: &Value) -> Field {
        let known = |is: bool, value: Value| match is {
            true => Field::Is(vec![value]),
            false => Field::Unknown,
        };
        if let Some(key) = field["meta"]["key"].as_str() {
            return match key {
                "iifname" | "iif" => known(self.inbound, json!(self.interface)),
                "oifname" | "oif" => known(!self.inbound, json!(self.interface)),
                "l4proto" => self.l4_protocol(),
                "nfproto" => Field::Is(vec![json!(self.by_family("ipv4", "ipv6"))]),
                "protocol" => Field::Is(vec![json!(self.by_family("ip", "ip6"))]),
                "pkttype" => match self.inbound {
                    true => Field::Is(vec![json!("host"), json!("unicast")]),
                    false => Field::Unknown,
                },
                _ => Field::Unknown,
            };
        }
        if let Some(name) = field["payload"]["field"].as_str() {
            let protocol = field["payload"]["protocol"].as_str().unwrap_or_default();
            let protocol = match protocol {
                own if own == self.protocol.word() => "th",
                other => other,
            };
            return match (protocol, name) {
                ("th", "dport") => known(self.inbound, json!(self.port)),
                ("th", "sport") => known(!self.inbound, json!(self.port)),
                ("ip" | "ip6", _) if protocol != self.by_family("ip", "ip6") => Field::Absent,
                ("ip" | "ip6", "daddr") => known(self.inbound, json!(self.address)),
                ("ip" | "ip6", "saddr") if self.inbound => {
                    known(self.client.is_some(), json!(self.client))
                }
                ("ip" | "ip6", "saddr") => Field::Is(vec![json!(self.address)]),
                ("ip", "protocol") | ("ip6", "nexthdr") => self.l4_protocol(),
                ("tcp" | "udp" | "icmp" | "icmpv6" | "sctp" | "dccp" | "udplite", _) => {
                    Field::Absent
                }
                _ => Field::Unknown,
            };
        }
        match (field["ct"]["key"].as_str(), &field["fib"]) {
            (Some("state"), _) => Field::Is(vec![json!(self.state)]),
            // All known rulesets test the status only to match packets that NAT has rewritten.
            (Some("status"), _) => Field::Is(vec![json!("none")]),
            (_, fib) if fib["result"] == "type" && fib["flags"] == json!(["daddr"]) => {
                known(self.inbound, json!("local"))
            }
            _ => Field::Unknown,
        }
    }

    /// The transport protocol, by name and by number.
    fn l4_protocol(&self) -> Field {
        let number = match self.protocol {
            Protocol::Tcp => 6,
            Protocol::Udp => 17,
        };
        Field::Is(vec![json!(self.protocol.word()), json!(number)])
    }

    fn by_family(&self, v4: &'static str, v6: &'static str) -> &'static str {
        if self.address.is_ipv4() { v4 } else { v6 }
    }
}

enum Field {
    Is(Vec<Value>),
    Unknown,
    /// The packet has no such field.
    Absent,
}

impl MatchResult {
    fn not(self) -> MatchResult {
        match self {
            MatchResult::Yes => MatchResult::No,
            MatchResult::No => MatchResult::Yes,
            other => other,
        }
    }

    fn of(is: bool) -> MatchResult {
        if is {
            MatchResult::Yes
        } else {
            MatchResult::No
        }
    }

    fn any(all: impl Iterator<Item = MatchResult>) -> MatchResult {
        let mut outcome = MatchResult::No;
        for one in all {
            match one {
                MatchResult::Yes => return one,
                MatchResult::Unknown | MatchResult::Unreadable => outcome = one,
                MatchResult::No => {}
            }
        }
        outcome
    }
}

/// Whether `value` matches a literal, set, range, prefix or wildcard pattern.
fn value_matches(value: &Value, wanted: &Value) -> MatchResult {
    match wanted {
        Value::Array(several) => MatchResult::any(several.iter().map(|w| value_matches(value, w))),
        Value::Object(one) => match one.iter().next().map(|(k, v)| (k.as_str(), v)) {
            Some(("set", several)) => value_matches(value, several),
            // An element with a comment or a counter.
            Some(("elem", element)) => value_matches(value, &element["val"]),
            Some(("range", ends)) => match (order(value, &ends[0]), order(value, &ends[1])) {
                (Some(low), Some(high)) => MatchResult::of(low.is_ge() && high.is_le()),
                _ => MatchResult::Unknown,
            },
            Some(("prefix", prefix)) => {
                within(value, prefix).map_or(MatchResult::Unknown, MatchResult::of)
            }
            _ => MatchResult::Unknown,
        },
        // The listing omits the contents of named sets.
        Value::String(name) if name.starts_with('@') => MatchResult::Unreadable,
        Value::String(pattern) if pattern.ends_with('*') => {
            let start = pattern.trim_end_matches('*');
            MatchResult::of(value.as_str().is_some_and(|v| v.starts_with(start)))
        }
        same => match (address(value), address(same)) {
            (Some(a), Some(b)) => MatchResult::of(a == b),
            _ => MatchResult::of(value == same),
        },
    }
}

pub(super) fn address(value: &Value) -> Option<IpAddr> {
    value.as_str()?.parse().ok()
}

fn order(value: &Value, end: &Value) -> Option<std::cmp::Ordering> {
    match (address(value), address(end)) {
        (Some(a), Some(b)) => Some(a.cmp(&b)),
        _ => Some(value.as_u64()?.cmp(&end.as_u64()?)),
    }
}

fn within(value: &Value, prefix: &Value) -> Option<bool> {
    let length = u32::try_from(prefix["len"].as_u64()?).ok()?;
    match (address(value)?, address(&prefix["addr"])?) {
        (IpAddr::V4(a), IpAddr::V4(b)) => {
            let rest = 32_u32.checked_sub(length)?;
            let differ = a.to_bits() ^ b.to_bits();
            Some(differ.checked_shr(rest).unwrap_or(0) == 0)
        }
        (IpAddr::V6(a), IpAddr::V6(b)) => {
            let rest = 128_u32.checked_sub(length)?;
            let differ = a.to_bits() ^ b.to_bits();
            Some(differ.checked_shr(rest).unwrap_or(0) == 0)
        }
        _ => Some(false),
    }
}
