//! The local HTTP tunnel behind `ha-cli ui`, which forwards one browser's requests to the agents.
//!
//! ```text
//!   browser --link (once), then cookie--> Gate --`Page` RPC, as the user--> any agent
//! ```
//!
//! Other local users and web pages can reach the port too, but have neither the link nor the
//! cookie. Requests with another `Host` header are refused, which prevents DNS rebinding.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use ha_core::base::sync::lock;
use ha_core::state::trust::Digest;
use ha_proto::control::{PageHeader, PagePiece, PageRequest};
use http::header::{
    CACHE_CONTROL, CONTENT_TYPE, COOKIE, HOST, HeaderName, HeaderValue, REFRESH, SET_COOKIE,
};
use http::request::Parts;
use http::{Method, Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_stream::StreamExt as _;
use tonic::Status;

use crate::client::Cluster;
use crate::exit::Failure;

/// Request headers that are forwarded to the agent.
const HEADERS: [&str; 5] = ["accept", "content-type", "host", "last-event-id", "origin"];
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum request body, in bytes.
const BODY_MAX: usize = 64 << 10;
/// Maximum concurrent connections; a browser opens six.
const CONNECTIONS_MAX: usize = 64;
const COOKIE_NAME: &str = "ha-ui";

type Body = UnsyncBoxBody<Bytes, Status>;

/// Controls that the tunnel adds to each page, and whose requests it answers itself.
pub trait Panel: Send + Sync {
    /// The HTML that follows each page.
    fn html(&self) -> &'static str;
    /// Returns `None` for a request that is meant for the agents.
    fn answer(&self, head: &Parts) -> Option<Reply>;
}

/// A response that does not come from an agent.
pub struct Reply {
    pub status: StatusCode,
    pub content_type: &'static str,
    pub body: String,
}

/// Authenticates requests to the tunnel.
pub struct Gate {
    /// The accepted `Host` headers.
    hosts: [String; 2],
    secrets: Mutex<Secrets>,
    panel: Option<Box<dyn Panel>>,
}

struct Secrets {
    /// `None` once the link was used.
    link: Option<Digest>,
    /// `None` once the user has signed out.
    session: Option<String>,
}

/// The result of authenticating a request.
#[derive(Debug, PartialEq, Eq)]
enum Admission {
    /// Forward the request in this session.
    Forward(String),
    /// The link was valid: set this session's cookie.
    SignIn(String),
    Refused(&'static str),
}

impl Gate {
    /// Returns a gate for the local address `at`, and its sign-in link.
    pub fn new(at: SocketAddr) -> Result<(Gate, String), Failure> {
        let secret = || {
            let random = ha_trust::random::<32>();
            let random = random.map_err(Failure::unexpected)?;
            Ok::<_, Failure>(Digest(random).to_string())
        };
        let (link, session) = (secret()?, secret()?);
        let gate = Gate {
            hosts: [at.to_string(), format!("localhost:{}", at.port())],
            secrets: Mutex::new(Secrets {
                link: Some(ha_trust::digest(link.as_bytes())),
                session: Some(session),
            }),
            panel: None,
        };
        Ok((gate, format!("http://{at}/open/{link}")))
    }

    /// Adds the demo's panel. The link then works repeatedly, because only a new demo prints one.
    pub fn with_panel(self, panel: impl Panel + 'static) -> Gate {
        let panel: Option<Box<dyn Panel>> = Some(Box::new(panel));
        Gate { panel, ..self }
    }

    /// The response if no agent answers. It keeps the panel, which can start them again.
    fn no_agent(&self, message: &str) -> Response<Body> {
        const PAGE: &str = "<!DOCTYPE html><title>ha-agent</title><meta http-equiv=\"refresh\" content=\"3\"><p>No agent answers. If all servers are off, power one on.</p>";
        match &self.panel {
            None => text_response(StatusCode::BAD_GATEWAY, message),
            Some(panel) => own_response(Reply {
                status: StatusCode::BAD_GATEWAY,
                content_type: "text/html; charset=utf-8",
                body: format!("{PAGE}{}", panel.html()),
            }),
        }
    }

    fn secrets(&self) -> MutexGuard<'_, Secrets> {
        lock(&self.secrets)
    }

    fn admit(&self, head: &Parts) -> Admission {
        let host = head.headers.get(HOST).and_then(|h| h.to_str().ok());
        if !host.is_some_and(|host| self.hosts.iter().any(|own| own == host)) {
            return Admission::Refused(
                "Wrong host name. Use the address that `ha-cli ui` printed.",
            );
        }
        let mut secrets = self.secrets();
        let Some(session) = secrets.session.clone() else {
            return Admission::Refused("You have signed out. Run `ha-cli ui` again to sign in.");
        };
        if let Some(link) = head.uri.path().strip_prefix("/open/") {
            let shown = Some(ha_trust::digest(link.as_bytes()));
            if head.method == Method::GET && secrets.link.is_some() && secrets.link == shown {
                secrets.link.take_if(|_| self.panel.is_none());
                return Admission::SignIn(session);
            }
            return Admission::Refused(
                "This link is invalid or was already used. Restart `ha-cli ui` for a new one.",
            );
        }
        // Compare digests, so that timing reveals nothing about the secret.
        let wanted = ha_trust::digest(session.as_bytes());
        let cookies = head
            .headers
            .get_all(COOKIE)
            .iter()
            .filter_map(|v| v.to_str().ok());
        let mut pairs = cookies
            .flat_map(|v| v.split(';'))
            .filter_map(|p| p.trim().split_once('='));
        if pairs.any(|(name, value)| {
            name == COOKIE_NAME && ha_trust::digest(value.as_bytes()) == wanted
        }) {
            Admission::Forward(session)
        } else {
            Admission::Refused(
                "Not signed in. Open the link that `ha-cli ui` printed in this browser.",
            )
        }
    }
}

/// Serves requests until the future is dropped.
pub async fn serve(listener: TcpListener, gate: Gate, cluster: Cluster) {
    let (gate, cluster) = (Arc::new(gate), Arc::new(Mutex::new(cluster)));
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            Some(_) = connections.join_next() => {}
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => {
                let Ok((stream, _)) = accepted else {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                };
                let (gate, cluster) = (gate.clone(), cluster.clone());
                let answers = service_fn(move |request| answer(gate.clone(), cluster.clone(), request));
                connections.spawn(async move {
                    // Browsers disconnect at any time, so errors are ignored.
                    http1::Builder::new()
                        .timer(TokioTimer::new())
                        .header_read_timeout(HEADER_TIMEOUT)
                        .serve_connection(TokioIo::new(stream), answers)
                        .await
                        .ok();
                });
            }
        }
    }
}

async fn answer(
    gate: Arc<Gate>,
    cluster: Arc<Mutex<Cluster>>,
    request: Request<Incoming>,
) -> Result<Response<Body>, Status> {
    let (head, mut body) = request.into_parts();
    let session = match gate.admit(&head) {
        Admission::Refused(message) => return Ok(text_response(StatusCode::FORBIDDEN, message)),
        Admission::SignIn(session) => return Ok(sign_in_response(&session)),
        Admission::Forward(session) => session,
    };
    if let Some(reply) = gate.panel.as_ref().and_then(|panel| panel.answer(&head)) {
        return Ok(own_response(reply));
    }
    let Ok(form) = Limited::new(&mut body, BODY_MAX).collect().await else {
        // A browser shows no answer until it has sent the whole form.
        let discard = async { while let Some(Ok(_)) = body.frame().await {} };
        tokio::time::timeout(HEADER_TIMEOUT, discard).await.ok();
        return Ok(text_response(
            StatusCode::PAYLOAD_TOO_LARGE,
            "The form is too large, so nothing was changed. Go back, and shorten its text or choose a smaller file.",
        ));
    };
    let headers = HEADERS.iter().filter_map(|name| {
        let value = head.headers.get(*name)?.to_str().ok()?;
        Some(PageHeader {
            name: (*name).to_owned(),
            value: value.to_owned(),
        })
    });
    let asked = PageRequest {
        method: head.method.to_string(),
        target: head
            .uri
            .path_and_query()
            .map_or("/", |t| t.as_str())
            .to_owned(),
        headers: headers.collect(),
        body: form.to_bytes().into(),
        session,
    };
    // Share the address order, so that every request tries the last working agent first.
    let of = |cluster: &Mutex<Cluster>| lock(cluster).clone();
    let mut asks = of(&cluster);
    let answered = asks.page(asked).await;
    *lock(&cluster) = asks;
    let mut pieces = match answered {
        Ok(pieces) => pieces,
        Err(failure) => return Ok(gate.no_agent(&failure.to_string())),
    };
    let Some(Ok(first)) = pieces.next().await else {
        return Ok(gate.no_agent("The connection to the agent was lost. Try again."));
    };
    if head.uri.path() == "/leave" && first.status == u32::from(StatusCode::SEE_OTHER.as_u16()) {
        gate.secrets().session = None;
    }
    let rest = pieces.map(|piece| piece.map(|p: PagePiece| Frame::data(Bytes::from(p.body))));
    let is_html =
        |h: &PageHeader| h.name == CONTENT_TYPE.as_str() && h.value.starts_with("text/html");
    let panel = gate
        .panel
        .as_ref()
        .filter(|_| first.headers.iter().any(is_html));
    let panel = panel.map(|panel| Ok(Frame::data(Bytes::from_static(panel.html().as_bytes()))));
    let rest = rest.chain(tokio_stream::iter(panel));
    let status = u16::try_from(first.status)
        .ok()
        .and_then(|s| StatusCode::from_u16(s).ok());
    let mut answer = Response::new(StreamBody::new(rest).boxed_unsync());
    *answer.status_mut() = status.unwrap_or(StatusCode::BAD_GATEWAY);
    for header in first.headers {
        if let (Ok(name), Ok(value)) = (header.name.parse::<HeaderName>(), header.value.parse()) {
            answer.headers_mut().insert(name, value);
        }
    }
    Ok(answer)
}

/// Sets the cookie and refreshes. A cross-site redirect would omit the SameSite=Strict cookie.
fn sign_in_response(session: &str) -> Response<Body> {
    let mut answer = text_response(StatusCode::OK, "Opening the web UI...");
    let cookie = format!("{COOKIE_NAME}={session}; Path=/; HttpOnly; SameSite=Strict");
    if let Ok(cookie) = HeaderValue::from_str(&cookie) {
        answer.headers_mut().insert(SET_COOKIE, cookie);
    }
    answer
        .headers_mut()
        .insert(REFRESH, HeaderValue::from_static("0; url=/"));
    answer
}

fn text_response(status: StatusCode, message: &str) -> Response<Body> {
    own_response(Reply {
        status,
        content_type: "text/plain; charset=utf-8",
        body: format!("{message}\n"),
    })
}

fn own_response(reply: Reply) -> Response<Body> {
    let body = Full::new(Bytes::from(reply.body));
    let mut answer = Response::new(body.map_err(|never| match never {}).boxed_unsync());
    *answer.status_mut() = reply.status;
    let headers = answer.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(reply.content_type));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    answer
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(path: &str, host: &str, cookie: &str) -> Parts {
        let request = Request::builder()
            .uri(path)
            .header(HOST, host)
            .header(COOKIE, cookie);
        request.body(()).expect("a request").into_parts().0
    }

    #[test]
    fn only_the_browser_with_the_link_gets_through() {
        let at: SocketAddr = "127.3.4.5:6000".parse().expect("an address");
        let (gate, link) = Gate::new(at).expect("random bytes");
        let path = link.strip_prefix("http://127.3.4.5:6000").expect(&link);
        let refused = |path: &str, host: &str, cookie: &str| {
            matches!(
                gate.admit(&asked(path, host, cookie)),
                Admission::Refused(_)
            )
        };
        assert!(refused("/", "127.3.4.5:6000", ""), "another local user");
        assert!(refused(path, "evil.example:6000", ""), "wrong Host header");
        assert!(refused("/open/guess", "127.3.4.5:6000", ""));
        let Admission::SignIn(session) = gate.admit(&asked(path, "127.3.4.5:6000", "")) else {
            panic!("the link is good");
        };
        assert!(refused(path, "127.3.4.5:6000", ""), "once");
        let cookie = format!("a=b; {COOKIE_NAME}={session}");
        let through = gate.admit(&asked("/", "localhost:6000", &cookie));
        assert_eq!(through, Admission::Forward(session));
        assert!(refused("/", "evil.example:6000", &cookie));
        assert!(refused("/", "127.3.4.5:6000", "ha-ui=guess"));
        gate.secrets().session = None;
        assert!(refused("/", "127.3.4.5:6000", &cookie), "signed out");
    }
}
