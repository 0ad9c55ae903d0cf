//! After a restore, the command of the Rejoin page brings back an old machine and a new one.

use super::*;
use ha_core::control::lineage::FENCED_PREFIX;

const CONFIG: &str = "/etc/ha-agent/agent.toml";
const IDENTITY: &str = "/var/lib/ha-agent/identity.json";
const PASSPHRASE: &str = "HA_PASSPHRASE='correct horse'";
const BACKUP: &str = "/opt/download/site.backup";
const OWN_ACTION: &str = r#"[[action]]\nname = "own"\ncommand = ["/bin/true"]\n"#;
/// The web UI of node-2, which restores the backup.
const WEB_UI: &str = "https://10.79.0.2:8404";

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_command_of_the_rejoin_page_suits_an_old_machine_and_a_new_one() {
    require_root!("curl");
    let dir = tempfile::tempdir().expect("a directory");
    let Some((nodes, _switch)) = boot_all(&dir, 3) else {
        return;
    };
    let old = &nodes[0];
    let restored = &nodes[1];
    let new = &nodes[2];
    let password = lose_and_restore(old, restored, new);
    a_recovery_is_one_problem(restored);
    wait::until("the sign-in", BOUND, || {
        let form = format!("-d name=admin -d password={password}");
        curl(restored, "/sign-in", &form)
    });

    let for_new = command_of_page(restored, "node-3");
    old.refuses(&for_new, "this machine is node-1, not node-3");
    // A running agent creates files of its own, which `refuses` would count as a change.
    let failed = restored.shell(&for_new);
    let is_refused = failed.stderr.contains("this machine is node-2, not node-3");
    assert!(is_refused && failed.code == Some(1), "{failed:?}");
    restored.must("systemctl is-active ha-agent && ! ls -d /var/lib/ha-agent/before-*");
    an_old_machine_rejoins(old, restored);
    a_running_agent_is_stopped_first(old, restored);

    new.must(&format!("{for_new} {ANSWERS}"));
    assert_eq!(new.json(&for_new)["result"], "unchanged");
    wait::until("three members and no recovery", BOUND, || {
        let status = restored.status()?;
        let is_whole = status["nodes"].as_array().is_some_and(|n| n.len() == 3);
        let is_over = of_kind(&status["problems"], "rejoin") == 0;
        (is_whole && is_over)
            .then_some(())
            .ok_or(status.to_string())
    });
    a_member_of_another_cluster_is_kept(new, restored);
}

/// Only `old` is a Management Server, and only it keeps its disk. Returns the admin's password.
fn lose_and_restore(old: &Node, restored: &Node, new: &Node) -> String {
    let created = old.json(&format!(
        "{} {ANSWERS} --set guid=guid-1 --timing wan --web-allow 10.79.0.0/24 --yes",
        from_guide(1)
    ));
    for node in [restored, new] {
        node.must(&format!("{} {ANSWERS} --yes", old.invite().1));
    }
    wait::until("the labels of all nodes", BOUND, || {
        let status = old.status()?;
        let has_all = status["servers"].as_array().is_some_and(|s| s.len() == 6);
        has_all.then_some(()).ok_or(status.to_string())
    });
    old.must(&format!("{PASSPHRASE} ha-cli backup {BACKUP}"));
    std::fs::copy(old.0.path(BACKUP), restored.0.path(BACKUP)).expect("a copy");
    restored.wipe();
    new.wipe();
    old.must(&format!(
        "systemctl stop ha-agent; printf '{OWN_ACTION}' >> {CONFIG}"
    ));
    restored.must(&format!(
        "{PASSPHRASE} ha-agent setup --restore {BACKUP} --profile dispatcher-suite {ANSWERS} --yes"
    ));
    let password = created["web_ui"]["password"].as_str();
    password.expect("a password").to_owned()
}

fn a_recovery_is_one_problem(restored: &Node) {
    wait::until("one problem for a recovery and two hooks", BOUND, || {
        let status = restored.status()?;
        let advisories = status["advisories"].to_string();
        let is_grouped = of_kind(&status["conditions"], "hook-failed") == 2
            && of_kind(&status["problems"], "hook-failed") == 0
            && of_kind(&status["problems"], "advisory") == 0
            && advisories.contains("label management")
            && of_kind(&status["problems"], "rejoin") == 1;
        is_grouped.then_some(()).ok_or(status.to_string())
    });
}

fn an_old_machine_rejoins(old: &Node, restored: &Node) {
    let config = old.must(&format!("cat {CONFIG}"));
    let identity = old.must(&format!("cat {IDENTITY}"));
    let command = command_of_page(restored, "node-1");
    let expired = restored.json("ha-cli token create --replace node-1 --ttl 1s");
    let expired = expired["setup"].as_str().expect("a command");
    wait::until("the token to expire", BOUND, || {
        let plan = old.shell(&format!("{expired} --dry-run"));
        let has_expired = plan.stderr.contains("is expired");
        has_expired.then_some(()).ok_or(format!("{plan:?}"))
    });
    old.refuses(&format!("{expired} --yes"), "is expired");
    old.refuses(&format!("{command} --labels spoc"), "--labels");

    old.must(&command);
    assert_eq!(old.must(&format!("cat {CONFIG}")), config);
    assert_eq!(
        old.must("cat /var/lib/ha-agent/before-*/identity.json"),
        identity
    );
    assert_eq!(old.json(&command)["result"], "unchanged");
    let unused = restored.invite().1 + " --replace --yes";
    assert_eq!(old.json(&unused)["result"], "unchanged");
    old.must("systemctl stop ha-agent");
    old.must(&command);
    assert_eq!(old.must("ls -d /var/lib/ha-agent/before-* | wc -l"), "1\n");
}

/// A fenced agent keeps running, as after a reverted snapshot.
fn a_running_agent_is_stopped_first(old: &Node, restored: &Node) {
    old.must("systemctl stop ha-agent");
    let mut identity: Value =
        serde_json::from_str(&old.must(&format!("cat {IDENTITY}"))).expect("JSON");
    identity["outdated"] = format!("{FENCED_PREFIX}a test says so").into();
    std::fs::write(old.0.path(IDENTITY), identity.to_string()).expect("a file");
    old.must("systemctl start ha-agent");
    wait::until("node-1 to be fenced", BOUND, || {
        let status = restored.status()?;
        let is_fenced = status["nodes"][0]["state"] == "fenced";
        is_fenced.then_some(()).ok_or(status.to_string())
    });
    let command = command_of_page(restored, "node-1");

    // The preflight checks fail if the member cannot connect to this node.
    old.must("nft 'add table ip fault; add chain ip fault in { type filter hook input priority 0; }; add rule ip fault in tcp dport 7400 reject'");
    let failed = old.shell(&command);
    assert!(failed.stderr.contains("were undone"), "{failed:?}");
    old.must(&format!(
        "systemctl is-active ha-agent && grep outdated {IDENTITY} && nft delete table ip fault"
    ));

    old.must(&command);
    old.must(&format!("! grep outdated {IDENTITY}"));
}

/// Two clusters may both have a node-3.
fn a_member_of_another_cluster_is_kept(new: &Node, restored: &Node) {
    new.wipe();
    new.must("ha-agent setup --profile paragon --virtual-ip 10.79.0.101/24 --listen 10.79.0.3:7500 --timing wan --yes");
    wait::until("node-3 to be lost", BOUND, || {
        restored.shell("ha-cli token create --replace node-3").ok()
    });
    let command = command_of_page(restored, "node-3");
    let identity = new.must(&format!("cat {IDENTITY}"));
    for (before, reason) in [
        ("systemctl is-active ha-agent", "is a working member"),
        ("systemctl stop ha-agent", "belongs to another cluster"),
    ] {
        new.must(before);
        let failed = new.shell(&command);
        assert!(failed.stderr.contains(reason), "{failed:?}");
        assert_eq!(new.must(&format!("cat {IDENTITY}")), identity);
    }
}

fn of_kind(list: &Value, kind: &str) -> usize {
    let entries = list.as_array().into_iter().flatten();
    entries.filter(|entry| entry["kind"] == kind).count()
}

fn curl(node: &Node, path: &str, form: &str) -> Result<String, String> {
    let options = format!("-sSfk -m 20 -b /root/cookies -c /root/cookies -H 'Origin: {WEB_UI}'");
    node.shell(&format!("curl {options} {form} '{WEB_UI}{path}'"))
        .ok()
}

/// The page's only command, with the answer to its confirmation.
fn command_of_page(restored: &Node, name: &str) -> String {
    let form = curl(restored, &format!("/join?replace={name}"), "").expect("the form");
    let fields = ["token", "id", "replace"].map(|field| {
        let value = between(&form, &format!("name=\"{field}\" value=\""), "\"");
        format!("--data-urlencode '{field}={value}'")
    });
    let fields = fields.join(" ") + " -d role=server";
    let page = curl(restored, "/join", &fields).expect("the page");
    assert_eq!(page.matches("<pre").count(), 1, "{page}");
    format!("{} --yes", between(&page, "<pre class=\"command\">", "<"))
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let (_, rest) = text.split_once(start).expect(text);
    rest.split_once(end).expect(text).0
}
