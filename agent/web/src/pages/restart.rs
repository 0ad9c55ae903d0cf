//! Restarts a service through an action of its node, as `ha-cli run` does.

use super::change::{guard_refusal, page, status, unknown};
use crate::live::is_access_denied;
use crate::request::PageRequest;
use crate::response::{self, HttpResponse, status_of};
use crate::snapshot::offers_of;
use crate::view::{Frame, restart};
use ha_admin_client::names::Names;
use ha_core::base::text::printable;
use ha_proto::control::adjust_request::What;
use ha_proto::control::{AdjustRequest, Offer};
use ha_proto::{FORCE, HINT};
use http::StatusCode;
use tonic::Status;

pub async fn confirm(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let node = request.form.get("target");
    let offer = find_offer(request, node).await?;
    let status = status(request).await?;
    let confirmation = restart::confirmation(&status, node, &offer, request.id()?);
    Ok(page(request, StatusCode::OK, &confirmation))
}

/// Only the page of a refusal offers to force the restart.
pub async fn execute(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let node = request.form.get("target");
    let offer = find_offer(request, node).await?;
    let change = AdjustRequest {
        target: node.to_owned(),
        what: Some(What::RunAction(offer.action.clone())),
        interrupts: true,
        force: !request.form.get("force").is_empty(),
        asked: Some(request.asked()?),
        ..AdjustRequest::default()
    };
    let error = match request.caller.client().adjust(change).await {
        Ok(reply) => return Ok(response::see_other(&restart::url(reply.get_ref().incident))),
        Err(error) if is_access_denied(&error) => return Err(error),
        Err(error) => error,
    };
    let status = status(request).await?;
    let mut confirmation = restart::confirmation(&status, node, &offer, request.id()?);
    confirmation.refused = Names::of(&status).in_text(error.message());
    if error.metadata().get(HINT).is_some_and(|hint| hint == FORCE) {
        confirmation.overrule = Some("force");
        confirmation.refused = guard_refusal(&confirmation.refused, true);
    }
    Ok(page(request, status_of(&error), &confirmation))
}

pub async fn result(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let part = &request.parts[0];
    let number: u64 = part.parse().map_err(|_| unknown(part))?;
    let status = status(request).await?;
    let poll = restart::url(number);
    let frame = Frame {
        poll: &poll,
        auto_reload: true,
        ..request.caller.frame("Restart a service", "/")
    };
    Ok(response::page(
        StatusCode::OK,
        restart::result(frame, &status, number),
    ))
}

async fn find_offer(request: &PageRequest<'_>, node: &str) -> Result<Offer, Status> {
    let found = offers_of(request.caller.client(), node).await?;
    let found = found.ok_or_else(|| unknown(node))?;
    if !found.trouble.is_empty() {
        return Err(Status::failed_precondition(format!(
            "Cannot ask {node} for its services: {}. Check that its agent is running.",
            found.trouble
        )));
    }
    let action = request.form.get("name");
    let offer = found.offers.into_iter().find(|o| o.action == action);
    offer.ok_or_else(|| {
        Status::not_found(format!(
            "{node} has no service action named {} in its agent.toml.",
            printable(action)
        ))
    })
}
