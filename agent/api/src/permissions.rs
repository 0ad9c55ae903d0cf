//! Authentication and authorisation of API callers. `grpc::methods` lists the permission that each
//! RPC requires.
//!
//! ```text
//!   request + ConnectionInfo --authenticate--> Caller --authorize--> service, with Principal
//! ```

use crate::error::RequestError;
use ha_core::base::id::NodeId;
use ha_core::base::time::Timestamp;
use ha_core::state::Facts;
use ha_core::state::trust::sign_in::UserSession;
use ha_core::state::trust::{Access, Digest, TrustState};
use ha_node_transport::listener::ClientCredential;
use ha_trust::identity::Subject;
use ha_trust::store::TrustSnapshot;
use std::net::IpAddr;
use std::sync::Arc;

/// What an RPC requires of its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// Open to all: the handler checks credentials itself.
    Open,
    /// Only other agents of the cluster.
    Member,
    /// At least this role.
    Access(Access),
    /// Reading the connection history, which no role includes: see [`may_read_journal`].
    Journal,
}

/// The authenticated caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// An unauthenticated client.
    Anonymous,
    /// A cluster member acting for itself.
    Member(NodeId),
    /// A user with a certificate or password.
    User(String, Access),
    /// A local account on one of the agent's sockets, with that socket's role.
    Local(String, Access),
    /// A user whose request another member forwards and vouches for.
    Forwarded(NodeId, Access),
}

impl Caller {
    /// The caller's role, if it is a user.
    pub fn access(&self) -> Option<Access> {
        match self {
            Caller::Anonymous | Caller::Member(_) => None,
            Caller::User(_, access) | Caller::Forwarded(_, access) | Caller::Local(_, access) => {
                Some(*access)
            }
        }
    }
}

/// Checks that `caller` has the permission `needed`.
pub fn authorize(caller: &Caller, needed: Permission) -> Result<(), RequestError> {
    match needed {
        Permission::Open => Ok(()),
        Permission::Member if matches!(caller, Caller::Member(_)) => Ok(()),
        Permission::Member => Err(RequestError::permission_denied(
            "only cluster members may make this request",
        )),
        Permission::Journal => authorize(caller, Permission::Access(Access::Viewer)),
        Permission::Access(needed) => match caller.access() {
            Some(access) if access >= needed => Ok(()),
            Some(access) => Err(RequestError::permission_denied(format!(
                "permission denied: this command requires the {} role and you have {}; an admin can grant it with `ha-cli user add NAME --role {0} --replace`, or for a web UI user on the Users page",
                needed.word(),
                access.word()
            ))),
            None => Err(unknown()),
        },
    }
}

/// Checks that an authenticated caller may read the connection history. `name` is the user, also
/// when forwarded, or `None` for a local account.
pub fn may_read_journal(
    caller: &Caller,
    name: Option<&str>,
    trust: &TrustState,
) -> Result<(), RequestError> {
    let may = match name {
        Some(name) => trust.users.get(name).is_some_and(|user| user.journal),
        // A local admin can read the files anyway.
        None => caller.access() == Some(Access::Admin),
    };
    if may {
        return Ok(());
    }
    if let Some(name) = name.filter(|name| {
        trust
            .users
            .get(*name)
            .is_some_and(|user| user.password.is_some())
    }) {
        return Err(RequestError::permission_denied(format!(
            "permission denied: reading the connection history requires its own permission; an admin can grant it on the Users page, or with `ha-cli user set {name} --history`"
        )));
    }
    Err(RequestError::permission_denied(
        "permission denied: reading the connection history requires its own permission; run as root or a Windows administrator on a node, or ask an admin for `ha-cli user add NAME --role ROLE --history --replace`",
    ))
}

/// Checks the session of a domain account against this node's state. The user need not be stored,
/// because a sign-in without quorum cannot store it.
pub(crate) fn check_directory_session(
    session: &UserSession,
    needed: Permission,
    trust: &TrustState,
) -> Result<(), RequestError> {
    let user = trust.user_of(session).ok_or_else(session_ended)?;
    if needed == Permission::Journal && !user.journal {
        return Err(RequestError::permission_denied(
            "permission denied: reading the connection history requires its own permission; an admin can grant it to one of your groups in the Active Directory settings",
        ));
    }
    Ok(())
}

fn session_ended() -> RequestError {
    RequestError::unauthenticated("your session has ended: sign in again")
}

fn unknown() -> RequestError {
    RequestError::unauthenticated(
        "a client certificate is required: use --context FILE (an admin creates one with `ha-cli user add NAME --role ROLE`), or run the command on a node",
    )
}

/// The caller of a request, as the guard passes it to the services.
#[derive(Clone, Debug)]
pub struct Principal {
    pub caller: Caller,
    /// The remote address, or `None` for a local socket.
    pub from: Option<IpAddr>,
    /// The credential that the connection presented.
    pub shows: ClientCredential,
    /// The user's name and key.
    pub named: Option<(String, Digest)>,
    /// The session of a domain account. It takes the place of `named`.
    pub directory: Option<Arc<UserSession>>,
}

impl Principal {
    /// The name to record in the event log. `claimed` is the caller's own statement, which is
    /// trusted only from a local account or a forwarding member.
    pub fn by(&self, claimed: &str, node: &str) -> String {
        match &self.caller {
            Caller::User(name, _) => format!(
                "{name}{USER_FROM}{}",
                self.from
                    .map_or_else(|| "an unknown address".to_owned(), |a| a.to_string())
            ),
            Caller::Local(user, _) => {
                // Under `sudo` the client names the original account. Its host name is redundant.
                // The name of a domain account can itself contain `@`.
                let who = claimed.rsplit_once('@').map_or(claimed, |(who, _)| who);
                if who.is_empty() || who == user || who.starts_with("uid ") {
                    format!("{user} on {node}")
                } else {
                    format!("{who} ({user} on {node})")
                }
            }
            Caller::Forwarded(..) | Caller::Member(_) => claimed.to_owned(),
            Caller::Anonymous => String::new(),
        }
    }
}

/// Follows the name of a user in [`Principal::by`]. Stored tokens have it, so it must not change.
const USER_FROM: &str = " from ";

/// The `by` of a user at this address.
pub(crate) fn user_from(name: &str, from: IpAddr) -> String {
    format!("{name}{USER_FROM}{from}")
}

/// Whether a stored `by` names this user, and not a local account.
pub(crate) fn is_by_user(by: &str, user: &str) -> bool {
    by.strip_prefix(user)
        .is_some_and(|rest| rest.starts_with(USER_FROM))
}

/// The node state that authentication depends on.
pub trait GuardContext: Send + Sync + 'static {
    /// The replicated state that this node has applied.
    fn facts(&self) -> Arc<Facts>;
    /// This node's trusted CAs and identity.
    fn live(&self) -> Arc<TrustSnapshot>;
    /// The system time.
    fn wall(&self) -> Timestamp;
}

/// Identifies the caller from the connection's credential and the current cluster state.
///
/// # Errors
/// The certificate has expired or is not trusted, or its node or user was removed.
pub fn authenticate(
    shows: &ClientCredential,
    live: &TrustSnapshot,
    facts: &Facts,
    now: Timestamp,
) -> Result<Caller, RequestError> {
    let identity = match shows {
        ClientCredential::Nothing => return Ok(Caller::Anonymous),
        ClientCredential::Local(user, access) => return Ok(Caller::Local(user.clone(), *access)),
        ClientCredential::Address => return Ok(Caller::User("reader".to_owned(), Access::Viewer)),
        ClientCredential::Password(name, key) => {
            return check_user(&facts.trust, name, *key, Access::Viewer)
                .map(|()| Caller::User(name.clone(), Access::Viewer));
        }
        ClientCredential::Session(session) if (session.is_open)() => {
            return Ok(Caller::User(session.name.clone(), session.access));
        }
        ClientCredential::Session(_) => return Err(session_ended()),
        ClientCredential::Certificate(identity) => identity,
    };
    if identity.until <= now {
        return Err(RequestError::unauthenticated(
            "the client certificate has expired",
        ));
    }
    if identity.cluster != live.identity.cluster || !live.trusts_issuer(identity) {
        return Err(RequestError::unauthenticated(
            "the client certificate was signed by a certificate authority that this cluster no longer trusts",
        ));
    }
    let trust = &facts.trust;
    match &identity.subject {
        Subject::Node(id) if trust.removed.contains_key(id) => {
            Err(RequestError::permission_denied(
                "this node was removed from the cluster: stop its agent, then run `ha-agent rejoin` on it to add it again under the same name",
            ))
        }
        // The CA's signature is enough: this node may not have applied the join yet.
        Subject::Node(id) => Ok(Caller::Member(*id)),
        Subject::User { name, access } => check_user(trust, name, identity.key, *access)
            .map(|()| Caller::User(name.clone(), *access)),
    }
}

/// Checks that a user with this name, key and role exists.
fn check_user(
    trust: &TrustState,
    name: &str,
    key: Digest,
    access: Access,
) -> Result<(), RequestError> {
    match trust.users.get(name) {
        // A domain account has no credential but its session.
        Some(user) if user.is_from_directory() => Err(session_ended()),
        Some(user) if user.key == key && user.access == access => Ok(()),
        Some(user) if user.password.is_some() => Err(session_ended()),
        Some(_) => Err(RequestError::unauthenticated(format!(
            "this certificate of user {name} was replaced: use the newer credentials file"
        ))),
        None => Err(RequestError::unauthenticated(format!(
            "user {name} no longer has access: ask an admin to run `ha-cli user add`"
        ))),
    }
}

/// Identifies the user whose request a member forwards. The user is looked up again, because that
/// member may not have applied a removal yet.
pub fn forwarded_user(
    member: NodeId,
    access: Option<&str>,
    named: Option<&str>,
    trust: &TrustState,
) -> Result<Option<Caller>, RequestError> {
    let wrong = || {
        RequestError::invalid_argument(
            "malformed forwarded request: invalid role, user name or key",
        )
    };
    let Some(access) = access else {
        return Ok(None);
    };
    let access = Access::from_word(access).ok_or_else(wrong)?;
    if let Some(named) = named {
        let (name, key) = named.split_once(' ').ok_or_else(wrong)?;
        check_user(trust, name, key.parse().map_err(|_| wrong())?, access)?;
    }
    Ok(Some(Caller::Forwarded(member, access)))
}

#[cfg(test)]
mod tests;
