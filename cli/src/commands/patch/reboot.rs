//! `patch --for-reboot`: empties this machine as its shutdown would.
//!
//! A shutdown runs this command, so it must never wait for another machine. It therefore does not
//! even ask for the status, which the leader answers.

use serde_json::json;

use super::local;
use crate::commands::Context;
use crate::exit::{Exit, Failure};
use crate::output::note;

pub(super) async fn prepare(ctx: &Context) -> Result<Exit, Failure> {
    let agent = local::agent(ctx)?;
    if ctx.is_for_person() {
        note("waiting up to five minutes for the open jobs");
    }
    let reply = agent.prepare_shutdown(false).await?;
    let node = &reply.node;
    if ctx.out.is_json() {
        ctx.out
            .json(&json!({ "machine": node, "result": reply.result }))?;
    }
    let next = "restart it within 10 minutes, or cancel with `ha-cli return --local`";
    match reply.result.as_str() {
        "finished" => {
            if !ctx.out.is_json() {
                ctx.out
                    .line(&format!("{node} has finished its open jobs"))?;
                ctx.out.line(&format!("next: {next}"))?;
            }
            Ok(Exit::Done)
        }
        "deadline" => {
            let message = format!("{node} still has open jobs, which a restart would interrupt");
            Err(Failure::new(Exit::Deadline, message).remedy(next))
        }
        "unknown" => {
            let message = format!(
                "{node} may still have open jobs, because the node that forwards them does not answer"
            );
            Err(Failure::new(Exit::Deadline, message).remedy(next))
        }
        "no-quorum" => {
            let message = format!("{node} may get new jobs, because it has no quorum");
            Err(Failure::new(Exit::Refused, message).remedy("run `ha-cli status` to see the cause"))
        }
        "cancelled" => {
            let message = format!("the restart of {node} was cancelled, so it takes clients again");
            Err(Failure::new(Exit::Cancelled, message))
        }
        other => Err(Failure::unexpected(format!(
            "the agent reported the unknown result {other:?}"
        ))),
    }
}
