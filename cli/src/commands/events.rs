//! `events`: prints and follows the event log.

use std::time::Duration;

use ha_admin_client::availability::fault_summary;
use ha_admin_client::names::event_text;
use ha_core::base::text::printable;
use ha_core::model::check::HealthReason;
use ha_core::state::events::label::label;
use ha_proto::ServerState;
use ha_proto::control::EventRecord;
use tokio_stream::StreamExt;

use super::Context;
use super::stale::warn_if_stale;
use crate::exit::{Exit, Failure};
use crate::local_time;
use crate::output::{Output, note};
use crate::paint::Tint;
use ha_os::process::StopSignal;

#[derive(Debug)]
pub(super) struct Filter {
    /// The earliest event time in Unix milliseconds.
    pub since: Option<u64>,
    /// Required substring; empty matches all.
    pub grep: String,
    /// Maximum number of past events; 0 for all.
    pub limit: u32,
}

/// Ctrl-C is the normal way to end `--follow`.
pub(super) async fn run(ctx: &mut Context, filter: Filter, follow: bool) -> Result<Exit, Failure> {
    if !follow {
        let mut reader = Reader {
            next_seq: 0,
            last_ms: filter.since.unwrap_or(0),
            shown: 0,
            exit: Exit::Done,
        };
        reader.read(ctx, &filter, false).await?;
        if reader.shown == 0 && !ctx.out.is_json() {
            ctx.out.line("no events")?;
        }
        return Ok(reader.exit);
    }
    let mut stop = StopSignal::listen()?;
    tokio::select! {
        biased;
        () = stop.received() => Ok(Exit::Done),
        end = keep_following(ctx, &filter) => end,
    }
}

/// Follows events across leader changes, reconnecting and skipping duplicates.
async fn keep_following(ctx: &mut Context, filter: &Filter) -> Result<Exit, Failure> {
    let mut reader = Reader {
        next_seq: 0,
        last_ms: filter.since.unwrap_or(0),
        shown: 0,
        exit: Exit::Done,
    };
    let mut began = false;
    loop {
        match reader.read(ctx, filter, true).await {
            Ok(()) => began = true,
            Err(failure) if failure.quiet => return Err(failure),
            // Retry only after the first successful connection.
            Err(failure) if !(began || reader.shown != 0) => return Err(failure),
            Err(failure) => note(&format!("ha-cli: {} (retrying)", failure.message)),
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// Tracks the position across successive event streams.
struct Reader {
    next_seq: u64,
    last_ms: u64,
    shown: u64,
    /// The exit code if nothing fails.
    exit: Exit,
}

impl Reader {
    async fn read(
        &mut self,
        ctx: &mut Context,
        filter: &Filter,
        follow: bool,
    ) -> Result<(), Failure> {
        let limit = if self.next_seq == 0 { filter.limit } else { 0 };
        let mut events = ctx
            .cluster
            .events(self.last_ms, filter.grep.clone(), follow, limit)
            .await?;
        while let Some(event) = events.next().await {
            let event = event?;
            if let Some(old) = &event.may_be_old {
                self.exit = warn_if_stale(ctx, Some(old))?;
                if ctx.out.is_json() {
                    ctx.out.json_line(&event)?;
                }
                continue;
            }
            if event.seq < self.next_seq {
                continue;
            }
            show(&ctx.out, &event)?;
            self.next_seq = event.seq.saturating_add(1);
            self.last_ms = self.last_ms.max(event.at_ms);
            self.shown += 1;
        }
        Ok(())
    }
}

fn show(out: &Output, event: &EventRecord) -> Result<(), Failure> {
    if out.is_json() {
        return out.json_line(event);
    }
    let when = out
        .painter
        .paint(&local_time::seconds(event.at_ms), Tint::Quiet);
    let by = printable(&event.by);
    // A join is stored as made by `token ID of USER`.
    let by = match by.strip_prefix("token ").and_then(|t| t.split_once(" of ")) {
        Some((id, user)) => format!("  (token {id}, created by {user})"),
        None if by.is_empty() => String::new(),
        None => format!("  (by {by})"),
    };
    let kind = label(&event.kind);
    let text = match &event.fault {
        _ if !out.is_terminal() => event.text.clone(),
        Some(fault) => format!(
            "{} (began {}, {})",
            in_plain_words(event),
            local_time::seconds(fault.start_ms),
            fault_summary(fault)
        ),
        None => in_plain_words(event),
    };
    let text = printable(&text);
    out.line(&format!("{when}  {kind:<19}  {text}{by}"))
}

/// The event in display names, with the cause of a failed check.
fn in_plain_words(event: &EventRecord) -> String {
    if event.headline.is_empty() {
        return event_text(event).to_owned();
    }
    let failure = event
        .transition
        .as_ref()
        .filter(|t| ServerState::parse(&t.to).is_down());
    let Some(failure) = failure else {
        return event.headline.clone();
    };
    let reason = HealthReason {
        text: failure.text.clone(),
        check: failure.check.clone(),
        ..HealthReason::from(failure.code.as_str())
    };
    match reason.summary().as_str() {
        "" => event.headline.clone(),
        cause => format!("{} Cause: {cause}", event.headline),
    }
}
