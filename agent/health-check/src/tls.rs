//! The `tls` check, and the handshake of the other checks that use TLS.

pub(crate) mod hello;
mod refresh;
mod trust;
mod verifier;

pub(crate) use trust::TrustStores;

use crate::progress::{ProbePhase, ProbeProgress, with_timeout};
use crate::tcp::connect;
use ha_certificates::{CertificateFault, Client};
use ha_core::model::check::{CheckResult, CheckStatus, Probe, VerifyHost};
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::pki_types::{ServerName, UnixTime};
use std::io;
use std::sync::{Arc, LazyLock};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use trust::TrustStore;
use verifier::Verifier;
use x509_parser::prelude::{FromDer as _, X509Certificate};

/// The settings that a kind has in addition to its connection options.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TlsRequest<'a> {
    pub(crate) sni: Option<&'a str>,
    pub(crate) verify: bool,
}

pub(crate) async fn probe(
    asked: &Probe,
    sni: Option<&str>,
    days: u16,
    stores: &TrustStores,
) -> CheckResult {
    let progress = ProbeProgress::default();
    with_timeout(asked, &progress, async {
        let request = TlsRequest { sni, verify: false };
        let stream = open(asked, request, stores, &progress).await?;
        let found = CheckResult::of(CheckStatus::L6Ok);
        Ok(match days_left(&stream) {
            Some(left) if left < 0 => {
                found.with_text(&format!("certificate expired {} days ago", -left))
            }
            Some(left) if left < i64::from(days) => {
                found.with_text(&format!("certificate expires in {left} days"))
            }
            _ => found,
        })
    })
    .await
}

/// Connects and runs the handshake.
pub(crate) async fn open(
    asked: &Probe,
    request: TlsRequest<'_>,
    stores: &TrustStores,
    progress: &ProbeProgress,
) -> Result<TlsStream<TcpStream>, CheckResult> {
    let stream = connect(asked).await?;
    progress.enter(ProbePhase::Handshake);
    handshake(stream, asked, request, stores).await
}

/// Runs the handshake on an open connection.
pub(crate) async fn handshake(
    stream: TcpStream,
    asked: &Probe,
    request: TlsRequest<'_>,
    stores: &TrustStores,
) -> Result<TlsStream<TcpStream>, CheckResult> {
    let local = |text: &str| CheckResult::of(CheckStatus::SockErr).with_text(text);
    let sni = match request.sni {
        None => ServerName::from(asked.address),
        Some(name) => server_name(name)?,
    };
    let options = asked.kind.options().cloned().unwrap_or_default();
    let name = match &options.verify_host {
        VerifyHost::Requested => Some(sni.clone()),
        VerifyHost::Named(name) => Some(server_name(name)?),
        VerifyHost::Any => None,
    };
    let trusted = if request.verify || options.verify {
        let store = stores.get(options.ca_file.as_deref()).await;
        Some(store.map_err(|why| local(&why))?)
    } else {
        None
    };
    let config = client_config(trusted, name).map_err(|why| local(&why))?;
    let connector = TlsConnector::from(Arc::new(config));
    let error = match connector.connect(sni, stream).await {
        Ok(stream) => return Ok(stream),
        Err(error) => error,
    };
    let cause = match certificate_problem(&error) {
        Some(problem) => Some(problem),
        None => hello::outdated(asked, request.sni).await,
    };
    Err(failed(&cause.unwrap_or_else(|| error.to_string())))
}

/// A client that verifies the server `name` as a check does. It trusts only the PEM certificates
/// in `ca`, or the system CA trust store if `ca` is empty.
pub async fn verifying_client(
    name: ServerName<'static>,
    ca: &[u8],
) -> Result<ClientConfig, String> {
    static SYSTEM: LazyLock<TrustStores> = LazyLock::new(TrustStores::default);
    let trusted = if ca.is_empty() {
        SYSTEM.get(None).await?
    } else {
        let unusable = |why| format!("cannot use the configured CA: {why}");
        Arc::new(TrustStore::from_pem(ca).map_err(unusable)?)
    };
    client_config(Some(trusted), Some(name))
}

fn client_config(
    trusted: Option<Arc<TrustStore>>,
    name: Option<ServerName<'static>>,
) -> Result<ClientConfig, String> {
    let provider = ha_certificates::crypto_provider();
    let verifier = Verifier {
        trusted,
        name,
        algorithms: provider.signature_verification_algorithms,
    };
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|e| e.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    // A resumed session would show the certificate of an earlier check.
    config.resumption = Resumption::disabled();
    Ok(config)
}

fn failed(text: &str) -> CheckResult {
    CheckResult::of(CheckStatus::L6Rsp).with_text(text)
}

fn server_name(name: &str) -> Result<ServerName<'static>, CheckResult> {
    ServerName::try_from(name.to_owned())
        .map_err(|_| failed(&format!("{name} is not a valid TLS server name")))
}

/// Describes the error if the certificate caused it.
fn certificate_problem(error: &io::Error) -> Option<String> {
    let rustls::Error::InvalidCertificate(problem) = error.get_ref()?.downcast_ref()? else {
        return None;
    };
    Some(CertificateFault::from(problem).explain(Client::HealthCheck))
}

fn days_left(stream: &TlsStream<TcpStream>) -> Option<i64> {
    let (_, session) = stream.get_ref();
    let certificate = session.peer_certificates()?.first()?;
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let end = certificate.validity().not_after.timestamp();
    let now = i64::try_from(UnixTime::now().as_secs()).ok()?;
    Some((end - now).div_euclid(86_400))
}
