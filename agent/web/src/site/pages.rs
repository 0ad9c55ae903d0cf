//! The request handlers, which fetch data from the agent and render it.

use super::error_response;
use super::headers::{accepts_html, text};
use crate::form::Form;
use crate::host::Host;
use crate::live::{self, Subscriptions};
use crate::request::{Caller, PageRequest};
use crate::response::{self, HttpResponse, status_of};
use crate::routes::{Handler, Route};
use crate::screen::{Screen, Source};
use crate::snapshot::{self, OPTIONAL_WITHIN, events};
use crate::traffic_samples::{History, SAMPLE_INTERVAL};
use crate::view::{self, Frame};
use ha_config::time_text::{self, TimeZone};
use ha_core::base::sync::lock;
use ha_core::state::events::label::search_text;
use ha_core::state::trust::Access;
use ha_proto::control::{
    AuthoritiesRequest, EndpointsRequest, ExplainVipRequest, FailoversRequest, SessionsRequest,
    StatsRequest, StatusRequest, TokensRequest, UsersRequest, WhereisRequest,
};
use ha_proto::{ListForm, listed};
use http::StatusCode;
use http::request::Parts;
use std::sync::{Arc, Mutex};
use tonic::Status;

/// The number of sessions per page.
const SESSIONS: u32 = 100;
/// The default and maximum number of events in a search or a JSON response.
const EVENTS_API: u32 = 2000;

/// The handlers for authenticated requests, and the state that they share.
pub struct Pages {
    host: Arc<dyn Host>,
    history: Arc<Mutex<History>>,
    subscriptions: Subscriptions,
}

impl Pages {
    pub fn new(host: Arc<dyn Host>) -> Pages {
        Pages {
            host,
            history: Arc::default(),
            subscriptions: Subscriptions::default(),
        }
    }

    /// Samples the counters for the graphs until the future is dropped.
    pub async fn sample_history(&self) {
        loop {
            tokio::time::sleep(SAMPLE_INTERVAL).await;
            let client = (self.host.anonymous_user().connect)(None);
            let stats = tokio::time::timeout(SAMPLE_INTERVAL, snapshot::current_stats(client));
            if let Ok(Some(stats)) = stats.await {
                let mut history = lock(&self.history);
                history.record(self.host.now(), &stats);
            }
        }
    }

    /// Handles an authorised request.
    pub async fn handle(
        &self,
        head: &Parts,
        caller: &Caller,
        route: &Route,
        form: &Form,
    ) -> HttpResponse {
        let answered = match route.handler {
            Handler::Screen(kind) => {
                let screen = Screen::new(kind, route.parts.join("/"), form);
                self.screen(caller, &screen).await
            }
            Handler::ScreenLive | Handler::EventsLive => self.live(head, caller, route, form).await,
            Handler::Events => self.events(caller, form).await,
            Handler::Endpoints => endpoints(caller, route, form).await,
            Handler::Page(handler) => {
                let request = PageRequest {
                    caller,
                    parts: &route.parts,
                    form,
                    host: &self.host,
                };
                handler(&request).await
            }
            _ => self.api(head, caller, form).await,
        };
        answered.unwrap_or_else(|error| failed(head, caller, &error))
    }

    async fn screen(&self, caller: &Caller, screen: &Screen) -> Result<HttpResponse, Status> {
        let rendered = screen.render(&self.source(caller)).await?;
        let frame = Frame {
            live: &screen.live_url(),
            summary: rendered.summary,
            auto_reload: true,
            ..caller.frame(&rendered.title, "/")
        };
        Ok(response::page(
            StatusCode::OK,
            view::page(frame, rendered.main),
        ))
    }

    fn source(&self, caller: &Caller) -> Source {
        Source {
            client: caller.client(),
            role: match caller.token.is_empty() {
                true => Access::Viewer,
                false => caller.visitor.access,
            },
            host: self.host.clone(),
            history: self.history.clone(),
        }
    }

    async fn live(
        &self,
        head: &Parts,
        caller: &Caller,
        route: &Route,
        form: &Form,
    ) -> Result<HttpResponse, Status> {
        let source = self.source(caller);
        let subscription = self.subscriptions.subscribe(&caller.visitor, source);
        if matches!(route.handler, Handler::ScreenLive) {
            return Ok(live::screen(subscription, Screen::from_live_query(form)));
        }
        let last = head
            .headers
            .get("last-event-id")
            .and_then(|id| id.to_str().ok());
        let last = last.unwrap_or_else(|| form.get("after"));
        let (grep, least) = (form.get("grep"), view::event_severity(form.get("severity")));
        live::events(subscription, grep.to_owned(), least, last.parse().ok()).await
    }

    async fn events(&self, caller: &Caller, form: &Form) -> Result<HttpResponse, Status> {
        let client = caller.client();
        let (grep, since, now) = (form.get("grep"), form.get("since"), self.host.wall().0);
        let wanted = search_text(grep);
        let incident = view::incident_range(since);
        let is_live = incident.is_none();
        let range = match incident {
            Some(range) => range,
            None => self.since(since)?..u64::MAX,
        };
        let mut found = events(&client, range.start, wanted, EVENTS_API).await?;
        found.retain(|event| event.at_ms < range.end);
        let newest = found.first().map_or(0, |e| e.seq);
        let least = view::event_severity(form.get("severity"));
        found.retain(|event| view::event_severity(&event.severity) >= least);
        if form.get("format") == "csv" {
            let file = response::full_body(view::events_csv(&found));
            let mut answer = response::build(StatusCode::OK, "text/csv; charset=utf-8", file);
            let name = http::HeaderValue::from_static("attachment; filename=events.csv");
            answer
                .headers_mut()
                .insert(http::header::CONTENT_DISPOSITION, name);
            return Ok(answer);
        }
        let live = format!(
            "/events/live?after={newest}&severity={}&grep={}",
            least.word(),
            crate::form::encoded(wanted)
        );
        let frame = Frame {
            live: if is_live { &live } else { "" },
            auto_reload: is_live,
            ..caller.frame("Events", "/events")
        };
        let status = caller.client().status(StatusRequest {}).await?.into_inner();
        // The events are useful without the reports.
        let mut client = caller.client();
        let call = client.failovers(FailoversRequest::default());
        let reply = tokio::time::timeout(OPTIONAL_WITHIN, call).await;
        let reply = reply.ok().and_then(Result::ok);
        let reports = reply.as_ref().map(|r| &*r.get_ref().failovers);
        let has_quorum = status.cut_off.is_empty();
        let page = view::events(frame, &found, reports, form, has_quorum, now);
        Ok(response::page(StatusCode::OK, page))
    }

    /// Parses an age or a time, by default in UTC. Returns 0 if `text` is empty.
    fn since(&self, text: &str) -> Result<u64, Status> {
        if text.is_empty() {
            return Ok(0);
        }
        time_text::past(text, &TimeZone::UTC, self.host.wall().0)
            .map(|period| *period.start())
            .map_err(|error| Status::invalid_argument(format!("invalid `since`: {error}")))
    }

    /// Returns the same JSON as `ha-cli --output json`.
    async fn api(
        &self,
        head: &Parts,
        caller: &Caller,
        form: &Form,
    ) -> Result<HttpResponse, Status> {
        let mut c = caller.client();
        let client = form.get("client").to_owned();
        let number = |name: &str| form.get(name).parse::<u32>().ok();
        macro_rules! reply {
            ($request:expr) => {
                Ok(response::json(StatusCode::OK, $request.await?.get_ref()))
            };
        }
        match head.uri.path().rsplit('/').next().unwrap_or_default() {
            "status" => {
                let status = c.status(StatusRequest {}).await?.into_inner();
                Ok(response::json(StatusCode::OK, &status.with_health()))
            }
            "stats" => reply!(c.stats(StatsRequest {
                node: form.get("node").to_owned()
            })),
            "sessions" => reply!(c.sessions(SessionsRequest {
                client,
                server: form.get("server").to_owned(),
                limit: number("limit").unwrap_or(SESSIONS),
            })),
            "whereis" => reply!(c.whereis(WhereisRequest { client })),
            "explain" => reply!(c.explain_vip(ExplainVipRequest {
                name: form.get("name").to_owned()
            })),
            "failovers" => reply!(c.failovers(FailoversRequest {
                number: number("number").unwrap_or(0).into(),
            })),
            "configuration" => reply!(caller.config_history(number("version").unwrap_or(0).into())),
            "authorities" => reply!(c.authorities(AuthoritiesRequest {})),
            "users" => reply!(c.users(UsersRequest {})),
            "tokens" => reply!(c.tokens(TokensRequest {})),
            _ => {
                let (since, limit) = (self.since(form.get("since"))?, number("limit"));
                let limit = limit.unwrap_or(EVENTS_API).min(EVENTS_API);
                let mut found = events(&c, since, form.get("grep"), limit).await?;
                found.reverse();
                Ok(response::json(StatusCode::OK, &found))
            }
        }
    }
}

/// Returns an endpoint list. `?format=` accepts the formats of `ha-cli endpoints`.
async fn endpoints(caller: &Caller, route: &Route, form: &Form) -> Result<HttpResponse, Status> {
    let word = match form.get("format") {
        "" => "plain",
        word => word,
    };
    let listing = ListForm::from_word(word);
    let listing =
        listing.ok_or_else(|| Status::invalid_argument("format: use plain, ini, json or jws"))?;
    let frontend = route.parts.concat();
    let mut client = caller.client();
    let reply = client.endpoints(EndpointsRequest { frontend }).await?;
    let list = listed(reply.get_ref(), listing);
    Ok(response::text(StatusCode::OK, list.trim_end()))
}

/// Turns an API error into a response.
fn failed(head: &Parts, caller: &Caller, error: &Status) -> HttpResponse {
    let (status, message) = (status_of(error), error.message());
    if !accepts_html(head) && text(head, &http::header::ACCEPT).is_some_and(|a| a.contains("json"))
    {
        return response::json(status, &serde_json::json!({ "error": message }));
    }
    let title = match status {
        StatusCode::NOT_FOUND => "Not found",
        StatusCode::UNAUTHORIZED => "Access revoked or expired",
        StatusCode::FORBIDDEN => "Permission denied",
        StatusCode::SERVICE_UNAVAILABLE => "Temporarily unavailable",
        _ => "Request failed",
    };
    error_response(head, status, caller.frame(title, ""), message)
}
