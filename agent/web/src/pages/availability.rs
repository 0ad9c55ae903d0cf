//! The monthly availability report, as a page and as CSV.

use super::tools::{download, pieces};
use crate::request::PageRequest;
use crate::response::{self, HttpResponse};
use crate::view::availability as view;
use ha_admin_client::availability::{Report, Scope};
use ha_admin_client::csv::BYTE_ORDER_MARK;
use ha_config::month::Month;
use ha_config::time_text::TimeZone;
use ha_proto::control::StatusRequest;
use http::StatusCode;
use tonic::{Response, Status};

pub async fn show(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let (scope, report, cluster) = fetch(request).await?;
    let frame = request.caller.frame("Availability", "/availability");
    let page = view::report(frame, &cluster, &scope, &report, request.host.wall().0);
    Ok(response::page(StatusCode::OK, page))
}

pub async fn csv(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let (scope, report, _) = fetch(request).await?;
    let file = format!("{BYTE_ORDER_MARK}{}", report.csv());
    let name = format!("availability-{}.csv", scope.month);
    Ok(download(&name, pieces(file.into_bytes())))
}

/// Also returns the cluster's name.
async fn fetch(request: &PageRequest<'_>) -> Result<(Scope, Report, String), Status> {
    let month = match request.form.get("month") {
        "" => None,
        text => Some(
            text.parse::<Month>()
                .map_err(|why| Status::invalid_argument(format!("invalid month: {why}")))?,
        ),
    };
    // The report names its zone, so the fallback is visible.
    let zone = ha_config::zone::named(request.form.get("zone")).unwrap_or(TimeZone::UTC);
    let scope = Scope::new(month, zone, String::new(), request.host.wall().0)
        .map_err(Status::invalid_argument)?;
    let mut client = request.caller.client();
    let reply = client.outages(scope.request()).await?.into_inner();
    // Without the status, the report has identifiers instead of display names.
    let status = client.status(StatusRequest {}).await;
    let status = status.map(Response::into_inner).unwrap_or_default();
    let report = Report::new(&scope, reply, &status);
    Ok((scope, report, status.cluster))
}
