//! Chooses `routed` and the owner probe for a cluster that is created from a profile.

use super::error::{OptionError, SetupError};
use super::node::{Membership, Request};
use super::options::Options;
use super::terminal::Terminal;
use super::web::networks;
use ha_config::{VipMode, parse_cluster};
use ha_core::base::network::Network;
use ha_core::control::vip_segment::has_address_in;
use ha_core::model::{OWNER_PROBE_PORT, OnQuorumLoss, Role, VirtualIp};
use ha_node_host::local_address;

const ROUTED_QUESTION: &str = "This machine has no address in the virtual IP's subnet. Will a router or a cloud's load balancer bring it to its owner? Answer no on an ordinary LAN [y/N]";
const PROBE_QUESTION: &str = "From which addresses does a load balancer probe the nodes? Enter addresses or networks, such as 168.63.129.16 for Azure, or `none` if you use a route";
const NOTE: &str = "the virtual IP is routed, so clients reach it on this node only if your router or load balancer follows its owner: see docs/advanced/routed-vip.md";

#[derive(Default)]
pub(super) struct RoutingChoice {
    is_routed: bool,
    /// The lines of `[owner_probe]`, if there is one.
    probe: Vec<String>,
}

impl RoutingChoice {
    /// `--yes` suppresses the questions, because a script may run on a terminal.
    pub(super) fn ask(
        options: &Options,
        membership: &Membership,
        terminal: Terminal,
    ) -> Result<RoutingChoice, SetupError> {
        let (Membership::Create { source, text }, None) = (membership, &options.cluster) else {
            return Ok(RoutingChoice::default());
        };
        let needs_segment = options.on_quorum_loss() == Some(OnQuorumLoss::Serve)
            || options.vip_mode() == Some(VipMode::Native)
            || (options.failover_only && ha_os::WINDOWS);
        let vips = parse_cluster(source, text)?.config.virtual_ips;
        let may_ask = !options.yes && !needs_segment && vips.iter().any(is_elsewhere);
        let is_routed = options.routed || (may_ask && terminal.agrees(ROUTED_QUESTION));
        let allow = match &options.probe_allow {
            Some(words) => networks(&words.join(","))
                .map_err(|why| OptionError::ProbeAllow { why: Box::new(why) })?,
            None if is_routed && !options.yes => {
                terminal.ask(PROBE_QUESTION, networks).unwrap_or_default()
            }
            None => Vec::new(),
        };
        let probe = probe_lines(options, &allow);
        Ok(RoutingChoice { is_routed, probe })
    }

    /// Adds the choice to the text of a profile.
    pub(super) fn write(&self, membership: &mut Membership) {
        let Membership::Create { source, text } = membership else {
            return;
        };
        if self.is_routed {
            *text = text.replace("\n[[virtual_ip]]\n", "\n[[virtual_ip]]\nrouted = true\n");
            source.push_str(", routed");
        }
        if !self.probe.is_empty() {
            *text += &format!("\n[owner_probe]\n{}\n", self.probe.join("\n"));
            *source += &format!(", probe {}", self.probe.join(", "));
        }
    }
}

fn probe_lines(options: &Options, allow: &[Network]) -> Vec<String> {
    if allow.is_empty() {
        return Vec::new();
    }
    let port = options.probe_port.unwrap_or(OWNER_PROBE_PORT);
    let protocol = options.probe_protocol.as_deref().unwrap_or("http");
    let allow = Vec::from_iter(allow.iter().map(Network::to_string));
    vec![
        format!("port = {port}"),
        format!("protocol = {protocol:?}"),
        format!("allow = {allow:?}"),
    ]
}

/// Whether this machine has no address in the subnet of `vip`.
fn is_elsewhere(vip: &VirtualIp) -> bool {
    let subnet = Network::of(vip.address, vip.prefix);
    // When setup is repeated, the machine may have the VIP itself.
    local_address::all().is_ok_and(|all| !has_address_in(&all, std::slice::from_ref(vip), subnet))
}

/// Says that setup cannot do the network's part.
pub(super) fn note(request: &Request) -> Option<String> {
    let can_own = request.role == Role::Server && request.mode.vip != Some(VipMode::None);
    (can_own && request.has_routed_vip()).then(|| NOTE.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_profile_takes_a_routed_vip_and_a_probe() {
        let options = Options {
            routed: true,
            probe_allow: Some(vec!["192.0.2.1,198.51.100.0/24".to_owned()]),
            ..Options::default()
        };
        for profile in ha_config_profiles::all() {
            let settings = profile.settings_by_label().into_iter();
            let values =
                Vec::from_iter(settings.map(|s| (s.name.to_owned(), s.example.to_owned())));
            let mut membership = Membership::Create {
                source: profile.name.to_owned(),
                text: profile.write_by_label(&values).unwrap(),
            };
            let choice = RoutingChoice::ask(&options, &membership, Terminal::new(true)).unwrap();
            choice.write(&mut membership);
            let Membership::Create { source, text } = membership else {
                panic!("setup must still create a cluster");
            };
            let config = parse_cluster(&source, &text).unwrap().config;
            assert!(config.has_routed_vip(), "{source}");
            assert_eq!(config.owner_probe.unwrap().allow.len(), 2);
        }
    }
}
