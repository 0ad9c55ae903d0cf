//! Health checks, server defaults and actions.

use super::*;
use ha_core::model::check::{CheckClose, CheckKind, ExchangeStep, HttpCheck, HttpsCheck};
use ha_core::model::{AgentCheck, Check, InitState, SeenBy, ServerName};
use std::time::Duration;

const CHECK: &str = "tcp = 5022, inter = \"5s\", fall = 3, rise = 2";

fn parsed(settings: &str) -> Check {
    let text = GOOD.replace(CHECK, settings);
    let file = parse_cluster("c", &text).unwrap_or_else(|e| panic!("{settings}: {e}"));
    file.config.backends[0].check.clone().unwrap()
}

#[test]
fn each_kind_is_parsed_and_round_trips_through_its_record() {
    let tcp = |port| CheckKind::Tcp {
        port: Some(port),
        close: CheckClose::Rst,
    };
    let service = |name: &str| CheckKind::Service {
        name: name.to_owned(),
    };
    let image_now = "000000011SERVER_PING000000008END_MARK000000013CLOSE_SESSION";
    let step = |send: &[u8], expect: &str| ExchangeStep {
        send: send.to_vec(),
        expect: Some(expect.to_owned()),
        within: 4096,
    };
    let http = HttpCheck {
        port: Some(80),
        ..HttpCheck::default()
    };
    let https = HttpCheck {
        secret: None,
        port: Some(8443),
        tls: Some(HttpsCheck {
            verify: true,
            sni: Some("a.example".to_owned()),
        }),
        method: "HEAD".to_owned(),
        path: "/health".to_owned(),
        host: Some("b.example".to_owned()),
        status: vec![(200, 299), (401, 401)],
        expect: Some("ok".to_owned()),
    };
    let paragon = CheckKind::All(vec![
        tcp(5555),
        CheckKind::Any(vec![tcp(5022), service("terminal-server")]),
        CheckKind::Icmp,
    ]);
    for (settings, kind) in [
        ("tcp = 5022", tcp(5022)),
        (
            &*format!(
                "exchange = 6000, steps = [{{ send = \"{image_now}\", expect = \"SUCCESS\" }}]"
            ),
            CheckKind::Exchange {
                port: Some(6000),
                steps: vec![step(image_now.as_bytes(), "SUCCESS")],
            },
        ),
        (
            "exchange = 25, expect = '^220 '",
            CheckKind::Exchange {
                port: Some(25),
                steps: vec![step(b"", "^220 ")],
            },
        ),
        ("http = 80", CheckKind::Http(http)),
        (
            "https = 8443, method = \"HEAD\", path = \"/health\", host = \"b.example\", status = [\"200-299\", 401], expect = \"ok\", verify = true, sni = \"a.example\"",
            CheckKind::Http(https),
        ),
        (
            "tls = 443, days = 30",
            CheckKind::Tls {
                port: Some(443),
                sni: None,
                days: 30,
            },
        ),
        (
            "udp = 161, send_hex = \"30 0a ff\", expect = \"x\"",
            CheckKind::Udp {
                port: Some(161),
                send: vec![0x30, 0x0a, 0xff],
                expect: Some("x".to_owned()),
            },
        ),
        ("icmp = true", CheckKind::Icmp),
        ("service = \"cups.service\"", service("cups.service")),
        (
            "command = \"look\"",
            CheckKind::Command {
                action: "look".to_owned(),
            },
        ),
        (
            "all = [{ tcp = 5555 }, { any = [{ tcp = 5022 }, { service = \"terminal-server\" }] }, { icmp = true }]",
            paragon,
        ),
    ] {
        let check = parsed(settings);
        assert_eq!(check.kind, kind, "{settings}");
        assert_eq!(CheckKind::from_record(kind.name(), &kind.settings()), kind);
    }
}

#[test]
fn connection_options_are_parsed_and_round_trip_through_their_record() {
    for (settings, options) in [
        ("tcp = 1, send_proxy = 'off'", r#"{ send_proxy = "off" }"#),
        (
            "tls_hello = 1, sni = 'a', send_proxy = 'v2'",
            r#"{ send_proxy = "v2" }"#,
        ),
        (
            "tls = 1, verify = true, verifyhost = 'a.b'",
            r#"{ verify = true, verifyhost = "a.b" }"#,
        ),
        (
            "https = 1, sni = 'a', ca_file = '/ca.pem'",
            r#"{ verify = true, ca_file = "/ca.pem" }"#,
        ),
        (
            r"exchange = 1, expect = 'a', ssl = true, sni = 'b', ca_file = 'C:\ca.cer', verifyhost = false",
            r#"{ ssl = true, sni = "b", verify = true, ca_file = "C:\\ca.cer", verifyhost = false }"#,
        ),
        (
            "all = [{ tcp = 1 }, { any = [{ exchange = 2, expect = 'a', addr = '192.0.2.12' }] }]",
            r#"{ addr = "192.0.2.12" }"#,
        ),
    ] {
        let kind = parsed(settings).kind;
        assert!(kind.settings().contains(options), "{}", kind.settings());
        assert!(
            kind.names().contains("connect-options"),
            "the stored form must name the options"
        );
        assert_eq!(CheckKind::from_record(kind.name(), &kind.settings()), kind);
    }
}

#[test]
fn active_passive_refuses_every_way_to_a_second_server() {
    let parse = |backend: &str, rest: &str| {
        let text = format!(
            "[[backend]]\nname = 'b'\nbalance = 'active-passive'\n{backend}\n\
             [[backend.server]]\nname = 's'\naddress = '10.0.0.1'\nport = 1\n{rest}\n"
        );
        parse_cluster("c", &text)
            .map(drop)
            .map_err(|e| e.to_string())
    };
    assert_eq!(parse("", ""), Ok(()));
    for (backend, rest) in [
        ("persistence = {}", ""),
        ("on_up = 'return'", ""),
        ("", "backup_server = '10.0.0.2:1'"),
        ("", "[[backend.pin]]\nclients = ['10.0.0.9']\nserver = 's'"),
        ("", "[[group]]\nname = 'g'\n[[group.member]]\nbackend = 'b'"),
    ] {
        let found = parse(backend, rest).unwrap_err();
        assert!(
            found.contains("\"active-passive\" together with"),
            "{found}"
        );
    }
}

#[test]
fn check_schedule_and_origin_are_parsed() {
    let check = parsed(
        "tcp = 1, inter = \"1s\", spread = \"20%\", seen_by = \"holder\", addr = \"10.0.0.40\", agent = 8081, agent_inter = \"3s\"",
    );
    assert_eq!(
        (check.spread, check.seen_by, check.addr),
        (20, SeenBy::Owner, Some([10, 0, 0, 40].into()))
    );
    let inter = Duration::from_secs(3);
    assert_eq!(check.agent, Some(AgentCheck { port: 8081, inter }));
}

#[test]
fn servers_inherit_default_server() {
    let text = GOOD.replace(
        "on_down = \"purge\"",
        "on_down = \"purge\"\ndefault_server = { weight = 7, port = 9, maxconn = 3, slowstart = \"30s\", warmup = \"2m\", init_state = \"fully-down\" }\n[[backend.server]]\nname = \"follows\"\naddress = \"10.0.0.9\"\ntrack = \"ts/primary-1\"\n[[backend.server]]\nname = \"own\"\nnode = \"node-2\"\nport = 10\nweight = 2\ncheck = { icmp = true }",
    );
    let config = valid(&text);
    let [follows, own, primary] = &config.backends[0].servers[..] else {
        panic!("{config:?}")
    };
    assert_eq!(
        (follows.weight, follows.port, follows.maxconn),
        (7, Some(9), 3)
    );
    assert_eq!(follows.slowstart, Duration::from_secs(30));
    assert_eq!(follows.warmup, Duration::from_secs(120));
    assert_eq!(follows.init_state, InitState::FullyDown);
    let tracked = ServerName {
        backend: "ts".into(),
        server: "primary-1".into(),
    };
    assert_eq!(follows.track, Some(tracked));
    assert_eq!((own.weight, own.port), (2, Some(10)));
    assert_eq!(own.check.as_ref().map(|c| &c.kind), Some(&CheckKind::Icmp));
    assert_eq!(
        (primary.weight, &primary.check),
        (1, &None),
        "the server overrides the default"
    );
}

#[rustfmt::skip]
pub(super) const BROKEN: &[Broken] = &[
    ("tcp = 5022", "tcp = 0", 16, "backend.check.tcp", "0", "1 to 65535"),
    ("tcp = 5022", "http = 80, tcp = 5022", 16, "backend.check.http", "in addition to tcp", "all = ["),
    ("tcp = 5022", "tcp = 5022, path = \"/\"", 16, "backend.check.path", "tcp checks do not support", "accept close"),
    ("tcp = 5022", "icmp = true, close = \"rst\"", 16, "backend.check.close", "icmp checks do not support", "no options"),
    ("tcp = 5022", "icmp = false", 16, "backend.check.icmp", "false", "remove the key"),
    ("tcp = 5022", "http = 80, path = \"health\"", 16, "backend.check.path", "health", "/health"),
    ("tcp = 5022", "http = 80, path = \"/a b\"", 16, "backend.check.path", "/a b", "without spaces"),
    ("tcp = 5022", "http = 80, method = \"GET / HTTP\"", 16, "backend.check.method", "GET /", "HEAD"),
    ("tcp = 5022", "http = 80, host = \"a\\r\\nb\"", 16, "backend.check.host", "a\\r", "a name"),
    ("tcp = 5022", "http = 80, status = 700", 16, "backend.check.status", "invalid HTTP status", "100 to 599"),
    ("tcp = 5022", "http = 80, status = \"399-200\"", 16, "backend.check.status", "invalid HTTP status", "100 to 599"),
    ("tcp = 5022", "http = 80, status = []", 16, "backend.check.status", "invalid HTTP status", "100 to 599"),
    ("tcp = 5022", "http = 80, verify = true", 16, "backend.check.verify", "http checks do not support", "method"),
    ("tcp = 5022", "http = 80, expect = \"(\"", 16, "backend.check.expect", "unclosed group", "regular expression"),
    ("tcp = 5022", "exchange = 6000", 16, "backend.check.exchange", "nothing to send or expect", "expect = "),
    ("tcp = 5022", "exchange = 6000, steps = []", 16, "backend.check.steps", "0 steps", "1 to 16"),
    ("tcp = 5022", "exchange = 6000, steps = [{}]", 16, "backend.check.steps", "does nothing", "send"),
    ("tcp = 5022", "exchange = 6000, send = \"a\", steps = [{ send = \"b\" }]", 16, "backend.check.steps", "together with", "additional step"),
    ("tcp = 5022", "exchange = 6000, steps = [{ send = \"b\", within = 0, expect = \"c\" }]", 16, "backend.check.within", "0", "1 to 65536"),
    ("tcp = 5022", "exchange = 6000, send = \"a\", send_hex = \"00\"", 16, "backend.check.send_hex", "both `send` and", "keep one"),
    ("tcp = 5022", "exchange = 636, expect = 'a', verify = true", 16, "backend.check.verify", "without TLS", "ssl = true"),
    ("tcp = 5022", "tls = 443, ca_file = 'ca.pem'", 16, "backend.check.ca_file", "ca.pem", "absolute path"),
    ("tcp = 5022", "tls = 443, ca_file = '/ca.pem', verify = false", 16, "backend.check.ca_file", "verify = false", "remove one"),
    ("tcp = 5022", "tls = 443, verifyhost = 'a'", 16, "backend.check.verifyhost", "not verified", "ca_file"),
    ("tcp = 5022", "all = [{ service = 'a', addr = '10.0.0.1' }]", 16, "backend.check.addr", "nested service check", "each network check"),
    ("tcp = 5022", "udp = 161", 16, "backend.check.udp", "nothing to send", "send_hex"),
    ("tcp = 5022", "udp = 161, send_hex = \"abc\"", 16, "backend.check.send_hex", "abc", "two hexadecimal digits"),
    ("tcp = 5022", "service = \"\"", 16, "backend.check.service", "\"\"", "its name"),
    ("tcp = 5022", "command = \"/bin/sh -c x\"", 16, "backend.check.command", "/bin/sh -c", "without spaces"),
    ("tcp = 5022", "all = []", 16, "backend.check.all", "0 checks", "1 to 16"),
    ("tcp = 5022", "all = [{ any = [{ all = [{ tcp = 1 }] }] }]", 16, "backend.check.all", "a third level", "nest only once"),
    ("tcp = 5022", "all = [{ tcp = 1, inter = \"1s\" }]", 16, "backend.check.inter", "inside a nested check", "next to `all`"),
    ("tcp = 5022", "any = [{ agent = 1 }, { tcp = 1 }]", 16, "backend.check.agent", "inside a nested check", "next to `all`"),
    ("tcp = 5022", "all = [{ tcp = 1 }, { http = 80, sni = \"a\" }]", 16, "backend.check.sni", "http checks do not support", "remove it"),
    ("tcp = 5022", "tcp = 5022, agent = 0", 16, "backend.check.agent", "0", "1 to 65535"),
    ("tcp = 5022", "tcp = 5022, agent_inter = \"1s\"", 16, "backend.check.agent_inter", "without `agent`", "agent = PORT"),
    ("tcp = 5022", "tcp = 5022, spread = \"60%\"", 16, "backend.check.spread", "60%", "50%"),
    ("tcp = 5022", "tcp = 5022, spread = \"10\"", 16, "backend.check.spread", "10", "50%"),
    ("tcp = 5022", "tcp = 5022, seen_by = \"me\"", 16, "backend.check.seen_by", "me", "holder"),
    ("tcp = 5022", "service = \"ts\", seen_by = \"holder\"", 16, "backend.check.seen_by", "service ts", "both"),
    ("tcp = 5022", "tcp = 5022, addr = \"db:5432\"", 16, "backend.check.addr", "db:5432", "10.0.0.40"),
    ("name = \"primary-1\"\nnode = \"node-1\"", "name = \"p\"\naddress = \"10.0.0.9\"\ncheck = { service = \"ts\" }", 21, "backend.check", "not on a node", "`node`"),
    ("weight = 1", "track = \"primary-1\"", 21, "backend.server.track", "primary-1", "backend/server"),
    ("weight = 1", "track = \"ts/primary-1\"", 21, "backend.server.track", "in a cycle", "its own check"),
    ("weight = 1", "track = \"ts/other\"", 21, "backend.server.track", "does not exist", "configured server"),
    ("weight = 1", "track = \"a/b\"\ncheck = { tcp = 1 }", 21, "backend.server.track", "together", "keep"),
    ("weight = 1", "init_state = \"sleeping\"", 21, "backend.server.init_state", "sleeping", "fully-down"),
    ("weight = 1", "slowstart = \"often\"", 21, "slowstart", "often", ""),
    ("on_down = \"purge\"", "default_server = { name = \"x\" }", 17, "default_server", "unknown key `name`", "one of"),
];

#[test]
fn the_examples_in_the_manual_are_valid() {
    let page = include_str!("../../../../docs/advanced/custom-checks.md");
    let (mut clusters, mut agents) = (0, 0);
    for text in examples(page) {
        if text.contains("[[action]]") {
            assert_eq!(agent(text).unwrap().actions[0].name, "look");
            agents += 1;
        } else {
            parse_cluster("cluster.toml", text).unwrap_or_else(|e| panic!("{text}: {e}"));
            clusters += 1;
        }
    }
    assert_eq!((clusters, agents), (2, 1));
}

#[test]
fn actions_are_validated() {
    let with = |action: &str| agent(&format!("[[action]]\n{action}"));
    let good = "name = \"look\"\ncommand = [\"/bin/true\"]";
    assert_eq!(
        with(good).unwrap().actions[0].timeout,
        Duration::from_secs(30)
    );
    let rejects = |action: &str, key: &str, remedy: &str| {
        let problems = with(action).expect_err(action);
        assert_eq!(problems.0[0].key, key, "{action}");
        assert_first(&problems, key, "", remedy);
    };
    rejects(&good.replace("look", "a b"), "action.name", "letters");
    for (more, key, remedy) in [
        ("timeout = 0", "action.timeout", "above zero"),
        ("directory = 'x'", "action.directory", "absolute path"),
        (&format!("[[action]]\n{good}"), "action.name", "unique name"),
        ("service = 's'", "action.service", "one of them"),
    ] {
        rejects(&format!("{good}\n{more}"), key, remedy);
    }
    for (lines, key, remedy) in [
        ("command = []", "action.command", "absolute path"),
        ("command = ['true']", "action.command", "absolute path"),
        ("", "action", "service = "),
        (
            "service = 'a b; reboot'",
            "action.service",
            "name of a service",
        ),
        (
            "service = 's'\n[[action]]\nname = 'b'\nservice = 's'",
            "action.service",
            "one action for each service",
        ),
    ] {
        rejects(&format!("name = 'a'\n{lines}"), key, remedy);
    }
}

#[test]
fn a_service_action_names_its_ports() {
    let with = |keys: &str| agent(&format!("[[action]]\nname = 'a'\n{keys}"));
    let config = with("service = 's'\nports = [22, '14-16', 15]").unwrap();
    assert_eq!(config.actions[0].ports, [14, 15, 16, 22]);
    for (keys, remedy) in [
        ("service = 's'\nports = [0]", "1 to 65535"),
        ("service = 's'\nports = ['1-257']", "list only"),
        ("command = ['/bin/true']\nports = [1]", "remove `ports`"),
    ] {
        assert_first(&with(keys).unwrap_err(), "action.ports", "", remedy);
    }
}

#[test]
fn a_service_action_generates_start_stop_and_restart() {
    let text = "[[action]]\nname = \"again\"\nservice = \"spoc\"\ntimeout = \"2m\"";
    let actions = agent(text).unwrap().actions;
    let names: Vec<&str> = actions.iter().map(|a| a.name.as_str()).collect();
    assert_eq!(names, ["again", "spoc:start", "spoc:stop", "spoc:restart"]);
    assert_eq!(actions[0].control, actions[3].control);
    assert!(
        actions
            .iter()
            .all(|a| a.timeout == Duration::from_secs(120))
    );
    let stop = actions[2].control.as_ref().unwrap();
    let command = ha_health_check::service_command(&stop.service, stop.verb).unwrap();
    assert_eq!(command[2..], ["stop", "--", "spoc"]);
}

#[test]
fn service_checks_and_actions_accept_windows_names() {
    for name in ["MSSQL$SQLEXPRESS", "Print Server (x64)", "Überwachung"] {
        let kind = parsed(&format!("service = '{name}'")).kind;
        assert!(matches!(kind, CheckKind::Service { name: found } if found == name));
        let text = format!("[[action]]\nname = 'again'\nservice = '{name}'");
        assert_eq!(
            agent(&text).unwrap().actions[1].name,
            format!("{name}:start")
        );
    }
    for name in [" spoc", "spoc*", "a/b"] {
        assert!(agent(&format!("[[action]]\nname = 'again'\nservice = '{name}'")).is_err());
    }
}

#[test]
fn an_always_check_needs_no_port() {
    let check = parsed(&CHECK.replace("tcp = 5022", "always = \"down\""));
    assert_eq!(check.kind, CheckKind::Always { up: false });
}
