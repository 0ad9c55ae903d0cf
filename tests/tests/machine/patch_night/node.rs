//! A booted machine with the package, and with an application that knows nothing of the agent.

use std::fs;
use std::path::Path;
use std::time::Duration;

use ha_tests::booted::{Booted, Switch};
use ha_tests::process::own_program;
use ha_tests::{assert_timing, wait};
use serde_json::Value;

use super::BOUND;

/// `patch --take-turns` waits for the reboots of two other machines.
const COMMAND_BOUND: Duration = Duration::from_secs(360);
/// The jobs take two seconds, so a shutdown must not come near the drain's shortest limit, 60 s.
const SHUTDOWN_WITHIN: Duration = Duration::from_secs(30);

/// The journal is kept across reboots only if its directory exists.
const INSTALL: &str = "
mkdir -p /var/log/journal
journalctl --flush
dpkg --force-depends --install /opt/ha-agent.deb
rm /opt/ha-agent.deb
systemctl enable application
systemctl start multi-user.target
";

pub struct Node {
    pub number: u8,
    machine: Booted,
}

impl Node {
    pub fn boot(dir: &Path, switch: &Switch, number: u8) -> Result<Node, String> {
        let own = dir.join(number.to_string());
        fs::create_dir(&own).expect("a directory");
        let machine = Booted::boot(&own)?;
        switch.connect(&machine, number);
        machine.disable_host_services();
        Ok(Node { number, machine })
    }

    pub fn install(&self, package: &str) {
        fs::copy(package, self.machine.path("/opt/ha-agent.deb")).expect("a copy");
        fs::copy(
            own_program("sample-server"),
            self.machine.path("/opt/application"),
        )
        .expect("a copy");
        let unit = format!(
            "[Service]\nExecStart=/opt/application node-{} 0.0.0.0 5022 5555\n\
             [Install]\nWantedBy=multi-user.target\n",
            self.number
        );
        self.write("/etc/systemd/system/application.service", &unit);
        self.must(INSTALL);
    }

    pub fn write(&self, file: &str, text: &str) {
        fs::write(self.machine.path(file), text).expect("a file");
    }

    pub fn shell(&self, script: &str) -> Result<String, String> {
        let done = self.machine.run_for(&["sh", "-ec", script], COMMAND_BOUND);
        done.ok()
            .map_err(|why| format!("node-{}: {script}: {why}", self.number))
    }

    #[track_caller]
    pub fn must(&self, script: &str) -> String {
        self.shell(script).unwrap_or_else(|why| panic!("{why}"))
    }

    pub fn cli(&self, words: &str) -> Result<Value, String> {
        let text = self.shell(&format!("ha-cli --output json {words}"))?;
        serde_json::from_str(&text).map_err(|error| format!("{error}: {text}"))
    }

    pub fn reboot(&mut self, switch: &Switch) {
        let number = self.number;
        self.wait_for_shutdown_unit();
        let took = self.machine.reboot();
        println!("node-{number} shut down in {took:.1?}");
        switch.connect(&self.machine, number);
        self.must("systemctl start multi-user.target");
        self.wait_for_shutdown_unit();
        assert_timing!(
            Latency,
            took < SHUTDOWN_WITHIN,
            "node-{number} took {took:?} to shut down"
        );
    }

    fn wait_for_shutdown_unit(&self) {
        wait::until("the shutdown unit to be active", BOUND, || {
            self.shell("systemctl is-active ha-agent-shutdown")
        });
    }

    pub fn assert_clean_journal(&self) {
        for line in self.must("journalctl --merge").lines() {
            let has_failed = line.contains("ha-agent") && line.contains("Failed with result");
            let is_fault =
                has_failed || line.contains("ordering cycle") || line.contains(" panicked at ");
            assert!(!is_fault, "node-{}: {line}", self.number);
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // A cut job also reports Unix time.
            let report = self.shell(
                "set +e; exec 2>&1; systemctl list-jobs; ha-cli status; ha-cli events
                journalctl --merge --no-hostname -o short-unix -n 250 -u 'ha-agent*' -u application",
            );
            eprintln!(
                "--- node-{}:\n{}",
                self.number,
                report.unwrap_or_else(|why| why)
            );
        }
    }
}
