//! The messages for a server's certificate that fails verification.
//!
//! A check's result is cut after 120 characters, so each remedy comes before any detail.

use rustls::CertificateError;
use x509_parser::asn1_rs::{FromDer as _, Oid, oid};

/// SHA-1 with RSA, and with ECDSA.
const SHA1_SIGNATURES: [Oid<'static>; 2] = [oid!(1.2.840.113549.1.1.5), oid!(1.2.840.10045.4.1)];
const NAMES_MAX: usize = 5;

/// What connected to the server. Each has its own settings for the CA and the name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Client {
    HealthCheck,
    Directory,
    Alerts,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CertificateFault {
    Untrusted,
    /// rustls does not say which certificate of the chain has this signature.
    Sha1Signature,
    UnsupportedAlgorithm,
    WrongName {
        expected: String,
        /// The subject alternative names. The verifier of Windows does not report them.
        listed: Option<Vec<String>>,
    },
    Expired,
    NotValidYet,
    Revoked,
    WrongPurpose,
    Damaged,
    Other(String),
}

impl From<&CertificateError> for CertificateFault {
    fn from(error: &CertificateError) -> Self {
        use CertificateError as E;
        match error {
            E::UnknownIssuer | E::BadSignature => Self::Untrusted,
            E::UnsupportedSignatureAlgorithmContext {
                signature_algorithm_id,
                ..
            } if is_sha1(signature_algorithm_id) => Self::Sha1Signature,
            E::UnsupportedSignatureAlgorithmContext { .. }
            | E::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
                Self::UnsupportedAlgorithm
            }
            E::NotValidForNameContext {
                expected,
                presented,
            } => {
                let names = presented.iter().filter_map(|name| host_name(name));
                Self::WrongName {
                    expected: expected.to_str().into_owned(),
                    listed: Some(names.take(NAMES_MAX).collect()),
                }
            }
            E::NotValidForName => Self::WrongName {
                expected: "this host".to_owned(),
                listed: None,
            },
            E::Expired | E::ExpiredContext { .. } => Self::Expired,
            E::NotValidYet | E::NotValidYetContext { .. } => Self::NotValidYet,
            E::Revoked => Self::Revoked,
            E::InvalidPurpose | E::InvalidPurposeContext { .. } => Self::WrongPurpose,
            E::BadEncoding => Self::Damaged,
            E::Other(cause) => Self::Other(cause.to_string()),
            _ => Self::Other(error.to_string()),
        }
    }
}

impl CertificateFault {
    /// Whether trusting the issuing CA can correct it. A trusted CA's own signature is not checked.
    pub fn needs_issuing_ca(&self) -> bool {
        matches!(self, Self::Untrusted | Self::Sha1Signature)
    }

    /// Returns the fault and its remedy.
    pub fn explain(&self, client: Client) -> String {
        let trust = match client {
            Client::HealthCheck => "set `ca_file` to its issuing CA",
            Client::Directory => "add its issuing CA to the Active Directory settings",
            Client::Alerts => "add its issuing CA to the system trust store of every node",
        };
        match self {
            Self::Untrusted => format!("certificate is not trusted: {trust}; a self-signed certificate is its own CA"),
            Self::Sha1Signature => format!("certificate or its CA is signed with SHA-1: {trust}; if that fails, reissue it with SHA-256"),
            Self::UnsupportedAlgorithm => "certificate's CA uses an unsupported algorithm: use a CA with RSA, P-256 or P-384, and with SHA-256 or SHA-384".to_owned(),
            Self::WrongName { expected, listed } => {
                let remedy = name_remedy(client, listed.as_deref());
                format!("certificate is not valid for {expected}: {remedy}")
            }
            Self::Expired => "certificate has expired: renew it on the server".to_owned(),
            Self::NotValidYet => "certificate is not valid yet: compare the clocks of this node and the server".to_owned(),
            Self::Revoked => "certificate has been revoked: replace it on the server".to_owned(),
            Self::WrongPurpose => "certificate does not allow server authentication: reissue it for that purpose".to_owned(),
            Self::Damaged => "certificate is damaged: replace it on the server".to_owned(),
            // rustls has no variant for the usual cause, a self-signed certificate with `CA:TRUE`.
            Self::Other(cause) => format!("certificate is not usable: reissue it as a server certificate, with CA:FALSE ({cause})"),
        }
    }
}

fn name_remedy(client: Client, listed: Option<&[String]>) -> String {
    let choose = match client {
        Client::HealthCheck => "set `verifyhost` to",
        Client::Directory | Client::Alerts => "use",
    };
    match listed {
        // Only the other clients fall back to the common name.
        Some([]) if client == Client::Alerts => {
            "reissue it with that name as a subject alternative name (SAN)".to_owned()
        }
        Some([]) => format!("{choose} its common name, or reissue it"),
        Some(names) => format!("{choose} one of its names ({})", names.join(", ")),
        None => format!("{choose} one of its names"),
    }
}

fn is_sha1(algorithm: &[u8]) -> bool {
    Oid::from_der(algorithm).is_ok_and(|(_, oid)| SHA1_SIGNATURES.contains(&oid))
}

/// rustls reports the names only in their debug format. Other kinds, such as a domain controller's
/// GUID, name no host.
fn host_name(presented: &str) -> Option<String> {
    let name = presented
        .strip_prefix("DnsName(")
        .or_else(|| presented.strip_prefix("IpAddress("))?;
    // The server chooses this text, which reaches logs and terminals.
    Some(name.trim_matches(['"', ')']).escape_default().to_string())
}
