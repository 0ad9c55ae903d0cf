//! Collects the status code of an HTTP route, and the JSON fields or metrics that it returns.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::{Items, TIMEOUT, json};

/// Sends a request such as `GET /metrics` and returns the status code and the body.
pub fn request(address: &str, credentials: &str, route: &str) -> io::Result<(i32, String)> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let login = STANDARD.encode(credentials);
    let headers = format!("Host: {address}\r\nAuthorization: Basic {login}\r\nContent-Length: 0");
    // HTTP/1.0 rules out chunked responses.
    stream.write_all(format!("{route} HTTP/1.0\r\n{headers}\r\n\r\n").as_bytes())?;
    let mut reader = BufReader::new(stream);
    let (mut head, mut body) = (String::new(), String::new());
    while reader.read_line(&mut head)? > 2 {}
    if !head.contains("text/event-stream") {
        reader.read_to_string(&mut body)?;
    }
    let status = head.split(' ').nth(1).and_then(|code| code.parse().ok());
    Ok((status.ok_or(io::ErrorKind::InvalidData)?, body))
}

pub fn collect(route: &str, status: i32, body: &str, items: &mut Items) {
    items.insert(format!("http {route} => {status}"));
    if route.contains("/api/") {
        json::collect(route, body, items);
    }
    let metrics = body.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    items.extend(metrics.map(|metric| format!("metric {metric}")));
}
