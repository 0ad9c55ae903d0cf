//! Layouts of certificate authorities, tokens and users.

use crate::RecordError;
use crate::bytes::{Decoder, Encoder};
use crate::form::Codec;
use ha_core::base::id::NodeId;
use ha_core::base::network::Network;
use ha_core::base::time::Timestamp;
use ha_core::model::Role;
use ha_core::model::directory::{Directory, DomainController, GroupMapping, Sid};
use ha_core::state::trust::directory::DirectoryGrant;
use ha_core::state::trust::sign_in::{Session, UserSession, UserUpdate};
use ha_core::state::trust::{
    Access, AuthorityRecord, Credentials, Digest, JoinTicket, RotationStage, SecretRecord,
    TokenRecord, TrustCommand, TrustState, UserRecord,
};
use ha_core::state::web_ui::{WebAuthority, WebCertificate, WebUiState};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

impl Codec for Digest {
    fn write(&self, out: &mut Encoder) {
        out.raw(&self.0);
    }
    fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
        from.array().map(Digest)
    }
}

impl Codec for Sid {
    fn write(&self, out: &mut Encoder) {
        self.0.write(out);
    }
    fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
        String::read(from).map(Sid)
    }
}

structs! {
    TrustState {
        generation: u64,
        authorities: Vec<AuthorityRecord>,
        tokens: BTreeMap<String, TokenRecord>,
        users: BTreeMap<String, UserRecord>,
        removed: BTreeMap<NodeId, Timestamp>,
        secrets: BTreeMap<String, SecretRecord>,
        [3] web_ui: Option<Arc<WebUiState>>,
        [5] directory_epoch: u64,
    }
    AuthorityRecord {
        fingerprint: Digest,
        certificate: Vec<u8>,
        cross: Vec<u8>,
        sealed_key: Vec<u8>,
        stage: RotationStage,
        since: Timestamp,
    }
    TokenRecord {
        secret: Digest,
        role: Role,
        expires: Timestamp,
        made: Timestamp,
        by: String,
        used: Option<(NodeId, Digest)>,
        revoked: bool,
    }
    SecretRecord { sealed: Vec<u8>, since: Timestamp, by: String }
    UserRecord {
        access: Access,
        journal: bool,
        key: Digest,
        since: Timestamp,
        by: String,
        [3] password: Option<Vec<u8>>,
        [3] sessions: BTreeMap<Digest, Session>,
        [5] groups: Vec<Sid>,
    }
    UserUpdate {
        name: String,
        expect: Option<Digest>,
        key: Digest,
        access: Access,
        journal: bool,
        password: Vec<u8>,
    }
    Session { began: Timestamp, expires: Timestamp, ended: Option<Timestamp> }
    UserSession {
        name: String,
        key: Digest,
        id: Digest,
        session: Session,
        [5] directory: Option<DirectoryGrant>,
    }
    DirectoryGrant { groups: Vec<Sid>, access: Access, journal: bool, epoch: u64 }
    Directory {
        domain: String,
        servers: Vec<DomainController>,
        ca: Vec<u8>,
        groups: Vec<GroupMapping>,
    }
    DomainController { host: String, port: u16 }
    GroupMapping { sid: Sid, name: String, access: Access, journal: bool }
    JoinTicket { token: String, secret: Digest, key: Digest }
    Credentials { trusts: Vec<Digest>, shows: Digest }
    WebUiState {
        revision: u64,
        enabled: bool,
        port: u16,
        allow: Vec<Network>,
        authority: Option<WebAuthority>,
        certificate: WebCertificate,
    }
    WebAuthority {
        certificate: Vec<u8>,
        sealed_key: Vec<u8>,
        networks: Vec<Network>,
        names: Vec<String>,
        expires: Timestamp,
    }
    WebCertificate {
        chain: Vec<Vec<u8>>,
        sealed_key: Vec<u8>,
        addresses: Vec<IpAddr>,
        names: Vec<String>,
        expires: Timestamp,
    }
}

enums! {
    Access { 0 => Viewer, 1 => Operator, 2 => Admin }
    RotationStage { 0 => Spreading, 1 => Signing, 2 => Leaving }
    TrustCommand {
        0 => Introduce {
            fingerprint: Digest,
            certificate: Vec<u8>,
            cross: Vec<u8>,
            sealed_key: Vec<u8>,
        },
        1 => Advance(authority: Digest),
        2 => Retire(authority: Digest),
        3 => MakeToken { id: String, secret: Digest, role: Role, expires: Timestamp },
        4 => RevokeToken(id: String),
        5 => AddUser { name: String, access: Access, journal: bool, key: Digest },
        6 => RemoveUser(name: String),
        7 => SetSecret { name: String, sealed: Vec<u8> },
        8 => RemoveSecret(name: String),
        [3] 9 => SetUser(update: UserUpdate),
        [3] 10 => RecordSession(session: UserSession),
        [3] 30 => SetWebUi { web: Arc<WebUiState>, summary: String },
    }
}
