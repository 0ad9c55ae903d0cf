//! In packet mode, the virtual IP admits no client that the servers' firewalls refuse.

use super::*;
use ha_tests::process::own_program;

const CLUSTER: &str = r#"
virtual_ip = [{ name = "print", address = "10.79.0.100/24" }]
frontend = [{ name = "raw", virtual_ip = "print", listeners = [9100], backend = "app" }]
backend = [{ name = "app", server = [{ name = "one", address = "10.79.0.1" }] }]
"#;
const ANSWER: &str = r"answer HTTP/1.0 200 OK\r\nContent-Length: 6\r\n\r\nserved";
const SERVER: &str = "10.79.0.1";
const VIP: &str = "10.79.0.100";
/// The second machine also plays these two PCs.
const INSIDE: &str = "10.79.0.130";
const OUTSIDE: &str = "10.79.0.20";

fn limit_port(node: &Node, network: &str) {
    node.must(&format!(
        "nft 'table inet own {{ chain input {{ type filter hook input priority 0; iif eth0 tcp dport 9100 ip saddr != {network} drop; }}; }}'"
    ));
}

fn request(pc: &Node, from: &str, to: &str) -> Finished {
    pc.shell(&format!(
        "curl -sS -m 2 --interface {from} http://{to}:9100"
    ))
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_pc_that_the_server_refuses_is_refused_at_the_vip() {
    require_root!("nft", "curl");
    let dir = tempfile::tempdir().expect("a directory");
    let Some((nodes, _switch)) = boot_all(&dir, 2) else {
        return;
    };
    let (first, second) = (&nodes[0], &nodes[1]);
    std::fs::copy(
        own_program("patient"),
        first.0.path("/opt/download/patient"),
    )
    .expect("a copy");
    std::fs::write(first.0.path("/run/behaviour"), ANSWER).expect("a file");
    std::fs::write(first.0.path("/opt/download/cluster.toml"), CLUSTER).expect("a file");
    first.must("systemd-run /opt/download/patient 0.0.0.0 9100 /run/behaviour");
    limit_port(first, "10.79.0.128/25");

    let create = "ha-agent setup --cluster /opt/download/cluster.toml --yes";
    // In kernel mode, the rule covers the virtual IP too.
    first.must(&format!("{create} --dry-run"));
    let create = format!("{create} --vip packet");
    first.refuses(&create, "`--allow 10.79.0.128/25`");
    first.must(&format!("{create} --allow 10.79.0.128/25"));
    assert_eq!(first.json(&create)["result"], "unchanged");

    limit_port(second, "10.79.0.192/26");
    let joined = second.shell(&format!("{} --vip none --yes", first.invite().1));
    let warning = "limits port 9100 of frontend raw to 10.79.0.192/26";
    assert!(
        joined.code == Some(0) && joined.stderr.contains(warning),
        "{joined:?}"
    );

    for address in [INSIDE, OUTSIDE] {
        second.must(&format!("ip address add {address}/24 dev eth0"));
    }
    for to in [SERVER, VIP] {
        let reply = wait::until("the PC inside to be served", BOUND, || {
            request(second, INSIDE, to).ok()
        });
        assert_eq!(reply, "served");
        let refused = request(second, OUTSIDE, to);
        assert!(
            refused.code != Some(0) && refused.stdout.is_empty(),
            "{refused:?}"
        );
    }

    let preflight = "ha-agent preflight --cluster /run/cluster.toml";
    first.must("ha-cli config show --output-file /run/cluster.toml");
    let limited = first.shell(preflight).text();
    assert!(limited.contains("ok    allow"), "{limited}");
    first.must("cp /opt/download/cluster.toml /run/cluster.toml");
    let open = first.shell(preflight).text();
    assert!(open.contains("WARN  allow"), "{open}");
}
