//! The Overview page: health, VIP owner, fault tolerance, statistics, nodes and recent events.

use super::automation::{channels, hooks};
use super::events::list;
use super::map::map;
use super::mesh::meshes;
use super::table::{class_of, note, rows, tables};
use super::{Frame, age, grouped, page};
use crate::form::{Form, encoded};
use crate::health::{Health, severity};
use crate::history::History;
use crate::snapshot::Snapshot;
use ha_core::base::units::count;
use ha_proto::control::{Failover, NodeStatus, ServerStatus, StatusReply};
use ha_proto::{Service, Verdict, open_sessions};
use maud::{Markup, html};

/// The number of unavailable servers listed by name. The rest are only counted.
const NAMES_MAX: usize = 4;

/// The row filter of the statistics table, with HAProxy's parameter names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    /// A substring of the proxy or server name.
    pub scope: String,
    /// Whether servers that are down are hidden.
    pub up: bool,
}

impl Filter {
    /// Reads the filter from a query string.
    pub fn of(form: &Form) -> Filter {
        Filter {
            scope: form.get("scope").to_owned(),
            up: !form.get("up").is_empty(),
        }
    }

    pub fn is_empty(&self) -> bool {
        *self == Filter::default()
    }

    /// Returns whether a proxy or one of its servers matches the scope.
    pub fn wants(&self, proxy: &str, server: &str) -> bool {
        proxy.contains(&self.scope) || server.contains(&self.scope)
    }

    pub fn query(&self) -> String {
        let up = if self.up { "&up=1" } else { "" };
        format!("?scope={}{up}", encoded(&self.scope))
    }
}

pub fn overview(
    frame: Frame<'_>,
    snapshot: &Snapshot,
    history: &History,
    filter: &Filter,
) -> Markup {
    page(
        frame,
        html! {
            (verdict(snapshot))
            div.front { (facts(snapshot)) (picture(snapshot)) }
            section aria-labelledby="t-table" {
                div.head {
                    h2 #t-table { "Statistics" }
                    (options(filter))
                }
                (legend())
                (tables(snapshot, history, filter))
            }
            (nodes(snapshot))
            (meshes(snapshot))
            (hooks(snapshot))
            (channels(snapshot))
            div.two { (last(snapshot)) (moves(snapshot)) }
        },
    )
}

/// Returns the fragments for live updates, each with the id of the element that it replaces.
pub fn parts(snapshot: &Snapshot, history: &History, filter: &Filter) -> Vec<(String, Markup)> {
    let mut parts: Vec<(String, Markup)> = [
        ("verdict", verdict(snapshot)),
        ("facts", facts(snapshot)),
        ("picture", picture(snapshot)),
        ("nodes", nodes(snapshot)),
        ("mesh", meshes(snapshot)),
        ("hooks", hooks(snapshot)),
        ("channels", channels(snapshot)),
        ("stats-note", note(snapshot)),
        ("last", last(snapshot)),
        ("moves", moves(snapshot)),
    ]
    .map(|(id, part)| (id.to_owned(), part))
    .into();
    parts.extend(rows(snapshot, history, filter));
    parts
}

fn verdict(snapshot: &Snapshot) -> Markup {
    let verdict = Verdict::of(&snapshot.status);
    let (class, heading) = match verdict.service {
        Service::Well => ("well", "Cluster healthy"),
        Service::Degraded if !snapshot.status.survivor.is_empty() => {
            ("unsure", "Serving without quorum: changes are refused")
        }
        Service::Degraded => (
            "unsure",
            "Degraded: clients are served, but the cluster needs attention",
        ),
        Service::None if snapshot.status.holder.is_empty() => {
            ("bad", "Outage: no node owns the virtual IPs")
        }
        Service::None => ("bad", "Outage: some or all clients are not served"),
        Service::CutOff | Service::Unknown => {
            ("bad", "No quorum on this node: the data below may be stale")
        }
    };
    let conditions = &snapshot.status.conditions;
    let is_listed = |text: &&String| conditions.iter().any(|c| c.text == **text);
    let others: Vec<&String> = verdict.findings.iter().filter(|f| !is_listed(f)).collect();
    let health = Health::of(verdict.service).word();
    html! {
        section #verdict class={ "verdict " (class) } data-health=(health) role="status" {
            p.cluster { "Cluster " strong { (snapshot.status.cluster) } }
            h1 { (heading) }
            @if !conditions.is_empty() || !others.is_empty() { ul {
                @for c in conditions {
                    li data-kind=(c.kind) data-severity=(severity(c)) { b { (severity(c)) ": " } (c.text) }
                }
                @for finding in others { li { (finding) } }
            } }
        }
    }
}

fn facts(snapshot: &Snapshot) -> Markup {
    let s = &snapshot.status;
    let total = snapshot.stats.process.as_ref().map(|p| p.rate);
    html! {
        dl #facts.facts {
            div {
                dt { "VIP owner" }
                dd {
                    @if !s.knows_owner() {
                        strong.bad { "unknown" }
                        @if !snapshot.last_owner.is_empty() { span.line.quiet { "last known: " (snapshot.last_owner) } }
                    } @else if s.holder.is_empty() { strong.bad { "none" } } @else {
                        a href={ "/nodes/" (encoded(&s.holder)) } { strong { (s.holder) } }
                        @if s.holder_since_ms > 0 { " for " (age(s.holder_since_ms, snapshot.now_ms)) }
                    }
                    @for v in &s.virtual_ips { span.line { (v.name) " " span.mono { (v.address) } } }
                    @if !s.holder_reason.is_empty() { span.line.quiet { (s.holder_reason) } }
                }
            }
            div {
                dt { "Fault tolerance" }
                dd { @match &s.endures {
                    Some(e) => {
                        strong class=[(e.deaths == 0).then_some("unsure")] { (e.text) }
                        @if !e.critical.is_empty() { span.line { "Critical nodes: " (e.critical.join(", ")) } }
                        @if e.one_disk { span.line.unsure { "Changes are stored on one disk only" } }
                    }
                    None => { span.quiet { "unknown without a leader" } }
                } }
            }
            div { dt { "Servers" } dd {
                @if snapshot.is_stale() { span.quiet { "unknown without quorum" } } @else { (availability(s)) }
            } }
            div {
                dt { "Sessions" @if snapshot.is_stale() { (ha_proto::STALE) } }
                dd.quiet[snapshot.is_stale()] {
                    strong { (open_sessions(grouped(s.sessions), s.sessions_unknown)) } " open"
                    @if s.direct_sessions > 0 { " (" (grouped(s.direct_sessions)) " direct)" }
                    @if let Some(rate) = total { ", " (grouped(rate.into())) " new per second" }
                    span.line { (grouped(s.sessions_total)) " total, " (count(s.bindings, "sticky session")) }
                }
            }
        }
    }
}

/// Renders how many servers accept new clients, and lists the others.
fn availability(s: &StatusReply) -> Markup {
    let takes = |s: &&ServerStatus| {
        ["up", "going_down", "no_check"]
            .iter()
            .any(|c| class_of(&s.status, s.backup, s.weight).split(' ').next() == Some(*c))
    };
    let all = s.servers.len();
    let (take, others): (Vec<&ServerStatus>, Vec<_>) = s.servers.iter().partition(takes);
    html! {
        strong class=[(take.is_empty() && all > 0).then_some("bad")] { (take.len()) " of " (all) }
        " available"
        @for s in others.iter().take(NAMES_MAX) {
            span.line {
                a href={ "/servers/" (encoded(&s.backend)) "/" (encoded(&s.server)) } { (s.path()) }
                " " (s.status) @if !s.reason.is_empty() { ": " (s.reason) }
            }
        }
        @if others.len() > NAMES_MAX { span.line.quiet { "and " (others.len() - NAMES_MAX) " more" } }
    }
}

fn picture(snapshot: &Snapshot) -> Markup {
    html! {
        figure #picture.picture { div.scroll tabindex="0" role="region" aria-label="Cluster map" { (map(&snapshot.status)) } }
    }
}

fn options(filter: &Filter) -> Markup {
    let other = Filter {
        up: !filter.up,
        ..filter.clone()
    };
    html! {
        form.options role="search" {
            label for="scope" { "Scope" }
            input #scope type="search" name="scope" maxlength="20" value=(filter.scope) placeholder="proxy or server";
            @if filter.up { input type="hidden" name="up" value="1"; }
            button { "Filter" }
            a href=(other.query()) { @if filter.up { "Show all servers" } @else { "Hide 'DOWN' servers" } }
        }
    }
}

fn legend() -> Markup {
    const COLOURS: [(&str, &str); 12] = [
        ("up", "active UP"),
        ("going_down", "active UP, going down"),
        ("going_up", "active DOWN, going up"),
        ("up backup", "backup UP"),
        ("going_down backup", "backup UP, going down"),
        ("going_up backup", "backup DOWN, going up"),
        ("down", "active or backup DOWN"),
        ("no_check", "not checked"),
        ("maintain", "active or backup DOWN for maintenance (MAINT)"),
        ("draining", "active or backup SOFT STOPPED for maintenance"),
        ("sum", "frontend, backend"),
        ("stale", "last known state, without quorum"),
    ];
    html! {
        details.legend {
            summary { "Colours" }
            ul { @for (class, label) in COLOURS { li { i class=(class) {} (label) } } }
            p { "Note: \"NOLB\"/\"DRAIN\" = UP with load-balancing disabled." }
        }
    }
}

fn nodes(snapshot: &Snapshot) -> Markup {
    let s = &snapshot.status;
    let lease =
        |n: &NodeStatus| (n.name == s.leader && s.lease_left_ms > 0).then_some(s.lease_left_ms);
    html! {
        section #nodes aria-labelledby="t-nodes" {
            h2 #t-nodes { "Nodes" }
            p.quiet {
                "Term " (s.term) ", epoch " (s.epoch) ", configuration version " a href="/configuration" { (s.config_version) }
                ", reported by " (s.answered_by) " (" (s.version) ")"
                @if !s.upgrade.is_empty() { ". " (s.upgrade) }
            }
            div.scroll tabindex="0" role="region" aria-label="Node list" {
                table.plain {
                    thead { tr {
                        @for name in ["Node", "State", "Admin state", "Voter", "Role", "Lease", "Address", "Fence", "Version", "Note"] {
                            th scope="col" { (name) }
                        }
                    } }
                    tbody { @for n in &s.nodes { tr {
                        th scope="row" { a href={ "/nodes/" (encoded(&n.name)) } { (n.name) } @if n.name == s.holder { " " span.tag { "VIP owner" } } }
                        td { span class={ "state " (n.state.split(' ').next().unwrap_or_default()) } { (n.state) } }
                        td { (n.admin) }
                        td { @if n.voter { "yes" } @else { "no" } }
                        td { (n.role) }
                        // The remaining time changes with every poll, so only show that the lease
                        // is valid.
                        td { @if lease(n).is_some() { "valid" } }
                        td.mono { (n.address) }
                        td { (n.fence) }
                        td { (n.version) }
                        td { @if n.stalls > 0 { "paused for " (n.stalled_ms) " ms, " (age(n.stalled_at_ms, snapshot.now_ms)) " ago" } }
                    } } }
                }
            }
        }
    }
}

fn last(snapshot: &Snapshot) -> Markup {
    html! {
        section #last aria-labelledby="t-last" {
            div.head { h2 #t-last { "Recent events" } a href="/events" { "All events" } }
            (list(&snapshot.events, snapshot.now_ms))
        }
    }
}

fn timeline(f: &Failover) -> Markup {
    let gap = match f.gap_ms {
        Some(ms) => format!("downtime {ms} ms"),
        None if f.told => "downtime not measured".to_owned(),
        None => "failover report pending".to_owned(),
    };
    html! {
        details.course {
            summary { (gap) @if let Some(n) = f.sessions_lost { ", " (count(n.into(), "session")) " lost" } }
            table { tbody { @for line in &f.lines { tr {
                td.quiet { (line.after_ms) " ms" }
                td { (line.node) }
                td { (line.text) }
            } } } }
            @if !f.unheard.is_empty() { p.quiet { "No data from: " (f.unheard.join(", ")) } }
        }
    }
}

/// Renders the recent VIP owners and how long each owned the VIP.
fn moves(snapshot: &Snapshot) -> Markup {
    let ends = std::iter::once(snapshot.now_ms).chain(snapshot.moves.iter().map(|e| e.at_ms));
    html! {
        section #moves aria-labelledby="t-moves" {
            h2 #t-moves { "VIP owner history" }
            ol.moves {
                @for (n, (event, end)) in snapshot.moves.iter().zip(ends).enumerate() {
                    li {
                        @let duration = ha_core::base::units::span(end.saturating_sub(event.at_ms));
                        span.when { @if n == 0 && !snapshot.status.cut_off.is_empty() { "?" } @else if n == 0 { (age(event.at_ms, snapshot.now_ms)) } @else { (duration) } }
                        span { (event.text) }
                        time.quiet { (ha_core::base::units::utc(event.at_ms)) }
                        // The event and its failover report have the same timestamp.
                        @if let Some(f) = snapshot.failovers.iter().find(|f| f.kind == "holder" && f.at_ms == event.at_ms) {
                            (timeline(f))
                        }
                    }
                }
                @if snapshot.moves.is_empty() { li.quiet { "No VIP owner yet." } }
            }
        }
    }
}
