//! `recover` and `serve-alone`.

use ha_core::base::units::count;
use ha_proto::control::RecoverReply;

use super::{Context, confirm};
use crate::exit::{Exit, Failure};
use crate::local_time;

pub(super) async fn run(
    ctx: &mut Context,
    switched_off: Vec<String>,
    yes: bool,
) -> Result<Exit, Failure> {
    if !confirm::given(yes) {
        let plan = ctx.cluster.recover(switched_off.clone(), true).await?;
        let question = format!(
            "Remove {} and continue with only {}? Changes made on other nodes after {} will be lost, and a node that is still running would cause a split brain.",
            plan.switched_off.join(", "),
            plan.name,
            log_end(&plan)
        );
        confirm::require(ctx, false, &question).await?;
    }
    let done = ctx.cluster.recover(switched_off, false).await?;
    if ctx.out.is_json() {
        return ctx.out.json(&done).map(|()| Exit::Done);
    }
    let sessions = count(done.bindings, "sticky session");
    ctx.out.line(&format!(
        "recovered cluster {} as generation {}, with {} as its only member and {sessions}",
        done.cluster, done.generation, done.name
    ))?;
    ctx.out.line(&format!(
        "changes made on other nodes after {} are lost",
        log_end(&done)
    ))?;
    for name in &done.switched_off {
        ctx.out
            .unfolded()
            .line(&format!("next: ha-cli token create --replace {name}"))?;
    }
    ctx.out.line("warning: do not start an old agent while this node is off or unreachable, or it could cause a split brain")?;
    Ok(Exit::Done)
}

pub(super) async fn serve_alone(ctx: &mut Context, yes: bool) -> Result<Exit, Failure> {
    let question = "Let this node take the VIP without the gateway? If it is only cut off and another server is still running, both will own the VIP.";
    confirm::require(ctx, yes, question).await?;
    let reply = ctx.cluster.serve_alone().await?;
    if ctx.out.is_json() {
        return ctx.out.json(&reply).map(|()| Exit::Done);
    }
    ctx.out.line(&reply.message).map(|()| Exit::Done)
}

fn log_end(reply: &RecoverReply) -> String {
    let at = local_time::seconds(reply.last_ms);
    format!(
        "{at} (Raft log term {}, index {})",
        reply.last_term, reply.last_index
    )
}
