//! The Tools page, and its downloads of a backup and a support bundle.

mod agent;
pub mod drill;
#[cfg(test)]
mod tests;

use crate::request::PageRequest;
use crate::response::{self, Body, HttpResponse, status_of};
use crate::snapshot::OPTIONAL_WITHIN;
use crate::view::fields::{FieldError, Fields};
use crate::view::tools as view;
use agent::{Agent, within};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use ha_admin_client::bundle::{self, Bundle};
use ha_admin_client::drill::REQUEST_TIMEOUT;
use ha_core::control::backups;
use ha_core::state::trust::Access;
use ha_proto::control::{AuditBundleRequest, BackupRequest};
use http::header::CONTENT_DISPOSITION;
use http::{HeaderValue, StatusCode};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use tokio::sync::Semaphore;
use tonic::{Code, Status};

/// The tunnel of `ha-cli ui` sends each piece of a body as one message.
const PIECE_MAX: usize = 256 << 10;
/// The support bundles that this process collects or sends at a time.
static BUNDLES: Semaphore = Semaphore::const_new(2);

pub async fn show(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    Ok(page(request, StatusCode::OK, &[]).await)
}

pub async fn script(_: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let script = response::full_body(include_str!("../../assets/tools.js"));
    Ok(response::build(
        StatusCode::OK,
        "text/javascript; charset=utf-8",
        script,
    ))
}

async fn page(
    request: &PageRequest<'_>,
    status: StatusCode,
    errors: &[FieldError],
) -> HttpResponse {
    let policies = async {
        let version = super::change::status(request).await?.config_version;
        super::settings::policies(request, version).await
    };
    // The tools must stay usable if the schedule or the reports cannot be read.
    let policies = tokio::time::timeout(OPTIONAL_WITHIN, policies);
    let (policies, drills) = tokio::join!(policies, drill::reports(request));
    let policies = policies.ok().and_then(Result::ok);
    let drills = drills.unwrap_or_default();
    let fields = Fields {
        values: request.form,
        errors,
    };
    let frame = request.caller.frame("Tools", "/tools");
    response::page(
        status,
        view::tools(frame, &**request.host, fields, policies.as_ref(), &drills),
    )
}

pub async fn backup(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let (host, passphrase) = (request.host, request.form.exact("passphrase"));
    // The agent records the backup as created as soon as it is requested.
    if let Err(why) = host.check_passphrase(passphrase) {
        return refuse(
            request,
            StatusCode::BAD_REQUEST,
            "passphrase",
            &crate::view::edit::sentence(why.message()),
        )
        .await;
    }
    if passphrase != request.form.exact("repeat") {
        return refuse(
            request,
            StatusCode::BAD_REQUEST,
            "repeat",
            "The passphrases do not match.",
        )
        .await;
    }
    let encrypted = async {
        let taken = request
            .caller
            .client()
            .backup(BackupRequest::default())
            .await?
            .into_inner();
        let file = host
            .encrypt_backup(passphrase.to_owned(), taken.content)
            .await?;
        Ok::<_, Status>((backups::name(&taken.cluster, host.wall()), file))
    };
    match encrypted.await {
        Ok((name, file)) => Ok(download(&name, pieces(file))),
        Err(error) => {
            refuse(
                request,
                status_of(&error),
                "",
                &format!("No backup was created: {}", error.message()),
            )
            .await
        }
    }
}

async fn refuse(
    request: &PageRequest<'_>,
    status: StatusCode,
    field: &str,
    why: &str,
) -> Result<HttpResponse, Status> {
    Ok(page(request, status, &[FieldError::new(field, why)]).await)
}

/// Sends the headers first, because the collection can outlast the timeout of `ha-cli ui`.
pub async fn bundle(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let permit = BUNDLES.try_acquire().map_err(|_| {
        Status::resource_exhausted(
            "this node is busy with other support bundles: try again in a minute",
        )
    })?;
    let (node, now) = (request.host.node().to_owned(), request.host.wall());
    let (mut agent, user) = (
        Agent(request.caller.client()),
        request.caller.visitor.clone(),
    );
    let collected = async move {
        tracing::info!(user = user.name, "collecting a support bundle");
        let mut bundle = Bundle::new("ha-agent", now);
        bundle.note(&format!(
            "The service on {node} collected it. To add what its account may not read, run `ha-cli support-bundle` there as an administrator."
        ));
        let audit = AuditBundleRequest {
            node,
            by: String::new(),
        };
        let mut code = Code::Ok;
        let call = async {
            let result = agent.0.audit_bundle(audit).await;
            result.inspect_err(|error| code = error.code())
        };
        let audited = within(REQUEST_TIMEOUT, call).await;
        if let Err(error) = audited {
            // The leader can know of a removal before this node does.
            if matches!(code, Code::Unauthenticated | Code::PermissionDenied) {
                return pieces(format!("No support bundle was created: {error}\n").into_bytes());
            }
            bundle.note(&format!(
                "This download is in the agent's log, but not in the audit log: {}",
                error.message
            ));
        }
        bundle.add_cluster(&mut agent).await;
        // A viewer's `ha-cli` cannot read a node's log or files over the network either.
        match user.access >= Access::Operator {
            true => bundle.add_machine(|_| {}).await,
            false => bundle.note(
                "The node's log and system data are left out, because they need the operator role.",
            ),
        }
        pieces(bundle.finish().into_bytes())
    };
    let body = stream::once(collected).flatten().inspect(move |_| {
        let _held = &permit;
    });
    Ok(download(&bundle::file_name(now), body))
}

pub(super) fn pieces(file: Vec<u8>) -> impl Stream<Item = Bytes> {
    let mut rest = Bytes::from(file);
    let next = move || (!rest.is_empty()).then(|| rest.split_to(rest.len().min(PIECE_MAX)));
    stream::iter(std::iter::from_fn(next))
}

fn streamed(pieces: impl Stream<Item = Bytes> + Send + 'static) -> Body {
    StreamBody::new(pieces.map(|piece| Ok(Frame::data(piece)))).boxed_unsync()
}

/// `name` must need no escaping.
pub(super) fn download(
    name: &str,
    file: impl Stream<Item = Bytes> + Send + 'static,
) -> HttpResponse {
    let mut response = response::build(StatusCode::OK, "application/octet-stream", streamed(file));
    if let Ok(value) = HeaderValue::from_str(&format!("attachment; filename=\"{name}\"")) {
        response.headers_mut().insert(CONTENT_DISPOSITION, value);
    }
    response
}
