//! Email with OAuth 2.0 client credentials, as Microsoft documents it for Exchange Online.

use crate::http_mock::{HttpMock, response};
use crate::smtp_mock::SmtpMock;
use crate::{TRUSTED, deliver, server_down};
use ha_core::model::{NotifyChannel, OAuthClient};
use ha_notify::FailureKind;
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const SECRET: &str = "8Q~p&w=+ Zk4";

/// Real tokens are longer than an SMTP command may be.
fn token(number: u32) -> String {
    format!("eyJ0eXAi{}.{number}", "Qk7vZ".repeat(300))
}

/// Issues numbered tokens to the client with [`SECRET`].
async fn token_endpoint(expires_in: u32) -> HttpMock {
    let mut issued = 0;
    HttpMock::start(Some(&TRUSTED), move |request| {
        assert_eq!(request.line, "POST /tenant/oauth2/v2.0/token");
        assert_eq!(
            request.headers["content-type"],
            "application/x-www-form-urlencoded"
        );
        let expected = "grant_type=client_credentials&client_id=app-1&client_secret=8Q%7Ep%26w%3D%2B+Zk4&scope=https%3A%2F%2Foutlook.office365.com%2F.default";
        if request.body != expected {
            let description = format!("AADSTS7000215: Invalid secret in {}", request.body);
            let error = json!({ "error": "invalid_client", "error_description": description });
            return response("401 Unauthorized", &error.to_string());
        }
        issued += 1;
        let token = json!({ "token_type": "Bearer", "expires_in": expires_in, "access_token": token(issued) });
        response("200 OK", &token.to_string())
    })
    .await
}

fn channel(server: &SmtpMock, endpoint: &HttpMock) -> NotifyChannel {
    let mut channel = server.channel("HA <ha@example.org>", &["ops@example.org"]);
    channel.options.oauth = Some(OAuthClient {
        token_url: format!("{}/tenant/oauth2/v2.0/token", endpoint.url),
        client_id: "app-1".into(),
        scope: "https://outlook.office365.com/.default".into(),
    });
    channel
}

#[tokio::test]
async fn a_token_is_fetched_through_the_proxy_and_cached() {
    for (expires_in, tokens) in [(3599, [1, 1]), (60, [1, 2])] {
        let (server, proxy) = (SmtpMock::replying(&[]).await, HttpMock::proxy().await);
        let endpoint = token_endpoint(expires_in).await;
        let mut channel = channel(&server, &endpoint);
        channel.options.proxy = Some(proxy.url.clone());
        for _ in tokens {
            let sent = deliver(&server_down(), &channel, Some(SECRET)).await;
            sent.unwrap();
        }
        let logins: Vec<_> = server.mails().into_iter().map(|m| m.login).collect();
        let login = |n| format!("user=ha@example.org\x01auth=Bearer {}\x01\x01", token(n));
        assert_eq!(logins, tokens.map(login));
        assert_eq!(proxy.requests().len(), tokens[1] as usize);
    }
}

#[tokio::test]
async fn a_wrong_secret_is_a_refused_login_and_is_redacted() {
    let (server, endpoint) = (SmtpMock::replying(&[]).await, token_endpoint(3599).await);
    let channel = channel(&server, &endpoint);
    // The cached token of the right secret must not hide the wrong one.
    let sent = deliver(&server_down(), &channel, Some(SECRET)).await;
    sent.unwrap();
    let error = deliver(&server_down(), &channel, Some("Zz9~Kq&Wv2xx")).await;
    let error = error.unwrap_err();
    assert_eq!(error.kind, FailureKind::LoginRefused);
    for part in ["invalid_client AADSTS7000215", "client_secret=[redacted]&"] {
        assert!(error.text.contains(part), "{error}");
    }
}

#[tokio::test]
async fn a_refused_token_is_replaced_once_and_is_redacted() {
    let refuses = Arc::new(AtomicBool::new(false));
    let switch = refuses.clone();
    let server = SmtpMock::start(Duration::ZERO, move |line| {
        let token = line.split_once("Bearer ")?.1;
        let reply = format!("535 5.7.3 Authentication unsuccessful ({})", &token[..200]);
        refuses.load(Ordering::Relaxed).then_some(reply)
    })
    .await;
    let endpoint = token_endpoint(3599).await;
    let channel = channel(&server, &endpoint);
    let sent = deliver(&server_down(), &channel, Some(SECRET)).await;
    sent.unwrap();
    switch.store(true, Ordering::Relaxed);
    for (kind, tokens) in [(FailureKind::Temporary, 1), (FailureKind::LoginRefused, 2)] {
        let error = deliver(&server_down(), &channel, Some(SECRET)).await;
        let error = error.unwrap_err();
        assert_eq!((error.kind, endpoint.requests().len()), (kind, tokens));
        assert!(error.text.ends_with("unsuccessful ([redacted])"), "{error}");
    }
}
