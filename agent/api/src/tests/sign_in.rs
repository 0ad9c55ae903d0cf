//! Sign-ins through the web UI of each node.

mod directory;

use super::{SITE, has_no_quorum};
use crate::test_cluster::TestCluster;
use ha_core::state::trust::Access;
use ha_format::backup::Backup;
use ha_node_transport::listener::{ClientCredential, SessionCredential};
use ha_proto::control as pb;
use ha_web::{HttpResponse, Ingress};
use http::Request;
use http_body_util::BodyExt as _;
use std::time::Duration;
use tokio::time::{sleep, timeout};

pub(super) const PASSWORD: &str = "first-password";
/// Long enough for replication and for a retry of the pending sessions.
const SETTLE: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(super) struct Browser {
    host: u8,
    origin: &'static str,
    /// The header with the credentials.
    header: (&'static str, String),
}

impl Browser {
    fn at(host: u8) -> Browser {
        Browser {
            host,
            origin: "https://vip:8404",
            header: ("cookie", String::new()),
        }
    }

    /// Sends a POST if there is a `form`.
    pub(super) async fn send(
        &self,
        cluster: &TestCluster,
        node: u8,
        path: &str,
        form: &str,
    ) -> HttpResponse {
        let request = if form.is_empty() {
            Request::get(path)
        } else {
            Request::post(path)
        };
        let request = request
            .header("host", "vip:8404")
            .header("origin", self.origin)
            .header(self.header.0, &self.header.1);
        let way = Ingress::Port {
            from: [10, 0, 5, self.host].into(),
            open: false,
            anonymous: false,
            tls: true,
        };
        cluster
            .site(node)
            .handle(request.body(form.to_owned().into()).unwrap(), way)
            .await
    }

    async fn sign_in(
        &mut self,
        cluster: &TestCluster,
        node: u8,
        name: &str,
        password: &str,
    ) -> u16 {
        let reply = self
            .send(
                cluster,
                node,
                "/sign-in",
                &format!("name={name}&password={password}"),
            )
            .await;
        if let Some(cookie) = reply.headers().get("set-cookie") {
            self.header.1 = cookie
                .to_str()
                .unwrap()
                .split(';')
                .next()
                .unwrap()
                .to_owned();
        }
        reply.status().as_u16()
    }

    async fn reads(&self, cluster: &TestCluster, node: u8) -> bool {
        let status = self.send(cluster, node, "/", "").await.status();
        assert!(status == 200 || status == 401, "{status}");
        status == 200
    }

    /// Submits a form with the session's CSRF token. The cookie is kept, whatever the reply says.
    pub(super) async fn submit(
        &self,
        cluster: &TestCluster,
        node: u8,
        path: &str,
        form: &str,
    ) -> u16 {
        let page = text(self.send(cluster, node, "/account", "").await).await;
        let token = &page.split_once("name=\"token\" value=\"").unwrap().1[..64];
        self.send(cluster, node, path, &format!("token={token}&{form}"))
            .await
            .status()
            .as_u16()
    }
}

pub(super) async fn text(reply: HttpResponse) -> String {
    let body = timeout(SETTLE, reply.into_body().collect())
        .await
        .expect("the end of the response");
    String::from_utf8(body.unwrap().to_bytes().to_vec()).unwrap()
}

pub(super) async fn set_alice(cluster: &TestCluster, create: bool, role: &str, password: &str) {
    let request = pb::SetUserRequest {
        name: "alice".into(),
        role: role.into(),
        password: password.into(),
        create,
        ..Default::default()
    };
    cluster.admin(2).set_user(request).await.unwrap();
    sleep(SETTLE).await;
}

async fn start() -> TestCluster {
    let cluster = TestCluster::start(3, SITE).await;
    set_alice(&cluster, true, "admin", PASSWORD).await;
    cluster
}

pub(super) async fn alice(cluster: &TestCluster, node: u8) -> Browser {
    let mut browser = Browser::at(1);
    assert_eq!(browser.sign_in(cluster, node, "alice", PASSWORD).await, 303);
    assert!(browser.reads(cluster, node).await);
    browser
}

#[tokio::test(start_paused = true)]
async fn a_session_survives_a_failover_and_acts_through_a_follower() {
    let mut cluster = start().await;
    let browser = alice(&cluster, 1).await;
    cluster.kill(1).await;
    let status = cluster
        .wait_for_status(2, |s| ["node-2", "node-3"].contains(&s.holder.as_str()))
        .await;
    let follower = if status.holder == "node-2" { 3 } else { 2 };
    cluster
        .wait_for_event(follower, "user alice signed in")
        .await;
    assert!(
        !Browser {
            host: 2,
            ..browser.clone()
        }
        .reads(&cluster, follower)
        .await
    );
    let new = "password=other-password&repeat=other-password";
    for (path, form, status) in [
        ("/users/add", "name=bob&role=operator", 303),
        ("/users/add", "name=bob&role=admin", 409),
        ("/users/remove", "name=alice", 400),
        ("/users/role", "name=alice&role=viewer", 400),
        ("/users/password", "name=alice", 400),
        ("/account", "current=wrong", 403),
        ("/account", "current=first-password&name=bob", 303),
    ] {
        assert_eq!(
            browser
                .submit(&cluster, follower, path, &format!("{form}&{new}"))
                .await,
            status,
            "{path} {form}"
        );
    }
    cluster
        .wait_for_event(follower, "user alice changed: new password, role admin")
        .await;
    assert_eq!(
        cluster.consensus(follower).facts().trust.users["bob"].by,
        "alice from 10.0.5.1"
    );
    assert!(!browser.reads(&cluster, follower).await);
    for (password, status) in [(PASSWORD, 401), ("other-password", 303)] {
        assert_eq!(
            Browser::at(1)
                .sign_in(&cluster, follower, "alice", password)
                .await,
            status
        );
    }
    let backup = cluster
        .admin(follower)
        .backup(pb::BackupRequest::default())
        .await
        .unwrap();
    let backup = Backup::from_bytes(&backup.get_ref().content).unwrap();
    let saved = &backup.facts.trust.users["alice"];
    assert!(saved.password.is_some() && saved.sessions.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_session_and_its_streams_end_on_every_node() {
    let cluster = start().await;
    for cause in ["sign-out", "role", "password", "removal", "expiry"] {
        let browser = alice(&cluster, 2).await;
        sleep(SETTLE).await;
        let streams = [
            browser.send(&cluster, 3, "/live", "").await,
            browser.send(&cluster, 3, "/events/live", "").await,
        ];
        match cause {
            "sign-out" => assert_eq!(browser.submit(&cluster, 1, "/leave", "").await, 303),
            "role" => set_alice(&cluster, false, "viewer", "").await,
            "password" => set_alice(&cluster, false, "", PASSWORD).await,
            "removal" => {
                let request = pb::RemoveUserRequest {
                    name: "alice".into(),
                    ..Default::default()
                };
                cluster.admin(1).remove_user(request).await.unwrap();
                set_alice(&cluster, true, "viewer", PASSWORD).await;
            }
            _ => tokio::time::advance(ha_web::SESSION_TTL).await,
        }
        sleep(SETTLE).await;
        for node in 1..=3 {
            assert!(!browser.reads(&cluster, node).await, "{cause}");
        }
        for stream in streams {
            assert!(text(stream).await.contains("event: out"), "{cause}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn sign_in_and_sign_out_work_without_quorum_and_are_recorded_later() {
    let mut cluster = start().await;
    let before = alice(&cluster, 3).await;
    sleep(SETTLE).await;
    cluster.isolate(3);
    cluster.wait_for_status(3, has_no_quorum).await;
    assert!(before.reads(&cluster, 3).await);
    let during = alice(&cluster, 3).await;
    assert_eq!(
        during
            .submit(&cluster, 3, "/users/role", "name=alice&role=admin")
            .await,
        503
    );
    // The first attempt to store the sign-out fails.
    let file = cluster.data_dir(3).join("pending-sign-ins");
    std::fs::remove_file(&file).unwrap();
    std::fs::create_dir(&file).unwrap();
    assert_eq!(before.submit(&cluster, 3, "/leave", "").await, 303);
    assert!(!before.reads(&cluster, 3).await);
    std::fs::remove_dir(&file).unwrap();
    sleep(SETTLE * 5).await;
    cluster.kill(3).await;
    cluster.start_agent(3).await;
    sleep(SETTLE).await;
    assert!(!before.reads(&cluster, 3).await && during.reads(&cluster, 3).await);
    cluster.heal();
    for node in 1..=3 {
        cluster
            .wait_for_event(node, "user alice signed out at ")
            .await;
        cluster
            .wait_for_event(node, "user alice signed in at ")
            .await;
        assert!(!before.reads(&cluster, node).await && during.reads(&cluster, node).await);
    }

    // A node that is cut off accepts a replaced password, but only until it is back.
    cluster.isolate(3);
    set_alice(&cluster, false, "", "other-password").await;
    let stale = alice(&cluster, 3).await;
    cluster.heal();
    cluster.wait_for_event(3, "user alice changed").await;
    sleep(SETTLE).await;
    assert!(!stale.reads(&cluster, 3).await && !stale.reads(&cluster, 1).await);
}

#[tokio::test(start_paused = true)]
async fn the_members_of_a_minority_share_their_sessions() {
    let mut cluster = TestCluster::start(5, SITE).await;
    set_alice(&cluster, true, "viewer", PASSWORD).await;
    for node in 1..=3 {
        cluster.kill(node).await;
    }
    let browser = alice(&cluster, 4).await;
    assert_eq!(browser.submit(&cluster, 5, "/leave", "").await, 303);
    assert!(!browser.reads(&cluster, 4).await);
}

#[tokio::test(start_paused = true)]
async fn failed_sign_ins_are_limited_and_audited() {
    let cluster = start().await;
    let mut foreign = Browser {
        origin: "https://other.test",
        ..Browser::at(1)
    };
    assert_eq!(foreign.sign_in(&cluster, 2, "alice", PASSWORD).await, 403);
    let mut printer = Browser::at(9);
    assert_eq!(printer.sign_in(&cluster, 2, PASSWORD, "").await, 401);
    cluster
        .wait_for_event(
            1,
            "failed sign-ins on node-2: 1 as an unknown user from 10.0.5.9",
        )
        .await;
    for _ in 1..ha_web::SIGN_IN_FAILURES_MAX {
        assert_eq!(printer.sign_in(&cluster, 2, "alice", "wrong").await, 401);
    }
    assert_eq!(printer.sign_in(&cluster, 2, "alice", PASSWORD).await, 429);
    alice(&cluster, 2).await;
    sleep(SETTLE).await;
    assert_eq!(
        cluster
            .events(1)
            .await
            .concat()
            .matches("failed sign-ins")
            .count(),
        1
    );
}

#[tokio::test(start_paused = true)]
async fn a_user_is_added_again_only_unchanged_or_with_replace() {
    let cluster = start().await;
    let mut admin = cluster.admin(2);
    let key = |name: &str| cluster.consensus(1).facts().trust.users[name].key;
    let reader = |password: &str, replace| pb::AddUserRequest {
        name: "scraper".into(),
        role: "viewer".into(),
        password: ha_trust::password_key(password).0.to_vec(),
        replace,
        ..Default::default()
    };
    admin.add_user(reader(PASSWORD, false)).await.unwrap();
    for (password, replace, is_accepted) in [
        (PASSWORD, false, true),
        ("second-password", false, false),
        ("second-password", true, true),
    ] {
        let before = [key("alice"), key("scraper")];
        let alice = pb::SetUserRequest {
            name: "alice".into(),
            role: "admin".into(),
            password: password.into(),
            create: true,
            replace,
            ..Default::default()
        };
        let refusals = [
            admin.set_user(alice).await.err(),
            admin.add_user(reader(password, replace)).await.err(),
        ];
        for refusal in refusals {
            assert_eq!(refusal.is_none(), is_accepted, "{refusal:?}");
            assert!(refusal.is_none_or(|r| r.message().contains("--replace")));
        }
        assert_eq!(key("alice") != before[0], replace);
        assert_eq!(key("scraper") != before[1], replace);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_name_must_differ_in_more_than_case() {
    let cluster = start().await;
    let mut admin = cluster.admin(2);
    let web_user = pb::SetUserRequest {
        name: "Alice".into(),
        role: "viewer".into(),
        password: PASSWORD.into(),
        create: true,
        ..Default::default()
    };
    let reader = pb::AddUserRequest {
        name: "ALICE".into(),
        role: "viewer".into(),
        password: ha_trust::password_key(PASSWORD).0.to_vec(),
        ..Default::default()
    };
    let refusals = [
        admin.set_user(web_user).await.unwrap_err(),
        admin.add_user(reader).await.unwrap_err(),
    ];
    for refusal in refusals {
        assert_eq!(refusal.code(), tonic::Code::AlreadyExists);
        assert!(
            refusal.message().starts_with("user alice already exists"),
            "{refusal}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_current_password_is_no_new_password() {
    let cluster = start().await;
    let browser = alice(&cluster, 1).await;
    let form = format!("current={PASSWORD}&password={PASSWORD}&repeat={PASSWORD}");
    assert_eq!(browser.submit(&cluster, 1, "/account", &form).await, 400);
    assert!(browser.reads(&cluster, 1).await);
}

#[tokio::test(start_paused = true)]
async fn read_only_passwords_stay_read_only() {
    let cluster = start().await;
    // alice:first-password
    let header = (
        "authorization",
        "Basic YWxpY2U6Zmlyc3QtcGFzc3dvcmQ=".to_owned(),
    );
    assert!(
        !Browser {
            header,
            ..Browser::at(1)
        }
        .reads(&cluster, 1)
        .await
    );
    cluster.wait_for_event(1, "1 as alice from 10.0.5.1").await;
    let add = |name: &str| pb::AddUserRequest {
        name: name.into(),
        role: "viewer".into(),
        password: ha_trust::password_key("generated").0.to_vec(),
        ..Default::default()
    };
    let mut admin = cluster.admin(1);
    assert_eq!(
        admin.add_user(add("alice")).await.unwrap_err().code(),
        tonic::Code::AlreadyExists
    );
    admin.add_user(add("scraper")).await.unwrap();
    let promote = pb::SetUserRequest {
        name: "scraper".into(),
        role: "admin".into(),
        ..Default::default()
    };
    assert_eq!(
        admin.set_user(promote).await.unwrap_err().code(),
        tonic::Code::FailedPrecondition
    );
    let mut browser = Browser::at(1);
    assert_eq!(
        browser.sign_in(&cluster, 1, "scraper", "generated").await,
        303
    );
    assert_eq!(
        browser
            .submit(&cluster, 1, "/change", "do=drain&target=node-2")
            .await,
        403
    );
}

#[tokio::test(start_paused = true)]
async fn a_demotion_revokes_join_tokens_and_outlasts_an_open_form() {
    let cluster = start().await;
    let (alice, mut bob) = (alice(&cluster, 1).await, Browser::at(2));
    let add = format!("name=bob&role=admin&password={PASSWORD}&repeat={PASSWORD}");
    assert_eq!(alice.submit(&cluster, 1, "/users/add", &add).await, 303);
    assert_eq!(bob.sign_in(&cluster, 1, "bob", PASSWORD).await, 303);
    let session = SessionCredential {
        name: "alice".into(),
        key: Default::default(),
        access: Access::Admin,
        directory: None,
        is_open: std::sync::Arc::new(|| true),
    };
    let mut client = cluster.client(
        1,
        ClientCredential::Session(session),
        Some([10, 0, 5, 1].into()),
    );
    let token = pb::CreateTokenRequest {
        ttl_ms: 600_000,
        role: "server".into(),
        ..Default::default()
    };
    let token = client.create_token(token).await.unwrap().into_inner().id;
    set_alice(&cluster, false, "viewer", "").await;
    let stale = "name=alice&old_role=admin&role=admin&history=1";
    assert_eq!(bob.submit(&cluster, 1, "/users/role", stale).await, 409);
    let fresh = "name=alice&old_role=viewer&role=viewer&history=1";
    assert_eq!(bob.submit(&cluster, 1, "/users/role", fresh).await, 303);
    let trust = cluster.consensus(1).facts().trust.clone();
    assert!(trust.tokens[&token].revoked);
    assert_eq!(
        (trust.users["alice"].access, trust.users["alice"].journal),
        (Access::Viewer, true)
    );
}

#[tokio::test(start_paused = true)]
async fn a_reset_wins_against_a_change_with_the_old_password() {
    let cluster = start().await;
    let browser = alice(&cluster, 1).await;
    let reset = pb::SetUserRequest {
        name: "alice".into(),
        password: "reset-password".into(),
        ..Default::default()
    };
    let (mut admin, form) = (
        cluster.admin(1),
        "current=first-password&password=other-password&repeat=other-password",
    );
    let (reset, status) = tokio::join!(
        admin.set_user(reset),
        browser.submit(&cluster, 1, "/account", form)
    );
    assert!(reset.is_ok() && status != 303, "{reset:?} {status}");
    assert_eq!(
        Browser::at(1)
            .sign_in(&cluster, 1, "alice", "reset-password")
            .await,
        303
    );
}

/// The listener of `agent.toml` passes every address on to the site.
#[tokio::test(start_paused = true)]
async fn the_allowed_networks_limit_sign_ins_on_every_listener() {
    let cluster = start().await;
    let (mut outside, mut admin) = (alice(&cluster, 1).await, cluster.admin(1));
    let request = pb::EnableWebUiRequest {
        allow: vec!["10.0.5.2".to_owned()],
        ..Default::default()
    };
    admin.enable_web_ui(request).await.unwrap();
    let status = admin.web_ui_status(pb::WebUiStatusRequest::default()).await;
    assert_eq!(status.unwrap().into_inner().warnings, [""; 0]);
    assert!(!outside.reads(&cluster, 1).await);
    assert_eq!(outside.sign_in(&cluster, 1, "alice", PASSWORD).await, 403);
    admin
        .disable_web_ui(pb::DisableWebUiRequest::default())
        .await
        .unwrap();
    assert_eq!(outside.sign_in(&cluster, 1, "alice", PASSWORD).await, 403);
    let mut inside = Browser::at(2);
    assert_eq!(inside.sign_in(&cluster, 1, "alice", PASSWORD).await, 303);
    assert!(inside.reads(&cluster, 1).await);
}

#[tokio::test(start_paused = true)]
async fn only_an_unconfirmed_sign_out_warns() {
    let cluster = start().await;
    for is_cut_off in [false, true] {
        let browser = alice(&cluster, 3).await;
        let page = text(browser.send(&cluster, 3, "/account", "").await).await;
        let token = &page.split_once("name=\"token\" value=\"").unwrap().1[..64];
        if is_cut_off {
            cluster.isolate(3);
            cluster.wait_for_status(3, has_no_quorum).await;
        }
        let form = format!("token={token}");
        let left = browser.send(&cluster, 3, "/leave", &form).await;
        let next = left.headers()["location"].to_str().unwrap();
        let page = text(browser.send(&cluster, 3, next, "").await).await;
        assert_eq!(page.contains("has not confirmed"), is_cut_off, "{page}");
    }
}

#[tokio::test(start_paused = true)]
async fn guesses_do_not_keep_out_an_address_without_failures() {
    let cluster = start().await;
    let sign_ins = cluster.sign_ins(1);
    let verify = |host: u8, password: &'static str| {
        sign_ins.verify([10, 0, 5, host].into(), "alice", password)
    };
    let mut guesses = Vec::from_iter((0..8).map(|_| Box::pin(verify(9, "wrong"))));
    for guess in &mut guesses {
        assert!(futures_util::poll!(guess).is_pending());
    }
    assert!(verify(9, "wrong").await.unwrap_err().text.contains("busy"));
    let mut admin = Box::pin(verify(1, PASSWORD));
    assert!(futures_util::poll!(&mut admin).is_pending());
    drop(guesses);
    admin.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn links_and_the_failures_before_a_stop_are_audited() {
    let mut cluster = TestCluster::start(3, SITE).await;
    let (sign_ins, from) = (cluster.sign_ins(2), std::net::IpAddr::from([10, 0, 5, 1]));
    sign_ins.note_link(from, "bob".to_owned());
    sign_ins.note_failure(from, "");
    sleep(SETTLE).await;
    sign_ins.note_failure(from, "");
    sign_ins.note_failure(from, "");
    sign_ins.finish().await;
    cluster.kill(2).await;
    for event in [
        "signed in by link on node-2: 1 as bob from 10.0.5.1",
        "failed sign-ins on node-2: 2 as an unknown user",
    ] {
        cluster.wait_for_event(1, event).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_corrected_form_takes_effect_and_a_repeated_one_does_not() {
    let mut cluster = start().await;
    let browser = alice(&cluster, 1).await;
    let add =
        |name: &str| format!("id=1&name={name}&role=viewer&password={PASSWORD}&repeat={PASSWORD}");
    for name in ["ann", "bob"] {
        assert_eq!(
            browser.submit(&cluster, 1, "/users/add", &add(name)).await,
            303
        );
    }
    let change = |role: &str| format!("id=2&name=bob&old_role=viewer&role={role}");
    let bob = |cluster: &TestCluster, node: u8| {
        let facts = cluster.consensus(node).facts();
        (
            facts.trust.users["bob"].access,
            facts.trust.users["bob"].key,
        )
    };
    for (role, status, access) in [
        ("admin", 303, Access::Admin),
        ("operator", 303, Access::Operator),
        ("admin", 303, Access::Admin),
        // The initial value looks untouched.
        ("viewer", 409, Access::Admin),
    ] {
        let answer = browser
            .submit(&cluster, 1, "/users/role", &change(role))
            .await;
        assert_eq!((answer, bob(&cluster, 1).0), (status, access), "{role}");
    }
    let before = bob(&cluster, 1);
    cluster.kill(1).await;
    sleep(SETTLE * 2).await;
    for (path, form) in [("/users/add", add("bob")), ("/users/role", change("admin"))] {
        assert_eq!(
            browser.submit(&cluster, 2, path, &form).await,
            303,
            "{path}"
        );
    }
    sleep(SETTLE).await;
    assert_eq!(
        bob(&cluster, 2),
        before,
        "each change would replace the key"
    );
}
