//! Lets users change their own password.

use crate::request::PageRequest;
use crate::response::{self, HttpResponse, status_of};
use crate::view;
use crate::view::fields::{FieldError, Fields};
use ha_proto::control::ChangePasswordRequest;
use http::StatusCode;
use tonic::{Code, Status};

pub async fn show(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    Ok(page(request, StatusCode::OK, &[]))
}

pub async fn change(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    if let Some(error) = check_new_password(request, &request.caller.visitor.name) {
        return Ok(page(request, StatusCode::BAD_REQUEST, &[error]));
    }
    let change = ChangePasswordRequest {
        current: request.form.exact("current").to_owned(),
        password: request.form.exact("password").to_owned(),
        ..Default::default()
    };
    let Err(error) = request.caller.client().change_password(change).await else {
        return Ok(response::see_other("/sign-in?changed=1"));
    };
    let field = match error.code() {
        Code::Unauthenticated => return Err(error),
        Code::PermissionDenied => "current",
        Code::InvalidArgument => "password",
        _ => "",
    };
    Ok(page(
        request,
        status_of(&error),
        &[FieldError::new(field, error.message())],
    ))
}

/// Checks the fields `password` and `repeat`.
pub fn check_new_password(request: &PageRequest<'_>, user: &str) -> Option<FieldError> {
    let password = request.form.exact("password");
    if let Err(why) = request.host.check_password(user, password) {
        return Some(FieldError::new("password", why.message()));
    }
    (password != request.form.exact("repeat"))
        .then(|| FieldError::new("repeat", "the passwords do not match: type both again"))
}

fn page(request: &PageRequest<'_>, status: StatusCode, errors: &[FieldError]) -> HttpResponse {
    let (caller, values) = (request.caller, request.form);
    let frame = caller.frame("Your account", "/account");
    response::page(
        status,
        view::sign_in::account(frame, &caller.visitor, Fields { values, errors }),
    )
}
