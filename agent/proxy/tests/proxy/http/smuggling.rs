//! Known request smuggling techniques.

use crate::http::client::Client;
use crate::http::in_front_of;
use crate::http::servers::*;
use crate::lab::*;
use tokio::time::timeout;

/// The technique, its bytes, and whether the proxy rejects it. Otherwise the proxy forwards one
/// unambiguous request.
const TRICKS: &[(&str, &str, Option<u16>)] = &[
    (
        "CL and TE, the length hides a request",
        "POST /first HTTP/1.1\r\nHost: print\r\nContent-Length: 46\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\nX: x\r\n\r\n",
        None,
    ),
    (
        "TE and CL, the chunk hides a request",
        "POST /first HTTP/1.1\r\nHost: print\r\nTransfer-Encoding: chunked\r\nContent-Length: 4\r\n\r\n25\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n\r\n0\r\n\r\n",
        None,
    ),
    (
        "two lengths",
        "POST /first HTTP/1.1\r\nHost: print\r\nContent-Length: 0\r\nContent-Length: 40\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "two lengths in one line",
        "POST /first HTTP/1.1\r\nHost: print\r\nContent-Length: 0, 40\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "a negative length",
        "POST /first HTTP/1.1\r\nHost: print\r\nContent-Length: -1\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "a length with a sign",
        "POST /first HTTP/1.1\r\nHost: print\r\nContent-Length: +40\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "a length in hex",
        "POST /first HTTP/1.1\r\nHost: print\r\nContent-Length: 0x28\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "a length that overflows",
        "POST /first HTTP/1.1\r\nHost: print\r\nContent-Length: 18446744073709551616\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "a space before the colon",
        "POST /first HTTP/1.1\r\nHost: print\r\nContent-Length : 40\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "a folded line",
        "POST /first HTTP/1.1\r\nHost: print\r\nX: a\r\n Transfer-Encoding: chunked\r\n\r\n0\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "a folded encoding",
        "POST /first HTTP/1.1\r\nHost: print\r\nTransfer-Encoding:\r\n chunked\r\n\r\n0\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "a line that begins with a space",
        "POST /first HTTP/1.1\r\n Transfer-Encoding: chunked\r\nHost: print\r\n\r\n0\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "an encoding that only looks like it",
        "POST /first HTTP/1.1\r\nHost: print\r\nTransfer-Encoding: xchunked\r\n\r\n0\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "an encoding behind chunked",
        "POST /first HTTP/1.1\r\nHost: print\r\nTransfer-Encoding: chunked, identity\r\n\r\n0\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "an encoding before chunked",
        "POST /first HTTP/1.1\r\nHost: print\r\nTransfer-Encoding: identity, chunked\r\n\r\n0\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(501),
    ),
    (
        "two encodings",
        "POST /first HTTP/1.1\r\nHost: print\r\nTransfer-Encoding: chunked\r\nTransfer-Encoding: x\r\n\r\n0\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "an encoding with a vertical tab",
        "POST /first HTTP/1.1\r\nHost: print\r\nTransfer-Encoding: \x0bchunked\r\n\r\n0\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "an encoding in quotes",
        "POST /first HTTP/1.1\r\nHost: print\r\nTransfer-Encoding: \"chunked\"\r\n\r\n0\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "chunks in a request of HTTP/1.0",
        "POST /first HTTP/1.0\r\nHost: print\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "a chunk's size with a sign",
        "POST /first HTTP/1.1\r\nHost: print\r\nTransfer-Encoding: chunked\r\n\r\n-1\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n0\r\n\r\n",
        Some(400),
    ),
    (
        "a chunk's size with 0x",
        "POST /first HTTP/1.1\r\nHost: print\r\nTransfer-Encoding: chunked\r\n\r\n0x5\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n0\r\n\r\n",
        Some(400),
    ),
    (
        "a chunk's size that overflows",
        "POST /first HTTP/1.1\r\nHost: print\r\nTransfer-Encoding: chunked\r\n\r\n10000000000000000\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n0\r\n\r\n",
        Some(400),
    ),
    (
        "a chunk longer than it says",
        "POST /first HTTP/1.1\r\nHost: print\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nabGET /second HTTP/1.1\r\nHost: print\r\n\r\n0\r\n\r\n",
        Some(400),
    ),
    (
        "a chunk's extension with a bare line feed",
        "POST /first HTTP/1.1\r\nHost: print\r\nTransfer-Encoding: chunked\r\n\r\n1;a\nxx\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n0\r\n\r\n",
        Some(400),
    ),
    (
        "a chunk's size that ends with a bare line feed",
        "POST /first HTTP/1.1\r\nHost: print\r\nTransfer-Encoding: chunked\r\n\r\n0\n\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "a chunk that ends with a bare line feed",
        "POST /first HTTP/1.1\r\nHost: print\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\n0\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "a bare carriage return in a value",
        "POST /first HTTP/1.1\r\nHost: print\r\nX: a\rTransfer-Encoding: chunked\r\n\r\n0\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "a zero byte in a value",
        "POST /first HTTP/1.1\r\nHost: print\r\nX: a\0b\r\nContent-Length: 40\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "a zero byte in a name",
        "POST /first HTTP/1.1\r\nHost: print\r\nContent\0-Length: 40\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "two hosts",
        "GET /first HTTP/1.1\r\nHost: print\r\nHost: other\r\n\r\n",
        Some(400),
    ),
    (
        "a folded length",
        "POST /first HTTP/1.1\r\nHost: print\r\nContent-Length: 3\r\n 7\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "a folded host",
        "POST /first HTTP/1.1\r\nHost: print\r\n other\r\n\r\n",
        Some(400),
    ),
    (
        "an empty length",
        "POST /first HTTP/1.1\r\nHost: print\r\nContent-Length:\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "an empty chunk size",
        "POST /first HTTP/1.1\r\nHost: print\r\nTransfer-Encoding: chunked\r\n\r\n\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "a request in the trailers",
        "POST /first HTTP/1.1\r\nHost: print\r\nTransfer-Encoding: chunked\r\n\r\n0\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "trailers that end with a bare line feed",
        "POST /first HTTP/1.1\r\nHost: print\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "a bare carriage return in a chunk extension",
        "POST /first HTTP/1.1\r\nHost: print\r\nTransfer-Encoding: chunked\r\n\r\n1;\rx\r\na\r\n0\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "trailers that claim a length and an address",
        "POST /first HTTP/1.1\r\nHost: print\r\nTransfer-Encoding: chunked\r\n\r\n0\r\nContent-Length: 37\r\nX-Forwarded-For: 192.0.2.1\r\n\r\n",
        None,
    ),
    (
        "another port in the URL",
        "GET http://print:443/first HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "the host as a user name",
        "GET http://print@other/first HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "a backslash in the authority",
        "GET http://other\\@print/first HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "a host that is not the one of the address",
        "GET http://other/first HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "no method",
        " /first HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "two spaces in the first line",
        "GET  /first HTTP/1.1\r\nHost: print\r\n\r\n",
        None,
    ),
    (
        "a request of HTTP/0.9",
        "GET /first\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "a version that is none",
        "GET /first HTTP/1.2\r\nHost: print\r\nContent-Length: 40\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(400),
    ),
    (
        "the beginning of HTTP/2",
        "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        Some(400),
    ),
    (
        "a tunnel to elsewhere",
        "CONNECT 127.0.0.1:22 HTTP/1.1\r\nHost: 127.0.0.1:22\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\n",
        Some(405),
    ),
    (
        "an upgrade that nobody could read",
        "POST /first HTTP/1.1\r\nHost: print\r\nConnection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AAMAAABkAARAAAAA\r\nContent-Length: 0\r\n\r\n",
        None,
    ),
    (
        "the host said to be for one connection only",
        "GET /first HTTP/1.1\r\nHost: print\r\nConnection: host, x-forwarded-for\r\n\r\n",
        None,
    ),
    (
        "lines that end with a bare line feed",
        "POST /first HTTP/1.1\nHost: print\nContent-Length: 39\n\nGET /second HTTP/1.1\r\nHost: print\r\n\r\nxx",
        None,
    ),
    (
        "a body where none is usual",
        "GET /first HTTP/1.1\r\nHost: print\r\nContent-Length: 39\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\nxx",
        None,
    ),
    (
        "the same length twice",
        "POST /first HTTP/1.1\r\nHost: print\r\nContent-Length: 39\r\nContent-Length: 39\r\n\r\nGET /second HTTP/1.1\r\nHost: print\r\n\r\nxx",
        None,
    ),
];

#[tokio::test]
async fn a_second_request_never_reaches_a_server() {
    let (at, heard) = echoing_paths().await;
    let (lab, at) = in_front_of(at).await;
    for (name, bytes, refused) in TRICKS {
        let before = heard.all().len();
        let mut client = Client::sending(at, bytes).await;
        let answer = client.try_hear(true).await.expect(name);
        assert_eq!(answer.status, refused.unwrap_or(200), "{name}: {answer:?}");
        // Wait for any further response, or the close.
        drop(client);
        let ended = || lab.proxy.counters().sessions == 0;
        until(&format!("{name}: it ends"), ended).await;
        let requests = heard.all().split_off(before);
        let paths: Vec<_> = requests.iter().map(|r| r.path.as_str()).collect();
        match refused {
            // If the error is in the body, the server may have received the start of the request.
            Some(_) => assert!(paths.is_empty() || paths == ["/first"], "{name}: {paths:?}"),
            None => assert_eq!(paths, ["/first"], "{name}"),
        }
        for request in &requests {
            let lengths = request.values("content-length").len();
            let codings = request.values("transfer-encoding");
            assert!(lengths + codings.len() <= 1, "{name}: {request:?}");
            assert!(
                codings.iter().all(|c| *c == "chunked"),
                "{name}: {request:?}"
            );
            assert_eq!(request.values("host"), ["print"], "{name}");
            assert!(request.value("upgrade").is_none(), "{name}");
            assert!(!request.values("x-forwarded-for").is_empty(), "{name}");
        }
    }
}

/// The connection closes after a rejection, so later bytes are never parsed as a request.
#[tokio::test]
async fn the_connection_ends_where_a_request_was_refused() {
    let (at, heard) = echoing_paths().await;
    let (_lab, at) = in_front_of(at).await;
    for (name, bytes, refused) in TRICKS {
        if refused.is_none() {
            continue;
        }
        let mut client = Client::sending(at, bytes).await;
        assert!(client.try_hear(true).await.is_some(), "{name}");
        use tokio::io::AsyncWriteExt;
        let after = "GET /after HTTP/1.1\r\nHost: print\r\n\r\n";
        let _ = client.stream.write_all(after.as_bytes()).await;
        let more = timeout(BOUND, client.try_hear(true)).await;
        assert_eq!(more.expect("in time"), None, "{name}");
    }
    assert!(heard.all().iter().all(|r| r.path != "/after"));
}

/// An ambiguous response is not forwarded.
#[tokio::test]
async fn an_invalid_response_is_a_bad_gateway() {
    for (name, bytes) in [
        ("no HTTP", "hello\r\n\r\n"),
        (
            "two lengths",
            "HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nab",
        ),
        (
            "a length that is none",
            "HTTP/1.1 200 OK\r\nContent-Length: 1x\r\n\r\nab",
        ),
        (
            "a space before the colon",
            "HTTP/1.1 200 OK\r\nContent-Length : 1\r\n\r\na",
        ),
        (
            "an upgrade that nobody asked for",
            "HTTP/1.1 101 Switching Protocols\r\nUpgrade: x\r\nConnection: upgrade\r\n\r\n",
        ),
        ("nothing", ""),
    ] {
        let (at, _heard) = answering(move |_| bytes.as_bytes().to_vec()).await;
        let (_lab, at) = in_front_of(at).await;
        let mut client = Client::of(at).await;
        assert_eq!(client.get("/").await.status, 502, "{name}");
    }
    // Chunked encoding overrides the length, which is not forwarded.
    let both = "HTTP/1.1 200 OK\r\nContent-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n";
    let (at, _heard) = answering(move |_| both.as_bytes().to_vec()).await;
    let (_lab, at) = in_front_of(at).await;
    let answer = Client::of(at).await.get("/").await;
    assert_eq!(
        (answer.text(), answer.value("content-length")),
        ("hello", None)
    );
}

/// An unsolicited response is discarded.
#[tokio::test]
async fn an_extra_response_is_not_used_for_the_next_request() {
    let (at, heard) = answering(|request| {
        let own = whole("200 OK", request.path.as_bytes());
        let more = whole("200 OK", b"of another");
        [own, more].concat()
    })
    .await;
    let (_lab, at) = in_front_of(at).await;
    let mut client = Client::of(at).await;
    for n in 0..5 {
        assert_eq!(client.get(&format!("/{n}")).await.text(), format!("/{n}"));
    }
    assert!(
        heard
            .all()
            .windows(2)
            .all(|w| w[0].connection < w[1].connection)
    );
}
