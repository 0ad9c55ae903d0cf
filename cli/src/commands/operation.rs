//! Begins the leader's maintenance operation, and shows its effects and its progress.

use std::time::Duration;

use ha_admin_client::maintenance::{Outcome, Phase};
use ha_core::base::units::{count, span};
use ha_os::process::StopSignal;
use ha_proto::control::{MaintainProgress, MaintainReply, MaintainRequest};
use serde_json::Value;

use super::stale::{mark_in_memory, note_if_in_memory};
use super::wait::{WaitError, poll};
use super::{Context, confirm};
use crate::clock;
use crate::exit::{Exit, Failure};
use crate::output::{Progress, note};

/// How long after its deadline a drain may take to end.
pub(super) const DEADLINE_GRACE: Duration = Duration::from_secs(15);

/// An operation that the cluster has accepted.
pub(super) struct Operation {
    /// Asks for its progress.
    pub request: MaintainRequest,
    pub reply: MaintainReply,
    /// The last progress that did not end a wait.
    pub last: MaintainProgress,
}

impl Operation {
    /// The request is refused if another user changes the target after the preview.
    pub async fn begin(
        ctx: &mut Context,
        mut request: MaintainRequest,
    ) -> Result<Operation, Failure> {
        request.yes = confirm::given(request.yes);
        let preview = ctx.cluster.preview(request.clone()).await?;
        if preview.refusal.as_ref().is_none_or(|r| r.overrule == "yes") {
            show_effects(ctx, &preview);
        }
        let is_current = preview
            .progress
            .iter()
            .any(|p| Phase::of(p) != Phase::Unknown);
        request.expect_order = is_current.then_some(preview.order);
        let reply = match ctx.cluster.maintain(request.clone()).await {
            Err(failure) if failure.confirm && confirm::is_interactive(ctx) => {
                let question = format!("{}. Continue?", ctx.names.in_text(&failure.message));
                confirm::require(ctx, false, &question).await?;
                request.yes = true;
                ctx.cluster.maintain(request.clone()).await?
            }
            done => done?,
        };
        note_if_in_memory(reply.in_memory);
        request.started.clone_from(&reply.started);
        Ok(Operation {
            request,
            reply,
            last: preview.progress.unwrap_or_default(),
        })
    }

    /// Shows the progress until the operation has an outcome.
    pub async fn finish(
        &mut self,
        ctx: &mut Context,
        stop: &mut StopSignal,
        limit: Duration,
    ) -> Result<MaintainProgress, WaitError> {
        self.follow(ctx, stop, limit, |now| Outcome::of(now) != Outcome::Running)
            .await
    }

    /// Shows the progress until `is_over` accepts it.
    pub async fn follow(
        &mut self,
        ctx: &mut Context,
        stop: &mut StopSignal,
        limit: Duration,
        mut is_over: impl FnMut(&MaintainProgress) -> bool,
    ) -> Result<MaintainProgress, WaitError> {
        let mut display = Progress::new(&ctx.out);
        let attempt = async || {
            let now = self.progress(ctx).await?;
            if is_over(&now) {
                return Ok(Some(now));
            }
            let line = ctx.names.in_text(&now.text);
            let until = match now.deadline_ms.saturating_sub(clock::unix_ms()) {
                left @ 1.. if now.sessions > 0 || !now.uncounted.is_empty() => {
                    format!(", deadline in {}", span(left))
                }
                _ => String::new(),
            };
            display.show(&line, &format!("{line}{until}"));
            self.last = now;
            Ok(None)
        };
        let end = poll(stop, limit, attempt).await;
        display.clear();
        end
    }

    /// # Errors
    /// No leader answers, or the target has been removed.
    pub async fn progress(&self, ctx: &mut Context) -> Result<MaintainProgress, Failure> {
        let reply = ctx.cluster.preview(self.request.clone()).await?;
        let progress = reply.progress.unwrap_or_default();
        if Phase::of(&progress) == Phase::Unknown {
            return Err(Failure::new(Exit::Unreachable, progress.text)
                .remedy("run `ha-cli status` to see the cause"));
        }
        Ok(progress)
    }

    /// The failure for an end that is not the operation's goal.
    pub fn check(&self, end: &MaintainProgress) -> Result<(), Failure> {
        let target = &self.reply.target;
        match Outcome::of(end) {
            Outcome::Done | Outcome::Running => Ok(()),
            Outcome::Cancelled => {
                let message = format!("the {} was cancelled: {}", self.request.action, end.text);
                Err(Failure::new(Exit::Cancelled, message)
                    .remedy("run `ha-cli events --since 10m` to see who changed it"))
            }
            Outcome::Endless => {
                let message = format!("cannot wait, but the drain continues: {}", end.text);
                Err(Failure::new(Exit::Deadline, message).remedy(format!(
                    "watch the connections on that server, or run `ha-cli drain {target} --deadline 30m --wait`"
                )))
            }
        }
    }

    /// The sessions that the deadline has closed, as far as they were counted.
    pub fn cut_sessions(&self) -> u64 {
        // The deadline found a session, even if the last poll did not.
        self.last
            .sessions
            .max(self.last.uncounted.is_empty().into())
    }

    pub fn describe_cut(&self) -> String {
        let closed = count(self.cut_sessions(), "session");
        let uncounted = self.last.uncounted.join(", ");
        let unknown =
            format!("may have interrupted connections of {uncounted}, which cannot be counted");
        match (self.cut_sessions(), uncounted.is_empty()) {
            (_, true) => format!("the deadline closed {closed}"),
            (0, false) => format!("the deadline {unknown}"),
            (_, false) => format!("the deadline closed {closed} and {unknown}"),
        }
    }

    /// The failure for a wait that has ended early.
    pub fn unfinished(&self, why: WaitError) -> Failure {
        let target = &self.reply.target;
        why.failure(
            &format!("the {} continues: {}", self.request.action, self.last.text),
            &format!("run `ha-cli status` to follow it; `ha-cli return {target}` ends a drain or maintenance"),
        )
    }

    /// Prints a command's JSON result, with the fields that all operations have.
    pub fn print_json(&self, ctx: &Context, mut result: Value) -> Result<(), Failure> {
        result["servers"] = self.reply.servers.clone().into();
        result["effects"] = self.reply.effects.clone().into();
        result["risks"] = self.reply.risks.clone().into();
        ctx.out.json(&mark_in_memory(result, self.reply.in_memory))
    }
}

/// With JSON, scripts parse standard error, so the result has these lines instead.
pub(super) fn show_effects(ctx: &Context, reply: &MaintainReply) {
    if ctx.out.is_json() {
        return;
    }
    for effect in &reply.effects {
        note(&ctx.names.in_text(effect));
    }
    for risk in &reply.risks {
        note(&format!("warning: {}", ctx.names.in_text(risk)));
    }
}
