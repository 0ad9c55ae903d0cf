//! The listeners' limits over real sockets, for the rows of the table of listeners that no other
//! test covers.

use std::net::SocketAddr;
use std::time::Duration;

use ha_core::model::CERTIFICATE_LIFETIME;
use ha_core::state::trust::Access;
use ha_node::environment::MESSAGE_MAX;
use ha_node_host::environment;
use ha_node_transport::channels::{STREAMS_MAX, server};
use ha_node_transport::listener::{
    AUTHENTICATED_CONNECTIONS, ApiListener, ClientCredential, local_socket,
};
use ha_node_transport::threads::Handles;
use ha_os::wall_now;
use ha_proto::consensus::Envelope;
use ha_proto::consensus::consensus_client::ConsensusClient;
use ha_proto::consensus::consensus_server::ConsensusServer;
use ha_trust::authority::request;
use ha_trust::identity::Subject;
use ha_trust::tls::{self, ClientConfig, ClientStream, KeyedCertificate};
use hyper_util::rt::TokioIo;
use std::sync::Arc;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::time::timeout;
use tonic::transport::Endpoint;

use crate::wire::certificates::{Cluster, SERVER, WITHIN, id};
use crate::wire::clock::StoppedClock;
use crate::wire::echo::Echo;

/// How long to wait before concluding that nothing arrives.
const A_WHILE: Duration = Duration::from_millis(300);

impl Cluster {
    /// The TLS client configuration of `subject`.
    fn client_config(&self, subject: &Subject) -> Arc<ClientConfig> {
        let (key, asked) = request().expect("a request");
        let signed = self
            .authority
            .sign(&asked, subject, id(9), wall_now(), CERTIFICATE_LIFETIME);
        let certificate = signed.expect("a certificate");
        let shown = KeyedCertificate {
            certificate: &certificate,
            key: &key.serialize_der(),
        };
        let authorities = [self.authority.certificate().to_vec()];
        Arc::new(tls::client(&authorities, Some(&shown)).expect("the key matches the certificate"))
    }

    /// Starts an echo server for any certificate, optionally also on a local socket.
    async fn everybody(&self, local: Option<&std::path::Path>) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let at = listener.local_addr().expect("its address");
        let trust = self.trust(SERVER);
        let incoming = ApiListener {
            listener,
            local: local.map(|path| local_socket(path).expect("a socket")),
            trust,
            is_node_address: Arc::new(|_| true),
            known: Arc::new(|shows| !matches!(shows, ClientCredential::Nothing)),
        }
        .open(Arc::new(environment::SystemClock), &Handles::current())
        .expect("a thread");
        let service = || ConsensusServer::new(Echo).max_decoding_message_size(MESSAGE_MAX);
        let members = server()
            .add_service(service())
            .serve_with_incoming(incoming.members);
        let others = server()
            .add_service(service())
            .serve_with_incoming(incoming.others);
        tokio::spawn(async move { tokio::join!(members, others) });
        at
    }
}

/// Connects and waits for the server's HTTP/2 settings.
async fn connected(at: SocketAddr, client_config: &Arc<ClientConfig>) -> ClientStream {
    let stream = TcpStream::connect(at).await.expect("it connects");
    let secured = tls::connect(stream, None, client_config.clone()).await;
    let mut stream = secured.expect("a handshake");
    let mut first = [0];
    let came = timeout(WITHIN, stream.read_exact(&mut first)).await;
    came.expect("in time").expect("its settings");
    stream
}

/// Whether the other side closes it before it has been silent for `patience`.
async fn is_closed(stream: &mut ClientStream, patience: Duration) -> bool {
    let mut buffer = [0; 1024];
    loop {
        match timeout(patience, stream.read(&mut buffer)).await {
            Ok(Ok(0) | Err(_)) => return true,
            Ok(Ok(_)) => {}
            Err(_) => return false,
        }
    }
}

async fn the_oldest_goes(cluster: &Cluster, greedy: Subject, other: Subject) {
    // These connections answer no ping, so the server's keepalive would close them too.
    let clock = StoppedClock::stop();
    let at = cluster.everybody(None).await;
    let (greedy, other) = (
        cluster.client_config(&greedy),
        cluster.client_config(&other),
    );
    let mut of_other = connected(at, &other).await;
    let mut all = Vec::new();
    for _ in 0..AUTHENTICATED_CONNECTIONS.0 + 3 {
        all.push(connected(at, &greedy).await);
    }
    let (oldest, rest) = all.split_at_mut(3);
    for stream in oldest {
        assert!(is_closed(stream, WITHIN).await);
    }
    drop(clock);
    assert!(!is_closed(&mut rest[0], A_WHILE).await);
    assert!(!is_closed(rest.last_mut().expect("many"), A_WHILE).await);
    assert!(!is_closed(&mut of_other, A_WHILE).await);
}

fn user(name: &str) -> Subject {
    Subject::User {
        name: name.to_owned(),
        access: Access::Viewer,
    }
}

#[tokio::test]
async fn a_user_above_the_connection_limit_loses_the_oldest() {
    the_oldest_goes(&Cluster::new(), user("greedy"), user("other")).await;
}

#[tokio::test]
async fn a_member_above_the_connection_limit_loses_the_oldest() {
    let node = |n| Subject::Node(id(n));
    the_oldest_goes(&Cluster::new(), node(1), node(3)).await;
}

#[tokio::test]
async fn the_local_socket_is_private_and_limits_concurrent_requests() {
    use std::os::unix::fs::PermissionsExt as _;
    let cluster = Cluster::new();
    let path = cluster.directory("local").join("control.sock");
    cluster.everybody(Some(&path)).await;
    let mode = std::fs::metadata(&path)
        .expect("it is there")
        .permissions()
        .mode();
    assert_eq!(mode & 0o007, 0, "{mode:o}");
    let socket = path.clone();
    let connector = tower::service_fn(move |_| {
        let socket = socket.clone();
        async move { UnixStream::connect(socket).await.map(TokioIo::new) }
    });
    let endpoint = Endpoint::from_static("http://local");
    let channel = endpoint
        .connect_with_connector(connector)
        .await
        .expect("it connects");
    let envelope = |body: &[u8]| Envelope {
        from: Vec::new(),
        body: body.to_vec(),
    };
    let silent: Vec<_> = (0..STREAMS_MAX)
        .map(|_| {
            let (mut client, asked) = (ConsensusClient::new(channel.clone()), envelope(b"silence"));
            tokio::spawn(async move { client.vote(asked).await })
        })
        .collect();
    // Wait until all of them are in flight.
    tokio::time::sleep(A_WHILE).await;
    let mut client = ConsensusClient::new(channel.clone());
    let waits = tokio::spawn(async move { client.release(envelope(b"?")).await });
    tokio::time::sleep(A_WHILE).await;
    assert!(!waits.is_finished(), "the request waits for a free stream");
    silent[0].abort();
    let answered = timeout(WITHIN, waits)
        .await
        .expect("in time")
        .expect("no panic");
    answered.expect("an answer");
}
