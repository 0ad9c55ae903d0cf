//! The listener of the runtime socket.

use super::connection::Connection;
use super::tokenizer;
use crate::Client;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use ha_core::state::trust::Access;
use ha_os::ipc::{self, Listener};
use ha_os::users;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

/// The maximum number of concurrent connections. Further clients wait.
pub const CONNECTIONS_MAX: usize = 32;
/// The maximum length of a line in bytes, as in HAProxy.
pub const LINE_MAX: usize = 16 << 10;
/// The pause after a failed `accept`, which usually means that file descriptors ran out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// Serves connections forever. `client` creates an API client for the peer's user name.
pub async fn serve(listener: Listener, level: Access, client: impl Fn(String) -> Client) {
    let client = &client;
    // The lookup runs in the connection's future, so a slow one does not delay other clients.
    let serve_user = |stream, user| async move {
        let name = users::name(user).await;
        let connection = Connection::new(client(name), level);
        serve_connection(stream, connection).await;
    };
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(()) = connections.next() => {}
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => {
                match accepted {
                    Ok((stream, user)) => connections.push(serve_user(stream, user)),
                    Err(_) => tokio::time::sleep(ACCEPT_BACKOFF).await,
                }
            }
        }
    }
}

/// Serves one connection until it is finished, times out or exceeds the line limit.
async fn serve_connection(mut stream: ipc::Stream, mut connection: Connection) {
    let (mut input, mut answered) = (Vec::new(), false);
    let mut buffer = [0; 4096];
    loop {
        while let Some(end) = input.iter().position(|b| *b == b'\n') {
            let line: Vec<u8> = input.drain(..=end).collect();
            for command in tokenizer::commands(&String::from_utf8_lossy(&line)) {
                let Some(text) = connection.handle(&command).await else {
                    return;
                };
                let written = timeout(connection.idle, stream.write_all(text.as_bytes())).await;
                if !matches!(written, Ok(Ok(()))) {
                    return;
                }
            }
            answered = true;
        }
        // Answer all lines that were sent together before closing.
        let more = match stream.try_read(&mut buffer) {
            Ok(n @ 1..) => n,
            _ if answered && !connection.stays_open() && input.is_empty() => return,
            _ => match timeout(connection.idle, stream.read(&mut buffer)).await {
                Ok(Ok(n @ 1..)) => n,
                _ => return,
            },
        };
        input.extend_from_slice(&buffer[..more]);
        if input.len() > LINE_MAX && !input.contains(&b'\n') {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::{client, reply};
    use super::super::connection::IDLE_TIMEOUT;
    use super::*;
    use prost::Message as _;

    /// Runs the server on a temporary socket while `client_side` runs.
    async fn with_server<T>(client_side: impl AsyncFnOnce(std::path::PathBuf) -> T) -> T {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("haproxy.sock");
        let listener = Listener::bind(&path, ipc::ADMIN_GROUP).unwrap();
        let (mock, _) = client(vec![("Stats", reply().encode_to_vec())]);
        tokio::select! {
            () = serve(listener, Access::Admin, move |_| mock.clone()) => unreachable!("the server never returns"),
            result = client_side(path) => result,
        }
    }

    async fn exchange(path: &std::path::Path, input: &[u8]) -> String {
        let mut stream = ipc::connect(path).await.unwrap();
        stream.write_all(input).await.unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).await.unwrap();
        text
    }

    #[tokio::test]
    async fn pipelined_lines_are_answered_before_closing() {
        with_server(async |path| {
            let output = exchange(&path, b"show backend\nget weight best/dead\n").await;
            assert_eq!(output, "# name\nbest\n\n1 (initial 1)\n\n");
        })
        .await;
    }

    #[tokio::test]
    async fn request_size_idle_time_and_connections_are_limited() {
        with_server(async |path| {
            let long = vec![b'x'; LINE_MAX + 1];
            let mut stream = ipc::connect(&path).await.unwrap();
            // The server may close before everything is written.
            let _ = stream.write_all(&long).await;
            let mut rest = Vec::new();
            let _ = stream.read_to_end(&mut rest).await;
            assert!(rest.is_empty());

            let mut silent = Vec::new();
            for _ in 0..CONNECTIONS_MAX {
                let mut stream = ipc::connect(&path).await.unwrap();
                stream.write_all(b"prompt i\n").await.unwrap();
                let mut done = [0];
                stream.read_exact(&mut done).await.unwrap();
                silent.push(stream);
            }
            // A paused clock would jump whenever a connection waits for the user's name.
            tokio::time::pause();
            let mut late = ipc::connect(&path).await.unwrap();
            late.write_all(b"show backend\n").await.unwrap();
            let mut first = [0; 6];
            let soon = timeout(IDLE_TIMEOUT / 2, late.read_exact(&mut first)).await;
            assert!(soon.is_err(), "the connection waits for a free slot");
            // The other connections time out.
            late.read_exact(&mut first).await.unwrap();
            assert_eq!(&first, b"# name");
        })
        .await;
    }
}
