//! Requests to the cluster with the new node's certificate.
//!
//! An agent forwards its local administrator's requests under its own certificate. Setup runs as
//! that administrator and does the same, because it must be able to remove a node whose agent
//! never started.

use super::error::ClusterError;
use ha_core::state::request::RequestId;
use ha_core::state::trust::Access;
use ha_node_transport::ON_BEHALF;
use ha_node_transport::channels::{self, IdlePolicy};
use ha_os::boot_now;
use ha_proto::control::control_client::ControlClient;
use ha_proto::control::{
    Asked, ConfigHistoryRequest, EnableWebUiRequest, RemoveMemberRequest, SetUserRequest,
    StatusReply, StatusRequest, WebUiStatusReply, WebUiStatusRequest,
};
use ha_trust::store::TrustStore;
use ha_trust::tls::cause;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

/// Allows for a snapshot with a large stick table.
const HEALTHY_WITHIN: Duration = Duration::from_secs(60);
/// Allows for an election and for another membership change.
const REMOVED_WITHIN: Duration = Duration::from_secs(20);
/// Allows for an election and for a request that times out.
const RETRY_FOR: Duration = Duration::from_secs(20);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_millis(200);

pub(super) struct Client(ControlClient<Channel>);

impl Client {
    /// Fails if `data_dir` has no certificate.
    pub(super) fn new(data_dir: &Path, address: &str) -> Result<Client, ClusterError> {
        let trust = Arc::new(TrustStore::open(data_dir)?);
        let tls = channels::client_tls(&trust);
        let channel = channels::channel(address, None, tls, IdlePolicy::Closed);
        Ok(Client(ControlClient::new(channel?)))
    }

    /// `None` if the agent refuses or does not answer.
    pub(super) async fn status(&mut self) -> Option<StatusReply> {
        let reply = self.0.status(as_admin(StatusRequest {})).await;
        reply.ok().map(tonic::Response::into_inner)
    }

    /// Waits until the leader reaches the node `name`, and for a VIP owner if one is `expected`.
    pub(super) async fn wait_until_healthy(
        &mut self,
        name: &str,
        owner_expected: bool,
    ) -> Result<StatusReply, ClusterError> {
        let deadline = boot_now() + HEALTHY_WITHIN;
        loop {
            let why = match self.0.status(as_admin(StatusRequest {})).await {
                Ok(reply) => match fault(reply.get_ref(), name, owner_expected) {
                    None => return Ok(reply.into_inner()),
                    Some(why) => why,
                },
                Err(status) => format!("its agent does not answer: {}", cause(&status)),
            };
            if boot_now() >= deadline {
                return Err(ClusterError::Unhealthy {
                    name: name.to_owned(),
                    after: HEALTHY_WITHIN,
                    why,
                });
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    /// The text of one version of `cluster.toml`.
    pub(super) async fn configuration(&mut self, version: u64) -> Result<String, ClusterError> {
        let reply = self
            .0
            .config_history(as_admin(ConfigHistoryRequest { version }))
            .await;
        let reply = reply.map_err(|status| ClusterError::ReadConfig { status })?;
        let found = reply.into_inner().versions.pop();
        Ok(found.ok_or(ClusterError::NoConfig)?.text)
    }

    pub(super) async fn web_ui(
        &mut self,
        check_nodes: bool,
    ) -> Result<WebUiStatusReply, ClusterError> {
        let request = WebUiStatusRequest { check_nodes };
        let reply = retry(async |_| self.0.web_ui_status(as_admin(request)).await).await;
        Ok(reply.map_err(ClusterError::Request)?.into_inner())
    }

    pub(super) async fn enable_web_ui(
        &mut self,
        request: EnableWebUiRequest,
    ) -> Result<(), ClusterError> {
        let attempt = async |asked| {
            let request = EnableWebUiRequest {
                asked,
                ..request.clone()
            };
            self.0.enable_web_ui(as_admin(request)).await
        };
        retry(attempt)
            .await
            .map(drop)
            .map_err(ClusterError::Request)
    }

    /// Returns the new user's password, or `None` if the user exists.
    pub(super) async fn add_web_admin(
        &mut self,
        name: &str,
        by: String,
    ) -> Result<Option<String>, ClusterError> {
        let password = ha_trust::password::generate()?;
        let request = SetUserRequest {
            name: name.to_owned(),
            role: Access::Admin.word().to_owned(),
            password: password.clone(),
            journal: Some(true),
            create: true,
            by,
            ..SetUserRequest::default()
        };
        let attempt = async |asked| {
            let request = SetUserRequest {
                asked,
                ..request.clone()
            };
            self.0.set_user(as_admin(request)).await
        };
        match retry(attempt).await {
            Ok(_) => Ok(Some(password)),
            Err(status) if status.code() == Code::AlreadyExists => Ok(None),
            Err(status) => Err(ClusterError::CreateUser {
                name: name.to_owned(),
                status,
            }),
        }
    }

    pub(super) async fn remove_member(&mut self, name: &str) -> Result<(), ClusterError> {
        let request = RemoveMemberRequest {
            node: name.to_owned(),
            by: format!("ha-agent setup on {name}"),
            ..RemoveMemberRequest::default()
        };
        let deadline = boot_now() + REMOVED_WITHIN;
        loop {
            let Err(status) = self.0.remove_member(as_admin(request.clone())).await else {
                return Ok(());
            };
            // An earlier attempt has succeeded. The cluster refuses a removed node's certificate.
            if matches!(status.code(), Code::NotFound | Code::PermissionDenied) {
                return Ok(());
            }
            if boot_now() >= deadline {
                return Err(ClusterError::Request(status));
            }
            tokio::time::sleep(RETRY).await;
        }
    }
}

/// Repeats a request whose outcome is unknown. All attempts have one id, so it takes effect once.
async fn retry<T>(
    mut attempt: impl AsyncFnMut(Option<Asked>) -> Result<T, Status>,
) -> Result<T, Status> {
    let id = ha_trust::random().map_err(|why| Status::internal(why.to_string()))?;
    let began = boot_now();
    let age = || boot_now().saturating_since(began);
    let is_transient = |code| {
        matches!(
            code,
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown
        )
    };
    loop {
        let asked = Asked {
            id: RequestId(id).to_string(),
            age_ms: age().as_millis() as u64,
        };
        match attempt(Some(asked)).await {
            Err(status) if is_transient(status.code()) && age() < RETRY_FOR => {
                tokio::time::sleep(RETRY).await
            }
            result => return result,
        }
    }
}

/// Why the node `name` is not a healthy member.
pub(super) fn fault(status: &StatusReply, name: &str, owner_expected: bool) -> Option<String> {
    let node = status.nodes.iter().find(|node| node.name == name);
    let state = node.map_or("unknown", |node| node.state.as_str());
    if !status.cut_off.is_empty() {
        Some(status.cut_off.clone())
    } else if status.leader.is_empty() || !node.is_some_and(|node| node.state().replicates()) {
        Some(format!(
            "its state is {state}. Check that the firewalls let all nodes reach its `listen` address"
        ))
    } else if owner_expected && status.holder.is_empty() {
        Some("it does not own the virtual IP".to_owned())
    } else {
        None
    }
}

fn as_admin<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    let role = MetadataValue::from_static(Access::Admin.word());
    request.metadata_mut().insert(ON_BEHALF, role);
    request.set_timeout(REQUEST_TIMEOUT);
    request
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_request_is_repeated_with_its_id_until_the_cluster_decides() {
        let codes = [Code::Unavailable, Code::Cancelled, Code::AlreadyExists];
        let mut ids = Vec::new();
        let attempt = async |asked: Option<Asked>| {
            ids.push(asked.unwrap().id);
            Err::<(), _>(Status::new(codes[ids.len() - 1], ""))
        };
        assert_eq!(retry(attempt).await.unwrap_err().code(), codes[2]);
        assert_eq!(ids, [ids[0].as_str(); 3]);
    }

    #[test]
    fn the_wait_for_the_agent_ends_rightly_for_every_state() {
        ha_test_support::states::check("nodes", "replicates", |row| {
            let status = StatusReply {
                leader: "node-1".into(),
                ..ha_test_support::cluster_of!(row["state"])
            };
            fault(&status, "", false).is_none()
        });
    }
}
