//! The installation commands of every application guide end with the status OK.

use super::*;
use ha_test_support::manual::section;
use ha_tests::process::own_program;

const PROFILES: &str = include_str!("../../../../docs/reference/profiles.md");
const PAPERCUT: &str = include_str!("../../../../docs/applications/papercut.md");
const HTTP_OK: &str = r"answer HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n";
const HTTP_PASSIVE: &str = r"answer HTTP/1.0 503 Passive\r\nContent-Length: 0\r\n\r\n";

/// The part of the manual that sets the application up behind the proxy.
fn instructions(guide: &str) -> &'static str {
    match guide {
        "Dispatcher Suite" => DISPATCHER_SUITE,
        "Blueprint" => include_str!("../../../../docs/applications/blueprint.md"),
        "ImageNow" => include_str!("../../../../docs/applications/imagenow.md"),
        "PaperCut" => section(PAPERCUT, "## PaperCut behind the proxy"),
        "Windows print servers" => include_str!("../../../../docs/applications/windows-print.md"),
        "Other applications" => include_str!("../../../../docs/applications/other.md"),
        _ => panic!("add the page of the guide {guide}"),
    }
}

/// The ports and the behaviour of the simulated application, and the answers to setup's questions.
fn application(guide: &str, node: usize) -> (&'static [u16], &'static str, String) {
    let (ports, behaviour, answers): (&[u16], _, _) = match (guide, node) {
        ("Dispatcher Suite", 1) => return (&[], "", format!("{ANSWERS} --set guid=guid-1")),
        ("Dispatcher Suite", _) => (&[], "", ANSWERS),
        ("Blueprint", _) => (&[443, 445], "silent", ""),
        ("ImageNow", _) => (&[6000], "answer SUCCESS", ""),
        ("PaperCut", 1) => (&[9191], HTTP_OK, "--set health_key=key-1"),
        ("PaperCut", _) => (&[9191], HTTP_PASSIVE, ""),
        ("Windows print servers", _) => (&[445, 50000], "silent", ""),
        ("Other applications", _) => (&[515], "silent", ""),
        _ => panic!("simulate the application of the guide {guide}"),
    };
    (ports, behaviour, answers.to_owned())
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn every_guide_ends_with_the_status_ok() {
    let dir = tempfile::tempdir().expect("a directory");
    let Some((nodes, _switch)) = boot_all(&dir, 3) else {
        return;
    };
    for node in &nodes {
        std::fs::copy(own_program("patient"), node.0.path("/opt/download/patient"))
            .expect("a copy");
    }
    let links = PROFILES.split("| [").skip(1);
    let mut guides: Vec<&str> = links.filter_map(|rest| rest.split(']').next()).collect();
    guides.dedup();
    assert!(guides.len() >= 6, "{guides:?}");
    for guide in guides {
        let page = instructions(guide);
        let members = &nodes[..follow(guide, page, &nodes)];
        wait::until(&format!("the status OK after {guide}"), BOUND, || {
            is_checked(&nodes[0].status()?)?;
            let check = nodes[0].shell("ha-cli status --check");
            (check.code == Some(0)).then_some(()).ok_or(check.text())
        });
        if guide == "PaperCut" {
            nodes[0].must("ha-cli status | grep 'Server on node-2.*passive'");
            let on_terminal = nodes[0].must("NO_COLOR=1 script -qec 'ha-cli status' /dev/null");
            let fits = on_terminal.lines().all(|line| line.chars().count() <= 120);
            assert!(fits && on_terminal.contains("passive"), "{on_terminal}");
            nodes[1].must("systemctl stop 'application-*'");
            wait::until("a warning of the stopped passive server", BOUND, || {
                nodes[0]
                    .shell("ha-cli status --check | grep 'WARNING.*cannot take over'")
                    .ok()
            });
        }
        if guide == "Other applications" {
            the_cli_follows_a_join(guide, &nodes);
        }
        for node in members.iter().rev() {
            node.wipe();
            node.must("systemctl stop 'application-*'");
        }
    }
    the_vip_finds_the_active_server_without_a_proxy(&nodes);
}

/// The first server is passive, and the third node does not run the application.
fn the_vip_finds_the_active_server_without_a_proxy(nodes: &[Node]) {
    start_application("PaperCut", &nodes[0], 2);
    let answers = start_application("PaperCut", &nodes[1], 1);
    let setup = section(PAPERCUT, "## Setting it up")
        .lines()
        .find_map(|line| line.strip_prefix("node-1$ "))
        .expect("a command")
        .replace("10.0.0.", "10.79.0.");
    nodes[0].must(&format!("{setup} {answers} --yes"));
    for (node, flags, mode) in [(2, "--labels none", "none"), (1, "", "kernel")] {
        let (_, command) = nodes[0].invite();
        assert_eq!(
            nodes[node].json(&format!("{command} {flags} --yes"))["vip_mode"],
            mode
        );
    }
    wait::until("the active server to answer at the VIP", BOUND, || {
        nodes[2].shell("timeout 2 bash -c 'exec 3<>/dev/tcp/10.79.0.100/9191; echo GET >&3; head -1 <&3' | grep 200").ok()?;
        let check = nodes[0].shell("ha-cli status --check");
        (check.code == Some(0)).then_some(()).ok_or(check.text())
    });
}

/// Runs the page's first block of commands. Returns the number of nodes.
fn follow(guide: &str, page: &str, nodes: &[Node]) -> usize {
    let block = page.split("```console\n").nth(1).expect("commands");
    let (mut token, mut members) = (String::new(), 0);
    for line in block.lines().take_while(|line| *line != "```") {
        let (prompt, command) = line.split_once("$ ").expect("a prompt");
        let number: usize = prompt["node-".len()..].parse().expect("a node");
        let node = &nodes[number - 1];
        let command = command
            .replace("10.0.0.", "10.79.0.")
            .replace("TOKEN", token.trim());
        if !command.starts_with("ha-agent setup") {
            token = node.must(&command);
            continue;
        }
        let answers = start_application(guide, node, number);
        let done = node.must(&format!("{command} {answers} --yes"));
        let last = done.trim_end().lines().last();
        assert_eq!(last, Some("  ha-cli ui enable --allow NETWORK"), "{done}");
        members += 1;
    }
    members
}

/// A status is also OK before the nodes have their servers, and before the first checks.
fn is_checked(status: &Value) -> Result<(), String> {
    let list = |of: &Value, key: &str| of[key].as_array().cloned().unwrap_or_default();
    let servers = list(status, "servers");
    let has_server = |node: &Value| servers.iter().any(|s| s["node"] == node["name"]);
    let mut paths = list(status, "meshes")
        .into_iter()
        .flat_map(|m| list(&m, "ways"));
    let is_checked = list(status, "nodes").iter().all(has_server)
        && servers.iter().all(|server| server["check"] != "INI")
        && paths.all(|path| path["heard"] == true);
    is_checked.then_some(()).ok_or(status.to_string())
}

/// Returns the answers to setup's questions.
fn start_application(guide: &str, node: &Node, number: usize) -> String {
    let (ports, behaviour, answers) = application(guide, number);
    std::fs::write(node.0.path("/run/behaviour"), behaviour).expect("a file");
    for port in ports {
        node.must(&format!("systemd-run --collect --unit application-{port} /opt/download/patient 0.0.0.0 {port} /run/behaviour"));
    }
    answers
}

fn the_cli_follows_a_join(guide: &str, nodes: &[Node]) {
    nodes[0].must("(ha-cli token create --wait; echo exit $?) > /run/join.log 2>&1 &");
    let printed = |pattern: &str| {
        let grep = format!("grep '{pattern}' /run/join.log || ! cat /run/join.log >&2");
        wait::until(pattern, BOUND, || nodes[0].shell(&grep).ok())
    };
    let command = printed("ha-agent setup").replace("TOKEN", printed("^ha1-").trim());
    nodes[2].must(&format!("{} --yes", command.trim()));
    printed("app/server-node-3 is DOWN");
    start_application(guide, &nodes[2], 3);
    printed("app/server-node-3 is UP");
    printed("exit 0");
    nodes[2].wipe();
}
