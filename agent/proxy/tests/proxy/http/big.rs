//! Transfers bodies that exceed all buffers, in both directions.

use crate::http::client::Client;
use crate::http::in_front_of;
use crate::http::servers::*;
use std::hash::{DefaultHasher, Hasher};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Duration, timeout};

const PIECE: usize = 1 << 20;

fn size() -> usize {
    if std::env::var("HA_FULL").is_ok() {
        1 << 30
    } else {
        64 << 20
    }
}

/// Pieces that differ by their first bytes.
fn piece(n: usize) -> Vec<u8> {
    let mut piece: Vec<u8> = (0..PIECE).map(|b| (b * 31 % 251) as u8).collect();
    piece[..8].copy_from_slice(&(n as u64).to_be_bytes());
    piece
}

async fn write_all_of(to: &mut (impl AsyncWrite + Unpin)) -> io::Result<u64> {
    let mut hash = DefaultHasher::new();
    let mut bytes = piece(0);
    for n in 0..size() / PIECE {
        bytes[..8].copy_from_slice(&(n as u64).to_be_bytes());
        hash.write(&bytes);
        to.write_all(&bytes).await?;
    }
    Ok(hash.finish())
}

async fn read_all_of(from: &mut (impl AsyncRead + Unpin)) -> io::Result<u64> {
    let mut hash = DefaultHasher::new();
    let mut bytes = vec![0; PIECE];
    for _ in 0..size() / PIECE {
        from.read_exact(&mut bytes).await?;
        hash.write(&bytes);
    }
    Ok(hash.finish())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_bodies_arrive_byte_by_byte_up_and_down() {
    let at = handling(|mut reader| async move {
        while let Some(request) = reader.head().await? {
            if request.method == "PUT" {
                let hash = read_all_of(&mut reader).await?;
                let answer = whole("200 OK", hash.to_string().as_bytes());
                reader.send(&answer).await?;
            } else {
                let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", size());
                reader.send(head.as_bytes()).await?;
                write_all_of(&mut reader.stream).await?;
            }
        }
        Ok(())
    })
    .await;
    let (lab, at) = in_front_of(at).await;
    let mut client = Client::of(at).await;
    let both = async {
        client
            .say(format!(
                "PUT / HTTP/1.1\r\nHost: print\r\nContent-Length: {}\r\n\r\n",
                size()
            ))
            .await;
        let sent = write_all_of(&mut client.stream).await.unwrap();
        assert_eq!(client.hear().await.text(), sent.to_string());
        client.say("GET / HTTP/1.1\r\nHost: print\r\n\r\n").await;
        let head = client.hear_head().await;
        assert_eq!(head.value("content-length"), Some(&*size().to_string()));
        let got = read_all_of(&mut client).await.unwrap();
        assert_eq!(got, sent);
    };
    timeout(Duration::from_secs(300), both)
        .await
        .expect("in time");
    drop(client);
    lab.wait_idle().await;
    let server = *lab.proxy.counters().servers.values().next().unwrap();
    assert!(server.bytes_in > size() as u64 && server.bytes_out > size() as u64);
}
