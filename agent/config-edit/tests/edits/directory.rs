//! The form for Active Directory.

use ha_config_edit::{Edited, Job, Members, Place, Setting, Values, plan_directory_test};
use ha_core::model::directory::Sid;
use ha_core::state::trust::Access;

const SITE: &str = "[cluster]\nname = 'site'\n";
const NEW: [(&str, &str); 4] = [
    ("domain", "example.org"),
    ("servers", "dc1.example.org, dc2.example.org"),
    ("admin", "Print Admins"),
    ("history", "Audit; Print Admins"),
];

fn sid(rid: u32) -> Sid {
    Sid(format!("S-1-5-21-1-2-3-{rid}"))
}

fn values(pairs: &[(&str, &str)]) -> Values {
    pairs.iter().map(|&(k, v)| (k.into(), v.into())).collect()
}

fn edit(text: &str, pairs: &[(&str, &str)], found: &[(&str, u32)]) -> Result<Edited, Place> {
    let found = found.iter().map(|&(name, rid)| (name.into(), sid(rid)));
    Job::ChangeSetting(Setting::Directory(found.collect()))
        .edit(text, &Members::default(), &values(pairs), 0)
        .map_err(|errors| errors[0].place)
}

fn configured() -> Edited {
    edit(SITE, &NEW, &[("Print Admins", 1101), ("Audit", 1102)]).expect("valid input")
}

#[test]
fn group_names_become_mappings_and_the_removal_leaves_nothing() {
    let edited = configured();
    let directory = edited.directory.unwrap();
    assert_eq!(directory.role_of(&[sid(1101)]), Some((Access::Admin, true)));
    assert_eq!(
        directory.role_of(&[sid(1102)]),
        Some((Access::Viewer, true))
    );
    let removed = Job::ChangeSetting(Setting::NoDirectory).edit(
        &edited.text,
        &Members::default(),
        &Values::new(),
        0,
    );
    assert_eq!(removed.unwrap().text, SITE);
}

#[test]
fn an_unknown_group_and_domain_users_are_refused_at_their_field() {
    for found in [&[][..], &[("Print Admins", 513)]] {
        assert_eq!(edit(SITE, &NEW, found).err(), Some(Place::Field("admin")));
    }
}

#[test]
fn a_mapped_name_is_looked_up_again_only_in_another_domain() {
    let text = configured().text;
    let names = |pair| {
        plan_directory_test(&text, &Members::default(), &values(&[pair]))
            .unwrap()
            .1
    };
    assert_eq!(names(("operator", "Audit, New")), ["New"]);
    assert_eq!(names(("domain", "example.com")), ["Audit", "Print Admins"]);
}

#[test]
fn reordering_the_controllers_keeps_the_groups_whatever_their_names() {
    for name in [
        "'Print Admins'",
        "'a, b' # comment",
        "'S-1-5-21-1-2-3-1999'",
    ] {
        let text = configured().text.replace("\"Audit\"", name);
        let edited = edit(
            &text,
            &[("servers", "dc2.example.org dc1.example.org")],
            &[],
        );
        let swapped = text.replace("dc1", "dc2").replace(", \"dc2", ", \"dc1");
        assert_eq!(edited.unwrap().text, swapped);
    }
}

#[test]
fn controllers_are_stored_in_the_syntax_of_every_release() {
    let typed = [("servers", "ldaps://dc1/, [fd00::3]")];
    let text = edit(&configured().text, &typed, &[]).unwrap().text;
    assert!(text.contains(r#"["ldaps://dc1/", "[fd00::3]"]"#), "{text}");
}
