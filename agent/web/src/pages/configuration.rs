//! Shows the configuration versions, and rolls back to one.

use crate::form::Form;
use crate::live::is_access_denied;
use crate::offload::offload;
use crate::request::PageRequest;
use crate::response::{self, HttpResponse, status_of};
use crate::view;
use crate::view::edit::{EditPage, Review, diff};
use ha_config::{parse_cluster, with_timing};
use ha_config_edit::{FILE, changed_lines, diff_lines};
use ha_proto::control::{ApplyRequest, ConfigVersion, RollbackRequest};
use http::StatusCode;
use tonic::{Code, Status};

const HERE: &str = "/configuration";

fn unknown() -> Status {
    Status::not_found("This configuration version does not exist or is no longer retained.")
}

/// A version with its text.
pub async fn stored(request: &PageRequest<'_>, version: u64) -> Result<ConfigVersion, Status> {
    let reply = request.caller.config_history(version).await?.into_inner();
    reply
        .versions
        .into_iter()
        .find(|v| v.version == version)
        .ok_or_else(unknown)
}

/// The retained versions without their texts, newest first.
async fn retained(request: &PageRequest<'_>) -> Result<Vec<ConfigVersion>, Status> {
    Ok(request
        .caller
        .config_history(0)
        .await?
        .into_inner()
        .versions)
}

/// The active version with its text.
pub async fn active(request: &PageRequest<'_>) -> Result<ConfigVersion, Status> {
    let versions = retained(request).await?;
    stored(request, versions.first().ok_or_else(unknown)?.version).await
}

fn wanted(request: &PageRequest<'_>) -> Result<u64, Status> {
    request.parts[0]
        .parse()
        .ok()
        .filter(|version| *version > 0)
        .ok_or_else(unknown)
}

pub async fn list(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let frame = request.caller.frame("Configuration", HERE);
    Ok(response::page(
        StatusCode::OK,
        view::versions(frame, &retained(request).await?),
    ))
}

pub async fn version(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let this = stored(request, wanted(request)?).await?;
    let before = stored(request, this.version - 1).await.ok();
    let (old, new) = (before.as_ref().map(|b| b.text.clone()), this.text.clone());
    let lines = offload(move || diff(&diff_lines(old.as_deref(), &new))).await?;
    let frame = request.caller.frame("Configuration", HERE);
    Ok(response::page(
        StatusCode::OK,
        view::version(frame, &this, before.as_ref(), lines),
    ))
}

fn page<'a>(request: &'a PageRequest<'_>, version: u64, state: &'a Form) -> EditPage<'a> {
    EditPage {
        frame: request.caller.frame("Roll back", HERE),
        action: format!("{HERE}/{version}/rollback"),
        state,
    }
}

pub async fn review_rollback(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    review(request, None).await
}

/// `refusal` is the reason why the previous attempt failed.
async fn review(
    request: &PageRequest<'_>,
    refusal: Option<String>,
) -> Result<HttpResponse, Status> {
    let ConfigVersion { version, text, .. } = stored(request, wanted(request)?).await?;
    let active = active(request).await?;
    let newest = active.version;
    let change = ApplyRequest {
        text: text.clone(),
        file: format!("version {version}"),
        keep_timing: true,
        ..ApplyRequest::default()
    };
    let mut reply = request.caller.client().diff(change).await?.into_inner();
    let status = if refusal.is_some() {
        StatusCode::CONFLICT
    } else {
        StatusCode::OK
    };
    reply.warnings.splice(..0, refusal);
    let lines = offload(move || rollback_lines(&active.text, &text)).await?;
    let mut state = Form::default();
    state.set("version", newest.to_string());
    state.set("id", request.new_id()?);
    let title = format!("Roll back from version {newest} to {version}");
    let review = Review {
        title: &title,
        reply: &reply,
        summary: &[],
        lines: &lines,
        test: None,
        has_form: false,
    };
    Ok(response::page(
        status,
        page(request, version, &state).review(&review),
    ))
}

/// The lines that a rollback changes. It keeps the timing, which the active text always states.
fn rollback_lines(active: &str, earlier: &str) -> Vec<(char, String)> {
    let restored = match parse_cluster(FILE, active) {
        Ok(parsed) => with_timing(earlier, parsed.initial_timing()),
        Err(_) => earlier.to_owned(),
    };
    changed_lines(active, &restored)
}

pub async fn roll_back(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let version = wanted(request)?;
    let Ok(expect_version @ 1..) = request.form.get("version").parse() else {
        return review(request, None).await;
    };
    let asked = Some(request.asked()?);
    let change = RollbackRequest {
        version,
        expect_version,
        asked,
        ..RollbackRequest::default()
    };
    let why = match request.caller.client().rollback(change).await {
        Ok(reply) => match reply.get_ref().problems.first() {
            None => {
                let next = page(request, version, request.form).applied_url();
                return Ok(response::see_other(&next));
            }
            Some(problem) => format!("found {}; {}", problem.found, problem.remedy),
        },
        Err(error) if error.code() == Code::FailedPrecondition => {
            match retained(request).await?.first() {
                Some(now) if now.version != expect_version => {
                    format!(
                        "{} applied version {} in the meantime. Review the difference again",
                        now.by, now.version
                    )
                }
                _ => error.message().to_owned(),
            }
        }
        Err(error) if is_access_denied(&error) => return Err(error),
        Err(error) => {
            let retry = page(request, version, request.form).retry(error.message());
            return Ok(response::page(status_of(&error), retry));
        }
    };
    review(request, Some(format!("Nothing was rolled back: {why}"))).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_difference_of_a_rollback_has_no_change_of_the_timing() {
        let active = "[cluster]\nname = \"b\"\ntiming = \"wan\"\n";
        let earlier = "[cluster]\nname = \"a\"\ntiming = \"lan\"\n";
        let mut lines = rollback_lines(active, earlier);
        lines.retain(|(sign, _)| *sign != ' ');
        let expected = [('-', "name = \"b\""), ('+', "name = \"a\"")];
        assert_eq!(lines, expected.map(|(sign, line)| (sign, line.to_owned())));
    }
}
