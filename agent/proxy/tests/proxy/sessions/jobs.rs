//! Jobs that outlast a fault, and their sticky sessions. These also run on Windows.

use crate::lab::*;
use ha_core::base::id::ServerId;
use ha_core::model::{BindingMode, HttpMode, Mode, OnDown};
use ha_core::routing::view::CutReason;
use ha_core::state::overlay::Liveness;
use ha_core::state::stick::StickEntry;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::sleep;

const JOB: [u8; 10_000] = [7; 10_000];
/// Long enough for two reviews of a session.
const REVIEWS: Duration = Duration::from_millis(1500);

#[tokio::test]
pub async fn a_down_server_keeps_its_jobs_and_loses_its_other_sessions() {
    let site = Site::start().await;
    let mut idle = site.open(b"").await;
    let mut request = site.open(b"status?").await;
    let bulk = site.open(&JOB).await;
    let mut label = site.open(b"label").await;
    in_time(label.client.shutdown()).await;
    site.set_cut(Some(CutReason::Down));
    expect_reset(&mut idle.client).await;
    expect_reset(&mut request.client).await;
    sleep(REVIEWS).await;
    bulk.expect_delivered(&JOB).await;
    label.expect_delivered(b"label").await;
}

#[tokio::test]
async fn a_server_that_seems_dead_is_heard_and_keeps_the_job_that_it_acknowledges() {
    let mut site = Site::start().await;
    let mut idle = site.open(b"").await;
    let job = site.open(&JOB).await;
    site.lab
        .change(|_, b| b.servers[0].liveness = Liveness::Silent);
    let is_sign = |e: &ha_proxy::ProxyEvent| matches!(e, ha_proxy::ProxyEvent::ServerHeard { .. });
    site.lab.event("the server is heard", is_sign).await;
    site.lab.change(|_, b| b.servers[0].dead = true);
    expect_reset(&mut idle.client).await;
    sleep(REVIEWS).await;
    job.expect_delivered(&JOB).await;
}

#[tokio::test]
pub async fn maintenance_ends_a_job_on_a_down_server() {
    let site = Site::start().await;
    let mut idle = site.open(b"").await;
    let mut job = site.open(&JOB).await;
    site.set_cut(Some(CutReason::Down));
    expect_reset(&mut idle.client).await;
    site.set_cut(Some(CutReason::Maintenance));
    expect_reset(&mut job.client).await;
}

#[tokio::test]
pub async fn a_session_pauses_in_both_directions_and_resumes() {
    let site = Site::start().await;
    let mut session = site.open(b"").await;
    site.lab.gate.pause();
    in_time(session.client.write_u8(1)).await;
    in_time(session.server.write_u8(2)).await;
    tokio::select! {
        early = session.client.read_u8() => panic!("the client read {early:?}"),
        early = session.server.read_u8() => panic!("the server read {early:?}"),
        () = sleep(Duration::from_millis(300)) => {}
    }
    site.lab.gate.open(boot() + Duration::from_secs(60));
    assert_eq!(in_time(session.server.read_u8()).await, 1);
    assert_eq!(in_time(session.client.read_u8()).await, 2);
    site.lab.gate.pause();
    site.lab.gate.close();
    expect_reset(&mut session.server).await;
}

#[tokio::test]
pub async fn an_accepted_job_waits_for_a_server_and_a_request_does_not() {
    let listener = in_time(TcpListener::bind((own_address(), 0))).await;
    let (lab, front) = Lab::in_front_of(1, listener.local_addr().unwrap()).await;
    lab.change(|_, backend| backend.servers[0].up = false);
    let mut bulk = connect(front).await;
    in_time(bulk.write_all(&JOB)).await;
    in_time(connect(front).await.write_all(b"label")).await;
    let mut request = connect(front).await;
    in_time(request.write_all(b"status?")).await;
    expect_reset(&mut request).await;
    expect_reset(&mut connect(front).await).await;
    drop(bulk);
    lab.change(|_, backend| backend.servers[0].up = true);
    let mut received = [Vec::new(), Vec::new()];
    for job in &mut received {
        let (mut server, _) = in_time(listener.accept()).await;
        in_time(server.read_to_end(job)).await;
    }
    received.sort();
    assert_eq!(received, [&JOB[..], b"label"]);
}

#[tokio::test]
#[ignore = "bounds real time: use tests/run"]
async fn a_slow_job_outlasts_its_retries_if_each_byte_comes_in_time() {
    let listener = in_time(TcpListener::bind((own_address(), 0))).await;
    let address = listener.local_addr().unwrap();
    drop(listener);
    let (lab, front) = Lab::in_front_of(1, address).await;
    lab.change(|_, backend| backend.retries = 1);
    let mut client = connect(front).await;
    // The only retry fails after 1 s, in a gap between two bytes.
    for byte in b"label" {
        in_time(client.write_u8(*byte)).await;
        sleep(Duration::from_millis(700)).await;
    }
    let listener = in_time(TcpListener::bind(address)).await;
    let (mut server, _) = in_time(listener.accept()).await;
    let mut received = [0; 5];
    in_time(server.read_exact(&mut received)).await;
    assert_eq!(&received, b"label");
}

#[tokio::test]
async fn a_pause_does_not_use_up_the_queue_timeout() {
    let (lab, front) = Lab::in_front_of(1, echo_server("a").await).await;
    lab.change(|_, backend| {
        backend.servers[0].maxconn = 1;
        backend.queue_timeout = 2 * REVIEWS;
    });
    let first = sessions(front, 1).await;
    let mut second = connect(front).await;
    until("a queue", || {
        lab.proxy
            .counters()
            .backends
            .values()
            .any(|b| b.queued == 1)
    })
    .await;
    lab.gate.pause();
    sleep(2 * REVIEWS).await;
    lab.gate.open(boot() + Duration::from_secs(60));
    sleep(Duration::from_millis(300)).await;
    drop(first);
    assert_eq!(name_of(&mut second).await, 'a');
}

#[tokio::test]
async fn an_http_upload_outlasts_its_servers_checks() {
    let site = Site::start().await;
    site.lab
        .change(|frontend, _| frontend.spec.mode = Mode::Http(HttpMode::default()));
    let head = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 10001\r\n\r\n";
    let mut upload = site.open(&[&head[..], &JOB].concat()).await;
    site.set_cut(Some(CutReason::Down));
    sleep(REVIEWS).await;
    in_time(upload.client.write_u8(0)).await;
    while in_time(upload.server.read_u8()).await != 0 {}
    in_time(upload.server.write_all(b"HTTP/1.1 204 No Content\r\n\r\n")).await;
    let mut status = [0; 12];
    in_time(upload.client.read_exact(&mut status)).await;
    assert_eq!(&status, b"HTTP/1.1 204");
}

#[tokio::test]
async fn a_client_that_moves_keeps_its_jobs_and_loses_its_other_sessions() {
    let site = Site::start().await;
    let mut idle = site.open(b"").await;
    let job = site.open(&JOB).await;
    site.bind(&job, 1, Duration::from_secs(1800));
    let other = echo_server("b").await;
    let [closed] = free_ports(site.printer.local_addr().unwrap().ip()).await;
    site.lab.change(|_, backend| {
        backend.servers.push(server(2, other));
        backend.servers[0].port = Some(closed);
        backend.retries = 1;
    });
    assert_eq!(try_name(site.front).await, Some('b'));
    expect_reset(&mut idle.client).await;
    sleep(REVIEWS).await;
    job.expect_delivered(&JOB).await;
}

#[tokio::test]
async fn an_open_connection_refreshes_only_a_sticky_session_that_names_its_server() {
    let other = refusing().await;
    let mut open = Vec::new();
    for named in [2, 1] {
        let site = Site::start().await;
        let session = site.open(b"").await;
        site.lab.change(|_, b| b.servers.push(server(2, other)));
        site.bind(&session, named, Duration::from_secs(6));
        open.push((site, session));
    }
    let refreshes = |at: usize| open[at].0.lab.binder.refreshes.lock().unwrap().len();
    until("the sticky session is refreshed", || refreshes(1) > 0).await;
    assert_eq!(refreshes(0), 0);
}

#[tokio::test]
#[ignore = "takes 40 s: use tests/run"]
async fn a_session_ends_after_its_job_unless_the_server_has_recovered() {
    let down = Site::start().await;
    let recovered = Site::start().await;
    let paper_out = down.open(&JOB).await;
    let mut done = down.open(&JOB).await;
    let mut spared = recovered.open(&JOB).await;
    done.exchange(&JOB).await;
    spared.exchange(&JOB).await;
    down.set_cut(Some(CutReason::Down));
    recovered.set_cut(Some(CutReason::Down));
    sleep(REVIEWS).await;
    recovered.set_cut(None);
    sleep(Duration::from_secs(36)).await;
    expect_reset(&mut done.client).await;
    paper_out.expect_delivered(&JOB).await;
    spared.expect_delivered(b"").await;
}

/// A proxy in front of one printer, whose receive buffer is smaller than [`JOB`].
struct Site {
    lab: Lab,
    front: SocketAddr,
    printer: TcpListener,
}

struct Session {
    client: TcpStream,
    server: TcpStream,
}

impl Site {
    async fn start() -> Site {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.set_recv_buffer_size(1024).expect("a small buffer");
        socket.bind((own_address(), 0).into()).expect("a port");
        let mut backend = backend_of(socket.local_addr().expect("an address"));
        backend.on_down = OnDown::Finish;
        backend.persistence = sticky(BindingMode::Commit);
        let printer = socket.listen(8).expect("a listener");
        let (lab, front) = Lab::tcp(2, backend).await;
        Site {
            lab,
            front,
            printer,
        }
    }

    async fn open(&self, bytes: &[u8]) -> Session {
        let mut client = connect(self.front).await;
        in_time(client.write_all(bytes)).await;
        let (mut server, _) = in_time(self.printer.accept()).await;
        // The proxy must have taken the connection into use before its server changes.
        if bytes.is_empty() {
            in_time(server.write_u8(0)).await;
            in_time(client.read_u8()).await;
        } else {
            in_time(server.peek(&mut [0])).await;
        }
        Session { client, server }
    }

    fn set_cut(&self, cut: Option<CutReason>) {
        self.lab.change(|_, backend| {
            backend.servers[0].up = cut.is_none();
            backend.servers[0].cut = cut;
        });
    }

    fn bind(&self, session: &Session, server: u32, expire: Duration) {
        let client = session.client.local_addr().expect("an address").ip();
        let backend = self.lab.view.borrow().routes.backends[0].clone();
        let entry = StickEntry {
            server: ServerId(server),
            host: backend.servers[server as usize - 1]
                .address
                .expect("an address"),
            bound_at: wall(),
            used_at: wall(),
            expire,
        };
        self.lab
            .bind(backend.stick_key(client).expect("persistence"), entry);
    }
}

impl Session {
    /// The server reads the job, and the client reads the confirmation.
    async fn exchange(&mut self, job: &[u8]) {
        let mut received = vec![0; job.len()];
        in_time(self.server.read_exact(&mut received)).await;
        assert_eq!(received, job);
        in_time(self.server.write_u8(1)).await;
        assert_eq!(in_time(self.client.read_u8()).await, 1);
    }

    async fn expect_delivered(mut self, job: &[u8]) {
        self.exchange(job).await;
        in_time(self.server.shutdown()).await;
        assert_eq!(in_time(self.client.read(&mut [0])).await, 0);
    }
}
