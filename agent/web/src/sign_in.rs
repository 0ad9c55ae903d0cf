//! Single-use sign-in links and browser sessions.
//!
//! Links and their sessions are kept in memory, so each node has its own and a restart ends them.
//! The [`Host`] stores the sessions that begin with a password.
//!
//! ```text
//!   `ha-cli ui --link` --> link (60 s, single use) --> session (8 h) --> role checked per request
//! ```

use crate::host::{Host, WebUser};
use ha_core::base::hex;
use ha_core::base::limiter::{RateLimiter, limit_key};
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::control::sign_in_throttle::{ADDRESS_FAILURES_MAX, ADDRESS_WINDOW};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tonic::Status;

pub const LINK_TTL: Duration = Duration::from_secs(60);
pub const SESSION_TTL: Duration = Duration::from_secs(8 * 3600);
/// The maximum number of unused links. A new link evicts the oldest.
const LINKS_MAX: usize = 64;
/// The maximum number of sessions. A new session evicts the one that expires first.
const SESSIONS_MAX: usize = 256;
/// The maximum number of failed sign-ins per source address in one counting period.
pub const SIGN_IN_FAILURES_MAX: u32 = ADDRESS_FAILURES_MAX;
/// The period over which failed sign-ins are counted.
pub const SIGN_IN_FAILURE_WINDOW: Duration = ADDRESS_WINDOW;

/// Secrets are stored as digests, so that lookup timing reveals nothing about them.
type Digest = [u8; 32];
type Entries = BTreeMap<Digest, (Instant, WebUser)>;

/// The links, sessions and failed sign-ins of this node.
pub struct SignIn {
    host: Arc<dyn Host>,
    state: Mutex<State>,
}

struct State {
    links: Entries,
    sessions: Entries,
    failures: RateLimiter,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignInError {
    /// The source address has had too many failed sign-ins.
    RateLimited,
    Invalid,
}

impl SignIn {
    pub fn new(host: Arc<dyn Host>) -> Self {
        let state = Mutex::new(State {
            links: Entries::new(),
            sessions: Entries::new(),
            failures: RateLimiter::new(SIGN_IN_FAILURES_MAX, SIGN_IN_FAILURE_WINDOW),
        });
        SignIn { host, state }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Creates the secret of a single-use link. Returns `None` if no random bytes are available.
    pub fn link(&self, visitor: WebUser) -> Option<String> {
        let secret = hex::encode(&self.host.random()?);
        let until = self.host.now() + LINK_TTL;
        let entry = (until, visitor);
        insert_bounded(
            &mut self.state().links,
            LINKS_MAX,
            self.digest(&secret),
            entry,
        );
        Some(secret)
    }

    /// Redeems a link and returns the secret of a new session.
    pub fn enter(&self, from: IpAddr, link: &str) -> Result<String, SignInError> {
        let now = self.host.now();
        let link = self.digest(link);
        let mut state = self.state();
        if state.failures.is_over(now, from) {
            return Err(SignInError::RateLimited);
        }
        let found = state.links.remove(&link);
        let found = found.filter(|(until, visitor)| now < *until && (visitor.is_valid)());
        let Some((_, visitor)) = found else {
            state.failures.note(now, from);
            self.host.note_failure(from, "");
            return Err(SignInError::Invalid);
        };
        let secret = hex::encode(&self.host.random().ok_or(SignInError::Invalid)?);
        self.host.note_link(from, &visitor);
        let entry = (now + SESSION_TTL, visitor);
        let digest = self.session_digest(from, &secret);
        insert_bounded(&mut state.sessions, SESSIONS_MAX, digest, entry);
        Ok(secret)
    }

    /// Verifies a password from the sign-in form, and returns the secret of a new session.
    pub async fn begin(&self, from: IpAddr, name: &str, password: &str) -> Result<String, Status> {
        let random = self.host.random().ok_or_else(|| {
            Status::internal("cannot sign in: the system's random number generator failed")
        })?;
        let secret = hex::encode(&random);
        self.host
            .sign_in(self.session_digest(from, &secret), from, name, password)
            .await?;
        Ok(secret)
    }

    /// Returns the session's user if the request comes from the address that signed in. Browsers
    /// send a cookie to every port of a host, so other services there can see it.
    pub fn session(&self, from: IpAddr, secret: &str) -> Option<WebUser> {
        let (now, digest) = (self.host.now(), self.session_digest(from, secret));
        if let Some(visitor) = self.host.session(digest, from) {
            return Some(visitor);
        }
        let mut state = self.state();
        state.sessions.retain(|_, (until, _)| now < *until);
        let (_, visitor) = state.sessions.get(&digest)?;
        (visitor.is_valid)().then(|| visitor.clone())
    }

    /// Ends a session, if it exists. Returns `false` if other nodes may still accept it.
    pub async fn leave(&self, from: IpAddr, secret: &str) -> bool {
        let digest = self.session_digest(from, secret);
        self.state().sessions.remove(&digest);
        self.host.sign_out(digest, from).await
    }

    /// Verifies a read-only password. The attempt is counted first, so that concurrent attempts
    /// cannot bypass the limit.
    pub fn password(
        &self,
        from: IpAddr,
        name: &str,
        password: &str,
    ) -> Result<WebUser, SignInError> {
        let now = self.host.now();
        let mut state = self.state();
        if state.failures.is_over(now, from) {
            return Err(SignInError::RateLimited);
        }
        state.failures.note(now, from);
        drop(state);
        let visitor = self.host.by_password(name, password);
        if visitor.is_some() {
            self.state().failures.undo(from);
        } else {
            self.host.note_failure(from, name);
        }
        visitor.ok_or(SignInError::Invalid)
    }

    /// Returns the session's CSRF token.
    pub fn token(&self, session: &str) -> String {
        hex::encode(&self.host.digest(format!("form {session}").as_bytes()))
    }

    fn session_digest(&self, from: IpAddr, secret: &str) -> Digest {
        self.digest(&format!("{secret} {}", limit_key(from)))
    }

    fn digest(&self, secret: &str) -> Digest {
        self.host.digest(format!("secret {secret}").as_bytes())
    }
}

/// Inserts an entry. At the limit, the entry that expires first is evicted.
fn insert_bounded(all: &mut Entries, max: usize, digest: Digest, entry: (Instant, WebUser)) {
    if all.len() >= max {
        let first = all.iter().min_by_key(|(_, (until, _))| *until);
        if let Some(first) = first.map(|(digest, _)| *digest) {
            all.remove(&first);
        }
    }
    all.insert(digest, entry);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{MockAgent, here};
    use ha_core::state::trust::Access;

    #[test]
    fn a_link_works_once_and_not_for_long() {
        let agent = MockAgent::new();
        let sign_in = SignIn::new(agent.clone());
        let link = || sign_in.link(agent.visitor("alice", Access::Admin)).unwrap();
        let (one, late) = (link(), link());
        let session = sign_in.enter(here(1), &one).unwrap();
        assert_eq!(sign_in.session(here(1), &session).unwrap().name, "alice");
        assert!(
            sign_in.session(here(2), &session).is_none(),
            "a cookie is invalid from another address"
        );
        assert_eq!(sign_in.enter(here(1), &one), Err(SignInError::Invalid));
        agent.pass(LINK_TTL);
        assert_eq!(sign_in.enter(here(1), &late), Err(SignInError::Invalid));
        assert!(
            sign_in.session(here(1), &link()).is_none(),
            "a link is not a session"
        );
        agent.pass(SESSION_TTL);
        assert!(sign_in.session(here(1), &session).is_none());
    }

    #[test]
    fn a_link_and_its_session_end_with_their_credential() {
        let agent = MockAgent::new();
        let sign_in = SignIn::new(agent.clone());
        let link = || sign_in.link(agent.visitor("alice", Access::Admin)).unwrap();
        let (session, unused) = (sign_in.enter(here(1), &link()).unwrap(), link());
        agent.revoked.lock().unwrap().push("alice".to_owned());
        assert!(sign_in.session(here(1), &session).is_none());
        assert_eq!(sign_in.enter(here(1), &unused), Err(SignInError::Invalid));
    }

    #[test]
    fn failed_sign_ins_are_limited_per_address() {
        let agent = MockAgent::new();
        let sign_in = SignIn::new(agent.clone());
        for _ in 0..SIGN_IN_FAILURES_MAX {
            assert_eq!(sign_in.enter(here(1), "guess"), Err(SignInError::Invalid));
        }
        let link = sign_in.link(agent.visitor("alice", Access::Admin)).unwrap();
        assert_eq!(sign_in.enter(here(1), &link), Err(SignInError::RateLimited));
        let password = |from, word| sign_in.password(from, "scraper", word).map(|v| v.name);
        assert_eq!(password(here(1), "right"), Err(SignInError::RateLimited));
        for _ in 0..2 * SIGN_IN_FAILURES_MAX {
            assert!(
                password(here(2), "right").is_ok(),
                "successful sign-ins are not counted"
            );
        }
        assert!(
            sign_in.enter(here(2), &link).is_ok(),
            "the link was not consumed"
        );
        agent.pass(SIGN_IN_FAILURE_WINDOW);
        assert!(password(here(1), "right").is_ok());
    }

    #[tokio::test]
    async fn one_session_too_many_ends_the_oldest() {
        let agent = MockAgent::new();
        let sign_in = SignIn::new(agent.clone());
        let sessions: Vec<String> = (0..=SESSIONS_MAX)
            .map(|_| {
                agent.pass(Duration::from_secs(1));
                let link = sign_in
                    .link(agent.visitor("alice", Access::Viewer))
                    .unwrap();
                sign_in.enter(here(1), &link).unwrap()
            })
            .collect();
        let session = |secret: &str| sign_in.session(here(1), secret);
        assert!(session(&sessions[0]).is_none());
        assert!(sessions[1..].iter().all(|s| session(s).is_some()));
        sign_in.leave(here(1), &sessions[1]).await;
        assert!(session(&sessions[1]).is_none());
    }
}
