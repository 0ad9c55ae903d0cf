//! Fuzz targets for input to checks and the proxy: agent-check lines, responses and HTTP requests.

use ha_core::base::text::is_control;
use ha_core::model::ForwardFor;
use ha_core::model::check::AgentCheckState;
use ha_core::model::proxy_header::ProxiedAddresses;

/// Applying a line is idempotent, and the stored reason is printable.
pub(super) fn agent_line(bytes: &[u8]) {
    let line = String::from_utf8_lossy(bytes);
    let Some(says) = AgentCheckState::default().and(&line) else {
        return;
    };
    assert_eq!(says.and(&line).as_ref(), Some(&says));
    let why = says.down.as_deref().unwrap_or_default();
    assert!(!why.contains(is_control), "{why:?}");
}

/// The input is an expression, a newline, and the response to match.
pub(super) fn exchange(bytes: &[u8]) {
    let at = bytes.iter().position(|b| *b == b'\n');
    let (pattern, answer) = bytes.split_at(at.unwrap_or(bytes.len()));
    let Ok(pattern) = std::str::from_utf8(pattern) else {
        return;
    };
    let found = ha_health_check::pattern_is_found(pattern, answer);
    assert_eq!(
        found.is_ok(),
        ha_health_check::check_pattern(pattern).is_ok()
    );
}

/// No request smuggling: even a strict parser sees each forwarded request as exactly one.
pub(super) fn http_requests(bytes: &[u8]) {
    let ends = ProxiedAddresses {
        source: ([192, 0, 2, 7], 56324).into(),
        destination: ([10, 0, 0, 100], 8080).into(),
    };
    for passed in ha_proxy::passed_on(bytes, ForwardFor::Replace, ends) {
        let shown = String::from_utf8_lossy(&passed);
        match one_request(&passed) {
            Ok(Some(length)) => assert_eq!(length, passed.len(), "more than one: {shown:?}"),
            Ok(None) => {}
            Err(why) => panic!("{why}: {shown:?}"),
        }
    }
}

/// The length of the first request, parsed strictly. `None`: it is incomplete.
fn one_request(bytes: &[u8]) -> Result<Option<usize>, &'static str> {
    let Some(head) = find(bytes, b"\r\n\r\n") else {
        return Ok(None);
    };
    let (mut length, mut chunked, mut hosts) = (None, false, 0);
    let mut lines = split(&bytes[..head]).into_iter();
    let first = lines.next().unwrap_or_default();
    let parts: Vec<&[u8]> = first.split(|b| *b == b' ').collect();
    let [method, target, version] = parts.as_slice() else {
        return Err("the request line does not have three parts");
    };
    if method.is_empty() || target.is_empty() || !version.starts_with(b"HTTP/1.") {
        return Err("invalid request line");
    }
    for line in lines {
        let colon = line.iter().position(|b| *b == b':');
        let (name, value) = line.split_at(colon.ok_or("header without a colon")?);
        let value = value[1..].trim_ascii();
        let plain = |b: &u8| b.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(b);
        if name.is_empty() || !name.iter().all(plain) {
            return Err("invalid header name");
        }
        if value.iter().any(|b| matches!(b, b'\r' | b'\n' | 0)) {
            return Err("line break in a header value");
        }
        match name.to_ascii_lowercase().as_slice() {
            b"host" => hosts += 1,
            b"content-length" if length.is_some() => return Err("duplicate Content-Length"),
            b"content-length" => length = Some(number(value, 10).ok_or("invalid Content-Length")?),
            b"transfer-encoding" if chunked || !value.eq_ignore_ascii_case(b"chunked") => {
                return Err("Transfer-Encoding is not just chunked");
            }
            b"transfer-encoding" => chunked = true,
            _ => {}
        }
    }
    if hosts > 1 {
        return Err("duplicate Host");
    }
    let body = head + 4;
    match (length, chunked) {
        (Some(_), true) => Err("both Content-Length and Transfer-Encoding"),
        (_, true) => chunks(&bytes[body..]).map(|end| end.map(|end| body + end)),
        (length, false) => {
            let end = body.saturating_add(length.unwrap_or(0));
            Ok((end <= bytes.len()).then_some(end))
        }
    }
}

fn chunks(bytes: &[u8]) -> Result<Option<usize>, &'static str> {
    let mut at = 0;
    loop {
        let Some(line) = find(&bytes[at..], b"\r\n") else {
            return Ok(None);
        };
        let size = number(&bytes[at..at + line], 16).ok_or("invalid chunk size")?;
        at += line + 2;
        if size == 0 {
            // Trailers, then an empty line.
            while let Some(line) = find(&bytes[at..], b"\r\n") {
                at += line + 2;
                if line == 0 {
                    return Ok(Some(at));
                }
            }
            return Ok(None);
        }
        let end = at.saturating_add(size);
        match bytes.get(end..end.saturating_add(2)) {
            None => return Ok(None),
            Some(b"\r\n") => at = end + 2,
            Some(_) => return Err("chunk longer than its size"),
        }
    }
}

fn find(bytes: &[u8], what: &[u8]) -> Option<usize> {
    bytes.windows(what.len()).position(|w| w == what)
}

/// Splits at CRLF only. A bare CR or LF stays in its line.
fn split(mut head: &[u8]) -> Vec<&[u8]> {
    let mut lines = Vec::new();
    while let Some(end) = find(head, b"\r\n") {
        lines.push(&head[..end]);
        head = &head[end + 2..];
    }
    lines.push(head);
    lines
}

/// Parses digits only, without a sign or prefix.
fn number(text: &[u8], radix: u32) -> Option<usize> {
    let digits = text.iter().all(|b| char::from(*b).is_digit(radix));
    let text = std::str::from_utf8(text).ok().filter(|_| digits)?;
    usize::from_str_radix(text, radix).ok()
}

/// Valid inputs for these targets.
pub(super) fn samples() -> Vec<(&'static str, Vec<u8>)> {
    let lines = [
        "up 75%\r\n",
        "drain maxconn:30\n",
        "down #no paper\n",
        "ready,weight:50%\tmaint",
    ];
    let exchanges = [
        "SUCCESS\n000000011SERVER_PONG SUCCESS",
        "^220 [a-z.]+ ESMTP\n220 mail.example.org ESMTP\r\n",
        "(?-u)\\x00\\xff|a{3,9}(b|c)*\naaaabcbcbc",
    ];
    let requests = [
        "GET / HTTP/1.1\r\nHost: print\r\nConnection: keep-alive, x\r\nX: 1\r\n\r\nGET /2 HTTP/1.1\r\nHost: print\r\n\r\n",
        "POST /a HTTP/1.1\r\nHost: print\r\nContent-Length: 3\r\n\r\nabcGET /2 HTTP/1.0\r\n\r\n",
        "POST /b HTTP/1.1\r\nHost: print\r\nTransfer-Encoding: chunked\r\nTrailer: T\r\n\r\n3;x=y\r\nabc\r\n0\r\nT: 1\r\n\r\n",
        "POST /c HTTP/1.1\r\nHost: print\r\nContent-Length: 4\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nGET /\r\n0\r\n\r\n",
        "GET http://print/ HTTP/1.1\r\nHost: print\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nX-Forwarded-For: 1.1.1.1\r\n\r\n",
    ];
    let all = [
        ("agent_line", &lines[..]),
        ("exchange", &exchanges),
        ("http_requests", &requests),
    ];
    let each = all.into_iter().flat_map(|(reader, samples)| {
        let bytes = samples.iter().map(|sample| sample.as_bytes().to_vec());
        bytes.map(move |bytes| (reader, bytes))
    });
    each.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A parser that accepted everything would find no bugs.
    #[test]
    fn the_strict_parser_rejects_ambiguous_requests() {
        let head = "POST / HTTP/1.1\r\nhost: a\r\n";
        let whole = format!("{head}content-length: 2\r\n\r\nab");
        let found = |text: &str| one_request(text.as_bytes());
        assert_eq!(found(&whole), Ok(Some(whole.len())));
        assert_eq!(found(&format!("{whole}GET /")), Ok(Some(whole.len())));
        assert_eq!(found(&whole[..whole.len() - 1]), Ok(None));
        for bad in [
            "content-length: 2\r\ncontent-length: 2\r\n\r\nab",
            "content-length: +2\r\n\r\nab",
            "content-length: 2\r\ntransfer-encoding: chunked\r\n\r\nab",
            "transfer-encoding: gzip, chunked\r\n\r\n",
            "transfer-encoding: chunked\r\n\r\n1\r\nab\r\n0\r\n\r\n",
            "transfer-encoding: chunked\r\n\r\n0x1\r\na\r\n0\r\n\r\n",
            "x : 1\r\n\r\n",
            "x: a\nb\r\n\r\n",
            " x: 1\r\n\r\n",
            "host: b\r\n\r\n",
        ] {
            assert!(found(&format!("{head}{bad}")).is_err(), "{bad:?}");
        }
    }
}
