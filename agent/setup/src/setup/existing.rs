//! A join on a machine that already has its `agent.toml`, which then stays as it is.
//!
//! The node either is a member already, or rejoins because of `--replace`. Only the cluster can tell
//! these apart, so this module asks it before anything is planned.

use super::cluster::{self, Client};
use super::error::{ReplaceError, SetupError, SystemError};
use super::mode::Mode;
use super::node::{Layout, Membership, Node, Request};
use super::options::Options;
use super::terminal::note;
use ha_config::AgentConfig;
use ha_config_profiles::NodeTemplate;
use ha_os::service::{self, Status};
use ha_proto::NodeState;
use ha_proto::control::{JoinPreview, StatusReply};
use ha_setup_bootstrap::JOIN_TIMEOUT;
use ha_setup_bootstrap::identity::{Identity, IdentityError};
use ha_setup_bootstrap::preview::{self, PreviewError};
use ha_trust::keyring::Keyring;
use ha_trust::token::Token;
use std::collections::BTreeSet;

/// What becomes of the data of a node that keeps its `agent.toml`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Existing {
    /// The data is moved aside, and the node gets that of the cluster.
    Rejoins,
    /// The data stays, and setup at most starts the agent.
    Stays,
}

/// What is known about the data on this machine.
#[derive(Clone, Copy, Default)]
struct Evidence {
    /// The node's state according to the member of `--join`. `None` if that does not know its ID.
    listed: Option<NodeState>,
    /// The node has learned that it must rejoin.
    is_outdated: bool,
    is_running: bool,
    /// Its own agent reports that it is a member of a cluster with quorum.
    is_working: bool,
    /// Its keyring lacks the token's CA.
    has_other_ca: bool,
}

/// The request of a join that keeps `agent_toml`. `None` if setup must plan that file itself.
pub(super) async fn keep(
    options: &Options,
    layout: &Layout,
    agent_toml: Option<&str>,
) -> Result<Option<(Request, Node)>, SetupError> {
    let Some(address) = &options.join else {
        return Ok(None);
    };
    let Some(node) = agent_toml.and_then(Node::existing) else {
        return Ok(None);
    };
    // A member needs no token, so a missing or damaged one is no error yet.
    let token = options.token.as_deref().and_then(|text| text.parse().ok());
    let evidence = Evidence::collect(&node.config, address, token.as_ref()).await?;
    if !options.replace && !evidence.works_in_this_cluster() {
        return Ok(None);
    }
    // Without a token or an answer, nothing shows that this node is in the cluster at `address`.
    if !options.replace && token.is_none() && evidence.listed.is_none() {
        return Ok(None);
    }
    let request = request(options, layout, &node.config, address, evidence).await?;
    Ok(Some((request, node)))
}

async fn request(
    options: &Options,
    layout: &Layout,
    config: &AgentConfig,
    address: &str,
    evidence: Evidence,
) -> Result<Request, SetupError> {
    check_options(options, layout, config)?;
    let mut token = None;
    let preview = if !options.replace || evidence.is_active_member() {
        if evidence.listed.is_none() {
            note_kept(
                config,
                &format!("{address} does not answer as a member of its cluster"),
            );
        }
        None
    } else {
        let token = token.insert(options.join_token()?);
        let answer = preview::ask(address, token, &config.name, JOIN_TIMEOUT).await;
        match answer {
            Ok(preview) => {
                evidence.check_rejoin(config, &preview)?;
                Some(Ok(preview))
            }
            Err(PreviewError::Refused(reason)) if evidence.is_current_member() => {
                note_kept(config, &reason);
                None
            }
            Err(PreviewError::Unavailable(reason)) if evidence.works_in_this_cluster() => {
                note_kept(config, &reason);
                None
            }
            Err(why) => return Err(why.into()),
        }
    };
    let existing = match preview {
        Some(_) => Existing::Rejoins,
        None => Existing::Stays,
    };
    Ok(Request {
        preview,
        existing: Some(existing),
        name: config.name.clone(),
        listen: config.listen,
        role: config.role,
        mode: Mode {
            vip: Some(config.vip_mode()),
            ..Mode::default()
        },
        labels: config.node_labels.labels.iter().cloned().collect(),
        template: NodeTemplate::new(&[], &layout.platform),
        settings: Vec::new(),
        membership: Membership::Join {
            address: address.to_owned(),
            token,
        },
    })
}

fn note_kept(config: &AgentConfig, reason: &str) {
    let name = &config.name;
    note(&format!(
        "note: {name} keeps its data and does not rejoin ({reason})"
    ));
}

/// Refuses the options that contradict `agent.toml`.
fn check_options(
    options: &Options,
    layout: &Layout,
    config: &AgentConfig,
) -> Result<(), ReplaceError> {
    let path = layout.config.clone();
    if let Some(name) = options.name.clone().filter(|name| *name != config.name) {
        let own = config.name.clone();
        return Err(ReplaceError::OtherMachine { own, name, path });
    }
    let other_labels = |given: &Vec<String>| {
        let given = given.iter().filter(|label| *label != "none").cloned();
        BTreeSet::from_iter(given) != config.node_labels.labels
    };
    let flag = if options.listen.is_some_and(|at| at != config.listen) {
        "--listen"
    } else if options
        .role
        .as_ref()
        .is_some_and(|r| r != config.role.word())
    {
        "--role"
    } else if options.vip_mode().is_some_and(|mode| mode != config.vip) {
        "--vip-mode"
    } else if options.labels.as_ref().is_some_and(other_labels) {
        "--labels"
    } else if !options.replace && lacks_profile(options, config) {
        "--profile"
    } else {
        if !options.set.is_empty() {
            note("note: --set is ignored, because this node keeps its agent.toml");
        }
        return Ok(());
    };
    Err(ReplaceError::OtherSetting { flag, path })
}

/// Whether a server has none of the labels that the named profile would give it.
fn lacks_profile(options: &Options, config: &AgentConfig) -> bool {
    let profile = options
        .profile
        .as_deref()
        .and_then(|name| ha_config_profiles::find(name).ok());
    let own = &config.node_labels.labels;
    options.labels.is_none()
        && config.role == ha_core::model::Role::Server
        && profile.is_some_and(|profile| !profile.labels().iter().any(|label| own.contains(*label)))
}

impl Evidence {
    async fn collect(
        config: &AgentConfig,
        address: &str,
        token: Option<&Token>,
    ) -> Result<Evidence, SystemError> {
        let is_running = service::query().is_ok_and(|status| status == Status::Running);
        let identity = match Identity::load(&config.data_dir) {
            Ok(identity) => Some(identity),
            Err(IdentityError::Missing(_) | IdentityError::Damaged { .. }) => None,
            Err(other) => return Err(other.into()),
        };
        let is_outdated = identity.as_ref().is_some_and(|own| own.outdated.is_some());
        let id = identity.map(|own| own.node_id.to_string());
        let listed = status(config, address).await.and_then(|status| {
            let own = status.nodes.iter().find(|n| Some(&n.id) == id.as_ref())?;
            Some(own.state())
        });
        let own_status = if is_running {
            status(config, &config.listen.to_string()).await
        } else {
            None
        };
        let is_working =
            own_status.is_some_and(|status| cluster::fault(&status, &config.name, false).is_none());
        let has_other_ca = Keyring::load(&config.data_dir).is_ok_and(|keyring| {
            let mut authorities = keyring.authorities.iter();
            token
                .is_some_and(|token| !authorities.any(|ca| ha_trust::digest(ca) == token.authority))
        });
        Ok(Evidence {
            listed,
            is_outdated,
            is_running,
            is_working,
            has_other_ca,
        })
    }

    fn is_active_member(self) -> bool {
        self.is_running && !self.is_outdated && self.listed.is_some_and(NodeState::is_reachable)
    }

    /// Whether the cluster has found this node's data stale. Its agent may still answer.
    fn is_listed_as_stale(self) -> bool {
        matches!(self.listed, Some(NodeState::Fenced | NodeState::Reverted))
    }

    /// Whether the cluster lists this data, so that an earlier run may have used the token. Setup
    /// must not start an agent that is not listed, because it could answer for the virtual IP too.
    fn is_current_member(self) -> bool {
        self.listed.is_some() && !self.is_outdated && !self.is_listed_as_stale()
    }

    /// Whether the node needs no rejoin, although the member of `--join` cannot admit one now.
    fn works_in_this_cluster(self) -> bool {
        self.is_current_member() || (self.is_working && !self.has_other_ca && !self.is_outdated)
    }

    fn check_rejoin(self, config: &AgentConfig, preview: &JoinPreview) -> Result<(), ReplaceError> {
        let name = config.name.clone();
        let old = preview.predecessor.as_ref();
        if let Some(old) = old.filter(|old| old.is_running && !self.is_listed_as_stale()) {
            let listen = old.listen.clone();
            return Err(ReplaceError::StillRunning { name, listen });
        }
        if self.is_working {
            return Err(ReplaceError::Working { name });
        }
        // It may only be cut off, and return at any moment.
        if self.is_running && self.is_current_member() {
            return Err(ReplaceError::CutOff { name });
        }
        // A node that was off during a rotation lacks the new CA, but the cluster has its address.
        let has_its_address = old.is_some_and(|old| old.listen == config.listen.to_string());
        if self.has_other_ca && !has_its_address {
            return Err(ReplaceError::OtherCluster { name });
        }
        if preview.role != config.role.word() {
            return Err(ReplaceError::OtherRole {
                name,
                role: config.role.word().to_owned(),
                token_role: preview.role.clone(),
            });
        }
        Ok(())
    }
}

/// The status at `address`, if that agent accepts this node's certificate.
async fn status(config: &AgentConfig, address: &str) -> Option<StatusReply> {
    Client::new(&config.data_dir, address).ok()?.status().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_proto::control::Predecessor;

    const CONFIG: &str = "name = 'a'\ndata_dir = '/data'\nlisten = '10.0.0.1:7400'";

    fn check(evidence: Evidence, listen: &str, is_running: bool) -> Result<(), ReplaceError> {
        let preview = JoinPreview {
            role: "server".to_owned(),
            predecessor: Some(Predecessor {
                listen: listen.to_owned(),
                is_running,
                ..Predecessor::default()
            }),
            ..JoinPreview::default()
        };
        let config = AgentConfig::parse("agent.toml", CONFIG).unwrap();
        evidence.check_rejoin(&config, &preview)
    }

    #[test]
    fn a_reverted_node_rejoins_while_it_runs_but_a_clone_does_not() {
        let listed_as = |state| Evidence {
            listed: Some(state),
            is_outdated: true,
            ..Evidence::default()
        };
        check(listed_as(NodeState::Reverted), "10.0.0.1:7400", true).unwrap();
        let clone = check(listed_as(NodeState::Follower), "10.0.0.2:7400", true);
        assert!(matches!(clone, Err(ReplaceError::StillRunning { .. })));
    }

    #[test]
    fn a_running_member_that_is_only_cut_off_is_not_stopped() {
        let stopped = Evidence {
            listed: Some(NodeState::Unreachable),
            ..Evidence::default()
        };
        check(stopped, "10.0.0.1:7400", false).unwrap();
        let running = Evidence {
            is_running: true,
            ..stopped
        };
        let refused = check(running, "10.0.0.1:7400", false);
        assert!(matches!(refused, Err(ReplaceError::CutOff { .. })));
    }

    #[test]
    fn a_running_agent_from_before_a_restore_does_not_count_as_set_up() {
        let unlisted = Evidence {
            is_running: true,
            ..Evidence::default()
        };
        assert!(!unlisted.is_current_member() && !unlisted.works_in_this_cluster());
    }

    #[test]
    fn a_node_with_another_ca_rejoins_only_at_the_address_of_the_lost_member() {
        let evidence = Evidence {
            has_other_ca: true,
            ..Evidence::default()
        };
        check(evidence, "10.0.0.1:7400", false).unwrap();
        let namesake = check(evidence, "10.0.0.2:7400", false);
        assert!(matches!(namesake, Err(ReplaceError::OtherCluster { .. })));
    }
}
