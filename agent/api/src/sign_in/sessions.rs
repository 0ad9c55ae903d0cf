//! Browser sessions: those in the replicated state, and those that are still pending.
//!
//! A sign-in or sign-out takes effect on this node at once, and is pending until the replicated
//! state has it. If the leader cannot record it, the node saves it and passes it to the members that
//! it reaches. Each of them retries until quorum returns.

use super::encoding;
use crate::context::Context;
use crate::error::{ErrorKind, RequestError};
use crate::member_client::Members;
use crate::permissions::user_from;
use crate::trust::propose_trust;
use futures_util::future::join_all;
use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use ha_core::state::command::Command;
use ha_core::state::trust::directory::DirectoryGrant;
use ha_core::state::trust::sign_in::{SESSIONS_PER_USER_MAX, Session, UserSession};
use ha_core::state::trust::{Access, Digest, TrustCommand};
use ha_proto::{Message as _, control as pb};
use ha_trust::PENDING_SIGN_INS_FILE;
use ha_trust::keyring::write_private;
use ha_web::SESSION_TTL;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How long a browser waits for another member, or for the disk.
pub(super) const WITHIN: Duration = Duration::from_secs(2);

/// A user whose password was right.
pub(super) struct VerifiedUser {
    pub(super) name: String,
    pub(super) key: Digest,
    pub(super) directory: Option<DirectoryGrant>,
}

#[derive(Clone, PartialEq)]
struct Pending {
    record: UserSession,
    by: String,
    /// The leader has committed it, but this node may not have applied it yet.
    is_committed: bool,
}

pub(crate) struct Sessions {
    cx: Arc<Context>,
    pending: Mutex<BTreeMap<Digest, Pending>>,
    file: PathBuf,
    /// The content of the file, unless the last write failed. The lock is held during a write.
    saved: Arc<tokio::sync::Mutex<Option<Vec<u8>>>>,
    members: Members,
}

impl Sessions {
    pub(super) fn new(cx: Arc<Context>, data_dir: &Path) -> Sessions {
        Sessions {
            members: Members::new(cx.clone()),
            cx,
            pending: Mutex::default(),
            file: data_dir.join(PENDING_SIGN_INS_FILE),
            saved: Arc::new(Some(Vec::new()).into()),
        }
    }

    /// Reads the sessions that were pending when the agent stopped.
    pub(crate) fn load(&self) {
        let (Ok(bytes), Ok(mut saved)) = (std::fs::read(&self.file), self.saved.try_lock()) else {
            return;
        };
        match pb::RecordSignInsRequest::decode(bytes.as_slice()) {
            Ok(all) => {
                let all = all.sessions.into_iter().filter_map(decode);
                lock(&self.pending).extend(all.map(|one| (one.record.id, one)));
            }
            Err(error) => {
                tracing::warn!(file = %self.file.display(), %error, "pending sign-ins not loaded")
            }
        }
        *saved = Some(bytes);
    }

    /// Returns the session and its user's role, if the session is open.
    pub(crate) fn find(&self, id: Digest) -> Option<(UserSession, Access)> {
        // In this order, a session that moves to the replicated state meanwhile is not missed.
        let pending = lock(&self.pending).get(&id).map(|one| one.record.clone());
        let facts = self.cx.consensus.facts();
        let pending = pending.filter(|record| facts.trust.lacks_session(record));
        let found = pending.or_else(|| facts.trust.session(id))?;
        let access = facts.trust.user_of(&found)?.access;
        found
            .session
            .is_open(self.cx.env.clock.wall())
            .then_some((found, access))
    }

    pub(super) async fn begin(&self, id: Digest, from: IpAddr, user: VerifiedUser) {
        let began = self.cx.env.clock.wall();
        let session = Session {
            began,
            expires: began + SESSION_TTL,
            ended: None,
        };
        self.publish(
            UserSession {
                name: user.name,
                key: user.key,
                directory: user.directory,
                id,
                session,
            },
            from,
        )
        .await;
    }

    /// Returns `false` if the sign-out is still pending.
    pub(crate) async fn end(&self, id: Digest, from: IpAddr) -> bool {
        let Some((mut record, _)) = self.find(id) else {
            return true;
        };
        record.session.ended = Some(self.cx.env.clock.wall());
        self.publish(record, from).await
    }

    /// Returns whether the leader has decided.
    async fn publish(&self, record: UserSession, from: IpAddr) -> bool {
        let one = Pending {
            by: user_from(&record.name, from),
            record,
            is_committed: false,
        };
        self.insert(one.clone());
        if self.commit(&one).await {
            return true;
        }
        let request = pb::RecordSignInsRequest {
            sessions: vec![encode(&one)],
            hold: true,
            ..Default::default()
        };
        let members = self.cx.consensus.facts().members.clone();
        let others = members.keys().filter(|node| **node != self.cx.member.id);
        tokio::join!(
            self.save(),
            join_all(others.map(|node| self.send(*node, request.clone())))
        );
        false
    }

    /// At a user's limit, the oldest unrecorded session is evicted, but never a stored one.
    fn insert(&self, new: Pending) {
        let facts = self.cx.consensus.facts();
        let mut pending = lock(&self.pending);
        if let Some(old) = pending.get(&new.record.id) {
            if old.record.session.ended.is_some() {
                return;
            }
        } else {
            let own = pending.values().map(|one| &one.record);
            let own = own
                .filter(|old| old.name == new.record.name && facts.trust.session(old.id).is_none());
            let own = Vec::from_iter(own.map(|old| (old.session.expires, old.id)));
            if let Some((_, id)) = own
                .iter()
                .min()
                .filter(|_| own.len() >= SESSIONS_PER_USER_MAX)
            {
                pending.remove(id);
            }
        }
        pending.insert(new.record.id, new);
    }

    /// Returns whether the leader has decided.
    async fn commit(&self, one: &Pending) -> bool {
        let request = pb::RecordSignInsRequest {
            sessions: vec![encode(one)],
            ..Default::default()
        };
        let result = self.send_to_leader(request).await;
        let mut pending = lock(&self.pending);
        match result {
            Ok(()) => {
                if let Some(same) = pending.get_mut(&one.record.id).filter(|now| *now == one) {
                    same.is_committed = true;
                }
            }
            // The user has been changed or removed, or the session has been evicted.
            Err(error) if error.kind == ErrorKind::FailedPrecondition => {
                drop(pending.remove(&one.record.id))
            }
            Err(_) => return false,
        }
        true
    }

    /// Retries the pending sessions, and forgets those that the replicated state has made obsolete.
    /// Only the leader's answer settles a session, because this node may be replaying its log.
    pub(super) async fn flush(&self) {
        for one in self.uncommitted() {
            if !self.commit(&one).await {
                break;
            }
        }
        let (facts, now) = (self.cx.consensus.facts(), self.cx.env.clock.wall());
        lock(&self.pending).retain(|_, one| {
            let is_current = now < one.record.session.expires;
            // The audit log needs an uncommitted session even after it has expired.
            !one.is_committed || is_current && facts.trust.lacks_session(&one.record)
        });
        self.save().await;
    }

    fn uncommitted(&self) -> Vec<Pending> {
        lock(&self.pending)
            .values()
            .filter(|one| !one.is_committed)
            .cloned()
            .collect()
    }

    async fn save(&self) {
        let saving = async {
            let mut saved = self.saved.clone().lock_owned().await;
            let sessions = self.uncommitted().iter().map(encode).collect();
            let bytes = pb::RecordSignInsRequest {
                sessions,
                ..Default::default()
            }
            .encode_to_vec();
            if saved.as_ref() == Some(&bytes) {
                return;
            }
            let file = self.file.clone();
            let write = move || {
                let written = match bytes.is_empty() {
                    true if !file.exists() => Ok(()),
                    true => ha_os::fs::remove_file(&file),
                    false => write_private(&file, &bytes),
                };
                if let (Err(error), Some(_)) = (&written, &*saved) {
                    tracing::warn!(file = %file.display(), %error, "pending sign-ins not saved; retrying");
                }
                *saved = written.ok().map(|()| bytes);
            };
            tokio::task::spawn_blocking(write).await.ok();
        };
        tokio::time::timeout(WITHIN, saving).await.ok();
    }

    pub(super) async fn send_to_leader(
        &self,
        request: pb::RecordSignInsRequest,
    ) -> Result<(), RequestError> {
        match self.cx.consensus.raft_status().leader {
            None => Err(RequestError::unavailable("there is no leader")),
            Some(leader) if leader != self.cx.member.id => self.send(leader, request).await,
            Some(_) => match tokio::time::timeout(WITHIN, self.receive(request)).await {
                Ok(result) => result,
                Err(_) => Err(RequestError::deadline_exceeded(
                    "the change is not committed yet",
                )),
            },
        }
    }

    async fn send(
        &self,
        node: NodeId,
        request: pb::RecordSignInsRequest,
    ) -> Result<(), RequestError> {
        let pb::RecordSignInsReply {} = self
            .members
            .call(node, "RecordSignIns", request, WITHIN)
            .await?;
        Ok(())
    }

    pub(super) async fn receive(&self, r: pb::RecordSignInsRequest) -> Result<(), RequestError> {
        let sessions = r.sessions.into_iter().filter_map(decode);
        if r.hold {
            sessions.for_each(|one| self.insert(one));
            self.save().await;
            return Ok(());
        }
        for one in sessions {
            propose_trust(
                &self.cx,
                &one.by,
                None,
                TrustCommand::RecordSession(one.record),
            )
            .await?;
        }
        if !r.failures.is_empty() {
            let (kind, text) = ("trust".to_owned(), r.failures);
            self.cx.propose("", Command::Note { kind, text }).await?;
        }
        Ok(())
    }
}

fn encode(one: &Pending) -> pb::SignInSession {
    encoding::encode(&one.record, &one.by)
}

fn decode(one: pb::SignInSession) -> Option<Pending> {
    Some(Pending {
        by: one.by.clone(),
        record: encoding::decode(one)?,
        is_committed: false,
    })
}
