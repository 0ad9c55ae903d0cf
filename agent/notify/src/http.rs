//! Sends one HTTP POST, directly or through a proxy, and classifies the response.

use crate::outcome::{DeliveryError, FailureKind};
use crate::proxy::{HttpProxy, login_error};
use crate::timeouts::within;
use crate::tls::{self, Trust};
use std::io::Read as _;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};
use ureq::http::header::{DATE, RETRY_AFTER};
use ureq::http::{HeaderMap, Request, StatusCode, Uri};
use ureq::tls::{Certificate, RootCerts, TlsConfig};
use ureq::{Agent, Proxy};

/// The maximum number of bytes read from a response body. An access token takes a few KiB.
pub const RESPONSE_MAX: usize = 16 << 10;
/// A wrong `Retry-After` must not silence a channel for longer than this.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);

/// An `http://` or `https://` URL without credentials. It may contain a secret, so it is not
/// printable.
#[derive(Clone)]
pub(crate) struct Url(Uri);

impl Url {
    pub(crate) fn parse(text: &str) -> Result<Url, DeliveryError> {
        let uri = text.parse::<Uri>().ok().filter(|uri| {
            matches!(uri.scheme_str(), Some("http" | "https"))
                && uri.authority().is_some_and(|a| !a.as_str().contains('@'))
        });
        uri.map(Url).ok_or_else(|| {
            DeliveryError::permanent(
                "invalid URL: use http:// or https://, without a user name or password",
            )
        })
    }

    pub(crate) fn host(&self) -> &str {
        self.0.host().unwrap_or_default()
    }

    pub(crate) fn host_and_port(&self) -> String {
        let default = if self.is_https() { 443 } else { 80 };
        format!("{}:{}", self.host(), self.0.port_u16().unwrap_or(default))
    }

    fn is_https(&self) -> bool {
        self.0.scheme_str() == Some("https")
    }
}

/// What to do with the body of a successful response.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Body {
    Read,
    /// A body that stalls cannot turn a delivery into a timeout.
    Ignore,
}

pub(crate) struct Response {
    pub status: StatusCode,
    retry_after: Option<Duration>,
    /// At most [`RESPONSE_MAX`] bytes.
    pub body: String,
}

impl Response {
    /// Returns the error for a status other than 2xx, classified by RFC 9110.
    pub(crate) fn error(&self, text: String) -> DeliveryError {
        let kind = match self.status.as_u16() {
            408 | 425 | 429 | 500.. => FailureKind::Temporary,
            // Section 15.5.14: `Retry-After` says that the condition is temporary.
            413 if self.retry_after.is_some() => FailureKind::Temporary,
            413 => FailureKind::TooLarge,
            401 | 403 | 407 => FailureKind::LoginRefused,
            _ => FailureKind::Permanent,
        };
        DeliveryError {
            kind,
            retry_after: self.retry_after,
            text,
        }
    }
}

/// Returns the response, whatever its status. Redirects are not followed, because they would pass
/// secrets on to another server.
pub(crate) async fn post(
    url: &Url,
    headers: HeaderMap,
    body: String,
    on_success: Body,
    proxy: Option<HttpProxy<'_>>,
    timeout: Duration,
) -> Result<Response, DeliveryError> {
    let mut request = Request::new(body);
    *request.method_mut() = ureq::http::Method::POST;
    *request.uri_mut() = url.0.clone();
    *request.headers_mut() = headers;
    let (is_https, route) = (url.is_https(), proxy.map(HttpProxy::build).transpose()?);
    let (sender, response) = tokio::sync::oneshot::channel();
    let untrusted = Arc::new(OnceLock::new());
    let first_error = untrusted.clone();
    let exchange = move || {
        let agent = |trust: &Trust| agent(is_https, trust, route.clone(), timeout);
        let response = agent(&Trust::Store)?.run(request.clone()).or_else(|error| {
            if let Some(refusal) = login_error(&error, route.as_ref()) {
                return Err(refusal);
            }
            let next = Trust::after(&error);
            let error = describe(error, timeout);
            let Some(trust) = next else { return Err(error) };
            let error = first_error.get_or_init(|| error);
            agent(&trust)?.run(request).map_err(|second| match second {
                ureq::Error::Timeout(_) => error.clone(),
                other if tls::is_unspecific(&other) => error.clone(),
                other => describe(other, timeout),
            })
        });
        response.map(|response| read(response, on_success))
    };
    // The client blocks. Unlike tokio's blocking pool, a detached thread does not delay shutdown.
    let thread = std::thread::Builder::new().name("ha-notify".to_owned());
    let started = thread.spawn(move || drop(sender.send(exchange())));
    started.map_err(|e| DeliveryError::temporary(format!("cannot start a thread: {e}")))?;
    let stopped = |_| DeliveryError::temporary("the HTTP client stopped unexpectedly");
    let response = within(timeout, response).await;
    // Without internet access, Windows can search for the issuer until the time is up.
    let response = response.map_err(|late| untrusted.get().cloned().unwrap_or(late));
    let response = response.and_then(|received| received.map_err(stopped)?);
    response.map_err(|error| match proxy {
        Some(proxy) => error.context(format_args!("through proxy {}", proxy.url)),
        None => error,
    })
}

fn agent(
    is_https: bool,
    trust: &Trust,
    proxy: Option<Proxy>,
    timeout: Duration,
) -> Result<Agent, DeliveryError> {
    let roots = match trust {
        Trust::Store => {
            let roots = if is_https { tls::roots()? } else { Vec::new() };
            let roots = roots.iter().map(|c| Certificate::from_der(c).to_owned());
            RootCerts::new_with_certs(&roots.collect::<Vec<_>>())
        }
        Trust::Platform(_) => RootCerts::PlatformVerifier,
    };
    let tls = TlsConfig::builder()
        .unversioned_rustls_crypto_provider(ha_certificates::crypto_provider())
        .root_certs(roots)
        .build();
    let config = Agent::config_builder()
        // `None` also overrides `HTTPS_PROXY`, so that every node takes the same route.
        .proxy(proxy)
        .tls_config(tls)
        .timeout_global(Some(timeout))
        .max_redirects(0)
        .http_status_as_error(false)
        .user_agent(concat!("ha-agent/", env!("CARGO_PKG_VERSION")));
    Ok(config.build().new_agent())
}

fn describe(error: ureq::Error, timeout: Duration) -> DeliveryError {
    match error {
        ureq::Error::Timeout(_) => DeliveryError::no_response(timeout),
        ureq::Error::Rustls(error) => tls::handshake_error(&error),
        ureq::Error::Io(error) => match error.get_ref().and_then(|e| e.downcast_ref()) {
            Some(error) => tls::handshake_error(error),
            None => DeliveryError::temporary(error.to_string()),
        },
        other => DeliveryError::temporary(other.to_string()),
    }
}

fn read(response: ureq::http::Response<ureq::Body>, on_success: Body) -> Response {
    let (head, body) = response.into_parts();
    let mut bytes = Vec::new();
    if !head.status.is_success() || on_success == Body::Read {
        // The status decides, even if the body is cut off.
        let mut body = body.into_reader().take(RESPONSE_MAX as u64);
        let _ = body.read_to_end(&mut bytes);
    }
    Response {
        status: head.status,
        retry_after: retry_after(&head.headers),
        body: String::from_utf8_lossy(&bytes).into_owned(),
    }
}

/// Reads seconds or a date. A date counts from the response's `Date`, because clocks may differ.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name| headers.get(name)?.to_str().ok();
    let date = |text| httpdate::parse_http_date(text).ok();
    let value = text(RETRY_AFTER)?.trim();
    let delay = match value.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => {
            #[allow(
                clippy::disallowed_methods,
                reason = "the date is the receiver's wall clock"
            )]
            let now = text(DATE).and_then(date).unwrap_or_else(SystemTime::now);
            date(value)?.duration_since(now).unwrap_or_default()
        }
    };
    Some(delay.min(RETRY_AFTER_MAX))
}
