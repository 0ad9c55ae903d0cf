//! Test clients and their assertions.

use super::{BOUND, has_failed, in_time};
use std::io;
use std::net::{IpAddr, SocketAddr};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

pub async fn connect(at: SocketAddr) -> TcpStream {
    in_time(TcpStream::connect(at)).await
}

/// Connects from the given address.
pub async fn connect_from(from: IpAddr, at: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((from, 0).into()).unwrap();
    in_time(socket.connect(at)).await
}

/// Asserts that a client from this address is reset, possibly during the connect.
pub async fn expect_refused_from(from: IpAddr, at: SocketAddr) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((from, 0).into()).unwrap();
    let connected = timeout(BOUND, socket.connect(at)).await;
    match connected.expect("an answer in time") {
        Ok(mut client) => expect_reset(&mut client).await,
        Err(e) => assert_eq!(e.kind(), io::ErrorKind::ConnectionReset),
    }
}

/// Reads the one-letter name that an [`echo_server`] sends first.
pub async fn name_of(client: &mut TcpStream) -> char {
    let mut name = [0];
    in_time(client.read_exact(&mut name)).await;
    char::from(name[0])
}

/// Connects and reads the server's name. Returns `None` on a reset or refusal.
pub async fn try_name(at: SocketAddr) -> Option<char> {
    let name = async { TcpStream::connect(at).await.ok()?.read_u8().await.ok() };
    timeout(BOUND, name)
        .await
        .expect("an answer in time")
        .map(char::from)
}

/// Opens `n` sessions to an echo server.
pub async fn sessions(at: SocketAddr, n: usize) -> Vec<TcpStream> {
    let mut all = Vec::new();
    for _ in 0..n {
        let mut client = connect(at).await;
        name_of(&mut client).await;
        all.push(client);
    }
    all
}

/// Closes the connection with a reset.
pub fn reset(stream: TcpStream) {
    let socket = socket2::SockRef::from(&stream);
    socket.set_linger(Some(std::time::Duration::ZERO)).unwrap();
}

/// Sends a byte and gets it back.
pub async fn echoes(client: &mut TcpStream) {
    client.write_all(b"x").await.unwrap();
    assert_eq!(name_of(client).await, 'x');
}

/// Reads until the connection ends, which must be by a reset.
pub async fn expect_reset(client: &mut TcpStream) {
    let mut buffer = [0; 4096];
    let end = async {
        loop {
            match client.read(&mut buffer).await {
                Ok(0) if has_failed(client) => return io::ErrorKind::ConnectionReset.into(),
                Ok(0) => panic!("closed cleanly instead of reset"),
                Ok(_) => {}
                Err(e) => return e,
            }
        }
    };
    let error = timeout(BOUND, end).await.expect("a reset in time");
    assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
}

/// Asserts that a connection is reset or refused.
pub async fn expect_refused(at: SocketAddr) {
    match timeout(BOUND, TcpStream::connect(at))
        .await
        .expect("an answer in time")
    {
        Ok(mut client) => expect_reset(&mut client).await,
        Err(e) => assert!(
            matches!(
                e.kind(),
                io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionReset
            ),
            "{e}"
        ),
    }
}
