//! The white paper's `haproxy.cfg` becomes the guide's site, by a script that can be repeated.

use super::*;
use ha_core::model::ClusterConfig;
use ha_tests::process::own_program;

const HAPROXY: &str = include_str!("../../../../cli/import/fixtures/whole/white-paper.cfg");
const IMPORT: &str = "ha-cli import --haproxy haproxy.cfg --virtual-ip 10.79.0.100/24 --node node-1=10.79.0.1 --node node-2=10.79.0.2 --node node-3=10.79.0.3 --output-file cluster.toml";
const AGENT_TOML: &str = "/etc/ha-agent/agent.toml";
const SIGN_IN: &str = "timeout 2 bash -c 'exec 3<>/dev/tcp/10.79.0.100/5012; echo card >&3; head -1 <&3' | grep welcome";

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_white_papers_haproxy_becomes_the_guides_site() {
    let dir = tempfile::tempdir().expect("a directory");
    let Some((mut nodes, _switch)) = boot_all(&dir, 4) else {
        return;
    };
    let device = nodes.pop().expect("four machines");
    let first = &nodes[0];
    let haproxy = HAPROXY.replace("10.0.0.", "10.79.0.");
    std::fs::write(first.0.path("/opt/download/haproxy.cfg"), haproxy).expect("a file");
    let guide = first.json(&format!(
        "{} {ANSWERS} --set guid=guid-1 --dry-run",
        from_guide(1)
    ));

    let setup = import(first);
    first.refuses(
        &format!("{} --yes", setup.replace("guid-1", "y")),
        "use a GUID",
    );
    // The Enter key takes the proposed quorum policy, and `y` confirms the plan.
    std::fs::write(first.0.path("/run/setup.sh"), &setup).expect("a file");
    let on_a_terminal = r"printf '\ny\n' | script -qec 'sh /run/setup.sh' /dev/null";
    let dialogue = first.must(on_a_terminal);
    assert!(
        dialogue.contains("all the others fail? [Y/n]"),
        "{dialogue}"
    );
    equals_the_guides_site(first, &guide);
    let mut joins = Vec::new();
    for node in &nodes[1..] {
        let join = format!("{} {ANSWERS} --yes", first.invite().1);
        node.must(&join);
        joins.push(join);
    }
    wait::until("the hooks to know every node", BOUND, || {
        hooks_are_current(first)
    });

    let before = Vec::from_iter(nodes.iter().map(lasting_state));
    assert_eq!(import(first), setup);
    assert_eq!(first.json(&format!("{setup} --yes"))["result"], "unchanged");
    let old = first.shell("ha-cli apply /opt/download/cluster.toml --yes");
    assert_eq!(old.code, Some(4), "{old:?}");
    assert!(old.stderr.contains("on_quorum_loss"), "{old:?}");
    first.must("ha-cli config show --output-file /opt/download/cluster.toml");
    assert_eq!(first.json(&format!("{setup} --yes"))["result"], "unchanged");
    for (node, join) in nodes[1..].iter().zip(&joins) {
        assert_eq!(node.json(join)["result"], "unchanged");
    }
    for node in &nodes {
        let without_token = "ha-agent setup --join 10.79.0.2:7400 --yes";
        assert_eq!(node.json(without_token)["result"], "unchanged");
    }
    assert_eq!(Vec::from_iter(nodes.iter().map(lasting_state)), before);

    the_last_server_serves(nodes, &device);
}

/// Follows the report's offer, and returns the setup command that import then prints.
fn import(node: &Node) -> String {
    let printed = |command: &str, program: &str| {
        let report = node.must(&format!("cd /opt/download; {command} 2>&1"));
        let mut lines = report.lines().map(str::trim);
        let line = lines.find(|line| line.starts_with(program));
        line.expect(&report).to_owned()
    };
    let with_profile = printed(IMPORT, "ha-cli import");
    let setup = printed(&with_profile, "ha-agent setup");
    format!("cd /opt/download; {setup} {ANSWERS} --set guid=guid-1 --web-allow none")
}

/// `guide` is the plan of the guide's command.
fn equals_the_guides_site(node: &Node, guide: &Value) {
    let site = parsed(&node.must("ha-cli config show"));
    // The backends keep the names that they have in HAProxy.
    let text = guide["cluster_toml"].as_str().expect("a text");
    let text = text.replace("\"terminal-servers\"", "\"auth\"");
    let expected = parsed(&text.replace("\"phoenix\"", "\"best\""));
    assert_eq!(site.on_quorum_loss, expected.on_quorum_loss);
    assert_eq!(site.backends, expected.backends);
    assert_eq!(site.hooks, expected.hooks);
    assert_eq!(site.meshes, expected.meshes);

    let mut files = guide["files"].as_array().into_iter().flatten();
    let planned = files.find(|file| file["path"] == AGENT_TOML);
    let planned = planned.and_then(|file| file["text"].as_str());
    // The first line names the source of the configuration.
    let (_, planned) = planned
        .and_then(|text| text.split_once('\n'))
        .expect("a file");
    assert_eq!(node.must(&format!("tail -n +2 {AGENT_TOML}")), planned);
}

fn parsed(text: &str) -> ClusterConfig {
    let file = ha_config::parse_cluster("cluster.toml", text);
    file.expect("a valid configuration").config
}

fn hooks_are_current(node: &Node) -> Result<(), String> {
    let text = node.shell("ha-cli hooks status --output json").ok()?;
    let hooks: Vec<Value> = serde_json::from_str(&text).expect("JSON");
    let nodes = hooks.iter().filter_map(|hook| hook["nodes"].as_array());
    let current = nodes
        .flatten()
        .filter(|node| node["heard"] == true && node["differs"] == "" && node["trouble"] == "");
    (current.count() == 6).then_some(()).ok_or(text)
}

/// The agent's process, its settings and the cluster's.
fn lasting_state(node: &Node) -> String {
    node.must(&format!(
        "systemctl show --property=MainPID ha-agent && cat {AGENT_TOML} && ha-cli config show"
    ))
}

fn the_last_server_serves(mut nodes: Vec<Node>, device: &Node) {
    let last = nodes.pop().expect("three nodes");
    std::fs::copy(own_program("patient"), last.0.path("/opt/download/patient")).expect("a copy");
    std::fs::write(last.0.path("/run/behaviour"), r"answer welcome\n").expect("a file");
    last.must("systemd-run /opt/download/patient 0.0.0.0 5012 /run/behaviour");
    wait::until("three voters and six working servers", BOUND, || {
        let status = last.status()?;
        let list = |key: &str| status[key].as_array().cloned().unwrap_or_default();
        let voters = list("nodes").iter().filter(|n| n["voter"] == true).count();
        let working = list("servers")
            .iter()
            .filter(|s| s["status"] == "UP")
            .count();
        (voters == 3 && working == 6)
            .then_some(())
            .ok_or(status.to_string())
    });
    // The other two machines lose power.
    drop(nodes);
    wait::until("the last server to serve", BOUND, || {
        device.shell(SIGN_IN).ok()
    });
}
