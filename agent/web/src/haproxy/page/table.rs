//! The tables of the statistics page, one for each frontend and backend.

use super::super::checks::description;
use super::super::rows::{Kind, Row};
use super::html::{Html, human};
use ha_proto::ServerMode;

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

/// Writes all tables. With a CSRF `token`, each backend gets an admin form.
pub(super) fn proxies(h: &mut Html, rows: &[Row<'_>], token: Option<&str>) {
    for proxy in rows.chunk_by(|a, b| a.iid == b.iid && a.proxy == b.proxy) {
        let Some(first) = proxy.first() else { continue };
        let token = token.filter(|_| first.kind != Kind::Frontend);
        if token.is_some() {
            h.raw("<form method=\"post\">");
        }
        head(h, first, token.is_some());
        for row in proxy {
            match row.kind {
                Kind::Frontend => frontend(h, row),
                Kind::Server => server(h, row, token.is_some()),
                Kind::Backend => backend(h, row, token.is_some()),
            }
        }
        h.raw("</tbody></table>\n");
        if let Some(token) = token {
            actions(h, first.iid, token);
        }
    }
}

fn head(h: &mut Html, row: &Row<'_>, forms: bool) {
    h.raw("<table class=\"tbl\"><caption><a class=\"px\" id=\"")
        .text(row.proxy);
    h.raw("\" href=\"#")
        .text(row.proxy)
        .raw("\">")
        .text(row.proxy);
    h.raw("</a></caption>\n<thead><tr class=\"titre\">");
    h.raw(if forms { "<th rowspan=\"2\"></th>" } else { "" });
    h.raw("<th rowspan=\"2\"></th>");
    for (width, name) in GROUPS {
        h.raw("<th colspan=\"")
            .text(width)
            .raw("\">")
            .raw(name)
            .raw("</th>");
    }
    h.raw("</tr>\n<tr class=\"titre\">");
    for name in HEADINGS.split(' ') {
        h.raw("<th>").raw(name).raw("</th>");
    }
    h.raw("</tr></thead>\n<tbody>");
}

/// Writes the first cells of a row: a checkbox if there is a form, and the name with its anchor.
fn name(h: &mut Html, class: &str, row: &Row<'_>, boxed: Option<bool>) {
    h.raw("<tr class=\"").text(class).raw("\">");
    match boxed {
        None => {}
        Some(false) => {
            h.raw("<td></td>");
        }
        Some(true) => {
            h.raw("<td><input type=\"checkbox\" name=\"s\" value=\"")
                .text(row.name());
            h.raw("\" aria-label=\"").text(row.name()).raw("\"></td>");
        }
    }
    let shown = match row.kind {
        Kind::Frontend => "Frontend",
        Kind::Backend => "Backend",
        Kind::Server => row.name(),
    };
    let anchor = format!("{}/{shown}", row.proxy);
    h.raw("<td class=\"ac\"><a class=\"lfsb\" id=\"")
        .text(&anchor)
        .raw("\" href=\"#");
    h.text(&anchor).raw("\">");
    let about = match row.kind {
        Kind::Frontend => format!(
            "cap: frontend, mode: {}, id: {}, {}",
            row.mode, row.iid, row.address
        ),
        Kind::Backend => format!("balancing: {}", row.balance),
        Kind::Server => format!("{}, id: {}", row.address, row.sid()),
    };
    tip(
        h,
        |h| {
            h.text(shown);
        },
        &[(&about, String::new())],
    );
    h.raw("</a></td>");
}

/// Writes content with a tooltip.
fn tip(h: &mut Html, shown: impl FnOnce(&mut Html), more: &[(&str, String)]) {
    h.raw("<u>");
    shown(h);
    h.raw("<span class=\"tips\">");
    for (n, (words, value)) in more.iter().enumerate() {
        h.raw(if n == 0 { "" } else { "<br>" });
        h.text(words)
            .raw(if value.is_empty() { "" } else { " " })
            .text(value);
    }
    h.raw("</span></u>");
}

fn numbers(h: &mut Html, all: &[u64]) {
    for n in all {
        h.raw("<td>").number(*n).raw("</td>");
    }
}

/// Writes the current and the highest number of sessions.
fn sessions(h: &mut Html, r: &Row<'_>) {
    if r.sessions_unknown {
        let shown = ha_proto::open_sessions(r.sessions, true);
        h.raw("<td>").text(shown).raw("</td>");
    } else {
        numbers(h, &[r.sessions.into()]);
    }
    numbers(h, &[r.sessions_max.into()]);
}

/// Writes a limit, or `-` if there is none.
fn limit(h: &mut Html, n: u32) {
    match n {
        0 => {
            h.raw("<td>-</td>");
        }
        n => numbers(h, &[n.into()]),
    }
}

fn frontend(h: &mut Html, r: &Row<'_>) {
    name(h, "frontend", r, None);
    h.raw("<td colspan=\"3\"></td>");
    numbers(h, &[r.rate.into(), r.rate_max.into()]);
    limit(h, r.rate_limit);
    sessions(h, r);
    limit(
        h,
        if r.sessions_limit == 0 {
            r.default_limit
        } else {
            r.sessions_limit
        },
    );
    h.raw("<td>");
    let connections = r.sessions_total + r.denied_connections + r.denied_sessions;
    let more = [
        ("Cum. connections:", connections.to_string()),
        ("Cum. sessions:", r.sessions_total.to_string()),
    ];
    tip(
        h,
        |h| {
            h.number(r.sessions_total);
        },
        &more,
    );
    h.raw("</td><td></td><td></td>");
    numbers(h, &[r.bytes_in, r.bytes_out, 0, 0, r.request_errors]);
    h.raw("<td></td><td></td><td></td><td></td><td class=\"ac\">")
        .text(&r.status);
    h.raw("</td><td colspan=\"8\"></td></tr>\n");
}

/// Writes the cells that servers and backends share, up to the status.
fn traffic(h: &mut Html, r: &Row<'_>) {
    numbers(h, &[r.queue.into(), r.queue_max.into()]);
    match r.kind {
        Kind::Server => limit(h, r.queue_limit),
        _ => {
            h.raw("<td></td>");
        }
    }
    numbers(h, &[r.rate.into(), r.rate_max.into()]);
    h.raw("<td></td>");
    sessions(h, r);
    limit(
        h,
        if r.sessions_limit == 0 {
            r.default_limit
        } else {
            r.sessions_limit
        },
    );
    h.raw("<td>");
    let time = |longest: u32, average: u32| format!("{longest} / {average} ms");
    let more = [
        ("Cum. sessions:", r.sessions_total.to_string()),
        ("Max / Avg over last 1024 success. conn.", String::new()),
        ("- Queue time:", time(r.queue_ms_max, r.queue_ms)),
        ("- Connect time:", time(r.connect_ms_max, r.connect_ms)),
        ("- Total time:", time(r.total_ms_max, r.total_ms)),
    ];
    tip(
        h,
        |h| {
            h.number(r.sessions_total);
        },
        &more,
    );
    h.raw("</td>");
    numbers(h, &[r.balanced]);
    let last = r.last_session_s.map_or_else(|| "?".to_owned(), human);
    h.raw("<td>").text(last).raw("</td>");
    numbers(h, &[r.bytes_in, r.bytes_out]);
    h.raw(if r.kind == Kind::Server {
        "<td></td>"
    } else {
        "<td>0</td>"
    });
    h.raw("<td>0</td><td></td>");
    numbers(h, &[r.connect_errors]);
    h.raw("<td>");
    let aborts = format!(
        "Connection resets during transfers: {} client, {} server",
        r.client_aborts, r.server_aborts
    );
    tip(
        h,
        |h| {
            h.number(r.response_errors);
        },
        &[(&aborts, String::new())],
    );
    h.raw("</td>");
    numbers(h, &[r.retries, r.redispatches]);
}

fn server(h: &mut Html, r: &Row<'_>, forms: bool) {
    name(h, &class(r), r, forms.then_some(true));
    traffic(h, r);
    h.raw("<td class=\"ac\">");
    if r.state().mode == ServerMode::Unchecked {
        h.raw("<i>no check</i>");
    } else {
        h.text(human(r.changed_s)).raw(" ").text(&r.status);
        let way = match (r.state().is_changing(), r.state().is_down()) {
            (true, true) => " &uarr;",
            (true, false) => " &darr;",
            (false, _) => "",
        };
        h.raw(way);
    }
    h.raw("</td><td class=\"ac\">");
    if r.is_checking() && !r.check_status.is_empty() {
        let code = if r.check_code == 0 {
            String::new()
        } else {
            format!("/{}", r.check_code)
        };
        let found = format!("{}{code} in {}ms", r.check_status, r.check_ms);
        let meaning = description(&r.check_status);
        let more = match r.check_text.as_str() {
            "" => meaning.to_owned(),
            text => format!("{meaning}: {text}"),
        };
        tip(
            h,
            |h| {
                h.text(found);
            },
            &[(&more, String::new())],
        );
    }
    h.raw("</td><td class=\"ac\">")
        .text(r.weight)
        .raw("/")
        .text(r.weight_configured);
    for yes in [r.active, r.backup] {
        h.raw(if yes > 0 {
            "</td><td class=\"ac\">Y"
        } else {
            "</td><td class=\"ac\">-"
        });
    }
    h.raw("</td>");
    if r.is_unchecked() {
        h.raw("<td colspan=\"3\"></td>");
    } else {
        numbers(h, &[r.check_failures, r.check_downs]);
        h.raw("<td>").text(human(r.downtime_s)).raw("</td>");
    }
    match r.throttle {
        0 => h.raw("<td class=\"ac\">-</td></tr>\n"),
        percent => h
            .raw("<td class=\"ac\">")
            .text(percent)
            .raw(" %</td></tr>\n"),
    };
}

fn backend(h: &mut Html, r: &Row<'_>, forms: bool) {
    name(h, "backend", r, forms.then_some(false));
    traffic(h, r);
    h.raw(if r.state().is_down() {
        "<td class=\"ac down\">"
    } else {
        "<td class=\"ac\">"
    });
    h.text(human(r.changed_s))
        .raw(" ")
        .text(&r.status)
        .raw("</td><td></td><td class=\"ac\">");
    h.text(r.weight)
        .raw("/")
        .text(r.weight_configured)
        .raw("</td>");
    numbers(h, &[r.active.into(), r.backup.into()]);
    h.raw("<td></td>");
    numbers(h, &[r.check_downs]);
    h.raw("<td>")
        .text(human(r.downtime_s))
        .raw("</td><td></td></tr>\n");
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

fn actions(h: &mut Html, iid: u32, token: &str) {
    h.raw(
        "<p><label>Choose the action to perform on the checked servers : <select name=\"action\">",
    );
    for (value, words) in ACTIONS {
        h.raw("<option value=\"")
            .raw(value)
            .raw("\">")
            .raw(words)
            .raw("</option>");
    }
    h.raw("</select></label><input type=\"hidden\" name=\"b\" value=\"#")
        .text(iid);
    h.raw("\"><input type=\"hidden\" name=\"token\" value=\"")
        .text(token);
    h.raw("\"> <input type=\"submit\" value=\"Apply\"></p></form>\n");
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
}
