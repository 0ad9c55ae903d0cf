//! `keyring.json`: a node's trusted CAs, certificate, private key and the cluster key. Only the
//! file's owner can read it.

use crate::TrustError;
use crate::seal::SealKey;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ha_os::fs::{AtomicFile, FileMode};
use serde::{Deserialize, Serialize};
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use zeroize::{Zeroize as _, Zeroizing};

/// A node's credentials. Certificates and keys are DER.
#[derive(Clone, PartialEq, Eq)]
pub struct Keyring {
    /// The generation of the CA set in the Raft log.
    pub generation: u64,
    /// The trusted CAs. The first one issues certificates.
    pub authorities: Vec<Vec<u8>>,
    /// Cross-certificates, by which an older CA vouches for a newer one.
    pub crosses: Vec<Vec<u8>>,
    pub certificate: Vec<u8>,
    /// The private key (PKCS #8). It is zeroed on drop, like the cluster key.
    pub key: Zeroizing<Vec<u8>>,
    /// The cluster key, which decrypts CA keys and secrets.
    pub seal: SealKey,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct KeyringFile {
    format: u32,
    generation: u64,
    authorities: Vec<String>,
    crosses: Vec<String>,
    certificate: String,
    key: String,
    seal: String,
}

impl Drop for KeyringFile {
    fn drop(&mut self) {
        self.key.zeroize();
        self.seal.zeroize();
    }
}

const FORMAT: u32 = 1;
/// Larger than any keyring file, because a growing buffer would leave copies of the keys in memory.
const TEXT_MAX: usize = 64 << 10;

impl Keyring {
    pub fn path(data_dir: &Path) -> PathBuf {
        data_dir.join("keyring.json")
    }

    /// Loads the keyring.
    ///
    /// # Errors
    /// Fails if the file is missing or corrupt.
    pub fn load(data_dir: &Path) -> Result<Keyring, TrustError> {
        let path = Self::path(data_dir);
        let wrong = |found: String| TrustError::File {
            file: path.display().to_string(),
            found,
        };
        let text = fs::read_to_string(&path).map_err(|e| wrong(e.to_string()))?;
        let remedy = "restore the file from a backup, or run `ha-agent rejoin` to rejoin this node under the same name";
        let text = Zeroizing::new(text);
        let disk: KeyringFile =
            serde_json::from_str(&text).map_err(|e| wrong(format!("{e}: {remedy}")))?;
        if disk.format != FORMAT {
            return Err(wrong(format!(
                "unsupported format {} (this version supports {FORMAT})",
                disk.format
            )));
        }
        let bytes = |text: &str| {
            STANDARD
                .decode(text)
                .map_err(|e| wrong(format!("{e}: {remedy}")))
        };
        let seal = Zeroizing::new(bytes(&disk.seal)?);
        let seal = <[u8; 32]>::try_from(seal.as_slice())
            .map_err(|_| wrong(format!("the cluster key is not 32 bytes long: {remedy}")))?;
        Ok(Keyring {
            generation: disk.generation,
            authorities: disk
                .authorities
                .iter()
                .map(|a| bytes(a))
                .collect::<Result<_, _>>()?,
            crosses: disk
                .crosses
                .iter()
                .map(|c| bytes(c))
                .collect::<Result<_, _>>()?,
            certificate: bytes(&disk.certificate)?,
            key: bytes(&disk.key)?.into(),
            seal: SealKey(seal),
        })
    }

    /// Saves the keyring atomically and durably.
    pub fn save(&self, data_dir: &Path) -> Result<(), TrustError> {
        let path = Self::path(data_dir);
        let disk = KeyringFile {
            format: FORMAT,
            generation: self.generation,
            authorities: self
                .authorities
                .iter()
                .map(|a| STANDARD.encode(a))
                .collect(),
            crosses: self.crosses.iter().map(|c| STANDARD.encode(c)).collect(),
            certificate: STANDARD.encode(&self.certificate),
            key: STANDARD.encode(self.key.as_slice()),
            seal: STANDARD.encode(self.seal.0),
        };
        let wrong = |found: io::Error| TrustError::File {
            file: path.display().to_string(),
            found: found.to_string(),
        };
        let mut text = Zeroizing::new(Vec::with_capacity(TEXT_MAX));
        serde_json::to_writer_pretty(&mut *text, &disk).map_err(|e| wrong(io::Error::other(e)))?;
        write_private(&path, &text).map_err(wrong)
    }
}

/// Atomically and durably writes a file that only its owner can read.
pub fn write_private(path: &Path, content: &[u8]) -> io::Result<()> {
    write_atomically(path, content, FileMode::Private)
}

/// Like [`write_private`], with the permissions of [`FileMode::Personal`].
pub fn write_personal(path: &Path, content: &[u8]) -> io::Result<()> {
    write_atomically(path, content, FileMode::Personal)
}

fn write_atomically(path: &Path, content: &[u8], mode: FileMode) -> io::Result<()> {
    let name = path
        .file_name()
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "the path has no file name"))?;
    let new = path.with_file_name(format!(".{}.ha-new", name.to_string_lossy()));
    let mut file = AtomicFile::create(path, &new, mode)?;
    file.write_all(content)?;
    file.commit()
}
