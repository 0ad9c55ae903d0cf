//! `import --only` and `--skip`, and what a refusal prints.

use std::process::Command;

use crate::common::{CliOutput, command, read};

const HAPROXY: &str = "\
defaults
 cookie ID insert
frontend mail
 bind 10.0.0.100:25
 default_backend web
backend web
 stick on src table clients
 server s 10.0.1.1:25 track probes/s
backend clients
 stick-table type ip size 1k
backend probes
 server s 10.0.1.1:26 check
frontend web
 mode http
 bind 10.0.0.100:80
 default_backend pages
backend pages
 mode http
 server s 10.0.1.2:80
listen tls
 bind 10.0.0.100:443 ssl crt \"$UNSET_CERTIFICATE\"
 server s 10.0.1.3:80
";

const KEEPALIVED: &str = "\
vrrp_sync_group both {
 group {
  inside
  outside
 }
}
vrrp_instance inside {
 virtual_ipaddress {
  10.0.0.100/24
 }
}
vrrp_instance outside {
 virtual_ipaddress {
  10.9.0.100/24
 }
 virtual_routes {
  default via 10.9.0.1
 }
}
virtual_server fd00::100 53 {
 protocol UDP
 quorum 2
 real_server fd00::1 53 {
 }
}
";

struct Site(tempfile::TempDir);

impl Site {
    const FILE: &str = "it's a \"$file\" \\.cfg";

    fn new(haproxy: &str) -> Site {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join(Site::FILE), haproxy).unwrap();
        std::fs::write(directory.path().join("k.conf"), KEEPALIVED).unwrap();
        Site(directory)
    }

    fn import(&self, options: &str) -> CliOutput {
        let mut cli = command("unix:/nowhere");
        cli.args(["import", "--haproxy", Site::FILE])
            .args(options.split_whitespace());
        read(cli.current_dir(&self.0).output().unwrap())
    }
}

#[test]
fn refusal_prints_a_command_that_succeeds() {
    let site = Site::new(HAPROXY);
    let ran = site.import("--keepalived k.conf --output-file out.toml");
    ran.assert_code(8);
    let line = ran.err.lines().last().unwrap();
    let added =
        "out.toml --skip outside --skip '[fd00::100]:53/udp' --skip frontend/web --skip tls";
    assert!(line.ends_with(added), "{ran:?}");

    let output = Command::new("sh")
        .args(["-c", line])
        .current_dir(&site.0)
        .output();
    let ran = read(output.unwrap());
    ran.assert_code(0);
    ran.assert_err(&[
        "left out",
        "backend/pages",
        "vrrp_instance/outside",
        "0 lost",
    ]);
    let path = site.0.path().join("out.toml");
    assert_eq!(ha_config::check(None, Some(&path)), []);
    let text = std::fs::read_to_string(path).unwrap();
    assert!(text.contains("10.0.0.100/24") && text.contains("10.0.1.1"));
    assert!(!text.contains("10.9.0.100") && !text.contains("10.0.1.2"));
}

#[test]
fn selected_frontend_brings_what_it_uses() {
    let site = Site::new(HAPROXY);
    let ran = site.import("--only mail");
    ran.assert_success(&[
        "track = \"probes/s\"",
        "table = \"clients\"",
        "# Left out: listen/tls",
    ]);
    assert_eq!(ran.out, site.import("--skip frontend/web --skip tls").out);
    site.import("--keepalived k.conf --only inside")
        .assert_success(&["10.0.0.100/24", "# Left out: frontend/mail"]);
}

#[test]
fn address_of_a_skipped_instance_is_not_taken_silently() {
    let ran =
        Site::new(HAPROXY).import("--keepalived k.conf --only mail --skip inside --skip outside");
    ran.assert_code(0);
    ran.assert_err(&["10.0.0.100 is still a virtual IP"]);
}

#[test]
fn impossible_selection_is_a_usage_error() {
    for (options, cause) in [
        ("--skip mial", "`mial`; the input has frontend/mail"),
        ("--only listen/mail", "no section is named"),
        ("--skip pages", "frontend/web uses it"),
        ("--only pages", "contain no frontend"),
    ] {
        let ran = Site::new(HAPROXY).import(options);
        ran.assert_exactly(2, "");
        ran.assert_err(&[cause]);
    }
}

#[test]
fn skipping_does_not_hide_what_affects_other_sections() {
    for line in [".if unknown()\nlisten b\n.endif", "listen \"$UNSET_NAME\""] {
        let ran = Site::new(&format!("{HAPROXY}{line}\n")).import("--only mail");
        ran.assert_exactly(8, "");
        assert!(!ran.err.contains("--skip"), "{ran:?}");
    }
}

#[test]
fn invalid_result_is_not_printed_even_with_partial() {
    let ran = Site::new(HAPROXY).import("--only mail --partial --virtual-ip a/b=10.0.0.100/24");
    ran.assert_exactly(8, "");
    ran.assert_err(&["virtual_ip.name"]);
}

#[test]
fn repeated_findings_are_summarised_only_in_text() {
    let site = Site::new(&(HAPROXY.to_owned() + &" nonsense\n\n".repeat(500)));
    let ran = site.import("");
    ran.assert_err(&["the same for 497 more lines"]);
    assert!(ran.err.len() < 4000, "{ran:?}");
    assert_eq!(
        site.import("--output json")
            .out
            .matches("unknown keyword")
            .count(),
        500
    );
}

#[test]
fn empty_file_gets_no_advice_to_convert_the_rest() {
    let ran = Site::new("").import("");
    ran.assert_exactly(8, "");
    assert!(!ran.err.contains("--partial"), "{ran:?}");
}
