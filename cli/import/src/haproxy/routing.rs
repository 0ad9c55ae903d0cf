//! Converts `use_backend` and `default_backend` to a backend, per-port backends or a group.

use super::acl::{self, Acls, Condition, Predicate, Term};
use super::binds::BindTarget;
use super::proxy::Proxy;
use crate::findings::{Ledger, LineId};
use crate::names::clean;
use crate::value::{Table, TableExt as _};
use ha_core::base::network::Network;
use std::collections::BTreeSet;
use std::time::Duration;

/// Maximum `use_backend` rules per frontend.
const USES_MAX: usize = 256;
const REMEDY: &str = "test only the client's address (`src`), the port (`dst_port`) or a backend's availability (`nbsrv(..) lt 1`), or give each service its own port or virtual IP";
const BY_CONTENT_REMEDY: &str = "give each service its own port or virtual IP, or keep a proxy that routes these requests behind the virtual IP";
pub(super) const UNDEFINED_REMEDY: &str = "correct the name, or pass the file that defines it";
pub(super) const OMITTED: &str =
    "the frontend is omitted, because it depends on a line that cannot be converted";
pub(super) const FAILOVER: &str = "the frontend selects its backend by client address, and the clients of a backend without a usable server would fail over to the other backends, whereas HAProxy rejects them";
pub(super) const FAILOVER_REMEDY: &str = "give each backend its own port or virtual IP; if every client may use every backend, use --partial, which writes the group";

/// Some of a frontend's listeners and their target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BackendRoute {
    pub endpoints: Vec<BindTarget>,
    pub to: Target,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Target {
    One(String),
    /// Selects by client address. Clients outside all networks get the default backend.
    Geo(Vec<(String, Vec<Network>)>),
    /// Selects the first backend that has a usable server.
    Priority(Vec<String>),
}

impl Target {
    pub(super) fn backends(&self) -> Vec<&str> {
        match self {
            Target::One(name) => vec![name],
            Target::Geo(members) => members.iter().map(|(name, _)| name.as_str()).collect(),
            Target::Priority(names) => names.iter().map(String::as_str).collect(),
        }
    }

    /// The `[[group]]` table for a target with several backends.
    pub(super) fn group(&self, name: &str) -> Option<Table> {
        let member = |backend: &str, clients: &[Network]| {
            let mut member = Table::of("backend", clean(backend));
            if !clients.is_empty() {
                let clients: Vec<String> = clients.iter().map(ToString::to_string).collect();
                member.set("clients", clients);
            }
            member
        };
        let (balance, members) = match self {
            Target::One(_) => return None,
            Target::Geo(members) => {
                let members = members.iter().map(|(name, clients)| member(name, clients));
                ("geo", members.collect::<Vec<Table>>())
            }
            Target::Priority(names) => {
                let members = names.iter().map(|name| member(name, &[]));
                ("priority", members.collect())
            }
        };
        let mut group = Table::of("name", name);
        group.set("balance", balance);
        // HAProxy switches immediately.
        group.set("hold_down", Duration::ZERO);
        group.set("member", members);
        Some(group)
    }
}

/// A condition that can be used for routing.
enum RouteMatch {
    Always,
    From(Vec<Network>),
    Ports(Vec<(u16, u16)>),
    Dead(Option<String>),
    Alive(String),
}

fn route_match(condition: Condition) -> Option<RouteMatch> {
    let mut matches = condition
        .into_iter()
        .map(|all| match <[Term; 1]>::try_from(all) {
            Ok(
                [
                    Term {
                        not: false,
                        predicate,
                    },
                ],
            ) => match predicate {
                Predicate::Always => Some(RouteMatch::Always),
                Predicate::From(networks) => Some(RouteMatch::From(networks)),
                Predicate::Port(ports) => Some(RouteMatch::Ports(ports)),
                Predicate::Dead(backend) => Some(RouteMatch::Dead(backend)),
                Predicate::Alive(backend) => Some(RouteMatch::Alive(backend)),
                _ => None,
            },
            _ => None,
        });
    let first = matches.next()??;
    matches.try_fold(first, |before, next| match (before, next?) {
        (RouteMatch::From(mut some), RouteMatch::From(more)) => {
            some.extend(more);
            Some(RouteMatch::From(some))
        }
        (RouteMatch::Ports(mut some), RouteMatch::Ports(more)) => {
            some.extend(more);
            Some(RouteMatch::Ports(some))
        }
        _ => None,
    })
}

/// Divides a frontend's listeners among its targets.
pub(super) fn routes(
    proxy: &Proxy<'_>,
    endpoints: Vec<BindTarget>,
    backends: &BTreeSet<&str>,
    ledger: &mut Ledger,
) -> Vec<BackendRoute> {
    if let Some(backend) = proxy.annotation.text("backend") {
        // The annotation already names the backend or group that the rules express.
        proxy.uses.iter().for_each(|rule| ledger.taken(rule.at));
        let to = Target::One(backend.to_owned());
        return vec![BackendRoute { endpoints, to }];
    }
    let itself = (!proxy.servers.is_empty()).then(|| proxy.name.to_owned());
    let mut default = proxy
        .default_backend
        .map(|(name, _)| name.to_owned())
        .or(itself);
    let mut found = Vec::new();
    let mut rest = endpoints;
    let mut geo: Vec<(String, Vec<Network>)> = Vec::new();
    let mut fallbacks: Vec<(LineId, String, Option<String>)> = Vec::new();
    // Backends that are used while they have a usable server.
    let mut preferred: Vec<String> = Vec::new();
    let mut matched = MatchedNetworks::default();
    let (mut is_final, mut is_complete) = (false, !proxy.lost_servers);
    for (number, rule) in proxy.uses.iter().enumerate() {
        let to = rule.name.to_owned();
        if is_final {
            ledger.inert(rule.at, "no client reaches this rule");
            continue;
        }
        if number >= USES_MAX {
            is_complete = false;
            ledger.refuse(
                rule.at,
                "the frontend has too many `use_backend` rules",
                REMEDY,
            );
            continue;
        }
        let is_first_kind = fallbacks.is_empty() && preferred.is_empty();
        match parse_match(&proxy.acls, &rule.condition) {
            _ if rule.name.contains('%') => {
                is_complete = false;
                let message = "choosing the backend from the request, for example by path, host or SNI, is not supported";
                ledger.refuse(rule.at, message, BY_CONTENT_REMEDY);
                continue;
            }
            // An undefined target has been refused already.
            Some(RouteMatch::Dead(Some(of)) | RouteMatch::Alive(of))
                if of != to && !of.is_empty() && !backends.contains(of.as_str()) =>
            {
                is_complete = false;
                let message = format!("backend {of} in `nbsrv` is not defined");
                ledger.refuse(rule.at, message, UNDEFINED_REMEDY);
                continue;
            }
            Some(RouteMatch::Always) => (default, is_final) = (Some(to), true),
            Some(RouteMatch::From(networks)) if is_first_kind => {
                let new = matched.add_new(networks);
                if new.is_empty() {
                    ledger.inert(rule.at, "an earlier rule already matches these clients");
                    continue;
                }
                match geo.iter_mut().find(|g| g.0 == to) {
                    Some((_, some)) => some.extend(new),
                    None => geo.push((to, new)),
                }
            }
            Some(RouteMatch::Ports(_)) if rest.iter().any(|endpoint| endpoint.accept_proxy) => {
                is_complete = false;
                let message = "routing by the port in a PROXY header is not supported";
                ledger.refuse(rule.at, message, "give each service its own frontend");
                continue;
            }
            Some(RouteMatch::Ports(ports)) if geo.is_empty() && is_first_kind => {
                let (these, others) = split(&rest, &ports);
                rest = others;
                if these.is_empty() {
                    ledger.inert(
                        rule.at,
                        "the frontend does not listen on this port, or an earlier rule matches it",
                    );
                    continue;
                }
                found.push(BackendRoute {
                    endpoints: these,
                    to: Target::One(to),
                });
            }
            Some(RouteMatch::Dead(of)) if geo.is_empty() && preferred.is_empty() => {
                fallbacks.push((rule.at, to, of));
            }
            Some(RouteMatch::Alive(of)) if geo.is_empty() && fallbacks.is_empty() && of == to => {
                if !preferred.contains(&to) {
                    preferred.push(to);
                }
            }
            other => {
                is_complete = false;
                let (message, remedy) = refusal(proxy, &rule.condition, other.is_some());
                ledger.refuse(rule.at, message, remedy);
                continue;
            }
        }
        ledger.taken(rule.at);
    }
    let to = match default {
        Some(default) if !geo.is_empty() => Some(by_address(geo, default)),
        Some(default) if !fallbacks.is_empty() => Some(by_priority(&fallbacks, default, ledger)),
        Some(default) if preferred.iter().any(|name| *name != default) => {
            if !preferred.contains(&default) {
                preferred.push(default);
            }
            Some(Target::Priority(preferred))
        }
        Some(default) => Some(Target::One(default)),
        None if rest.is_empty() => None,
        None if is_complete && geo.is_empty() && fallbacks.is_empty() && !preferred.is_empty() => {
            Some(match preferred.as_slice() {
                [one] => Target::One(one.clone()),
                _ => Target::Priority(preferred),
            })
        }
        None if proxy.uses.is_empty() => {
            // A refused line may have been a server or the backend.
            if proxy.lost_servers
                || ledger.outline.is_refused(proxy.at) && !proxy.page.has_other_answers
            {
                ledger.note(proxy.at, OMITTED);
            } else {
                let message = "the section has no backend and no servers, so it forwards nothing";
                ledger.refuse(
                    proxy.at,
                    message,
                    "remove the section, or leave it out with --skip",
                );
            }
            None
        }
        None => {
            // A refused line may have routed the remaining clients.
            if is_complete {
                let message = "some clients match no backend, and HAProxy rejects them too";
                let remedy = "add `default_backend NAME`, and reject the clients that must not reach it with `tcp-request connection reject`";
                ledger.refuse_for_lack(proxy.at, proxy.at, message, remedy);
            }
            None
        }
    };
    // An annotation may add listeners that HAProxy cannot express.
    let has_more = !rest.is_empty() || proxy.annotation.get("listeners").is_some();
    found.extend(to.filter(|_| has_more).map(|to| BackendRoute {
        endpoints: rest,
        to,
    }));
    found
}

/// The finding and the remedy for a refused rule. `is_supported` means that the condition is
/// supported in itself, but conflicts with earlier rules.
fn refusal(
    proxy: &Proxy<'_>,
    condition: &[&str],
    is_supported: bool,
) -> (&'static str, &'static str) {
    let condition = proxy.acls.condition(condition);
    let predicate = || condition.iter().flatten().map(|term| &term.predicate);
    let tests = |parts: &[&str]| {
        predicate().any(
            |p| matches!(p, Predicate::Other(word) if parts.iter().any(|part| word.contains(part))),
        )
    };
    if predicate().any(Predicate::reads_a_file) {
        (acl::ADDRESSES_IN_FILE, acl::ADDRESSES_IN_FILE_REMEDY)
    } else if tests(&["ssl_sni", "ssl_fc_sni"]) {
        (
            "unsupported condition: routing by the TLS server name (SNI) is not supported",
            BY_CONTENT_REMEDY,
        )
    } else if tests(&["path", "url", "hdr", "base"]) {
        (
            "unsupported condition: routing by HTTP path or header is not supported",
            BY_CONTENT_REMEDY,
        )
    } else if is_supported {
        (
            "earlier rules use another kind of test (address, port or availability), and they cannot be mixed",
            "use one kind of rule per frontend, and move this one to its own frontend",
        )
    } else if predicate().all(Predicate::is_routable) {
        (
            "negated or combined conditions are not supported",
            "use one test per rule and put the exceptions first, because the first match wins",
        )
    } else {
        ("unsupported condition", REMEDY)
    }
}

/// The networks that earlier rules match. HAProxy uses the first matching rule, whereas the agent
/// uses the longest prefix.
#[derive(Default)]
pub(super) struct MatchedNetworks(BTreeSet<Network>);

impl MatchedNetworks {
    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    /// Returns the networks that no earlier rule covers, and records them.
    pub(super) fn add_new(&mut self, mut networks: Vec<Network>) -> Vec<Network> {
        // One lookup per prefix length, regardless of the number of networks.
        networks.retain(|n| {
            !(0..=n.prefix).any(|length| self.0.contains(&Network::of(n.address, length)))
        });
        self.0.extend(&networks);
        networks
    }
}

fn parse_match(acls: &Acls<'_>, condition: &[&str]) -> Option<RouteMatch> {
    route_match(acls.condition(condition))
}

/// The networks of a condition that tests only the client's address.
pub(super) fn networks(acls: &Acls<'_>, condition: &[&str]) -> Option<Vec<Network>> {
    match parse_match(acls, condition) {
        Some(RouteMatch::From(networks)) => Some(networks),
        _ => None,
    }
}

fn by_address(mut members: Vec<(String, Vec<Network>)>, default: String) -> Target {
    // Unmatched clients get the member without networks, or the first member if all have some.
    match members.iter().position(|(name, _)| *name == default) {
        Some(at) => members[..=at].rotate_right(1),
        None => members.push((default, Vec::new())),
    }
    for (_, networks) in &mut members {
        networks.sort_unstable();
        networks.dedup();
    }
    Target::Geo(members)
}

fn by_priority(
    fallbacks: &[(LineId, String, Option<String>)],
    default: String,
    ledger: &mut Ledger,
) -> Target {
    let mut names = vec![default];
    for (at, to, of) in fallbacks {
        // HAProxy would follow a second rule even while the default backend is usable.
        if names.len() > 1 || of.as_ref().is_some_and(|of| *of != names[0]) || names.contains(to) {
            let message = "only one fallback is supported, and it must test the default backend and select a different one";
            let remedy = "list the backends in order of preference: `use_backend NAME if { nbsrv(NAME) gt 0 }`";
            ledger.refuse(*at, message, remedy);
        } else {
            names.push(to.clone());
        }
    }
    match names.len() {
        1 => Target::One(names.remove(0)),
        _ => Target::Priority(names),
    }
}

/// Splits listeners into those within `ports` and the rest.
fn split(endpoints: &[BindTarget], ports: &[(u16, u16)]) -> (Vec<BindTarget>, Vec<BindTarget>) {
    let (mut these, mut others) = (Vec::new(), Vec::new());
    for endpoint in endpoints {
        let mut left = vec![endpoint.ports];
        for &(first, last) in ports {
            let mut still = Vec::new();
            for (a, b) in left {
                let (from, to) = (a.max(first), b.min(last));
                if from > to {
                    still.push((a, b));
                    continue;
                }
                let ports = (from, to);
                these.push(BindTarget { ports, ..*endpoint });
                still.extend((a < from).then(|| (a, from - 1)));
                still.extend((to < b).then(|| (to + 1, b)));
            }
            left = still;
        }
        others.extend(
            left.into_iter()
                .map(|ports| BindTarget { ports, ..*endpoint }),
        );
    }
    (these, others)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_split_between_rules() {
        let endpoint = BindTarget {
            at: LineId(0),
            virtual_ip: 0,
            ports: (10, 20),
            accept_proxy: false,
        };
        let (these, others) = split(&[endpoint], &[(12, 13), (20, 30)]);
        let ports =
            |endpoints: Vec<BindTarget>| endpoints.iter().map(|p| p.ports).collect::<Vec<_>>();
        assert_eq!(ports(these), [(12, 13), (20, 20)]);
        assert_eq!(ports(others), [(10, 11), (14, 19)]);
    }
}
