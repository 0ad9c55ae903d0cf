//! The package as a systemd service on a booted machine.

use std::path::Path;
use std::time::Duration;

use ha_tests::booted::Booted;
use ha_tests::{require_root, wait};

use crate::package::{build, build_as};

const BOUND: Duration = Duration::from_secs(120);
const AGENT_FILE: &str = "/etc/ha-agent/agent.toml";
const CLUSTER_FILE: &str = "/etc/ha-agent/cluster.toml";
const AGENT: &str = "name = \"node-1\"\ndata_dir = \"/var/lib/ha-agent\"\nlisten = \"10.79.0.1:7400\"\ninterface = \"eth0\"\n\
     [[action]]\nname = \"paper\"\ncommand = [\"/bin/sh\", \"-c\", \"cat /etc/ha-agent/paper; test ! -s /etc/ha-agent/paper\"]\n\
     [[action]]\nname = \"restart-printing\"\nservice = \"printing\"\n";
/// A systemd unit that runs the backend server.
const PRINTING: &str = "[Service]\nExecStart=/usr/bin/sleep infinity\n";
const WITH_CHECK: &str = "\n[[backend]]\nname = \"p\"\n[backend.check]\nall = [{ service = \"printing\" }, { command = \"paper\" }]\ninter = \"1s\"\n\
     [[backend.server]]\nname = \"s\"\nnode = \"node-1\"\n";
const CLUSTER: &str = "[[virtual_ip]]\nname = \"v\"\naddress = \"10.79.0.100/24\"\n[[frontend]]\nname = \"f\"\nvirtual_ip = \"v\"\nlisteners = [5022]\nbackend = \"b\"\n\
     [[backend]]\nname = \"b\"\n[[backend.server]]\nname = \"s\"\naddress = \"10.79.0.1\"\nport = 9\n";

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_service_starts_is_killed_is_upgraded_and_goes_with_its_package() {
    require_root!(
        "dpkg",
        "dpkg-deb",
        "dpkg-shlibdeps",
        "strip",
        "unshare",
        "nsenter",
        "pivot_root",
        "systemctl",
        "setpriv",
        "pkaction",
        "rpm",
        "rpmbuild"
    );
    let dir = tempfile::tempdir().expect("a directory");
    let service = match Booted::boot(dir.path()) {
        Ok(machine) => Service { machine },
        Err(why) => {
            return ha_tests::guard::skip(&format!("needs to boot systemd in a namespace: {why}"));
        }
    };
    service.install("1.0.0", dir.path());
    service.found();
    service.has_only_the_units_privileges();
    service.lets_in_root_and_its_group_only();
    service.checks_a_service_and_an_action();
    service.loses_nothing_to_a_cleanup_beside_it();
    service.is_started_again_when_it_is_killed();
    service.is_replaced_by_an_upgrade(dir.path());
    service.is_not_started_again_with_a_wrong_file();
    service.goes_with_its_package();
    service.installs_upgrades_and_erases_the_rpm(dir.path());
}

struct Service {
    machine: Booted,
}

impl Service {
    fn install(&self, version: &str, into: &Path) {
        std::fs::copy(build(version, into), self.machine.path("/opt/ha-agent.deb"))
            .expect("a copy");
        self.machine
            .must(&["dpkg", "--force-depends", "--install", "/opt/ha-agent.deb"]);
    }

    fn property(&self, name: &str) -> String {
        self.machine
            .must(&[
                "systemctl",
                "show",
                "--property",
                name,
                "--value",
                "ha-agent",
            ])
            .trim()
            .to_owned()
    }

    #[track_caller]
    fn shutdown_unit_is(&self, state: &str) {
        wait::until(&format!("the shutdown unit to be {state}"), BOUND, || {
            let found = self
                .machine
                .run(&["systemctl", "is-active", "ha-agent-shutdown"])
                .text();
            (found.trim() == state).then_some(()).ok_or(found)
        });
    }

    /// Leaves the units as they are under 0.6.0, which has no such unit.
    fn stops_the_shutdown_unit_without_a_drain(&self) {
        self.shutdown_unit_is("active");
        self.machine
            .must(&["systemctl", "stop", "ha-agent-shutdown"]);
        let status = self.machine.must(&["ha-cli", "status", "--output", "json"]);
        let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
        assert_eq!(status["nodes"][0]["restarting"], false, "{status}");
    }

    fn holds(&self) {
        wait::until("the service to hold the address", BOUND, || {
            let (status, addresses) = (
                self.property("StatusText"),
                self.machine
                    .must(&["ip", "-4", "address", "show", "dev", "eth0"]),
            );
            if status.starts_with("owns the virtual IP") && addresses.contains("10.79.0.100/") {
                Ok(())
            } else {
                Err(format!("{status}\n{addresses}"))
            }
        });
    }

    fn write(&self, file: &str, text: &str) {
        std::fs::write(self.machine.path(file), text).expect("a file");
    }

    fn found(&self) {
        self.write(AGENT_FILE, AGENT);
        self.write(CLUSTER_FILE, CLUSTER);
        self.machine.must(&[
            "ha-agent",
            "init",
            "--config",
            AGENT_FILE,
            "--cluster",
            CLUSTER_FILE,
        ]);
        self.machine
            .must(&["systemctl", "enable", "--now", "ha-agent"]);
        self.holds();
    }

    /// The agent runs as its own user, and its data is private.
    fn has_only_the_units_privileges(&self) {
        let pid = self.property("MainPID");
        assert_eq!(
            self.machine.must(&["ps", "-o", "user=", "-p", &pid]).trim(),
            "ha-agent"
        );
        let capabilities = self
            .machine
            .must(&["grep", "CapEff", &format!("/proc/{pid}/status")]);
        assert!(
            capabilities.trim().ends_with("0000000000003400"),
            "{capabilities}"
        );
        let open = self.machine.must(&[
            "find",
            "/var/lib/ha-agent",
            "-mindepth",
            "1",
            "-perm",
            "/077",
        ]);
        assert!(open.is_empty(), "others may read {open}");
    }

    /// root and group members find the socket. Other users get a permission hint.
    fn lets_in_root_and_its_group_only(&self) {
        self.machine.must(&["ha-cli", "status"]);
        let group = self
            .machine
            .must(&["getent", "group", "ha-admin"])
            .split(':')
            .nth(2)
            .map(str::to_owned)
            .expect("a number");
        let as_nobody = |groups: &str| {
            self.machine.run(&[
                "setpriv", "--reuid", "65534", "--regid", "65534", groups, "ha-cli", "status",
            ])
        };
        let inside = as_nobody(&format!("--groups={group}"));
        assert_eq!(inside.code, Some(0), "{inside:?}");
        let outside = as_nobody("--clear-groups");
        assert!(
            outside.code == Some(2) && outside.stderr.contains("group ha-admin"),
            "{outside:?}"
        );
    }

    /// Uses D-Bus and a child process from inside the unit's sandbox.
    fn checks_a_service_and_an_action(&self) {
        let paper = "/etc/ha-agent/paper";
        self.write("/etc/systemd/system/printing.service", PRINTING);
        self.write(paper, "");
        self.machine.must(&["systemctl", "daemon-reload"]);
        self.machine.must(&["systemctl", "start", "printing"]);
        let file = "/etc/ha-agent/with-check.toml";
        self.write(file, &format!("{CLUSTER}{WITH_CHECK}"));
        self.machine.must(&["ha-cli", "apply", "--yes", file]);
        self.server_is("UP", "");
        self.machine.must(&["systemctl", "stop", "printing"]);
        self.server_is("DOWN", "printing.service is inactive (dead)");
        self.machine.must(&["systemctl", "start", "printing"]);
        self.server_is("UP", "");
        self.write(paper, "out of paper\n");
        self.server_is("DOWN", "out of paper");
        self.write(paper, "");
        self.server_is("UP", "");
        let events = self.machine.must(&["ha-cli", "events", "--grep", "p/s"]);
        assert!(events.contains("checked from node-1"), "{events}");
        self.controls_the_service_once_permitted();
        self.machine
            .must(&["ha-cli", "apply", "--yes", CLUSTER_FILE]);
    }

    /// The manual's polkit rule lets the agent's user control the service.
    fn controls_the_service_once_permitted(&self) {
        let service = |words: &[&str]| {
            let command = ["ha-cli", "service"].iter().chain(words).copied();
            self.machine.run(&command.collect::<Vec<_>>())
        };
        let pid = || {
            let show = ["systemctl", "show", "--property", "MainPID", "printing"];
            self.machine.must(&show)
        };
        let before = pid();
        let only = service(&["restart", "node-1/printing", "--yes"]);
        assert!(
            only.code == Some(4) && only.stderr.contains("no usable server"),
            "{only:?}"
        );
        let refused = service(&["restart", "node-1/printing", "--yes", "--force"]);
        assert!(refused.code == Some(1) && before == pid(), "{refused:?}");
        let page = include_str!("../../../docs/advanced/actions.md");
        let rule = page.split("```js\n").nth(1).expect("a rule");
        let rule = rule.split("```").next().unwrap_or_default();
        let rule = rule.replace("spoc.service", "printing.service");
        self.write("/etc/polkit-1/rules.d/50-ha-agent.rules", &rule);
        wait::until("the rule to count", BOUND, || {
            let done = service(&["restart", "node-1/printing", "--yes", "--force"]);
            (done.code == Some(0))
                .then_some(())
                .ok_or(format!("{done:?}"))
        });
        assert_ne!(before, pid(), "it was restarted");
        let stopped = service(&["stop", "node-1/printing", "--yes", "--force"]);
        assert_eq!(stopped.code, Some(0), "{stopped:?}");
        self.server_is("DOWN", "printing.service is inactive (dead)");
        let shown = service(&["status"]).text();
        assert!(shown.contains("printing.service is inactive"), "{shown}");
        assert_eq!(service(&["start", "node-1/printing"]).code, Some(0));
        self.server_is("UP", "");
    }

    fn server_is(&self, state: &str, check: &str) {
        wait::until(&format!("the server to be {state}"), BOUND, || {
            let status = self.machine.must(&["ha-cli", "status", "--output", "json"]);
            let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
            let servers = status["servers"].as_array().expect("servers").iter();
            let mut of_it = servers.filter(|s| s["backend"] == "p");
            let server = of_it.next().ok_or("no such server")?;
            let reported = server["check"].as_str().unwrap_or_default();
            if server["status"] == state && reported.contains(check) {
                Ok(())
            } else {
                Err(format!("{} {reported}", server["status"]))
            }
        });
    }

    fn loses_nothing_to_a_cleanup_beside_it(&self) {
        let pid = self.property("MainPID");
        let refused = self
            .machine
            .run(&["ha-agent", "cleanup", "--config", AGENT_FILE]);
        assert!(
            refused
                .stderr
                .contains(&format!("process {pid} (ha-agent, uid"))
                && refused.stderr.contains("manages the virtual IPs"),
            "{refused:?}"
        );
        self.holds();
    }

    fn is_started_again_when_it_is_killed(&self) {
        let pid = self.property("MainPID");
        self.machine.must(&["kill", "-9", &pid]);
        wait::until("another process", BOUND, || {
            if ["0", &pid].contains(&&*self.property("MainPID")) {
                Err(pid.clone())
            } else {
                Ok(())
            }
        });
        self.holds();
    }

    fn is_replaced_by_an_upgrade(&self, packages: &Path) {
        let pid = self.property("MainPID");
        self.machine.must(&[
            "ha-cli",
            "drain",
            "b/s",
            "--force",
            "--reason",
            "told before the upgrade",
        ]);
        self.stops_the_shutdown_unit_without_a_drain();
        self.install("1.0.1", packages);
        self.shutdown_unit_is("active");
        self.holds();
        assert_ne!(self.property("MainPID"), pid);
        assert!(
            self.machine
                .must(&["ha-cli", "events"])
                .contains("told before the upgrade")
        );
    }

    fn is_not_started_again_with_a_wrong_file(&self) {
        self.write(AGENT_FILE, "name = 7\n");
        assert_ne!(
            self.machine.run(&["systemctl", "restart", "ha-agent"]).code,
            Some(0)
        );
        wait::until("the service to have failed", BOUND, || {
            match self.property("ActiveState") {
                state if state == "failed" => Ok(()),
                other => Err(other),
            }
        });
        assert_eq!(self.property("ExecMainStatus"), "8");
        self.write(AGENT_FILE, AGENT);
        self.machine
            .must(&["systemctl", "reset-failed", "ha-agent"]);
        self.machine.must(&["systemctl", "start", "ha-agent"]);
        self.holds();
    }

    /// Continues with the data directory that the Debian package left.
    fn installs_upgrades_and_erases_the_rpm(&self, packages: &Path) {
        let file = "/opt/ha-agent.rpm";
        std::fs::copy(build_as("rpm", "1.0.2", packages), self.machine.path(file)).expect("a copy");
        // The RPM database of a Debian machine is empty, so it satisfies no dependency.
        self.machine.must(&["rpm", "--install", "--nodeps", file]);
        self.write(AGENT_FILE, AGENT);
        self.machine
            .must(&["systemctl", "enable", "--now", "ha-agent"]);
        self.holds();

        // A reinstallation runs the same scriptlets as an upgrade.
        let pid = self.property("MainPID");
        self.stops_the_shutdown_unit_without_a_drain();
        self.machine.must(&["rpm", "--reinstall", "--nodeps", file]);
        self.shutdown_unit_is("active");
        self.holds();
        assert_ne!(self.property("MainPID"), pid);

        self.machine.must(&["rpm", "--erase", "ha-agent"]);
        self.shutdown_unit_is("inactive");
        assert_eq!(self.property("ActiveState"), "inactive");
        assert_eq!(self.machine.must(&["nft", "list", "tables"]), "");
        assert!(!self.machine.path("/usr/bin/ha-agent").exists());
        assert!(self.machine.path(AGENT_FILE).exists());
        assert!(
            self.machine
                .path("/var/lib/ha-agent/identity.json")
                .exists()
        );
    }

    /// A purge leaves only the data.
    fn goes_with_its_package(&self) {
        self.machine.must(&["dpkg", "--remove", "ha-agent"]);
        self.shutdown_unit_is("inactive");
        assert_eq!(
            self.machine
                .run(&["systemctl", "is-active", "ha-agent"])
                .text()
                .trim(),
            "inactive"
        );
        assert!(
            !self
                .machine
                .must(&["ip", "address", "show", "dev", "eth0"])
                .contains("10.79.0.100")
        );
        assert_eq!(self.machine.must(&["nft", "list", "tables"]), "");
        self.machine.must(&["dpkg", "--purge", "ha-agent"]);
        assert!(
            self.machine
                .path("/var/lib/ha-agent/identity.json")
                .exists()
                && !self.machine.path("/etc/ha-agent").exists()
        );
    }
}
