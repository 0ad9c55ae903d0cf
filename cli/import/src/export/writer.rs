//! Writes and quotes the lines of haproxy.cfg.

use crate::haproxy::ANNOTATION_PREFIX;
use crate::marks::Mark;
use crate::value::{Table, TableExt as _};
use ha_core::base::text::{is_control, printable};
use std::fmt::Write as _;
use std::net::IpAddr;

/// Maximum networks per line. HAProxy accepts 64 words.
const NETWORKS: usize = 40;

/// Each line, and whether it is marked as derived.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Lines(Vec<(String, bool)>);

impl Lines {
    pub(super) fn text(self) -> String {
        let finished = |(line, is_derived): (String, bool)| match is_derived {
            true => Mark::Derived.append_to(&line) + "\n",
            false => line + "\n",
        };
        self.0.into_iter().map(finished).collect()
    }

    pub(super) fn comment(&mut self, text: &str) {
        self.0.push((format!("# {}", printable(text)), false));
    }

    pub(super) fn head(&mut self, text: &str) {
        self.0.push((format!("\n{text}"), false));
    }

    pub(super) fn line(&mut self, text: impl AsRef<str>) {
        self.0.push((format!("    {}", text.as_ref()), false));
    }

    /// Writes a line that import skips.
    pub(super) fn derived(&mut self, text: impl AsRef<str>) {
        self.0.push((format!("    {}", text.as_ref()), true));
    }

    pub(super) fn append(&mut self, other: Lines) {
        self.0.extend(other.0);
    }

    pub(super) fn append_derived(&mut self, other: Lines) {
        self.0
            .extend(other.0.into_iter().map(|(line, _)| (line, true)));
    }

    /// Writes a line with its `#@` annotation, if it has keys.
    pub(super) fn annotated(&mut self, text: &str, keys: &Table) {
        match keys.is_empty() {
            true => self.line(text),
            false => self.line(format!("{text} #{ANNOTATION_PREFIX}{}", keys.pairs())),
        }
    }

    /// Writes one `#@` annotation per key.
    pub(super) fn annotation(&mut self, keys: &Table) {
        for (key, value) in keys.iter() {
            let key = Table::of(key, value.clone()).pairs();
            self.line(format!("#{ANNOTATION_PREFIX}{key}"));
        }
    }

    /// Writes a rule that matches clients inside, or outside, the networks.
    pub(super) fn networks(&mut self, rule: &str, inside: bool, name: &str, networks: &[String]) {
        let not = if inside { "" } else { "!" };
        let clients = self.source(name, networks);
        self.line(format!("{rule} if {not}{clients}"));
    }

    /// Returns a condition that matches the networks. A long list is written as the ACL `name`.
    pub(super) fn source(&mut self, name: &str, networks: &[String]) -> String {
        if networks.len() <= NETWORKS {
            return format!("{{ src {} }}", networks.join(" "));
        }
        for some in networks.chunks(NETWORKS) {
            self.line(format!("acl {name} src {}", some.join(" ")));
        }
        name.to_owned()
    }
}

/// HAProxy's limits are signed 32-bit numbers. Nothing reaches a higher one.
pub(super) fn capped(limit: u32) -> i32 {
    i32::try_from(limit).unwrap_or(i32::MAX)
}

/// Without brackets, HAProxy reads the end of an IPv6 address as a port.
pub(super) fn bracketed(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => format!("[{address}]"),
    }
}

/// Quotes a word if HAProxy would otherwise interpret it.
pub(super) fn quoted(text: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:%@+,=*^[]()|&;<>~?".contains(c);
    if !text.is_empty() && text.chars().all(plain) {
        return text.to_owned();
    }
    let mut quoted = "\"".to_owned();
    for c in text.chars() {
        match c {
            '"' | '\\' | '$' => quoted.extend(['\\', c]),
            '\n' => quoted += "\\n",
            '\r' => quoted += "\\r",
            '\t' => quoted += "\\t",
            c if is_control(c) => {
                for byte in c.encode_utf8(&mut [0; 4]).bytes() {
                    let _ = write!(quoted, "\\x{byte:02x}");
                }
            }
            c => quoted.push(c),
        }
    }
    quoted + "\""
}
