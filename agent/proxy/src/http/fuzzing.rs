//! Runs a client's bytes through the request handling without sockets, for fuzzing.

use super::body::Body;
use super::headers::ForwardedHeaders;
use super::request::Request;
use super::syntax::skip_empty_lines;
use ha_core::model::ForwardFor;
use ha_core::model::proxy_header::ProxiedAddresses;

/// Returns each forwarded request as the server receives it. The last one may be incomplete.
pub fn passed_on(bytes: &[u8], forwardfor: ForwardFor, ends: ProxiedAddresses) -> Vec<Vec<u8>> {
    let (mut input, mut requests) = (bytes.to_vec(), Vec::new());
    let Some(forwarded) = ForwardedHeaders::of(forwardfor, ends) else {
        return requests;
    };
    loop {
        skip_empty_lines(&mut input);
        let Ok(Some((mut request, length))) = Request::parse(&input) else {
            return requests;
        };
        input.drain(..length);
        if request.prepare(&forwarded).is_err() {
            return requests;
        }
        let (mut output, mut body) = (request.encode(false), Body::of_request(request.framing));
        let valid = body.forward(&mut input, &mut output).is_ok();
        requests.push(output);
        if !(valid && body.is_complete() && request.keep_alive) {
            return requests;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passed(sent: &str) -> Vec<String> {
        let ends = ProxiedAddresses {
            source: ([192, 0, 2, 7], 1).into(),
            destination: ([10, 0, 0, 100], 8080).into(),
        };
        let passed = passed_on(sent.as_bytes(), ForwardFor::Keep, ends);
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
        passed.into_iter().map(text).collect()
    }

    #[test]
    fn each_request_reaches_the_server_whole_and_by_itself() {
        let sent = "GET /a HTTP/1.1\r\nHost: print\r\n\r\n\
             POST /b HTTP/1.1\r\nHost: print\r\nContent-Length: 3\r\n\r\nabc\
             POST /c HTTP/1.1\r\nHost: print\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nde\r\n1\r\nf\r\n0\r\n\r\n\
             GET /d HTTP/1.1\r\nHost: print\r\n\r\n";
        let found = passed(sent);
        assert_eq!(found[0], "GET /a HTTP/1.1\r\nhost: print\r\n\r\n");
        assert!(found[1].ends_with("\r\n\r\nabc"), "{found:?}");
        assert!(found[2].ends_with("0\r\n\r\n"), "{found:?}");
        assert_eq!(found.len(), 4, "{found:?}");
    }

    #[test]
    fn nothing_is_forwarded_from_a_rejected_request_onwards() {
        let after = "GET /second HTTP/1.1\r\nHost: print\r\n\r\n";
        for refused in [
            "GET /first HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n",
            "CONNECT a:1 HTTP/1.1\r\nHost: a:1\r\n\r\n",
            "no HTTP\r\n\r\n",
        ] {
            let found = passed(&format!("{refused}{after}"));
            assert!(found.is_empty(), "{refused:?}: {found:?}");
        }
        let cut_short = passed("POST / HTTP/1.1\r\nHost: print\r\nContent-Length: 9\r\n\r\nabc");
        assert!(cut_short.len() <= 1, "{cut_short:?}");
    }
}
