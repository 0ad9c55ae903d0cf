//! The replicated failover reports: one for each change of VIP owner and each loss of servers.

use super::Facts;
use crate::base::id::{Epoch, NodeId};
use crate::base::text::{printable, truncate_chars};
use crate::base::time::Timestamp;
use crate::base::version::RecordVersion;
use crate::state::events::EventKind;
use serde::Serialize;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// Reports retained of each kind, so that a flapping server cannot evict VIP failovers.
pub const REPORTS_MAX: usize = 50;

/// Limit on the entries in a timeline.
pub const LINES_MAX: usize = 40;

/// Limit on the servers named in a report. Further servers are only counted.
pub const NAMES_MAX: usize = 16;

/// Limit on the characters in a timeline entry.
const LINE_MAX: usize = 400;

/// Servers that go down within this time share a report, because they usually share a cause.
const MERGE_WINDOW: Duration = Duration::from_secs(1);

const TAKEOVER_REASON: &str = "took over without quorum";

/// Two VIP moves within this time raise an alarm.
pub const FLAPPING_WINDOW: Duration = Duration::from_secs(60);

/// A change of VIP owner or a loss of servers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FailoverReport {
    /// Cluster-wide sequence number.
    pub number: u64,
    /// The timestamp of the command that opened the report.
    pub at: Timestamp,
    pub what: FailoverSubject,
    /// `None` until the VIP owner has added the timeline.
    pub course: Option<Arc<FailoverTimeline>>,
}

/// The subject of a report. Nodes and servers have the names that they had at the time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum FailoverSubject {
    /// Another node took over the VIP, or the same node reacquired it.
    #[serde(rename = "Holder")]
    Owner {
        from: String,
        to: String,
        /// The new owner's epoch.
        epoch: Epoch,
        reason: String,
    },
    Servers {
        /// At most [`NAMES_MAX`], as `backend/server`.
        names: Vec<String>,
        /// The total number of servers.
        count: u32,
        /// The check result of the first server.
        why: String,
    },
}

/// The course of a failover. It contains only what a node observed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct FailoverTimeline {
    /// The last sign of life of the lost node or server. Entries are shown relative to it.
    pub began: Timestamp,
    /// How long the VIP did not answer. `None` if no node observed it.
    pub gap: Option<Downtime>,
    /// Sessions that the failover ended, if known.
    pub sessions: Option<u32>,
    /// For a VIP failover, the new owner's sessions when the timeline was built. For servers, the
    /// clients that moved to other servers.
    pub moved: Option<u32>,
    /// Members whose observations are missing.
    pub unheard: Vec<String>,
    /// In chronological order.
    pub lines: Vec<TimelineEntry>,
}

/// The measured downtime of the VIP.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Downtime {
    pub length: Duration,
    /// The margin of error.
    pub within: Duration,
    /// The node that measured it.
    pub seen_by: String,
}

/// One step of a timeline and the node that observed it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TimelineEntry {
    pub at: Timestamp,
    pub node: String,
    pub text: String,
}

/// A survivor's report of its takeover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SurvivorTakeover {
    pub at: Timestamp,
    pub from: String,
    pub to: String,
    pub course: FailoverTimeline,
    /// Identifies the report of the next owner, which was opened without knowledge of the survivor.
    pub next_report_at: Option<Timestamp>,
    /// The survivor became that owner without releasing the VIP.
    pub kept_vip: bool,
}

/// The latest reports of each kind, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct FailoverReports {
    /// The number of the newest report.
    pub last: u64,
    pub kept: VecDeque<Arc<FailoverReport>>,
}

impl FailoverSubject {
    const fn is_owner_change(&self) -> bool {
        matches!(self, FailoverSubject::Owner { .. })
    }
}

impl FailoverReports {
    pub fn get(&self, number: u64) -> Option<&Arc<FailoverReport>> {
        self.kept.iter().find(|s| s.number == number)
    }

    /// Opens a report, or adds servers to one that has just been opened.
    pub fn begin(&mut self, at: Timestamp, what: FailoverSubject) {
        if let FailoverSubject::Servers { names, count, .. } = &what
            && let Some(last) = self.kept.back_mut()
            && last.course.is_none()
            && at.saturating_since(last.at) < MERGE_WINDOW
            && let FailoverSubject::Servers {
                names: known,
                count: many,
                ..
            } = &mut Arc::make_mut(last).what
        {
            let room = NAMES_MAX.saturating_sub(known.len());
            known.extend(names.iter().take(room).cloned());
            *many = many.saturating_add(*count);
            return;
        }
        self.last += 1;
        let kind = what.is_owner_change();
        self.kept.push_back(Arc::new(FailoverReport {
            number: self.last,
            at,
            what,
            course: None,
        }));
        let same = |s: &Arc<FailoverReport>| s.what.is_owner_change() == kind;
        if self.kept.iter().filter(|s| same(s)).count() > REPORTS_MAX
            && let Some(oldest) = self.kept.iter().position(same)
        {
            self.kept.remove(oldest);
        }
    }

    /// Sets or replaces a report's timeline. Does nothing if the report has been evicted.
    pub fn set_timeline(&mut self, number: u64, course: &FailoverTimeline) {
        if let Some(report) = self.kept.iter_mut().find(|s| s.number == number) {
            Arc::make_mut(report).course = Some(Arc::new(course.bounded()));
        }
    }

    pub fn has_takeover(&self, takeover: &SurvivorTakeover) -> bool {
        let course = takeover.course.bounded();
        self.moves().any(|r| r.course.as_deref() == Some(&course))
    }

    /// Puts a takeover in the place of the next owner's report. Unless the survivor kept the VIP,
    /// that report follows it, as a move from the survivor.
    pub fn add_takeover(&mut self, takeover: &SurvivorTakeover) {
        if self.has_takeover(takeover) {
            return;
        }
        let survivor = printable(&takeover.to).into_owned();
        let subject = |epoch| FailoverSubject::Owner {
            from: printable(&takeover.from).into_owned(),
            to: survivor.clone(),
            epoch,
            reason: TAKEOVER_REASON.to_owned(),
        };
        let mut moves = self.kept.iter_mut().filter(|r| r.what.is_owner_change());
        let Some(place) = moves.find(|r| Some(r.at) == takeover.next_report_at) else {
            self.begin(takeover.at, subject(Epoch::default()));
            return self.set_timeline(self.last, &takeover.course);
        };
        let place = Arc::make_mut(place);
        let mut next = place.clone();
        let FailoverSubject::Owner {
            from,
            epoch,
            reason,
            ..
        } = &mut next.what
        else {
            return;
        };
        place.course = Some(Arc::new(takeover.course.bounded()));
        if takeover.kept_vip {
            place.what = subject(*epoch);
            return;
        }
        (place.at, place.what) = (takeover.at, subject(Epoch::default()));
        if let Some(course) = next
            .course
            .as_mut()
            .filter(|_| reason.as_str() != TAKEOVER_REASON)
        {
            // The leader built this for another previous owner, and now builds it again.
            let course = Arc::make_mut(course);
            course.sessions = None;
            course.unheard.retain(|name| *name != survivor);
            course.unheard.push(survivor.clone());
        }
        *from = survivor;
        self.begin(next.at, next.what);
        if let Some(course) = next.course {
            self.set_timeline(self.last, &course);
        }
    }

    /// Changes of VIP owner, newest first.
    pub fn moves(&self) -> impl Iterator<Item = &Arc<FailoverReport>> {
        self.kept.iter().rev().filter(|s| s.what.is_owner_change())
    }

    /// How often the VIP moved to another node within [`FLAPPING_WINDOW`] before `at`, if more than
    /// once.
    pub fn recent_moves(&self, at: Timestamp) -> Option<usize> {
        let recent = |s: &&Arc<FailoverReport>| at.saturating_since(s.at) <= FLAPPING_WINDOW;
        let before = self.moves().skip_while(|s| s.at > at);
        let elsewhere = |s: &&Arc<FailoverReport>| matches!(&s.what, FailoverSubject::Owner { from, to, .. } if from != to);
        let times = before.take_while(recent).filter(elsewhere).count();
        (times > 1).then_some(times)
    }
}

impl FailoverTimeline {
    /// Truncates the timeline to the size limits and escapes control characters.
    fn bounded(&self) -> FailoverTimeline {
        let plain = |text: &String| {
            let mut text = printable(text).into_owned();
            truncate_chars(&mut text, LINE_MAX);
            text
        };
        let line = |line: &TimelineEntry| TimelineEntry {
            at: line.at,
            node: plain(&line.node),
            text: plain(&line.text),
        };
        FailoverTimeline {
            unheard: self.unheard.iter().take(LINES_MAX).map(plain).collect(),
            lines: self.lines.iter().take(LINES_MAX).map(line).collect(),
            gap: self.gap.as_ref().map(|gap| Downtime {
                seen_by: plain(&gap.seen_by),
                ..gap.clone()
            }),
            ..self.clone()
        }
    }
}

impl Facts {
    /// A timeline that the leader proposed meanwhile must not replace a survivor's.
    pub(super) fn is_report_final(&self, number: u64) -> bool {
        let course = self.failovers.get(number).and_then(|r| r.course.as_ref());
        self.active_version >= RecordVersion(4) && course.is_some_and(|c| c.unheard.is_empty())
    }

    /// Opens a failover report for a change of VIP owner. The first owner of a cluster gets none.
    pub(super) fn owner_lost(&mut self, to: NodeId, epoch: Epoch, reason: &str, at: Timestamp) {
        let Some(before) = &self.owner else {
            return;
        };
        let what = FailoverSubject::Owner {
            from: self.node_name(before.node),
            to: self.node_name(to),
            epoch,
            reason: reason.to_owned(),
        };
        let reports = Arc::make_mut(&mut self.failovers);
        reports.begin(at, what);
        if reports.recent_moves(at).is_some() {
            let node = self.node_name(to);
            self.event(at, EventKind::OwnerFlapping { node }, "");
        }
    }

    pub(super) fn servers_lost(&mut self, mut names: Vec<String>, why: String, at: Timestamp) {
        let Ok(count @ 1..) = u32::try_from(names.len()) else {
            return;
        };
        names.truncate(NAMES_MAX);
        let what = FailoverSubject::Servers { names, count, why };
        Arc::make_mut(&mut self.failovers).begin(at, what);
    }
}
