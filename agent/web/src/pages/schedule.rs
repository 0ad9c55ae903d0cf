//! Schedules and cancels the maintenance windows of a machine.

use super::change::{status, unknown};
use crate::form::Form;
use crate::live::is_access_denied;
use crate::request::PageRequest;
use crate::response::{self, HttpResponse, status_of};
use crate::view::fields::{FieldError, Fields};
use crate::view::schedule;
use ha_admin_client::schedule::{cancel_target, windows_of};
use ha_config::time_text;
use ha_core::base::units::{millis, parse_duration};
use ha_proto::Machine;
use ha_proto::control::{PlanRequest, StatusReply};
use http::StatusCode;
use tonic::Status;

pub async fn show(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let status = status(request).await?;
    let values = Form::read("for=2h&drain=30m&reason=patching");
    let fields = Fields {
        values: &values,
        errors: &[],
    };
    page(request, &status, StatusCode::OK, fields)
}

/// A window replaces one that it overlaps, so the form needs no idempotency key.
pub async fn submit(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let status = status(request).await?;
    let machine = machine(request, &status)?;
    let refuse = |code, error| {
        let fields = Fields {
            values: request.form,
            errors: &[error],
        };
        page(request, &status, code, fields)
    };
    let window = match read(request.form, request.host.wall().0) {
        Ok(window) => window,
        Err(error) => return refuse(StatusCode::BAD_REQUEST, error),
    };
    for target in machine.targets() {
        let change = PlanRequest {
            target,
            ..window.clone()
        };
        match request.caller.client().plan(change).await {
            Ok(_) => {}
            Err(error) if is_access_denied(&error) => return Err(error),
            Err(error) => return refuse(status_of(&error), FieldError::new("", error.message())),
        }
    }
    Ok(response::see_other(&schedule::url(&machine.name)))
}

/// The form names the window's start, so that a repetition does not cancel the next window.
pub async fn cancel(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let status = status(request).await?;
    let machine = machine(request, &status)?;
    let form = request.form;
    // A node with servers that are given by address has two windows with that start.
    let mut windows = windows_of(&status, &machine.name);
    windows.retain(|w| form.get("from").parse() == Ok(w.from_ms));
    // A second request with the same key would only get the first one's reply.
    let mut asked = Some(request.asked()?);
    for target in windows
        .iter()
        .filter_map(|window| cancel_target(&status, window))
    {
        let change = PlanRequest {
            target,
            cancel: true,
            asked: asked.take(),
            ..PlanRequest::default()
        };
        request.caller.client().plan(change).await?;
    }
    Ok(response::see_other(&schedule::url(&machine.name)))
}

/// There is no default zone, because a guess could take the machine out at the wrong hour.
fn read(form: &Form, now_ms: u64) -> Result<PlanRequest, FieldError> {
    let zone = ha_config::zone::named(form.get("zone")).ok_or_else(|| {
        FieldError::new(
            "zone",
            "enter a time zone that this node knows, such as Europe/Berlin or UTC",
        )
    })?;
    let from_ms = time_text::future(form.get("at"), &zone, now_ms)
        .map_err(|error| FieldError::new("at", error.to_string()))?;
    let duration = |name| {
        parse_duration(form.get(name))
            .map(millis)
            .map_err(|error| FieldError::new(name, error.to_string()))
    };
    Ok(PlanRequest {
        from_ms,
        lasts_ms: duration("for")?,
        drain_ms: duration("drain")?,
        reason: form.get("reason").to_owned(),
        ..PlanRequest::default()
    })
}

fn machine<'a>(request: &PageRequest<'_>, status: &'a StatusReply) -> Result<Machine<'a>, Status> {
    let target = request.parts.concat();
    Machine::find(status, &target).ok_or_else(|| unknown(&target))
}

fn page(
    request: &PageRequest<'_>,
    status: &StatusReply,
    code: StatusCode,
    fields: Fields<'_>,
) -> Result<HttpResponse, Status> {
    let name = machine(request, status)?.name;
    let title = format!("Maintenance windows of {name}");
    let frame = request.caller.frame(&title, "/");
    Ok(response::page(
        code,
        schedule::form(frame, status, &name, fields, &request.new_id()?),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::NOW;

    #[test]
    fn a_window_is_read_in_the_zone_of_the_form() {
        // `NOW` is 2027-01-15 08:00 UTC.
        for (query, expected) in [
            ("at=22:00&zone=UTC", Ok(14)),
            ("at=22:00&zone=Asia/Tokyo", Ok(5)),
            ("at=22:00", Err("zone")),
            ("at=22:00&zone=Nowhere", Err("zone")),
            ("at=2027-03-28+02:30&zone=Europe/Berlin", Err("at")),
            ("at=2027-01-14+22:00&zone=UTC", Err("at")),
            ("at=22:00&zone=UTC&for=long", Err("for")),
        ] {
            let window = read(&Form::read(&format!("{query}&for=2h&drain=30m")), NOW);
            let hours = window.as_ref().map(|w| (w.from_ms - NOW) / 3_600_000);
            assert_eq!(hours.map_err(|e| e.field.as_str()), expected, "{query}");
        }
    }
}
