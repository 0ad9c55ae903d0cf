//! Turns scheduled backups on or off, and changes their interval, number and passphrase.

use crate::channel::{NewSecret, PASSPHRASE, REPEATED_PASSPHRASE};
use crate::draft::Draft;
use crate::form::{EditForm, Field, Filled, Input, Place, Result};
use crate::tree;
use ha_core::base::time::format_duration;
use ha_core::model::secrets::generated_name;
use ha_core::model::{BackupSchedule, PASSPHRASE_MIN};

const TABLE: &str = "backup";
const OFF: &str = "off";
const INTERVALS: [(&str, &str); 5] = [
    (OFF, "Off"),
    ("1h", "Every hour"),
    ("6h", "Every 6 hours"),
    ("1d", "Every day"),
    ("7d", "Every week"),
];
const PLACE: &str = "Each node writes into the folder `backups` of its data directory. Copy the files to another machine, or they are lost with the node. A `[backup]` table in a node's `agent.toml` overrides the folder or this schedule.";

/// The interval in the words of the form.
pub fn interval_label(schedule: &BackupSchedule) -> String {
    let every = format_duration(schedule.every);
    match INTERVALS.iter().find(|(value, _)| *value == every) {
        Some((_, label)) => (*label).to_owned(),
        None => format!("Every {every}"),
    }
}

pub(crate) fn form(draft: &Draft) -> EditForm {
    let schedule = draft.config.backup.as_deref();
    let mut help = format!(
        "At least {PASSPHRASE_MIN} characters. Record it outside the cluster, because nobody can restore a backup without it."
    );
    if schedule.is_some() {
        help += " Leave this empty to keep the current one.";
    }
    let count = Input::Number {
        min: 1,
        max: BackupSchedule::KEEP_MAX,
    };
    let fields = vec![
        Field::new("every", "Interval", Input::choice(INTERVALS))
            .value(schedule.map_or_else(|| OFF.to_owned(), |s| format_duration(s.every)))
            .keys(&[TABLE, "backup.every"])
            .required(true),
        Field::new("keep", "Backups to keep", count)
            .value(
                schedule
                    .map_or(BackupSchedule::DEFAULT_KEEP, |s| s.keep)
                    .to_string(),
            )
            .help("Each node deletes its older backups.")
            .required(true),
        Field::new(PASSPHRASE, "Passphrase", Input::Secret).help(help),
        Field::new(REPEATED_PASSPHRASE, "Repeat the passphrase", Input::Secret),
    ];
    let mut form = EditForm::new("Schedule backups".to_owned(), fields);
    form.notes.push(PLACE.to_owned());
    form
}

pub(crate) fn change(draft: &mut Draft, input: &Filled, random: u32) -> Result<Vec<NewSecret>> {
    let is_new = draft.config.backup.is_none();
    if input.get("every") == OFF {
        if is_new {
            return Err(Place::Field("every").error("choose an interval to turn the backups on"));
        }
        tree::set(draft.document.as_item_mut(), TABLE, None);
        return Ok(Vec::new());
    }
    let passphrase = input.get(PASSPHRASE);
    let keeps_passphrase = passphrase.is_empty() && !is_new;
    if !keeps_passphrase && passphrase.chars().count() < PASSPHRASE_MIN {
        return Err(
            Place::Field(PASSPHRASE).error(format!("enter at least {PASSPHRASE_MIN} characters"))
        );
    }
    if passphrase != input.get(REPEATED_PASSPHRASE) {
        return Err(Place::Field(REPEATED_PASSPHRASE)
            .error("the passphrases do not match: enter both again"));
    }
    let table = draft.document[TABLE].or_insert(toml_edit::table());
    for key in ["every", "keep"] {
        if input.is_changed(key) {
            tree::set(table, key, input.toml(key));
        }
    }
    if keeps_passphrase {
        return Ok(Vec::new());
    }
    let name = generated_name(TABLE, random);
    tree::set(table, "secret", Some(name.as_str().into()));
    Ok(vec![NewSecret {
        name,
        value: passphrase.to_owned(),
    }])
}
