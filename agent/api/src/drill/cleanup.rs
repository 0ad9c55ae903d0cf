//! Returns the VIP to its initial owner after a drill whose `ha-cli` has vanished.

use crate::admin::leadership::move_leader;
use crate::context::Context;
use ha_core::control::drill::{Cleanup, cleanup};
use ha_core::state::command::Command;
use ha_proto::control as pb;
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Runs on every node, and acts on the leader.
pub(crate) async fn clean_up_abandoned_drills(cx: Arc<Context>) {
    loop {
        cx.env.clock.rest(POLL_INTERVAL).await;
        let lock = cx.consensus.facts().maintenance.clone();
        let Some(lock) = lock.filter(|_| cx.is_leader()) else {
            continue;
        };
        let now = cx.env.clock.wall();
        let Some(step) = cleanup(&lock.owner, lock.expires, now, &cx.member.name) else {
            continue;
        };
        // A leader that is not current may still see the lock of a finished drill.
        let is_unchanged = || cx.consensus.facts().maintenance.as_ref() == Some(&lock);
        if !matches!(cx.staleness().await, Ok(None)) || !is_unchanged() {
            continue;
        }
        let done = match step {
            Cleanup::MoveTo(initial) => {
                let request = pb::MoveLeaderRequest {
                    to: initial.to_owned(),
                    by: format!("the abandoned drill of {}", lock.by),
                    ..pb::MoveLeaderRequest::default()
                };
                move_leader(&cx, request).await.map(drop)
            }
            Cleanup::Unlock => {
                let owner = lock.owner.clone();
                cx.propose("", Command::Unlock { owner }).await.map(drop)
            }
        };
        if let Err(error) = done {
            tracing::debug!(%error, "cannot clean up the abandoned drill yet");
        }
    }
}
