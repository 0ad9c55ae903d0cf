//! Where the two products differ, the import either keeps HAProxy's behaviour or reports it.

use super::{import_haproxy, imported, read, refused};
use ha_core::model::ClusterConfig;
use ha_import::{FindingLevel, ImportResult, InputFile};

const DEFAULTS: &str = "defaults\n mode tcp\n balance roundrobin\n timeout connect 5s\n timeout client 1m\n timeout server 1m\n";

fn of(text: &str) -> ImportResult {
    let text = [DEFAULTS, text].concat();
    let found = import_haproxy("haproxy.cfg", &text);
    config(&found);
    found
}

fn config(found: &ImportResult) -> ClusterConfig {
    read("haproxy.cfg", &found.cluster)
}

/// The level of the finding that contains these words, if there is one.
fn level_of(found: &ImportResult, words: &str) -> Option<FindingLevel> {
    let output = found.findings.iter().find(|f| f.message.contains(words));
    output.map(|f| f.level)
}

#[track_caller]
fn assert_refused(found: &ImportResult, words: &str) {
    let refused = Some(FindingLevel::Refused);
    assert_eq!(level_of(found, words), refused, "{words}: {found:?}");
}

/// Imports a frontend with these rules and the backends `a`, `b` and `c`.
fn import_routing(rules: &str) -> ImportResult {
    let backend = |(number, name)| {
        format!(
            "backend {name}\n server s1 10.0.1.{number}:80 check\n server s2 10.0.2.{number}:80 check\n"
        )
    };
    let backends: String = (1..).zip(["a", "b", "c"]).map(backend).collect();
    of(&format!("frontend f\n bind *:80\n{rules}{backends}"))
}

#[test]
fn first_rule_wins_over_a_later_narrower_one() {
    let found = import_routing(
        " use_backend b if { src 10.0.0.0/8 }\n use_backend c if { src 10.1.0.0/16 192.168.0.0/16 }\n default_backend a\n",
    );
    let config = config(&found);
    let clients = |name: &str| {
        let mut members = config.groups[0].members.iter();
        let member = members.find(|m| m.backend == name).expect("a member");
        member.clients.iter().map(ToString::to_string).collect()
    };
    let of: [Vec<String>; 2] = [clients("b"), clients("c")];
    assert_eq!(of, [vec!["10.0.0.0/8"], vec!["192.168.0.0/16"]]);
    // Unlike HAProxy, a group fails over when a member has no servers left.
    assert_eq!(
        level_of(&found, "fail over to the other backends"),
        Some(FindingLevel::Refused)
    );
    let found = import_routing(" use_backend a if { src 10.0.0.0/8 }\n default_backend a\n");
    assert_eq!(level_of(&found, "fail over to the other backends"), None);

    let found =
        import_listen("use-server s1 if { src 10.0.0.0/8 }\n use-server s2 if { src 10.1.0.0/16 }");
    assert_eq!(
        level_of(&found, "an earlier rule"),
        Some(FindingLevel::Inert)
    );
}

fn import_listen(line: &str) -> ImportResult {
    of(&format!(
        "listen a\n bind *:80\n {line}\n server s1 10.0.1.1:80\n server s2 10.0.1.2:80\n"
    ))
}

#[test]
fn bind_to_an_interface_is_refused_unless_the_section_is_omitted() {
    let found = import_listen("bind *:81 interface eth1");
    assert_refused(&found, "on every interface");
    let found = of(
        "listen page\n bind *:81 interface eth1\n mode http\n stats uri /\nlisten a\n bind *:80\n server s 10.0.1.1:80\n",
    );
    assert!(refused(&found).is_empty(), "{found:?}");
}

#[test]
fn global_maxconn_limits_every_frontend() {
    let listen = |port: u16, line: &str| {
        format!("listen l{port}\n bind *:{port}\n {line}\n server s 10.0.1.1:80\n")
    };
    let listens = [(1, ""), (2, "maxconn 50"), (3, "maxconn 3000")].map(|(p, l)| listen(p, l));
    let found = of(&format!("{}global\n maxconn 100\n", listens.concat()));
    let limits: Vec<_> = config(&found).frontends.iter().map(|f| f.maxconn).collect();
    assert_eq!(limits, [100, 50, 100]);
    assert_eq!(level_of(&found, "their total"), Some(FindingLevel::Note));
}

#[test]
fn loopback_server_is_the_vip_owners_unless_it_leads_back_to_haproxy() {
    let import = |bind: &str, server: &str| {
        of(&format!(
            "listen page\n bind *:9000\n mode http\n stats uri /\nlisten a\n bind {bind}\n server s {server}\n"
        ))
    };
    for server in ["127.0.0.1:81 check", "localhost:81"] {
        let found = import("*:80", server);
        assert!(refused(&found).is_empty(), "{found:?}");
        assert!(found.cluster.contains("address = \"127.0.0.1\""));
        assert_eq!(level_of(&found, "every node"), Some(FindingLevel::Note));
    }
    assert!(refused(&import("10.0.0.100:80", "127.0.0.1:80")).is_empty());
    for (bind, server) in [
        ("*:80", "127.0.0.1:9000"),
        ("*:80", "127.0.0.1:81 check port 9000"),
        ("*:80", "127.0.0.1"),
        (":::80", "127.0.0.1:80"),
        ("*:80,[::1]:81", "localhost:81"),
    ] {
        assert_refused(&import(bind, server), "lead back");
    }
}

#[test]
fn enabled_overrides_a_default_of_disabled() {
    let found = of(
        "listen a\n bind *:80\n default-server disabled check\n server s1 10.0.1.1:80 enabled\n server s2 10.0.1.2:80\n",
    );
    let commands = found.commands.join("\n");
    assert!(
        commands.contains("a/s2") && !commands.contains("a/s1"),
        "{commands}"
    );
}

#[test]
fn shared_stick_table_needs_common_hosts() {
    let pair = |second: &str| {
        of(&format!(
            "listen a\n bind *:80\n stick-table type ip size 1k expire 30m\n stick on src\n server s1 10.0.1.1:80\n server s2 10.0.1.2:80\n\
             listen b\n bind *:81\n stick on src table a\n server s1 {second}.1:81\n server s2 {second}.2:81\n"
        ))
    };
    let words = "no host in common";
    assert_refused(&pair("10.0.2"), words);
    assert_eq!(level_of(&pair("10.0.1"), words), None);
}

#[test]
fn omissions_are_reported_and_refusals_do_not_cascade() {
    let off = "listen b\n disabled\n bind *:81\n server s1 10.0.1.1:81\n";
    let found = of(&format!(
        "listen a\n bind *:80\n server s1 10.0.1.1:80\n{off}"
    ));
    assert_eq!(
        level_of(&found, "the section is `disabled`"),
        Some(FindingLevel::Inert)
    );

    let found = of("listen a\n bind *:80\n server-template s 1-3 10.0.1.1:80\n");
    assert_eq!(level_of(&found, "match no backend"), None);
    assert!(!refused(&found).is_empty());
}

#[test]
fn refused_rule_reports_the_reason() {
    for (rule, words) in [
        ("if { src -f /etc/list }", "in a file"),
        ("if !{ src 10.0.0.0/8 }", "negated or combined"),
        ("unless { src 10.0.0.0/8 }", "negated or combined"),
        ("if { req.ssl_sni -i a }", "unsupported condition"),
        ("if { req.ssl_sni -f /etc/list }", "unsupported condition"),
        ("if { src_conn_rate gt 100 }", "unsupported condition"),
    ] {
        let found = import_routing(&format!(" use_backend b {rule}\n default_backend a\n"));
        assert_refused(&found, words);
    }
    let found = import_routing(
        " use_backend b if { src 10.0.0.0/8 }\n use_backend c if { dst_port 80 }\n default_backend a\n",
    );
    assert_refused(&found, "cannot be mixed");
}

/// Matches the behaviour of HAProxy 2.6.
#[test]
fn variables_of_addresses_need_no_quotes() {
    let found =
        of("global\n setenv VIP 10.0.0.100\nlisten a\n bind ${VIP}:80\n server s1 10.0.1.1:80\n");
    assert_eq!(config(&found).frontends.len(), 1, "{found:?}");
    let found = of("listen a\n bind *:80\n server s1 ${S1}:80\n");
    assert_refused(&found, "S1 is not set");
}

#[test]
fn inhibit_on_failure_must_apply_to_all_servers() {
    let of = |all: &str, one: &str| {
        let text = format!(
            "virtual_server 10.0.0.100 80 {{\n delay_loop 5\n protocol TCP\n {all}\n real_server 10.0.1.1 80 {{\n {one}\n TCP_CHECK {{\n }}\n }}\n}}\n"
        );
        let name = "keepalived.conf";
        imported(&[], &[InputFile { name, text: &text }])
    };
    let word = "inhibit_on_failure";
    let (one, all, both) = (of("", word), of(word, ""), of(word, word));
    let other = of(word, "inhibit_on_failure off");
    assert_refused(&other, "only for all servers of a service");
    assert!(of("", "alpha").cluster.contains("init_state"));
    assert!(!of("alpha", "alpha no").cluster.contains("init_state"));
    assert_refused(&one, "only for all servers of a service");
    for found in [all, both] {
        assert_eq!(level_of(&found, "only for all servers of a service"), None);
        assert!(
            found.cluster.contains("on_down = \"keep\""),
            "{}",
            found.cluster
        );
    }
}

#[test]
fn an_interval_that_cluster_toml_rejects_is_refused() {
    let found = import_listen("default-server check inter 4294967296s");
    assert_refused(&found, "`inter` has an invalid value");
}

#[test]
fn an_undefined_backend_in_nbsrv_is_named() {
    for rule in [
        "use_backend b if { nbsrv(mian) lt 1 }",
        "use_backend b if { nbsrv(mian) gt 0 }",
        "acl dead nbsrv(mian) eq 0\n use_backend b if dead",
    ] {
        let found = import_routing(&format!(" {rule}\n default_backend a\n"));
        assert_refused(&found, "backend mian in `nbsrv` is not defined");
        assert_eq!(refused(&found).len(), 1, "{found:?}");
    }
}

#[test]
fn stats_users_get_a_free_name_and_a_password_that_suits_their_role() {
    let page = |port: u16, more: &str| {
        format!(
            "listen p{port}\n bind *:{port}\n mode http\n stats auth admin:x\n stats auth eve:x\n{more}"
        )
    };
    let pages = page(81, "") + &page(82, " stats admin if TRUE\n");
    let found = import_routing(&format!(" default_backend a\n{pages}"));
    let expected = [
        "ha-cli user add admin-viewer --role viewer --password",
        "ha-cli user add eve --role viewer --password",
        "ha-cli user add admin-operator --role operator --web --generate",
        "ha-cli user add eve-operator --role operator --web --generate",
    ];
    assert_eq!(found.commands, expected);
}

#[test]
fn timeout_check_limits_only_the_response() {
    for (lines, inter, expected) in [
        (
            "option httpchk\n timeout check 10s",
            "2s",
            (Some(2000), 10_000),
        ),
        (
            "option smtpchk\n timeout check 300",
            "9s",
            (Some(5000), 300),
        ),
        ("option httpchk", "9s", (None, 9000)),
        ("timeout check 10s", "9s", (None, 5000)),
    ] {
        let text =
            format!("listen a\n bind *:80\n {lines}\n server s 10.0.1.1:80 check inter {inter}\n");
        let backend = config(&of(&text)).backends.remove(0);
        let check = backend.servers[0].check.clone().or(backend.check).unwrap();
        let connect = check.connect_timeout.map(|time| time.as_millis());
        assert_eq!((connect, check.timeout.as_millis()), expected, "{lines}");
    }
}
