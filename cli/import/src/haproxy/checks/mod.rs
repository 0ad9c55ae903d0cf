//! Converts `option ..chk`, `tcp-check` and `http-check` to health checks.
//!
//! HAProxy keeps one list of rules for each section and rule keyword. A section that has a rule of
//! its own therefore inherits none, and `option httpchk` counts as an `http-check` rule.

mod http;
mod protocols;
mod server;
mod syntax;
mod tcp;

pub(super) use server::CheckContext;

use super::words::{Listed, NONE, ONE, Outcome, Parsed, SEE_MANUAL, Words, invalid};
use crate::findings::{Ledger, LineId};
use crate::value::{Table, Value};
use syntax::Connect;

/// The limit of `cluster.toml` on the parts of a check and the steps of an exchange.
const PARTS_MAX: usize = 16;

/// One connection of a check.
#[derive(Clone, Debug)]
pub(super) struct CheckPart {
    /// `tcp`, `exchange`, `http` or `tls_hello`, before TLS is applied.
    kind: &'static str,
    connect: Connect,
    keys: Table,
}

impl CheckPart {
    /// A part without a `connect` rule.
    fn of(kind: &'static str, keys: Table) -> CheckPart {
        let connect = Connect {
            uses_server_options: true,
            ..Connect::default()
        };
        CheckPart {
            kind,
            connect,
            keys,
        }
    }

    fn plain() -> CheckPart {
        CheckPart::of("tcp", Table::default())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Comment,
    /// The request in `option httpchk`.
    Option,
    Connect,
    Send,
    Expect,
}

#[derive(Debug)]
enum Action {
    Comment,
    Connect(Connect),
    Send(Vec<u8>),
    Request(http::Request),
    /// A regular expression for the response, or for its body in HTTP.
    Expect(String),
    Status(Vec<Value>),
}

#[derive(Debug)]
struct CheckRule {
    at: LineId,
    step: Step,
    /// An unsupported rule is refused only if a check uses it.
    action: Parsed<Action>,
}

#[derive(Debug, Default)]
struct RuleSet {
    /// The section that the rules are from, counted from the most distant `defaults`.
    depth: usize,
    rules: Vec<CheckRule>,
}

impl RuleSet {
    /// Discards inherited rules.
    fn restart(&mut self, depth: usize, superseded: &mut Vec<LineId>) {
        if std::mem::replace(&mut self.depth, depth) != depth {
            superseded.extend(self.rules.drain(..).map(|rule| rule.at));
        }
    }

    /// Whether HAProxy accepts the step next. It checks `http-check` rules more closely.
    fn accepts(&self, step: Step, is_strict: bool) -> bool {
        let steps = self.rules.iter().map(|rule| rule.step);
        let mut steps = steps.filter(|step| !matches!(step, Step::Comment | Step::Option));
        let (first, last) = (steps.clone().next(), steps.next_back());
        match step {
            Step::Connect if first.is_some_and(|first| first != Step::Connect) => false,
            Step::Connect if is_strict => matches!(last, None | Some(Step::Expect)),
            Step::Send if is_strict => matches!(last, None | Some(Step::Connect)),
            Step::Expect if is_strict => last != Some(Step::Connect),
            _ => true,
        }
    }
}

#[derive(Debug)]
enum Method {
    Tcp,
    Http,
    Protocol(Parsed<Box<CheckPart>>),
}

/// A backend's check settings, before server options are applied.
#[derive(Debug, Default)]
pub(super) struct Checks {
    depth: usize,
    method: Option<(LineId, Method)>,
    tcp: RuleSet,
    http: RuleSet,
    /// Lines that a later method or rule list replaces.
    superseded: Vec<LineId>,
}

/// Settings that are written like `http-check` rules.
const HTTP_FLAGS: &[Listed] = &[
    (
        "disable-on-404",
        NONE,
        "a 404 marks the server down instead of draining it",
    ),
    (
        "send-state",
        NONE,
        "checks do not send X-Haproxy-Server-State",
    ),
];

impl Checks {
    pub(super) fn enter(&mut self, depth: usize) {
        self.depth = depth;
    }

    /// Parses an `option` line if it selects the check method.
    pub(super) fn read_method(&mut self, words: &mut Words<'_>) -> Parsed<bool> {
        let at = words.at();
        let method = if words.eat("option httpchk") {
            let action = words.attempt(http::read_option)?;
            self.http.restart(self.depth, &mut self.superseded);
            let step = Step::Option;
            self.http.rules.push(CheckRule { at, step, action });
            Method::Http
        } else if words.eat("option tcp-check") {
            // Inherited rules stay only if they were already in use.
            if !matches!(self.method, Some((_, Method::Tcp))) {
                self.tcp.restart(self.depth, &mut self.superseded);
            }
            Method::Tcp
        } else {
            let mut names = protocols::NAMES.into_iter();
            let Some(name) = names.find(|name| words.eat(&format!("option {name}"))) else {
                return Ok(false);
            };
            Method::Protocol(words.attempt(|words| protocols::read(name, words).map(Box::new))?)
        };
        let old = self.method.replace((at, method));
        self.superseded.extend(old.map(|(at, _)| at));
        Ok(true)
    }

    /// Parses what follows `tcp-check` or `http-check`.
    pub(super) fn read_rule(&mut self, keyword: &str, words: &mut Words<'_>) -> Parsed<Outcome> {
        let is_http = keyword == "http-check";
        if is_http && words.skip_option(&[], HTTP_FLAGS)? {
            return Ok(Outcome::Converted);
        }
        let step = match words.peek().unwrap_or_default() {
            "connect" => Step::Connect,
            "expect" => Step::Expect,
            word if word.starts_with("send") => Step::Send,
            word if word == "comment" || word.contains("set-var") => Step::Comment,
            _ => return invalid(format!("unknown `{keyword}` rule"), SEE_MANUAL),
        };
        let action = words.attempt(|words| {
            if words.listed(&[("comment", ONE, "")])?.is_some() {
                Ok(Action::Comment)
            } else if words.eat("connect") {
                Connect::read(words).map(Action::Connect)
            } else if is_http {
                http::read_rule(words)
            } else {
                tcp::read_rule(words)
            }
        })?;
        let is_strict = is_http && matches!(self.method, Some((_, Method::Http)));
        let set = if is_http {
            &mut self.http
        } else {
            &mut self.tcp
        };
        set.restart(self.depth, &mut self.superseded);
        if !set.accepts(step, is_strict) {
            let remedy = "write the rules in the order `connect`, `send`, `expect`";
            return invalid("HAProxy does not accept this rule at this position", remedy);
        }
        let at = words.at();
        set.rules.push(CheckRule { at, step, action });
        Ok(Outcome::Deferred)
    }

    /// Gives every line that has no outcome yet this reason.
    pub(super) fn unused(&self, why: &str, ledger: &mut Ledger) {
        let rules = self
            .tcp
            .rules
            .iter()
            .chain(&self.http.rules)
            .map(|rule| rule.at);
        let method = self.method.iter().map(|(at, _)| *at);
        for at in rules.chain(method).chain(self.superseded.iter().copied()) {
            ledger.inert(at, why);
        }
    }

    /// The backend's probes: a plain connect if none is configured or the conversion fails.
    pub(super) fn parts(&self, ledger: &mut Ledger) -> Vec<CheckPart> {
        for at in &self.superseded {
            let why = "a later check option, or a section's own check rules, replace this line";
            ledger.inert(*at, why);
        }
        let why =
            "HAProxy ignores this line without the matching `option httpchk` or `option tcp-check`";
        self.unused(why, ledger);
        let found = self.method.as_ref().and_then(|(at, method)| {
            ledger.taken(*at);
            match method {
                Method::Tcp => tcp::parts(&supported(&self.tcp, ledger)?, ledger),
                Method::Http => {
                    http::part(&supported(&self.http, ledger)?, ledger).map(|p| vec![p])
                }
                Method::Protocol(Ok(part)) => Some(vec![CheckPart::clone(part)]),
                Method::Protocol(Err(refusal)) => {
                    refusal.report(*at, ledger);
                    None
                }
            }
        });
        found.unwrap_or_else(|| vec![CheckPart::plain()])
    }

    /// Whether the check shows that the servers use TLS.
    pub(super) fn uses_tls(&self) -> bool {
        let connects = |set: &RuleSet| {
            let mut rules = set.rules.iter();
            rules.any(|rule| matches!(&rule.action, Ok(Action::Connect(c)) if c.ssl))
        };
        match &self.method {
            Some((_, Method::Tcp)) => connects(&self.tcp),
            Some((_, Method::Http)) => connects(&self.http),
            Some((_, Method::Protocol(Ok(part)))) => part.kind == "tls_hello",
            _ => false,
        }
    }
}

/// The actions of a list, or `None` if one is refused.
fn supported<'a>(set: &'a RuleSet, ledger: &mut Ledger) -> Option<Vec<(LineId, &'a Action)>> {
    let mut found = Vec::new();
    for rule in &set.rules {
        ledger.taken(rule.at);
        match &rule.action {
            Ok(action) => found.push((rule.at, action)),
            Err(refusal) => refusal.report(rule.at, ledger),
        }
    }
    (found.len() == set.rules.len()).then_some(found)
}
