//! Fetches what a message says beyond its events. A source that is slow is left out.

use super::lead::{self, NOTICED_WITHIN_MS, Records};
use crate::context::Context;
use crate::drill::reports;
use crate::outage_history::OutageHistory;
use ha_admin_client::drill::StoredReport;
use ha_core::base::time::Timestamp;
use ha_core::control::availability::CRITICAL_AFTER;
use ha_core::control::notify::{DeliveryAttempt, News, Route};
use ha_core::control::problem::Problem;
use ha_core::model::Severity;
use ha_node::environment::Boxed;
use ha_notify::{Lead, MessageEvent};
use ha_proto::control as pb;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// How long a message waits for each source, and how long a critical one does.
pub(super) const SOURCE_WITHIN: Duration = Duration::from_secs(3);
const CRITICAL_WITHIN: Duration = Duration::from_millis(500);
/// How far a message looks back for the start of an outage that a move of the VIP has ended.
const LOOKBACK_MS: u64 = 30 * 86_400_000;

#[derive(Clone)]
pub(crate) struct Sources {
    pub(crate) cx: Arc<Context>,
    /// Returns the problems of this node's status.
    pub(crate) status: Arc<dyn Fn() -> Boxed<Option<Vec<Problem>>> + Send + Sync>,
    pub(crate) outage_history: Arc<OutageHistory>,
}

impl Sources {
    /// Returns `None` on a follower with quorum, which lacks the members' reports.
    pub(super) async fn problems(&self, attempt: &DeliveryAttempt) -> Option<Vec<Problem>> {
        let lacks_quorum = attempt.route == Route::Local && is_critical(attempt);
        if !(self.cx.is_leader() || self.cx.is_survivor() || lacks_quorum) {
            return None;
        }
        timeout(patience(attempt), (self.status)()).await.ok()?
    }

    /// Returns `None` unless the attempt has news for people.
    pub(super) async fn lead(
        &self,
        attempt: &DeliveryAttempt,
        events: &[MessageEvent],
    ) -> Option<Lead> {
        let briefing = attempt.briefing.as_ref()?;
        let outages = timeout(patience(attempt), self.outages(attempt)).await;
        let mut drills = Vec::new();
        if briefing
            .news
            .iter()
            .any(|news| matches!(news, News::Drill(_)))
        {
            let stored = reports::list(&self.cx, pb::DrillReportsRequest {}).await;
            drills = StoredReport::all(&stored.unwrap_or_default());
        }
        let records = Records {
            facts: &self.cx.consensus.facts(),
            outages: &outages.ok().flatten().unwrap_or_default(),
            drills: &drills,
        };
        let mut lead = lead::compose(briefing, events, &records)?;
        if attempt.shortened {
            lead.paragraphs.clear();
        }
        Some(lead)
    }

    /// The outages during the problems that have ended, and before a slow move of the VIP.
    async fn outages(&self, attempt: &DeliveryAttempt) -> Option<Vec<pb::ServiceOutages>> {
        let start = |news: &News| match news {
            News::Ended { since, .. } => *since,
            News::Failover {
                report: Some(report),
                ..
            } if !is_critical(attempt) => {
                let gap = report.course.as_ref().and_then(|c| c.gap.as_ref());
                let was_quick = gap.is_some_and(|gap| gap.length < CRITICAL_AFTER);
                (!was_quick).then(|| Timestamp(report.at.0.saturating_sub(LOOKBACK_MS)))
            }
            _ => None,
        };
        let news = &attempt.briefing.as_ref()?.news;
        let since = news.iter().filter_map(start).min()?;
        let request = pb::OutagesRequest {
            since_ms: since.0.saturating_sub(NOTICED_WITHIN_MS),
            ..Default::default()
        };
        Some(self.outage_history.outages(request).await.ok()?.services)
    }
}

fn is_critical(attempt: &DeliveryAttempt) -> bool {
    attempt
        .events
        .iter()
        .any(|e| e.severity == Severity::Critical)
}

fn patience(attempt: &DeliveryAttempt) -> Duration {
    if is_critical(attempt) {
        CRITICAL_WITHIN
    } else {
        SOURCE_WITHIN
    }
}
