//! Constructs that are easy to misread. Each is converted with HAProxy's meaning, or refused.

use super::{import_haproxy, read, refused};
use ha_import::{ImportResult, export};

const DEFAULTS: &str =
    "defaults\n mode tcp\n timeout connect 2s\n timeout client 30s\n timeout server 30s\n";
const SERVER: &str = " server a 192.0.2.11:9100";

/// Imports the text after [`DEFAULTS`]. The text may continue that section.
fn of(text: &str) -> ImportResult {
    let found = import_haproxy("haproxy.cfg", &format!("{DEFAULTS}{text}\n"));
    read(text, &found.cluster);
    found
}

/// A `listen` section with these lines, and one server with these options.
fn service(lines: &str, options: &str) -> String {
    format!("listen svc\n bind *:7000\n {lines}\n{SERVER} {options}\n")
}

/// Asserts that nothing is refused and that the output has each part. `!` negates a part.
#[track_caller]
fn assert_converted(text: &str, parts: &[&str]) -> ImportResult {
    let found = of(text);
    assert!(refused(&found).is_empty(), "{text}\n{:#?}", refused(&found));
    for part in parts {
        let absent = part.strip_prefix('!');
        let is_there = found.cluster.contains(absent.unwrap_or(part));
        assert_eq!(
            is_there,
            absent.is_none(),
            "{part}\n{text}\n{}",
            found.cluster
        );
    }
    found
}

#[track_caller]
fn assert_refused(text: &str, words: &str) {
    let found = of(text);
    let lost = refused(&found);
    assert!(
        lost.iter().any(|f| f.message.contains(words)),
        "{text}\n{lost:#?}"
    );
}

#[test]
fn ipv6_wildcard_includes_ipv4_unless_v6only() {
    assert_converted(
        &format!("listen svc\n bind :::7000\n{SERVER}"),
        &["listeners = [7000]"],
    );
    assert_refused(
        &format!("listen svc\n bind :::7000 v6only\n{SERVER}"),
        "no service",
    );
}

#[test]
fn loopback_bind_beside_another_is_left_out() {
    assert_converted(
        &service("bind 127.0.0.1:7000", ""),
        &["listeners = [7000]", "!127.0.0.1"],
    );
}

#[test]
fn accept_ends_only_its_own_stage() {
    let rules = "tcp-request connection accept if { src 192.0.2.0/24 }\n tcp-request connection reject\n tcp-request content reject if { src 192.0.2.50 }";
    assert_converted(
        &service(rules, ""),
        &["allow = [\"192.0.2.0/24\"]", "deny = [\"192.0.2.50\"]"],
    );
}

#[test]
fn rules_after_the_proxy_header_test_the_client() {
    let head = "listen svc\n bind *:7000 accept-proxy\n tcp-request content reject unless { src 198.51.100.0/24 }\n";
    let allow = "allow = [\"198.51.100.0/24\"]";
    assert_converted(
        &format!("{head}{SERVER}"),
        &[allow, "accept_proxy = [\"0.0.0.0/0\", \"::/0\"]"],
    );
    let text =
        format!("{head} tcp-request connection reject unless {{ src 192.0.2.50 }}\n{SERVER}");
    let found = assert_converted(&text, &[allow, "accept_proxy = [\"192.0.2.50\"]"]);
    let exported = export(&found.cluster, &[]).unwrap();
    assert!(
        exported
            .haproxy
            .contains("tcp-request session reject if !{ src 198.51.100.0/24 }")
    );
    assert_eq!(exported.annotated, [] as [&str; 0]);
}

#[test]
fn limits_need_a_counter_that_haproxy_updates() {
    let table = "stick-table type ip size 1k store conn_cur\n";
    let (track, reject) = (
        " tcp-request connection track-sc0 src\n",
        " tcp-request connection reject if { src_conn_cur ge 10 }\n",
    );
    assert_converted(
        &service(&[table, track, reject].concat(), ""),
        &["sessions = 9 "],
    );
    assert_converted(
        &service(&[table, reject, track].concat(), ""),
        &["sessions = 10 "],
    );
    assert_refused(&service(&[table, reject].concat(), ""), "track-sc");
}

#[test]
fn checks_keep_their_connection_options() {
    for (lines, options, parts) in [
        (
            "option ldap-check",
            "check check-ssl verify none",
            &["exchange = 9100", "ssl = true", "!verify"][..],
        ),
        (
            "option httpchk GET /",
            "send-proxy check port 8081 check-send-proxy",
            &["http = 8081, send_proxy = \"v1\""],
        ),
        (
            "option httpchk GET /",
            "send-proxy check port 9100",
            &["http = 9100, send_proxy = \"off\""],
        ),
        (
            "option httpchk GET /",
            "check port 8443 check-ssl verify required ca-file /etc/ca.pem",
            &["https = 8443, ca_file = \"/etc/ca.pem\", verifyhost = false"],
        ),
        ("option ssl-hello-chk", "check", &["tls_hello = 9100"]),
        (
            "option tcp-check\n tcp-check connect",
            "check check-ssl verify none",
            &["tcp = 9100"],
        ),
        (
            "option tcp-check\n tcp-check send INFO\\r\\n\n tcp-check expect string role:master",
            "check",
            &["within = 16384"],
        ),
        (
            "option tcp-check\n tcp-check connect port 9100\n tcp-check connect addr 192.0.2.12 port 1433",
            "check",
            &["all = [{ tcp = 9100 }, { tcp = 1433, addr = \"192.0.2.12\" }] }"],
        ),
    ] {
        let found = assert_converted(&service(lines, options), parts);
        // HAProxy gets the real check, and not only an annotation.
        let exported = export(&found.cluster, &[]).unwrap();
        assert!(exported.annotated.is_empty(), "{}", exported.haproxy);
    }
}

#[test]
fn own_check_rules_replace_those_of_defaults() {
    let defaults = " option httpchk GET /x\n http-check expect status 401\n";
    let with = |lines| [defaults, &service(lines, "check port 8080")].concat();
    assert_converted(&with("option httpchk GET /"), &["check = { http = 8080 }"]);
    assert_converted(&with(""), &["path = \"/x\", status = 401"]);
    assert_refused(&with("http-check expect status 200"), "send none");
}

#[test]
fn forwarding_header_follows_the_rules() {
    let http = |lines| service(&format!("mode http\n {lines}"), "");
    assert_converted(
        &http("http-request set-header X-Forwarded-For %[src]"),
        &["forwardfor = \"replace\""],
    );
    assert_converted(
        &http("option forwardfor except 127.0.0.0/8"),
        &["forwardfor_except = [\"127.0.0.0/8\"]"],
    );
    assert_refused(
        &http("http-request set-header X-Forwarded-Proto https if TRUE"),
        "changing traffic",
    );
}

#[test]
fn stick_on_dst_is_active_passive() {
    let lines = "stick-table type ip size 1\n stick on dst\n server b 192.0.2.12:3306 check";
    let found = assert_converted(
        &service(lines, "check"),
        &["balance = \"active-passive\"", "!persistence"],
    );
    let exported = export(&found.cluster, &[]).unwrap();
    assert!(exported.haproxy.contains("stick on int(1)") && exported.annotated.is_empty());
}

#[test]
fn sections_that_haproxy_answers_itself_are_left_out() {
    for page in [
        " mode http\n option forwardfor if-none\nlisten page\n bind *:9000\n stats uri /\n",
        " mode http\n option forwardfor except 127.0.0.0/8\nlisten page\n bind *:9000\n stats uri /\n",
        "frontend page\n bind *:9000\n default_backend page-b\nbackend page-b\n mode http\n stats uri /\n",
        "frontend page\n bind *:9000\n mode http\n monitor-uri /alive\n",
        "backend page\n server s 127.0.0.1:4331 check\n",
    ] {
        assert_converted(
            &[page, &service("mode tcp", "")].concat(),
            &["[7000]", "!page"],
        );
    }
}

#[test]
fn redirect_beside_the_stats_page_is_refused() {
    let page = "listen page\n bind *:80\n mode http\n stats uri /s\n redirect scheme https\n";
    assert_refused(&[page, &service("", "")].concat(), "changing traffic");
}

#[test]
fn failback_with_stick_on_dst_is_refused() {
    let lines = "stick-table type ip size 1\n stick on dst\n server b 192.0.2.12:3306 check";
    assert_refused(&service(lines, "check backup non-stick"), "no failback");
}

#[test]
fn failover_by_redispatch_alone_is_refused() {
    let lines = "stick-table type ip size 1\n stick on dst\n option redispatch";
    assert_refused(&service(lines, ""), "have no check");
}

#[test]
fn file_without_a_service_is_refused() {
    assert_eq!(import_haproxy("haproxy.cfg", "").count.refused, 1);
    assert_refused("", "no service");
}

#[test]
fn tls_termination_and_content_routing_are_refused_by_name() {
    let routed =
        |rule| format!("frontend f\n bind *:443\n use_backend b {rule}\nbackend b\n{SERVER}");
    assert_refused(&service("bind *:443 crt /a.pem ssl", ""), "TLS termination");
    assert_refused(&routed("if { req.ssl_sni -i a }"), "(SNI)");
    assert_refused(&routed("if { path_beg /a }"), "HTTP path");
}

#[test]
fn on_marked_down_of_one_server_is_extended_with_a_note() {
    let text = service(
        "server b 192.0.2.12:9100 check on-marked-down shutdown-sessions",
        "check backup",
    );
    let found = assert_converted(&text, &["on_down = \"purge\""]);
    assert!(
        found
            .findings
            .iter()
            .any(|f| f.message.contains("also applies to this one"))
    );
}

#[test]
fn export_lists_what_haproxy_cannot_apply() {
    let cluster = of(&service("", "")).cluster;
    let cluster = cluster.replace("/24\"\n", "/24\"\nlocal_ports = [22]\n");
    let exported = export(&cluster, &[]).unwrap();
    assert_eq!(exported.annotated, ["virtual IP print: local_ports"]);
    let again = import_haproxy("haproxy.cfg", &exported.haproxy).cluster;
    assert_eq!(read("again", &again), read("original", &cluster));
}

#[test]
fn small_differences_in_the_forwarding_header_are_stated() {
    for (lines, words) in [
        (
            "option forwardfor except 10.0.0.0/8\n bind :::7001",
            "does not exempt",
        ),
        (
            "option forwardfor\n http-request add-header X-Forwarded-For %[src]",
            "once",
        ),
    ] {
        let found = assert_converted(&service(&format!("mode http\n {lines}"), ""), &[]);
        assert!(
            found.findings.iter().any(|f| f.message.contains(words)),
            "{lines}"
        );
    }
}

#[test]
fn tcp_rules_of_defaults_are_inherited_only_with_their_option() {
    let own = service("option tcp-check", "check");
    let rule = " tcp-check connect port 1\n";
    assert_converted(&[rule, &own].concat(), &["tcp = 9100"]);
    assert_converted(&[" option tcp-check\n", rule, &own].concat(), &["tcp = 1 "]);
}

#[test]
fn header_rule_after_allow_is_refused() {
    let lines = "mode http\n http-request allow if { src 10.0.0.0/8 }\n http-request set-header X-Forwarded-For %[src]";
    assert_refused(&service(lines, ""), "earlier `allow`");
}

#[test]
fn a_word_after_the_duration_is_refused() {
    assert_refused(
        &format!(" timeout client 30 min\n{}", service("", "")),
        "unexpected argument",
    );
    assert_converted(
        &service("timeout client 1h30m", ""),
        &["client_timeout = \"1h\""],
    );
}

#[test]
fn mistyped_header_after_an_unneeded_section_is_refused() {
    assert_refused(
        &format!("{}peers p\nlisten-b\n bind *:1", service("", "")),
        "not valid in a `peers`",
    );
}

/// Appends a word to each line of each fixture. Only free text and lists may take it.
#[test]
fn no_further_word_is_overlooked() {
    const OPEN_ENDED: [&str; 6] = [
        "log",
        "stats realm",
        "stats refresh",
        "stats uri",
        "stats admin",
        "option httpchk",
    ];
    let mut tried = 0;
    for (name, text) in super::files(&super::root().join("cli/import/fixtures/whole")) {
        let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
        let mut is_proxy = false;
        for number in 0..lines.len() {
            let line = lines[number].clone();
            if !line.starts_with([' ', '#']) && !line.is_empty() {
                is_proxy = ["defaults", "frontend", "backend", "listen "]
                    .iter()
                    .any(|s| line.starts_with(s));
                is_proxy &= name != "quoting.cfg";
                continue;
            }
            let is_open_ended = OPEN_ENDED
                .iter()
                .any(|start| line.trim().starts_with(start));
            if !is_proxy || is_open_ended || line.contains('#') || line.is_empty() {
                continue;
            }
            lines[number] += " further";
            let found = import_haproxy(&name, &lines.join("\n"));
            let is_unused = found.findings.iter().any(|f| {
                f.lines.contains(&(number as u32 + 1)) && f.message.starts_with("overridden")
            });
            assert!(found.count.refused > 0 || is_unused, "{name}: {line}");
            lines[number] = line;
            tried += 1;
        }
    }
    assert!(tried > 300, "{tried} lines");
}

#[test]
fn an_outage_monitor_is_pointed_to_the_path_that_fails_in_an_outage() {
    let page = "frontend page\n bind *:9000\n mode http\n monitor-uri /alive\n";
    let found = of(&[page, &service("mode tcp", "")].concat());
    assert!(
        found
            .findings
            .iter()
            .any(|f| f.remedy.contains("monitor /check")),
        "{:#?}",
        found.findings
    );
}
