//! The timeline of a change of VIP owner.
//!
//! Downtime runs from the VIP's last answer to its next one. No node sees the last answer of a
//! failed owner, because probing starts only when the owner is missed. If its agent was killed, the
//! estimate is the moment its connections closed. If it lost power or network, the estimate is
//! halfway between its last `Lease` and the first missing one. The same applies to a frozen agent,
//! whose kernel answers the probes while its proxy serves nobody.

mod first_failure;
mod lost_sessions;

use super::{ClockReading, NodeObservations};
use crate::base::id::{Epoch, NodeId};
use crate::base::time::{Instant, Timestamp};
use crate::control::controller::DropReason;
use crate::control::failover_report::recorder::{Observation, ObservationKind};
use crate::state::Facts;
use crate::state::failover_report::{Downtime, FailoverTimeline, LINES_MAX, TimelineEntry};
use std::time::Duration;

/// Upper bound on the error when comparing two machines' clocks.
const CLOCK_ERROR: Duration = Duration::from_millis(5);
/// Upper bound on the delay of a probe.
const PROBE_DELAY: Duration = Duration::from_millis(5);
/// Observations older than this are ignored. Longer outages need no precise measurement.
const LOOKBACK: Duration = Duration::from_secs(600);
/// Observations this long before and after the failover are included.
const MARGIN: Duration = Duration::from_secs(1);

/// The inputs for the timeline of a change of VIP owner.
#[derive(Clone, Copy, Debug)]
pub struct OwnerChange<'a> {
    pub facts: &'a Facts,
    pub from: Option<NodeId>,
    pub to: Option<NodeId>,
    pub epoch: Epoch,
    /// The timestamp of the command that opened the report.
    pub at: Timestamp,
    /// The observations of all nodes that sent any, including the new owner.
    pub accounts: &'a [NodeObservations],
    pub lease: Duration,
    pub lease_every: Duration,
}

/// An observation and its observer.
#[derive(Clone, Copy)]
struct NodeObservation {
    at: Instant,
    by: NodeId,
    sight: ObservationKind,
}

/// Whether any of the observations concerns a takeover at `held`.
pub fn concerns_takeover(sightings: &[Observation], held: Instant) -> bool {
    let window = |s: &Observation| s.at + MARGIN * 2 >= held && s.at <= held + MARGIN;
    sightings.iter().any(window)
}

/// Keeps, of the outages that `observer` saw, only the one that the takeover at `held` ended.
fn drop_other_outages(seen: &mut Vec<NodeObservation>, observer: NodeId, held: Instant) {
    use ObservationKind::{AddressAnswers, AddressSilent};
    let (mut silent, mut again) = (None, None);
    for s in seen.iter().filter(|s| s.by == observer) {
        match s.sight {
            AddressSilent if s.at > held + CLOCK_ERROR => break,
            AddressSilent => silent = Some(s.at),
            AddressAnswers if s.at + CLOCK_ERROR < held => silent = None,
            AddressAnswers => {
                again = Some(s.at);
                break;
            }
            _ => {}
        }
    }
    seen.retain(|s| match s.sight {
        AddressSilent if s.by == observer => Some(s.at) == silent,
        AddressAnswers if s.by == observer => Some(s.at) == again,
        _ => true,
    });
}

impl OwnerChange<'_> {
    /// When the new owner acquired the VIP.
    pub fn held_at(&self, now: ClockReading) -> Instant {
        let by_log = now.boot_at(self.at);
        let holds = |s: &NodeObservation| {
            Some(s.by) == self.to && s.sight == ObservationKind::Held(self.epoch)
        };
        let far = |at: Instant| at.saturating_since(by_log).max(by_log.saturating_since(at));
        let held = self.observations().into_iter().filter(holds).map(|s| s.at);
        held.min_by_key(|at| far(*at)).unwrap_or(by_log)
    }

    pub fn timeline(&self, now: ClockReading) -> FailoverTimeline {
        let mut seen = self.observations();
        let held = self.held_at(now);
        for account in self.accounts {
            drop_other_outages(&mut seen, account.node, held);
        }
        let answers = |s: &&NodeObservation| {
            s.sight == ObservationKind::AddressAnswers && Some(s.by) != self.to
        };
        let again = seen.iter().find(answers);
        let end = again.map_or(held, |s| s.at);
        let first_failure = self.first_failure(&seen, held, again.map(|s| s.by));
        let start = first_failure.or_else(|| self.last_sign(&seen, end));
        let (began, within) = start.unwrap_or((held, Duration::ZERO));
        // Such a failure is long enough for the takeover to time its end, if no probe did.
        let seen_by = again.map(|s| s.by).or(first_failure.and(self.to));
        let gap = seen_by.map(|node| Downtime {
            length: end.saturating_since(began),
            within: within + PROBE_DELAY,
            seen_by: self.facts.node_name(node),
        });
        let mut lines: Vec<(Instant, TimelineEntry)> = seen
            .iter()
            .filter(|s| s.at + MARGIN >= began && s.at <= end.max(held) + MARGIN)
            .filter_map(|s| Some((s.at, self.line(now, s.at, s.by, self.describe(s)?))))
            .collect();
        lines.extend(self.lease_expiry_entry(now, &seen, end));
        lines.sort_by_key(|(at, _)| *at);
        let before = lines.len().saturating_sub(LINES_MAX);
        FailoverTimeline {
            began: now.wall_at(began),
            gap,
            // Connections to local ports are not counted.
            sessions: self
                .lost_sessions(&seen, held)
                .filter(|_| !self.facts.config.is_failover_only()),
            moved: None,
            unheard: Vec::new(),
            lines: lines
                .into_iter()
                .skip(before)
                .map(|(_, line)| line)
                .collect(),
        }
    }

    fn observations(&self) -> Vec<NodeObservation> {
        let accounts = self.accounts.iter();
        let mut seen: Vec<NodeObservation> = accounts
            .flat_map(|account| {
                account.observations.iter().map(|s| NodeObservation {
                    at: s.at,
                    by: account.node,
                    sight: s.kind,
                })
            })
            .collect();
        seen.sort_by_key(|s| s.at);
        seen
    }

    /// When the VIP last answered before `end`, and the margin of error.
    fn last_sign(&self, seen: &[NodeObservation], end: Instant) -> Option<(Instant, Duration)> {
        let from = self.from?;
        let before = |s: &&NodeObservation| s.at < end && s.at + LOOKBACK > end;
        let last = |is: &dyn Fn(&NodeObservation) -> bool| {
            let found = seen.iter().filter(before).filter(|s| is(s));
            found.map(|s| s.at).max()
        };
        let heard = last(&|s| s.sight == ObservationKind::LastHeard(from));
        let silent = last(&|s| s.sight == ObservationKind::AddressSilent);
        if let Some((heard, silent)) = heard.zip(silent)
            && let Some(frozen) = self.frozen_since(seen, heard, silent)
        {
            return Some(frozen);
        }
        let sure = last(&|s| match s.sight {
            ObservationKind::Disconnected(leader) => leader == from,
            ObservationKind::AddressSilent => true,
            ObservationKind::Gone => s.by == from,
            _ => false,
        });
        match (sure, heard) {
            (Some(sure), heard) if heard.is_none_or(|heard| sure + CLOCK_ERROR >= heard) => {
                Some((sure, Duration::ZERO))
            }
            (_, Some(heard)) => Some((heard + self.lease_every / 2, self.lease_every / 2)),
            _ => None,
        }
    }

    /// When the old owner's proxy stopped, and the margin of error, if probes were answered from its
    /// last `Lease` at `heard` until `silent` and its agent did not release the VIP in time.
    fn frozen_since(
        &self,
        seen: &[NodeObservation],
        heard: Instant,
        silent: Instant,
    ) -> Option<(Instant, Duration)> {
        let (from, half) = (self.from?, self.lease_every / 2);
        let (began, expired) = (heard + half, heard + self.lease + half);
        let was_killed = seen.iter().any(|s| {
            s.sight == ObservationKind::Disconnected(from)
                && s.at + CLOCK_ERROR >= heard
                && s.at <= heard + self.lease_every + CLOCK_ERROR
        });
        if !self.has_proxy() || was_killed || !(began..=expired).contains(&silent) {
            return None;
        }
        let mut recent = seen.iter().filter(|s| s.at + self.lease > heard);
        let release = recent.find(|s| {
            s.sight == ObservationKind::Released(from)
                || (s.by, s.sight) == (from, ObservationKind::Gone)
        });
        match release {
            Some(release) => (release.at > expired).then_some((began, half)),
            // It may instead be partitioned, and have served until `silent`.
            None => Some((began, half.max(silent.saturating_since(began)))),
        }
    }

    fn has_proxy(&self) -> bool {
        self.facts.config.frontends.iter().any(|f| !f.is_direct())
    }

    /// The entry for an old owner that did not report its release. Its fence closes regardless.
    fn lease_expiry_entry(
        &self,
        now: ClockReading,
        seen: &[NodeObservation],
        end: Instant,
    ) -> Option<(Instant, TimelineEntry)> {
        let from = self.from?;
        let itself = |s: &NodeObservation| {
            s.by == from && s.sight == ObservationKind::Gone && s.at < end + MARGIN
        };
        let heard = seen.iter().rev().find(|s| {
            s.sight == ObservationKind::LastHeard(from) && s.at < end && s.at + LOOKBACK > end
        })?;
        if seen.iter().any(itself) {
            return None;
        }
        let over = heard.at + self.lease;
        let text =
            "lease expired: its fence blocks all VIP traffic, whatever the state of the node";
        Some((over, self.line(now, over, from, text.to_owned())))
    }

    fn line(&self, now: ClockReading, at: Instant, by: NodeId, text: String) -> TimelineEntry {
        TimelineEntry {
            at: now.wall_at(at),
            node: self.facts.node_name(by),
            text,
        }
    }

    /// Describes an observation, with the observer as the implied subject. `None` if it is
    /// irrelevant.
    fn describe(&self, seen: &NodeObservation) -> Option<String> {
        let name = |node: NodeId| self.facts.node_name(node);
        Some(match seen.sight {
            ObservationKind::LastHeard(n) => format!("last heard from {}", name(n)),
            ObservationKind::Heard(n) => format!("granted the lease to {}", name(n)),
            ObservationKind::Disconnected(n) => format!(
                "lost its connection from {}: the agent there stopped",
                name(n)
            ),
            ObservationKind::Released(n) => {
                format!("learned that {} released the VIP", name(n))
            }
            ObservationKind::Campaigned => "started an election".to_owned(),
            ObservationKind::Elected(term) => format!("was elected in term {term}"),
            ObservationKind::Held(epoch) => {
                format!("acquired the VIP (epoch {epoch}): a quorum granted the lease")
            }
            ObservationKind::Announced => "announced the VIP by ARP".to_owned(),
            ObservationKind::AnsweredLast(n) if n == seen.by => return None,
            ObservationKind::AnsweredLast(n) => format!("received the last reply from {}", name(n)),
            ObservationKind::Releasing { why, sessions, to } => {
                // A node that finishes its sessions reports none, however many it has.
                let is_uncounted = why == DropReason::Handover && sessions == 0;
                let why = match (why, to) {
                    (DropReason::Handover, Some(to)) => format!("to hand it over to {}", name(to)),
                    (DropReason::Handover, None) => "to hand it over".to_owned(),
                    (DropReason::LeaseRanOut, _) => {
                        "because no quorum renewed the lease in time".to_owned()
                    }
                    (DropReason::NotLeader, _) => "because it is no longer the leader".to_owned(),
                    (DropReason::NotEligible, _) => "because it is no longer eligible".to_owned(),
                };
                // The connections of direct frontends are not counted, and survive the release.
                let kind = match self.facts.config.has_direct_frontend() {
                    true => "proxied session",
                    false => "session",
                };
                let sessions = crate::base::units::count(sessions.into(), kind);
                if is_uncounted || self.facts.config.is_failover_only() {
                    format!("released the VIP {why}")
                } else {
                    format!("released the VIP, with {sessions}, {why}")
                }
            }
            ObservationKind::Gone => "stopped answering for the VIP".to_owned(),
            ObservationKind::AddressSilent => "saw the VIP answer for the last time".to_owned(),
            ObservationKind::AddressAnswers => "saw the VIP answer again".to_owned(),
            ObservationKind::Frozen => "froze: its agent or its machine was paused".to_owned(),
            ObservationKind::Isolated => "lost contact with the network".to_owned(),
            ObservationKind::VipCheckFailed { .. } => {
                "saw the check of its application fail".to_owned()
            }
            ObservationKind::VipCheckPassed => "saw the check of its application pass".to_owned(),
            ObservationKind::CheckFailed(_)
            | ObservationKind::Survived { .. }
            | ObservationKind::MetOwner(_)
            | ObservationKind::PassedOn(_)
            | ObservationKind::LastSessions(..) => return None,
        })
    }
}
