//! The cluster's trust state: certificate authorities, join tokens, users, secrets and removed
//! nodes.
//!
//! It holds nothing confidential in clear text. CA keys and secrets are encrypted, and tokens are
//! hashed.

pub mod directory;
pub mod sign_in;

pub use crate::model::Access;

use super::Facts;
use crate::base::id::NodeId;
use crate::base::time::Timestamp;
use crate::model::directory::Sid;
use crate::model::{Member, Role};
use crate::state::command::{CommandResult, Outcome, Rejection};
use crate::state::configure::check_kinds;
use crate::state::events::{EventKind, TrustChange};
use crate::state::stored_text;
use crate::state::web_ui::WebUiState;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// Limit on stored tokens. The oldest spent token is evicted first.
pub const TOKENS_MAX: usize = 64;
/// Limit on local users. The limit on sessions bounds the directory users.
pub const USERS_MAX: usize = 256;
/// Limit on remembered removed nodes. The oldest are forgotten first.
pub const REMOVED_MAX: usize = 1024;

/// A SHA-256 digest of a DER certificate, a secret or a public key.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct Digest(pub [u8; 32]);

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|b| write!(f, "{b:02x}"))
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A text that is not a [`Digest`].
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid fingerprint {0:?}: expected 64 hexadecimal digits")]
pub struct ParseDigestError(String);

impl FromStr for Digest {
    type Err = ParseDigestError;
    /// Parses 64 hexadecimal digits.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let wrong = || ParseDigestError(text.to_owned());
        let digits: Vec<u8> = text
            .chars()
            .map(|c| c.to_digit(16).map(|d| d as u8))
            .collect::<Option<_>>()
            .ok_or_else(wrong)?;
        let mut digest = [0; 32];
        if digits.len() != 64 {
            return Err(wrong());
        }
        for (byte, pair) in digest.iter_mut().zip(digits.chunks(2)) {
            *byte = pair[0] << 4 | pair[1];
        }
        Ok(Digest(digest))
    }
}

impl Digest {
    /// The first eight digits, for display.
    pub fn short(&self) -> String {
        self.to_string()[..8].to_owned()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum RotationStage {
    /// Trusted, but not used for signing until every node trusts it.
    Spreading,
    Signing,
    /// No longer signs, but its certificates are still trusted.
    Leaving,
}

/// A certificate authority of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AuthorityRecord {
    /// The SHA-256 of its certificate.
    pub fingerprint: Digest,
    /// The certificate as DER.
    pub certificate: Vec<u8>,
    /// Its certificate cross-signed by the previous CA. Empty for the first CA.
    pub cross: Vec<u8>,
    /// Its private key, encrypted with a key that every node has and that is never in the Raft log.
    pub sealed_key: Vec<u8>,
    pub stage: RotationStage,
    /// When it entered this stage.
    pub since: Timestamp,
}

/// A join token, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TokenRecord {
    /// The SHA-256 of its secret. The secret itself is not stored.
    pub secret: Digest,
    /// The role of the node that may join.
    pub role: Role,
    pub expires: Timestamp,
    pub made: Timestamp,
    pub by: String,
    /// The node and key that used it.
    pub used: Option<(NodeId, Digest)>,
    pub revoked: bool,
}

impl TokenRecord {
    /// Whether the token is revoked, used or expired.
    pub fn is_spent(&self, now: Timestamp) -> bool {
        self.revoked || self.used.is_some() || self.expires <= now
    }
}

/// A user with a client certificate, a read-only password, a sign-in password or a domain account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct UserRecord {
    pub access: Access,
    /// Permission to read the connection history, independent of `access`.
    pub journal: bool,
    /// The digest of the public key or the read-only password. Random with a sign-in password.
    pub key: Digest,
    /// When the user was added or last changed.
    pub since: Timestamp,
    pub by: String,
    /// The hash of the sign-in password, encrypted with the members' shared key.
    #[serde(skip)]
    pub password: Option<Vec<u8>>,
    /// Browser sessions, by the digest of their secret.
    #[serde(skip)]
    pub sessions: BTreeMap<Digest, sign_in::Session>,
    /// The mapped groups of a directory user. Empty for a local user.
    #[serde(skip)]
    pub groups: Vec<Sid>,
}

/// The replicated trust state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct TrustState {
    /// Increases with each change of [`TrustState::authorities`].
    pub generation: u64,
    /// At most two, the newer last. Empty until the cluster is created.
    pub authorities: Vec<AuthorityRecord>,
    /// By public id.
    pub tokens: BTreeMap<String, TokenRecord>,
    /// By name.
    pub users: BTreeMap<String, UserRecord>,
    /// Removed nodes with the time of removal. Their ids are banned.
    pub removed: BTreeMap<NodeId, Timestamp>,
    /// Encrypted passwords and keys that the configuration refers to, by name.
    pub secrets: BTreeMap<String, SecretRecord>,
    pub web_ui: Option<Arc<WebUiState>>,
    /// See [`directory::DirectoryGrant::epoch`].
    #[serde(skip)]
    pub directory_epoch: u64,
}

impl TrustState {
    /// The web UI's settings, if the nodes serve it.
    pub fn enabled_web_ui(&self) -> Option<&WebUiState> {
        self.web_ui.as_deref().filter(|web| web.enabled)
    }

    pub fn signing(&self) -> Option<&AuthorityRecord> {
        self.authorities
            .iter()
            .find(|a| a.stage == RotationStage::Signing)
    }

    /// The CA with that fingerprint.
    pub fn authority(&self, fingerprint: Digest) -> Option<&AuthorityRecord> {
        self.authorities
            .iter()
            .find(|a| a.fingerprint == fingerprint)
    }

    /// The DER certificates of all trusted CAs, the newer last.
    pub fn certificates(&self) -> Vec<Vec<u8>> {
        let each = self.authorities.iter();
        each.map(|a| a.certificate.clone()).collect()
    }
}

/// A change of the trust state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum TrustCommand {
    /// Adds a CA. The first one signs immediately, and any other is distributed first.
    Introduce {
        /// The SHA-256 of its certificate.
        fingerprint: Digest,
        /// The certificate as DER.
        certificate: Vec<u8>,
        /// The certificate cross-signed by the previous CA. Empty for the first CA.
        cross: Vec<u8>,
        /// Its private key, encrypted with the members' shared key.
        sealed_key: Vec<u8>,
    },
    /// Makes this CA the signing one, once every node trusts it.
    Advance(Digest),
    /// Stops trusting this CA.
    Retire(Digest),
    /// Creates a single-use join token.
    MakeToken {
        /// The token's public id.
        id: String,
        /// The SHA-256 of its secret.
        secret: Digest,
        /// The role of the node that may join.
        role: Role,
        expires: Timestamp,
    },
    RevokeToken(String),
    /// Adds a user. An earlier certificate for the same name becomes invalid.
    AddUser {
        name: String,
        access: Access,
        /// Permission to read the connection history.
        journal: bool,
        /// The digest of the user's public key.
        key: Digest,
    },
    RemoveUser(String),
    SetUser(sign_in::UserUpdate),
    RecordSession(sign_in::UserSession),
    /// Sets or replaces a secret.
    SetSecret {
        name: String,
        sealed: Vec<u8>,
    },
    RemoveSecret(String),
    /// Replaces the web UI's settings, if `web` has the next revision.
    SetWebUi {
        web: Arc<WebUiState>,
        /// For the event. It follows the words "web UI".
        summary: String,
    },
}

/// The credentials of a node that wants to join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct JoinTicket {
    /// The token's public id.
    pub token: String,
    /// The digest of the secret that it presented.
    pub secret: Digest,
    /// The digest of the public key for which it requests a certificate.
    pub key: Digest,
}

/// A node's report on the certificates that it uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Credentials {
    /// The CAs that it trusts.
    pub trusts: Vec<Digest>,
    /// The issuer of the certificate that it presents.
    pub shows: Digest,
}

/// The next step of a CA rotation, once every member has completed the previous one.
///
/// `reported` returns each member's last report, and a member without one blocks the rotation. The
/// old CA is retired once no member presents its certificates and `grace` has passed, which gives
/// offline users time to renew.
pub fn next_step<'a>(
    trust: &TrustState,
    members: impl Iterator<Item = NodeId> + Clone,
    reported: impl Fn(NodeId) -> Option<&'a Credentials>,
    now: Timestamp,
    grace: std::time::Duration,
) -> Option<TrustCommand> {
    let all =
        |ok: &dyn Fn(&Credentials) -> bool| members.clone().all(|m| reported(m).is_some_and(ok));
    if let Some(new) = trust
        .authorities
        .iter()
        .find(|a| a.stage == RotationStage::Spreading)
    {
        return all(&|c| c.trusts.contains(&new.fingerprint))
            .then_some(TrustCommand::Advance(new.fingerprint));
    }
    let signing = trust.signing()?.fingerprint;
    let old = trust
        .authorities
        .iter()
        .find(|a| a.stage == RotationStage::Leaving && now.saturating_since(a.since) >= grace)?;
    all(&|c| c.shows == signing).then_some(TrustCommand::Retire(old.fingerprint))
}

/// Limit on stored secrets.
pub const SECRETS_MAX: usize = 64;
/// Limit on a secret's bytes before encryption.
pub const SECRET_MAX: usize = 4096;

/// A password or signing key that the configuration refers to. A running member can decrypt it, but
/// the Raft log, a snapshot and the configuration do not reveal it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SecretRecord {
    /// Encrypted with a key that every node has and that is never in the Raft log.
    pub sealed: Vec<u8>,
    pub since: Timestamp,
    pub by: String,
}

impl Facts {
    pub(super) fn change_trust(
        &mut self,
        order: &TrustCommand,
        at: Timestamp,
        by: &str,
    ) -> CommandResult {
        let trust = Arc::make_mut(&mut self.trust);
        if matches!(
            order,
            TrustCommand::Introduce { .. } | TrustCommand::Advance(_) | TrustCommand::Retire(_)
        ) {
            trust.generation += 1;
        }
        let change =
            match order {
                TrustCommand::Introduce {
                    fingerprint,
                    certificate,
                    cross,
                    sealed_key,
                } => {
                    let first = trust.authorities.is_empty();
                    if trust.authorities.len() > 1 {
                        return Err(Rejection::RotationUnderWay);
                    }
                    let stage = if first {
                        RotationStage::Signing
                    } else {
                        RotationStage::Spreading
                    };
                    trust.authorities.push(AuthorityRecord {
                        fingerprint: *fingerprint,
                        certificate: certificate.clone(),
                        cross: cross.clone(),
                        sealed_key: sealed_key.clone(),
                        stage,
                        since: at,
                    });
                    if first {
                        TrustChange::AuthorityFounded(fingerprint.short())
                    } else {
                        TrustChange::AuthorityIntroduced(fingerprint.short())
                    }
                }
                TrustCommand::Advance(fingerprint) => {
                    if !trust.authorities.iter().any(|a| {
                        a.fingerprint == *fingerprint && a.stage == RotationStage::Spreading
                    }) {
                        return Err(Rejection::AuthorityUnknown(fingerprint.short()));
                    }
                    for a in &mut trust.authorities {
                        a.stage = if a.fingerprint == *fingerprint {
                            RotationStage::Signing
                        } else {
                            RotationStage::Leaving
                        };
                        a.since = at;
                    }
                    TrustChange::AuthoritySigns(fingerprint.short())
                }
                TrustCommand::Retire(fingerprint) => {
                    if trust
                        .authority(*fingerprint)
                        .is_none_or(|a| a.stage == RotationStage::Signing)
                    {
                        return Err(Rejection::AuthorityUnknown(fingerprint.short()));
                    }
                    trust.authorities.retain(|a| a.fingerprint != *fingerprint);
                    // No node needs the old CA's cross-signature any more.
                    trust.authorities.iter_mut().for_each(|a| a.cross.clear());
                    TrustChange::AuthorityRetired(fingerprint.short())
                }
                TrustCommand::MakeToken {
                    id,
                    secret,
                    role,
                    expires,
                } => {
                    make_room(trust, at)?;
                    let record = TokenRecord {
                        secret: *secret,
                        role: *role,
                        expires: *expires,
                        made: at,
                        by: by.to_owned(),
                        used: None,
                        revoked: false,
                    };
                    trust.tokens.insert(id.clone(), record);
                    TrustChange::TokenMade {
                        id: id.clone(),
                        role: *role,
                    }
                }
                TrustCommand::RevokeToken(id) => {
                    let token = trust
                        .tokens
                        .get_mut(id)
                        .ok_or_else(|| Rejection::TokenUnknown(id.clone()))?;
                    token.revoked = true;
                    TrustChange::TokenRevoked(id.clone())
                }
                TrustCommand::AddUser {
                    name,
                    access,
                    journal,
                    key,
                } => {
                    if trust.local_users().count() >= USERS_MAX && !trust.users.contains_key(name) {
                        return Err(Rejection::TooMany(
                            stored_text::TABLE_USERS.stored.to_owned(),
                            USERS_MAX as u64,
                        ));
                    }
                    trust.users.insert(
                        name.clone(),
                        UserRecord {
                            access: *access,
                            journal: *journal,
                            key: *key,
                            password: None,
                            sessions: BTreeMap::new(),
                            groups: Vec::new(),
                            since: at,
                            by: by.to_owned(),
                        },
                    );
                    TrustChange::UserAdded {
                        name: name.clone(),
                        access: *access,
                        journal: *journal,
                    }
                }
                TrustCommand::SetUser(update) => trust.set_user(update, at, by)?,
                TrustCommand::RecordSession(new) => return self.record_session(new, at, by),
                TrustCommand::RemoveUser(name) => {
                    trust
                        .remove_user(name)
                        .ok_or_else(|| Rejection::UserUnknown(name.clone()))?;
                    TrustChange::UserRemoved(name.clone())
                }
                TrustCommand::SetSecret { name, sealed } => {
                    if trust.secrets.len() >= SECRETS_MAX && !trust.secrets.contains_key(name) {
                        return Err(Rejection::TooMany("secrets".to_owned(), SECRETS_MAX as u64));
                    }
                    let record = SecretRecord {
                        sealed: sealed.clone(),
                        since: at,
                        by: by.to_owned(),
                    };
                    trust.secrets.insert(name.clone(), record);
                    TrustChange::SecretSet(name.clone())
                }
                TrustCommand::SetWebUi { web, summary } => {
                    if web.revision != trust.web_ui.as_ref().map_or(0, |old| old.revision) + 1 {
                        return Err(Rejection::WebUiMoved);
                    }
                    trust.web_ui = Some(web.clone());
                    TrustChange::WebUi(summary.clone())
                }
                TrustCommand::RemoveSecret(name) => {
                    let gone = trust.secrets.remove(name);
                    gone.ok_or_else(|| Rejection::SecretUnknown(name.clone()))?;
                    TrustChange::SecretRemoved(name.clone())
                }
            };
        if let TrustChange::SecretSet(name) = &change {
            self.forget_refused_logins(|channel| channel.secrets().any(|secret| secret == name));
        }
        self.event(at, EventKind::Trust(change), by);
        Ok(Outcome::Done)
    }

    /// Admits a node that presents a token. Only a successful admission consumes the token. The
    /// member that it `replaces`, if any, is removed.
    pub(super) fn admit(
        &mut self,
        member: &Member,
        ticket: &JoinTicket,
        replaces: Option<NodeId>,
        at: Timestamp,
    ) -> CommandResult {
        self.check_ticket(member, ticket, at)?;
        if let Some(known) = self.retried_join(member, ticket) {
            // Its agent may have been replaced between the two attempts.
            check_kinds(self.written(), std::iter::once(member))?;
            let (id, version) = (known.id, member.version.clone());
            return self.describe_member(id, &version, member.record_versions, &member.checks, at);
        }
        let by = self
            .trust
            .tokens
            .get(&ticket.token)
            .map_or_else(String::new, |t| {
                format!("token {} of {}", ticket.token, t.by)
            });
        if let Some(old) = replaces {
            self.replace_member(old, member, at, &by)?;
        }
        let admitted = EventKind::MemberAdmitted {
            node: member.name.clone(),
            role: member.role,
            listen: member.listen,
            token: ticket.token.clone(),
        };
        let done = self.insert_member(member, admitted, at, &by)?;
        if let Some(token) = Arc::make_mut(&mut self.trust).tokens.get_mut(&ticket.token) {
            token.used = Some((member.id, ticket.key));
        }
        Ok(done)
    }

    /// The existing member if this is a retried join: the same token, key, name, addresses and
    /// role. Only the agent version may differ.
    fn retried_join(&self, member: &Member, ticket: &JoinTicket) -> Option<&Member> {
        let used = self.trust.tokens.get(&ticket.token)?.used;
        let known = self.members.get(&member.id)?;
        let same_but_for_agent = Member {
            version: known.version.clone(),
            record_versions: known.record_versions,
            checks: known.checks.clone(),
            ..member.clone()
        };
        (used == Some((member.id, ticket.key)) && same_but_for_agent == *known).then_some(known)
    }

    /// Checks whether a node with this ticket would be admitted at `at`.
    ///
    /// # Errors
    /// The reason for refusing it.
    pub fn check_ticket(
        &self,
        member: &Member,
        ticket: &JoinTicket,
        at: Timestamp,
    ) -> Result<(), Rejection> {
        let id = || ticket.token.clone();
        let token = self
            .trust
            .tokens
            .get(&ticket.token)
            .filter(|t| t.secret == ticket.secret)
            .ok_or_else(|| Rejection::TokenUnknown(id()))?;
        match token.used {
            // The same node retries after a lost response. This admits no second node.
            Some(used)
                if used == (member.id, ticket.key) && self.members.contains_key(&member.id) =>
            {
                return Ok(());
            }
            Some((by, _)) => return Err(Rejection::TokenUsed(id(), self.node_name(by))),
            None => {}
        }
        if token.revoked {
            return Err(Rejection::TokenRevoked(id()));
        }
        if token.expires <= at {
            return Err(Rejection::TokenExpired(
                id(),
                at.saturating_since(token.expires).as_secs(),
            ));
        }
        if token.role != member.role {
            return Err(Rejection::TokenRole(
                id(),
                token.role.word().to_owned(),
                member.role.word().to_owned(),
            ));
        }
        if self.trust.removed.contains_key(&member.id) {
            return Err(Rejection::NodeRemoved(member.id));
        }
        Ok(())
    }

    pub(super) fn ban_node(&mut self, id: NodeId, at: Timestamp) {
        let removed = &mut Arc::make_mut(&mut self.trust).removed;
        removed.insert(id, at);
        while removed.len() > REMOVED_MAX {
            let Some(oldest) = removed
                .iter()
                .min_by_key(|(id, at)| (**at, **id))
                .map(|(id, _)| *id)
            else {
                break;
            };
            removed.remove(&oldest);
        }
    }
}

/// Evicts the oldest spent token if the table is full.
fn make_room(trust: &mut TrustState, now: Timestamp) -> Result<(), Rejection> {
    if trust.tokens.len() < TOKENS_MAX {
        return Ok(());
    }
    let spent = trust
        .tokens
        .iter()
        .filter(|(_, t)| t.is_spent(now))
        .min_by_key(|(id, t)| (t.made, (*id).clone()))
        .map(|(id, _)| id.clone());
    trust.tokens.remove(&spent.ok_or_else(|| {
        Rejection::TooMany(
            stored_text::TABLE_TOKENS.stored.to_owned(),
            TOKENS_MAX as u64,
        )
    })?);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn digest(i: u8) -> Digest {
        Digest([i; 32])
    }

    fn authority(i: u8, stage: RotationStage) -> AuthorityRecord {
        AuthorityRecord {
            fingerprint: digest(i),
            certificate: vec![i],
            cross: Vec::new(),
            sealed_key: vec![i],
            stage,
            since: Timestamp(1000),
        }
    }

    #[test]
    fn fingerprint_parses_strictly() {
        let d = Digest(std::array::from_fn(|i| (i * 9) as u8));
        assert_eq!(d.to_string().parse::<Digest>(), Ok(d));
        for wrong in ["", "12", &"g".repeat(64), &"0".repeat(65), &"é".repeat(32)] {
            assert!(wrong.parse::<Digest>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn ca_advances_when_trusted_and_retires_when_unused() {
        let nodes = [NodeId::from_random(1), NodeId::from_random(2)];
        let mut trust = TrustState {
            authorities: vec![
                authority(1, RotationStage::Signing),
                authority(2, RotationStage::Spreading),
            ],
            ..TrustState::default()
        };
        let grace = Duration::from_secs(10);
        let step = |trust: &TrustState, shown: &BTreeMap<NodeId, Credentials>, now: u64| {
            next_step(
                trust,
                nodes.into_iter(),
                |n| shown.get(&n),
                Timestamp(now),
                grace,
            )
        };
        let trusting = |cas: &[u8]| Credentials {
            trusts: cas.iter().copied().map(digest).collect(),
            shows: digest(1),
        };
        let mut shown = BTreeMap::from([(nodes[0], trusting(&[1, 2]))]);
        assert_eq!(
            step(&trust, &shown, 2000),
            None,
            "one node has not reported"
        );
        shown.insert(nodes[1], trusting(&[1]));
        assert_eq!(
            step(&trust, &shown, 2000),
            None,
            "one does not trust it yet"
        );
        shown.insert(nodes[1], trusting(&[1, 2]));
        assert_eq!(
            step(&trust, &shown, 2000),
            Some(TrustCommand::Advance(digest(2)))
        );
        trust.authorities = vec![
            authority(1, RotationStage::Leaving),
            authority(2, RotationStage::Signing),
        ];
        assert_eq!(step(&trust, &shown, 20_000), None, "both show the old one");
        shown.values_mut().for_each(|c| c.shows = digest(2));
        assert_eq!(
            step(&trust, &shown, 10_999),
            None,
            "its grace has not passed"
        );
        assert_eq!(
            step(&trust, &shown, 11_000),
            Some(TrustCommand::Retire(digest(1)))
        );
        trust.authorities.remove(0);
        assert_eq!(step(&trust, &shown, 99_000), None);
    }
}
