//! Confirms and executes an action on a server or a node, and shows the progress of patching.

use crate::actions::Action;
use crate::form::{Form, encoded};
use crate::live::is_access_denied;
use crate::request::PageRequest;
use crate::response::{self, HttpResponse, status_of};
use crate::view::fields::{FieldError, Fields};
use crate::view::{self, Confirmation, Frame};
use ha_admin_client::maintenance::{Action as Operation, is_in_maintenance};
use ha_admin_client::names::Names;
use ha_core::base::text::printable;
use ha_proto::control::{
    MaintainRefusal, MaintainReply, MaintainRequest, MaintainStart, StatusReply, StatusRequest,
};
use ha_proto::{CONFIRM, FORCE, HINT, Machine};
use http::StatusCode;
use tonic::{Code, Status};

pub async fn confirm(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    if request.form.get("do") == view::restart::WORD {
        return super::restart::confirm(request).await;
    }
    let mut values = request.form.clone();
    if action(request)? == Action::Patch {
        values.set("deadline", "30m");
        values.set("reason", "patching");
    }
    let confirmation = confirmation(request, &values, &[]).await?;
    Ok(page(request, StatusCode::OK, &confirmation))
}

/// If the agent refuses the action, the confirmation is shown again with the present state.
pub async fn execute(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    if request.form.get("do") == view::restart::WORD {
        return super::restart::execute(request).await;
    }
    let action = action(request)?;
    let asked = Some(request.asked()?);
    let error = match action
        .execute(&mut request.caller.client(), request.form, asked)
        .await
    {
        Ok(next) => return Ok(response::see_other(&next)),
        Err(error) if is_access_denied(&error) => return Err(error),
        Err(error) => error,
    };
    if error.code() == Code::InvalidArgument && !action.text_field().is_empty() {
        let errors = [FieldError::new(action.text_field(), error.message())];
        let confirmation = confirmation(request, request.form, &errors).await?;
        return Ok(page(request, status_of(&error), &confirmation));
    }
    let mut confirmation = confirmation(request, request.form, &[]).await?;
    let seen = request.form.get("order").parse();
    let hint = error.metadata().get(HINT).and_then(|h| h.to_str().ok());
    if seen.is_ok_and(|seen: u64| seen < confirmation.order) && hint.is_none() {
        confirmation.refused = format!(
            "Its state has changed since you opened this page. Check the effects again. {}",
            confirmation.refused
        );
    } else if confirmation.refused.is_empty() {
        let can_overrule = action.request(request.form)?.is_some();
        let mut refusal = MaintainRefusal {
            text: error.message().to_owned(),
            ..MaintainRefusal::default()
        };
        match hint {
            Some(FORCE) if can_overrule => refusal.overrule = "force".to_owned(),
            Some(FORCE) => refusal.text = guard_refusal(&refusal.text, false),
            Some(CONFIRM) => refusal.overrule = "yes".to_owned(),
            _ => {}
        }
        refuse(&mut confirmation, &refusal, &status(request).await?);
    }
    Ok(page(request, status_of(&error), &confirmation))
}

fn refuse(confirmation: &mut Confirmation, refusal: &MaintainRefusal, status: &StatusReply) {
    let text = Names::of(status).in_text(&refusal.text);
    (confirmation.refused, confirmation.overrule) = match refusal.overrule.as_str() {
        "force" => (guard_refusal(&text, true), Some("force")),
        "yes" => {
            let cause = view::edit::sentence(&text);
            (
                format!("{cause} Return or repair that server first, or select “Proceed anyway”."),
                Some("yes"),
            )
        }
        _ => (view::edit::sentence(&text), None),
    };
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
    let form = request.form;
    let status = status(request).await?;
    let target = request.parts.concat();
    let named = Operation::from_word(form.get("do"));
    // A link from another page does not know what has taken the machine out.
    let is_patched = Machine::find(&status, &target).is_some_and(|m| is_in_maintenance(&m));
    let operation = named.unwrap_or(if is_patched {
        Operation::Patch
    } else {
        Operation::Drain
    });
    let started = MaintainStart {
        began_ms: form.get("began").parse().unwrap_or(0),
        ..MaintainStart::default()
    };
    let mut asked = MaintainRequest {
        sticky: form.get("sticky").to_owned(),
        ..operation.on(&target)
    };
    let poll = match named {
        Some(_) => view::patch::url(&asked, &started),
        None => format!("/patch/{}", encoded(&target)),
    };
    asked.started = Some(started);
    let reply = preview(request, asked).await?;
    let title = format!("Progress of {}", Names::of(&status).in_text(&reply.target));
    let frame = Frame {
        poll: &poll,
        auto_reload: true,
        ..request.caller.frame(&title, "/")
    };
    let page = view::patch::progress(frame, operation, &reply, &status);
    Ok(response::page(StatusCode::OK, page))
}

pub(super) async fn preview(
    request: &PageRequest<'_>,
    asked: MaintainRequest,
) -> Result<MaintainReply, Status> {
    let mut client = request.caller.client();
    Ok(client.preview_maintenance(asked).await?.into_inner())
}

pub(super) async fn status(request: &PageRequest<'_>) -> Result<StatusReply, Status> {
    Ok(request
        .caller
        .client()
        .status(StatusRequest {})
        .await?
        .into_inner())
}

fn action(request: &PageRequest<'_>) -> Result<Action, Status> {
    Action::parse(request.form.get("do")).ok_or_else(|| Status::not_found("Unknown action."))
}

async fn confirmation(
    request: &PageRequest<'_>,
    values: &Form,
    errors: &[FieldError],
) -> Result<Confirmation, Status> {
    let action = action(request)?;
    let target = values.get("target");
    let status = status(request).await?;
    // The page must offer its check box again, and must not fail over a field that it has to show.
    let mut plain = values.clone();
    plain.retain(|name| {
        !["yes", "force", "reason", "order"].contains(&name)
            && (name != "deadline" || errors.is_empty())
    });
    let answer = match action.request(&plain)? {
        Some(asked) => preview(request, asked).await?,
        None => action
            .preview(target, &status)
            .ok_or_else(|| unknown(target))?,
    };
    let mut confirmation = action.confirmation(target, &answer, &status, request.id()?);
    confirmation.fields = action.fields(&status, Fields { values, errors });
    if let Some(refusal) = &answer.refusal {
        refuse(&mut confirmation, refusal, &status);
    }
    Ok(confirmation)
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
