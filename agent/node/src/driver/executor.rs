//! Executes the controller's actions. Anything slow runs as a task that reports back.

use super::DriverHandle;
use super::reply_cache::LeaseReplyCache;
use crate::consensus::Consensus;
use crate::consensus::types::Runtime;
use crate::consensus::versions::Versions;
use crate::environment::{
    Addresses, Call, CallTarget, Environment, InterceptedPorts, ReleaseReason,
};
use ha_core::base::id::{NodeId, ServerId};
use ha_core::control::carry_over::check_cluster;
use ha_core::control::controller::{Action, DropReason, Event, SessionFate};
use ha_core::control::direct::{DirectProbe, DirectProbeError};
use ha_core::control::lease::Lease;
use ha_core::control::survivor::{BeaconKind, SegmentRole, VipBeacon};
use ha_core::model::PortRange;
use ha_core::model::VirtualIp;
use ha_core::model::node_address;
use ha_core::routing::gate::PAUSE_MAX;
use ha_core::state::Facts;
use ha_core::state::command::Command;
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::time::Duration;

/// A later reply to a `Lease` or `Release` is useless.
const LEASE_CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// Less than any wait for a survivor.
const CLAIM_VALID_FOR: Duration = Duration::from_secs(1);

pub struct ActionExecutor<'a, R: Runtime> {
    pub env: &'a Environment,
    pub consensus: &'a Consensus<R>,
    pub handle: &'a DriverHandle,
    pub replies: &'a LeaseReplyCache,
    /// Probe for an IP address conflict before acquiring: any machine that responds is foreign.
    pub look_first: bool,
    pub term: u64,
}

impl<R: Runtime> ActionExecutor<'_, R> {
    /// Returns whether the view must be republished.
    pub fn execute(&self, action: Action) -> bool {
        match action {
            Action::Refresh => return true,
            Action::SendLease { lease, to } => self.send_lease(lease, &to),
            Action::Ping { ping, to } => self.send_to_peers(ping, &to),
            Action::PauseReplication(term) => self.consensus.pause_replication(term),
            Action::SendRelease { release, to } => self.send_release(release, &to),
            Action::Hold { until, .. } => {
                let carry_over = self.consensus.carry_over();
                carry_over.former_owner.on_hold();
                carry_over
                    .next_owner
                    .on_hold(self.env.clock.now(), self.consensus);
                self.env.addresses.hold(until, self.look_first);
            }
            Action::Drop {
                why,
                number,
                sessions,
            } => self.drop_addresses(why, number, sessions),
            Action::ResetSessions => {
                let former_owner = &self.consensus.carry_over().former_owner;
                former_owner.on_drop(self.env.clock.now(), SessionFate::Reset);
                self.env
                    .addresses
                    .release(ReleaseReason::Ended, Box::new(|| {}));
            }
            Action::RememberGateway(is_known) => self.env.addresses.remember_gateway(is_known),
            Action::Announce => self.env.addresses.announce(),
            Action::SendBeacon { beacon, to_peers } => self.send_beacon(beacon, to_peers),
            Action::SendBeaconTo { to, beacon } => {
                if let Some(at) = self.consensus.address_of(to) {
                    let sent = self
                        .env
                        .peers
                        .send_beacon(CallTarget { node: to, at }, beacon);
                    self.env.tasks.spawn("beacon", sent);
                }
            }
            Action::QuerySegment { round, query } => {
                let (answer, handle) =
                    (self.env.addresses.query_segment(query), self.handle.clone());
                let task = async move {
                    let answer = answer.await;
                    handle.send(Event::SegmentAnswered { round, answer });
                };
                self.env.tasks.spawn("segment", Box::pin(task));
            }
            Action::Survey => {
                let began = self.env.clock.now();
                let survey = self.env.addresses.survey(Vec::new());
                let handle = self.handle.clone();
                let task = async move {
                    let result = survey.await;
                    handle.send(Event::Surveyed { began, result });
                };
                self.env.tasks.spawn("survey", Box::pin(task));
            }
            Action::Fence(reason) => self.consensus.history().fence(reason),
            Action::Campaign => {
                let consensus = self.consensus.clone();
                self.env.tasks.spawn(
                    "campaign",
                    Box::pin(async move { consensus.campaign().await }),
                );
            }
            Action::Transfer { to } => {
                let consensus = self.consensus.clone();
                self.env.tasks.spawn(
                    "transfer",
                    Box::pin(async move { consensus.transfer(to).await }),
                );
            }
            Action::Propose(command) => self.propose(command),
            Action::ChangeVoters { from, to } => {
                let consensus = self.consensus.clone();
                let change = async move {
                    if let Err(e) = consensus.set_voters(&from, to).await {
                        tracing::info!(error = %e, "voter change deferred");
                    }
                };
                self.env.tasks.spawn("voters", Box::pin(change));
            }
            Action::SettleMembership { forward } => {
                let consensus = self.consensus.clone();
                let settle = async move {
                    match consensus.settle_membership(forward).await {
                        Ok(()) if forward => tracing::info!(
                            "completed a membership change begun by a previous leader"
                        ),
                        Ok(()) => tracing::info!(
                            "rolled back a membership change begun by a previous leader, because it would remove the current leader"
                        ),
                        Err(e) => {
                            tracing::info!(error = %e, "failed to finish the pending membership change")
                        }
                    }
                };
                self.env.tasks.spawn("settle", Box::pin(settle));
            }
            Action::ProbeDirect { server, probe } => self.probe_direct(server, probe),
            Action::Probe {
                server,
                probe,
                purpose,
            } => {
                let (probe, handle) = (self.env.prober.probe(probe), self.handle.clone());
                self.env.tasks.spawn(
                    "probe",
                    Box::pin(async move {
                        handle.send(Event::Checked {
                            server,
                            purpose,
                            result: probe.await,
                        })
                    }),
                );
            }
        }
        false
    }

    fn send_beacon(&self, beacon: VipBeacon, to_peers: bool) {
        // A freeze can fall between the decision and this call. The claim of a former owner would
        // make a survivor yield to nobody.
        let is_claim = beacon.kind == BeaconKind::Role(SegmentRole::Owner);
        if is_claim && self.env.clock.now() > beacon.stamp + CLAIM_VALID_FOR {
            return;
        }
        self.env.addresses.send_beacon(beacon);
        if to_peers {
            for member in self.consensus.history().members() {
                self.env
                    .tasks
                    .spawn("beacon", self.env.peers.send_beacon(member, beacon));
            }
        }
    }

    fn probe_direct(&self, server: ServerId, probe: DirectProbe) {
        let (forwarding, handle) = (self.env.addresses.forwarding(), self.handle.clone());
        let probe = async move {
            let result = match forwarding {
                Ok(forwarding) => forwarding.probe(probe).await,
                Err(why) => Err(DirectProbeError::local(format!(
                    "the VIP owner cannot forward packets: {why}"
                ))),
            };
            handle.send(Event::DirectProbed { server, result });
        };
        let tasks = &self.env.tasks;
        tasks.spawn_background("direct-probe", Box::pin(probe));
    }

    /// Asks for this node's own grant first, and sends nothing if that is refused.
    fn send_lease(&self, lease: Lease, to: &BTreeSet<NodeId>) {
        let me = self.consensus.me();
        let own = self.consensus.grant_to_self(self.env.clock.now(), lease);
        let refused = own.result.is_err();
        self.handle.send(Event::LeaseAnswered {
            from: me,
            lease,
            result: own.result,
            report: own.report,
        });
        if !refused {
            self.send_to_peers(lease, to);
        }
    }

    fn send_to_peers(&self, lease: Lease, to: &BTreeSet<NodeId>) {
        let replies = self.replies.clone();
        self.call_all(
            Call::Lease,
            lease,
            to,
            move |versions, handle, from, body| {
                if let Some((result, report)) = replies.read(versions, from, body) {
                    handle.send(Event::LeaseAnswered {
                        from,
                        lease,
                        result,
                        report,
                    });
                }
            },
        );
    }

    fn send_release(&self, release: Lease, to: &BTreeSet<NodeId>) {
        self.consensus.release_self(release);
        self.call_all(Call::Release, release, to, move |_, handle, from, _| {
            handle.send(Event::ReleaseAnswered { from, release })
        });
    }

    fn call_all(
        &self,
        call: Call,
        lease: Lease,
        to: &BTreeSet<NodeId>,
        answered: impl Fn(&Versions, &DriverHandle, NodeId, Vec<u8>) + Clone + Send + 'static,
    ) {
        let versions = self.consensus.versions();
        for node in to {
            let Some(at) = self.consensus.address_of(*node) else {
                continue;
            };
            let Ok(body) = versions.encode_for(*node, &lease) else {
                continue;
            };
            let call_result = self.env.peers.call(
                CallTarget { node: *node, at },
                call,
                body,
                LEASE_CALL_TIMEOUT,
            );
            let (handle, node, answered) = (self.handle.clone(), *node, answered.clone());
            let versions = versions.clone();
            let task = async move {
                match call_result.await {
                    Ok(body) => answered(&versions, &handle, node, body),
                    Err(_) => versions.forget(node),
                }
            };
            self.env.tasks.spawn("lease", Box::pin(task));
        }
    }

    fn drop_addresses(&self, why: DropReason, number: u64, sessions: SessionFate) {
        if why != DropReason::Handover {
            tracing::info!(reason = ?why, "dropping the virtual IP");
        }
        let handle = self.handle.clone();
        let release = match sessions {
            SessionFate::Finish => ReleaseReason::Finish,
            SessionFate::Pause => ReleaseReason::Paused,
            SessionFate::Reset if why == DropReason::Handover => ReleaseReason::Handover,
            SessionFate::Reset => ReleaseReason::Ended,
        };
        let consensus = self.consensus.clone();
        let term = self.term;
        let is_listed = sessions != SessionFate::Pause || check_cluster(&consensus.facts()).is_ok();
        let listed = if is_listed {
            sessions
        } else {
            SessionFate::Reset
        };
        let now = self.env.clock.now();
        let ownership = consensus.carry_over().former_owner.on_drop(now, listed);
        if sessions == SessionFate::Finish {
            let carry_over = consensus.carry_over().clone();
            let overdue = self.env.clock.sleep(PAUSE_MAX);
            let task = async move {
                overdue.await;
                carry_over.former_owner.on_release_overdue(ownership);
            };
            self.env.tasks.spawn("release", Box::pin(task));
        }
        let report = move || handle.send(Event::Dropped { number });
        let done = move || {
            let former_owner = &consensus.carry_over().former_owner;
            former_owner.on_released(ownership, term);
            consensus.after_bindings_are_sent(report);
        };
        self.env.addresses.release(release, Box::new(done));
    }

    fn propose(&self, command: Command) {
        // Log events locally too: a node that is handing over may stop before they are committed.
        match &command {
            Command::Note { text, .. } => tracing::info!("{text}"),
            Command::Record(event) => tracing::info!("{}", event.display()),
            _ => {}
        }
        let (consensus, at) = (self.consensus.clone(), self.env.clock.wall());
        let task = async move {
            let result = consensus.propose(command.clone().stamp(at, "")).await;
            // A whole table can take a megabyte of text.
            let command: &dyn std::fmt::Debug = match &command {
                Command::Direct(_) => &"the table of direct mode",
                other => other,
            };
            match result {
                Ok(Ok(_)) => {}
                Ok(Err(rejection)) => tracing::info!(?command, %rejection, "refused"),
                Err(e) => tracing::info!(?command, error = %e, "failed to commit a command"),
            }
        };
        self.env.tasks.spawn("propose", Box::pin(task));
    }
}

/// Configures the virtual IPs and their intercepted ports. A virtual IP that equals a member's own
/// address (accepted by an agent without that check) is skipped: managing it would disconnect that
/// machine.
pub fn configure_addresses(addresses: &dyn Addresses, facts: &Facts) {
    let config = &facts.config;
    let own = node_address::clashes(
        &config.virtual_ips,
        facts.members.values().flat_map(node_address::of),
    );
    for own in &own {
        tracing::error!(virtual_ip = %own.virtual_ip, remedy = node_address::REMEDY, "{own}; this virtual IP is ignored");
    }
    let virtual_ips: Vec<VirtualIp> = config
        .virtual_ips
        .iter()
        .filter(|v| own.iter().all(|o| o.virtual_ip != v.name))
        .cloned()
        .collect();
    let mut ports: BTreeMap<&String, Vec<PortRange>> = BTreeMap::new();
    for frontend in config.frontends.iter().filter(|f| !f.is_direct()) {
        for name in &frontend.virtual_ips {
            ports.entry(name).or_default().extend(&frontend.listeners);
        }
    }
    let intercepted = virtual_ips.iter().map(|v| InterceptedPorts {
        address: v.address,
        ports: ports.get(&v.name).cloned().unwrap_or_default(),
    });
    let intercepted: Vec<InterceptedPorts> = intercepted.collect();
    addresses.configure(&virtual_ips, &intercepted);
}
