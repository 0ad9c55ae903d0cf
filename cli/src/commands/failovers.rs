//! `failovers` and `explain failover`.

use ha_admin_client::vip_moves;
use ha_core::base::units::{count, measured};
use ha_core::model::check::HealthReason;
use ha_proto::control::Failover;

use super::Context;
use super::stale::warn_if_stale;
use crate::exit::{Exit, Failure};
use crate::local_time;
use crate::paint::Tint;
use crate::table::{Cell, Table};

/// Lists the retained failover reports, newest first.
pub(super) async fn list(ctx: &mut Context) -> Result<Exit, Failure> {
    let reply = ctx.cluster.failovers(0).await?;
    let exit = warn_if_stale(ctx, reply.may_be_old.as_ref())?;
    if ctx.out.is_json() {
        return ctx.out.json(&reply).map(|()| exit);
    }
    let mut table = Table::new(&[
        ">N",
        "TIME",
        "FROM",
        "TO",
        ">DOWNTIME",
        ">SESSIONS LOST",
        ">JOBS CUT",
        ">MOVED",
        "REASON",
    ]);
    for f in &reply.failovers {
        let number = |n: Option<u32>| n.map_or_else(String::new, |n| n.to_string());
        table.row([
            f.number.into(),
            local_time::seconds(f.began_ms).into(),
            ctx.names.in_text(&lost(f)).into(),
            f.to.as_str().into(),
            gap(f),
            number(f.sessions_lost).into(),
            number(f.told.then_some(f.jobs_cut)).into(),
            number(f.sessions_moved).into(),
            reason(ctx, f).into(),
        ]);
    }
    ctx.out
        .table(&table, "no failovers or server failures recorded")?;
    if !table.is_empty() {
        ctx.out
            .line("run `ha-cli explain failover N` for a timeline")?;
    }
    Ok(exit)
}

/// Prints the report with this number, or the latest with 0.
pub(super) async fn explain(ctx: &mut Context, number: u64) -> Result<Exit, Failure> {
    let mut reply = ctx.cluster.failovers(number).await?;
    let exit = warn_if_stale(ctx, reply.may_be_old.as_ref())?;
    reply.failovers.truncate(1);
    if ctx.out.is_json() {
        return ctx.out.json(&reply).map(|()| exit);
    }
    match reply.failovers.first() {
        Some(failover) => ctx
            .out
            .line(escaped(&ctx.names.in_text(&render_report(failover))).trim_end())?,
        None => ctx.out.line("no failovers or server failures recorded")?,
    }
    Ok(exit)
}

/// The FROM column: the previous VIP owner or the failed servers.
fn lost(f: &Failover) -> String {
    if f.kind == "holder" {
        return f.from.clone();
    }
    let more = (f.servers_count as usize).saturating_sub(f.servers.len().min(2));
    let names: Vec<&str> = f.servers.iter().take(2).map(String::as_str).collect();
    match more {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}

fn reason(ctx: &Context, f: &Failover) -> String {
    if !ctx.is_for_person() {
        return f.reason.clone();
    }
    if f.kind == "holder" {
        return vip_moves::reason(&f.reason);
    }
    let words = HealthReason::from(f.reason.as_str()).summary();
    if words.is_empty() {
        f.reason.clone()
    } else {
        words
    }
}

fn gap(f: &Failover) -> Cell {
    match (f.kind.as_str(), f.gap_ms) {
        ("holder", Some(ms)) => measured(ms).into(),
        ("holder", None) if f.told => "unknown".into(),
        ("holder", None) => Cell::tinted("pending", Tint::Quiet),
        _ => "".into(),
    }
}

/// Renders a failover report, with control characters escaped.
fn render_report(f: &Failover) -> String {
    let mut text = match f.kind.as_str() {
        "holder" if f.from == f.to => format!(
            "{} lost the virtual IP and regained it: {}\n",
            f.from, f.reason
        ),
        "holder" => format!(
            "the virtual IP moved from {} to {}: {}\n",
            f.from, f.to, f.reason
        ),
        _ => {
            let reason = HealthReason::from(f.reason.as_str()).describe();
            format!("{} went down: {reason}\n", lost(f))
        }
    };
    text.push_str(&format!("started   {}\n", local_time::exact(f.began_ms)));
    if !f.told {
        text.push_str("the timeline is not ready yet: try again in a few seconds\n");
        return escaped(&text);
    }
    if f.kind == "holder" {
        text.push_str(&match f.gap_ms {
            Some(gap) => format!(
                "downtime  {} (to within {}), measured by {}\n",
                measured(gap),
                measured(f.gap_within_ms),
                f.gap_seen_by
            ),
            None => {
                "downtime  unknown: no other node saw the VIP go down and come back\n".to_owned()
            }
        });
    }
    if let Some(sessions) = f.sessions_lost {
        let sessions = count(sessions.into(), "session");
        text.push_str(&format!("lost      {sessions}\n"));
    }
    if f.jobs_cut > 0 {
        let jobs = count(f.jobs_cut.into(), "job");
        text.push_str(&format!(
            "cut       {jobs}: `ha-cli history --cut` names their clients\n"
        ));
    }
    if let Some(moved) = f.sessions_moved {
        text.push_str(&match f.kind.as_str() {
            "holder" => format!(
                "after     {} open on {}\n",
                count(moved.into(), "session"),
                f.to
            ),
            _ => format!(
                "moved     {} to other servers\n",
                count(moved.into(), "client")
            ),
        });
    }
    if !f.unheard.is_empty() {
        let names = f.unheard.join(", ");
        text.push_str(&format!("no data   {names}: missing from the timeline\n"));
    }
    text.push('\n');
    let width = f.lines.iter().map(|l| l.node.chars().count()).max();
    for line in &f.lines {
        text.push_str(&format!(
            "{:>8} ms  {:<width$}  {}\n",
            line.after_ms,
            line.node,
            line.text,
            width = width.unwrap_or(0)
        ));
    }
    escaped(&text)
}

fn escaped(text: &str) -> String {
    ha_core::base::text::printable_lines(text).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_proto::control::FailoverLine;

    #[test]
    fn report_has_a_summary_and_a_timeline() {
        let line = |after_ms, node: &str, text: &str| FailoverLine {
            after_ms,
            node: node.into(),
            text: text.into(),
        };
        let report = Failover {
            kind: "holder".into(),
            from: "node-1".into(),
            to: "node-2".into(),
            reason: "elected in term 5".into(),
            told: true,
            gap_ms: Some(310),
            gap_within_ms: 5,
            gap_seen_by: "node-3".into(),
            sessions_lost: Some(12),
            sessions_moved: Some(11),
            unheard: vec!["node-1".into()],
            lines: vec![
                line(-15, "node-2", "heard node-1 for the last time"),
                line(305, "witness-1", "promised itself\x1b[2J to node-2"),
            ],
            ..Failover::default()
        };
        let text = render_report(&report);
        let expected = [
            "the virtual IP moved from node-1 to node-2: elected in term 5",
            "downtime  310 ms (to within 5 ms), measured by node-3",
            "lost      12 sessions",
            "after     11 sessions open on node-2",
            "no data   node-1: missing from the timeline",
            "     -15 ms  node-2     heard node-1 for the last time",
            "     305 ms  witness-1  promised itself\\u{1b}[2J to node-2",
        ];
        for line in expected {
            assert!(text.lines().any(|l| l == line), "{line}\n{text}");
        }
        let unseen = Failover {
            gap_ms: None,
            ..report
        };
        assert!(render_report(&unseen).contains("downtime  unknown"));
    }

    #[test]
    fn many_servers_are_one_row() {
        let mut f = Failover {
            kind: "server".into(),
            servers: vec!["b/s1".into()],
            servers_count: 1,
            ..Failover::default()
        };
        assert_eq!(lost(&f), "b/s1");
        f.reason = "L4TOUT".into();
        assert!(render_report(&f).starts_with("b/s1 went down: connection timed out (L4TOUT)\n"));
        f.servers = (1..=16).map(|n| format!("b/s{n}")).collect();
        f.servers_count = 40;
        assert_eq!(lost(&f), "b/s1, b/s2 and 38 more");
    }
}
