//! The join token, with which a new node verifies the cluster and is admitted once.

use crate::seal::SealKey;
use crate::{TrustError, digest, random};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ha_core::base::hex;
use ha_core::state::request::RequestId;
use ha_core::state::trust::Digest;
use std::fmt;
use std::str::FromStr;

const PREFIX: &str = "ha1-";
const FINGERPRINT: usize = 32;
const ID: usize = 5;
const SECRET: usize = 24;
const CHECK: usize = 4;

/// A join token, printed as `ha1-` and 87 characters.
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    /// The fingerprint of the cluster's CA.
    pub authority: Digest,
    id: [u8; ID],
    secret: [u8; SECRET],
}

impl Token {
    pub fn generate(authority: Digest) -> Result<Token, TrustError> {
        Ok(Token {
            authority,
            id: random()?,
            secret: random()?,
        })
    }

    /// The token for a request, identical on every retry and node. It is derived from the cluster
    /// key, so knowing the request ID does not reveal it.
    pub fn of_request(authority: Digest, seal: &SealKey, request: RequestId) -> Token {
        let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, &seal.0);
        let part = |what: &[u8]| ring::hmac::sign(&key, &[what, &request.0].concat());
        let mut token = Token {
            authority,
            id: [0; ID],
            secret: [0; SECRET],
        };
        token
            .id
            .copy_from_slice(&part(b"join token, id").as_ref()[..ID]);
        token
            .secret
            .copy_from_slice(&part(b"join token, secret").as_ref()[..SECRET]);
        token
    }

    /// The public ID by which the token is listed and revoked.
    pub fn id(&self) -> String {
        hex::encode(&self.id)
    }

    /// The digest of the secret, which is all that the cluster stores.
    pub fn secret(&self) -> Digest {
        digest(&self.secret)
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = [&self.authority.0[..], &self.id, &self.secret].concat();
        bytes.extend_from_slice(&crc32fast::hash(&bytes).to_be_bytes());
        write!(f, "{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }
}

/// Omits the secret, to keep it out of logs.
impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Token({}, {})", self.authority.short(), self.id())
    }
}

/// Why a text is not a join token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenError {
    Prefix,
    Encoding,
    Length,
    Checksum,
}

impl fmt::Display for TokenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cause = match self {
            TokenError::Prefix => &format!("it does not begin with {PREFIX}"),
            TokenError::Encoding => "invalid or missing character",
            TokenError::Length => "wrong length",
            TokenError::Checksum => "checksum mismatch",
        };
        write!(
            f,
            "invalid join token ({cause}): copy the whole token that `ha-cli token create` printed, from {PREFIX} to the end"
        )
    }
}

impl std::error::Error for TokenError {}

impl FromStr for Token {
    type Err = TokenError;
    fn from_str(text: &str) -> Result<Token, TokenError> {
        let letters = ha_os::text::trim_saved(text)
            .trim()
            .strip_prefix(PREFIX)
            .ok_or(TokenError::Prefix)?;
        let bytes = URL_SAFE_NO_PAD
            .decode(letters)
            .map_err(|_| TokenError::Encoding)?;
        let (text, check) = bytes
            .split_last_chunk::<CHECK>()
            .filter(|(text, _)| text.len() == FINGERPRINT + ID + SECRET)
            .ok_or(TokenError::Length)?;
        if crc32fast::hash(text).to_be_bytes() != *check {
            return Err(TokenError::Checksum);
        }
        let mut token = Token {
            authority: Digest::default(),
            id: [0; ID],
            secret: [0; SECRET],
        };
        token.authority.0.copy_from_slice(&text[..FINGERPRINT]);
        token
            .id
            .copy_from_slice(&text[FINGERPRINT..FINGERPRINT + ID]);
        token.secret.copy_from_slice(&text[FINGERPRINT + ID..]);
        Ok(token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_derived_from_the_request_and_the_cluster_key() {
        let of = |seal: u8, id: u8| {
            let authority = digest(b"authority");
            Token::of_request(authority, &SealKey([seal; 32]), RequestId([id; 16]))
        };
        assert_eq!(of(1, 1), of(1, 1));
        for other in [of(2, 1), of(1, 2)] {
            assert_ne!(other.id(), of(1, 1).id());
            assert_ne!(other.secret(), of(1, 1).secret());
        }
        assert_eq!(of(1, 1).to_string().parse(), Ok(of(1, 1)));
    }

    #[test]
    fn a_token_round_trips_and_detects_typos() {
        let token = Token::generate(digest(b"authority")).unwrap();
        let text = token.to_string();
        assert_eq!(text.len(), PREFIX.len() + 87);
        assert_eq!(text.parse::<Token>().unwrap(), token);
        assert_eq!(
            format!(" {text}\n").parse::<Token>().unwrap(),
            token,
            "surrounding whitespace"
        );
        let from_a_file = format!("\u{feff}{text}\r");
        assert_eq!(from_a_file.parse::<Token>().unwrap(), token);
        for at in 0..text.len() {
            let mut other = text.clone().into_bytes();
            other[at] = if other[at] == b'x' { b'y' } else { b'x' };
            let other = String::from_utf8(other).unwrap();
            assert!(other.parse::<Token>().is_err(), "{at}");
            assert!(text[..at].parse::<Token>().is_err(), "cut at {at}");
        }
        let keyed = format!("{token:?}");
        assert!(
            !keyed.contains(&text[60..]) && keyed.contains(&token.id()),
            "{keyed}"
        );
    }
}
