//! The operating system's certificate verifier, which only Windows has.

use rustls::client::danger::ServerCertVerifier;
use std::sync::Arc;

/// Returns `None` if the environment replaces the system's trust store.
#[cfg(windows)]
pub(super) fn verifier() -> Option<Arc<dyn ServerCertVerifier>> {
    let is_set = |name| std::env::var_os(name).is_some();
    if is_set("SSL_CERT_FILE") || is_set("SSL_CERT_DIR") {
        return None;
    }
    let verifier = rustls_platform_verifier::Verifier::new(ha_certificates::crypto_provider());
    Some(Arc::new(verifier.ok()?))
}

#[cfg(not(windows))]
pub(super) fn verifier() -> Option<Arc<dyn ServerCertVerifier>> {
    None
}
