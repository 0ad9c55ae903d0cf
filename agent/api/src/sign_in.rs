//! Verifies and changes sign-in passwords. A node verifies against its own copy of the state, so
//! signing in needs no quorum. Domain accounts go to `directory`.

mod attempts;
pub(crate) mod connector;
mod directory;
pub(crate) mod encoding;
mod sessions;
mod summary;

use crate::context::Context;
use crate::error::{RequestError, too_many_sign_ins, trust_error, wrong_password};
use crate::trust::{
    check_last_local_admin, check_user_case, is_retry, message_reply, parse_access,
    propose_revoking, user_exists,
};
use crate::validate::check_name;
use crate::work_queue::WorkQueue;
use directory::{DirectorySignIns, directory_for};
use ha_core::base::sync::lock;
use ha_core::control::sign_in_throttle::SignInThrottle;
use ha_core::state::trust::sign_in::UserUpdate;
use ha_core::state::trust::{Access, Digest, TrustCommand, UserRecord};
use ha_proto::control as pb;
use ha_trust::password;
use sessions::{Sessions, VerifiedUser};
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use summary::Summary;
use zeroize::Zeroizing;

/// The interval at which unrecorded sessions and failures are sent to the leader.
const RETRY_EVERY: Duration = Duration::from_secs(1);

pub struct SignIns {
    pub(crate) cx: Arc<Context>,
    pub(crate) sessions: Arc<Sessions>,
    pub(crate) directory: Arc<DirectorySignIns>,
    hashing: WorkQueue,
    throttle: Mutex<SignInThrottle>,
    failures: Arc<Mutex<Summary>>,
    links: Mutex<Summary>,
    /// Held while summaries are sent, so that the shutdown does not repeat one.
    reporting: tokio::sync::Mutex<()>,
}

impl SignIns {
    pub(crate) fn new(cx: Arc<Context>, data_dir: &Path) -> SignIns {
        SignIns {
            sessions: Arc::new(Sessions::new(cx.clone(), data_dir)),
            directory: Arc::new(DirectorySignIns::new(cx.clone())),
            hashing: WorkQueue::default(),
            throttle: Mutex::default(),
            failures: Arc::new(Mutex::new(Summary::of_failures())),
            links: Mutex::new(Summary::of_links()),
            reporting: tokio::sync::Mutex::new(()),
            cx,
        }
    }

    /// Verifies the password of a local user or a domain account, and begins the session `id`.
    pub(crate) async fn sign_in(
        &self,
        id: Digest,
        from: IpAddr,
        name: &str,
        password: &str,
    ) -> Result<(), RequestError> {
        let facts = self.cx.consensus.facts();
        let user = match directory_for(&facts, name) {
            Some(settings) => {
                self.directory
                    .verify(from, &facts, settings, name, password)
                    .await?
            }
            None => VerifiedUser {
                name: name.to_owned(),
                key: self.verify(from, name, password).await?,
                directory: None,
            },
        };
        self.sessions.begin(id, from, user).await;
        if self.sessions.find(id).is_none() {
            return Err(RequestError::failed_precondition(
                "An admin changed permissions while you were signing in. Sign in again.",
            ));
        }
        Ok(())
    }

    /// Checks a sign-in password or a read-only password, and returns the user's key. Every name
    /// costs the same work.
    pub(crate) async fn verify(
        &self,
        from: IpAddr,
        name: &str,
        password: &str,
    ) -> Result<Digest, RequestError> {
        let now = self.cx.env.clock.now();
        let (permit, attempt) = {
            let mut throttle = lock(&self.throttle);
            let permit = match throttle.has_failures(now, from) {
                true => self.hashing.reserve(true)?,
                false => self.hashing.reserve_preferred()?,
            };
            let name = ha_trust::digest(name.as_bytes());
            (permit, throttle.begin(now, from, name))
        };
        let attempt = attempt.map_err(too_many_sign_ins)?;
        let user = self.cx.consensus.facts().trust.users.get(name).cloned();
        let user = user.filter(|user| !user.is_from_directory());
        let (live, failures) = (self.cx.trust.live(), self.failures.clone());
        let (name, password) = (name.to_owned(), Zeroizing::new(password.to_owned()));
        // The job notes the failure itself, because a client can disconnect before it has ended.
        let job = move || {
            let stored = user.as_ref().and_then(|user| user.password.as_deref());
            let matches = password::verify(&live.keyring.seal, &name, &password, stored);
            let key = user.as_ref().map(|user| user.key);
            let key = key.filter(|key| matches || *key == ha_trust::password_key(&password));
            if key.is_none() {
                lock(&failures).note(from, user.map(|_| name));
            }
            key
        };
        let (key, _) = self.hashing.run(permit, job).await?;
        let key = key.ok_or_else(wrong_password)?;
        lock(&self.throttle).succeed(attempt);
        Ok(key)
    }

    /// Notes a wrong link or a failed basic authentication for the audit log.
    pub(crate) fn note_failure(&self, from: IpAddr, name: &str) {
        let is_known = self.cx.consensus.facts().trust.users.contains_key(name);
        lock(&self.failures).note(from, is_known.then(|| name.to_owned()));
    }

    /// Notes a sign-in with a link for the audit log.
    pub(crate) fn note_link(&self, from: IpAddr, user: String) {
        lock(&self.links).note(from, Some(user));
    }

    pub(crate) async fn set_user(
        &self,
        r: pb::SetUserRequest,
    ) -> Result<pb::TrustReply, RequestError> {
        if r.create {
            check_user_case(&self.cx, &r.name)?;
        }
        let old = self.cx.consensus.facts().trust.users.get(&r.name).cloned();
        if let Some(old) = old
            && r.create
            && !r.replace
            && !is_retry(&self.cx, r.asked.as_ref())
        {
            return self.repeat_creation(r, old).await;
        }
        self.update_user(r, None).await
    }

    /// Succeeds without a change if the user already is as the request asks.
    async fn repeat_creation(
        &self,
        r: pb::SetUserRequest,
        old: UserRecord,
    ) -> Result<pb::TrustReply, RequestError> {
        let password = Zeroizing::new(r.password);
        if old.access != parse_access(&r.role)? || old.journal != r.journal.unwrap_or_default() {
            return Err(user_exists(&r.name));
        }
        let permit = self.hashing.reserve(false)?;
        let live = self.cx.trust.live();
        let name = r.name.clone();
        let job = move || {
            password::verify(
                &live.keyring.seal,
                &name,
                &password,
                old.password.as_deref(),
            )
        };
        let (is_same, _) = self.hashing.run(permit, job).await?;
        if !is_same {
            return Err(user_exists(&r.name));
        }
        Ok(message_reply(format!(
            "user {} already has this password and role; nothing was changed",
            r.name
        )))
    }

    /// With `expect`, the change fails unless the user still has that key.
    async fn update_user(
        &self,
        r: pb::SetUserRequest,
        expect: Option<Digest>,
    ) -> Result<pb::TrustReply, RequestError> {
        let (cx, name, password) = (&self.cx, r.name, Zeroizing::new(r.password));
        let facts = cx.consensus.facts();
        if facts
            .trust
            .users
            .get(&name)
            .is_some_and(|user| user.is_from_directory())
        {
            return Err(RequestError::failed_precondition(format!(
                "user {name} is a domain account: change its password or its groups in Active Directory"
            )));
        }
        check_name(&name)?;
        let old = match facts.trust.users.get(&name) {
            found if r.create => found.filter(|_| r.replace),
            Some(user) if user.password.is_some() => Some(user),
            Some(_) => {
                return Err(RequestError::failed_precondition(format!(
                    "user {name} has a credentials file or a read-only password: replace it with `ha-cli user add {name} --role ROLE --replace`, or add another user with --web"
                )));
            }
            None => {
                return Err(RequestError::not_found(format!(
                    "user {name} not found: `ha-cli user list` lists the users"
                )));
            }
        };
        let access = match old {
            Some(old) if r.role.is_empty() => old.access,
            _ => parse_access(&r.role)?,
        };
        if old.is_some() && access < Access::Admin && !r.force {
            check_last_local_admin(cx, &name)?;
        }
        // A join token gives more than the admin role, and may have been made with a leaked password.
        let loses_tokens = old.is_some() && (access < Access::Admin || !password.is_empty());
        let password = match old.and_then(|old| old.password.clone()) {
            Some(stored) if password.is_empty() => stored,
            _ => self.hash(name.clone(), password).await?,
        };
        let message = match old {
            None => format!("user {name} added with role {}", access.word()),
            Some(_) => format!(
                "user {name} changed and signed out; role: {}",
                access.word()
            ),
        };
        let update = UserUpdate {
            name: name.clone(),
            expect: expect.or(old.map(|old| old.key)),
            key: Digest(ha_trust::random().map_err(trust_error)?),
            access,
            journal: r.journal.unwrap_or(old.is_some_and(|old| old.journal)),
            password,
        };
        let (command, user) = (
            TrustCommand::SetUser(update),
            loses_tokens.then_some(name.as_str()),
        );
        let revoked = propose_revoking(cx, &r.by, r.asked.as_ref(), command, user).await?;
        Ok(message_reply(message + &revoked))
    }

    /// On the leader. The node that the user is connected to has verified the current password.
    pub(crate) async fn change_password(
        &self,
        r: pb::ChangePasswordRequest,
        key: Digest,
    ) -> Result<pb::TrustReply, RequestError> {
        password::check(&r.name, &r.password)?;
        let request = pb::SetUserRequest {
            name: r.name,
            password: r.password,
            by: r.by,
            ..Default::default()
        };
        self.update_user(request, Some(key)).await
    }

    async fn hash(
        &self,
        name: String,
        password: Zeroizing<String>,
    ) -> Result<Vec<u8>, RequestError> {
        password::check(&name, &password)?;
        let (permit, live) = (self.hashing.reserve(false)?, self.cx.trust.live());
        let job = move || password::hash(&live.keyring.seal, &name, &password);
        self.hashing.run(permit, job).await?.0.map_err(trust_error)
    }

    pub(crate) async fn record_sign_ins(
        &self,
        r: pb::RecordSignInsRequest,
    ) -> Result<pb::RecordSignInsReply, RequestError> {
        if let Some(attempt) = &r.attempt {
            self.directory.attempts.receive(attempt)?;
        }
        self.sessions.receive(r).await?;
        Ok(pb::RecordSignInsReply {})
    }

    /// Has the leader record the pending sessions and the summaries.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            self.cx.env.clock.rest(RETRY_EVERY).await;
            self.sessions.flush().await;
            self.report().await;
        }
    }

    /// At shutdown, reports what is still waiting. Without a leader, it goes to the agent's log.
    pub(crate) async fn finish(&self) {
        for summary in self.summaries() {
            lock(summary).stop_waiting();
        }
        tokio::time::timeout(sessions::WITHIN, self.report())
            .await
            .ok();
        for summary in self.summaries() {
            while let Some(text) = self.due(summary) {
                tracing::warn!("{text}");
                lock(summary).confirm(self.cx.env.clock.now());
            }
        }
    }

    async fn report(&self) {
        let _reporting = self.reporting.lock().await;
        for summary in self.summaries() {
            while let Some(text) = self.due(summary) {
                let request = pb::RecordSignInsRequest {
                    failures: text,
                    ..Default::default()
                };
                if self.sessions.send_to_leader(request).await.is_err() {
                    return;
                }
                lock(summary).confirm(self.cx.env.clock.now());
            }
        }
    }

    fn summaries(&self) -> [&Mutex<Summary>; 3] {
        [
            &self.links,
            self.failures.as_ref(),
            &self.directory.failures,
        ]
    }

    fn due(&self, summary: &Mutex<Summary>) -> Option<String> {
        lock(summary).report(self.cx.env.clock.now(), &self.cx.member.name)
    }
}
