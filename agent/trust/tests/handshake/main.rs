//! Tests of CAs, certificates and TLS handshakes over real sockets.

#![allow(clippy::unwrap_used, reason = "a panic fails the test that caused it")]
#![allow(
    clippy::disallowed_methods,
    reason = "a test over real sockets, in real time"
)]

mod certificates;
mod keyring;

use ha_core::base::id::NodeId;
use ha_core::base::time::Timestamp;
use ha_core::model::CERTIFICATE_LIFETIME;
use ha_core::state::trust::Access;
use ha_trust::authority::{Authority, BACKDATED, SealKey, request, requested_key};
use ha_trust::identity::{CertificateClaims, Subject, key_id};
use ha_trust::keyring::Keyring;
use ha_trust::store::TrustStore;
use ha_trust::tls::{self, KeyedCertificate, OTHER_CLUSTER, TlsAcceptor};
use rustls::{ClientConfig, ServerConfig};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

fn now() -> Timestamp {
    Timestamp(
        u64::try_from(
            std::time::SystemTime::now()
                .duration_since(std::time::UNIX_EPOCH)
                .unwrap()
                .as_millis(),
        )
        .unwrap(),
    )
}

fn id(i: u128) -> NodeId {
    NodeId::from_random(i)
}

/// A certificate and its key.
struct TestCredentials {
    certificate: Vec<u8>,
    key: Vec<u8>,
}

impl TestCredentials {
    fn of(authority: &Authority, subject: &Subject) -> TestCredentials {
        TestCredentials::until(authority, subject, now(), CERTIFICATE_LIFETIME)
    }
    fn until(
        authority: &Authority,
        subject: &Subject,
        at: Timestamp,
        lifetime: Duration,
    ) -> TestCredentials {
        let (key, request) = request().unwrap();
        TestCredentials {
            certificate: authority
                .sign(&request, subject, id(9), at, lifetime)
                .unwrap(),
            key: key.serialize_der(),
        }
    }
    fn keyed(&self) -> KeyedCertificate<'_> {
        KeyedCertificate {
            certificate: &self.certificate,
            key: &self.key,
        }
    }
}

/// Connects `client` to `server`, and returns the client identity that the server sees.
async fn handshake(
    server: ServerConfig,
    client: ClientConfig,
    node: Option<NodeId>,
) -> Result<Option<CertificateClaims>, String> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap().to_string();
    let accepting = async {
        let (stream, _) = listener.accept().await.unwrap();
        let mut stream = TlsAcceptor::from(Arc::new(server))
            .accept(stream)
            .await
            .map_err(|e| format!("server: {e}"))?;
        stream
            .write_all(b"hello")
            .await
            .map_err(|e| e.to_string())?;
        stream.flush().await.map_err(|e| e.to_string())?;
        Ok(stream
            .get_ref()
            .1
            .peer_certificates()
            .map(|c| CertificateClaims::of(&c[0]).unwrap()))
    };
    let connecting = async {
        let mut stream = tls::connect(
            TcpStream::connect(&at).await.unwrap(),
            node,
            Arc::new(client),
        )
        .await
        .map_err(|e| e.to_string())?;
        let mut hello = [0; 5];
        stream
            .read_exact(&mut hello)
            .await
            .map(drop)
            .map_err(|e| format!("client: {e}"))
    };
    match tokio::join!(accepting, connecting) {
        (Ok(seen), Ok(())) => Ok(seen),
        (Err(e), Ok(())) | (Ok(_), Err(e)) => Err(e),
        (Err(a), Err(b)) => Err(format!("{a}; {b}")),
    }
}

fn authority() -> Authority {
    Authority::generate(id(9), now()).unwrap()
}

fn user(access: Access) -> Subject {
    Subject::User {
        name: "alice".into(),
        access,
    }
}

#[tokio::test]
async fn nodes_authenticate_each_other() {
    let ca = authority();
    let trusted = [ca.certificate().to_vec()];
    let (one, two, alice) = (
        TestCredentials::of(&ca, &Subject::Node(id(1))),
        TestCredentials::of(&ca, &Subject::Node(id(2))),
        TestCredentials::of(&ca, &user(Access::Operator)),
    );
    let server = || tls::server(&trusted, &[], &one.keyed()).unwrap();
    let client =
        |credentials: &TestCredentials| tls::client(&trusted, Some(&credentials.keyed())).unwrap();

    let seen = handshake(server(), client(&two), Some(id(1)))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(seen.subject, Subject::Node(id(2)));
    let seen = handshake(server(), client(&alice), None)
        .await
        .unwrap()
        .unwrap();
    assert_eq!(seen.subject, user(Access::Operator));
    let seen = handshake(server(), tls::client(&trusted, None).unwrap(), None)
        .await
        .unwrap();
    assert_eq!(seen, None, "a client without a certificate is anonymous");
    let wrong = handshake(server(), client(&two), Some(id(3)))
        .await
        .unwrap_err();
    assert!(
        wrong.contains("not valid for name"),
        "another node answers at that address: {wrong}"
    );
    let operator = tls::server(&trusted, &[], &alice.keyed()).unwrap();
    assert!(
        handshake(operator, client(&two), None).await.is_err(),
        "a user is not a node"
    );
}

#[tokio::test]
async fn an_impostor_is_rejected() {
    let (ca, own) = (authority(), authority());
    let trusted = [ca.certificate().to_vec()];
    let one = TestCredentials::of(&ca, &Subject::Node(id(1)));
    let impostor = TestCredentials::of(&own, &Subject::Node(id(1)));
    let expired = TestCredentials::until(
        &ca,
        &Subject::Node(id(1)),
        Timestamp(now().0 - 3_600_000),
        Duration::from_secs(60),
    );
    let good = || tls::client(&trusted, Some(&one.keyed())).unwrap();
    let own_trust = [own.certificate().to_vec(), ca.certificate().to_vec()];
    for false_server in [
        tls::server(&own_trust, &[], &impostor.keyed()).unwrap(),
        tls::server(&trusted, &[], &expired.keyed()).unwrap(),
    ] {
        let why = handshake(false_server, good(), Some(id(1)))
            .await
            .unwrap_err();
        assert!(why.contains("invalid peer certificate"), "{why}");
    }
    for false_client in [&impostor, &expired] {
        let client = tls::client(&own_trust, Some(&false_client.keyed())).unwrap();
        let why = handshake(
            tls::server(&trusted, &[], &one.keyed()).unwrap(),
            client,
            None,
        )
        .await
        .unwrap_err();
        assert!(why.contains("invalid peer certificate"), "{why}");
    }
}

#[tokio::test]
async fn a_joining_node_trusts_only_the_fingerprint() {
    let (ca, own) = (authority(), authority());
    let one = TestCredentials::of(&ca, &Subject::Node(id(1)));
    let server = |credentials: &TestCredentials| {
        tls::server(&[ca.certificate().to_vec()], &[], &credentials.keyed()).unwrap()
    };
    let by =
        |a: Option<&Authority>| tls::client_by_fingerprint(a.map(Authority::fingerprint)).unwrap();
    assert_eq!(handshake(server(&one), by(Some(&ca)), None).await, Ok(None));
    assert_eq!(handshake(server(&one), by(None), None).await, Ok(None));
    let why = handshake(server(&one), by(Some(&own)), None)
        .await
        .unwrap_err();
    assert!(why.contains(OTHER_CLUSTER), "{why}");
    // A server whose certificate is from another CA.
    let impostor = TestCredentials::of(&own, &Subject::Node(id(1)));
    let chain = tls::server(&[own.certificate().to_vec()], &[], &impostor.keyed()).unwrap();
    assert!(
        handshake(chain, by(Some(&ca)), None)
            .await
            .unwrap_err()
            .contains(OTHER_CLUSTER)
    );
    let alice = TestCredentials::of(&ca, &user(Access::Admin));
    assert!(
        handshake(server(&alice), by(Some(&ca)), None)
            .await
            .is_err(),
        "a user is not a node"
    );
}

#[tokio::test]
async fn a_cross_certificate_extends_trust_to_the_new_ca() {
    let (old, new) = (authority(), authority());
    let cross = [old.cross_sign(&new, now()).unwrap()];
    let (one, alice) = (
        TestCredentials::of(&new, &Subject::Node(id(1))),
        TestCredentials::of(&old, &user(Access::Viewer)),
    );
    let both = [new.certificate().to_vec(), old.certificate().to_vec()];
    let behind = || tls::client(&[old.certificate().to_vec()], Some(&alice.keyed())).unwrap();
    let seen = handshake(
        tls::server(&both, &cross, &one.keyed()).unwrap(),
        behind(),
        Some(id(1)),
    )
    .await
    .unwrap()
    .unwrap();
    assert_eq!(
        seen.subject,
        user(Access::Viewer),
        "the client is trusted as long as the old CA is"
    );
    assert!(
        handshake(
            tls::server(&both, &[], &one.keyed()).unwrap(),
            behind(),
            None
        )
        .await
        .is_err(),
        "the cross-certificate is required"
    );
    let by_token = tls::client_by_fingerprint(Some(old.fingerprint())).unwrap();
    assert_eq!(
        handshake(
            tls::server(&both, &cross, &one.keyed()).unwrap(),
            by_token,
            None
        )
        .await,
        Ok(None),
        "a token for the old CA still works"
    );
    let outsider = authority();
    let lie = [outsider.cross_sign(&new, now()).unwrap()];
    assert!(
        handshake(
            tls::server(&both, &lie, &one.keyed()).unwrap(),
            behind(),
            None
        )
        .await
        .is_err(),
        "a cross-certificate from an unrelated CA is rejected"
    );
}

#[tokio::test]
async fn plaintext_fails_the_handshake() {
    let ca = authority();
    let one = TestCredentials::of(&ca, &Subject::Node(id(1)));
    let acceptor = TlsAcceptor::from(Arc::new(
        tls::server(&[ca.certificate().to_vec()], &[], &one.keyed()).unwrap(),
    ));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    for plain in [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".as_slice(),
        b"\x16\x03\x01\x00\x00",
        &[0; 64],
    ] {
        let calling = async {
            let mut stream = TcpStream::connect(at).await.unwrap();
            stream.write_all(plain).await.unwrap();
            stream.shutdown().await.unwrap();
            let mut answer = Vec::new();
            let _ = stream.read_to_end(&mut answer).await;
            answer
        };
        let accepting = async {
            acceptor
                .accept(listener.accept().await.unwrap().0)
                .await
                .map(drop)
        };
        let (answer, accepted) = tokio::join!(calling, accepting);
        assert!(accepted.is_err());
        assert!(
            answer.is_empty() || answer[0] == 0x15,
            "an alert at most: {answer:?}"
        );
    }
}
