//! A webhook: JSON by HTTP, signed as <https://www.standardwebhooks.com> describes it, so that receivers find libraries.

use crate::message::Message;
use crate::{tls, with_causes};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper::{Request, Uri};
use hyper_util::rt::TokioIo;
use ring::hmac;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// What stands for the secret in an address that is one itself, as chat programs give them.
pub const SECRET: &str = "{secret}";
/// How a key begins that is written as the standard writes it.
pub(crate) const KEY: &str = "whsec_";
/// Bytes of an answer that are looked at.
pub const ANSWER_MAX: usize = 4096;

/// Whether somebody can be reached there.
pub fn is_url(url: &str) -> bool {
    parts(&url.replace(SECRET, "x")).is_ok()
}

/// Returns the host of a configured URL, unless the secret is part of it.
pub(crate) fn public_host(url: &str) -> Option<String> {
    let host = |filler| parts(&url.replace(SECRET, filler)).ok().map(|to| to.host);
    host("x").filter(|first| Some(first) == host("y").as_ref())
}

struct Parts {
    uri: Uri,
    host: String,
    port: u16,
    secure: bool,
}

fn parts(url: &str) -> Result<Parts, String> {
    // The address may have a secret in it: it is not shown.
    let wrong = || "the webhook's address is no http:// or https:// one".to_owned();
    let uri: Uri = url.parse().map_err(|_| wrong())?;
    let secure = match uri.scheme_str() {
        Some("https") => true,
        Some("http") => false,
        _ => return Err(wrong()),
    };
    let authority = uri.authority().ok_or_else(wrong)?;
    if authority.as_str().contains('@') {
        return Err(wrong());
    }
    let host = authority.host().trim_matches(['[', ']']).to_owned();
    let port = authority
        .port_u16()
        .unwrap_or(if secure { 443 } else { 80 });
    Ok(Parts {
        host,
        port,
        secure,
        uri,
    })
}

pub(crate) async fn tell(message: &Message, url: &str, secret: Option<&str>) -> Result<(), String> {
    let in_address = url.contains(SECRET);
    let url = match secret {
        Some(secret) if in_address => url.replace(SECRET, secret),
        None if in_address => {
            return Err(format!(
                "the address has {SECRET}, and no `secret` is named"
            ));
        }
        _ => url.to_owned(),
    };
    let to = parts(&url)?;
    let body = message.json();
    let seconds = (message.at.0 / 1000).to_string();
    let target = to.uri.path_and_query().map_or("/", |p| p.as_str());
    let mut request = Request::post(target)
        .header("host", to.uri.authority().map_or("", |a| a.as_str()))
        .header(
            "user-agent",
            concat!("ha-agent/", env!("CARGO_PKG_VERSION")),
        )
        .header("content-type", "application/json")
        .header("webhook-id", &message.id)
        .header("webhook-timestamp", &seconds);
    if let Some(key) = secret.filter(|_| !in_address) {
        let signed = signature(key, &message.id, &seconds, &body)?;
        request = request.header("webhook-signature", signed);
    }
    let request = request.body(Full::new(Bytes::from(body)));
    let request = request.map_err(|e| e.to_string())?;
    let at = format!("{}:{}", to.host, to.port);
    let stream = TcpStream::connect((to.host.as_str(), to.port)).await;
    let stream = stream.map_err(|e| format!("{at}: {e}"))?;
    let answer = if to.secure {
        ask(tls::connect(stream, &to.host).await?, request).await
    } else {
        ask(stream, request).await
    };
    answer.map_err(|why| format!("{at}: {why}"))
}

async fn ask(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<Full<Bytes>>,
) -> Result<(), String> {
    let failed = |e: hyper::Error| with_causes(&e);
    let (mut client, connection) = http1::handshake(TokioIo::new(stream))
        .await
        .map_err(failed)?;
    let asking = async {
        let answer = client.send_request(request).await.map_err(failed)?;
        let status = answer.status();
        if status.is_success() {
            return Ok(());
        }
        let body = Limited::new(answer.into_body(), ANSWER_MAX).collect().await;
        let body = body.map(|b| b.to_bytes()).unwrap_or_default();
        let text = String::from_utf8_lossy(&body);
        // The caller shortens the text after it has redacted the secret.
        Err(format!("it answered {status} {text}").trim_end().to_owned())
    };
    // The connection is a part of asking, and ends with it.
    let mut asking = std::pin::pin!(asking);
    tokio::select! {
        biased;
        answer = &mut asking => answer,
        ended = connection => match ended {
            Err(e) => Err(with_causes(&e)),
            // All was said before it closed.
            Ok(()) => asking.await,
        },
    }
}

fn signature(key: &str, id: &str, seconds: &str, body: &str) -> Result<String, String> {
    let key = match key.strip_prefix(KEY) {
        None => key.as_bytes().to_vec(),
        Some(text) => STANDARD
            .decode(text)
            .map_err(|_| format!("the secret begins with {KEY} and is no base64 after that"))?,
    };
    let key = hmac::Key::new(hmac::HMAC_SHA256, &key);
    let signed = hmac::sign(&key, format!("{id}.{seconds}.{body}").as_bytes());
    Ok(format!("v1,{}", STANDARD.encode(signed)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::tests::message;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    /// The example of the standard's own libraries.
    #[test]
    fn a_signature_is_that_of_the_standard() {
        let signed = signature(
            "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw",
            "msg_p5jXN8AQM9LWM0D4loKWxJek",
            "1614265330",
            "{\"test\": 2432232314}",
        );
        let known = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=";
        assert_eq!(signed.unwrap(), known);
    }

    #[test]
    fn an_address_is_one_of_http_without_a_password() {
        for (url, good) in [
            ("https://hooks.example.org/a/{secret}?b=c", true),
            ("http://127.0.0.1:8080", true),
            ("https://[fd00::5]:8443/x", true),
            ("ftp://example.org", false),
            ("example.org/x", false),
            ("https://user:word@example.org/", false),
            ("https://", false),
        ] {
            assert_eq!(is_url(url), good, "{url}");
        }
    }

    async fn answered(answer: &'static str, path: &str) -> (Result<(), String>, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}{path}", listener.local_addr().unwrap());
        let told = message(&["server b/s is DOWN: L4CON"]);
        let serving = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let (mut asked, mut buffer) = (String::new(), [0; 4096]);
            while !asked.ends_with('}') {
                let n = stream.read(&mut buffer).await.unwrap();
                asked += std::str::from_utf8(&buffer[..n]).unwrap();
            }
            stream.write_all(answer.as_bytes()).await.unwrap();
            asked
        };
        tokio::join!(tell(&told, &url, Some("key")), serving)
    }

    #[tokio::test]
    async fn a_good_status_is_an_answer_and_any_other_says_why() {
        let (told, asked) = answered("HTTP/1.1 204 No Content\r\n\r\n", "/x?y=1").await;
        told.unwrap();
        assert!(asked.starts_with("POST /x?y=1 HTTP/1.1\r\n"), "{asked}");
        assert!(asked.contains("webhook-signature: v1,"), "{asked}");
        let busy = "HTTP/1.1 503 Service Unavailable\r\ncontent-length: 5\r\n\r\nbusy\n";
        let (told, asked) = answered(busy, "/{secret}").await;
        let why = told.unwrap_err();
        assert!(
            why.ends_with("it answered 503 Service Unavailable busy"),
            "{why}"
        );
        assert!(asked.starts_with("POST /key ") && !asked.contains("signature"));
        let (told, _) = answered("", "/").await;
        assert!(told.is_err());
    }
}
