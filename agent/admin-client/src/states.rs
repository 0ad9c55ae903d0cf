//! The states of services, servers and nodes in plain words.

use ha_core::base::units::span;
use ha_core::control::conditions::ConditionKind;
use ha_core::model::check::HealthReason;
use ha_core::routing::usability::Usability;
use ha_proto::control::{
    ApplicationStatus, Condition, FailedService, FrontendStatus, NodeStatus, Offer, ServerStatus,
    Spread, StatusReply,
};
use ha_proto::{AdminMode, Machine, NodeState, ServerDetail, ServerMode, ServerState};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tone {
    Good,
    /// Out of service on purpose.
    Planned,
    Warning,
    Bad,
    Unknown,
}

impl Tone {
    pub const fn class(self) -> &'static str {
        match self {
            Tone::Good => "good",
            Tone::Planned => "planned",
            Tone::Warning => "warning",
            Tone::Bad => "bad",
            Tone::Unknown => "unknown",
        }
    }
}

/// A state as users read it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Label(pub Tone, pub &'static str);

const UNKNOWN: Label = Label(Tone::Unknown, "Unknown");

/// The backends behind a frontend: its own, or the members of its group.
pub fn backends<'a>(status: &'a StatusReply, frontend: &'a FrontendStatus) -> Vec<&'a str> {
    match status.groups.iter().find(|g| g.name == frontend.backend) {
        Some(group) => group.members.iter().map(|m| m.backend.as_str()).collect(),
        None => vec![&frontend.backend],
    }
}

/// The servers of each backend that has any. A loop over the services would otherwise scan all
/// servers for each one.
pub fn servers_by_backend(status: &StatusReply) -> BTreeMap<&str, Vec<&ServerStatus>> {
    let mut servers: BTreeMap<&str, Vec<&ServerStatus>> = BTreeMap::new();
    for server in &status.servers {
        servers.entry(&server.backend).or_default().push(server);
    }
    servers
}

pub fn has_condition(status: &StatusReply, kind: &str) -> bool {
    status.conditions.iter().any(|c| c.kind == kind)
}

/// Whether a server or a node has failed, or the cluster lacks its quorum. A rebalancing would stop,
/// or be refused.
pub fn has_fault(status: &StatusReply) -> bool {
    use ConditionKind::{NodeDown, ServerDown, ServerHung};
    let failures = [NodeDown, ServerDown, ServerHung].map(ConditionKind::word);
    let is_fault = |c: &Condition| {
        c.severity == "crit" || (c.severity == "warning" && failures.contains(&c.kind.as_str()))
    };
    !status.cut_off.is_empty() || status.conditions.iter().any(is_fault)
}

/// The actions of a node that restart its failed service.
pub fn restarts_of<'a>(
    offers: &'a [Offer],
    failed: &FailedService,
) -> impl Iterator<Item = &'a Offer> {
    let names_port = |offer: &&Offer| offer.ports.iter().any(|port| failed.ports.contains(port));
    offers.iter().filter(names_port)
}

/// The devices that are worth rebalancing now.
pub fn spread_to_offer(status: &StatusReply) -> Option<&Spread> {
    let uneven = status.spreads.iter().find(|s| s.deserves_offer());
    uneven.filter(|_| !has_fault(status))
}

pub fn of_virtual_ips(status: &StatusReply) -> Label {
    if !status.knows_owner() {
        UNKNOWN
    } else if status.holder.is_empty() || has_condition(status, "vip-down") {
        Label(Tone::Bad, "Down")
    } else if let Some(fault) = status
        .conditions
        .iter()
        .find(|c| c.kind == "vip-unreachable")
    {
        // Among several services, the fault may concern only one address or port.
        let is_only_service = status.virtual_ips.len() == 1 && status.frontends.is_empty();
        if is_only_service && fault.severity == "crit" {
            return Label(Tone::Bad, "Unreachable");
        }
        Label(Tone::Warning, "May be unreachable")
    } else {
        Label(Tone::Good, "Available")
    }
}

pub fn of_service(status: &StatusReply, frontend: &FrontendStatus) -> Label {
    match (frontend.status.as_str(), frontend.availability.as_str()) {
        _ if status.is_stale() => UNKNOWN,
        ("STOP" | "NO SERVER", _) | (_, "vip-down") => Label(Tone::Bad, "Down"),
        (_, "no-server") => Label(Tone::Bad, "Refuses new clients"),
        (_, "port-down") => Label(Tone::Bad, "A port is down"),
        (_, "hung") => Label(Tone::Bad, "Hung"),
        (_, "vip-unreachable") => Label(Tone::Bad, "Unreachable"),
        ("FULL", _) => Label(Tone::Warning, "At its connection limit"),
        // The owner still balances while only the check of a virtual IP fails on every node.
        (_, "available") if has_unfit_owner(status) => Label(Tone::Good, "Available"),
        _ => of_virtual_ips(status),
    }
}

/// Whether clients reach a VIP owner that has a known fault.
pub(crate) fn has_unfit_owner(status: &StatusReply) -> bool {
    !status.holder.is_empty()
        && has_condition(status, "vip-down")
        && !has_condition(status, "vip-unreachable")
}

pub fn of_node(status: &StatusReply, node: &NodeStatus) -> Label {
    use NodeState::*;
    match (node.state(), node.admin()) {
        (Unreachable, AdminMode::Maintenance) => Label(Tone::Planned, "Offline for maintenance"),
        (Unreachable, _) | (Leader | Follower | Learner | Reachable, AdminMode::Ready)
            if node.restarting =>
        {
            Label(Tone::Planned, "Restarting")
        }
        (Unreachable, _) => Label(Tone::Bad, "Unreachable"),
        (Fenced | Reverted, _) => Label(Tone::Bad, "Must rejoin"),
        (Detached, _) => Label(Tone::Bad, "Detached"),
        (_, AdminMode::Maintenance) => Label(Tone::Planned, "Maintenance"),
        (_, AdminMode::Drain) => Label(Tone::Planned, "Draining"),
        (Leader | Follower | Learner | Reachable, _) => Label(Tone::Good, "Online"),
        _ if node.name == status.answered_by => Label(Tone::Good, "Online"),
        _ => UNKNOWN,
    }
}

/// Translates HAProxy's status, such as `DOWN 1/2` or `MAINT (via a/b)`, into a state and a remark.
fn translate(status: &str) -> (Label, String) {
    use ServerDetail::{Changing, NotJoined, Unresolved, Via, Warmup};
    use ServerMode::*;
    use Tone::{Bad, Good, Planned, Warning};
    let ServerState { mode, detail, .. } = ServerState::parse(status);
    let (state, remark) = match (mode, detail) {
        // A new or returning server starts as `UP 1/3`.
        (Up, Changing(..)) => (Label(Good, "Up"), "is being checked"),
        (Up | Drain, Warmup) => (
            Label(Warning, "Warming up"),
            "already has clients, because no other server was usable",
        ),
        (Up, _) => (Label(Good, "Up"), ""),
        (Down, Changing(..)) => (Label(Warning, "Recovering"), "passes its check again"),
        (Down, Warmup) => (
            Label(Planned, "Warming up"),
            "passes its check, and gets clients after the warm-up",
        ),
        (Down, NotJoined) => (Label(Bad, "Down"), "its node has not joined the cluster"),
        (Down, _) => (Label(Bad, "Down"), ""),
        (Drain, _) => (Label(Planned, "Draining"), "gets no new clients"),
        (Maintenance, Unresolved) => (Label(Bad, "No address"), "its DNS name does not resolve"),
        (Maintenance, _) => (Label(Planned, "Maintenance"), ""),
        (Unchecked, _) => (Label(Good, "Not checked"), ""),
        (Unknown, _) => (UNKNOWN, status),
    };
    if let Via(tracked) = detail {
        return (state, format!("follows the state of {tracked}"));
    }
    (state, remark.to_owned())
}

pub fn is_node_lost(status: &StatusReply, server: &ServerStatus) -> bool {
    let mut nodes = status.nodes.iter();
    nodes.any(|n| n.name == server.node && n.state() == NodeState::Unreachable)
}

/// The leader's answer. A stale status, or a server that has just been added, has only a state.
pub fn usability(server: &ServerStatus) -> Usability {
    if let Some(answer) = Usability::from_word(&server.usability) {
        return answer;
    }
    let state = server.state();
    match state.mode {
        ServerMode::Up | ServerMode::Unchecked => Usability::Serving,
        ServerMode::Drain => Usability::StickyOnly,
        ServerMode::Down if state.detail == ServerDetail::Warmup => Usability::Warming,
        ServerMode::Down | ServerMode::Unknown => Usability::Down,
        ServerMode::Maintenance => Usability::TakenOut,
    }
}

/// The answer for a refusal or a wait.
pub fn enforced_usability(server: &ServerStatus) -> Usability {
    usability(server).for_guards(server.hang_enforced)
}

/// Whether the restart of its machine explains why a server takes no clients. A server that keeps
/// its clients, is warming up or was taken out by a user shows that instead.
pub fn is_restarting(status: &StatusReply, server: &ServerStatus) -> bool {
    use Usability::*;
    match usability(server) {
        Restarting => true,
        Suspect | Failing | Hung | Silent | DirectFault | Down
            if server.state().detail != ServerDetail::Forced =>
        {
            let nodes = status.nodes.iter().filter(|node| node.restarting);
            let mut machines = nodes.filter_map(|node| Machine::find(status, &node.name));
            machines.any(|machine| machine.servers.contains(&server))
        }
        _ => false,
    }
}

/// A server's last known state, and a remark.
pub fn last_known(status: &StatusReply, server: &ServerStatus) -> (Label, String) {
    use Tone::{Bad, Planned, Warning};
    let is_passive =
        server.is_passive() && server.admin() == AdminMode::Ready && !is_node_lost(status, server);
    let (label, remark) = match usability(server) {
        _ if is_restarting(status, server) => (
            Label(Planned, "Restarting"),
            "gets clients again after its machine has restarted",
        ),
        // Only a current check tells a passive application from a stopped one.
        _ if is_passive && server.state().is_stale => (Label(Planned, "Not active"), ""),
        _ if is_passive => (Label(Planned, "Passive"), "another server is active"),
        Usability::Failing => (
            Label(Warning, "Failing"),
            "failed a check or a connection, but clients still try it",
        ),
        Usability::Hung => (
            Label(Bad, "Hung"),
            "accepts connections, but does not answer",
        ),
        Usability::Silent => (Label(Bad, "Not answering"), "its machine is silent"),
        _ => return translate(&server.status),
    };
    (label, remark.to_owned())
}

pub fn of_server(status: &StatusReply, server: &ServerStatus) -> Label {
    match server.state().is_stale {
        true => UNKNOWN,
        false => last_known(status, server).0,
    }
}

/// Says how long a warm-up still lasts. Its last second is left out, because the leader repeats it
/// until the server's agent reports the end.
pub fn countdown(server: &ServerStatus) -> Option<String> {
    let is_running = server.state().detail == ServerDetail::Warmup && server.warmup_left_ms > 1000;
    is_running.then(|| format!("{} left", span(server.warmup_left_ms)))
}

/// The detail of an application without the check code at its end, such as `(L4CON)`.
pub fn application_note(application: &ApplicationStatus) -> &str {
    let detail = application.detail.as_str();
    let is_check_code = |code: &str| !HealthReason::from(code).summary().is_empty();
    match detail.strip_suffix(')').and_then(|d| d.rsplit_once(" (")) {
        Some((words, code)) if is_check_code(code) => words,
        _ => detail,
    }
}

/// The state of a server that a command waits for, as a part of a sentence.
pub fn of_awaited(status: &StatusReply, server: &ServerStatus) -> String {
    if usability(server).works() && server.state().is_changing() {
        return "being checked".to_owned();
    }
    of_server(status, server).1.to_lowercase()
}
