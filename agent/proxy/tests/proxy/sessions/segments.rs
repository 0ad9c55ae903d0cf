//! Tests that ACKs and FINs share packets with data, and that no peer waits for a delayed ACK.
//!
//! Each test takes the best of several connections, so that a busy machine does not fail it.

use crate::lab::*;
use ha_core::model::{BindingMode, HttpMode, Mode};
use socket2::SockRef;
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

const REQUEST: &[u8] = b"POST / HTTP/1.1\r\nconnection: close\r\ncontent-length: 1\r\n\r\n!";
const RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n!";
/// Shorter than the 40 ms for which Linux delays an ACK.
const PROMPT: Duration = Duration::from_millis(30);

async fn start(mode: Mode) -> (Lab, SocketAddr, TcpListener) {
    let listener = TcpListener::bind((own_address(), 0)).unwrap();
    SockRef::from(&listener)
        .set_read_timeout(Some(BOUND))
        .unwrap();
    let at = free_address().await;
    let mut frontend = frontend_at(at);
    frontend.spec.mode = mode;
    let backend = backend_of(listener.local_addr().unwrap());
    (Lab::start(1, routes(frontend, backend)).await, at, listener)
}

/// Connects with Nagle's algorithm enabled.
fn client_of(at: SocketAddr) -> TcpStream {
    let client = TcpStream::connect(at).unwrap();
    client.set_read_timeout(Some(BOUND)).unwrap();
    client
}

fn read_message(stream: &mut TcpStream) {
    let mut byte = [0];
    while byte != *b"!" {
        stream.read_exact(&mut byte).unwrap();
    }
}

fn segments_received(stream: &TcpStream) -> u32 {
    // SAFETY: all zeros are a valid value of this struct of integers.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut length = size_of_val(&info) as libc::socklen_t;
    let (fd, to) = (stream.as_raw_fd(), (&raw mut info).cast());
    // SAFETY: `to` points to `length` writable bytes.
    let rc =
        unsafe { libc::getsockopt(fd, libc::IPPROTO_TCP, libc::TCP_INFO, to, &raw mut length) };
    assert_eq!(rc, 0);
    info.tcpi_segs_in
}

/// Whether one of several attempts succeeds. The first does not count, because a listener adjusts
/// its options only when a connection has arrived.
fn succeeds(mut attempt: impl FnMut() -> bool) -> bool {
    attempt();
    (0..50).any(|_| attempt())
}

#[tokio::test]
async fn acks_and_the_fin_share_packets_with_data() {
    // The client gets the SYN-ACK, in TCP mode an ACK, and the response with the FIN.
    for (mode, to_client) in [(Mode::Tcp, 3), (Mode::Http(HttpMode::default()), 2)] {
        let (_lab, at, listener) = start(mode).await;
        let mut counts = [0; 2];
        let is_minimal = succeeds(|| {
            let mut client = client_of(at);
            client.write_all(REQUEST).unwrap();
            let mut server = listener.accept().unwrap().0;
            read_message(&mut server);
            counts[0] = segments_received(&server);
            SockRef::from(&server).set_tcp_cork(true).unwrap();
            server.write_all(RESPONSE).unwrap();
            server.shutdown(Shutdown::Write).unwrap();
            read_message(&mut client);
            assert_eq!(client.read(&mut [0]).unwrap(), 0);
            counts[1] = segments_received(&client);
            // The server gets the SYN and the request.
            counts == [2, to_client]
        });
        assert!(is_minimal, "{mode:?}: {counts:?}");
    }
}

#[tokio::test]
#[ignore = "bounds real time: use tests/run"]
async fn a_server_greeting_arrives_in_time() {
    let (_lab, at, listener) = start(Mode::Tcp).await;
    assert!(succeeds(|| {
        let (began, mut client) = (Instant::now(), client_of(at));
        let mut server = listener.accept().unwrap().0;
        server.write_all(RESPONSE).unwrap();
        read_message(&mut client);
        began.elapsed() < PROMPT
    }));
}

#[tokio::test]
#[ignore = "bounds real time: use tests/run"]
async fn peers_that_use_nagles_algorithm_get_their_acks_in_time() {
    let http = Mode::Http(HttpMode::default());
    let (lab, at, listener) = start(http).await;
    for mode in [http, Mode::Tcp] {
        lab.change(|frontend, _| frontend.spec.mode = mode);
        // The second write begins with the body, or within the headers.
        for tail in [1, 9] {
            let write_in_two = |stream: &mut TcpStream, message: &[u8]| {
                let (first, second) = message.split_at(message.len() - tail);
                stream.write_all(first).unwrap();
                stream.write_all(second).unwrap();
            };
            let is_prompt = succeeds(|| {
                let (began, mut client) = (Instant::now(), client_of(at));
                write_in_two(&mut client, REQUEST);
                let mut server = listener.accept().unwrap().0;
                read_message(&mut server);
                write_in_two(&mut server, RESPONSE);
                read_message(&mut client);
                began.elapsed() < PROMPT
            });
            assert!(is_prompt, "{mode:?}, {tail} bytes in the second write");
        }
    }
}

#[tokio::test]
async fn bytes_that_are_read_together_with_a_reset_arrive_before_it() {
    let listener = TcpListener::bind((own_address(), 0)).unwrap();
    let mut backend = backend_of(listener.local_addr().unwrap());
    backend.persistence = sticky(BindingMode::Commit);
    let at = free_address().await;
    let routes = routes(frontend_at(at), backend);
    // The proxy connects, but reads nothing until the sticky session is committed.
    let lab = Lab::with(settings(1, 0), routes, TestBinder::new(false)).await;
    let mut client = client_of(at);
    until("the proxy connects", || lab.server_counters(1).total == 1).await;
    client.write_all(REQUEST).unwrap();
    SockRef::from(&client)
        .set_linger(Some(Duration::ZERO))
        .unwrap();
    drop(client);
    lab.binder.commit_all();
    let (mut server, mut received) = (listener.accept().unwrap().0, Vec::new());
    server.set_read_timeout(Some(BOUND)).unwrap();
    let end = server.read_to_end(&mut received).unwrap_err();
    assert_eq!(end.kind(), ErrorKind::ConnectionReset);
    assert_eq!(received, REQUEST);
}
