//! Admits the repairs that nodes request for their own services. Each is an incident with one run.
//!
//! The log orders the requests, so that two nodes never restart at once, and the count of attempts
//! outlasts a restart of the agent.

use super::command::{AdminTarget, CommandResult, Outcome, Rejection};
use super::events::EventKind;
use super::events::filter::REPAIR;
use super::incidents::{Incident, IncidentState, ManualRun, START_TIMEOUT};
use super::{Facts, placement, plain};
use crate::base::id::NodeId;
use crate::base::time::Timestamp;
use crate::model::AdminState;
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;

/// A service gets [`ATTEMPTS_MAX`] repairs within this time.
pub(super) const ATTEMPTS_WINDOW: Duration = Duration::from_hours(1);
const ATTEMPTS_MAX: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum ServiceFault {
    Crashed,
    Hung,
}

/// Why a node runs an action by itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Repair {
    /// The name of the service, or of an action that has a command instead.
    pub service: String,
    pub fault: ServiceFault,
}

impl Repair {
    /// The incident's event.
    const fn word(&self) -> &'static str {
        match self.fault {
            ServiceFault::Crashed => "service-crashed",
            ServiceFault::Hung => "service-hung",
        }
    }
}

impl Incident {
    /// Whether this repair was refused, because the service had had all its attempts.
    pub const fn is_abandoned_repair(&self) -> bool {
        self.repair.is_some() && self.turn.is_none() && matches!(self.stands, IncidentState::Failed)
    }

    /// Says what has failed, what the agent has done and whether that has worked. `None` unless a
    /// repair has had a result.
    pub fn repair_report(&self) -> Option<String> {
        let Repair { service, fault } = self.repair.as_ref()?;
        let (failed, done) = match fault {
            ServiceFault::Crashed => ("crashed", "started"),
            ServiceFault::Hung => ("stopped answering", "restarted"),
        };
        let result = match self.stands {
            _ if self.is_abandoned_repair() => {
                "The agent has given up after two repairs within an hour".to_owned()
            }
            _ if !self.touched => return None,
            IncidentState::Done => format!("The agent has {done} it, and it runs again"),
            IncidentState::Failed => format!("The agent could not repair it ({})", self.result),
            IncidentState::Unknown => {
                format!("The result of its repair is unknown ({})", self.result)
            }
            IncidentState::Waits | IncidentState::Runs | IncidentState::Dropped => return None,
        };
        let node = &self.cause.name;
        Some(format!("{service} on {node} has {failed}. {result}"))
    }
}

impl Facts {
    /// The repairs of one service within the last hour, and an abandoned one of any age.
    pub fn repairs_of(
        &self,
        node: NodeId,
        service: &str,
    ) -> impl Iterator<Item = (u64, &Incident)> {
        let open = self.incidents.open.iter().map(|(number, i)| (*number, i));
        open.filter(move |(_, i)| {
            i.repair
                .as_ref()
                .is_some_and(|repair| repair.service == service)
                && i.manual.as_ref().is_some_and(|run| run.node == node)
        })
    }

    /// Whether a request for this repair would be recorded now.
    pub fn admits_repair(&self, node: NodeId, repair: &Repair, at: Timestamp) -> bool {
        // After a pause, the other nodes have seen what the last attempt has changed.
        let is_settled = |i: &Incident| {
            i.is_manual_and_over() && !i.is_abandoned_repair() && at >= i.since + START_TIMEOUT
        };
        let mut earlier = self.repairs_of(node, &repair.service);
        self.permits_repair(node, repair.fault, at)
            && earlier.all(|(_, incident)| is_settled(incident))
            && (repair.fault == ServiceFault::Crashed || !self.is_any_server_restarting())
    }

    /// Whether nobody is at work on the node. A restart also waits for the work on other nodes.
    pub fn permits_repair(&self, node: NodeId, fault: ServiceFault, at: Timestamp) -> bool {
        let mut own = placement::all(self).filter(|place| self.hosts(node, place));
        let is_busy = own.any(|place| {
            self.in_maintenance(place.id) || self.health.get(&place.id).is_some_and(|h| h.warms)
        });
        let has_turn = || {
            self.restarts.values().all(|restart| restart.is_overdue)
                && self.check_turn(&AdminTarget::Node(node), "", at).is_ok()
        };
        self.admin_of(node) == AdminState::Ready
            && self
                .restarts
                .get(&node)
                .is_none_or(|restart| !restart.is_shutting_down)
            && !is_busy
            && (fault == ServiceFault::Crashed || has_turn())
    }

    pub fn is_repairing(&self) -> bool {
        let mut open = self.incidents.open.values();
        open.any(|i| i.repair.is_some() && !i.is_manual_and_over())
    }

    fn is_any_server_restarting(&self) -> bool {
        let mut runs = self.incidents.open.values().filter(|i| i.manual.is_some());
        runs.any(|run| !run.is_manual_and_over()) || self.health.values().any(|h| h.warms)
    }

    pub(super) fn open_repair(
        &mut self,
        run: &ManualRun,
        repair: &Repair,
        at: Timestamp,
    ) -> CommandResult {
        if !self.admits_repair(run.node, repair, at) {
            return Err(Rejection::IncidentMoved(self.incidents.last));
        }
        let earlier = self.repairs_of(run.node, &repair.service);
        let attempts = earlier.filter(|(_, i)| i.touched && at < i.since + ATTEMPTS_WINDOW);
        let is_abandoned = attempts.count() >= ATTEMPTS_MAX;
        let number = self.open_run(run, repair.word(), at)?;
        if let Some(incident) = Arc::make_mut(&mut self.incidents).open.get_mut(&number) {
            incident.repair = Some(repair.clone());
            if is_abandoned {
                incident.stands = IncidentState::Failed;
            }
            let report = incident.repair_report();
            self.note_repair(number, report, at);
        }
        Ok(Outcome::Incident(number))
    }

    /// A repair has one event, so that it sends one alert.
    pub(super) fn note_repair(&mut self, number: u64, report: Option<String>, at: Timestamp) {
        if let Some(report) = report {
            let text = plain(&format!("{report} (incident {number})"));
            let kind = REPAIR.to_owned();
            self.event(at, EventKind::Note { kind, text }, "");
        }
    }
}
