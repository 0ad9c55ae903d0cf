//! Live updates as server-sent events: changed page fragments and new cluster events.
//!
//! A browser that reconnects resumes from its `Last-Event-ID`. Over the limit of streams, it gets
//! one update and reconnects after a pause.

use crate::host::WebUser;
use crate::response::{HttpResponse, build};
use crate::screen::{Rendered, Screen, Source};
use crate::view::{Summary, event_row, event_severity, main_element};
use bytes::Bytes;
use futures_util::stream;
use ha_core::base::sync::lock;
use ha_core::model::Severity;
use ha_proto::control::EventsRequest;
use http::StatusCode;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use maud::ToHtml as _;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::hash::{DefaultHasher, Hasher as _};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval};
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Code, Status};

/// The minimum polling interval.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a poll is this multiple of its duration, to limit the load in large clusters.
const PAUSE_FACTOR: u32 = 20;
/// The pause grows by at most this much, because a poll is also slow if it waits for a failover.
const PAUSE_STEP: Duration = Duration::from_millis(100);
/// The longest pause between updates. The script's `DATA_MS` is twice as long.
const PAUSE_MAX: Duration = Duration::from_secs(4);
/// The number of past events sent to a browser that has none.
const BACKLOG: u32 = 50;
/// The longest silence, also during a poll. It must be well below the script's `STALE_MS`.
const HEARTBEAT: Duration = Duration::from_millis(500);
/// The maximum number of streams: per user, and in total.
const STREAMS_MAX: (usize, usize) = (16, 64);

/// The user of each open stream.
#[derive(Default)]
pub struct Subscriptions(Mutex<Vec<Weak<String>>>);

impl Subscriptions {
    pub fn subscribe(&self, user: &WebUser, source: Source) -> Subscription {
        let mut open = lock(&self.0);
        open.retain(|permit| permit.strong_count() > 0);
        let names = open.iter().filter_map(Weak::upgrade);
        let own = names.filter(|name| **name == user.name).count();
        let has_room = own < STREAMS_MAX.0 && open.len() < STREAMS_MAX.1;
        let permit = has_room.then(|| Arc::new(user.name.clone()));
        open.extend(permit.as_ref().map(Arc::downgrade));
        Subscription { source, permit }
    }
}

/// One browser's subscription.
pub struct Subscription {
    source: Source,
    /// Released when the browser disconnects. `None` over the limit.
    permit: Option<Arc<String>>,
}

impl Subscription {
    /// The first message of the stream, and the last one if it is over the limit.
    fn envelope(&self) -> (String, Option<String>) {
        let (nodes, limited) = (self.source.host.node_urls(), self.permit.is_none());
        let hello = serde_json::json!({ "nodes": nodes, "limited": limited });
        // Browsers reconnect after 500 ms.
        let first = format!("retry: 500\n\n{}", sse("hello", 0, &hello.to_string()));
        (first, limited.then(|| sse("later", 0, "")))
    }
}

struct ScreenStream {
    subscription: Subscription,
    screen: Screen,
    /// The id and the fingerprint of each fragment that the browser has.
    has: Vec<(String, u64)>,
    after: Duration,
}

/// Streams a screen, and then each of its fragments when it changes.
pub fn screen(subscription: Subscription, screen: Screen) -> HttpResponse {
    let envelope = subscription.envelope();
    let state = ScreenStream {
        subscription,
        screen,
        has: Vec::new(),
        after: Duration::ZERO,
    };
    let updates = stream::unfold(Some(state), |state| async {
        let mut state = state?;
        tokio::time::sleep(state.after).await;
        Some(match state.poll().await {
            Ok(message) if state.subscription.permit.is_none() => (message, None),
            Ok(message) => (message, Some(state)),
            Err(error) => (sse("out", 0, error.message()), None),
        })
    });
    event_stream(envelope, updates)
}

impl ScreenStream {
    /// Returns the next message, or the error that ends the stream.
    async fn poll(&mut self) -> Result<String, Status> {
        let source = &self.subscription.source;
        let began = source.host.now();
        let rendered = self.screen.render(source).await;
        let took = source.host.now().saturating_since(began);
        self.after = next_pause(self.after, took);
        match rendered {
            Ok(rendered) => Ok(self.changes(rendered)),
            Err(error) if is_access_denied(&error) || error.code() == Code::NotFound => Err(error),
            // The error is probably temporary, such as an election.
            Err(error) => {
                self.has.clear();
                Ok(sse("trouble", 0, error.message()))
            }
        }
    }

    fn changes(&mut self, rendered: Rendered) -> String {
        let (main, mut parts) = (rendered.main, rendered.parts);
        let summary = (
            Summary::ID.to_owned(),
            rendered.summary.to_html().into_string(),
        );
        parts.push(summary.clone());
        let has = parts
            .iter()
            .map(|(id, part)| (id.clone(), fingerprint(part)));
        let had = std::mem::replace(&mut self.has, has.collect());
        let is_same_layout = had.iter().map(|p| &p.0).eq(parts.iter().map(|p| &p.0));
        let updates: BTreeMap<String, String> = if is_same_layout {
            let differs = had.iter().zip(&self.has).map(|(old, new)| old != new);
            let parts = parts.into_iter().zip(differs);
            parts
                .filter_map(|(part, differs)| differs.then_some(part))
                .collect()
        } else {
            [
                ("main".to_owned(), main_element(false, &main).into_string()),
                summary,
            ]
            .into()
        };
        match updates.is_empty() {
            true => alive(),
            false => sse("parts", 0, &serde_json::json!(updates).to_string()),
        }
    }
}

/// The pause after a poll that followed the pause `last`.
pub fn next_pause(last: Duration, took: Duration) -> Duration {
    let pause = (took * PAUSE_FACTOR).min(last + PAUSE_STEP);
    pause.clamp(POLL_INTERVAL, PAUSE_MAX)
}

fn alive() -> String {
    sse("alive", 0, "")
}

/// Hashes a fragment without its ages, which the browser advances itself.
fn fingerprint(part: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    let mut rest = part;
    while let Some((before, age)) = rest.split_once("<time data-at") {
        hasher.write(before.as_bytes());
        rest = age.split_once("</time>").map_or("", |(_, after)| after);
    }
    hasher.write(rest.as_bytes());
    hasher.finish()
}

/// Returns whether the error means that the user has no access.
pub fn is_access_denied(error: &Status) -> bool {
    matches!(error.code(), Code::Unauthenticated | Code::PermissionDenied)
}

/// Streams the events that contain `grep` and have at least the severity `least`, starting
/// after the last one that the browser has.
pub async fn events(
    subscription: Subscription,
    grep: String,
    least: Severity,
    has: Option<u64>,
) -> Result<HttpResponse, Status> {
    let envelope = subscription.envelope();
    let request = EventsRequest {
        since_ms: 0,
        grep,
        follow: subscription.permit.is_some(),
        limit: if has.is_some() { 0 } else { BACKLOG },
    };
    let mut client = subscription.source.client.clone();
    let found = client.events(request).await?.into_inner();
    let updates = found.filter_map(move |event| match event {
        Ok(event) if event.seq <= has.unwrap_or(0) => None,
        Ok(event) if event_severity(&event.severity) < least => None,
        Ok(event) => {
            // Capture all of the subscription, so that the stream keeps its permit.
            let subscription = &subscription;
            let row = event_row(&event, None, subscription.source.host.wall().0).into_string();
            Some(sse("event", event.seq, &row))
        }
        Err(error) if is_access_denied(&error) => Some(sse("out", 0, error.message())),
        Err(error) => Some(sse("trouble", 0, error.message())),
    });
    let updates = tokio_stream::once(alive()).chain(updates);
    Ok(event_stream(
        envelope,
        fill_pauses(updates, PAUSE_MAX, "alive"),
    ))
}

/// Adds the empty `event` whenever `updates` has been silent for `pause`.
fn fill_pauses(
    updates: impl Stream<Item = String>,
    pause: Duration,
    event: &'static str,
) -> impl Stream<Item = String> {
    let mut timer = interval(pause);
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    timer.reset();
    let updates = updates.timeout_repeating(timer);
    updates.map(move |update| update.unwrap_or_else(|_| sse(event, 0, "")))
}

/// Formats one server-sent event. Line breaks in `data` become spaces.
fn sse(event: &str, id: u64, data: &str) -> String {
    let data = data.replace(['\n', '\r'], " ");
    let id = if id > 0 {
        format!("id: {id}\n")
    } else {
        String::new()
    };
    format!("event: {event}\n{id}data: {data}\n\n")
}

fn event_stream(
    (first, last): (String, Option<String>),
    updates: impl Stream<Item = String> + Send + 'static,
) -> HttpResponse {
    let frames = tokio_stream::once(first)
        .chain(fill_pauses(updates, HEARTBEAT, "heartbeat"))
        .chain(tokio_stream::iter(last))
        .map(|text| Ok::<_, Infallible>(Frame::data(Bytes::from(text))));
    let body = StreamBody::new(frames).boxed_unsync();
    build(StatusCode::OK, "text/event-stream", body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_age_is_not_an_update() {
        let part = |age: &str, status: &str| {
            fingerprint(&format!(
                "<td><time data-at=\"1\">{age}</time> {status}</td>"
            ))
        };
        assert_eq!(part("1s", "UP"), part("2m 3s", "UP"));
        assert_ne!(part("1s", "UP"), part("1s", "DOWN"));
        assert_eq!(
            sse("parts", 7, "a\nb"),
            "event: parts\nid: 7\ndata: a b\n\n"
        );
    }
}
