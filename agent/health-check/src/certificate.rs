//! Fetches a server's TLS certificate.

use crate::CheckContext;
use crate::tcp::connect;
use crate::tls::{TlsRequest, handshake};
use ha_core::base::time::Timestamp;
use ha_core::control::certificates::ServerCertificate;
use ha_core::model::check::Probe;
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate};

/// The most DNS names read from a certificate. `NAME_MAX` is the longest valid one (RFC 1035).
const NAMES_MAX: usize = 256;
const NAME_MAX: usize = 253;

/// Why a certificate could not be fetched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FetchError {
    /// The connection failed or timed out.
    Unreachable,
    /// The handshake failed or gave no usable certificate, for this reason.
    NoTls(String),
}

impl CheckContext {
    /// Fetches the certificate that the server presents for the SNI `name`.
    pub async fn certificate(
        &self,
        probe: &Probe,
        name: Option<&str>,
    ) -> Result<ServerCertificate, FetchError> {
        let asking = async {
            let stream = connect(probe).await.map_err(|_| FetchError::Unreachable)?;
            let request = TlsRequest {
                sni: name,
                verify: false,
            };
            let stream = handshake(stream, probe, request, &self.tls).await;
            stream.map_err(|found| FetchError::NoTls(found.text))
        };
        let stream = tokio::time::timeout(probe.within, asking).await;
        let stream = stream.map_err(|_| FetchError::Unreachable)??;
        let shown = stream.get_ref().1.peer_certificates();
        let shown = shown.and_then(|all| all.first());
        let shown =
            shown.ok_or_else(|| FetchError::NoTls("the server sent no certificate".to_owned()))?;
        read(shown).map_err(FetchError::NoTls)
    }
}

/// Reads the names and the validity of a certificate.
pub fn read(der: &[u8]) -> Result<ServerCertificate, String> {
    let (_, parsed) = X509Certificate::from_der(der).map_err(|e| e.to_string())?;
    let names = parsed.subject_alternative_name().ok().flatten();
    let names = names.map_or(&[][..], |names| &names.value.general_names);
    let is_name = |n: &str| n.len() <= NAME_MAX && n.bytes().all(|b| b.is_ascii_graphic());
    let dns = names.iter().filter_map(|name| match name {
        GeneralName::DNSName(name) if is_name(name) => Some((*name).to_owned()),
        _ => None,
    });
    let millis = |seconds: i64| Timestamp(u64::try_from(seconds).unwrap_or(0).saturating_mul(1000));
    let validity = parsed.validity();
    Ok(ServerCertificate {
        names: dns.take(NAMES_MAX).collect(),
        from: millis(validity.not_before.timestamp()),
        until: millis(validity.not_after.timestamp()),
    })
}
