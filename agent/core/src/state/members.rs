//! Cluster membership and record versions. Member ids, names and addresses are unique.

use super::Facts;
use crate::base::id::NodeId;
use crate::base::time::Timestamp;
use crate::base::version::{RecordVersion, VersionRange};
use crate::model::Member;
use crate::state::command::{CommandResult, Outcome, Rejection};
use crate::state::configure::check_kinds;
use crate::state::events::EventKind;
use std::collections::BTreeSet;
use std::sync::Arc;

impl Facts {
    pub(super) fn add_member(&mut self, member: &Member, at: Timestamp, by: &str) -> CommandResult {
        let added = EventKind::MemberAdded {
            node: member.name.clone(),
            role: member.role,
            listen: member.listen,
        };
        self.insert_member(member, added, at, by)
    }

    /// Adds a member, whether a user added it or it joined with a token.
    pub(super) fn insert_member(
        &mut self,
        member: &Member,
        what: EventKind,
        at: Timestamp,
        by: &str,
    ) -> CommandResult {
        if let Some(known) = self.members.get(&member.id) {
            // A join that is retried after a lost response is the same join.
            return if known == member {
                Ok(Outcome::Done)
            } else {
                Err(Rejection::IdTaken(member.id, known.name.clone()))
            };
        }
        self.check_unique(member)?;
        self.check_version_supported(member)?;
        check_kinds(self.written(), std::iter::once(member))?;
        self.event(at, what, by);
        self.restore_former_member(member);
        Arc::make_mut(&mut self.members).insert(member.id, member.clone());
        Ok(Outcome::Done)
    }

    pub(super) fn remove_member(&mut self, id: NodeId, at: Timestamp, by: &str) -> CommandResult {
        let done = self.delete_member(id, at, by)?;
        self.refresh_label_servers(at);
        Ok(done)
    }

    /// Removes a member but keeps its label servers, for a replacement to take over.
    pub(super) fn delete_member(&mut self, id: NodeId, at: Timestamp, by: &str) -> CommandResult {
        let Some(member) = self.members.get(&id).cloned() else {
            return Err(Rejection::NodeUnknown(id.to_string()));
        };
        Arc::make_mut(&mut self.members).remove(&id);
        self.node_admin.remove(&id);
        self.restarts.remove(&id);
        self.prune_admin_sequence();
        self.prune_hooks(at);
        self.ban_node(id, at);
        if self.owner.as_ref().is_some_and(|h| h.node == id) {
            self.owner = None;
        }
        self.event(at, EventKind::MemberRemoved { node: member.name }, by);
        Ok(Outcome::Done)
    }

    pub(super) fn check_unique(&self, member: &Member) -> Result<(), Rejection> {
        for other in self.members.values().filter(|m| m.id != member.id) {
            if other.name == member.name {
                return Err(Rejection::NameTaken(member.name.clone()));
            }
            if other.listen == member.listen {
                return Err(Rejection::AddressTaken(
                    member.listen.to_string(),
                    other.name.clone(),
                ));
            }
        }
        Ok(())
    }

    /// Raises the active version if every member supports it, including learners, witnesses and
    /// unreachable nodes.
    pub(super) fn activate(
        &mut self,
        version: RecordVersion,
        at: Timestamp,
        by: &str,
    ) -> CommandResult {
        let mut members = self.members.values();
        match members.find(|m| !m.record_versions.contains(version)) {
            Some(member) if version > self.active_version => Err(Rejection::VersionUnsupported {
                version,
                node: member.name.clone(),
            }),
            _ => self.raise_version(version, at, by),
        }
    }

    /// # Errors
    /// The version is not higher than the active one.
    pub fn raise_version(
        &mut self,
        version: RecordVersion,
        at: Timestamp,
        by: &str,
    ) -> CommandResult {
        if version <= self.active_version {
            return Err(Rejection::VersionNotHigher {
                version,
                active: self.active_version,
            });
        }
        let before = self.active_version;
        self.active_version = version;
        self.event(at, EventKind::VersionActivated { version, before }, by);
        Ok(Outcome::Done)
    }

    /// Updates a member's record after its agent was replaced.
    pub(super) fn describe_member(
        &mut self,
        node: NodeId,
        agent_version: &str,
        record_versions: VersionRange,
        checks: &BTreeSet<String>,
        at: Timestamp,
    ) -> CommandResult {
        let Some(known) = self.members.get(&node) else {
            return Err(Rejection::NodeUnknown(node.to_string()));
        };
        let described = Member {
            version: agent_version.to_owned(),
            record_versions,
            checks: checks.clone(),
            ..known.clone()
        };
        if *known == described {
            return Ok(Outcome::Done);
        }
        self.check_version_supported(&described)?;
        let what = EventKind::MemberDescribed {
            node: described.name.clone(),
            agent_version: agent_version.to_owned(),
            before: known.version.clone(),
            record_versions,
        };
        self.event(at, what, "");
        Arc::make_mut(&mut self.members).insert(node, described);
        Ok(Outcome::Done)
    }

    /// Checks that a member supports the active version. Any member passes before the cluster is
    /// created.
    pub(super) fn check_version_supported(&self, member: &Member) -> Result<(), Rejection> {
        let needed = self.active_version;
        if needed == RecordVersion::default() || member.record_versions.contains(needed) {
            return Ok(());
        }
        Err(Rejection::VersionUnsuitable {
            node: member.name.clone(),
            record_versions: member.record_versions,
            needed,
        })
    }
}
