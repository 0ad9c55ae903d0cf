//! Decides whether a survivor's takeover ended an outage, for the history and the failover reports.
//!
//! A standby that is cut off together with another host sees the same as one whose peers have
//! failed. Only the other nodes' spans can tell the two apart. The history cannot withdraw an
//! outage, so the survivor reports its faults with the weakest evidence until it has read those.

use super::{SAMPLE_EVERY, Sample, Tenure};
use crate::base::time::{Instant, Timestamp, outlasting};
use crate::control::failover_report::ClaimVerdict;
use crate::state::outage_history::{Evidence, Service, ServiceState, Span, Timeline};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

/// Beyond this, the oldest claim is forgotten, and its faults count.
const CLAIMS_MAX: usize = 64;
/// The least time before a takeover that another owner must cover. It exceeds the clocks' error.
const SILENCE_MIN: Duration = Duration::from_secs(2);
/// Each node reports with its first sample of a new owner.
const REPORTED_WITHIN: Duration = outlasting(2, &[SAMPLE_EVERY]);

/// This node's takeovers as a survivor, oldest first.
#[derive(Default)]
pub(super) struct Claims {
    all: VecDeque<Claim>,
    /// A takeover since the last sample.
    survived_at: Option<Instant>,
    /// That takeover was from another survivor.
    follows_survivor: bool,
    /// Since when this node has known an owner with quorum.
    owner_known_since: Option<Instant>,
}

struct Claim {
    at: Instant,
    /// From the last beacon until the takeover.
    silence: Range<Timestamp>,
    ended_at: Option<Timestamp>,
    verdict: ClaimVerdict,
}

impl Claims {
    pub const fn on_takeover(&mut self, at: Instant, follows_survivor: bool) {
        self.survived_at = Some(at);
        self.follows_survivor = follows_survivor;
    }

    pub fn verdict(&self, at: Instant) -> ClaimVerdict {
        let claim = self.all.iter().find(|claim| claim.at == at);
        claim.map_or(ClaimVerdict::Open, |claim| claim.verdict)
    }

    /// Weakens the faults of refuted claims in `pending`. Returns whether a claim was decided.
    pub fn step(
        &mut self,
        sample: &Sample,
        last_beacon_at: Option<Instant>,
        pending: &mut BTreeMap<Service, Timeline>,
    ) -> bool {
        let now = sample.now;
        if let Some(at) = self.survived_at.take() {
            // A sole voter grants its own lease and a survivor has none, so either may as well be
            // the node that is cut off. Their spans look like those of an owner with quorum.
            let verdict = if sample.has_several_voters && !self.follows_survivor {
                ClaimVerdict::Open
            } else {
                ClaimVerdict::Confirmed
            };
            self.all
                .push_back(Claim::new(sample, at, last_beacon_at, verdict));
        }
        if self.all.len() > CLAIMS_MAX {
            self.all.pop_front();
        }
        self.owner_known_since = match sample.tenure {
            Some(Tenure::Owner(_) | Tenure::Standby { .. }) => {
                self.owner_known_since.or(Some(now.boot))
            }
            _ => None,
        };
        if matches!(sample.tenure, Some(Tenure::Survivor(_))) {
            return false;
        }
        let have_all_reported = self
            .owner_known_since
            .is_some_and(|since| now.boot >= since + REPORTED_WITHIN);
        let mut has_decided = false;
        for claim in self.all.iter_mut().filter(|claim| claim.is_open()) {
            claim.ended_at.get_or_insert(now.wall);
            claim.verdict = claim.judge(sample, have_all_reported);
            if claim.verdict == ClaimVerdict::Refuted {
                pending
                    .values_mut()
                    .for_each(|t| claim.weaken(&mut t.spans));
            }
            has_decided |= !claim.is_open();
        }
        has_decided
    }

    /// The spans as this node may report them now.
    pub fn reportable(&self, timeline: &Timeline) -> Vec<Span> {
        let mut spans = timeline.spans.clone();
        for claim in self.all.iter().filter(|claim| claim.is_open()) {
            claim.weaken(&mut spans);
        }
        spans
    }
}

impl Claim {
    fn new(
        sample: &Sample,
        at: Instant,
        last_beacon_at: Option<Instant>,
        verdict: ClaimVerdict,
    ) -> Claim {
        let silent_from = last_beacon_at
            .unwrap_or(at)
            .min(at.saturating_sub(SILENCE_MIN));
        Claim {
            at,
            silence: sample.now.wall_at(silent_from)..sample.now.wall_at(at),
            ended_at: None,
            verdict,
        }
    }

    fn is_open(&self) -> bool {
        self.verdict == ClaimVerdict::Open
    }

    fn judge(&self, sample: &Sample, have_all_reported: bool) -> ClaimVerdict {
        let mut has_caught_up = true;
        for history in sample
            .facts
            .availability
            .values()
            .filter(|h| h.removed.is_none())
        {
            if has_owner_throughout(&history.timeline, &self.silence) {
                return ClaimVerdict::Refuted;
            }
            // A leader adds its own spans to each report that it commits.
            has_caught_up &= history
                .timeline
                .spans
                .last()
                .is_some_and(|span| span.end >= self.silence.end);
        }
        if have_all_reported && has_caught_up {
            ClaimVerdict::Confirmed
        } else {
            ClaimVerdict::Open
        }
    }

    /// The faults still count for any time in which no other node served.
    fn weaken(&self, spans: &mut [Span]) {
        for span in spans {
            let overlaps =
                span.end > self.silence.start && self.ended_at.is_none_or(|end| span.start < end);
            if overlaps && span.finding > (Evidence::Owner, ServiceState::Available) {
                span.finding.0 = Evidence::Silence;
            }
        }
    }
}

fn has_owner_throughout(timeline: &Timeline, time: &Range<Timestamp>) -> bool {
    use ServiceState::{Available, Drained, Maintenance, NoServer};
    let mut covered = time.start;
    for span in &timeline.spans {
        let (evidence, state) = span.finding;
        let has_owner = evidence > Evidence::Silence
            && matches!(state, Available | NoServer | Drained | Maintenance);
        if has_owner && span.start <= covered {
            covered = covered.max(span.end);
        }
    }
    covered >= time.end
}
