//! `[log]`: the destination of the session log.

use super::platform::{WINDOWS, is_absolute, path_remedy};
use crate::problems::Checker;
use crate::units::ByteSize;
use ha_core::model::{LogTarget, SyslogAddress};
use serde::Deserialize;
use std::path::{Path, PathBuf};
use toml::Spanned;

/// The default size at which the agent rotates the file.
const LOG_SIZE: u64 = 256 << 20;
/// HAProxy's facility names, indexed by number.
const FACILITIES: [&str; 24] = [
    "kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "auth2",
    "ftp", "ntp", "audit", "alert", "cron2", "local0", "local1", "local2", "local3", "local4",
    "local5", "local6", "local7",
];

const TARGET_REMEDY: &str = "write one of { file = \"/var/log/ha-agent/sessions.log\" }, { syslog = \"/dev/log\" }, { syslog = \"udp/10.0.0.5:514\" } and { journal = true }";
const WINDOWS_REMEDY: &str = r#"write { file = 'C:\ProgramData\ha-agent\logs\sessions.log' } or { syslog = "udp/10.0.0.5:514" }"#;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    pub target: LogTarget,
    /// The program name in each line.
    pub tag: String,
}

impl Default for LogConfig {
    /// The tag matches existing syslog rules for HAProxy.
    fn default() -> Self {
        LogConfig {
            target: LogTarget::default(),
            tag: "haproxy".to_owned(),
        }
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RawLog {
    /// Absolute path.
    pub file: Option<std::path::PathBuf>,
    /// Size at which the file is renamed to `NAME.1`. Default: `"256M"`.
    pub size: Option<ByteSize>,
    /// `"udp/ADDRESS:PORT"`, or on Linux a socket such as `"/dev/log"`.
    pub syslog: Option<String>,
    /// Syslog facility. Default: `"local0"`.
    pub facility: Option<String>,
    /// Log to the systemd journal. Default: `false`.
    pub journal: Option<bool>,
    /// Program name, up to 32 characters. Default: `"haproxy"`.
    pub tag: Option<String>,
}

pub(crate) fn parse(
    checker: &mut Checker<'_>,
    raw: Option<&Spanned<RawLog>>,
    data_dir: &Path,
) -> LogConfig {
    let mut default = LogConfig::default();
    if WINDOWS {
        default.target = LogTarget::File {
            path: data_dir.join("sessions.log"),
            size: LOG_SIZE,
        };
    }
    let Some(raw) = raw else { return default };
    let (at, raw) = (raw.span().start, raw.get_ref());
    let target = match (&raw.file, &raw.syslog, raw.journal) {
        (Some(path), None, None | Some(false)) => parse_log_file(checker, at, path, raw.size),
        (None, Some(text), None | Some(false)) if WINDOWS && !text.starts_with("udp/") => {
            let found = format!("{text:?}, but Windows has no local syslog socket");
            checker.problem(at, "log.syslog", found, WINDOWS_REMEDY);
            default.target
        }
        (None, None, Some(true)) if WINDOWS => {
            let found = "true, but Windows has no systemd journal";
            checker.problem(at, "log.journal", found, WINDOWS_REMEDY);
            default.target
        }
        (None, Some(text), None | Some(false)) => {
            parse_syslog(checker, at, text, raw.facility.as_deref())
        }
        (None, None, Some(true)) => LogTarget::Journal,
        (None, None, _) => default.target,
        _ => {
            let remedy = if WINDOWS {
                WINDOWS_REMEDY
            } else {
                TARGET_REMEDY
            };
            checker.problem(at, "log", "more than one destination", remedy);
            default.target
        }
    };
    let tag = raw.tag.clone().unwrap_or(default.tag);
    let is_word = |c: char| c.is_ascii_graphic() && !"[]:".contains(c);
    if !(1..=32).contains(&tag.len()) || !tag.chars().all(is_word) {
        let remedy = "use a program name of at most 32 characters, e.g. \"haproxy\"";
        checker.problem(at, "log.tag", format!("{tag:?}"), remedy);
    }
    LogConfig { target, tag }
}

fn parse_log_file(
    checker: &mut Checker<'_>,
    at: usize,
    path: &PathBuf,
    size: Option<ByteSize>,
) -> LogTarget {
    if !is_absolute(path) {
        let remedy = path_remedy("/var/log/ha-agent/sessions.log", r"logs\sessions.log");
        checker.problem(at, "log.file", format!("{path:?}"), remedy);
    }
    LogTarget::File {
        path: path.clone(),
        size: size.map_or(LOG_SIZE, |size| size.0),
    }
}

fn parse_syslog(
    checker: &mut Checker<'_>,
    at: usize,
    text: &str,
    facility: Option<&str>,
) -> LogTarget {
    let reached = match text.strip_prefix("udp/") {
        Some(address) => address.parse().ok().map(SyslogAddress::Udp),
        None => text
            .starts_with('/')
            .then(|| SyslogAddress::Path(text.into())),
    };
    if reached.is_none() {
        let remedy = "write the path of a socket (\"/dev/log\"), or an address and port (\"udp/10.0.0.5:514\")";
        checker.problem(at, "log.syslog", format!("{text:?}"), remedy);
    }
    let word = facility.unwrap_or("local0");
    let number = FACILITIES.iter().position(|known| *known == word);
    if number.is_none() {
        let remedy = "use \"local0\" to \"local7\", \"daemon\", or another syslog facility";
        checker.problem(at, "log.facility", format!("{word:?}"), remedy);
    }
    LogTarget::Syslog {
        at: reached.unwrap_or_else(|| SyslogAddress::Path("/dev/log".into())),
        facility: number.unwrap_or_default() as u8,
    }
}
