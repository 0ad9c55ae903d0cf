//! Lists the notification channels and tests one.

use crate::live::is_access_denied;
use crate::request::PageRequest;
use crate::response::{self, HttpResponse};
use crate::view::alerts::{AFTER, TESTED, Tested, alerts, kinds, result_url};
use ha_proto::control::{NotifiesRequest, NotifyTestRequest};
use http::StatusCode;
use std::time::Duration;
use tokio::time::timeout;
use tonic::{Code, Status};

/// How long a test may take. A mail server can scan the message before it replies.
const TEST_WITHIN: Duration = Duration::from_secs(90);
/// How long the browser waits for a test. `ha-cli ui` gives up on a page after 15 s.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

pub async fn show(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let tested = match request.form.get(TESTED) {
        "" => Tested::Nothing,
        channel => Tested::Channel {
            channel,
            after_ms: previous_test(request),
        },
    };
    page(request, tested).await
}

pub async fn add(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let frame = request.caller.frame("Add channel", "/alerts");
    Ok(response::page(StatusCode::OK, kinds(frame)))
}

/// Leads to a page with the result, so that a reload sends no second message.
pub async fn test(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let channel = request.form.get("name");
    let test = NotifyTestRequest {
        name: channel.to_owned(),
        ..NotifyTestRequest::default()
    };
    let mut client = request.caller.client();
    // A slow test outlives this request, and the agent records its result.
    #[allow(clippy::disallowed_methods, reason = "it ends after `TEST_WITHIN`")]
    let running = tokio::spawn(async move { timeout(TEST_WITHIN, client.notify_test(test)).await });
    let Ok(Ok(Ok(Err(error)))) = timeout(ANSWER_WITHIN, running).await else {
        let url = result_url(channel, previous_test(request));
        return Ok(response::see_other(&url));
    };
    let why = match error.code() {
        _ if is_access_denied(&error) => return Err(error),
        Code::NotFound => "this channel no longer exists",
        Code::DeadlineExceeded => {
            "the node that sends it stopped answering. The message may still arrive"
        }
        _ => error.message(),
    };
    page(request, Tested::Refused(why)).await
}

fn previous_test(request: &PageRequest<'_>) -> u64 {
    request.form.get(AFTER).parse().unwrap_or(0)
}

async fn page(request: &PageRequest<'_>, tested: Tested<'_>) -> Result<HttpResponse, Status> {
    let channels = match request.caller.client().notifies(NotifiesRequest {}).await {
        Err(error) if is_access_denied(&error) => return Err(error),
        reply => reply.map(tonic::Response::into_inner),
    };
    let recent = request
        .caller
        .client()
        .notify_attempts(NotifiesRequest {})
        .await?
        .into_inner();
    let frame = request.caller.frame("Alerts", "/alerts");
    Ok(response::page(
        StatusCode::OK,
        alerts(
            frame,
            channels.as_ref().map_err(Status::message),
            &recent,
            tested,
        ),
    ))
}
