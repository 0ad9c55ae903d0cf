//! A test client that sends raw bytes and parses responses strictly.

use crate::lab::*;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::timeout;

pub struct Client {
    pub stream: TcpStream,
    rest: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heard {
    pub status: u16,
    /// The raw header lines, without the status line.
    pub head: String,
    pub body: Vec<u8>,
}

impl Heard {
    pub fn value(&self, name: &str) -> Option<&str> {
        value_in(&self.head, name)
    }

    pub fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap()
    }
}

/// The value of a header.
pub fn value_in<'h>(head: &'h str, name: &str) -> Option<&'h str> {
    head.lines().find_map(|line| {
        let (n, value) = line.split_once(':')?;
        n.eq_ignore_ascii_case(name).then(|| value.trim())
    })
}

impl Client {
    pub async fn of(at: SocketAddr) -> Client {
        Client {
            stream: connect(at).await,
            rest: Vec::new(),
        }
    }

    /// The bytes received after the last response.
    pub fn rest(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.rest)
    }

    /// Connects and sends `bytes`.
    pub async fn sending(at: SocketAddr, bytes: impl AsRef<[u8]>) -> Client {
        let mut client = Client::of(at).await;
        client.say(bytes).await;
        client
    }

    pub async fn say(&mut self, bytes: impl AsRef<[u8]>) {
        self.stream.write_all(bytes.as_ref()).await.unwrap();
    }

    pub async fn get(&mut self, path: &str) -> Heard {
        self.say(format!("GET {path} HTTP/1.1\r\nHost: print\r\n\r\n"))
            .await;
        self.hear().await
    }

    /// Reads the next response, whose body has a length, is chunked, or ends with the connection.
    pub async fn hear(&mut self) -> Heard {
        let heard = self.try_hear(true).await;
        heard.expect("an answer")
    }

    /// Reads only the headers, as for a response to HEAD.
    pub async fn hear_head(&mut self) -> Heard {
        let heard = self.try_hear(false).await;
        heard.expect("an answer")
    }

    /// Returns `None` if the connection ended instead.
    pub async fn try_hear(&mut self, with_body: bool) -> Option<Heard> {
        timeout(BOUND, self.read_answer(with_body))
            .await
            .expect("an answer in time")
    }

    async fn read_answer(&mut self, with_body: bool) -> Option<Heard> {
        let end = loop {
            if let Some(at) = self.rest.windows(4).position(|w| w == b"\r\n\r\n") {
                break at + 4;
            }
            self.more().await?;
        };
        let head: Vec<u8> = self.rest.drain(..end).collect();
        let head = String::from_utf8(head).unwrap();
        let (line, head) = head.split_once("\r\n").unwrap();
        let status = line.split(' ').nth(1).unwrap().parse().unwrap();
        let body: Vec<u8> = if !with_body || status < 200 || status == 204 || status == 304 {
            Vec::new()
        } else if value_in(head, "transfer-encoding") == Some("chunked") {
            self.chunks().await
        } else if let Some(length) = value_in(head, "content-length") {
            self.take(length.parse().unwrap()).await
        } else {
            while self.more().await.is_some() {}
            std::mem::take(&mut self.rest)
        };
        Some(Heard {
            status,
            head: head.to_owned(),
            body,
        })
    }

    async fn chunks(&mut self) -> Vec<u8> {
        let mut body = Vec::new();
        loop {
            let line = self.line().await;
            let size = usize::from_str_radix(line.split(';').next().unwrap(), 16).unwrap();
            body.extend(self.take(size).await);
            assert_eq!(self.line().await, "");
            if size == 0 {
                return body;
            }
        }
    }

    async fn line(&mut self) -> String {
        loop {
            if let Some(at) = self.rest.windows(2).position(|w| w == b"\r\n") {
                let line = self.rest.drain(..at + 2).take(at).collect();
                return String::from_utf8(line).unwrap();
            }
            self.more().await.expect("a line");
        }
    }

    async fn take(&mut self, length: usize) -> Vec<u8> {
        while self.rest.len() < length {
            self.more().await.expect("the rest of the body");
        }
        self.rest.drain(..length).collect()
    }

    async fn more(&mut self) -> Option<()> {
        match self.stream.read_buf(&mut self.rest).await {
            Ok(n) if n > 0 => Some(()),
            _ => None,
        }
    }
}

impl AsyncRead for Client {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        room: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let me = &mut *self;
        poll_rest(&mut me.rest, &mut me.stream, cx, room)
    }
}

/// Reads the buffered bytes first, then the socket.
pub fn poll_rest(
    rest: &mut Vec<u8>,
    stream: &mut TcpStream,
    cx: &mut Context<'_>,
    room: &mut ReadBuf<'_>,
) -> Poll<io::Result<()>> {
    if rest.is_empty() {
        return Pin::new(stream).poll_read(cx, room);
    }
    let n = rest.len().min(room.remaining());
    room.put_slice(&rest[..n]);
    rest.drain(..n);
    Poll::Ready(Ok(()))
}
