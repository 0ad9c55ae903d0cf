//! The replicated settings and certificate of the web UI that every node serves.
//!
//! They are not part of the configuration, so that neither a rollback nor an older `cluster.toml`
//! changes who can sign in.

use crate::base::network::Network;
use crate::base::time::Timestamp;
use serde::Serialize;
use std::net::IpAddr;

pub const DEFAULT_PORT: u16 = 8404;
/// Limit on allowed networks.
pub const ALLOW_MAX: usize = 256;

/// Exists from the first `ha-cli ui enable` on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct WebUiState {
    /// Starts at 1. Each change must have the next number.
    pub revision: u64,
    pub enabled: bool,
    pub port: u16,
    /// The clients that may connect.
    pub allow: Vec<Network>,
    /// `None` if the user supplied the certificate.
    pub authority: Option<WebAuthority>,
    /// All nodes present this one, so that a browser's exception for it survives a failover.
    pub certificate: WebCertificate,
}

/// The CA for browsers, which is independent of the cluster's CA.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct WebAuthority {
    /// DER.
    pub certificate: Vec<u8>,
    /// Encrypted with the cluster key.
    pub sealed_key: Vec<u8>,
    /// With `names`, its name constraints.
    pub networks: Vec<Network>,
    pub names: Vec<String>,
    pub expires: Timestamp,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct WebCertificate {
    /// DER, the server's certificate first.
    pub chain: Vec<Vec<u8>>,
    /// Encrypted with the cluster key.
    pub sealed_key: Vec<u8>,
    /// With `names`, its subject alternative names.
    pub addresses: Vec<IpAddr>,
    pub names: Vec<String>,
    pub expires: Timestamp,
}
