//! Warns that a reply may be stale, or a change is not replicated, because the agent has no quorum.

use ha_core::base::units::ago;
use ha_proto::control::{MayBeOld, StatusReply};

use super::Context;
use crate::clock;
use crate::exit::{Exit, Failure};
use crate::local_time;
use crate::output::note;
use crate::paint::Tint;

/// Prints the warning if `old` is set. Returns the exit code for an otherwise successful command.
pub(super) fn warn_if_stale(ctx: &Context, old: Option<&MayBeOld>) -> Result<Exit, Failure> {
    let Some(old) = old else {
        return Ok(Exit::Done);
    };
    if !ctx.out.is_json() {
        let line = format!(
            "MAY BE STALE, last confirmed {} ({}): {}",
            local_time::seconds(old.since_ms),
            ago(old.since_ms, clock::unix_ms()),
            old.why
        );
        ctx.out.line(&ctx.out.painter.paint(&line, Tint::Bad))?;
    }
    Ok(Exit::NoMajority)
}

/// Prints the warning on standard error, for output that is usually redirected to a file.
pub(super) fn note_if_stale(old: Option<&MayBeOld>) -> Exit {
    let Some(old) = old else {
        return Exit::Done;
    };
    note(&format!("MAY BE STALE: {}", old.why));
    Exit::NoMajority
}

/// Prints the warning for data taken from a status reply.
pub(super) fn warn_if_no_quorum(ctx: &Context, status: &StatusReply) -> Result<Exit, Failure> {
    let old = MayBeOld {
        why: status.cut_off.clone(),
        since_ms: status.cut_off_since_ms,
    };
    warn_if_stale(ctx, (!status.cut_off.is_empty()).then_some(&old))
}

/// Warns on standard error if a survivor has accepted a change.
pub(super) fn note_if_in_memory(in_memory: bool) {
    if in_memory {
        note(
            "no quorum: only this node has the change. The others get it when quorum returns, unless the target's state has changed meanwhile",
        );
    }
}

/// Adds `in_memory` to the JSON result of a change that a survivor has accepted.
pub(super) fn mark_in_memory(mut result: serde_json::Value, in_memory: bool) -> serde_json::Value {
    if in_memory {
        result["in_memory"] = true.into();
    }
    result
}
