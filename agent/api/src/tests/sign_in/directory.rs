//! Sign-ins with domain accounts, against a mock of the domain controllers.

use super::{Browser, PASSWORD, SETTLE, alice, set_alice, text};
use crate::sign_in::connector::{BindRequest, Connection};
use crate::test_cluster::TestCluster;
use crate::tests::{SITE, apply, has_no_quorum};
use futures_util::future::join_all;
use ha_core::control::directory_throttle::WINDOW;
use ha_core::model::directory::Sid;
use ha_core::state::trust::sign_in::{Session, UserSession};
use ha_core::state::trust::{Access, Digest};
use ha_directory::{Account, Refusal, SignInError, Unavailable};
use ha_node_transport::listener::{ClientCredential, SessionCredential};
use ha_proto::control as pb;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tonic::Code;

const GROUP: &str = "S-1-5-21-1-2-3-1100";
/// Not valid in an HTTP header.
const USER: &str = "jörg m@example.test";

struct Domain {
    binds: AtomicUsize,
    is_down: AtomicBool,
    /// The configured controller. Only the daily certificate test connects to it.
    listener: TcpListener,
}

impl Domain {
    async fn configure(&self, cluster: &TestCluster, role: &str) {
        let server = self.listener.local_addr().unwrap();
        let file = format!(
            "{SITE}[directory]\ndomain = 'example.test'\nservers = ['{server}']\n\
             [[directory.group]]\nsid = '{GROUP}'\nrole = '{role}'\n"
        );
        let applied = cluster.admin(1).apply(apply(file)).await.unwrap();
        assert_eq!(applied.into_inner().problems, vec![]);
        sleep(SETTLE).await;
    }

    async fn connect(self: Arc<Self>) -> Result<Connection, Unavailable> {
        if self.is_down.load(SeqCst) {
            sleep(SETTLE).await;
            return Err(Unavailable(Vec::new()));
        }
        Ok(Connection {
            bind: Box::new(move |request| Box::pin(self.bind(request))),
        })
    }

    /// Accepts an empty password, as Windows does.
    async fn bind(self: Arc<Self>, request: BindRequest) -> Result<Account, SignInError> {
        self.binds.fetch_add(1, SeqCst);
        sleep(Duration::from_millis(200)).await;
        if ![PASSWORD, ""].contains(&request.password.as_str()) {
            return Err(SignInError::Refused(Refusal::WrongCredentials));
        }
        let typed = request.name.to_lowercase();
        let name = typed
            .trim_start_matches("example\\")
            .trim_end_matches("@example.test");
        let groups = match name {
            "dora" => return Err(SignInError::Refused(Refusal::Disabled)),
            "eric" => return Err(SignInError::Refused(Refusal::PasswordExpired)),
            "nora" => Vec::new(),
            _ => vec![Sid(GROUP.to_owned())],
        };
        Ok(Account {
            sid: Sid("S-1-5-21-1-2-3-2000".to_owned()),
            name: name.to_owned(),
            principal_name: Some(format!("{name}.long@example.test")),
            groups,
            named_groups: Vec::new(),
        })
    }
}

async fn start() -> (TestCluster, Arc<Domain>) {
    let cluster = super::start().await;
    let domain = Arc::new(Domain {
        binds: AtomicUsize::new(0),
        is_down: AtomicBool::new(false),
        listener: TcpListener::bind("127.0.0.1:0").unwrap(),
    });
    for node in 1..=3 {
        let domain = domain.clone();
        *cluster.sign_ins(node).directory.connector.lock().unwrap() =
            Arc::new(move |_| Box::pin(domain.clone().connect()));
    }
    domain.configure(&cluster, "admin").await;
    (cluster, domain)
}

async fn signed_in(cluster: &TestCluster, node: u8, name: &str) -> Browser {
    let mut browser = Browser::at(1);
    assert_eq!(browser.sign_in(cluster, node, name, PASSWORD).await, 303);
    assert!(browser.reads(cluster, node).await);
    browser
}

async fn attempt(cluster: &TestCluster, node: u8, name: &str, password: &str) -> u16 {
    Browser::at(1).sign_in(cluster, node, name, password).await
}

fn removal(name: &str, force: bool) -> pb::RemoveUserRequest {
    pb::RemoveUserRequest {
        name: name.to_owned(),
        force,
        ..Default::default()
    }
}

#[tokio::test(start_paused = true)]
async fn a_domain_account_acts_through_a_follower_until_it_is_revoked() {
    let (cluster, domain) = start().await;
    let first = signed_in(&cluster, 2, USER).await;
    let second = signed_in(&cluster, 3, "EXAMPLE\\JÖRG M").await;
    let form = format!("name=bob&role=viewer&current=wrong&password={PASSWORD}&repeat={PASSWORD}");
    assert_eq!(first.submit(&cluster, 2, "/users/add", &form).await, 303);
    assert_eq!(
        cluster.consensus(1).facts().trust.users["bob"].by,
        format!("{USER} from 10.0.5.1")
    );
    assert_ne!(first.submit(&cluster, 2, "/account", &form).await, 303);
    assert_eq!(domain.binds.load(SeqCst), 2);

    cluster
        .admin(1)
        .remove_user(removal(USER, false))
        .await
        .unwrap();
    sleep(SETTLE).await;
    assert!(!first.reads(&cluster, 2).await && !second.reads(&cluster, 3).await);
    let third = signed_in(&cluster, 2, USER).await;
    assert!(!first.reads(&cluster, 2).await);
    domain.configure(&cluster, "viewer").await;
    assert!(!third.reads(&cluster, 2).await);

    let is_listed = async || {
        let reply = cluster.admin(1).users(pb::UsersRequest::default()).await;
        reply
            .unwrap()
            .get_ref()
            .users
            .iter()
            .any(|user| user.directory)
    };
    let last = signed_in(&cluster, 2, USER).await;
    assert!(is_listed().await);
    assert_eq!(last.submit(&cluster, 2, "/leave", "").await, 303);
    assert!(!is_listed().await);
}

#[tokio::test(start_paused = true)]
async fn an_account_has_three_failures_across_nodes_and_spellings() {
    let (cluster, domain) = start().await;
    for _ in 0..4 {
        signed_in(&cluster, 1, "ann@example.test").await;
    }
    sleep(SETTLE).await;
    domain.binds.store(0, SeqCst);
    let names = ["Ann@EXAMPLE.test", "example\\ANN", "ann.long@example.test"];
    let guess = |n: u8| attempt(&cluster, 1 + n % 3, names[usize::from(n / 3)], "wrong");
    assert_eq!(join_all((0..9).map(guess)).await, [401; 9]);
    for n in 0..9 {
        assert_eq!(guess(n).await, 401);
    }
    assert_eq!(attempt(&cluster, 2, names[0], PASSWORD).await, 401);
    assert_eq!(domain.binds.load(SeqCst), 3);
    signed_in(&cluster, 2, USER).await;
    tokio::time::advance(WINDOW).await;
    sleep(SETTLE).await;
    signed_in(&cluster, 2, names[0]).await;
}

#[tokio::test(start_paused = true)]
async fn refusals_look_alike_and_only_confirmed_names_are_audited() {
    let (cluster, domain) = start().await;
    let mut pages = Vec::new();
    for (name, password) in [
        ("secret@1", "wrong"),
        ("secret@2", ""),
        ("secret@3,DC", PASSWORD),
        ("EXAMPLE\\secret@4", PASSWORD),
        ("dora@example.test", PASSWORD),
        ("nora@example.test", PASSWORD),
    ] {
        let form = format!("name={name}&password={password}");
        let reply = Browser::at(1).send(&cluster, 2, "/sign-in", &form).await;
        assert_eq!(reply.status(), 401, "{name}");
        pages.push(text(reply).await.replace(name, ""));
    }
    pages.dedup();
    assert_eq!(pages.len(), 1);
    assert_eq!(domain.binds.load(SeqCst), 3);
    sleep(SETTLE).await;
    let events = cluster.events(1).await.join("\n");
    for entry in [
        format!(
            "an unknown user from 10.0.5.1 ({})",
            Refusal::WrongCredentials
        ),
        format!("dora@example.test from 10.0.5.1 ({})", Refusal::Disabled),
        "nora@example.test from 10.0.5.1 (not in a group".to_owned(),
    ] {
        assert!(events.contains(&entry), "{entry}: {events}");
    }
    assert!(!events.contains("secret@"), "{events}");
}

#[tokio::test(start_paused = true)]
async fn an_outage_neither_delays_a_local_user_nor_uses_up_attempts() {
    let (cluster, domain) = start().await;
    domain.is_down.store(true, SeqCst);
    let waiting = join_all((0..10).map(|_| attempt(&cluster, 1, USER, PASSWORD)));
    let local = async {
        sleep(Duration::from_secs(1)).await;
        let began = Instant::now();
        alice(&cluster, 1).await;
        assert!(began.elapsed() < Duration::from_secs(1));
    };
    assert_eq!(tokio::join!(waiting, local).0, [503; 10]);
    domain.is_down.store(false, SeqCst);
    signed_in(&cluster, 2, USER).await;
}

#[tokio::test(start_paused = true)]
async fn a_domain_account_signs_in_without_quorum() {
    let (cluster, domain) = start().await;
    for mapping_changes in [false, true] {
        cluster.isolate(3);
        cluster.wait_for_status(3, has_no_quorum).await;
        if mapping_changes {
            domain.configure(&cluster, "viewer").await;
        }
        let browser = signed_in(&cluster, 3, USER).await;
        cluster.heal();
        sleep(SETTLE * 2).await;
        for node in 1..=3 {
            assert_eq!(browser.reads(&cluster, node).await, !mapping_changes);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_local_admin_goes_only_by_force() {
    let (cluster, _domain) = start().await;
    signed_in(&cluster, 1, USER).await;
    set_alice(&cluster, false, "", "other-password").await;
    let mut admin = cluster.admin(2);
    let demotion = pb::SetUserRequest {
        name: "alice".into(),
        role: "viewer".into(),
        ..Default::default()
    };
    for reply in [
        admin.set_user(demotion).await,
        admin.remove_user(removal("alice", false)).await,
    ] {
        assert_eq!(reply.unwrap_err().code(), Code::FailedPrecondition);
    }
    admin.remove_user(removal("alice", true)).await.unwrap();
}

/// A survivor gets such requests for as long as quorum is lost.
#[tokio::test(start_paused = true)]
async fn a_forwarded_request_needs_no_stored_user() {
    let (cluster, _domain) = start().await;
    let now = cluster.sign_ins(2).cx.env.clock.wall();
    let pending = UserSession {
        name: USER.to_owned(),
        key: Digest::default(),
        id: Digest::default(),
        session: Session {
            began: now,
            expires: now + SETTLE,
            ended: None,
        },
        directory: cluster
            .consensus(2)
            .facts()
            .directory_grant(&[Sid(GROUP.to_owned())]),
    };
    let credential = ClientCredential::Session(SessionCredential {
        name: USER.to_owned(),
        key: pending.key,
        access: Access::Admin,
        directory: Some(Arc::new(pending)),
        is_open: Arc::new(|| true),
    });
    let mut client = cluster.client(2, credential, Some([10, 0, 5, 1].into()));
    client.users(pb::UsersRequest::default()).await.unwrap();
    let history = client.journal(pb::JournalRequest::default()).await;
    assert_eq!(history.unwrap_err().code(), Code::PermissionDenied);
}

#[tokio::test(start_paused = true)]
async fn an_expired_password_uses_up_no_attempt() {
    let (cluster, domain) = start().await;
    for node in [1, 2, 3, 1, 2] {
        assert_eq!(
            attempt(&cluster, node, "eric@example.test", PASSWORD).await,
            401
        );
    }
    assert_eq!(domain.binds.load(SeqCst), 5);
}

#[tokio::test(start_paused = true)]
async fn a_sign_in_clears_only_the_failures_of_its_own_spelling() {
    let (cluster, _domain) = start().await;
    for (mistyped_as, last_status) in [("ann@example.test", 303), ("a.nn@example.test", 401)] {
        for (node, status) in [(1, 303), (2, 303), (3, last_status)] {
            assert_eq!(attempt(&cluster, node, mistyped_as, "wrong").await, 401);
            assert_eq!(
                attempt(&cluster, node, "ann@example.test", PASSWORD).await,
                status
            );
            sleep(SETTLE).await;
        }
    }
}
