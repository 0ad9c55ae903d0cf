//! `ca`: shows, rotates and retires certificate authorities.

use std::time::Duration;

use ha_core::base::units::ago;
use ha_proto::control::AuthoritiesReply;

use super::print_message;
use crate::args::CaCommand;
use crate::clock;
use crate::commands::{Context, confirm};
use crate::exit::{Exit, Failure};
use crate::output::Progress;
use crate::table::Table;
use ha_os::process::StopSignal;

/// Poll interval during a rotation.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long running nodes may take to complete a rotation.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(60);

pub(in crate::commands) async fn run(
    ctx: &mut Context,
    command: CaCommand,
) -> Result<Exit, Failure> {
    match command {
        CaCommand::Show => {
            let reply = ctx.cluster.authorities().await?;
            let exit = crate::commands::stale::warn_if_stale(ctx, reply.may_be_old.as_ref())?;
            show(ctx, &reply)?;
            return Ok(exit);
        }
        CaCommand::Rotate { yes } => {
            let question = "Rotate the CA? This cannot be undone. Credentials files that are not used \
             within 30 days must be recreated.";
            confirm::require(ctx, yes.yes, question).await?;
            ctx.cluster.rotate_authority().await?;
            let reply = wait_for_rotation(ctx).await?;
            show(ctx, &reply)?;
            if !ctx.out.is_json() {
                ctx.out.line(
                    "all nodes use the new CA; credentials files are renewed on their next \
                 use; run `ha-cli ca retire` to stop trusting the old CA",
                )?;
            }
        }
        CaCommand::Retire { force, yes } => {
            let question = "Stop trusting the old CA? Credentials files not used since the rotation \
             will stop working.";
            confirm::require(ctx, yes.yes, question).await?;
            let message = ctx.cluster.retire_authority(force).await?;
            print_message(ctx, message)?;
        }
    }
    Ok(Exit::Done)
}

/// Waits until every node presents a certificate from the newest CA.
async fn wait_for_rotation(ctx: &mut Context) -> Result<AuthoritiesReply, Failure> {
    let mut stop = StopSignal::listen()?;
    let mut progress = Progress::new(&ctx.out);
    let remedy =
        "the rotation continues in the background: run `ha-cli ca show` to see its progress";
    let mut last = AuthoritiesReply::default();
    let looking = async {
        loop {
            // Ignore errors, which are expected during a leader change.
            if let Ok(reply) = ctx.cluster.authorities().await {
                last = reply;
                if last.waiting_for.is_empty()
                    && last
                        .authorities
                        .last()
                        .is_some_and(|a| a.stage == "signing")
                {
                    return;
                }
                let line = format!(
                    "waiting for {}",
                    if last.waiting_for.is_empty() {
                        "the next step".to_owned()
                    } else {
                        last.waiting_for.join(", ")
                    }
                );
                progress.show(&line, &line);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let (done, why) = tokio::select! {
        biased;
        () = stop.received() => (false, Exit::Cancelled),
        () = looking => (true, Exit::Done),
        () = tokio::time::sleep(ROTATION_TIMEOUT) => (false, Exit::Deadline),
    };
    progress.clear();
    if done {
        Ok(last)
    } else {
        Err(Failure::new(
            why,
            format!(
                "the CA rotation is still waiting for: {}",
                last.waiting_for.join(", ")
            ),
        )
        .remedy(remedy))
    }
}

fn show(ctx: &Context, reply: &AuthoritiesReply) -> Result<(), Failure> {
    if ctx.out.is_json() {
        return ctx.out.json(reply);
    }
    let now = clock::unix_ms();
    let mut table = Table::new(&["FINGERPRINT", "STAGE", "LASTCHG", "USED BY"]);
    for a in &reply.authorities {
        let stage = match a.stage.as_str() {
            "spreading" => "distributing",
            "leaving" => "retiring",
            stage => stage,
        };
        table.row([
            a.fingerprint.as_str().into(),
            stage.into(),
            ago(a.since_ms, now).into(),
            a.shown_by.join(", ").into(),
        ]);
    }
    ctx.out
        .table(&table, "this agent has not received the CA yet")?;
    if !reply.waiting_for.is_empty() {
        ctx.out.line(&format!(
            "rotation is waiting for: {}",
            reply.waiting_for.join(", ")
        ))?;
    }
    Ok(())
}
