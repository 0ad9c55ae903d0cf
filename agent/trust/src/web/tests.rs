//! Tests of supplied certificates.

use super::*;
use ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};

#[test]
fn a_joined_chain_is_imported_whole_and_an_unusable_key_is_explained() {
    let (now, seal) = (Timestamp(1_800_000_000_000), SealKey([1; 32]));
    let mut params = params("print", now, CERTIFICATE_LIFETIME).unwrap();
    params.subject_alt_names = vec![SanType::IpAddress([10, 0, 0, 1].into())];
    let key = KeyPair::generate().unwrap();
    let one = pem(params.self_signed(&key).unwrap().der());
    let file = format!("{one}\u{feff}{0}{0}{1}", one.trim(), key.serialize_pem());
    let found = import(file.as_bytes(), file.as_bytes(), &seal, now).unwrap();
    assert_eq!(found.chain.len(), 3);

    let overlooked = format!("{one}\u{feff}{}", &one[..100]);
    assert!(tls::web_server(overlooked.as_bytes(), file.as_bytes()).is_ok());

    let truncated = format!("{one}{}", &one[..100]);
    let why = tls::web_server(truncated.as_bytes(), file.as_bytes()).unwrap_err();
    assert!(why.to_string().contains("END CERTIFICATE"), "{why}");

    let unusable = one.replace("CERTIFICATE", "PRIVATE KEY");
    let why = tls::web_server(one.as_bytes(), unusable.as_bytes()).unwrap_err();
    assert!(why.to_string().contains("P-256 or P-384"), "{why}");
}

#[test]
fn a_certificate_that_browsers_refuse_is_not_imported() {
    let now = Timestamp(1_800_000_000_000);
    let (earlier, later) = (Timestamp(1_700_000_000_000), Timestamp(1_900_000_000_000));
    let dns = |name: &str| Some(SanType::DnsName(name.try_into().unwrap()));
    let address = Some(SanType::IpAddress([10, 0, 0, 1].into()));
    for (name, usage, issued, expected) in [
        (dns("*.example.com"), Some(ServerAuth), now, "imported"),
        (address, None, now, "imported"),
        (None, Some(ServerAuth), now, "subject alternative name"),
        (dns("print"), Some(ClientAuth), now, "Server Authentication"),
        (dns("print"), None, later, "not valid before"),
        (dns("print"), None, earlier, "expired"),
    ] {
        let mut params = params("print", issued, CERTIFICATE_LIFETIME).unwrap();
        params.subject_alt_names.extend(name);
        params.extended_key_usages.extend(usage);
        let key = KeyPair::generate().unwrap();
        let chain = pem(params.self_signed(&key).unwrap().der());
        let key = pem(key.serialized_der()).replace("CERTIFICATE", "PRIVATE KEY");
        let found = import(chain.as_bytes(), key.as_bytes(), &SealKey([1; 32]), now);
        let found = found.map_or_else(|why| why.to_string(), |_| "imported".to_owned());
        assert!(found.contains(expected), "{expected}: {found}");
    }
}
