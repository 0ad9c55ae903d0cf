//! Asks every reachable node whether it can carry out a configuration, before that is proposed.
//!
//! A node names only what the change introduces, so an existing fault never blocks a repair. A node
//! that cannot answer, or is in maintenance, only causes a warning, unless the change introduces
//! `on_quorum_loss = "serve"`.

pub mod survivors;
mod trial;

pub(crate) use trial::{edits_vip_check, possible_owners};

use crate::context::Context;
use crate::error::RequestError;
use crate::member_client::{MemberError, Members};
use crate::work_queue::WorkQueue;
use futures_util::future::{OptionFuture, join, join_all};
use ha_config::{PROBLEMS_MAX, Problem, parse_cluster};
use ha_core::base::id::NodeId;
use ha_core::base::text::{listed, printable};
use ha_core::model::{AdminState, ClusterConfig, FrontendIndex, Member, Role, Source};
use ha_node::environment::Boxed;
use ha_proto::control as pb;
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Below the default timeouts of `ha-cli`: 5 s for a dry run, and 15 s for a change.
const DRY_RUN_WITHIN: Duration = Duration::from_secs(3);
const CHANGE_WITHIN: Duration = Duration::from_secs(8);
/// Further nodes with the same finding are only counted.
const NAMED_MAX: usize = 8;

/// This machine's part in the check.
pub trait ConfigChecker: Send + Sync {
    /// What is wrong with `new` on this machine and was not with `active`. Changes nothing.
    fn check(
        &self,
        active: Arc<ClusterConfig>,
        new: Arc<ClusterConfig>,
    ) -> Boxed<Vec<pb::ConfigFinding>>;
    /// Sends beacons, and returns the members whose beacons arrive. `None`: this node cannot own a VIP.
    fn exchange_beacons(&self) -> Boxed<Option<Vec<NodeId>>> {
        Box::pin(std::future::ready(None))
    }
}

/// Both ends of the check.
pub struct NodeChecks {
    cx: Arc<Context>,
    checker: OnceLock<Arc<dyn ConfigChecker>>,
    members: Members,
    queue: WorkQueue,
}

/// A configuration that has passed the other checks.
pub(crate) struct Change<'a> {
    pub(crate) file: &'a str,
    pub(crate) text: &'a str,
    pub(crate) config: &'a ClusterConfig,
    pub(crate) is_dry_run: bool,
}

/// What one or more nodes have found.
#[derive(PartialEq)]
struct Objection {
    key: String,
    found: String,
    remedy: String,
    refuses: bool,
}

impl NodeChecks {
    pub(crate) fn new(cx: Arc<Context>) -> NodeChecks {
        NodeChecks {
            members: Members::new(cx.clone()),
            cx,
            checker: OnceLock::new(),
            queue: WorkQueue::default(),
        }
    }

    /// Lets this node answer.
    pub fn attach(&self, checker: Arc<dyn ConfigChecker>) {
        self.checker.get_or_init(|| checker);
    }

    pub(crate) async fn check_config_on_node(
        &self,
        r: pb::CheckConfigRequest,
    ) -> Result<pb::CheckConfigReply, RequestError> {
        if r.try_checks {
            return self.try_local_checks(r).await;
        }
        let missing = || RequestError::unimplemented("this agent cannot check a configuration");
        let checker = self.checker.get().ok_or_else(missing)?;
        let is_read = r.dry_run;
        let parse = move || parse_cluster("cluster.toml", &r.text);
        // The permit also limits the checks that wait or run.
        let (parsed, _permit) = self.queue.run(self.queue.reserve(is_read)?, parse).await?;
        let parsed =
            parsed.map_err(|problems| RequestError::invalid_argument(problems.to_string()))?;
        let facts = self.cx.consensus.facts();
        let new = facts.expand_labels(&Arc::new(parsed.config));
        let exchange =
            survivors::is_switched_on(&facts.config, &new).then(|| checker.exchange_beacons());
        let check = checker.check(facts.config.clone(), new);
        let (findings, heard) = join(check, OptionFuture::from(exchange)).await;
        let beacons = heard.flatten().map(|nodes| pb::BeaconTest {
            heard: nodes.iter().map(NodeId::to_string).collect(),
        });
        Ok(pb::CheckConfigReply {
            findings,
            beacons,
            failed_checks: Vec::new(),
        })
    }

    /// Returns the warnings, or the reasons to refuse the change.
    pub(crate) async fn ask_all(
        &self,
        change: &Change<'_>,
        unreachable: &BTreeSet<NodeId>,
    ) -> Result<Vec<String>, Vec<Problem>> {
        let facts = self.cx.consensus.facts();
        let new = facts.expand_labels(&Arc::new(change.config.clone()));
        if !needs_node_check(&facts.config, &new) {
            return Ok(Vec::new());
        }
        let adds_survivors = survivors::is_switched_on(&facts.config, &new);
        let mut servers: Vec<&Member> = facts.members.values().collect();
        servers.retain(|member| member.role == Role::Server);
        servers.sort_by_key(|member| &member.name);
        let answers = servers.iter().map(|member| async {
            // Survivors need every answer, and a node that has just started counts as unreachable.
            match unreachable.contains(&member.id) && !adds_survivors {
                true => Err("it is unreachable".to_owned()),
                false => self.ask(member, change).await,
            }
        });
        let mut answers = join_all(answers).await;
        if adds_survivors {
            survivors::require_beacons(&servers, &mut answers);
        }
        let mut warnings = Vec::new();
        let mut objections: Vec<(Objection, Vec<&str>)> = Vec::new();
        for (member, answer) in servers.iter().zip(answers) {
            let node = member.name.as_str();
            let findings = answer.map(|reply| reply.findings).unwrap_or_else(|why| {
                warnings.push(format!(
                    "{node} was not checked, because {why}: watch its state after the change, or run `ha-agent preflight --cluster FILE` there"
                ));
                Vec::new()
            });
            let is_in_service = facts.admin_of(member.id) < AdminState::Maintenance;
            for finding in findings.into_iter().take(PROBLEMS_MAX) {
                let objection = Objection {
                    found: one_line(&finding.found),
                    remedy: one_line(&finding.remedy),
                    refuses: finding.failed
                        && (is_in_service || adds_survivors && finding.key == survivors::KEY),
                    key: finding.key,
                };
                match objections.iter_mut().find(|(known, _)| *known == objection) {
                    Some((_, nodes)) => nodes.push(node),
                    None => objections.push((objection, vec![node])),
                }
            }
        }
        let mut problems = Vec::new();
        for (objection, nodes) in objections {
            let nodes = listed(nodes, NAMED_MAX);
            let Objection {
                key,
                found,
                remedy,
                refuses,
            } = objection;
            if refuses {
                problems.push(Problem {
                    file: change.file.to_owned(),
                    line: line_of(change.text, key.rsplit('.').next().unwrap_or_default()),
                    key,
                    found: format!("a change that {nodes} cannot carry out: {found}"),
                    remedy,
                });
            } else {
                warnings.push(format!("{nodes}: {found}: {remedy}"));
            }
        }
        problems.truncate(PROBLEMS_MAX);
        if problems.is_empty() {
            Ok(warnings)
        } else {
            Err(problems)
        }
    }

    /// The error is a clause that follows "because".
    async fn ask(
        &self,
        member: &Member,
        change: &Change<'_>,
    ) -> Result<pb::CheckConfigReply, String> {
        let request = pb::CheckConfigRequest {
            text: change.text.to_owned(),
            dry_run: change.is_dry_run,
            try_checks: false,
        };
        let within = if change.is_dry_run {
            DRY_RUN_WITHIN
        } else {
            CHANGE_WITHIN
        };
        let failed = |why: &str| format!("the request failed ({why})");
        if member.id == self.cx.member.id {
            let reply = tokio::time::timeout(within, self.check_config_on_node(request)).await;
            let reply = reply.map_err(|_| failed(&format!("no response within {within:?}")))?;
            return reply.map_err(|error| failed(&error.text));
        }
        let reply = self
            .members
            .call(member.id, "CheckConfigOnNode", request, within);
        reply.await.map_err(|error| match error {
            MemberError::UnknownAddress => error.to_string(),
            MemberError::Unreachable(status) | MemberError::Failed(status) => {
                failed(status.message())
            }
        })
    }
}

/// Whether the change gives the kernel or the network adapter of a node anything else to do.
fn needs_node_check(old: &ClusterConfig, new: &ClusterConfig) -> bool {
    let demands = |config: &ClusterConfig| {
        let vips = config.virtual_ips.iter();
        let vips = vips.map(|v| {
            (
                v.name.clone(),
                v.address,
                v.prefix,
                v.is_routed(),
                v.floating.local_ports.clone(),
            )
        });
        let frontends = config.frontends.iter();
        let frontends = frontends.map(|f| {
            (
                f.virtual_ips.clone(),
                f.listeners.clone(),
                f.is_direct().then(|| f.backend.clone()),
            )
        });
        let index = FrontendIndex::new(config);
        let in_kernel = config.backends.iter().filter(|backend| {
            let frontends = index.of(config, &backend.name);
            backend.source == Source::ClientIp || frontends.iter().any(|f| f.is_direct())
        });
        let nodes = in_kernel.map(|b| {
            (
                b.source,
                Vec::from_iter(b.servers.iter().map(|s| s.node.clone())),
            )
        });
        (
            Vec::from_iter(vips),
            Vec::from_iter(frontends),
            Vec::from_iter(nodes),
        )
    };
    demands(old) != demands(new)
        || old.owner_probe != new.owner_probe
        || survivors::is_switched_on(old, new)
}

/// A node's text may quote a program's output.
fn one_line(text: &str) -> String {
    printable(&Vec::from_iter(text.split_whitespace()).join(" ")).to_string()
}

/// The first line that begins with `key`, or 0.
pub(crate) fn line_of(text: &str, key: &str) -> u32 {
    let found = text.lines().position(|l| l.trim_start().starts_with(key));
    found.map_or(0, |n| u32::try_from(n + 1).unwrap_or(u32::MAX))
}
