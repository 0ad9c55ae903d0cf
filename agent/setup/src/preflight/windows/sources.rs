//! Finds the networks to which Windows Firewall limits a port of the application.

use super::firewall::{FirewallProfile, FirewallSettings, Rule, Target, addresses};
use ha_core::base::network::Network;
use ha_core::control::source_scope::{
    AddressParts, AddressSpan, Arrival, SourceFilter, SourceScope, span,
};
use ha_core::model::PortRange;
use std::net::IpAddr;

/// The fields that narrow a rule by something other than the client's address begin like this.
const OTHER_CONDITIONS: [&str; 5] = ["IF", "RPort", "RUAuth", "RMauth", "Security"];

/// Windows Firewall, with what its rules refer to.
pub struct WindowsSources {
    /// Only with the profiles that can be active.
    settings: FirewallSettings,
    local_subnets: Vec<Network>,
}

/// The clients of one rule.
struct Clients {
    blocks: bool,
    /// `None` for all.
    spans: Option<Vec<AddressSpan>>,
    /// The rule has a keyword such as `DNS`, or a further condition.
    is_doubtful: bool,
    names_ports: bool,
}

impl WindowsSources {
    /// `is_in_domain` is `None` if that is unknown.
    pub fn new(
        mut settings: FirewallSettings,
        is_in_domain: Option<bool>,
        local_subnets: Vec<Network>,
    ) -> WindowsSources {
        // A member of a domain normally has the profile Domain, and no other machine can have it.
        let profiles = &mut settings.profiles;
        profiles.retain(|p| is_in_domain.is_none_or(|is_in| is_in == (p.name == "Domain")));
        WindowsSources {
            settings,
            local_subnets,
        }
    }

    fn rules(&self, profile: &FirewallProfile, arrival: Arrival<'_>) -> Vec<Clients> {
        let target = Target::Application(arrival.address, arrival.protocol);
        let rules = self.settings.matching(profile, target, arrival.port);
        rules.map(|rule| self.clients(&rule)).collect()
    }

    fn clients(&self, rule: &Rule<'_>) -> Clients {
        let mut clients = Clients {
            blocks: rule.has("Action", "Block"),
            spans: None,
            is_doubtful: rule.names(&OTHER_CONDITIONS),
            names_ports: rule.names(&["LPort"]),
        };
        for (_, value) in rule.fields().filter(|(key, _)| key.starts_with("RA")) {
            let spans = clients.spans.get_or_insert_default();
            if value.eq_ignore_ascii_case("LocalSubnet") {
                spans.extend(self.local_subnets.iter().copied().map(span));
            } else if let Some(range) = addresses(value) {
                spans.push(range);
            } else {
                // The keyword may stand for any client.
                clients.spans = None;
                clients.is_doubtful = true;
                break;
            }
        }
        clients
    }
}

impl SourceFilter for WindowsSources {
    fn distinct_ports(&self, range: PortRange) -> Vec<u16> {
        self.settings.first_ports(range).into_iter().collect()
    }

    fn scope(&self, arrival: Arrival<'_>) -> SourceScope {
        if self.settings.service_disabled {
            return SourceScope::Unknown;
        }
        let profiles = self.settings.profiles.iter();
        let profiles = Vec::from_iter(profiles.map(|p| (p, self.rules(p, arrival))));
        let rules = Vec::from_iter(profiles.iter().flat_map(|(_, rules)| rules));
        // The application's own rule may name only its program, and admit anybody.
        let is_admitted_by_port = rules.iter().any(|rule| rule.names_ports && !rule.blocks);
        let spans = rules.iter().flat_map(|rule| rule.spans.iter().flatten());
        let parts = AddressParts::new(arrival.address, spans.copied());
        // The active profile is unknown, so a client is refused only if all of them refuse it.
        match parts.scope(|client| profiles.iter().any(|(p, rules)| may_pass(p, rules, client))) {
            SourceScope::Unlimited if rules.iter().any(|r| r.is_doubtful) => SourceScope::Unknown,
            SourceScope::Limited(_) if !is_admitted_by_port => SourceScope::Unknown,
            scope => scope,
        }
    }
}

/// A block rule wins over any allow rule, but only one that is understood counts.
fn may_pass(profile: &FirewallProfile, rules: &[Clients], client: IpAddr) -> bool {
    let mut is_allowed = profile.allows_by_default;
    let mut is_blocked = profile.blocks_all;
    for rule in rules.iter().filter(|rule| rule.contains(client)) {
        is_allowed |= !rule.blocks;
        is_blocked |= rule.blocks && !rule.is_doubtful;
    }
    !profile.enabled || (is_allowed && !is_blocked)
}

impl Clients {
    fn contains(&self, client: IpAddr) -> bool {
        let spans = self.spans.as_ref();
        spans.is_none_or(|all| {
            all.iter()
                .any(|(first, last)| (*first..=*last).contains(&client))
        })
    }
}
