//! HAProxy's statistics page, with the text and layout that users and scrapers expect.
//!
//! Some scrapers read the page line by line, so the markup has explicit line ends.

mod table;

use super::RequestContext;
use super::info::{self, Process};
use super::rows::Row;
use super::target::{self, Statistics};
use maud::{DOCTYPE, Html, html};

/// The refresh interval, in seconds.
pub(super) const REFRESH_S: u32 = 10;
pub(super) const STYLE: &str = include_str!("style.css");

/// HAProxy's result codes for form actions, with their CSS class and message.
const OUTCOMES: &[(&str, &str, &str)] = &[
    ("DONE", "active_up", "Action processed successfully."),
    ("NONE", "active_going_down", "Nothing has changed."),
    (
        "PART",
        "active_going_down",
        "Action partially processed: check the state of each server and the event log.",
    ),
    (
        "ERRP",
        "active_down",
        "Action not processed: there is no such backend, server or action.",
    ),
    (
        "EXCD",
        "active_down",
        "Action not processed: too many servers at once.",
    ),
    ("DENY", "active_down", "Action denied."),
    ("IVAL", "active_down", "Invalid request."),
    (
        "UNKN",
        "active_down",
        "Unexpected result: check the event log.",
    ),
];

const LEGEND: &[(&str, &str)] = &[
    ("active_up", "active UP"),
    ("backup_up", "backup UP"),
    ("active_going_down", "active UP, going down"),
    ("backup_going_down", "backup UP, going down"),
    ("active_going_up", "active DOWN, going up"),
    ("backup_going_up", "backup DOWN, going up"),
    ("active_down", "active or backup DOWN"),
    ("active_no_check", "not checked"),
    ("maintain", "active or backup DOWN for maintenance (MAINT)"),
    (
        "active_draining",
        "active or backup SOFT STOPPED for maintenance",
    ),
];

pub(super) fn page(
    process: &Process,
    rows: &[Row<'_>],
    request: &Statistics,
    context: &RequestContext<'_>,
) -> String {
    let page = html! {
        (DOCTYPE) "\n"
        html lang="en" {
            head {
                title { "Statistics Report for HAProxy on " (process.node) } "\n"
                meta charset="utf-8"; "\n"
                meta name="viewport" content="width=device-width"; "\n"
                link rel="stylesheet" href=(target::STYLE); "\n"
            } "\n"
            body {
                // Monitoring tools read the version up to the comma.
                h1 { "HAProxy version " (info::version()) ", released " (info::RELEASE_DATE) } "\n"
                h2 { "Statistics Report for pid " (process.pid) " on " (process.node) } "\n"
                hr; "\n"
                h3 { "> General process information" } "\n"
                div.info { div { (general(process)) } "\n" div { (legend()) } "\n" div { (options(request)) } } "\n"
                (outcome(request))
                (table::proxies(rows, context.token))
            }
        } "\n"
    };
    page.into_string()
}

fn general(p: &Process) -> Html {
    html! {
        p {
            b { "pid = " } " " (p.pid) " (process #1, nbproc = 1, nbthread = " (p.threads) ")" br; "\n"
            b { "uptime = " } " " (p.uptime()) br; "\n"
            b { "system limits:" } " memmax = unlimited; ulimit-n = " (p.files_max) br; "\n"
            b { "maxsock = " } " " (p.files_max) "; "
            b { "maxconn = " } " " (p.sessions_max) "; "
            b { "maxpipes = " } " " (p.pipes_max) br; "\n"
            "current conns = " (p.sessions) "; current pipes = " (p.pipes) "/" (p.pipes_max)
            "; conn rate = " (p.rate) "/sec; bit rate = " (bit_rate(p.bytes_out_rate.saturating_mul(8))) br; "\n"
            "Running tasks: 0/" (p.tasks) "; idle = 100 %" br;
        }
    }
}

/// Formats bits per second, such as `133.236 kbps`.
fn bit_rate(bits: u64) -> String {
    let (unit, of) = match bits {
        0..1000 => return format!("{bits} bps"),
        1000..1_000_000 => ("kbps", 1000),
        1_000_000..1_000_000_000 => ("Mbps", 1_000_000),
        _ => ("Gbps", 1_000_000_000),
    };
    format!("{}.{:03} {unit}", bits / of, bits % of * 1000 / of)
}

fn legend() -> Html {
    html! {
        ul.legend { @for (class, words) in LEGEND { li { span class=(class) {} " " (words) } "\n" } }
        (Html::from_already_escaped_const("Note: \"NOLB\"/\"DRAIN\" = UP with load-balancing disabled."))
    }
}

fn options(request: &Statistics) -> Html {
    let word = |is: bool, word: &'static str| if is { word } else { "" };
    let (up, still) = (request.selection.up, request.no_refresh);
    let (hides, stands) = (word(up, ";up"), word(still, ";norefresh"));
    let servers = if up {
        "Show all servers"
    } else {
        "Hide 'DOWN' servers"
    };
    let refresh = if still {
        "Enable refresh"
    } else {
        "Disable refresh"
    };
    let links = [
        ([word(!up, ";up"), stands], servers),
        ([hides, word(!still, ";norefresh")], refresh),
        ([hides, stands], "Refresh now"),
        ([";csv", ""], "CSV export"),
        ([";json", ""], "JSON export"),
        ([";json-schema", ""], "JSON schema"),
    ];
    html! {
        b { "Display option:" }
        ul {
            "\n" li { form method="get" { label {
                "Scope : " input name="scope" size="8" maxlength="20" value=(request.selection.scope);
            } } } "\n"
            @for (options, words) in links { li { a href={ (request.base) (options.concat()) } { (words) } } "\n" }
        }
    }
}

fn outcome(request: &Statistics) -> Html {
    let code = request.outcome.as_deref().unwrap_or("");
    let found = OUTCOMES.iter().find(|(known, ..)| *known == code);
    html! { @if let Some((_, class, words)) = found { p class={ "outcome " (class) } { (words) } "\n" } }
}

/// Tests the parts of the page that users, Zabbix, netdata and Datadog rely on.
#[cfg(test)]
mod tests {
    use super::super::rows::Selection;
    use super::super::testing::reply;
    use super::*;

    fn shown(token: Option<&str>) -> String {
        let reply = reply();
        let request = Statistics {
            base: "/stats".to_owned(),
            outcome: Some("DONE".to_owned()),
            ..Statistics::default()
        };
        let context = RequestContext {
            node: "node-1",
            token,
        };
        let rows = Selection::default().of(&reply);
        page(&Process::of(&reply), &rows, &request, &context)
    }

    #[test]
    fn monitoring_finds_version_uptime_and_idle_time() {
        let page = shown(None);
        let line = |word: &str| {
            page.lines()
                .find(|l| l.contains(word))
                .unwrap_or("")
                .to_owned()
        };
        let (_, version) = page.split_once("HAProxy version ").unwrap();
        let (version, _) = version.split_once(',').unwrap();
        assert!(version.starts_with(info::HAPROXY_VERSION), "{version}");
        assert!(line("uptime = ").contains("0d 0h00m11s"));
        let (_, idle) = page.split_once("idle = ").unwrap();
        assert!(idle.starts_with("100 %"));
        assert!(page.contains("<title>Statistics Report for HAProxy on node-1</title>"));
    }

    #[test]
    fn every_row_has_its_colour_and_as_many_cells_as_the_head() {
        let page = shown(Some("secret"));
        for found in [
            "<tr class=\"active_up\">",
            "<tr class=\"backup_down\">",
            "<tr class=\"backup_no_check\">",
            "2s DOWN</td>",
            "<i>no check</i>",
            "L4CON in 0ms",
            "Layer4 connection problem: Connection refused",
            "id=\"best/primary-1\"",
            "Action processed successfully.",
        ] {
            assert!(page.contains(found), "{found}");
        }
        let width = |line: &str| {
            let cells = line.split("<td").skip(1).map(|cell| {
                let wide = cell.strip_prefix(" colspan=\"");
                wide.map_or(1, |w| {
                    w.split('"').next().unwrap().parse::<usize>().unwrap()
                })
            });
            cells.sum::<usize>()
        };
        let rows: Vec<&str> = page.lines().filter(|l| l.contains("<td")).collect();
        assert_eq!(rows.len(), 6);
        for row in rows {
            let boxed = usize::from(!row.contains("class=\"frontend\""));
            assert_eq!(width(row), 31 + boxed, "{row}");
        }
    }

    #[test]
    fn read_only_users_get_no_form() {
        assert!(!shown(None).contains("method=\"post\""));
        let page = shown(Some("se\"cret"));
        assert!(page.contains("name=\"token\" value=\"se&quot;cret\""));
        assert!(
            page.contains("name=\"b\" value=\"#3\"") && page.contains("name=\"s\" value=\"dead\"")
        );
    }

    #[test]
    fn a_bit_rate_is_haproxys() {
        let shown = [999, 133_236, 1_803_000, 2_500_000_000].map(bit_rate);
        assert_eq!(
            shown,
            ["999 bps", "133.236 kbps", "1.803 Mbps", "2.500 Gbps"]
        );
    }
}
