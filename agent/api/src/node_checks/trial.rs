//! Runs the new and edited health checks of a configuration once, before it is applied.
//!
//! The leader probes over the network, and each node runs what only it can. A probe that gives no
//! result in time counts as passed.

use super::{Change, NodeChecks, line_of, one_line};
use crate::context::quorum::ControllerStatus;
use crate::error::RequestError;
use crate::work_queue::QueuePermit;
use futures_util::future::{join, join_all};
use futures_util::stream::{self, StreamExt as _};
use ha_config::{PROBLEMS_MAX, Problem, parse_cluster};
use ha_core::base::id::{NodeId, ServerId};
use ha_core::model::check::{CheckStatus, HealthReason, Probe, ProbeOrigin};
use ha_core::model::{AdminState, ClusterConfig, Member, OnAllDown};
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

#[derive(Default)]
struct Trial {
    /// The servers that are up, of each backend in which the check of all of them is new.
    backends: BTreeMap<String, Vec<String>>,
    probes: Vec<TrialProbe>,
    /// The checks of all virtual IPs on every member, if one of them is new.
    vip_probes: Vec<TrialProbe>,
    begins_release: bool,
}

struct TrialProbe {
    /// `BACKEND/SERVER`, or the node's name for the check of a virtual IP.
    subject: String,
    /// The node that must run it. `None`: the leader.
    node: Option<NodeId>,
    probe: Probe,
}

/// Why each failed probe failed, by subject.
type Reasons = BTreeMap<String, String>;

/// Whether the change adds or edits the check of a virtual IP, or makes its failure stop the service.
pub(crate) fn edits_vip_check(old: &ClusterConfig, new: &ClusterConfig) -> bool {
    let known = BTreeMap::from_iter(old.virtual_ips.iter().map(|v| (&v.name, &v.floating.check)));
    let is_edited = new.virtual_ips.iter().any(|vip| {
        let check = &vip.floating.check;
        check.is_some() && known.get(&vip.name) != Some(&check)
    });
    is_edited || begins_release(old, new)
}

fn begins_release(old: &ClusterConfig, new: &ClusterConfig) -> bool {
    !releasing_vips(new).is_subset(&releasing_vips(old))
}

fn releasing_vips(config: &ClusterConfig) -> BTreeSet<&str> {
    let all = config.virtual_ips.iter();
    let releasing = all.filter(|vip| vip.floating.on_all_down == OnAllDown::Release);
    releasing.map(|vip| vip.name.as_str()).collect()
}

/// The nodes in service that can own the virtual IPs if they pass their checks.
#[derive(Default)]
pub(crate) struct PossibleOwners {
    nodes: BTreeSet<NodeId>,
    has_eligible: bool,
}

pub(crate) fn possible_owners(facts: &Facts, snapshot: &ControllerStatus) -> PossibleOwners {
    let mut owners = PossibleOwners::default();
    for &node in facts.members.keys() {
        if facts.admin_of(node) < AdminState::Maintenance
            && let Some(report) = snapshot.reachable_report(node)
            && (report.eligible || report.vip_check().is_some())
        {
            owners.nodes.insert(node);
            owners.has_eligible |= report.eligible;
        }
    }
    owners
}

impl NodeChecks {
    /// Returns a warning for each backend whose new check fails on every server that is up. Refuses
    /// a change with which all `owners` would fail the check of a virtual IP.
    pub(crate) async fn try_checks(
        &self,
        change: &Change<'_>,
        owners: &PossibleOwners,
    ) -> Result<Vec<String>, Vec<Problem>> {
        let planned = self.plan_trial(change.text.to_owned(), change.is_dry_run);
        let (mut trial, _permit) = match planned.await {
            Ok(planned) => planned,
            Err(error) => {
                let warning = format!("the health checks were not tried: {}", error.text);
                return Ok(vec![warning]);
            }
        };
        // While no node is eligible, the change may be a repair. A new "release" is never one.
        let can_harm = owners.has_eligible || trial.begins_release;
        let owners = BTreeSet::from_iter(owners.nodes.iter().copied().filter(|_| can_harm));
        trial
            .vip_probes
            .retain(|p| p.node.is_some_and(|node| owners.contains(&node)));
        trial.probes.append(&mut trial.vip_probes);
        let me = self.cx.member.id;
        let (here, elsewhere): (Vec<_>, Vec<_>) = trial
            .probes
            .into_iter()
            .partition(|p| p.node.is_none_or(|node| node == me));
        let nodes = BTreeSet::from_iter(elsewhere.iter().filter_map(|p| p.node));
        let asked = join_all(nodes.into_iter().map(|node| self.ask_to_try(node, change)));
        let (own, others) = join(self.run_probes(here), asked).await;
        let failed = own.into_iter().chain(others.concat());
        let reasons = Reasons::from_iter(failed.map(|f| (f.server, f.reason)));

        let facts = self.cx.consensus.facts();
        let owners = Vec::from_iter(owners.iter().map(|node| facts.node_name(*node)));
        if let Some(failure) = common_failure(&owners, &reasons) {
            return Err(vec![unfit_everywhere(change, &failure)]);
        }
        let warnings = trial.backends.iter().filter_map(|(backend, servers)| {
            let failure = common_failure(servers, &reasons)?;
            Some(backend_warning(&facts.config, backend, &failure))
        });
        Ok(warnings.take(PROBLEMS_MAX).collect())
    }

    pub(super) async fn try_local_checks(
        &self,
        request: pb::CheckConfigRequest,
    ) -> Result<pb::CheckConfigReply, RequestError> {
        let (mut trial, _permit) = self.plan_trial(request.text, request.dry_run).await?;
        trial.probes.append(&mut trial.vip_probes);
        trial.probes.retain(|p| p.node == Some(self.cx.member.id));
        Ok(pb::CheckConfigReply {
            failed_checks: self.run_probes(trial.probes).await,
            ..Default::default()
        })
    }

    /// The permit limits the trials that run at a time.
    async fn plan_trial(
        &self,
        text: String,
        is_dry_run: bool,
    ) -> Result<(Trial, QueuePermit), RequestError> {
        let active = self.cx.consensus.facts();
        let plan = move || match parse_cluster("cluster.toml", &text) {
            Ok(parsed) => Trial::of(&active, &facts_with(&active, parsed.config)),
            Err(_) => Trial::default(),
        };
        self.queue.run(self.queue.reserve(is_dry_run)?, plan).await
    }

    /// An unreachable node reports no failure.
    async fn ask_to_try(&self, node: NodeId, change: &Change<'_>) -> Vec<pb::FailedCheck> {
        let request = pb::CheckConfigRequest {
            text: change.text.to_owned(),
            dry_run: change.is_dry_run,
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
        TrialProbe { subject, probe, .. }: TrialProbe,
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
        Some(pb::FailedCheck {
            server: subject,
            reason,
        })
    }
}

/// The first subject with its reason, if all have failed.
fn common_failure(subjects: &[String], reasons: &Reasons) -> Option<String> {
    let first = subjects.iter().min()?;
    let reason = one_line(reasons.get(first)?);
    let have_all_failed = subjects.iter().all(|subject| reasons.contains_key(subject));
    have_all_failed.then(|| format!("{first}: {reason}"))
}

fn unfit_everywhere(change: &Change<'_>, failure: &str) -> Problem {
    Problem {
        file: change.file.to_owned(),
        line: line_of(change.text, "[[virtual_ip]]"),
        key: "virtual_ip.check".to_owned(),
        found: format!("a health check that fails on every node ({failure})"),
        remedy: "start the application on at least one node first, or correct its port or check: a node that fails the check can serve no virtual IP, and on_all_down = \"release\" then stops every service".to_owned(),
    }
}

fn backend_warning(active: &ClusterConfig, backend: &str, failure: &str) -> String {
    if active.backends.iter().any(|known| known.name == backend) {
        format!(
            "the new health check of backend {backend} fails on every server that is up ({failure}): correct the check, or all these servers will go down"
        )
    } else {
        format!(
            "the health check of the new backend {backend} fails on every server ({failure}): start the application or correct the check, or its service will begin with an outage and an alert"
        )
    }
}

/// The facts after the change. Only a server with an id has a placement, so each new one gets one.
fn facts_with(active: &Facts, config: ClusterConfig) -> Facts {
    let mut new = active.clone();
    new.config = active.expand_labels(&Arc::new(config));
    let ids = Arc::make_mut(&mut new.server_ids);
    for backend in &new.config.backends {
        for server in &backend.servers {
            new.next_server_id += 1;
            let key = (backend.name.clone(), server.name.clone());
            ids.entry(key).or_insert(ServerId(new.next_server_id));
        }
    }
    new
}

impl Trial {
    fn of(active: &Facts, new: &Facts) -> Trial {
        let tested =
            |place: &Placement<'_>| Some((place.probe(ProbeOrigin::Node)?, place.check()?.seen_by));
        let is_edited = |place: &Placement<'_>| {
            placement::of(active, place.id).is_none_or(|old| tested(&old) != tested(place))
        };
        let mut trial = Trial {
            begins_release: begins_release(&active.config, &new.config),
            ..Trial::default()
        };
        for backend in &new.config.backends {
            let mut up = Vec::from_iter(placement::in_backend(new, backend));
            up.retain(|place| new.is_up(place.id) && !new.in_maintenance(place.id));
            if up.iter().all(is_edited) {
                let names = up.iter().map(Placement::name).collect();
                trial.backends.insert(backend.name.clone(), names);
                trial.probes.extend(up.iter().flat_map(probes_of));
            }
        }
        if edits_vip_check(&active.config, &new.config) {
            for member in new.members.values().filter(|m| new.is_server(m.id)) {
                trial.vip_probes.extend(vip_probes(&new.config, member));
            }
        }
        trial
    }
}

/// The checks of the virtual IPs, as a member runs them against itself.
fn vip_probes(config: &ClusterConfig, member: &Member) -> Vec<TrialProbe> {
    let probes = config.virtual_ips.iter().filter_map(|vip| {
        let check = vip.floating.check.as_ref()?;
        let address = check.addr.unwrap_or(member.address);
        let mut probe = check.kind.probe(address, None, check.timeout)?;
        probe.connect_within = check.connect_timeout;
        Some(TrialProbe {
            subject: member.name.clone(),
            node: Some(member.id),
            probe,
        })
    });
    probes.collect()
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
        subject: place.name(),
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
