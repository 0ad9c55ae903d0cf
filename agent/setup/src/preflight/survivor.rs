//! The check for `on_quorum_loss = "serve"`, with which every VIP owner probes its segment.

use super::{CheckOutcome, Finding, PreflightContext, PreflightStage, Verdict, finding};
use ha_config::{AgentConfig, VipMode};
use ha_core::control::survivor::{ARP_SUPPRESSION_REMEDY, QueryTopic, SegmentQuery};
use ha_node_host::platform;
use ha_node_host::vip;
use ha_node_transport::segment_hosts::SegmentHosts;
use ha_setup_bootstrap::UnfitSegment;
use ha_vip::frames::RELAY_PORT;
use ha_vip::query::{BeaconPaths, QueryError};
use std::time::Duration;

const NAME: &str = "segment";
const SETTING: &str = "on_quorum_loss = \"serve\"";
/// As long as a running node waits with the default timing.
const WITHIN: Duration = Duration::from_millis(200);

/// For a machine that does not know the members.
pub(super) fn check(context: &PreflightContext) -> Option<Finding> {
    // The running agent reports this fault itself.
    let cluster = context
        .cluster
        .filter(|_| context.stage != PreflightStage::Starting)?;
    probe(
        context.config,
        &SegmentHosts::of(cluster, None)?,
        QueryTopic::Hosts,
        context.denied(),
    )
}

/// Tests the segment before a new cluster chooses its policy. `None`: this node cannot test it.
pub(crate) fn before_create(config: &AgentConfig, hosts: &SegmentHosts) -> Option<Finding> {
    probe(config, hosts, QueryTopic::Hosts, Verdict::Warning)
}

/// What is wrong with the segment after a change of the configuration, and was not before.
pub fn introduced(
    config: &AgentConfig,
    old: Option<SegmentHosts>,
    new: Option<SegmentHosts>,
) -> Vec<Finding> {
    let vips = |hosts: &Option<SegmentHosts>| hosts.as_ref().map(|h| h.virtual_ips.clone());
    if vips(&old) == vips(&new) {
        return Vec::new();
    }
    let check = |hosts: Option<SegmentHosts>| {
        Vec::from_iter(
            hosts.and_then(|hosts| probe(config, &hosts, QueryTopic::Hosts, Verdict::Failed)),
        )
    };
    super::change::only_new(check(new), || check(old))
}

/// Prints a warning, or returns the reason why this machine must not join.
pub fn before_join(config: &AgentConfig, hosts: &SegmentHosts) -> Result<(), UnfitSegment> {
    match probe(config, hosts, QueryTopic::Vip, Verdict::Failed) {
        Some(Finding {
            verdict: Verdict::Failed,
            found,
            remedy,
            ..
        }) => {
            return Err(UnfitSegment { found, remedy });
        }
        Some(warning) if warning.verdict == Verdict::Warning => eprintln!("{warning}"),
        _ => {}
    }
    Ok(())
}

/// Blocks for up to a second, or eight with the tests of a join. `None`: this node owns no VIP.
fn probe(
    config: &AgentConfig,
    hosts: &SegmentHosts,
    topic: QueryTopic,
    denied: Verdict,
) -> Option<Finding> {
    let (settings, vips) = (
        vip::settings(config),
        vip::vips(&config.interfaces, &hosts.virtual_ips),
    );
    let first = vips.first()?.address;
    let query = SegmentQuery {
        members: hosts.members.clone(),
        leader: Vec::new(),
        servers: hosts.servers.clone(),
        asks_gateway: false,
        members_count: false,
        topic,
        relayed: None,
        within: WITHIN,
    };
    let found = match config.vip_mode() {
        VipMode::None | VipMode::Native => return None,
        VipMode::Bind => {
            let found = format!(
                "a node with vip = \"bind\" cannot probe the network, which {SETTING} needs"
            );
            let remedy = "choose another `vip` mode in agent.toml, or do not serve without quorum; a cluster that already does must first change to on_quorum_loss = \"stop\", with all nodes running";
            return Some(finding(NAME, CheckOutcome::failed(found, remedy)));
        }
        VipMode::Packet if ha_vip_packet::preflight(&settings, &[]).driver.is_err() => return None,
        VipMode::Packet => ha_vip_packet::find_host(&settings, &vips, &query),
        VipMode::Kernel => platform::find_host(&settings, &vips, &query),
    };
    let set_gateway = "set `gateway` in agent.toml to a router or another host on that segment that is always on; the node then owns the VIP only while that host answers";
    let outcome = match found {
        Ok(Some(host)) if host.beacons == Some(BeaconPaths::Blocked) => CheckOutcome::failed(
            format!(
                "{first} answers, but no beacons pass between its owner and this machine, which {SETTING} needs"
            ),
            "exempt the nodes' switch ports from port isolation, ARP inspection and ARP suppression, or set on_quorum_loss = \"stop\" and use a witness or a third server",
        ),
        Ok(Some(host)) if host.has_arp_cache => CheckOutcome::warning(
            format!(
                "a switch answers for {first} from its cache (ARP suppression), so this machine could not take over without quorum"
            ),
            ARP_SUPPRESSION_REMEDY,
        ),
        Ok(Some(host)) if host.is_gateway && host.beacons == Some(BeaconPaths::Unknown) => {
            CheckOutcome::warning(
                format!(
                    "the beacons were not tested, because {first} does not answer this machine"
                ),
                "check that the nodes share one VLAN, and run `ha-cli status --check` after the join",
            )
        }
        Ok(Some(host)) if host.is_gateway && host.beacons == Some(BeaconPaths::DirectOnly) => {
            CheckOutcome::warning(
                format!(
                    "no member confirms a beacon through the gateway {}, so two nodes would own {first} if a switch isolated their ports",
                    host.address
                ),
                format!(
                    "never isolate the nodes' ports, or let the gateway forward UDP port {RELAY_PORT} within the subnet"
                ),
            )
        }
        Ok(Some(host)) if host.is_gateway => CheckOutcome::ok(format!(
            "the gateway {} answers on the segment of {first}",
            host.address
        )),
        Ok(Some(host)) => CheckOutcome::warning(
            format!(
                "no gateway answers on the segment of {first}, so the last node serves only while another host, such as {}, is on",
                host.address
            ),
            set_gateway,
        ),
        Ok(None) => CheckOutcome::failed(
            format!(
                "no host outside the cluster answers on the segment of {first}, which {SETTING} needs"
            ),
            format!("check the network connection, or {set_gateway}"),
        ),
        Err(error @ QueryError::NotOnOneInterface) => CheckOutcome::failed(
            format!("{error}, which {SETTING} needs"),
            "correct the virtual IPs or `interface` in agent.toml, or do not serve without quorum; a cluster that already does must first change to on_quorum_loss = \"stop\", with all nodes running",
        ),
        Err(error @ QueryError::Io(_)) => {
            let remedy = "check that the interface is up, and run the command as root or as an administrator";
            CheckOutcome(denied, error.to_string(), remedy.to_owned())
        }
    };
    Some(finding(NAME, outcome))
}
