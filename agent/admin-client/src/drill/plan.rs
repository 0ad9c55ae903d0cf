//! Decides whether a drill may run, which steps it has, and in which order.

use ha_core::base::units::{count, span};
use ha_core::control::availability::port_of_subject;
use ha_core::control::conditions::ConditionKind;
use ha_core::control::drill::Fault;
use ha_proto::AdminMode;
use ha_proto::control::{Condition, DrillNode, DrillSurveyReply, StatusReply};
use serde::{Deserialize, Serialize};

use crate::health::{is_healthy, state_of};
use crate::states::{enforced_usability, of_server};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    pub node: String,
    pub fault: Fault,
    /// Why the step is not possible.
    pub skip: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Plan {
    pub initial_owner: String,
    /// The nodes that can own the VIP, beginning with the initial owner.
    pub owners: Vec<String>,
    /// In the order in which they run.
    pub steps: Vec<Step>,
    /// Why the other nodes have no steps.
    pub excluded: Vec<String>,
    failover_timeout_ms: u64,
    suspension_ms: u64,
    /// The expected downtime after a fault if the standby takes over as a survivor, or 0.
    #[serde(default)]
    pub(super) survivor_takeover_ms: u64,
    /// One of the owners is in native mode.
    #[serde(default)]
    pub(super) is_native: bool,
    /// Connections continue after a handover between any two of the owners.
    #[serde(default)]
    carries_over: bool,
    /// How long the network may need to follow a move, or 0 if no VIP is routed.
    #[serde(default)]
    pub(super) follow_within_ms: u64,
}

/// Why a drill cannot start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub message: String,
    /// The next step for the user; may be empty.
    pub remedy: &'static str,
    pub is_unknown_node: bool,
}

fn refused(why: String) -> Refusal {
    Refusal {
        message: format!("cannot start the drill: {why}"),
        remedy: "",
        is_unknown_node: false,
    }
}

/// Checks that the cluster is fit for a drill.
pub fn check_cluster(status: &StatusReply) -> Result<(), Refusal> {
    let remedy = "a drill needs a healthy cluster that can lose a node: see `ha-cli status`";
    match leader_problem(status).or_else(|| health_problem(status)) {
        Some(why) => Err(Refusal {
            remedy,
            ..refused(why)
        }),
        None => Ok(()),
    }
}

/// Why `status` is not the leader's.
pub(super) fn leader_problem(status: &StatusReply) -> Option<String> {
    let is_cut_off = status.leader.is_empty() || status.answered_by != status.leader;
    is_cut_off.then(|| format!("{} cannot reach the leader", status.answered_by))
}

/// Whether the condition is a hang in a backend without `avoid_hung`, which must refuse nothing.
/// With the key, a hang of all servers refuses a drill too, because a drill repairs nothing.
fn is_only_reported(status: &StatusReply, condition: &Condition) -> bool {
    let Some((path, _)) = port_of_subject(&condition.subject) else {
        return false;
    };
    condition.kind == ConditionKind::ServerHung.word()
        && !status
            .servers
            .iter()
            .any(|s| s.avoid_hung && s.path() == path)
}

/// The first reason why the cluster is not fit to lose its VIP owner. `status` is the leader's.
pub(super) fn health_problem(status: &StatusReply) -> Option<String> {
    if status.virtual_ips.is_empty() {
        return Some("the configuration has no virtual IP".to_owned());
    }
    if status.holder.is_empty() {
        return Some("no node owns the VIP".to_owned());
    }
    // These kinds do not affect a failover.
    let unrelated = ["backup-failed", "notify-failed", "mesh", "same"];
    let faults = status.conditions.iter().filter(|c| c.severity != "notice");
    let faults = faults.filter(|c| !unrelated.contains(&c.kind.as_str()));
    let faults = faults.filter(|c| !is_only_reported(status, c));
    // A fault of the segment comes first, because it explains the lack of redundancy.
    if let Some(condition) = faults.min_by_key(|c| c.kind != ConditionKind::SegmentFault.word()) {
        return Some(condition.text.clone());
    }
    for node in &status.nodes {
        if !is_healthy(status, node) {
            return Some(format!("{} is {}", node.name, state_of(node)));
        }
        if node.admin() != AdminMode::Ready {
            return Some(format!("{} is in the state {}", node.name, node.admin));
        }
    }
    // A drill stops no application, so a service may have a single server.
    match &status.endures {
        Some(tolerance) if !tolerance.weaknesses.is_empty() => None,
        Some(tolerance) if tolerance.deaths > 0 => {
            let loses_quorum = tolerance.deaths == tolerance.without_quorum;
            (loses_quorum && status.nodes.len() > 2)
                .then(|| "losing one node can cost the quorum".to_owned())
        }
        _ => Some("the fault tolerance is 0, so losing one node can cause an outage".to_owned()),
    }
}

/// The paths of the servers that accept no clients.
pub(super) fn idle_servers(status: &StatusReply) -> Vec<String> {
    let idle = status
        .servers
        .iter()
        .filter(|s| !enforced_usability(s).works());
    idle.map(|s| s.path()).collect()
}

/// A server that accepts no clients `now`, and was not `idle` before the drill.
pub(super) fn lost_server(idle: &[String], now: &StatusReply) -> Option<String> {
    let lost = now
        .servers
        .iter()
        .find(|s| !enforced_usability(s).works() && !idle.contains(&s.path()))?;
    Some(format!(
        "server {} is {}",
        lost.path(),
        of_server(now, lost).1.to_lowercase()
    ))
}

impl Plan {
    /// Plans the `faults` on the `named` nodes. An empty list stands for all.
    pub fn new(
        survey: &DrillSurveyReply,
        named: &[String],
        faults: &[Fault],
    ) -> Result<Plan, Refusal> {
        if let Some(node) = survey.nodes.iter().find(|n| !n.error.is_empty()) {
            return Err(refused(format!(
                "{} did not answer: {}",
                node.name, node.error
            )));
        }
        for name in named {
            let Some(node) = survey.nodes.iter().find(|n| n.name == *name) else {
                return Err(Refusal {
                    message: format!("node {name} not found"),
                    remedy: "run `ha-cli status` to list the names",
                    is_unknown_node: true,
                });
            };
            if !node.cannot_own.is_empty() {
                return Err(refused(node.cannot_own.clone()));
            }
        }
        let (mut owners, others): (Vec<_>, Vec<_>) =
            survey.nodes.iter().partition(|n| n.cannot_own.is_empty());
        let first = owners.iter().position(|n| n.name == survey.owner);
        owners.rotate_left(first.ok_or_else(|| refused("no node owns the VIP".to_owned()))?);
        if owners.len() < 2 {
            let mut reasons = vec![format!("only {} can own the VIP", survey.owner)];
            reasons.extend(others.iter().map(|n| n.cannot_own.clone()));
            return Err(refused(reasons.join("; ")));
        }
        let chosen = owners
            .iter()
            .filter(|n| named.is_empty() || named.contains(&n.name));
        let mut faults = faults.to_vec();
        // A restarted agent can give its leadership to a standby that cannot claim the VIP, and
        // that outage has no limit. A suspension finds such a standby first, and ends by itself.
        if survey.survivor_takeover_ms > 0 && faults.contains(&Fault::Kill) {
            faults.push(Fault::Suspend);
        }
        let mut steps = Vec::new();
        for node in chosen {
            let faults = Fault::ALL
                .into_iter()
                .filter(|f| faults.is_empty() || faults.contains(f));
            steps.extend(faults.map(|fault| Step {
                node: node.name.clone(),
                fault,
                skip: obstacle(survey, node, fault),
            }));
        }
        // The mildest fault comes first, and each handover brings the VIP to the next step's node.
        steps.sort_by_key(|step| step.fault);
        if let Some(Step {
            node,
            skip: Some(why),
            ..
        }) = steps.first()
            && steps.iter().all(|step| step.skip.is_some())
        {
            return Err(refused(format!("no step is possible; on {node}, {why}")));
        }
        Ok(Plan {
            initial_owner: survey.owner.clone(),
            is_native: owners.iter().any(|n| n.native),
            // The answer for each standby also covers the initial owner.
            carries_over: owners.iter().skip(1).all(|n| n.carries_over),
            suspension_ms: owners
                .iter()
                .map(|n| n.suspension_ms)
                .max()
                .unwrap_or_default(),
            owners: owners.iter().map(|n| n.name.clone()).collect(),
            steps,
            excluded: others.iter().map(|n| n.cannot_own.clone()).collect(),
            failover_timeout_ms: survey.failover_timeout_ms,
            survivor_takeover_ms: survey.survivor_takeover_ms,
            follow_within_ms: survey.follow_within_ms,
        })
    }

    /// The target of a handover from `node`. The handovers form a ring, so that every node is
    /// tested as the new owner.
    pub(super) fn successor(&self, node: &str) -> &str {
        let at = self.owners.iter().position(|owner| owner == node);
        at.and_then(|at| self.owners.get(at + 1))
            .unwrap_or(&self.initial_owner)
    }

    /// The steps that will run.
    pub fn possible_steps(&self) -> impl Iterator<Item = &Step> {
        self.steps.iter().filter(|step| step.skip.is_none())
    }

    /// What a step does, or why it is skipped.
    pub fn describe_step(&self, Step { node, fault, skip }: &Step) -> String {
        let seconds = self.suspension_ms as f64 / 1000.0;
        match (skip, fault) {
            (Some(why), _) => format!("{node}: skip the step `{}`: {why}", fault.word()),
            (_, Fault::Handover) => {
                format!("{node}: hand the VIP over to {}", self.successor(node))
            }
            (_, Fault::Suspend) => format!("{node}: suspend the agent for {seconds:.1} s"),
            (_, Fault::Kill) => {
                format!("{node}: kill the agent, which its service manager restarts")
            }
        }
    }

    pub fn heading(&self) -> String {
        format!(
            "The drill has {}",
            count(self.possible_steps().count() as u64, "step")
        )
    }

    /// The plan and its effects as plain text, for the confirmation.
    pub fn describe(&self, status: &StatusReply) -> Vec<String> {
        let mut lines = vec![format!("{}:", self.heading())];
        lines.extend(
            self.steps
                .iter()
                .map(|step| format!("  {}", self.describe_step(step))),
        );
        lines.extend(self.effects(status));
        lines
    }

    /// What the drill leaves out, and what clients will notice.
    pub fn effects(&self, status: &StatusReply) -> Vec<String> {
        let mut lines =
            Vec::from_iter(self.excluded.iter().map(|why| format!("Not tested: {why}")));
        let direct = status.frontends.iter().filter(|f| f.is_direct());
        let direct: Vec<&str> = direct.map(|f| f.name.as_str()).collect();
        if !direct.is_empty() {
            lines.push(format!(
                "The connections of the direct frontends ({}) pause during each step and then continue.",
                direct.join(", ")
            ));
        }
        let kind = if direct.is_empty() { "open" } else { "proxied" };
        let sessions = match self.is_native {
            true => "breaks all connections to it".to_owned(),
            false => format!(
                "resets all {kind} sessions (now {})",
                status.proxied_sessions()
            ),
        };
        if self.is_native {
            lines.push("During each step, the application gets five empty connections a second from each node in native mode.".to_owned());
        }
        if self.follow_within_ms > 0 {
            lines.push("After every move, a routed VIP is down until the route or the balancer has followed.".to_owned());
        }
        let cause = if self.carries_over {
            lines.push("Proxied TCP connections continue after a handover, if your network permits it. The step `handover` tests that.".to_owned());
            "Every suspension or kill"
        } else {
            "Every move of the VIP"
        };
        lines.extend([
            format!(
                "{cause} {sessions}, so print jobs in transit fail. The drill also moves the VIP between steps, and back to {} at the end.",
                self.initial_owner
            ),
            format!(
                "{} By default, email, Teams and Slack get one message with the result. Other channels get the usual alerts, marked as a drill.",
                self.expected_downtime()
            ),
        ]);
        lines
    }

    fn expected_downtime(&self) -> String {
        if self.survivor_takeover_ms == 0 {
            return format!(
                "After each suspension and kill, new connections wait for the failover timeout of {} and an election.",
                span(self.failover_timeout_ms)
            );
        }
        let expected = self.survivor_takeover_ms.div_ceil(1000);
        // A returning owner probes the segment first, for about as long as a survivor.
        let longest = (self.suspension_ms + self.survivor_takeover_ms).div_ceil(1000);
        format!(
            "After each suspension and kill, the VIP is down for about {expected} s, until the other server takes over without quorum. If the network prevents that, the VIP is down for about {longest} s, until its owner is back, and the drill stops."
        )
    }
}

fn obstacle(survey: &DrillSurveyReply, node: &DrillNode, fault: Fault) -> Option<String> {
    let mut others = survey.nodes.iter().filter(|n| n.name != node.name);
    if others.clone().all(|n| !n.cannot_observe.is_empty()) {
        let other = others.next()?;
        let (name, why) = (&other.name, &other.cannot_observe);
        return Some(format!("no other node can probe the VIP ({name}: {why})"));
    }
    let why = match fault {
        Fault::Handover => "",
        Fault::Suspend => &node.cannot_suspend,
        Fault::Kill if survey.survivor_takeover_ms > 0 && !node.cannot_suspend.is_empty() => {
            "on two servers, the step `suspend` must pass first"
        }
        Fault::Kill => &node.cannot_kill,
    };
    (!why.is_empty()).then(|| why.to_owned())
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use ha_proto::control::FrontendStatus;
    use ha_proto::control::{Condition, Endurance, NodeStatus, ServerStatus, VirtualIpStatus};

    pub fn survey() -> DrillSurveyReply {
        let node = |name: &str| DrillNode {
            name: name.to_owned(),
            ..DrillNode::default()
        };
        DrillSurveyReply {
            nodes: vec![node("a"), node("b"), node("c")],
            owner: "b".to_owned(),
            ..DrillSurveyReply::default()
        }
    }

    pub fn healthy() -> StatusReply {
        let node = |name: &str| NodeStatus {
            name: name.to_owned(),
            state: "follower".to_owned(),
            admin: "ready".to_owned(),
            ..NodeStatus::default()
        };
        StatusReply {
            holder: "a".to_owned(),
            nodes: vec![node("a"), node("b"), node("c")],
            virtual_ips: vec![VirtualIpStatus::default()],
            servers: vec![ServerStatus {
                status: "UP".to_owned(),
                ..ServerStatus::default()
            }],
            endures: Some(Endurance {
                deaths: 1,
                ..Endurance::default()
            }),
            ..StatusReply::default()
        }
    }

    fn refusal(survey: &DrillSurveyReply, named: &[&str], faults: &[Fault]) -> String {
        let named: Vec<String> = named.iter().map(|name| (*name).to_owned()).collect();
        Plan::new(survey, &named, faults).unwrap_err().message
    }

    #[test]
    fn every_node_suffers_every_fault_and_takes_over_once() {
        let plan = Plan::new(&survey(), &[], &[]).unwrap();
        assert_eq!(plan.steps.len(), 9);
        assert_eq!(
            ["b", "c", "a"].map(|node| plan.successor(node)),
            ["c", "a", "b"]
        );
        let order: String = plan.steps.iter().map(|step| step.node.as_str()).collect();
        assert_eq!(order, "bcabcabca");
        assert!(plan.steps.is_sorted_by_key(|step| step.fault));
    }

    #[test]
    fn the_plan_states_that_direct_connections_continue() {
        let status = |proxied: &str| {
            let frontend = |(forward, listeners): (&str, &str)| FrontendStatus {
                name: forward.to_owned(),
                forward: forward.to_owned(),
                listeners: listeners.to_owned(),
                ..FrontendStatus::default()
            };
            StatusReply {
                frontends: [("direct", "515"), ("proxy", proxied)].map(frontend).into(),
                sessions: 7,
                direct_sessions: 5,
                ..healthy()
            }
        };
        let mixed = status("631,udp/137");
        let text = Plan::new(&survey(), &[], &[])
            .unwrap()
            .describe(&mixed)
            .join("\n");
        for part in ["the direct frontends (direct)", "proxied sessions (now 2)"] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }

    #[test]
    fn the_plan_warns_of_every_move_unless_all_owners_carry_connections_over() {
        let mut survey = survey();
        for (standby, warning) in [(0, "move of the VIP resets"), (2, "or kill resets")] {
            survey.nodes[standby].carries_over = true;
            let plan = Plan::new(&survey, &[], &[]).unwrap();
            let text = plan.effects(&healthy()).join("\n");
            assert!(text.contains(warning), "{text}");
        }
    }

    #[test]
    fn impossible_steps_are_skipped_with_their_reason() {
        let mut survey = survey();
        survey.nodes[0].cannot_own = "a is a witness".to_owned();
        survey.nodes[2].cannot_kill = "no service".to_owned();
        let plan = Plan::new(&survey, &[], &[]).unwrap();
        assert_eq!(plan.owners, ["b", "c"]);
        let status = StatusReply {
            sessions: 7,
            ..healthy()
        };
        let text = plan.describe(&status).join("\n");
        for part in [
            "5 steps",
            "c: skip the step `kill`: no service",
            "a is a witness",
            "now 7",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
        assert!(refusal(&survey, &["c"], &[Fault::Kill]).contains("no service"));
        assert!(refusal(&survey, &["a"], &[]).contains("witness"));
        assert!(refusal(&survey, &["d"], &[]).contains("not found"));
    }

    #[test]
    fn a_drill_needs_two_owners_an_observer_and_every_node() {
        let changed = |change: fn(&mut DrillNode)| {
            let mut survey = survey();
            survey
                .nodes
                .iter_mut()
                .filter(|n| n.name != "b")
                .for_each(change);
            refusal(&survey, &["b"], &[])
        };
        assert!(changed(|n| n.cannot_own = "x".into()).contains("only b can own"));
        assert!(changed(|n| n.cannot_observe = "x".into()).contains("no other node can probe"));
        assert!(changed(|n| n.error = "x".into()).contains("a did not answer"));
    }

    #[test]
    fn only_a_healthy_and_redundant_cluster_is_drilled() {
        let problem = |change: fn(&mut StatusReply)| {
            let mut status = healthy();
            change(&mut status);
            health_problem(&status).or_else(|| lost_server(&idle_servers(&healthy()), &status))
        };
        fn condition(severity: &str) -> Condition {
            Condition {
                severity: severity.to_owned(),
                ..Condition::default()
            }
        }
        assert_eq!(problem(|s| s.conditions.push(condition("notice"))), None);
        let faults: [fn(&mut StatusReply); 8] = [
            |s| s.conditions.push(condition("warning")),
            |s| s.holder.clear(),
            |s| s.virtual_ips.clear(),
            |s| s.nodes[1].state = "unreachable".into(),
            |s| s.nodes[1].admin = "drain".into(),
            |s| s.endures = Some(Endurance::default()),
            |s| s.endures = None,
            |s| s.servers[0].status = "DOWN (warmup)".into(),
        ];
        for (index, fault) in faults.into_iter().enumerate() {
            assert!(problem(fault).is_some(), "fault {index}");
        }
    }

    #[test]
    fn only_two_servers_may_lose_their_quorum() {
        let mut status = healthy();
        status.endures.as_mut().unwrap().without_quorum = 1;
        assert!(health_problem(&status).unwrap().contains("cost the quorum"));
        status.nodes.pop();
        assert_eq!(health_problem(&status), None);
    }

    #[test]
    fn the_plan_states_the_downtime_with_and_without_a_survivor() {
        let mut survey = survey();
        survey.nodes.pop();
        survey.nodes[0].suspension_ms = 7000;
        survey.survivor_takeover_ms = 6000;
        let plan = Plan::new(&survey, &[], &[]).unwrap();
        let text = plan.effects(&healthy()).join("\n");
        for part in ["about 6 s", "about 13 s"] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }

    #[test]
    fn a_refusal_names_a_fault_of_the_segment_before_its_effects() {
        let cause = ConditionKind::SegmentFault.word();
        let mut status = healthy();
        status
            .conditions
            .extend(["no-redundancy", cause].map(|kind| Condition {
                kind: kind.to_owned(),
                text: kind.to_owned(),
                ..Condition::default()
            }));
        assert_eq!(health_problem(&status).unwrap(), cause);
    }

    #[test]
    fn on_two_servers_a_kill_needs_a_suspension_first() {
        let mut survey = survey();
        survey.nodes.pop();
        survey.survivor_takeover_ms = 6000;
        survey.nodes[0].cannot_suspend = "watchdog".to_owned();
        let plan = Plan::new(&survey, &[], &[Fault::Kill]).unwrap();
        let steps = Vec::from_iter(plan.possible_steps().map(|s| (s.node.as_str(), s.fault)));
        assert_eq!(steps, [("b", Fault::Suspend), ("b", Fault::Kill)]);
    }

    #[test]
    fn a_hang_prevents_a_drill_only_with_the_key() {
        let mut status = healthy();
        status.conditions.push(Condition {
            kind: ConditionKind::ServerHung.word().into(),
            subject: format!("{}:515", status.servers[0].path()),
            severity: "warning".into(),
            ..Condition::default()
        });
        assert_eq!(health_problem(&status), None);
        status.servers[0].avoid_hung = true;
        assert!(health_problem(&status).is_some());
    }
}
