//! Samples of sign-in passwords and sessions, which exist from version 3.

use ha_core::base::time::Timestamp;
use ha_core::model::directory::{Directory, DomainController, GroupMapping, Sid};
use ha_core::state::command::Command;
use ha_core::state::events::{EventKind, TrustChange};
use ha_core::state::trust::directory::DirectoryGrant;
use ha_core::state::trust::sign_in::{Session, UserSession, UserUpdate};
use ha_core::state::trust::{Access, Digest, TrustCommand};

pub(super) const SESSION: Session = Session {
    began: Timestamp(1000),
    expires: Timestamp(9000),
    ended: Some(Timestamp(2000)),
};

pub(super) fn commands() -> [(&'static str, Command); 2] {
    let (name, key) = ("carol".to_owned(), Digest([6; 32]));
    let update = UserUpdate {
        name: name.clone(),
        expect: None,
        key,
        access: Access::Operator,
        journal: true,
        password: vec![8; 20],
    };
    let session = UserSession {
        name,
        key,
        id: Digest([7; 32]),
        session: SESSION,
        directory: None,
    };
    [
        (
            "trust-set-user",
            Command::Trust(TrustCommand::SetUser(update)),
        ),
        (
            "trust-record-session",
            Command::Trust(TrustCommand::RecordSession(session)),
        ),
    ]
}

pub(super) fn events() -> [EventKind; 3] {
    let name = || "carol".to_owned();
    [
        TrustChange::UserChanged {
            name: name(),
            access: Access::Admin,
            journal: false,
            new_password: true,
        },
        TrustChange::SignedIn {
            name: name(),
            earlier: None,
        },
        TrustChange::SignedOut {
            name: name(),
            earlier: SESSION.ended,
        },
    ]
    .map(EventKind::Trust)
}

pub(super) fn group() -> Sid {
    Sid("S-1-5-21-1-2-3-1103".to_owned())
}

pub(super) fn directory() -> Box<Directory> {
    Box::new(Directory {
        domain: "example.org".to_owned(),
        servers: vec![DomainController {
            host: "dc1.example.org".to_owned(),
            port: 636,
        }],
        ca: vec![b'-'; 5],
        groups: vec![GroupMapping {
            sid: group(),
            name: "Print Admins".to_owned(),
            access: Access::Admin,
            journal: true,
        }],
    })
}

/// From version 5.
pub(super) fn directory_session() -> (&'static str, Command) {
    let session = UserSession {
        name: "dave@example.org".to_owned(),
        key: Digest([8; 32]),
        id: Digest([9; 32]),
        session: SESSION,
        directory: Some(DirectoryGrant {
            groups: vec![group()],
            access: Access::Admin,
            journal: true,
            epoch: 0,
        }),
    };
    (
        "trust-directory-session",
        Command::Trust(TrustCommand::RecordSession(session)),
    )
}
