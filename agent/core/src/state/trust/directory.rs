//! Users who sign in with a domain account.
//!
//! Each new session carries a [`DirectoryGrant`], from which a node without quorum can derive the
//! user that the leader will store. Any sign-in drops the users whose sessions have all expired.

use crate::model::Access;
use crate::model::directory::{Directory, Sid};
use crate::state::Facts;
use crate::state::trust::{TrustState, UserRecord};
use serde::Serialize;
use std::sync::Arc;

/// The permissions that an account's groups gave it when it signed in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DirectoryGrant {
    /// The account's mapped groups, sorted. Never empty.
    pub groups: Vec<Sid>,
    pub access: Access,
    pub journal: bool,
    /// Counts the withdrawals of access from directory users. A session of an earlier epoch can no
    /// longer be recorded, so a late record cannot undo a withdrawal.
    pub epoch: u64,
}

impl UserRecord {
    pub fn is_from_directory(&self) -> bool {
        !self.groups.is_empty()
    }
}

impl TrustState {
    pub fn local_users(&self) -> impl Iterator<Item = (&String, &UserRecord)> {
        self.users
            .iter()
            .filter(|(_, user)| !user.is_from_directory())
    }

    pub fn local_admins(&self) -> impl Iterator<Item = (&String, &UserRecord)> {
        self.local_users()
            .filter(|(_, user)| user.access == Access::Admin)
    }

    pub(super) fn remove_user(&mut self, name: &str) -> Option<UserRecord> {
        let user = self.users.remove(name)?;
        if user.is_from_directory() {
            self.directory_epoch += 1;
        }
        Some(user)
    }

    pub(super) fn prune_directory_users(&mut self) {
        self.users
            .retain(|_, user| !user.is_from_directory() || !user.sessions.is_empty());
    }
}

impl Facts {
    /// `None` if no directory is configured, or none of the account's `groups` is mapped.
    pub fn directory_grant(&self, groups: &[Sid]) -> Option<DirectoryGrant> {
        let directory = self.config.directory.as_ref()?;
        let (access, journal) = directory.role_of(groups)?;
        let mapped = directory.groups.iter().map(|mapping| &mapping.sid);
        let mut groups = Vec::from_iter(mapped.filter(|sid| groups.contains(sid)).cloned());
        groups.sort();
        Some(DirectoryGrant {
            groups,
            access,
            journal,
            epoch: self.trust.directory_epoch,
        })
    }

    /// Whether the cluster depends on this user while every domain controller is down.
    pub fn is_last_local_admin(&self, name: &str) -> bool {
        let Some((_, user)) = self.trust.local_admins().find(|(n, _)| *n == name) else {
            return false;
        };
        let mut others = self.trust.local_admins().filter(|(n, _)| *n != name);
        // The sign-in form takes no credentials file, so such a file cannot replace a password.
        let has_substitute =
            others.any(|(_, other)| other.password.is_some() || user.password.is_none());
        self.config.directory.is_some() && !has_substitute
    }

    /// Signs out the members of each group whose permissions differ in `new`. The previous
    /// configuration must still be installed.
    pub(in crate::state) fn end_remapped_sessions(&mut self, new: Option<&Directory>) {
        let Some(old) = &self.config.directory else {
            return;
        };
        for group in old.remapped_groups(new) {
            let trust = Arc::make_mut(&mut self.trust);
            trust.directory_epoch += 1;
            trust.users.retain(|_, user| !user.groups.contains(group));
        }
    }
}
