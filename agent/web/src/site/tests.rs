//! Tests the permissions of each route, the CSRF checks and the rendered pages.

mod devices;
mod editor;
mod help;
mod navigation;
mod restart;
mod schedule;
mod screens;
mod settings;

use super::*;
use crate::routes::TABLE;
use crate::sign_in::SESSION_TTL;
use crate::testing::{MockAgent, here};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ha_core::state::trust::Access;
use http::header::{CONTENT_SECURITY_POLICY, LOCATION, SET_COOKIE, WWW_AUTHENTICATE};
use http_body_util::BodyExt as _;

/// The expected access, independent of the route table. Columns: unauthenticated, `plain` address,
/// viewer, operator, admin. `+` allowed, `-` forbidden, `?` authentication required, `!` CSRF token
/// missing.
const CELLS: &str = "
    GET /                                                ?++++
    GET /live                                            ?++++
    GET /summary                                         ?++++
    GET /statistics                                      ?++++
    GET /servers/ts/primary-1                            ?++++
    GET /nodes/node-1                                    ?++++
    GET /clients?client=10.0.7.21                        ?++++
    GET /clients.csv                                     ?++++
    GET /availability                                    ?++++
    GET /availability.csv?zone=Asia%2FTokyo              ?++++
    GET /events?grep=holder&since=1h                     ?++++
    GET /events/live                                     ?++++
    GET /configuration                                   ?++++
    GET /configuration/1                                 ?++++
    GET /configuration/1/rollback                        ?---+
    POST /configuration/1/rollback                       ?---!
    GET /edit/email                                      ?---+
    POST /edit/email                                     ?---!
    GET /alerts                                          ?++++
    GET /alerts/add                                      ?++++
    POST /alerts                                         ?--!!
    GET /endpoints/release?format=ini                    ?++++
    GET /change?do=drain&target=node-1                   ?--++
    POST /change                                         ?--!!
    GET /patch/node-1                                    ?++++
    GET /patch/node-1/windows                            ?++++
    POST /patch/node-1/windows                           ?--!!
    POST /patch/node-1/windows/cancel                    ?--!!
    GET /restarts/1                                      ?++++
    GET /rebalance                                       ?++++
    POST /rebalance                                      ?--!!
    GET /users                                           ?---+
    GET /users/add                                       ?---+
    POST /users/add                                      ?---!
    GET /account                                         ?++++
    POST /account                                        ?!!!!
    GET /sign-in                                         +++++
    POST /sign-in                                        !!+++
    GET /enter/guess                                     ?????
    GET /password                                        ?++++
    POST /leave                                          ?!!!!
    GET /join                                            ?---+
    POST /join                                           ?---!
    GET /join/progress?id=1                              ?---+
    GET /settings                                        ?++++
    GET /settings/timing                                 ?++++
    POST /settings/timing                                ?---!
    GET /settings/ca                                     ?--++
    GET /settings/certificate/own                        ?---+
    POST /settings/certificate/own                       ?---!
    GET /audit                                           ?-+++
    GET /help                                            +++++
    GET /help/tasks/patch                                +++++
    GET /nodes/node-2/remove                             ?---+
    POST /nodes/node-2/remove                            ?---!
    GET /tokens/1/revoke                                 ?---+
    POST /tokens/1/revoke                                ?---!
    GET /tools                                           ?++++
    GET /tools.js                                        ?++++
    POST /tools/backup                                   ?---!
    POST /tools/bundle                                   ?!!!!
    GET /tools/drills/1                                  ?++++
    GET /tools/drill                                     ?---+
    POST /tools/drill                                    ?---!
    POST /tools/drill/advance                            ?---!
    GET /page.css                                        +++++
    GET /page.js                                         +++++
    GET /icon.svg                                        +++++
    GET /api/v1/status                                   ?++++
    GET /api/v1/stats                                    ?++++
    GET /api/v1/events                                   ?++++
    GET /api/v1/sessions                                 ?++++
    GET /api/v1/whereis?client=10.0.7.21                 ?++++
    GET /api/v1/explain                                  ?++++
    GET /api/v1/failovers                                ?++++
    GET /api/v1/configuration                            ?++++
    GET /api/v1/authorities                              ?++++
    GET /api/v1/users                                    ?---+
    GET /api/v1/tokens                                   ?---+
";

type Headers<'a> = &'a [(&'a str, &'a str)];

const HERE: &str = "10.0.0.1:8404";
const ORIGIN: (&str, &str) = ("origin", "https://10.0.0.1:8404");

fn port(anonymous: bool) -> Ingress {
    Ingress::Port {
        from: here(1),
        open: false,
        anonymous,
        tls: true,
    }
}

fn tunnel(agent: &MockAgent, access: Access) -> Ingress {
    Ingress::Tunnel {
        visitor: agent.visitor("alice", access),
        from: None,
        session: "secret".to_owned(),
    }
}

fn request(method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> Request<Bytes> {
    let mut request = Request::builder()
        .method(method)
        .uri(path)
        .header("host", HERE);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request
        .body(Bytes::copy_from_slice(body.as_bytes()))
        .unwrap()
}

async fn fetch(site: &Site, path: &str, headers: Headers<'_>, via: Ingress) -> HttpResponse {
    site.handle(request("GET", path, headers, ""), via).await
}

async fn text_of(answer: HttpResponse) -> String {
    let body = answer.into_body().collect().await.unwrap().to_bytes();
    String::from_utf8(body.to_vec()).unwrap()
}

#[tokio::test]
async fn each_route_requires_the_expected_role() {
    let agent = MockAgent::new();
    let site = Site::new(agent.clone());
    site.set_manual(help::manual());
    let lines: Vec<&str> = CELLS
        .lines()
        .map(str::trim)
        .filter(|l| !l.is_empty())
        .collect();
    assert_eq!(lines.len(), TABLE.len(), "one line per route");
    for line in lines {
        let (route, cells) = line.rsplit_once(' ').unwrap();
        let (method, path) = route.trim().split_once(' ').unwrap();
        let ingresses = [
            port(false),
            port(true),
            tunnel(&agent, Access::Viewer),
            tunnel(&agent, Access::Operator),
            tunnel(&agent, Access::Admin),
        ];
        for (via, cell) in ingresses.into_iter().zip(cells.chars()) {
            let answer = site
                .handle(request(method, path, &[], ""), via.clone())
                .await;
            let found = match answer.status().as_u16() {
                200 | 303 => '+',
                401 | 429 => '?',
                403 if method == "POST" && cell == '!' => '!',
                // Links work only on the web port.
                403 if path.starts_with("/enter") => '?',
                403 => '-',
                other => panic!("{line} for {via:?}: {other}"),
            };
            assert_eq!(found, cell, "{line} for {via:?}");
            assert!(answer.headers().contains_key(CONTENT_SECURITY_POLICY));
        }
    }
}

#[tokio::test]
async fn a_change_needs_a_csrf_token_and_the_same_origin() {
    let agent = MockAgent::new();
    let site = Site::new(agent.clone());
    let link = site.link(agent.visitor("alice", Access::Operator)).unwrap();
    let entered = fetch(&site, &link, &[], port(false)).await;
    let cookie = entered.headers()[SET_COOKIE].to_str().unwrap().to_owned();
    for part in [
        "HttpOnly",
        "SameSite=Strict",
        "; Secure",
        "Path=/",
        "ha-agent-8404=",
    ] {
        assert!(cookie.contains(part), "{part}: {cookie}");
    }
    let cookie = cookie.split(';').next().unwrap();
    let page = "/change?do=drain&target=ts%2Fprimary-1";
    let page = fetch(&site, page, &[("cookie", cookie)], port(false)).await;
    let page = text_of(page).await;
    let (_, token) = page.split_once("name=\"token\" value=\"").expect(&page);
    let token = token.split('"').next().unwrap();
    let form =
        format!("do=drain&target=ts%2Fprimary-1&token={token}&id=00&deadline=30m&reason=disks");
    let same_origin = [("cookie", cookie), ORIGIN];
    let rows: [(Headers, &str, u16); 7] = [
        (&same_origin, "do=drain&target=ts%2Fprimary-1", 403),
        (&same_origin, &form.replace(token, "guess"), 403),
        (
            &[("cookie", cookie), ("origin", "https://evil.example")],
            &form,
            403,
        ),
        (&[("cookie", cookie), ("origin", "null")], &form, 403),
        (&[("cookie", cookie)], &form, 403),
        (&[("cookie", "ha-agent-8404=guess"), ORIGIN], &form, 401),
        (&same_origin, &form, 303),
    ];
    for (headers, form, status) in rows {
        let before = agent.calls.lock().unwrap().len();
        let answer = site
            .handle(request("POST", "/change", headers, form), port(false))
            .await;
        assert_eq!(answer.status(), status, "{headers:?} {form}");
        let done = agent.calls.lock().unwrap()[before..].contains(&"SetState".to_owned());
        assert_eq!(done, status == 303, "{headers:?} {form}");
        if done {
            let next = answer.headers()[LOCATION].to_str().unwrap();
            assert!(next.starts_with("/patch/ts%2Fprimary-1?do=drain"), "{next}");
        }
    }
    // A removed user loses access on the next request, despite a valid cookie.
    agent.revoked.lock().unwrap().push("alice".to_owned());
    let still = fetch(&site, "/", &same_origin, port(false)).await;
    assert_eq!(still.status(), StatusCode::UNAUTHORIZED);
}

#[tokio::test]
async fn a_session_ends_on_sign_out_and_on_expiry() {
    let agent = MockAgent::new();
    let site = Site::new(agent.clone());
    let enter = async || {
        let link = site.link(agent.visitor("alice", Access::Viewer)).unwrap();
        let entered = fetch(&site, &link, &[], port(false)).await;
        let cookie = entered.headers()[SET_COOKIE].to_str().unwrap();
        cookie.split(';').next().unwrap().to_owned()
    };
    let status = async |cookie: &str| {
        let headers = [("cookie", cookie)];
        fetch(&site, "/", &headers, port(false)).await.status()
    };
    let (one, other) = (enter().await, enter().await);
    let token = site.sign_in.token(one.split_once('=').unwrap().1);
    let headers = [("cookie", one.as_str()), ORIGIN];
    let left = request("POST", "/leave", &headers, &format!("token={token}"));
    assert_eq!(
        site.handle(left, port(false)).await.status(),
        StatusCode::SEE_OTHER
    );
    assert_eq!(status(&one).await, StatusCode::UNAUTHORIZED);
    assert_eq!(status(&other).await, StatusCode::OK);
    agent.pass(SESSION_TTL);
    assert_eq!(status(&other).await, StatusCode::UNAUTHORIZED);
}

#[tokio::test]
async fn password_access_is_read_only() {
    let agent = MockAgent::new();
    let site = Site::new(agent);
    let get = async |path: &str, credentials: &str| {
        let basic = format!("Basic {}", STANDARD.encode(credentials));
        fetch(&site, path, &[("authorization", &basic)], port(false)).await
    };
    assert_eq!(
        get("/api/v1/status", "prometheus:right").await.status(),
        StatusCode::OK
    );
    assert_eq!(
        get("/change", "prometheus:right").await.status(),
        StatusCode::FORBIDDEN
    );
    let wrong = get("/api/v1/status", "prometheus:wrong").await;
    assert_eq!(wrong.status(), StatusCode::UNAUTHORIZED);
    assert!(wrong.headers().contains_key(WWW_AUTHENTICATE));
    let browser = fetch(&site, "/", &[("accept", "text/html")], port(false)).await;
    assert!(!browser.headers().contains_key(WWW_AUTHENTICATE));
    assert!(text_of(browser).await.contains("ha-cli ui --link"));
}

#[tokio::test]
async fn haproxy_endpoints_are_served_and_protected() {
    let agent = MockAgent::new();
    let site = Site::new(agent.clone());
    let get = async |path: &str, via: Ingress| {
        let answer = fetch(&site, path, &[("accept", "text/html")], via).await;
        (
            answer.status().as_u16(),
            answer.headers().contains_key(WWW_AUTHENTICATE),
            text_of(answer).await,
        )
    };
    for (path, words) in [
        ("/stats;csv", "# pxname,svname,"),
        ("/haproxy?stats/;csv;norefresh", "# pxname,svname,"),
        ("/metrics", "haproxy_server_status"),
        ("/stats", "Statistics Report"),
        ("/health", ""),
    ] {
        let (status, _, text) = get(path, port(true)).await;
        assert!(
            status == 200 && text.contains(words),
            "{path}: {status} {text}"
        );
        let (status, with_challenge, _) = get(path, port(false)).await;
        assert!(status == 401 && with_challenge, "{path}: {status}");
    }
    let form = "b=ts&s=primary-1&action=drain";
    let headers = [ORIGIN];
    let token = site.sign_in.token("secret");
    for (form, done) in [
        (form.to_owned(), false),
        (format!("{form}&token={token}"), true),
    ] {
        let via = tunnel(&agent, Access::Operator);
        let answer = site
            .handle(request("POST", "/stats", &headers, &form), via)
            .await;
        assert_eq!(answer.status() == StatusCode::SEE_OTHER, done, "{form}");
        assert_eq!(
            agent.calls.lock().unwrap().contains(&"SetState".to_owned()),
            done
        );
    }
}

/// `HA_PAGE_PORT=8404 cargo test -p ha-web serve_mock_cluster -- --ignored` serves a mock cluster with
/// `HA_PAGE_SERVERS` servers (default 1000). `HA_PAGE_OUTAGE=1` shows it without quorum.
#[tokio::test]
#[ignore = "serves the web UI for manual inspection until it is stopped"]
async fn serve_mock_cluster() {
    let wanted = |name: &str| std::env::var(name).ok()?.parse().ok();
    let agent = MockAgent::new();
    crate::testing::add_servers(&agent, wanted("HA_PAGE_SERVERS").unwrap_or(1000));
    if wanted("HA_PAGE_OUTAGE") == Some(1) {
        crate::testing::lose_quorum(&mut agent.status.lock().unwrap());
    }
    let port = wanted("HA_PAGE_PORT").unwrap_or(8404) as u16;
    let site = Site::new(agent.clone());
    site.set_manual(help::manual());
    let link = site.link(agent.visitor("alice", Access::Admin)).unwrap();
    println!("http://127.0.0.1:{port}{link}");
    let listener = tokio::net::TcpListener::bind(("127.0.0.1", port));
    let listener = listener.await.unwrap();
    let options = crate::ListenerOptions {
        allow: None,
        secure: None,
        plain: vec!["127.0.0.1".parse().unwrap()],
        connections: crate::ConnectionCounts::default(),
    };
    crate::serve(listener, options, site, tokio::runtime::Handle::current()).await;
}

#[tokio::test]
async fn a_thousand_servers_need_no_more_calls_than_fifty() {
    let mut calls = Vec::new();
    for servers in [50, 1000] {
        let agent = MockAgent::new();
        crate::testing::add_servers(&agent, servers);
        let page = fetch(&Site::new(agent.clone()), "/statistics", &[], port(true)).await;
        let last = format!("primary-{}", servers - 1);
        assert!(text_of(page).await.contains(&last));
        calls.push(agent.calls.lock().unwrap().len());
    }
    assert_eq!(calls[0], calls[1]);
}

#[tokio::test]
#[ignore = "bounds real time: use tests/run"]
async fn a_thousand_servers_are_drawn_in_time() {
    let agent = MockAgent::new();
    crate::testing::add_servers(&agent, 1000);
    let site = Site::new(agent);
    let mut best = std::time::Duration::MAX;
    for _ in 0..5 {
        let began = tokio::time::Instant::now();
        let page = fetch(&site, "/statistics", &[], port(true)).await;
        best = best.min(began.elapsed());
        assert!(text_of(page).await.contains("primary-999"));
    }
    println!("1000 servers in {best:?}");
    // The limit allows for a debug build on a busy machine. A tenth of it is typical.
    assert!(best < std::time::Duration::from_secs(1), "{best:?}");
}

/// The mock answers every `Apply` as one that has already succeeded.
#[tokio::test]
async fn a_repeated_apply_does_not_need_the_forgotten_secret() {
    let agent = MockAgent::new();
    let site = Site::new(agent.clone());
    let token = site.sign_in.token("secret");
    for (step, status) in [("apply", 303), ("review", 400)] {
        let form = format!("token={token}&id=1&version=1&name=chat&held=gone&step={step}");
        let post = request("POST", "/edit/webhook", &[ORIGIN], &form);
        let answer = site.handle(post, tunnel(&agent, Access::Admin)).await;
        assert_eq!(answer.status(), status, "{step}");
    }
}
