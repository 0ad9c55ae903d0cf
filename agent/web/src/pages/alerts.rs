//! Lists the notification channels and tests one.

use crate::live::is_access_denied;
use crate::request::PageRequest;
use crate::response::{self, HttpResponse};
use crate::view::alerts::{TestResult, alerts, kinds};
use ha_proto::control::{NotifiesRequest, NotifyTestRequest};
use http::StatusCode;
use tonic::{Code, Status};

pub async fn show(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    page(request, None).await
}

pub async fn add(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let frame = request.caller.frame("Add channel", "/alerts");
    Ok(response::page(StatusCode::OK, kinds(frame)))
}

pub async fn test(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let test = NotifyTestRequest {
        name: request.form.get("name").to_owned(),
        ..NotifyTestRequest::default()
    };
    let result = match request
        .caller
        .client()
        .notify_test(test)
        .await
        .map(tonic::Response::into_inner)
    {
        Ok(r) if r.failed.is_empty() => Ok(format!("Test message sent by {}: {}", r.node, r.to)),
        Ok(r) => Err(format!("The test from {} failed: {}", r.node, r.failed)),
        Err(error) if is_access_denied(&error) => return Err(error),
        Err(error) if error.code() == Code::DeadlineExceeded => Err(
            "The receiver did not confirm the test message in time. It may still arrive."
                .to_owned(),
        ),
        Err(error) => Err(format!("The test failed: {}", error.message())),
    };
    page(request, Some(result)).await
}

async fn page(
    request: &PageRequest<'_>,
    tested: Option<TestResult>,
) -> Result<HttpResponse, Status> {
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
