//! Opens the ports that firewalld or ufw would block. A port that is open for some clients, or that
//! the administrator has denied in ufw, stays as it is.

use super::grants::words;
use super::plan::{Action, Step};
use super::system;
use crate::preflight::{BlockedPorts, blocked_ports};
use ha_address::FirewallManager;
use ha_config::AgentConfig;
use ha_core::model::{ClusterConfig, PortRange};
use std::collections::BTreeSet;
use std::path::Path;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Firewall {
    Firewalld,
    Ufw,
}

/// A range of ports, and the zone of firewalld that it is closed in. `None` is the default zone.
pub(super) type ClosedPorts = BTreeSet<(PortRange, Option<String>)>;

/// A command and the one that reverses it.
pub(super) type Reversible = (Vec<String>, Vec<String>);

impl Firewall {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Firewall::Firewalld => "firewalld",
            Firewall::Ufw => "ufw",
        }
    }

    /// The step that opens these ports, if there are any.
    pub(super) fn step(self, closed: &ClosedPorts) -> Option<Step> {
        let ports = closed.iter().map(|(range, _)| self.notation(*range));
        let ports = Vec::from_iter(ports).join(", ");
        let text = format!("allow {ports} in {}, from any address", self.name());
        (!closed.is_empty()).then(|| Step::new(text, Action::RunEach(self.commands(closed))))
    }

    fn notation(self, range: PortRange) -> String {
        let (first, last, protocol) = (range.first, range.last, range.protocol.word());
        match self {
            _ if first == last => format!("{first}/{protocol}"),
            Firewall::Firewalld => format!("{first}-{last}/{protocol}"),
            Firewall::Ufw => format!("{first}:{last}/{protocol}"),
        }
    }

    /// firewalld is not reloaded, because that would discard the administrator's runtime rules.
    pub(super) fn commands(self, closed: &ClosedPorts) -> Vec<Reversible> {
        let mut commands = Vec::new();
        for (range, zone) in closed {
            let ports = self.notation(*range);
            if self == Firewall::Ufw {
                let allow = words(&["ufw", "allow", &ports, "comment", "ha-agent"]);
                commands.push((allow, words(&["ufw", "delete", "allow", &ports])));
                continue;
            }
            for scope in [None, Some("--permanent")] {
                let command = |verb: &str| {
                    let mut command = words(&["firewall-cmd", &format!("--{verb}-port={ports}")]);
                    command.extend(zone.iter().map(|zone| format!("--zone={zone}")));
                    command.extend(scope.map(str::to_owned));
                    command
                };
                commands.push((command("add"), command("remove")));
            }
        }
        commands
    }
}

pub(super) fn active() -> Option<Firewall> {
    if ha_os::WINDOWS {
        return None;
    }
    if system::run(&["firewall-cmd", "--state"]).is_ok() {
        return Some(Firewall::Firewalld);
    }
    let settings = ha_os::text::read(Path::new("/etc/ufw/ufw.conf"), 1 << 16).ok()?;
    let is_enabled = settings.lines().any(|line| line.trim() == "ENABLED=yes");
    is_enabled.then_some(Firewall::Ufw)
}

/// The ports that this node needs and `firewall` blocks.
pub(super) fn closed_ports(
    firewall: Firewall,
    config: &AgentConfig,
    cluster: Option<&ClusterConfig>,
) -> ClosedPorts {
    let mut closed = ClosedPorts::new();
    for BlockedPorts {
        manager,
        ports,
        interface,
    } in blocked_ports(config, cluster)
    {
        let ports = ports.into_iter();
        match (firewall, manager) {
            (Firewall::Firewalld, FirewallManager::Firewalld) => {
                let zone = interface.as_deref().and_then(zone_of);
                closed.extend(ports.map(|range| (range, zone.clone())));
            }
            (Firewall::Ufw, FirewallManager::Ufw) => {
                closed.extend(
                    ports
                        .filter(|range| !is_denied_in_ufw(*range))
                        .map(|range| (range, None)),
                );
            }
            _ => {}
        }
    }
    closed
}

/// `ufw allow` would replace the administrator's rule for the same ports.
fn is_denied_in_ufw(range: PortRange) -> bool {
    let ports = Firewall::Ufw.notation(range);
    let rules = system::run(&["ufw", "show", "added"]).unwrap_or_default();
    rules.lines().any(|rule| {
        let words: Vec<&str> = rule.split_whitespace().collect();
        matches!(words[..], ["ufw", "deny" | "reject", denied, ..] if denied == ports)
    })
}

fn zone_of(interface: &str) -> Option<String> {
    let question = format!("--get-zone-of-interface={interface}");
    let zone = system::run(&["firewall-cmd", &question]).ok()?;
    Some(zone.trim().to_owned())
}
