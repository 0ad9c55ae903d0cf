//! The sessions of directory users, and the last local admin.

use super::*;
use crate::model::directory::{Directory, GroupMapping, Sid};
use crate::state::trust::sign_in::{Session, UserSession, UserUpdate};
use crate::state::trust::{Digest, TrustCommand};

const VIEWERS: u8 = 0;
const ADMINS: u8 = 2;

fn sid(group: u8) -> Sid {
    Sid(format!("S-1-5-21-1-2-3-110{group}"))
}

fn with_directory(edit: fn(&mut Directory)) -> Command {
    let groups = (0..).zip(Access::ALL).map(|(group, access)| GroupMapping {
        sid: sid(group),
        name: String::new(),
        access,
        journal: group == VIEWERS,
    });
    let mut directory = Directory {
        domain: "example.org".to_owned(),
        servers: Vec::new(),
        ca: Vec::new(),
        groups: groups.collect(),
    };
    edit(&mut directory);
    configure(ClusterConfig {
        directory: Some(Box::new(directory)),
        ..config(3)
    })
}

fn site() -> Log {
    let mut log = Log::new();
    log.ok(with_directory(|_| {}));
    log
}

fn session(log: &Log, name: &str, group: u8, id: u8) -> UserSession {
    UserSession {
        name: name.to_owned(),
        key: Digest([group; 32]),
        id: Digest([id; 32]),
        session: Session {
            began: Timestamp(log.at),
            expires: Timestamp(log.at + 60_000),
            ended: None,
        },
        directory: log.state.facts.directory_grant(&[sid(group)]),
    }
}

fn record(session: &UserSession) -> Command {
    Command::Trust(TrustCommand::RecordSession(session.clone()))
}

fn sign_in(log: &mut Log, name: &str, group: u8, id: u8) -> UserSession {
    let session = session(log, name, group, id);
    log.ok(record(&session));
    session
}

fn role(log: &Log, session: &UserSession) -> Option<Access> {
    Some(log.state.facts.trust.user_of(session)?.access)
}

#[test]
fn the_highest_role_wins() {
    let facts = site().state.facts;
    let grant = facts
        .directory_grant(&[ADMINS, 9, VIEWERS].map(sid))
        .unwrap();
    assert_eq!((grant.access, grant.journal), (Access::Admin, true));
    assert_eq!(grant.groups, [VIEWERS, ADMINS].map(sid));
    assert_eq!(facts.directory_grant(&[sid(9)]), None);
}

#[test]
fn a_changed_mapping_ends_its_sessions_for_good() {
    let mut log = site();
    let admin = sign_in(&mut log, "a@x", ADMINS, 1);
    let viewer = sign_in(&mut log, "v@x", VIEWERS, 2);
    let pending = session(&log, "p@x", ADMINS, 3);
    log.ok(with_directory(|d| d.groups[2].name = "Admins".to_owned()));
    assert_eq!(role(&log, &admin), Some(Access::Admin));
    assert_eq!(role(&log, &pending), Some(Access::Admin));
    log.ok(with_directory(|d| d.groups[2].access = Access::Operator));
    log.ok(Command::Rollback {
        version: None,
        expect: None,
    });
    for ended in [&admin, &pending] {
        assert!(log.apply(record(ended)).is_err());
        assert_eq!(role(&log, ended), None);
    }
    assert_eq!(role(&log, &viewer), Some(Access::Viewer));
    log.ok(configure(config(3)));
    assert_eq!(role(&log, &viewer), None);
}

#[test]
fn a_late_record_undoes_neither_a_removal_nor_a_demotion() {
    let mut log = site();
    let removed = sign_in(&mut log, "a@x", ADMINS, 1);
    log.ok(Command::Trust(TrustCommand::RemoveUser("a@x".to_owned())));
    let demoted = sign_in(&mut log, "a@x", ADMINS, 2);
    assert!(log.apply(record(&removed)).is_err());
    let current = sign_in(&mut log, "a@x", VIEWERS, 3);
    assert!(log.apply(record(&demoted)).is_err());
    assert_eq!(role(&log, &current), Some(Access::Viewer));
}

#[test]
fn a_directory_user_goes_with_its_last_session() {
    let mut log = site();
    sign_in(&mut log, "a@x", ADMINS, 1);
    log.at += 60_000;
    sign_in(&mut log, "v@x", VIEWERS, 2);
    let mut trust = TrustState::clone(&log.state.facts.trust);
    assert_eq!(Vec::from_iter(trust.users.keys()), ["v@x"]);
    trust.clear_sessions();
    assert!(trust.users.is_empty());
}

#[test]
fn only_another_password_replaces_the_last_local_admin() {
    let add = |name: &str| {
        Command::Trust(TrustCommand::SetUser(UserUpdate {
            name: name.to_owned(),
            expect: None,
            key: Digest([9; 32]),
            access: Access::Admin,
            journal: false,
            password: vec![1],
        }))
    };
    let mut log = Log::new();
    log.ok(add("root"));
    assert!(!log.state.facts.is_last_local_admin("root"));
    log.ok(with_directory(|_| {}));
    sign_in(&mut log, "a@x", ADMINS, 1);
    log.ok(Command::Trust(TrustCommand::AddUser {
        name: "script".to_owned(),
        access: Access::Admin,
        journal: false,
        key: Digest([8; 32]),
    }));
    let namesake = session(&log, "root", ADMINS, 2);
    assert!(log.apply(record(&namesake)).is_err());
    let is_last = ["root", "script", "a@x"].map(|name| log.state.facts.is_last_local_admin(name));
    assert_eq!(is_last, [true, false, false]);
    log.ok(add("spare"));
    assert!(!log.state.facts.is_last_local_admin("root"));
}
