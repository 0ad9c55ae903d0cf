//! Calls unary `Control` RPCs on another member.
//!
//! Messages are encoded before they reach tonic, so that its client is compiled once and not for
//! each pair of message types.

use crate::context::Context;
use crate::error::RequestError;
use bytes::{Buf as _, BufMut as _, Bytes};
use ha_core::base::id::NodeId;
use ha_node_transport::channels::IdlePolicy;
use ha_node_transport::pool::ChannelPool;
use ha_proto::Message;
use ha_proto::control::control_server::SERVICE_NAME;
use http::uri::PathAndQuery;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::Handle;
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

/// Why a call to a member failed. The text follows the member's name in a message.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MemberError {
    #[error("its address is unknown")]
    UnknownAddress,
    /// The transport failed. Its own text means nothing to a user.
    #[error("{UNREACHABLE}")]
    Unreachable(Status),
    /// The member refused the request or did not answer in time.
    #[error("{}", .0.message())]
    Failed(Status),
}

pub(crate) const UNREACHABLE: &str = "its agent is unreachable";

impl MemberError {
    /// Whether the member refused the request because of a limit.
    pub(crate) fn is_over_limit(&self) -> bool {
        matches!(self, MemberError::Failed(status) if status.code() == Code::ResourceExhausted)
    }
}

impl From<Status> for MemberError {
    fn from(status: Status) -> Self {
        match std::error::Error::source(&status) {
            Some(_) => MemberError::Unreachable(status),
            None => MemberError::Failed(status),
        }
    }
}

/// Tells a refusal from the failures that are worth a retry.
impl From<MemberError> for RequestError {
    fn from(error: MemberError) -> Self {
        let (MemberError::Unreachable(status) | MemberError::Failed(status)) = error else {
            return RequestError::unavailable("the node's address is unknown");
        };
        match status.code() {
            Code::FailedPrecondition => RequestError::failed_precondition(status.message()),
            _ => RequestError::unavailable(status.message()),
        }
    }
}

/// Calls members by their ID. The connections run on the runtime of the first call.
pub(crate) struct Members {
    cx: Arc<Context>,
    channels: OnceLock<ChannelPool>,
}

impl Members {
    pub(crate) fn new(cx: Arc<Context>) -> Self {
        Members {
            cx,
            channels: OnceLock::new(),
        }
    }

    pub(crate) fn client(&self, node: NodeId) -> Result<MemberClient<'_>, MemberError> {
        let address = self.cx.consensus.address_of(node);
        let address = address.ok_or(MemberError::UnknownAddress)?;
        let channels = self.channels.get_or_init(|| channel_pool(&self.cx));
        Ok(MemberClient::new(channels, node, &address)?)
    }

    pub(crate) async fn call<Q: Message, A: Message + Default>(
        &self,
        node: NodeId,
        method: &str,
        request: Q,
        timeout: Duration,
    ) -> Result<A, MemberError> {
        let client = self.client(node)?;
        Ok(client.call_within(method, request, timeout).await?)
    }
}

/// A pool of connections that run on the current runtime and close when idle.
pub(crate) fn channel_pool(cx: &Context) -> ChannelPool {
    ChannelPool::new(cx.trust.clone(), Handle::current(), IdlePolicy::Closed)
}

/// A pooled connection to one member. The pool drops the connection if a call gets no reply.
pub(crate) struct MemberClient<'a> {
    pool: &'a ChannelPool,
    node: NodeId,
    address: String,
    grpc: Grpc<Channel>,
}

impl<'a> MemberClient<'a> {
    pub(crate) fn new(pool: &'a ChannelPool, node: NodeId, address: &str) -> Result<Self, Status> {
        let channel = pool
            .to(node, address)
            .map_err(|e| Status::internal(e.to_string()))?;
        Ok(MemberClient {
            pool,
            node,
            address: address.to_owned(),
            grpc: Grpc::new(channel),
        })
    }

    /// Accepts replies of up to `bytes` instead of 4 MiB.
    pub(crate) fn with_reply_max(mut self, bytes: usize) -> Self {
        self.grpc = self.grpc.max_decoding_message_size(bytes);
        self
    }

    /// Calls the RPC that `control.proto` names `method`.
    pub(crate) async fn call<Q: Message, A: Message + Default>(
        &self,
        method: &str,
        request: Request<Q>,
    ) -> Result<Response<A>, Status> {
        let reply = self.call_encoded(method, request.map(|q| q.encode_to_vec()));
        let (metadata, body, extensions) = reply.await?.into_parts();
        let reply = A::decode(body).map_err(|e| Status::internal(e.to_string()))?;
        Ok(Response::from_parts(metadata, reply, extensions))
    }

    /// Like `call`, with a timeout that also drops the connection.
    pub(crate) async fn call_within<Q: Message, A: Message + Default>(
        &self,
        method: &str,
        request: Q,
        timeout: Duration,
    ) -> Result<A, Status> {
        match tokio::time::timeout(timeout, self.call(method, Request::new(request))).await {
            Ok(reply) => reply.map(Response::into_inner),
            Err(_) => {
                self.pool.forget(self.node, &self.address);
                Err(Status::deadline_exceeded(format!(
                    "no response within {timeout:?}"
                )))
            }
        }
    }

    async fn call_encoded(
        &self,
        method: &str,
        request: Request<Vec<u8>>,
    ) -> Result<Response<Bytes>, Status> {
        let path = PathAndQuery::try_from(format!("/{SERVICE_NAME}/{method}"));
        let path = path.map_err(|e| Status::internal(e.to_string()))?;
        let mut grpc = self.grpc.clone();
        let reply = match grpc.ready().await {
            Ok(()) => grpc.unary(request, path, RawCodec).await,
            Err(e) => Err(Status::unknown(format!("the connection is not ready: {e}"))),
        };
        self.pool
            .discard_on_failure(self.node, &self.address, reply)
    }
}

/// Passes encoded messages through unchanged.
struct RawCodec;

impl Codec for RawCodec {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = RawCodec;
    type Decoder = RawCodec;

    fn encoder(&mut self) -> RawCodec {
        RawCodec
    }
    fn decoder(&mut self) -> RawCodec {
        RawCodec
    }
}

impl Encoder for RawCodec {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, item: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&item);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
