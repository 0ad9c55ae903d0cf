//! Runs the edited health checks of a configuration once, while an administrator reviews it.
//!
//! The leader probes over the network, and each node runs what only it can. A probe that gives no
//! result in time causes no warning.

use super::{NodeChecks, one_line};
use crate::error::RequestError;
use crate::work_queue::QueuePermit;
use futures_util::future::{join, join_all};
use futures_util::stream::{self, StreamExt as _};
use ha_config::{PROBLEMS_MAX, parse_cluster};
use ha_core::base::id::NodeId;
use ha_core::model::check::{CheckStatus, HealthReason, Probe, ProbeOrigin};
use ha_core::state::Facts;
use ha_core::state::placement::{self, Placement};
use ha_proto::control as pb;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// With the other tests of a review, these stay below the 5 s that `ha-cli` waits.
const PROBE_WITHIN: Duration = Duration::from_secs(1);
const PROBES_WITHIN: Duration = Duration::from_millis(1300);
const REPLY_WITHIN: Duration = Duration::from_millis(1600);
const CONCURRENCY: usize = 64;

/// The backends in which the check of every server that is up has changed.
#[derive(Default)]
struct Trial {
    /// Those servers, by backend.
    backends: BTreeMap<String, Vec<String>>,
    probes: Vec<TrialProbe>,
}

struct TrialProbe {
    server: String,
    /// The node that must run it. `None`: the leader.
    node: Option<NodeId>,
    probe: Probe,
}

impl NodeChecks {
    /// Returns a warning for each backend whose new check fails on every server that is up.
    pub(crate) async fn try_checks(&self, text: String) -> Vec<String> {
        let (trial, _permit) = match self.plan_trial(text.clone()).await {
            Ok(planned) => planned,
            Err(error) => return vec![format!("the health checks were not tried: {}", error.text)],
        };
        let me = self.cx.member.id;
        let (here, elsewhere): (Vec<_>, Vec<_>) = trial
            .probes
            .into_iter()
            .partition(|p| p.node.is_none_or(|node| node == me));
        let nodes = BTreeSet::from_iter(elsewhere.iter().filter_map(|p| p.node));
        let asked = join_all(nodes.into_iter().map(|node| self.ask_to_try(node, &text)));
        let (own, others) = join(self.run_probes(here), asked).await;
        let failed = own.into_iter().chain(others.concat());
        let reasons = BTreeMap::from_iter(failed.map(|f| (f.server, f.reason)));
        let warnings = trial.backends.iter().filter_map(|(backend, servers)| {
            let first = servers.first()?;
            let reason = one_line(reasons.get(first)?);
            servers.iter().all(|s| reasons.contains_key(s)).then(|| format!(
                "the new health check of backend {backend} fails on every server that is up ({first}: {reason}): correct the check, or all these servers will go down"
            ))
        });
        warnings.take(PROBLEMS_MAX).collect()
    }

    pub(super) async fn try_local_checks(
        &self,
        text: String,
    ) -> Result<pb::CheckConfigReply, RequestError> {
        let (mut trial, _permit) = self.plan_trial(text).await?;
        trial.probes.retain(|p| p.node == Some(self.cx.member.id));
        Ok(pb::CheckConfigReply {
            failed_checks: self.run_probes(trial.probes).await,
            ..Default::default()
        })
    }

    /// The permit limits the trials that run at a time.
    async fn plan_trial(&self, text: String) -> Result<(Trial, QueuePermit), RequestError> {
        let active = self.cx.consensus.facts();
        let plan = move || {
            let Ok(parsed) = parse_cluster("cluster.toml", &text) else {
                return Trial::default();
            };
            // A new server has no id in these facts, and is therefore left out.
            let mut new = Facts::clone(&active);
            new.config = active.expand_labels(&Arc::new(parsed.config));
            Trial::of(&active, &new)
        };
        self.queue.run(self.queue.reserve(true)?, plan).await
    }

    /// An unreachable node reports no failure.
    async fn ask_to_try(&self, node: NodeId, text: &str) -> Vec<pb::FailedCheck> {
        let request = pb::CheckConfigRequest {
            text: text.to_owned(),
            dry_run: true,
            try_checks: true,
        };
        let reply = self
            .members
            .call(node, "CheckConfigOnNode", request, REPLY_WITHIN);
        let reply: pb::CheckConfigReply = reply.await.unwrap_or_default();
        reply.failed_checks
    }

    async fn run_probes(&self, probes: Vec<TrialProbe>) -> Vec<pb::FailedCheck> {
        let runs = Vec::from_iter(probes.into_iter().map(|probe| self.run_probe(probe)));
        let results = stream::iter(runs).buffer_unordered(CONCURRENCY);
        let in_time = results.take_until(self.cx.env.clock.sleep(PROBES_WITHIN));
        in_time.filter_map(std::future::ready).collect().await
    }

    async fn run_probe(
        &self,
        TrialProbe { server, probe, .. }: TrialProbe,
    ) -> Option<pb::FailedCheck> {
        let shortened = probe.clone().at_most(PROBE_WITHIN);
        let result = self.cx.env.prober.probe(shortened).await;
        if result.passed() || !result.is_verdict() {
            return None;
        }
        let mut reason = HealthReason::of(&result, &probe.kind).summary();
        if result.took >= PROBE_WITHIN && probe.total_timeout() > PROBE_WITHIN {
            // A slow reply may be normal. A connect timeout must count, because Windows Firewall
            // keeps a closed port silent.
            if result.status != CheckStatus::L4Tout {
                return None;
            }
            reason += &format!("; the review waits only {PROBE_WITHIN:?}");
        }
        Some(pb::FailedCheck { server, reason })
    }
}

impl Trial {
    fn of(active: &Facts, new: &Facts) -> Trial {
        let tested =
            |place: &Placement<'_>| Some((place.probe(ProbeOrigin::Node)?, place.check()?.seen_by));
        let is_edited = |place: &Placement<'_>| {
            placement::of(active, place.id).is_some_and(|old| tested(&old) != tested(place))
        };
        let mut trial = Trial::default();
        for backend in &new.config.backends {
            let mut up = Vec::from_iter(placement::in_backend(new, backend));
            up.retain(|place| active.is_up(place.id) && !active.in_maintenance(place.id));
            if up.iter().all(is_edited) {
                let names = up.iter().map(Placement::name).collect();
                trial.backends.insert(backend.name.clone(), names);
                trial.probes.extend(up.iter().flat_map(probes_of));
            }
        }
        trial
    }
}

/// The server's own node takes part only if the leader cannot run the whole check.
fn probes_of(place: &Placement<'_>) -> Vec<TrialProbe> {
    let counts = |side| {
        place
            .check()
            .is_some_and(|check| check.seen_by.counts(side))
    };
    let from = |side| place.probe(side).filter(|_| counts(side));
    let on = |node, probe| TrialProbe {
        server: place.name(),
        node,
        probe,
    };
    let remote = from(ProbeOrigin::Owner);
    let local = from(ProbeOrigin::Node);
    let mut probes = Vec::new();
    if local != remote
        && let Some(node) = place.node_id()
    {
        probes.extend(local.map(|probe| on(Some(node), probe)));
    }
    probes.extend(remote.map(|probe| on(None, probe)));
    probes
}
