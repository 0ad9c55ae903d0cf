//! Runs this node's connectivity and consistency checks.

use super::hooks::SharedDetails;
use futures_util::stream::{self, StreamExt as _};
use ha_api::context::Context;
use ha_api::cross_checks::{CopyError, CrossChecks};
use ha_config::AgentConfig;
use ha_core::base::id::NodeId;
use ha_core::base::time::{Instant, format_duration};
use ha_core::control::mesh::{self, BrokenPath, DigestReport, MeshReport};
use ha_core::model::check::{CheckResult, CheckStatus, Probe};
use ha_core::model::{ConsistencyCheck, DigestSource};
use ha_core::state::labels::has_label;
use ha_health_check::{ActionError, OUTPUT_MAX};
use ha_hook_files::{FILE_MAX, file};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Interval of the connectivity checks, and of polling for due consistency checks.
const PROBE_EVERY: Duration = Duration::from_secs(10);
const COPIES_EVERY: Duration = Duration::from_secs(1);
/// The interval while a path is broken, so that its repair shows quickly.
const BROKEN_EVERY: Duration = Duration::from_secs(3);
/// Delay before a failed probe is repeated once.
const AGAIN: Duration = Duration::from_secs(1);
const AT_A_TIME: usize = 8;
/// Delay before a failed read is retried.
const RETRY_AFTER_ERROR: Duration = Duration::from_secs(10);
/// Only an upper limit: each action has its own timeout.
const RUNS_WITHIN: Duration = Duration::from_secs(3600);

/// Probes the other nodes periodically.
pub async fn check_connectivity(cx: Arc<Context>, details: SharedDetails) {
    loop {
        let facts = cx.consensus.facts();
        let mut reported = BTreeMap::new();
        for mesh in &facts.config.meshes {
            let paths = mesh::probe_targets(&facts, mesh, cx.member.id);
            if !paths.is_empty() {
                reported.insert(
                    mesh.name.clone(),
                    probe_paths(&cx, paths, mesh.within).await,
                );
            }
        }
        let is_broken = reported.values().any(|mesh| !mesh.broken.is_empty());
        details.set_connectivity(reported);
        let every = if is_broken { BROKEN_EVERY } else { PROBE_EVERY };
        cx.env.clock.rest(every).await;
    }
}

async fn probe_paths(
    cx: &Context,
    paths: Vec<(NodeId, SocketAddr)>,
    within: Duration,
) -> MeshReport {
    let looks: Vec<_> = paths
        .into_iter()
        .map(|(to, at)| async move {
            let probe = || cx.env.prober.probe(Probe::connect(at, within));
            let mut found = probe().await;
            if !found.passed() {
                cx.env.clock.rest(AGAIN).await;
                found = probe().await;
            }
            (
                to,
                at.port(),
                (found.is_verdict() && !found.passed()).then(|| {
                    let why = found.describe();
                    if found.status == CheckStatus::L4Tout {
                        format!("{why} after {}", format_duration(within))
                    } else {
                        why
                    }
                }),
            )
        })
        .collect();
    let mut reported = MeshReport::default();
    let mut looks = stream::iter(looks).buffered(AT_A_TIME);
    while let Some((to, port, broken)) = looks.next().await {
        reported.reached.insert(to);
        if let Some(why) = broken {
            reported.broken.push(BrokenPath { to, port, why });
        }
    }
    let broken = reported.broken.iter().map(|way| way.to);
    for to in broken {
        reported.reached.remove(&to);
    }
    reported
}

/// Reads this node's copies periodically. All nodes read at the same wall-clock time, so that a
/// quick rollout usually falls between two checks.
pub async fn check_consistency(
    config: AgentConfig,
    cx: Arc<Context>,
    checks: Arc<CrossChecks>,
    details: SharedDetails,
) {
    let files: BTreeMap<String, PathBuf> = config
        .files
        .iter()
        .map(|f| (f.name.clone(), f.path.clone()))
        .collect();
    let mut latest: BTreeMap<String, (ConsistencyCheck, u128, Instant, DigestReport)> =
        BTreeMap::new();
    loop {
        cx.env.clock.rest(COPIES_EVERY).await;
        let (facts, me) = (cx.consensus.facts(), cx.member.id);
        let mine = facts.config.consistency_checks.iter();
        let mine = mine.filter(|same| has_label(&facts, me, &same.label));
        let mine: Vec<ConsistencyCheck> = mine.cloned().collect();
        latest.retain(|_, (same, ..)| mine.contains(same));
        for same in mine {
            let (now, wall) = (cx.env.clock.now(), cx.env.clock.wall());
            let turn = u128::from(wall.0) / same.every.as_millis().max(1);
            let is_fresh =
                |(_, last, at, reported): &(ConsistencyCheck, u128, Instant, DigestReport)| {
                    let tries_again = !reported.problem.is_empty()
                        && now.saturating_since(*at) >= RETRY_AFTER_ERROR;
                    *last == turn && !tries_again
                };
            let is_wanted = checks.take_request(&same.name);
            if latest.get(&same.name).is_some_and(is_fresh) && !is_wanted {
                continue;
            }
            let copy = read_copy(&cx, &files, &same.copy).await;
            let reported = match &copy {
                Ok(content) => DigestReport {
                    digest: ha_trust::digest(content),
                    problem: String::new(),
                },
                Err(problem) => DigestReport {
                    problem: problem.to_string(),
                    ..DigestReport::default()
                },
            };
            checks.store_copy(&same.name, copy);
            latest.insert(same.name.clone(), (same, turn, now, reported));
        }
        let reported = latest.iter();
        details.set_copies(
            reported
                .map(|(name, (.., s))| (name.clone(), s.clone()))
                .collect(),
        );
    }
}

async fn read_copy(
    cx: &Context,
    files: &BTreeMap<String, PathBuf>,
    copy: &DigestSource,
) -> Result<Vec<u8>, CopyError> {
    match copy {
        DigestSource::File(name) => {
            let path = files.get(name).cloned();
            let path = path.ok_or_else(|| CopyError::UndefinedFile(name.clone()))?;
            let read = move || match file::read(&path) {
                Ok(content) if content.len() > FILE_MAX => Err(CopyError::FileTooLarge(path)),
                Ok(content) => Ok(content),
                Err(error) => Err(CopyError::Unreadable { path, error }),
            };
            tokio::task::spawn_blocking(read).await?
        }
        DigestSource::Action(name) => {
            let ran = cx.actions.run_with_output(name, &[], RUNS_WITHIN).await?;
            let (action, took) = (name.clone(), Duration::ZERO);
            let result = CheckResult { took, ..ran.result };
            if !result.passed() {
                return Err(ActionError::Failed { action, result }.into());
            }
            if ran.stdout.len() >= OUTPUT_MAX {
                return Err(CopyError::OutputTooLarge(action));
            }
            Ok(ran.stdout)
        }
    }
}
