//! Converts the `global` section. Most lines are not needed, and some map to `agent.toml`.

use super::keywords::{HTTP, LOGS, NAMES, PROCESS, STATE, TLS, TUNING};
use super::words::{ANY, Listed, NONE, ONE, Outcome, Parsed, SOME, Statement, Words, invalid};
use crate::findings::{Ledger, UNKNOWN, UNKNOWN_REMEDY};
use crate::value::{Table, TableExt as _};

/// The `global` keywords that are not needed, by prefix: `tune.` matches every `tune.*` keyword.
const GLOBAL: &[(&str, &str)] = &[
    ("51degrees-", "device detection is not used"),
    ("deviceatlas-", "device detection is not used"),
    ("wurfl-", "device detection is not used"),
    ("crt-base", TLS),
    ("issuers-chain-path", TLS),
    ("key-base", TLS),
    ("maxsslconn", TLS),
    ("maxsslrate", TLS),
    ("ssl-", TLS),
    ("busy-polling", TUNING),
    ("max-spread-checks", TUNING),
    ("maxcompcpuusage", TUNING),
    ("maxcomprate", TUNING),
    ("maxpipes", TUNING),
    ("maxzlibmem", TUNING),
    ("no-", TUNING),
    ("noepoll", TUNING),
    ("noevports", TUNING),
    ("nogetaddrinfo", TUNING),
    ("nokqueue", TUNING),
    ("nopoll", TUNING),
    ("noreuseport", TUNING),
    ("nosplice", TUNING),
    ("profiling.", TUNING),
    ("tune.", TUNING),
    ("h1-", HTTP),
    ("h2-", HTTP),
    ("httpclient.", HTTP),
    ("log-", LOGS),
    ("description", NAMES),
    ("node", NAMES),
    ("localpeer", STATE),
    ("server-state-", STATE),
    ("cluster-secret", PROCESS),
    ("cpu-", PROCESS),
    ("debug", PROCESS),
    ("default-path", PROCESS),
    ("expose-", PROCESS),
    ("external-check", PROCESS),
    ("fd-hard-limit", PROCESS),
    ("gid", PROCESS),
    ("harden.", PROCESS),
    ("close-spread-time", PROCESS),
    ("grace", PROCESS),
    ("hard-stop-after", PROCESS),
    ("insecure-", PROCESS),
    ("limited-quic", PROCESS),
    ("lua-", "Lua scripts are not used"),
    ("master-worker", PROCESS),
    ("mworker-", PROCESS),
    ("nbproc", PROCESS),
    ("numa-", PROCESS),
    ("pp2-", PROCESS),
    ("prealloc-fd", PROCESS),
    ("quiet", PROCESS),
    ("set-dumpable", PROCESS),
    ("set-var", "only HAProxy's rules use this variable"),
    ("set-var-fmt", "only HAProxy's rules use this variable"),
    ("setcap", PROCESS),
    ("strict-limits", PROCESS),
    ("thread-", PROCESS),
    ("uid", PROCESS),
    ("ulimit-n", PROCESS),
    ("unix-bind", PROCESS),
    ("warn-blocked-traffic-after", PROCESS),
    ("zero-warning", PROCESS),
];

/// Keywords that are not needed, and whose number of arguments is checked.
const COUNTED: &[Listed] = &[
    ("chroot", ONE, PROCESS),
    ("daemon", NONE, PROCESS),
    ("group", ONE, PROCESS),
    ("log", 2..=usize::MAX, LOGS),
    ("nbthread", ONE, PROCESS),
    ("pidfile", ONE, PROCESS),
    ("stats bind-process", SOME, PROCESS),
    ("stats maxconn", ONE, PROCESS),
    ("stats timeout", ONE, PROCESS),
    ("user", ONE, PROCESS),
];

const RATES: &str = "the agent has no rate limit for all clients together";
const DIFFERS: &[Listed] = &[("maxconnrate", ONE, RATES), ("maxsessrate", ONE, RATES)];

/// The global settings that affect other sections.
#[derive(Debug, Default)]
pub(super) struct Global {
    /// The process-wide connection limit, which no frontend can exceed.
    pub maxconn: Option<u32>,
    /// The jitter of check intervals, in percent.
    pub spread: u32,
    /// The directory of a relative `ca-file`.
    pub ca_base: Option<String>,
    /// Whether `ssl-server-verify none` is set.
    pub skips_verification: bool,
    /// Keys from `#@` annotations.
    pub annotation: Table,
}

impl Global {
    pub(super) fn take(&mut self, statement: &Statement, ledger: &mut Ledger) {
        if !statement.annotation.is_empty() {
            self.annotation.merge(&statement.annotation);
            ledger.taken(statement.at);
        }
        statement
            .read(|words| self.read(words, ledger))
            .record(ledger);
    }

    fn read(&mut self, words: &mut Words<'_>, ledger: &mut Ledger) -> Parsed<Outcome> {
        if words.eat("maxconn") {
            self.maxconn = Some(words.number("maxconn", 1..=u32::MAX)?);
            words.note("the limit applies to each frontend separately, whereas HAProxy applies it to their total; `sessions_max` in agent.toml limits the total, but resets further connections");
        } else if words.eat("stats socket") {
            return socket(words, ledger);
        } else if words.eat("spread-checks") {
            self.spread = words.number("spread-checks", 0..=50)?;
        } else if words.eat("ca-base") {
            self.ca_base = Some(words.value("ca-base")?.to_owned());
        } else if words.eat("ssl-server-verify") {
            let verify = words.one_of("ssl-server-verify", &["none", "required"])?;
            self.skips_verification = verify == "none";
        } else if !words.skip_option(&[], DIFFERS)? && words.peek().is_some() {
            return classify(words);
        }
        Ok(Outcome::Converted)
    }
}

/// The outcome of a line that is not needed, whatever its arguments are.
fn classify(words: &mut Words<'_>) -> Parsed<Outcome> {
    if let Some(why) = words.listed(COUNTED)? {
        return Ok(Outcome::NoEffect(why));
    }
    words.eat("no");
    let word = words.value("no")?;
    let matches =
        |known: &str| word == known || known.ends_with(['-', '.']) && word.starts_with(known);
    let Some((_, why)) = GLOBAL.iter().find(|(known, _)| matches(known)) else {
        return invalid(UNKNOWN, UNKNOWN_REMEDY);
    };
    drop(words.remainder());
    Ok(Outcome::NoEffect(why))
}

/// Converts `stats socket` to `runtime_socket` in `agent.toml`.
fn socket(words: &mut Words<'_>, ledger: &mut Ledger) -> Parsed<Outcome> {
    const OPTIONS: &[Listed] = &[
        ("expose-fd", ONE, PROCESS),
        ("gid", ONE, PROCESS),
        ("mode", ONE, PROCESS),
        ("name", ONE, NAMES),
        ("process", ONE, PROCESS),
        ("severity-output", ONE, PROCESS),
        ("ssl", ANY, TLS),
        ("thread", ONE, PROCESS),
        ("uid", ONE, PROCESS),
        ("user", ONE, PROCESS),
        ("v4v6", NONE, TUNING),
    ];
    let path = words.value("stats socket")?;
    // The agent's systemd unit cannot create a socket in any other directory.
    let mut keys = Table::of("path", "/run/ha-agent/haproxy.sock");
    loop {
        if let Some(word) = ["level", "group"].into_iter().find(|word| words.eat(word)) {
            keys.set(word, words.value(word)?);
        } else if words.listed(OPTIONS)?.is_none() {
            break;
        }
    }
    if !path.strip_prefix("unix@").unwrap_or(path).starts_with('/') {
        let why = "the runtime socket must be a Unix socket: set `runtime_socket` in agent.toml";
        return Ok(Outcome::NoEffect(why));
    }
    ledger.agent(format!("runtime_socket = {keys}"));
    Ok(Outcome::NoEffect(
        "each node has its own socket (`runtime_socket` in agent.toml): point hatop, exporters and other tools at the new path",
    ))
}
