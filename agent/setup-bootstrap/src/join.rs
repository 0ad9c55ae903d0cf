//! Joins a cluster through any of its members.

use crate::error::BootstrapError;
use crate::error::UnfitSegment;
use crate::identity::Identity;
use crate::{JOIN_TIMEOUT, member, new_id};
use ha_config::AgentConfig;
use ha_core::base::id::NodeId;
use ha_core::base::text::printable;
use ha_core::model::Timing;
use ha_node_store::SledStore;
use ha_node_transport::channels::{self, IdlePolicy};
use ha_node_transport::segment_hosts::SegmentHosts;
use ha_os::boot_now;
use ha_proto::control as pb;
use ha_proto::control::control_client::ControlClient;
use ha_trust::authority::{SealKey, request, requested_key};
use ha_trust::identity::{CertificateClaims, Subject};
use ha_trust::keyring::Keyring;
use ha_trust::store::TrustStore;
use ha_trust::tls::{self, cause};
use ha_trust::token::Token;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Code, ConnectError, Status};

pub(crate) const JOIN_RETRY: Duration = Duration::from_millis(250);

/// Decides whether this machine may join a cluster with `on_quorum_loss = "serve"`.
pub type SegmentCheck = fn(&AgentConfig, &SegmentHosts) -> Result<(), UnfitSegment>;

/// Joins through the member at `address`. Nothing is sent until it presents the token's CA.
///
/// # Errors
/// The member refuses or is unreachable.
pub async fn join(
    config: &AgentConfig,
    address: &str,
    token: &Token,
    id: Option<NodeId>,
    check: Option<SegmentCheck>,
) -> Result<JoinOutcome, BootstrapError> {
    crate::claim(config)?;
    let admission = request_admission(config, address, token, id, JoinMode::New, check).await?;
    admission.store(config)
}

/// Like [`join`], but takes the place of the member with this node's name.
///
/// # Errors
/// Also fails if that member is running, or if the cluster has no quorum without it.
pub async fn replace(
    config: &AgentConfig,
    address: &str,
    token: &Token,
    check: Option<SegmentCheck>,
) -> Result<JoinOutcome, BootstrapError> {
    crate::claim(config)?;
    let admission =
        request_admission(config, address, token, None, JoinMode::Member, check).await?;
    admission.store(config)
}

pub struct JoinOutcome {
    pub identity: Identity,
    /// The cluster's name.
    pub cluster: String,
    /// Messages from the cluster for the administrator.
    pub notes: Vec<String>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum JoinMode {
    /// A node that the cluster does not know.
    New,
    /// Replaces the member with the same name.
    Member,
}

impl JoinMode {
    /// The error of a join that has timed out, and that the cluster may have carried out.
    fn in_doubt(self, why: String, name: String) -> BootstrapError {
        match self {
            JoinMode::New => BootstrapError::JoinInDoubt { why, name },
            JoinMode::Member => BootstrapError::RejoinInDoubt { why, name },
        }
    }
}

/// The cluster's reply to a join. The token is used up, and this machine has stored nothing yet.
pub(crate) struct Admission {
    address: String,
    me: NodeId,
    key: Vec<u8>,
    signing_request: Vec<u8>,
    reply: pb::JoinReply,
}

/// Repeats the join request until the cluster admits or refuses the node.
pub(crate) async fn request_admission(
    config: &AgentConfig,
    address: &str,
    token: &Token,
    id: Option<NodeId>,
    mode: JoinMode,
    check: Option<SegmentCheck>,
) -> Result<Admission, BootstrapError> {
    let (key, signing_request) = request()?;
    let me = id.unwrap_or_else(new_id);
    let member = member(config, me);
    let mut request = pb::JoinRequest {
        id: me.to_string(),
        name: member.name,
        listen: member.listen.to_string(),
        address: member.address.to_string(),
        role: member.role.word().to_owned(),
        version: member.version,
        token: token.to_string(),
        request: signing_request.clone(),
        checks: member.checks.into_iter().collect(),
        speaks_min: member.record_versions.min.0,
        speaks_max: member.record_versions.max.0,
        rejoin: matches!(mode, JoinMode::Member),
        probe_first: check.is_some(),
        preview: false,
    };
    let deadline = boot_now() + JOIN_TIMEOUT;
    let mut is_in_doubt = false;
    let reply = loop {
        let answer = send_join(address, token, &request).await;
        is_in_doubt |= matches!(answer, Err(JoinError::InDoubt(_)));
        match answer {
            Ok(pb::JoinReply {
                segment: Some(hosts),
                ..
            }) if request.probe_first => {
                let hosts =
                    SegmentHosts::decode(&hosts).ok_or_else(|| BootstrapError::MalformedReply {
                        address: address.to_owned(),
                    })?;
                if let Some(check) = check {
                    check(config, &hosts)?;
                }
                request.probe_first = false;
            }
            Ok(reply) => break reply,
            Err(JoinError::Final(why)) => {
                return Err(BootstrapError::JoinRefused(why));
            }
            Err(JoinError::Retry(why) | JoinError::InDoubt(why)) => {
                if boot_now() >= deadline {
                    return Err(match is_in_doubt {
                        true => mode.in_doubt(why, request.name),
                        false => BootstrapError::JoinTimedOut(why),
                    });
                }
                eprintln!("waiting: {}", printable(&why));
                tokio::time::sleep(JOIN_RETRY).await;
            }
        }
    };
    Ok(Admission {
        address: address.to_owned(),
        me,
        key: key.serialize_der(),
        signing_request,
        reply,
    })
}

impl Admission {
    /// Writes the new node into the empty data directory of `config`.
    pub(crate) fn store(self, config: &AgentConfig) -> Result<JoinOutcome, BootstrapError> {
        let Admission {
            address,
            me,
            key,
            signing_request,
            reply,
        } = self;
        let timing =
            Timing::from_word(&reply.timing).ok_or_else(|| BootstrapError::UnknownTiming {
                address: address.clone(),
                timing: reply.timing.clone(),
            })?;
        let cluster_id = reply
            .cluster_id
            .parse()
            .map_err(BootstrapError::ClusterId)?;
        let identity = Identity {
            generation: reply.cluster_generation.max(1),
            ..Identity::new(
                me,
                cluster_id,
                new_id(),
                timing,
                Duration::from_millis(reply.promise_ms),
            )
        };
        let bad_reply = |what| BootstrapError::BadCredentials {
            address: address.clone(),
            what,
            name: config.name.clone(),
        };
        let claims = CertificateClaims::of(&reply.certificate)?;
        if claims.subject != Subject::Node(me)
            || claims.cluster != cluster_id
            || claims.key != requested_key(&signing_request)?
        {
            return Err(bad_reply("a certificate for another node"));
        }
        let seal = SealKey(
            reply
                .seal
                .try_into()
                .map_err(|_| bad_reply("an invalid seal key"))?,
        );
        Keyring {
            generation: reply.generation,
            authorities: reply.authorities,
            crosses: Vec::new(),
            certificate: reply.certificate,
            key: key.into(),
            seal,
        }
        .save(&config.data_dir)?;
        TrustStore::open(&config.data_dir)?;
        // Create the log before the identity, so that a missing log always means a lost log.
        drop(SledStore::create(&config.data_dir, identity.store)?);
        identity.save(&config.data_dir)?;
        let notes = reply.notes.iter().map(|n| printable(n).into_owned());
        Ok(JoinOutcome {
            identity,
            cluster: reply.cluster,
            notes: notes.collect(),
        })
    }
}

pub(crate) enum JoinError {
    /// The request has changed nothing, and a retry may succeed.
    Retry(String),
    /// The cluster may have admitted the node. A retry of the same request is safe.
    InDoubt(String),
    Final(String),
}

pub(crate) async fn send_join(
    address: &str,
    token: &Token,
    request: &pb::JoinRequest,
) -> Result<pb::JoinReply, JoinError> {
    let config = Arc::new(
        tls::client_by_fingerprint(Some(token.authority))
            .map_err(|e| JoinError::Final(e.to_string()))?,
    );
    let channel = channels::channel(
        address,
        None,
        Arc::new(move || config.clone()),
        IdlePolicy::KeepAlive,
    )
    .map_err(|e| JoinError::Final(format!("{address} is not a valid HOST:PORT: {}", cause(&e))))?;
    let reply = tokio::time::timeout(
        JOIN_TIMEOUT,
        ControlClient::new(channel).join(request.clone()),
    )
    .await;
    let reply = reply.map_err(|_| {
        JoinError::InDoubt(format!("{address} did not answer within {JOIN_TIMEOUT:?}"))
    })?;
    reply
        .map(tonic::Response::into_inner)
        .map_err(|status| join_error(address, &status))
}

fn join_error(address: &str, status: &Status) -> JoinError {
    // The TLS handshake failed, so the token was not sent.
    if tls::is_other_cluster(status) {
        return JoinError::Final(format!(
            "{address} is not the cluster of this token: {}",
            tls::OTHER_CLUSTER
        ));
    }
    // Only a transport error has a source.
    if status.source().is_some() {
        let why = format!(
            "no agent answers at {address}: {}. Use the `listen` address of a running member",
            cause(status)
        );
        let mut causes = std::iter::successors(status.source(), |&error| error.source());
        return match causes.any(<dyn Error>::is::<ConnectError>) {
            true => JoinError::Retry(why),
            false => JoinError::InDoubt(why),
        };
    }
    let not_ready = format!("{address} is not ready: {}", status.message());
    match status.code() {
        // Another node is joining, or the member to replace is still running.
        Code::FailedPrecondition => JoinError::Retry(not_ready),
        // A join has several steps, and the leader can fail after any of them.
        Code::Unavailable | Code::DeadlineExceeded => JoinError::InDoubt(not_ready),
        _ => JoinError::Final(format!("{address} refused: {}", status.message())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io;

    #[test]
    fn only_a_request_that_the_cluster_may_have_begun_is_in_doubt() {
        let refused = ConnectError(io::Error::other("refused").into());
        let broken = io::Error::other("reset");
        for (status, is_in_doubt) in [
            (Status::from_error(refused.into()), false),
            (Status::failed_precondition("still running"), false),
            (Status::permission_denied("token used"), false),
            (Status::from_error(broken.into()), true),
            (Status::deadline_exceeded("slow disk"), true),
            (Status::unavailable("no leader"), true),
        ] {
            let error = join_error("node-1:7400", &status);
            assert_eq!(
                matches!(error, JoinError::InDoubt(_)),
                is_in_doubt,
                "{status}"
            );
        }
    }

    #[test]
    fn a_join_in_doubt_says_what_may_have_changed_and_what_to_do() {
        for (mode, part) in [
            (JoinMode::New, "run `ha-cli member remove node-2`"),
            (JoinMode::Member, "has given node-2 a new ID"),
        ] {
            let error = mode.in_doubt("no answer".into(), "node-2".into());
            let text = error.to_string();
            assert!(text.starts_with("no answer. "), "{text}");
            assert!(
                text.contains(part) && text.contains("a new token"),
                "{text}"
            );
        }
    }
}
