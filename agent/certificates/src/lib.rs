//! Reads the certificate files that users supply, and explains why a server's certificate is
//! rejected. The content decides a file's format, because Windows uses `.cer` for DER and for PEM,
//! and the PEM label `CERTIFICATE` for PKCS #7 too. This crate performs no I/O.

#![forbid(unsafe_code)]

mod der;
mod error;
mod fault;
mod file;
mod pem;
mod pfx;
mod provider;
#[cfg(test)]
mod tests;

pub use error::FileError;
pub use fault::{CertificateFault, Client};
pub use file::{Bundle, chain, key};
pub use pfx::{Identity, Pfx};
pub use provider::crypto_provider;
