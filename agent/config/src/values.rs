//! Value types and validation that several tables share.

use crate::problems::{Checker, listed};
use crate::units::{ConfigDuration, parse_duration};
use ha_core::base::network::{Network, ParseNetworkError};
use ha_core::base::time::format_duration;
use ha_core::model::Rate;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::time::Duration;
use toml::Spanned;

pub(crate) const NAME_REMEDY: &str =
    "use up to 63 letters (A-Z, a-z), digits, `-`, `_` and `.`, not starting with `-`";

const NETWORK_REMEDY: &str = "write an address or a network, e.g. \"10.1.2.3\" or \"10.9.0.0/24\"";
/// Shorter periods cannot be counted accurately, and longer ones keep counters for days.
const RATE_PER_MIN: Duration = Duration::from_secs(1);
const RATE_PER_MAX: Duration = Duration::from_secs(86_400);
/// The range that the kernel accepts.
const KEEPALIVE_MIN: Duration = Duration::from_secs(1);
const KEEPALIVE_MAX: Duration = Duration::from_secs(9 * 3600);

#[derive(Debug, Deserialize)]
#[serde(
    untagged,
    expecting = "expected a name, or a list of names such as [\"print\", \"print6\"]"
)]
pub enum RawNames {
    One(String),
    Several(Vec<String>),
}

impl RawNames {
    pub fn all(&self) -> &[String] {
        match self {
            RawNames::One(name) => std::slice::from_ref(name),
            RawNames::Several(names) => names,
        }
    }
}

#[derive(Debug, Deserialize)]
#[serde(
    untagged,
    expecting = "expected an address or a network, or a list of them such as [\"10.0.0.5\", \"10.9.0.0/16\"]"
)]
pub enum RawNetworks {
    One(String),
    Several(Vec<String>),
}

impl RawNetworks {
    pub fn all(&self) -> &[String] {
        match self {
            RawNetworks::One(network) => std::slice::from_ref(network),
            RawNetworks::Several(networks) => networks,
        }
    }
}

impl Checker<'_> {
    /// Returns the value that `known` has for the word in the file, or `default`.
    pub(crate) fn choice<T: Copy>(
        &mut self,
        key: &str,
        found: Option<&toml::Spanned<String>>,
        known: &[(&str, T)],
        default: T,
    ) -> T {
        let Some(word) = found else { return default };
        if let Some((_, value)) = known.iter().find(|(k, _)| *k == word.get_ref()) {
            return *value;
        }
        let words: Vec<String> = known.iter().map(|(k, _)| format!("\"{k}\"")).collect();
        self.invalid(key, word, format!("use one of {}", words.join(", ")));
        default
    }

    /// Validates the syntax of a name, not that the named object exists.
    pub(crate) fn name(&mut self, key: &str, name: &Spanned<String>) -> String {
        if !is_name(name.get_ref()) {
            self.invalid(key, name, NAME_REMEDY);
        }
        name.get_ref().clone()
    }

    pub(crate) fn unique<'s>(
        &mut self,
        key: &str,
        names: impl Iterator<Item = &'s Spanned<String>>,
    ) {
        let mut seen = BTreeSet::new();
        for name in names {
            let (at, text) = (name.span().start, name.get_ref().as_str());
            if !is_name(text) {
                self.problem(at, key, format!("{text:?}"), NAME_REMEDY);
            } else if !seen.insert(text) {
                self.problem(
                    at,
                    key,
                    format!("{text:?} a second time"),
                    "give each one a unique name",
                );
            }
        }
    }

    pub(crate) fn positive(
        &mut self,
        key: &str,
        found: Option<&Spanned<ConfigDuration>>,
        default: Duration,
    ) -> Duration {
        let Some(s) = found else { return default };
        self.above_zero(s.span().start, key, s.get_ref().0);
        s.get_ref().0
    }

    pub(crate) fn above_zero(&mut self, at: usize, key: &str, found: Duration) {
        if found.is_zero() {
            let remedy = "use a duration above zero, e.g. \"5s\"";
            self.problem(at, key, "0", remedy);
        }
    }

    pub(crate) fn keepalive(
        &mut self,
        key: &str,
        found: Option<&Spanned<ConfigDuration>>,
        default: Duration,
    ) -> Duration {
        let Some(spanned) = found else {
            return default;
        };
        let every = spanned.get_ref().0;
        if !every.is_zero() && !(KEEPALIVE_MIN..=KEEPALIVE_MAX).contains(&every) {
            self.problem(
                spanned.span().start,
                key,
                format_duration(every),
                "use 1s to 9h, or 0 to disable keepalive probes",
            );
        }
        every
    }

    /// Port 0 is reported and returned as `None`.
    pub(crate) fn port(&mut self, key: &str, found: &Spanned<u16>) -> Option<u16> {
        let port = *found.get_ref();
        if port == 0 {
            self.problem(found.span().start, key, 0, "use a port from 1 to 65535");
        }
        (port > 0).then_some(port)
    }

    /// Validates a prefix length of at most `max` bits.
    pub(crate) fn leading_bits(
        &mut self,
        key: &str,
        found: Option<&Spanned<u8>>,
        max: u8,
        default: u8,
    ) -> u8 {
        let Some(bits) = found else { return default };
        if *bits.get_ref() > max {
            let remedy = format!("use a prefix length of 0 to {max} bits");
            self.problem(bits.span().start, key, bits.get_ref(), remedy);
        }
        *bits.get_ref()
    }

    /// Parses a rate such as `100/10s`. `0` means no limit.
    pub(crate) fn rate(&mut self, key: &str, found: &Spanned<String>) -> Option<Rate> {
        let text = found.get_ref().as_str();
        if text == "0" {
            return None;
        }
        let parts = text.split_once('/').and_then(|(count, per)| {
            let count: u32 = count.parse().ok().filter(|n| *n > 0)?;
            Some((count, parse_duration(per).ok()?))
        });
        match parts {
            Some((count, per)) if (RATE_PER_MIN..=RATE_PER_MAX).contains(&per) => {
                return Some(Rate { count, per });
            }
            _ => self.problem(
                found.span().start,
                key,
                format!("{text:?}"),
                "write a count and a period of 1s to 1d, e.g. \"100/10s\", or \"0\" for no limit",
            ),
        }
        None
    }

    /// Parses a non-empty list of distinct networks.
    pub(crate) fn networks(&mut self, key: &str, raw: &Spanned<RawNetworks>) -> Vec<Network> {
        let (at, names) = (raw.span().start, raw.get_ref().all());
        if names.is_empty() {
            self.problem(at, key, "[]", NETWORK_REMEDY);
        }
        let mut found = Vec::new();
        for name in names {
            match name.parse::<Network>() {
                Err(why) => self.problem(at, key, format!("{name:?}"), network_remedy(why)),
                Ok(network) if found.contains(&network) => {
                    self.problem(
                        at,
                        key,
                        format!("{network} twice"),
                        "list each network once",
                    );
                }
                Ok(network) => found.push(network),
            }
        }
        found
    }

    pub(crate) fn optional_networks(
        &mut self,
        key: &str,
        raw: Option<&Spanned<RawNetworks>>,
    ) -> Vec<Network> {
        raw.map_or_else(Vec::new, |raw| self.networks(key, raw))
    }

    pub(crate) fn require_known(
        &mut self,
        key: &str,
        name: &Spanned<String>,
        known: &BTreeSet<&str>,
        what: &str,
    ) {
        if !known.contains(name.get_ref().as_str()) {
            let remedy = if known.is_empty() {
                format!("add a [[{what}]] with that name")
            } else {
                format!("use one of: {}", listed(known.iter().copied()))
            };
            self.problem(
                name.span().start,
                key,
                format!("{:?}, which is not a {what}", name.get_ref()),
                remedy,
            );
        }
    }
}

/// Suggests the intended network if the address has host bits set.
fn network_remedy(why: ParseNetworkError) -> String {
    match why {
        ParseNetworkError::Bits(meant) => {
            format!(
                "write the network address, \"{meant}\", or a single address without a prefix length"
            )
        }
        ParseNetworkError::Netmask => {
            "write a valid netmask, e.g. 255.255.255.0, or a prefix length".to_owned()
        }
        ParseNetworkError::Address | ParseNetworkError::Prefix(_) => NETWORK_REMEDY.to_owned(),
    }
}

/// Returns whether a name is valid, and so usable in arguments such as `backend/server`.
pub fn is_name(name: &str) -> bool {
    (1..=63).contains(&name.len())
        && !name.starts_with('-')
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}
