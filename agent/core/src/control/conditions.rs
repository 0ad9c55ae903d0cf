//! Turns what a node observes into the list of current conditions.
//!
//! ```text
//!   Situation --conditions()--> status, `status --check`, web UI, metrics
//!                     `--Tracker--> began, ended --> event log --> notifications, agents' logs
//!                           `-----> record of faults --> dates in status, mail, History, reports
//! ```
//!
//! A node without quorum cannot write the event log, so it sends its alerts itself.

mod absences;
mod applications;
mod description;
mod direct;
mod flapping;
pub mod log;
mod nodes;
mod outages;
mod owner_probe;
mod packet_loss;
mod segment;
mod signs;
mod survivors;
mod tracker;
mod waiting_jobs;

pub use crate::state::direct::direct_problem;
pub use crate::state::events::condition::ConditionKind;
pub use description::Devices;
pub use nodes::node_conditions;
pub use survivors::serving_without_quorum;
pub(crate) use tracker::{CONFIRMED, RESTART};
pub use tracker::{Change, STEP_EVERY, Sign, Tracker, Viewpoint};

use crate::base::id::{NodeId, ServerId};
use crate::base::time::{Timestamp, outlasting};
use crate::control::availability::Serving;
use crate::control::controller::{FaultTolerance, NodeReport, ObstacleKind, STEADY_FOR};
use crate::control::hooks::is_written_on;
use crate::control::packet_loss::LinkLosses;
use crate::control::revert_guard::Confirmation;
use crate::control::spares;
use crate::control::vip_probe::{RouteFault, VipVerdict};
use crate::model::check::HealthReason;
use crate::model::{AdminState, Group, Severity};
use crate::routing::spill_over::spills_over;
use crate::routing::view::{BackendView, ClientKind, Routes};
use crate::state::events::rating::has_frontend;
use crate::state::events::{EventKind, EventTarget};
use crate::state::overlay::Overlay;
use crate::state::server_status::{self, StateCause};
use crate::state::{Facts, placement};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a node that has left maintenance may take to get its vote back.
const VOTE_RETURNS_WITHIN: Duration = outlasting(30, &[STEADY_FOR]);

/// The subject of a `vip-unreachable` that the owner finds in its own routes, without a standby.
const ROUTES: &str = "routes";

/// A current fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    pub kind: ConditionKind,
    /// A node, backend, server, hook, channel or check; empty for the cluster.
    pub subject: String,
    /// Critical if clients are not served, a notice if the condition is planned.
    pub severity: Severity,
    /// One line with the fault, its cause and the next step.
    pub text: String,
    /// The first failure, if the condition is reported only after it has lasted.
    pub began: Option<Timestamp>,
    owner: VipOwner,
    /// A `server-down` rests on the verdict of the server's own checks.
    is_verdict: bool,
    phase: ServerPhase,
}

/// Why a server with a `server-down` is not fully in service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ServerPhase {
    Failed,
    /// It fails, and its node is unreachable.
    Lost,
    /// Its checks pass, and it gets no clients yet.
    Warming,
    /// It has clients before the end of its warm-up.
    Serving,
}

/// What a `vip-down` knows of the node that answers for the VIP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum VipOwner {
    /// A leader may still be listening for a survivor.
    Unknown,
    /// This node is cut off from the segment, so it would not hear a survivor that serves.
    Inaudible,
    /// It owns the VIP and cannot serve, so no wait for a survivor delays the alert.
    Failing,
}

impl Condition {
    pub fn new(kind: ConditionKind, subject: &str, severity: Severity, text: String) -> Condition {
        Condition {
            kind,
            subject: subject.to_owned(),
            severity,
            text,
            began: None,
            owner: VipOwner::Unknown,
            is_verdict: false,
            phase: ServerPhase::Failed,
        }
    }

    pub fn advisory(text: String) -> Condition {
        Condition::new(ConditionKind::Advisory, "", Severity::Warning, text)
    }

    /// The only condition of a node without quorum, whose other knowledge is stale. `explanation`
    /// names the missing nodes and the remedy.
    pub fn quorum_lost(me: &str, explanation: &str) -> Condition {
        let text = format!(
            "{explanation}. {me} does not serve the virtual IP: clients are served only if other nodes still have quorum"
        );
        Condition::new(ConditionKind::QuorumLost, me, Severity::Critical, text)
    }
}

/// What a leader with quorum, or a survivor, knows.
pub struct Situation<'a> {
    pub me: NodeId,
    pub wall: Timestamp,
    pub facts: &'a Facts,
    pub overlay: &'a Overlay,
    pub routes: &'a Routes,
    pub serving: &'a Serving,
    /// This node has the lease and owns the VIPs.
    pub owns: bool,
    /// The node that serves without quorum, which may be this one.
    pub survivor: Option<NodeId>,
    /// The members that delay a change of `on_quorum_loss` to `"stop"`.
    pub awaited_to_stop: &'a [NodeId],
    pub confirmation: Confirmation,
    pub probe: &'a VipVerdict,
    pub links: &'a LinkLosses,
    pub unanswered_spares: &'a BTreeMap<ServerId, String>,
    pub unreachable: &'a BTreeSet<NodeId>,
    pub reports: &'a BTreeMap<NodeId, NodeReport>,
    pub tolerance: Option<&'a FaultTolerance>,
}

impl Situation<'_> {
    /// The current conditions, most severe first.
    pub fn conditions(&self) -> Vec<Condition> {
        let vip = self
            .owner_without_sockets()
            .or_else(|| self.survivor_beside_leader())
            .or_else(|| self.cut_off_leader())
            .or_else(|| self.owner_off_segment())
            .or_else(|| self.vip_down())
            .or_else(|| self.failing_application());
        let mut found = Vec::from_iter(vip.or_else(|| self.vip_unreachable()));
        found.extend(self.backends_and_ports());
        found.extend(self.waiting_jobs());
        for node in self.unreachable {
            found.push(node_down(self.facts, &self.facts.node_name(*node)));
        }
        found.extend(self.overdue_nodes());
        found.extend(self.left_out_nodes());
        found.extend(self.nodes_ineligible());
        found.extend(self.redundancy());
        found.extend(self.segment_faults());
        found.extend(self.packet_loss());
        found.extend(self.flapping());
        found.extend(self.unpolled_nodes());
        found.extend(self.unconfirmed_subnets());
        found.extend(self.lost_relay());
        found.extend(self.stop_pending());
        found.extend(self.hooks());
        found.extend(self.direct_servers());
        found.extend(self.servers());
        found.extend(self.last_server(&found));
        found.extend(self.extra_active());
        found.extend(self.maintenance_lock());
        found.sort_by_key(|c| Reverse(c.severity));
        found
    }

    fn in_maintenance(&self, node: NodeId) -> bool {
        self.facts.is_under_maintenance(node)
    }

    /// The reports that are current.
    fn heard(&self) -> impl Iterator<Item = (NodeId, &NodeReport)> {
        let reports = self.reports.iter().map(|(node, report)| (*node, report));
        reports.filter(|(node, _)| !self.unreachable.contains(node))
    }

    /// The running nodes that are meant to own the VIP but cannot, with the reason.
    fn obstacles(&self) -> impl Iterator<Item = (NodeId, &str)> {
        self.heard()
            .filter(|(node, r)| self.facts.is_server(*node) && !r.eligible && !r.never_owns_vip())
            .filter(|(_, r)| !r.is_passive(&self.facts.config, self.heard().map(|(_, r)| r)))
            .map(|(node, report)| (node, report.why_not.as_str()))
    }

    /// Such a node has a `disk-fault`, and serves a VIP that it has.
    fn lacks_only_disk(&self, node: NodeId) -> bool {
        self.reports
            .get(&node)
            .is_some_and(|r| r.obstacle == ObstacleKind::Disk)
    }

    fn serves_despite_obstacle(&self, node: NodeId) -> bool {
        let obstacle = self.reports.get(&node).map(|r| r.obstacle);
        matches!(obstacle, Some(ObstacleKind::Disk | ObstacleKind::Gateway))
    }

    /// Why this leader does not claim the VIPs, apart from its obstacles.
    fn own_cause(&self) -> Option<String> {
        let unconfirmed = self.confirmation.describe(&self.facts.node_name(self.me));
        unconfirmed
            .filter(|_| !self.confirmation.may_claim())
            .or_else(|| self.segment_fault(self.me))
    }

    /// Unlike other obstacles, this one can keep the VIP on its node although another is eligible.
    fn owner_without_sockets(&self) -> Option<Condition> {
        let owner = if self.owns { self.me } else { self.survivor? };
        let (_, report) = self
            .heard()
            .find(|(node, report)| *node == owner && report.lacks_sockets)?;
        let mut text = format!(
            "{} owns the virtual IPs but cannot serve new connections: {}",
            self.facts.node_name(owner),
            report.why_not
        );
        if self.owns && self.heard().any(|(_, report)| report.eligible) {
            text += ". This fault moves the virtual IPs at most once an hour; `ha-cli move-leader` moves them now";
        }
        Some(Condition {
            owner: VipOwner::Failing,
            ..Condition::new(ConditionKind::VipDown, "", Severity::Critical, text)
        })
    }

    fn vip_down(&self) -> Option<Condition> {
        if self.facts.config.virtual_ips.is_empty() {
            return None;
        }
        let name = |node| self.facts.node_name(node);
        let any_eligible = self.heard().any(|(_, report)| report.eligible);
        let own_obstacle = self.obstacles().find(|(node, _)| *node == self.me);
        let text = match (self.owns, own_obstacle) {
            // An owner with an obstacle hands over if it can.
            (true, Some((me, why))) if !any_eligible && !self.serves_despite_obstacle(me) => {
                format!(
                    "{} owns the virtual IPs but cannot serve them, and no other node can take over: {why}",
                    name(me)
                )
            }
            (true, _) => {
                let why = self.reports.get(&self.me)?.vip_probe.outage()?;
                format!(
                    "{} owns the virtual IPs but cannot serve them: {why}",
                    name(self.me)
                )
            }
            (false, _) => {
                let obstacles = self.obstacles();
                let obstacles = obstacles.map(|(node, why)| format!("{}: {why}", name(node)));
                let missing = self
                    .unreachable
                    .iter()
                    .filter(|n| self.facts.is_server(**n));
                let missing = missing.map(|n| format!("{} is unreachable: start it", name(*n)));
                let causes: Vec<String> = obstacles.chain(missing).collect();
                let cause = match self.own_cause() {
                    Some(cause) => cause,
                    None if causes.is_empty()
                        && !any_eligible
                        && self.heard().any(|(_, r)| r.never_owns_vip()) =>
                    {
                        "every running server has `vip = \"none\"` in agent.toml".to_owned()
                    }
                    None if any_eligible || causes.is_empty() => {
                        "run `ha-cli explain vip` if this lasts".to_owned()
                    }
                    None => causes.join("; "),
                };
                format!("no node owns the virtual IPs: {cause}")
            }
        };
        Some(Condition {
            owner: if self.owns {
                VipOwner::Failing
            } else {
                VipOwner::Unknown
            },
            ..Condition::new(ConditionKind::VipDown, "", Severity::Critical, text)
        })
    }

    fn vip_unreachable(&self) -> Option<Condition> {
        let subject = match self.probe {
            VipVerdict::Doubtful(f) | VipVerdict::Unreachable(f) if f.is_about_routes() => ROUTES,
            _ => "",
        };
        let (severity, text) = match self.probe {
            VipVerdict::Unknown | VipVerdict::Reachable => return None,
            VipVerdict::Unobserved => self.announced_probe_fault()?,
            VipVerdict::Doubtful(fault) => (Severity::Warning, fault.to_string()),
            VipVerdict::Unreachable(fault) => {
                (Severity::Critical, self.describe_unreachable(fault))
            }
        };
        let began_with_move = matches!(self.probe, VipVerdict::Unreachable(f) if f.route == Some(RouteFault::NotFollowed));
        let moved_at = self.facts.owner.as_ref().map(|owner| owner.since);
        Some(Condition {
            began: moved_at.filter(|_| began_with_move),
            ..Condition::new(ConditionKind::VipUnreachable, subject, severity, text)
        })
    }

    /// The announced fault whose end only a standby can confirm.
    fn announced_probe_fault(&self) -> Option<(Severity, String)> {
        let open = self.facts.open_of(ConditionKind::VipUnreachable);
        let (_, note) = open.iter().find(|(subject, _)| **subject != ROUTES)?;
        let text = format!("no standby has confirmed a repair since: {}", note.text);
        (!self.facts.config.virtual_ips.is_empty()).then_some((note.severity, text))
    }

    fn backend(&self, backend: &BackendView) -> Option<Condition> {
        let (facts, name) = (self.facts, backend.name.as_str());
        let usable = |who| backend.servers.iter().any(|s| s.accepts(who));
        if usable(ClientKind::New) {
            return self.direct_backend(backend);
        }
        let spills = spills_over(facts, self.routes, name);
        let all_are_out = backend.servers.iter().all(|s| s.admin != AdminState::Ready);
        let is_used = |g: &Group| g.has(name) && has_frontend(facts, &g.name);
        let has_clients = has_frontend(facts, name) || facts.config.groups.iter().any(is_used);
        let severity = match (has_clients && !spills, all_are_out) {
            (true, _) => Severity::Critical,
            (false, false) => Severity::Warning,
            (false, true) => Severity::Notice,
        };
        let fault = match usable(ClientKind::Bound) {
            true => "no server accepts new clients",
            false => "no server is available",
        };
        let cause = match common_cause(facts, name) {
            Some(cause) => cause,
            None if backend.servers.is_empty() => "add a server in cluster.toml".to_owned(),
            None if all_are_out => {
                "all are drained or in maintenance; `ha-cli ready` returns one to service"
                    .to_owned()
            }
            None => "repair a failed server, or return one to service".to_owned(),
        };
        let spills = match spills {
            true => "; new clients spill over to other members of its group",
            false => "",
        };
        let text = format!("backend {name}: {fault}: {cause}{spills}");
        Some(Condition::new(
            ConditionKind::BackendDown,
            name,
            severity,
            text,
        ))
    }

    fn nodes_ineligible(&self) -> impl Iterator<Item = Condition> {
        let is_other = |(node, _): &(NodeId, &str)| !self.lacks_only_disk(*node);
        self.obstacles().filter(is_other).map(|(node, why)| {
            let name = self.facts.node_name(node);
            let text = format!("{name} cannot own the VIP: {why}");
            let severity = warning_unless(self.in_maintenance(node));
            Condition::new(ConditionKind::NodeIneligible, &name, severity, text)
        })
    }

    fn redundancy(&self) -> Option<Condition> {
        let tolerance = self
            .tolerance
            .filter(|t| t.deaths == 0 && !t.critical.is_empty())?;
        let members = self.facts.members.len();
        if members == 1 {
            return None;
        }
        let mut out = self
            .unreachable
            .iter()
            .copied()
            .chain(self.obstacles().map(|(n, _)| n));
        let any_in_maintenance = self.facts.members.keys().any(|n| self.in_maintenance(*n));
        let is_planned = (members > 2 || self.facts.survivors_possible())
            && out.all(|node| self.in_maintenance(node))
            && (any_in_maintenance || self.has_maintenance_just_ended());
        let names = tolerance.critical.iter().map(|n| self.facts.node_name(*n));
        let text = match tolerance.sole_owner {
            Some(owner) => format!(
                "no redundancy: {} is the only running node that can own the VIP, and losing it causes an outage; start, repair or add another such node",
                self.facts.node_name(owner)
            ),
            None => no_redundancy(names.collect(), members),
        };
        let severity = warning_unless(is_planned);
        Some(Condition::new(
            ConditionKind::RedundancyLost,
            "",
            severity,
            text,
        ))
    }

    /// A service that has lost its last spare server. One that never had a spare is no news.
    fn last_server(&self, found: &[Condition]) -> Option<Condition> {
        use ConditionKind::{DirectFailed, NodeDown, RedundancyLost, ServerDown, ServerHung};
        if self.tolerance.is_none() || found.iter().any(|c| c.kind == RedundancyLost) {
            return None;
        }
        // It must not be announced before its cause, whose message includes it.
        let has_cause = found.iter().any(|c| {
            c.severity >= Severity::Warning
                && matches!(c.kind, DirectFailed | NodeDown | ServerDown | ServerHung)
        });
        let is_unanswered = |id| self.unanswered_spares.contains_key(&id);
        let (facts, routes) = (self.facts, self.routes);
        let services =
            spares::by_service(facts, routes, self.overlay, self.unreachable, is_unanswered);
        let weak = services.into_iter().filter_map(|(backend, nodes)| {
            let last = *nodes.usable.first().filter(|_| nodes.spares() == 0)?;
            let mut others = nodes.failed.union(&nodes.absent);
            others.find(|node| **node != last)?;
            let is_fault = |node: &NodeId| *node != last && !self.in_maintenance(*node);
            Some((
                has_cause && nodes.failed.iter().any(is_fault),
                backend,
                last,
            ))
        });
        let (is_fault, backend, last) = weak.max()?;
        let text = format!(
            "no redundancy: only {} has a usable server of backend {backend}, and losing it causes an outage",
            facts.node_name(last)
        );
        let severity = warning_unless(!is_fault);
        Some(Condition::new(RedundancyLost, "", severity, text))
    }

    fn has_maintenance_just_ended(&self) -> bool {
        self.facts.events.kept().any(|event| {
            let target = match &event.what {
                EventKind::AdminSet {
                    target,
                    state: AdminState::Ready,
                    ..
                }
                | EventKind::MaintenanceOver { target, .. } => target,
                _ => return false,
            };
            matches!(target, EventTarget::Node(_))
                && self.wall.saturating_since(event.at) < VOTE_RETURNS_WITHIN
        })
    }

    fn hooks(&self) -> impl Iterator<Item = Condition> {
        self.facts.config.hooks.iter().filter_map(|hook| {
            let (facts, name) = (self.facts, &hook.name);
            let stopped = facts.hooks.get(name).filter(|t| !t.failed.is_empty());
            let mut is_planned = stopped.is_none();
            let mut faults = Vec::from_iter(stopped.map(|turn| {
                let (member, why) = (facts.members.get(&turn.node), &turn.failed);
                let node = member.map_or("a former member", |m| &m.name);
                format!("stopped at {node}: {why} (resume with `ha-cli hooks run {name}`)")
            }));
            for (node, report) in self.heard().filter(|(n, _)| is_written_on(facts, hook, *n)) {
                if let Some(state) = report
                    .details
                    .hooks
                    .get(name)
                    .filter(|s| !s.problem.is_empty())
                {
                    faults.push(format!("{}: {}", facts.node_name(node), state.problem));
                    is_planned &= self.in_maintenance(node);
                }
            }
            (!faults.is_empty()).then(|| {
                let text = format!("hook {name}: {}", faults.join("; "));
                Condition::new(
                    ConditionKind::HookFailed,
                    name,
                    warning_unless(is_planned),
                    text,
                )
            })
        })
    }

    fn servers(&self) -> impl Iterator<Item = Condition> {
        placement::all(self.facts).filter_map(|place| {
            let state = server_status::of(self.facts, self.overlay, &place);
            if state.cause == StateCause::LastResort {
                return Some(serves_early(&place.name()));
            }
            if state.up || state.admin == AdminState::Maintenance {
                return self.failing_server(&place);
            }
            let health = self.facts.health.get(&place.id).filter(|h| !h.up);
            let health = health.filter(|_| state.cause == StateCause::Checks);
            let warms = health.is_some_and(|h| h.warms);
            let (name, status) = (place.name(), state.status_text(None));
            let is_spare = server_status::is_passive(self.facts, self.overlay, &place);
            let silence = self.unanswered_spares.get(&place.id);
            let silence = silence.filter(|_| is_spare && !warms);
            let is_passive = is_spare && silence.is_none();
            let text = match (health, silence) {
                (_, Some(last)) => format!(
                    "server {name} is DOWN and cannot take over: it does not answer its check ({last})"
                ),
                _ if is_passive => format!(
                    "server {name} is passive: it fails its check while another server is active"
                ),
                _ if warms => {
                    format!("server {name} is warming up, and gets clients afterwards")
                }
                (Some(health), _) => format!("server {name} is DOWN: {}", health.why.describe()),
                _ => format!("server {name} is {status}"),
            };
            let is_planned = place
                .node_id()
                .is_some_and(|node| self.in_maintenance(node));
            let severity = warning_unless(warms || is_planned || is_passive);
            let phase = if self.overlay.warms(self.facts, place.id) {
                ServerPhase::Warming
            } else if self.unreachable.iter().any(|n| self.facts.hosts(*n, &place)) {
                ServerPhase::Lost
            } else {
                ServerPhase::Failed
            };
            Some(Condition {
                is_verdict: state.cause == StateCause::Checks,
                phase,
                ..Condition::new(ConditionKind::ServerDown, &name, severity, text)
            })
        })
    }

    fn maintenance_lock(&self) -> Option<Condition> {
        let lock = self.facts.maintenance.as_ref();
        let lock = lock.filter(|lock| lock.expires > self.wall)?;
        let text = format!("{} holds the maintenance lock: {}", lock.by, lock.purpose);
        Some(Condition::new(
            ConditionKind::MaintenanceLock,
            "",
            Severity::Notice,
            text,
        ))
    }
}

fn node_down(facts: &Facts, name: &str) -> Condition {
    let node = facts.member_named(name);
    let is_planned = node.is_some_and(|node| facts.is_under_maintenance(node.id));
    let rest = if is_planned {
        " during its maintenance"
    } else {
        ": check its machine, its network connection and its ha-agent service"
    };
    let text = format!("{name} is unreachable{rest}");
    Condition::new(
        ConditionKind::NodeDown,
        name,
        warning_unless(is_planned),
        text,
    )
}

fn serves_early(server: &str) -> Condition {
    let text = format!(
        "server {server} has clients before its warm-up has ended, because no other server was usable: they may fail until its application is ready"
    );
    Condition {
        is_verdict: true,
        phase: ServerPhase::Serving,
        ..Condition::new(ConditionKind::ServerDown, server, Severity::Warning, text)
    }
}

const fn warning_unless(is_planned: bool) -> Severity {
    if is_planned {
        Severity::Notice
    } else {
        Severity::Warning
    }
}

/// Says that losing one of the `critical` voters causes an outage, and what helps.
pub fn no_redundancy(mut critical: Vec<String>, members: usize) -> String {
    let helps = match members {
        2 => "add a third node or a witness",
        _ => "bring the other nodes back",
    };
    critical.sort();
    match critical.as_slice() {
        [only] => format!(
            "no redundancy: {only} is the only voter, and losing it causes an outage; {helps}"
        ),
        _ => format!(
            "no redundancy: losing {} causes an outage; {helps}",
            critical.join(" or ")
        ),
    }
}

/// Names the shared cause if all servers of a backend fail their checks in the same way.
fn common_cause(facts: &Facts, backend: &str) -> Option<String> {
    let backend = facts.config.backends.iter().find(|b| b.name == backend)?;
    let mut causes = BTreeSet::new();
    let mut servers = 0;
    for place in placement::in_backend(facts, backend) {
        let down = facts.health.get(&place.id).filter(|h| !h.up && !h.warms)?;
        // Ignore the duration and the checking node, which differ.
        causes.insert((down.why.code.clone(), place.check()?.addr));
        servers += 1;
    }
    let (status, addr) = causes
        .pop_first()
        .filter(|_| causes.is_empty() && servers > 1)?;
    let cause = HealthReason::from(status.as_str()).describe();
    Some(match addr {
        Some(addr) => format!("all servers are checked at {addr}, and that check fails: {cause}"),
        None => format!("all checks fail in the same way, so look for a common cause: {cause}"),
    })
}

#[cfg(test)]
mod tests;
