//! Sign-in passwords. The stored form is an Argon2id hash, encrypted with the cluster key:
//!
//! ```text
//!   format salt hash
//! ```
//!
//! [`hash`] and [`verify`] are slow by design, so callers run them on a low-priority thread.

use crate::seal::SealKey;
use crate::{TrustError, digest, random};
use argon2::{Algorithm, Argon2, Params, Version};

/// The limits of a password's length, in characters.
pub const LENGTH_MIN: usize = 12;
pub const LENGTH_MAX: usize = 128;

/// Stands for the cost below. Another cost needs another format.
const FORMAT: u8 = 1;
const MEMORY_KIB: u32 = 46 << 10;
const PASSES: u32 = 1;
const SALT: usize = 16;

/// Why a new password is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PasswordError {
    #[error("the password is too short: use at least {LENGTH_MIN} characters")]
    TooShort,
    #[error("the password is too long: use at most {LENGTH_MAX} characters")]
    TooLong,
    #[error("the password contains a control character: remove tabs and line breaks")]
    ControlCharacter,
}

/// Returns a password of 100 random bits, without characters that look alike.
pub fn generate() -> Result<String, TrustError> {
    const ALPHABET: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
    let letters = random::<20>()?.map(|byte| char::from(ALPHABET[usize::from(byte % 32)]));
    Ok(Vec::from_iter(letters.chunks(5).map(String::from_iter)).join("-"))
}

/// Checks a new password.
///
/// # Errors
/// It is too short or too long, or cannot be typed into a form.
pub fn check(password: &str) -> Result<(), PasswordError> {
    match password.chars().count() {
        ..LENGTH_MIN => Err(PasswordError::TooShort),
        length if length > LENGTH_MAX => Err(PasswordError::TooLong),
        _ if password.contains(char::is_control) => Err(PasswordError::ControlCharacter),
        _ => Ok(()),
    }
}

/// Returns the stored form of a user's password.
pub fn hash(seal: &SealKey, user: &str, password: &str) -> Result<Vec<u8>, TrustError> {
    seal.encrypt(&label(user), &derive(&random::<SALT>()?, password)?)
}

/// Checks a password against its stored form. Without one, it fails after the same work.
pub fn verify(seal: &SealKey, user: &str, password: &str, stored: Option<&[u8]>) -> bool {
    let stored = stored.and_then(|stored| seal.decrypt(&label(user), stored).ok());
    let stored = stored.unwrap_or_default();
    let salt = stored.get(1..=SALT).unwrap_or(&[0; SALT]);
    // The time that it takes to compare digests reveals nothing about the hash.
    derive(salt, password).is_ok_and(|derived| digest(&derived) == digest(&stored))
}

fn derive(salt: &[u8], password: &str) -> Result<Vec<u8>, TrustError> {
    let failed = |error: argon2::Error| TrustError::Password(error.to_string());
    let mut hash = [0; 32];
    let params = Params::new(MEMORY_KIB, PASSES, 1, Some(hash.len())).map_err(failed)?;
    Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
        .hash_password_into(password.as_bytes(), salt, &mut hash)
        .map_err(failed)?;
    Ok([&[FORMAT], salt, &hash].concat())
}

fn label(user: &str) -> Vec<u8> {
    [b"password ", user.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_matches_only_its_user_and_password() {
        let (seal, password) = (SealKey::generate().unwrap(), generate().unwrap());
        assert_eq!(check(&password), Ok(()));
        let stored = hash(&seal, "alice", &password).unwrap();
        assert!(verify(&seal, "alice", &password, Some(&stored)));
        assert!(!verify(&seal, "alice", "", Some(&stored)));
        assert!(!verify(&seal, "bob", &password, Some(&stored)));
        assert!(!verify(&seal, "alice", "", None));
        for wrong in ["é".repeat(11), "a".repeat(129), format!("{password}\n")] {
            assert!(check(&wrong).is_err(), "{wrong}");
        }
    }
}
