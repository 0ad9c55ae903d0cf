//! The requests that a drill makes.

use crate::CallError;
use ha_proto::control as pb;
use std::time::Duration;

/// Exceeds the renewal interval plus the longest suspension of the caller's agent.
pub const LOCK_TTL: Duration = Duration::from_secs(30);
pub const LOCK_RENEWAL: Duration = Duration::from_secs(5);
pub const LOCK_PURPOSE: &str = "failover drill";
/// The leader waits 4 s for a node that does not answer.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(6);
/// The timeout for the test of the ports and a transfer.
pub const RESULT_TIMEOUT: Duration = Duration::from_secs(60);

/// A client of the Control API whose requests time out.
pub trait Cluster {
    async fn status(&mut self) -> Result<pb::StatusReply, CallError>;
    /// A quick `DrillSurvey`.
    async fn survey(&mut self) -> Result<pb::DrillSurveyReply, CallError>;
    async fn move_leader(&mut self, request: pb::MoveLeaderRequest) -> Result<(), CallError>;
    async fn step(
        &mut self,
        request: pb::DrillStepRequest,
    ) -> Result<pb::DrillStepReply, CallError>;
    async fn result(
        &mut self,
        drill: String,
        epoch: u64,
    ) -> Result<pb::DrillResultReply, CallError>;
}
