//! Verifies the certificate of a checked server. The cluster's own TLS does not use this.

use super::trust::TrustStore;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use std::sync::Arc;
use x509_parser::prelude::{FromDer as _, X509Certificate};

#[derive(Debug)]
pub(super) struct Verifier {
    /// `None` accepts any certificate, like HAProxy's `verify none`: old devices present
    /// certificates that no library would accept.
    pub(super) trusted: Option<Arc<TrustStore>>,
    /// `None` accepts any name.
    pub(super) name: Option<ServerName<'static>>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        requested: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(trusted) = &self.trusted else {
            return Ok(ServerCertVerified::assertion());
        };
        let parsed = ParsedCertificate::try_from(shown)?;
        let (_, fields) =
            X509Certificate::from_der(shown).map_err(|_| CertificateError::BadEncoding)?;
        // Self-signed certificates are usually marked as CAs, and a chain cannot end in one.
        let is_self_signed = fields.subject().as_raw() == fields.issuer().as_raw();
        let is_listed = || trusted.certificates.iter().any(|c| c[..] == shown[..]);
        if is_self_signed && is_listed() {
            check_validity(&fields, now)?;
        } else {
            let (roots, all) = (&trusted.roots, self.algorithms.all);
            let chain =
                verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, all);
            if let Some(refresher) = &trusted.refresher
                && chain == Err(CertificateError::UnknownIssuer.into())
            {
                refresher.request(fields.issuer().as_raw(), shown, intermediates, requested);
            }
            chain.map_err(|e| match is_self_signed {
                true => CertificateError::UnknownIssuer.into(),
                false => e,
            })?;
        }
        if let Some(name) = &self.name
            && (!has_only_common_name(&fields, name)
                || has_name_constraints(&fields, intermediates, trusted))
        {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.trusted {
            Some(_) => verify_tls12_signature(message, shown, signature, &self.algorithms),
            None => Ok(HandshakeSignatureValid::assertion()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.trusted {
            Some(_) => verify_tls13_signature(message, shown, signature, &self.algorithms),
            None => Ok(HandshakeSignatureValid::assertion()),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Whether a CA of the chain may sign only certain names. Verifying the chain applies such limits
/// to alternative names, but not to the common name.
fn has_name_constraints(
    fields: &X509Certificate<'_>,
    intermediates: &[CertificateDer<'_>],
    trusted: &TrustStore,
) -> bool {
    let parsed = intermediates.iter().map(|c| X509Certificate::from_der(c));
    let Ok(chain) = parsed.collect::<Result<Vec<_>, _>>() else {
        return true;
    };
    let chain: Vec<_> = chain.iter().map(|(_, ca)| ca).collect();
    let is_limited = |ca: &X509Certificate<'_>| !matches!(ca.name_constraints(), Ok(None));
    let mut issuers = vec![fields.issuer().as_raw()];
    issuers.extend(chain.iter().map(|ca| ca.issuer().as_raw()));
    let is_limited_root = |root: &CertificateDer<'_>| {
        X509Certificate::from_der(root)
            .is_ok_and(|(_, ca)| issuers.contains(&ca.subject().as_raw()) && is_limited(&ca))
    };
    chain.iter().any(|ca| is_limited(ca)) || trusted.certificates.iter().any(is_limited_root)
}

fn check_validity(fields: &X509Certificate<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < fields.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet);
    }
    if now > fields.validity().not_after.timestamp() {
        return Err(CertificateError::Expired);
    }
    Ok(())
}

/// Whether the certificate has no alternative names and `name` as its common name. HAProxy accepts
/// these, and old servers have them.
fn has_only_common_name(fields: &X509Certificate<'_>, name: &ServerName<'_>) -> bool {
    let (is_dns, name) = (matches!(name, ServerName::DnsName(_)), name.to_str());
    let matches = |common: &str| match (common.strip_prefix("*."), name.split_once('.')) {
        (Some(domain), Some((_, rest))) => is_dns && domain.eq_ignore_ascii_case(rest),
        _ => common.eq_ignore_ascii_case(&name),
    };
    let mut common_names = fields.subject().iter_common_name();
    matches!(fields.subject_alternative_name(), Ok(None))
        && common_names.any(|common| common.as_str().is_ok_and(matches))
}
