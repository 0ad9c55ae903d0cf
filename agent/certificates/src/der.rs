//! Reads the binary formats: a single certificate, and the list in a PKCS #7 file.
//!
//! `x509-parser` reaches that list in a few lines, so a library for all of PKCS #7 would save none.

use crate::error::FileError;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use x509_parser::asn1_rs::{Any, Class, FromBer as _, Header, Oid, Tag};
use x509_parser::oid_registry::OID_PKCS7_ID_SIGNED_DATA;
use x509_parser::parse_x509_certificate;

/// Each format is a sequence of more than 127 bytes. No UTF-8 text begins like that.
pub(crate) fn is_binary(file: &[u8]) -> bool {
    matches!(file, [0x30, 0x80..=0x84, ..])
}

/// Reads only the first field, the version 3, so that a truncated file is recognised too.
pub(crate) fn is_pfx(der: &[u8]) -> bool {
    is_binary(der) && Header::from_ber(der).is_ok_and(|(fields, _)| fields.starts_with(&[2, 1, 3]))
}

/// Cuts off what follows the first value. Windows can pad a file with zeros.
pub(crate) fn without_padding(file: &[u8]) -> Option<&[u8]> {
    let (padding, _) = Any::from_ber(file).ok()?;
    file.strip_suffix(padding)
}

/// Whether the first value leaves its length open, which BER allows and DER does not.
pub(crate) fn has_indefinite_length(file: &[u8]) -> bool {
    Header::from_ber(file).is_ok_and(|(_, header)| !header.length().is_definite())
}

/// A private key begins with the version 0 or 1. An encrypted one has an algorithm and a string.
pub(crate) fn is_key(der: &[u8]) -> bool {
    matches!(
        elements(der).as_deref(),
        Some([[2, 1, 0 | 1], ..] | [[0x30, ..], [4, ..]])
    )
}

pub(crate) fn certificates(der: &[u8]) -> Result<Vec<CertificateDer<'static>>, FileError> {
    if is_pfx(der) {
        return Err(FileError::UnexpectedPfx);
    }
    let Some(mut listed) = pkcs7_certificates(der) else {
        return Ok(vec![certificate(der)?]);
    };
    // PKCS #7 has no order, but TLS needs the server's certificate first.
    listed.sort_by_cached_key(|der| parse_x509_certificate(der).is_ok_and(|(_, c)| c.is_ca()));
    listed.into_iter().map(certificate).collect()
}

fn certificate(der: &[u8]) -> Result<CertificateDer<'static>, FileError> {
    // Each parser accepts some irregular certificates that the other rejects.
    let is_readable = RootCertStore::empty().add(der.into()).is_ok()
        || parse_x509_certificate(der).is_ok_and(|(rest, _)| rest.is_empty());
    if is_readable {
        Ok(der.to_vec().into())
    } else {
        Err(FileError::DamagedCertificate)
    }
}

/// Returns the field `certificates` of `SignedData` (RFC 5652, section 5.1). A typed parser would
/// encode each certificate again, which breaks the signature of an irregular one.
fn pkcs7_certificates(der: &[u8]) -> Option<Vec<&[u8]>> {
    let (_, content_info) = Any::from_ber(der).ok()?;
    let (content, content_type) = Oid::from_ber(content_info.data).ok()?;
    if content_type != OID_PKCS7_ID_SIGNED_DATA {
        return None;
    }
    let signed_data = *elements(content)?.first()?;
    let list = *elements(signed_data)?.get(3)?;
    let (_, header) = Header::from_ber(list).ok()?;
    if header.class() != Class::ContextSpecific || header.tag() != Tag(0) {
        return None;
    }
    elements(list)
}

/// Splits a constructed value into its elements, each with its header.
fn elements(value: &[u8]) -> Option<Vec<&[u8]>> {
    let (_, value) = Any::from_ber(value).ok()?;
    let mut rest = value.data;
    let mut found = Vec::new();
    while !rest.is_empty() {
        let (after, _) = Any::from_ber(rest).ok()?;
        found.push(&rest[..rest.len() - after.len()]);
        rest = after;
    }
    Some(found)
}
