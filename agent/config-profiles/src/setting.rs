//! The settings of a profile and the validation of their values.

use crate::{ProfileError, ports};
use ha_core::base::network::address_and_prefix;

/// The longest path or service name, in bytes.
const TEXT_MAX: usize = 200;
/// A user who types one of these has misread the question.
const CONFIRMATIONS: [&str; 5] = ["y", "n", "yes", "no", "none"];

/// The type of a value. No valid value can escape from a quoted TOML string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingKind {
    /// An IPv4 or IPv6 address with a prefix length.
    Address,
    /// 1 to 63 letters, digits, `-`, `_` and `.`, not starting with `-`.
    Name,
    /// A comma-separated list of distinct names.
    Names,
    /// A `Name` other than a yes or no. Paragon lets its administrator choose a GUID, so it need
    /// not be a UUID.
    Guid,
    /// An absolute path of Linux or Windows, for a literal TOML string.
    Path,
    /// A service's name or, on Windows, its display name, for a literal TOML string.
    Service,
    /// A port number.
    Port,
    /// Ports and ranges, such as `515,9100-9102,udp/161`. At least one is for TCP.
    Ports,
    /// An access key of the application. Limited like `Guid`.
    Key,
}

/// One placeholder in a profile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setting {
    pub name: &'static str,
    pub kind: SettingKind,
    /// `None` if the setting is required.
    pub default: Option<&'static str>,
    pub example: &'static str,
    pub meaning: &'static str,
}

/// Why a setting has no usable value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingError {
    #[error("{name}: missing; set it to {meaning}, for example {name}={example}")]
    Missing {
        name: &'static str,
        meaning: &'static str,
        example: &'static str,
    },
    #[error("{name}: found {found:?}; use {expected}, for example {example}")]
    Invalid {
        name: &'static str,
        found: String,
        expected: &'static str,
        example: &'static str,
    },
}

impl Setting {
    /// Parses `name | kind | default or * | example | meaning`.
    pub(super) fn parse(line: &'static str) -> Option<Setting> {
        let mut parts = line.splitn(5, '|').map(str::trim);
        let (name, kind, default, example, meaning) = (
            parts.next()?,
            parts.next()?,
            parts.next()?,
            parts.next()?,
            parts.next()?,
        );
        let kind = match kind {
            "address" => SettingKind::Address,
            "name" => SettingKind::Name,
            "names" => SettingKind::Names,
            "service" => SettingKind::Service,
            "guid" => SettingKind::Guid,
            "path" => SettingKind::Path,
            "port" => SettingKind::Port,
            "ports" => SettingKind::Ports,
            "key" => SettingKind::Key,
            _ => return None,
        };
        Some(Setting {
            name,
            kind,
            default: (default != "*").then_some(default),
            example,
            meaning,
        })
    }

    /// Returns the validated value or the default.
    ///
    /// # Errors
    /// The value is missing or invalid.
    pub fn value(&self, given: Option<&str>) -> Result<String, SettingError> {
        let Setting {
            name,
            meaning,
            example,
            ..
        } = *self;
        let Some(value) = given.or(self.default) else {
            return Err(SettingError::Missing {
                name,
                meaning,
                example,
            });
        };
        let (valid, expected) = match self.kind {
            SettingKind::Address => (is_address(value), "an IP address with a prefix length"),
            SettingKind::Name => (
                is_name(value),
                "a name of letters (A-Z, a-z), digits, `-`, `_` and `.`",
            ),
            SettingKind::Key => (
                is_identifier(value),
                "a key of letters (A-Z, a-z) and digits",
            ),
            SettingKind::Guid => (
                is_identifier(value),
                "a GUID of letters (A-Z, a-z), digits and `-`, without braces",
            ),
            SettingKind::Path => (
                is_text(value) && is_absolute(value),
                "an absolute path without quotation marks, braces or `%`",
            ),
            SettingKind::Port => (ports::number(value).is_some(), "a port from 1 to 65535"),
            SettingKind::Ports => (
                ports::parse(value).is_some(),
                "distinct ports or ranges from 1 to 65535, separated by commas, with `udp/` before a UDP port and at least one TCP port",
            ),
            SettingKind::Names => (are_names(value), "distinct names separated by commas"),
            SettingKind::Service => (
                is_text(value),
                "one line without quotation marks, braces or `%`",
            ),
        };
        if valid {
            return Ok(value.to_owned());
        }
        Err(SettingError::Invalid {
            name,
            found: value.to_owned(),
            expected,
            example,
        })
    }
}

/// Pairs each setting with its value. `owner` names what has the settings.
pub(super) fn values(
    settings: &[Setting],
    given: &[(String, String)],
    owner: &str,
) -> Result<Vec<(Setting, String)>, ProfileError> {
    let mut problems = Vec::new();
    for (at, (name, _)) in given.iter().enumerate() {
        if !settings.iter().any(|setting| setting.name == name) {
            let known: Vec<_> = settings.iter().map(|setting| setting.name).collect();
            problems.push(format!(
                "{name}: {owner} has no such setting; use one of {}",
                known.join(", ")
            ));
        } else if given[..at].iter().any(|(before, _)| before == name) {
            problems.push(format!("{name}: set more than once; remove the duplicate"));
        }
    }
    let mut values = Vec::new();
    for setting in settings {
        let value = given.iter().find(|(name, _)| name == setting.name);
        match setting.value(value.map(|(_, value)| value.as_str())) {
            Ok(value) => values.push((*setting, value)),
            Err(why) => problems.push(why.to_string()),
        }
    }
    if problems.is_empty() {
        Ok(values)
    } else {
        Err(ProfileError(problems))
    }
}

/// An argument without `=`.
#[derive(Debug, thiserror::Error)]
#[error("use KEY=VALUE, for example nodes=node-1,node-2")]
pub struct AssignmentError;

/// Parses a `KEY=VALUE` command line argument.
pub fn assignment(text: &str) -> Result<(String, String), AssignmentError> {
    let (key, value) = text.split_once('=').ok_or(AssignmentError)?;
    Ok((key.to_owned(), value.to_owned()))
}

fn is_address(text: &str) -> bool {
    !text.contains('+') && matches!(address_and_prefix(text), Ok((_, Some(_))))
}

fn is_name(text: &str) -> bool {
    (1..=63).contains(&text.len())
        && !text.starts_with('-')
        && text
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b))
}

fn is_identifier(text: &str) -> bool {
    is_name(text) && !CONFIRMATIONS.contains(&text.to_lowercase().as_str())
}

/// `std::path` knows only the paths of the platform that it runs on.
fn is_absolute(text: &str) -> bool {
    matches!(
        text.as_bytes(),
        [b'/', ..] | [b'\\', b'\\', ..] | [b'A'..=b'Z' | b'a'..=b'z', b':', b'\\' | b'/', ..]
    )
}

/// systemd expands `%` in the paths of a unit.
fn is_text(text: &str) -> bool {
    (1..=TEXT_MAX).contains(&text.len())
        && !text.chars().any(|c| c.is_control() || "'\"{}%".contains(c))
}

fn are_names(text: &str) -> bool {
    let names: Vec<&str> = text.split(',').map(str::trim).collect();
    names
        .iter()
        .enumerate()
        .all(|(at, name)| is_name(name) && !names[..at].contains(name))
}
