//! Makes the changes of an operation in turn, and reverses them if a later one is refused.

use super::Operation;
use ha_proto::control::control_client::ControlClient;
use ha_proto::control::{
    MaintainReply, MaintainRequest, MaintainStart, PlanReply, PlanRequest, SetStateReply,
    SetStateRequest, StatusRequest,
};
use ha_proto::{AGAIN, FORCE, HINT};
use std::collections::VecDeque;
use tonic::body::Body;
use tonic::client::GrpcService;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Response, Status};

#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    State(SetStateRequest),
    Plan(PlanRequest),
}

/// An operation that has begun. The caller makes each change, and reports its result.
#[derive(Debug)]
pub struct Run {
    pending: VecDeque<Change>,
    undo: Vec<Change>,
    reply: MaintainReply,
    started: MaintainStart,
    has_changed: bool,
    failure: Option<Status>,
}

impl Operation<'_> {
    /// # Errors
    /// The operation is refused.
    pub fn start(&self) -> Result<Run, Status> {
        if self.status.is_stale() {
            return Err(with_hint(Status::unavailable(&self.status.cut_off), AGAIN));
        }
        if let Some(refusal) = self.refusal() {
            let status = Status::failed_precondition(refusal.text);
            // Like the leader's guards, a lost turn is worth another attempt.
            return Err(match self.request.take_turns {
                true => with_hint(status, FORCE),
                false => status,
            });
        }
        let mut pending = VecDeque::from(self.changes());
        let mut undo = self.undo();
        if let Some([claim, release]) = self.claim_of_turn() {
            pending.push_front(claim);
            undo.push(release);
        }
        Ok(Run {
            pending,
            undo,
            reply: self.reply(),
            started: MaintainStart {
                ignored: self.ignored(),
                ..MaintainStart::default()
            },
            has_changed: false,
            failure: None,
        })
    }
}

fn with_hint(mut status: Status, hint: &'static str) -> Status {
    status
        .metadata_mut()
        .insert(HINT, MetadataValue::from_static(hint));
    status
}

impl Run {
    pub fn next_change(&mut self) -> Option<Change> {
        self.pending.pop_front()
    }

    pub fn on_state(&mut self, result: Result<SetStateReply, Status>) {
        let Some(done) = self.accepted(result) else {
            return;
        };
        if self.started.began_ms == 0 {
            self.started.began_ms = done.began_ms;
        }
        self.started.order = self.started.order.max(done.order);
        let reply = &mut self.reply;
        reply.sticky_clients = reply.sticky_clients.max(done.sticky_clients);
        reply.warmup_ms = reply.warmup_ms.max(done.warmup_ms);
        reply.in_memory |= done.in_memory;
    }

    pub fn on_plan(&mut self, result: Result<PlanReply, Status>) {
        if let Some(done) = self.accepted(result) {
            self.reply.planned = done.planned;
        }
    }

    fn accepted<T>(&mut self, result: Result<T, Status>) -> Option<T> {
        match result {
            Ok(done) => {
                self.has_changed = true;
                return Some(done);
            }
            Err(_) if self.failure.is_some() => {}
            Err(failure) => {
                // After any other failure, the caller's retry completes the operation.
                let must_undo = self.has_changed && failure.code() == Code::FailedPrecondition;
                self.pending.clear();
                self.pending
                    .extend(self.undo.drain(..).filter(|_| must_undo));
                self.failure = Some(failure);
            }
        }
        None
    }

    /// # Errors
    /// The first failure of a change.
    pub fn finish(self) -> Result<MaintainReply, Status> {
        let reply = MaintainReply {
            started: Some(self.started),
            ..self.reply
        };
        self.failure.map_or(Ok(reply), Err)
    }
}

/// Calls `Maintain`. The previous release lacks it, so the operation then runs here.
///
/// # Errors
/// The operation is refused, or a call fails.
pub async fn call<T>(
    mut client: ControlClient<T>,
    request: Request<MaintainRequest>,
) -> Result<Response<MaintainReply>, Status>
where
    T: GrpcService<Body, ResponseBody = Body>,
{
    let asked = request.get_ref().clone();
    match client.maintain(request).await {
        Err(status) if status.code() == Code::Unimplemented => {}
        answer => return answer,
    }
    let status = client.status(StatusRequest {}).await?;
    let mut run = Operation::new(status.get_ref(), &asked)?.start()?;
    while let Some(change) = run.next_change() {
        match change {
            Change::State(r) => run.on_state(client.set_state(r).await.map(Response::into_inner)),
            Change::Plan(r) => run.on_plan(client.plan(r).await.map(Response::into_inner)),
        }
    }
    run.finish().map(Response::new)
}

/// Like [`call`], for `PreviewMaintenance`.
///
/// # Errors
/// The request is invalid, or a call fails.
pub async fn preview<T>(
    mut client: ControlClient<T>,
    request: Request<MaintainRequest>,
) -> Result<Response<MaintainReply>, Status>
where
    T: GrpcService<Body, ResponseBody = Body>,
{
    let asked = request.get_ref().clone();
    match client.preview_maintenance(request).await {
        Err(status) if status.code() == Code::Unimplemented => {}
        answer => return answer,
    }
    let status = client.status(StatusRequest {}).await?;
    Ok(Response::new(
        Operation::new(status.get_ref(), &asked)?.preview(),
    ))
}
