//! The page that guides through a timing change. It derives the current step from the cluster's
//! state, so any admin can continue the change on any node.

use super::edit::{allows, sentence};
use super::fields::hidden;
use super::scene::node_link;
use super::{Frame, page, prose};
use ha_config_edit::{policy_label, timing_label};
use ha_core::base::time::format_duration;
use ha_core::control::conditions::ConditionKind;
use ha_core::model::{OnQuorumLoss, TimingSettings};
use ha_core::state::trust::Access;
use ha_proto::control::{Condition, StatusReply, TimingProgress};
use maud::{Html, html};

pub const URL: &str = "/settings/timing";

/// The state of a timing change, as the leader knows it.
pub struct Guide {
    pub status: StatusReply,
    pub running: TimingSettings,
    /// The goal of a change for which serving without quorum is suspended.
    pub planned: Option<TimingSettings>,
    pub on_quorum_loss: OnQuorumLoss,
}

/// The steps in their order. Only a planned change has `Suspend` and `Resume`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Suspend,
    Apply,
    Restart,
    Resume,
    Complete,
}

/// An `Err` says why the progress is unknown. `failure` says why the user's last step failed.
pub fn guide(
    frame: Frame<'_>,
    guide: &Result<Guide, String>,
    form_id: &str,
    failure: Option<&str>,
) -> Html {
    let is_complete = guide.as_ref().is_ok_and(|g| g.stage() == Stage::Complete);
    let main = html! {
        form.ask method="post" action=(URL) {
            h1 { (frame.title) }
            (hidden("token", frame.token))
            (hidden("id", form_id))
            @if let Some(why) = failure { p.note.bad role="alert" { (prose(&sentence(why))) } }
            div #progress .guide aria-live="polite" {
                @match guide {
                    Ok(guide) if is_complete => { (guide.result()) }
                    Ok(guide) => { (guide.steps(allows(frame, Access::Admin))) }
                    Err(why) => {
                        p.note { "The progress is unknown at the moment. Do not restart another agent until the steps appear again." }
                        p.quiet { (prose(&sentence(why))) }
                    }
                }
            }
            p.buttons { a.button href="/settings" { "Back to Settings" } }
        }
    };
    let poll = if is_complete { "" } else { URL };
    let auto_reload = !is_complete && failure.is_none();
    page(
        Frame {
            poll,
            auto_reload,
            ..frame
        },
        main,
    )
}

impl Guide {
    fn stage(&self) -> Stage {
        let is_applied = self.planned.is_none_or(|planned| planned == self.running);
        if !is_applied && self.stop_pending().is_some() {
            Stage::Suspend
        } else if !is_applied {
            Stage::Apply
        } else if self.status.timing_change.is_some() {
            Stage::Restart
        } else if self.planned.is_some() {
            Stage::Resume
        } else {
            Stage::Complete
        }
    }

    fn stop_pending(&self) -> Option<&Condition> {
        let mut conditions = self.status.conditions.iter();
        conditions.find(|c| c.kind == ConditionKind::StopPending.word())
    }

    fn result(&self) -> Html {
        html! {
            p.note.good { "All nodes use this timing. No step remains." }
            p { "Timing: " (described(self.running)) }
            p { "Quorum policy: " strong { (policy_label(self.on_quorum_loss)) } }
        }
    }

    fn steps(&self, may_change: bool) -> Html {
        let current = self.stage();
        let is_planned = self.planned.is_some();
        let step = |stage: Stage, title: &str, instructions: Html| {
            html! {
                li.done[stage < current].current[stage == current] {
                    strong { (title) }
                    // An earlier change may still await its restarts.
                    @if stage == current || stage == Stage::Restart { (instructions) }
                }
            }
        };
        let button = |value: &str, text: &str| {
            html! {
                @if may_change { p { button.go name="step" value=(value) { (text) } } }
                @else { p { "An admin must take this step." } }
            }
        };
        let suspension = html! {
            p { "The cluster is waiting for every node to confirm this, which takes a few seconds." }
            @if let Some(pending) = self.stop_pending() {
                details { summary { "If this takes longer" } p { (prose(&sentence(&pending.text))) } }
            }
        };
        let progress = self.status.timing_change.as_ref();
        let restarts = html! { @if let Some(progress) = progress { (remaining(progress, &self.status.holder)) } };
        let may_cancel = current < Stage::Restart && progress.is_none();
        html! {
            (hidden("version", &self.status.config_version.to_string()))
            p { "New timing: " (described(self.planned.unwrap_or(self.running))) }
            @if is_planned { p.note { "Until the last step, a loss of quorum stops all services." } }
            ol.steps {
                @if is_planned { (step(Stage::Suspend, "Suspend serving without quorum", suspension)) }
                (step(Stage::Apply, "Apply the new timing", button("apply", "Apply the timing")))
                (step(Stage::Restart, "Restart the agents that need it", restarts))
                @if is_planned { (step(Stage::Resume, "Allow serving without quorum again", button("serve", "Finish the change"))) }
            }
            @if is_planned && may_change {
                details {
                    summary { "Other choices" }
                    p.buttons {
                        // The ids keep an update from turning a focused button into the other one.
                        @if may_cancel { button #cancel name="step" value="serve" { "Cancel the change" } }
                        @if current == Stage::Resume { button #keep-stop name="step" value="stop" { "Finish, but keep “Stop serving”" } }
                        a.button href="/edit/timing" { "Choose another timing" }
                    }
                }
            }
        }
    }
}

fn described(settings: TimingSettings) -> Html {
    html! {
        strong { (timing_label(settings.timing)) }
        ", with a failover timeout of " (format_duration(settings.failover_timeout))
    }
}

fn remaining(progress: &TimingProgress, owner: &str) -> Html {
    let mut restarts = Vec::from_iter(&progress.to_restart);
    restarts.sort_by_key(|name| name.as_str() == owner);
    html! {
        @if !progress.unconfirmed.is_empty() {
            p { "The cluster is waiting for " (progress.unconfirmed.join(", ")) " to confirm the timing. If this lasts, check the agent there, or remove a lost node." }
        } @else if restarts.is_empty() {
            p { "The nodes are storing the timing." }
        } @else {
            p { "Restart the agent on these nodes, in this order. Each time, wait until the node has left the list." }
            ul { @for name in restarts { li {
                (node_link(name))
                @if name.as_str() == owner { " owns the virtual IP, so its restart can interrupt open connections. Patch it first to let them finish." }
            } } }
            p { "Run " code { "Restart-Service ha-agent" } " on Windows, or " code { "systemctl restart ha-agent" } " on Linux. Until then, a failover can take as long as with the slower timing." }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_core::model::Timing::{Lan, Wan};

    #[test]
    fn a_step_is_offered_only_after_the_wait_before_it() {
        for (running, is_stop_pending, is_changing, stage, has_button) in [
            (Lan, true, false, Stage::Suspend, false),
            (Lan, false, false, Stage::Apply, true),
            (Wan, false, true, Stage::Restart, false),
            (Wan, false, false, Stage::Resume, true),
        ] {
            let pending = Condition {
                kind: "stop-pending".into(),
                ..Condition::default()
            };
            let guide = Guide {
                status: StatusReply {
                    conditions: Vec::from_iter(is_stop_pending.then_some(pending)),
                    timing_change: is_changing.then(TimingProgress::default),
                    ..StatusReply::default()
                },
                running: running.into(),
                planned: Some(Wan.into()),
                on_quorum_loss: OnQuorumLoss::Stop,
            };
            assert_eq!(guide.stage(), stage);
            assert_eq!(
                guide.steps(true).into_string().contains("class=\"go\""),
                has_button
            );
            assert!(!guide.steps(false).into_string().contains("<button"));
        }
    }
}
