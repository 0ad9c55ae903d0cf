//! Test servers that parse requests strictly and record them.

use crate::http::client::{poll_rest, value_in};
use crate::lab::*;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;

/// A strictly parsed request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// The number of the server connection, from 1.
    pub connection: usize,
    pub method: String,
    pub path: String,
    /// The raw header lines, without the request line.
    pub head: String,
    pub body: Vec<u8>,
}

impl Request {
    pub fn value(&self, name: &str) -> Option<&str> {
        value_in(&self.head, name)
    }

    pub fn values(&self, name: &str) -> Vec<&str> {
        let lines = self.head.lines().filter_map(|l| l.split_once(':'));
        let named = lines.filter(|(n, _)| n.eq_ignore_ascii_case(name));
        named.map(|(_, value)| value.trim()).collect()
    }
}

/// The requests that a server has received.
#[derive(Clone, Default)]
pub struct Heard(Arc<Mutex<(usize, Vec<Request>)>>);

impl Heard {
    pub fn all(&self) -> Vec<Request> {
        self.0.lock().unwrap().1.clone()
    }

    pub fn last(&self) -> Request {
        self.all().pop().expect("a request came")
    }

    fn connected(&self) -> usize {
        let mut heard = self.0.lock().unwrap();
        heard.0 += 1;
        heard.0
    }
}

/// Reads requests from a connection. Bodies are read on demand.
pub struct Reader {
    pub stream: TcpStream,
    rest: Vec<u8>,
    connection: usize,
}

impl Reader {
    /// Reads the next headers. Returns `None` if the connection has ended.
    pub async fn head(&mut self) -> io::Result<Option<Request>> {
        let end = loop {
            if let Some(at) = self.rest.windows(4).position(|w| w == b"\r\n\r\n") {
                break at + 4;
            }
            if self.stream.read_buf(&mut self.rest).await? == 0 {
                return Ok(None);
            }
        };
        let head: Vec<u8> = self.rest.drain(..end).collect();
        let head = String::from_utf8(head).unwrap();
        let (line, head) = head.split_once("\r\n").unwrap();
        let mut words = line.split(' ');
        Ok(Some(Request {
            connection: self.connection,
            method: words.next().unwrap().to_owned(),
            path: words.next().unwrap().to_owned(),
            head: head.to_owned(),
            body: Vec::new(),
        }))
    }

    pub async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes).await
    }

    pub async fn body(&mut self, request: &mut Request) -> io::Result<()> {
        if request.value("transfer-encoding") == Some("chunked") {
            loop {
                let line = self.line().await?;
                let size = usize::from_str_radix(&line, 16).unwrap();
                let chunk = self.take(size).await?;
                request.body.extend(chunk);
                assert_eq!(self.line().await?, "", "{request:?}");
                if size == 0 {
                    break;
                }
            }
        } else if let Some(length) = request.value("content-length") {
            let length = length.parse().unwrap();
            request.body = self.take(length).await?;
        }
        Ok(())
    }

    async fn line(&mut self) -> io::Result<String> {
        loop {
            if let Some(at) = self.rest.windows(2).position(|w| w == b"\r\n") {
                let line = self.rest.drain(..at + 2).take(at).collect();
                return Ok(String::from_utf8(line).unwrap());
            }
            self.more().await?;
        }
    }

    async fn take(&mut self, length: usize) -> io::Result<Vec<u8>> {
        while self.rest.len() < length {
            self.more().await?;
        }
        Ok(self.rest.drain(..length).collect())
    }

    async fn more(&mut self) -> io::Result<()> {
        let got = self.stream.read_buf(&mut self.rest).await?;
        if got == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(())
    }
}

impl AsyncRead for Reader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        room: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let me = &mut *self;
        poll_rest(&mut me.rest, &mut me.stream, cx, room)
    }
}

/// A server that responds to each complete request with the raw bytes from `answer`.
pub async fn answering(
    answer: impl Fn(&Request) -> Vec<u8> + Clone + Send + Sync + 'static,
) -> (SocketAddr, Heard) {
    let heard = Heard::default();
    let kept = heard.clone();
    let at = serve(own_address(), move |stream| {
        let (heard, answer) = (kept.clone(), answer.clone());
        async move {
            let connection = heard.connected();
            let mut reader = Reader {
                stream,
                rest: Vec::new(),
                connection,
            };
            while let Some(mut request) = reader.head().await? {
                let body = reader.body(&mut request).await;
                heard.0.lock().unwrap().1.push(request.clone());
                body?;
                let bytes = answer(&request);
                if bytes.is_empty() {
                    return Ok(());
                }
                reader.send(&bytes).await?;
            }
            Ok(())
        }
    })
    .await;
    (at, heard)
}

/// A server that calls `handle` with the reader of each connection.
pub async fn handling<F>(handle: impl Fn(Reader) -> F + Clone + Send + Sync + 'static) -> SocketAddr
where
    F: Future<Output = io::Result<()>> + Send + 'static,
{
    serve(own_address(), move |stream| {
        handle(Reader {
            stream,
            rest: Vec::new(),
            connection: 0,
        })
    })
    .await
}

/// A response with a status such as `200 OK`, and a body.
pub fn whole(status: &str, body: &[u8]) -> Vec<u8> {
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    [head.as_bytes(), body].concat()
}

/// A server that echoes the request path.
pub async fn echoing_paths() -> (SocketAddr, Heard) {
    answering(|request| whole("200 OK", request.path.as_bytes())).await
}
