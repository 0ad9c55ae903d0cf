//! The agent of a node whose log is stale. It takes no part in the cluster and only reports the
//! problem: on the local socket, so that `ha-cli status --check` is CRITICAL and names the repair,
//! and to the other members, so that they show it as fenced.

use super::local_stream::LocalStream;
use super::serve::socket_path;
use crate::BoxError;
use ha_api::context::peers::FENCED_REPORT_EVERY;
use ha_api::membership::meet::START_WITHIN;
use ha_config::AgentConfig;
use ha_node_transport::channels;
use ha_node_transport::lineage;
use ha_node_transport::listener::local_socket;
use ha_os::wall_now;
use ha_proto::control::{StatusReply, StatusRequest};
use ha_setup_bootstrap::recover::StoppedNode;
use std::convert::Infallible;
use std::future::ready;
use std::path::PathBuf;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::server::Grpc;
use tonic::{Request, Response, Status};
use tower::service_fn;

const WATCHDOG_INTERVAL: Duration = Duration::from_secs(1);

/// The error with which [`run`](super::run) ends on a stale node. The caller stops the agent's
/// remaining tasks and then calls [`Fenced::report`].
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub struct Fenced {
    reason: String,
    config: Box<AgentConfig>,
    socket: PathBuf,
}

impl Fenced {
    pub(super) fn new(config: &AgentConfig, reason: String) -> Self {
        Fenced {
            reason,
            config: Box::new(config.clone()),
            socket: socket_path(config),
        }
    }

    /// Answers on the local socket until `stop`.
    ///
    /// # Errors
    /// The socket cannot be opened.
    pub async fn report(&self, stop: CancellationToken) -> Result<(), BoxError> {
        tracing::error!("{self}");
        let listener = local_socket(&self.socket)
            .map_err(|e| format!("cannot open {}: {e}", self.socket.display()))?;
        let status = StatusReply {
            answered_by: self.config.name.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            cut_off: self.reason.clone(),
            cut_off_since_ms: wall_now().0,
            ..StatusReply::default()
        };
        let service = service_fn(move |request| answer(status.clone(), request));
        let incoming = futures_util::stream::unfold(listener, |listener| async move {
            let accepted = listener
                .accept()
                .await
                .map(|(stream, _)| LocalStream(stream));
            Some((accepted, listener))
        });
        let server = channels::server().serve_with_incoming(service, incoming);
        crate::service_manager::ready();
        let watchdog = async {
            loop {
                crate::service_manager::alive(self.reason.clone()).await;
                tokio::time::sleep(WATCHDOG_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            ended = server => ended?,
            () = watchdog => {}
            () = self.report_to_members() => {}
        }
        std::fs::remove_file(&self.socket).ok();
        Ok(())
    }

    /// Tells the members that this node is fenced. It never returns.
    async fn report_to_members(&self) {
        let (trust, members, mut report) = loop {
            let config = self.config.clone();
            let open = move || StoppedNode::open(&config).map(StoppedNode::into_contacts);
            match tokio::task::spawn_blocking(open).await {
                Ok(Ok(contacts)) => break contacts,
                // The stopped agent's threads may still have the Raft log open.
                Ok(Err(error)) => tracing::debug!(%error, "member addresses not read yet"),
                Err(error) => tracing::debug!(%error, "member addresses not read yet"),
            }
            tokio::time::sleep(FENCED_REPORT_EVERY).await;
        };
        report.fenced = true;
        loop {
            lineage::ask(&trust, &members, &report, START_WITHIN).await;
            tokio::time::sleep(FENCED_REPORT_EVERY).await;
        }
    }
}

async fn answer(
    status: StatusReply,
    request: http::Request<Body>,
) -> Result<http::Response<Body>, Infallible> {
    if !request.uri().path().ends_with("Control/Status") {
        return Ok(Status::failed_precondition(status.cut_off).into_http());
    }
    let reply = service_fn(move |_: Request<StatusRequest>| {
        ready(Ok::<_, Status>(Response::new(status.clone())))
    });
    Ok(Grpc::new(tonic_prost::ProstCodec::default())
        .unary(reply, request)
        .await)
}
