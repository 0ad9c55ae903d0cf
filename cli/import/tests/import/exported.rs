//! HAProxy and import accept exports of what HAProxy lacks, and each difference is stated.

use super::{assert_haproxy_accepts, haproxy_is_installed, import_haproxy, read, refused};
use ha_import::{ActiveServer, ExportResult, export};

const VIP: &str = "[[virtual_ip]]\nname = 'print'\naddress = '10.0.0.100/24'\n";
const ONE: &str = "server = [{ name = 'a', address = '10.0.0.11' }]";

fn service(backend: &str) -> String {
    format!(
        "{VIP}[[frontend]]\nname = 'in'\nvirtual_ip = 'print'\nlisteners = [25]\nbackend = 'pool'\n[[backend]]\nname = 'pool'\n{backend}\n"
    )
}

fn relay(number: u8) -> ActiveServer {
    ActiveServer {
        backend: "pool".to_owned(),
        name: format!("relay-node-{number}"),
        node: format!("node-{number}"),
        address: Some([10, 0, 0, number].into()),
        is_out_of_service: number == 3,
        is_chosen: number == 4,
    }
}

fn round_trip(cluster: &str, active: &[ActiveServer]) -> ExportResult {
    let exported = export(cluster, active).unwrap();
    let text = &exported.haproxy;
    if haproxy_is_installed() {
        assert_haproxy_accepts("export", text);
    }
    let back = import_haproxy("haproxy.cfg", text);
    assert!(refused(&back).is_empty(), "{:?}\n{text}", refused(&back));
    assert_eq!(back.commands, [""; 0]);
    assert_eq!(
        read("back", &back.cluster),
        read("original", cluster),
        "{text}"
    );
    exported
}

fn stated(exported: &ExportResult) -> String {
    Vec::from_iter(exported.differences.iter().map(ToString::to_string)).join("\n")
}

#[test]
#[ignore = "needs haproxy: use tests/run"]
fn label_becomes_a_server_on_each_node() {
    let cluster = service("server = [{ name = 'relay', label = 'mail', port = 25 }]");
    let exported = round_trip(&cluster, &[relay(1), relay(2)]);
    for line in [
        "server relay-node-1 10.0.0.1:25 ",
        "server relay-node-2 10.0.0.2:25 ",
    ] {
        assert!(exported.haproxy.contains(line), "{}", exported.haproxy);
    }
    assert!(exported.unresolved.is_empty() && exported.differences.is_empty());
    let drained = stated(&round_trip(&cluster, &[relay(1), relay(3)]));
    assert!(
        drained.starts_with("backend pool, server relay-node-3: `state`"),
        "{drained}"
    );
    let pair = format!("{cluster}balance = 'active-passive'\ncheck = {{ tcp = 25 }}");
    let moved = stated(&round_trip(&pair, &[relay(1), relay(4)]));
    assert!(
        moved.contains("relay-node-4: `state`: this server is active"),
        "{moved}"
    );
    let unlabelled = export(&cluster, &[]).unwrap();
    assert!(stated(&unlabelled).contains("no node has the label mail"));
    let back = import_haproxy("haproxy.cfg", &unlabelled.haproxy).cluster;
    assert_eq!(read("back", &back), read("original", &cluster));
}

#[test]
#[ignore = "needs haproxy: use tests/run"]
fn checks_that_haproxy_can_run_have_no_difference() {
    for (check, line) in [
        (
            r"exchange = 389, send_hex = '3000', expect = '(?s-u)^\x30.*\x0a\x01\x00'",
            "send-binary 3000\n    tcp-check expect r",
        ),
        (
            "any = [{ tcp = 1 }, { all = [{ tcp = 2 }, { http = 3 }] }]",
            "monitor fail if",
        ),
        (
            "all = [{ tcp = 1 }, { http = 3 }], agent = 4",
            "monitor fail unless",
        ),
        (
            "tcp = 1, interval = '7s', faildetect = 5",
            "fall 5 inter 7s",
        ),
        ("tcp = 1, addr = '2001:db8::1'", "addr [2001:db8::1]"),
        ("tcp = 1, send_proxy = 'v2'", "send-proxy-v2 check"),
        ("always = 'down'", " disabled"),
    ] {
        let exported = round_trip(
            &service(&format!("check = {{ {check} }}\non_down = 'purge'\n{ONE}")),
            &[],
        );
        assert!(exported.haproxy.contains(line), "{}", exported.haproxy);
        assert_eq!(stated(&exported), "");
    }
}

#[test]
#[ignore = "needs haproxy: use tests/run"]
fn differences_name_the_server_and_what_haproxy_does() {
    let tracking = "server = [{ name = 'a', address = '10.0.0.11' }, { name = 'b', address = '10.0.0.12', track = 'pool/a' }]";
    for (cluster, expected) in [
        (
            service(&format!("check = {{ icmp = true }}\n{tracking}")),
            "backend pool, server b: `track`: for the tracked server pool/a, HAProxy cannot run `icmp`, so it only connects to TCP port 25",
        ),
        (
            service(&format!("check = {{ always = 'up' }}\n{tracking}")),
            "server b: `track`: pool/a has no check in HAProxy",
        ),
        (
            service(&format!(
                "check = {{ all = [{{ icmp = true }}, {{ tcp = 1 }}] }}\n{ONE}"
            )),
            "server a: `check`: HAProxy cannot run `icmp`, so it decides by the other parts",
        ),
        (
            service(&format!(
                "check = {{ exchange = 1, expect = '\\w+' }}\n{ONE}"
            )),
            "server a: `check`: `expect` is exact only for ASCII",
        ),
        (
            service(&format!("persistence = {{ expire = '30d' }}\n{ONE}")),
            "until the table is full",
        ),
        (
            service(&format!("persistence = {{ expire = '825d' }}\n{ONE}")),
            "until the table is full",
        ),
        (
            service(ONE).replace("[25]", "['udp/53']"),
            "nothing serves udp/53",
        ),
        (
            format!("{VIP}local_ports = 'all'"),
            "HAProxy serves no clients",
        ),
    ] {
        let exported = round_trip(&cluster, &[]);
        assert!(stated(&exported).contains(expected), "{}", exported.haproxy);
        assert!(exported.haproxy.contains(expected));
    }
}

#[test]
#[ignore = "needs haproxy: use tests/run"]
fn pin_tests_the_server_that_runs_the_check() {
    let cluster = service(
        "check = { tcp = 25 }\npin = [{ clients = '10.1.2.3', server = 'b' }]\nserver = [{ name = 'a', address = '10.0.0.11' }, { name = 'b', address = '10.0.0.12', track = 'pool/a' }]",
    );
    let text = round_trip(&cluster, &[]).haproxy;
    assert!(
        text.contains("reject if { src 10.1.2.3 } !{ srv_is_up(pool/a) }"),
        "{text}"
    );
}

#[test]
#[ignore = "needs haproxy: use tests/run"]
fn unusual_backends_round_trip() {
    let three = "server = [{ name = 'a', address = '10.0.0.11' }, { name = 'b', address = '2001:db8::12' }, { name = 'c', address = '10.0.0.13', track = 'pool/a' }]";
    for keys in [
        "check = { all = [{ tcp = 1 }, { tls = 2 }] }",
        "check = { all = [{ tcp = 1, addr = '2001:db8::1' }, { tcp = 2 }] }",
        "check = { always = 'up', agent = 1 }",
        "check = { udp = 1, send = 'a' }\nobserve = 3\nbalance = 'hash'\nhash = ['src', 'dst']",
        r#"check = { http = 1, path = '/a%20"$b', host = 'a%b', expect = '# "\$' }"#,
        "check = { tcp = 1 }\npersistence = { mask = 0 }\non_up = 'return'\nqueue_timeout = 0",
        "check = { tcp = 1, inter = '24d', fastinter = '1500us', rise = 1000 }\ndefault_server = { weight = 0, slowstart = '24d', maxconn = 4294967295 }\nmaxqueue = 4294967295\nobserve = 4294967295",
    ] {
        round_trip(&service(&format!("{keys}\n{three}")), &[]);
    }
}

#[test]
#[ignore = "needs haproxy: use tests/run"]
fn edits_of_derived_lines_are_refused() {
    let cluster = service(
        "check = { tcp = 25 }\nserver = [{ name = 'a', address = '10.0.0.11' }, { name = 'b', address = '10.0.0.12', check = { http = 80 } }]",
    );
    let text = round_trip(&cluster, &[]).haproxy;
    assert!(text.contains("track pool:check-1/b"), "{text}");
    for (edited, count) in [
        (text.replace("port 80", "port 81"), 1),
        (format!("{text}    server c 10.0.0.13\n"), 1),
        (text.replace("    ", "\t").replace('\n', "\r\n"), 0),
    ] {
        assert_eq!(
            refused(&import_haproxy("haproxy.cfg", &edited)).len(),
            count,
            "{edited}"
        );
    }
    let edited = text.replace(" track ", " ssl track ");
    assert!(!refused(&import_haproxy("haproxy.cfg", &edited)).is_empty());
}

/// A service with a limit and sticky sessions.
fn limited(frontend: &str, persistence: &str) -> String {
    let keys = format!("limit = {{ sessions = 1 }}\n{frontend}\n[[backend]]");
    service(&format!("persistence = {{ {persistence} }}\n{ONE}")).replace("[[backend]]", &keys)
}

#[test]
#[ignore = "needs haproxy: use tests/run"]
fn tables_store_ipv6_clients_of_a_proxy() {
    let text = round_trip(&limited("accept_proxy = '10.0.0.5'", "mask = 24"), &[]).haproxy;
    assert_eq!(text.matches("stick-table type ipv6 ").count(), 2, "{text}");
    for key in ["track-sc0 src,ipmask(32,64)", "stick on src,ipmask(24,"] {
        assert!(text.contains(key), "{text}");
    }
}

#[test]
#[ignore = "needs haproxy: use tests/run"]
fn limit_table_takes_no_name_of_the_user() {
    round_trip(&limited("", "").replace("'pool'", "'in.limit'"), &[]);
    round_trip(&limited("", "table = 'in.limit'"), &[]);
}
