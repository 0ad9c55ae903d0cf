//! Keeps what this node has seen of the servers between the verdicts of their checks.
//!
//! ```text
//!   quick probes, signs of life ---+               +--findings--> routes, and so `Usability`
//!   connects, checks, listeners ---+--> Evidence --+--Serving---> conditions, outage history
//! ```
//!
//! Each fact is stored once, with its time. The thresholds are applied when it is read.
//!
//! module | job
//! ---|---
//! `machines` | probes the servers of unreachable nodes, and measures their silence
//! `isolation` | tells silent machines from this node's own dead connection
//! `failures` | dates the failure of a check or a port
//! `proven` | knows which ports have ever worked
//! `hangs` | marks a port that answers no request
//! `review` | probes failed ports until they open, and follows the VIP and the routes
//! `findings` | applies the thresholds
//! `sharing` | passes the evidence on to the next owner and to former owners

mod failures;
mod findings;
mod hangs;
mod isolation;
mod machines;
mod parts;
mod proven;
mod review;
mod sharing;

pub use parts::Part;
pub use sharing::{SharedEvidence, SharedServer};

use super::ServerHealth;
use crate::base::id::{NodeId, ServerId};
use crate::base::time::{Instant, PAUSED_AFTER};
use crate::control::availability::Serving;
use crate::control::controller::context::Context;
use crate::control::controller::{CheckPurpose, Event};
use crate::routing::refusal::RefusalEvidence;
use crate::state::{Facts, placement};
use failures::Failure;
use hangs::{Choices, Clients, Scope, Unanswered};
use isolation::Isolation;
use machines::{ProbeResult, Silence};
use proven::ProvenPorts;
use sharing::Legacy;
use std::collections::{BTreeMap, BTreeSet};

/// It outlasts elections, because the probes of a failed owner's servers begin before the takeover.
#[derive(Debug, Default)]
pub(in crate::control::controller) struct Evidence {
    /// The time of the latest step, and the end of this node's last pause.
    now: Instant,
    runs_since: Instant,
    servers: BTreeMap<ServerId, ServerEvidence>,
    /// The machines whose servers are being probed.
    silences: BTreeMap<NodeId, Silence>,
    /// For each machine that may have restarted unreported, the end of a warm-up from then.
    cold_until: BTreeMap<NodeId, Instant>,
    /// What decides the refused ports, as of the last step.
    refusals: RefusalEvidence,
    /// The ports that have worked, and that their agents report as closed, and since when.
    closed: BTreeMap<(ServerId, u16), Instant>,
    proven: ProvenPorts,
    clients: BTreeMap<Scope, Clients>,
    /// By backend, since the last review.
    choices: BTreeMap<String, Choices>,
    /// The VIP owner's verdict. A former owner needs it, because it does not probe these servers.
    reported_dead: BTreeSet<ServerId>,
    reported_at: Instant,
    vip_check_fails_since: Option<Instant>,
    /// Since when this node has answered for the VIP. Any other node may be cut off itself, so it
    /// keeps no failure.
    owner_since: Option<Instant>,
    vip_lost_at: Option<Instant>,
    legacy: Option<Legacy>,
    /// When this node last knew of a previous owner.
    previous_owner_until: Instant,
    /// Earlier probes make no server silent.
    counts_from: Instant,
    isolation: Isolation,
    /// When this owner last found that it was no longer cut off.
    reconnected_at: Instant,
    serving: Serving,
    config_version: u64,
    probed_at: BTreeMap<ServerId, Instant>,
    next_scan: Instant,
    next_review: Instant,
    next_reviewed: Option<ServerId>,
}

#[derive(Debug, Default)]
struct ServerEvidence {
    last_probe: Option<ProbeResult>,
    /// When a connect or a check last succeeded, at all and on each port.
    worked_at: Instant,
    port_worked_at: BTreeMap<u16, Instant>,
    check_passed_at: Instant,
    /// The start of the scheduled check that has no result yet.
    check_runs_since: Option<Instant>,
    /// When each port's newest connection with a reply was opened.
    replied_at: BTreeMap<u16, Instant>,
    /// The first failed connect since `worked_at`, to any port. Alone it proves nothing.
    first_failed_at: Option<Instant>,
    failures: BTreeMap<Part, Failure>,
    unanswered: Unanswered,
    /// Its latest scheduled check under this owner has failed.
    has_failed_check: bool,
    /// Its check was edited, and may be mistaken until then.
    edited_until: Instant,
}

impl Evidence {
    /// Takes from an event whatever it shows about the servers. Call it first in each step.
    pub fn observe(
        &mut self,
        cx: &Context<'_>,
        health: &ServerHealth,
        now: Instant,
        event: &Event,
    ) {
        self.advance(now);
        match event {
            Event::LeaseAnswered { from, .. } | Event::LeaseGranted { to: from } => {
                self.on_sign(Some(*from), now)
            }
            Event::Beacon { beacon, .. } => self.on_sign(Some(beacon.node), now),
            Event::ServerHeard { server, at } => {
                let place = placement::of(&cx.facts, *server);
                self.on_sign(place.and_then(|place| place.node_id()), *at);
            }
            Event::DeadServers(servers) => {
                self.reported_dead.clone_from(servers);
                self.reported_at = now;
            }
            Event::SharedEvidence(evidence) => self.on_shared(evidence),
            Event::Surveyed { began, result } => self.on_surveyed(cx, *began, *result),
            Event::VipCheckFailing(since) => self.vip_check_fails_since = *since,
            Event::ClientConnect(connect) => {
                if connect.has_worked {
                    self.on_client_served(cx, connect.began);
                }
                self.on_connect(&cx.facts, connect)
            }
            Event::Exchange(seen) => self.on_exchange(cx, health, seen),
            Event::Checked {
                server,
                purpose,
                result,
            } if result.is_verdict() => {
                if let Some(place) = placement::of(&cx.facts, *server) {
                    self.measure_silence(cx, &place, *purpose, result);
                    self.on_result(cx, &place, *purpose, result);
                    if *purpose == CheckPurpose::Suspicion {
                        self.count_probe(cx, health, &place, result);
                    }
                }
            }
            Event::Applied(facts) => {
                self.note_repairs(&cx.facts, facts);
                if facts.config_version != cx.facts.config_version {
                    self.note_edits(&cx.facts, facts);
                }
            }
            _ => {}
        }
    }

    pub fn serving(&self, now: Instant) -> Serving {
        let failure = self.vip_check_fails_since.zip(self.owner_since);
        Serving {
            now,
            application_fails_since: failure.map(|(failed, owned)| failed.max(owned)),
            ..self.serving.clone()
        }
    }

    /// Whether a port that has worked is closed on a server of the node.
    pub fn has_closed_port(&self, facts: &Facts, node: NodeId) -> bool {
        self.closed
            .keys()
            .filter_map(|(server, _)| placement::of(facts, *server)?.node)
            .any(|member| member.id == node)
    }

    /// Notes the checks that a new configuration has added or changed.
    fn note_edits(&mut self, before: &Facts, after: &Facts) {
        for place in placement::all(after) {
            if let Some(check) = place.check()
                && let Some(old) = placement::of(before, place.id)
                && old.check() != Some(check)
            {
                let round = check.inter.max(check.fastinter) + check.total_timeout();
                self.server(place.id).edited_until = self.now + round * check.fall.into();
            }
        }
    }

    fn advance(&mut self, now: Instant) {
        if now > self.now + PAUSED_AFTER {
            self.runs_since = now;
        }
        self.now = now;
    }

    fn server(&mut self, id: ServerId) -> &mut ServerEvidence {
        self.servers.entry(id).or_default()
    }

    fn gets_clients(&self, server: ServerId) -> bool {
        let record = self.serving.servers.get(&server);
        record.is_some_and(|record| record.gets_clients)
    }
}
