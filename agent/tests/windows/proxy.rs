//! The proxy over Winsock: TCP, HTTP and UDP, and the delivery of jobs.

#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "tests fail by panicking and spawn tasks on their own runtime"
)]

use crate::lab::*;
use ha_core::model::{HttpMode, Mode, Source};
use ha_proxy::{Clock, ListenMode, Proxy, ProxyEvent, ProxySettings, WatchedGate};
use std::io::ErrorKind;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::windows::io::AsRawSocket as _;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use windows_sys::Win32::Networking::WinSock::{SIO_TCP_INFO, TCP_INFO_v0, WSAIoctl};

/// Long enough for a wrong FIN or reset to arrive.
const QUIET: Duration = Duration::from_millis(500);
/// More than the receive buffer of a [`printer`], and less than the proxy's send buffer.
const SMALL_JOB: usize = 10_000;

fn job(length: usize) -> Vec<u8> {
    (0..length).map(|i| (i % 251) as u8).collect()
}

/// A listener whose connections have a tiny receive buffer.
fn printer(at: SocketAddr) -> TcpListener {
    let socket = match at {
        SocketAddr::V4(_) => TcpSocket::new_v4(),
        SocketAddr::V6(_) => TcpSocket::new_v6(),
    };
    let socket = socket.unwrap();
    socket.set_recv_buffer_size(1024).unwrap();
    socket.bind(at).unwrap();
    socket.listen(8).unwrap()
}

/// Returns the client's and the server's end of one session.
async fn session(listener: TcpListener) -> (Lab, TcpStream, TcpStream) {
    let (lab, front) = Lab::in_front_of(1, listener.local_addr().unwrap()).await;
    let client = connect(front).await;
    let (server, _) = in_time(listener.accept()).await;
    (lab, client, server)
}

async fn plain_session() -> (Lab, TcpStream, TcpStream) {
    session(TcpListener::bind((own_address(), 0)).await.unwrap()).await
}

/// Reads until the connection ends, which must be by a FIN.
async fn read_all(stream: &mut TcpStream) -> Vec<u8> {
    let mut all = Vec::new();
    in_time(stream.read_to_end(&mut all)).await;
    assert!(!has_failed(stream), "reset after {} bytes", all.len());
    all
}

#[tokio::test]
async fn a_large_job_and_its_answer_arrive_whole() {
    let (lab, mut client, mut server) = plain_session().await;
    let sent = job(4 << 20);
    let send = async {
        in_time(client.write_all(&sent)).await;
        client.shutdown().await.unwrap();
        read_all(&mut client).await
    };
    let print = async {
        let received = read_all(&mut server).await;
        in_time(server.write_all(&received[..1 << 20])).await;
        drop(server);
        received
    };
    let (answer, received) = tokio::join!(send, print);
    assert!(received == sent && answer == sent[..1 << 20]);
    lab.wait_idle().await;
    assert_eq!(lab.server_counters(1).bytes_in, 4 << 20);
}

#[tokio::test]
async fn several_workers_serve_one_port() {
    let (lab, front) = Lab::in_front_of(3, echo_server("a").await).await;
    for mut client in sessions(front, 20).await {
        echoes(&mut client).await;
        client.shutdown().await.unwrap();
        assert_eq!(read_all(&mut client).await, b"");
    }
    lab.wait_idle().await;
    let checked = lab.proxy.self_check().await;
    assert!(checked.is_ok(), "{checked:?}");
}

/// The bytes that TCP has received. Zero without `SIO_TCP_INFO`, as under wine and on Server 2016.
fn bytes_in(stream: &TcpStream) -> u64 {
    let (version, mut info, mut written) = (0_u32, TCP_INFO_v0::default(), 0);
    // SAFETY: both buffers have their stated sizes, and the call is synchronous.
    unsafe {
        WSAIoctl(
            stream.as_raw_socket() as _,
            SIO_TCP_INFO,
            (&raw const version).cast(),
            size_of::<u32>() as u32,
            (&raw mut info).cast(),
            size_of::<TCP_INFO_v0>() as u32,
            &raw mut written,
            std::ptr::null_mut(),
            None,
        )
    };
    info.BytesIn
}

/// Sends until a part no longer reaches the server, and returns all that was sent. No fixed size
/// would do, because loopback on Windows can accept far more than the receive buffer.
async fn overfill(client: &mut TcpStream, server: &TcpStream) -> Vec<u8> {
    let (part, mut sent) = (job(SMALL_JOB), Vec::new());
    while sent.len() < 32 << 20 {
        in_time(client.write_all(&part)).await;
        sent.extend_from_slice(&part);
        let arrival = async {
            while bytes_in(server) < sent.len() as u64 {
                sleep(Duration::from_millis(1)).await;
            }
        };
        if timeout(QUIET, arrival).await.is_err() {
            return sent;
        }
    }
    panic!("the server accepted {} bytes without reading", sent.len());
}

/// The client has sent a job that the server has not read, and both have half-closed.
async fn undelivered_job(at: SocketAddr) -> (Lab, TcpStream, TcpStream, Vec<u8>) {
    let (lab, mut client, mut server) = session(printer(at)).await;
    let sent = overfill(&mut client, &server).await;
    client.shutdown().await.unwrap();
    sleep(QUIET).await;
    server.shutdown().await.unwrap();
    let early = timeout(QUIET, client.read(&mut [0])).await;
    assert!(early.is_err(), "the job is still queued: {early:?}");
    assert_eq!(lab.proxy.counters().sessions, 1);
    (lab, client, server, sent)
}

#[tokio::test]
async fn the_client_gets_its_fin_only_after_the_job_is_delivered() {
    let v6 = SocketAddr::from((Ipv6Addr::LOCALHOST, 0));
    let v6 = Some(v6).filter(|at| std::net::TcpListener::bind(at).is_ok());
    for at in [SocketAddr::new(own_address(), 0)].into_iter().chain(v6) {
        let (lab, mut client, mut server, sent) = undelivered_job(at).await;
        assert!(read_all(&mut server).await == sent);
        assert_eq!(read_all(&mut client).await, b"");
        lab.wait_idle().await;
    }
}

/// Checks and actions start programs while sessions are open.
#[tokio::test]
async fn a_child_process_does_not_keep_a_session_open() {
    let (_lab, mut client, server) = plain_session().await;
    let own_socket = socket2::SockRef::from(&server);
    own_socket.set_no_inherit(true).unwrap();
    let words = crate::checks::helper_command("sleep=");
    let mut command = tokio::process::Command::new(&words[0]);
    command.args(&words[1..]).kill_on_drop(true);
    let _child = command.stdout(std::process::Stdio::null()).spawn().unwrap();
    reset(server);
    expect_reset(&mut client).await;
}

#[tokio::test]
async fn the_client_is_reset_if_the_server_drops_a_queued_job() {
    let (lab, mut client, server, _) = undelivered_job(SocketAddr::new(own_address(), 0)).await;
    reset(server);
    expect_reset(&mut client).await;
    lab.wait_idle().await;
}

#[tokio::test]
async fn an_abort_reaches_the_other_side_as_a_reset() {
    for client_aborts in [true, false] {
        let (lab, client, server) = plain_session().await;
        let (mut aborting, mut other) = match client_aborts {
            true => (client, server),
            false => (server, client),
        };
        aborting.write_all(b"x").await.unwrap();
        assert_eq!(name_of(&mut other).await, 'x');
        reset(aborting);
        expect_reset(&mut other).await;
        lab.wait_idle().await;
    }
}

#[tokio::test]
async fn the_end_of_the_lease_resets_both_sides_and_frees_the_port() {
    let (lab, mut client, mut server) = plain_session().await;
    let front = client.peer_addr().unwrap();
    client.write_all(b"x").await.unwrap();
    assert_eq!(name_of(&mut server).await, 'x');
    let routes = lab.view.borrow().routes.clone();
    let mut next = Lab::closed(settings(1, 0), routes, TestBinder::new(true));
    next.gate.open(boot() + Duration::from_secs(3600));
    let in_use = |e: &ProxyEvent| matches!(e, ProxyEvent::BindFailed { .. });
    next.event("the port is exclusive", in_use).await;
    lab.gate.close();
    expect_reset(&mut client).await;
    expect_reset(&mut server).await;
    let reaches_next = async {
        while next.proxy.counters().total == 0 {
            drop(TcpStream::connect(front).await);
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(BOUND, reaches_next).await.unwrap();
}

#[tokio::test]
async fn a_queued_client_that_aborts_leaves_the_queue() {
    let mut backend = backend_of(echo_server("a").await);
    (backend.servers[0].maxconn, backend.queue_timeout) = (1, BOUND * 10);
    let (lab, front) = Lab::tcp(1, backend).await;
    let _first = sessions(front, 1).await;
    let (aborting, mut finished) = (connect(front).await, connect(front).await);
    until("both are queued", || lab.proxy.counters().sessions == 3).await;
    finished.shutdown().await.unwrap();
    reset(aborting);
    until("one has left", || lab.proxy.counters().sessions == 2).await;
    sleep(QUIET).await;
    assert_eq!(lab.proxy.counters().sessions, 2, "a half-close is no abort");
}

#[tokio::test]
async fn an_idle_session_survives_keepalive_and_ends_at_its_timeout() {
    let mut backend = backend_of(echo_server("a").await);
    (backend.keepalive, backend.server_timeout) = (QUIET / 5, QUIET * 3);
    let (_lab, front) = Lab::tcp(1, backend).await;
    let mut client = sessions(front, 1).await.remove(0);
    sleep(QUIET).await;
    echoes(&mut client).await;
    expect_reset(&mut client).await;
}

#[tokio::test]
async fn http_requests_share_a_connection() {
    let listener = TcpListener::bind((own_address(), 0)).await.unwrap();
    let front = free_address().await;
    let mut frontend = frontend_at(front);
    frontend.spec.mode = Mode::Http(HttpMode::default());
    let backend = backend_of(listener.local_addr().unwrap());
    let lab = Lab::start(1, routes(frontend, backend)).await;
    let read_until = async |stream: &mut TcpStream, end: &[u8]| {
        let mut seen = Vec::new();
        while !seen.ends_with(end) {
            assert_ne!(in_time(stream.read_buf(&mut seen)).await, 0);
        }
    };
    let (mut client, mut server) = (connect(front).await, None);
    for _ in 0..3 {
        let request = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 3\r\n\r\njob";
        client.write_all(request).await.unwrap();
        if server.is_none() {
            server = Some(in_time(listener.accept()).await.0);
        }
        let server = server.as_mut().unwrap();
        read_until(server, b"\r\n\r\njob").await;
        let response = b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ndone";
        server.write_all(response).await.unwrap();
        read_until(&mut client, b"\r\n\r\ndone").await;
    }
    client.shutdown().await.unwrap();
    assert_eq!(read_all(&mut client).await, b"");
    lab.wait_idle().await;
}

#[tokio::test]
async fn udp_flows_continue_after_a_reply_to_a_closed_client() {
    // Wine sends from 127.0.0.1 whichever loopback address a UDP socket is bound to.
    let localhost = Ipv4Addr::LOCALHOST.into();
    let server = Answering::start_at("a", SocketAddr::new(localhost, 0)).await;
    let [port] = free_ports(localhost).await;
    let front = SocketAddr::new(localhost, port);
    let frontend = udp_frontend(front.ip(), &[front.port()]);
    let lab = Lab::start(2, routes(frontend, backend_of(server.at))).await;
    // On Windows, the reply to this client makes the listener's next receive fail.
    let gone = sends_from(localhost, front).await;
    gone.send(b"gone").await.unwrap();
    drop(gone);
    until("it has a flow", || lab.proxy.counters().flows == 1).await;
    let client = sends_from(localhost, front).await;
    assert_eq!(asks(&client, "").await, "a");
    for n in 0..40 {
        client.send(n.to_string().as_bytes()).await.unwrap();
    }
    for n in 0..40 {
        assert_eq!(hears(&client).await, format!("a{n}"));
    }
}

#[tokio::test]
async fn client_addresses_and_interception_are_errors() {
    let front = free_address().await;
    let mut frontend = frontend_at(front);
    frontend.spec.accept_proxy = vec!["127.0.0.0/8".parse().unwrap()];
    let lab = Lab::start(1, routes(frontend, backend_of(echo_server("a").await))).await;
    // The address of a loopback client is never used, so a PROXY header names another one.
    let announced = async || {
        let mut client = connect(front).await;
        let header = b"PROXY TCP4 192.0.2.1 192.0.2.2 1000 9100\r\n";
        client.write_all(header).await.unwrap();
        client
    };
    assert_eq!(name_of(&mut announced().await).await, 'a');
    lab.change(|_, backend| backend.source = Source::ClientIp);
    expect_reset(&mut announced().await).await;
    let settings = ProxySettings {
        listen_mode: ListenMode::Transparent { port: front.port() },
        ..settings(1, 0)
    };
    let view = watch::channel(Arc::clone(&lab.view.borrow())).1;
    let (clock, events) = (Clock { now: boot, wall }, mpsc::channel(1).0);
    let gate = WatchedGate::new();
    let started = Proxy::start(settings, view, gate, lab.binder.clone(), clock, events);
    let Err(ha_proxy::ProxyError::Listen { source, .. }) = started else {
        panic!("interception must fail");
    };
    assert_eq!(source.kind(), ErrorKind::Unsupported);
}
