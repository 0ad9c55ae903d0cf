//! `ha-agent setup` on booted machines, with the commands of the Dispatcher guide, and behind
//! firewalls.

mod allow;
mod guides;
mod migration;
mod rejoin;
mod repair;
mod replacement;
mod restore;
mod walkthrough;

use std::path::Path;
use std::time::Duration;

use ha_tests::booted::{Booted, Switch};
use ha_tests::cluster::{Timing, agent_program, cli_program};
use ha_tests::process::{Finished, must};
use ha_tests::{guard, require_root, wait};
use serde_json::Value;

const BOUND: Duration = Duration::from_secs(60);
const DISPATCHER_SUITE: &str = include_str!("../../../docs/applications/dispatcher-suite.md");
/// What setup asks for on a terminal.
const ANSWERS: &str =
    "--set install_dir=/opt/paragon --set spoc_service=spoc --set proxy_service=ims-proxy";
const SPOC_CONF: &str = "/opt/paragon/SPOC/conf/modules/spoc.conf";
const FIRST: &str = "serverGUID=guid-1\r\nserverPORT=6010\r\nserverIP=10.79.0.1\r\n";
const ADDED: &str = "serverGUID2=guid-3\r\nserverPORT2=6010\r\nserverIP2=10.79.0.3\r\n";

const PORTS: &str = r#"
virtual_ip = [{ name = "print", address = "10.79.0.100/24", local_ports = [631, "udp/137"] }]
frontend = [{ name = "raw", virtual_ip = "print", listeners = [515, "9100-9102"], backend = "app" }]
backend = [{ name = "app", server = [{ name = "one", address = "10.79.0.50" }] }]
"#;

/// Installs a simulated Paragon. Its user owns the files, and only `modules` is group-writable.
const PARAGON: &str = r#"
set -e
useradd --system paragon
cd /opt && mkdir -p paragon/SPOC/conf/modules paragon/SPOC/ims && cd paragon/SPOC
printf %s "$0" > conf/modules/spoc.conf
echo infrastructureServiceAddresses=10.79.0.1 > ims/application.properties
chown -R paragon:paragon /opt/paragon
chmod -R u=rwX,g=rX,o= /opt/paragon
chmod -R g+w conf/modules
cd /etc/systemd/system
printf '[Service]\nExecStart=/usr/bin/sleep infinity\n' | tee spoc.service > ims-proxy.service
printf '[Socket]\nListenStream=6010\nListenStream=5555\nListenStream=5022\nListenStream=50809\n' > spoc.socket
systemctl daemon-reload
systemctl start spoc.socket spoc ims-proxy
"#;

/// Lists everything that setup may change.
const STATE: &str = r#"
find /etc /usr/local/bin /var/lib /var/log /run /opt/paragon -xdev -path /run/systemd -prune -o \
    \( -path '*/ha-*' -o -path '*-ha-*' -o -path '/opt/*' \) -printf '%p %m %u %g\n' | sort
getent passwd ha-agent; getent group ha-agent ha-admin
systemctl show --property=LoadState,ActiveState,MainPID ha-agent ha-agent-shutdown
"#;

struct Node(Booted);

impl Node {
    fn shell(&self, script: &str) -> Finished {
        let script = format!("PATH=$PATH:/opt/download; {script}");
        self.0.run(&["sh", "-c", &script])
    }

    #[track_caller]
    fn must(&self, script: &str) -> String {
        let done = self.shell(script).ok();
        done.unwrap_or_else(|why| panic!("{script}: {why}"))
    }

    #[track_caller]
    fn json(&self, command: &str) -> Value {
        serde_json::from_str(&self.must(&format!("{command} --output json"))).expect("JSON")
    }

    /// For a poll, because the command fails during an election.
    fn status(&self) -> Result<Value, String> {
        let text = self.shell("ha-cli status --output json").ok()?;
        Ok(serde_json::from_str(&text).expect("JSON"))
    }

    /// Runs a command that must fail for `reason` and leave the machine as it was.
    #[track_caller]
    fn refuses(&self, command: &str, reason: &str) -> Finished {
        let before = self.must(STATE);
        let failed = self.shell(command);
        let is_reported = failed.code == Some(1) && failed.stderr.contains(reason);
        assert!(is_reported, "{failed:?}");
        assert_eq!(self.must(STATE), before, "{failed:?}");
        failed
    }

    /// Leaves a machine on which the agent has never been installed.
    fn wipe(&self) {
        self.must("ha-agent uninstall && rm -rf /etc/ha-agent /var/lib/ha-agent");
    }

    /// Creates a token, and returns it with the command that comes with it.
    fn invite(&self) -> (String, String) {
        let made = self.json("ha-cli token create");
        let text = |key: &str| made[key].as_str().expect("a text").to_owned();
        (text("token"), text("setup"))
    }
}

/// The guide's `setup` command for a node, for the test's network.
fn from_guide(number: u8) -> String {
    let prompt = format!("node-{number}$ ");
    let guide = ha_test_support::manual::section(DISPATCHER_SUITE, "## Setup commands");
    let commands = guide.lines().filter_map(|line| line.strip_prefix(&prompt));
    let mut commands = commands.filter(|command| command.starts_with("ha-agent setup"));
    let command = commands.next().expect("the guide sets up each node");
    command.replace("10.0.0.", "10.79.0.")
}

fn boot(dir: &Path, switch: &Switch, number: u8) -> Result<Node, String> {
    let own = dir.join(number.to_string());
    std::fs::create_dir(&own).expect("a directory");
    let machine = Booted::boot(&own)?;
    switch.connect(&machine, number);
    machine.must(&["hostname", &format!("NODE-{number}.example.org")]);
    machine.must(&["sh", "-c", PARAGON, FIRST]);
    machine.must(&["mkdir", "/opt/download"]);
    for name in ["ha-agent", "ha-cli"] {
        let inside = machine.path(&format!("/opt/download/{name}"));
        std::fs::copy(dir.join(name), inside).expect("a copy");
    }
    Ok(Node(machine))
}

/// Boots machines with the programs in /opt/download. `None` has been reported as a skip.
fn boot_all(dir: &tempfile::TempDir, count: u8) -> Option<(Vec<Node>, Switch)> {
    let programs = [
        "strip",
        "unshare",
        "nsenter",
        "pivot_root",
        "systemctl",
        "pkaction",
        "useradd",
    ];
    if !guard::ready(&programs) {
        return None;
    }
    for (name, program) in [("ha-agent", agent_program()), ("ha-cli", cli_program())] {
        let stripped = dir.path().join(name).display().to_string();
        must(&["strip", "-o", &stripped, &program], "");
    }
    let switch = Switch::start(dir.path());
    let nodes: Result<Vec<Node>, String> =
        (1..=count).map(|n| boot(dir.path(), &switch, n)).collect();
    let skip = |why: &String| guard::skip(&format!("needs to boot systemd in a namespace: {why}"));
    Some((nodes.inspect_err(skip).ok()?, switch))
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn setup_opens_the_needed_ports_in_ufw_and_firewalld() {
    require_root!("ufw", "firewalld");
    let dir = tempfile::tempdir().expect("a directory");
    let Some((nodes, _switch)) = boot_all(&dir, 2) else {
        return;
    };
    let (first, second) = (&nodes[0], &nodes[1]);
    first.must("ufw allow from 10.9.0.0/16 to any port 631 proto tcp && ufw --force enable");
    second.must("systemctl start firewalld");
    std::fs::write(first.0.path("/opt/download/cluster.toml"), PORTS).expect("a file");
    let create = "ha-agent setup --cluster /opt/download/cluster.toml --timing wan";
    let plan = |flag: &str| first.json(&format!("{create} --dry-run {flag}"))["steps"].to_string();
    first.must("ufw deny 515/tcp");
    assert!(plan("").contains("allow 7400/tcp,"), "{}", plan(""));
    first.must("ufw delete deny 515/tcp");
    let step = "allow 515/tcp, 7400/tcp, 9100:9102/tcp, 137/udp in ufw";
    assert!(plan("").contains(step), "{}", plan(""));
    assert!(!plan("--skip-firewall").contains("ufw"));
    assert!(!plan("").contains("web UI"));
    first.refuses(
        &format!("{create} --web-allow 10.79.0.2/24"),
        "the network is 10.79.0.0/24",
    );
    first.refuses(
        &format!("{create} --web-allow 10.79.0.2 --web-port 515"),
        "frontend raw uses",
    );
    let done = first.shell(&format!(
        "{create} --yes --web-allow 10.79.0.0/24 --output json"
    ));
    let result: Value = serde_json::from_slice(&done.stdout).expect(&done.stderr);
    let web = &result["web_ui"];
    let password = web["password"].as_str().unwrap_or_else(|| panic!("{web}"));
    assert_eq!(web["urls"][0], "https://10.79.0.100:8404");
    let search =
        format!("grep -rlF -D skip -e {password} /etc/ha-agent /var/lib/ha-agent /var/log /run");
    assert!(!done.stderr.contains(password) && first.shell(&search).stdout.is_empty());
    let added = first.must("ufw show added");
    assert!(
        added.contains("ufw allow 9100:9102/tcp") && !added.contains("allow 631"),
        "{added}"
    );

    let join = first.invite().1;
    let listed = |scope: &str| second.must(&format!("firewall-cmd {scope} --list-ports"));
    first.must("ufw reject 7400/tcp");
    second.refuses(&format!("{join} --yes"), "all changes were undone");
    assert_eq!([listed(""), listed("--permanent")], ["\n"; 2]);
    first.must("ufw allow 7400/tcp");
    let joined = second.must(&format!("{join} --yes"));
    println!("{joined}");
    assert!(joined.contains("https://10.79.0.2:8404") && !joined.contains("password"));
    for (from, to) in [(second, "10.79.0.100"), (first, "10.79.0.2")] {
        let at = format!("https://{to}:8404");
        let sign_in = format!(
            "cd /root; ha-cli ui ca > ca.crt; curl -sSfi -m 20 --cacert ca.crt -H 'Origin: {at}' -d name=admin -d password={password} {at}/sign-in | grep '^HTTP/1.1 303'"
        );
        wait::until("the first user to sign in", BOUND, || {
            from.shell(&sign_in).ok()
        });
    }
    for node in [first, second] {
        node.must("grep 'promise_ms.*2000' /var/lib/ha-agent/identity.json");
    }
    first.must("ha-cli config show | grep 'timing = .wan.'");
    for scope in ["", "--permanent"] {
        let mut ports: Vec<String> = listed(scope).split_whitespace().map(Into::into).collect();
        ports.sort();
        assert_eq!(
            ports,
            [
                "137/udp",
                "515/tcp",
                "631/tcp",
                "7400/tcp",
                "8404/tcp",
                "9100-9102/tcp"
            ]
        );
    }
    second.must("ha-agent uninstall");
    assert_eq!([listed(""), listed("--permanent")], ["\n"; 2]);
    // A node that 0.3.0 has set up has no record.
    first.must("rm /etc/ha-agent/setup-changes.json && ha-agent uninstall");
    let left = first.must("ufw show added");
    assert!(!left.contains("9100") && left.contains("631"), "{left}");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn three_servers_are_set_up_with_one_command_each() {
    let dir = tempfile::tempdir().expect("a directory");
    let Some((nodes, _switch)) = boot_all(&dir, 3) else {
        return;
    };
    let (first, second, third) = (&nodes[0], &nodes[1], &nodes[2]);
    let create = creates_the_cluster(first);

    // As after the installation of a package.
    second.must("ha-agent install");
    for node in [first, second] {
        wait::until("the shutdown unit to be active", BOUND, || {
            node.shell("systemctl is-active ha-agent-shutdown").ok()
        });
    }
    let (used, line) = first.invite();
    let printed = from_guide(2).replace("TOKEN", &used);
    assert_eq!(line, printed);
    let join = format!("{line} {ANSWERS} --yes");
    assert_eq!(second.json(&join)["vip_owner"], "node-1");

    failures_leave_nothing_behind(first, third, &join);
    let spooler = || first.must("systemctl show --property=MainPID spoc");
    let before = spooler();
    let (token, _) = first.invite();
    let line = from_guide(3).replace("TOKEN", &token);
    third.must(&format!(
        "{line} {ANSWERS} --labels dispatcher,spoc,management --set guid=guid-3 --yes"
    ));
    wait::until("three voters that serve both backends", BOUND, || {
        let status = first.status()?;
        let list = |key: &str| status[key].as_array().cloned().unwrap_or_default();
        let voters = list("nodes").iter().filter(|n| n["voter"] == true).count();
        let is_whole = voters == 3 && list("servers").len() == 6;
        is_whole.then_some(()).ok_or(status.to_string())
    });
    wait::until("the hook to restart the Spooler Controller", BOUND, || {
        let restarted = ![before.as_str(), "MainPID=0\n"].contains(&spooler().as_str());
        restarted
            .then_some(())
            .ok_or_else(|| first.must("ha-cli hooks status; true"))
    });
    assert_eq!(
        first.must(&format!("cat {SPOC_CONF}")),
        format!("{FIRST}{ADDED}")
    );
    assert_eq!(
        first.must(&format!("stat -c '%U %G %a' {SPOC_CONF}")),
        "paragon paragon 660\n"
    );

    for (node, command) in [(first, &create), (second, &join)] {
        let state = || {
            node.must(STATE)
                .lines()
                .filter(|l| !l.starts_with("/opt") && !l.starts_with("/var/lib"))
                .collect::<String>()
        };
        let before = state();
        assert_eq!(node.json(command)["result"], "unchanged");
        assert_eq!(state(), before);
    }
    let other = first.shell(&create.replace("10.79.0.100", "10.79.0.101"));
    assert!(
        other.code == Some(1) && other.stderr.contains("configured differently"),
        "{other:?}"
    );
    let found = third.shell(&format!(
        "grep -rlF -D skip {token} /etc /var/lib/ha-agent /var/log /run"
    ));
    assert_eq!(found.text(), "");
    replacement::a_lost_node_is_replaced(first, third);
    replacement::a_removed_node_is_advised_to_rejoin(first, third);
}

/// Returns the command.
fn creates_the_cluster(first: &Node) -> String {
    first.refuses(&from_guide(1), "--set install_dir=");
    let timing = Timing::default().word();
    let create = format!(
        "{} {ANSWERS} --set guid=guid-1 --timing {timing}",
        from_guide(1)
    );
    first.refuses(&create, "add --yes");
    let before = first.must(STATE);
    let plan = first.json(&format!("{create} --dry-run"));
    assert_eq!(
        (&plan["name"], &plan["listen"]),
        (&"node-1".into(), &"10.79.0.1:7400".into())
    );
    assert_eq!(first.must(STATE), before);
    let create = format!("{create} --yes");
    let done = first.shell(&create);
    println!("{}{}", done.stderr, done.text());
    assert!(done.code == Some(0) && done.text().contains("VIP owner: node-1"));
    create
}

/// `used` joins with a token that another node has used.
fn failures_leave_nothing_behind(first: &Node, third: &Node, used: &str) {
    third.refuses(used, "is used: create another");
    // These run after the node has joined: one fails, and one presses Ctrl+C.
    let directory = "/etc/systemd/system/ha-agent.service.d";
    for (line, reason) in [
        ("ExecStartPre=/bin/false", "the token is used up"),
        (
            "ExecStartPost=+/bin/sh -c \"kill -INT $$(cat /run/setup.pid)\"",
            "interrupted",
        ),
    ] {
        third.must(&format!(
            "mkdir -p {directory}; printf '[Service]\\n%s\\n' '{line}' > {directory}/fault.conf"
        ));
        let join = first.invite().1;
        let failed = third.refuses(
            &format!("echo $$ > /run/setup.pid; exec {join} {ANSWERS} --yes"),
            reason,
        );
        assert!(
            failed.stderr.contains("all changes were undone"),
            "{failed:?}"
        );
        let members = first.must("ha-cli member list");
        assert!(!members.contains("node-3"), "{members}");
    }
    third.must(&format!("rm -r {directory}"));
}
