//! Changes the timing.
//!
//! Under `on_quorum_loss = "serve"`, that takes three edits. The form sets `"stop"` and stores the
//! user's choice as `planned_timing`, and two [`TimingStep`]s follow. The agent refuses a step that
//! comes too early, as it does for a file that was edited by hand.

use super::{cluster, timing_label};
use crate::draft::Draft;
use crate::form::{EditForm, Field, Filled, Input, Place, Result};
use crate::tree;
use ha_core::base::time::format_duration;
use ha_core::base::units::{ParseDurationError, parse_duration};
use ha_core::model::{OnQuorumLoss, Timing, TimingSettings};

/// An edit that continues or ends a planned change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimingStep {
    /// Applies the planned timing.
    Apply,
    /// Removes the plan, and sets the quorum policy.
    End(OnQuorumLoss),
}

fn cluster_value(draft: &Draft, key: &str) -> String {
    let table = draft.document.get("cluster");
    table.map(|t| tree::text(t, key)).unwrap_or_default()
}

pub(super) fn form(draft: &Draft) -> EditForm {
    let (timing, raised) = match draft.config.planned_timing.as_deref() {
        Some(&planned) => (planned.timing, raised_timeout(planned)),
        None => (current_timing(draft), current_raised_timeout(draft)),
    };
    let choices = [Timing::Lan, Timing::Wan, Timing::Fast].map(|t| (t.word(), timing_label(t)));
    let fields = vec![
        Field::new("timing", "Type of machine", Input::choice(choices))
            .value(timing.word())
            .help("Physical machines fail over in about 0.3 s, or sooner on one switch, unless you set a timeout below. Virtual machines get about 2 s, so that a short pause for a snapshot or a live migration does not move the virtual IP. After a change, you restart the agent on each node in turn.")
            .keys(&["cluster.timing", "cluster.planned_timing"])
            .required(true),
        Field::new("failover_timeout", "Failover timeout (optional)", Input::Text)
            .value(raised.unwrap_or_default())
            .help("The VIP owner can pause for about half of this time without a failover. Its power loss stops all services for about this long. The maximum is 10s. A new timeout needs no restart.")
            .keys(&["cluster.failover_timeout", "cluster.planned_failover_timeout"]),
    ];
    let mut form = EditForm::new("Change the timing".to_owned(), fields);
    if draft.config.planned_timing.is_some() {
        form.notes.push("A timing change is already under way, and this form replaces its planned timing. To continue that change instead, open Settings > Timing.".to_owned());
    } else if needs_plan(draft) {
        form.notes.push("The timing cannot change while a node may serve without quorum. This change therefore begins by setting the quorum policy to \"Stop serving\". A page then guides you through the other steps, and the last one sets the policy back.".to_owned());
    }
    form
}

fn needs_plan(draft: &Draft) -> bool {
    draft.config.on_quorum_loss == OnQuorumLoss::Serve || draft.config.planned_timing.is_some()
}

pub(super) fn change(draft: &mut Draft, input: &Filled) -> Result<()> {
    let timing = Timing::from_word(input.get("timing")).unwrap_or_default();
    let timeout = Some(input.get("failover_timeout")).filter(|text| !text.is_empty());
    if let Some(Err(error)) = timeout.map(parse_duration) {
        let message = match error {
            ParseDurationError::Fraction(_) => error.to_string(),
            _ => "enter a duration such as 5s or 2500ms".to_owned(),
        };
        return Err(Place::Field("failover_timeout").error(message));
    }
    if !needs_plan(draft) {
        write(draft, timing, timeout.map(str::to_owned));
        draft.notes.push("The cluster keeps serving, and the nodes adopt the new failover timeout within seconds. The next page shows what remains to be done.".to_owned());
        return Ok(());
    }
    let table = cluster(draft);
    tree::set(
        table,
        "on_quorum_loss",
        Some(OnQuorumLoss::Stop.word().into()),
    );
    tree::set(table, "planned_timing", Some(timing.word().into()));
    tree::set(table, "planned_failover_timeout", timeout.map(Into::into));
    draft.notes.push(
        "The cluster keeps serving. Until the last step, a loss of quorum stops all services."
            .to_owned(),
    );
    Ok(())
}

pub(super) fn take_step(draft: &mut Draft, step: TimingStep) -> Result<()> {
    let Some(&planned) = draft.config.planned_timing.as_deref() else {
        return Err(Place::Form.error("no timing change is planned"));
    };
    match step {
        TimingStep::Apply => write(draft, planned.timing, raised_timeout(planned)),
        TimingStep::End(policy) => {
            tree::set(cluster(draft), "on_quorum_loss", Some(policy.word().into()));
            remove_plan(draft);
        }
    }
    Ok(())
}

pub(super) fn remove_plan(draft: &mut Draft) {
    for key in ["planned_timing", "planned_failover_timeout"] {
        tree::set(cluster(draft), key, None);
    }
}

/// Without `timeout`, the timing gets its default.
fn write(draft: &mut Draft, timing: Timing, timeout: Option<String>) {
    let has_key = !cluster_value(draft, "failover_timeout").is_empty();
    // Removing the key would keep the running value.
    let default = has_key.then(|| format_duration(timing.failover_timeout()));
    if timing != current_timing(draft) {
        tree::set(cluster(draft), "timing", Some(timing.word().into()));
    }
    tree::set(
        cluster(draft),
        "failover_timeout",
        timeout.or(default).map(Into::into),
    );
}

fn current_timing(draft: &Draft) -> Timing {
    Timing::from_word(&cluster_value(draft, "timing")).unwrap_or_default()
}

/// A timeout that only repeats the default is left out, because it must follow a new timing.
fn current_raised_timeout(draft: &Draft) -> Option<String> {
    let text = cluster_value(draft, "failover_timeout");
    let default = current_timing(draft).failover_timeout();
    (!text.is_empty() && parse_duration(&text).ok() != Some(default)).then_some(text)
}

fn raised_timeout(settings: TimingSettings) -> Option<String> {
    let is_raised = settings.failover_timeout != settings.timing.failover_timeout();
    is_raised.then(|| format_duration(settings.failover_timeout))
}
