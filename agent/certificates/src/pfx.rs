//! Decrypts a PFX (PKCS #12) file, in which Windows exports a certificate with its private key.

use crate::der;
use crate::error::FileError;
use crate::pem::{self, CERTIFICATE, PRIVATE_KEY};
use p12_keystore::error::Error;
use p12_keystore::{KeyStore, Pkcs12ImportPolicy, Pkcs12Limits};

/// The iterations of all key derivations together, which the file chooses. Windows uses 2000 for
/// each of three, and other programs up to 600 000.
const ITERATIONS_MAX: u64 = 2_500_000;

/// A server's certificate chain and its private key, as PEM.
#[derive(Default)]
pub struct Identity {
    pub chain: String,
    pub key: String,
}

pub struct Pfx(Vec<u8>);

impl Pfx {
    /// Returns `None` if the file has another format.
    pub fn find(file: &[u8]) -> Option<Pfx> {
        if der::is_pfx(file) {
            return Some(Pfx(file.to_vec()));
        }
        let content = pem::wrapped_file(file)?;
        der::is_pfx(&content).then_some(Pfx(content))
    }

    /// Can compute for seconds.
    pub fn decrypt(&self, password: &str) -> Result<Identity, FileError> {
        let file = der::without_padding(&self.0).ok_or(FileError::UnreadablePfx)?;
        // The library reads only DER. Converting the file first would not help, because the
        // checksum and the encryption cover the encoding of its inner parts.
        if der::has_indefinite_length(file) {
            return Err(FileError::BerPfx);
        }
        // With scrypt, a small file could demand a gigabyte of memory.
        let limits = Pkcs12Limits::default()
            .max_kdf_cost(ITERATIONS_MAX)
            .allow_scrypt(false);
        let policy = Pkcs12ImportPolicy::Strict;
        let store = match KeyStore::from_pkcs12_with_limits(file, password, policy, &limits) {
            Ok(store) => store,
            Err(Error::MacError(_)) => return Err(FileError::PfxPassword),
            Err(_) => return Err(FileError::UnreadablePfx),
        };
        let (_, entry) = store.private_key_chain().ok_or(FileError::PfxWithoutKey)?;
        let chain = entry.certs().iter();
        Ok(Identity {
            chain: chain
                .map(|c| pem::encode(CERTIFICATE, c.as_der()))
                .collect(),
            key: pem::encode(PRIVATE_KEY, entry.key().as_der()),
        })
    }
}
