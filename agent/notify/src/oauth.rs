//! Gets and caches access tokens with the OAuth 2.0 client credentials grant (RFC 6749, section
//! 4.4).

use crate::http::{self, Body, Response, Url};
use crate::outcome::{DeliveryError, FailureKind};
use crate::proxy::HttpProxy;
use crate::redact::redact;
use ha_core::base::sync::lock;
use ha_core::model::OAuthClient;
use ring::digest::{SHA256, digest};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::Instant;
use ureq::http::header::{ACCEPT, CONTENT_TYPE};
use ureq::http::{HeaderMap, HeaderValue};
use zeroize::Zeroizing;

/// A cached token must outlast the SMTP session up to the login.
const EXPIRY_MARGIN: Duration = Duration::from_secs(300);
const LIFETIME_MAX: Duration = Duration::from_secs(24 * 3600);

/// Tokens and their expiry, by the digest of the request. A changed secret therefore gets a new
/// token.
type Cache = BTreeMap<Vec<u8>, (Zeroizing<String>, Instant)>;

pub(crate) struct Token {
    pub value: Zeroizing<String>,
    pub is_cached: bool,
    key: Vec<u8>,
}

impl Token {
    /// Removes a token that the mail server has refused from the cache.
    pub(crate) fn forget(&self) {
        cache().remove(&self.key);
    }
}

fn cache() -> MutexGuard<'static, Cache> {
    static CACHE: Mutex<Cache> = Mutex::new(BTreeMap::new());
    let mut cache = lock(&CACHE);
    cache.retain(|_, (_, expiry)| Instant::now() < *expiry);
    cache
}

pub(crate) async fn token(
    client: &OAuthClient,
    secret: &str,
    proxy: Option<HttpProxy<'_>>,
    timeout: Duration,
) -> Result<Token, DeliveryError> {
    let form = form_urlencoded::Serializer::new(String::new())
        .append_pair("grant_type", "client_credentials")
        .append_pair("client_id", &client.client_id)
        .append_pair("client_secret", secret)
        .append_pair("scope", &client.scope)
        .finish();
    let request = Zeroizing::new(format!("{} {form}", client.token_url));
    let key = digest(&SHA256, request.as_bytes()).as_ref().to_vec();
    let cached = cache().get(&key).map(|(value, _)| value.clone());
    let is_cached = cached.is_some();
    let value = match cached {
        Some(value) => value,
        None => {
            let url = Url::parse(&client.token_url)?;
            let requested = Instant::now();
            let response = http::post(&url, headers(), form, Body::Read, proxy, timeout).await;
            let (value, lifetime) =
                response.and_then(|r| read_token(&r)).map_err(|mut error| {
                    let encoded = form_urlencoded::byte_serialize(secret.as_bytes());
                    let encoded = Zeroizing::new(String::from_iter(encoded));
                    error.text = redact(&error.text, &[secret, encoded.as_str()]);
                    error.context(format_args!("OAuth token endpoint {}", url.host_and_port()))
                })?;
            let expiry = requested + lifetime.saturating_sub(EXPIRY_MARGIN);
            cache().insert(key.clone(), (value.clone(), expiry));
            value
        }
    };
    Ok(Token {
        value,
        is_cached,
        key,
    })
}

fn headers() -> HeaderMap {
    let all = [
        (CONTENT_TYPE, "application/x-www-form-urlencoded"),
        (ACCEPT, "application/json"),
    ];
    let all = all.map(|(name, value)| (name, HeaderValue::from_static(value)));
    all.into_iter().collect()
}

/// Returns the token and its lifetime. Errors never quote the whole body, which may hold a token.
fn read_token(response: &Response) -> Result<(Zeroizing<String>, Duration), DeliveryError> {
    let json: Value = serde_json::from_str(&response.body).unwrap_or_default();
    let field = |name: &str| json[name].as_str().unwrap_or_default();
    let status = response.status;
    if !status.is_success() {
        let reply = format!("{status} {} {}", field("error"), field("error_description"));
        // Section 5.2 uses both statuses for a wrong client, secret or scope.
        return Err(match status.as_u16() {
            400 | 401 => DeliveryError::new(
                FailureKind::LoginRefused,
                format!(
                    "no token was issued (check the tenant, the application ID, and the value and expiry of the client secret): {reply}"
                ),
            ),
            _ => response.error(reply),
        });
    }
    let token = field("access_token");
    if token.is_empty() || !token.bytes().all(|b| b.is_ascii_graphic()) {
        return Err(DeliveryError::temporary(
            "the response has no valid `access_token`: check `oauth.token_url`",
        ));
    }
    // Microsoft's v1.0 endpoint sends the number as a string. Without it, nothing is cached.
    let seconds = json["expires_in"].as_u64();
    let seconds = seconds.or_else(|| field("expires_in").parse().ok());
    let lifetime = Duration::from_secs(seconds.unwrap_or(0)).min(LIFETIME_MAX);
    Ok((Zeroizing::new(token.to_owned()), lifetime))
}
