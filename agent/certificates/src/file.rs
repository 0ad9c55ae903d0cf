//! Reads the certificates or the private key in a file.

use crate::der;
use crate::error::FileError;
use crate::pem::{self, Block, CERTIFICATE, ENCRYPTED_KEY, PRIVATE_KEY};
use crate::pfx::Pfx;
use rustls::pki_types::CertificateDer;

const CERTIFICATE_LABELS: [&str; 3] = [CERTIFICATE, "PKCS7", "PKCS #7 SIGNED DATA"];
const KEY_LABELS: [&str; 4] = [
    PRIVATE_KEY,
    "RSA PRIVATE KEY",
    "EC PRIVATE KEY",
    ENCRYPTED_KEY,
];

type Certificates = Vec<CertificateDer<'static>>;

/// The content of a PEM, DER or PKCS #7 file. It has at least one certificate or one error.
#[derive(Debug)]
pub struct Bundle {
    pub certificates: Certificates,
    /// Why the other parts of the file are unusable.
    pub errors: Vec<FileError>,
}

impl Bundle {
    pub fn read(file: &[u8]) -> Bundle {
        let blocks = pem::blocks(file, &CERTIFICATE_LABELS);
        let mut parts = Vec::from_iter(blocks.into_iter().map(certificates_in));
        if parts.is_empty() && der::is_binary(file) {
            parts.push(der::certificates(file));
        }
        let mut certificates = Vec::new();
        let mut errors = Vec::new();
        for part in parts {
            match part {
                Ok(found) => certificates.extend(found),
                Err(error) => errors.push(error),
            }
        }
        if certificates.is_empty() && errors.is_empty() {
            errors.push(FileError::NoCertificate);
        }
        Bundle {
            certificates,
            errors,
        }
    }

    /// Fails if any part is unusable. This is the rule for an upload, which its user can repeat.
    pub fn require_all(self) -> Result<Bundle, FileError> {
        match self.errors.first() {
            None => Ok(self),
            Some(error) => Err(*error),
        }
    }

    /// Fails if no part is usable. This is the rule for a file in use, in which one damaged
    /// certificate must not disable the others.
    pub fn require_any(self) -> Result<Bundle, FileError> {
        if self.certificates.is_empty() {
            return self.require_all();
        }
        Ok(self)
    }

    pub fn to_pem(&self) -> String {
        let encode = |der: &CertificateDer<'_>| pem::encode(CERTIFICATE, der);
        self.certificates.iter().map(encode).collect()
    }
}

fn certificates_in(block: Block) -> Result<Certificates, FileError> {
    der::certificates(&pem::decode(&block.body?).ok_or(FileError::DamagedCertificate)?)
}

/// Returns all certificates as clean PEM.
///
/// # Errors
/// The file has no certificate, or a damaged one.
pub fn chain(file: &[u8]) -> Result<String, FileError> {
    Ok(Bundle::read(file).require_all()?.to_pem())
}

/// Returns the first readable private key as clean PEM.
///
/// # Errors
/// The key is missing, damaged or password-protected.
pub fn key(file: &[u8]) -> Result<String, FileError> {
    let keys = pem::blocks(file, &KEY_LABELS).into_iter().map(|block| {
        let der = pem::decode(&block.body?).ok_or(FileError::DamagedText(block.label))?;
        Ok(pem::encode(block.label, &der))
    });
    match keys.reduce(Result::or) {
        Some(first) => first,
        None if Pfx::find(file).is_some() => Err(FileError::UnexpectedPfx),
        None if der::is_binary(file) => Err(FileError::DerKey),
        None if pem::wrapped_file(file).is_some_and(|inner| der::is_key(&inner)) => {
            Err(FileError::DerKey)
        }
        None => Err(FileError::NoKey),
    }
}
