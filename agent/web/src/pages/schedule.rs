//! Schedules and cancels the maintenance windows of a machine.

use super::change::{preview, status};
use crate::form::Form;
use crate::live::is_access_denied;
use crate::request::PageRequest;
use crate::response::{self, HttpResponse, status_of};
use crate::view::fields::{FieldError, Fields};
use crate::view::schedule;
use ha_admin_client::maintenance::{self, Action};
use ha_config::time_text;
use ha_core::base::units::{millis, parse_duration};
use ha_proto::control::MaintainRequest;
use http::StatusCode;
use tonic::{Request, Status};

const DEFAULTS: &str = "for=2h&drain=30m&reason=patching";

pub async fn show(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    page(request, StatusCode::OK, &Form::read(DEFAULTS), &[]).await
}

/// A window replaces one that it overlaps, so the form needs no idempotency key.
pub async fn submit(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    match read(request.form, request.host.wall().0) {
        Ok(window) => send(request, window, request.form).await,
        Err(error) => page(request, StatusCode::BAD_REQUEST, request.form, &[error]).await,
    }
}

/// The form names the window's start, so that a repetition does not cancel the next window. It is
/// refused if the window has begun since, because its label did not say that the machine returns.
pub async fn cancel(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let form = request.form;
    let change = MaintainRequest {
        from_ms: form.get("from").parse().unwrap_or(u64::MAX),
        expect_order: form.get("order").parse().ok(),
        asked: Some(request.asked()?),
        ..Action::CancelWindow.on("")
    };
    send(request, change, &Form::read(DEFAULTS)).await
}

async fn send(
    request: &PageRequest<'_>,
    mut change: MaintainRequest,
    values: &Form,
) -> Result<HttpResponse, Status> {
    change.target = request.parts.concat();
    match maintenance::call(request.caller.client(), Request::new(change)).await {
        Ok(reply) => Ok(response::see_other(&schedule::url(&reply.get_ref().target))),
        Err(error) if is_access_denied(&error) => Err(error),
        Err(error) => {
            let errors = [FieldError::new("", error.message())];
            page(request, status_of(&error), values, &errors).await
        }
    }
}

/// There is no default zone, because a guess could take the machine out at the wrong hour.
fn read(form: &Form, now_ms: u64) -> Result<MaintainRequest, FieldError> {
    let zone = ha_config::zone::named(form.get("zone")).ok_or_else(|| {
        FieldError::new(
            "zone",
            "enter a region and a city, such as America/New_York, or UTC. Windows names such as Eastern Standard Time do not work",
        )
    })?;
    let from_ms = time_text::future(form.get("at"), &zone, now_ms)
        .map_err(|error| FieldError::new("at", error.to_string()))?;
    let duration = |name| {
        parse_duration(form.get(name))
            .map(millis)
            .map_err(|error| FieldError::new(name, error.to_string()))
    };
    Ok(MaintainRequest {
        from_ms,
        lasts_ms: duration("for")?,
        drain_ms: duration("drain")?,
        reason: form.get("reason").to_owned(),
        ..Action::Window.on("")
    })
}

async fn page(
    request: &PageRequest<'_>,
    code: StatusCode,
    values: &Form,
    errors: &[FieldError],
) -> Result<HttpResponse, Status> {
    // The preview comes first, so that its `order` is not newer than the windows that are shown.
    let preview = preview(request, Action::Window.on(&request.parts.concat())).await?;
    let status = status(request).await?;
    let title = format!("Maintenance windows of {}", preview.target);
    let frame = request.caller.frame(&title, "/");
    let fields = Fields { values, errors };
    let page = schedule::form(frame, &status, &preview, fields, &request.new_id()?);
    Ok(response::page(code, page))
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
