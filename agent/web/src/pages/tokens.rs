//! Revokes a join token.

use crate::request::PageRequest;
use crate::response::{self, HttpResponse};
use crate::view::tokens as view;
use ha_proto::control::RevokeTokenRequest;
use http::StatusCode;
use tonic::Status;

pub async fn confirm(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let frame = request.caller.frame("Revoke this join token?", "/");
    Ok(response::page(
        StatusCode::OK,
        view::confirm(frame, &request.parts[0], &request.id()?),
    ))
}

pub async fn revoke(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let revocation = RevokeTokenRequest {
        id: request.parts[0].clone(),
        asked: Some(request.asked()?),
        ..RevokeTokenRequest::default()
    };
    request.caller.client().revoke_token(revocation).await?;
    Ok(response::see_other("/#tokens"))
}
