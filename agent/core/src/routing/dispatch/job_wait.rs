//! Keeps a job that has found no server, and dispatches it again until one returns.
//!
//! The VIP has acknowledged the job's bytes, so its client may count it as printed in spite of a
//! reset. A client that only awaits a reply does see the error, and HTTP mode answers with 503.

use super::retry::{Diversion, TURN_AROUND};
use super::{Dispatch, Phase};
use crate::model::{Mode, Protocol};
use crate::routing::close::CloseReason;
use crate::routing::view::View;
use std::time::Duration;

/// How long a job waits for a port that opens on demand. A later listener belongs to another client.
const ON_DEMAND_WAIT: Duration = Duration::from_secs(60);

impl Dispatch {
    /// Prepares another round after [`super::Step::GiveUp`], unless the session must end. `waited`
    /// counts from the end of the first round.
    ///
    /// If the session is a [job](crate::routing::jobs), the caller releases its slot, sleeps for the returned time and
    /// reports [`super::StepResult::Paused`].
    pub fn start_over(
        &mut self,
        reason: CloseReason,
        waited: Duration,
        view: &View,
    ) -> Option<Duration> {
        let route = self.route.as_ref()?;
        let is_raw = self.protocol == Protocol::Tcp && route.mode == Mode::Tcp;
        let frontend = view.routes.frontend_at(self.protocol, self.local)?;
        let is_standing = frontend.spec.is_standing(self.local.port())
            || route.backend.servers.iter().all(|s| s.port.is_some());
        let lacks_server = match reason {
            CloseReason::NoServer | CloseReason::Resources => true,
            CloseReason::ConnectFailed => is_standing || waited < ON_DEMAND_WAIT,
            // The jobs of an outage all reach the queue of the returning server at once.
            CloseReason::QueueFull | CloseReason::QueueTimeout => waited >= TURN_AROUND,
            _ => false,
        };
        if !is_raw || !lacks_server || route.backend.retries == 0 {
            return None;
        }
        if route.backend.redispatch {
            // The same choices would fail again, so the servers that were not tried come first.
            match self.again.take() {
                Some(last) if self.has_alternative(last, view) => self.failed.push(last),
                _ => {
                    self.failed.clear();
                    self.set_aside = None;
                }
            }
        } else {
            self.failed.clear();
        }
        self.full.clear();
        self.retried = 0;
        self.diversion = Diversion::Untried;
        self.phase = Phase::Pausing;
        Some(TURN_AROUND)
    }
}
