//! Judges the administrator's mail: every lasting fault is in it, and the newest message agrees with
//! the status.

use super::machines::Trouble;
use super::mailer::{Mailer, can_send};
use super::{Site, TICK, now};
use crate::cluster::scheduler::world_ms;
use crate::cluster::trace;
use ha_core::control::conditions::{Condition, ConditionKind};
use ha_core::control::notify::{DeliveryAttempt, News, Restriction};
use ha_core::control::problem::{Problem, ProblemId};
use ha_core::model::Severity;
use ha_core::state::{Facts, placement};
use std::collections::BTreeSet;

/// A fault or a status that has lasted this long must be in the mail.
const MAILED_AFTER: u64 = 60_000;

#[derive(Default)]
pub(super) struct Mailbox {
    /// The worst problem that the newest message calls open.
    newest: Option<Severity>,
    /// The machines that those problems concern. A loss of quorum concerns all.
    named: BTreeSet<usize>,
    /// Those of them that have recovered since.
    recovered: BTreeSet<usize>,
    /// The rate limit holds an event.
    is_held: bool,
    /// Each machine's present fault.
    faults: [Fault; 4],
    /// The severity of each node's status, and for how many seconds the mail has contradicted it.
    statuses: [(Option<Severity>, u64); 4],
    /// The latest status differs from the mail, and that is neither a violation yet nor a held repeat.
    is_undecided: bool,
}

/// Waits for the last message of a run, which may follow a warm-up.
pub(super) async fn await_agreement(site: &Site) {
    let deadline = now() + site.setup.warmup(0) + 2 * MAILED_AFTER;
    while site.with(|m| m.mailbox.is_undecided) {
        if now() > deadline {
            return site.violate("mail: the last message differs from the status".to_owned());
        }
        world_ms(1000).await;
    }
}

#[derive(Default)]
struct Fault {
    /// For how long each node has been able to report it.
    witnessed_for: [u64; 4],
    is_mailed: bool,
}

pub(super) fn receive(site: &Site, sender: usize, attempt: &DeliveryAttempt, problems: &[Problem]) {
    let briefing = attempt.briefing.as_ref().expect("an email has a briefing");
    let mut open = Vec::from_iter(&briefing.remaining);
    open.extend(briefing.news.iter().filter_map(|news| match news {
        News::Began { problem, .. } => Some(problem),
        _ => None,
    }));
    open.retain(|problem| problem.severity >= Severity::Warning && is_judged(problem.cause.0));
    let mut subjects = Vec::from_iter(open.iter().map(|p| &p.cause.1));
    for problem in problems {
        if open
            .iter()
            .any(|p| ProblemId::new(p.cause.0, &p.cause.1) == problem.id)
        {
            subjects.extend(problem.symptoms.iter().map(|s| &s.id.subject));
        }
    }
    let facts = site
        .universe
        .running(sender)
        .expect("the sender runs")
        .consensus
        .facts();
    let machines = BTreeSet::from_iter(subjects.iter().filter_map(|s| machine_of(&facts, s)));
    let lacks_quorum = open.iter().any(|p| p.cause.0 == ConditionKind::QuorumLost);
    let is_named = |node: &usize| lacks_quorum || machines.contains(&*format!("node-{node}"));
    let named = site.nodes().filter(is_named).collect();
    let events = Vec::from_iter(attempt.events.iter().map(|e| e.event.what.kind()));
    let listed = Vec::from_iter(open.iter().map(|p| (&p.cause, p.severity)));
    trace::note(&format!(
        "mail of node-{sender} about {events:?}: open {listed:?}"
    ));
    site.count("mails", 1);
    site.with(|m| {
        m.mailbox.newest = open.iter().map(|p| p.severity).max();
        m.mailbox.named = named;
        m.mailbox.recovered.clear();
    });
}

/// The name of the node that a condition's subject is, or is on.
fn machine_of<'a>(facts: &'a Facts, subject: &str) -> Option<&'a str> {
    let name = subject.split(':').next()?;
    let host = || {
        placement::all(facts)
            .find(|place| place.name() == name)?
            .node
    };
    Some(&facts.member_named(name).or_else(host)?.name)
}

fn is_announced_as_down(site: &Site, node: usize) -> bool {
    let key = (ConditionKind::NodeDown, format!("node-{node}"));
    let leader = site.universe.leader();
    leader.is_some_and(|(_, leader)| leader.consensus.facts().announced(&key).is_some())
}

/// Demands a message about each server that has failed for a minute. Runs at every tick.
pub(super) fn check_faults(site: &Site) {
    let senders = BTreeSet::from_iter(site.nodes().filter(|node| can_send(site, *node)));
    for node in site.nodes().filter(|_| site.setup.has_mail()) {
        let agent = site.universe.running(node);
        let has_failed_log = agent.is_some_and(|agent| agent.consensus.has_storage_failed());
        let is_lost = has_failed_log && is_announced_as_down(site, node);
        let verdict = site.with(|m| {
            let fault = &mut m.mailbox.faults[node];
            let machine = &m.machines[node];
            let is_planned = machine.has(Trouble::TakenOut) || machine.has(Trouble::Restarting);
            if is_planned || !machine.has_server_trouble() {
                *fault = Fault::default();
                // The warning about a node without its agent or its log stays open, and covers its
                // servers.
                if now() > machine.up_by && !machine.has(Trouble::AgentCrashed) && !is_lost {
                    m.mailbox.recovered.insert(node);
                }
                return None;
            }
            // A relapse needs a message of its own, unless it is a held repeat of the newest one.
            let is_current = m.mailbox.is_held || !m.mailbox.recovered.contains(&node);
            fault.is_mailed |= is_current && m.mailbox.named.contains(&node);
            for (witness, time) in fault.witnessed_for.iter_mut().enumerate() {
                *time = if senders.contains(&witness) {
                    *time + TICK
                } else {
                    0
                };
            }
            fault
                .witnessed_for
                .contains(&(MAILED_AFTER + site.setup.hang_doubted_for()))
                .then_some(fault.is_mailed)
        });
        match verdict {
            Some(true) => site.count("lasting faults in the mail", 1),
            Some(false) => site.violate(format!(
                "mail: no message names node-{node}, which has failed for a minute"
            )),
            None => {}
        }
    }
}

/// Compares the newest message with a node's status, once a second. A follower has none of its own.
pub(super) fn on_status(mailer: &Mailer<'_>, status: Option<&[Condition]>) {
    let Mailer {
        site,
        node,
        running,
        ..
    } = *mailer;
    let Some(status) = status.filter(|_| site.setup.has_mail() && can_send(site, node)) else {
        return site.with(|m| m.mailbox.statuses[node].1 = 0);
    };
    let facts = running.consensus.facts();
    let faults = status.iter().filter(|c| is_judged(c.kind));
    let worst = faults.map(|c| c.severity).max();
    let shown = worst.filter(|severity| *severity >= Severity::Warning);
    let mailed = site.with(|m| m.mailbox.newest);
    // docs/reference/alerts.md: a warning lasts through the warm-up, a reboot sends none, and the
    // status says when the rate limit holds a repeated end.
    let is_held =
        mailer.with_notifier(|_, m| Restriction::of(&facts.config.notifies[0], m).is_some());
    let may_differ = match (shown, mailed) {
        (None, Some(Severity::Warning)) => facts.health.values().any(|h| h.warms) || is_held,
        (Some(Severity::Warning), None) => !facts.restarts.is_empty(),
        _ => false,
    };
    let seconds = site.with(|m| {
        let (before, seconds) = &mut m.mailbox.statuses[node];
        *seconds = if *before == shown && shown != mailed && !may_differ {
            *seconds + 1
        } else {
            0
        };
        *before = shown;
        *seconds
    });
    let is_undecided = shown != mailed && seconds * 1000 < MAILED_AFTER && !is_held;
    site.with(|m| {
        m.mailbox.is_undecided = is_undecided;
        m.mailbox.is_held = is_held;
    });
    if seconds * 1000 == MAILED_AFTER {
        site.violate(format!(
            "mail: the status of node-{node} has been {shown:?} for a minute, but the newest message says {mailed:?}"
        ));
    }
}

/// An advisory sends no alert. The model has no passive application, so `extra-active` never ends.
pub(super) const fn is_judged(kind: ConditionKind) -> bool {
    !matches!(kind, ConditionKind::Advisory | ConditionKind::ExtraActive)
}
