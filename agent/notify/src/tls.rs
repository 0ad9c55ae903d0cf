//! TLS client connections that are verified against the system CA trust store.
//!
//! Windows downloads a public root certificate only when it verifies a chain itself. A client
//! therefore connects again with [`Trust::Platform`] if the issuer is unknown. It does not begin
//! with that, because Windows also waits for revocation lists, which many servers cannot reach.

mod platform;

use crate::outcome::DeliveryError;
use crate::timeouts::within;
use ha_certificates::{Bundle, CertificateFault, Client};
use ha_os::source_ports;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{CertificateError, ClientConfig, RootCertStore};
use std::error::Error;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio_rustls::client::TlsStream;
use tokio_rustls::{Connect, TlsConnector};

/// What verifies a server's certificate.
pub(crate) enum Trust {
    /// rustls, with the certificates that are in the trust store.
    Store,
    /// The operating system, which blocks while it downloads certificates.
    Platform(Arc<dyn ServerCertVerifier>),
}

impl Trust {
    /// Returns what to try after [`Trust::Store`] has failed with `error`, if anything.
    pub(crate) fn after(error: &(dyn Error + 'static)) -> Option<Trust> {
        let is_unknown = *cause(error)? == CertificateError::UnknownIssuer.into();
        is_unknown.then(platform::verifier)?.map(Trust::Platform)
    }
}

fn handshake(
    stream: TcpStream,
    host: &str,
    trust: &Trust,
) -> Result<Connect<TcpStream>, DeliveryError> {
    let name = ServerName::try_from(host.to_owned()).map_err(|_| {
        DeliveryError::permanent(format!("{host} is not a valid host name for TLS"))
    })?;
    Ok(TlsConnector::from(Arc::new(config(trust)?)).connect(name, stream))
}

/// Runs the second handshake, which may block. Its thread ends soon after this future is dropped.
pub(crate) async fn handshake_on_thread(
    stream: TcpStream,
    host: &str,
    trust: &Trust,
) -> Result<TlsStream<TcpStream>, DeliveryError> {
    let handshake = handshake(stream, host, trust)?;
    let runtime = tokio::runtime::Handle::current();
    let (mut sender, result) = oneshot::channel();
    let work = move || {
        let mut handshake = pin!(handshake);
        let unless_dropped = std::future::poll_fn(|cx| match sender.poll_closed(cx) {
            Poll::Ready(()) => Poll::Ready(None),
            Poll::Pending => handshake.as_mut().poll(cx).map(Some),
        });
        if let Some(done) = runtime.block_on(unless_dropped) {
            let _ = sender.send(done);
        }
    };
    let thread = std::thread::Builder::new().name("ha-notify".to_owned());
    let started = thread.spawn(work);
    started.map_err(|e| DeliveryError::temporary(format!("cannot start a thread: {e}")))?;
    let stopped = |_| DeliveryError::temporary("the TLS handshake stopped unexpectedly");
    result.await.map_err(stopped)?.map_err(retry_failed)
}

/// Whether an error of [`Trust::Platform`] says less than the unknown issuer that led to the retry.
/// Windows reports a missing issuer as `Other`.
pub(crate) fn is_unspecific(error: &(dyn Error + 'static)) -> bool {
    matches!(
        cause(error),
        Some(rustls::Error::InvalidCertificate(CertificateError::Other(
            _
        )))
    )
}

fn retry_failed(error: io::Error) -> DeliveryError {
    if is_unspecific(&error) {
        return handshake_error(&CertificateError::UnknownIssuer.into());
    }
    failed(error)
}

/// Finds the TLS error among the causes of `error`.
pub(crate) fn cause<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a rustls::Error> {
    // `source` skips the error that an I/O error wraps.
    if let Some(error) = error.downcast_ref::<io::Error>() {
        return cause(error.get_ref()?);
    }
    match error.downcast_ref() {
        Some(ureq::Error::Rustls(error)) => Some(error),
        Some(ureq::Error::Io(error)) => cause(error),
        _ => error.downcast_ref().or_else(|| cause(error.source()?)),
    }
}

/// Starts TLS on `stream`, or on a second connection to the same peer.
pub(crate) async fn connect(
    stream: TcpStream,
    host: &str,
    timeout: Duration,
) -> Result<TlsStream<TcpStream>, DeliveryError> {
    let peer = stream.peer_addr().map_err(failed)?;
    let error = match within(timeout, handshake(stream, host, &Trust::Store)?).await? {
        Ok(stream) => return Ok(stream),
        Err(error) => error,
    };
    let Some(trust) = Trust::after(&error) else {
        return Err(failed(error));
    };
    let again = async {
        let stream = source_ports::connect(peer).await.map_err(failed)?;
        handshake_on_thread(stream, host, &trust).await
    };
    within(timeout, again).await.map_err(|_| failed(error))?
}

fn failed(error: io::Error) -> DeliveryError {
    match cause(&error) {
        Some(error) => handshake_error(error),
        None => DeliveryError::temporary(format!("TLS handshake failed: {error}")),
    }
}

/// The error is temporary, so that queued alerts arrive once the certificate has been corrected.
pub(crate) fn handshake_error(error: &rustls::Error) -> DeliveryError {
    let cause = match error {
        rustls::Error::InvalidCertificate(problem) => {
            CertificateFault::from(problem).explain(Client::Alerts)
        }
        _ => error.to_string(),
    };
    DeliveryError::temporary(format!("TLS handshake failed: {cause}"))
}

/// Loads the trust store. It is not cached, so a new CA takes effect without a restart.
pub(crate) fn roots() -> Result<Vec<CertificateDer<'static>>, DeliveryError> {
    let mut roots = rustls_native_certs::load_native_certs().certs;
    let mut file_error = None;
    // The library reads this file too, but only as PEM, and skips certificates in joined files.
    if let Some(Ok(file)) = std::env::var_os("SSL_CERT_FILE").map(std::fs::read) {
        let mut own = Bundle::read(&file);
        own.certificates.retain(|found| !roots.contains(found));
        roots.extend(own.certificates);
        file_error = own.errors.pop();
    }
    // The SMTP library would refuse all roots because of one that is unusable.
    roots.retain(|root| RootCertStore::empty().add(root.clone()).is_ok());
    if roots.is_empty() {
        return Err(DeliveryError::temporary(match file_error {
            None => "the system trust store has no CA certificates: install them (on Linux, the package ca-certificates)".to_owned(),
            Some(why) => format!("cannot use SSL_CERT_FILE: {why}"),
        }));
    }
    Ok(roots)
}

fn config(trust: &Trust) -> Result<ClientConfig, DeliveryError> {
    let builder = ClientConfig::builder_with_provider(ha_certificates::crypto_provider());
    let builder = builder.with_safe_default_protocol_versions();
    let builder = builder.map_err(|e| DeliveryError::temporary(e.to_string()))?;
    let builder = match trust {
        Trust::Store => {
            let mut store = RootCertStore::empty();
            store.add_parsable_certificates(roots()?);
            builder.with_root_certificates(store)
        }
        Trust::Platform(verifier) => builder
            .dangerous()
            .with_custom_certificate_verifier(verifier.clone()),
    };
    Ok(builder.with_no_client_auth())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unspecific_error_of_the_retry_keeps_the_unknown_issuer() {
        let other = rustls::OtherError(Arc::new(io::Error::other("no chain")));
        for (error, words) in [
            (CertificateError::Other(other), "not trusted"),
            (CertificateError::Revoked, "revoked"),
        ] {
            let text = retry_failed(io::Error::other(rustls::Error::from(error))).text;
            assert!(text.contains(words), "{text}");
        }
    }
}
