//! Whether a member may serve without quorum.

use super::Facts;
use super::command::Outcome;
use crate::model::OnQuorumLoss;
use serde::Serialize;

/// A member that missed the end of `on_quorum_loss = "serve"` can still become a survivor, so
/// owners keep its rules until the phase is `Off`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum SurvivorPhase {
    #[default]
    Off,
    On,
    /// Some member may not have applied `"stop"` yet.
    Leaving,
    /// Every member has applied it, but a power loss could undo that: a commit index reaches the
    /// disk only with the next entry.
    Flushing,
}

impl Facts {
    /// Whether any member may serve without quorum.
    pub fn survivors_possible(&self) -> bool {
        self.survivors != SurvivorPhase::Off
    }

    pub(super) fn follow_on_quorum_loss(&mut self) {
        self.survivors = match (self.config.on_quorum_loss, self.survivors) {
            (OnQuorumLoss::Serve, _) => SurvivorPhase::On,
            (OnQuorumLoss::Stop, SurvivorPhase::On) => SurvivorPhase::Leaving,
            (OnQuorumLoss::Stop, phase) => phase,
        };
    }

    /// A late or repeated command changes nothing.
    pub(super) fn end_survivor_phase(
        &mut self,
        config_version: u64,
        from: SurvivorPhase,
    ) -> Outcome {
        if (config_version, from) == (self.config_version, self.survivors) {
            self.survivors = match from {
                SurvivorPhase::Leaving => SurvivorPhase::Flushing,
                SurvivorPhase::Flushing => SurvivorPhase::Off,
                SurvivorPhase::Off | SurvivorPhase::On => from,
            };
        }
        Outcome::Done
    }
}
