//! Makes the requests of `ha-admin-client` through the in-process client.

use crate::{Client, snapshot};
use ha_admin_client::drill::{self, LOCK_PURPOSE, REQUEST_TIMEOUT, RESULT_TIMEOUT};
use ha_admin_client::{CallError, bundle};
use ha_core::base::units::millis;
use ha_proto::control as pb;
use ha_proto::{AGAIN, CUT_OFF, HINT};
use std::time::Duration;
use tonic::{Code, Response, Status};

/// As in `ha-cli`, a change may take three times as long as a read.
const CHANGE_TIMEOUT: Duration = REQUEST_TIMEOUT.saturating_mul(3);

#[derive(Clone)]
pub struct Agent(pub Client);

pub async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, CallError> {
    let error = match tokio::time::timeout(limit, call).await {
        Ok(Ok(reply)) => return Ok(reply.into_inner()),
        Ok(Err(error)) => error,
        Err(_) => Status::deadline_exceeded(format!("timed out after {limit:?}")),
    };
    let hint = error
        .metadata()
        .get(HINT)
        .and_then(|hint| hint.to_str().ok());
    Err(CallError {
        message: error.message().to_owned(),
        is_transient: matches!(hint, Some(AGAIN | CUT_OFF))
            || matches!(
                error.code(),
                Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown
            ),
    })
}

async fn read<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, CallError> {
    within(REQUEST_TIMEOUT, call).await
}

impl Agent {
    /// Acquires or renews a drill's maintenance lock. A `ttl` of zero releases it.
    pub async fn lock(&mut self, owner: &str, ttl: Duration) -> Result<(), CallError> {
        let request = pb::LockRequest {
            owner: owner.to_owned(),
            purpose: LOCK_PURPOSE.to_owned(),
            ttl_ms: millis(ttl),
            release: ttl.is_zero(),
            ..pb::LockRequest::default()
        };
        within(REQUEST_TIMEOUT, self.0.lock(request))
            .await
            .map(drop)
    }
}

impl drill::Cluster for Agent {
    async fn status(&mut self) -> Result<pb::StatusReply, CallError> {
        within(REQUEST_TIMEOUT, self.0.status(pb::StatusRequest {})).await
    }

    async fn survey(&mut self) -> Result<pb::DrillSurveyReply, CallError> {
        let request = pb::DrillSurveyRequest { quick: true };
        within(REQUEST_TIMEOUT, self.0.drill_survey(request)).await
    }

    async fn move_leader(&mut self, r: pb::MoveLeaderRequest) -> Result<(), CallError> {
        within(CHANGE_TIMEOUT, self.0.move_leader(r))
            .await
            .map(drop)
    }

    async fn step(&mut self, r: pb::DrillStepRequest) -> Result<pb::DrillStepReply, CallError> {
        within(CHANGE_TIMEOUT, self.0.drill_step(r)).await
    }

    async fn result(
        &mut self,
        drill: String,
        epoch: u64,
    ) -> Result<pb::DrillResultReply, CallError> {
        let by = String::new();
        let request = pb::DrillResultRequest { drill, epoch, by };
        within(RESULT_TIMEOUT, self.0.drill_result(request)).await
    }
}

impl bundle::Cluster for Agent {
    async fn status(&mut self) -> Result<pb::StatusReply, CallError> {
        read(self.0.status(pb::StatusRequest {})).await
    }

    async fn explain_vip(&mut self) -> Result<pb::ExplainVipReply, CallError> {
        read(self.0.explain_vip(pb::ExplainVipRequest::default())).await
    }

    async fn failovers(&mut self) -> Result<pb::FailoversReply, CallError> {
        read(self.0.failovers(pb::FailoversRequest::default())).await
    }

    async fn authorities(&mut self) -> Result<pb::AuthoritiesReply, CallError> {
        read(self.0.authorities(pb::AuthoritiesRequest {})).await
    }

    async fn config_history(&mut self, version: u64) -> Result<pb::ConfigHistoryReply, CallError> {
        read(self.0.config_history(pb::ConfigHistoryRequest { version })).await
    }

    async fn events(&mut self) -> Result<Vec<pb::EventRecord>, CallError> {
        let newest_first = async { snapshot::events(&self.0, 0, "", 0).await.map(Response::new) };
        Ok(read(newest_first).await?.into_iter().rev().collect())
    }
}
