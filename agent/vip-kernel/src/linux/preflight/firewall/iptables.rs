//! Translates the output of `iptables-save` into the form in which `nft -j` lists rules.

use std::collections::BTreeSet;

use serde_json::{Value, json};

/// Extensions whose options are translated, as far as they concern the known fields of a packet.
const KNOWN: [&str; 9] = [
    "addrtype",
    "comment",
    "conntrack",
    "icmp",
    "icmp6",
    "multiport",
    "state",
    "tcp",
    "udp",
];
/// Extensions that tell clients or packets apart, and no ports.
const BY_CLIENT: [&str; 16] = [
    "connlimit",
    "connmark",
    "hashlimit",
    "hl",
    "iprange",
    "limit",
    "mac",
    "mark",
    "owner",
    "physdev",
    "pkttype",
    "policy",
    "recent",
    "rpfilter",
    "rt",
    "ttl",
];
const HOOKS: [&str; 5] = ["PREROUTING", "INPUT", "FORWARD", "OUTPUT", "POSTROUTING"];

/// `family` is `ip` or `ip6`.
pub(super) fn translate(family: &str, saved: &str) -> Value {
    let (mut items, mut table, mut chains) = (Vec::new(), "", BTreeSet::new());
    for line in saved.lines() {
        if let Some(name) = line.strip_prefix('*') {
            table = name;
            chains.clear();
        } else if let Some((name, rest)) = line.strip_prefix(':').and_then(|l| l.split_once(' ')) {
            chains.insert(name);
            if HOOKS.contains(&name) {
                items.push(json!({ "chain": {
                    "family": family, "table": table, "name": name, "hook": name.to_lowercase(),
                    "type": if table == "nat" { "nat" } else { "filter" },
                    "policy": if rest.starts_with("DROP") { "drop" } else { "accept" },
                } }));
            }
        } else if let ["-A", chain, options @ ..] = &words(line)[..] {
            let expr = expressions(family, options, &chains);
            let rule = json!({ "family": family, "table": table, "chain": chain, "expr": expr });
            items.push(json!({ "rule": rule }));
        }
    }
    json!({ "nftables": items })
}

/// Splits at the spaces outside quotes. The quotes stay, so that no comment looks like an option.
fn words(line: &str) -> Vec<&str> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let is_gap = move |c: char| {
        is_quoted ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        c == ' ' && !is_quoted
    };
    line.split(is_gap).filter(|word| !word.is_empty()).collect()
}

fn expressions(family: &str, options: &[&str], chains: &BTreeSet<&str>) -> Vec<Value> {
    let (unknown, unreadable) = (json!({ "limit": null }), json!({ "xt": null }));
    let (mut all, mut is_known, mut is_negated) = (Vec::new(), true, false);
    for (at, option) in options.iter().enumerate() {
        let value = options.get(at + 1).copied().unwrap_or_default();
        let op = if std::mem::replace(&mut is_negated, *option == "!") {
            "!="
        } else {
            "=="
        };
        match *option {
            "-j" | "-g" => {
                all.extend(verdict(option, value, chains));
                break;
            }
            "-m" => {
                is_known = KNOWN.contains(&value);
                if !is_known {
                    let is_by_client = BY_CLIENT.contains(&value);
                    all.push(if is_by_client { &unknown } else { &unreadable }.clone());
                }
            }
            "--comment" => {}
            _ if !is_known || !option.starts_with('-') => {}
            _ => all.push(match condition(family, option, value) {
                Some((left, right)) => {
                    json!({ "match": { "op": op, "left": left, "right": right } })
                }
                None => unknown.clone(),
            }),
        }
    }
    all
}

/// A field of the packet, and what it must be.
fn condition(family: &str, option: &str, value: &str) -> Option<(Value, Value)> {
    let meta = |key: &str| json!({ "meta": { "key": key } });
    let header = |protocol: &str, field: &str| json!({ "payload": { "protocol": protocol, "field": field } });
    let names = || json!(Vec::from_iter(value.split(',').map(str::to_lowercase)));
    let network = || {
        let (address, length) = value.split_once('/')?;
        Some(json!({ "prefix": { "addr": address, "len": length.parse::<u8>().ok()? } }))
    };
    let ports = || {
        let range = |text: &str| {
            let (first, last) = text.split_once(':').unwrap_or((text, text));
            Some(json!({ "range": [first.parse::<u16>().ok()?, last.parse::<u16>().ok()?] }))
        };
        value.split(',').map(range).collect::<Option<Value>>()
    };
    Some(match option {
        "-p" => (
            meta("l4proto"),
            value.parse::<u8>().map_or(json!(value), Value::from),
        ),
        "-i" => (meta("iifname"), json!(value.replace('+', "*"))),
        "-o" => (meta("oifname"), json!(value.replace('+', "*"))),
        "-s" => (header(family, "saddr"), network()?),
        "-d" => (header(family, "daddr"), network()?),
        "--sport" | "--sports" => (header("th", "sport"), ports()?),
        "--dport" | "--dports" => (header("th", "dport"), ports()?),
        "--ctstate" | "--state" => (json!({ "ct": { "key": "state" } }), names()),
        "--dst-type" => (
            json!({ "fib": { "result": "type", "flags": ["daddr"] } }),
            names(),
        ),
        _ => return None,
    })
}

/// `None` for a target such as `LOG`, after which the next rule applies.
fn verdict(option: &str, target: &str, chains: &BTreeSet<&str>) -> Option<Value> {
    if chains.contains(target) {
        let kind = if option == "-g" { "goto" } else { "jump" };
        return Some(json!({ kind: { "target": target } }));
    }
    let is_final = ["ACCEPT", "DROP", "REJECT", "RETURN", "DNAT", "REDIRECT"].contains(&target);
    is_final.then(|| json!({ target.to_lowercase(): null }))
}
