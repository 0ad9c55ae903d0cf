//! Reads an HTTP/1 response as leniently as HAProxy's checks do, which HTTP libraries do not.
//! Nothing that is read here is forwarded, so the proxy's stricter rules are not needed.

use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, BufReader, Take};

/// The most bytes read for all headers, including those of interim responses.
const HEAD_MAX: u64 = 64 << 10;
/// The most bytes read for the start of a body, including its chunk framing.
const BODY_MAX: u64 = 1 << 20;

/// A response whose headers have been read.
pub(super) struct Response<S> {
    pub(super) status: u16,
    stream: Take<BufReader<S>>,
    /// The bytes left in the body or in the current chunk.
    left: u64,
    chunked: bool,
}

impl<S: AsyncRead + Unpin> Response<S> {
    /// Reads the headers of the final response. `is_head`: the request's method was HEAD.
    pub(super) async fn read(stream: S, is_head: bool) -> Result<Self, String> {
        let mut response = Response {
            status: 0,
            stream: BufReader::new(stream).take(HEAD_MAX),
            left: 0,
            chunked: false,
        };
        let headers = loop {
            let line = response.line_with_text().await?;
            response.status = status_of(&line).ok_or_else(|| invalid("status line", &line))?;
            let headers = response.headers().await?;
            if !matches!(response.status, 100 | 102..=199) {
                break headers;
            }
        };
        let values = |name: &'static str| {
            let named = headers
                .iter()
                .filter(move |(n, _)| n.eq_ignore_ascii_case(name));
            named.flat_map(|(_, value)| value.split(',')).map(str::trim)
        };
        let (coding, length) = (
            values("transfer-encoding").next_back(),
            values("content-length"),
        );
        let chunked = coding.is_some_and(|c| c.eq_ignore_ascii_case("chunked"));
        (response.left, response.chunked) = match coding {
            _ if is_head || matches!(response.status, 101 | 204 | 304) => (0, false),
            Some(_) if chunked => (0, true),
            Some(_) => (u64::MAX, false),
            None => (content_length(length)?.unwrap_or(u64::MAX), false),
        };
        response.stream.set_limit(BODY_MAX);
        Ok(response)
    }

    /// Appends the next piece of the body. Returns `false` at its end or after an error.
    pub(super) async fn read_body(&mut self, body: &mut Vec<u8>) -> bool {
        if self.left == 0 && self.chunked {
            let line = self.line_with_text().await.unwrap_or_default();
            let size = line.split(';').next().unwrap_or_default().trim();
            self.left = u64::from_str_radix(size, 16).unwrap_or(0);
        }
        if self.left == 0 {
            return false;
        }
        let piece = self.stream.fill_buf().await.unwrap_or_default();
        let length = piece.len().min(self.left.try_into().unwrap_or(usize::MAX));
        body.extend_from_slice(&piece[..length]);
        self.stream.consume(length);
        self.left -= length as u64;
        length > 0
    }

    /// Reads names and values up to the empty line, and joins folded lines.
    async fn headers(&mut self) -> Result<Vec<(String, String)>, String> {
        let mut headers: Vec<(String, String)> = Vec::new();
        loop {
            let line = self.line().await?;
            if line.is_empty() {
                return Ok(headers);
            }
            match (headers.last_mut(), line.split_once(':')) {
                (Some((_, value)), _) if line.starts_with([' ', '\t']) => value.push_str(&line),
                (_, Some((name, value))) if is_token(name) => {
                    headers.push((name.to_owned(), value.to_owned()));
                }
                _ => return Err(invalid("header", &line)),
            }
        }
    }

    async fn line_with_text(&mut self) -> Result<String, String> {
        loop {
            let line = self.line().await?;
            if !line.is_empty() {
                return Ok(line);
            }
        }
    }

    /// Reads a line that ends with CRLF or LF.
    async fn line(&mut self) -> Result<String, String> {
        let mut bytes = Vec::new();
        let read = self.stream.read_until(b'\n', &mut bytes).await;
        read.map_err(|e| e.to_string())?;
        let text = String::from_utf8_lossy(&bytes);
        let Some(line) = text.strip_suffix('\n') else {
            return Err(match self.stream.limit() {
                0 => format!("the headers exceed {} KiB", HEAD_MAX >> 10),
                _ => "the connection closed before the end of the headers".to_owned(),
            });
        };
        let line = line.strip_suffix('\r').unwrap_or(line);
        if line.contains('\r') {
            return Err(invalid("line", line));
        }
        Ok(line.to_owned())
    }
}

fn invalid(what: &str, line: &str) -> String {
    format!("invalid {what} {line:?}")
}

fn status_of(line: &str) -> Option<u16> {
    let (version, rest) = line.split_once([' ', '\t'])?;
    let number = version
        .strip_prefix("HTTP/")
        .or(version.strip_prefix("RTSP/"))?;
    if !matches!(number.as_bytes(), [b'0'..=b'9', b'.', b'0'..=b'9']) {
        return None;
    }
    let code = rest.split([' ', '\t']).find(|word| !word.is_empty())?;
    decimal(code)?.try_into().ok()
}

/// Repeated values must be equal.
fn content_length<'a>(values: impl Iterator<Item = &'a str>) -> Result<Option<u64>, String> {
    let mut length = None;
    for value in values {
        let this = decimal(value).filter(|this| length.is_none_or(|other| other == *this));
        length = Some(this.ok_or_else(|| invalid("Content-Length", value))?);
    }
    Ok(length)
}

fn decimal(text: &str) -> Option<u64> {
    text.parse().ok().filter(|_| !text.starts_with('+'))
}

/// RFC 9110, section 5.6.2.
fn is_token(name: &str) -> bool {
    let is_valid = |c: char| c.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~".contains(c);
    !name.is_empty() && name.chars().all(is_valid)
}
