//! The form for scheduled backups.

use super::{config, edit};
use ha_config_edit::{Job, Place, Setting};

const SITE: &str = "[cluster]\nname = 'site'\n";
const PHRASE: &str = "correct horse";
const JOB: Job = Job::ChangeSetting(Setting::Backups);

#[test]
fn a_schedule_is_set_changed_and_removed_and_never_shows_its_passphrase() {
    let on = edit(
        SITE,
        &JOB,
        &[("every", "7d"), ("passphrase", PHRASE), ("repeat", PHRASE)],
    )
    .unwrap();
    assert_eq!(on.secrets[0].value, PHRASE);
    assert!(!format!("{} {:?}", on.text, on.summary).contains(PHRASE));

    let fewer = edit(&on.text, &JOB, &[("keep", "3")]).unwrap();
    let schedule = config(&fewer.text).backup.unwrap();
    assert_eq!(ha_config_edit::interval_label(&schedule), "Every week");
    assert_eq!((schedule.keep, &schedule.secret), (3, &on.secrets[0].name));
    assert!(fewer.secrets.is_empty());

    let off = edit(&fewer.text, &JOB, &[("every", "off")]).unwrap();
    assert_eq!(config(&off.text).backup, None);
}

#[test]
fn a_schedule_needs_an_interval_and_a_confirmed_passphrase() {
    for (every, passphrase, repeat, field) in [
        ("off", PHRASE, PHRASE, "every"),
        ("1d", "", "", "passphrase"),
        ("1d", "short", "short", "passphrase"),
        ("1d", PHRASE, "correct horsf", "repeat"),
    ] {
        let values = [
            ("every", every),
            ("passphrase", passphrase),
            ("repeat", repeat),
        ];
        let errors = edit(SITE, &JOB, &values).err().unwrap();
        assert_eq!(errors[0].place, Place::Field(field));
    }
}
