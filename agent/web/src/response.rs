//! Builds HTTP responses with the security headers of the web UI.

use bytes::Bytes;
use http::header::{
    CACHE_CONTROL, CONTENT_TYPE, HeaderName, HeaderValue, LOCATION, REFERRER_POLICY,
    WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS, X_FRAME_OPTIONS,
};
use http::{Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use maud::Html;
use serde::Serialize;
use std::convert::Infallible;
use tonic::{Code, Status};

/// A response body, buffered or streamed.
pub type Body = UnsyncBoxBody<Bytes, Infallible>;
pub type HttpResponse = Response<Body>;

const HTML: &str = "text/html; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";

/// Headers for every response. The referrer policy is not `no-referrer`, because browsers would
/// then submit forms with `Origin: null`. The status icon is a `data:` URL, because it must change
/// when no node answers.
const SECURITY_HEADERS: [(HeaderName, &str); 6] = [
    (
        HeaderName::from_static("content-security-policy"),
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (X_FRAME_OPTIONS, "DENY"),
    (REFERRER_POLICY, "same-origin"),
    (
        HeaderName::from_static("cross-origin-opener-policy"),
        "same-origin",
    ),
    (
        HeaderName::from_static("cross-origin-resource-policy"),
        "same-origin",
    ),
];

/// Builds a response that must not be cached.
pub fn build(status: StatusCode, kind: &'static str, body: Body) -> HttpResponse {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    with_security_headers(response)
}

pub fn with_security_headers(mut response: HttpResponse) -> HttpResponse {
    for (name, value) in SECURITY_HEADERS {
        let value = HeaderValue::from_static(value);
        response.headers_mut().insert(name, value);
    }
    response
}

pub fn full_body(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).boxed_unsync()
}

pub fn page(status: StatusCode, markup: Html) -> HttpResponse {
    build(status, HTML, full_body(markup.into_string()))
}

/// Builds a one-line plain text response.
pub fn text(status: StatusCode, message: &str) -> HttpResponse {
    build(status, TEXT, full_body(format!("{message}\n")))
}

/// Builds a JSON response in the format of `ha-cli --output json`.
pub fn json(status: StatusCode, value: &impl Serialize) -> HttpResponse {
    match serde_json::to_vec(value) {
        Ok(bytes) => build(status, "application/json", full_body(bytes)),
        Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
    }
}

/// Builds a cacheable response for a static file, whose URL changes with its content.
pub fn asset(kind: &'static str, bytes: &'static str) -> HttpResponse {
    let mut response = build(StatusCode::OK, kind, full_body(bytes));
    let kept = HeaderValue::from_static("max-age=31536000, immutable");
    response.headers_mut().insert(CACHE_CONTROL, kept);
    response
}

/// Builds a redirect that the browser follows with GET.
pub fn see_other(location: &str) -> HttpResponse {
    let mut response = text(StatusCode::SEE_OTHER, location);
    if let Ok(location) = HeaderValue::from_str(location) {
        response.headers_mut().insert(LOCATION, location);
    }
    response
}

/// Returns `target` if it is a page of this site, and otherwise the first page. Browsers read `//`
/// and `/\` as the beginning of a host name, and ignore tabs between the two characters.
pub fn local_path(target: &str) -> &str {
    let is_local = matches!(target.as_bytes(), [b'/', b'a'..=b'z' | b'?', ..]);
    if is_local && target.bytes().all(|byte| byte.is_ascii_graphic()) {
        target
    } else {
        "/"
    }
}

/// Adds a basic authentication challenge.
pub fn with_challenge(mut response: HttpResponse) -> HttpResponse {
    let basic = HeaderValue::from_static("Basic realm=\"ha-agent\", charset=\"UTF-8\"");
    response.headers_mut().insert(WWW_AUTHENTICATE, basic);
    response
}

/// Returns the HTTP status that matches an API error.
pub fn status_of(error: &Status) -> StatusCode {
    match error.code() {
        Code::InvalidArgument => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::FailedPrecondition | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
