//! Builds the timelines of failover reports from the observations of all nodes.
//!
//! Applying a change of VIP owner or a loss of servers opens a report. A few seconds later the VIP
//! owner adds its timeline. A survivor writes its own report, which is stored when quorum returns.
//!
//! ```text
//!   Owner, Health ---apply--> FailoverReport <---SetTimeline--- FailoverTimeline <-- observations
//! ```

mod owner;
pub mod recorder;
mod servers;
mod survivor;

pub use owner::{OwnerChange, concerns_takeover};
pub use servers::{ServerLoss, moved};
pub use survivor::{ClaimVerdict, Takeovers};

use crate::base::id::NodeId;
use crate::base::time::{Instant, Timestamp};
use crate::control::failover_report::recorder::{Observation, ObservationKind};

/// One node's observations, converted to the clock of the node that builds the timeline.
#[derive(Clone, Debug, Default)]
pub struct NodeObservations {
    pub node: NodeId,
    pub observations: Vec<Observation>,
}

impl NodeObservations {
    /// When the check of the node's virtual IPs probably began to fail, if it still does.
    pub fn application_failed_at(&self) -> Option<Instant> {
        for seen in self.observations.iter().rev() {
            match seen.kind {
                ObservationKind::VipCheckFailed { margin } => {
                    return Some(seen.at.saturating_sub(margin));
                }
                ObservationKind::VipCheckPassed => return None,
                _ => {}
            }
        }
        None
    }
}

/// A simultaneous reading of the boot clock and the wall clock.
#[derive(Clone, Copy, Debug)]
pub struct ClockReading {
    pub boot: Instant,
    pub wall: Timestamp,
}

impl ClockReading {
    /// Converts boot time to wall-clock time.
    pub fn wall_at(&self, at: Instant) -> Timestamp {
        let ago = self.boot.saturating_since(at).as_millis() as u64;
        let ahead = at.saturating_since(self.boot).as_millis() as u64;
        Timestamp(self.wall.0.saturating_sub(ago).saturating_add(ahead))
    }

    /// Converts a past local wall-clock time to boot time.
    pub fn boot_at(&self, at: Timestamp) -> Instant {
        let ago = self.wall.saturating_since(at).as_nanos() as u64;
        Instant(self.boot.0.saturating_sub(ago))
    }
}

#[cfg(test)]
mod tests;
