//! The header's status, which a page polls while no stream supplies it.

use crate::live::next_pause;
use crate::request::PageRequest;
use crate::response::{self, HttpResponse};
use crate::view::Summary;
use ha_core::base::units::millis;
use ha_proto::control::StatusRequest;
use http::StatusCode;
use maud::ToHtml as _;
use std::time::Duration;
use tonic::Status;

pub async fn show(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let began = request.host.now();
    let status = request.caller.client().status(StatusRequest {}).await?;
    let summary = Summary::of(&status.into_inner().observed(), request.host.wall().0);
    let (html, nodes) = (summary.to_html().into_string(), request.host.node_urls());
    let last = Duration::from_millis(request.form.get("pause").parse().unwrap_or(0));
    let pause = millis(next_pause(last, request.host.now().saturating_since(began)));
    let reply = serde_json::json!({ "html": html, "nodes": nodes, "pause": pause });
    Ok(response::json(StatusCode::OK, &reply))
}
