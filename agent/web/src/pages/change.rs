//! Confirms and executes an action on a server or a node, and shows the progress of patching.

use crate::actions::Action;
use crate::form::encoded;
use crate::live::is_access_denied;
use crate::request::PageRequest;
use crate::response::{self, HttpResponse, status_of};
use crate::view::fields::{FieldError, Fields};
use crate::view::{self, Confirmation, Frame};
use ha_admin_client::names::Names;
use ha_core::base::text::printable;
use ha_proto::control::{StatusReply, StatusRequest};
use ha_proto::{CONFIRM, FORCE, HINT, Machine};
use http::StatusCode;
use tonic::{Code, Status};

pub async fn confirm(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    if request.form.get("do") == view::restart::WORD {
        return super::restart::confirm(request).await;
    }
    let status = status(request).await?;
    let (action, mut confirmation) = confirmation(request, &status)?;
    let mut values = request.form.clone();
    if action == Action::Patch {
        values.set("deadline", "30m");
        values.set("reason", "patching");
    }
    confirmation.fields = action.fields(
        &status,
        Fields {
            values: &values,
            errors: &[],
        },
    );
    Ok(page(request, StatusCode::OK, &confirmation))
}

/// If the agent refuses the action, the confirmation is shown again with the reason.
pub async fn execute(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    if request.form.get("do") == view::restart::WORD {
        return super::restart::execute(request).await;
    }
    let (status, values) = (status(request).await?, request.form);
    let (action, mut confirmation) = confirmation(request, &status)?;
    let asked = Some(request.asked()?);
    let error = match action
        .execute(&mut request.caller.client(), &status, values, asked)
        .await
    {
        Ok(next) => return Ok(response::see_other(&next)),
        Err(error) if is_access_denied(&error) => return Err(error),
        Err(error) => error,
    };
    let hint = error.metadata().get(HINT).and_then(|h| h.to_str().ok());
    confirmation.overrule = match hint {
        Some(CONFIRM) => Some("yes"),
        Some(FORCE) if matches!(action, Action::Patch | Action::Drain | Action::Maintenance) => {
            Some("force")
        }
        _ => None,
    };
    let message = Names::of(&status).in_text(error.message());
    let mut errors = Vec::new();
    if error.code() == Code::InvalidArgument && !action.text_field().is_empty() {
        errors.push(FieldError::new(action.text_field(), error.message()));
    } else if hint == Some(FORCE) {
        confirmation.refused = guard_refusal(&message, confirmation.overrule.is_some());
    } else {
        confirmation.refused = message;
    }
    confirmation.fields = action.fields(
        &status,
        Fields {
            values,
            errors: &errors,
        },
    );
    Ok(page(request, status_of(&error), &confirmation))
}

/// A guard's message is `cause: remedy`, and its remedy is written for the command line.
pub(super) fn guard_refusal(message: &str, can_overrule: bool) -> String {
    let cause = view::edit::sentence(
        message
            .rsplit_once(": ")
            .map_or(message, |(cause, _)| cause),
    );
    match can_overrule {
        true => format!("{cause} Try again when that has changed, or select “Proceed anyway”."),
        false => format!("{cause} Try again when that has changed."),
    }
}

pub async fn progress(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let (status, target) = (status(request).await?, request.parts.concat());
    let machine = Machine::find(&status, &target).ok_or_else(|| unknown(&target))?;
    let (title, poll) = (
        format!("Patch {}", machine.name),
        format!("/patch/{}", encoded(&machine.name)),
    );
    let frame = Frame {
        poll: &poll,
        auto_reload: true,
        ..request.caller.frame(&title, "/")
    };
    Ok(response::page(
        StatusCode::OK,
        view::patch::progress(frame, &machine, &status),
    ))
}

pub(super) async fn status(request: &PageRequest<'_>) -> Result<StatusReply, Status> {
    Ok(request
        .caller
        .client()
        .status(StatusRequest {})
        .await?
        .into_inner())
}

fn confirmation(
    request: &PageRequest<'_>,
    status: &StatusReply,
) -> Result<(Action, Confirmation), Status> {
    let action = Action::parse(request.form.get("do"));
    let action = action.ok_or_else(|| Status::not_found("Unknown action."))?;
    let target = request.form.get("target");
    let confirmation = action.confirmation(target, status, request.id()?);
    Ok((action, confirmation.ok_or_else(|| unknown(target))?))
}

pub(super) fn unknown(target: &str) -> Status {
    let target = printable(target);
    Status::not_found(format!(
        "{target} does not exist or does not support this action."
    ))
}

pub(super) fn page(
    request: &PageRequest<'_>,
    status: StatusCode,
    confirmation: &Confirmation,
) -> HttpResponse {
    let frame = request.caller.frame(&confirmation.title, "/");
    response::page(status, view::confirm(frame, confirmation))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_core::state::command::Rejection;

    #[test]
    fn a_guard_names_the_check_box_and_no_command() {
        let name = || "x-1".to_owned();
        for rejection in [
            Rejection::LastServer { backend: name() },
            Rejection::OtherNodeOut {
                node: name(),
                by: name(),
            },
            Rejection::Locked {
                by: "admin".into(),
                purpose: "hook: x-1".into(),
                seconds: 1,
            },
        ] {
            let text = guard_refusal(&rejection.to_string(), true);
            assert!(
                text.contains("x-1") && text.contains("Proceed anyway"),
                "{text}"
            );
            assert!(!text.contains("--") && !text.contains("ha-cli"), "{text}");
        }
    }
}
