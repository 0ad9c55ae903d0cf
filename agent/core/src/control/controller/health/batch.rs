//! Merges the health changes of a large configuration.
//!
//! Each change rebuilds the routes of all servers, so a fault of many servers would cost quadratic
//! time. The first change passes at once, and those that follow within a pause pass together.

use crate::base::id::ServerId;
use crate::base::time::{Instant, scan_pause};
use crate::control::controller::Action;
use crate::state::command::{Command, HealthChange};
use std::collections::BTreeMap;

/// The pause in units of [`scan_pause`]: 128 ms with 4096 servers.
const PAUSES: u32 = 8;
/// Limits the size of one log entry.
pub const CHANGES_MAX: usize = 256;

#[derive(Debug, Default)]
pub struct HealthBatch {
    changes: BTreeMap<ServerId, HealthChange>,
    needs_refresh: bool,
    rests_until: Instant,
}

impl HealthBatch {
    /// Takes the refreshes and health changes out of `actions`, and adds those that are due.
    pub fn merge(&mut self, now: Instant, servers: usize, actions: &mut Vec<Action>) {
        let pause = scan_pause(servers) * PAUSES;
        if pause.is_zero() && self.due_at().is_none() {
            return;
        }
        for action in std::mem::take(actions) {
            match action {
                Action::Refresh => self.needs_refresh = true,
                Action::Propose(Command::Health(changes)) => {
                    self.changes
                        .extend(changes.into_iter().map(|c| (c.server, c)));
                }
                other => actions.push(other),
            }
        }
        if self.due_at().is_some_and(|at| now >= at) {
            (self.needs_refresh, self.rests_until) = (false, now + pause);
            actions.push(Action::Refresh);
            let changes = Vec::from_iter(std::mem::take(&mut self.changes).into_values());
            let commands = changes
                .chunks(CHANGES_MAX)
                .map(|some| Command::Health(some.to_vec()));
            actions.extend(commands.map(Action::Propose));
        }
    }

    /// Discards the waiting changes for which `actions` has newer ones.
    pub fn discard_superseded(&mut self, actions: &[Action]) {
        for action in actions {
            if let Action::Propose(Command::Health(changes)) = action {
                for change in changes {
                    self.changes.remove(&change.server);
                }
            }
        }
    }

    /// `None` if nothing waits.
    pub fn due_at(&self) -> Option<Instant> {
        (self.needs_refresh || !self.changes.is_empty()).then_some(self.rests_until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::check::HealthReason;

    fn down(servers: &[u32]) -> Vec<Action> {
        let change = |id: &u32| HealthChange {
            server: ServerId(*id),
            up: false,
            warms: false,
            why: HealthReason::from_text("refused"),
        };
        let command = Command::Health(servers.iter().map(change).collect());
        vec![Action::Refresh, Action::Propose(command)]
    }

    #[test]
    fn few_servers_never_wait() {
        let mut batch = HealthBatch::default();
        for id in 1..=3 {
            let mut actions = down(&[id]);
            batch.merge(Instant::ZERO, 255, &mut actions);
            assert_eq!(actions, down(&[id]));
        }
    }

    #[test]
    fn changes_after_the_first_pass_together_unless_superseded() {
        let mut batch = HealthBatch::default();
        for id in 1..=4 {
            let mut actions = down(&[id]);
            batch.merge(Instant::ZERO, 4096, &mut actions);
            assert_eq!(actions.is_empty(), id > 1);
        }
        batch.discard_superseded(&down(&[3]));
        let (due, mut actions) = (batch.due_at().unwrap(), Vec::new());
        batch.merge(due, 4096, &mut actions);
        assert_eq!((actions, batch.due_at()), (down(&[2, 4]), None));
    }
}
