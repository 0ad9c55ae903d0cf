//! Shows the steps of a timing change, and takes the next one.

use super::change::status;
use super::configuration;
use super::settings::{or_reason, policies};
use crate::live::is_access_denied;
use crate::offload::offload;
use crate::request::PageRequest;
use crate::response::{self, HttpResponse, status_of};
use crate::view::timing::{self as view, Guide};
use ha_config_edit::{FILE, Job, Members, Setting, TimingStep, Values};
use ha_core::model::OnQuorumLoss;
use ha_proto::control::ApplyRequest;
use http::StatusCode;
use tonic::Status;

pub async fn show(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    page(request, None).await
}

pub async fn submit(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    match take_step(request).await {
        Ok(()) => Ok(response::see_other(view::URL)),
        Err(error) if is_access_denied(&error) => Err(error),
        Err(error) => page(request, Some(error)).await,
    }
}

async fn page(request: &PageRequest<'_>, failure: Option<Status>) -> Result<HttpResponse, Status> {
    // The user restarts agents while this page is open, so it must outlast an election.
    let guide = or_reason(load(request).await)?;
    let frame = request.caller.frame("Timing change", "/settings");
    let page = view::guide(
        frame,
        &guide,
        &request.new_id()?,
        failure.as_ref().map(Status::message),
    );
    Ok(response::page(
        failure.as_ref().map_or(StatusCode::OK, status_of),
        page,
    ))
}

async fn load(request: &PageRequest<'_>) -> Result<Guide, Status> {
    let status = status(request).await?;
    // Only the leader knows the progress. Any other status would look like a complete change.
    if !status.cut_off.is_empty() {
        return Err(Status::unavailable(status.cut_off));
    }
    let policies = policies(request, status.config_version).await?;
    Ok(Guide {
        status,
        running: policies.timing,
        planned: policies.planned_timing,
        on_quorum_loss: policies.on_quorum_loss,
    })
}

async fn take_step(request: &PageRequest<'_>) -> Result<(), Status> {
    let step = match request.form.get("step") {
        "apply" => TimingStep::Apply,
        "serve" => TimingStep::End(OnQuorumLoss::Serve),
        "stop" => TimingStep::End(OnQuorumLoss::Stop),
        _ => return Err(Status::invalid_argument("This step does not exist.")),
    };
    // A step applies only to the version that the page showed, so a second click changes nothing.
    let version = request.form.get("version").parse::<u64>();
    let version = version.map_err(|_| Status::invalid_argument("The form has no version."))?;
    let shown = configuration::stored(request, version).await?;
    let job = Job::ChangeSetting(Setting::TimingStep(step));
    let edit = move || job.edit(&shown.text, &Members::default(), &Values::new(), 0);
    let edited = offload(edit)
        .await?
        .map_err(|errors| refusal(errors.into_iter().map(|error| error.message)))?;
    let change = ApplyRequest {
        text: edited.text,
        file: FILE.to_owned(),
        expect_version: version,
        asked: Some(request.asked()?),
        ..ApplyRequest::default()
    };
    let reply = request.caller.client().apply(change).await?.into_inner();
    if reply.problems.is_empty() {
        return Ok(());
    }
    // The agent compares the text with a newer version, so its reasons would only confuse.
    if reply.version != version {
        return Err(Status::failed_precondition(
            "The configuration has changed in the meantime. These are the current steps.",
        ));
    }
    let problems = reply.problems.iter();
    Err(refusal(problems.map(|p| {
        format!("the cluster refused {}; {}", p.found, p.remedy)
    })))
}

fn refusal(reasons: impl Iterator<Item = String>) -> Status {
    Status::failed_precondition(Vec::from_iter(reasons).join("; "))
}
