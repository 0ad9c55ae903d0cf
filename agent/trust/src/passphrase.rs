//! Passphrase encryption of backup files.
//!
//! ```text
//!   "HA-BACKUP" format memory passes salt nonce | ciphertext, authenticated with the header
//! ```

mod old_backups;

pub use old_backups::spellings;

use crate::{TrustError, random};
use argon2::{Algorithm, Argon2, Params, Version};
use ha_core::model::PASSPHRASE_MIN;
use ha_os::text::{self, ReadError};
use ring::aead;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// The start of every backup file.
pub const MAGIC: &[u8] = b"HA-BACKUP";
const FORMAT: u8 = 1;
/// The Argon2id cost: RFC 9106's second recommendation, with one lane.
const COST: KdfCost = KdfCost {
    memory: 64 << 10,
    passes: 3,
};
/// Limits the time and memory that a crafted file can consume.
const COST_MAX: KdfCost = KdfCost {
    memory: 1 << 20,
    passes: 16,
};
const SALT: usize = 16;
const HEADER_LEN: usize = MAGIC.len() + 1 + 8 + SALT + aead::NONCE_LEN;
const FILE_MAX: usize = 16 << 20;

/// Why a passphrase or another secret could not be read.
#[derive(Debug, thiserror::Error)]
pub enum InputError {
    #[error("{}: {error}", file.display())]
    File { file: PathBuf, error: ReadError },
    #[error("cannot prompt for the passphrase ({0}): use --passphrase-file or set HA_PASSPHRASE")]
    NoPassphrase(io::Error),
    #[error("cannot prompt without a terminal ({0})")]
    NoTerminal(io::Error),
    #[error("the passphrases do not match")]
    Mismatch,
}

/// Why a backup could not be encrypted or decrypted.
#[derive(Debug, thiserror::Error)]
pub enum CipherError {
    #[error("the passphrase is too short: use at least {PASSPHRASE_MIN} characters")]
    ShortPassphrase,
    #[error(transparent)]
    Random(TrustError),
    #[error("the backup is too large to encrypt")]
    TooLarge,
    #[error("the file is not an ha-agent backup")]
    NotBackup,
    #[error("unsupported backup format {0} (this version supports {FORMAT})")]
    UnsupportedFormat(u8),
    #[error("corrupt backup file: invalid header")]
    InvalidHeader,
    #[error("wrong passphrase or corrupt backup file")]
    Authentication,
    #[error("cannot derive the encryption key: {0}")]
    KeyDerivation(argon2::Error),
    #[error("cannot derive the encryption key")]
    InvalidKey,
}

#[derive(Clone, Copy)]
struct KdfCost {
    /// In KiB.
    memory: u32,
    passes: u32,
}

/// Reads the passphrase from the first line of `file`, else from `HA_PASSPHRASE`, else from the
/// terminal. The passphrase of a new backup must be typed twice.
///
/// # Errors
/// Fails if the file is unreadable, there is no terminal, or the two entries differ.
pub fn ask(file: Option<&Path>, is_new: bool) -> Result<String, InputError> {
    if let Some(file) = file {
        return from_file(file, is_new).map_err(|error| InputError::File {
            file: file.to_owned(),
            error,
        });
    }
    if let Ok(passphrase) = std::env::var("HA_PASSPHRASE") {
        return Ok(text::trim_saved(&passphrase).to_owned());
    }
    let prompt = |text: &str| rpassword::prompt_password(text).map_err(InputError::NoPassphrase);
    let passphrase = prompt("passphrase: ")?;
    if is_new && prompt("repeat passphrase: ")? != passphrase {
        return Err(InputError::Mismatch);
    }
    Ok(passphrase)
}

fn from_file(file: &Path, is_new: bool) -> Result<String, ReadError> {
    let saved = Zeroizing::new(text::read_saved(File::open(file)?, FILE_MAX)?);
    let decoded = match is_new {
        true => text::decode(&saved)?,
        false => old_backups::decode(&saved)?,
    };
    let text = Zeroizing::new(text::utf8(decoded)?);
    // A blank line is skipped, unless it is long enough to have encrypted a backup.
    let is_passphrase = |line: &&str| !line.trim().is_empty() || check_length(line).is_ok();
    let line = text
        .lines()
        .find(is_passphrase)
        .ok_or_else(|| ReadError::Content {
            line: 0,
            found: "no text".to_owned(),
            remedy: "write the passphrase on the file's first line",
        })?;
    Ok(line.strip_suffix('\r').unwrap_or(line).to_owned())
}

/// Prompts on the terminal without echo.
///
/// # Errors
/// Fails if there is no terminal.
pub fn prompt_hidden(question: &str) -> Result<Zeroizing<String>, InputError> {
    let text = rpassword::prompt_password(question);
    text.map(Zeroizing::new).map_err(InputError::NoTerminal)
}

/// Checks a new passphrase.
///
/// # Errors
/// Fails if it has fewer than [`PASSPHRASE_MIN`] characters.
pub fn check_length(passphrase: &str) -> Result<(), CipherError> {
    if passphrase.chars().count() < PASSPHRASE_MIN {
        return Err(CipherError::ShortPassphrase);
    }
    Ok(())
}

/// Encrypts `content`.
///
/// # Errors
/// Fails if the passphrase is too short or the random number generator fails.
pub fn encrypt(passphrase: &str, content: &[u8]) -> Result<Vec<u8>, CipherError> {
    check_length(passphrase)?;
    let (salt, nonce): ([u8; SALT], [u8; aead::NONCE_LEN]) = (
        random().map_err(CipherError::Random)?,
        random().map_err(CipherError::Random)?,
    );
    let (memory, passes) = (COST.memory.to_be_bytes(), COST.passes.to_be_bytes());
    let mut file = [MAGIC, &[FORMAT], &memory, &passes, &salt, &nonce].concat();
    let mut sealed = content.to_vec();
    let head = aead::Aad::from(file.clone());
    key(passphrase, COST, &salt)?
        .seal_in_place_append_tag(aead::Nonce::assume_unique_for_key(nonce), head, &mut sealed)
        .map_err(|_| CipherError::TooLarge)?;
    file.extend_from_slice(&sealed);
    Ok(file)
}

/// Decrypts a backup file.
///
/// # Errors
/// Fails if the file is not a backup or is corrupt, or if the passphrase is wrong.
pub fn decrypt(passphrase: &str, file: &[u8]) -> Result<Vec<u8>, CipherError> {
    let (head, sealed) = file
        .split_at_checked(HEADER_LEN)
        .filter(|(head, _)| head.starts_with(MAGIC))
        .ok_or(CipherError::NotBackup)?;
    let rest = &head[MAGIC.len()..];
    if rest[0] != FORMAT {
        return Err(CipherError::UnsupportedFormat(rest[0]));
    }
    let number =
        |at: usize| u32::from_be_bytes([rest[at], rest[at + 1], rest[at + 2], rest[at + 3]]);
    let cost = KdfCost {
        memory: number(1),
        passes: number(5),
    };
    if cost.memory > COST_MAX.memory || cost.passes > COST_MAX.passes {
        return Err(CipherError::InvalidHeader);
    }
    let mut nonce = [0; aead::NONCE_LEN];
    nonce.copy_from_slice(&rest[9 + SALT..]);
    let mut content = sealed.to_vec();
    let opened = key(passphrase, cost, &rest[9..9 + SALT])?.open_in_place(
        aead::Nonce::assume_unique_for_key(nonce),
        aead::Aad::from(head),
        &mut content,
    );
    Ok(opened.map_err(|_| CipherError::Authentication)?.to_vec())
}

fn key(passphrase: &str, cost: KdfCost, salt: &[u8]) -> Result<aead::LessSafeKey, CipherError> {
    let mut key = Zeroizing::new([0; 32]);
    let params = Params::new(cost.memory, cost.passes, 1, Some(key.len()));
    let params = params.map_err(|_| CipherError::InvalidHeader)?;
    let argon = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
    argon
        .hash_password_into(passphrase.as_bytes(), salt, &mut *key)
        .map_err(CipherError::KeyDerivation)?;
    aead::UnboundKey::new(&aead::CHACHA20_POLY1305, &*key)
        .map(aead::LessSafeKey::new)
        .map_err(|_| CipherError::InvalidKey)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_os::text::Encoding;

    #[test]
    fn a_saved_passphrase_equals_the_typed_one_and_opens_older_backups() {
        let (dir, typed) = (tempfile::tempdir().unwrap(), "made up for this test");
        let file = dir.path().join("passphrase");
        let read = |saved: &[u8]| {
            std::fs::write(&file, saved).unwrap();
            ask(Some(&file), false)
        };
        for encoding in [Encoding::Bytes, Encoding::Utf16Le, Encoding::Utf16Be] {
            for mark in ["", "\u{feff}"] {
                for end in ["", "\n", "\r\n", "\r", "\r\nsecond line"] {
                    let saved = encoding.encode(format!("{mark}{typed}{end}").as_bytes());
                    assert_eq!(read(&saved).unwrap(), typed, "{saved:?}");
                    let is_unmarked = encoding != Encoding::Bytes && mark.is_empty();
                    match ask(Some(&file), true) {
                        Ok(new) => assert!(new == typed && !is_unmarked, "{saved:?}"),
                        Err(error) => assert!(is_unmarked, "{error}"),
                    }
                    // This is how 0.2 read the file.
                    if let Ok(old) = std::fs::read_to_string(&file) {
                        let old = old.lines().next().unwrap().to_owned();
                        assert!(spellings(typed).contains(&old), "{saved:?}");
                    }
                }
            }
        }
        assert_eq!(spellings(typed)[0], typed);
        // `echo` in cmd.exe writes the quotes and the final blank, so they count.
        let echoed = format!("\"{typed}\" ");
        assert_eq!(read(format!("{echoed}\r\n").as_bytes()).unwrap(), echoed);
        for end in ["\r\n", " \r\n"] {
            assert_eq!(read(format!("{end}{typed}").as_bytes()).unwrap(), typed);
            assert!(
                read(end.as_bytes())
                    .unwrap_err()
                    .to_string()
                    .contains("no text")
            );
        }
        // Up to release 0.7, the mark could make up the minimum length.
        let short = "\u{feff}eleven long".to_owned();
        assert!(spellings(&read(short.as_bytes()).unwrap()).contains(&short));
        let error = read(b"B\xfcro in a code page").unwrap_err().to_string();
        assert!(
            error.contains("line 1") && !error.contains("ro in"),
            "{error}"
        );
    }

    /// Release 0.2 used the variable as it was.
    #[test]
    fn a_variable_with_a_line_ending_opens_older_backups() {
        for mark in ["", "\u{feff}"] {
            for end in ["", "\n", "\r\n", "\r"] {
                let variable = format!("{mark}made up for this test{end}");
                let tried = spellings(text::trim_saved(&variable));
                assert!(tried.contains(&variable), "{variable:?}");
            }
        }
    }

    #[test]
    fn decryption_needs_the_passphrase_and_an_intact_file() {
        let file = encrypt("correct horse", b"content").unwrap();
        assert_eq!(decrypt("correct horse", &file).unwrap(), b"content");
        assert!(
            decrypt("correct horsf", &file)
                .unwrap_err()
                .to_string()
                .contains("passphrase")
        );
        assert!(!file.windows(7).any(|w| w == b"content"));
        for at in [0, MAGIC.len(), HEADER_LEN - 1, HEADER_LEN, file.len() - 1] {
            let mut other = file.clone();
            other[at] ^= 1;
            assert!(decrypt("correct horse", &other).is_err(), "byte {at}");
            assert!(
                decrypt("correct horse", &file[..at]).is_err(),
                "cut at {at}"
            );
        }
        // Excessive memory and pass counts, then values below Argon2's minimum.
        for (at, value) in [(1, 0xff), (5, 0xff), (7, 0xff)] {
            let mut busy = file.clone();
            busy[MAGIC.len() + at] = value;
            let refused = decrypt("correct horse", &busy).unwrap_err().to_string();
            assert!(refused.contains("header"), "{refused}");
        }
        let mut nothing = file.clone();
        nothing[MAGIC.len() + 1..MAGIC.len() + 9].fill(0);
        assert!(decrypt("correct horse", &nothing).is_err());
        assert!(encrypt("eleven long", b"content").is_err());
    }
}
