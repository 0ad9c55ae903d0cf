//! Signs browsers in with a password or a link, and out again.

use super::headers::{accepts_html, cookie, cookie_name, is_same_origin};
use super::{Ingress, Site, error_response};
use crate::form::Form;
use crate::host::Host;
use crate::response::{self, HttpResponse, local_path, status_of};
use crate::sign_in::{SESSION_TTL, SignInError};
use crate::view::fields::{FieldError, Fields};
use crate::view::{self, Frame};
use http::header::{AUTHORIZATION, REFRESH, SET_COOKIE};
use http::request::Parts;
use http::{HeaderValue, Method, StatusCode};
use maud::html;
use tonic::Code;

const HTTPS_REQUIRED: &str = "Sign in over HTTPS, or from the node itself.";
const SIGN_OUT_PENDING: &str = "You are signed out on this node, but the cluster has not confirmed it. Until this node reaches the leader, other nodes may accept a copy of your session's cookie. To end the session now, change your password on a node that has quorum.";

impl Site {
    /// Shows or processes the sign-in form.
    pub(super) async fn sign_in_form(
        &self,
        head: &Parts,
        way: &Ingress,
        values: &Form,
    ) -> HttpResponse {
        let next = local_path(values.get("next"));
        let (from, tls) = match *way {
            Ingress::Port { open: true, .. } => {
                return refuse(head, "HTTPS required", HTTPS_REQUIRED);
            }
            Ingress::Port { from, tls, .. } => (from, tls),
            Ingress::Tunnel { .. } => return response::see_other(next),
        };
        let has_directory = self.host.directory_domain().is_some();
        if head.method != Method::POST {
            let note = match (values.get("changed"), values.get("pending")) {
                ("", "") => "",
                ("", _) => SIGN_OUT_PENDING,
                _ => "The change was saved. Sign in again.",
            };
            return empty_form(StatusCode::OK, next, note, &*self.host);
        }
        // Another site could otherwise sign this browser in as a user of its choice.
        if !is_same_origin(head) {
            return refuse(
                head,
                "Not signed in",
                "The request was refused because it came from another site.",
            );
        }
        match self
            .sign_in
            .begin(from, values.get("name"), values.exact("password"))
            .await
        {
            Ok(session) => {
                if let Some(replaced) = cookie(head) {
                    self.sign_in.leave(from, &replaced).await;
                }
                with_cookie(response::see_other(next), head, tls, Some(&session))
            }
            Err(error) => {
                let message = match error.code() {
                    Code::Unauthenticated if has_directory => view::sign_in::DIRECTORY_REFUSAL,
                    Code::Unauthenticated => {
                        "Wrong user name or password. Both are case-sensitive."
                    }
                    _ => error.message(),
                };
                let errors = &[FieldError::new("", message)];
                response::page(
                    status_of(&error),
                    view::sign_in::form(Fields { values, errors }, next, "", &*self.host),
                )
            }
        }
    }

    pub(super) fn redeem_link(&self, head: &Parts, way: &Ingress, link: &str) -> HttpResponse {
        let Ingress::Port {
            from,
            open: false,
            tls,
            ..
        } = *way
        else {
            return refuse(head, "HTTPS required", HTTPS_REQUIRED);
        };
        let session = match self.sign_in.enter(from, link) {
            Ok(session) => session,
            Err(error) => return self.sign_in_failed(head, false, error),
        };
        // Not a redirect: after a cross-site link, the browser would omit the `SameSite` cookie.
        let page = view::notice(
            Frame {
                title: "Signed in",
                ..Frame::default()
            },
            "The session lasts 8 hours or until you sign out.",
            html! { p { a href="/" { "Continue" } } },
        );
        let mut entered = response::page(StatusCode::OK, page);
        entered
            .headers_mut()
            .insert(REFRESH, HeaderValue::from_static("0; url=/"));
        with_cookie(entered, head, tls, Some(&session))
    }

    pub(super) async fn sign_out(&self, head: &Parts, way: &Ingress) -> HttpResponse {
        let is_confirmed = match (cookie(head), way) {
            (Some(session), Ingress::Port { from, .. }) => {
                self.sign_in.leave(*from, &session).await
            }
            _ => true,
        };
        let next = if is_confirmed {
            "/"
        } else {
            "/sign-in?pending=1"
        };
        let tls = matches!(way, Ingress::Port { tls: true, .. });
        with_cookie(response::see_other(next), head, tls, None)
    }

    /// Builds the response to a failed authentication: the form for browsers, a challenge for other
    /// clients. An `open` connection gets no form, because it would expose the password.
    pub(super) fn sign_in_failed(
        &self,
        head: &Parts,
        open: bool,
        error: SignInError,
    ) -> HttpResponse {
        let is_link = head.uri.path().starts_with("/enter/");
        let (status, note) = match error {
            SignInError::RateLimited => (
                StatusCode::TOO_MANY_REQUESTS,
                Some("Too many failed sign-in attempts from your address. Try again in a minute."),
            ),
            SignInError::Invalid if is_link || head.headers.contains_key(AUTHORIZATION) => (
                StatusCode::UNAUTHORIZED,
                Some("The link, password or session is invalid or has expired."),
            ),
            SignInError::Invalid => (
                StatusCode::UNAUTHORIZED,
                cookie(head).map(|_| "Your session has ended. Sign in again."),
            ),
        };
        if !accepts_html(head) {
            let refused = response::text(status, note.unwrap_or("Authentication is required."));
            // A challenge would open the browser's password prompt over a page whose session has ended.
            let is_page_script = head
                .headers
                .get("sec-fetch-site")
                .is_some_and(|site| site == "same-origin");
            return match status == StatusCode::UNAUTHORIZED && !is_page_script {
                true => response::with_challenge(refused),
                false => refused,
            };
        }
        if open {
            return error_response(
                head,
                status,
                Frame {
                    title: "HTTPS required",
                    ..Frame::default()
                },
                HTTPS_REQUIRED,
            );
        }
        let asked = head
            .uri
            .path_and_query()
            .filter(|_| head.method == Method::GET && !is_link);
        empty_form(
            status,
            asked.map_or("/", |asked| asked.as_str()),
            note.unwrap_or_default(),
            &*self.host,
        )
    }
}

fn empty_form(status: StatusCode, next: &str, note: &str, host: &dyn Host) -> HttpResponse {
    let fields = Fields {
        values: &Form::default(),
        errors: &[],
    };
    response::page(status, view::sign_in::form(fields, next, note, host))
}

fn refuse(head: &Parts, title: &str, message: &str) -> HttpResponse {
    error_response(
        head,
        StatusCode::FORBIDDEN,
        Frame {
            title,
            ..Frame::default()
        },
        message,
    )
}

/// Sets the session cookie, or deletes it.
fn with_cookie(
    mut response: HttpResponse,
    head: &Parts,
    tls: bool,
    session: Option<&str>,
) -> HttpResponse {
    let cookie = format!(
        "{}={}; Path=/; Max-Age={}; HttpOnly; SameSite=Strict{}",
        cookie_name(head),
        session.unwrap_or_default(),
        session.map_or(0, |_| SESSION_TTL.as_secs()),
        if tls { "; Secure" } else { "" },
    );
    if let Ok(cookie) = HeaderValue::from_str(&cookie) {
        response.headers_mut().insert(SET_COOKIE, cookie);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sign_in_returns_only_to_this_site() {
        for local in ["/", "/?q=a", "/events?grep=a%20b"] {
            assert_eq!(local_path(local), local);
        }
        for other in [
            "",
            "//a.test",
            "/\\a.test",
            "/\t/a.test",
            "https://a.test",
            "javascript:a",
            "/a\r\nb: c",
        ] {
            assert_eq!(local_path(other), "/", "{other:?}");
        }
    }
}
