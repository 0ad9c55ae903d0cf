//! Adds or replaces a node: creates a join token, shows the command, and follows the join.

use crate::form::{Form, encoded};
use crate::live::is_access_denied;
use crate::request::PageRequest;
use crate::response::{self, HttpResponse, status_of};
use crate::view::Frame;
use crate::view::fields::{FieldError, Fields};
use crate::view::join::{self as view, JoinForm};
use ha_config::agent_file::is_name;
use ha_config_profiles::{JoinCommand, Profile};
use ha_core::base::text::printable;
use ha_proto::control::{CreateTokenRequest, StatusReply, StatusRequest, TokenInfo, TokensRequest};
use ha_proto::{JoinProgress, JoinStage};
use http::StatusCode;
use tonic::Status;

const TOKEN_TTL_MS: u64 = 60 * 60 * 1000;
const LABELS_MAX: usize = 32;

pub async fn show(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let (status, profile) = cluster(request).await?;
    let errors = check(request.form, &status, profile)?;
    form(request, StatusCode::OK, (&status, profile), &errors)
}

/// Only the reply to this POST contains the token.
pub async fn create(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let (status, profile) = cluster(request).await?;
    let errors = check(request.form, &status, profile)?;
    if !errors.is_empty() {
        return form(
            request,
            StatusCode::BAD_REQUEST,
            (&status, profile),
            &errors,
        );
    }
    let replaced = request.form.get("replace");
    let member = status.nodes.iter().find(|node| node.name == replaced);
    let role = member.map_or(request.form.get("role"), |node| &node.role);
    let ask = CreateTokenRequest {
        ttl_ms: TOKEN_TTL_MS,
        role: role.to_owned(),
        asked: Some(request.asked()?),
        ..CreateTokenRequest::default()
    };
    let made = match request.caller.client().create_token(ask).await {
        Ok(made) => made.into_inner(),
        Err(error) if is_access_denied(&error) => return Err(error),
        Err(error) => {
            let errors = [FieldError::new("", error.message())];
            return form(request, status_of(&error), (&status, profile), &errors);
        }
    };
    let command = JoinCommand {
        member: status.join_address().unwrap_or("HOST:PORT"),
        profile,
        is_witness: role == "witness",
        name: if replaced.is_empty() {
            request.form.get("name")
        } else {
            replaced
        },
        replaces: !replaced.is_empty(),
        listen: "",
        labels: &labels(request.form).join(","),
        token: &made.token,
    };
    let unused = TokenInfo {
        state: "open".to_owned(),
        ..TokenInfo::default()
    };
    let progress = JoinProgress::of(Some(&unused), &status);
    let (title, poll) = (title(&status, replaced), progress_url(&made.id, replaced));
    let frame = Frame {
        poll: &poll,
        ..request.caller.frame(&title, "/")
    };
    let page = view::command(frame, &command, &progress, replaced);
    Ok(response::page(StatusCode::OK, page))
}

pub async fn progress(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let (mut client, id) = (request.caller.client(), request.form.get("id"));
    let tokens = client.tokens(TokensRequest {}).await?.into_inner();
    let status = client.status(StatusRequest {}).await?.into_inner();
    if tokens.may_be_old.is_some() || !status.cut_off.is_empty() {
        return Err(Status::unavailable(
            "The cluster has no leader at the moment, so the progress is unknown.",
        ));
    }
    let replaced = request.form.get("replace");
    let token = tokens.tokens.iter().find(|t| t.id == id);
    let progress = JoinProgress::worded(token, &status, |s| view::server_state(&status, s));
    let poll = match progress.stage {
        JoinStage::Done | JoinStage::Failed => String::new(),
        _ => progress_url(id, replaced),
    };
    let frame = Frame {
        poll: &poll,
        auto_reload: !poll.is_empty(),
        ..request.caller.frame("Joining node", "/")
    };
    Ok(response::page(
        StatusCode::OK,
        view::progress_page(frame, &progress, replaced),
    ))
}

/// The ID is the public name of a token, as in the audit log.
fn progress_url(id: &str, replaced: &str) -> String {
    format!(
        "/join/progress?id={}&replace={}",
        encoded(id),
        encoded(replaced)
    )
}

fn title(status: &StatusReply, replaced: &str) -> String {
    match replaced {
        "" => "Add a node".to_owned(),
        name => format!("{} {name}", view::verb(status, name)),
    }
}

async fn cluster(request: &PageRequest<'_>) -> Result<(StatusReply, Option<Profile>), Status> {
    let status = request
        .caller
        .client()
        .status(StatusRequest {})
        .await?
        .into_inner();
    let history = request.caller.config_history(status.config_version).await?;
    let mut versions = history.get_ref().versions.iter();
    Ok((
        status,
        versions.find_map(|v| ha_config_profiles::origin(&v.text)),
    ))
}

fn labels(form: &Form) -> Vec<&str> {
    ha_core::base::list::words(form.get("labels")).collect()
}

fn check(
    form: &Form,
    status: &StatusReply,
    profile: Option<Profile>,
) -> Result<Vec<FieldError>, Status> {
    let is_lost = |name: &str| status.lost_nodes().contains(&name);
    let is_known = |name: &str| is_lost(name) || status.nodes.iter().any(|n| n.name == name);
    let (replaced, name, labels) = (form.get("replace"), form.get("name"), labels(form));
    let mut errors = Vec::new();
    let mut error = |field: &str, message: String| errors.push(FieldError::new(field, message));
    if is_known(replaced) && !is_lost(replaced) {
        error(
            "",
            format!("{replaced} is still running. Power it off or stop its agent first."),
        );
    } else if !replaced.is_empty() && !is_known(replaced) {
        return Err(Status::not_found(format!(
            "No node is named {}.",
            printable(replaced)
        )));
    }
    if is_known(name) {
        error(
            "name",
            format!("{name} exists. Choose another name, or replace that node."),
        );
    } else if !name.is_empty() && !is_name(name) {
        error(
            "name",
            "Use up to 63 letters (A-Z, a-z), digits, hyphens, underscores and dots.".to_owned(),
        );
    }
    let offered = profile.map(|profile| profile.labels());
    match offered {
        _ if labels == ["none"] => {}
        Some(offered) if labels.iter().any(|label| !offered.contains(label)) => {
            error(
                "labels",
                format!("Use any of {}, or none.", offered.join(", ")),
            );
        }
        _ if labels.len() > LABELS_MAX || !labels.iter().all(|label| is_name(label)) => {
            error(
                "labels",
                format!(
                    "Use up to {LABELS_MAX} labels of letters (A-Z, a-z), digits, hyphens, underscores and dots."
                ),
            );
        }
        _ => {}
    }
    Ok(errors)
}

fn form(
    request: &PageRequest<'_>,
    code: StatusCode,
    (status, profile): (&StatusReply, Option<Profile>),
    errors: &[FieldError],
) -> Result<HttpResponse, Status> {
    let title = title(status, request.form.get("replace"));
    let form = JoinForm {
        fields: Fields {
            values: request.form,
            errors,
        },
        id: &request.id()?,
        status,
        profile,
    };
    Ok(response::page(
        code,
        view::form(request.caller.frame(&title, "/"), &form),
    ))
}
