//! Users and join tokens. Any leader can sign certificates, because every member has the CA's
//! encrypted key.

pub(crate) mod authorities;
pub(crate) mod renewal;
pub(crate) mod secrets;

use crate::context::Context;
use crate::error::{RequestError, trust_error};
use crate::validate::{check_name, role};
use ha_core::base::time::Timestamp;
use ha_core::state::command::Command;
use ha_core::state::trust::{Access, Digest, TokenRecord, TrustCommand};
use ha_proto::control as pb;
use ha_trust::TrustError;
use ha_trust::authority::{Authority, requested_key};
use ha_trust::identity::Subject;
use ha_trust::token::Token;
use std::time::Duration;

/// Longest lifetime of a join token.
const TOKEN_TTL_MAX: Duration = Duration::from_secs(7 * 86_400);

/// Decrypts the signing CA.
pub(crate) fn signing_authority(cx: &Context) -> Result<Authority, RequestError> {
    let (facts, live) = (cx.consensus.facts(), cx.trust.live());
    let signing = facts.trust.signing().ok_or_else(|| {
        RequestError::unavailable(
            "this node has not loaded the cluster's certificate authority yet: try again",
        )
    })?;
    Authority::open(
        &signing.certificate,
        &signing.sealed_key,
        &live.keyring.seal,
    )
    .map_err(trust_error)
}

pub(crate) fn sign(
    cx: &Context,
    request: &[u8],
    subject: &Subject,
) -> Result<Vec<u8>, RequestError> {
    let facts = cx.consensus.facts();
    let signed = signing_authority(cx)?.sign(
        request,
        subject,
        facts.cluster_id,
        cx.env.clock.wall(),
        facts.config.certificate_lifetime,
    );
    signed.map_err(|e| {
        if matches!(e, TrustError::Certificate(_)) {
            RequestError::invalid_argument(e.to_string())
        } else {
            trust_error(e)
        }
    })
}

pub(crate) async fn propose_trust(
    cx: &Context,
    by: &str,
    asked: Option<&pb::Asked>,
    order: TrustCommand,
) -> Result<(), RequestError> {
    let done = cx.propose_once(by, asked, Command::Trust(order)).await;
    done.map(drop)
}

pub(crate) fn message_reply(message: String) -> pb::TrustReply {
    pb::TrustReply { message }
}

pub(crate) fn parse_access(role: &str) -> Result<Access, RequestError> {
    Access::from_word(role).ok_or_else(|| {
        RequestError::invalid_argument(format!(
            "invalid role {role:?}: use viewer, operator or admin"
        ))
    })
}

pub(crate) async fn add_user(
    cx: &Context,
    r: pb::AddUserRequest,
) -> Result<pb::RenewReply, RequestError> {
    let access = parse_access(&r.role)?;
    check_name(&r.name)?;
    check_user_case(cx, &r.name)?;
    if r.journal && !r.password.is_empty() {
        let why = "a password user cannot read the connection history: omit --password to create a credentials file";
        return Err(RequestError::invalid_argument(why));
    }
    let (key, certificate) = if r.password.is_empty() {
        let key =
            requested_key(&r.request).map_err(|e| RequestError::invalid_argument(e.to_string()))?;
        let name = r.name.clone();
        (key, sign(cx, &r.request, &Subject::User { name, access })?)
    } else {
        (password(&r.password, access)?, Vec::new())
    };
    let facts = cx.consensus.facts();
    let old = facts.trust.users.get(&r.name);
    if let Some(old) = old
        && !r.replace
        && !is_retry(cx, r.asked.as_ref())
    {
        if (old.key, old.access, old.journal) == (key, access, r.journal) {
            return Ok(certificate_reply(cx, certificate));
        }
        return Err(user_exists(&r.name));
    }
    // The new credential does not sign in to the web UI.
    if access < Access::Admin || old.is_some_and(|old| old.password.is_some()) {
        check_last_local_admin(cx, &r.name)?;
    }
    let command = TrustCommand::AddUser {
        name: r.name.clone(),
        access,
        journal: r.journal,
        key,
    };
    let demoted = (access < Access::Admin).then_some(r.name.as_str());
    propose_revoking(cx, &r.by, r.asked.as_ref(), command, demoted).await?;
    Ok(certificate_reply(cx, certificate))
}

/// Refuses a new name that differs from a user's only in case. Existing pairs stay usable.
pub(crate) fn check_user_case(cx: &Context, name: &str) -> Result<(), RequestError> {
    let facts = cx.consensus.facts();
    let users = &facts.trust.users;
    match users.keys().find(|user| user.eq_ignore_ascii_case(name)) {
        Some(other) if !users.contains_key(name) => Err(RequestError::already_exists(format!(
            "user {other} already exists: choose a name that differs in more than upper and lower case"
        ))),
        _ => Ok(()),
    }
}

/// Whether the request has been committed, so that the user who exists may be its own result.
pub(crate) fn is_retry(cx: &Context, asked: Option<&pb::Asked>) -> bool {
    cx.earlier_result(cx.env.clock.wall(), asked).is_some()
}

pub(crate) fn user_exists(name: &str) -> RequestError {
    RequestError::already_exists(format!(
        "user {name} already exists: choose another name, or run `ha-cli user add` with --replace, which revokes that user's credentials"
    ))
}

/// Issues a new certificate for the same user and key. No state changes: a removed user stays
/// removed, and the old certificate stays valid until it expires.
pub(crate) async fn renew(
    cx: &Context,
    r: pb::RenewRequest,
) -> Result<pb::RenewReply, RequestError> {
    let user = cx.consensus.read().facts.trust.users.get(&r.name).cloned();
    let user = user.ok_or_else(|| {
        RequestError::unauthenticated(format!("user {} no longer has access", r.name))
    })?;
    let key =
        requested_key(&r.request).map_err(|e| RequestError::invalid_argument(e.to_string()))?;
    if key != user.key || user.is_from_directory() {
        return Err(RequestError::permission_denied(
            "cannot renew a certificate for a different key: ask an admin to run `ha-cli user add` with --replace",
        ));
    }
    let (name, access) = (r.name, user.access);
    let certificate = sign(cx, &r.request, &Subject::User { name, access })?;
    Ok(certificate_reply(cx, certificate))
}

fn certificate_reply(cx: &Context, certificate: Vec<u8>) -> pb::RenewReply {
    let facts = cx.consensus.facts();
    let members = facts.members.values();
    pb::RenewReply {
        certificate,
        authorities: facts.trust.certificates(),
        endpoints: members.map(|m| m.listen.to_string()).collect(),
        cluster: facts.config.name.clone(),
    }
}

pub(crate) async fn users(
    cx: &Context,
    _: pb::UsersRequest,
) -> Result<pb::UsersReply, RequestError> {
    let may_be_old = cx.staleness().await?;
    let facts = cx.consensus.facts();
    let now = cx.env.clock.wall();
    // The record of a domain account outlasts its sessions, but then gives no access.
    let current = facts.trust.users.iter().filter(|(_, user)| {
        !user.is_from_directory() || user.sessions.values().any(|s| s.is_open(now))
    });
    let users = current.map(|(name, u)| pb::UserInfo {
        name: name.clone(),
        role: u.access.word().to_owned(),
        since_ms: u.since.0,
        by: u.by.clone(),
        journal: u.journal,
        sign_in: u.password.is_some(),
        directory: u.is_from_directory(),
    });
    Ok(pb::UsersReply {
        may_be_old,
        users: users.collect(),
    })
}

pub(crate) async fn remove_user(
    cx: &Context,
    r: pb::RemoveUserRequest,
) -> Result<pb::TrustReply, RequestError> {
    if !r.force {
        check_last_local_admin(cx, &r.name)?;
    }
    let facts = cx.consensus.facts();
    let outcome = match facts.trust.users.get(&r.name) {
        Some(user) if user.is_from_directory() => {
            "signed out, but can sign in again while Active Directory allows it"
        }
        _ => "removed",
    };
    let command = TrustCommand::RemoveUser(r.name.clone());
    let revoked = propose_revoking(cx, &r.by, r.asked.as_ref(), command, Some(&r.name)).await?;
    Ok(message_reply(format!("user {} {outcome}{revoked}", r.name)))
}

/// Fails if only this user could administer the web UI while the domain controllers are down.
pub(crate) fn check_last_local_admin(cx: &Context, name: &str) -> Result<(), RequestError> {
    if !cx.consensus.facts().is_last_local_admin(name) {
        return Ok(());
    }
    Err(RequestError::needs_force(format!(
        "{name} is the last local admin, and no other admin can sign in while the domain controllers are down: add another local admin first, or add --force to `ha-cli user remove` or `ha-cli user set`"
    )))
}

/// Proposes the command and revokes the unused join tokens of `user`. Returns the end of a message
/// that names them, or an empty string.
pub(crate) async fn propose_revoking(
    cx: &Context,
    by: &str,
    asked: Option<&pb::Asked>,
    command: TrustCommand,
    user: Option<&str>,
) -> Result<String, RequestError> {
    // The first round leaves no token if the leader fails after the change. The second finds a
    // token that the user created meanwhile.
    let mut revoked = revoke_tokens_of(cx, by, user).await?;
    propose_trust(cx, by, asked, command).await?;
    revoked.extend(revoke_tokens_of(cx, by, user).await?);
    Ok(match revoked.is_empty() {
        true => String::new(),
        false => format!("; unused join tokens revoked: {}", revoked.join(", ")),
    })
}

/// Revokes the user's unused join tokens, and returns their ids.
async fn revoke_tokens_of(
    cx: &Context,
    by: &str,
    user: Option<&str>,
) -> Result<Vec<String>, RequestError> {
    let (facts, now) = (cx.consensus.facts(), cx.env.clock.wall());
    let mut revoked = Vec::new();
    for (id, token) in &facts.trust.tokens {
        let is_unused = token.used.is_none() && !token.revoked && token.expires > now;
        if is_unused && user.is_some_and(|user| crate::permissions::is_by_user(&token.by, user)) {
            propose_trust(cx, by, None, TrustCommand::RevokeToken(id.clone())).await?;
            revoked.push(id.clone());
        }
    }
    Ok(revoked)
}

/// Validates a password digest, which takes the place of a key.
fn password(digest: &[u8], access: Access) -> Result<Digest, RequestError> {
    if access != Access::Viewer {
        return Err(RequestError::invalid_argument(format!(
            "a password user cannot have the {} role: use viewer, or omit --password to create a credentials file, or use --web for a sign-in password",
            access.word()
        )));
    }
    let digest = digest.try_into().map(Digest);
    digest.map_err(|_| RequestError::invalid_argument("invalid password digest: expected 32 bytes"))
}

pub(crate) async fn create_token(
    cx: &Context,
    r: pb::CreateTokenRequest,
) -> Result<pb::CreateTokenReply, RequestError> {
    let ttl = Duration::from_millis(r.ttl_ms);
    if ttl.is_zero() || ttl > TOKEN_TTL_MAX {
        return Err(RequestError::invalid_argument(format!(
            "invalid ttl {ttl:?}: use more than 0 and at most 7d"
        )));
    }
    let role = role(&r.role)?;
    let authority = signing_authority(cx)?.fingerprint();
    let now = cx.env.clock.wall();
    let token = match cx.idempotency_key(now, r.asked.as_ref())? {
        // Derive the token from the request ID, so that a retry on any leader returns the same
        // one.
        Some(request) => Token::of_request(authority, &cx.trust.live().keyring.seal, request.id),
        None => Token::generate(authority).map_err(trust_error)?,
    };
    let expires = now + ttl;
    let command = TrustCommand::MakeToken {
        id: token.id(),
        secret: token.secret(),
        role,
        expires,
    };
    propose_trust(cx, &r.by, r.asked.as_ref(), command).await?;
    let facts = cx.consensus.facts();
    let known = facts.trust.tokens.get(&token.id());
    Ok(pb::CreateTokenReply {
        token: token.to_string(),
        id: token.id(),
        expires_ms: known.map_or(expires, |t| t.expires).0,
    })
}

pub(crate) async fn tokens(
    cx: &Context,
    _: pb::TokensRequest,
) -> Result<pb::TokensReply, RequestError> {
    let may_be_old = cx.staleness().await?;
    let (facts, now) = (cx.consensus.facts(), cx.env.clock.wall());
    let one = |(id, t): (&String, &TokenRecord)| pb::TokenInfo {
        id: id.clone(),
        role: t.role.word().to_owned(),
        state: token_state(t, now).to_owned(),
        made_ms: t.made.0,
        expires_ms: t.expires.0,
        by: t.by.clone(),
        used_by: t
            .used
            .map_or_else(String::new, |(node, _)| facts.node_name(node)),
    };
    Ok(pb::TokensReply {
        may_be_old,
        tokens: facts.trust.tokens.iter().map(one).collect(),
    })
}

pub(crate) async fn revoke_token(
    cx: &Context,
    r: pb::RevokeTokenRequest,
) -> Result<pb::TrustReply, RequestError> {
    let command = TrustCommand::RevokeToken(r.id.clone());
    propose_trust(cx, &r.by, r.asked.as_ref(), command).await?;
    Ok(message_reply(format!("token {} revoked", r.id)))
}

pub(crate) fn token_state(t: &TokenRecord, now: Timestamp) -> &'static str {
    match t {
        t if t.used.is_some() => "used",
        t if t.revoked => "revoked",
        t if t.expires <= now => "expired",
        _ => "open",
    }
}
