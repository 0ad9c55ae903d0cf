//! Parses `bind` and `server` addresses: `A:P`, `A:P-Q`, `*:P`, `[fd00::1]:P`, `ipv4@A:P`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The part before the port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Host<'a> {
    /// The IPv4 wildcard address.
    Any4,
    Any6,
    Ip(IpAddr),
    Name(&'a str),
    /// Not a plain IP address: a Unix socket, QUIC or another namespace.
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ports {
    /// The port that the client connected to.
    Same,
    Range(u16, u16),
    /// An offset from the port that the client connected to, as in `:+1000`.
    Shifted,
}

/// Returns `None` if HAProxy would reject the address.
pub(crate) fn read(text: &str) -> Option<(Host<'_>, Ports)> {
    let (text, ipv6) = match text.split_once('@') {
        Some(("ipv4" | "tcp4" | "tcp", rest)) => (rest, false),
        Some(("ipv6" | "tcp6", rest)) => (rest, true),
        Some(_) => return Some((Host::Other, Ports::Same)),
        None if text.starts_with('/') => return Some((Host::Other, Ports::Same)),
        None => (text, false),
    };
    // The port of an IPv6 address follows the last colon, with or without brackets.
    let (host, ports) = match text.rsplit_once(':') {
        Some((_, suffix)) if suffix.ends_with(']') => (text, ""),
        Some((host, ports)) => (host, ports),
        None => (text, ""),
    };
    let host = host.strip_prefix('[').unwrap_or(host);
    let host = host.strip_suffix(']').unwrap_or(host);
    let host = match read_host(host) {
        Host::Any4 if ipv6 => Host::Any6,
        host => host,
    };
    Some((host, read_ports(ports)?))
}

fn read_host(text: &str) -> Host<'_> {
    match text.parse::<IpAddr>() {
        Ok(IpAddr::V4(Ipv4Addr::UNSPECIFIED)) => Host::Any4,
        Ok(IpAddr::V6(Ipv6Addr::UNSPECIFIED)) => Host::Any6,
        Ok(ip) => Host::Ip(ip),
        Err(_) if text.is_empty() || text == "*" => Host::Any4,
        Err(_) => Host::Name(text),
    }
}

fn read_ports(text: &str) -> Option<Ports> {
    if text.is_empty() || text == "0" {
        return Some(Ports::Same);
    }
    if text.starts_with(['+', '-']) {
        return text[1..].parse::<u16>().ok().map(|_| Ports::Shifted);
    }
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last) = (first.parse().ok()?, last.parse().ok()?);
    (first > 0 && first <= last).then_some(Ports::Range(first, last))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_parse_as_in_haproxy() {
        let ip = |text: &str| Host::Ip(text.parse().unwrap());
        for (text, expected) in [
            ("10.0.0.1:80", Some((ip("10.0.0.1"), Ports::Range(80, 80)))),
            ("10.0.0.1", Some((ip("10.0.0.1"), Ports::Same))),
            ("10.0.0.1:", Some((ip("10.0.0.1"), Ports::Same))),
            (":5014-5019", Some((Host::Any4, Ports::Range(5014, 5019)))),
            ("*:80", Some((Host::Any4, Ports::Range(80, 80)))),
            ("0.0.0.0:80", Some((Host::Any4, Ports::Range(80, 80)))),
            ("[::]:80", Some((Host::Any6, Ports::Range(80, 80)))),
            (":::80", Some((Host::Any6, Ports::Range(80, 80)))),
            ("[fd00::1]:80", Some((ip("fd00::1"), Ports::Range(80, 80)))),
            ("fd00::1:80", Some((ip("fd00::1"), Ports::Range(80, 80)))),
            ("[fd00::1]", Some((ip("fd00::1"), Ports::Same))),
            ("ipv6@:80", Some((Host::Any6, Ports::Range(80, 80)))),
            (
                "a.example.org:80",
                Some((Host::Name("a.example.org"), Ports::Range(80, 80))),
            ),
            ("10.0.0.1:+1000", Some((ip("10.0.0.1"), Ports::Shifted))),
            ("/run/a.sock", Some((Host::Other, Ports::Same))),
            ("quic4@:443", Some((Host::Other, Ports::Same))),
            ("10.0.0.1:http", None),
            ("10.0.0.1:90000", None),
            ("10.0.0.1:20-10", None),
        ] {
            assert_eq!(read(text), expected, "{text}");
        }
    }
}
