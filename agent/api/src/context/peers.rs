//! What this node learns from the other members directly, without a leader.

use crate::context::Context;
use crate::context::quorum::slow_disks;
use futures_util::future::join_all;
use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::control::quorum_advice::Survey;
use ha_core::control::revert_guard::HistoryRequest;
use ha_node::environment::{CallError, CallTarget};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

/// How long a member has to answer. It is below the second that a forwarding follower waits.
const ANSWER_WITHIN: Duration = Duration::from_millis(700);
/// How long a survey is reused, which limits the traffic however many requests arrive.
const SURVEY_VALID_FOR: Duration = Duration::from_secs(1);
/// The interval at which a fenced node reports to the members.
pub const FENCED_REPORT_EVERY: Duration = Duration::from_secs(2);
/// A fenced node counts as stopped after this many intervals without a report.
const REPORTS_MISSED_MAX: u32 = 3;

/// The latest answers and reports of the other members.
#[derive(Default)]
pub struct PeerKnowledge {
    /// The last survey and its end. Concurrent requests wait for the same survey.
    survey: tokio::sync::Mutex<Option<(Instant, Survey)>>,
    /// When each member last reported that it is fenced.
    fenced: Mutex<BTreeMap<NodeId, Instant>>,
}

impl Context {
    /// Asks every member for its log summary. Nothing is sent while the cluster has quorum, because
    /// only the explanation of its loss calls this.
    pub(crate) async fn survey(&self) -> Survey {
        let mut last = self.peers.survey.lock().await;
        let now = self.env.clock.now();
        if let Some((at, survey)) = &*last
            && now.saturating_since(*at) < SURVEY_VALID_FOR
        {
            return survey.clone();
        }
        let me = self.member.id;
        let others = self.consensus.raft_status().addresses.into_iter();
        let answers = others.filter(|(node, _)| *node != me).map(|(node, at)| {
            let target = CallTarget { node, at };
            let peers = &self.env.peers;
            let reply = peers.history(target, HistoryRequest::Query, ANSWER_WITHIN);
            async move { (node, reply.await) }
        });
        let (mut running, mut out_of_date) = (BTreeMap::new(), BTreeSet::new());
        for (node, answer) in join_all(answers).await {
            match answer {
                Ok(reply) => drop(running.insert(node, Some(reply.history))),
                Err(CallError::OutOfDate(_)) => drop(out_of_date.insert(node)),
                Err(_) => {}
            }
        }
        let own = self
            .consensus
            .answer_history(me, HistoryRequest::Query)
            .await;
        running.insert(me, own.ok().map(|reply| reply.history));
        let survey = Survey {
            running,
            out_of_date,
            fenced: self.fenced_members(),
            failed_log: self.consensus.has_storage_failed().then_some(me),
            slow_disks: self.driver.ask(slow_disks).await.unwrap_or_default(),
        };
        *last = Some((self.env.clock.now(), survey.clone()));
        survey
    }

    /// Records the report of a member that it is fenced.
    pub(crate) fn note_fenced(&self, node: NodeId) {
        let members = self.consensus.facts().members.clone();
        let mut fenced = lock(&self.peers.fenced);
        fenced.insert(node, self.env.clock.now());
        fenced.retain(|node, _| members.contains_key(node));
    }

    /// The members that have recently reported that they are fenced.
    pub(crate) fn fenced_members(&self) -> BTreeSet<NodeId> {
        let now = self.env.clock.now();
        let valid_for = FENCED_REPORT_EVERY * REPORTS_MISSED_MAX;
        let fenced = lock(&self.peers.fenced);
        let recent = fenced
            .iter()
            .filter(|(_, at)| now.saturating_since(**at) < valid_for);
        recent.map(|(node, _)| *node).collect()
    }
}
