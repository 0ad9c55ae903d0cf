//! The web UI's CA and certificate. Browsers trust this CA, so it can certify only TLS servers with
//! the cluster's names and subnets, and no node or user accepts it.

use crate::authority::{generate_key, params};
use crate::identity::{dns_names, parse};
use crate::seal::SealKey;
use crate::{TrustError, digest, random, tls};
use base64::Engine as _;
use ha_certificates::{Bundle, FileError};
use ha_core::base::network::Network;
use ha_core::base::time::Timestamp;
use ha_core::control::web_ui::{AUTHORITY_LIFETIME, CERTIFICATE_LIFETIME};
use ha_core::state::web_ui::{WebAuthority, WebCertificate};
use rcgen::{
    BasicConstraints, CidrSubnet, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, NameConstraints, SanType,
};
use rustls::pki_types::{CertificateDer, DnsName, PrivateKeyDer};
use std::net::IpAddr;
use x509_parser::prelude::{ASN1Time, GeneralName, X509Certificate};
use zeroize::Zeroizing;

/// A kind of name without a permitted subtree is unconstrained, so the CA always permits this
/// reserved one. Each certificate has it too, because some clients would otherwise check the common
/// name against the constraints.
const RESERVED_NAME: &str = "ha-agent.invalid";

/// Whether a certificate can have this DNS name.
pub fn is_dns_name(name: &str) -> bool {
    DnsName::try_from(name).is_ok() && !name.ends_with('.')
}

/// Creates a CA that can certify only addresses in `networks`, and `names`.
///
/// # Errors
/// `networks` is empty, which would permit every address.
pub fn create_authority(
    networks: Vec<Network>,
    names: Vec<String>,
    seal: &SealKey,
    now: Timestamp,
) -> Result<WebAuthority, TrustError> {
    if networks.is_empty() {
        return Err(TrustError::Certificate(
            "the web CA needs a network".to_owned(),
        ));
    }
    let name = format!("ha-agent web CA {:08x}", u32::from_be_bytes(random()?));
    let mut params = params(&name, now, AUTHORITY_LIFETIME)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.name_constraints = Some(constraints(&networks, &names));
    let key = generate_key()?;
    let certificate = params.self_signed(&key)?.der().to_vec();
    Ok(WebAuthority {
        sealed_key: seal.encrypt(&key_label(&certificate), key.serialized_der())?,
        certificate,
        networks,
        names,
        expires: now + AUTHORITY_LIFETIME,
    })
}

fn constraints(networks: &[Network], names: &[String]) -> NameConstraints {
    let subnets = networks
        .iter()
        .map(|n| CidrSubnet::from_addr_prefix(n.address, n.prefix));
    let mut permitted_subtrees = Vec::from_iter(subnets.map(GeneralSubtree::IpAddress));
    permitted_subtrees.extend(names.iter().cloned().map(GeneralSubtree::DnsName));
    permitted_subtrees.push(GeneralSubtree::DnsName(RESERVED_NAME.to_owned()));
    permitted_subtrees.push(GeneralSubtree::Rfc822Name(RESERVED_NAME.to_owned()));
    // A permitted name includes its subdomains, and a host name such as `office` is a top-level
    // domain too.
    let subdomains = names.iter().filter(|name| !name.contains('.'));
    let subdomains = subdomains.map(|name| format!(".{name}"));
    let unused = subdomains.filter(|suffix| !names.iter().any(|name| name.ends_with(suffix)));
    NameConstraints {
        permitted_subtrees,
        excluded_subtrees: unused.map(GeneralSubtree::DnsName).collect(),
    }
}

/// Issues a certificate with a new key, for `addresses` and the CA's names.
pub fn issue(
    authority: &WebAuthority,
    addresses: Vec<IpAddr>,
    seal: &SealKey,
    now: Timestamp,
) -> Result<WebCertificate, TrustError> {
    let mut params = params("ha-agent web UI", now, CERTIFICATE_LIFETIME)?;
    params.is_ca = IsCa::ExplicitNoCa;
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.subject_alt_names = addresses.iter().copied().map(SanType::IpAddress).collect();
    for name in authority
        .names
        .iter()
        .map(String::as_str)
        .chain([RESERVED_NAME])
    {
        params
            .subject_alt_names
            .push(SanType::DnsName(name.try_into()?));
    }
    let signing = seal.decrypt(&key_label(&authority.certificate), &authority.sealed_key)?;
    let signing = KeyPair::try_from(signing.as_slice())?;
    let issuer = Issuer::from_ca_cert_der(&authority.certificate.as_slice().into(), signing)?;
    let key = generate_key()?;
    let certificate = params.signed_by(&key, &issuer)?.der().to_vec();
    Ok(WebCertificate {
        sealed_key: seal.encrypt(&key_label(&certificate), key.serialized_der())?,
        // With the CA in the chain, a browser can show its fingerprint and export it.
        chain: vec![certificate, authority.certificate.clone()],
        addresses,
        names: authority.names.clone(),
        expires: now + CERTIFICATE_LIFETIME,
    })
}

/// Reads a user's PEM chain and key.
///
/// # Errors
/// The certificate or the key is missing, they do not match, or browsers would refuse them.
pub fn import(
    chain: &[u8],
    key: &[u8],
    seal: &SealKey,
    now: Timestamp,
) -> Result<WebCertificate, TrustError> {
    let chain = Bundle::read(chain).require_all()?.certificates;
    let key = Zeroizing::new(tls::read_key(key)?);
    let first = &chain[0];
    let parsed = parse(first).map_err(|_| FileError::DamagedCertificate)?;
    let names = parsed.subject_alternative_name().ok().flatten();
    let names = names.iter().flat_map(|names| &names.value.general_names);
    let addresses = names.filter_map(|name| match *name {
        GeneralName::IPAddress(&[a, b, c, d]) => Some(IpAddr::from([a, b, c, d])),
        GeneralName::IPAddress(bytes) => <[u8; 16]>::try_from(bytes).ok().map(IpAddr::from),
        _ => None,
    });
    let certificate = WebCertificate {
        sealed_key: seal.encrypt(&key_label(first), key.secret_der())?,
        chain: chain.iter().map(|der| der.to_vec()).collect(),
        addresses: addresses.collect(),
        names: dns_names(first)
            .into_iter()
            .filter(|name| is_dns_name(name))
            .collect(),
        expires: timestamp(parsed.validity().not_after),
    };
    match server(&certificate, seal) {
        Err(TrustError::Tls(rustls::Error::InconsistentKeys(_))) => Err(TrustError::Certificate(
            "the key does not belong to the first certificate in the file".to_owned(),
        )),
        Err(error) => Err(error),
        Ok(_) => {
            let has_name = !certificate.addresses.is_empty() || !dns_names(first).is_empty();
            check_for_browsers(&parsed, has_name, now).map_err(TrustError::Certificate)?;
            Ok(certificate)
        }
    }
}

fn check_for_browsers(
    certificate: &X509Certificate<'_>,
    has_name: bool,
    now: Timestamp,
) -> Result<(), String> {
    let validity = certificate.validity();
    let (begins, expires) = (
        timestamp(validity.not_before),
        timestamp(validity.not_after),
    );
    let usage = certificate.extended_key_usage().ok().flatten();
    if expires <= now {
        Err(format!("the certificate expired at {expires}; renew it"))
    } else if now < begins {
        Err(format!(
            "the certificate is not valid before {begins}; try again then, or check the leader's clock"
        ))
    } else if usage.is_some_and(|usage| !usage.value.server_auth) {
        Err("the certificate's extended key usage lacks Server Authentication; request a web server certificate".to_owned())
    } else if !has_name {
        Err("browsers ignore the common name; request a certificate with a DNS name or an IP address as subject alternative name".to_owned())
    } else {
        Ok(())
    }
}

fn timestamp(time: ASN1Time) -> Timestamp {
    let seconds = u64::try_from(time.timestamp()).unwrap_or(0);
    Timestamp(seconds.saturating_mul(1000))
}

/// The TLS server that presents `certificate`.
pub fn server(
    certificate: &WebCertificate,
    seal: &SealKey,
) -> Result<tls::ServerConfig, TrustError> {
    let first = certificate.chain.first().map_or(&[][..], Vec::as_slice);
    let key = seal.decrypt(&key_label(first), &certificate.sealed_key)?;
    let key = PrivateKeyDer::try_from(key.to_vec())
        .map_err(|why| TrustError::Certificate(why.to_owned()))?;
    let chain = certificate.chain.iter().cloned().map(CertificateDer::from);
    tls::browser_server(chain.collect(), key)
}

/// A DER certificate as PEM.
pub fn pem(certificate: &[u8]) -> String {
    let line = |bytes| base64::engine::general_purpose::STANDARD.encode(bytes) + "\n";
    let lines: String = certificate.chunks(48).map(line).collect();
    format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n")
}

/// The SHA-1 of a certificate, which Windows shows as its thumbprint.
pub fn thumbprint(certificate: &[u8]) -> String {
    let sha1 = ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, certificate);
    sha1.as_ref()
        .iter()
        .map(|byte| format!("{byte:02X}"))
        .collect()
}

/// Binds an encrypted key to its certificate and its purpose.
fn key_label(certificate: &[u8]) -> Vec<u8> {
    [&b"web key "[..], &digest(certificate).0].concat()
}

#[cfg(test)]
mod tests;
