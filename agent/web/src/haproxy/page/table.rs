//! The tables of the statistics page, one for each frontend and backend.

use super::super::checks::description;
use super::super::rows::{Kind, Row};
use ha_proto::ServerMode;
use maud::{Html, html};

/// The actions of the admin form.
const ACTIONS: &[(&str, &str)] = &[
    ("", ""),
    ("ready", "Set state to READY"),
    ("drain", "Set state to DRAIN"),
    ("maint", "Set state to MAINT"),
    ("ehlth", "Health: enable checks"),
    ("hrunn", "Health: force UP"),
    ("hdown", "Health: force DOWN"),
    ("shutdown", "Kill Sessions"),
];

const GROUPS: &[(u32, &str)] = &[
    (3, "Queue"),
    (3, "Session rate"),
    (6, "Sessions"),
    (2, "Bytes"),
    (2, "Denied"),
    (3, "Errors"),
    (2, "Warnings"),
    (9, "Server"),
];

const HEADINGS: &str = "Cur Max Limit Cur Max Limit Cur Max Limit Total LbTot Last In Out Req Resp Req Conn Resp Retr Redis Status LastChk Wght Act Bck Chk Dwn Dwntme Thrtle";

/// Renders all tables. With a CSRF `token`, each backend gets an admin form.
pub(super) fn proxies(rows: &[Row<'_>], token: Option<&str>) -> Html {
    html! {
        @for proxy in rows.chunk_by(|a, b| a.iid == b.iid && a.proxy == b.proxy) {
            @let first = &proxy[0];
            @if let Some(token) = token.filter(|_| first.kind != Kind::Frontend) {
                form method="post" { (table(first.proxy, proxy, true)) (actions(first.iid, token)) } "\n"
            } @else {
                (table(first.proxy, proxy, false))
            }
        }
    }
}

fn table(name: &str, rows: &[Row<'_>], has_form: bool) -> Html {
    html! {
        table.tbl {
            caption { a class="px" id=(name) href={ "#" (name) } { (name) } } "\n"
            thead {
                tr.titre {
                    @if has_form { th rowspan="2" {} }
                    th rowspan="2" {}
                    @for (width, group) in GROUPS { th colspan=(width) { (group) } }
                } "\n"
                tr.titre { @for heading in HEADINGS.split(' ') { th { (heading) } } }
            } "\n"
            tbody { @for row in rows {
                @match row.kind {
                    Kind::Frontend => (frontend(row)),
                    Kind::Server => (server(row, has_form)),
                    Kind::Backend => (backend(row, has_form)),
                } "\n"
            } }
        } "\n"
    }
}

/// The cell with a row's name and its anchor.
fn name(row: &Row<'_>, shown: &str, about: &str) -> Html {
    let anchor = format!("{}/{shown}", row.proxy);
    html! { td.ac { a class="lfsb" id=(anchor) href={ "#" (anchor) } { (tip(html! { (shown) }, &[about])) } } }
}

/// Content with a tooltip.
fn tip(shown: Html, lines: &[&str]) -> Html {
    html! { u { (shown) span.tips { @for (n, line) in lines.iter().enumerate() { @if n > 0 { br; } (line) } } } }
}

/// A number in groups of three digits. CSS separates the groups, so a copy has only digits.
fn number(n: u64) -> Html {
    let digits = n.to_string();
    let mut groups = digits.as_bytes().rchunks(3).map(String::from_utf8_lossy);
    let last = groups.next().unwrap_or_default();
    html! { @for group in groups.rev() { span.rls { (group) } } (last) }
}

fn numbers(all: &[u64]) -> Html {
    html! { @for n in all { td { (number(*n)) } } }
}

/// Formats a duration in its two largest units, such as `2m3s`.
fn human(seconds: u64) -> String {
    let two = |n: u64, unit: &str, m: u64, smaller: &str| match m {
        0 => format!("{n}{unit}"),
        _ => format!("{n}{unit}{m}{smaller}"),
    };
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3600 => two(seconds / 60, "m", seconds % 60, "s"),
        3600..86_400 => two(seconds / 3600, "h", seconds % 3600 / 60, "m"),
        _ => two(seconds / 86_400, "d", seconds % 86_400 / 3600, "h"),
    }
}

/// The current and the highest number of sessions, and their limit.
fn sessions(r: &Row<'_>) -> Html {
    html! {
        @if r.sessions_unknown { td { (ha_proto::open_sessions(r.sessions, true)) } }
        @else { (numbers(&[r.sessions.into()])) }
        (numbers(&[r.sessions_max.into()]))
        (limit(if r.sessions_limit == 0 { r.default_limit } else { r.sessions_limit }))
    }
}

/// A limit, or `-` if there is none.
fn limit(n: u32) -> Html {
    html! { td { @if n == 0 { "-" } @else { (number(n.into())) } } }
}

fn frontend(r: &Row<'_>) -> Html {
    let about = format!(
        "cap: frontend, mode: {}, id: {}, {}",
        r.mode, r.iid, r.address
    );
    let connections = r.sessions_total + r.denied_connections + r.denied_sessions;
    let totals: [&str; 2] = [
        &format!("Cum. connections: {connections}"),
        &format!("Cum. sessions: {}", r.sessions_total),
    ];
    html! {
        tr.frontend {
            (name(r, "Frontend", &about))
            td colspan="3" {}
            (numbers(&[r.rate.into(), r.rate_max.into()])) (limit(r.rate_limit))
            (sessions(r))
            td { (tip(number(r.sessions_total), &totals)) } td {} td {}
            (numbers(&[r.bytes_in, r.bytes_out, 0, 0, r.request_errors]))
            td {} td {} td {} td {}
            td.ac { (r.status) }
            td colspan="8" {}
        }
    }
}

/// The cells that servers and backends share, up to the status.
fn traffic(r: &Row<'_>) -> Html {
    let totals: [&str; 5] = [
        &format!("Cum. sessions: {}", r.sessions_total),
        "Max / Avg over last 1024 success. conn.",
        &format!("- Queue time: {} / {} ms", r.queue_ms_max, r.queue_ms),
        &format!("- Connect time: {} / {} ms", r.connect_ms_max, r.connect_ms),
        &format!("- Total time: {} / {} ms", r.total_ms_max, r.total_ms),
    ];
    let aborts = format!(
        "Connection resets during transfers: {} client, {} server",
        r.client_aborts, r.server_aborts
    );
    html! {
        (numbers(&[r.queue.into(), r.queue_max.into()]))
        @if r.kind == Kind::Server { (limit(r.queue_limit)) } @else { td {} }
        (numbers(&[r.rate.into(), r.rate_max.into()])) td {}
        (sessions(r))
        td { (tip(number(r.sessions_total), &totals)) }
        (numbers(&[r.balanced]))
        td { @if let Some(last) = r.last_session_s { (human(last)) } @else { "?" } }
        (numbers(&[r.bytes_in, r.bytes_out]))
        td { @if r.kind != Kind::Server { "0" } } td { "0" } td {}
        (numbers(&[r.connect_errors]))
        td { (tip(number(r.response_errors), &[&aborts])) }
        (numbers(&[r.retries, r.redispatches]))
    }
}

fn server(r: &Row<'_>, has_form: bool) -> Html {
    let state = r.state();
    html! {
        tr class=(class(r)) {
            @if has_form { td { input type="checkbox" name="s" value=(r.name()) aria-label=(r.name()); } }
            (name(r, r.name(), &format!("{}, id: {}", r.address, r.sid())))
            (traffic(r))
            td.ac {
                @if state.mode == ServerMode::Unchecked { i { "no check" } } @else {
                    (human(r.changed_s)) " " (r.status)
                    @if state.is_changing() { (Html::from_already_escaped_const(if state.is_down() { " &uarr;" } else { " &darr;" })) }
                }
            }
            td.ac { @if r.is_checking() && !r.check_status.is_empty() { (last_check(r)) } }
            td.ac { (r.weight) "/" (r.weight_configured) }
            @for count in [r.active, r.backup] { td.ac { @if count > 0 { "Y" } @else { "-" } } }
            @if r.is_unchecked() { td colspan="3" {} }
            @else { (numbers(&[r.check_failures, r.check_downs])) td { (human(r.downtime_s)) } }
            td.ac { @if r.throttle == 0 { "-" } @else { (r.throttle) " %" } }
        }
    }
}

fn last_check(r: &Row<'_>) -> Html {
    let meaning = description(&r.check_status);
    let more = match r.check_text.as_str() {
        "" => meaning.to_owned(),
        text => format!("{meaning}: {text}"),
    };
    let found = html! { (r.check_status) @if r.check_code != 0 { "/" (r.check_code) } " in " (r.check_ms) "ms" };
    tip(found, &[&more])
}

fn backend(r: &Row<'_>, has_form: bool) -> Html {
    html! {
        tr.backend {
            @if has_form { td {} }
            (name(r, "Backend", &format!("balancing: {}", r.balance)))
            (traffic(r))
            td.ac.down[r.state().is_down()] { (human(r.changed_s)) " " (r.status) } td {}
            td.ac { (r.weight) "/" (r.weight_configured) }
            (numbers(&[r.active.into(), r.backup.into()])) td {}
            (numbers(&[r.check_downs]))
            td { (human(r.downtime_s)) } td {}
        }
    }
}

/// Returns HAProxy's CSS class for a server row.
fn class(r: &Row<'_>) -> String {
    let role = if r.backup > 0 { "backup" } else { "active" };
    let partly = r.state().is_changing();
    let how = match r.state().mode {
        ServerMode::Maintenance => return "maintain".to_owned(),
        ServerMode::Down if partly => "going_up",
        ServerMode::Down => "down",
        ServerMode::Drain => "draining",
        ServerMode::Unchecked => "no_check",
        _ if partly => "going_down",
        _ if r.weight == 0 => "draining",
        _ => "up",
    };
    format!("{role}_{how}")
}

fn actions(iid: u32, token: &str) -> Html {
    html! {
        p {
            label {
                "Choose the action to perform on the checked servers : "
                select name="action" { @for (value, words) in ACTIONS { option value=(value) { (words) } } }
            }
            input type="hidden" name="b" value={ "#" (iid) };
            input type="hidden" name="token" value=(token); " "
            input type="submit" value="Apply";
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_class_is_right_for_every_state() {
        ha_test_support::states::check("servers", "page", |row| {
            class(
                &crate::haproxy::rows::Selection::default()
                    .of(&crate::haproxy::testing::reply_of(row))[0],
            )
        });
    }

    #[test]
    fn numbers_and_times_are_haproxys() {
        for (n, shown) in [
            (0, "0"),
            (999, "999"),
            (3018, "<span class=\"rls\">3</span>018"),
            (262_116, "<span class=\"rls\">262</span>116"),
            (
                1_234_567,
                "<span class=\"rls\">1</span><span class=\"rls\">234</span>567",
            ),
        ] {
            assert_eq!(number(n).into_string(), shown);
        }
        let times = [9, 60, 123, 7260, 90_000].map(human);
        assert_eq!(times, ["9s", "1m", "2m3s", "2h1m", "1d1h"]);
    }
}
