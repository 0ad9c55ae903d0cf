//! The routes of the web UI and the role that each requires. The agent authorises each API request
//! again.

use crate::request::PageRequest;
use crate::response::HttpResponse;
use crate::screen::ScreenKind;
use futures_util::future::BoxFuture;
use ha_core::state::trust::Access;
use http::Method;
use percent_encoding::percent_decode_str;
use tonic::Status;

type PageHandler = for<'a> fn(&'a PageRequest<'a>) -> BoxFuture<'a, Result<HttpResponse, Status>>;

/// Makes the handler for a function of `crate::pages`.
macro_rules! page {
    ($($name:ident)::+) => {
        Handler::Page(|request| Box::pin(crate::pages::$($name)::+(request)))
    };
}

#[derive(Clone, Copy, Debug)]
pub enum Handler {
    /// A page that needs only the request.
    Page(PageHandler),
    /// A page that shows the cluster's state.
    Screen(ScreenKind),
    ScreenLive,
    Events,
    EventsLive,
    /// The address list for clients that do their own failover.
    Endpoints,
    SignInForm,
    /// Redeems a sign-in link.
    SignInLink,
    /// Prompts for a user name and password.
    Password,
    SignOut,
    /// A page or a picture of the manual, or a search in it.
    Help,
    Style,
    Script,
    Icon,
    /// An API reply as JSON, selected by the last path segment.
    Api,
}

/// A matched route and its path parameters.
#[derive(Clone, Debug)]
pub struct Route {
    pub handler: Handler,
    /// The minimum role. `None` means public.
    pub role: Option<Access>,
    pub parts: Vec<String>,
}

const VIEWER: Option<Access> = Some(Access::Viewer);
const OPERATOR: Option<Access> = Some(Access::Operator);
const ADMIN: Option<Access> = Some(Access::Admin);

/// All routes. `*` matches one path segment, and GET also matches HEAD.
pub const TABLE: &[(&str, &str, Handler, Option<Access>)] = &[
    ("GET", "/", Handler::Screen(ScreenKind::Services), VIEWER),
    (
        "GET",
        "/statistics",
        Handler::Screen(ScreenKind::Statistics),
        VIEWER,
    ),
    ("GET", "/summary", page!(summary::show), VIEWER),
    ("GET", "/live", Handler::ScreenLive, VIEWER),
    (
        "GET",
        "/servers/*/*",
        Handler::Screen(ScreenKind::Server),
        VIEWER,
    ),
    ("GET", "/nodes/*", Handler::Screen(ScreenKind::Node), VIEWER),
    ("GET", "/clients", page!(clients::show), VIEWER),
    ("GET", "/clients.csv", page!(clients::csv), VIEWER),
    ("GET", "/availability", page!(availability::show), VIEWER),
    ("GET", "/availability.csv", page!(availability::csv), VIEWER),
    ("GET", "/events", Handler::Events, VIEWER),
    ("GET", "/events/live", Handler::EventsLive, VIEWER),
    ("GET", "/configuration", page!(configuration::list), VIEWER),
    (
        "GET",
        "/configuration/*",
        page!(configuration::version),
        VIEWER,
    ),
    (
        "GET",
        "/configuration/*/rollback",
        page!(configuration::review_rollback),
        ADMIN,
    ),
    (
        "POST",
        "/configuration/*/rollback",
        page!(configuration::roll_back),
        ADMIN,
    ),
    ("GET", "/edit/*", page!(edit::show), ADMIN),
    ("POST", "/edit/*", page!(edit::submit), ADMIN),
    ("GET", "/alerts", page!(alerts::show), VIEWER),
    ("GET", "/alerts/add", page!(alerts::add), VIEWER),
    ("POST", "/alerts", page!(alerts::test), OPERATOR),
    ("GET", "/endpoints/*", Handler::Endpoints, VIEWER),
    ("GET", "/patch/*", page!(change::progress), VIEWER),
    ("GET", "/patch/*/windows", page!(schedule::show), VIEWER),
    (
        "POST",
        "/patch/*/windows",
        page!(schedule::submit),
        OPERATOR,
    ),
    (
        "POST",
        "/patch/*/windows/cancel",
        page!(schedule::cancel),
        OPERATOR,
    ),
    ("GET", "/change", page!(change::confirm), OPERATOR),
    ("POST", "/change", page!(change::execute), OPERATOR),
    ("GET", "/restarts/*", page!(restart::result), VIEWER),
    ("GET", "/rebalance", page!(rebalance::show), VIEWER),
    ("POST", "/rebalance", page!(rebalance::submit), OPERATOR),
    ("GET", "/users", page!(users::list), ADMIN),
    ("GET", "/users/*", page!(users::show), ADMIN),
    ("POST", "/users/*", page!(users::submit), ADMIN),
    ("GET", "/account", page!(account::show), VIEWER),
    ("POST", "/account", page!(account::change), VIEWER),
    ("GET", "/sign-in", Handler::SignInForm, None),
    ("POST", "/sign-in", Handler::SignInForm, None),
    ("GET", "/enter/*", Handler::SignInLink, None),
    ("GET", "/password", Handler::Password, None),
    ("POST", "/leave", Handler::SignOut, VIEWER),
    ("GET", "/join", page!(join::show), ADMIN),
    ("POST", "/join", page!(join::create), ADMIN),
    ("GET", "/join/progress", page!(join::progress), ADMIN),
    ("GET", "/settings", page!(settings::show), VIEWER),
    ("GET", "/settings/timing", page!(timing::show), VIEWER),
    ("POST", "/settings/timing", page!(timing::submit), ADMIN),
    (
        "GET",
        "/settings/ca",
        page!(certificate::download_ca),
        OPERATOR,
    ),
    (
        "GET",
        "/settings/certificate/*",
        page!(certificate::show),
        ADMIN,
    ),
    (
        "POST",
        "/settings/certificate/*",
        page!(certificate::submit),
        ADMIN,
    ),
    ("GET", "/audit", page!(audit::show), VIEWER),
    ("GET", "/help", Handler::Help, None),
    ("GET", "/help/*/*", Handler::Help, None),
    ("GET", "/nodes/*/remove", page!(removal::confirm), ADMIN),
    ("POST", "/nodes/*/remove", page!(removal::remove), ADMIN),
    ("GET", "/tokens/*/revoke", page!(tokens::confirm), ADMIN),
    ("POST", "/tokens/*/revoke", page!(tokens::revoke), ADMIN),
    ("GET", "/tools", page!(tools::show), VIEWER),
    ("GET", "/tools.js", page!(tools::script), VIEWER),
    ("POST", "/tools/backup", page!(tools::backup), ADMIN),
    ("POST", "/tools/bundle", page!(tools::bundle), VIEWER),
    (
        "GET",
        "/tools/drills/*",
        page!(tools::drill::stored),
        VIEWER,
    ),
    ("GET", "/tools/drill", page!(tools::drill::plan), ADMIN),
    ("POST", "/tools/drill", page!(tools::drill::start), ADMIN),
    (
        "POST",
        "/tools/drill/advance",
        page!(tools::drill::advance),
        ADMIN,
    ),
    ("GET", "/page.css", Handler::Style, None),
    ("GET", "/page.js", Handler::Script, None),
    ("GET", "/icon.svg", Handler::Icon, None),
    ("GET", "/api/v1/status", Handler::Api, VIEWER),
    ("GET", "/api/v1/stats", Handler::Api, VIEWER),
    ("GET", "/api/v1/events", Handler::Api, VIEWER),
    ("GET", "/api/v1/sessions", Handler::Api, VIEWER),
    ("GET", "/api/v1/whereis", Handler::Api, VIEWER),
    ("GET", "/api/v1/explain", Handler::Api, VIEWER),
    ("GET", "/api/v1/failovers", Handler::Api, VIEWER),
    ("GET", "/api/v1/configuration", Handler::Api, VIEWER),
    ("GET", "/api/v1/authorities", Handler::Api, VIEWER),
    ("GET", "/api/v1/users", Handler::Api, ADMIN),
    ("GET", "/api/v1/tokens", Handler::Api, ADMIN),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RouteError {
    NotFound,
    /// The path exists only for another method.
    MethodNotAllowed,
}

/// Finds the route for a request. Segments are split before decoding, so an escaped slash is not a
/// separator.
pub fn find(method: &Method, path: &str) -> Result<Route, RouteError> {
    let wanted = if method == Method::HEAD {
        "GET"
    } else {
        method.as_str()
    };
    let mut error = RouteError::NotFound;
    for (method, pattern, handler, role) in TABLE {
        let Some(parts) = matched(pattern, path) else {
            continue;
        };
        if *method == wanted {
            return Ok(Route {
                handler: *handler,
                role: *role,
                parts,
            });
        }
        error = RouteError::MethodNotAllowed;
    }
    Err(error)
}

fn matched(pattern: &str, path: &str) -> Option<Vec<String>> {
    if pattern.matches('/').count() != path.matches('/').count() {
        return None;
    }
    let mut parts = Vec::new();
    for (wanted, found) in pattern.split('/').zip(path.split('/')) {
        match wanted {
            "*" if !found.is_empty() => {
                parts.push(percent_decode_str(found).decode_utf8_lossy().into_owned())
            }
            _ if wanted == found => {}
            _ => return None,
        }
    }
    Some(parts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_matched_literally() {
        let at = |path: &str| find(&Method::GET, path).map(|f| f.parts);
        let both = vec!["a/b".to_owned(), "..".to_owned()];
        assert_eq!(at("/servers/a%2Fb/%2e%2e"), Ok(both));
        for wrong in [
            "",
            "//",
            "/servers/a",
            "/servers/a/b/c",
            "/servers//b",
            "/enter/",
            "/page.css/",
            "/../page.css",
            "/api/v1/users/..",
            "/API/v1/users",
        ] {
            assert_eq!(at(wrong), Err(RouteError::NotFound), "{wrong}");
        }
        assert_eq!(
            find(&Method::DELETE, "/").err(),
            Some(RouteError::MethodNotAllowed)
        );
        assert_eq!(
            find(&Method::GET, "/leave").err(),
            Some(RouteError::MethodNotAllowed)
        );
        assert!(find(&Method::HEAD, "/").is_ok());
    }
}
