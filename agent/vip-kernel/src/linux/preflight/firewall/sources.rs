//! Finds the networks to which the rules limit a port, by tracing clients of known addresses.

use ha_core::base::network::Network;
use ha_core::control::source_scope::{
    AddressParts, AddressSpan, Arrival, SourceFilter, SourceScope, span,
};
use ha_core::model::PortRange;
use serde_json::{Value, json};

use super::packet::{Packet, address};
use super::rules::{Assume, ForeignRules};
use super::{redirecting_chain, sample};
use crate::linux::nftables::nft::Nft;
use crate::types::{VipError, VipSettings};

/// A larger set is a list of bans. It stays unread, because each element costs a trace.
const ELEMENTS_MAX: usize = 256;

/// Reads this machine's rules, with the contents of named sets. Blocks for up to 8 s.
///
/// # Errors
/// `nft` cannot list the rules.
pub fn source_filter(settings: &VipSettings) -> Result<Box<dyn SourceFilter>, VipError> {
    let nft = Nft::new(&settings.nft);
    let mut listed = nft.rules()?;
    // The agent's own sets can be large, so the full listing is fetched only if it is needed.
    if foreign_sets(&listed).next().is_some() {
        listed = with_sets_inlined(nft.rules_with_sets()?);
    }
    Ok(Box::new(ForeignRules::read(&listed).with_iptables()))
}

impl SourceFilter for ForeignRules {
    fn distinct_ports(&self, range: PortRange) -> Vec<u16> {
        sample(&range).collect()
    }

    fn scope(&self, arrival: Arrival<'_>) -> SourceScope {
        let packet = Packet {
            protocol: arrival.protocol,
            inbound: true,
            address: arrival.address,
            port: arrival.port,
            interface: arrival.interface.to_owned(),
            state: if arrival.is_tracked {
                "new"
            } else {
                "untracked"
            },
            client: None,
        };
        // NAT sends the packet past the input chains, such as to a container.
        if arrival.is_tracked && redirecting_chain(self, &packet).is_some() {
            return SourceScope::Unknown;
        }
        let mut spans = Vec::new();
        for expression in self.expressions() {
            collect_spans(expression, &mut spans);
        }
        let parts = AddressParts::new(arrival.address, spans);
        // At best, a rule that is not understood refuses nobody, so it never causes a limit.
        let widest = self.scope_assuming(&parts, &packet, Assume::Best);
        if widest == SourceScope::Unlimited
            && self.scope_assuming(&parts, &packet, Assume::Worst) != widest
        {
            return SourceScope::Unknown;
        }
        widest
    }
}

impl ForeignRules {
    fn scope_assuming(&self, parts: &AddressParts, packet: &Packet, assume: Assume) -> SourceScope {
        parts.scope(|client| {
            let packet = Packet {
                client: Some(client),
                ..packet.clone()
            };
            let mut filters = self.bases(&packet).filter(|base| !base.is_nat);
            !filters.any(|base| self.stops(base, &packet, assume))
        })
    }
}

/// Adds every address and prefix in `value`. The two ends of a range are such addresses.
fn collect_spans(value: &Value, spans: &mut Vec<AddressSpan>) {
    if let Some(single) = address(value) {
        spans.push((single, single));
    } else if let Some(first) = address(&value["addr"])
        && let Some(length) = value["len"].as_u64()
    {
        spans.push(span(Network::of(first, length as u8)));
    } else {
        let fields = value.as_object().into_iter().flat_map(|all| all.values());
        for part in value.as_array().into_iter().flatten().chain(fields) {
            collect_spans(part, spans);
        }
    }
}

fn foreign_sets(listed: &Value) -> impl Iterator<Item = &Value> {
    let items = listed["nftables"].as_array().into_iter().flatten();
    let sets = items.filter_map(|item| item.get("set"));
    sets.filter(|set| {
        set["table"]
            .as_str()
            .is_some_and(|table| !table.starts_with("ha_"))
    })
}

/// Whether a set is small, and packets do not fill it as they do for bans and port knocking.
fn is_readable(set: &Value) -> bool {
    // Some versions of nft print a single flag without a list.
    let flags = set["flags"].as_array();
    let flags = flags.map_or(std::slice::from_ref(&set["flags"]), Vec::as_slice);
    let is_dynamic = flags
        .iter()
        .any(|flag| flag == "dynamic" || flag == "timeout");
    !is_dynamic
        && set["elem"]
            .as_array()
            .is_some_and(|all| all.len() <= ELEMENTS_MAX)
}

/// Replaces the name of a set in each condition with the set's elements.
fn with_sets_inlined(mut listed: Value) -> Value {
    let sets = Vec::from_iter(
        foreign_sets(&listed)
            .filter(|set| is_readable(set))
            .cloned(),
    );
    let items = listed.get_mut("nftables").and_then(Value::as_array_mut);
    for rule in items
        .into_iter()
        .flatten()
        .filter_map(|item| item.get_mut("rule"))
    {
        let of_table = sets.iter().filter(|set| set["table"] == rule["table"]);
        let own = Vec::from_iter(of_table.filter(|set| set["family"] == rule["family"]));
        let expressions = rule.get_mut("expr").and_then(Value::as_array_mut);
        let expressions = expressions.into_iter().flatten();
        for wanted in expressions.filter_map(|part| part.pointer_mut("/match/right")) {
            let name = wanted.as_str().and_then(|text| text.strip_prefix('@'));
            if let Some(set) = own
                .iter()
                .find(|set| name.is_some_and(|name| set["name"] == name))
            {
                *wanted = json!({ "set": set["elem"] });
            }
        }
    }
    listed
}

#[cfg(test)]
mod tests {
    //! The samples are the input chains that nftables 1.0.6 and `iptables-save` have listed.

    use super::super::iptables;
    use super::SourceScope::{Unknown, Unlimited};
    use super::*;
    use ha_core::model::Protocol;

    fn listed(json: &str) -> ForeignRules {
        ForeignRules::read(&with_sets_inlined(serde_json::from_str(json).unwrap()))
    }

    fn scope(rules: &ForeignRules, address: &str, port: u16) -> SourceScope {
        rules.scope(Arrival {
            interface: "eth0",
            address: address.parse().unwrap(),
            protocol: Protocol::Tcp,
            port,
            is_tracked: true,
        })
    }

    fn limited(networks: &str) -> SourceScope {
        SourceScope::Limited(networks.split(' ').map(|n| n.parse().unwrap()).collect())
    }

    #[test]
    fn the_networks_of_ufw_and_firewalld_are_found() {
        let ufw = iptables::translate("ip", include_str!("samples/ufw.txt"));
        let firewalld = listed(include_str!("samples/firewalld.json"));
        for rules in [ForeignRules::read(&ufw), firewalld] {
            for (port, expected) in [
                (22, Unlimited),
                (515, limited("10.0.0.0/24")),
                (631, Unknown),
                (9100, limited("10.0.0.0/24 10.9.0.0/16")),
            ] {
                assert_eq!(scope(&rules, "10.0.0.1", port), expected, "{port}");
            }
        }
    }

    #[test]
    fn sets_and_ranges_count_but_a_rule_that_is_not_understood_derives_nothing() {
        let rules = listed(include_str!("samples/nftables.json"));
        let branches = limited("10.1.0.0/16 10.2.0.10/31 10.2.0.12/30 10.2.0.16/30");
        assert_eq!(scope(&rules, "10.0.0.1", 515), branches);
        assert_eq!(scope(&rules, "fd00::1", 9100), limited("fd00:1::/64"));
        assert_eq!(
            scope(&rules, "10.0.0.1", 631),
            Unknown,
            "a mark admits others"
        );
        let without_66 = limited(
            "10.0.0.0/26 10.0.0.64/31 10.0.0.67 10.0.0.68/30 10.0.0.72/29 10.0.0.80/28 10.0.0.96/27 10.0.0.128/25 10.9.0.0/16",
        );
        assert_eq!(scope(&rules, "10.0.0.1", 9101), without_66);
        assert_eq!(scope(&ForeignRules::default(), "10.0.0.1", 515), Unlimited);
    }
}
