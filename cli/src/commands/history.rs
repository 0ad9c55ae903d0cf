//! `history` and `whereis --history`: queries and erases the connection history.

use ha_core::base::units::{bytes, span};
use ha_os::dns;
use ha_proto::control::{CutJob, JournalReply, JournalRequest, JournalSession};
use ha_proto::{LastUse, last_uses};
use serde_json::json;

use super::{Context, confirm, sessions};
use crate::args::{HistoryArgs, HistoryCommand, WhereisArgs};
use crate::exit::{Exit, Failure};
use crate::output::note;
use crate::paint::Tint;
use crate::table::{Cell, Table};
use crate::{clock, local_time};

/// Maximum sessions for `whereis --history`. `history --client` shows more.
const WHEREIS_LIMIT: u32 = 100;

pub(super) async fn run(ctx: &mut Context, args: HistoryArgs) -> Result<Exit, Failure> {
    if let Some(HistoryCommand::Erase { client, yes }) = args.command {
        return erase(ctx, client, yes.yes).await;
    }
    let request = JournalRequest {
        client: address_of(args.client).await?,
        server: args.server,
        since_ms: args.since.unwrap_or(0),
        until_ms: args.until.unwrap_or(0),
        limit: args.limit,
        after: args.after,
        cut: args.cut,
        ..JournalRequest::default()
    };
    let found = ctx.cluster.journal(request).await?;
    if ctx.out.is_json() {
        ctx.out.json(&found)?;
        return Ok(Exit::Done);
    }
    if args.cut {
        return print_cut_jobs(ctx, &found.cut_jobs).map(|()| Exit::Done);
    }
    print_sessions(
        ctx,
        &found,
        "no past sessions; `ha-cli sessions` lists open ones",
    )?;
    if !found.next.is_empty() {
        ctx.say(&format!(
            "for older sessions, repeat the command with --after {}",
            found.next
        ))?;
    }
    Ok(Exit::Done)
}

/// Prints a client's sticky sessions and, on request, its open and past sessions.
pub(super) async fn whereis(ctx: &mut Context, args: WhereisArgs) -> Result<Exit, Failure> {
    let client = address_of(args.client).await?;
    if !args.history && args.at.is_none() {
        return sessions::whereis(ctx, client).await;
    }
    let request = JournalRequest {
        client: client.clone(),
        since_ms: args.since.unwrap_or(0),
        until_ms: args.at.unwrap_or(0),
        limit: WHEREIS_LIMIT,
        ..JournalRequest::default()
    };
    // Query the history first, so that a permission error comes before any output.
    let past = ctx.cluster.journal(request).await?;
    let open = ctx
        .cluster
        .sessions(client.clone(), String::new(), 0)
        .await?;
    if let Some(at_ms) = args.at {
        let uses = last_uses(&past, &open, at_ms, clock::unix_ms());
        return print_last_uses(ctx, &client, &uses, &past).map(|()| Exit::Done);
    }
    let sticky = ctx.cluster.whereis(client.clone()).await?;
    if ctx.out.is_json() {
        let all = json!({ "whereis": sticky, "sessions": open.sessions, "history": past });
        ctx.out.json(&all)?;
        return Ok(Exit::Done);
    }
    match sessions::assignments(ctx, &client, &sticky) {
        Err(failure) if failure.exit == Exit::NotFound => ctx.out.line(&failure.message)?,
        other => drop(other?),
    }
    super::direct::warn_if_incomplete(ctx, &open.missing)?;
    ctx.out.line("")?;
    if !open.sessions.is_empty() {
        ctx.out.line("open sessions:")?;
        sessions::table(ctx, &open.sessions)?;
        ctx.out.line("")?;
    }
    print_sessions(ctx, &past, "no past sessions")?;
    if !past.next.is_empty() {
        let more = "for older sessions, use `ha-cli history --client`";
        ctx.out.line(more)?;
    }
    Ok(Exit::Done)
}

/// Replaces a host name by its present address. The agent validates anything else.
async fn address_of(client: String) -> Result<String, Failure> {
    if !dns::is_host_name(&client) {
        return Ok(client);
    }
    let (address, others) = dns::look_up(&client).await.map_err(|error| {
        Failure::new(Exit::Usage, format!("cannot resolve {client}: {error}"))
            .remedy("use the client's IP address")
    })?;
    note(&format!("{client} now has the address {address}"));
    for other in others {
        note(&format!(
            "{client} also has the address {other}, which is not searched"
        ));
    }
    Ok(address.to_string())
}

fn print_last_uses(
    ctx: &Context,
    client: &str,
    uses: &[LastUse],
    past: &JournalReply,
) -> Result<(), Failure> {
    if ctx.out.is_json() {
        return ctx
            .out
            .json(&json!({ "client": client, "last_used": uses, "history": past }));
    }
    if !past.silent.is_empty() {
        ctx.say(&format!(
            "the last server of {client} is unknown, because an unreachable node may have forwarded its last connection"
        ))?;
    }
    for LastUse {
        server, began_ms, ..
    } in uses
    {
        let at = local_time::seconds(*began_ms);
        ctx.say(&format!("{client} had last connected to {server} at {at}"))?;
    }
    if past.next.is_empty() {
        return print_sessions(ctx, past, "no past sessions up to that time");
    }
    print_sessions(ctx, past, "no match among the newest sessions")?;
    ctx.out.line(
        "older sessions were not examined: use `ha-cli history --client ADDRESS --until TIME`",
    )
}

fn print_sessions(ctx: &Context, found: &JournalReply, when_empty: &str) -> Result<(), Failure> {
    for silent in &found.silent {
        let line = format!(
            "INCOMPLETE: {} is unreachable ({}); its sessions are missing",
            silent.node, silent.why
        );
        ctx.out.line(&ctx.out.painter.paint(&line, Tint::Bad))?;
    }
    let mut table = Table::new(&[
        "STARTED",
        ">DURATION",
        "CLIENT",
        "FRONTEND",
        ">PORT",
        "SERVER",
        "NODE",
        ">IN",
        ">OUT",
        "END",
        "REASON",
    ]);
    for s in &found.sessions {
        table.row(row(ctx, s));
    }
    ctx.out.table(&table, when_empty)
}

fn row(ctx: &Context, s: &JournalSession) -> [Cell; 11] {
    let port = match s.protocol.as_str() {
        "udp" => format!("udp/{}", s.port),
        _ => s.port.to_string(),
    };
    let server = match s.server.as_str() {
        "" => Cell::tinted("none", Tint::Warn),
        server => ctx.names.server(server).into(),
    };
    [
        local_time::seconds(s.began_ms).into(),
        match span(s.ended_ms.saturating_sub(s.began_ms)) {
            seen if s.cut => format!("> {seen}").into(),
            lasted => lasted.into(),
        },
        s.client.as_str().into(),
        ctx.names.service(&s.frontend).into(),
        port.into(),
        server,
        s.node.as_str().into(),
        bytes(s.bytes_in).into(),
        bytes(s.bytes_out).into(),
        s.code.as_str().into(),
        Cell::tinted(s.why.as_str(), Tint::Quiet),
    ]
}

fn print_cut_jobs(ctx: &Context, jobs: &[CutJob]) -> Result<(), Failure> {
    let mut table = Table::new(&[
        "TIME", "CLIENT", "FRONTEND", "PORT", "SERVER", "NODE", ">SIZE", "CAUSE",
    ]);
    for job in jobs {
        let client = match job.client.as_str() {
            "" => Cell::tinted("not recorded", Tint::Quiet),
            client => client.into(),
        };
        table.row([
            local_time::seconds(job.at_ms).into(),
            client,
            ctx.names.service(&job.frontend).into(),
            job.port.to_string().into(),
            ctx.names.server(&job.server).into(),
            job.node.as_str().into(),
            bytes(job.bytes).into(),
            ctx.names.in_text(&job.why).into(),
        ]);
    }
    ctx.out.table(&table, "no job has been cut")
}

async fn erase(ctx: &mut Context, client: String, yes: bool) -> Result<Exit, Failure> {
    let question =
        format!("Erase {client} from the connection history on all nodes? This cannot be undone.");
    confirm::require(ctx, yes, &question).await?;
    let erased = ctx.cluster.erase_journal(client).await?;
    if ctx.out.is_json() {
        ctx.out.json(&erased)?;
        return Ok(Exit::Done);
    }
    ctx.say(&format!(
        "{} will be erased from the connection history within seconds",
        erased.clients
    ))?;
    if !erased.waiting_for.is_empty() {
        note(&format!(
            "{} is unreachable and will erase its history when it returns",
            erased.waiting_for.join(", ")
        ));
    }
    Ok(Exit::Done)
}
