//! Decides from the settings of Windows Firewall whether a TCP port is open.
//!
//! A rule is a string of `Key=Value|` fields, in the format of \[MS-GPFAS\].

/// The settings of one profile, after Group Policy.
#[derive(Clone, Debug)]
pub struct FirewallProfile {
    /// `Domain`, `Private` or `Public`.
    pub name: &'static str,
    pub enabled: bool,
    pub allows_by_default: bool,
    /// "Block all incoming connections", which overrides the rules.
    pub blocks_all: bool,
    /// Group Policy can disable the local rules.
    pub uses_local_rules: bool,
}

#[derive(Clone, Debug)]
pub struct FirewallSettings {
    pub service_disabled: bool,
    pub profiles: Vec<FirewallProfile>,
    pub local_rules: Vec<String>,
    pub policy_rules: Vec<String>,
    /// The path of the agent's program.
    pub program: String,
}

/// What a profile does with an incoming connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Access {
    Open,
    NoRule,
    /// The name of the rule or setting.
    Blocked(String),
}

/// The fields that limit a rule to Store apps or to users.
const OTHER_OWNERS: [&str; 4] = ["AppPkgId", "PFN", "LUOwn", "LUAuth"];
/// The fields that limit a rule to some addresses or interfaces begin like this.
const SOME_PEERS: [&str; 5] = ["RA4", "RA6", "LA4", "LA6", "IF"];

impl FirewallSettings {
    pub(super) fn access(&self, profile: &FirewallProfile, port: u16) -> Access {
        if !profile.enabled {
            return Access::Open;
        }
        if profile.blocks_all {
            return Access::Blocked("Block all incoming connections".to_owned());
        }
        let local = self.local_rules.iter().filter(|_| profile.uses_local_rules);
        let rules = local.chain(&self.policy_rules).map(|text| Rule(text));
        let matching = rules.filter(|rule| rule.matches(profile.name, port, &self.program));
        let mut allowed = profile.allows_by_default;
        for rule in matching {
            // A block rule wins over any allow rule. One for some peers may not concern members.
            if rule.has("Action", "Block") && !rule.is_for_some_peers() {
                return Access::Blocked(rule.values("Name").collect());
            }
            allowed |= rule.has("Action", "Allow");
        }
        if allowed {
            Access::Open
        } else {
            Access::NoRule
        }
    }
}

struct Rule<'a>(&'a str);

impl<'a> Rule<'a> {
    fn fields(&self) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
        self.0.split('|').filter_map(|field| field.split_once('='))
    }

    fn values(&self, key: &'static str) -> impl Iterator<Item = &'a str> + use<'a> {
        self.fields()
            .filter(move |(k, _)| *k == key)
            .map(|(_, value)| value)
    }

    fn has(&self, key: &'static str, wanted: &str) -> bool {
        self.values(key)
            .any(|value| value.eq_ignore_ascii_case(wanted))
    }

    /// A missing field matches everything.
    fn admits(&self, key: &'static str, wanted: &str) -> bool {
        self.values(key).next().is_none() || self.has(key, wanted)
    }

    fn is_for_some_peers(&self) -> bool {
        self.fields()
            .any(|(key, _)| SOME_PEERS.iter().any(|start| key.starts_with(start)))
    }

    fn matches(&self, profile: &str, port: u16, program: &str) -> bool {
        let ports = self.fields().filter(|(key, _)| key.starts_with("LPort"));
        let mut ports = ports.map(|(_, range)| contains(range, port)).peekable();
        self.has("Active", "TRUE")
            && self.has("Dir", "In")
            && self.admits("Protocol", "6")
            && self.admits("Profile", profile)
            && self.admits("App", program)
            && (self.admits("Svc", ha_os::service::NAME) || self.has("Svc", "*"))
            && !self.fields().any(|(key, _)| OTHER_OWNERS.contains(&key))
            && (ports.peek().is_none() || ports.any(|matches| matches))
    }
}

/// `range` is a port, `FIRST-LAST`, or a keyword such as `RPC`, which is never ours.
fn contains(range: &str, port: u16) -> bool {
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    matches!((first.parse(), last.parse()), (Ok(first), Ok(last)) if (first..=last).contains(&port))
}
