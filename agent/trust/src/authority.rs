//! The cluster's certificate authority (CA): creation, signing, and encryption of its key.

use crate::identity::{MEMBER, Subject, common_name, node_name};
pub use crate::seal::SealKey;
use crate::{TrustError, digest, random};
use ha_core::base::id::NodeId;
use ha_core::base::time::Timestamp;
use ha_core::state::trust::Digest;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PublicKeyData,
    SanType,
};
use rustls::pki_types::{CertificateDer, CertificateSigningRequestDer};
use std::time::Duration;
use time::OffsetDateTime;
use zeroize::Zeroizing;

const AUTHORITY_LIFETIME: Duration = Duration::from_secs(3650 * 86_400);
/// How far certificates are backdated, because server clocks are often hours apart.
pub const BACKDATED: Duration = Duration::from_secs(86_400);

/// A CA with its private key.
pub struct Authority {
    certificate: CertificateDer<'static>,
    key: KeyPair,
}

impl Authority {
    pub fn generate(cluster: NodeId, now: Timestamp) -> Result<Authority, TrustError> {
        let key = generate_key()?;
        // The name must be unique, or one CA's signatures would be checked with another's key.
        let mark: [u8; 4] = random()?;
        let name = format!(
            "ha-agent authority {:08x} of {cluster}",
            u32::from_be_bytes(mark)
        );
        let certificate = authority_params(&name, now)?
            .self_signed(&key)?
            .der()
            .clone();
        Ok(Authority { certificate, key })
    }

    /// Cross-signs `next`, so that clients that trust only this CA also accept it, for example a
    /// user whose credentials file has not been used since the rotation.
    pub fn cross_sign(&self, next: &Authority, now: Timestamp) -> Result<Vec<u8>, TrustError> {
        let mut params = authority_params(&common_name(&next.certificate)?, now)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.use_authority_key_identifier_extension = true;
        let issuer = Issuer::from_ca_cert_der(&self.certificate, &self.key)?;
        Ok(params.signed_by(&next.key, &issuer)?.der().to_vec())
    }

    /// The CA certificate, in DER.
    pub fn certificate(&self) -> &[u8] {
        &self.certificate
    }

    /// The SHA-256 of the CA certificate.
    pub fn fingerprint(&self) -> Digest {
        digest(&self.certificate)
    }

    /// The private key, encrypted with the cluster key and bound to this CA's fingerprint.
    pub fn sealed_key(&self, seal: &SealKey) -> Result<Vec<u8>, TrustError> {
        let key = Zeroizing::new(self.key.serialize_der());
        seal.encrypt(&self.fingerprint().0, &key)
    }

    /// Opens a CA from its record in the Raft log.
    ///
    /// # Errors
    /// Fails if the cluster key is wrong or the record is corrupt.
    pub fn open(
        certificate: &[u8],
        sealed_key: &[u8],
        seal: &SealKey,
    ) -> Result<Authority, TrustError> {
        let opened = seal.decrypt(&digest(certificate).0, sealed_key)?;
        let key = KeyPair::try_from(opened.as_slice())?;
        Ok(Authority {
            certificate: CertificateDer::from(certificate.to_vec()),
            key,
        })
    }

    /// Issues a certificate. The signing request supplies only the public key and proof of
    /// possession.
    ///
    /// # Errors
    /// Fails if the request is malformed or its signature is invalid.
    pub fn sign(
        &self,
        request: &[u8],
        subject: &Subject,
        cluster: NodeId,
        now: Timestamp,
        lifetime: Duration,
    ) -> Result<Vec<u8>, TrustError> {
        let csr = CertificateSigningRequestParams::from_der(&CertificateSigningRequestDer::from(
            request,
        ))?;
        let mut params = params(&subject.to_string(), now, lifetime)?;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        let san = |text: String| {
            text.try_into()
                .map_err(|_| TrustError::Certificate("the name is not ASCII".to_owned()))
        };
        params.subject_alt_names = vec![SanType::URI(san(subject.uri(cluster))?)];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if let Subject::Node(id) = subject {
            params
                .extended_key_usages
                .push(ExtendedKeyUsagePurpose::ServerAuth);
            params
                .subject_alt_names
                .push(SanType::DnsName(san(MEMBER.to_owned())?));
            params
                .subject_alt_names
                .push(SanType::DnsName(san(node_name(*id))?));
        }
        let issuer = Issuer::from_ca_cert_der(&self.certificate, &self.key)?;
        Ok(params.signed_by(&csr.public_key, &issuer)?.der().to_vec())
    }
}

/// Every key is on the curve P-256, which the signatures of [`crate::jws`] require. The library's
/// default differs between its versions.
pub(crate) fn generate_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

/// Generates a key and its certificate signing request (DER).
pub fn request() -> Result<(KeyPair, Vec<u8>), TrustError> {
    let key = generate_key()?;
    let request = request_of(&key)?;
    Ok((key, request))
}

/// A certificate signing request for an existing PKCS #8 key.
pub fn request_for(key: &[u8]) -> Result<Vec<u8>, TrustError> {
    request_of(&KeyPair::try_from(key)?)
}

fn request_of(key: &KeyPair) -> Result<Vec<u8>, TrustError> {
    Ok(CertificateParams::default()
        .serialize_request(key)?
        .der()
        .to_vec())
}

/// The digest of the public key in a certificate signing request.
pub fn requested_key(request: &[u8]) -> Result<Digest, TrustError> {
    let csr =
        CertificateSigningRequestParams::from_der(&CertificateSigningRequestDer::from(request))?;
    Ok(digest(&csr.public_key.subject_public_key_info()))
}

/// The path length of 1 allows one cross-signed successor between this CA and a leaf.
fn authority_params(name: &str, now: Timestamp) -> Result<CertificateParams, TrustError> {
    let mut params = params(name, now, AUTHORITY_LIFETIME)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

pub(crate) fn params(
    name: &str,
    now: Timestamp,
    lifetime: Duration,
) -> Result<CertificateParams, TrustError> {
    let at = |ms: u64| {
        let seconds = i64::try_from(ms / 1000).unwrap_or(i64::MAX);
        OffsetDateTime::from_unix_timestamp(seconds)
            .map_err(|e| TrustError::Certificate(format!("the system clock is out of range: {e}")))
    };
    let mut params = CertificateParams::default();
    let mut subject_name = DistinguishedName::new();
    subject_name.push(DnType::CommonName, name);
    params.distinguished_name = subject_name;
    params.not_before = at(now.0.saturating_sub(BACKDATED.as_millis() as u64))?;
    params.not_after = at(now.0.saturating_add(lifetime.as_millis() as u64))?;
    Ok(params)
}
