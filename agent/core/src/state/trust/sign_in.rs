//! Users who sign in with a password, and their browser sessions.
//!
//! A user's `key` changes with the password or the role. A session names the key that was current
//! when the password was verified, so a late record cannot give access to a changed or a new user.

use crate::base::time::Timestamp;
use crate::state::Facts;
use crate::state::command::{CommandResult, Outcome, Rejection};
use crate::state::events::{EventKind, TrustChange};
use crate::state::stored_text;
use crate::state::trust::directory::DirectoryGrant;
use crate::state::trust::{Access, Digest, TrustState, USERS_MAX, UserRecord};
use serde::Serialize;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

pub const SESSIONS_PER_USER_MAX: usize = 16;
pub const SESSIONS_MAX: usize = 512;
/// An event that is recorded this long after the fact states the actual time.
const LATE: Duration = Duration::from_secs(10);

/// Creates or replaces a user who signs in with a password. The user's sessions end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct UserUpdate {
    pub name: String,
    /// The user's current key, or `None` for a new user.
    pub expect: Option<Digest>,
    /// A new random key.
    pub key: Digest,
    pub access: Access,
    pub journal: bool,
    /// See [`UserRecord::password`].
    #[serde(skip)]
    pub password: Vec<u8>,
}

/// A browser session. One that has ended is retained, so that a repeated record cannot reopen it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Session {
    pub began: Timestamp,
    pub expires: Timestamp,
    /// The time of the sign-out.
    pub ended: Option<Timestamp>,
}

impl Session {
    pub fn is_open(&self, now: Timestamp) -> bool {
        self.ended.is_none() && now < self.expires
    }
}

/// A session and its user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct UserSession {
    pub name: String,
    pub key: Digest,
    /// The digest of the session's secret.
    #[serde(skip)]
    pub id: Digest,
    pub session: Session,
    /// Set from a directory user's sign-in until the session is stored.
    pub directory: Option<DirectoryGrant>,
}

impl TrustState {
    /// The user, unless it has been changed or removed since it had this key.
    pub fn user_with_key(&self, name: &str, key: Digest) -> Option<&UserRecord> {
        self.users.get(name).filter(|user| user.key == key)
    }

    /// The session's user, unless it has been changed or removed. A directory user that is not
    /// stored yet is returned as an owned value.
    pub fn user_of(&self, new: &UserSession) -> Option<Cow<'_, UserRecord>> {
        let stored = self.user_with_key(&new.name, new.key);
        let is_recorded = stored.is_some_and(|user| user.sessions.contains_key(&new.id));
        let Some(grant) = new.directory.as_ref().filter(|_| !is_recorded) else {
            return stored.map(Cow::Borrowed);
        };
        if grant.epoch != self.directory_epoch || grant.groups.is_empty() {
            return None;
        }
        if let Some(user) = stored {
            return Some(Cow::Borrowed(user));
        }
        // Another key means other groups, and the later sign-in has the current ones.
        let is_outdated = |old: &UserRecord| {
            old.is_from_directory() && old.sessions.values().all(|s| s.began <= new.session.began)
        };
        if !self.users.get(&new.name).is_none_or(is_outdated) {
            return None;
        }
        Some(Cow::Owned(UserRecord {
            access: grant.access,
            journal: grant.journal,
            key: new.key,
            since: new.session.began,
            by: String::new(),
            password: None,
            sessions: Default::default(),
            groups: grant.groups.clone(),
        }))
    }

    /// Finds a stored session, which may have ended.
    pub fn session(&self, id: Digest) -> Option<UserSession> {
        self.users.iter().find_map(|(name, user)| {
            let session = *user.sessions.get(&id)?;
            Some(UserSession {
                name: name.clone(),
                key: user.key,
                id,
                session,
                directory: None,
            })
        })
    }

    /// Whether recording `new` would change the state.
    pub fn lacks_session(&self, new: &UserSession) -> bool {
        self.user_of(new).is_some_and(|user| {
            let stored = user.sessions.get(&new.id);
            stored.is_none_or(|stored| stored.ended.is_none() && new.session.ended.is_some())
        })
    }

    pub fn clear_sessions(&mut self) {
        self.users
            .values_mut()
            .for_each(|user| user.sessions.clear());
        self.prune_directory_users();
    }

    pub(super) fn set_user(
        &mut self,
        update: &UserUpdate,
        at: Timestamp,
        by: &str,
    ) -> Result<TrustChange, Rejection> {
        let (name, access, journal) = (update.name.clone(), update.access, update.journal);
        let change = match (self.users.get(&name), update.expect) {
            (Some(_), None) => return Err(Rejection::UserExists(name)),
            (None, Some(_)) => return Err(Rejection::UserUnknown(name)),
            (Some(old), Some(key)) if old.key != key => return Err(Rejection::UserMoved(name)),
            (Some(old), Some(_)) => {
                let new_password = old.password.as_ref() != Some(&update.password);
                TrustChange::UserChanged {
                    name,
                    access,
                    journal,
                    new_password,
                }
            }
            (None, None) if self.local_users().count() >= USERS_MAX => {
                let table = stored_text::TABLE_USERS.stored.to_owned();
                return Err(Rejection::TooMany(table, USERS_MAX as u64));
            }
            (None, None) => TrustChange::UserAdded {
                name,
                access,
                journal,
            },
        };
        let user = UserRecord {
            access,
            journal,
            key: update.key,
            since: at,
            by: by.to_owned(),
            password: Some(update.password.clone()),
            groups: Vec::new(),
            sessions: Default::default(),
        };
        self.users.insert(update.name.clone(), user);
        Ok(change)
    }

    /// Drops the expired sessions. At the overall limit, the user with the most sessions loses one.
    fn make_room_for_session(&mut self, name: &str, now: Timestamp) {
        let mut total = 0;
        for user in self.users.values_mut() {
            user.sessions.retain(|_, session| now < session.expires);
            total += user.sessions.len();
        }
        let is_full = |user: &UserRecord| user.sessions.len() >= SESSIONS_PER_USER_MAX;
        let loser = if self.users.get(name).is_some_and(is_full) {
            self.users.get_mut(name)
        } else if total >= SESSIONS_MAX {
            self.users
                .values_mut()
                .max_by_key(|user| user.sessions.len())
        } else {
            None
        };
        if let Some(user) = loser
            && let Some((&id, _)) = user.sessions.iter().min_by_key(|(_, s)| s.expires)
        {
            user.sessions.remove(&id);
        }
    }
}

impl Facts {
    /// Stores a sign-in, a sign-out or both. A repetition changes nothing.
    pub(super) fn record_session(
        &mut self,
        new: &UserSession,
        at: Timestamp,
        by: &str,
    ) -> CommandResult {
        let user = self.trust.user_of(new);
        let user = user.ok_or_else(|| Rejection::UserMoved(new.name.clone()))?;
        if !self.trust.lacks_session(new) {
            return Ok(Outcome::Done);
        }
        let late = |time| (at.saturating_since(time) >= LATE).then_some(time);
        if !user.sessions.contains_key(&new.id) {
            // A session that is older than a full table may have ended and been evicted.
            let newer = user
                .sessions
                .values()
                .filter(|s| s.expires > new.session.expires);
            if newer.count() >= SESSIONS_PER_USER_MAX {
                return Err(Rejection::UserMoved(new.name.clone()));
            }
            if let Cow::Owned(user) = user {
                Arc::make_mut(&mut self.trust)
                    .users
                    .insert(new.name.clone(), user);
            }
            Arc::make_mut(&mut self.trust).make_room_for_session(&new.name, at);
            let (name, earlier) = (new.name.clone(), late(new.session.began));
            self.event(
                at,
                EventKind::Trust(TrustChange::SignedIn { name, earlier }),
                by,
            );
        }
        if let Some(ended) = new.session.ended {
            let (name, earlier) = (new.name.clone(), late(ended));
            self.event(
                at,
                EventKind::Trust(TrustChange::SignedOut { name, earlier }),
                by,
            );
        }
        let trust = Arc::make_mut(&mut self.trust);
        if let Some(user) = trust.users.get_mut(&new.name) {
            user.sessions.insert(new.id, new.session);
        }
        trust.prune_directory_users();
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1000);

    fn set(facts: &mut Facts, user: u8, expect: Option<u8>, key: u8) -> Result<(), Rejection> {
        let update = UserUpdate {
            name: user.to_string(),
            expect: expect.map(|key| Digest([key; 32])),
            key: Digest([key; 32]),
            access: Access::Admin,
            journal: false,
            password: vec![key],
        };
        Arc::make_mut(&mut facts.trust)
            .set_user(&update, NOW, "")
            .map(drop)
    }

    fn session(user: u8, number: u8) -> UserSession {
        let mut id = Digest([user; 32]);
        id.0[0] = number;
        let expires = Timestamp(5000 + u64::from(number));
        let session = Session {
            began: NOW,
            expires,
            ended: None,
        };
        UserSession {
            name: user.to_string(),
            key: Digest([1; 32]),
            id,
            session,
            directory: None,
        }
    }

    #[test]
    fn a_late_record_reopens_nothing() {
        let (mut facts, open) = (Facts::default(), session(0, 0));
        set(&mut facts, 0, None, 1).unwrap();
        let mut ended = open.clone();
        ended.session.ended = Some(NOW);
        for record in [&open, &open, &ended, &open, &ended] {
            facts.record_session(record, NOW, "").unwrap();
        }
        assert_eq!(facts.trust.session(open.id), Some(ended));
        assert_eq!(facts.events.len(), 2);
        for number in 1..=SESSIONS_PER_USER_MAX as u8 {
            facts.record_session(&session(0, number), NOW, "").unwrap();
        }
        assert!(facts.record_session(&open, NOW, "").is_err());
        assert_eq!(
            set(&mut facts, 0, None, 2),
            Err(Rejection::UserExists("0".into()))
        );
        set(&mut facts, 0, Some(1), 2).unwrap();
        assert_eq!(
            set(&mut facts, 0, Some(1), 3),
            Err(Rejection::UserMoved("0".into()))
        );
        assert!(facts.record_session(&open, NOW, "").is_err());
        assert_eq!(facts.trust.session(open.id), None);
    }

    #[test]
    fn sessions_are_bounded_and_expire() {
        let mut facts = Facts::default();
        let counts =
            |facts: &Facts| Vec::from_iter(facts.trust.users.values().map(|u| u.sessions.len()));
        for user in 0..40 {
            set(&mut facts, user, None, 1).unwrap();
            for number in 0..if user == 0 { 1 } else { 20 } {
                facts
                    .record_session(&session(user, number), NOW, "")
                    .unwrap();
            }
            assert!(
                counts(&facts)
                    .iter()
                    .all(|n| (1..=SESSIONS_PER_USER_MAX).contains(n))
            );
        }
        assert_eq!(counts(&facts).iter().sum::<usize>(), SESSIONS_MAX);
        assert!(!session(0, 0).session.is_open(Timestamp(5000)));
        facts
            .record_session(&session(0, 200), Timestamp(5100), "")
            .unwrap();
        assert_eq!(counts(&facts).iter().sum::<usize>(), 1);
    }
}
