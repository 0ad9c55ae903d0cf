//! Plans, starts, follows and cancels a rebalancing.

use super::change::status;
use crate::request::PageRequest;
use crate::response::{self, HttpResponse, status_of};
use crate::view::fields::{FieldError, Fields};
use crate::view::{Frame, rebalance};
use ha_core::base::text::printable;
use ha_core::base::units::{millis, parse_duration};
use ha_core::control::rebalance::DEFAULT_IDLE;
use ha_proto::control::RebalanceRequest;
use http::StatusCode;
use tonic::{Code, Status};

pub async fn show(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    page(request, None).await
}

/// Repeating a request changes nothing, so the form needs no idempotency key.
pub async fn submit(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let (backend, cancel) = (
        request.form.get("backend"),
        !request.form.get("cancel").is_empty(),
    );
    let idle_ms = match parse_duration(request.form.get("idle").trim()) {
        _ if cancel => None,
        Ok(idle) => Some(millis(idle)),
        Err(error) => {
            return page(request, Some(Status::invalid_argument(error.to_string()))).await;
        }
    };
    let change = RebalanceRequest {
        backend: backend.to_owned(),
        idle_ms,
        cancel,
        close_idle: !request.form.get("close_idle").is_empty(),
        ..RebalanceRequest::default()
    };
    match request.caller.client().rebalance(change).await {
        Ok(_) => Ok(response::see_other(&rebalance::url(backend))),
        Err(error) if error.code() != Code::InvalidArgument => Err(error),
        Err(error) => page(request, Some(error)).await,
    }
}

async fn page(
    request: &PageRequest<'_>,
    invalid_idle: Option<Status>,
) -> Result<HttpResponse, Status> {
    let (mut status, backend) = (status(request).await?, request.form.get("backend"));
    let is_known = status.servers.iter().any(|s| s.backend == backend)
        || status
            .spreads
            .iter()
            .flat_map(|s| &s.backends)
            .any(|b| b == backend);
    if !backend.is_empty() && !is_known {
        return Err(Status::not_found(format!(
            "Backend {} does not exist or has no servers.",
            printable(backend)
        )));
    }
    status
        .spreads
        .retain(|s| backend.is_empty() || s.backends.iter().any(|b| b == backend));
    let running = status
        .spreads
        .iter()
        .find(|s| s.is_running())
        .and_then(|s| s.rebalancing.as_ref());
    let mut values = request.form.clone();
    if invalid_idle.is_none() {
        let idle = match running.map_or(DEFAULT_IDLE.as_secs(), |r| r.idle_ms / 1000) {
            seconds if seconds % 60 == 0 => format!("{}m", seconds / 60),
            seconds => format!("{seconds}s"),
        };
        values.set("idle", &idle);
        if running.is_some_and(|r| r.close_idle) {
            values.set("close_idle", "1");
        }
    }
    let errors = Vec::from_iter(
        invalid_idle
            .iter()
            .map(|e| FieldError::new("idle", e.message())),
    );
    let poll = running.map(|_| rebalance::url(backend)).unwrap_or_default();
    let frame = Frame {
        poll: &poll,
        auto_reload: running.is_some(),
        ..request.caller.frame("Rebalance devices", "/")
    };
    let page = rebalance::plan(
        frame,
        &status,
        Fields {
            values: &values,
            errors: &errors,
        },
    );
    Ok(response::page(
        invalid_idle.as_ref().map_or(StatusCode::OK, status_of),
        page,
    ))
}
