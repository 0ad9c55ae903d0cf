//! Polls the cluster status until a condition holds, a timeout expires or the user interrupts.

use std::time::Duration;

use ha_core::base::units::span;
use ha_proto::control::StatusReply;

use super::Context;
use crate::client::Cluster;
use crate::clock;
use crate::exit::{Exit, Failure};
use crate::output::{Output, Progress};
use ha_os::process::StopSignal;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long to tolerate an unreachable cluster, for example during a leader change.
pub(super) const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(20);

/// Why a wait ended early.
#[derive(Debug)]
pub(super) enum WaitError {
    Interrupted,
    /// The timeout of `--wait`, or of a step with its own timeout, expired.
    TimedOut(Duration),
    /// The cluster became unreachable.
    Lost(Failure),
}

impl WaitError {
    /// Converts to a failure. `continues` describes what continues in the cluster regardless.
    pub(super) fn failure(self, continues: &str, remedy: &str) -> Failure {
        match self {
            WaitError::Interrupted => {
                Failure::new(Exit::Cancelled, format!("interrupted; {continues}"))
            }
            WaitError::TimedOut(limit) => {
                let ms = ha_core::base::units::millis(limit);
                Failure::new(
                    Exit::Deadline,
                    format!("timed out after {}; {continues}", span(ms)),
                )
            }
            WaitError::Lost(failure) => return failure,
        }
        .remedy(remedy)
    }
}

/// Retries a request on transient failures for up to `within`, showing progress.
pub(super) async fn retry_transient<T>(
    out: &Output,
    within: Duration,
    mut ask: impl AsyncFnMut() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let (began, mut progress) = (clock::now(), Progress::new(out));
    loop {
        match ask().await {
            Err(failure) if failure.is_transient() && began.elapsed() < within => {
                progress.show("waiting", &format!("waiting: {}", failure.message));
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            done => return done,
        }
    }
}

/// Fetches the leader's status. A follower without a leader answers from local data, which shows no
/// sessions and no unreachable nodes, so it is unsafe to act on.
///
/// # Errors
/// [`Exit::Unreachable`] if the reply is not from the leader, or the error of the call.
pub(super) async fn leader_status(cluster: &mut Cluster) -> Result<StatusReply, Failure> {
    from_leader(cluster.status().await?)
}

pub(super) fn from_leader(status: StatusReply) -> Result<StatusReply, Failure> {
    if status.leader.is_empty() || status.answered_by != status.leader {
        return Err(Failure::new(
            Exit::Unreachable,
            format!("{} cannot reach the leader", status.answered_by),
        )
        .remedy("run `ha-cli status` to see that node's view of the cluster"));
    }
    Ok(status)
}

/// Polls the leader's status until `check` returns a value.
pub(super) async fn wait<T>(
    ctx: &mut Context,
    stop: &mut StopSignal,
    limit: Duration,
    mut check: impl FnMut(&StatusReply, u64) -> Option<T>,
) -> Result<T, WaitError> {
    let attempt = async || {
        Ok(check(
            &leader_status(&mut ctx.cluster).await?,
            clock::unix_ms(),
        ))
    };
    poll(stop, limit, attempt).await
}

/// Repeats `attempt` until it returns a value. It may fail for [`UNREACHABLE_TIMEOUT`].
pub(super) async fn poll<T>(
    stop: &mut StopSignal,
    limit: Duration,
    mut attempt: impl AsyncFnMut() -> Result<Option<T>, Failure>,
) -> Result<T, WaitError> {
    let mut last_reply = clock::now();
    let polling = async {
        loop {
            match attempt().await {
                Ok(Some(found)) => return Ok(found),
                Ok(None) => last_reply = clock::now(),
                Err(failure) if last_reply.elapsed() > UNREACHABLE_TIMEOUT => {
                    return Err(WaitError::Lost(failure));
                }
                Err(_) => {}
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        () = stop.received() => Err(WaitError::Interrupted),
        found = polling => found,
        () = tokio::time::sleep(limit) => Err(WaitError::TimedOut(limit)),
    }
}
