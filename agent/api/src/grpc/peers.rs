//! The `Consensus` service, which authenticates a peer and passes its message to the node.

use super::control::RpcResult;
use super::guard::principal;
use super::streams::{ReplyStream, StreamHandler};
use crate::context::Context;
use crate::membership::meet::handle_meet;
use crate::permissions::Caller;
use futures_util::StreamExt as _;
use futures_util::future::Shared;
use ha_core::base::id::NodeId;
use ha_core::control::controller::Event;
use ha_core::control::survivor::VipBeacon;
use ha_format::RECORD_MAX;
use ha_node::environment::{Boxed, Call, MESSAGE_MAX};
use ha_node::incoming::handle_request;
use ha_node_transport::revert_guard;
use ha_proto::consensus::consensus_server::{Consensus as Service, ConsensusServer};
use ha_proto::consensus::{
    Envelope, HistoryReply, HistoryRequest, MeetReply, MeetRequest, Numbered, SnapshotPiece,
};
use std::io;
use std::sync::Arc;
use tokio::runtime::Handle;
use tonic::{Request, Response, Status, Streaming};

/// Larger messages are decoded on the consensus threads, so that they do not delay the lease. Lease
/// and election messages are far smaller.
const IN_PLACE_MAX: usize = 64 << 10;

/// Handles the calls of other members.
pub struct PeerService {
    large: Handle,
    cx: Arc<Context>,
    stopped: Stopped,
}

/// Completes when the node stops.
pub type Stopped = Shared<Boxed<()>>;

impl PeerService {
    /// Creates the service. `large` is the runtime for large messages.
    pub fn server(large: Handle, cx: Arc<Context>, stopped: Stopped) -> ConsensusServer<Self> {
        let service = PeerService { large, cx, stopped };
        ConsensusServer::new(service)
            .max_decoding_message_size(MESSAGE_MAX)
            .max_encoding_message_size(MESSAGE_MAX)
    }

    async fn answer(&self, call: Call, request: Request<Envelope>) -> RpcResult<Envelope> {
        let caller = principal(&request)?.caller;
        let Envelope { from, body } = request.into_inner();
        let from = verified_sender(&caller, &from)?;
        let body = if body.len() <= IN_PLACE_MAX
            && !matches!(
                call,
                Call::Merge | Call::CarryOver | Call::Jobs | Call::JobList | Call::Evidence
            ) {
            handle_request(&self.cx.consensus, &self.cx.driver, from, call, &body).await
        } else {
            let (consensus, driver) = (self.cx.consensus.clone(), self.cx.driver.clone());
            let heard = async move { handle_request(&consensus, &driver, from, call, &body).await };
            let heard = self.large.spawn(heard).await;
            heard.unwrap_or_else(|e| Err(io::Error::other(e)))
        }
        .map_err(status)?;
        Ok(Response::new(Envelope {
            from: self.cx.consensus.me().0.as_bytes().to_vec(),
            body,
        }))
    }

    fn answers(&self, call: Call, request: Request<Streaming<Numbered>>) -> RpcResult<ReplyStream> {
        let asked_by = principal(&request)?;
        let asked = StreamHandler {
            call,
            cx: self.cx.clone(),
            shows: asked_by.shows,
        };
        let answers = asked.answers(asked_by.caller, request.into_inner())?;
        Ok(Response::new(Box::pin(
            answers.take_until(self.stopped.clone()),
        )))
    }
}

/// Checks that the sender named in a message is the authenticated node.
fn verified_sender(caller: &Caller, from: &[u8]) -> Result<NodeId, Status> {
    let from = NodeId::from_slice(from)
        .ok_or_else(|| Status::invalid_argument("`from` is not a 16-byte node ID"))?;
    match caller {
        Caller::Member(id) if *id == from => Ok(from),
        _ => Err(Status::permission_denied(format!(
            "the certificate does not belong to node {from}"
        ))),
    }
}

pub(super) fn status(e: io::Error) -> Status {
    match e.kind() {
        io::ErrorKind::InvalidData => Status::invalid_argument(e.to_string()),
        io::ErrorKind::WouldBlock => Status::aborted(e.to_string()),
        _ => Status::internal(e.to_string()),
    }
}

#[tonic::async_trait]
impl Service for PeerService {
    async fn append_entries(&self, r: Request<Envelope>) -> RpcResult<Envelope> {
        self.answer(Call::AppendEntries, r).await
    }
    async fn vote(&self, r: Request<Envelope>) -> RpcResult<Envelope> {
        self.answer(Call::Vote, r).await
    }
    async fn pre_vote(&self, r: Request<Envelope>) -> RpcResult<Envelope> {
        self.answer(Call::PreVote, r).await
    }
    async fn transfer_leader(&self, r: Request<Envelope>) -> RpcResult<Envelope> {
        self.answer(Call::TransferLeader, r).await
    }
    type LeaseStream = ReplyStream;
    async fn lease(&self, r: Request<Streaming<Numbered>>) -> RpcResult<ReplyStream> {
        self.answers(Call::Lease, r)
    }
    type HeartbeatsStream = ReplyStream;
    async fn heartbeats(&self, r: Request<Streaming<Numbered>>) -> RpcResult<ReplyStream> {
        self.answers(Call::AppendEntries, r)
    }
    async fn merge(&self, r: Request<Envelope>) -> RpcResult<Envelope> {
        self.answer(Call::Merge, r).await
    }
    async fn jobs(&self, r: Request<Envelope>) -> RpcResult<Envelope> {
        self.answer(Call::Jobs, r).await
    }
    async fn evidence(&self, r: Request<Envelope>) -> RpcResult<Envelope> {
        self.answer(Call::Evidence, r).await
    }
    async fn job_list(&self, r: Request<Envelope>) -> RpcResult<Envelope> {
        self.answer(Call::JobList, r).await
    }
    async fn carry_over(&self, r: Request<Envelope>) -> RpcResult<Envelope> {
        self.answer(Call::CarryOver, r).await
    }
    async fn release(&self, r: Request<Envelope>) -> RpcResult<Envelope> {
        self.answer(Call::Release, r).await
    }
    async fn beacon(&self, r: Request<Envelope>) -> RpcResult<Envelope> {
        let beacon = VipBeacon::from_bytes(&r.get_ref().body)
            .ok_or_else(|| Status::invalid_argument("malformed beacon"))?;
        verified_sender(&principal(&r)?.caller, beacon.node.0.as_bytes())?;
        self.cx.driver.send(Event::Beacon {
            beacon,
            on_segment: None,
        });
        Ok(Response::new(Envelope::default()))
    }
    async fn meet(&self, r: Request<MeetRequest>) -> RpcResult<MeetReply> {
        let shows = principal(&r)?.shows;
        Ok(Response::new(
            handle_meet(&self.cx, &shows, r.get_ref()).await?,
        ))
    }
    async fn history(&self, r: Request<HistoryRequest>) -> RpcResult<HistoryReply> {
        let Caller::Member(from) = principal(&r)?.caller else {
            return Err(Status::permission_denied("only members compare logs"));
        };
        let request = revert_guard::decode_request(from, r.get_ref())
            .ok_or_else(|| Status::invalid_argument("malformed history request"))?;
        // The answer reads the log, and the lease thread must not wait for a disk.
        let consensus = self.cx.consensus.clone();
        let answering = self
            .large
            .spawn(async move { consensus.answer_history(from, request).await });
        let reply = answering
            .await
            .unwrap_or_else(|e| Err(io::Error::other(e)))
            .map_err(status)?;
        Ok(Response::new(revert_guard::encode_reply(&reply)))
    }
    async fn install_snapshot(&self, r: Request<Streaming<SnapshotPiece>>) -> RpcResult<Envelope> {
        let asked_by = principal(&r)?;
        let mut pieces = r.into_inner();
        let (mut from, mut body) = (Vec::new(), Vec::new());
        while let Some(piece) = pieces.message().await? {
            if from.is_empty() {
                // Check the sender before buffering the rest.
                verified_sender(&asked_by.caller, &piece.from)?;
                from = piece.from;
            }
            if body.len() + piece.data.len() > RECORD_MAX {
                return Err(Status::resource_exhausted(format!(
                    "the snapshot exceeds the limit of {RECORD_MAX} bytes"
                )));
            }
            body.extend_from_slice(&piece.data);
        }
        let mut whole = Request::new(Envelope { from, body });
        whole.extensions_mut().insert(asked_by);
        self.answer(Call::InstallSnapshot, whole).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_core::state::trust::Access;

    #[test]
    fn a_node_cannot_impersonate_another() {
        let (one, two) = (NodeId::from_random(1), NodeId::from_random(2));
        let own = verified_sender(&Caller::Member(one), one.0.as_bytes());
        assert_eq!(own.unwrap(), one);
        for caller in [
            Caller::Member(two),
            Caller::Anonymous,
            Caller::User("alice".into(), Access::Admin),
            Caller::Local("root".into(), Access::Admin),
            Caller::Forwarded(one, Access::Admin),
        ] {
            assert!(
                verified_sender(&caller, one.0.as_bytes()).is_err(),
                "{caller:?}"
            );
        }
        assert!(verified_sender(&Caller::Member(one), b"short").is_err());
    }
}
