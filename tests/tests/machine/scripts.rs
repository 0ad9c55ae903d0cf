//! Imported keepalived scripts work under the shipped systemd unit with the manual's drop-in.

use std::fs;
use std::time::Duration;

use ha_tests::booted::Booted;
use ha_tests::cluster::{agent_program, cli_program};
use ha_tests::process::must;
use ha_tests::{require_root, wait};

const BOUND: Duration = Duration::from_secs(30);
const MANUAL: &str = include_str!("../../../docs/advanced/actions.md");
const AGENT: &str =
    "name = \"node-1\"\ndata_dir = \"/var/lib/ha-agent\"\nlisten = \"10.79.0.1:7400\"\n";

/// A service of another user, with a private directory.
const APPLICATION: &str = r"
useradd --system app
cp /usr/bin/sleep /opt/spooler
mkdir -m 700 /opt/app && touch /opt/app/data /tmp/marker && chown -R app /opt/app
cd /etc/systemd/system
printf '[Service]\nUser=app\nExecStart=/opt/spooler infinity\n' > spooler.service
printf '[Service]\nExecStart=/usr/bin/sleep infinity\n' > printing.service
systemctl daemon-reload && systemctl start spooler
sysctl -qw net.ipv4.ip_nonlocal_bind=1
echo 1 > /etc/down
";
const KEEPALIVED: &str = r#"
vrrp_script signal {
    script "killall -0 spooler"
    timeout 10
}
vrrp_script unprivileged {
    script "pidof spooler"
    user nobody
}
vrrp_track_process spooler {
    process spooler
}
track_file down {
    file /etc/down
    weight 0
}
vrrp_instance print {
    interface eth0
    virtual_ipaddress {
        10.79.0.100/24
    }
    track_script {
        signal
        unprivileged
    }
    track_process {
        spooler
    }
    track_file {
        down
    }
    notify "/bin/sh /opt/notify"
}
"#;
/// Logs its state, whether the node has the address, and the errors of the other commands.
const NOTIFY: &str = r#"
exec >> /var/log/failover/states 2>&1
owned=$(ip -o address | grep -c ' 10.79.0.100/')
if [ "$3" = MASTER ]; then systemctl start printing; else systemctl stop printing; fi
cat /opt/app/data /tmp/marker
runuser -u app -- cat /opt/app/data
echo "$3 $owned $(systemctl is-active printing)"
"#;

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn imported_scripts_run_with_the_drop_in_of_the_manual() {
    require_root!(
        "strip",
        "pivot_root",
        "useradd",
        "killall",
        "pgrep",
        "runuser"
    );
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
    let write = |path: &str, text: &str| fs::write(machine.path(path), text).expect(path);
    let wait_for = |command: &str, is_done: &dyn Fn(&str) -> bool| {
        wait::until(command, BOUND, || {
            let text = shell(&format!("{command} 2>&1 || true"));
            let status = || format!("{text}\n{}", shell("ha-cli status 2>&1 || true"));
            is_done(&text).then_some(()).ok_or_else(status)
        });
    };
    for (name, program) in [("ha-agent", agent_program()), ("ha-cli", cli_program())] {
        let stripped = dir.path().join(name);
        must(&["strip", "-o", &stripped.to_string_lossy(), &program], "");
        fs::copy(stripped, machine.path(&format!("/opt/{name}"))).expect("a copy");
    }
    shell(APPLICATION);
    shell("/opt/ha-agent install; mkdir -p /etc/systemd/system/ha-agent.service.d");
    write("/opt/notify", NOTIFY);
    write("/opt/keepalived.conf", KEEPALIVED);
    let report = shell("ha-cli --output=json import --keepalived /opt/keepalived.conf");
    let report: serde_json::Value = serde_json::from_str(&report).expect("JSON");
    let lines = report["agent"].as_array().expect("agent").iter();
    let lines: Vec<&str> = lines.filter_map(|line| line.as_str()).collect();
    write(
        "/etc/ha-agent/agent.toml",
        &(AGENT.to_owned() + &lines.join("\n")),
    );
    write(
        "/opt/cluster.toml",
        report["cluster"].as_str().expect("cluster"),
    );

    let section = ha_test_support::manual::section(MANUAL, "### Scripts");
    let (_, drop_in) = section.split_once("```ini\n").expect("a drop-in");
    let (drop_in, _) = drop_in.split_once("```").expect("its end");
    write(
        "/etc/systemd/system/ha-agent.service.d/scripts.conf",
        drop_in,
    );
    // The agent must start on a machine that lacks the directory of the example.
    shell("systemctl daemon-reload; ha-agent init --cluster /opt/cluster.toml");
    shell("systemctl start ha-agent");
    wait_for("ha-cli status", &|text| text.contains("the required check"));
    shell("mkdir /var/log/failover; systemctl restart ha-agent");

    let mut expected = String::new();
    for (command, state) in [
        ("echo 0 > /etc/down", "MASTER 1 active\n"),
        ("systemctl stop spooler", "FAULT 0 inactive\n"),
        ("systemctl start spooler", "MASTER 1 active\n"),
        ("systemctl stop ha-agent", "STOP 0 inactive\n"),
    ] {
        shell(command);
        expected += state;
        wait_for("cat /var/log/failover/states", &|text| text == expected);
    }
}
