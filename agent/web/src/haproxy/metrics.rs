//! Writes Prometheus metrics with HAProxy's names and labels, so that existing dashboards and
//! alerts work.

use super::checks;
use super::columns::{COLUMNS, Column};
use super::info::{self, FIELDS, Process};
use super::rows::{Kind, Row, Selection};
use super::value::Value;
use ha_proto::ServerMode;
use ha_proto::control as pb;
use std::fmt::{Display, Write as _};

/// The filter given by HAProxy's query parameters `scope`, `metrics` and `no-maint`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Filter {
    /// `None` selects all scopes.
    scopes: Option<Vec<String>>,
    /// Metric names to include, or to exclude if prefixed with `-`.
    names: Vec<String>,
    no_maint: bool,
}

impl Filter {
    pub(super) fn read(target: &str) -> Filter {
        let query = target.split_once('?').map_or("", |(_, query)| query);
        let mut filter = Filter::default();
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            match (&*name, &*value) {
                ("scope", "*") => filter.scopes = None,
                ("scope", scope) => {
                    let scopes = filter.scopes.get_or_insert_default();
                    scopes.extend((!scope.is_empty()).then(|| scope.to_owned()));
                }
                ("metrics", names) => {
                    let names = names.split(',').filter(|name| !name.is_empty());
                    filter.names.extend(names.map(str::to_owned));
                }
                _ => filter.no_maint |= name == "no-maint",
            }
        }
        filter
    }

    /// Returns whether a scope is selected: `global`, `frontend`, `backend`, `server`, `sticktable`
    /// or `agent`.
    fn includes_scope(&self, scope: &str) -> bool {
        let scopes = self.scopes.as_ref();
        scopes.is_none_or(|all| all.iter().any(|s| s == scope))
    }

    fn includes_name(&self, name: &str) -> bool {
        let mut wanted = self.names.iter().filter(|n| !n.starts_with('-')).peekable();
        let left_out = |n: &String| n.strip_prefix('-') == Some(name);
        !self.names.iter().any(left_out)
            && (wanted.peek().is_none() || wanted.any(|n| n.trim_start_matches('+') == name))
    }
}

/// A writer for the Prometheus text format.
pub(super) struct Metrics<'a> {
    filter: &'a Filter,
    out: String,
    /// The name of the metric being written.
    name: String,
}

impl<'a> Metrics<'a> {
    pub(super) fn new(filter: &'a Filter) -> Self {
        Metrics {
            filter,
            out: String::new(),
            name: String::new(),
        }
    }

    /// Writes one sample. All samples of a metric must be written consecutively.
    pub(super) fn sample(
        &mut self,
        name: &str,
        help: &str,
        labels: &[(&str, &str)],
        value: impl Display,
    ) {
        if !self.filter.includes_name(name) {
            return;
        }
        // Writing to a string cannot fail.
        if self.name != name {
            // HAProxy has one counter without the `_total` suffix.
            let counts = name.ends_with("_total") || name == "haproxy_process_failed_resolutions";
            let kind = if counts { "counter" } else { "gauge" };
            let _ = writeln!(self.out, "# HELP {name} {help}\n# TYPE {name} {kind}");
            name.clone_into(&mut self.name);
        }
        self.out.push_str(name);
        for (n, (label, text)) in labels.iter().enumerate() {
            let text = text
                .replace('\\', "\\\\")
                .replace('"', "\\\"")
                .replace('\n', "\\n");
            let _ = write!(
                self.out,
                "{}{label}=\"{text}\"",
                if n == 0 { "{" } else { "," }
            );
        }
        let _ = writeln!(
            self.out,
            "{} {value}",
            if labels.is_empty() { "" } else { "}" }
        );
    }

    pub(super) fn finish(self) -> String {
        self.out
    }

    /// Returns whether a scope is selected.
    pub(super) fn wants(&self, scope: &str) -> bool {
        self.filter.includes_scope(scope)
    }

    /// Writes the process, frontend, backend and server metrics.
    pub(super) fn statistics(&mut self, stats: &pb::StatsReply) {
        if self.wants("global") {
            self.process(&Process::of(stats));
        }
        let selection = Selection {
            no_maint: self.filter.no_maint,
            ..Selection::default()
        };
        let rows = selection.of(stats);
        for (kind, scope) in [
            (Kind::Frontend, "frontend"),
            (Kind::Backend, "backend"),
            (Kind::Server, "server"),
        ] {
            if !self.wants(scope) {
                continue;
            }
            for column in COLUMNS {
                for row in rows.iter().filter(|r| r.kind == kind) {
                    self.column_samples(scope, column, row);
                }
            }
        }
    }

    /// Writes the stick table metrics.
    pub(super) fn tables(&mut self, tables: &pb::TablesReply) {
        if !self.wants("sticktable") {
            return;
        }
        type Of = fn(&pb::TableInfo) -> u64;
        let figures: [(&str, &str, Of); 2] = [
            (
                "haproxy_sticktable_size",
                "Maximum number of entries, shared by all stick tables.",
                |t| t.size,
            ),
            (
                "haproxy_sticktable_used",
                "Number of entries in the stick table.",
                |t| t.used,
            ),
        ];
        for (name, help, of) in figures {
            for table in &tables.tables {
                let labels = [("name", table.name.as_str()), ("type", "ip")];
                self.sample(name, help, &labels, of(table));
            }
        }
    }

    fn process(&mut self, process: &Process) {
        for field in FIELDS {
            let name = format!("haproxy_process_{}", field.metric);
            match field.name {
                "Build info" => {
                    let version = info::version();
                    let name = "haproxy_process_build_info";
                    self.sample(name, "version (Build info)", &[("version", &version)], 1);
                }
                _ if field.metric.is_empty() => {}
                _ => self.sample(
                    &name,
                    &help(field.metric, field.name),
                    &[],
                    (field.of)(process),
                ),
            }
        }
        // These two are metrics even if HAProxy is built without zlib and `show info` omits them.
        for name in ["current_zlib_memory", "max_zlib_memory"] {
            let full = format!("haproxy_process_{name}");
            self.sample(&full, &help(name, "zlib"), &[], 0);
        }
    }

    fn column_samples(&mut self, scope: &str, column: &Column, row: &Row<'_>) {
        let about_http = column.metric.starts_with("http_") || column.name == "intercepted";
        let about_checks = ["check_status", "check_code", "check_duration"].contains(&column.name);
        if column.metric.is_empty()
            || !column.rows.contains(row.kind.letter())
            || column.name.starts_with("agent_")
            || about_http && !row.is_http()
            || about_checks && !row.is_checking()
        {
            return;
        }
        let name = format!("haproxy_{scope}_{}", column.metric);
        let help = help(column.metric, column.name);
        let owner = [("proxy", row.proxy), ("server", row.name())];
        let owner = &owner[..if row.kind == Kind::Server { 2 } else { 1 }];
        let mut one = |label: &str, word: &str, value: &dyn Display| {
            let labels = [owner, &[(label, word)][..usize::from(!label.is_empty())]].concat();
            self.sample(&name, &help, &labels, value);
        };
        match column.name {
            "status" => {
                for state in states(row.kind) {
                    one("state", state, &u8::from(state_of(row) == *state));
                }
            }
            "check_status" => {
                for state in checks::states() {
                    one("state", state, &u8::from(row.check_status == state));
                }
            }
            // These aggregate other rows: see `aggregates`.
            "agg_server_status" | "agg_server_check_status" | "agg_check_status" => {}
            "check_code" => one("", "", &row.check_code),
            _ if column.metric == "http_responses_total" => {
                let code = column.name.trim_start_matches("hrsp_");
                one("code", code, &column.of(row));
            }
            _ => match column.of(row) {
                Value::Empty => one("", "", &"NaN"),
                Value::U32(ms) if is_milliseconds(column) => one("", "", &seconds(ms.into())),
                Value::U64(ms) if is_milliseconds(column) => one("", "", &seconds(ms)),
                value => one("", "", &value),
            },
        }
    }
}

fn help(metric: &str, name: &str) -> String {
    format!("{} ({name})", metric.replace('_', " "))
}

/// Returns whether the column is in milliseconds. Its metric is in seconds.
fn is_milliseconds(column: &Column) -> bool {
    let times = ["qtime", "ctime", "rtime", "ttime", "check_duration"];
    times.iter().any(|time| column.name.starts_with(time))
}

fn seconds(ms: u64) -> String {
    format!("{}.{:03}000", ms / 1000, ms % 1000)
}

fn states(kind: Kind) -> &'static [&'static str] {
    match kind {
        Kind::Server => &["DOWN", "UP", "MAINT", "DRAIN", "NOLB"],
        _ => &["DOWN", "UP"],
    }
}

fn state_of(row: &Row<'_>) -> &'static str {
    let is_up = match row.kind {
        Kind::Frontend => matches!(row.status.as_str(), "OPEN" | "FULL"),
        Kind::Backend | Kind::Server => row.state().is_up(),
    };
    match row.state().mode {
        mode @ (ServerMode::Drain | ServerMode::Maintenance) => mode.word(),
        _ if is_up => "UP",
        _ => "DOWN",
    }
}

/// Returns a server's value for the `state` label.
type StateOf = fn(&Row<'_>) -> String;

/// Writes the number of servers per backend in each state and with each check result.
pub(super) fn aggregates(metrics: &mut Metrics<'_>, stats: &pb::StatsReply) {
    if !metrics.wants("backend") {
        return;
    }
    let all = Selection::default();
    let rows = all.of(stats);
    let states: Vec<&str> = states(Kind::Server).to_vec();
    let found: Vec<&str> = checks::states().collect();
    let state: StateOf = |row| state_of(row).to_owned();
    let check: StateOf = |row| row.check_status.clone();
    let sums: [(&str, &[&str], StateOf); 3] = [
        ("agg_server_status", &states, state),
        ("agg_server_check_status", &states, state),
        ("agg_check_status", &found, check),
    ];
    for (metric, words, of) in sums {
        let name = format!("haproxy_backend_{metric}");
        for backend in rows.iter().filter(|r| r.kind == Kind::Backend) {
            let servers = rows.iter();
            let servers = servers.filter(|r| r.kind == Kind::Server && r.iid == backend.iid);
            let servers: Vec<String> = servers.map(of).collect();
            for word in words {
                let count = servers.iter().filter(|s| s == word).count();
                let labels = [("proxy", backend.proxy), ("state", *word)];
                metrics.sample(&name, &help(metric, metric), &labels, count);
            }
        }
    }
}

/// Tests that the names and labels used by HAProxy dashboards have samples.
#[cfg(test)]
mod tests {
    use super::super::testing::reply;
    use super::*;

    fn written(target: &str) -> String {
        let filter = Filter::read(target);
        let mut metrics = Metrics::new(&filter);
        metrics.statistics(&reply());
        aggregates(&mut metrics, &reply());
        metrics.finish()
    }

    /// The metrics that the common dashboard shows for mode tcp.
    const NAMES: &[(&str, &str)] = &[
        (
            "backend",
            "active_servers backup_servers bytes_in_total bytes_out_total check_up_down_total client_aborts_total connect_time_average_seconds connection_attempts_total connection_errors_total connection_reuses_total current_queue current_sessions downtime_seconds_total internal_errors_total last_session_seconds limit_sessions loadbalanced_total max_sessions queue_time_average_seconds redispatch_warnings_total requests_denied_total response_errors_total response_time_average_seconds responses_denied_total retry_warnings_total server_aborts_total sessions_total status total_time_average_seconds uweight weight max_queue_time_seconds max_connect_time_seconds max_total_time_seconds",
        ),
        (
            "frontend",
            "bytes_in_total bytes_out_total connections_total current_sessions denied_connections_total denied_sessions_total internal_errors_total limit_sessions max_sessions request_errors_total requests_denied_total responses_denied_total sessions_total status",
        ),
        (
            "server",
            "bytes_in_total bytes_out_total check_up_down_total client_aborts_total connect_time_average_seconds connection_attempts_total connection_errors_total connection_reuses_total current_queue current_sessions downtime_seconds_total internal_errors_total last_session_seconds limit_sessions loadbalanced_total max_sessions queue_time_average_seconds redispatch_warnings_total response_errors_total response_time_average_seconds responses_denied_total retry_warnings_total server_aborts_total sessions_total status total_time_average_seconds uweight weight check_duration_seconds check_failures_total check_last_change_seconds idle_connections_current safe_idle_connections_current unsafe_idle_connections_current used_connections_current need_connections_current check_status",
        ),
        (
            "process",
            "active_peers connected_peers current_connections current_run_queue current_tasks dropped_logs_total hard_max_connections idle_time_percent jobs limit_connection_rate limit_session_rate listeners max_connection_rate max_memory_bytes max_pipes max_session_rate nbproc nbthread pool_allocated_bytes pool_failures_total pool_used_bytes start_time_seconds stopping uptime_seconds max_connections max_fds max_sockets",
        ),
    ];

    #[test]
    fn every_name_of_the_dashboards_has_a_sample() {
        let text = written("/metrics");
        for (scope, names) in NAMES {
            for name in names.split(' ') {
                let full = format!("haproxy_{scope}_{name}");
                let sample = |l: &str| l.split(['{', ' ']).next() == Some(full.as_str());
                assert!(text.lines().any(sample), "{full}");
            }
        }
    }

    #[test]
    fn samples_are_haproxys() {
        let text = written("/metrics");
        for line in [
            "haproxy_frontend_current_sessions{proxy=\"auth\"} 3",
            "haproxy_frontend_status{proxy=\"auth\",state=\"UP\"} 1",
            "haproxy_backend_status{proxy=\"best\",state=\"DOWN\"} 0",
            "haproxy_backend_limit_sessions{proxy=\"best\"} 200",
            "haproxy_backend_agg_server_status{proxy=\"best\",state=\"UP\"} 3",
            "haproxy_backend_agg_check_status{proxy=\"best\",state=\"L4CON\"} 1",
            "haproxy_server_limit_sessions{proxy=\"best\",server=\"dead\"} NaN",
            "haproxy_server_status{proxy=\"best\",server=\"dead\",state=\"DOWN\"} 1",
            "haproxy_server_status{proxy=\"best\",server=\"plain\",state=\"UP\"} 1",
            "haproxy_server_check_status{proxy=\"best\",server=\"dead\",state=\"L4CON\"} 1",
            "haproxy_server_check_code{proxy=\"best\",server=\"primary-1\"} 0",
            "haproxy_server_check_duration_seconds{proxy=\"best\",server=\"primary-1\"} 0.000000",
            "# TYPE haproxy_server_sessions_total counter",
            "# TYPE haproxy_server_current_queue gauge",
            "haproxy_process_uptime_seconds 11",
        ] {
            assert!(text.lines().any(|l| l == line), "{line}");
        }
        let unchecked = "check_duration_seconds{proxy=\"best\",server=\"plain\"}";
        assert!(!text.contains(unchecked) && !text.contains("http_responses"));
        // Each metric is declared once.
        let mut names: Vec<&str> = text.lines().filter(|l| l.starts_with("# TYPE")).collect();
        let all = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), all);
    }

    #[test]
    fn a_scraper_can_filter_the_metrics() {
        let servers = written("/metrics?scope=server&metrics=haproxy_server_status");
        let of_status = |l: &str| l.contains("haproxy_server_status");
        assert!(
            !servers.is_empty() && servers.lines().all(of_status),
            "{servers}"
        );
        let without = written("/metrics?metrics=-haproxy_server_status");
        assert!(
            !without.contains("haproxy_server_status") && without.contains("haproxy_process_jobs")
        );
        assert_eq!(written("/metrics?scope="), "");
        let all = written("/metrics?scope=&scope=*");
        assert_eq!(all, written("/metrics"));
    }

    #[test]
    fn label_values_are_escaped() {
        let filter = Filter::default();
        let mut metrics = Metrics::new(&filter);
        metrics.sample("a", "b", &[("c", "d\"\\\n")], 1);
        assert!(metrics.finish().ends_with("a{c=\"d\\\"\\\\\\n\"} 1\n"));
    }

    #[test]
    fn the_label_is_right_for_every_state() {
        ha_test_support::states::check("servers", "metric", |row| {
            state_of(&Selection::default().of(&crate::haproxy::testing::reply_of(row))[0])
                .to_owned()
        });
    }
}
