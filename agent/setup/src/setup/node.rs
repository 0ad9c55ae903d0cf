//! What the user asked for, and the `agent.toml` that follows from it.

use super::error::PlanError;
use super::existing::Existing;
use super::mode::Mode;
use ha_config::{AgentConfig, Problems, parse_cluster};
use ha_config_profiles::{NodeTemplate, Platform};
use ha_core::model::{ClusterConfig, Role, TimingSettings};
use ha_format::backup::Backup;
use ha_proto::control::{JoinPreview, Predecessor};
use ha_trust::token::Token;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

/// Begins the comment in `agent.toml` by which a later run recognises its own plan.
const ORIGIN: &str = "# `ha-agent setup` ";
const CREATED: &str = "created the cluster from ";

/// The options, completed by detection and by the user's answers.
pub(super) struct Request {
    /// What the cluster says about this join, or why it cannot. For a restore, the backup says it.
    /// `None` if there is neither to make.
    pub preview: Option<Result<JoinPreview, String>>,
    /// `None` unless the request comes from the machine's `agent.toml`.
    pub existing: Option<Existing>,
    pub name: String,
    pub listen: SocketAddr,
    pub role: Role,
    pub mode: Mode,
    pub labels: Vec<String>,
    /// The labels whose files and actions the profile defines, with their settings.
    pub template: NodeTemplate,
    pub settings: Vec<(String, String)>,
    pub membership: Membership,
}

impl Request {
    /// The lost member that this node replaces.
    pub(super) fn predecessor(&self) -> Option<&Predecessor> {
        self.preview.as_ref()?.as_ref().ok()?.predecessor.as_ref()
    }

    pub(super) fn rejoins(&self) -> bool {
        self.existing == Some(Existing::Rejoins)
    }

    pub(super) fn has_routed_vip(&self) -> bool {
        match &self.membership {
            Membership::Create { source, text } => {
                parse_cluster(source, text).is_ok_and(|file| file.config.has_routed_vip())
            }
            Membership::Restore { backup, .. } => backup.facts.config.has_routed_vip(),
            Membership::Join { .. } => matches!(&self.preview, Some(Ok(preview)) if preview.routed),
        }
    }
}

pub(super) enum Membership {
    Create {
        /// Identifies the configuration in one line, whatever the release.
        source: String,
        text: String,
    },
    Join {
        address: String,
        /// `None` on a machine that is a member already.
        token: Option<Token>,
    },
    Restore {
        backup: Box<Backup>,
        timing: TimingSettings,
    },
}

impl Membership {
    /// The cluster's configuration, which a joining node does not know yet.
    pub(super) fn cluster(&self) -> Result<Option<ClusterConfig>, Problems> {
        Ok(match self {
            Membership::Create { source, text } => Some(parse_cluster(source, text)?.config),
            Membership::Restore { backup, .. } => Some(ClusterConfig::clone(&backup.facts.config)),
            Membership::Join { .. } => None,
        })
    }
}

/// Where the service keeps its files.
pub(super) struct Layout {
    pub platform: Platform,
    pub config: PathBuf,
    pub data_dir: PathBuf,
}

/// A node's `agent.toml`, as text and parsed.
pub(super) struct Node {
    pub text: String,
    pub config: AgentConfig,
    sets_vip_mode: bool,
}

impl Node {
    /// `None` if the file is invalid.
    pub(super) fn existing(text: &str) -> Option<Node> {
        Some(Node {
            text: text.to_owned(),
            config: AgentConfig::parse("agent.toml", text).ok()?,
            sets_vip_mode: false,
        })
    }
}

/// Generates and validates `agent.toml`.
pub(super) fn describe(request: &Request, layout: &Layout) -> Result<Node, PlanError> {
    let origin = match &request.membership {
        Membership::Create { source, .. } => format!("{CREATED}{source}"),
        Membership::Restore { backup, .. } => {
            format!("restored the cluster from the backup of {}", backup.made)
        }
        Membership::Join { token, .. } => match token {
            Some(token) => format!("joined the cluster with CA {}", token.authority.short()),
            None => "joined the cluster".to_owned(),
        },
    };
    // TOML's basic strings and arrays accept JSON's notation.
    let quoted = |text: &str| serde_json::Value::from(text);
    let labels: Vec<String> = request
        .labels
        .iter()
        .map(|l| quoted(l).to_string())
        .collect();
    let vip = request.mode.vip.map(|mode| quoted(mode.word()));
    let vip = vip.map_or_else(String::new, |mode| format!("vip = {mode}\n"));
    let tables = request.template.write(&request.settings);
    let text = format!(
        "{ORIGIN}{origin}\n# Keep the line above. Restart the agent after you edit this file.\nname = {}\ndata_dir = {}\nlisten = \"{}\"\nrole = \"{}\"\n{vip}labels = [{}]\n{}",
        quoted(&request.name),
        quoted(&layout.data_dir.to_string_lossy()),
        request.listen,
        request.role.word(),
        labels.join(", "),
        with_inherited_facts(tables?, request)
    );
    let config = AgentConfig::parse("the generated agent.toml", &text);
    let config = config.map_err(|problems| PlanError::InvalidNode { problems })?;
    Ok(Node {
        text,
        config,
        sets_vip_mode: request.mode.vip.is_some(),
    })
}

/// Adds the predecessor's facts that no setting provides.
fn with_inherited_facts(tables: String, request: &Request) -> String {
    const HEADER: &str = "\n[facts]\n";
    let facts = request.predecessor().into_iter().flat_map(|old| &old.facts);
    let facts = facts.filter(|(name, _)| request.settings.iter().all(|(set, _)| set != *name));
    let line = |(name, value)| {
        format!(
            "{} = {}\n",
            serde_json::json!(name),
            serde_json::json!(value)
        )
    };
    let lines: String = BTreeMap::from_iter(facts).into_iter().map(line).collect();
    match tables.split_once(HEADER) {
        _ if lines.is_empty() => tables,
        Some((before, after)) => format!("{before}{HEADER}{lines}{after}"),
        None => format!("{tables}{HEADER}{lines}"),
    }
}

/// The services that the agent may start and restart by itself.
pub(super) fn repaired_services(config: &AgentConfig) -> Vec<&str> {
    let repairs = config.actions.iter().filter(|action| action.repair);
    repairs
        .filter_map(|action| action.service.as_deref())
        .collect()
}

/// What setup did when it wrote this `agent.toml`. `None` if somebody else wrote it.
pub(super) fn origin(text: &str) -> Option<&str> {
    text.lines().find_map(|line| line.strip_prefix(ORIGIN))
}

/// The source from which setup created the cluster, if it did so when it wrote this `agent.toml`.
pub(super) fn source(text: &str) -> Option<&str> {
    origin(text)?.strip_prefix(CREATED)
}

/// How an existing `agent.toml` contradicts the planned one. Additions by the user do not count.
pub(super) fn differences(existing: &str, planned: &Node) -> Vec<String> {
    let Some(before) = origin(existing) else {
        return vec!["`ha-agent setup` did not write it".to_owned()];
    };
    let Ok(old) = AgentConfig::parse("agent.toml", existing) else {
        return vec!["it is invalid (see `ha-agent check`)".to_owned()];
    };
    let (new, mut found) = (&planned.config, Vec::new());
    let now = origin(&planned.text).unwrap_or_default();
    if before != now {
        found.push(format!("setup {before}, but this run would have {now}"));
    }
    let keys = |config: &AgentConfig| {
        let labels: Vec<&str> = config
            .node_labels
            .labels
            .iter()
            .map(String::as_str)
            .collect();
        [
            ("name", config.name.clone()),
            ("listen", config.listen.to_string()),
            ("role", config.role.word().to_owned()),
            ("labels", format!("[{}]", labels.join(", "))),
        ]
    };
    for ((key, old), (_, new)) in keys(&old).into_iter().zip(keys(new)) {
        if old != new {
            found.push(format!("`{key}` is {old}, not {new}"));
        }
    }
    // Without --vip-mode, a `vip` key is an addition by the user.
    if planned.sets_vip_mode && old.vip != new.vip {
        found.push(format!(
            "`vip` is {}, not {}",
            old.vip.word(),
            new.vip.word()
        ));
    }
    for (name, value) in &new.node_labels.facts {
        if old.node_labels.facts.get(name) != Some(value) {
            found.push(format!("the fact {name} is not {value}"));
        }
    }
    let files = new.files.iter().filter(|file| !old.files.contains(file));
    found.extend(files.map(|file| format!("[[file]] {} differs", file.name)));
    // Names with a colon belong to generated actions.
    for action in new.actions.iter().filter(|a| !a.name.contains(':')) {
        let target = (&action.name, &action.service, &action.directory);
        let mut existing = old.actions.iter();
        if !existing.any(|a| (&a.name, &a.service, &a.directory) == target) {
            found.push(format!("[[action]] {} differs", action.name));
        }
    }
    found
}
