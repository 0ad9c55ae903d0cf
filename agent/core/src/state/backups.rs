//! Remembers that the cluster has had a backup.

use super::Facts;
use super::command::Command;
use super::events::EventKind;
use crate::base::version::RecordVersion;

/// The text of a backup's event. It is part of the record format.
const CREATED: &str = "backup created; it contains the cluster's CA private key";

/// The command that records a backup.
pub fn created() -> Command {
    Command::Note {
        kind: "trust".to_owned(),
        text: CREATED.to_owned(),
    }
}

impl Facts {
    pub fn has_backup(&self) -> bool {
        self.has_older_backup || self.events.kept().any(|event| is_backup(&event.what))
    }

    /// Call before the event `new` is added.
    pub(super) fn remember_backup(&mut self, new: &EventKind) {
        if self.active_version < RecordVersion(7) {
            return;
        }
        // A backup from before version 7 is noticed just before its event leaves the log.
        let oldest = self.events.kept().next();
        self.has_older_backup |= is_backup(new) || oldest.is_some_and(|e| is_backup(&e.what));
    }
}

fn is_backup(event: &EventKind) -> bool {
    matches!(event, EventKind::Note { text, .. } if text == CREATED)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::events::EVENTS_MAX;
    use crate::testing::{apply, new_cluster};
    use std::sync::Arc;

    #[test]
    fn a_backup_is_remembered_after_its_event_has_left_the_log() {
        for version in [6, 7] {
            let mut state = new_cluster();
            Arc::make_mut(&mut state.facts).active_version = RecordVersion(version);
            assert!(!state.facts.has_backup());
            apply(&mut state, created());
            assert!(state.facts.has_backup());
            assert_eq!(state.facts.has_older_backup, version == 7);

            Arc::make_mut(&mut state.facts).active_version = RecordVersion(7);
            for _ in 0..EVENTS_MAX {
                let note = Command::Note {
                    kind: "trust".to_owned(),
                    text: "something else".to_owned(),
                };
                apply(&mut state, note);
            }
            assert!(!state.facts.events.kept().any(|e| is_backup(&e.what)));
            assert!(state.facts.has_backup());
        }
    }
}
