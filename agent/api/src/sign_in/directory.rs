//! Verifies the password of a domain account, for a sign-in or for a test of new settings.
//!
//! ```text
//!   limit the address --> check the name --> connect --> count on all members --> bind once
//! ```
//!
//! These sign-ins share no queue and no limit with local ones, so neither a hanging controller nor
//! the attempts during its outage keep a local user out.

use super::attempts::Attempts;
use super::connector::{self, BindRequest, Connector};
use super::sessions::VerifiedUser;
use super::summary::Summary;
use crate::context::Context;
use crate::error::{RequestError, too_many_sign_ins, trust_error, wrong_password};
use futures_util::future::join_all;
use ha_core::base::sync::lock;
use ha_core::base::text::printable;
use ha_core::control::sign_in_throttle::SignInThrottle;
use ha_core::model::directory::Directory;
use ha_core::state::Facts;
use ha_core::state::trust::Digest;
use ha_directory::{Account, Failure, Refusal, SignInError, Unavailable, counted_name};
use ha_web::{DirectoryTest, DirectoryTestError, DirectoryTestResult};
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};
use zeroize::Zeroizing;

/// Sign-ins in progress on this node. Further ones are refused.
const IN_PROGRESS_MAX: usize = 32;
/// The least duration of a refusal. A controller refuses an unknown name faster than a known one.
const REFUSAL_TAKES: Duration = Duration::from_secs(1);
const SEPARATORS: [char; 2] = ['@', '\\'];

pub(crate) struct DirectorySignIns {
    cx: Arc<Context>,
    pub(crate) connector: Mutex<Connector>,
    pub(super) attempts: Arc<Attempts>,
    pub(super) failures: Mutex<Summary>,
    addresses: Mutex<SignInThrottle>,
    in_progress: Arc<Semaphore>,
}

/// Why a sign-in failed. The text is for the audit log.
#[derive(Debug, thiserror::Error)]
enum Reason {
    #[error("invalid name")]
    InvalidName,
    #[error("too many failed sign-ins; the password was not checked")]
    Throttled,
    #[error("{0}")]
    Refused(Refusal),
    /// Has the name of the user, whose password was right.
    #[error("not in a group that has a role")]
    Unmapped(String),
    #[error("no domain controller answers: {0}")]
    Unavailable(Unavailable),
    #[error("{0}")]
    Interrupted(Failure),
    /// This node did not begin the attempt.
    #[error(transparent)]
    Node(#[from] RequestError),
}

#[derive(Clone, Copy, PartialEq)]
enum Purpose {
    SignIn,
    /// The settings are not saved, and may have no groups yet.
    Test,
}

/// The directory that verifies this name, or `None` if the name is local.
pub(super) fn directory_for<'a>(facts: &'a Facts, name: &str) -> Option<&'a Directory> {
    let stored = facts.trust.users.get(name);
    let is_local =
        !name.contains(SEPARATORS) || stored.is_some_and(|user| !user.is_from_directory());
    facts.config.directory.as_deref().filter(|_| !is_local)
}

impl DirectorySignIns {
    pub(super) fn new(cx: Arc<Context>) -> DirectorySignIns {
        DirectorySignIns {
            connector: Mutex::new(Arc::new(connector::ldaps)),
            attempts: Arc::new(Attempts::new(cx.clone())),
            failures: Mutex::new(Summary::of_directory_failures()),
            addresses: Mutex::default(),
            in_progress: Arc::new(Semaphore::new(IN_PROGRESS_MAX)),
            cx,
        }
    }

    /// `settings` must be those of `facts`, so that a change during the bind voids the result.
    pub(super) async fn verify(
        self: &Arc<Self>,
        from: IpAddr,
        facts: &Facts,
        settings: &Directory,
        name: &str,
        password: &str,
    ) -> Result<VerifiedUser, RequestError> {
        let request = BindRequest {
            name: name.to_owned(),
            password: Zeroizing::new(password.to_owned()),
            groups: Vec::new(),
        };
        let bound = self
            .run(from, settings.clone(), request, Purpose::SignIn)
            .await;
        let account = bound
            .map_err(|reason| reason.into_error("Sign in as a local user, or try again later."))?;
        let grant = facts
            .directory_grant(&account.groups)
            .ok_or_else(wrong_password)?;
        // Every node derives the same key, so the user's other sessions stay open unless the
        // account's groups have changed.
        let mut identity = format!("{} {} {}", account.sid, grant.access.word(), grant.journal);
        identity.extend(grant.groups.iter().map(|group| format!(" {group}")));
        let live = self.cx.trust.live();
        Ok(VerifiedUser {
            name: user_name(&account, settings),
            key: Digest(
                live.keyring
                    .seal
                    .hash("directory, user", identity.as_bytes()),
            ),
            directory: Some(grant),
        })
    }

    /// Tries settings within the limits of a sign-in, but begins no session.
    pub(crate) async fn test(
        self: &Arc<Self>,
        from: IpAddr,
        test: DirectoryTest,
    ) -> Result<DirectoryTestResult, DirectoryTestError> {
        let request = BindRequest {
            name: test.name,
            password: Zeroizing::new(test.password),
            groups: test.groups,
        };
        match self
            .run(from, test.settings.clone(), request, Purpose::Test)
            .await
        {
            Ok(account) => Ok(DirectoryTestResult {
                account: user_name(&account, &test.settings),
                member_of: account.groups,
                groups: account.named_groups,
                unusable: unusable_controllers(&test.settings).await,
            }),
            Err(Reason::InvalidName) => Err(DirectoryTestError::InvalidName),
            Err(Reason::Throttled) => Err(DirectoryTestError::Throttled),
            // Only an admin can run a test, and the audit log shows the same reason.
            Err(Reason::Refused(reason)) => Err(DirectoryTestError::Refused(reason.to_string())),
            Err(Reason::Unavailable(why)) if why.is_untrusted() => {
                Err(DirectoryTestError::Untrusted(why.to_string()))
            }
            Err(reason) => {
                let advice =
                    "Check the controllers' names, and that they accept LDAPS from this node.";
                Err(DirectoryTestError::Other(reason.into_error(advice).into()))
            }
        }
    }

    /// Runs an attempt in its own task, which settles the counts and notes a failure even if the
    /// browser disconnects.
    async fn run(
        self: &Arc<Self>,
        from: IpAddr,
        settings: Directory,
        request: BindRequest,
        purpose: Purpose,
    ) -> Result<Account, Reason> {
        let permit = self.in_progress.clone().try_acquire_owned().map_err(|_| {
            RequestError::resource_exhausted(
                "too many domain sign-ins are in progress: try again in a moment, or sign in as a local user",
            )
        })?;
        let name = request.name.clone();
        let digest = ha_trust::digest(name.to_lowercase().as_bytes());
        let attempt = lock(&self.addresses).begin(self.cx.env.clock.now(), from, digest);
        let attempt = attempt.map_err(too_many_sign_ins)?;
        let this = self.clone();
        let (sender, receiver) = oneshot::channel();
        let task = async move {
            let result = this.connect_and_bind(&settings, request, purpose).await;
            match &result {
                Ok(_) => lock(&this.addresses).succeed(attempt),
                Err(reason) => {
                    let user = reason.confirmed_name(name);
                    lock(&this.failures).note_reason(from, user, &reason.to_string());
                }
            }
            drop(permit);
            sender.send(result).ok();
        };
        self.cx.env.tasks.spawn("directory-sign-in", Box::pin(task));
        let stopping = |_| RequestError::unavailable("the agent is stopping: try again");
        receiver.await.map_err(stopping)?
    }

    async fn connect_and_bind(
        &self,
        settings: &Directory,
        request: BindRequest,
        purpose: Purpose,
    ) -> Result<Account, Reason> {
        if counted_name(&request.name).is_none() {
            return Err(Reason::InvalidName);
        }
        // Windows accepts an empty password as an anonymous bind.
        if request.password.is_empty() {
            return Err(Reason::Refused(Refusal::EmptyPassword));
        }
        let id = u64::from_le_bytes(ha_trust::random().map_err(trust_error)?);
        let name = request.name.clone();
        // The connection comes first, so that an outage uses up no attempts.
        let connect = lock(&self.connector).clone();
        let connection = connect(settings).await.map_err(Reason::Unavailable)?;
        let is_admitted = self.attempts.begin(&name, id).await;
        let refuse_at = tokio::time::Instant::now() + REFUSAL_TAKES;
        let reason = if is_admitted {
            match (connection.bind)(request).await {
                Ok(account) => {
                    let user = user_name(&account, settings);
                    let mut aliases = vec![user.as_str()];
                    aliases.extend(account.principal_name.as_deref());
                    match purpose {
                        Purpose::SignIn => self.attempts.succeed(&name, id, &aliases),
                        // Unsaved settings may name another domain than the one with the failures.
                        Purpose::Test => self.attempts.withdraw(&name, id, &aliases),
                    }
                    if purpose == Purpose::Test || settings.role_of(&account.groups).is_some() {
                        return Ok(account);
                    }
                    Reason::Unmapped(user)
                }
                Err(SignInError::Refused(refusal)) => {
                    if refusal.proves_password() {
                        self.attempts.withdraw(&name, id, &[]);
                    }
                    Reason::Refused(refusal)
                }
                // The attempt still counts, because the controller may have counted it.
                Err(SignInError::Failed(failure)) => Reason::Interrupted(failure),
                Err(SignInError::Unreadable(failure)) => {
                    self.attempts.withdraw(&name, id, &[]);
                    Reason::Interrupted(failure)
                }
            }
        } else {
            Reason::Throttled
        };
        tokio::time::sleep_until(refuse_at).await;
        Err(reason)
    }
}

impl Reason {
    /// The name for the audit log. An unconfirmed name may be a password in the wrong field.
    fn confirmed_name(&self, typed: String) -> Option<String> {
        match self {
            Reason::Refused(refusal) if refusal.confirms_account() => {
                Some(printable(&typed).into_owned())
            }
            Reason::Unmapped(name) => Some(name.clone()),
            _ => None,
        }
    }

    /// The error for the browser, which reveals nothing about the account. `advice` follows a
    /// fault of the controllers.
    fn into_error(self, advice: &str) -> RequestError {
        match self {
            Reason::InvalidName | Reason::Throttled | Reason::Refused(_) | Reason::Unmapped(_) => {
                wrong_password()
            }
            Reason::Unavailable(why) => {
                RequestError::unavailable(format!("No domain controller answers ({why}). {advice}"))
            }
            Reason::Interrupted(why) => RequestError::unavailable(format!(
                "The domain controller did not complete the sign-in ({why}). {advice}"
            )),
            Reason::Node(error) => error,
        }
    }
}

/// Tries every controller, because a sign-in uses only the first that answers. It sends no password.
async fn unusable_controllers(settings: &Directory) -> Vec<String> {
    let tests = Vec::from_iter(
        settings
            .servers
            .iter()
            .map(|server| ha_directory::certificate(server, settings)),
    );
    let results = join_all(tests).await;
    settings
        .servers
        .iter()
        .zip(results)
        .filter_map(|(server, result)| Some(format!("{server}: {}", result.err()?)))
        .collect()
}

/// The name of the cluster's user, which does not depend on how it was typed.
fn user_name(account: &Account, settings: &Directory) -> String {
    format!("{}@{}", printable(&account.name), settings.domain)
}
