//! Decides in which section HAProxy runs each server's check.
//!
//! HAProxy has one check method per backend, so a server with another check tracks a copy of itself
//! in a helper backend. Where no single method will do, as for `any`, each part gets such a copy,
//! a monitor frontend combines their states, and the server tracks a check of that frontend.
//! The names of helper sections contain `:`, which no name in `cluster.toml` can.

use super::ExportContext;
use super::check::{Combination, Test};
use super::difference::Differences;
use super::frontend::timeout;
use super::probe::Method;
use super::servers::Instance;
use super::writer::{Lines, capped};
use ha_core::base::time::format_duration;
use ha_core::model::check::CheckKind;
use ha_core::model::{Backend, Check, SendProxy, ServerName};
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// The server that each server tracks in HAProxy, both as `backend/server`.
#[derive(Default)]
pub(super) struct Tracking(BTreeMap<String, String>);

impl Tracking {
    pub(super) fn of(context: &ExportContext<'_>) -> Tracking {
        let each = context.config.backends.iter().flat_map(|backend| {
            let mut health = Health::new(context, backend);
            for server in context.servers.of(&backend.name) {
                health.options(server, &mut Differences::default());
            }
            health.tracked
        });
        Tracking(each.collect())
    }

    /// The condition that a server is up. It names the server that runs the check, because
    /// `srv_is_up` is true for a tracking server even while that is down.
    pub(super) fn is_up(&self, backend: &str, server: &str) -> String {
        let mut name = &format!("{backend}/{server}");
        while let Some(target) = self.0.get(name) {
            name = target;
        }
        format!("{{ srv_is_up({name}) }}")
    }
}

/// The checks of one backend.
pub(super) struct Health<'a> {
    context: &'a ExportContext<'a>,
    backend: &'a Backend,
    /// The backend's own rules: those of the first server that can use them.
    rules: Option<Lines>,
    /// The rules and the servers of each helper backend.
    helpers: Vec<(Lines, Lines)>,
    monitors: Lines,
    /// The server that each server tracks, both as `backend/server`.
    tracked: BTreeMap<String, String>,
}

impl<'a> Health<'a> {
    pub(super) fn new(context: &'a ExportContext<'a>, backend: &'a Backend) -> Self {
        Health {
            context,
            backend,
            rules: None,
            helpers: Vec::new(),
            monitors: Lines::default(),
            tracked: BTreeMap::new(),
        }
    }

    /// The check options of a `server` line.
    pub(super) fn options(
        &mut self,
        server: &Instance<'_>,
        differences: &mut Differences,
    ) -> String {
        let backend = self.backend;
        let mut differs = |setting: &str, effect: &str| {
            differences.add_server(&backend.name, &server.name, setting, effect)
        };
        if let Some(target) = &server.server.track {
            let target = self.trackable(target, &mut differs);
            return self.track(server, target);
        }
        let Some(check) = server.check() else {
            return String::new();
        };
        let (test, notes) = Test::of(server);
        notes.iter().for_each(|note| differs("check", note));
        let connect = backend.connect_timeout.min(check.inter);
        if needs_timeout_line(check) && check.connect_timeout.unwrap_or(check.timeout) != connect {
            let limit = format_duration(connect);
            differs(
                "check",
                &format!("HAProxy gives the check {limit} to connect"),
            );
        }
        let own = test.method().filter(|method| self.adopt(method, check));
        let mut options = match &own {
            Some(method) => format!(" check{}{}", method.options, schedule(check)),
            None => {
                let copy = self.delegate(server, check, &test);
                self.track(server, copy)
            }
        };
        match (backend.observe.map(capped), &own) {
            (Some(limit), Some(_)) => options += &format!(" observe layer4 error-limit {limit}"),
            (Some(_), None) => differs(
                "observe",
                "HAProxy does not count failed client connections as failed checks",
            ),
            (None, _) => {}
        }
        if let Some(agent) = check.agent {
            if own.is_none() && backend.pins.iter().any(|pin| pin.server == server.name) {
                differs(
                    "pin",
                    "HAProxy sends pinned clients to other servers while only the agent check reports `down`",
                );
            }
            let _ = write!(options, " agent-check agent-port {}", agent.port);
            if agent.inter != Check::default().inter {
                let _ = write!(options, " agent-inter {}", format_duration(agent.inter));
            }
        }
        options
    }

    fn track(&mut self, server: &Instance<'_>, target: Option<String>) -> String {
        target.map_or_else(String::new, |target| {
            self.tracked.insert(
                format!("{}/{}", self.backend.name, server.name),
                target.clone(),
            );
            format!(" track {target}")
        })
    }

    /// HAProxy refuses to track a server without a check.
    fn trackable(&self, name: &ServerName, differs: &mut impl FnMut(&str, &str)) -> Option<String> {
        let servers = self.context.servers.of(&name.backend);
        let target = servers.iter().find(|s| s.name == name.server)?;
        let (test, notes) = Test::of(target);
        for note in notes {
            differs("track", &format!("for the tracked server {name}, {note}"));
        }
        let has_agent = target.check().is_some_and(|check| check.agent.is_some());
        if matches!(test, Test::Always { up: true }) && !has_agent {
            differs(
                "track",
                &format!(
                    "{name} has no check in HAProxy, so this server stays UP even during its maintenance"
                ),
            );
            return None;
        }
        Some(name.to_string())
    }

    /// Makes the method the backend's if it has none, and returns whether the backend runs it.
    fn adopt(&mut self, method: &Method, check: &Check) -> bool {
        let sends_v2 = self.backend.send_proxy == SendProxy::V2;
        let has_version =
            method.header == SendProxy::Off || sends_v2 == (method.header == SendProxy::V2);
        let rules = timed_rules(method, check);
        // Import cannot read an IPv6 `addr`, and skips the helper backends.
        let parts = check.kind.leaves().into_iter().filter_map(CheckKind::addr);
        let is_readable = parts.chain(check.addr).all(|addr| addr.is_ipv4());
        has_version && is_readable && *self.rules.get_or_insert_with(|| rules.clone()) == rules
    }

    /// Runs the test outside the backend, and returns the server to track.
    fn delegate(&mut self, server: &Instance<'_>, check: &Check, test: &Test) -> Option<String> {
        let (name, target) = (&server.name, server.target());
        match (test.method(), test) {
            (Some(method), _) => Some(self.helper(name, &target, &method, check)),
            (None, Test::Combined(how, parts)) => Some(self.monitor(server, check, *how, parts)),
            (None, Test::Always { up: false }) => {
                let method = Method {
                    rules: Lines::default(),
                    options: " port 1 disabled".to_owned(),
                    header: SendProxy::Off,
                };
                Some(self.helper(name, &target, &method, check))
            }
            (None, _) => None,
        }
    }

    fn helper_name(&self, index: usize) -> String {
        format!("{}:check-{}", self.backend.name, index + 1)
    }

    /// Adds a server to the helper backend with the method's rules, and returns its full name.
    fn helper(&mut self, name: &str, target: &str, method: &Method, check: &Check) -> String {
        let rules = timed_rules(method, check);
        let known = self.helpers.iter().position(|(known, _)| *known == rules);
        let index = known.unwrap_or_else(|| {
            self.helpers.push((rules, Lines::default()));
            self.helpers.len() - 1
        });
        let (header, schedule) = (super::backend::send_proxy(method.header), schedule(check));
        self.helpers[index].1.line(format!(
            "server {name} {target}{header} check{}{schedule}",
            method.options
        ));
        format!("{}/{name}", self.helper_name(index))
    }

    fn monitor(
        &mut self,
        server: &Instance<'_>,
        check: &Check,
        how: Combination,
        parts: &[Test],
    ) -> String {
        let name = format!("{}:{}:monitor", self.backend.name, server.name);
        let socket = self.context.local_socket(&name);
        self.monitors.head(&format!("frontend {name}"));
        self.monitors.line("mode http");
        self.monitors.line(format!("bind {socket}"));
        timeout(&mut self.monitors, "client", check.total_timeout());
        self.monitors.line("monitor-uri /");
        // The parts report each result at once. `rise` and `fall` count the combined results.
        let inter = check.inter;
        let immediate = Check {
            rise: 1,
            fall: 1,
            fastinter: inter,
            ..check.clone()
        };
        // The lines of one ACL are alternatives, which suits the nested, opposite combination.
        let (outcome, state, keyword) = match how {
            Combination::All => ("passes", 1, "unless"),
            Combination::Any => ("fails", 0, "if"),
        };
        let (mut rule, mut copies) = (format!("monitor fail {keyword}"), 0);
        for (number, part) in (1..).zip(parts) {
            let acl = format!("part-{number}-{outcome}");
            for connection in part.connections() {
                copies += 1;
                let copy = format!("{}:{copies}", server.name);
                let copy = self.helper(&copy, &server.target(), &connection.method(), &immediate);
                self.monitors
                    .line(format!("acl {acl} srv_is_up({copy}) -m int eq {state}"));
            }
            let _ = write!(rule, " {acl}");
        }
        self.monitors.line(rule);
        let mut rules = Lines::default();
        rules.line("option httpchk GET /");
        let method = Method {
            rules,
            options: String::new(),
            header: SendProxy::Off,
        };
        self.helper(&server.name, &socket, &method, check)
    }

    pub(super) fn rules(&self) -> Lines {
        self.rules.clone().unwrap_or_default()
    }

    pub(super) fn helper_sections(self) -> Lines {
        let mut lines = Lines::default();
        for (index, (rules, servers)) in self.helpers.iter().enumerate() {
            lines.head(&format!("backend {}", self.helper_name(index)));
            timeout(&mut lines, "connect", self.backend.connect_timeout);
            timeout(&mut lines, "server", self.backend.connect_timeout);
            lines.append(rules.clone());
            lines.append(servers.clone());
        }
        lines.append(self.monitors);
        lines
    }
}

/// Without `timeout check`, HAProxy limits the whole check to `inter`.
fn needs_timeout_line(check: &Check) -> bool {
    check.timeout != check.inter || check.connect_timeout.is_some()
}

fn timed_rules(method: &Method, check: &Check) -> Lines {
    let mut rules = method.rules.clone();
    if needs_timeout_line(check) {
        timeout(&mut rules, "check", check.timeout);
    }
    rules
}

/// The intervals and thresholds that are not HAProxy's defaults.
fn schedule(check: &Check) -> String {
    let (default, mut text) = (Check::default(), String::new());
    for (key, count, default) in [
        ("rise", check.rise, default.rise),
        ("fall", check.fall, default.fall),
    ] {
        if count != default {
            let _ = write!(text, " {key} {count}");
        }
    }
    for (key, time, default) in [
        ("inter", check.inter, default.inter),
        ("fastinter", check.fastinter, check.inter),
        ("downinter", check.downinter, check.inter),
    ] {
        if time != default {
            let _ = write!(text, " {key} {}", format_duration(time));
        }
    }
    text
}
