//! A peer that echoes its requests.

use std::pin::Pin;

use futures_util::{Stream, StreamExt as _};
use ha_proto::consensus::consensus_server::Consensus;
use ha_proto::consensus::{
    Envelope, HistoryReply, HistoryRequest, MeetReply, MeetRequest, Numbered, SnapshotPiece,
};
use tonic::{Request, Response, Status, Streaming};

/// The method number of the heartbeat stream.
pub const HEARTBEATS: u8 = 8;

type Answers = Pin<Box<dyn Stream<Item = Result<Numbered, Status>> + Send>>;

/// Replies with the method number and the request body. The body `silence` gets no reply.
pub struct Echo;

impl Echo {
    fn answer(method: u8, request: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        let mut envelope = request.into_inner();
        envelope.body.insert(0, method);
        Ok(Response::new(envelope))
    }

    fn answers(method: u8, questions: Request<Streaming<Numbered>>) -> Response<Answers> {
        let answered = questions.into_inner().filter_map(move |asked| async move {
            let mut asked = asked.ok()?;
            if asked.body == b"silence" {
                return None;
            }
            asked.body.insert(0, method);
            Some(Ok(asked))
        });
        Response::new(Box::pin(answered))
    }
}

#[tonic::async_trait]
impl Consensus for Echo {
    async fn append_entries(&self, r: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        Echo::answer(0, r)
    }
    async fn vote(&self, r: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        if r.get_ref().body == b"silence" {
            std::future::pending::<()>().await;
        }
        Echo::answer(1, r)
    }
    async fn pre_vote(&self, r: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        Echo::answer(2, r)
    }
    async fn transfer_leader(&self, r: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        Echo::answer(3, r)
    }
    type LeaseStream = Answers;
    async fn lease(&self, r: Request<Streaming<Numbered>>) -> Result<Response<Answers>, Status> {
        Ok(Echo::answers(4, r))
    }
    type HeartbeatsStream = Answers;
    async fn heartbeats(
        &self,
        r: Request<Streaming<Numbered>>,
    ) -> Result<Response<Answers>, Status> {
        Ok(Echo::answers(HEARTBEATS, r))
    }
    async fn merge(&self, r: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        self.release(r).await
    }

    async fn release(&self, r: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        Echo::answer(5, r)
    }
    async fn carry_over(&self, r: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        Echo::answer(6, r)
    }
    async fn jobs(&self, r: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        Echo::answer(7, r)
    }
    async fn job_list(&self, r: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        Echo::answer(8, r)
    }
    async fn evidence(&self, r: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        Echo::answer(9, r)
    }
    async fn history(&self, _: Request<HistoryRequest>) -> Result<Response<HistoryReply>, Status> {
        Err(Status::unimplemented("the echo server has no log"))
    }
    async fn beacon(&self, _: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        Err(Status::unimplemented("not used in these tests"))
    }
    async fn meet(&self, _: Request<MeetRequest>) -> Result<Response<MeetReply>, Status> {
        Err(Status::unimplemented("not used in these tests"))
    }
    async fn install_snapshot(
        &self,
        r: Request<Streaming<SnapshotPiece>>,
    ) -> Result<Response<Envelope>, Status> {
        let (mut pieces, mut count, mut sum) = (r.into_inner(), 0_u64, 0_u64);
        while let Some(piece) = pieces.message().await? {
            count += 1;
            sum += piece.data.iter().map(|b| u64::from(*b)).sum::<u64>();
        }
        let body = [count.to_le_bytes(), sum.to_le_bytes()].concat();
        Ok(Response::new(Envelope {
            from: Vec::new(),
            body,
        }))
    }
}
