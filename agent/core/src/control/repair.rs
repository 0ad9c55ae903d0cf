//! Decides when a node repairs one of its own services.
//!
//! ```text
//!   service manager --crashed--------------------+
//!                                                +--next_step--> report --> leader --> incident
//!   VIP owner --two clients answered elsewhere---+
//! ```
//!
//! [`crate::state::repairs`] has the limits that involve other nodes or earlier attempts.

use crate::base::id::NodeId;
use crate::base::time::{Instant, Timestamp};
use crate::control::availability::port_of_subject;
use crate::control::emptying::{OpenSession, SessionState};
use crate::control::tickle::ClientConnection;
use crate::model::{PortRange, Protocol};
use crate::routing::jobs::{BULK_BYTES, JOB_SHOWS_WITHIN, JobCount};
use crate::routing::replies::RAW_PRINTING;
use crate::state::Facts;
use crate::state::events::condition::ConditionKind;
use crate::state::incidents::{IncidentCommand, ManualRun};
use crate::state::placement::{self, Placement};
use crate::state::repairs::{Repair, ServiceFault};
use std::collections::BTreeSet;
use std::time::Duration;

/// A failed request justifies a restart for this long. The service may recover at any time.
pub(crate) const CONFIRMED_FOR: Duration = Duration::from_secs(16);

/// A service that `agent.toml` lets its node repair.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Repairable {
    /// See [`Repair::service`].
    pub name: String,
    /// The action that starts it. `None` if no service manager knows its state.
    pub start: Option<String>,
    pub restart: String,
    pub ports: Vec<u16>,
}

/// What the service manager knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunState {
    Running,
    /// It has ended although nobody has asked it to.
    Crashed,
    /// It is stopped, starting or stopping, or the cause of its end is unknown.
    Other,
}

/// What this node should request for one service. `hung` has the ports of its machine on which two
/// clients have failed who were then answered elsewhere. A restart must also wait for the jobs.
pub fn next_step(
    facts: &Facts,
    me: NodeId,
    (service, state): (&Repairable, RunState),
    hung: &BTreeSet<u16>,
    now: Timestamp,
) -> Option<IncidentCommand> {
    let is_hung = service.ports.iter().any(|port| hung.contains(port));
    let (fault, action) = match state {
        RunState::Crashed => (ServiceFault::Crashed, service.start.clone()?),
        RunState::Running if is_hung => (ServiceFault::Hung, service.restart.clone()),
        RunState::Running => return recovery(facts, me, service),
        RunState::Other => return None,
    };
    let repair = Repair {
        service: service.name.clone(),
        fault,
    };
    let is_due = !may_be_passive(facts, me) && facts.admits_repair(me, &repair, now);
    let run = ManualRun { node: me, action };
    is_due.then_some(IncidentCommand::Repair { run, repair })
}

/// Whether the leader should propose a step that `node` has requested in its report.
pub fn is_admitted(facts: &Facts, node: NodeId, step: &IncidentCommand, now: Timestamp) -> bool {
    match step {
        IncidentCommand::Repair { run, repair } => {
            run.node == node && facts.admits_repair(node, repair, now)
        }
        IncidentCommand::Over { number } => {
            let incident = facts.incidents.open.get(number);
            incident.is_some_and(|i| {
                i.is_abandoned_repair() && i.manual.as_ref().is_some_and(|run| run.node == node)
            })
        }
        _ => false,
    }
}

/// Closes the incident of an abandoned service that runs and no longer counts as hung.
fn recovery(facts: &Facts, me: NodeId, service: &Repairable) -> Option<IncidentCommand> {
    let mut repairs = facts.repairs_of(me, &service.name);
    let (number, _) = repairs.find(|(_, incident)| incident.is_abandoned_repair())?;
    // A hang is confirmed only for a while after each trial, but its alert lasts.
    let alerts = facts.open_of(ConditionKind::ServerHung).into_keys();
    let still_hangs = alerts.filter_map(port_of_subject).any(|(server, port)| {
        let place = placement::named(facts, server);
        service.ports.contains(&port) && place.is_some_and(|place| facts.hosts(me, &place))
    });
    (!still_hangs).then_some(IncidentCommand::Over { number })
}

/// Whether a start on this node could add a second active server.
pub fn may_be_passive(facts: &Facts, me: NodeId) -> bool {
    let mut floating = facts.config.virtual_ips.iter().map(|vip| &vip.floating);
    let follows_vip =
        floating.any(|f| f.expected_up > 0 || f.on_gain.is_some() || f.on_loss.is_some());
    let is_owner = facts.owner.as_ref().is_some_and(|owner| owner.node == me);
    let mut own = placement::all(facts).filter(|place| facts.hosts(me, place));
    (follows_vip && !is_owner)
        || own.any(|place| place.backend.expected_up > 0 && !is_active(facts, &place))
}

/// Whether a server of an active/passive backend is up, or has failed and has no successor.
fn is_active(facts: &Facts, place: &Placement<'_>) -> bool {
    let Some(failure) = facts.health.get(&place.id).filter(|health| !health.up) else {
        return facts.is_up(place.id);
    };
    let mut triggers = facts.config.triggers.iter();
    let may_fail_over = triggers.any(|t| t.on.has(&place.backend.name, &place.server.name));
    let others = placement::in_backend(facts, place.backend).filter(|other| other.id != place.id);
    let successors = others.filter(|other| {
        let health = facts.health.get(&other.id);
        health.is_none_or(|other| other.up || other.warms || other.since >= failure.since)
    });
    !may_fail_over && successors.count() < place.backend.expected_up as usize
}

/// Delays a restart after a job on the hung service itself. That job may have ended because the
/// service has recovered, so only a later failure counts.
#[derive(Clone, Copy, Debug, Default)]
pub struct Deferral {
    had_job: bool,
    until: Instant,
}

impl Deferral {
    /// Takes each count of the service's own jobs, and returns whether the delay is over.
    pub fn is_over(&mut self, now: Instant, has_job: bool) -> bool {
        // At its first count, a proxy takes every session for a job.
        if std::mem::replace(&mut self.had_job, has_job) && has_job {
            self.until = now + CONFIRMED_FOR + JOB_SHOWS_WITHIN * 2;
        }
        now >= self.until
    }
}

/// The ports on which the machine may hold a job. Any service may depend on the hung one.
pub fn job_ports(facts: &Facts, me: NodeId) -> Vec<PortRange> {
    let own = placement::all(facts).filter(|place| facts.hosts(me, place));
    let single = BTreeSet::from_iter(own.filter_map(|place| place.server.port));
    let listeners = facts.config.frontends.iter().flat_map(|f| &f.listeners);
    let listeners = listeners
        .filter(|range| range.protocol == Protocol::Tcp)
        .copied();
    Vec::from_iter(single.into_iter().map(PortRange::tcp).chain(listeners))
}

/// Counts the proxied jobs that a restart could cut, and as stalled those on the `hung` service's
/// ports. A small request there is no job, because its client gets no reply and repeats it.
pub fn count_proxied_jobs<'a>(
    facts: &Facts,
    sessions: impl Iterator<Item = &'a OpenSession>,
    hung: &BTreeSet<u16>,
) -> JobCount {
    let mut count = JobCount::default();
    for session in sessions {
        let place = session.server.and_then(|id| placement::of(facts, id));
        let port = place.and_then(|place| place.server.port);
        let port = port.unwrap_or(session.connection.vip.port());
        let has_document = session.bytes_in >= u64::from(BULK_BYTES);
        // A download continues on a connection from before the hang.
        let is_large = has_document || session.progress >= u64::from(BULK_BYTES);
        let is_job = match session.state {
            SessionState::Job => is_large || !has_requests(hung, port),
            SessionState::Unanswered => has_document,
            SessionState::Idle => false,
        };
        count.jobs += u64::from(is_job);
        count.stalled += u64::from(is_job && hung.contains(&port));
    }
    count
}

fn has_requests(hung: &BTreeSet<u16>, port: u16) -> bool {
    hung.contains(&port) && !RAW_PRINTING.contains(&port)
}

/// A connection to one of the [`job_ports`], as the kernel knows it.
#[derive(Clone, Copy, Debug)]
pub struct LocalSocket {
    pub connection: ClientConnection,
    /// Windows does not tell.
    pub bytes_in: Option<u64>,
    pub has_client_closed: bool,
}

/// Whether a socket may hold a job that no proxy counts.
pub fn is_local_job(facts: &Facts, me: NodeId, socket: &LocalSocket, hung: &BTreeSet<u16>) -> bool {
    let ClientConnection { vip: local, client } = socket.connection;
    let mut members = facts.members.values();
    let is_from_node = client.ip().is_loopback()
        || members.any(|member| [member.address, member.listen.ip()].contains(&client.ip()))
        || facts
            .config
            .virtual_ips
            .iter()
            .any(|vip| vip.address == client.ip());
    // The nodes of the demo share one machine.
    let mut others = facts.members.values().filter(|member| member.id != me);
    let is_for_other_node = others.any(|member| member.address == local.ip());
    // A hung program never closes the socket of a client that has given up.
    let is_abandoned = socket.has_client_closed
        && has_requests(hung, local.port())
        && socket.bytes_in < Some(BULK_BYTES.into());
    // The kernel acknowledges a small raw job, which then waits unread after its sender has gone.
    let is_uncounted = !is_from_node || RAW_PRINTING.contains(&local.port());
    is_uncounted
        && !is_for_other_node
        && !is_abandoned
        && socket.bytes_in != Some(0)
        && !socket.connection.is_proxied(&facts.config)
}
