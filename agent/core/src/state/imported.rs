//! Log entries that carry the result of a command instead of the command.
//!
//! Only the migration of a 0.1 data directory writes them. It evaluates each uncommitted 0.1 entry
//! under the rules of 0.1 and stores the result, so a node that applies the entry reaches the same
//! state as a node that had already committed it before the upgrade.

use super::{ClusterState, Facts};
use crate::base::id::NodeId;
use crate::base::time::Timestamp;
use crate::base::version::{RecordVersion, VersionRange};
use crate::model::{Member, Role};
use crate::state::command::{Command, StampedCommand};
use crate::state::stick::{StickEntry, StickKey};
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

/// The author of an imported entry. No user name can contain a control character.
const AUTHOR: &str = "\0imported";

impl StampedCommand {
    /// Builds an entry that replaces the facts.
    pub fn imported_facts(at: Timestamp, facts: Facts) -> StampedCommand {
        // `Restore` is the record that can carry facts. Its member is ignored here.
        let member = Member {
            id: NodeId::default(),
            name: String::new(),
            listen: (Ipv4Addr::UNSPECIFIED, 0).into(),
            address: Ipv4Addr::UNSPECIFIED.into(),
            role: Role::Server,
            version: String::new(),
            record_versions: VersionRange {
                min: RecordVersion(1),
                max: RecordVersion(1),
            },
            checks: BTreeSet::new(),
        };
        let facts = Box::new(facts);
        StampedCommand::imported(at, Command::Restore { facts, member })
    }

    /// Builds an entry that stores the stick-table entries `stored`, then deletes `deleted`.
    pub fn imported_bindings(
        at: Timestamp,
        mut stored: Vec<(StickKey, StickEntry)>,
        deleted: Vec<(StickKey, StickEntry)>,
    ) -> StampedCommand {
        // A configured lifetime is never zero, so zero marks a deletion.
        let expire = Duration::ZERO;
        stored.extend(
            deleted
                .into_iter()
                .map(|(key, entry)| (key, StickEntry { expire, ..entry })),
        );
        StampedCommand::imported(at, Command::Bind(stored))
    }

    fn imported(at: Timestamp, command: Command) -> StampedCommand {
        StampedCommand {
            at,
            by: AUTHOR.to_owned(),
            command,
            request: None,
        }
    }

    /// Whether the migration from 0.1 wrote this entry.
    pub fn is_imported(&self) -> bool {
        self.by == AUTHOR && matches!(self.command, Command::Restore { .. } | Command::Bind(_))
    }
}

impl ClusterState {
    pub(super) fn apply_imported(&mut self, command: &Command) {
        match command {
            Command::Restore { facts, .. } => {
                if facts.server_ids != self.facts.server_ids {
                    let known: BTreeSet<_> = facts.server_ids.values().collect();
                    self.stick.remove_where(|_, e| !known.contains(&e.server));
                }
                self.facts = Arc::new(Facts::clone(facts));
            }
            Command::Bind(changes) => {
                for (key, entry) in changes {
                    self.stick.remove(key);
                    if !entry.expire.is_zero() {
                        self.stick.put(key.clone(), *entry, u32::MAX);
                    }
                }
            }
            _ => {}
        }
    }
}
