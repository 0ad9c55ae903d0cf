//! Webhooks: statuses, headers, TLS and the proxy.

use crate::http_mock::{HttpMock, response};
use crate::{TRUSTED, channel, deliver, deliver_within, listen, new_certificate, server_down};
use ha_core::model::{Destination, NotifyChannel};
use ha_notify::FailureKind::{LoginRefused, Permanent, Temporary, TooLarge};
use ha_notify::Timeouts;
use std::time::Duration;

pub fn webhook(url: &str) -> NotifyChannel {
    channel(Destination::Webhook { url: url.into() })
}

#[tokio::test]
async fn only_a_2xx_status_is_success() {
    let server = HttpMock::replying("204 No Content").await;
    let channel = webhook(&format!("{}/x?y=1", server.url));
    let sent = deliver(&server_down(), &channel, Some("key")).await;
    sent.unwrap();
    let request = &server.requests()[0];
    assert_eq!(request.line, "POST /x?y=1");
    assert!(request.headers["webhook-signature"].starts_with("v1,"));

    let server = HttpMock::start(None, |_| response("503 Service Unavailable", "busy\n")).await;
    let channel = webhook(&format!("{}/{{secret}}", server.url));
    let error = deliver(&server_down(), &channel, Some("key")).await;
    let error = error.unwrap_err().text;
    let end = "the webhook returned 503 Service Unavailable";
    assert!(error.ends_with(end), "{error}");
    let request = &server.requests()[0];
    assert_eq!(request.line, "POST /key");
    assert!(!request.headers.contains_key("webhook-signature"));

    let server = HttpMock::start(None, |_| String::new()).await;
    let error = deliver(&server_down(), &webhook(&server.url), None).await;
    assert_eq!(error.unwrap_err().kind, Temporary);
}

#[tokio::test]
async fn statuses_and_retry_after_are_classified() {
    for (head, kind, seconds) in [
        ("302 Found\r\nLocation: /elsewhere", Permanent, None),
        ("400 Bad Request", Permanent, None),
        ("401 Unauthorized", LoginRefused, None),
        ("404 Not Found", Permanent, None),
        ("408 Request Timeout", Temporary, None),
        ("413 Too Large", TooLarge, None),
        ("413 Too Large\r\nRetry-After: 5", Temporary, Some(5)),
        ("429 Too Many", Temporary, None),
        ("429 Too Many\r\nRetry-After: 120", Temporary, Some(120)),
        ("429 Too Many\r\nRetry-After: soon", Temporary, None),
        ("503 Busy\r\nRetry-After: 9999999", Temporary, Some(3600)),
        (
            "503 Busy\r\nDate: Fri, 31 Dec 1999 23:58:29 GMT\r\nRetry-After: Fri, 31 Dec 1999 23:59:59 GMT",
            Temporary,
            Some(90),
        ),
        (
            "503 Busy\r\nRetry-After: Fri, 31 Dec 1999 23:59:59 GMT",
            Temporary,
            Some(0),
        ),
    ] {
        let server = HttpMock::replying(head).await;
        let error = deliver(&server_down(), &webhook(&server.url), None).await;
        let error = error.unwrap_err();
        let expected = (kind, seconds.map(Duration::from_secs));
        assert_eq!((error.kind, error.retry_after), expected, "{head}: {error}");
        assert_eq!(server.requests().len(), 1, "{head}");
    }
}

#[tokio::test]
async fn a_silent_server_times_out() {
    let (_silent, address) = listen().await;
    let timeouts = Timeouts {
        request: Duration::from_millis(50),
        ..Timeouts::DEFAULT
    };
    let channel = webhook(&format!("http://{address}"));
    let error = deliver_within(&server_down(), &channel, None, timeouts).await;
    let expected = format!("{address}: no response within 50ms");
    assert_eq!(error.unwrap_err().text, expected);
}

#[tokio::test]
async fn a_header_carries_the_secret_but_no_line_break() {
    let server = HttpMock::start(None, |request| {
        response("403 Forbidden", &request.headers["authorization"])
    })
    .await;
    let mut channel = webhook(&server.url);
    let headers = [("Authorization", "Bearer {secret}"), ("User-Agent", "ops")];
    channel.options.headers = headers.map(|(n, v)| (n.into(), v.into())).into();
    let error = deliver(&server_down(), &channel, Some("Xq7zzK")).await;
    assert!(error.unwrap_err().text.ends_with("403 Forbidden"));
    let headers = &server.requests()[0].headers;
    assert_eq!(headers["authorization"], "Bearer Xq7zzK");
    assert_eq!(headers["user-agent"], "ops");
    assert!(!headers.contains_key("webhook-signature"));

    let error = deliver(&server_down(), &channel, Some("Xq7\r\nX-Evil: 1")).await;
    let error = error.unwrap_err();
    assert!(error.kind == Permanent && !error.text.contains("Xq7"));
    assert_eq!(server.requests().len(), 1);
}

#[tokio::test]
async fn a_proxy_tunnels_the_request_and_sees_no_secret() {
    let server = HttpMock::start(Some(&TRUSTED), |_| response("200 OK", "ok")).await;
    let proxy = HttpMock::proxy().await;
    let mut channel = webhook(&format!("{}/{{secret}}", server.url));
    channel.options.proxy = Some(proxy.url.clone());
    let sent = deliver(&server_down(), &channel, Some("Xq7zzK")).await;
    sent.unwrap();
    assert_eq!(server.requests()[0].line, "POST /Xq7zzK");
    let tunnel = &proxy.requests()[0];
    assert_eq!(tunnel.line, server.url.replace("https://", "CONNECT "));
    assert!(!format!("{tunnel:?}").contains("Xq7zzK"));

    let refusing = HttpMock::replying("403 Forbidden").await;
    channel.options.proxy = Some(refusing.url.clone());
    let error = deliver(&server_down(), &channel, Some("Xq7zzK")).await;
    let error = error.unwrap_err().text;
    assert!(
        error.contains(&refusing.url) && error.contains("403"),
        "{error}"
    );
    assert_eq!(server.requests().len(), 1);
}

#[tokio::test]
async fn an_untrusted_server_gets_no_request() {
    let server = HttpMock::start(Some(&new_certificate().0), |_| response("200 OK", "")).await;
    let error = deliver(&server_down(), &webhook(&server.url), None).await;
    let error = error.unwrap_err();
    assert!(error.text.contains("system trust store"), "{error}");
    assert!(server.requests().is_empty());
}

#[tokio::test]
async fn a_workflow_that_is_off_is_retried_and_explained() {
    let body = r#"{"error":{"code":"WorkflowTriggerIsNotEnabled","message":"S3CRET"}}"#;
    let server = HttpMock::start(None, move |_| response("400 Bad Request", body)).await;
    let channel = webhook(&format!("{}/{{secret}}", server.url));
    let secret = "powerautomate/workflows/0a1b/triggers/manual?sig=S3CRET";
    let error = deliver(&server_down(), &channel, Some(secret))
        .await
        .unwrap_err();
    assert_eq!(error.kind, Temporary);
    assert!(error.text.contains("(WorkflowTriggerIsNotEnabled): ask"));
    assert!(!error.text.contains("redacted") && !error.text.contains("S3CRET"));
}

#[tokio::test]
async fn only_the_proxy_gets_the_proxy_login() {
    let (server, proxy) = (HttpMock::replying("200 OK").await, HttpMock::proxy().await);
    let mut channel = webhook(&server.url);
    channel.options.proxy = Some(proxy.url.clone());
    channel.options.proxy_user = Some(r"SITE\ha".into());
    let sender = ha_notify::Sender {
        address: [127, 0, 0, 1].into(),
        secret: None,
        proxy_password: Some("p@ss:/ %41"),
    };
    ha_notify::send(&server_down(), &channel, sender)
        .await
        .unwrap();
    assert_eq!(
        proxy.requests()[0].headers["proxy-authorization"],
        "Basic U0lURVxoYTpwQHNzOi8gJTQx"
    );
    assert!(
        !server.requests()[0]
            .headers
            .contains_key("proxy-authorization")
    );

    let refusing = HttpMock::replying("407 Proxy Authentication Required").await;
    channel.options.proxy = Some(refusing.url.clone());
    let error = ha_notify::send(&server_down(), &channel, sender).await;
    assert_eq!(error.unwrap_err().kind, LoginRefused);
    channel.options.proxy_user = None;
    let error = deliver(&server_down(), &channel, None).await.unwrap_err();
    assert!(
        error.kind == Temporary && error.text.contains("requires a login"),
        "{error}"
    );
}

#[tokio::test]
#[ignore = "needs tinyproxy: use tests/run"]
async fn tinyproxy_accepts_the_login_and_refuses_a_wrong_password() {
    let server = HttpMock::replying("200 OK").await;
    // Tinyproxy cannot choose a free port itself.
    let (reserved, at) = listen().await;
    let port = reserved.local_addr().unwrap().port();
    let config = format!("{}/tinyproxy-{port}", env!("CARGO_TARGET_TMPDIR"));
    let text = format!("Listen 127.0.0.1\nPort {port}\nBasicAuth ha Xq7zzK\nLogLevel Critical\n");
    std::fs::write(&config, text).unwrap();
    drop(reserved);
    let Some(_running) = crate::Daemon::start("tinyproxy", &["-d", "-c", &config]) else {
        return;
    };
    for _ in 0..1500 {
        if tokio::net::TcpStream::connect(&at).await.is_ok() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let mut channel = webhook(&server.url);
    channel.options.proxy = Some(format!("http://{at}"));
    channel.options.proxy_user = Some("ha".into());
    for (password, failure) in [("Xq7zzK", None), ("Jw4yyP", Some(LoginRefused))] {
        let sender = ha_notify::Sender {
            address: [127, 0, 0, 1].into(),
            secret: None,
            proxy_password: Some(password),
        };
        let error = ha_notify::send(&server_down(), &channel, sender)
            .await
            .err();
        assert_eq!(error.as_ref().map(|e| e.kind), failure, "{error:?}");
    }
    assert_eq!(server.requests().len(), 1);
}
