//! Reads a backup of any release.
//!
//! The agent encodes a backup and `ha-cli` encrypts it. They may be of different releases, so the
//! encryption and the content are detected separately.

use crate::FORMAT;
use crate::decode::record;
use crate::error::BackupError;
use ha_format::backup::Backup;
use ha_format::{RECORD_MAX, Record as _};
use ha_trust::passphrase::{self, CipherError, MAGIC};
use ring::{aead, pbkdf2};
use std::fs::File;
use std::io::{self, Read as _};
use std::num::NonZeroU32;
use std::path::Path;
use zeroize::Zeroizing;

/// Magic, format 1 and 600,000 PBKDF2 iterations. Later releases kept the format number, but store
/// Argon2's memory cost in place of the iterations and never use this value.
const PREFIX: &[u8] = b"HA-BACKUP\x01\x00\x09\x27\xc0";
const ITERATIONS: u32 = 600_000;
const SALT_LEN: usize = 16;
/// The largest record, with room for the encryption's header and tag.
const FILE_MAX: u64 = RECORD_MAX as u64 + 1024;

/// Reads a file for [`open_backup`]. A wrong file, such as a disk image, is refused by its start.
///
/// # Errors
/// Fails if the file is unreadable, is not a backup, or is larger than any backup.
pub fn read_backup(path: &Path) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    let mut bytes = Vec::new();
    (&file).take(MAGIC.len() as u64).read_to_end(&mut bytes)?;
    if bytes != MAGIC {
        return Err(io::Error::other(CipherError::NotBackup));
    }
    let too_large = || {
        let max = FILE_MAX >> 20;
        io::Error::other(format!(
            "corrupt backup file: no backup is larger than {max} MiB"
        ))
    };
    if file.metadata().is_ok_and(|about| about.len() > FILE_MAX) {
        return Err(too_large());
    }
    // A pipe has no size, so the read needs the limit too.
    file.take(FILE_MAX).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_MAX {
        return Err(too_large());
    }
    Ok(bytes)
}

/// Decrypts and decodes a backup file.
///
/// # Errors
/// Fails on a wrong passphrase, a corrupt file, or a backup of a newer record version.
pub fn open_backup(passphrase: &str, file: &[u8]) -> Result<Backup, BackupError> {
    let open = |spelling: &String| {
        if file.starts_with(PREFIX) {
            return decrypt(spelling, file).ok_or(BackupError::WrongPassphrase);
        }
        passphrase::decrypt(spelling, file)
            .map(Zeroizing::new)
            .map_err(BackupError::Decrypt)
    };
    let mut error = BackupError::WrongPassphrase;
    for spelling in passphrase::spellings(passphrase).iter() {
        match open(spelling) {
            Ok(content) => return decode_backup(&content),
            Err(why) => error = why,
        }
    }
    Err(error)
}

/// Decodes the decrypted content of a backup.
///
/// # Errors
/// Fails on corrupt content or a newer record version.
pub fn decode_backup(content: &[u8]) -> Result<Backup, BackupError> {
    match content {
        // A future record version 3 starts with the same byte, followed by the record kind.
        [FORMAT, next, ..] if *next != Backup::KIND => Ok(record(content)?),
        _ => Ok(Backup::from_bytes(content)?),
    }
}

fn decrypt(passphrase: &str, file: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let (header, ciphertext) = file.split_at_checked(PREFIX.len() + SALT_LEN + aead::NONCE_LEN)?;
    let (salt, nonce) = header[PREFIX.len()..].split_at(SALT_LEN);
    let mut key = Zeroizing::new([0; 32]);
    let iterations = NonZeroU32::new(ITERATIONS)?;
    pbkdf2::derive(
        pbkdf2::PBKDF2_HMAC_SHA256,
        iterations,
        salt,
        passphrase.as_bytes(),
        &mut *key,
    );
    let key = aead::LessSafeKey::new(aead::UnboundKey::new(&aead::CHACHA20_POLY1305, &*key).ok()?);
    let nonce = aead::Nonce::try_assume_unique_for_key(nonce).ok()?;
    let mut content = Zeroizing::new(ciphertext.to_vec());
    let length = key
        .open_in_place(nonce, aead::Aad::from(header), &mut content)
        .ok()?
        .len();
    content.truncate(length);
    Some(content)
}
