//! Collects one node's evidence about its segment, in the rounds of the VIP probe.

use super::{ClientPath, ProbeFailure, ProbeFault, UNTIL_REPORTED};
use crate::base::id::NodeId;
use crate::base::time::{Instant, outlasting};
use crate::control::vip_segment::{SegmentReport, has_address_in, is_listed_in, subnet};
use crate::state::Facts;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

/// A running member counts as unheard after this many unanswered requests in a row, which must
/// also span [`STEADY_FOR`].
const MISSES_MAX: u32 = 4;
/// Longer than a standby needs to report a failed probe.
const STEADY_FOR: Duration = outlasting(8, &UNTIL_REPORTED);

/// What a node has seen since its last round.
#[derive(Clone, Copy, Debug, Default)]
pub struct SegmentRound<'a> {
    /// The machine's addresses, if [`SegmentWatch::needs_addresses`].
    pub addresses: &'a [IpAddr],
    /// The recent clients of this node.
    pub clients: &'a [ClientPath],
    /// The VIPs that this node's probes have reached.
    pub reached: &'a [IpAddr],
    /// The VIPs of this owner that a standby probes without reporting a failure.
    pub passing: &'a [IpAddr],
    pub failures: &'a [ProbeFailure],
    /// The possible VIP owners that are known to run.
    pub running: &'a [NodeId],
    /// The senders of beacons. `None`: this node cannot receive any.
    pub heard: Option<&'a [NodeId]>,
}

#[derive(Debug)]
pub struct SegmentWatch {
    me: NodeId,
    /// This node would answer ARP for a VIP, so its segment matters.
    needs_segment: bool,
    report: SegmentReport,
    /// The VIPs that have worked on this node's segment since the agent started.
    proven: BTreeSet<IpAddr>,
    passing_since: BTreeMap<IpAddr, Instant>,
    /// The unanswered requests in a row, and the time of the first.
    misses: BTreeMap<NodeId, (u32, Instant)>,
    requests_beacons: bool,
}

impl SegmentWatch {
    pub fn new(me: NodeId, needs_segment: bool) -> Self {
        SegmentWatch {
            me,
            needs_segment,
            report: SegmentReport::default(),
            proven: BTreeSet::new(),
            passing_since: BTreeMap::new(),
            misses: BTreeMap::new(),
            requests_beacons: false,
        }
    }

    /// Usually the node's listed address settles the question, which saves reading the adapters.
    pub fn needs_addresses(&self, facts: &Facts) -> bool {
        let member = facts.members.get(&self.me).filter(|_| self.needs_segment);
        let mut subnets = facts.config.virtual_ips.iter().filter_map(subnet);
        member.is_some_and(|member| subnets.any(|subnet| !is_listed_in(member, subnet)))
    }

    pub fn update(&mut self, now: Instant, facts: &Facts, round: &SegmentRound<'_>) {
        self.report.lacks_beacons = round.heard.is_none();
        if !self.needs_segment {
            return;
        }
        if self.requests_beacons
            && let Some(heard) = round.heard
        {
            self.count_beacons(now, facts, round.running, heard);
        }
        self.confirm(now, facts, round);
        // Switches limit the ARP rate, so only a node with a reason to doubt sends anything.
        self.requests_beacons = round.heard.is_some() && self.has_doubt(facts, round);
        if !self.requests_beacons {
            self.report.hears.clear();
            self.misses.clear();
        }
    }

    /// Whether to ask the members for a beacon after [`SegmentWatch::update`].
    pub const fn requests_beacons(&self) -> bool {
        self.requests_beacons
    }

    pub fn report(&self) -> SegmentReport {
        self.report.clone()
    }

    /// A stopped member keeps its last result, because the result matters most after its failure.
    fn count_beacons(&mut self, now: Instant, facts: &Facts, running: &[NodeId], heard: &[NodeId]) {
        let hears = &mut self.report.hears;
        let earlier = std::mem::take(&mut self.misses);
        for node in running.iter().filter(|node| !heard.contains(node)) {
            let (before, since) = earlier.get(node).copied().unwrap_or((0, now));
            let misses = before.saturating_add(1);
            self.misses.insert(*node, (misses, since));
            if misses >= MISSES_MAX && now >= since + STEADY_FOR {
                hears.insert(*node, false);
            }
        }
        hears.extend(heard.iter().map(|node| (*node, true)));
        hears.retain(|node, _| *node != self.me && facts.members.contains_key(node));
    }

    fn confirm(&mut self, now: Instant, facts: &Facts, round: &SegmentRound<'_>) {
        // A program on this machine reaches the VIP without the network.
        let is_remote =
            |path: &&ClientPath| path.client != path.vip && !round.addresses.contains(&path.client);
        self.proven
            .extend(round.clients.iter().filter(is_remote).map(|path| path.vip));
        // Passing probes outweigh missing beacons, which a switch may filter.
        self.passing_since
            .retain(|vip, _| round.passing.contains(vip));
        for vip in round.passing {
            let since = *self.passing_since.entry(*vip).or_insert(now);
            if now >= since + STEADY_FOR {
                self.proven.insert(*vip);
            }
        }
        // The network delivers the VIP's packets to the owner, whose segment this node shares.
        let owner = facts.owner.as_ref();
        if owner.is_some_and(|owner| self.report.hears.get(&owner.node) == Some(&true)) {
            self.proven.extend(round.reached);
        }
        let vips = &facts.config.virtual_ips;
        self.proven
            .retain(|address| vips.iter().any(|vip| vip.address == *address));
        let confirmed = vips.iter().filter_map(|vip| {
            let subnet = subnet(vip)?;
            let is_confirmed = is_listed_in(facts.members.get(&self.me)?, subnet)
                || has_address_in(round.addresses, vips, subnet)
                || self.proven.contains(&vip.address);
            Some((vip.address, is_confirmed))
        });
        self.report.confirmed = confirmed.collect();
    }

    fn has_doubt(&self, facts: &Facts, round: &SegmentRound<'_>) -> bool {
        let confirmed = &self.report.confirmed;
        // An adapter can have the right address in the wrong VLAN.
        let gets_no_answer = round.failures.iter().any(|failure| {
            matches!(failure.fault, ProbeFault::NoAnswer | ProbeFault::NoRoute)
                && confirmed.contains_key(&failure.at.ip())
        });
        // Possible survivors already watch the owner's beacons.
        confirmed.values().any(|is_confirmed| !is_confirmed)
            || (gets_no_answer && !facts.survivors_possible())
    }
}
