//! Makes Windows download a missing public root certificate.

use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};

/// Has Windows verify a chain, which adds its root to the trust store if Microsoft lists it. Blocks
/// during the download.
pub(crate) fn fetch_root(
    shown: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    name: &ServerName<'_>,
) {
    let provider = ha_certificates::crypto_provider();
    let verified = rustls_platform_verifier::Verifier::new(provider).and_then(|windows| {
        windows.verify_server_cert(shown, intermediates, name, &[], UnixTime::now())
    });
    // The verdict is not used, because a check has its own rules for names.
    tracing::debug!(
        ?verified,
        "Windows verified a certificate of an unknown issuer"
    );
}
