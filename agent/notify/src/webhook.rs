//! Posts a notification to a webhook. A secret that is not sent as a token signs the request, as
//! specified by <https://www.standardwebhooks.com>.

use crate::format;
use crate::http::{self, Body, Url};
use crate::message::Message;
use crate::outcome::{DeliveryError, FailureKind};
use crate::proxy::HttpProxy;
use crate::redact::redact;
use crate::timeouts::Timeouts;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ha_core::model::{ChannelOptions, WebhookFormat};
use ring::hmac;
use std::time::Duration;
use tokio::time::Instant;
use ureq::http::{HeaderMap, HeaderName, HeaderValue};

/// The placeholder for the secret in a URL or a header.
pub const SECRET: &str = "{secret}";
/// The prefix of a base64 signing key in the Standard Webhooks format.
const KEY: &str = "whsec_";
/// The error code of Power Automate for a workflow that is turned off or suspended.
const WORKFLOW_OFF_CODE: &str = "WorkflowTriggerIsNotEnabled";
const WORKFLOW_OFF: &str = "the workflow is turned off (WorkflowTriggerIsNotEnabled): ask its owner to turn it on in the Workflows app of Teams or in Power Automate";
/// The pause before a request is repeated within one attempt, unless `Retry-After` gives one.
const PAUSE: Duration = Duration::from_secs(20);
const PAUSE_MIN: Duration = Duration::from_secs(1);

pub fn is_url(url: &str) -> bool {
    Url::parse(&url.replace(SECRET, "x")).is_ok()
}

pub(crate) async fn send(
    message: &Message,
    template: &str,
    options: &ChannelOptions,
    secret: Option<&str>,
    proxy: Option<HttpProxy<'_>>,
    timeouts: Timeouts,
) -> Result<(), DeliveryError> {
    let is_token = template.contains(SECRET)
        || options.headers.values().any(|value| value.contains(SECRET))
        || options.format == WebhookFormat::PagerDuty;
    if is_token && secret.is_none() {
        return Err(DeliveryError::permanent(
            "the webhook needs a token, but the channel has no `secret`: add one in cluster.toml",
        ));
    }
    let (token, signing_key) = (secret.unwrap_or_default(), secret.filter(|_| !is_token));
    let url = Url::parse(&template.replace(SECRET, token)).map_err(|e| e.context("webhook"))?;
    // A host that the configuration does not spell out is part of the secret.
    let receiver = match template.contains(url.host()) {
        true => url.host_and_port(),
        false => "webhook".to_owned(),
    };
    let deadline = Instant::now() + timeouts.session;
    let bodies = format::bodies(message, options.format, token);
    for (sent, body) in bodies.iter().enumerate() {
        let headers = headers(message, body, options, token, signing_key)?;
        while let Err(error) = post(&url, &headers, body, token, proxy, timeouts).await {
            // A new attempt would start with the first body, and might hit the receiver's rate
            // limit at the same place for ever.
            let next = Instant::now() + error.retry_after.unwrap_or(PAUSE).max(PAUSE_MIN);
            if sent == 0 || error.kind != FailureKind::Temporary || next > deadline {
                return Err(error.context(receiver));
            }
            tokio::time::sleep_until(next).await;
        }
        if sent + 1 < bodies.len() && Instant::now() > deadline {
            let (all, session) = (bodies.len(), timeouts.session);
            let text = format!("{all} requests take longer than {session:?}");
            return Err(DeliveryError::new(FailureKind::TooLarge, text));
        }
    }
    Ok(())
}

async fn post(
    url: &Url,
    headers: &HeaderMap,
    body: &str,
    token: &str,
    proxy: Option<HttpProxy<'_>>,
    timeouts: Timeouts,
) -> Result<(), DeliveryError> {
    let (headers, body) = (headers.clone(), body.to_owned());
    let response = http::post(url, headers, body, Body::Ignore, proxy, timeouts.request).await;
    // An error of TLS or of the HTTP client can quote a part of the URL.
    let response = response.map_err(|error| DeliveryError {
        text: redact(&error.text, &[token]),
        ..error
    })?;
    let status = response.status;
    if status.is_success() {
        return Ok(());
    }
    // The status is 400, but the same request succeeds once the workflow is on again.
    let reply: serde_json::Value = serde_json::from_str(&response.body).unwrap_or_default();
    if reply["error"]["code"] == WORKFLOW_OFF_CODE {
        return Err(DeliveryError::temporary(WORKFLOW_OFF));
    }
    // The body is not quoted, because it may repeat the secret in any encoding.
    Err(response.error(format!("the webhook returned {status}")))
}

fn headers(
    message: &Message,
    body: &str,
    options: &ChannelOptions,
    token: &str,
    signing_key: Option<&str>,
) -> Result<HeaderMap, DeliveryError> {
    let seconds = (message.at.0 / 1000).to_string();
    let mut all = vec![
        ("content-type", "application/json".to_owned()),
        ("webhook-id", message.id.clone()),
        ("webhook-timestamp", seconds.clone()),
    ];
    if let Some(key) = signing_key {
        let signed = signature(key, &message.id, &seconds, body)?;
        all.push(("webhook-signature", signed));
    }
    let custom = options.headers.iter();
    all.extend(custom.map(|(name, value)| (name.as_str(), value.replace(SECRET, token))));
    let mut headers = HeaderMap::new();
    for (name, value) in all {
        let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::try_from(value))
        else {
            return Err(DeliveryError::permanent(format!(
                "header {name} is invalid: remove line breaks and control characters from it and from the secret"
            )));
        };
        headers.insert(name, value);
    }
    Ok(headers)
}

fn signature(key: &str, id: &str, seconds: &str, body: &str) -> Result<String, DeliveryError> {
    let key = match key.strip_prefix(KEY) {
        None => key.as_bytes().to_vec(),
        Some(text) => STANDARD
            .decode(text)
            .map_err(|_| DeliveryError::permanent(format!("the secret starts with {KEY}, but the rest is not valid base64: set the secret again")))?,
    };
    let key = hmac::Key::new(hmac::HMAC_SHA256, &key);
    let signed = hmac::sign(&key, format!("{id}.{seconds}.{body}").as_bytes());
    Ok(format!("v1,{}", STANDARD.encode(signed)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Uses the test vector of the reference libraries.
    #[test]
    fn the_signature_matches_the_reference() {
        let signed = signature(
            "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw",
            "msg_p5jXN8AQM9LWM0D4loKWxJek",
            "1614265330",
            "{\"test\": 2432232314}",
        );
        let known = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=";
        assert_eq!(signed.unwrap(), known);
    }

    #[test]
    fn a_url_must_be_http_without_credentials() {
        for (url, good) in [
            ("https://hooks.example.org/a/{secret}?b=c", true),
            ("http://127.0.0.1:8080", true),
            ("https://[fd00::5]:8443/x", true),
            ("ftp://example.org", false),
            ("example.org/x", false),
            ("https://user:word@example.org/", false),
            ("https://", false),
        ] {
            assert_eq!(is_url(url), good, "{url}");
        }
    }
}
