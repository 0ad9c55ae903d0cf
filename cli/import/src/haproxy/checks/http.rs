//! Converts `option httpchk` and its `http-check` lines.

use super::syntax::{COMMENT, REMEDY, expectation, text_pattern};
use super::{Action, CheckPart};
use crate::findings::{Ledger, LineId};
use crate::haproxy::words::{Parsed, SEE_MANUAL, Words, invalid, unsupported};
use crate::pattern::{PatternError, compile_pcre};
use crate::value::{IntoToml as _, Table, TableExt as _, Value};

/// Headers that are unlikely to affect the check's result.
const IGNORED_HEADERS: [&str; 5] = [
    "accept",
    "connection",
    "content-type",
    "user-agent",
    "x-health-check",
];

/// The parts of a request that one line sets.
#[derive(Clone, Debug, Default)]
pub(super) struct Request {
    method: Option<String>,
    path: Option<String>,
    host: Option<String>,
    has_headers: bool,
    /// The line is `option httpchk` rather than `http-check send`.
    is_option: bool,
}

impl Request {
    fn set_method(&mut self, method: &str) -> Parsed<()> {
        // HAProxy sends the method as written, and a server may answer `get` and `GET` differently.
        if method.is_empty() || !method.chars().all(|c| c.is_ascii_uppercase()) {
            let remedy = "write a method such as GET, HEAD or OPTIONS";
            return unsupported("the HTTP method must consist of upper-case letters", remedy);
        }
        self.method = Some(method.to_owned());
        Ok(())
    }

    fn set_path(&mut self, path: &str) -> Parsed<()> {
        if !path.starts_with('/') || !path.chars().all(|c| c.is_ascii_graphic()) {
            let remedy = "use a path, for example `option httpchk GET /`";
            return unsupported("the request target is not a path", remedy);
        }
        self.path = Some(path.to_owned());
        Ok(())
    }

    fn set_header(&mut self, name: &str, value: &str, words: &mut Words<'_>) -> Parsed<()> {
        self.has_headers = true;
        let lower = name.trim().to_ascii_lowercase();
        if lower == "host" {
            if value.is_empty() || !value.chars().all(|c| c.is_ascii_graphic() && c != '%') {
                return unsupported("the Host header must be a fixed host name", REMEDY);
            }
            self.host = Some(value.to_owned());
        } else if IGNORED_HEADERS.contains(&lower.as_str()) {
            words.note(format!("the header {} is not sent", name.trim()));
        } else {
            let remedy = "write the whole request with `option tcp-check`, `tcp-check send` and `tcp-check expect`";
            return unsupported("HTTP checks cannot send this header", remedy);
        }
        Ok(())
    }
}

fn check_version(version: &str) -> Parsed<()> {
    if version.starts_with("HTTP/2") {
        return unsupported("checks cannot use HTTP/2", REMEDY);
    }
    Ok(())
}

/// Parses `[[METHOD] PATH [VERSION]]`.
pub(super) fn read_option(words: &mut Words<'_>) -> Parsed<Action> {
    let mut request = Request {
        is_option: true,
        ..Request::default()
    };
    match (words.optional(), words.optional()) {
        (Some(method), Some(path)) => {
            request.set_method(method)?;
            request.set_path(path)?;
        }
        (Some(path), None) => request.set_path(path)?,
        _ => {}
    }
    // Old configurations append headers and a body to the HTTP version.
    let version = words.optional().unwrap_or_default();
    check_version(version)?;
    if version
        .split_once("\r\n\r\n")
        .is_some_and(|(_, body)| !body.is_empty())
    {
        return unsupported("HTTP checks cannot send a body", REMEDY);
    }
    for header in version
        .split(['\r', '\n'])
        .skip(1)
        .filter(|h| !h.is_empty())
    {
        let (name, value) = header.split_once(':').unwrap_or((header, ""));
        request.set_header(name, value.trim(), words)?;
    }
    Ok(Action::Request(request))
}

/// Parses a `send` or `expect` rule.
pub(super) fn read_rule(words: &mut Words<'_>) -> Parsed<Action> {
    if words.eat("expect") {
        return match expectation(words)? {
            (not, kind @ ("status" | "rstatus"), value) => match statuses(kind, value, not) {
                Ok(ranges) => Ok(Action::Status(ranges)),
                Err(error) => unsupported(error.to_string(), REMEDY),
            },
            (true, ..) => unsupported("a negated match of the body is not supported", REMEDY),
            (_, kind, text) => text_pattern(kind, text).map(Action::Expect),
        };
    }
    if !words.eat("send") {
        return unsupported("unsupported `http-check` rule", REMEDY);
    }
    let mut request = Request::default();
    while words.peek().is_some() {
        if words.skip_option(COMMENT, &[])? {
            continue;
        }
        let word = words.value("send")?;
        match (word, words.value(word)?) {
            ("meth", method) => request.set_method(method)?,
            ("uri", path) => request.set_path(path)?,
            ("uri-lf", path) if !path.contains('%') => request.set_path(path)?,
            ("ver", version) => check_version(version)?,
            ("hdr", name) => request.set_header(name, words.value("hdr")?, words)?,
            ("uri-lf" | "body" | "body-lf", _) => {
                return unsupported(format!("`send {word}` is not supported"), REMEDY);
            }
            _ => return invalid("unknown `send` option", SEE_MANUAL),
        }
    }
    Ok(Action::Request(request))
}

/// Returns `None` if the rules are refused.
pub(super) fn part(rules: &[(LineId, &Action)], ledger: &mut Ledger) -> Option<CheckPart> {
    let mut part = CheckPart::of("http", Table::default());
    let (mut request, mut status, mut body) = (None::<Request>, None, None);
    let mut connects = 0;
    for &(at, action) in rules {
        let has_expected = status.is_some() || body.is_some();
        match action {
            Action::Connect(connect) if connects == 0 => {
                (part.connect, connects) = (connect.clone(), 1)
            }
            Action::Request(new)
                if new.is_option
                    || !has_expected && request.as_ref().is_none_or(|r| r.is_option) =>
            {
                // A second `option httpchk` replaces the first. Other lines are merged.
                let old = request
                    .filter(|old| !(old.is_option && new.is_option))
                    .unwrap_or_else(|| new.clone());
                request = Some(Request {
                    method: new.method.clone().or(old.method),
                    path: new.path.clone().or(old.path),
                    host: if new.has_headers {
                        new.host.clone()
                    } else {
                        old.host
                    },
                    has_headers: new.has_headers || old.has_headers,
                    is_option: new.is_option && old.is_option,
                });
            }
            Action::Status(ranges) if status.is_none() => status = Some(ranges.clone()),
            Action::Expect(pattern) if body.is_none() => body = Some(pattern.as_str()),
            Action::Comment => {}
            _ => {
                let message = "an HTTP check can have one request, one match of the status and one of the body";
                ledger.refuse(at, message, REMEDY);
                return None;
            }
        }
    }
    let Some(request) = request else {
        let message = "this rule replaces the request of the inherited `option httpchk`, so HAProxy 2.2 and later send none";
        let remedy = "repeat the `option httpchk` line in this section";
        ledger.refuse(rules.first()?.0, message, remedy);
        return None;
    };
    let method = request.method.unwrap_or_else(|| "OPTIONS".to_owned());
    let keys = [
        ("method", Some(method).filter(|method| method != "GET")),
        ("path", request.path.filter(|path| path != "/")),
        ("host", request.host),
    ];
    for (key, value) in keys {
        value
            .into_iter()
            .for_each(|value| part.keys.set(key, value));
    }
    // HAProxy accepts any status if only the body is matched.
    match status.or_else(|| body.map(|_| vec!["100-599".into_toml()])) {
        Some(mut ranges) if ranges.len() == 1 => part.keys.set("status", ranges.remove(0)),
        Some(ranges) => part.keys.set("status", ranges),
        None => {}
    }
    if let Some(body) = body {
        part.keys.set("expect", body);
    }
    Some(part)
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum StatusError {
    #[error("invalid list of HTTP status codes")]
    List,
    #[error(transparent)]
    Pattern(#[from] PatternError),
}

/// The accepted statuses, as ranges.
fn statuses(kind: &str, value: &str, not: bool) -> Result<Vec<Value>, StatusError> {
    let mut passes: Vec<bool> = Vec::new();
    if kind == "rstatus" {
        let pattern = compile_pcre(value)?;
        passes.extend((100..600).map(|code| pattern.is_match(code.to_string().as_bytes()) != not));
    } else {
        let range = |text: &str| {
            let (first, last) = text.split_once('-').unwrap_or((text, text));
            Some((first.parse::<u16>().ok()?, last.parse::<u16>().ok()?))
        };
        let ranges: Option<Vec<_>> = value.split(',').map(range).collect();
        let ranges = ranges.ok_or(StatusError::List)?;
        let inside = |code: u16| ranges.iter().any(|(a, b)| (*a..=*b).contains(&code));
        passes.extend((100..600).map(|code| inside(code) != not));
    }
    let mut found = Vec::new();
    let mut start = None;
    for (code, pass) in (100_u16..).zip(passes.into_iter().chain([false])) {
        match (start, pass) {
            (None, true) => start = Some(code),
            (Some(first), false) => {
                start = None;
                found.push(match code - 1 {
                    last if last == first => first.into_toml(),
                    last => format!("{first}-{last}").into_toml(),
                });
            }
            _ => {}
        }
    }
    let fits = (1..=super::PARTS_MAX).contains(&found.len());
    fits.then_some(found).ok_or(StatusError::List)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statuses_become_ranges() {
        let list = |values: Vec<Value>| values.into_toml().to_string();
        for (kind, value, not, ranges) in [
            ("status", "200", false, "[200]"),
            (
                "status",
                "200,201,204-206,401",
                false,
                "[\"200-201\", \"204-206\", 401]",
            ),
            ("rstatus", "^[23]", false, "[\"200-399\"]"),
            ("rstatus", "(2|3)[0-9][0-9]", false, "[\"200-399\"]"),
            ("rstatus", "^5", true, "[\"100-499\"]"),
            ("status", "500", true, "[\"100-499\", \"501-599\"]"),
        ] {
            let found = statuses(kind, value, not).map(list);
            assert_eq!(found.as_deref(), Ok(ranges), "{value}");
        }
        for (kind, value) in [("status", "x"), ("rstatus", "("), ("rstatus", "^9")] {
            assert!(statuses(kind, value, false).is_err(), "{value}");
        }
    }
}
