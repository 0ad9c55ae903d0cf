//! Tests with files that OpenSSL writes.

use super::*;
use ha_test_support::{CA_CERTIFICATE as ONE, require_programs};
use rustls::RootCertStore;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::UnixTime;
use std::process::Command;

const P256: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256";
const PASSWORD: &str = "pässword";

/// A root CA, an issuing CA and a server, each with the files `NAME.pem` and `NAME.key`.
struct Pki(tempfile::TempDir);

impl Pki {
    /// Takes further options for the certificates of the issuing CA and the server.
    fn new(issuing: &str, server: &str) -> Pki {
        let pki = Pki(tempfile::tempdir().unwrap());
        let extensions = "-addext basicConstraints=CA:FALSE -addext subjectAltName=otherName:1.2.3;UTF8:x,DNS:alias.test,IP:10.0.0.1";
        for (name, options) in [
            ("root", P256.to_owned()),
            (
                "issuing",
                format!("{P256} -CA root.pem -CAkey root.key {issuing}"),
            ),
            (
                "server",
                format!("{P256} -CA issuing.pem -CAkey issuing.key {extensions} {server}"),
            ),
        ] {
            pki.openssl(&format!(
                "req -x509 -nodes -subj /CN={name} -keyout {name}.key -out {name}.pem {options}"
            ));
        }
        std::fs::write(pki.0.path().join("cas.pem"), pki.pem(&["root", "issuing"])).unwrap();
        pki
    }

    fn openssl(&self, arguments: &str) -> Vec<u8> {
        let output = Command::new("openssl")
            .args(arguments.split_whitespace())
            .current_dir(&self.0)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        output.stdout
    }

    fn pem(&self, names: &[&str]) -> Vec<u8> {
        let read = |name| std::fs::read(self.0.path().join(format!("{name}.pem"))).unwrap();
        names.iter().flat_map(read).collect()
    }

    fn pfx(&self, options: &str) -> Vec<u8> {
        self.openssl(&format!("pkcs12 -export -in server.pem -inkey server.key -certfile cas.pem -passout pass:{PASSWORD} {options}"))
    }

    fn fault(&self, trusted: &str, name: &str) -> Option<CertificateFault> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(Bundle::read(&self.pem(&[trusted])).certificates);
        let builder =
            WebPkiServerVerifier::builder_with_provider(roots.into(), crate::crypto_provider());
        let verifier = builder.build().unwrap();
        let sent = Bundle::read(&self.pem(&["server", "issuing"])).certificates;
        let name = name.try_into().unwrap();
        match verifier
            .verify_server_cert(&sent[0], &sent[1..], &name, &[], UnixTime::now())
            .err()?
        {
            rustls::Error::InvalidCertificate(error) => Some((&error).into()),
            other => panic!("{other}"),
        }
    }
}

/// What `certutil -encode` and the web UI's script make of a binary file.
fn wrapped(file: &[u8]) -> Vec<u8> {
    pem::encode("CERTIFICATE", file).into_bytes()
}

#[test]
fn joined_files_keep_every_certificate() {
    let clean = chain(ONE.as_bytes()).unwrap();
    assert_eq!(clean.replace('\n', ""), ONE.replace('\n', ""));
    let utf16: String = ONE.chars().flat_map(|c| [c, '\0']).collect();
    let parts = [
        format!("\u{feff}{ONE}").into_bytes(),
        ONE.trim().into(),
        ONE.replace('\n', " ").into_bytes(),
        (ONE.replace('\n', "\r\n") + "\x1a").into_bytes(),
        format!("subject=CN = print\n{ONE}").into_bytes(),
        [&b"\xff\xfe"[..], utf16.as_bytes()].concat(),
    ];
    for first in &parts {
        for second in &parts {
            let file = [&first[..], &second[..]].concat();
            assert_eq!(chain(&file), Ok(clean.repeat(2)), "{}", file.escape_ascii());
        }
    }
}

#[test]
fn a_certificate_that_is_commented_out_is_skipped() {
    let file = format!("#{ONE}{ONE}# {}", ONE.repeat(2).replace('\n', " "));
    assert_eq!(chain(file.as_bytes()), chain(ONE.as_bytes()));
}

#[test]
fn an_unusable_file_is_refused_with_its_cause() {
    let lost_line = ONE.replace(ONE.lines().nth(2).unwrap(), "");
    for (file, why) in [
        (
            format!("{}\n{ONE}", &ONE[..33]),
            FileError::Truncated("CERTIFICATE"),
        ),
        (ONE.replace('M', "?"), FileError::DamagedText("CERTIFICATE")),
        (format!("{ONE}{lost_line}"), FileError::DamagedCertificate),
        (String::new(), FileError::NoCertificate),
    ] {
        assert_eq!(chain(file.as_bytes()), Err(why));
    }
    assert_eq!(key(ONE.as_bytes()), Err(FileError::NoKey));
    let encrypted = ONE.replace("CERTIFICATE", pem::ENCRYPTED_KEY);
    assert_eq!(key(encrypted.as_bytes()), Err(FileError::Encrypted));
}

#[test]
#[ignore = "needs openssl: use tests/run"]
fn der_and_pkcs7_give_the_same_certificates_as_pem() {
    if !require_programs(&["openssl"]) {
        return;
    }
    let pki = Pki::new("", "");
    for (command, names) in [
        ("x509 -in root.pem", &["root"][..]),
        (
            "crl2pkcs7 -nocrl -certfile issuing.pem -certfile server.pem",
            &["server", "issuing"],
        ),
    ] {
        let expected = chain(&pki.pem(names)).unwrap();
        let binary = pki.openssl(&format!("{command} -outform der"));
        for file in [&binary, &wrapped(&binary), &pki.openssl(command)] {
            assert_eq!(chain(file).as_ref(), Ok(&expected), "{command}");
        }
        for length in 2..binary.len() {
            assert_eq!(chain(&binary[..length]), Err(FileError::DamagedCertificate));
        }
    }
}

#[test]
#[ignore = "needs openssl: use tests/run"]
fn a_pfx_file_gives_its_key_and_an_ordered_chain() {
    if !require_programs(&["openssl"]) {
        return;
    }
    let pki = Pki::new("", "");
    let decrypt = |file: &[u8], password| Pfx::find(file).unwrap().decrypt(password);
    for (cipher, digest) in [("PBE-SHA1-3DES", "sha1"), ("AES-256-CBC", "sha256")] {
        let binary = pki.pfx(&format!(
            "-keypbe {cipher} -certpbe {cipher} -macalg {digest} -LMK -CSP Provider"
        ));
        let padded = [&binary[..], &[0; 8]].concat();
        for file in [&binary, &wrapped(&binary), &padded, &wrapped(&padded)] {
            let found = decrypt(file, PASSWORD).unwrap();
            assert_eq!(
                Ok(found.chain),
                chain(&pki.pem(&["server", "issuing", "root"]))
            );
            assert_eq!(Ok(found.key), key(&pki.openssl("pkey -in server.key")));
            assert_eq!(decrypt(file, "").err(), Some(FileError::PfxPassword));
            assert_eq!(chain(file), Err(FileError::UnexpectedPfx));
        }
    }
    // Two zeros end the value, in place of the length in its header of four bytes.
    let ber = [&[0x30, 0x80][..], &pki.pfx("")[4..], &[0, 0]].concat();
    for (file, why) in [
        (&pki.pfx("")[..900], FileError::UnreadablePfx),
        (&ber[..], FileError::BerPfx),
        (&ber[..900], FileError::UnreadablePfx),
        (&pki.pfx("-nokeys"), FileError::PfxWithoutKey),
    ] {
        assert_eq!(decrypt(file, PASSWORD).err(), Some(why));
    }
}

#[test]
#[ignore = "needs openssl: use tests/run"]
fn a_rejected_certificate_gets_a_remedy_that_applies() {
    if !require_programs(&["openssl"]) {
        return;
    }
    for (issuing, server, name, words) in [
        (
            "-sha1",
            "",
            "alias.test",
            "SHA-1: set `ca_file` to its issuing CA",
        ),
        (
            "-pkeyopt ec_paramgen_curve:P-521",
            "",
            "alias.test",
            "CA uses an unsupported",
        ),
        (
            "-pkeyopt ec_paramgen_curve:P-384",
            "-sha512",
            "alias.test",
            "CA uses an unsupported",
        ),
        (
            "",
            "-addext extendedKeyUsage=clientAuth",
            "alias.test",
            "server authentication",
        ),
        ("", "", "dc1.test", "its names (alias.test, 10.0.0.1)"),
    ] {
        let pki = Pki::new(issuing, server);
        let fault = pki.fault("root", name).unwrap();
        let message = fault.explain(Client::HealthCheck);
        assert!(message.contains(words) && message.len() <= 120, "{message}");
        assert_eq!(
            fault.needs_issuing_ca(),
            pki.fault("issuing", name).is_none(),
            "{message}"
        );
    }
}

#[test]
#[ignore = "needs openssl: use tests/run"]
fn a_der_key_gets_the_advice_to_convert_it() {
    if !require_programs(&["openssl"]) {
        return;
    }
    let pki = Pki::new("", "");
    for options in ["-nocrypt", "-passout pass:secret"] {
        let binary = pki.openssl(&format!(
            "pkcs8 -topk8 -in server.key -outform der {options}"
        ));
        assert_eq!(key(&binary), Err(FileError::DerKey));
        assert_eq!(key(&wrapped(&binary)), Err(FileError::DerKey));
    }
}
