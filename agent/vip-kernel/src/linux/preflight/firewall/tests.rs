//! Tests of the tracing of packets. `tests/tests/machine/firewalls.rs` has the real firewalls.

use serde_json::{Value, json};

use super::*;

/// Builds an `input` filter chain with `rules` and a regular chain with `other`.
fn rules(policy: &str, rules: &[Value], other: &[Value]) -> ForeignRules {
    let base = json!({ "chain": { "family": "inet", "table": "t", "name": "in", "type": "filter",
    "hook": "input", "prio": 0, "policy": policy } });
    let rule = |chain: &str, expr: &Value| json!({ "rule": { "family": "inet", "table": "t", "chain": chain, "expr": expr } });
    let mut all = vec![json!({ "metainfo": {} }), base];
    all.extend(rules.iter().map(|r| rule("in", r)));
    all.extend(other.iter().map(|r| rule("other", r)));
    ForeignRules::read(&json!({ "nftables": all }))
}

fn drops(found: &ForeignRules) -> bool {
    drops_of(Protocol::Tcp, found)
}

fn drops_of(protocol: Protocol, found: &ForeignRules) -> bool {
    let packet = Packet {
        protocol,
        inbound: true,
        address: IpAddr::from([10, 0, 0, 100]),
        port: 5022,
        interface: "eth0".to_owned(),
        state: "untracked",
        client: None,
    };
    let mut bases = found.bases(&packet);
    bases.any(|base| found.stops(base, &packet, Assume::Best))
}

fn field(protocol: &str, field: &str) -> Value {
    json!({ "payload": { "protocol": protocol, "field": field } })
}

fn when(left: &Value, right: &Value) -> Value {
    json!({ "match": { "op": "==", "left": left, "right": right } })
}

#[test]
fn only_certain_drops_are_reported() {
    let (drop, accept) = (json!({ "drop": null }), json!({ "accept": null }));
    let port = field("tcp", "dport");
    let from = field("ip", "saddr");
    let to = field("ip", "daddr");
    let net = json!({ "prefix": { "addr": "10.0.0.0", "len": 8 } });
    let rows = [
        (
            vec![when(&port, &json!(5022)), drop.clone()],
            true,
            "its port",
        ),
        (
            vec![when(&port, &json!(5023)), drop.clone()],
            false,
            "another",
        ),
        (
            vec![when(&port, &json!({ "range": [5000, 6000] })), drop.clone()],
            true,
            "a range",
        ),
        (
            vec![
                when(&port, &json!({ "set": [22, { "range": [80, 90] }] })),
                drop.clone(),
            ],
            false,
            "a set without it",
        ),
        (vec![when(&to, &net), drop.clone()], true, "its network"),
        (vec![when(&from, &net), drop.clone()], false, "some clients"),
        (
            vec![when(&port, &json!("@named")), drop.clone()],
            false,
            "a named set",
        ),
        (
            vec![when(&field("udp", "dport"), &json!(5022)), drop.clone()],
            false,
            "another protocol",
        ),
        (
            vec![json!({ "limit": { "rate": 5 } }), drop.clone()],
            false,
            "a rate",
        ),
        (
            vec![json!({ "counter": { "packets": 0 } }), drop],
            true,
            "counted",
        ),
        (
            vec![json!({ "goto": { "target": "other" } })],
            true,
            "by way of a chain",
        ),
        (vec![json!("nonsense")], false, "not understood"),
    ];
    let other = [json!([{ "reject": null }])];
    for (rule, dropped, why) in rows {
        assert_eq!(
            drops(&rules("accept", &[json!(rule)], &other)),
            dropped,
            "{why}"
        );
    }
    let open = json!([when(&port, &json!(5022)), accept]);
    assert!(drops(&rules("drop", &[], &[])), "by policy");
    assert!(!drops(&rules("drop", &[open], &[])), "the port is open");
    let maybe = json!([when(&from, &net), { "accept": null }]);
    assert!(
        !drops(&rules("drop", &[maybe], &[])),
        "for some clients at least"
    );
}

#[test]
fn a_rule_for_one_protocol_does_not_match_the_other() {
    let accept = json!({ "accept": null });
    let l4proto = json!({ "meta": { "key": "l4proto" } });
    let rows = [
        (when(&field("tcp", "dport"), &json!(5022)), true, false),
        (when(&field("udp", "dport"), &json!(5022)), false, true),
        (when(&field("th", "dport"), &json!(5022)), true, true),
        (when(&l4proto, &json!("udp")), false, true),
        (when(&field("ip", "protocol"), &json!(6)), true, false),
    ];
    for (condition, tcp, udp) in rows {
        let found = rules("drop", &[json!([condition, accept])], &[]);
        let open = [Protocol::Tcp, Protocol::Udp].map(|p| !drops_of(p, &found));
        assert_eq!(open, [tcp, udp], "{condition}");
    }
}

#[test]
fn a_remedy_names_the_protocol() {
    let closed = rules("drop", &[], &[]);
    let ports = vec![PortRange::tcp(139), PortRange::one(Protocol::Udp, 137)];
    let found = problems(&closed, ports);
    let remedies: Vec<&str> = found.iter().map(|f| f.remedy.as_str()).collect();
    assert_eq!(remedies.len(), 2, "{remedies:?}");
    assert!(
        remedies[0].contains(" tcp dport 139 accept"),
        "{remedies:?}"
    );
    assert!(
        remedies[1].contains(" udp dport 137 accept"),
        "{remedies:?}"
    );
    assert!(found[1].found.contains("UDP ports 137"), "{found:?}");
}

#[test]
fn jump_loops_terminate() {
    let jump = json!([{ "jump": { "target": "other" } }]);
    let found = rules(
        "drop",
        std::slice::from_ref(&jump),
        &[jump.clone(), jump.clone()],
    );
    assert!(!drops(&found), "not certain");
}

const VIP: [u8; 4] = [10, 0, 0, 100];

fn problems(rules: &ForeignRules, ports: Vec<PortRange>) -> Vec<FirewallProblem> {
    let service = OpenPorts {
        address: VIP.into(),
        ports,
        is_proxied: true,
    };
    find_drops(rules, &[(&service, "eth0")])
}

#[test]
fn the_result_is_unknown_if_an_unreadable_rule_decides() {
    let named = when(&field("tcp", "dport"), &json!("@ports"));
    let open = json!([when(&field("tcp", "dport"), &json!(515)), { "accept": null }]);
    for unreadable in [json!({ "xt": null }), named] {
        for (policy, verdict) in [("drop", "accept"), ("accept", "drop")] {
            let found = rules(
                policy,
                &[open.clone(), json!([unreadable, { verdict: null }])],
                &[],
            );
            assert_eq!(problems(&found, vec![PortRange::tcp(515)]), []);
            let found = problems(&found, vec![PortRange::tcp(631)]);
            assert!(found[0].found.starts_with("it is unknown"), "{found:?}");
        }
    }
}

#[test]
fn a_drop_after_a_return_for_some_clients_is_not_certain() {
    let known = when(&field("ip", "saddr"), &json!("10.1.1.1"));
    let other = [
        json!([known, { "return": null }]),
        json!([{ "drop": null }]),
    ];
    let jump = json!([{ "jump": { "target": "other" } }]);
    assert!(!drops(&rules("accept", &[jump], &other)));
}

#[test]
fn the_rules_of_iptables_are_traced() {
    let saved = r#"*filter
:INPUT DROP [0:0]
:site - [0:0]
-A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A INPUT ! -i eth+ -j ACCEPT
-A INPUT -m comment --comment "a \" -j ACCEPT" -j site
-A site -p tcp -m multiport --dports 80,90:95 -m limit --limit 3/min -j ACCEPT
-A site -d 10.0.1.0/24 -p tcp -m tcp --dport 100 -j ACCEPT
-A site -p tcp -m tcp --dport 101 -j LOG --log-prefix "x "
-A site -p tcp -m tcp --dport 102 -m bpf --bytecode "1,6 0 0 1" -j ACCEPT
COMMIT
*nat
:PREROUTING ACCEPT [0:0]
:DOCKER - [0:0]
-A PREROUTING -m addrtype --dst-type LOCAL -j DOCKER
-A DOCKER -i docker0 -j RETURN
-A DOCKER ! -i docker0 -p tcp -m tcp --dport 9100 -j DNAT --to-destination 172.17.0.2:9100
COMMIT
"#;
    let rules = ForeignRules::read(&iptables::translate("ip", saved));
    for (port, expected) in [
        (80, None),
        (93, None),
        (96, Some("firewall")),
        (100, Some("firewall")),
        (101, Some("firewall")),
        (102, Some("it")),
    ] {
        let found = problems(&rules, vec![PortRange::tcp(port)]);
        let first_word = found.first().and_then(|f| f.found.split(' ').next());
        assert_eq!(first_word, expected, "{port}: {found:?}");
    }
    let nat = |port| find_nat(&rules, VIP.into(), "eth0", &[PortRange::tcp(port)]);
    assert_eq!((nat(9100).is_some(), nat(80)), (true, None));
}

#[test]
fn a_rule_for_other_packets_is_no_certain_stop() {
    let other_protocol =
        json!({ "match": { "op": "!=", "left": field("udp", "dport"), "right": 53 } });
    let map = json!({ "key": field("tcp", "dport"), "data": "@ports" });
    for (policy, rule) in [
        ("accept", json!([other_protocol, { "drop": null }])),
        (
            "accept",
            json!([{ "redirect": { "port": { "map": map } } }]),
        ),
        ("drop", json!([{ "vmap": map }])),
    ] {
        assert!(
            !drops(&rules(policy, std::slice::from_ref(&rule), &[])),
            "{rule}"
        );
    }
}
