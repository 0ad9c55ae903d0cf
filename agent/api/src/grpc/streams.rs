//! The long-lived streams for lease messages and heartbeats.
//!
//! Lease messages are answered from memory, in order. Heartbeats wait for the disk, so they have
//! their own stream and are handled concurrently. Each message is authenticated again, because a
//! certificate can become invalid while its connection stays open.

use super::peers::status;
use crate::context::Context;
use crate::permissions::Caller;
use futures_util::StreamExt as _;
use ha_core::base::id::NodeId;
use ha_core::control::failover_report::recorder::ObservationKind;
use ha_node::environment::Call;
use ha_node::incoming::handle_request;
use ha_node_transport::channels::STREAM_REQUEST_MAX;
use ha_node_transport::listener::ClientCredential;
use ha_proto::consensus::Numbered;
use std::pin::Pin;
use std::sync::Arc;
use tokio_stream::Stream;
use tonic::{Status, Streaming};

/// Heartbeats and small entries that may wait for the disk concurrently.
pub const HEARTBEATS_AT_ONCE: usize = 8;

/// Replies, each with the number of its request.
pub(super) type ReplyStream = Pin<Box<dyn Stream<Item = Result<Numbered, Status>> + Send>>;

/// Handles the requests of one stream.
pub(super) struct StreamHandler {
    /// The kind of all requests on this stream.
    pub(super) call: Call,
    pub(super) cx: Arc<Context>,
    pub(super) shows: ClientCredential,
}

impl StreamHandler {
    /// Replies until the peer ends the stream or a request is refused. Only members may open one.
    pub(super) fn answers(
        self,
        caller: Caller,
        requests: Streaming<Numbered>,
    ) -> Result<ReplyStream, Status> {
        let Caller::Member(from) = caller else {
            return Err(only_members());
        };
        let ends = (self.call == Call::Lease).then(|| DisconnectGuard {
            cx: self.cx.clone(),
            from,
        });
        let at_once = if self.call == Call::Lease {
            1
        } else {
            HEARTBEATS_AT_ONCE
        };
        let asked = Arc::new((self, ends));
        let answers = requests.map(move |request| {
            let asked = asked.clone();
            async move { asked.0.answer(from, request?).await }
        });
        Ok(Box::pin(answers.buffer_unordered(at_once)))
    }

    async fn answer(&self, from: NodeId, request: Numbered) -> Result<Numbered, Status> {
        let cx = &self.cx;
        if cx.authenticate(&self.shows)? != Caller::Member(from) {
            return Err(only_members());
        }
        let Numbered { number, body } = request;
        if body.len() > STREAM_REQUEST_MAX {
            return Err(Status::resource_exhausted(format!(
                "the streamed request exceeds the limit of {STREAM_REQUEST_MAX} bytes"
            )));
        }
        let heard = handle_request(&cx.consensus, &cx.driver, from, self.call, &body).await;
        let body = heard.map_err(status)?;
        Ok(Numbered { number, body })
    }
}

/// Records the end of the leader's stream, which is the first sign that its agent was killed.
struct DisconnectGuard {
    cx: Arc<Context>,
    from: NodeId,
}

impl Drop for DisconnectGuard {
    fn drop(&mut self) {
        // Other peers use the stream only for occasional liveness probes.
        if self.cx.consensus.granted_to() == Some(self.from) {
            let disconnected = ObservationKind::Disconnected(self.from);
            self.cx
                .driver
                .observe(self.cx.env.clock.now(), disconnected);
        }
    }
}

fn only_members() -> Status {
    Status::permission_denied("only cluster members may make this request")
}
