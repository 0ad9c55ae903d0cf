//! Converts access rules that accept or reject clients by address or connection count.
//!
//! HAProxy evaluates one list of rules for each stage and proxy, and `accept` ends only its own
//! list. The networks in the rules divide all addresses into classes that no rule can tell apart.
//! This module runs the lists for each class, and describes the result with `allow` and `deny`.

use super::acl::{ADDRESSES_IN_FILE, ADDRESSES_IN_FILE_REMEDY, Acls, Condition, Predicate, Term};
use crate::findings::{Ledger, LineId};
use ha_core::base::network::Network;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Maximum networks in the rules of a frontend, and in the result.
const NETWORKS_MAX: usize = 1024;
/// Maximum terms and networks in the rules of a frontend, counting every use.
const USES_MAX: usize = 4096;

/// When HAProxy evaluates a rule, in order. Only `Connection` precedes the PROXY header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Connection,
    Session,
    Content,
    Http,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RuleAction {
    Accept,
    Reject,
}

#[derive(Debug)]
pub(super) struct Rule<'a> {
    pub at: LineId,
    pub stage: Stage,
    pub action: RuleAction,
    pub condition: Vec<&'a str>,
}

/// The rules of one stage in one proxy.
pub(super) struct RuleList<'a> {
    pub owner: &'a str,
    pub acls: &'a Acls<'a>,
    pub rules: Vec<&'a Rule<'a>>,
}

/// A rule that rejects clients by a counter.
#[derive(Debug)]
pub(super) struct Limit<'a> {
    pub rule: &'a Rule<'a>,
    pub owner: &'a str,
    pub predicate: Predicate,
}

#[derive(Debug, Default)]
pub(super) struct AccessRules<'a> {
    /// `None` allows all clients.
    pub allow: Option<Vec<Network>>,
    pub deny: Vec<Network>,
    pub limits: Vec<Limit<'a>>,
}

const REMEDY: &str = "do this test on the servers, or keep a proxy for this service behind the virtual IP; only the client's address, connection rate and connection count can be tested";

/// The addresses in a network but in none of the smaller ones. `None` is the rest of all addresses.
type Class = Option<Network>;

fn covers(outer: Network, inner: Network) -> bool {
    outer.prefix <= inner.prefix && outer.overlaps(inner)
}

/// Converts the lists that a client passes through.
pub(super) fn access_rules<'a>(lists: &[RuleList<'a>], ledger: &mut Ledger) -> AccessRules<'a> {
    let mut found = AccessRules::default();
    let Some((conditions, classes)) = parse(lists, ledger) else {
        return found;
    };
    let mut admitted = vec![true; classes.len()];
    for (list, conditions) in lists.iter().zip(&conditions) {
        let passed = evaluate(list, conditions, &classes, &mut found.limits, ledger);
        admitted
            .iter_mut()
            .zip(passed)
            .for_each(|(all, one)| *all &= one);
    }
    describe(&classes, &admitted, &mut found);
    if found.deny.len() + found.allow.as_ref().map_or(0, Vec::len) > NETWORKS_MAX {
        refuse_as_too_large(lists, ledger);
        (found.allow, found.deny) = (None, Vec::new());
    }
    found
}

/// The condition of each rule, and the classes. A class follows those that contain it.
fn parse(lists: &[RuleList<'_>], ledger: &mut Ledger) -> Option<(Vec<Vec<Condition>>, Vec<Class>)> {
    let (mut classes, mut uses) = (BTreeSet::from([None]), 0);
    let mut conditions = Vec::new();
    for list in lists {
        let mut own = Vec::new();
        for rule in &list.rules {
            let condition = list.acls.condition(&rule.condition);
            for term in condition.iter().flatten() {
                uses += 1;
                if let Predicate::From(networks) = &term.predicate {
                    uses += networks.len();
                    classes.extend(networks.iter().copied().map(Some));
                }
            }
            if uses > USES_MAX || classes.len() > NETWORKS_MAX + 1 {
                refuse_as_too_large(lists, ledger);
                return None;
            }
            own.push(condition);
        }
        conditions.push(own);
    }
    Some((conditions, classes.into_iter().collect()))
}

fn refuse_as_too_large(lists: &[RuleList<'_>], ledger: &mut Ledger) {
    if let Some(rule) = lists.iter().find_map(|list| list.rules.first()) {
        let message = format!(
            "the access rules are too large: at most {NETWORKS_MAX} networks can be imported"
        );
        ledger.refuse(rule.at, message, "combine them into larger networks");
    }
}

/// Whether all terms hold for a class, or `None` if one tests more than the address.
fn holds(all: &[Term], class: Class) -> Option<bool> {
    all.iter().try_fold(true, |before, term| {
        let is_true = match &term.predicate {
            Predicate::Always => true,
            Predicate::From(networks) => {
                class.is_some_and(|class| networks.iter().any(|n| covers(*n, class)))
            }
            _ => return None,
        };
        Some(before && is_true != term.not)
    })
}

/// Runs one list, and returns which classes pass it.
fn evaluate<'a>(
    list: &RuleList<'a>,
    conditions: &[Condition],
    classes: &[Class],
    limits: &mut Vec<Limit<'a>>,
    ledger: &mut Ledger,
) -> Vec<bool> {
    // The action that ended the list for each class.
    let mut ended: Vec<Option<RuleAction>> = vec![None; classes.len()];
    let last_reject = list
        .rules
        .iter()
        .rposition(|r| r.action == RuleAction::Reject);
    let mut first_accept = None;
    for (number, (rule, condition)) in list.rules.iter().zip(conditions).enumerate() {
        if !ended.contains(&None) {
            ledger.inert(rule.at, "no client reaches this rule");
            continue;
        }
        if Some(number) > last_reject {
            ledger.inert(rule.at, "no later rule of the same stage rejects clients");
            continue;
        }
        ledger.taken(rule.at);
        if rule.action == RuleAction::Accept {
            first_accept.get_or_insert(rule.at);
        }
        for all in condition {
            let matches: Option<Vec<bool>> = classes.iter().map(|c| holds(all, *c)).collect();
            match (matches, all.as_slice()) {
                (Some(matches), _) => {
                    for (ended, _) in ended.iter_mut().zip(matches).filter(|(_, m)| *m) {
                        ended.get_or_insert(rule.action);
                    }
                }
                (
                    None,
                    [
                        Term {
                            not: false,
                            predicate: predicate @ (Predicate::Rate(_) | Predicate::Sessions(_)),
                        },
                    ],
                ) if rule.action == RuleAction::Reject => {
                    if let Some(at) = first_accept {
                        let message = "exempting clients from a later limit is not supported";
                        ledger.refuse(at, message, "give those clients their own frontend");
                    }
                    limits.push(Limit {
                        rule,
                        owner: list.owner,
                        predicate: predicate.clone(),
                    });
                }
                _ if all.iter().any(|term| term.predicate.reads_a_file()) => {
                    ledger.refuse(rule.at, ADDRESSES_IN_FILE, ADDRESSES_IN_FILE_REMEDY);
                }
                _ => ledger.refuse(
                    rule.at,
                    "the condition tests more than the client's address",
                    REMEDY,
                ),
            }
        }
        if ended
            .iter()
            .all(|action| *action == Some(RuleAction::Reject))
        {
            let message = "with this rule, the section rejects every client";
            ledger.refuse(rule.at, message, "remove the section, or correct its rules");
            ended.fill(Some(RuleAction::Accept));
        }
    }
    ended
        .iter()
        .map(|action| *action != Some(RuleAction::Reject))
        .collect()
}

/// Sets `allow` and `deny` so that exactly the admitted classes pass.
fn describe(classes: &[Class], admitted: &[bool], found: &mut AccessRules<'_>) {
    let (mut allow, mut denied) = (Vec::new(), Vec::<(Network, Vec<Network>)>::new());
    // The networks around the current one: whether each is admitted, and its entry in `denied`.
    let mut around: Vec<(Network, bool, Option<usize>)> = Vec::new();
    for (network, is_admitted) in classes
        .iter()
        .zip(admitted)
        .filter_map(|(c, a)| Some(((*c)?, *a)))
    {
        around.retain(|(outer, ..)| covers(*outer, network));
        let outer = around
            .last()
            .map(|(_, is_admitted, entry)| (*is_admitted, *entry));
        let entry = match (outer.unwrap_or((admitted[0], None)), is_admitted) {
            ((true, _), false) => {
                denied.push((network, Vec::new()));
                Some(denied.len() - 1)
            }
            ((false, entry), false) => entry,
            ((false, Some(entry)), true) => {
                denied[entry].1.push(network);
                None
            }
            ((false, None), true) => {
                allow.push(network);
                None
            }
            ((true, _), true) => None,
        };
        around.push((network, is_admitted, entry));
    }
    found.allow = (!admitted[0]).then_some(allow);
    found.deny = denied
        .iter()
        .flat_map(|(n, holes)| without(*n, holes))
        .collect();
}

/// The networks that make up `network` without `holes`.
fn without(network: Network, holes: &[Network]) -> Vec<Network> {
    let holes: Vec<Network> = holes
        .iter()
        .copied()
        .filter(|h| h.overlaps(network))
        .collect();
    if holes.is_empty() {
        return vec![network];
    }
    if holes.iter().any(|hole| hole.prefix <= network.prefix) {
        return Vec::new();
    }
    let prefix = network.prefix + 1;
    let upper = match network.address {
        IpAddr::V4(ip) => IpAddr::from(Ipv4Addr::from_bits(ip.to_bits() | (1 << (32 - prefix)))),
        IpAddr::V6(ip) => IpAddr::from(Ipv6Addr::from_bits(ip.to_bits() | (1 << (128 - prefix)))),
    };
    let halves = [network.address, upper].map(|address| Network { address, prefix });
    halves
        .iter()
        .flat_map(|half| without(*half, &holes))
        .collect()
}

impl AccessRules<'_> {
    /// The admitted addresses as one list.
    pub(super) fn admitted(&self) -> Vec<Network> {
        let all = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
        let all = all.map(|address| Network::of(address, 0));
        let allow = self.allow.as_deref().unwrap_or(&all);
        allow.iter().flat_map(|n| without(*n, &self.deny)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `allow`, `deny` and the number of refused lines.
    fn read(lines: &[&str]) -> (Option<Vec<Network>>, Vec<Network>, usize) {
        let mut ledger = Ledger::default();
        ledger.file("a");
        let mut acls = Acls::default();
        acls.define("house", &["src", "10.0.0.0/8"]);
        acls.define("bad", &["src", "10.66.0.0/16"]);
        let rules: Vec<Rule<'_>> = lines
            .iter()
            .map(|line| {
                let (word, condition) = line.split_once(' ').unwrap_or((line, ""));
                Rule {
                    at: ledger.line(1, &[]),
                    stage: Stage::Connection,
                    action: if word == "accept" {
                        RuleAction::Accept
                    } else {
                        RuleAction::Reject
                    },
                    condition: condition.split_whitespace().collect(),
                }
            })
            .collect();
        let access = access_rules(
            &[RuleList {
                owner: "",
                acls: &acls,
                rules: rules.iter().collect(),
            }],
            &mut ledger,
        );
        (
            access.allow,
            access.deny,
            ledger.into_report().count.refused,
        )
    }

    fn list(text: &str) -> Vec<Network> {
        text.split_whitespace()
            .map(|n| n.parse().unwrap())
            .collect()
    }

    #[test]
    fn rules_equivalent_to_deny_and_allow_are_converted() {
        for (rules, allow, deny) in [
            (&["reject if bad"][..], None, "10.66.0.0/16"),
            (&["reject if !house"], Some("10.0.0.0/8"), ""),
            (&["reject unless house"], Some("10.0.0.0/8"), ""),
            (&["accept if house", "reject"], Some("10.0.0.0/8"), ""),
            (
                &["reject if bad", "reject if !house !{ src 1.2.3.4 }"],
                Some("1.2.3.4 10.0.0.0/8"),
                "10.66.0.0/16",
            ),
            (
                &["reject if !house", "reject if !{ src 10.9.0.0/16 }"],
                Some("10.9.0.0/16"),
                "",
            ),
            (
                &[
                    "reject unless { src 10.0.0.0/8 1.2.3.4 }",
                    "reject unless { src 10.9.0.0/16 1.0.0.0/8 }",
                ],
                Some("1.2.3.4 10.9.0.0/16"),
                "",
            ),
            (
                &["accept if { src 10.64.0.0/10 }", "reject if house"],
                None,
                "10.0.0.0/10 10.128.0.0/9",
            ),
            (
                &["reject if house !bad", "reject if bad"],
                None,
                "10.0.0.0/8",
            ),
            (&["accept if { req_ssl_hello_type 1 }"], None, ""),
        ] {
            let (allowed, denied, refused) = read(rules);
            assert_eq!(allowed, allow.map(list), "{rules:?}");
            assert_eq!((denied, refused), (list(deny), 0), "{rules:?}");
        }
    }

    #[test]
    fn other_rules_are_refused() {
        for rules in [
            &["reject"][..],
            &["reject if { hdr(host) a }"],
            &["reject if house { hdr(host) a }"],
            &["accept if house", "reject if { src_conn_rate gt 5 }"],
            &["accept if { hdr(host) a }", "reject"],
        ] {
            assert!(read(rules).2 > 0, "{rules:?}");
        }
    }
}
