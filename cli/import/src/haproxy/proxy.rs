//! Parses a `frontend`, `backend` or `listen` section, after the `defaults` that it inherits.
//!
//! A repeated setting overrides the earlier one. Each setting remembers whether assembly has read
//! it, and the others are refused.

use super::access::{Rule, Stage};
use super::acl::{Acls, networks};
use super::binds::Bind;
use super::checks::Checks;
use super::keywords::{self, HTTP, IN_TCP};
use super::page::Page;
use super::rules::Track;
use super::sections::{Layer, Section, SectionKind};
use super::server::{self, Options, Server};
use super::stick::{Stick, StickTable};
use super::words::{
    Listed, NONE, Outcome, Parsed, SEE_MANUAL, Statement, Verdict, Words, invalid, unsupported,
};
use crate::findings::{Ledger, LineId, UNKNOWN_REMEDY};
use crate::value::{IntoToml, MS, Table, TableExt as _, Value, as_duration};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

const NOT_IN_DEFAULTS: [&str; 9] = [
    "bind",
    "dispatch",
    "id",
    "redirect",
    "server",
    "stick",
    "stick-table",
    "use_backend",
    "use-server",
];
/// Keywords that a `defaults` section accepts only if it has a name.
const RULES: [&str; 7] = [
    "acl",
    "http-after-response",
    "http-request",
    "http-response",
    "tcp-request connection",
    "tcp-request content",
    "tcp-request session",
];
const NOT_IN_FRONTENDS: [&str; 4] = ["server", "dispatch", "stick", "use-server"];
const NOT_IN_BACKENDS: [&str; 4] = [
    "bind",
    "tcp-request connection",
    "tcp-request session",
    "use_backend",
];

/// The side of a proxy that a setting belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ProxySide {
    Front,
    Back,
    Both,
}
use ProxySide::{Back, Both, Front};

#[derive(Debug)]
pub(super) struct SettingValue {
    pub value: Value,
    pub at: LineId,
    is_read: Cell<bool>,
}

/// A `use_backend` or `use-server` rule.
#[derive(Debug)]
pub(super) struct UseRule<'a> {
    pub at: LineId,
    pub name: &'a str,
    pub condition: Vec<&'a str>,
}

/// The settings of one section, before assembly.
#[derive(Debug, Default)]
pub(super) struct Proxy<'a> {
    pub name: &'a str,
    pub at: LineId,
    pub is_frontend: bool,
    pub is_backend: bool,
    pub is_disabled: bool,
    pub http: bool,
    settings: BTreeMap<(ProxySide, &'static str), SettingValue>,
    pub binds: Vec<Bind<'a>>,
    /// Whether the section has a `bind` line, even a refused one.
    pub listens: bool,
    pub default_backend: Option<(&'a str, LineId)>,
    pub uses: Vec<UseRule<'a>>,
    pub pins: Vec<UseRule<'a>>,
    pub rules: Vec<Rule<'a>>,
    pub acls: Acls<'a>,
    pub servers: Vec<Server>,
    /// A server line was refused, so an empty server list is not a separate error.
    pub lost_servers: bool,
    pub checks: Checks,
    pub table: Option<StickTable>,
    pub stick: Option<Stick<'a>>,
    pub tracks: Vec<Track<'a>>,
    pub page: Page<'a>,
    pub annotation: Table,
    /// The result for each line. It is recorded once it is known whether the section is imported.
    pub verdicts: Vec<(LineId, Verdict)>,
    /// Own lines that a later line overrides.
    pub replaced: Vec<(LineId, LineId)>,
    server_defaults: Options,
}

/// Parses a section, including its inherited lines.
pub(super) fn proxy<'a>(section: &Section<'a>, ledger: &mut Ledger) -> Proxy<'a> {
    let own = section.own;
    let layers = || section.inherited.iter().chain([&section.own]);
    let mut proxy = Proxy {
        name: own.name,
        at: own.at,
        is_frontend: own.kind != SectionKind::Backend,
        is_backend: own.kind != SectionKind::Frontend,
        ..Proxy::default()
    };
    if let Some(address) = section.address {
        proxy.listens = true;
        match Bind::of(own.at, address) {
            Ok(bind) => proxy.binds.push(bind),
            Err(refusal) => refusal.report(own.at, ledger),
        }
        ledger.note(
            own.at,
            "the address is read as a `bind` line, as HAProxy did until 1.5",
        );
    }
    // The mode decides what other lines mean, wherever in the section it is set.
    for is_mode in [true, false] {
        for (depth, layer) in layers().enumerate() {
            proxy.checks.enter(depth);
            proxy.acls.enter_section();
            let lines = layer.lines.iter();
            for line in lines.filter(|line| (line.keyword() == "mode") == is_mode) {
                let verdict = line.read(|words| proxy.read(layer, line, words));
                proxy.verdicts.push((line.at, verdict));
            }
        }
    }
    let inherits_rules = proxy.rules.iter().any(|rule| rule.at < own.at);
    if inherits_rules && matches!(own.kind, SectionKind::Listen | SectionKind::Defaults) {
        let message = "HAProxy lets only `frontend` and `backend` sections inherit rules";
        ledger.refuse(
            own.at,
            message,
            "move the rules from `defaults` to this section",
        );
    }
    proxy
}

impl<'a> Proxy<'a> {
    pub(super) fn key(&self, side: ProxySide, key: &'static str) -> Option<&SettingValue> {
        let setting = self.settings.get(&(side, key))?;
        setting.is_read.set(true);
        Some(setting)
    }

    /// A duration. It is `None` if it is zero, which HAProxy treats as not set.
    pub(super) fn duration(&self, side: ProxySide, key: &'static str) -> Option<Duration> {
        as_duration(&self.key(side, key)?.value).filter(|time| !time.is_zero())
    }

    /// The line that enables an option, if it is enabled.
    pub(super) fn enabled(&self, side: ProxySide, key: &'static str) -> Option<LineId> {
        let setting = self.key(side, key)?;
        (setting.value.as_bool() == Some(true)).then_some(setting.at)
    }

    /// The backends that the section names, with the lines that name them.
    pub(super) fn targets(&self) -> impl Iterator<Item = (&'a str, LineId)> {
        let uses = self.uses.iter().map(|rule| (rule.name, rule.at));
        uses.chain(self.default_backend)
    }

    pub(super) fn refuse_unread(&self, side: ProxySide, ledger: &mut Ledger) {
        for ((of, _), setting) in &self.settings {
            if *of == side && !setting.is_read.get() {
                let message = format!("this setting cannot be converted in section {}", self.name);
                ledger.refuse(setting.at, message, UNKNOWN_REMEDY);
            }
        }
    }

    /// Gives a line its outcome if the proxy has the side that the line belongs to.
    fn on_side(&self, side: ProxySide, outcome: Outcome) -> Outcome {
        match side {
            Front if !self.is_frontend => {
                Outcome::NoEffect("HAProxy also ignores this frontend setting in a backend")
            }
            Back if !self.is_backend => {
                Outcome::NoEffect("HAProxy also ignores this backend setting in a frontend")
            }
            _ => outcome,
        }
    }

    pub(super) fn set(
        &mut self,
        side: ProxySide,
        key: &'static str,
        value: impl IntoToml,
        words: &Words<'_>,
    ) -> Outcome {
        let outcome = self.on_side(side, Outcome::Converted);
        if outcome == Outcome::Converted {
            let setting = SettingValue {
                value: value.into_toml(),
                at: words.at(),
                is_read: Cell::new(false),
            };
            let old = self.settings.insert((side, key), setting);
            self.replace(old.map(|old| old.at), words);
        }
        outcome
    }

    fn replace(&mut self, old: Option<LineId>, words: &Words<'_>) {
        // Inherited lines come before the header, and may apply to other sections.
        let old = old.filter(|old| *old > self.at);
        self.replaced.extend(old.map(|old| (old, words.at())));
    }

    fn read(
        &mut self,
        layer: &Layer<'a>,
        line: &'a Statement,
        words: &mut Words<'a>,
    ) -> Parsed<Outcome> {
        check_place(layer, words)?;
        if line.keyword() != "server" {
            self.annotation.merge(&line.annotation);
        }
        if keywords::is_http_only(words) && !self.http {
            // Only the syntax matters. The settings are discarded with the scratch section.
            let mut scratch = Proxy {
                http: true,
                ..Proxy::default()
            };
            drop(words.attempt(|words| scratch.directive(line, words))?);
            return Ok(Outcome::NoEffect(IN_TCP));
        }
        let answers = ["redirect", "http-request redirect", "http-request return"];
        self.page.has_other_answers |= self.http && answers.iter().any(|a| words.starts_with(a));
        if line.keyword() == "disabled" && layer.kind == SectionKind::Defaults {
            let message = "`disabled` is not supported in `defaults`";
            return unsupported(message, "put it in each section that it should disable");
        }
        self.directive(line, words)
    }

    fn directive(&mut self, line: &'a Statement, words: &mut Words<'a>) -> Parsed<Outcome> {
        type Parser<'a> = fn(&mut Proxy<'a>, &'a Statement, &mut Words<'a>) -> Parsed<Outcome>;
        let (at, keyword) = (words.at(), line.keyword());
        let parse: Parser<'a> = match keyword {
            "" if words.peek().is_none() => return Ok(Outcome::Converted),
            "option" => return self.option(words),
            "no" | "default" if !words.starts_with("no log") => {
                words.eat(keyword);
                return self.no_option(words);
            }
            "monitor-uri" => {
                self.page.has_monitor = true;
                return keywords::classify(words);
            }
            "default_backend" => {
                words.eat(keyword);
                let name = words.value(keyword)?;
                if self.is_frontend {
                    let old = self.default_backend.replace((name, at));
                    self.replace(old.map(|(_, old)| old), words);
                }
                return Ok(self.on_side(Front, Outcome::Converted));
            }
            "mode" | "enabled" | "disabled" | "acl" | "bind" | "use_backend" | "use-server"
            | "stats" | "stick-table" | "tcp-request" | "http-request" => Proxy::structure,
            "timeout" | "contimeout" | "clitimeout" | "srvtimeout" => Proxy::timeout,
            "maxconn" | "fullconn" | "retries" | "clitcpka-idle" | "srvtcpka-idle" | "balance"
            | "hash-type" | "source" => Proxy::setting,
            "server" | "server-template" | "dispatch" | "default-server" | "stick"
            | "tcp-check" | "http-check" => Proxy::backend_line,
            _ => return keywords::classify(words),
        };
        words.eat(keyword);
        parse(self, line, words)
    }

    fn structure(&mut self, line: &'a Statement, words: &mut Words<'a>) -> Parsed<Outcome> {
        let (at, keyword) = (words.at(), line.keyword());
        match keyword {
            "mode" => match words.value(keyword)? {
                mode @ ("tcp" | "http") => self.http = mode == "http",
                other => {
                    return invalid(format!("mode {other} is not supported"), "use tcp or http");
                }
            },
            "enabled" | "disabled" => self.is_disabled = keyword == "disabled",
            // Problems with an ACL's criterion are reported on the rules that use it.
            "acl" => self.acls.read_definition(words)?,
            "stats" => return self.page.read(words),
            "stick-table" if self.table.is_some() => {
                return invalid(
                    "the section already has a `stick-table`",
                    "remove one of them",
                );
            }
            "stick-table" => self.table = Some(StickTable::read(words)?),
            "bind" => {
                self.listens = true;
                let mut bind = Bind::of(at, words.value(keyword)?)?;
                bind.read_options(words)?;
                self.binds.push(bind);
                return Ok(Outcome::Deferred);
            }
            "use_backend" | "use-server" => {
                let rule = UseRule {
                    at,
                    name: words.value(keyword)?,
                    condition: self.acls.read_condition(words)?,
                };
                match keyword {
                    "use_backend" => self.uses.push(rule),
                    _ => self.pins.push(rule),
                }
                return Ok(Outcome::Deferred);
            }
            "http-request" => return self.rule(Stage::Http, words),
            _ => {
                let stages = ["connection", "session", "content", "inspect-delay"];
                let stage = match words.one_of(keyword, &stages)? {
                    "connection" => Stage::Connection,
                    "session" => Stage::Session,
                    "content" => Stage::Content,
                    delay => {
                        words.duration(delay, MS)?;
                        let why = "the agent does not wait for client data to inspect";
                        return Ok(Outcome::NoEffect(why));
                    }
                };
                return self.rule(stage, words);
            }
        }
        Ok(Outcome::Converted)
    }

    fn backend_line(&mut self, line: &'a Statement, words: &mut Words<'a>) -> Parsed<Outcome> {
        match line.keyword() {
            "default-server" => {
                let result = words.attempt(|words| self.server_defaults.read(words))?;
                if self.is_backend {
                    result?;
                }
                return Ok(self.on_side(Back, Outcome::Converted));
            }
            "tcp-check" | "http-check" => {
                let outcome = self.checks.read_rule(line.keyword(), words)?;
                return Ok(self.on_side(Back, outcome));
            }
            "stick" => return Stick::read(&mut self.stick, words),
            _ => {}
        }
        let lost_before = std::mem::replace(&mut self.lost_servers, true);
        let (name, base) = match line.keyword() {
            "server" => (words.value("server")?, &self.server_defaults),
            "dispatch" if self.servers.is_empty() => ("dispatch", &Options::default()),
            "dispatch" => {
                return unsupported(
                    "`dispatch` is not supported beside servers",
                    "remove the line",
                );
            }
            _ => {
                return unsupported(
                    "server templates are not supported",
                    "write a `server` line for each server",
                );
            }
        };
        let server = Server::read(name, words, base, &line.annotation)?;
        self.servers.push(server);
        self.lost_servers = lost_before;
        Ok(Outcome::Converted)
    }

    fn timeout(&mut self, line: &'a Statement, words: &mut Words<'a>) -> Parsed<Outcome> {
        let which = match line.keyword() {
            "contimeout" => "connect",
            "clitimeout" => "client",
            "srvtimeout" => "server",
            _ => words.value("timeout")?,
        };
        if line.keyword() != "timeout" {
            words.note(format!(
                "the line is read as `timeout {which}`, as HAProxy did until 2.0"
            ));
        }
        let time = words.duration("timeout", MS)?;
        let (side, key) = match which {
            "client" => (Front, "client_timeout"),
            "client-fin" => (Front, "client_fin_timeout"),
            "http-request" | "http-keep-alive" if !self.is_frontend => {
                return Ok(Outcome::NoEffect(HTTP));
            }
            "http-request" => (Front, "http_request_timeout"),
            "http-keep-alive" => (Front, "between_requests"),
            "server" => (Back, "server_timeout"),
            "server-fin" => (Back, "server_fin_timeout"),
            "connect" => (Back, "connect_timeout"),
            "queue" => (Back, "queue_timeout"),
            "tunnel" => (Back, "tunnel"),
            "check" => (Back, "check"),
            "tarpit" => return Ok(Outcome::NoEffect("the agent has no tarpit")),
            "client-hs" => return Ok(Outcome::NoEffect(keywords::TLS)),
            _ => return invalid(format!("unknown timeout `{which}`"), SEE_MANUAL),
        };
        if key == "connect_timeout" && time.is_zero() {
            words.note("the connect timeout cannot be unlimited, so the default of 5s is used");
        }
        Ok(self.set(side, key, time, words))
    }

    fn setting(&mut self, line: &'a Statement, words: &mut Words<'a>) -> Parsed<Outcome> {
        const HASH_OPTIONS: &[Listed] = &[
            ("avalanche", NONE, ""),
            ("crc32", NONE, ""),
            ("djb2", NONE, ""),
            ("sdbm", NONE, ""),
            ("wt6", NONE, ""),
        ];
        let keyword = line.keyword();
        let (side, key, value) = match keyword {
            "maxconn" => (
                Front,
                "maxconn",
                words.number(keyword, 0..=u32::MAX)?.into_toml(),
            ),
            "fullconn" => (
                Back,
                "fullconn",
                words.number(keyword, 0..=u32::MAX)?.into_toml(),
            ),
            "retries" => (
                Back,
                "retries",
                words.number(keyword, 0..=u32::MAX)?.into_toml(),
            ),
            // Assembly refuses an unknown algorithm, because a later line may override it.
            "balance" => (Back, "balance", words.remainder().join(" ").into_toml()),
            "source" => (Back, "usesrc", server::source(words)?.into_toml()),
            "hash-type" => {
                words.one_of(keyword, &["consistent", "map-based"])?;
                while words.listed(HASH_OPTIONS)?.is_some() {}
                let why = "hashing is always consistent, with the agent's own hash function";
                return Ok(Outcome::NoEffect(why));
            }
            _ => {
                let side = if keyword == "clitcpka-idle" {
                    Front
                } else {
                    Back
                };
                let time = words.duration(keyword, SECOND)?;
                (
                    side,
                    "keepalive",
                    time.clamp(SECOND, 9 * 3600 * SECOND).into_toml(),
                )
            }
        };
        Ok(self.set(side, key, value, words))
    }

    fn option(&mut self, words: &mut Words<'a>) -> Parsed<Outcome> {
        if words.eat("option redispatch") {
            let interval = words
                .peek()
                .map(|_| words.parsed::<i32>("redispatch"))
                .transpose()?;
            if !matches!(interval, None | Some(0 | -1)) {
                words.note("only the last retry goes to another server");
            }
            Ok(self.set(Back, "redispatch", interval != Some(0), words))
        } else if words.eat("option http-server-close") {
            Ok(self.set(Both, "server_close", true, words))
        } else if words.eat("option httpclose") || words.eat("option forceclose") {
            words.note("the agent closes only the server connection after each response");
            Ok(self.set(Both, "server_close", true, words))
        } else if words.eat("option http-keep-alive") {
            Ok(self.set(Both, "server_close", false, words))
        } else if words.eat("option forwardfor") {
            self.forwardfor(words)
        } else if words.eat("option allbackups") {
            Ok(self.set(Back, "allbackups", true, words))
        } else if words.eat("option persist") {
            Ok(self.set(Back, "persist", true, words))
        } else if self.checks.read_method(words)? {
            Ok(self.on_side(Back, Outcome::Deferred))
        } else {
            keywords::classify(words)
        }
    }

    /// Stores the networks of `except` as the setting's value.
    fn forwardfor(&mut self, words: &mut Words<'a>) -> Parsed<Outcome> {
        let mut except = Vec::new();
        while words.peek().is_some() {
            match words.one_of("option forwardfor", &["except", "header", "if-none"])? {
                "except" => except = words.converted("except", |text| networks(&[text]))?,
                "header"
                    if words
                        .value("header")?
                        .eq_ignore_ascii_case("x-forwarded-for") => {}
                "header" => {
                    let remedy = "configure the servers to read X-Forwarded-For";
                    return unsupported("a custom header name is not supported", remedy);
                }
                _ => {
                    let remedy = "remove it if the servers read the first X-Forwarded-For header, or list the upstream proxies with `except`";
                    return unsupported("`if-none` is not supported", remedy);
                }
            }
        }
        let except: Vec<String> = except.iter().map(ToString::to_string).collect();
        Ok(self.set(Both, "forwardfor", except, words))
    }

    fn no_option(&mut self, words: &mut Words<'a>) -> Parsed<Outcome> {
        const FLAGS: [(&str, ProxySide, &str); 5] = [
            ("option redispatch", Back, "redispatch"),
            ("option allbackups", Back, "allbackups"),
            ("option persist", Back, "persist"),
            ("option http-server-close", Both, "server_close"),
            ("option httpclose", Both, "server_close"),
        ];
        if let Some((_, side, key)) = FLAGS.into_iter().find(|(name, ..)| words.eat(name)) {
            if side == Both && !self.http {
                return Ok(Outcome::NoEffect(IN_TCP));
            }
            Ok(self.set(side, key, false, words))
        } else if words.eat("option clitcpka") {
            Ok(self.set(Front, "keepalive", Duration::ZERO, words))
        } else if words.eat("option srvtcpka") {
            Ok(self.set(Back, "keepalive", Duration::ZERO, words))
        } else if words.eat("option http-keep-alive") {
            Ok(Outcome::NoEffect(HTTP))
        } else if words.starts_with("option") {
            keywords::classify_negated(words)
        } else {
            invalid("only an `option` can be negated", SEE_MANUAL)
        }
    }
}

/// Refuses a keyword that HAProxy does not accept in the line's own section.
fn check_place(layer: &Layer<'_>, words: &Words<'_>) -> Parsed<()> {
    let is_in = |list: &[&str]| list.iter().any(|known| words.starts_with(known));
    let (place, remedy) = match layer.kind {
        SectionKind::Defaults if is_in(&NOT_IN_DEFAULTS) => {
            ("`defaults`", "move it to the section that needs it")
        }
        SectionKind::Defaults if layer.name.is_empty() && is_in(&RULES) => (
            "a `defaults` section without a name",
            "move it to the section that needs it",
        ),
        SectionKind::Frontend if is_in(&NOT_IN_FRONTENDS) => {
            ("a frontend", "move it to the backend")
        }
        SectionKind::Backend if is_in(&NOT_IN_BACKENDS) => ("a backend", "move it to the frontend"),
        _ => return Ok(()),
    };
    invalid(format!("this keyword is not valid in {place}"), remedy)
}
