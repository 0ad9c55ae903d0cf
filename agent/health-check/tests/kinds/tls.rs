//! Tests certificate verification and old TLS servers against `openssl s_server`.

use super::peers::{Peer, comes_up};
use super::{WITHIN, closed, found};
use ha_core::model::check::{
    CheckKind, CheckStatus, ConnectOptions, ExchangeStep, HttpCheck, HttpsCheck, VerifyHost,
};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use std::path::Path;

const NAME: &str = "ldap.example";

/// Serves a page with `NAME.pem` and `NAME.key`. `None`: OpenSSL is not installed.
async fn s_server(dir: &Path, name: &str, options: &str) -> Option<(Peer, u16)> {
    let (port, file) = (closed(), dir.join(name).display().to_string());
    let line = format!(
        "s_server -www -accept 127.0.0.1:{port} -cert {file}.pem -key {file}.key {options}"
    );
    let peer = Peer::start("openssl", &line.split_whitespace().collect::<Vec<_>>())?;
    comes_up(&ha_core::model::Check::default().kind, port).await;
    Some((peer, port))
}

fn tls() -> CheckKind {
    CheckKind::Tls {
        port: None,
        sni: None,
        days: 0,
    }
}

/// The three kinds that complete a handshake.
fn kinds(options: &ConnectOptions) -> [CheckKind; 3] {
    let https = CheckKind::Http(HttpCheck {
        tls: Some(HttpsCheck::default()),
        ..HttpCheck::default()
    });
    let exchange = CheckKind::Exchange {
        port: None,
        steps: vec![ExchangeStep {
            send: b"GET / HTTP/1.0\r\n\r\n".to_vec(),
            expect: Some("^HTTP/1.0 200".to_owned()),
            within: 64,
        }],
    };
    [(tls(), false), (https, false), (exchange, true)].map(|(kind, ssl)| {
        let options = ConnectOptions {
            ssl,
            ..options.clone()
        };
        CheckKind::Connect(options.into(), kind.into())
    })
}

/// Writes self-signed certificates that are marked as CAs, as `openssl req -x509` makes them, and
/// one certificate that `own` has issued.
fn write_certificates(dir: &Path) {
    let write = |name: &str, certificate: &rcgen::Certificate, key: &KeyPair| {
        std::fs::write(dir.join(format!("{name}.pem")), certificate.pem()).unwrap();
        std::fs::write(dir.join(format!("{name}.cer")), certificate.der()).unwrap();
        std::fs::write(dir.join(format!("{name}.key")), key.serialize_pem()).unwrap();
    };
    for name in ["own", "other", "expired", "common-name"] {
        let names = Vec::from_iter((name != "common-name").then(|| NAME.to_owned()));
        let mut params = CertificateParams::new(names).unwrap();
        params.distinguished_name.push(DnType::CommonName, NAME);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        if name == "expired" {
            params.not_after = rcgen::date_time_ymd(2020, 1, 1);
        }
        let key = KeyPair::generate().unwrap();
        write(name, &params.self_signed(&key).unwrap(), &key);
        if name == "own" {
            let (issuer, key) = (Issuer::new(params, key), KeyPair::generate().unwrap());
            let params = CertificateParams::new(vec![NAME.to_owned()]).unwrap();
            write("issued", &params.signed_by(&key, &issuer).unwrap(), &key);
        }
    }
    // A CA for another domain, and two certificates that have only a common name.
    let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.name_constraints = Some(rcgen::NameConstraints {
        permitted_subtrees: vec![rcgen::GeneralSubtree::DnsName("other.example".to_owned())],
        excluded_subtrees: Vec::new(),
    });
    write("limited", &params.self_signed(&key).unwrap(), &key);
    let (issuer, key) = (Issuer::new(params, key), KeyPair::generate().unwrap());
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, NAME);
    write("outside", &params.signed_by(&key, &issuer).unwrap(), &key);
    params
        .distinguished_name
        .push(DnType::CommonName, "*.0.0.1");
    write("wildcard", &params.self_signed(&key).unwrap(), &key);
}

#[tokio::test]
#[ignore = "needs openssl: use tests/run"]
async fn every_tls_check_verifies_against_a_ca_file() {
    let dir = tempfile::tempdir().unwrap();
    write_certificates(dir.path());
    let read = |name: &str| std::fs::read_to_string(dir.path().join(name)).unwrap();
    let (other, own) = (read("other.pem"), read("own.pem"));
    let joined = format!("{}\u{feff}{own}{}", other.trim(), &other[..100]);
    std::fs::write(dir.path().join("joined.pem"), joined).unwrap();
    let mut mixed = vec![0xff, 0xfe];
    mixed.extend(other.bytes().flat_map(|byte| [byte, 0]).chain(own.bytes()));
    std::fs::write(dir.path().join("mixed.pem"), mixed).unwrap();
    std::fs::write(dir.path().join("cut.pem"), &own[..100]).unwrap();
    let named = |name: &str| VerifyHost::Named(name.to_owned());
    let mut wrong = Vec::new();
    for (shown, trusted, verify_host, failure) in [
        ("issued", "own.pem", named(NAME), ""),
        ("issued", "own.cer", VerifyHost::Any, ""),
        (
            "issued",
            "own.pem",
            VerifyHost::Requested,
            "not valid for 127.0.0.1",
        ),
        ("issued", "other.pem", VerifyHost::Any, "not trusted"),
        ("own", "own.pem", named(NAME), ""),
        (
            "own",
            "own.pem",
            named("a.example"),
            "not valid for a.example",
        ),
        ("own", "other.pem", named(NAME), "not trusted"),
        ("own", "missing.pem", named(NAME), "cannot read"),
        ("own", "own.key", named(NAME), "no certificate"),
        ("own", "joined.pem", named(NAME), ""),
        ("own", "mixed.pem", named(NAME), ""),
        ("own", "cut.pem", named(NAME), "END CERTIFICATE"),
        ("expired", "expired.pem", named(NAME), "expired"),
        ("outside", "limited.pem", named(NAME), "not valid for"),
        (
            "wildcard",
            "wildcard.pem",
            VerifyHost::Requested,
            "not valid for",
        ),
        ("common-name", "common-name.pem", named(NAME), ""),
        (
            "common-name",
            "common-name.pem",
            named("a.example"),
            "not valid for",
        ),
    ] {
        let Some((_server, port)) = s_server(dir.path(), shown, "").await else {
            return;
        };
        let options = ConnectOptions {
            verify: true,
            ca_file: Some(dir.path().join(trusted).display().to_string()),
            verify_host,
            ..ConnectOptions::default()
        };
        for kind in kinds(&options) {
            let result = found(&kind, port, WITHIN).await;
            if result.passed() != failure.is_empty() || !result.text.contains(failure) {
                wrong.push(format!("{kind}, {shown} by {trusted}: {result}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test]
#[ignore = "needs openssl: use tests/run"]
async fn an_old_server_fails_with_the_cause_and_passes_the_hello_check() {
    let dir = tempfile::tempdir().unwrap();
    let made = std::process::Command::new("openssl")
        .args(
            "req -x509 -newkey rsa:2048 -nodes -subj /CN=old -keyout old.key -out old.pem"
                .split(' '),
        )
        .current_dir(dir.path())
        .output();
    if made.is_err() {
        ha_test_support::skip("needs openssl");
        return;
    }
    let hello = CheckKind::TlsHello {
        port: None,
        sni: Some(NAME.to_owned()),
    };
    for (options, cause) in [
        (
            "-tls1_2 -cipher ECDHE-RSA-AES256-SHA384",
            "TLS 1.2 with ECDHE and CBC",
        ),
        (
            "-tls1_2 -cipher DHE-RSA-AES256-GCM-SHA384",
            "TLS 1.2 with DHE key exchange",
        ),
        (
            "-tls1_2 -cipher AES128-GCM-SHA256",
            "TLS 1.2 with RSA key exchange",
        ),
        ("-tls1 -cipher AES128-SHA:@SECLEVEL=0", "TLS 1.0"),
        ("-tls1_2", ""),
        ("-tls1_3", ""),
    ] {
        let (_server, port) = s_server(dir.path(), "old", options).await.unwrap();
        for kind in kinds(&ConnectOptions::default()) {
            let result = found(&kind, port, WITHIN).await;
            assert_eq!(
                result.passed(),
                cause.is_empty(),
                "{options}: {kind}: {result}"
            );
            let explains = result.text.contains(cause) && result.text.contains("`tls_hello`");
            assert_eq!(explains, !cause.is_empty(), "{options}: {kind}: {result}");
        }
        let result = found(&hello, port, WITHIN).await;
        assert_eq!(result.status, CheckStatus::L6Ok, "{options}: {result}");
    }
}
