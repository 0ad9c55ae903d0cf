//! Fuzzes the guard with a whole request: the caller, path, headers and body.
//!
//! ```text
//!   byte: which caller | path \n header: value \n ... \n\n body
//! ```

use futures_util::FutureExt as _;
use ha_api::grpc::guard::{ANONYMOUS_BODY_MAX, Guard};
use ha_api::grpc::methods::{TABLE, permission_for};
use ha_api::permissions::{Caller, GuardContext, Principal, authorize};
use ha_core::base::id::NodeId;
use ha_core::base::time::Timestamp;
use ha_core::model::CERTIFICATE_LIFETIME;
use ha_core::state::Facts;
use ha_core::state::trust::Access;
use ha_node_transport::listener::{ClientCredential, ConnectionInfo};
use ha_trust::authority::{Authority, SealKey, request};
use ha_trust::identity::{CertificateClaims, Subject};
use ha_trust::keyring::Keyring;
use ha_trust::store::{TrustSnapshot, TrustStore};
use http_body_util::{BodyExt as _, Full};
use std::convert::Infallible;
use std::sync::{Arc, LazyLock};
use tonic::body::Body;
use tower::BoxError;
use tower::{Layer as _, Service as _};

const NOW: Timestamp = Timestamp(1_800_000_000_000);

/// A cluster's trust, and the credentials of four kinds of caller.
struct Fixture {
    live: Arc<TrustSnapshot>,
    state: Arc<Facts>,
    callers: Vec<ClientCredential>,
}

impl GuardContext for Fixture {
    fn facts(&self) -> Arc<Facts> {
        self.state.clone()
    }
    fn live(&self) -> Arc<TrustSnapshot> {
        self.live.clone()
    }
    fn wall(&self) -> Timestamp {
        NOW
    }
}

fn fixture() -> Result<Fixture, BoxError> {
    let cluster = NodeId::from_random(9);
    let authority = Authority::generate(cluster, NOW)?;
    let signed = |subject: &Subject| -> Result<_, BoxError> {
        let (key, asked) = request()?;
        let certificate = authority.sign(&asked, subject, cluster, NOW, CERTIFICATE_LIFETIME)?;
        Ok((key, certificate))
    };
    let user = |name: &str, access| Subject::User {
        name: name.to_owned(),
        access,
    };
    let node = Subject::Node(NodeId::from_random(1));
    let mut callers = vec![
        ClientCredential::Nothing,
        ClientCredential::Local("root".to_owned(), Access::Admin),
    ];
    for subject in [&node, &user("mallory", Access::Admin)] {
        let claims = CertificateClaims::of(&signed(subject)?.1)?;
        callers.push(ClientCredential::Certificate(Arc::new(claims)));
    }
    let (key, certificate) = signed(&node)?;
    let keyring = Keyring {
        generation: 1,
        authorities: vec![authority.certificate().to_vec()],
        crosses: Vec::new(),
        certificate,
        key: key.serialize_der().into(),
        seal: SealKey([7; 32]),
    };
    let directory = std::env::temp_dir().join(format!("ha-rpc-{}", std::process::id()));
    std::fs::create_dir_all(&directory)?;
    let opened = keyring
        .save(&directory)
        .and_then(|()| TrustStore::open(&directory));
    std::fs::remove_dir_all(&directory)?;
    Ok(Fixture {
        live: opened?.live(),
        state: Arc::default(),
        callers,
    })
}

static FIXTURE: LazyLock<Arc<Fixture>> = LazyLock::new(|| {
    Arc::new(fixture().unwrap_or_else(|e| panic!("cannot create the `rpc` fixture: {e}")))
});

/// Only authorised callers pass the guard, and an unauthenticated one only with a small body.
pub(super) fn rpc(bytes: &[u8]) {
    let Some((request, who)) = parse(bytes) else {
        return;
    };
    let needed = permission_for(request.uri().path());
    let behind = tower::service_fn(move |request: http::Request<Body>| async move {
        let principal = request.extensions().get::<Principal>().cloned();
        let caller = principal.map_or(Caller::Anonymous, |principal| principal.caller);
        let granted = needed.is_some_and(|needed| authorize(&caller, needed).is_ok());
        assert!(
            granted,
            "{caller:?} got past the guard to {}",
            request.uri()
        );
        let outsider = caller == Caller::Anonymous;
        if let Ok(body) = request.into_body().collect().await {
            assert!(!outsider || body.to_bytes().len() <= ANONYMOUS_BODY_MAX);
        }
        Ok::<_, Infallible>(http::Response::new(Body::default()))
    });
    let mut guarded = Guard(FIXTURE.clone()).layer(behind);
    let answered = guarded.call(request).now_or_never();
    assert!(answered.is_some(), "the guard waits: {who:?}");
}

fn parse(bytes: &[u8]) -> Option<(http::Request<Body>, &'static ClientCredential)> {
    let (which, rest) = bytes.split_first()?;
    let fixture: &'static Fixture = &FIXTURE;
    let who = &fixture.callers[usize::from(*which) % fixture.callers.len()];
    let end = rest.windows(2).position(|two| two == b"\n\n")?;
    let (head, body) = (std::str::from_utf8(&rest[..end]).ok()?, &rest[end + 2..]);
    let mut lines = head.split('\n');
    let mut made = http::Request::post(lines.next()?);
    for line in lines {
        let (name, value) = line.split_once(": ")?;
        made = made.header(name, value);
    }
    let visitor = ConnectionInfo {
        from: None,
        credential: who.clone(),
        slot: None,
    };
    let body = Full::new(body.to_vec().into()).map_err(|e: Infallible| match e {});
    let request = made.extension(visitor).body(Body::new(body)).ok()?;
    Some((request, who))
}

/// Requests from the permission table by each caller, some with forwarding headers.
pub(super) fn samples() -> Vec<Vec<u8>> {
    let headers = [
        "",
        "\nha-access: viewer",
        "\nha-access: admin\nha-user: a 00",
    ];
    let ask = |(n, (name, _)): (usize, &(&str, _))| {
        let (service, _) = name.split_once('/').unwrap_or((name, ""));
        let service = service.to_lowercase();
        let head = format!("/ha.{service}.v1.{name}{}\n\n", headers[n % headers.len()]);
        [&[n as u8], head.as_bytes(), &[0, 0, 0, 0, 2, 10, 0]].concat()
    };
    TABLE.iter().enumerate().step_by(4).map(ask).collect()
}
