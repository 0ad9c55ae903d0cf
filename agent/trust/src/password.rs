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
use std::cmp::Reverse;
use std::collections::BTreeSet;
use zeroize::Zeroizing;

/// The limits of a password's length, in characters.
pub const LENGTH_MIN: usize = 12;
pub const LENGTH_MAX: usize = 128;

/// The different characters that a new password needs besides its predictable parts.
const VARIETY_MIN: usize = 5;
const COMMON_WORDS: &str = "admin administrator changeme iloveyou letmein p@ssw0rd p@ssword passw0rd password passwort welcome";
/// The digits, the alphabet, and paths across a keyboard.
const SEQUENCES: [&str; 6] = [
    "01234567890",
    "abcdefghijklmnopqrstuvwxyz",
    "qwertyuiopasdfghjklzxcvbnm",
    "qwertzuiop",
    "1q2w3e4r5t6y7u8i9o0p",
    "1qaz2wsx3edc4rfv",
];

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
    #[error(
        "the password is too easy to guess: use several unrelated words instead of the user name, a common password, a sequence or repeated characters"
    )]
    Trivial,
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
/// It is too short or too long, trivial, or cannot be typed into a form.
pub fn check(user: &str, password: &str) -> Result<(), PasswordError> {
    match password.chars().count() {
        ..LENGTH_MIN => Err(PasswordError::TooShort),
        length if length > LENGTH_MAX => Err(PasswordError::TooLong),
        _ if password.contains(char::is_control) => Err(PasswordError::ControlCharacter),
        _ if variety(user, password) < VARIETY_MIN => Err(PasswordError::Trivial),
        _ => Ok(()),
    }
}

/// Counts the different characters that are outside the user's name and the common words, and do
/// not continue a sequence.
fn variety(user: &str, password: &str) -> usize {
    let user = user.to_lowercase();
    let mut words = Vec::from_iter(COMMON_WORDS.split(' ').chain([user.as_str()]));
    words.sort_by_key(|word| Reverse(word.len()));
    let mut rest = Zeroizing::new(password.to_lowercase());
    for word in words {
        rest = Zeroizing::new(rest.replace(word, ""));
    }
    let continues = |at: usize| {
        let &[.., a, b, c] = &rest.as_bytes()[..=at] else {
            return false;
        };
        let mut runs = SEQUENCES.iter().flat_map(|all| all.as_bytes().windows(3));
        runs.any(|run| *run == [a, b, c] || *run == [c, b, a])
    };
    let others = rest.char_indices().filter(|(at, _)| !continues(*at));
    BTreeSet::from_iter(others.map(|(_, letter)| letter)).len()
}

/// Returns the stored form of a user's password.
pub fn hash(seal: &SealKey, user: &str, password: &str) -> Result<Vec<u8>, TrustError> {
    seal.encrypt(&label(user), &derive(&random::<SALT>()?, password)?)
}

/// Checks a password against its stored form. Without one, it fails after the same work.
///
/// One final blank is optional, because a password file from `cmd.exe` often has one.
pub fn verify(seal: &SealKey, user: &str, password: &str, stored: Option<&[u8]>) -> bool {
    let stored = stored.and_then(|stored| seal.decrypt(&label(user), stored).ok());
    let stored = stored.unwrap_or_default();
    let salt = stored.get(1..=SALT).unwrap_or(&[0; SALT]);
    // The time that it takes to compare digests reveals nothing about the hash.
    let matches =
        |text: &str| derive(salt, text).is_ok_and(|derived| digest(&derived) == digest(&stored));
    let other = Zeroizing::new(match password.strip_suffix(' ') {
        Some(without_blank) => without_blank.to_owned(),
        None => format!("{password} "),
    });
    matches(password) || matches(&other)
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
    fn a_trivial_password_is_refused_but_a_stored_one_still_works() {
        let user = "Print-Admin-Oslo";
        for trivial in [
            user,
            "print-admin-oslo1!",
            "Password1234",
            "administrator",
            "            ",
            "123456789012",
            "qwertyuiopas",
            "zyxwvutsrqpo",
            "hahahahahaha",
        ] {
            assert_eq!(
                check(user, trivial),
                Err(PasswordError::Trivial),
                "{trivial}"
            );
        }
        for good in ["my password jams daily", "принтер снова занят"] {
            assert_eq!(check(user, good), Ok(()), "{good}");
        }
        let seal = SealKey::generate().unwrap();
        let stored = hash(&seal, user, user).unwrap();
        assert!(verify(&seal, user, user, Some(&stored)));
    }

    #[test]
    fn a_password_from_cmd_works_with_and_without_its_blank() {
        let seal = SealKey::generate().unwrap();
        let stored = hash(&seal, "ann", "my printer jams ").unwrap();
        assert!(verify(&seal, "ann", "my printer jams ", Some(&stored)));
        assert!(verify(&seal, "ann", "my printer jams", Some(&stored)));
        assert!(!verify(&seal, "ann", "my printer jam", Some(&stored)));
    }

    #[test]
    fn a_hash_matches_only_its_user_and_password() {
        let (seal, password) = (SealKey::generate().unwrap(), generate().unwrap());
        assert_eq!(check("alice", &password), Ok(()));
        let stored = hash(&seal, "alice", &password).unwrap();
        assert!(verify(&seal, "alice", &password, Some(&stored)));
        assert!(!verify(&seal, "alice", "", Some(&stored)));
        assert!(!verify(&seal, "bob", &password, Some(&stored)));
        assert!(!verify(&seal, "alice", "", None));
        for wrong in ["é".repeat(11), "a".repeat(129), format!("{password}\n")] {
            assert!(check("alice", &wrong).is_err(), "{wrong}");
        }
    }
}
