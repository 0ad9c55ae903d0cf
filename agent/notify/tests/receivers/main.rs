//! Delivers notifications to mock receivers on the loopback interface. The mocks follow the RFCs
//! and each vendor's documentation; no test contacts a real service.

#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a test that cannot continue fails; its tasks belong to its runtime"
)]

mod formats;
mod http_mock;
mod mail;
mod oauth;
mod redaction;
mod smtp_mock;
mod syslog;
mod webhook;

use ha_core::base::time::Timestamp;
use ha_core::model::{ChannelOptions, Destination, EventFilter, NotifyChannel, Severity};
use ha_notify::{Delivered, DeliveryError, Message, MessageEvent, Sender, Timeouts, send_within};
use rustls::ServerConfig;
use rustls::pki_types::PrivatePkcs8KeyDer;
use std::process::{Child, Command};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

/// Presents the only certificate in this process's trust store.
static TRUSTED: LazyLock<TlsAcceptor> = LazyLock::new(|| {
    let (acceptor, pem) = new_certificate();
    let dir = env!("CARGO_TARGET_TMPDIR");
    let path = format!("{dir}/notify-{}.pem", std::process::id());
    // The libraries' own readers skip a certificate after a byte order mark.
    std::fs::write(&path, format!("\u{feff}{pem}")).unwrap();
    // SAFETY: the tests use IP addresses only, so no C code, such as the resolver, reads the
    // environment. Rust code takes a lock for that.
    unsafe {
        std::env::set_var("SSL_CERT_FILE", path);
        std::env::remove_var("SSL_CERT_DIR");
    }
    acceptor
});

fn new_certificate() -> (TlsAcceptor, String) {
    self_signed("127.0.0.1", rcgen::IsCa::NoCa)
}

fn self_signed(name: &str, is_ca: rcgen::IsCa) -> (TlsAcceptor, String) {
    let mut params = rcgen::CertificateParams::new([name.to_owned()]).unwrap();
    params.is_ca = is_ca;
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = params.self_signed(&key).unwrap();
    let key = PrivatePkcs8KeyDer::from(key.serialize_der());
    let provider = ha_certificates::crypto_provider();
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], key.into())
        .unwrap();
    (Arc::new(config).into(), certificate.pem())
}

struct Daemon(Child);

impl Daemon {
    /// Reports a skipped test and returns `None` if the program is not installed.
    fn start(program: &str, arguments: &[&str]) -> Option<Daemon> {
        ha_test_support::require_programs(&[program]).then(|| {
            let path = ha_test_support::find_program(program).unwrap();
            Daemon(Command::new(path).args(arguments).spawn().unwrap())
        })
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

async fn listen() -> (TcpListener, String) {
    LazyLock::force(&TRUSTED);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

fn channel(to: Destination) -> NotifyChannel {
    NotifyChannel {
        name: "on-call".into(),
        to,
        wants: EventFilter::From(Severity::Warning),
        at_most: None,
        hours: None,
        secret: None,
        options: ChannelOptions::default(),
    }
}

/// A message with one warning per text, numbered from 40.
fn message(texts: &[&str]) -> Message {
    let at = Timestamp(1_800_000_000_000);
    let event = |(text, event): (&&str, u64)| MessageEvent {
        event,
        at,
        severity: Severity::Warning,
        kind: "health".into(),
        by: String::new(),
        text: (*text).to_owned(),
        summary: None,
        prominence: ha_notify::Prominence::Ordinary,
        advice: None,
        audit_line: None,
        condition: None,
    };
    Message {
        id: "site-on-call-41".into(),
        cluster: "site".into(),
        node: "node-1".into(),
        notify: "on-call".into(),
        at,
        lines: texts.iter().zip(40..).map(event).collect(),
        expired: 0,
        silent_until: None,
        lead: None,
        url: None,
    }
}

fn server_down() -> Message {
    message(&["server b/s is DOWN"])
}

async fn deliver(
    message: &Message,
    channel: &NotifyChannel,
    secret: Option<&str>,
) -> Result<Delivered, DeliveryError> {
    let timeouts = Timeouts {
        request: Duration::from_secs(60),
        ..Timeouts::DEFAULT
    };
    deliver_within(message, channel, secret, timeouts).await
}

async fn deliver_within(
    message: &Message,
    channel: &NotifyChannel,
    secret: Option<&str>,
    timeouts: Timeouts,
) -> Result<Delivered, DeliveryError> {
    let address = [127, 0, 0, 1].into();
    send_within(
        message,
        channel,
        Sender {
            address,
            secret,
            proxy_password: None,
        },
        timeouts,
    )
    .await
}
