//! `forward = "direct"`.

use crate::{ClusterFile, Problem, direct_line, parse_cluster};
use ha_core::model::ForwardMode;

const PROXIED: &str =
    "[[frontend]]\nname = 'p'\nvirtual_ip = 'v'\nlisteners = [631]\nbackend = 'b'\n";

/// The three arguments are the lines 10, 13 and 17.
fn text(frontend: &str, backend: &str, server: &str) -> String {
    format!(
        "[[virtual_ip]]\nname = 'v'\naddress = '10.0.0.100/24'\n\
         [[frontend]]\nname = 'f'\nvirtual_ip = 'v'\nlisteners = [515]\nbackend = 'b'\nforward = 'direct'\n{frontend}\n\
         [[backend]]\nname = 'b'\n{backend}\n\
         [[backend.server]]\nname = 's1'\nnode = 'node-1'\n{server}\n\
         [[backend.server]]\nname = 's2'\nnode = 'node-2'\n"
    )
}

#[track_caller]
fn valid(text: &str) -> ClusterFile {
    parse_cluster("c", text).expect(text)
}

#[track_caller]
fn only_problem(text: &str) -> Problem {
    let mut problems = parse_cluster("c", text).expect_err(text).0;
    problems.retain(|p| p.found.contains("direct"));
    assert_eq!(problems.len(), 1, "{problems:#?}");
    problems.remove(0)
}

#[test]
fn the_proxy_is_the_default() {
    let direct = text("", "", "");
    let mode = |text: &str| valid(text).config.frontends[0].forward;
    assert_eq!(mode(&direct), ForwardMode::Direct);
    for line in ["", "forward = 'proxy'"] {
        let text = direct.replace("forward = 'direct'", line);
        assert_eq!((mode(&text), direct_line(&text)), (ForwardMode::Proxy, 0));
        assert_eq!(valid(&text).direct_notes, [""; 0]);
    }
    assert_eq!(direct_line(&direct), 9);
    let typo = parse_cluster("c", &direct.replace("'direct'", "'dsr'")).unwrap_err();
    assert_eq!((typo.0[0].line, &*typo.0[0].key), (9, "frontend.forward"));
}

#[test]
fn a_key_that_cannot_work_is_refused_at_its_line() {
    for (line, key, setting) in [
        (10, "frontend.mode", "mode = 'http'"),
        (10, "frontend.accept_proxy", "accept_proxy = '10.0.0.5'"),
        (10, "frontend.maxconn", "maxconn = 5"),
        (10, "frontend.limit.sessions", "limit = { sessions = 5 }"),
        (10, "frontend.limit.rate", "limit = { rate = '5/10s' }"),
        (13, "backend.balance", "balance = 'leastconn'"),
        (13, "backend.balance", "balance = 'first'"),
        (13, "backend.balance", "balance = 'active-passive'"),
        (13, "backend.hash", "hash = 'dst'\nbalance = 'hash'"),
        (
            13,
            "backend.hash",
            "hash = ['src', 'dst']\nbalance = 'hash'",
        ),
        (13, "backend.send_proxy", "send_proxy = 'v2'"),
        (13, "backend.observe", "observe = 3"),
        (13, "backend.maxqueue", "maxqueue = 3"),
        (13, "backend.queue_timeout", "queue_timeout = '3s'"),
        (13, "backend.fullconn", "fullconn = 3"),
        (
            13,
            "backend.server.maxconn",
            "default_server = { maxconn = 3 }",
        ),
        (
            13,
            "backend.server.port",
            "default_server = { port = 9100 }",
        ),
        (17, "backend.server.maxconn", "maxconn = 3"),
        (17, "backend.server.minconn", "minconn = 3"),
        (17, "backend.server.port", "port = 9100"),
        (
            17,
            "backend.server.backup_server",
            "backup_server = '10.0.0.9:9100'",
        ),
    ] {
        let [f, b, s] = [10, 13, 17].map(|at| if at == line { setting } else { "" });
        let text = text(f, b, s);
        let problem = only_problem(&text);
        assert_eq!((problem.line, &*problem.key), (line, key), "{problem}");
        assert!(problem.remedy.ends_with("forward = \"proxy\""), "{problem}");
        valid(&text.replace("'direct'", "'proxy'"));
    }
}

#[test]
fn a_server_port_must_equal_every_listener() {
    let text = text("", "", "port = 515");
    valid(&text.replace("[515]", "[515, 'udp/515']"));
    let problem = only_problem(&text.replace("[515]", "['515-516']"));
    assert!(problem.found.contains("listener 515-516"), "{problem}");
}

#[test]
fn each_server_needs_a_machine_of_its_own() {
    for (first, second, found) in [
        ("node = 'a'", "node = 'a'", "a for both s1 and s2"),
        ("label = 'a'", "label = 'a'", "a for both s1 and s2"),
        ("address = 'fd00::1'", "address = 'fd00:0::1'", "for both"),
        ("address = 'a.example'", "address = 'A.example'", "for both"),
        ("node = 'a'", "address = '127.0.0.1'", "127.0.0.1"),
    ] {
        let text = text("", "", "").replace("node = 'node-1'", first);
        let problem = only_problem(&text.replace("node = 'node-2'", second));
        assert!(
            problem.line == 20 && problem.found.contains(found),
            "{problem}"
        );
    }
}

#[test]
fn a_group_is_refused() {
    let group = "[[group]]\nname = 'g'\n[[group.member]]\nbackend = 'b'\n";
    let text = text("", "", "").replace("backend = 'b'", "backend = 'g'") + group;
    let problem = only_problem(&text);
    assert_eq!((problem.line, &*problem.key), (8, "frontend.backend"));
}

#[test]
fn keys_that_work_or_disable_a_limit_cause_no_note() {
    let frontend = "maxconn = 0\nlimit = { sessions = 0 }\nmode = 'tcp'\ndeny = '10.9.0.0/16'";
    let backend = "balance = 'source'\nsend_proxy = 'off'\npersistence = {}\non_down = 'keep'";
    let server = "maxconn = 0\nweight = 2\nslowstart = '1m'\nbackup_server = '10.0.0.9:515'";
    assert_eq!(
        valid(&text(frontend, backend, server)).direct_notes,
        [""; 0]
    );
}

#[test]
fn ignored_keys_cause_notes() {
    let backend = "retries = 3\npersistence = { mode = 'commit' }";
    let notes = valid(&text("client_timeout = '35m'\nlog = 'tcplog'", backend, "")).direct_notes;
    let expected = [
        "frontend f: direct mode ignores `client_timeout`, `log`,",
        "backend b: in direct mode, balance = \"roundrobin\" acts as \"source\"",
        "backend b: direct mode ignores `retries`,",
        "backend b: in direct mode, persistence.mode",
    ];
    assert_eq!(notes.len(), expected.len(), "{notes:#?}");
    for (note, start) in notes.iter().zip(expected) {
        assert!(note.starts_with(start), "{note}");
    }
}

#[test]
fn a_proxied_frontend_can_share_the_backend() {
    let harmless = "balance = 'source'\nqueue_timeout = '9s'\nretries = 1";
    let notes = valid(&(text("", harmless, "") + PROXIED)).direct_notes;
    assert_eq!(
        notes,
        ["backend b: only its proxied frontends use `retries`"]
    );
    let problem = only_problem(&(text("", "send_proxy = 'v1'", "") + PROXIED));
    assert!(
        problem.remedy.ends_with("a backend of their own"),
        "{problem}"
    );
}

/// Each backend has its own direct frontend.
fn large(backends: usize, servers_each: usize) -> String {
    let mut text = "[[virtual_ip]]\nname = 'v'\naddress = '10.0.0.100/16'\n".to_owned();
    for b in 1..=backends {
        text += &format!(
            "[[frontend]]\nname = 'f{b}'\nvirtual_ip = 'v'\nlisteners = [{}]\nbackend = 'b{b}'\n\
             forward = 'direct'\n[[backend]]\nname = 'b{b}'\n",
            20_000 + b
        );
        for s in 1..=servers_each {
            text += &format!("[[backend.server]]\nname = 's{s}'\naddress = '10.0.1.{s}'\n");
        }
    }
    text
}

#[test]
fn direct_mode_has_lower_limits_than_the_proxy() {
    valid(&large(256, 4));
    for (text, limit) in [
        (large(257, 1), "256 backends"),
        (large(5, 205), "1024 servers"),
    ] {
        assert!(only_problem(&text).found.contains(limit), "{limit}");
        valid(&text.replacen("'direct'", "'proxy'", 1));
    }
}

#[test]
fn more_direct_backends_than_supported_cause_one_warning() {
    let warnings = |text: &str| crate::cluster_warnings("c", text, &crate::NodeNames::default());
    for count in [33, 256] {
        let found = warnings(&large(count, 1));
        assert_eq!(found.len(), 1, "{found:?}");
        let expected = format!("for {count} backends, but with more than 32");
        assert!(found[0].contains(&expected), "{found:?}");
    }
    let proxied = large(33, 1).replacen("'direct'", "'proxy'", 1);
    let shared = large(33, 1).replace("backend = 'b33'", "backend = 'b1'");
    for text in [large(32, 1), proxied, shared] {
        assert_eq!(warnings(&text), [""; 0]);
    }
}
