//! Renders `status`: the verdict, the current problems, a summary, then the tables.
//!
//! The usual form has the web UI's words. The wide form has identifiers, HAProxy's states and the
//! technical details.

use ha_admin_client::names::Names;
use ha_admin_client::states::{self, Label, Tone};
use ha_admin_client::{verdict, vip_moves};
use ha_core::base::units::{ago, bytes, count, span};
use ha_proto::ApplicationState;
use ha_proto::control::{NodeStatus, ServerStatus, StatusReply};
use ha_proto::open_sessions;
use ha_proto::{AdminMode, NodeState, ServerDetail, Service, Verdict};

use super::scheduled;
use crate::fold::fold;
use crate::local_time;
use crate::paint::{Painter, Tint, node_tint, server_tint};
use crate::table::{Cell, Table};

/// The columns that a table omits to fit, in this order.
const LESSER_COLUMNS: [&str; 7] = ["OUT", "IN", "WGHT", "ADDRESS", "TOTAL", "NODE", "LASTCHG"];

/// Renders the status as text. Ages are relative to `now_ms`, in Unix milliseconds. Unless `wide`,
/// the text fits `width`.
pub(super) fn render(
    status: &StatusReply,
    now_ms: u64,
    painter: Painter,
    width: usize,
    wide: bool,
) -> String {
    let width = if wide { usize::MAX } else { width };
    let mut text = fold(&first_line(status, now_ms, painter), width);
    text.push_str(&problems(status, painter, width, wide));
    text.push_str(&fold(&heading(status, now_ms, painter, wide), width));
    let mut omitted = Vec::new();
    let status = &status.clone().observed();
    let nodes = nodes(
        status,
        if wide { Detail::Brief } else { Detail::Plain },
        now_ms,
    );
    for mut table in [
        nodes,
        applications(status, now_ms, wide),
        servers(status, now_ms, wide),
        groups(status, wide),
        frontends(status, wide),
        scheduled::table(&status.planned, &names(status, wide)),
    ] {
        if !table.is_empty() {
            text.push('\n');
            omitted.extend(table.omit_to_fit(width, &LESSER_COLUMNS));
            text.push_str(&table.render(painter, width));
        }
    }
    let mut omitted = Vec::from_iter(LESSER_COLUMNS.into_iter().filter(|c| omitted.contains(c)));
    if !wide && status.problems.iter().any(|p| p.details().next().is_some()) {
        omitted.push("the problems' details");
    }
    if !omitted.is_empty() {
        let hint = format!("`ha-cli status --wide` also shows {}.", omitted.join(", "));
        text.push_str(&format!(
            "\n{}\n",
            painter.paint(&fold(&hint, width), Tint::Quiet)
        ));
    }
    text
}

fn names(status: &StatusReply, wide: bool) -> Names {
    if wide {
        Names::default()
    } else {
        Names::of(status)
    }
}

fn label_cell(Label(tone, words): Label) -> Cell {
    let tint = match tone {
        Tone::Good => Tint::Good,
        Tone::Planned => Tint::Held,
        Tone::Warning => Tint::Warn,
        Tone::Bad => Tint::Bad,
        Tone::Unknown => Tint::Quiet,
    };
    Cell::tinted(words, tint)
}

/// A paragraph for each problem. The wide form adds its symptoms in grey.
fn problems(status: &StatusReply, painter: Painter, width: usize, wide: bool) -> String {
    let mut text = String::new();
    let painted = |line: String, tint: Tint| fold(&(painter.paint(&line, tint) + "\n"), width);
    for problem in &status.problems_with_findings() {
        let (label, tint) = match problem.severity.as_str() {
            "crit" => ("CRITICAL", Tint::Bad),
            "notice" => ("notice", Tint::Quiet),
            _ => ("warning", Tint::Warn),
        };
        text.push_str(&painted(format!("{label}: {}", problem.what), tint));
        let since = match problem.since_ms {
            0 => String::new(),
            at => local_time::seconds(at),
        };
        for (label, line) in [
            ("since", &since),
            ("cause", &problem.cause),
            ("effect", &problem.effect),
            ("to do", &problem.next_step),
            ("command", &problem.command),
        ] {
            if !line.is_empty() {
                // A folded command could not be pasted.
                let width = if label == "command" {
                    usize::MAX
                } else {
                    width
                };
                text.push_str(&fold(&format!("  {label:<9}{line}\n"), width));
            }
        }
        for symptom in problem.details().filter(|_| wide) {
            text.push_str(&painted(
                format!("  detail   {}", symptom.text),
                Tint::Quiet,
            ));
        }
    }
    if !text.is_empty() {
        text.push('\n');
    }
    text
}

/// A status in its colour, or in grey if it is only the last known one.
fn status_cell(status: &str, tint: Tint) -> Cell {
    let is_stale = status.ends_with(ha_proto::STALE);
    Cell::tinted(status, if is_stale { Tint::Quiet } else { tint })
}

/// Says whether devices are served, after the word of `status --check`.
fn first_line(status: &StatusReply, now_ms: u64, painter: Painter) -> String {
    let service = Verdict::of(status).service;
    let tint = match service {
        Service::Well => Tint::Good,
        Service::Degraded | Service::Unknown => Tint::Warn,
        Service::None | Service::CutOff => Tint::Bad,
    };
    let line = format!("{}: {}", service.word(), verdict::headline(status, now_ms));
    painter.paint(&line, tint) + "\n\n"
}

/// The summary: leader, VIP owner, session counts and fault tolerance.
fn heading(status: &StatusReply, now_ms: u64, painter: Painter, wide: bool) -> String {
    let has_quorum = status.cut_off.is_empty();
    let knows_owner = status.knows_owner();
    let name_or = |name: &str, is_known: bool, absent: &str| match name {
        "" => painter.paint(absent, Tint::Bad),
        name if !is_known => painter.paint(&format!("unknown (last known: {name})"), Tint::Bad),
        name => painter.paint(name, Tint::Strong),
    };
    let mut text = format!(
        "cluster    {}",
        painter.paint(&status.cluster, Tint::Strong)
    );
    if wide {
        text.push_str(&format!("   term {}", status.term));
    }
    text.push_str(&format!(
        "   config {}   answered by {} ({})",
        status.config_version, status.answered_by, status.version
    ));
    // The leader is normally the VIP owner.
    if wide || status.leader != status.holder || status.leader.is_empty() {
        let leader = name_or(&status.leader, has_quorum, "none (election in progress)");
        text.push_str(&format!("\nleader     {leader}"));
    }
    if wide && status.lease_left_ms != 0 {
        text.push_str(&format!("   lease {} ms left", status.lease_left_ms));
    }
    let owner = name_or(&status.holder, knows_owner, "none");
    text.push_str(&format!("\nVIP owner  {owner}"));
    if wide {
        text.push_str(&format!("   epoch {}", status.epoch));
    }
    if knows_owner && !status.holder.is_empty() && status.holder_since_ms != 0 {
        let held = now_ms.saturating_sub(status.holder_since_ms);
        text.push_str(&format!("   for {}", span(held)));
    }
    if !status.holder_reason.is_empty() {
        let reason = if wide {
            status.holder_reason.clone()
        } else {
            vip_moves::reason(&status.holder_reason)
        };
        text.push_str(&format!("   ({reason})"));
    }
    let names = names(status, wide);
    for vip in &status.virtual_ips {
        let owner = if !knows_owner {
            "an unknown node, or down"
        } else if vip.holder.is_empty() {
            "none"
        } else {
            &vip.holder
        };
        text.push_str(&format!(
            "\nVIP        {}  {} on {owner}",
            names.virtual_ips.name(&vip.name),
            vip.address
        ));
        if !vip.local_ports.is_empty() {
            text.push_str(&format!("   local ports {}", vip.local_ports));
        }
    }
    if !status.failover_only {
        text.push_str(&session_counts(status));
    }
    if wide && !status.fence.is_empty() {
        text.push_str(&format!("\nfence      {}", status.fence));
    }
    text.push('\n');
    if let Some(tolerance) = &status.endures {
        let tint = if tolerance.deaths == 0 {
            Tint::Warn
        } else {
            Tint::Plain
        };
        text.push_str(&format!(
            "tolerance  {}\n",
            painter.paint(&tolerance.text, tint)
        ));
    }
    if !status.upgrade.is_empty() {
        text.push_str(&format!("upgrade    {}\n", status.upgrade));
    }
    text
}

fn session_counts(status: &StatusReply) -> String {
    let mut text = format!(
        "\nsessions   {} open   {} total",
        open_sessions(status.sessions, status.sessions_unknown),
        status.sessions_total
    );
    if status.direct_sessions != 0 {
        text.push_str(&format!("   {} direct", status.direct_sessions));
    }
    if status.flows != 0 {
        text.push_str(&format!("   {}", count(status.flows, "UDP flow")));
    }
    text.push_str(&format!("   {} sticky", status.bindings));
    if status.bindings_uncommitted != 0 {
        text.push_str(&format!(" ({} uncommitted)", status.bindings_uncommitted));
    }
    text
}

/// The servers of a failover-only cluster.
fn applications(status: &StatusReply, now_ms: u64, wide: bool) -> Table {
    let mut table = Table::new(&["SERVER", "STATUS", "NOTE"]);
    for (node, application) in status.applications() {
        let tint = match application.known_state() {
            _ if application.is_up() => Tint::Good,
            Some(ApplicationState::Failed | ApplicationState::Unreachable) => Tint::Bad,
            Some(ApplicationState::Unknown | ApplicationState::Pending) => Tint::Quiet,
            _ => Tint::Held,
        };
        let mut note = if wide {
            application.detail.clone()
        } else {
            states::application_note(application).to_owned()
        };
        if application.serves && application.deadline_ms > now_ms {
            note += &format!(", deadline in {}", span(application.deadline_ms - now_ms));
        }
        table.row([
            node.name.as_str().into(),
            Cell::tinted(&application.state, tint),
            with_restart(node.restarting, note).into(),
        ]);
    }
    table
}

/// Which columns the node table has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Detail {
    /// Has the web UI's states, which include the administrative state.
    Plain,
    /// Omits the node ID, and the fence unless it differs between nodes.
    Brief,
    All,
}

/// The node table. `*` marks the VIP owner.
pub(super) fn nodes(status: &StatusReply, detail: Detail, now_ms: u64) -> Table {
    let mut table = Table::new(&[
        "NODE", "VIP", "STATE", "ADMIN", "ROLE", "ADDRESS", "VERSION", "FENCE", "ID", "NOTE",
    ]);
    // A witness has no fence, and an unreachable node reports none.
    let mut fences = status.nodes.iter().filter(|n| n.role != "witness");
    let is_plain = detail == Detail::Plain;
    let differ = !is_plain && fences.any(|n| !n.fence.is_empty() && n.fence != status.fence);
    let all = detail == Detail::All;
    for node in &status.nodes {
        let state = match node.state() {
            NodeState::Leader if !status.cut_off.is_empty() => NodeState::LastKnownLeader.word(),
            _ => &node.state,
        };
        let tint = node_tint(NodeState::parse(state));
        let is_owner = status.knows_owner() && node.name == status.holder;
        table.row([
            node.name.as_str().into(),
            if is_owner { "*" } else { "" }.into(),
            if is_plain {
                label_cell(states::of_node(status, node))
            } else {
                Cell::tinted(state, tint)
            },
            admin(if is_plain { "" } else { &node.admin }),
            node.role.as_str().into(),
            node.address.as_str().into(),
            node.version.as_str().into(),
            if all || differ { &node.fence } else { "" }.into(),
            Cell::tinted(if all { &node.id } else { "" }, Tint::Quiet),
            with_restart(node.restarting && !is_plain, last_pause(node, now_ms)).into(),
        ]);
    }
    table
}

/// Scripts read the states of the wide form, so there a restart is only a note.
fn with_restart(is_restarting: bool, note: String) -> String {
    if !is_restarting {
        note
    } else if note.is_empty() {
        "restarting".to_owned()
    } else {
        format!("restarting, {note}")
    }
}

/// Describes the node's last pause: `paused 2.0 s, 3m ago (2 times)`.
fn last_pause(node: &NodeStatus, now_ms: u64) -> String {
    if node.stalls == 0 {
        return String::new();
    }
    let seconds = node.stalled_ms as f64 / 1000.0;
    let ago = ago(node.stalled_at_ms, now_ms);
    let times = match node.stalls {
        1 => String::new(),
        n => format!(" ({n} times)"),
    };
    format!("paused {seconds:.1} s, {ago}{times}")
}

/// The server table, with the column names of HAProxy's stats page.
fn servers(status: &StatusReply, now_ms: u64, wide: bool) -> Table {
    let mut table = Table::new(&[
        "SERVER", "STATUS", "ADMIN", ">CUR", ">TOTAL", ">STICKY", ">QUEUE", ">WGHT", ">IN", ">OUT",
        ">ERR", "LASTCHG", "CHECK", "ADDRESS", "NODE", "NOTE",
    ]);
    let any = |count: u64| {
        if count == 0 {
            String::new()
        } else {
            count.to_string()
        }
    };
    let names = names(status, wide);
    for s in &status.servers {
        // The state of a server that is down does not show that it is also drained.
        let shows_admin = wide || (s.state().is_down() && s.admin() != AdminMode::Ready);
        table.row([
            names.server(&s.path()).into(),
            server_state(status, s, wide),
            admin(if shows_admin { &s.admin } else { "" }),
            open_sessions(s.sessions, s.uncounted().is_some()).into(),
            s.sessions_total.into(),
            s.sticky_clients
                .map_or_else(String::new, |n| n.to_string())
                .into(),
            any(s.queued).into(),
            u64::from(s.weight).into(),
            bytes(s.bytes_in).into(),
            bytes(s.bytes_out).into(),
            any(s.connect_errors).into(),
            ago(s.since_ms, now_ms).into(),
            if wide { s.check.as_str() } else { "" }.into(),
            s.address.as_str().into(),
            s.node.as_str().into(),
            with_restart(
                wide && states::is_restarting(status, s),
                names.in_text(&note_of(s, now_ms, wide)),
            )
            .into(),
        ]);
    }
    table
}

fn server_state(status: &StatusReply, server: &ServerStatus, wide: bool) -> Cell {
    if wide {
        return status_cell(&server.status, server_tint(&server.status));
    }
    let (label, _) = states::last_known(status, server);
    if server.state().is_stale {
        return Cell::tinted(format!("{}{}", label.1, ha_proto::STALE), Tint::Quiet);
    }
    label_cell(label)
}

/// Says in words what the wide form has in a state's suffix and in the column CHECK.
fn cause_of_state(server: &ServerStatus) -> Option<String> {
    let state = server.state();
    match state.detail {
        ServerDetail::Forced => Some("forced".to_owned()),
        ServerDetail::Agent => Some("set by its agent check".to_owned()),
        ServerDetail::Via(tracked) => Some(format!("follows {tracked}")),
        ServerDetail::NotJoined => Some("its node has not joined".to_owned()),
        ServerDetail::Warmup if !state.is_down() => Some("already has clients".to_owned()),
        ServerDetail::Warmup => states::countdown(server),
        _ if state.fails_its_checks() && !server.is_passive() => {
            // A survivor stores no failures, and reports only the code.
            let known = [&server.check_failure, &server.check];
            known.into_iter().find(|text| !text.is_empty()).cloned()
        }
        _ => None,
    }
}

/// The NOTE column of a server.
fn note_of(server: &ServerStatus, now_ms: u64, wide: bool) -> String {
    let mut notes = Vec::new();
    if !wide {
        notes.extend(cause_of_state(server));
    }
    if !server.dns_name.is_empty() {
        notes.push(server.dns_name.clone());
    }
    if !server.role.is_empty() {
        notes.push(server.role.clone());
    }
    if server.backup {
        notes.push("backup".to_string());
    }
    match (&server.direct, server.uncounted()) {
        (Some(direct), _) if direct.receive_only => notes.push("receive-only".to_owned()),
        (_, why) => notes.extend(why.map(str::to_owned)),
    }
    notes.extend(server.direct_problem().map(str::to_owned));
    if server.deadline_ms > now_ms {
        let left = span(server.deadline_ms - now_ms);
        notes.push(match server.sessions {
            0 if server.uncounted().is_none() => format!("drain ends within {left}"),
            _ => format!("sessions closed in {left}"),
        });
    }
    if server.forced_until_ms > now_ms {
        notes.push(format!(
            "override ends in {}",
            span(server.forced_until_ms - now_ms)
        ));
    }
    if server.throttle > 0 {
        notes.push(format!("slow start: {}% of weight", server.throttle));
    }
    if !server.reason.is_empty() {
        notes.push(server.reason.clone());
    }
    notes.join(", ")
}

/// A row for each backend of each group.
fn groups(status: &StatusReply, wide: bool) -> Table {
    let names = names(status, wide);
    let mut table = Table::new(&["GROUP", "BALANCE", "MEMBER", "STATUS", ">WEIGHT", "CLIENTS"]);
    for g in &status.groups {
        for m in &g.members {
            let tint = match m.status.as_str() {
                "UP" => Tint::Good,
                "HELD" => Tint::Held,
                _ => Tint::Bad,
            };
            let clients = match (g.balance.as_str(), m.clients.as_str()) {
                ("geo", "") => "all others",
                (_, clients) => clients,
            };
            let weight = match g.balance.as_str() {
                "roundrobin" => m.weight.to_string(),
                _ => String::new(),
            };
            table.row([
                g.name.as_str().into(),
                g.balance.as_str().into(),
                names.backend(&m.backend).into(),
                status_cell(&m.status, tint),
                weight.into(),
                clients.into(),
            ]);
        }
    }
    table
}

pub(super) fn frontends(status: &StatusReply, wide: bool) -> Table {
    let names = names(status, wide);
    let mut columns = vec![
        if wide { "FRONTEND" } else { "SERVICE" },
        "STATUS",
        ">CUR",
        ">MAX",
        ">TOTAL",
        "VIRTUAL IP",
        if wide { "LISTENERS" } else { "PORTS" },
        "BACKEND",
    ];
    let has_direct = status.has_direct_frontend();
    columns.extend(has_direct.then_some("FORWARD"));
    // Scripts read the columns of the wide form.
    let has_unwatched = !wide
        && status
            .frontends
            .iter()
            .any(|f| !f.unwatched_ports.is_empty());
    columns.extend(has_unwatched.then_some("NOT WATCHED FOR HANGS"));
    let mut table = Table::new(&columns);
    for f in &status.frontends {
        let tint = if f.status == "OPEN" {
            Tint::Good
        } else {
            Tint::Bad
        };
        let limit = if f.maxconn == 0 {
            String::new()
        } else {
            f.maxconn.to_string()
        };
        let cells: [Cell; 8] = [
            names.service(&f.name).into(),
            if wide {
                status_cell(&f.status, tint)
            } else {
                label_cell(states::of_service(status, f))
            },
            open_sessions(f.sessions, f.sessions_unknown).into(),
            limit.into(),
            match f.is_direct() {
                true => "-".into(),
                false => f.sessions_total.into(),
            },
            names.virtual_ips.name(&f.virtual_ip).into(),
            f.listeners.as_str().into(),
            names.backend(&f.backend).into(),
        ];
        let forward = has_direct.then(|| f.forward.as_str().into());
        let unwatched = has_unwatched.then(|| f.unwatched_ports.as_str().into());
        table.row(cells.into_iter().chain(forward).chain(unwatched));
    }
    table
}

/// Highlights any administrative state other than `ready`.
fn admin(state: &str) -> Cell {
    Cell::tinted(
        state,
        if AdminMode::parse(state) == AdminMode::Ready {
            Tint::Plain
        } else {
            Tint::Held
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_proto::control::{Condition, FrontendStatus, Problem};

    const WIDTH: usize = 80;

    #[test]
    fn problems_come_first_and_are_not_repeated() {
        let outage = Condition {
            severity: "crit".into(),
            text: "no server".into(),
            ..Condition::default()
        };
        let status = StatusReply {
            conditions: vec![outage.clone()],
            warnings: vec!["no server".into(), "slow disk".into()],
            problems: [outage, Condition::advisory("slow disk".into())]
                .map(Problem::of)
                .into(),
            ..StatusReply::default()
        };
        let text = render(&status, 0, Painter::plain(), WIDTH, false);
        assert!(
            text.contains("\n\nCRITICAL: no server\nwarning: slow disk\n\ncluster"),
            "{text}"
        );
        assert_eq!(text.matches("no server").count(), 1, "{text}");
    }

    #[test]
    fn without_quorum_nothing_remembered_is_green_or_marked_as_owner() {
        let status = StatusReply {
            cut_off: "no quorum".into(),
            holder: "node-1".into(),
            nodes: vec![NodeStatus {
                name: "node-1".into(),
                state: "leader".into(),
                ..NodeStatus::default()
            }],
            servers: vec![ServerStatus {
                status: "UP".into(),
                ..ServerStatus::default()
            }],
            ..StatusReply::default()
        };
        let text = render(&status, 0, Painter::coloured(), WIDTH, false);
        assert!(text.contains("Up (stale)"), "{text:?}");
        assert!(
            !text.contains("\x1b[32m") && !text.contains('*'),
            "{text:?}"
        );
    }

    #[test]
    fn the_status_fits_the_width_unless_it_is_wide() {
        let reason = "expected status 200, but the server answered 503; ".repeat(4);
        let status = StatusReply {
            problems: vec![Problem::of(Condition::advisory(reason.clone()))],
            servers: vec![ServerStatus {
                backend: "terminal-servers".into(),
                server: "primary-print-server-2".into(),
                status: "DOWN (warmup)".into(),
                admin: "ready".into(),
                check: "L7STS".into(),
                address: "10.100.200.102:50809".into(),
                node: "print-server-2".into(),
                reason: reason.clone(),
                ..ServerStatus::default()
            }],
            ..StatusReply::default()
        };
        let text = render(&status, 0, Painter::plain(), WIDTH, false);
        assert!(text.lines().all(|line| line.len() <= WIDTH), "{text}");
        assert_eq!(text.matches("503;").count(), 8, "{text}");
        assert!(text.contains("also shows OUT, IN"), "{text}");
        let wide = render(&status, 0, Painter::plain(), WIDTH, true);
        assert_eq!(wide.matches(reason.trim()).count(), 2, "{wide}");
        assert!(
            wide.contains("  OUT  ") && !wide.contains("--wide"),
            "{wide}"
        );
    }

    #[test]
    fn a_frontend_without_a_server_is_red() {
        let frontend = |status: &str| FrontendStatus {
            status: status.to_owned(),
            ..FrontendStatus::default()
        };
        let status = StatusReply {
            frontends: vec![frontend("OPEN"), frontend("NO SERVER")],
            ..StatusReply::default()
        };
        let text = render(&status, 0, Painter::coloured(), WIDTH, true);
        assert!(
            text.contains("\x1b[31mNO SERVER") && text.contains("\x1b[32mOPEN"),
            "{text:?}"
        );
    }

    #[test]
    fn a_problem_is_a_paragraph_without_empty_or_repeated_lines() {
        let status = StatusReply {
            problems: vec![Problem {
                what: "It fails.".into(),
                cause: "disk full".into(),
                next_step: "Free it.".into(),
                symptoms: ["disk full", "slow"]
                    .map(|text| Condition::advisory(text.into()))
                    .into(),
                ..Default::default()
            }],
            ..StatusReply::default()
        };
        assert_eq!(
            problems(&status, Painter::plain(), WIDTH, true),
            "warning: It fails.\n  cause    disk full\n  to do    Free it.\n  detail   slow\n\n"
        );
    }
}
