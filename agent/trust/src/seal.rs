//! The cluster key, which encrypts the CA keys and secrets in the Raft log.

use crate::{TrustError, random};
use ring::{aead, hmac};
use zeroize::{Zeroize as _, Zeroizing};

/// The cluster key. Every node has it on disk; it is never in the Raft log.
#[derive(Clone, PartialEq, Eq)]
pub struct SealKey(pub [u8; 32]);

impl Drop for SealKey {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

impl SealKey {
    pub fn generate() -> Result<SealKey, TrustError> {
        Ok(SealKey(random()?))
    }

    /// Encrypts `content`. `what` is associated data: decryption requires the same value.
    pub fn encrypt(&self, what: &[u8], content: &[u8]) -> Result<Vec<u8>, TrustError> {
        let nonce: [u8; aead::NONCE_LEN] = random()?;
        let mut sealed = Zeroizing::new(Vec::with_capacity(content.len() + 16));
        sealed.extend_from_slice(content);
        self.key()?
            .seal_in_place_append_tag(
                aead::Nonce::assume_unique_for_key(nonce),
                aead::Aad::from(what),
                &mut *sealed,
            )
            .map_err(|_| TrustError::Sealed)?;
        Ok([&nonce[..], &sealed].concat())
    }

    /// Decrypts data that was encrypted with this key.
    ///
    /// # Errors
    /// Fails if the key or `what` differs, or if the data was modified.
    pub fn decrypt(&self, what: &[u8], sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, TrustError> {
        let (nonce, sealed) = sealed
            .split_first_chunk::<{ aead::NONCE_LEN }>()
            .ok_or(TrustError::Sealed)?;
        let mut content = Zeroizing::new(sealed.to_vec());
        let opened = self
            .key()?
            .open_in_place(
                aead::Nonce::assume_unique_for_key(*nonce),
                aead::Aad::from(what),
                &mut content,
            )
            .map_err(|_| TrustError::Sealed)?
            .len();
        content.truncate(opened);
        Ok(content)
    }

    /// A keyed hash of `content`. `what` names its purpose, and contains no NUL.
    pub fn hash(&self, what: &str, content: &[u8]) -> [u8; 32] {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.0);
        let mut context = hmac::Context::with_key(&key);
        context.update(what.as_bytes());
        context.update(&[0]);
        context.update(content);
        let mut hash = [0; 32];
        hash.copy_from_slice(context.sign().as_ref());
        hash
    }

    /// Identifies the value of a secret in its name, and reveals nothing without this key.
    pub fn secret_id(&self, value: &str) -> u32 {
        let [a, b, c, d, ..] = self.hash("secret id", value.as_bytes());
        u32::from_be_bytes([a, b, c, d])
    }

    fn key(&self) -> Result<aead::LessSafeKey, TrustError> {
        Ok(aead::LessSafeKey::new(
            aead::UnboundKey::new(&aead::CHACHA20_POLY1305, &self.0)
                .map_err(|_| TrustError::Sealed)?,
        ))
    }
}

/// The associated data of a secret, so that it cannot be swapped with another secret or a CA key.
pub fn secret_label(name: &str) -> Vec<u8> {
    [b"secret ", name.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_needs_its_name_its_key_and_intact_data() {
        let seal = SealKey::generate().unwrap();
        let (smtp, hook) = (secret_label("smtp"), secret_label("hook"));
        let sealed = seal.encrypt(&smtp, b"pass word").unwrap();
        assert_eq!(*seal.decrypt(&smtp, &sealed).unwrap(), b"pass word");
        assert!(!sealed.windows(4).any(|w| w == b"pass"));
        assert_ne!(seal.encrypt(&smtp, b"pass word").unwrap(), sealed);
        assert!(seal.decrypt(&hook, &sealed).is_err(), "wrong name");
        let other = SealKey::generate().unwrap();
        assert!(other.decrypt(&smtp, &sealed).is_err(), "wrong key");
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert!(seal.decrypt(&smtp, &changed).is_err(), "byte {at}");
            assert!(seal.decrypt(&smtp, &sealed[..at]).is_err(), "cut at {at}");
        }
    }
}
