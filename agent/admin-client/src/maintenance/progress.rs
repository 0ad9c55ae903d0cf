//! Says how far an operation is, from one status.

use super::scope::is_drained_by;
use super::{Action, Operation, isolation};
use crate::health::{is_healthy, state_of};
use crate::states::{enforced_usability, of_awaited};
use ha_core::routing::usability::Usability;
use ha_proto::control::{ApplicationStatus, DrainEnd, MaintainProgress, ServerStatus};
use ha_proto::{AdminMode, ApplicationState, ServerDetail, open_sessions};

/// The values of [`MaintainProgress::phase`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The status is not the leader's, so its session counts prove nothing.
    Unknown,
    InService,
    PartlyInService,
    Draining,
    /// The servers are empty, but the node finishes sessions as a former VIP owner.
    Finishing,
    /// The servers are empty, but the node still owns the VIP.
    OwnsVip,
    /// The servers are empty, but the cluster would lose its quorum without the node.
    NeededForQuorum,
    Empty,
    /// The target is ready, but its agent or a server is not up yet.
    Returning,
}

impl Phase {
    const WORDS: [(Self, &str); 9] = [
        (Self::Unknown, "unknown"),
        (Self::InService, "in_service"),
        (Self::PartlyInService, "partly_in_service"),
        (Self::Draining, "draining"),
        (Self::Finishing, "finishing"),
        (Self::OwnsVip, "owns_vip"),
        (Self::NeededForQuorum, "needed_for_quorum"),
        (Self::Empty, "empty"),
        (Self::Returning, "returning"),
    ];

    pub fn word(self) -> &'static str {
        let found = Self::WORDS.iter().find(|(known, _)| *known == self);
        found.map_or("", |(_, word)| word)
    }

    pub fn of(progress: &MaintainProgress) -> Phase {
        let found = Self::WORDS.iter().find(|(_, word)| *word == progress.phase);
        found.map_or(Self::Unknown, |(phase, _)| *phase)
    }
}

/// The values of [`MaintainProgress::outcome`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Running,
    Done,
    Cancelled,
    /// Only a deadline can end the drain of a receive-only server.
    Endless,
}

impl Outcome {
    const fn word(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Done => "done",
            Self::Cancelled => "cancelled",
            Self::Endless => "endless",
        }
    }

    pub fn of(progress: &MaintainProgress) -> Outcome {
        let mut ends = [Self::Done, Self::Cancelled, Self::Endless].into_iter();
        ends.find(|end| end.word() == progress.outcome)
            .unwrap_or(Self::Running)
    }
}

impl<'a> Operation<'a> {
    pub(super) fn progress(&self) -> MaintainProgress {
        let servers = self.scope.servers.iter();
        let serving = self.application().filter(|a| a.serves);
        let uncounted = servers.clone().filter(|s| s.uncounted().is_some());
        let mut progress = MaintainProgress {
            sessions: servers.map(|s| s.sessions).sum(),
            uncounted: uncounted.map(|s| s.path()).collect(),
            deadline_ms: self.deadline_ms(),
            was_cut: self.ends().any(|end| end.end == "deadline"),
            serves: serving.is_some(),
            awaited: self.awaited(),
            ..MaintainProgress::default()
        };
        match serving.map(|application| application.connections) {
            Some(Some(open)) => progress.sessions += open,
            Some(None) => progress.uncounted.push(self.scope.name.clone()),
            None => {}
        }
        let phase = self.phase(&progress);
        progress.outcome = self.outcome(phase, &progress).word().to_owned();
        progress.text = self.describe(phase, &progress);
        progress.phase = phase.word().to_owned();
        progress
    }

    fn phase(&self, progress: &MaintainProgress) -> Phase {
        let status = self.status;
        let scope = &self.scope;
        let is_back = match self.action.returns() {
            true => self.parts_to_return().is_empty(),
            false => self.states().all(|state| !state.is_out()),
        };
        let is_from_leader = status.cut_off.is_empty() && status.answered_by == status.leader;
        // A new leader may not have applied the change yet.
        let lags = self
            .request
            .started
            .as_ref()
            .is_some_and(|s| scope.order() < s.order);
        // A survivor can return a machine, but cannot empty one.
        if lags || !(is_from_leader || (status.is_from_survivor() && is_back)) {
            return Phase::Unknown;
        }
        if is_back {
            return match progress.awaited.is_empty() {
                true => Phase::InService,
                false if self.obstacle_to_return().is_some() => Phase::Unknown,
                false => Phase::Returning,
            };
        }
        if self.states().any(|state| !state.is_out()) {
            return Phase::PartlyInService;
        }
        if self.is_draining(progress) {
            return Phase::Draining;
        }
        let Some(node) = scope.node.filter(|_| self.action.frees_machine()) else {
            return Phase::Empty;
        };
        let mut critical = status.endures.iter().flat_map(|e| &e.critical);
        if status.holder == node.name {
            Phase::OwnsVip
        } else if node.carried_sessions > 0 || status.carried_sessions_pending {
            Phase::Finishing
        } else if self.action != Action::Restart && critical.any(|name| *name == node.name) {
            Phase::NeededForQuorum
        } else {
            Phase::Empty
        }
    }

    fn states(&self) -> impl Iterator<Item = AdminMode> {
        let parts = self.scope.parts.iter();
        parts.flat_map(|part| part.states.iter().copied())
    }

    /// A drain ends only after it has stopped admitting clients and has counted once more.
    fn is_draining(&self, progress: &MaintainProgress) -> bool {
        let scope = &self.scope;
        let next_state = match self.action {
            Action::Drain => self.request.then.as_str(),
            Action::Maintenance | Action::Patch | Action::Window => "maintenance",
            _ => "",
        };
        let awaits_state = match next_state {
            "" => false,
            "ready" => true,
            _ => self.states().any(|state| state != AdminMode::Maintenance),
        };
        awaits_state
            || progress.sessions > 0
            || progress.deadline_ms > 0
            || scope.node.is_some_and(|node| node.drain_runs)
            || self.application().is_some_and(ApplicationStatus::may_serve)
            || scope.servers.iter().any(|s| {
                let is_pending = !s.is_count_settled() && !is_past_deadline(s, progress);
                (s.drain_runs && s.admin() == AdminMode::Drain) || is_pending
            })
    }

    fn outcome(&self, phase: Phase, progress: &MaintainProgress) -> Outcome {
        let is_endless = |s: &ServerStatus| {
            let is_receive_only = s.direct.as_ref().is_some_and(|d| d.receive_only);
            is_receive_only && s.uncounted().is_some() && !is_past_deadline(s, progress)
        };
        match phase {
            Phase::Unknown => Outcome::Running,
            Phase::InService if self.action.returns() => Outcome::Done,
            Phase::Returning if self.action.returns() => Outcome::Running,
            _ if self.action.returns() => Outcome::Cancelled,
            Phase::InService | Phase::Returning | Phase::PartlyInService => {
                self.outcome_of_ready_parts(progress)
            }
            Phase::Empty => Outcome::Done,
            Phase::Draining
                if progress.deadline_ms == 0
                    && self.scope.servers.iter().any(|s| is_endless(s)) =>
            {
                Outcome::Endless
            }
            _ => Outcome::Running,
        }
    }

    /// A part is ready although the action takes it out. Only the end of its drain excuses that.
    fn outcome_of_ready_parts(&self, progress: &MaintainProgress) -> Outcome {
        let has_ended = |name: &String| self.ends().any(|end| end.targets.contains(name));
        let parts = self.scope.parts.iter();
        let mut members = parts.flat_map(|part| part.members.iter().zip(&part.states));
        if self.request.then != "ready" || members.any(|(name, s)| !s.is_out() && !has_ended(name))
        {
            Outcome::Cancelled
        } else if progress.serves || self.states().any(|state| state == AdminMode::Drain) {
            Outcome::Running
        } else {
            Outcome::Done
        }
    }

    /// The ends of this operation's drains.
    fn ends(&self) -> impl Iterator<Item = &DrainEnd> {
        let began_ms = self.request.started.as_ref().map_or(0, |s| s.began_ms);
        let is_member = |name| self.scope.parts.iter().any(|p| p.members.contains(name));
        let ends = self.status.ended_drains.iter();
        ends.filter(move |end| {
            began_ms > 0 && end.began_ms >= began_ms && end.targets.iter().any(is_member)
        })
    }

    fn deadline_ms(&self) -> u64 {
        let draining = self
            .scope
            .servers
            .iter()
            .filter(|s| s.admin() == AdminMode::Drain);
        let of_node = self.scope.node.map(|node| node.deadline_ms);
        draining
            .map(|s| s.deadline_ms)
            .chain(of_node)
            .max()
            .unwrap_or(0)
    }

    pub(super) fn application(&self) -> Option<&'a ApplicationStatus> {
        self.scope.node?.application.as_ref()
    }

    /// Why it is futile to wait on the responding node. A failover-only cluster has no VIP until
    /// the awaited application has started.
    fn obstacle_to_return(&self) -> Option<String> {
        isolation(self.status).filter(|_| !self.status.failover_only)
    }

    fn describe(&self, phase: Phase, progress: &MaintainProgress) -> String {
        let name = &self.scope.name;
        let state = match phase {
            Phase::Unknown => match self.obstacle_to_return() {
                Some(why) => return why,
                None => "is in an unknown state, because the leader does not answer".to_owned(),
            },
            Phase::InService => {
                let out = self.scope.servers.iter().filter(|s| self.stays_out(s));
                match Vec::from_iter(out.map(|s| s.path())).join(", ").as_str() {
                    "" => "is in service".to_owned(),
                    out => format!("is in service, except for {out}"),
                }
            }
            Phase::PartlyInService => "is partly in service".to_owned(),
            Phase::Draining | Phase::Finishing => self.describe_drain(progress),
            Phase::OwnsVip => "is empty, but still owns the virtual IP".to_owned(),
            Phase::NeededForQuorum => {
                "is empty, but do not stop it: the cluster needs it for quorum".to_owned()
            }
            Phase::Empty if self.action.frees_machine() => "is empty and can be patched".to_owned(),
            Phase::Empty if self.states().all(|state| state == AdminMode::Maintenance) => {
                "is in maintenance".to_owned()
            }
            Phase::Empty if !self.action.returns() || progress.awaited.is_empty() => {
                "is drained".to_owned()
            }
            Phase::Empty | Phase::Returning => {
                format!("is waiting for {}", progress.awaited.join(", "))
            }
        };
        format!("{name} {state}")
    }

    fn describe_drain(&self, progress: &MaintainProgress) -> String {
        if let Some(application) = self.application().filter(|a| a.serves) {
            return format!("still serves the clients: {}", application.detail);
        }
        let is_partial = self.status.carried_sessions_pending || !progress.uncounted.is_empty();
        let open = open_sessions(progress.sessions, is_partial);
        let mut text = format!("is draining; open sessions: {open}");
        if let Some(carried @ 1..) = self.scope.node.map(|node| node.carried_sessions) {
            text += &format!("; sessions that still pass through it: {carried}");
        }
        let mut servers = self.scope.servers.iter();
        if let Some((server, why)) = servers.find_map(|s| Some((s.path(), s.uncounted()?))) {
            text += &format!("; the connections of {server} cannot be counted because {why}");
        }
        text
    }

    /// The parts of the target that do not work yet.
    fn awaited(&self) -> Vec<String> {
        let status = self.status;
        let ignored = self
            .request
            .started
            .as_ref()
            .map_or(&[][..], |s| &s.ignored);
        // A rolling restart goes on to the next node, which needs this one's vote.
        let is_rolling = !self.request.lock.is_empty();
        let agent = self.scope.node.filter(|node| match is_rolling {
            true => !is_healthy(status, node),
            false => !node.state().replicates(),
        });
        let mut awaited =
            Vec::from_iter(agent.map(|node| format!("its agent ({})", state_of(node))));
        if let Some(application) = self.application()
            && agent.is_none()
            && !application.is_settled()
            && !self.scope.machine.is_out()
            && !ignored.contains(&self.scope.name)
        {
            awaited.push(format!("its application ({})", application.describe()));
        }
        for server in &self.scope.servers {
            let is_awaited = match is_rolling && server.admin() == AdminMode::Drain {
                true => !passes_checks(server),
                false => !has_returned(server) && !self.stays_out(server),
            };
            if is_awaited && !ignored.contains(&server.path()) {
                let fault = server
                    .direct_problem()
                    .map_or_else(String::new, |p| format!("; {p}"));
                awaited.push(format!(
                    "{} ({}{fault})",
                    server.path(),
                    of_awaited(status, server)
                ));
            }
        }
        awaited
    }

    /// What a return need not wait for: it did not work before a restart, or is not the target.
    pub(super) fn ignored(&self) -> Vec<String> {
        let scope = &self.scope;
        let servers = scope.servers.iter();
        if self.action == Action::Restart {
            // A retry finds the drain of its first attempt, so the checks decide.
            let is_held =
                |s: &ServerStatus| s.own_admin().is_out() && !is_drained_by(self.request, s);
            let idle = servers.filter(|s| {
                is_held(s)
                    || s.admin() == AdminMode::Maintenance
                    || !passes_checks(s)
                    || enforced_usability(s).fails()
            });
            let failed = self
                .application()
                .filter(|a| a.is(ApplicationState::Failed));
            return idle
                .map(|s| s.path())
                .chain(failed.map(|_| scope.name.clone()))
                .collect();
        }
        if self.action != Action::Return || scope.named.is_empty() {
            return Vec::new();
        }
        let returned = self.parts_to_return();
        let returns = |name: &str| returned.iter().any(|part| part.target == name);
        let others = servers.filter(|s| !scope.named.contains(s) && !returns(&s.node));
        others
            .map(|s| s.path())
            .filter(|path| !returns(path))
            .collect()
    }

    /// Whether the server, or one that it tracks, is not meant to come up when its machine returns.
    /// A server that the target names must come up.
    pub(super) fn stays_out(&self, server: &ServerStatus) -> bool {
        let servers = &self.status.servers;
        let tracked_by = |tracker: &ServerStatus| match tracker.state().detail {
            ServerDetail::Via(path) => servers.iter().find(|s| s.path() == path),
            _ => None,
        };
        // The limit ends a cycle in a faulty reply.
        let mut tracked =
            std::iter::successors(tracked_by(server), |s| tracked_by(s)).take(servers.len());
        let is_held = server.is_held_out()
            || tracked.any(|s| s.is_held_out() || (s.is_passive() && s.has_returned()));
        is_held && !self.scope.named.contains(&server)
    }
}

/// Whether a drain has ended whose connections nobody could count, which takes a deadline.
fn is_past_deadline(server: &ServerStatus, progress: &MaintainProgress) -> bool {
    let was_patched = server.admin() == AdminMode::Maintenance && server.own_drain_ends;
    server.uncounted().is_some() && (progress.was_cut || was_patched)
}

fn has_returned(server: &ServerStatus) -> bool {
    let usability = enforced_usability(server);
    server.has_returned() && !usability.fails() && usability != Usability::Restarting
}

/// Whether a drained server would work if it returned.
fn passes_checks(server: &ServerStatus) -> bool {
    let state = server.state();
    !state.is_down() && state.detail != ServerDetail::Warmup && server.direct_problem().is_none()
}
