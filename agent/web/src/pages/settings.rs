//! Collects the data of the Settings page.

use super::change::status;
use super::configuration;
use crate::live::is_access_denied;
use crate::offload::offload;
use crate::request::PageRequest;
use crate::response::{self, HttpResponse};
use crate::view::settings::{self as view, Policies};
use ha_core::model::{Timing, TimingSettings};
use ha_core::state::trust::Access;
use http::StatusCode;
use tonic::Status;

/// A part that cannot be read shows the reason, so that the others stay usable.
pub async fn show(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let status = status(request).await?;
    let policies = or_reason(policies(request, status.config_version).await)?;
    let web = match request.caller.visitor.access >= Access::Operator {
        true => or_reason(super::certificate::web_ui(request).await)?,
        false => Err("This needs the operator role.".to_owned()),
    };
    let frame = request.caller.frame("Settings", "/settings");
    Ok(response::page(
        StatusCode::OK,
        view::settings(frame, &status, &policies, &web),
    ))
}

pub(super) fn or_reason<T>(result: Result<T, Status>) -> Result<Result<T, String>, Status> {
    match result {
        Err(error) if is_access_denied(&error) => Err(error),
        other => Ok(other.map_err(|error| error.message().to_owned())),
    }
}

/// The agent writes the running timing into the text of the active version.
pub(super) async fn policies(request: &PageRequest<'_>, version: u64) -> Result<Policies, Status> {
    let text = configuration::stored(request, version).await?.text;
    let file = offload(move || ha_config::parse_cluster(ha_config_edit::FILE, &text).ok()).await?;
    let file = file.ok_or_else(|| {
        Status::failed_precondition(
            "The timing and the quorum policy cannot be read from the active configuration.",
        )
    })?;
    Ok(Policies {
        timing: TimingSettings::from(Timing::default()).with(file.timing, file.failover_timeout),
        planned_timing: file.config.planned_timing.map(|planned| *planned),
        on_quorum_loss: file.config.on_quorum_loss,
        owner_probe: file.config.owner_probe,
        backup: file.config.backup,
        directory: file.config.directory,
    })
}
