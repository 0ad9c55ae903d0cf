//! An import without refusals is valid, and a refusal names its cause and nothing else.

use super::{import_haproxy, imported, read, refused};
use ha_import::{ImportResult, InputFile};

const LISTEN: &str = "listen a\n bind *:80\n server s 10.0.1.1:80 check\n";
const FRONTEND: &str = "frontend f\n bind *:80\n default_backend b\n";

fn of(text: &str) -> ImportResult {
    import_haproxy("haproxy.cfg", text)
}

#[track_caller]
fn assert_only_refusal(found: &ImportResult, line: u32, cause: &str) {
    let all = refused(found);
    assert!(
        matches!(all[..], [one] if one.lines == [line] && one.message.contains(cause)),
        "{all:#?}"
    );
}

#[test]
fn invalid_output_is_refused_at_its_source() {
    let tls = " default-server check-ssl ca-file /ca.pem verifyhost a/b\n";
    for (text, line, cause) in [
        (format!("defaults\n{tls}{LISTEN}"), 2, "would be invalid"),
        (
            LISTEN.replace(" server", &format!("{tls} server")),
            3,
            "would be invalid",
        ),
        (format!("{LISTEN} option httpchk get /\n"), 4, "method"),
        (
            format!("defaults\n option httpchk get /\n{LISTEN}"),
            2,
            "method",
        ),
        (
            format!("{LISTEN} server t 10.0.1.2:80 #@ colour = 1\n"),
            4,
            "colour",
        ),
    ] {
        assert_only_refusal(&of(&text), line, cause);
    }
}

#[test]
fn limit_is_reported_once_where_it_is_exceeded() {
    let frontend = |n| format!("frontend f{n}\n bind *:{n}\n default_backend b\n");
    let text = (1..=1100).map(frontend).collect::<String>() + "backend b\n server s 10.0.1.1\n";
    assert_only_refusal(&of(&text), 3 * 1024 + 1, "1100 in total");

    let server = |n| format!("real_server 10.0.1.1 {n} {{\n}}\n");
    let servers: String = (1..=5000).map(server).collect();
    let text = &format!("\nvirtual_server 10.0.0.100 80 {{\n{servers}}}\n");
    let found = imported(&[], &[InputFile { name: "k", text }]);
    assert_only_refusal(&found, 2, "5000 in total");
    assert!(!found.is_valid);
}

#[test]
fn far_too_many_sections_are_refused_without_a_conversion() {
    let listen = |n| format!("listen s{n}\n bind *:{n}\n");
    let haproxy: String = (1..=3000).map(listen).collect();
    let service = |n| format!("virtual_server 10.0.0.100 {n} {{\n}}\n");
    let text: &String = &(1..=3000).map(service).collect();
    for found in [
        of(&haproxy),
        imported(&[], &[InputFile { name: "k", text }]),
    ] {
        assert_only_refusal(&found, 2 * 2048 + 1, "more than 2048 sections");
        assert!(found.exceeds_limit && !found.is_valid);
    }
}

#[test]
fn one_mistake_causes_one_refusal() {
    let backend = |line: &str| format!("{FRONTEND}backend b\n {line}\n");
    for (text, line, cause) in [
        (backend("server-template s 3 app:80"), 5, "templates"),
        (backend("server s 10.0.1.1 weight"), 5, "lacks an argument"),
        (backend("server s \"$UNSET\""), 5, "is not set"),
        (backend("server\u{a0}s 10.0.1.1"), 5, "U+00A0"),
        (backend("balance first"), 1, "has no servers"),
        (FRONTEND.to_owned(), 3, "is not defined"),
        (LISTEN.replace("server", "sever"), 3, "unknown keyword"),
        (LISTEN.replace("listen ", "listen\u{a0}"), 1, "U+00A0"),
        (format!("{LISTEN}\u{a0}\n"), 4, "U+00A0"),
        (format!("{LISTEN} balance first\u{200b}\n"), 4, "U+200B"),
        (
            format!("{FRONTEND}bakcend b\n server s 10.0.1.1\n"),
            4,
            "`backend` is misspelt",
        ),
        (
            format!("default\n retries 1\n{LISTEN}"),
            1,
            "`defaults` is misspelt",
        ),
        (
            format!("{LISTEN} stick-table type ip\n stick on src\n"),
            4,
            "lacks",
        ),
        (LISTEN.repeat(2), 4, "same name"),
        (
            format!("{LISTEN}frontend f\n bind *:81\n"),
            4,
            "forwards nothing",
        ),
    ] {
        assert_only_refusal(&of(&text), line, cause);
    }
}

#[test]
fn long_acl_is_converted_up_to_a_stated_limit() {
    let with = |lines: u32| {
        let acl = |n| format!(" acl office src 10.{}.{}.0/25\n", n / 256, n % 256);
        let acls: String = (0..lines).map(acl).collect();
        of(&format!(
            "{LISTEN}{acls} tcp-request connection reject unless office\n"
        ))
    };
    let found = with(65);
    assert_eq!(
        (found.count.refused, found.cluster.matches("/25").count()),
        (0, 65)
    );
    assert_only_refusal(&with(1025), 1029, "1024 networks");
    assert_only_refusal(&with(4097), 4101, "4096 values");
}

#[test]
fn empty_option_lists_are_accepted_as_in_haproxy() {
    for option in ["init-addr", "resolve-opts"] {
        assert_eq!(of(&LISTEN.replace("check", option)).count.refused, 0);
    }
}

#[test]
fn table_that_nothing_reads_gives_no_persistence() {
    let text = format!("{LISTEN} stick-table type ip size 1k\n stick store-request src\n");
    let found = of(&text);
    assert_eq!(found.count.refused, 0);
    assert!(found.findings.iter().any(|f| f.lines == [5]));
    assert_eq!(read("a", &found.cluster).backends[0].persistence, None);

    let reader = "listen b\n bind *:81\n stick on src table a\n server s 10.0.1.1:81\n";
    assert_only_refusal(&of(&(text + reader)), 5, "only together");
}

#[test]
fn each_key_of_agent_toml_is_suggested_once() {
    let page = |port| format!("listen p{port}\n mode http\n bind *:{port}\n stats enable\n");
    assert_eq!(of(&(page(8404) + &page(8405) + LISTEN)).agent.len(), 1);
}
