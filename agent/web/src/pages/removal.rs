//! Removes a node from the cluster.

use super::change::status;
use crate::live::is_access_denied;
use crate::request::PageRequest;
use crate::response::{self, HttpResponse, status_of};
use crate::view::removal as view;
use ha_core::base::text::printable;
use ha_proto::control::RemoveMemberRequest;
use http::StatusCode;
use tonic::Status;

pub async fn confirm(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    page(request, StatusCode::OK, None).await
}

pub async fn remove(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let name = request.parts[0].as_str();
    // The leader would first hand over the VIP, which ends this request before the removal.
    if status(request).await?.leader == name {
        return page(request, StatusCode::CONFLICT, None).await;
    }
    let removal = RemoveMemberRequest {
        node: name.to_owned(),
        force: !request.form.get("force").is_empty(),
        asked: Some(request.asked()?),
        ..RemoveMemberRequest::default()
    };
    match request.caller.client().remove_member(removal).await {
        // There is no redirect, because the removed node may be the one that serves this page.
        Ok(_) => {
            let title = format!("{name} was removed");
            let frame = request.caller.frame(&title, "/");
            Ok(response::page(
                StatusCode::OK,
                view::removed(frame, name, name == request.host.node()),
            ))
        }
        Err(error) if is_access_denied(&error) => Err(error),
        Err(error) => page(request, status_of(&error), Some(&error)).await,
    }
}

async fn page(
    request: &PageRequest<'_>,
    code: StatusCode,
    refused: Option<&Status>,
) -> Result<HttpResponse, Status> {
    let (status, name) = (status(request).await?, &request.parts[0]);
    if status.nodes.iter().all(|n| n.name != *name) && !status.awaited_nodes.contains(name) {
        return Err(Status::not_found(format!(
            "No node is named {}.",
            printable(name)
        )));
    }
    let title = format!("Remove {name} from the cluster?");
    let frame = request.caller.frame(&title, "/");
    Ok(response::page(
        code,
        view::confirm(frame, &status, name, &request.id()?, refused),
    ))
}
