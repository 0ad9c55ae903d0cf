//! Certificates that Windows must download. A test cannot add a root to Microsoft's list, so each
//! certificate names a local address from which Windows fetches its issuer.
//!
//! The test's only runtime thread serves that download. A verification on that thread would fail.

#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "tests fail by panicking; their tasks belong to their runtime"
)]

use ha_core::base::time::Timestamp;
use ha_core::model::NotifyChannel;
use ha_core::model::check::{CheckStatus, Probe};
use ha_notify::{DeliveryError, Message, Sender};
use rcgen::{BasicConstraints, CertificateParams, CustomExtension, DnType, IsCa, Issuer, KeyPair};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use schannel::cert_context::CertContext;
use schannel::cert_store::{CertAdd, CertStore};
use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

const WITHIN: Duration = Duration::from_secs(60);

const MAIL: &str = "mail = ['a@example.org']\nfrom = 'b@example.org'\nuser = 'u'\nsecret = 's'\nmailer = 'localhost:PORT'";
const CHANNELS: [(Talk, &str); 3] = [
    (http, "webhook = 'https://localhost:PORT/'"),
    (discard, "syslog = 'tls/localhost:PORT'"),
    (smtp, MAIL),
];

struct Authority {
    certificate: CertificateDer<'static>,
    issuer: Issuer<'static, KeyPair>,
    parent: Option<CertificateDer<'static>>,
}

fn params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_after = rcgen::date_time_ymd(2049, 1, 1);
    params
}

/// [`with_full_signature`] knows the signatures of this curve.
fn p256_key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()
}

/// Signs until both numbers of the signature have their full length. Wine rejects a valid ECDSA
/// signature in which a number begins with a zero byte, which is one in 128.
fn with_full_signature<T: AsRef<[u8]>>(sign: impl Fn() -> T) -> T {
    let is_full = |der: &[u8]| der[der.len() - 72..].starts_with(&[0x30, 70, 2, 33]);
    std::iter::repeat_with(sign)
        .take(1000)
        .find(|der| is_full(der.as_ref()))
        .unwrap()
}

impl Authority {
    fn new(parent: Option<&Authority>) -> Authority {
        let mut params = params(&format!("ha-agent test {}", rand::random::<u64>()));
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![
            rcgen::KeyUsagePurpose::KeyCertSign,
            rcgen::KeyUsagePurpose::CrlSign,
        ];
        let key = p256_key();
        let sign = || match parent {
            Some(parent) => params.signed_by(&key, &parent.issuer),
            None => params.self_signed(&key),
        };
        Authority {
            certificate: with_full_signature(|| sign().unwrap().der().clone()),
            issuer: Issuer::new(params, key),
            parent: parent.map(|parent| parent.certificate.clone()),
        }
    }

    fn install(&self) -> Installed {
        let certificate = CertContext::new(&self.certificate).unwrap();
        roots().add_cert(&certificate, CertAdd::Always).unwrap();
        Installed(self.certificate.clone())
    }

    /// Answers a request for the certificate or for the revocation list, which wine insists on.
    async fn answer(&self, mut client: tokio::net::TcpStream) {
        let list = rcgen::CertificateRevocationListParams {
            this_update: rcgen::date_time_ymd(2020, 1, 1),
            next_update: rcgen::date_time_ymd(2049, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: Vec::new(),
            key_identifier_method: rcgen::KeyIdMethod::Sha256,
        };
        let list = with_full_signature(|| list.signed_by(&self.issuer).unwrap().der().clone());
        let mut request = [0; 4096];
        let _ = client.read(&mut request).await;
        let body: &[u8] = match String::from_utf8_lossy(&request).contains(".crl") {
            true => &list,
            false => &self.certificate,
        };
        let length = body.len();
        let head =
            format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n");
        let _ = client.write_all(&[head.as_bytes(), body].concat()).await;
    }

    /// Starts a server that does not present its issuer. Returns its address, and the
    /// listener at which Windows asks for the issuer.
    async fn server(&self, talk: Talk) -> (SocketAddr, tokio::net::TcpListener) {
        let downloads = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!(
            "http://{}/{}.cer",
            downloads.local_addr().unwrap(),
            rand::random::<u64>()
        );
        // Authority Information Access with one `caIssuers` entry (RFC 5280, section 4.2.2.1).
        let der = |tag: u8, content: &[u8]| [&[tag, content.len() as u8], content].concat();
        let entry = [
            der(6, &[43, 6, 1, 5, 5, 7, 48, 2]),
            der(0x86, url.as_bytes()),
        ];
        let access = der(0x30, &der(0x30, &entry.concat()));
        let mut params = params("localhost");
        params.subject_alt_names = vec![rcgen::SanType::DnsName("localhost".try_into().unwrap())];
        let uris = vec![url.replace(".cer", ".crl")];
        params.crl_distribution_points = vec![rcgen::CrlDistributionPoint { uris }];
        params.custom_extensions = vec![CustomExtension::from_oid_content(
            &[1, 3, 6, 1, 5, 5, 7, 1, 1],
            access,
        )];
        let key = p256_key();
        let sign = || params.signed_by(&key, &self.issuer).unwrap().der().clone();
        let mut chain = vec![with_full_signature(sign)];
        // Wine refuses an unknown root only if it has seen it: it accepts an incomplete chain.
        chain.extend(self.parent.clone());
        let key = PrivatePkcs8KeyDer::from(key.serialize_der());
        let config = ServerConfig::builder_with_provider(ha_certificates::crypto_provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth();
        let config = Arc::new(config.with_single_cert(chain, key.into()).unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let at = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let session = ServerConnection::new(config.clone()).unwrap();
                let mut stream = StreamOwned::new(session, stream);
                let _ = talk(&mut stream);
                stream.conn.send_close_notify();
                let _ = stream.flush();
            }
        });
        (at, downloads)
    }
}

/// A root in the trust store. Dropping it removes it.
struct Installed(CertificateDer<'static>);

impl Drop for Installed {
    fn drop(&mut self) {
        if let Some(root) = roots().certs().find(|root| root.to_der() == &self.0[..]) {
            let _ = root.delete();
        }
    }
}

/// Windows would ask before it changes the user's roots.
fn roots() -> CertStore {
    CertStore::open_local_machine("Root").unwrap()
}

type Tls = StreamOwned<ServerConnection, TcpStream>;
type Talk = fn(&mut Tls) -> io::Result<()>;

fn discard(stream: &mut Tls) -> io::Result<()> {
    io::copy(stream, &mut io::sink()).map(drop)
}

fn http(stream: &mut Tls) -> io::Result<()> {
    stream.read_exact(&mut [0])?;
    stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n")?;
    discard(stream)
}

fn smtp(stream: &mut Tls) -> io::Result<()> {
    stream.sock.write_all(b"220 ready\r\n")?;
    reply(
        &mut stream.sock,
        &[("EHLO", "250-mock\r\n250 STARTTLS"), ("STARTTLS", "220 ok")],
    )?;
    reply(
        stream,
        &[
            ("EHLO", "250-mock\r\n250 AUTH PLAIN"),
            ("AUTH", "235 ok"),
            ("MAIL", "250 ok"),
            ("RCPT", "250 ok"),
            ("DATA", "354 ok"),
            (".\r\n", "250 ok"),
            ("QUIT", "221 ok"),
        ],
    )
}

/// Sends each reply after a line that starts with its command.
fn reply(stream: impl Read + Write, script: &[(&str, &str)]) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    for (command, reply) in script {
        let mut line = String::new();
        while stream.read_line(&mut line)? > 0 && !line.starts_with(command) {
            line.clear();
        }
        write!(stream.get_mut(), "{reply}\r\n")?;
    }
    Ok(())
}

/// Sends a message to a server whose intermediate certificate must be downloaded.
async fn notify(root: &Authority, talk: Talk, keys: &str) -> Result<(), DeliveryError> {
    let intermediate = Authority::new(Some(root));
    let (at, downloads) = intermediate.server(talk).await;
    tokio::spawn(async move {
        while let Ok((client, _)) = downloads.accept().await {
            intermediate.answer(client).await;
        }
    });
    send(at, keys).await
}

async fn send(at: SocketAddr, keys: &str) -> Result<(), DeliveryError> {
    let text = format!(
        "[[notify]]\nname = 'n'\n{}",
        keys.replace("PORT", &at.port().to_string())
    );
    let channel: NotifyChannel = cluster(&text).notifies.remove(0);
    let message = Message {
        id: "1".into(),
        cluster: "site".into(),
        node: "node-1".into(),
        notify: "n".into(),
        at: Timestamp(1_800_000_000_000),
        lines: Vec::new(),
        expired: 1,
        silent_until: None,
        lead: None,
        url: None,
    };
    let sender = Sender {
        address: at.ip(),
        secret: Some("password"),
        proxy_password: None,
    };
    ha_notify::send(&message, &channel, sender).await.map(drop)
}

fn cluster(tables: &str) -> ha_core::model::ClusterConfig {
    let text = format!("virtual_ip = [{{ name = 'v', address = '192.0.2.1/24' }}]\n{tables}");
    ha_config::parse_cluster("cluster.toml", &text)
        .unwrap()
        .config
}

/// One test, because its parts depend on the environment of the process.
#[tokio::test]
async fn windows_supplies_missing_certificates() {
    // SAFETY: Windows synchronises access to the environment.
    unsafe {
        std::env::remove_var("SSL_CERT_FILE");
        std::env::remove_var("SSL_CERT_DIR");
    }
    let trusted = Authority::new(None);
    let _installed = trusted.install();
    notifications_trust_what_windows_trusts(&trusted).await;
    a_check_passes_once_windows_has_fetched_the_root().await;
    a_file_replaces_the_trust_store(&trusted).await;
}

async fn a_file_replaces_the_trust_store(in_store: &Authority) {
    let (dir, in_file) = (tempfile::tempdir().unwrap(), Authority::new(None));
    let file = dir.path().join("roots.pem");
    let pem = CertContext::new(&in_file.certificate).unwrap().to_pem();
    std::fs::write(&file, pem.unwrap()).unwrap();
    // SAFETY: Windows synchronises access to the environment.
    unsafe { std::env::set_var("SSL_CERT_FILE", file) };
    for (talk, keys) in CHANNELS {
        send(in_file.server(talk).await.0, keys).await.expect(keys);
        notify(in_store, talk, keys).await.expect_err(keys);
    }
    // SAFETY: as above.
    unsafe { std::env::remove_var("SSL_CERT_FILE") };
}

async fn notifications_trust_what_windows_trusts(trusted: &Authority) {
    let unknown = Authority::new(None);
    for (talk, keys) in CHANNELS {
        notify(trusted, talk, keys).await.expect(keys);
        let other_name = keys.replace("localhost", "127.0.0.1");
        for (root, keys) in [(&unknown, keys), (trusted, &other_name)] {
            let error = notify(root, talk, keys).await.expect_err(keys);
            assert!(error.text.contains("certificate"), "{keys}: {error:?}");
        }
    }
}

async fn a_check_passes_once_windows_has_fetched_the_root() {
    let root = Authority::new(None);
    let (at, downloads) = root.server(discard).await;
    let backend = format!(
        "[[backend]]\nname = 'b'\ncheck = {{ tls = {}, sni = 'localhost', verify = true }}\nserver = [{{ name = 's', address = '127.0.0.1' }}]",
        at.port()
    );
    let probe = Probe {
        kind: cluster(&backend).backends.remove(0).check.unwrap().kind,
        ..Probe::connect(at, WITHIN)
    };
    let context = Arc::<ha_health_check::CheckContext>::default();
    let check = || ha_health_check::probe(probe.clone(), context.clone());
    assert_eq!(check().await.status, CheckStatus::L6Rsp);

    let fetched = async {
        let (windows, _) = downloads.accept().await.unwrap();
        assert_eq!(check().await.status, CheckStatus::L6Rsp);
        let _installed = root.install();
        root.answer(windows).await;
        drop(downloads);
        while check().await.status != CheckStatus::L6Ok {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(WITHIN, fetched).await.unwrap();
}
