//! Replacing, rejoining and uninstalling a node of the Dispatcher guide.

use super::*;

const APPLICATION: &str =
    "find /opt/paragon /etc/polkit-1/rules.d /etc/systemd/system -printf '%p %m %u %g\\n' | sort";
const BARE: &str = r#"name = "node-3"
data_dir = "/var/lib/ha-agent"
listen = "10.79.0.3:7400"
"#;

/// `third` is a Management Server, which a node is not by default.
pub(super) fn a_lost_node_is_replaced(first: &Node, third: &Node) {
    let alive = first.shell("ha-cli token create --replace node-3");
    assert!(alive.stderr.contains("still running"), "{alive:?}");
    let label_events = || first.must("ha-cli events --grep primary-node-3 | grep -c label");
    let before = label_events();
    third.wipe();
    let invite = || {
        let made = wait::until("node-3 to be lost", BOUND, || {
            first
                .shell("ha-cli token create --replace node-3 --output json")
                .ok()
        });
        let made: Value = serde_json::from_str(&made).expect("JSON");
        let text = |key: &str| made[key].as_str().expect("a command").to_owned();
        (format!("{} {ANSWERS} --yes", text("setup")), text("rejoin"))
    };
    let (setup, rejoin) = invite();
    third.refuses(&setup.replace("node-3", "node-2"), "still running");
    third.refuses(&setup.replace(" --replace", ""), "add --replace");
    std::fs::write(third.0.path("/etc/bare.toml"), BARE).expect("a file");
    let bare = format!("{rejoin} --config /etc/bare.toml --skip-preflight");
    std::fs::write(third.0.path("/etc/rejoin.sh"), bare).expect("a file");
    let on_a_terminal = "script -qec 'sh /etc/rejoin.sh' /dev/null >&2";
    third.refuses(on_a_terminal, "the servers phoenix/primary-node-3");

    let directory = "/etc/systemd/system/ha-agent.service.d";
    third.must(&format!("mkdir {directory}; printf '[Service]\\nExecStartPre=/bin/false\\n' > {directory}/fault.conf"));
    third.refuses(&setup, "the member keeps its labels");
    third.must(&format!("rm -r {directory}"));

    let (setup, _) = invite();
    let plan = third.must(&format!("{setup} 2>&1"));
    println!("{plan}");
    for expected in [
        "replace the lost member node-3",
        "RESTART the service spoc on node-1, node-2",
    ] {
        assert!(plan.contains(expected), "{plan}");
    }
    third.must("grep 'dispatcher.*management.*spoc' /etc/ha-agent/agent.toml && grep guid-3 /etc/ha-agent/agent.toml");
    assert_eq!(third.json(&setup)["result"], "unchanged");
    wait::until("node-3 to report its labels and serve", BOUND, || {
        let status = first.status()?;
        let mut servers = status["servers"].as_array().into_iter().flatten();
        let is_back = status["nodes"][2]["labels_pending"] == false
            && servers.any(|s| s["node"] == "node-3" && s["status"] == "UP");
        is_back.then_some(()).ok_or(status.to_string())
    });
    assert_eq!(label_events(), before, "a server was removed or added");
}

pub(super) fn a_removed_node_is_advised_to_rejoin(first: &Node, third: &Node) {
    wait::until("the removal", BOUND, || {
        first.shell("ha-cli member remove node-3 --yes").ok()
    });
    wait::until("the advice", BOUND, || {
        let status = third.shell("ha-cli status");
        let is_advised = status.stderr.contains("this node must rejoin");
        is_advised.then_some(()).ok_or(format!("{status:?}"))
    });
    let made = first.json("ha-cli token create");
    let rejoin = made["rejoin"].as_str().expect("a command");
    let done = third.must(&format!("systemctl stop ha-agent && {rejoin}"));
    assert!(done.contains("next: systemctl enable --now"), "{done}");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn uninstalling_restores_the_applications_files() {
    let dir = tempfile::tempdir().expect("a directory");
    let Some((nodes, _switch)) = boot_all(&dir, 1) else {
        return;
    };
    let node = &nodes[0];
    node.must("chown -R root:root /opt/paragon/SPOC/ims; chmod g-w /opt/paragon/SPOC/conf/modules");
    let before = node.must(APPLICATION);
    // With another GUID, a hook edits spoc.conf.
    node.must(&format!(
        "{} {ANSWERS} --set guid=new-guid --yes",
        from_guide(1)
    ));
    wait::until("the hook", BOUND, || {
        node.shell(&format!("grep =new {SPOC_CONF}")).ok()
    });
    let granted = node.must(&format!("{APPLICATION} | grep -v before-ha"));
    node.must("ha-agent uninstall");
    node.must(
        "find /opt/paragon -name '*.before-ha' -user root -group root -print -delete | grep .",
    );
    assert_eq!(node.must(APPLICATION), before);

    node.must("ha-agent install && systemctl enable ha-agent");
    assert_eq!(node.must(APPLICATION), granted);

    // A node that 0.3.0 has set up has no record. This is the command of the packages.
    let text =
        node.must("rm /etc/ha-agent/setup-changes.json && ha-agent uninstall --settings-only");
    assert!(
        text.contains("modules writable for group paragon"),
        "{text}"
    );
    node.must("chmod g-w /opt/paragon/SPOC/conf/modules && ha-agent uninstall");
    assert_eq!(node.must(APPLICATION), before);
}
