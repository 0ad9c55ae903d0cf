//! The agents' part of `ha-cli drill`. The leader, which is the VIP owner, runs each step.
//!
//! ```text
//!   DrillStep:   check the lock and quorum > the others start to watch > audit > fault
//!   DrillResult: collect the observations > a standby tests ports and a transfer > audit
//! ```
//!
//! A fault only ever strikes the node that has just verified that the cluster can lose it.

mod cleanup;
pub(crate) mod reports;

pub(crate) use cleanup::clean_up_abandoned_drills;

use crate::admin::leadership::move_leader;
use crate::context::Context;
use crate::error::RequestError;
use crate::member_client::Members;
use futures_util::future::join_all;
use ha_core::base::id::{Epoch, NodeId};
use ha_core::base::units::millis;
use ha_core::control::controller::{NodeReport, TakeoverRefusal};
use ha_core::control::drill::{Fault, initial_owner, survivor_takeover};
use ha_core::control::vip_segment::route_delay_max;
use ha_core::model::Member;
use ha_core::state::command::Command;
use ha_core::state::events::typed::TypedEvent;
use ha_node::environment::Boxed;
use ha_proto::control as pb;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::Mutex;

const MEMBER_WITHIN: Duration = Duration::from_secs(4);
/// Exceeds the limits of the port test and of the transfer together.
const CHECK_WITHIN: Duration = Duration::from_secs(35);
/// How long a follower waits for the maintenance lock to reach it, and how often it looks.
const LOCK_WITHIN: Duration = Duration::from_secs(1);
const LOCK_POLL: Duration = Duration::from_millis(20);
/// Standbys ping each other every 2 s, and may not have seen a node return from the previous step.
const LINKS_WITHIN: Duration = Duration::from_millis(2500);
const LINKS_POLL: Duration = Duration::from_millis(100);

/// What a drill needs from this machine. Everything that it starts ends by itself.
pub trait DrillHost: Send + Sync {
    /// Leaves `cannot_own` to the leader. Unless `quick`, it asks the service manager.
    fn inspect(self: Arc<Self>, quick: bool) -> Boxed<pb::DrillNode>;
    /// Starts to observe the step that begins in `epoch`, and returns the first observations.
    /// With `hold`, it also opens a connection, which `collect` tests.
    fn watch(self: Arc<Self>, epoch: Epoch, hold: bool) -> Boxed<pb::DrillObservation>;
    /// Ends that observation and returns it. It can be repeated.
    fn collect(&self, epoch: Epoch) -> Boxed<pb::DrillObservation>;
    /// Tests the VIP owner's ports and a transfer.
    fn check(self: Arc<Self>) -> Boxed<pb::DrillCheck>;
    /// Suspends this agent for `length`, once the current request has been answered.
    fn suspend(self: Arc<Self>, epoch: Epoch, length: Duration);
    /// Kills this agent, once the current request has been answered.
    fn kill(&self);
}

/// Handles the drill's RPCs.
pub struct Drills {
    cx: Arc<Context>,
    host: OnceLock<Arc<dyn DrillHost>>,
    members: Members,
    /// The drill and the epoch of the last step that began here. A sole voter keeps its epoch if
    /// no survivor takes over, so the next drill can have the same. The lock keeps steps from
    /// overlapping.
    last_step: Mutex<Option<(String, u64)>>,
}

impl Drills {
    pub(crate) fn new(cx: Arc<Context>) -> Self {
        Drills {
            members: Members::new(cx.clone()),
            cx,
            host: OnceLock::new(),
            last_step: Mutex::default(),
        }
    }

    /// Enables drills on this node.
    pub fn attach(&self, host: Arc<dyn DrillHost>) {
        self.host.get_or_init(|| host);
    }

    fn host(&self) -> Result<Arc<dyn DrillHost>, RequestError> {
        let missing = || RequestError::unimplemented("this agent does not support drills");
        self.host.get().cloned().ok_or_else(missing)
    }

    pub(crate) async fn drill_survey(
        &self,
        r: pb::DrillSurveyRequest,
    ) -> Result<pb::DrillSurveyReply, RequestError> {
        let cx = &self.cx;
        let action = if r.quick { "inspect-quick" } else { "inspect" };
        let nodes = self.members().into_iter().map(|member| async move {
            let mut node = match self.ask(&member, action, "", 0).await {
                Ok(reply) => reply.node.unwrap_or_default(),
                Err(error) => pb::DrillNode {
                    error,
                    ..pb::DrillNode::default()
                },
            };
            let id = member.id;
            if id != cx.member.id {
                let able = cx.driver.ask(move |c| c.may_take_over(id)).await;
                node.cannot_own = match able {
                    Some(Ok(())) => String::new(),
                    Some(Err(why)) => exclusion_reason(&why),
                    None => "the leader is stopping".to_owned(),
                };
                node.carries_over = self.carries_over(id).await;
            }
            node.name = member.name;
            node
        });
        let nodes = join_all(nodes).await;
        let epoch = self.owned_epoch().await;
        Ok(pb::DrillSurveyReply {
            nodes,
            owner: epoch.map(|_| cx.member.name.clone()).unwrap_or_default(),
            epoch: epoch.unwrap_or_default(),
            failover_timeout_ms: millis(cx.consensus.grant_length()),
            survivor_takeover_ms: self.survivor_takeover().map_or(0, millis),
            follow_within_ms: millis(route_delay_max(&cx.consensus.facts().config)),
        })
    }

    pub(crate) async fn drill_step(
        &self,
        r: pb::DrillStepRequest,
    ) -> Result<pb::DrillStepReply, RequestError> {
        let (cx, host) = (&self.cx, self.host()?);
        let fault = Fault::from_word(&r.fault).ok_or_else(|| {
            let text = format!("unknown fault {:?}: use handover, suspend or kill", r.fault);
            RequestError::invalid_argument(text)
        })?;
        self.check_lock(&r.drill)?;
        let mut last_step = self.last_step.lock().await;
        let started = pb::DrillStepReply {
            started: true,
            observations: Vec::new(),
        };
        let this_step = Some((r.drill.clone(), r.epoch));
        if *last_step == this_step {
            return Ok(started);
        }
        self.check_redundancy(r.epoch).await?;
        self.await_links().await?;
        let own = host.clone().inspect(fault != Fault::Kill).await;
        let (me, length) = (&cx.member.name, Duration::from_millis(own.suspension_ms));
        let (obstacle, what) = match fault {
            Fault::Handover => {
                let to = cx.find_member(&r.to)?.name;
                let obstacle = if to == *me {
                    "it is its own successor"
                } else {
                    ""
                };
                (obstacle, format!("handing the VIP over from {me} to {to}"))
            }
            Fault::Suspend => (
                own.cannot_suspend.as_str(),
                format!("suspending the agent of {me} for {length:?}"),
            ),
            Fault::Kill => (
                own.cannot_kill.as_str(),
                format!("killing the agent of {me}"),
            ),
        };
        if !obstacle.is_empty() {
            let text = format!("the step `{}` is not possible on {me}: {obstacle}", r.fault);
            return Err(RequestError::failed_precondition(text));
        }
        let hold = match fault {
            Fault::Handover => {
                let to = cx.find_member(&r.to)?.id;
                self.carries_over(to).await
            }
            Fault::Suspend | Fault::Kill => false,
        };
        let action = if hold { "watch-hold" } else { "watch" };
        let observations = self.observe(action, &r.drill, r.epoch).await;
        if !is_steady(&observations, me) {
            return Ok(pb::DrillStepReply {
                started: false,
                observations: self.observe("collect", &r.drill, r.epoch).await,
            });
        }
        // Starting the observers took time, in which a node may have failed.
        self.check_redundancy(r.epoch).await?;
        self.audit(&r.by, what).await?;
        match fault {
            Fault::Handover => {
                let request = pb::MoveLeaderRequest {
                    to: r.to,
                    by: r.by,
                    ..pb::MoveLeaderRequest::default()
                };
                move_leader(cx, request).await?;
            }
            Fault::Suspend => host.suspend(Epoch(r.epoch), length),
            Fault::Kill => host.kill(),
        }
        *last_step = this_step;
        Ok(started)
    }

    pub(crate) async fn drill_result(
        &self,
        r: pb::DrillResultRequest,
    ) -> Result<pb::DrillResultReply, RequestError> {
        self.check_lock(&r.drill)?;
        let mut members = self.members();
        let collected = members
            .iter()
            .map(|m| self.ask_observer(m, "collect", &r.drill, r.epoch));
        let observations = join_all(collected).await;
        let me = &self.cx.member;
        let what = format!("testing the ports and a transfer on {}", me.name);
        self.audit(&r.by, what).await?;
        members.retain(|member| member.id != me.id);
        let mut errors = Vec::new();
        let mut check = None;
        for member in members {
            let reply = self.ask(&member, "check", &r.drill, r.epoch).await;
            match reply.map(|reply| reply.check.unwrap_or_default()) {
                Ok(done) if done.error.is_empty() => {
                    check = Some(done);
                    break;
                }
                Ok(pb::DrillCheck { error, .. }) | Err(error) => {
                    errors.push(format!("{}: {error}", member.name));
                }
            }
        }
        let mut check = check.unwrap_or_else(|| pb::DrillCheck {
            error: errors.join("; "),
            ..pb::DrillCheck::default()
        });
        // Windows Firewall suppresses the reset with which an unused port in a range passes elsewhere.
        // The list comes from a peer, so the lease thread gets one parsed address at a time.
        for port in std::mem::take(&mut check.ports) {
            if let Ok(at) = port.address.parse()
                && self.cx.driver.ask(move |c| c.is_unused_in_range(at)).await == Some(true)
            {
                continue;
            }
            check.ports.push(port);
        }
        Ok(pb::DrillResultReply {
            owner: me.name.clone(),
            observations,
            check: Some(check),
        })
    }

    /// Handles the leader's request. Only a running drill may make this node send probes.
    pub(crate) async fn drill_on_node(
        &self,
        r: pb::DrillOnNodeRequest,
    ) -> Result<pb::DrillOnNodeReply, RequestError> {
        let (host, epoch) = (self.host()?, Epoch(r.epoch));
        let mut reply = pb::DrillOnNodeReply::default();
        match r.action.as_str() {
            "inspect" => reply.node = Some(host.inspect(false).await),
            "inspect-quick" => reply.node = Some(host.inspect(true).await),
            "collect" => reply.observation = Some(host.collect(epoch).await),
            action @ ("watch" | "watch-hold") => {
                self.await_lock(&r.drill).await?;
                reply.observation = Some(host.watch(epoch, action == "watch-hold").await);
            }
            "check" => {
                self.await_lock(&r.drill).await?;
                reply.check = Some(host.check().await);
            }
            other => {
                let text =
                    format!("unknown drill action {other:?}: run the same release on all nodes");
                return Err(RequestError::invalid_argument(text));
            }
        }
        Ok(reply)
    }

    fn members(&self) -> Vec<Member> {
        let facts = self.cx.consensus.facts();
        let mut members: Vec<Member> = facts.members.values().cloned().collect();
        members.sort_by(|a, b| a.name.cmp(&b.name));
        members
    }

    async fn ask(
        &self,
        member: &Member,
        action: &str,
        drill: &str,
        epoch: u64,
    ) -> Result<pb::DrillOnNodeReply, String> {
        let request = pb::DrillOnNodeRequest {
            action: action.to_owned(),
            drill: drill.to_owned(),
            epoch,
        };
        if member.id == self.cx.member.id {
            return self.drill_on_node(request).await.map_err(|e| e.text);
        }
        let within = match action {
            "check" => CHECK_WITHIN,
            _ => MEMBER_WITHIN,
        };
        let reply = self.members.call(member.id, "DrillOnNode", request, within);
        reply.await.map_err(|error| error.to_string())
    }

    async fn ask_observer(
        &self,
        member: &Member,
        action: &str,
        drill: &str,
        epoch: u64,
    ) -> pb::DrillObservation {
        let mut seen = match self.ask(member, action, drill, epoch).await {
            Ok(reply) => reply.observation.unwrap_or_default(),
            Err(error) => pb::DrillObservation {
                errors: vec![error],
                ..pb::DrillObservation::default()
            },
        };
        seen.node.clone_from(&member.name);
        seen
    }

    /// Asks all other members.
    async fn observe(&self, action: &str, drill: &str, epoch: u64) -> Vec<pb::DrillObservation> {
        let members = self.members();
        let others = members.iter().filter(|m| m.id != self.cx.member.id);
        join_all(others.map(|m| self.ask_observer(m, action, drill, epoch))).await
    }

    async fn audit(&self, by: &str, what: String) -> Result<(), RequestError> {
        let note = Command::Record(TypedEvent::Drill { step: what });
        self.cx.propose(by, note).await.map(drop)
    }

    /// Whether the proxy's connections should survive a handover to `to`.
    async fn carries_over(&self, to: NodeId) -> bool {
        let applies = self.cx.driver.ask(move |c| c.check_carry_over(to).is_ok());
        applies.await == Some(true)
    }

    fn survivor_takeover(&self) -> Option<Duration> {
        let consensus = &self.cx.consensus;
        survivor_takeover(&consensus.facts(), consensus.grant_length())
    }

    async fn owned_epoch(&self) -> Option<u64> {
        let epoch = self.cx.driver.ask(|c| c.holding().map(|h| h.epoch.0));
        epoch.await.flatten()
    }

    fn check_lock(&self, drill: &str) -> Result<(), RequestError> {
        let (facts, now) = (self.cx.consensus.facts(), self.cx.env.clock.wall());
        let lock = facts.maintenance.as_ref();
        let is_held = lock.is_some_and(|lock| lock.owner == drill && lock.expires > now);
        if is_held && initial_owner(drill).is_some() {
            return Ok(());
        }
        let text = "the drill does not hold the maintenance lock: run `ha-cli drill` again";
        Err(RequestError::failed_precondition(text))
    }

    /// Ignores the lock's expiry, because the clocks of the nodes may differ.
    async fn await_lock(&self, drill: &str) -> Result<(), RequestError> {
        let clock = &self.cx.env.clock;
        let deadline = clock.now() + LOCK_WITHIN;
        while clock.now() < deadline {
            let facts = self.cx.consensus.facts();
            let lock = facts.maintenance.as_ref();
            if lock.is_some_and(|lock| lock.owner == drill) && initial_owner(drill).is_some() {
                return Ok(());
            }
            clock.sleep(LOCK_POLL).await;
        }
        self.check_lock(drill)
    }

    /// The fault tolerance counts only the links to the leader. To elect another, the standbys must
    /// also reach each other.
    async fn await_links(&self) -> Result<(), RequestError> {
        let (cx, clock) = (&self.cx, &self.cx.env.clock);
        let deadline = clock.now() + LINKS_WITHIN;
        loop {
            let reports = cx.controller_status(clock.now()).await?.reports;
            let Some(link) = broken_link(&reports, cx.member.id) else {
                return Ok(());
            };
            if clock.now() >= deadline {
                let [from, to] = link.map(|node| cx.consensus.facts().node_name(node));
                return Err(RequestError::failed_precondition(format!(
                    "the drill step is refused: {from} cannot reach {to}, so losing {} could cost the quorum; check the network and the firewalls between them",
                    cx.member.name
                )));
            }
            clock.sleep(LINKS_POLL).await;
        }
    }

    /// Checks that this node owns the VIP in `epoch`, and that the cluster can lose it.
    async fn check_redundancy(&self, epoch: u64) -> Result<(), RequestError> {
        let cx = &self.cx;
        if self.owned_epoch().await != Some(epoch) {
            let text = format!("the VIP has moved since epoch {epoch}: see `ha-cli failovers`");
            return Err(RequestError::failed_precondition(text));
        }
        let status = cx.controller_status(cx.env.clock.now()).await?;
        let me = &cx.member.name;
        let problem = if status
            .fault_tolerance
            .as_ref()
            .is_none_or(|e| e.deaths == 0)
        {
            format!("the fault tolerance is 0, so losing {me} would cause an outage")
        } else if status
            .fault_tolerance
            .as_ref()
            .is_some_and(|e| e.deaths == e.without_quorum)
            && self.survivor_takeover().is_none()
        {
            format!("losing {me} would cost the quorum")
        } else if status.successor.is_none() {
            format!("no node is ready to take the VIP over from {me}")
        } else {
            return Ok(());
        };
        let text = format!("the drill step is refused: {problem}; see `ha-cli status`");
        Err(RequestError::failed_precondition(text))
    }
}

/// A standby, and another standby that does not answer its pings.
fn broken_link(reports: &BTreeMap<NodeId, NodeReport>, leader: NodeId) -> Option<[NodeId; 2]> {
    let mut standbys = reports.iter().filter(|(node, _)| **node != leader);
    standbys.find_map(|(from, report)| {
        let to = report.unheard.iter().find(|to| **to != leader)?;
        Some([*from, *to])
    })
}

/// Whether an observer reaches `owner` through the VIP, and none has seen two machines answer.
fn is_steady(observations: &[pb::DrillObservation], owner: &str) -> bool {
    let mut timelines = observations.iter().flat_map(|seen| &seen.timelines);
    let reaches =
        |t: &pb::DrillTimeline| t.protocol == "tcp" && t.runs.iter().any(|r| r.from == owner);
    timelines.clone().all(|t| t.runs.len() <= 1) && timelines.any(reaches)
}

/// Why the drill has no steps for a node. A learner may stay one, so waiting is no remedy.
fn exclusion_reason(why: &TakeoverRefusal) -> String {
    match why {
        TakeoverRefusal::NotVoter { name } => {
            format!("{name} is a learner, and a drill tests only voters")
        }
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(protocol: &str, from: &[&str]) -> pb::DrillObservation {
        let run = |from: &&str| pb::DrillRun {
            from: (*from).to_owned(),
            ..pb::DrillRun::default()
        };
        pb::DrillObservation {
            timelines: vec![pb::DrillTimeline {
                protocol: protocol.to_owned(),
                runs: from.iter().map(run).collect(),
                ..pb::DrillTimeline::default()
            }],
            ..pb::DrillObservation::default()
        }
    }

    #[test]
    fn a_learner_is_excluded_without_advice_to_wait() {
        let why = TakeoverRefusal::NotVoter { name: "d".into() };
        assert_eq!(
            exclusion_reason(&why),
            "d is a learner, and a drill tests only voters"
        );
    }

    #[test]
    fn a_fault_needs_standbys_that_reach_each_other() {
        let [a, b, c] = [1, 2, 3].map(NodeId::from_random);
        let report = NodeReport {
            unheard: [c].into(),
            ..NodeReport::default()
        };
        let reports = BTreeMap::from([(b, report)]);
        assert_eq!(broken_link(&reports, a), Some([b, c]));
        // Such reports date from before the election.
        assert_eq!(broken_link(&reports, b), None);
        assert_eq!(broken_link(&reports, c), None);
    }

    #[test]
    fn a_fault_needs_an_observer_that_reaches_the_only_owner() {
        assert!(is_steady(&[seen("tcp", &["a"]), seen("tcp", &[])], "a"));
        assert!(!is_steady(&[seen("tcp", &[]), seen("arp", &["a"])], "a"));
        assert!(!is_steady(&[seen("tcp", &["b"])], "a"));
        assert!(!is_steady(
            &[seen("tcp", &["a"]), seen("arp", &["x", "y"])],
            "a"
        ));
    }
}
