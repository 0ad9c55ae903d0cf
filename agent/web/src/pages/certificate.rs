//! Replaces the web UI's certificate, and serves that of its CA.

use crate::form::Form;
use crate::live::is_access_denied;
use crate::offload::offload;
use crate::request::PageRequest;
use crate::response::{self, HttpResponse, status_of};
use crate::view::certificate::{self as view, Issuer};
use crate::view::edit::sentence;
use crate::view::fields::{FieldError, Fields};
use ha_certificates::{FileError, Identity, Pfx};
use ha_core::base::network::Network;
use ha_proto::control::{EnableWebUiRequest, WebUiStatusReply, WebUiStatusRequest};
use http::header::CONTENT_DISPOSITION;
use http::{HeaderValue, StatusCode};
use tonic::Status;

pub(super) async fn web_ui(request: &PageRequest<'_>) -> Result<WebUiStatusReply, Status> {
    let mut client = request.caller.client();
    Ok(client
        .web_ui_status(WebUiStatusRequest::default())
        .await?
        .into_inner())
}

pub async fn download_ca(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let pem = web_ui(request).await?.ca_certificate;
    if pem.is_empty() {
        return Err(Status::not_found(
            "The web UI does not use the built-in CA.",
        ));
    }
    let mut file = response::build(
        StatusCode::OK,
        "application/octet-stream",
        response::full_body(pem),
    );
    let name = HeaderValue::from_static("attachment; filename=\"ha-web-ca.crt\"");
    file.headers_mut().insert(CONTENT_DISPOSITION, name);
    Ok(file)
}

pub async fn show(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let mut names = enabled(request).await?.ca_constraints;
    names.retain(|name| name.parse::<Network>().is_err());
    let mut values = Form::default();
    values.set("names", names.join(", "));
    form(request, StatusCode::OK, &values, &[])
}

pub async fn submit(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let (issuer, values) = (issuer(request)?, request.form);
    enabled(request).await?;
    let input = values.clone();
    let mut change = match offload(move || change(issuer, &input)).await? {
        Ok(change) => change,
        Err(error) => return form(request, StatusCode::BAD_REQUEST, values, &[error]),
    };
    change.asked = Some(request.asked()?);
    match request.caller.client().enable_web_ui(change).await {
        // A redirect could end in the browser's warning about the new certificate.
        Ok(_) => {
            let frame = request
                .caller
                .frame("The certificate was replaced", "/settings");
            Ok(response::page(
                StatusCode::OK,
                view::replaced(frame, issuer),
            ))
        }
        Err(error) if is_access_denied(&error) => Err(error),
        Err(error) => {
            let why = sentence(error.message().trim_start_matches("--"));
            form(
                request,
                status_of(&error),
                values,
                &[FieldError::new("", why)],
            )
        }
    }
}

/// The request that sets a certificate would also open the port of a disabled web UI.
async fn enabled(request: &PageRequest<'_>) -> Result<WebUiStatusReply, Status> {
    let web = web_ui(request).await?;
    match web.enabled {
        true => Ok(web),
        false => Err(Status::failed_precondition(view::DISABLED)),
    }
}

fn issuer(request: &PageRequest<'_>) -> Result<Issuer, Status> {
    match request.parts[0].as_str() {
        "own" => Ok(Issuer::Own),
        "built-in" => Ok(Issuer::BuiltIn),
        _ => Err(Status::not_found("This page does not exist.")),
    }
}

fn change(issuer: Issuer, values: &Form) -> Result<EnableWebUiRequest, FieldError> {
    let mut change = EnableWebUiRequest::default();
    match issuer {
        Issuer::Own => {
            let identity = identity(values)?;
            change.certificate = identity.chain.into_bytes();
            change.key = identity.key.into_bytes();
        }
        Issuer::BuiltIn => {
            let names = ha_core::base::list::words(values.get("names"));
            change.names = names.map(str::to_owned).collect();
            // An empty list would keep the current names.
            if change.names.is_empty() {
                change.names.push("none".to_owned());
            }
            change.new_ca = true;
        }
    }
    Ok(change)
}

fn identity(values: &Form) -> Result<Identity, FieldError> {
    let error = |field, why: FileError| FieldError::new(field, sentence(&why.to_string()));
    let certificate = values.get("certificate").as_bytes();
    if let Some(pfx) = Pfx::find(certificate) {
        return pfx
            .decrypt(values.exact("password"))
            .map_err(|why| match why {
                FileError::PfxPassword => error("password", why),
                _ => error("certificate", why),
            });
    }
    let key = values.get("key").as_bytes();
    Ok(Identity {
        chain: ha_certificates::chain(certificate).map_err(|why| error("certificate", why))?,
        key: ha_certificates::key(key).map_err(|why| error("key", why))?,
    })
}

fn form(
    request: &PageRequest<'_>,
    code: StatusCode,
    values: &Form,
    errors: &[FieldError],
) -> Result<HttpResponse, Status> {
    let issuer = issuer(request)?;
    let title = match issuer {
        Issuer::Own => "Upload a certificate",
        Issuer::BuiltIn => "Create a new built-in CA",
    };
    let frame = request.caller.frame(title, "/settings");
    Ok(response::page(
        code,
        view::form(frame, issuer, &request.id()?, Fields { values, errors }),
    ))
}
