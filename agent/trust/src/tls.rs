//! TLS configuration for clients and servers. The peer port uses TLS 1.3 without session
//! resumption, so that every connection presents its certificate.

use crate::TrustError;
use crate::identity::{MEMBER, node_name};
use ha_certificates::crypto_provider;
use ha_certificates::{Bundle, FileError};
use ha_core::base::id::NodeId;
use ha_core::state::trust::Digest;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::{DigitallySignedStruct, RootCertStore, SignatureScheme};
use std::io;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

pub use rustls::{ClientConfig, ServerConfig};
pub use tokio_rustls::TlsAcceptor;
pub type ClientStream = tokio_rustls::client::TlsStream<TcpStream>;
pub type ServerStream = tokio_rustls::server::TlsStream<TcpStream>;

const PROTOCOL: &[u8] = b"h2";
const UNSUPPORTED_KEY: &str = "the private key is damaged or of an unsupported type; request a certificate for an RSA key of 2048, 3072 or 4096 bits, or an ECDSA key on P-256 or P-384";

/// A certificate and its key, in DER.
pub struct KeyedCertificate<'a> {
    pub certificate: &'a [u8],
    /// The private key, PKCS #8.
    pub key: &'a [u8],
}

impl KeyedCertificate<'_> {
    fn owned<'b>(
        &'b self,
        beside: impl IntoIterator<Item = &'b Vec<u8>>,
    ) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
        let chain = std::iter::once(self.certificate)
            .chain(beside.into_iter().map(Vec::as_slice))
            .map(|c| CertificateDer::from(c.to_vec()))
            .collect();
        (
            chain,
            PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(self.key.to_vec())),
        )
    }
}

/// A server that presents `keyed` and accepts client certificates from any of `authorities`. It
/// also accepts clients without one; each request is authorised separately. The chain includes the
/// CAs, issuer first, for clients that have only a fingerprint, and `crosses` for clients that do
/// not know the newest CA.
///
/// # Errors
/// Fails if the certificates and key do not match.
pub fn server(
    authorities: &[Vec<u8>],
    crosses: &[Vec<u8>],
    keyed: &KeyedCertificate<'_>,
) -> Result<ServerConfig, TrustError> {
    let verifier =
        WebPkiClientVerifier::builder_with_provider(roots(authorities)?, crypto_provider())
            .allow_unauthenticated()
            .build()
            .map_err(|e| TrustError::Certificate(e.to_string()))?;
    let signed_by = crate::identity::CertificateClaims::of(keyed.certificate)?.signed_by;
    let (signers, others): (Vec<_>, Vec<_>) = authorities
        .iter()
        .partition(|a| crate::identity::key_id(a).is_ok_and(|id| id == signed_by));
    let (chain, key) = keyed.owned(signers.into_iter().chain(others).chain(crosses));
    let mut config = ServerConfig::builder_with_provider(crypto_provider())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain, key)?;
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// A server for browsers, with a user-supplied PEM chain and key and no client authentication.
///
/// # Errors
/// Fails if the certificate or key is missing or truncated, or if they do not match.
pub fn web_server(certificate: &[u8], key: &[u8]) -> Result<ServerConfig, TrustError> {
    let bundle = Bundle::read(certificate);
    // A half-written renewal must not replace a good chain. However, damage that rustls overlooks
    // was accepted by 0.4.0, and must not stop the web UI after an upgrade.
    let is_well_formed = CertificateDer::pem_slice_iter(certificate).all(|block| block.is_ok());
    let bundle = if is_well_formed {
        bundle.require_any()?
    } else {
        bundle.require_all()?
    };
    browser_server(bundle.certificates, read_key(key)?)
}

impl From<FileError> for TrustError {
    fn from(error: FileError) -> TrustError {
        TrustError::Certificate(error.to_string())
    }
}

pub(crate) fn read_key(file: &[u8]) -> Result<PrivateKeyDer<'static>, TrustError> {
    let key = zeroize::Zeroizing::new(ha_certificates::key(file)?);
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
        .map_err(|_| FileError::DamagedText("PRIVATE KEY"))?;
    if rustls::crypto::ring::sign::any_supported_type(&key).is_err() {
        return Err(TrustError::Certificate(UNSUPPORTED_KEY.to_owned()));
    }
    Ok(key)
}

/// Also accepts TLS 1.2, because Schannel has nothing newer before Windows 11 and Server 2022. All
/// TLS 1.2 suites of rustls use ECDHE and an AEAD cipher.
pub(crate) fn browser_server(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<ServerConfig, TrustError> {
    let mut config = ServerConfig::builder_with_provider(crypto_provider())
        .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])?
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

/// The first DNS name in a PEM certificate that is not a wildcard.
pub fn first_dns_name(certificate: &[u8]) -> Option<String> {
    let first = Bundle::read(certificate).certificates.into_iter().next()?;
    let mut names = crate::identity::dns_names(&first).into_iter();
    names.find(|name| !name.contains('*'))
}

/// A client that trusts `authorities` and presents `keyed`.
///
/// # Errors
/// Fails if the certificates and key do not match.
pub fn client(
    authorities: &[Vec<u8>],
    keyed: Option<&KeyedCertificate<'_>>,
) -> Result<ClientConfig, TrustError> {
    let builder = ClientConfig::builder_with_provider(crypto_provider())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_root_certificates(roots(authorities)?);
    let config = match keyed.map(|s| s.owned([])) {
        Some((chain, key)) => builder.with_client_auth_cert(chain, key)?,
        None => builder.with_no_client_auth(),
    };
    Ok(finished(config))
}

/// A client for joining, which trusts only the CA with this fingerprint. With `None` it trusts any
/// server, which is safe only for measuring latency.
pub fn client_by_fingerprint(authority: Option<Digest>) -> Result<ClientConfig, TrustError> {
    let verifier = Arc::new(FingerprintVerifier {
        authority,
        provider: crypto_provider(),
    });
    let config = ClientConfig::builder_with_provider(crypto_provider())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth();
    Ok(finished(config))
}

fn finished(mut config: ClientConfig) -> ClientConfig {
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    config.resumption = Resumption::disabled();
    // SNI would reveal the node's ID on the wire.
    config.enable_sni = false;
    config
}

/// Runs the client handshake, requiring the certificate of `node`, or else of any node.
pub async fn connect(
    stream: TcpStream,
    node: Option<NodeId>,
    config: Arc<ClientConfig>,
) -> io::Result<ClientStream> {
    stream.set_nodelay(true)?;
    let name = ServerName::try_from(node.map_or_else(|| MEMBER.to_owned(), node_name))
        .map_err(io::Error::other)?;
    TlsConnector::from(config).connect(name, stream).await
}

/// The root cause of an error, which says more than "transport error".
pub fn cause(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    cause.to_string()
}

/// Whether either side of a connection found the other's certificate expired or not yet valid.
pub fn is_out_of_date(error: &(dyn std::error::Error + 'static)) -> bool {
    use rustls::CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
    use rustls::Error::{AlertReceived, InvalidCertificate};
    if let Some(error) = error.downcast_ref() {
        return matches!(
            error,
            AlertReceived(rustls::AlertDescription::CertificateExpired)
                | InvalidCertificate(
                    Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. }
                )
        );
    }
    // The source of an I/O error skips the error that it wraps.
    match error.downcast_ref().and_then(io::Error::get_ref) {
        Some(wrapped) => is_out_of_date(wrapped),
        None => error.source().is_some_and(is_out_of_date),
    }
}

fn roots(authorities: &[Vec<u8>]) -> Result<Arc<RootCertStore>, TrustError> {
    let mut roots = RootCertStore::empty();
    for a in authorities {
        roots.add(CertificateDer::from(a.as_slice()))?;
    }
    Ok(Arc::new(roots))
}

/// The error for a CA that does not match the token. Joining nodes of other versions match on this
/// text, so it must not change.
pub const OTHER_CLUSTER: &str = "it belongs to another cluster than the token, or its authority was changed since the token was made";

/// Whether a request failed with [`OTHER_CLUSTER`], which rustls and other agents give only as text.
pub fn is_other_cluster(error: &dyn std::error::Error) -> bool {
    cause(error).contains(OTHER_CLUSTER)
}

#[derive(Debug)]
struct FingerprintVerifier {
    authority: Option<Digest>,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for FingerprintVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let Some(wanted) = self.authority else {
            return Ok(ServerCertVerified::assertion());
        };
        let authority = intermediates
            .iter()
            .find(|c| crate::digest(c) == wanted)
            .ok_or_else(|| rustls::Error::General(OTHER_CLUSTER.to_owned()))?;
        let mut roots = RootCertStore::empty();
        roots.add(authority.clone().into_owned())?;
        let verifier =
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots), self.provider.clone())
                .build()
                .map_err(|e| rustls::Error::General(e.to_string()))?;
        verifier.verify_server_cert(leaf, intermediates, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::Error::General(
            "only TLS 1.3 is supported".to_owned(),
        ))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls13_signature(
            message,
            cert,
            signed,
            &self.provider.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}
