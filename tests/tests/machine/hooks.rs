//! A hook edits the application's file under the shipped systemd unit, with no added capability.

use std::fs;
use std::time::Duration;

use ha_tests::booted::Booted;
use ha_tests::cluster::{agent_program, cli_program};
use ha_tests::process::must;
use ha_tests::{require_root, wait};

const BOUND: Duration = Duration::from_secs(60);
const FILE: &str = "/opt/my app/app.properties";
const BEFORE: &str = "servers: 10.79.0.9\r\nport=1\r\n";
const AFTER: &str = "servers: 10.79.0.9,10.79.0.1\r\nport=1\r\n";

/// The application owns a group-writable file, whose ACL also lets the user 7 write.
const APPLICATION: &str = r#"
set -e
useradd --system paragon
mkdir '/opt/my app' && cd '/opt/my app'
printf %s "$0" > app.properties
chown -R paragon:paragon . && chmod 770 . && chmod 660 app.properties
python3 -c "import os; os.setxattr('app.properties', 'system.posix_acl_access', bytes.fromhex(
    '02000000 01000600ffffffff 0200060007000000 04000600ffffffff 10000600ffffffff 20000000ffffffff'))"
"#;
const OWNERSHIP: &str = r#"
stat -c '%U %G %a' "$0"
python3 -c "import os, sys; print(os.getxattr(sys.argv[1], 'system.posix_acl_access'))" "$0"
"#;
const AGENT: &str = r#"
name = "node-1"
data_dir = "/var/lib/ha-agent"
listen = "10.79.0.1:7400"
labels = ["app"]
file = [{ name = "app", path = "/opt/my app/app.properties", list = "servers={address}" }]
"#;
const CLUSTER: &str = "\u{feff}hook = [\r
    { name = 'right', of = 'app', label = 'app', file = 'app', wait = 30000 },\r
    { name = 'misspelt', of = 'app', label = 'APP', file = 'app' },\r
]";

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_hook_edits_a_group_writable_file_of_another_owner() {
    require_root!("strip", "pivot_root", "systemd-run", "useradd", "python3");
    let dir = tempfile::tempdir().expect("a directory");
    let machine = match Booted::boot(dir.path()) {
        Ok(machine) => machine,
        Err(why) => {
            return ha_tests::guard::skip(&format!("needs to boot systemd in a namespace: {why}"));
        }
    };
    let shell = |script: &str| {
        machine.must(&["sh", "-ec", &format!("PATH=$PATH:/usr/local/bin; {script}")])
    };
    let write = |path: &str, content: &[u8]| fs::write(machine.path(path), content).expect(path);
    let wait_for_file = || {
        wait::until("the file to list the node", BOUND, || {
            let text = fs::read_to_string(machine.path(FILE)).expect("the file");
            let status = || format!("{text:?}\n{}", shell("ha-cli hooks status || true"));
            (text == AFTER).then_some(()).ok_or_else(status)
        });
    };
    for (name, program) in [("ha-agent", agent_program()), ("ha-cli", cli_program())] {
        let stripped = dir.path().join(name);
        must(&["strip", "-o", &stripped.to_string_lossy(), &program], "");
        fs::copy(stripped, machine.path(&format!("/opt/{name}"))).expect("a copy");
    }
    machine.must(&["sh", "-c", APPLICATION, BEFORE]);
    let ownership = || machine.must(&["sh", "-ec", OWNERSHIP, FILE]);
    let owned = ownership();
    shell("/opt/ha-agent install; mkdir -p /etc/systemd/system/ha-agent.service.d");
    write("/etc/ha-agent/agent.toml", AGENT.as_bytes());
    write("/opt/cluster.toml", CLUSTER.as_bytes());

    let mut drop_in = "[Service]\n".to_owned();
    for (added, verdict, found) in [
        ("", "FAIL", "Permission denied"),
        ("SupplementaryGroups=paragon\n", "FAIL", "ReadWritePaths="),
        (
            "ReadWritePaths=\"/opt/my app\"\n",
            "ok",
            "service can write",
        ),
    ] {
        drop_in += added;
        let path = "/etc/systemd/system/ha-agent.service.d/app.conf";
        write(path, drop_in.as_bytes());
        let printed = shell("systemctl daemon-reload; ha-agent preflight 2>&1 || true");
        let line = printed.lines().find(|line| line.contains(" hooks "));
        let is_right = line.is_some_and(|l| l.starts_with(verdict) && l.contains(found));
        assert!(is_right, "{drop_in}{printed}");
    }

    shell("ha-agent init --cluster /opt/cluster.toml; systemctl start ha-agent");
    wait_for_file();
    assert_eq!(ownership(), owned);
    assert_eq!(shell(&format!("cat '{FILE}.before-ha'")), BEFORE);
    let status = shell("ha-cli hooks status");
    let unknown = "no node has the label APP (known labels: app)";
    assert!(status.contains(unknown), "{status}");
    for command in ["diff", "apply --yes"] {
        let printed = shell(&format!("ha-cli {command} /opt/cluster.toml"));
        for warning in [":2: wait: found 30000 without", ":3: label: found \"APP\""] {
            assert!(printed.contains(warning), "{printed}");
        }
    }

    // The state after a power failure during a write that shortens the list.
    shell("systemctl stop ha-agent");
    let length = (AFTER.len() as u64).to_be_bytes();
    let undo = [&length[..], AFTER.as_bytes(), BEFORE.as_bytes()].concat();
    write("/var/lib/ha-agent/hook-app.undo", &undo);
    write(FILE, [BEFORE, &AFTER[BEFORE.len()..]].concat().as_bytes());
    shell("systemctl start ha-agent");
    wait_for_file();
    assert_eq!(ownership(), owned);
}
