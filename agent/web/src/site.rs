//! Authenticates and authorises each request, and dispatches it to a handler.
//!
//! ```text
//!   request --> route --> user (session, password, address or tunnel) --> role check --> handler
//! ```
//!
//! A POST must also have the session's CSRF token and a matching `Origin`.

mod entry;
mod headers;
mod help;
mod pages;

use crate::connections::mark_authenticated;
use crate::form::Form;
use crate::haproxy;
use crate::host::{Host, WebUser};
use crate::manual::Manual;
use crate::request::Caller;
use crate::response::{self, HttpResponse};
use crate::routes::{Handler, Route, RouteError, find};
use crate::sign_in::{SignIn, SignInError};
use crate::view::{self, Frame};
use bytes::Bytes;
use headers::{accepts_html, basic, cookie, has_unqualified_host, is_same_origin};
use http::request::Parts;
use http::{Method, Request, Response, StatusCode};
use maud::html;
use pages::Pages;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

/// How a request arrived.
#[derive(Clone, Debug)]
pub enum Ingress {
    /// On the web port. The request carries its own credentials.
    Port {
        from: IpAddr,
        /// Whether the connection is unencrypted and crosses the network. It then allows neither
        /// sign-in nor changes.
        open: bool,
        /// Whether the source address may read without authentication.
        anonymous: bool,
        /// Whether the connection uses TLS. If not, it is either local or `open`.
        tls: bool,
    },
    /// Through the gRPC tunnel of `ha-cli ui`.
    Tunnel {
        visitor: WebUser,
        from: Option<IpAddr>,
        /// The secret of the browser's session with `ha-cli ui`.
        session: String,
    },
}

/// The web UI of one node.
pub struct Site {
    host: Arc<dyn Host>,
    sign_in: SignIn,
    pages: Pages,
    manual: OnceLock<Manual>,
}

impl Site {
    pub fn new(host: Arc<dyn Host>) -> Arc<Site> {
        Arc::new(Site {
            sign_in: SignIn::new(host.clone()),
            pages: Pages::new(host.clone()),
            manual: OnceLock::new(),
            host,
        })
    }

    /// Provides the pages under Help. Only the first call has an effect.
    pub fn set_manual(&self, manual: Manual) {
        self.manual.get_or_init(|| manual);
    }

    /// Returns the path of a single-use sign-in link, or `None` if no random bytes are available.
    pub fn link(&self, visitor: WebUser) -> Option<String> {
        Some(format!("/enter/{}", self.sign_in.link(visitor)?))
    }

    /// Samples the counters for the graphs until the future is dropped.
    pub async fn sample_history(&self) {
        self.pages.sample_history().await;
    }

    /// Handles one request with a fully buffered body.
    pub async fn handle(&self, request: Request<Bytes>, way: Ingress) -> HttpResponse {
        let (head, body) = request.into_parts();
        let target = head.uri.path_and_query().map_or("/", |t| t.as_str());
        if haproxy::serves(target) {
            return self.haproxy(&head, &way, target, &body).await;
        }
        let route = match find(&head.method, head.uri.path()) {
            Ok(route) => route,
            Err(error) => return self.no_route(&head, error),
        };
        let caller = match route.role {
            None => None,
            Some(needed) => match self.authenticate(&head, &way) {
                Err(refused) => return *refused,
                Ok(caller) if caller.visitor.access < needed => {
                    let message = format!(
                        "This page requires the {} role. Your role is {}.",
                        needed.word(),
                        caller.visitor.access.word()
                    );
                    let frame = caller.frame("Permission denied", "");
                    return error_response(&head, StatusCode::FORBIDDEN, frame, &message);
                }
                Ok(caller) => Some(caller),
            },
        };
        let form = Form::read(&if head.method == Method::POST {
            String::from_utf8_lossy(&body).into_owned()
        } else {
            head.uri.query().unwrap_or_default().to_owned()
        });
        match caller {
            None => self.public(&head, &way, &route, &form).await,
            Some(caller) if head.method == Method::POST => {
                if let Some(refused) = check_csrf(&head, &caller, &form) {
                    return refused;
                }
                if matches!(route.handler, Handler::SignOut) {
                    return self.sign_out(&head, &way).await;
                }
                self.pages.handle(&head, &caller, &route, &form).await
            }
            Some(mut caller) => {
                caller.applied = form.get(view::edit::APPLIED).parse().ok();
                self.pages.handle(&head, &caller, &route, &form).await
            }
        }
    }

    /// Handles a URL that [`haproxy::serves`]. As in HAProxy, browsers get a password prompt.
    async fn haproxy(
        &self,
        head: &Parts,
        way: &Ingress,
        target: &str,
        body: &[u8],
    ) -> HttpResponse {
        let caller = match self.authenticate(head, way) {
            Ok(caller) => caller,
            Err(refused) if refused.status() == StatusCode::UNAUTHORIZED => {
                return response::with_challenge(*refused);
            }
            Err(refused) => return *refused,
        };
        let client = caller.client();
        let answered = if head.method == Method::POST {
            let text = String::from_utf8_lossy(body);
            if let Some(refused) = check_csrf(head, &caller, &Form::read(&text)) {
                return refused;
            }
            haproxy::submit(client, target, &text).await
        } else {
            let context = haproxy::RequestContext {
                node: self.host.node(),
                token: form_token(&caller),
            };
            haproxy::handle(client, context, &head.method, target).await
        };
        let answered = answered.unwrap_or_else(|| {
            let mut refused = Response::new(String::new());
            *refused.status_mut() = StatusCode::METHOD_NOT_ALLOWED;
            refused
        });
        response::with_security_headers(answered.map(response::full_body))
    }

    /// Handles the routes that need no authentication.
    async fn public(
        &self,
        head: &Parts,
        way: &Ingress,
        route: &Route,
        form: &Form,
    ) -> HttpResponse {
        match route.handler {
            Handler::Style => response::asset("text/css; charset=utf-8", view::STYLE),
            Handler::Script => response::asset("text/javascript; charset=utf-8", view::SCRIPT),
            Handler::Icon => response::asset("image/svg+xml", view::ICON),
            Handler::Help => self.help(head, way, form).await,
            Handler::SignInForm => self.sign_in_form(head, way, form).await,
            Handler::SignInLink => {
                self.redeem_link(head, way, route.parts.first().map_or("", String::as_str))
            }
            // After a challenge, browsers prompt for credentials and reuse them for the whole site.
            _ => match self.authenticate(head, way) {
                Ok(_) => response::see_other("/"),
                Err(refused) if refused.status() == StatusCode::UNAUTHORIZED => {
                    response::with_challenge(*refused)
                }
                Err(refused) => *refused,
            },
        }
    }

    fn no_route(&self, head: &Parts, error: RouteError) -> HttpResponse {
        // A reload or a bookmark can repeat the URL to which a form was sent. Its page is one level up.
        if error == RouteError::MethodNotAllowed && head.method == Method::GET && accepts_html(head)
        {
            let (parent, _) = head.uri.path().rsplit_once('/').unwrap_or_default();
            return response::see_other(response::local_path(parent));
        }
        let (status, message) = match error {
            RouteError::NotFound => (StatusCode::NOT_FOUND, "This page does not exist."),
            RouteError::MethodNotAllowed => (
                StatusCode::METHOD_NOT_ALLOWED,
                "This URL does not support the request method.",
            ),
        };
        let frame = Frame {
            title: "Not found",
            ..Frame::default()
        };
        error_response(head, status, frame, message)
    }

    /// Identifies the sender of a request. The error is the response to send.
    fn authenticate(&self, head: &Parts, way: &Ingress) -> Result<Caller, Box<HttpResponse>> {
        let (from, open, anonymous) = match way {
            Ingress::Tunnel {
                visitor,
                from,
                session,
            } => {
                return Ok(Caller {
                    visitor: visitor.clone(),
                    from: *from,
                    token: self.sign_in.token(session),
                    is_anonymous: false,
                    cluster: self.host.cluster_name(),
                    applied: None,
                });
            }
            Ingress::Port {
                from,
                open,
                anonymous,
                ..
            } => (*from, *open, *anonymous),
        };
        let reads = |visitor| Caller {
            visitor,
            from: Some(from),
            token: String::new(),
            is_anonymous: false,
            cluster: self.host.cluster_name(),
            applied: None,
        };
        if !open {
            if let Some(session) = cookie(head)
                && let Some(visitor) = self.sign_in.session(from, &session)
            {
                mark_authenticated(head);
                let token = self.sign_in.token(&session);
                return Ok(Caller {
                    token,
                    ..reads(visitor)
                });
            }
            if let Some((name, password)) = basic(head) {
                let entered = self.sign_in.password(from, &name, &password);
                return entered
                    .inspect(|_| mark_authenticated(head))
                    .map(reads)
                    .map_err(|error| Box::new(self.sign_in_failed(head, open, error)));
            }
        }
        if anonymous && has_unqualified_host(head) {
            return Ok(Caller {
                is_anonymous: true,
                ..reads(self.host.anonymous_user())
            });
        }
        Err(Box::new(self.sign_in_failed(
            head,
            open,
            SignInError::Invalid,
        )))
    }
}

/// Returns the CSRF token if the user may make changes.
fn form_token(caller: &Caller) -> Option<&str> {
    let may = caller.visitor.access >= ha_core::state::trust::Access::Operator;
    (may && !caller.token.is_empty()).then_some(caller.token.as_str())
}

/// Returns the refusal for a POST that fails the CSRF checks.
fn check_csrf(head: &Parts, caller: &Caller, form: &Form) -> Option<HttpResponse> {
    let message = if caller.token.is_empty() {
        "Your access is read-only. Sign in to make changes."
    } else if !is_same_origin(head) {
        "The request was refused because it came from another site."
    } else if form.get("token") != caller.token {
        "The form belongs to an earlier session. Reload the page and try again."
    } else {
        return None;
    };
    Some(error_response(
        head,
        StatusCode::FORBIDDEN,
        caller.frame("Nothing was changed", ""),
        message,
    ))
}

fn error_response(
    head: &Parts,
    status: StatusCode,
    frame: Frame<'_>,
    message: &str,
) -> HttpResponse {
    if accepts_html(head) {
        return response::page(
            status,
            view::notice(frame, message, html! { p { a href="/" { "Services" } } }),
        );
    }
    response::text(status, message)
}

#[cfg(test)]
mod tests;
