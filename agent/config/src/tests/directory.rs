//! `[directory]` and its diff.

use crate::parse_cluster;
use ha_core::model::diff::changes;
use ha_test_support::CA_CERTIFICATE;

const SID: &str = "S-1-5-21-1-2-3-1103";
const FILE: &str = r#"[directory]
domain = "Example.org"
servers = ["DC1.example.org", "10.0.0.2:3269", "fd00::3"]
ca = """
-----BEGIN CERTIFICATE-----
QUJD
-----END CERTIFICATE-----
"""
[[directory.group]]
sid = "S-1-5-21-1-2-3-1103"
role = "admin"
"#;

const DAMAGED: &str = "-----BEGIN CERTIFICATE-----\nQUJD\n-----END CERTIFICATE-----\n";

#[test]
fn a_damaged_ca_causes_a_warning_and_never_selects_the_system_cas() {
    for (ca, usable) in [
        (DAMAGED.to_owned(), 0),
        (format!("{DAMAGED}{CA_CERTIFICATE}"), 1),
        (
            format!(
                "{CA_CERTIFICATE}{}",
                DAMAGED.replace("CERTIFICATE", "PKCS7").replace('Q', "?")
            ),
            1,
        ),
    ] {
        let text = FILE.replace(DAMAGED, &ca);
        let directory = parse_cluster("c", &text).unwrap().config.directory.unwrap();
        assert!(!directory.ca.is_empty());
        assert_eq!(
            ha_certificates::Bundle::read(&directory.ca)
                .certificates
                .len(),
            usable
        );
        let warnings = crate::cluster_warnings("c", &text, &crate::NodeNames::default());
        assert!(warnings.concat().contains("is damaged"), "{warnings:?}");
    }
}

#[test]
fn a_controller_can_be_written_as_a_url() {
    let parse = |text: &str| parse_cluster("c", text).unwrap().config;
    for (plain, url) in [
        ("DC1.example.org", "LDAPS://dc1.example.org/"),
        ("10.0.0.2:3269", "ldaps://10.0.0.2:3269"),
        ("fd00::3", "ldaps://[fd00::3]/"),
    ] {
        assert_eq!(parse(&FILE.replace(plain, url)), parse(FILE));
    }
}

#[test]
fn a_ca_in_a_file_from_windows_causes_no_warning() {
    let text = FILE.replace(DAMAGED, CA_CERTIFICATE).replace('\n', "\r\n");
    let warnings = crate::cluster_warnings("c", &text, &crate::NodeNames::default());
    assert_eq!(warnings, [""; 0]);
}

#[test]
fn the_diff_names_each_permission() {
    let parse = |text: &str| parse_cluster("c", text).unwrap().config;
    assert_eq!(
        changes(&parse("[cluster]"), &parse(FILE)),
        [
            "+ directory: example.org at [dc1.example.org, 10.0.0.2:3269, [fd00::3]:636] with its own CA",
            "+ directory.group S-1-5-21-1-2-3-1103: admin",
        ]
    );
    let edited = FILE.replace("QUJD", "QUJE") + "history = true\nname = 'IT'";
    assert_eq!(
        changes(&parse(FILE), &parse(&edited)),
        [
            "~ directory.ca: changed",
            "~ directory.group S-1-5-21-1-2-3-1103: admin -> admin with history for \"IT\"",
        ]
    );
}

#[test]
fn unsafe_and_invalid_values_are_refused() {
    for (old, new, key) in [
        (SID, "S-1-1-0", "group.sid"),
        (SID, "S-1-5-11", "group.sid"),
        (SID, "S-1-5-32-545", "group.sid"),
        (SID, "s-1-5-21-1-2-3-0513", "group.sid"),
        (SID, "S-1-5-21-0-0-0-497", "group.sid"),
        (SID, "Print Admins", "group.sid"),
        ("admin", "root", "group.role"),
        ("3269", "389", "servers"),
        ("DC1", "ldap://dc1", "servers"),
        ("fd00::3", "dc1.example.org:636", "servers"),
        ("Example.org", "a b", "domain"),
        ("QUJD", "?", "ca"),
        (
            "-----BEGIN",
            "-----BEGIN PRIVATE KEY-----\n-----BEGIN",
            "ca",
        ),
    ] {
        let problems = parse_cluster("c", &FILE.replace(old, new)).unwrap_err().0;
        assert_eq!(problems[0].key, format!("directory.{key}"), "{new}");
    }
}
