//! Parses `server` and `default-server` lines.
//!
//! Each server remembers which of its options assembly has read, and the others are refused.

use super::address::{self, Host, Ports};
use super::keywords::{HTTP, LOGS, NAMES, TUNING};
use super::words::{Listed, NONE, ONE, Parsed, Refusal, SEE_MANUAL, Words, invalid, unsupported};
use crate::findings::{Ledger, LineId, UNKNOWN_REMEDY};
use crate::value::{IntoToml as _, MS, Table, Value};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::IpAddr;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ServerHost {
    Ip(IpAddr),
    Name(String),
}

#[derive(Debug)]
pub(super) struct Server {
    pub at: LineId,
    pub name: String,
    pub address: ServerHost,
    pub port: Option<u16>,
    pub options: Options,
    pub annotation: Table,
}

/// The options of a server, each with whether it has been read.
#[derive(Clone, Debug, Default)]
pub(super) struct Options(BTreeMap<&'static str, (Value, Cell<bool>)>);

#[derive(Clone, Copy)]
enum Shape {
    Flag,
    Number(u32, u32),
    /// A duration above zero.
    Interval,
    Time,
    Address,
    Text,
    Choice(&'static [&'static str]),
}
use Shape::{Address, Choice, Flag, Interval, Number, Text, Time};

/// The feature without which an option has no effect.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Needs {
    Nothing,
    Check,
    Agent,
    Tls,
    Observe,
}

const PORT: Shape = Number(1, 65535);
const COUNT: Shape = Number(0, u32::MAX);

/// The options that assembly converts.
const CONVERTED: &[(&str, Shape, Needs)] = &[
    ("addr", Address, Needs::Check),
    ("agent-check", Flag, Needs::Nothing),
    ("agent-inter", Interval, Needs::Agent),
    ("agent-port", PORT, Needs::Agent),
    ("backup", Flag, Needs::Nothing),
    ("ca-file", Text, Needs::Tls),
    ("check", Flag, Needs::Nothing),
    ("check-alpn", Text, Needs::Tls),
    ("check-send-proxy", Flag, Needs::Check),
    ("check-sni", Text, Needs::Tls),
    ("check-ssl", Flag, Needs::Check),
    ("crl-file", Text, Needs::Tls),
    ("crt", Text, Needs::Tls),
    ("disabled", Flag, Needs::Nothing),
    ("downinter", Interval, Needs::Check),
    ("error-limit", Number(1, u32::MAX), Needs::Observe),
    ("fall", Number(1, 1000), Needs::Check),
    ("fastinter", Interval, Needs::Check),
    ("id", Number(1, u32::MAX), Needs::Nothing),
    (
        "init-state",
        Choice(&["up", "fully-up", "down", "fully-down", "none"]),
        Needs::Nothing,
    ),
    ("inter", Interval, Needs::Check),
    ("maxconn", COUNT, Needs::Nothing),
    ("maxqueue", COUNT, Needs::Nothing),
    ("minconn", COUNT, Needs::Nothing),
    ("non-stick", Flag, Needs::Nothing),
    ("observe", Choice(&["layer4", "layer7"]), Needs::Nothing),
    (
        "on-error",
        Choice(&["fastinter", "fail-check", "sudden-death", "mark-down"]),
        Needs::Observe,
    ),
    (
        "on-marked-down",
        Choice(&["shutdown-sessions"]),
        Needs::Nothing,
    ),
    (
        "on-marked-up",
        Choice(&["shutdown-backup-sessions"]),
        Needs::Nothing,
    ),
    ("port", PORT, Needs::Check),
    ("rise", Number(1, 1000), Needs::Check),
    ("send-proxy", Flag, Needs::Nothing),
    ("send-proxy-v2", Flag, Needs::Nothing),
    ("slowstart", Time, Needs::Nothing),
    ("track", Text, Needs::Nothing),
    ("verify", Choice(&["none", "required"]), Needs::Tls),
    ("verifyhost", Text, Needs::Tls),
    ("weight", Number(0, 256), Needs::Nothing),
];

/// Options that cancel another one.
const CANCELS: &[(&str, &str)] = &[
    ("enabled", "disabled"),
    ("no-agent-check", "agent-check"),
    ("no-backup", "backup"),
    ("no-check", "check"),
    ("no-check-ssl", "check-ssl"),
    ("no-send-proxy", "send-proxy"),
    ("no-send-proxy-v2", "send-proxy-v2"),
    ("no-verifyhost", "verifyhost"),
    ("stick", "non-stick"),
];

const WITH_SSL: &str = "applies only with `ssl`";
const DEFAULT: &str = "this is the default";

const NO_EFFECT: &[Listed] = &[
    ("alpn", ONE, WITH_SSL),
    ("check-proto h1", NONE, DEFAULT),
    ("check-reuse-pool", NONE, TUNING),
    (
        "cookie",
        ONE,
        "applies only with a `cookie` line in mode http",
    ),
    ("guid", ONE, NAMES),
    ("hash-key", ONE, "the agent uses its own hash function"),
    ("log-proto", ONE, LOGS),
    ("max-reuse", ONE, HTTP),
    ("no-ssl", NONE, DEFAULT),
    ("no-ssl-reuse", NONE, TUNING),
    ("no-tfo", NONE, TUNING),
    ("no-tls-tickets", NONE, TUNING),
    ("npn", ONE, WITH_SSL),
    ("pool-conn-name", ONE, HTTP),
    ("pool-low-conn", ONE, HTTP),
    ("pool-max-conn", ONE, HTTP),
    ("pool-purge-delay", ONE, HTTP),
    ("proto h1", NONE, DEFAULT),
    ("sni", ONE, WITH_SSL),
    ("ssl-reuse", NONE, TUNING),
    ("tfo", NONE, TUNING),
    ("tls-tickets", NONE, TUNING),
    ("ws", ONE, HTTP),
];

const DNS: &str = "DNS names are resolved every 5 s with the system resolver, and the server is not used until its name resolves";
const SUITES: &str = "checks use TLS 1.2 or 1.3 with the agent's own cipher suites";

const DIFFERS: &[Listed] = &[
    ("ciphers", ONE, SUITES),
    ("ciphersuites", ONE, SUITES),
    ("force-tlsv12", NONE, SUITES),
    ("force-tlsv13", NONE, SUITES),
    ("init-addr", 0..=1, DNS),
    ("no-sslv3", NONE, SUITES),
    ("no-tlsv10", NONE, SUITES),
    ("no-tlsv11", NONE, SUITES),
    (
        "proxy-v2-options",
        ONE,
        "the PROXY header has only the addresses and ports",
    ),
    ("resolve-net", ONE, DNS),
    ("resolve-opts", 0..=1, DNS),
    ("resolve-prefer", ONE, DNS),
    ("resolvers", ONE, DNS),
    ("ssl-max-ver", ONE, SUITES),
    ("ssl-min-ver", ONE, SUITES),
    (
        "tcp-ut",
        ONE,
        "`keepalive` decides when a connection is dead",
    ),
];

const SOCKS: &str = "SOCKS proxies are not supported";
const REACHABLE: &str = "use an address that the nodes can reach";
const HTTP_1: &str = "only HTTP/1.0 and HTTP/1.1 are supported";
const TLS_FIELDS: &str = "TLS details in the PROXY header are not supported";
const TLS_FIELDS_REMEDY: &str = "use `send-proxy-v2` if the server does not read them";

/// Options that are not supported, each with the remedy.
const UNSUPPORTED: &[(Listed, &str)] = &[
    (
        (
            "agent-addr",
            ONE,
            "an agent check on another host is not supported",
        ),
        "run the check agent on the server itself: `agent-check agent-port PORT`",
    ),
    (
        ("agent-send", ONE, "an agent check cannot send data"),
        "make the check agent reply as soon as a client connects",
    ),
    (
        ("check-proto", ONE, HTTP_1),
        "remove the option if the server also speaks HTTP/1.1",
    ),
    (("check-via-socks4", NONE, SOCKS), REACHABLE),
    (
        ("namespace", ONE, "network namespaces are not supported"),
        REACHABLE,
    ),
    (
        ("proto", ONE, HTTP_1),
        "use `mode tcp` if the clients speak the server's protocol",
    ),
    (
        ("redir", ONE, "redirecting clients is not supported"),
        "remove `redir` if clients may be served through the virtual IP",
    ),
    (("send-proxy-v2-ssl", NONE, TLS_FIELDS), TLS_FIELDS_REMEDY),
    (
        ("send-proxy-v2-ssl-cn", NONE, TLS_FIELDS),
        TLS_FIELDS_REMEDY,
    ),
    (
        ("shard", ONE, "sharded stick tables are not supported"),
        "remove the option",
    ),
    (("socks4", ONE, SOCKS), REACHABLE),
    (
        (
            "ssl",
            NONE,
            "TLS from the proxy to the server is not supported",
        ),
        "if the clients can negotiate TLS with the server themselves, use `mode tcp` and replace `ssl` with `check-ssl`",
    ),
];

impl Options {
    /// Parses options on top of the existing ones.
    pub(super) fn read(&mut self, words: &mut Words<'_>) -> Parsed<()> {
        while let Some(word) = words.peek() {
            if let Some((name, shape, _)) = CONVERTED.iter().find(|(name, ..)| words.eat(name)) {
                let value = shape.read(name, words)?;
                self.0.insert(name, (value, Cell::new(false)));
            } else if let Some((_, name)) = CANCELS.iter().find(|(name, _)| words.eat(name)) {
                self.0.remove(name);
            } else if words.eat("source") {
                let value = source(words)?.into_toml();
                self.0.insert("usesrc", (value, Cell::new(false)));
            } else if !words.skip_option(NO_EFFECT, DIFFERS)? {
                let Some((listed, remedy)) = UNSUPPORTED.iter().find(|(l, _)| l.0 == word) else {
                    let message = format!("unknown option `{word}`");
                    words.refuse(Refusal::invalid(message, UNKNOWN_REMEDY));
                    // The number of its arguments is unknown too.
                    drop(words.remainder());
                    break;
                };
                words.listed(std::slice::from_ref(listed))?;
                words.refuse(Refusal::unsupported(listed.2, remedy));
            }
        }
        Ok(())
    }

    pub(super) fn get(&self, name: &str) -> Option<&Value> {
        let (value, is_read) = self.0.get(name)?;
        is_read.set(true);
        Some(value)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.get(name)?.as_str()
    }

    pub(super) fn number<T: TryFrom<i64>>(&self, name: &str) -> Option<T> {
        T::try_from(self.get(name)?.as_integer()?).ok()
    }

    /// The version of the PROXY header that the server gets.
    pub(super) fn send_proxy(&self) -> Option<&'static str> {
        match (self.has("send-proxy"), self.has("send-proxy-v2")) {
            (_, true) => Some("v2"),
            (true, _) => Some("v1"),
            _ => None,
        }
    }
}

impl Shape {
    fn read(self, name: &str, words: &mut Words<'_>) -> Parsed<Value> {
        Ok(match self {
            Flag => true.into_toml(),
            Number(min, max) => words.number(name, min..=max)?.into_toml(),
            Interval | Time => {
                let time = words.duration(name, MS)?;
                if time.is_zero() && matches!(self, Interval) {
                    return invalid(format!("`{name}` has an invalid value"), SEE_MANUAL);
                }
                time.into_toml()
            }
            Address => words.parsed::<IpAddr>(name)?.to_string().into_toml(),
            Text => words.value(name)?.into_toml(),
            Choice(known) => words.one_of(name, known)?.into_toml(),
        })
    }
}

/// Parses the arguments of `source`. Returns whether servers see the client's address.
pub(super) fn source(words: &mut Words<'_>) -> Parsed<bool> {
    const INTERFACE: &[Listed] = &[("interface", ONE, "the routing table selects the interface")];
    let (host, _) = words.converted("source", address::read)?;
    words.skip_option(&[], INTERFACE)?;
    if !words.eat("usesrc") {
        if !matches!(host, Host::Any4 | Host::Any6) {
            words.note("servers see the address of the VIP owner, so their firewalls must allow every node");
        }
        return Ok(false);
    }
    match words.value("usesrc")? {
        "clientip" => {}
        "client" => words.note("servers see the client's address, but not its port"),
        _ => {
            let remedy = "use `usesrc clientip` if servers should see the client's address";
            return unsupported("this source address is not supported", remedy);
        }
    }
    words.skip_option(&[], INTERFACE)?;
    Ok(true)
}

impl Server {
    /// Parses `ADDRESS OPTIONS..`. A refused option does not lose the server.
    pub(super) fn read(
        name: &str,
        words: &mut Words<'_>,
        base: &Options,
        annotation: &Table,
    ) -> Parsed<Server> {
        let text = words.value("server")?;
        let Some((host, ports)) = address::read(text) else {
            return invalid(
                format!("{text:?} is not a valid address"),
                "write ADDRESS:PORT",
            );
        };
        let address = match host {
            Host::Ip(ip) => ServerHost::Ip(ip),
            Host::Name(name) => ServerHost::Name(name.to_owned()),
            Host::Any4 | Host::Any6 => {
                let message = "forwarding to the client's original destination is not supported";
                return unsupported(message, "use the server's own address");
            }
            Host::Other => {
                let remedy = "make the server listen on an address that all nodes can reach";
                return unsupported("only IP addresses and DNS names are supported", remedy);
            }
        };
        let port = match ports {
            Ports::Same => None,
            Ports::Range(first, last) if first == last => Some(first),
            Ports::Range(..) | Ports::Shifted => {
                let message = "port offsets and ranges are not supported for servers";
                let remedy = "write a frontend and a backend for each port, or make the server listen on the ports that clients use";
                return unsupported(message, remedy);
            }
        };
        let mut options = base.clone();
        if let Err(refusal) = words.attempt(|words| options.read(words))? {
            words.refuse(refusal);
        }
        Ok(Server {
            at: words.at(),
            name: name.to_owned(),
            address,
            port,
            options,
            annotation: annotation.clone(),
        })
    }

    pub(super) fn is_backup(&self) -> bool {
        self.options.has("backup")
    }

    /// Accounts for the options that have no effect because the server lacks a feature.
    pub(super) fn lacks(&self, feature: Needs, why: &str, ledger: &mut Ledger) {
        for (name, _, needs) in CONVERTED {
            if *needs == feature && self.options.has(name) {
                ledger.unneeded(self.at, &format!("`{name}`: {why}"));
            }
        }
    }

    pub(super) fn refuse_unread_options(&self, ledger: &mut Ledger) {
        for (name, _) in self.options.0.iter().filter(|(_, (_, read))| !read.get()) {
            let message = format!("`{name}` cannot be converted together with the other options");
            ledger.refuse(self.at, message, UNKNOWN_REMEDY);
        }
    }
}
