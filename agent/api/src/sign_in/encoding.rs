//! The form in which members send each other a browser session.

use ha_core::base::hex;
use ha_core::base::time::Timestamp;
use ha_core::model::directory::Sid;
use ha_core::state::trust::directory::DirectoryGrant;
use ha_core::state::trust::sign_in::{Session, UserSession};
use ha_core::state::trust::{Access, Digest};
use ha_proto::{Message as _, control as pb};

pub(super) fn encode(record: &UserSession, by: &str) -> pb::SignInSession {
    pb::SignInSession {
        name: record.name.clone(),
        key: record.key.0.to_vec(),
        id: record.id.0.to_vec(),
        began_ms: record.session.began.0,
        expires_ms: record.session.expires.0,
        ended_ms: record.session.ended.map(|at| at.0),
        by: by.to_owned(),
        directory: record.directory.as_ref().map(|grant| pb::DirectoryGrant {
            groups: grant.groups.iter().map(Sid::to_string).collect(),
            role: grant.access.word().to_owned(),
            journal: grant.journal,
            epoch: grant.epoch,
        }),
    }
}

pub(super) fn decode(one: pb::SignInSession) -> Option<UserSession> {
    let directory = match one.directory {
        Some(grant) => Some(DirectoryGrant {
            groups: grant.groups.into_iter().map(Sid).collect(),
            access: Access::from_word(&grant.role)?,
            journal: grant.journal,
            epoch: grant.epoch,
        }),
        None => None,
    };
    Some(UserSession {
        name: one.name,
        key: Digest(one.key.try_into().ok()?),
        id: Digest(one.id.try_into().ok()?),
        session: Session {
            began: Timestamp(one.began_ms),
            expires: Timestamp(one.expires_ms),
            ended: one.ended_ms.map(Timestamp),
        },
        directory,
    })
}

pub(crate) fn to_header(record: &UserSession) -> String {
    hex::encode(&encode(record, "").encode_to_vec())
}

pub(crate) fn from_header(value: &str) -> Option<UserSession> {
    decode(pb::SignInSession::decode(hex::read(value)?.as_slice()).ok()?)
}
