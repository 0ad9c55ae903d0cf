//! Chooses the cryptography of every TLS connection.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// The cipher suites, key exchanges and signature algorithms of *ring*.
#[expect(
    deprecated,
    reason = "ring lacks post-quantum key exchange, but also signs and encrypts our stored data"
)]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
