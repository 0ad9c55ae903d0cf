//! Session log lines, byte for byte as in HAProxy's `tcplog` and `httplog`.
//!
//! ```text
//!   10.0.7.21:4711 [18/Dec/2026:18:34:10.123] print ts/node-1 0/1/1530 812 -- 4/2/1/0/0 0/0
//!   client         accepted  frontend backend/server queue/connect/total bytes state conns queues
//! ```

use crate::base::time::{Timestamp, civil};
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Bytes of a request line that are logged, as in HAProxy.
pub const REQUEST_MAX: usize = 1023;

const MONTHS: [&str; 12] = [
    "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
];

/// The fields of the log line for a session or a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLine {
    pub client: SocketAddr,
    /// When the session was accepted, or when the request's first byte arrived.
    pub began: Timestamp,
    pub frontend: Arc<str>,
    /// The backend, or the frontend if the session reached no backend.
    pub backend: Arc<str>,
    /// As `BACKEND/SERVER`. `None` if the session got no server.
    pub server: Option<Arc<str>>,
    /// Queue time. `None` if the session got no slot.
    pub queue: Option<Duration>,
    /// Connect time. `None` if the session never connected.
    pub connect: Option<Duration>,
    pub total: Duration,
    /// Bytes to the client.
    pub bytes: u64,
    /// HAProxy's termination state.
    pub state: [u8; 2],
    /// Concurrent sessions at the end: total, frontend, backend and server. The last two exclude
    /// this session.
    pub sessions: [u32; 4],
    pub retries: u32,
    /// The last attempt went to a different server.
    pub redispatched: bool,
    /// Sessions served before this one in the server's queue and in the backend's queue.
    pub ahead: [u32; 2],
    pub http: Option<Box<HttpLogFields>>,
}

/// The additional fields of `httplog`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HttpLogFields {
    /// The request line, such as `GET /a HTTP/1.1`. Empty if the request was invalid.
    pub request: String,
    /// Time to receive the request headers. `None` if they were incomplete.
    pub head: Option<Duration>,
    /// The server's response time. `None` without a response.
    pub response: Option<Duration>,
    /// `None` without a response.
    pub status: Option<u16>,
}

impl LogLine {
    /// Appends the line without a newline. `offset` is the local time's offset from UTC in seconds.
    pub fn write(&self, offset: i32, out: &mut String) {
        let [all, front, back, server] = self.sessions;
        let backend = &self.backend;
        // Writing to a string cannot fail.
        let _ = write!(out, "{}:{} [", self.client.ip(), self.client.port());
        date(self.began, offset, out);
        let _ = write!(out, "] {} ", self.frontend);
        let _ = match &self.server {
            Some(server) => write!(out, "{server} "),
            None => write!(out, "{backend}/<NOSRV> "),
        };
        let (queue, connect) = (Ms(self.queue), Ms(self.connect));
        let total = self.total.as_millis();
        let (state, plus) = (self.state.map(char::from), self.redispatched);
        let plus = if plus { "+" } else { "" };
        let _ = match &self.http {
            None => write!(out, "{queue}/{connect}/{total} {} ", self.bytes),
            Some(http) => write!(
                out,
                "{}/{queue}/{connect}/{}/{total} {} {} - - ",
                Ms(http.head),
                Ms(http.response),
                http.status.map_or(-1, i32::from),
                self.bytes,
            ),
        };
        let _ = write!(out, "{}{}", state[0], state[1]);
        // The two cookie characters are unused.
        out.push_str(if self.http.is_some() { "-- " } else { " " });
        let _ = write!(
            out,
            "{all}/{front}/{back}/{server}/{plus}{} {}/{}",
            self.retries, self.ahead[0], self.ahead[1]
        );
        if let Some(http) = &self.http {
            out.push_str(" \"");
            match http.request.as_str() {
                "" => out.push_str("<BADREQ>"),
                request => quoted(request, out),
            }
            out.push('"');
        }
    }
}

/// Whole milliseconds, or -1 for a phase that was not reached.
struct Ms(Option<Duration>);

impl std::fmt::Display for Ms {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0 {
            Some(took) => write!(f, "{}", took.as_millis()),
            None => f.write_str("-1"),
        }
    }
}

/// Escapes quotes and unprintable bytes as HAProxy does.
fn quoted(request: &str, out: &mut String) {
    for byte in request.bytes().take(REQUEST_MAX) {
        match byte {
            b'"' | b'#' | 0..=31 | 127.. => drop(write!(out, "#{byte:02X}")),
            plain => out.push(char::from(plain)),
        }
    }
}

/// Appends the time as `18/Dec/2026:18:34:10.123`.
fn date(at: Timestamp, offset: i32, out: &mut String) {
    let (days, ms) = local(at, offset);
    let (year, month, day) = civil(days);
    let s = ms / 1000;
    let _ = write!(
        out,
        "{day:02}/{}/{year:04}:{:02}:{:02}:{:02}.{:03}",
        MONTHS[month as usize - 1],
        s / 3600,
        s / 60 % 60,
        s % 60,
        ms % 1000
    );
}

/// Appends the time in syslog format: `Dec 18 18:34:10`.
pub fn stamp(at: Timestamp, offset: i32, out: &mut String) {
    let (days, ms) = local(at, offset);
    let (_, month, day) = civil(days);
    let s = ms / 1000;
    let _ = write!(
        out,
        "{} {day:2} {:02}:{:02}:{:02}",
        MONTHS[month as usize - 1],
        s / 3600,
        s / 60 % 60,
        s % 60
    );
}

/// Days since 1970 and milliseconds of the day.
fn local(at: Timestamp, offset: i32) -> (u64, u64) {
    let ms = at.0.saturating_add_signed(i64::from(offset) * 1000);
    (ms / 86_400_000, ms % 86_400_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON: Timestamp = Timestamp(1_797_595_200_123);

    fn line() -> LogLine {
        let ms = |ms| Some(Duration::from_millis(ms));
        LogLine {
            client: ([10, 0, 7, 21], 4711).into(),
            began: NOON,
            frontend: "f".into(),
            backend: "b".into(),
            server: Some("b/s1".into()),
            queue: ms(1),
            connect: ms(0),
            total: Duration::from_millis(12),
            bytes: 2,
            state: *b"--",
            sessions: [1, 1, 0, 0],
            retries: 0,
            redispatched: false,
            ahead: [0, 0],
            http: None,
        }
    }

    fn text(line: &LogLine) -> String {
        let mut text = String::new();
        line.write(3600, &mut text);
        text
    }

    /// Lines that HAProxy 2.6 wrote.
    #[test]
    fn lines_match_haproxy() {
        let head = "10.0.7.21:4711 [18/Dec/2026:13:00:00.123] ";
        assert_eq!(
            text(&line()),
            format!("{head}f b/s1 1/0/12 2 -- 1/1/0/0/0 0/0")
        );
        let refused = LogLine {
            server: None,
            queue: None,
            connect: None,
            total: Duration::ZERO,
            bytes: 0,
            state: *b"SC",
            ..line()
        };
        let wanted = format!("{head}f b/<NOSRV> -1/-1/0 0 SC 1/1/0/0/0 0/0");
        assert_eq!(text(&refused), wanted);
        let elsewhere = LogLine {
            retries: 1,
            redispatched: true,
            ..line()
        };
        assert!(text(&elsewhere).ends_with(" -- 1/1/0/0/+1 0/0"));
        let http = HttpLogFields {
            request: "GET /a HTTP/1.1".to_owned(),
            head: Some(Duration::ZERO),
            response: Some(Duration::ZERO),
            status: Some(200),
        };
        let asked = LogLine {
            queue: Some(Duration::ZERO),
            total: Duration::ZERO,
            bytes: 51,
            http: Some(Box::new(http)),
            ..line()
        };
        let wanted =
            format!("{head}f b/s1 0/0/0/0/0 200 51 - - ---- 1/1/0/0/0 0/0 \"GET /a HTTP/1.1\"");
        assert_eq!(text(&asked), wanted);
    }

    #[test]
    fn request_line_is_escaped() {
        let asked = |request: &str| {
            let http = HttpLogFields {
                request: request.to_owned(),
                ..HttpLogFields::default()
            };
            let line = LogLine {
                http: Some(Box::new(http)),
                ..line()
            };
            text(&line).rsplit_once(" \"").unwrap().1.to_owned()
        };
        assert_eq!(
            asked("GET /\"\n#é HTTP/1.1"),
            "GET /#22#0A#23#C3#A9 HTTP/1.1\""
        );
        assert_eq!(asked(""), "<BADREQ>\"");
        assert_eq!(asked(&"a".repeat(5000)).len(), REQUEST_MAX + 1);
    }

    #[test]
    fn dates_use_local_time() {
        let at = |ms, offset| {
            let mut text = String::new();
            stamp(Timestamp(ms), offset, &mut text);
            text
        };
        assert_eq!(at(NOON.0, 0), "Dec 18 12:00:00");
        assert_eq!(at(NOON.0, 12 * 3600), "Dec 19 00:00:00");
        assert_eq!(at(0, 0), "Jan  1 00:00:00");
        assert_eq!(at(0, -3600), "Jan  1 00:00:00", "there is no day before");
    }
}
