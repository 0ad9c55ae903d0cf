//! Checks that the cluster names each job that it has lost, and no job that has arrived.

use super::devices::Habit;
use super::host::Entry;
use super::machines::{Episode, Machine, Trouble};
use super::proxy::Reset;
use super::{Site, excuses, now};
use ha_core::routing::close::CloseReason;
use ha_core::state::cut_jobs::CUT_JOBS_MAX;
use ha_core::state::cut_jobs::{CutCause, JobId};
use std::collections::BTreeMap;

/// A node has told the others of a change in its jobs within this time.
const SHARED_WITHIN: u64 = 1000;
/// The last warning is recorded within this time after its cut.
pub(super) const RECORDED_WITHIN: u64 = 30_000;

/// How a connection with a job or a download has ended.
#[derive(Clone, Copy)]
struct End {
    device: usize,
    owner: usize,
    began_at: u64,
    at: u64,
    is_lost: bool,
    /// A download that had stopped flowing is its client's to repeat, and need not be named.
    is_upload: bool,
}

#[derive(Default)]
pub(super) struct Ends(BTreeMap<JobId, End>);

/// Call for each reset of an accepted connection.
pub(super) fn on_lost(site: &Site, entry: &Entry, device: usize, habit: Habit, reset: Reset) {
    entry.end_document(match reset {
        Reset::LeaseEnded { .. } => CloseReason::LeaseEnded,
        Reset::NoServer => CloseReason::NoServer,
        Reset::ByProxy(_) => CloseReason::ServerDown,
        Reset::Emptied(_) => CloseReason::Drained,
        Reset::ByServer => CloseReason::ServerAbort,
    });
    note(site, entry, device, habit, true);
}

pub(super) fn on_arrived(site: &Site, entry: &Entry, device: usize, habit: Habit) {
    note(site, entry, device, habit, false);
}

fn note(site: &Site, entry: &Entry, device: usize, habit: Habit, is_lost: bool) {
    if habit.is_job() || habit == Habit::Downloads {
        let end = End {
            device,
            owner: entry.host.node,
            began_at: entry.accepted_at,
            at: now(),
            is_lost,
            is_upload: habit.is_job(),
        };
        site.with(|m| m.ends.0.insert(entry.id, end));
    }
}

/// The times in a period at which the machine or its agent had failed, or could not be reached.
fn absences(machine: &Machine, from: u64, until: u64) -> impl Iterator<Item = &Episode> {
    use Trouble::*;
    let troubles = machine
        .troubles_since(from)
        .filter(move |e| e.began_at <= until);
    troubles.filter(|e| matches!(e.trouble, Off | AgentCrashed | Frozen | Unplugged))
}

/// An agent that restarts after a failed write is away too.
fn away_at(site: &Site, node: usize, from: u64, until: u64) -> Option<u64> {
    site.machine(node, |m| {
        let exits = m.agent_outages.iter().copied();
        let exits = exits.filter(|at| (from..=until).contains(at));
        let failures = absences(m, from, until).map(|e| e.began_at);
        failures.chain(exits).min()
    })
}

/// Whether the list of the job's node could be wrong or lost: the job began or ended at `changed_at`,
/// just before that node went away, or a second node went away before the cluster could record it.
fn is_list_uncertain(site: &Site, end: End, changed_at: u64) -> bool {
    let recorded_by = end.at + RECORDED_WITHIN;
    let Some(lost_at) = away_at(site, end.owner, end.began_at, recorded_by) else {
        return false;
    };
    // While the job's node is away, the absence of a second one costs the quorum.
    let back_at = site.machine(end.owner, |m| {
        let absences = absences(m, end.began_at, recorded_by);
        absences.map(|e| e.began_at + e.length()).max()
    });
    let from = lost_at.min(end.at).saturating_sub(SHARED_WITHIN);
    let until = recorded_by.max(back_at.unwrap_or(0) + RECORDED_WITHIN);
    let mut others = site.nodes().filter(|node| *node != end.owner);
    lost_at < changed_at + SHARED_WITHIN
        || others.any(|node| away_at(site, node, from, until).is_some())
}

/// Call once the site has been repaired for [`RECORDED_WITHIN`].
pub(super) fn check(site: &Site) {
    let Some((_, leader)) = site.universe.leader() else {
        return site.violate("liveness: no node leads at the end".to_owned());
    };
    let facts = leader.consensus.facts();
    let mut ends = site.with(|m| std::mem::take(&mut m.ends.0));
    if facts.cut_jobs.kept.len() == CUT_JOBS_MAX {
        // A full list has dropped its oldest jobs.
        let named = facts
            .cut_jobs
            .kept
            .iter()
            .filter_map(|named| ends.get(&named.id));
        let oldest = named.map(|end| end.at).min().unwrap_or(0) + RECORDED_WITHIN;
        let is_named = |id: &_| facts.cut_jobs.kept.iter().any(|named| named.id == *id);
        ends.retain(|id, end| end.at > oldest || is_named(id));
    }
    for named in &facts.cut_jobs.kept {
        match ends.remove(&named.id) {
            Some(end) if end.is_lost => site.count("cut jobs named", 1),
            Some(end)
                if named.cause == CutCause::NodeLost && is_list_uncertain(site, end, end.at) => {}
            Some(end) => site.violate(format!(
                "job: a whole job of device {} is named as cut",
                end.device
            )),
            None => site.violate(format!(
                "job: a connection without a job is named as cut: {named:?}"
            )),
        }
    }
    for end in ends
        .into_values()
        .filter(|end| end.is_lost && end.is_upload)
    {
        let is_excused = is_list_uncertain(site, end, end.began_at);
        site.violate_unless(
            is_excused.then_some(excuses::UNLISTED_JOB),
            format!(
                "job: a job of device {} was cut at {} ms, and is not named",
                end.device, end.at
            ),
        );
    }
}

/// Whether the cluster has had its time to record every job that it has lost.
pub(super) fn is_settled(site: &Site) -> bool {
    site.with(|m| {
        m.ends
            .0
            .values()
            .all(|end| !end.is_lost || now() >= end.at + RECORDED_WITHIN)
    })
}
