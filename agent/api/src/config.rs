//! Applies, compares and rolls back configurations, and lists their history.

mod check_secrets;
pub(crate) mod label_servers;
pub(crate) mod notes;
pub(crate) mod timing;
mod undone;

use crate::config::notes::{LiveState, apply_notes};
use crate::context::Context;
use crate::direct;
use crate::error::{RequestError, rejection_error};
use crate::node_checks::{Change, NodeChecks, edits_vip_check, line_of, possible_owners};
use crate::trust::secrets;
use crate::web_access::settings::port_problem;
use crate::work_queue::{QueuePermit, WorkQueue};
use check_secrets::Delivered;
use ha_config::cluster_file::check_new_service_names;
use ha_config::{
    NodeNames, PROBLEMS_MAX, Problem, address_warnings, check_new_addresses, cluster_warnings,
    extract_secrets, leaving_serve_problems, node_address_problems, parse_cluster, refuse_masked,
    virtual_ip_problem,
};
use ha_core::base::id::NodeId;
use ha_core::base::version::RecordVersion;
use ha_core::control::controller::NodeReport;
use ha_core::model::{ClusterConfig, TimingSettings, node_address};
use ha_core::state::command::{Command, Outcome, Rejection};
use ha_core::state::events::EventKind;
use ha_core::state::timing::Retiming;
use ha_core::state::{ConfigVersion, Facts};
use ha_node::old_defaults;
use ha_proto::control as pb;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use timing::{ClusterTiming, TextWithTiming};

/// From this version on, the state tells edits from files.
const EDITS_SINCE: RecordVersion = RecordVersion(7);

fn wire_problem(p: Problem) -> pb::ConfigProblem {
    pb::ConfigProblem {
        file: p.file,
        line: p.line,
        key: p.key,
        found: p.found,
        remedy: p.remedy,
    }
}

/// When the health checks of a configuration are tried.
#[derive(Clone, Copy)]
enum TryChecks {
    Never,
    /// Only such a check can cause a refusal.
    IfVipCheckIsEdited,
    IfAnythingChanges,
}

/// Validates and proposes configurations.
pub(crate) struct ConfigService {
    cx: Arc<Context>,
    /// Parses one configuration at a time.
    queue: WorkQueue,
    nodes: Arc<NodeChecks>,
    text_with_timing: TextWithTiming,
}

impl ConfigService {
    pub(crate) fn new(cx: Arc<Context>, nodes: Arc<NodeChecks>) -> Self {
        ConfigService {
            nodes,
            text_with_timing: TextWithTiming::default(),
            queue: WorkQueue::default(),
            cx,
        }
    }

    pub async fn apply(&self, r: pb::ApplyRequest) -> Result<pb::ApplyReply, RequestError> {
        let trial = if r.dry_run {
            TryChecks::Never
        } else {
            TryChecks::IfVipCheckIsEdited
        };
        self.submit(r, trial).await
    }

    /// An admin's dry run, which also tries the new health checks.
    pub(crate) async fn review(&self, r: pb::ApplyRequest) -> Result<pb::ApplyReply, RequestError> {
        self.submit(r, TryChecks::IfAnythingChanges).await
    }

    async fn submit(
        &self,
        r: pb::ApplyRequest,
        trial: TryChecks,
    ) -> Result<pb::ApplyReply, RequestError> {
        let file = if r.file.is_empty() {
            "cluster.toml".to_owned()
        } else {
            r.file
        };
        let now = self.cx.env.clock.wall();
        let earlier = self.cx.earlier_result(now, r.asked.as_ref());
        if let Some(before) = earlier.filter(|_| !r.dry_run) {
            return Ok(self.configured(&before?));
        }
        let facts = self.cx.consensus.facts();
        let snapshot = self.cx.controller_status(self.cx.env.clock.now()).await?;
        let timing = ClusterTiming {
            settings: self.timing(&facts),
            is_kept: r.keep_timing,
            reachable: timing::reachable(&snapshot),
        };
        let place = self.queue.reserve(r.dry_run)?;
        let owners = possible_owners(&facts, &snapshot);
        let known = facts.clone();
        let mut text = r.text.clone();
        let live = self.cx.trust.live();
        let now = LiveState {
            counters: self.cx.data_plane.counters(),
            reports: snapshot.reports,
            direct: snapshot.direct.current,
        };
        let work = move || {
            let delivered = extract_secrets(&mut text, |value| live.keyring.seal.secret_id(value));
            let mut read = validate(&file, &text, &known, &timing, &now, delivered);
            if r.from_file
                && let Ok(valid) = &mut read
            {
                valid.undone = undone::edits(&known, &text, &valid.config, valid.retiming);
            }
            (read, file, text)
        };
        let ((read, file, text), place) = self.queue.run(place, work).await?;
        let mut valid = match read {
            Ok(valid) => valid,
            Err(problems) => return Ok(refused(&facts, problems)),
        };
        if let Some(shared) = valid.shared_names.take() {
            // A file or a version from an earlier release must remain usable.
            if !r.from_file && !r.keep_timing {
                return Ok(refused(&facts, shared));
            }
            valid.warnings.extend(shared.iter().map(Problem::to_string));
        }
        if !valid.undone.is_empty() && !r.dry_run && !r.force {
            return Err(RequestError::needs_force(format!(
                "{file} would undo what was edited since a file was last applied: {}; nothing was changed. Copy those edits from `ha-cli config show` into the file, or use --force to undo them",
                valid.undone.join(", ")
            )));
        }
        let own = own_addresses(&file, &text, &facts, &valid.config);
        if !own.is_empty() {
            return Ok(refused(&facts, own));
        }
        let taken = self
            .taken_addresses(place, &file, &text, &facts, &valid.config)
            .await?;
        // The last step of a migration is previewed while the old balancer still has the address.
        let is_preview_of_file = r.dry_run && r.from_file;
        if !taken.is_empty() && !is_preview_of_file {
            return Ok(refused(&facts, taken));
        }
        for problem in taken {
            valid.warnings.push(format!(
                "`apply` needs the address to be free, but found {}",
                problem.found
            ));
        }
        let change = Change {
            file: &file,
            text: &text,
            config: &valid.config,
            is_dry_run: r.dry_run,
        };
        match self.nodes.ask_all(&change, &snapshot.unreachable).await {
            Ok(warnings) => valid.warnings.extend(warnings),
            Err(problems) => return Ok(refused(&facts, problems)),
        }
        let is_tried = match trial {
            TryChecks::Never => false,
            TryChecks::IfVipCheckIsEdited => edits_vip_check(&facts.config, &valid.config),
            TryChecks::IfAnythingChanges => !valid.changes.is_empty(),
        };
        if is_tried {
            // The secrets that the file delivers are not stored yet, so the trial needs them inline.
            let change = Change {
                text: &r.text,
                ..change
            };
            match self.nodes.try_checks(&change, &owners).await {
                Ok(warnings) => valid.warnings.extend(warnings),
                Err(problems) => return Ok(refused(&facts, problems)),
            }
        }
        if r.dry_run {
            return Ok(pb::ApplyReply {
                version: facts.config_version,
                changes: valid.changes,
                problems: Vec::new(),
                notes: valid.notes,
                warnings: valid.warnings,
                undone: valid.undone,
            });
        }
        check_secrets::store(&self.cx, &r.by, valid.delivered).await?;
        // The state machine creates a version unless it gets the stored configuration and text.
        let is_unchanged = valid.retiming.is_none() && valid.config == **facts.written();
        let stored = is_unchanged.then(|| self.cx.consensus.stored_config(facts.config_version));
        let (config, text) = match stored.flatten() {
            Some(stored) => (Arc::unwrap_or_clone(stored.config), stored.text),
            None => {
                let mut config = valid.config;
                old_defaults::restore(&mut config, &text, facts.active_version);
                (config, undone::without_export_mark(&text))
            }
        };
        let expect = (r.expect_version > 0).then_some(r.expect_version);
        let is_edit = !r.from_file && facts.active_version >= EDITS_SINCE;
        let command = match valid.retiming {
            // A change of the timing is valid only for the version that it was derived from.
            change if is_edit => Command::Edit {
                config,
                text,
                expect: expect.or(change.map(|_| facts.config_version)),
                change: change.map(Box::new),
            },
            Some(change) => Command::Retime {
                config,
                text,
                expect: expect.unwrap_or(facts.config_version),
                change: Box::new(change),
            },
            None => Command::Configure {
                config,
                text,
                expect,
            },
        };
        let outcome = self.cx.propose_once(&r.by, r.asked.as_ref(), command);
        let mut reply = self.configured(&outcome.await?);
        // Equal settings create no version, so the listed changes are those of an earlier request.
        if reply.version == facts.config_version {
            reply.changes.clear();
        }
        secrets::remove_obsolete(&self.cx);
        Ok(pb::ApplyReply {
            notes: valid.notes,
            warnings: valid.warnings,
            undone: valid.undone,
            ..reply
        })
    }

    /// Finds new virtual IPs that are already in use. The check runs before the proposal, because
    /// agents that do not probe would apply the entry differently.
    async fn taken_addresses(
        &self,
        place: QueuePermit,
        file: &str,
        text: &str,
        facts: &Facts,
        config: &ClusterConfig,
    ) -> Result<Vec<Problem>, RequestError> {
        let known: BTreeSet<IpAddr> = facts.config.virtual_ips.iter().map(|v| v.address).collect();
        let mut new = config.virtual_ips.clone();
        // A cloud answers every ARP request, so an answer for a routed address is no conflict.
        new.retain(|v| !v.is_routed() && !known.contains(&v.address));
        if new.is_empty() {
            return Ok(Vec::new());
        }
        let addresses = self.cx.env.addresses.clone();
        let asking = move || (addresses.taken(&new), new);
        let ((taken, new), _) = self.queue.run(place, asking).await?;
        let problem = |(name, words): (String, String)| {
            let address = new.iter().find(|v| v.name == name)?.address;
            let (found, remedy) = words.split_once("; ").unwrap_or((&words, ""));
            Some(virtual_ip_problem(
                file,
                text,
                address,
                found,
                remedy.to_owned(),
            ))
        };
        let all = taken.into_iter().filter_map(problem);
        Ok(all.take(PROBLEMS_MAX).collect())
    }

    pub async fn rollback(&self, r: pb::RollbackRequest) -> Result<pb::ApplyReply, RequestError> {
        let version = (r.version > 0).then_some(r.version);
        let at = self.cx.env.clock.wall();
        if let Some(before) = self.cx.earlier_result(at, r.asked.as_ref()) {
            return Ok(self.configured(&before?));
        }
        let facts = self.cx.consensus.facts();
        let now = facts.config_version;
        if r.expect_version > 0 && r.expect_version != now {
            let expected = r.expect_version;
            return Err(rejection_error(&Rejection::ConfigMoved { now, expected }));
        }
        let earlier = facts.history.iter().rev().nth(1).map(|h| h.version);
        let (wanted, mut warnings) = (version.or(earlier), Vec::new());
        if let Some(h) = facts.history.iter().find(|h| Some(h.version) == wanted) {
            let snapshot = self.cx.controller_status(self.cx.env.clock.now()).await?;
            let place = self.queue.reserve(false)?;
            let owners = possible_owners(&facts, &snapshot);
            let (known, wanted, reports) = (facts.clone(), h.clone(), snapshot.reports);
            let check = move || {
                let file = ("cluster.toml", &*wanted.text);
                let config = &wanted.config;
                let mut problems = member_problems(file, &known, config, &reports);
                problems.extend(own_addresses(file.0, file.1, &known, config));
                problems.extend(check_secrets::problem(
                    file,
                    &known,
                    config,
                    &Delivered::new(),
                ));
                problems
            };
            let (problems, place) = self.queue.run(place, check).await?;
            if !problems.is_empty() {
                return Ok(refused(&facts, problems));
            }
            let problems = self
                .taken_addresses(place, "cluster.toml", &h.text, &facts, &h.config)
                .await?;
            if !problems.is_empty() {
                return Ok(refused(&facts, problems));
            }
            let change = Change {
                file: "cluster.toml",
                text: &h.text,
                config: &h.config,
                is_dry_run: false,
            };
            match self.nodes.ask_all(&change, &snapshot.unreachable).await {
                Ok(found) => warnings = [found, ha_config::unusable_addresses(&h.config)].concat(),
                Err(problems) => return Ok(refused(&facts, problems)),
            }
            if edits_vip_check(&facts.config, &h.config) {
                match self.nodes.try_checks(&change, &owners).await {
                    Ok(found) => warnings.extend(found),
                    Err(problems) => return Ok(refused(&facts, problems)),
                }
            }
        }
        let command = Command::Rollback {
            version,
            expect: (r.expect_version > 0).then_some(r.expect_version),
        };
        let outcome = self.cx.propose_once(&r.by, r.asked.as_ref(), command);
        Ok(pb::ApplyReply {
            warnings,
            notes: Vec::from_iter(wanted.and_then(|v| timing::rollback_note(&facts, v))),
            ..self.configured(&outcome.await?)
        })
    }

    fn timing(&self, facts: &Facts) -> TimingSettings {
        facts.timing_settings(self.cx.consensus.grant_length())
    }

    /// Builds the reply to an applied change.
    fn configured(&self, outcome: &Outcome) -> pb::ApplyReply {
        let Outcome::Configured(version) = outcome else {
            return pb::ApplyReply::default();
        };
        let facts = self.cx.consensus.facts();
        pb::ApplyReply {
            version: *version,
            changes: version_changes(&facts, *version).unwrap_or_default(),
            ..pb::ApplyReply::default()
        }
    }

    pub async fn config_history(
        &self,
        r: pb::ConfigHistoryRequest,
    ) -> Result<pb::ConfigHistoryReply, RequestError> {
        let may_be_old = self.cx.staleness().await?;
        let facts = self.cx.consensus.facts();
        let one = |h: &ConfigVersion, text: String| pb::ConfigVersion {
            version: h.version,
            at_ms: h.at.0,
            by: h.by.clone(),
            summary: version_changes(&facts, h.version)
                .unwrap_or_default()
                .join("; "),
            text,
            export_mark: String::new(),
        };
        let versions = if r.version > 0 {
            let found = facts.history.iter().find(|h| h.version == r.version);
            let found = found.ok_or_else(|| version_not_found(r.version, may_be_old.as_ref()))?;
            let timing = timing::during(&facts, found.version).unwrap_or(self.timing(&facts));
            let mut shown = one(found, self.text_with_timing.of(found, timing).await);
            if found.version == facts.config_version && facts.edit_base.is_some() {
                shown.export_mark = undone::export_mark(found);
            }
            vec![shown]
        } else {
            let history = facts.history.iter().rev();
            history.map(|h| one(h, String::new())).collect()
        };
        Ok(pb::ConfigHistoryReply {
            may_be_old,
            versions,
        })
    }

    /// Hides the credentials in the texts, for a caller who is not an admin.
    pub(crate) async fn mask(
        &self,
        reply: &mut pb::ConfigHistoryReply,
    ) -> Result<(), RequestError> {
        for version in reply.versions.iter_mut().filter(|v| !v.text.is_empty()) {
            let text = std::mem::take(&mut version.text);
            let masking = tokio::task::spawn_blocking(move || ha_config::redact(&text));
            version.text = masking
                .await
                .map_err(|e| RequestError::internal(e.to_string()))?;
        }
        Ok(())
    }
}

/// Finds virtual IPs that are a node's own address.
fn own_addresses(file: &str, text: &str, facts: &Facts, config: &ClusterConfig) -> Vec<Problem> {
    let members = facts.members.values().flat_map(node_address::of);
    let own = node_address::clashes(&config.virtual_ips, members);
    node_address_problems(file, text, &own)
}

/// The error for a missing version. A node with stale data cannot claim that it does not exist.
fn version_not_found(version: u64, may_be_old: Option<&pb::MayBeOld>) -> RequestError {
    match may_be_old {
        Some(old) => RequestError::no_quorum(format!(
            "configuration version {version} is unknown on this node, whose data may be stale: {}",
            old.why
        )),
        None => RequestError::not_found(format!(
            "configuration version {version} not found: `ha-cli config history` lists the retained versions"
        )),
    }
}

/// A valid configuration and its effects.
struct ValidatedConfig {
    retiming: Option<Retiming>,
    config: ClusterConfig,
    changes: Vec<String>,
    notes: Vec<String>,
    warnings: Vec<String>,
    delivered: Delivered,
    undone: Vec<String>,
    /// The services that the change gives one name.
    shared_names: Option<Vec<Problem>>,
}

/// Parses and validates a file. This is slow for large files.
fn validate(
    file: &str,
    text: &str,
    facts: &Facts,
    timing: &ClusterTiming,
    now: &LiveState,
    delivered: Delivered,
) -> Result<ValidatedConfig, Vec<Problem>> {
    refuse_masked(file, text).map_err(|problems| problems.0)?;
    let parsed = parse_cluster(file, text).map_err(|problems| problems.0)?;
    let (retiming, mut problems) = match timing.change((file, text), facts, &parsed) {
        Ok(change) => (change, Vec::new()),
        Err(problem) => (None, vec![problem]),
    };
    // The preview of a rollback must accept what the rollback accepts.
    if !timing.is_kept {
        let addresses = check_new_addresses(file, text, Some(&**facts.written()), &parsed.config);
        problems.extend(addresses.err().unwrap_or_default().0);
    }
    let members = member_problems((file, text), facts, &parsed.config, &now.reports);
    problems.extend(members);
    problems.extend(check_secrets::problem(
        (file, text),
        facts,
        &parsed.config,
        &delivered,
    ));
    if !problems.is_empty() {
        return Err(problems);
    }
    let names = NodeNames::of_cluster(facts);
    let service_names = check_new_service_names(file, text, facts.written(), &parsed.config);
    Ok(ValidatedConfig {
        shared_names: service_names.err().map(|problems| problems.0),
        warnings: [
            cluster_warnings(file, text, &names),
            address_warnings(file, text, &parsed.config),
            names.case_warnings(),
            notes::loopback_warnings(facts.written(), &parsed.config),
        ]
        .concat(),
        changes: [
            timing::changes(retiming),
            label_servers::changes(facts, facts.written(), &parsed.config),
        ]
        .concat(),
        notes: apply_notes(facts, &parsed, now)
            .into_iter()
            .chain(timing.note(&parsed))
            .collect(),
        retiming,
        config: parsed.config,
        delivered,
        undone: Vec::new(),
    })
}

fn refused(facts: &Facts, problems: Vec<Problem>) -> pb::ApplyReply {
    pb::ApplyReply {
        version: facts.config_version,
        problems: problems.into_iter().map(wire_problem).collect(),
        ..pb::ApplyReply::default()
    }
}

/// Lists the changes of a version, or `None` if it or its predecessor is no longer retained.
pub(crate) fn version_changes(facts: &Facts, version: u64) -> Option<Vec<String>> {
    let (old, new) = compared(facts, version)?;
    Some(
        [
            timing::version_changes(facts, version),
            label_servers::changes(facts, &old, &new),
        ]
        .concat(),
    )
}

/// The configurations before and after a version, if both are retained.
pub(crate) fn compared(
    facts: &Facts,
    version: u64,
) -> Option<(Arc<ClusterConfig>, Arc<ClusterConfig>)> {
    let at = facts.history.iter().position(|h| h.version == version)?;
    let active = active_when_applied(facts, version);
    let new = old_defaults::at_version(&facts.history[at], active);
    if version == 1 {
        return Some((Arc::default(), new));
    }
    let old = facts.history.get(at.checked_sub(1)?)?;
    (old.version + 1 == version).then(|| (old_defaults::at_version(old, active), new))
}

/// The record version that was active when a configuration was applied. Every node must describe
/// that change alike, whenever it writes its audit log.
pub(crate) fn active_when_applied(facts: &Facts, config_version: u64) -> RecordVersion {
    let mut replaced = None;
    for event in facts.events.kept() {
        match &event.what {
            EventKind::ConfigApplied { version } if *version == config_version => replaced = None,
            EventKind::VersionActivated { before, .. } => replaced = replaced.or(Some(*before)),
            _ => {}
        }
    }
    replaced.unwrap_or(facts.active_version)
}

/// The settings that the members cannot run at present.
fn member_problems(
    (file, text): (&str, &str),
    facts: &Facts,
    config: &ClusterConfig,
    reports: &BTreeMap<NodeId, NodeReport>,
) -> Vec<Problem> {
    let mut problems = direct::config::problems((file, text), facts, config, reports);
    problems.extend(port_problem((file, text), facts, config));
    if facts.survivors_possible() {
        problems.extend(leaving_serve_problems(file, text, config));
    }
    problems
}
