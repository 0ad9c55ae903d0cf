//! The field of a channel's form that sets its periodic test.

use crate::channel::ChannelKind;
use crate::draft::Draft;
use crate::form::{EditForm, Field, Filled, Input, Result};
use crate::tree;

const KEY: &str = "test_interval";
const DAILY: &str = "1d";
const WEEKLY: &str = "7d";
const OFF: &str = "off";
/// The default for a new webhook, whose format the user chooses in the same form.
const AUTO: &str = "auto";

pub(crate) fn offer_for_new(form: EditForm, kind: ChannelKind) -> EditForm {
    match kind {
        ChannelKind::PagerDuty => form,
        ChannelKind::Webhook => with_field(form, AUTO, false),
        _ => with_field(form, DAILY, true),
    }
}

pub(crate) fn offer(form: EditForm, draft: &Draft, name: &str) -> Result<EditForm> {
    let channel = &draft.document["notify"][draft.find("notify", "channel", name)?];
    if tree::text(channel, "format") == "pagerduty" {
        return Ok(form);
    }
    let value = channel
        .get(KEY)
        .and_then(toml_edit::Item::as_str)
        .unwrap_or(OFF);
    Ok(with_field(form, value, channel.get("mail").is_some()))
}

fn with_field(mut form: EditForm, value: &str, is_mail: bool) -> EditForm {
    let auto = (value == AUTO).then_some((AUTO, "Weekly for Teams, otherwise never"));
    let choices = auto
        .into_iter()
        .chain([(DAILY, "Daily"), (WEEKLY, "Weekly"), (OFF, "Never")]);
    let help = match is_mail {
        true => {
            "The cluster tests the login, the sender and the recipients, and warns if that fails. It sends no email."
        }
        false => "The cluster sends a test message, and warns if that fails.",
    };
    let field = Field::new(KEY, "Periodic test", Input::choice(choices));
    form.fields.push(
        field
            .value(value)
            .help(help)
            .keys(&["notify.test_interval"]),
    );
    form
}

pub(crate) fn write(draft: &mut Draft, name: &str, input: &Filled) -> Result<()> {
    let value = match input.get(KEY) {
        AUTO if input.get("format") == "teams" => WEEKLY,
        AUTO | OFF => "",
        value => value,
    };
    let at = draft.find("notify", "channel", name)?;
    let channel = &mut draft.document["notify"][at];
    if tree::text(channel, KEY) != value {
        tree::set(channel, KEY, (!value.is_empty()).then(|| value.into()));
    }
    Ok(())
}
