//! The demo's output, exit codes and cleanup, with a fake `ha-agent`, and what the printers of its
//! site experience with the real one.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use ha_test_support::turn::{Taken, Turn};
use serde_json::Value;

use crate::common::{CliOutput, command, read, run, signal};
use crate::fake_agent;

/// The script from [`DemoFixture::new`] re-executes this binary.
#[test]
#[ignore = "runs as the fake agent of the other tests in this module"]
fn acts_as_an_agent_when_asked() {
    let args = std::env::var("HA_FAKE_ARGS").expect("the script sets HA_FAKE_ARGS");
    let args: Vec<String> = args.lines().map(String::from).collect();
    fake_agent::act(&args, &std::env::var("HA_FAKE_FAULT").unwrap_or_default());
}

#[test]
fn once_shows_one_failover_and_ends_with_0() {
    let fixture = DemoFixture::new("");
    let ran = fixture.run(&["--once", "--steady", "300ms"]);
    ran.assert_success(&[
        "SIGKILL to node-1",
        "took over; downtime for the client",
        "server before alpha, after alpha",
        "1 failover",
    ]);
    ran.assert_out(&["run separately from the agents"]);
    assert!(
        !ran.out.contains('\x1b'),
        "plain lines where there is no terminal"
    );
    fixture.assert_nothing_left();
}

#[test]
fn json_output_has_one_line_per_phase() {
    let fixture = DemoFixture::new("");
    let ran = fixture.run(&["--once", "--steady", "300ms", "--output", "json"]);
    ran.assert_code(0);
    let lines: Vec<Value> = ran
        .out
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let phases: Vec<&str> = lines
        .iter()
        .filter_map(|line| line["phase"].as_str())
        .collect();
    assert_eq!(
        phases,
        [
            "start", "servers", "ready", "steady", "kill", "takeover", "end"
        ]
    );
    assert_eq!(lines[5]["killed"], "node-1");
    assert_eq!(lines[5]["kept_server"], true);
    assert!(lines[5]["gap_ms"].as_u64().unwrap() < 60_000);
}

#[test]
fn the_demo_runs_until_ctrl_c_and_cleans_up() {
    let fixture = DemoFixture::new("");
    let child = fixture.command(&["--steady", "200ms"]).spawn().unwrap();
    let dir = fixture.wait_for(|dir| {
        std::fs::read_to_string(dir.join("node-1.log"))
            .unwrap_or_default()
            .len()
            > 1
            && std::fs::read_to_string(dir.join("leader")).is_ok_and(|name| name != "node-1")
    });
    // The killed node rejoins, and the demo then kills the next leader.
    let second = std::fs::read_to_string(dir.join("leader")).unwrap();
    fixture.wait_for(|dir| {
        std::fs::read_to_string(dir.join("leader")).is_ok_and(|name| name != second)
    });
    signal(&child, libc::SIGINT);
    let ran = read(child.wait_with_output().unwrap());
    ran.assert_success(&["node-1 is back after", "failover"]);
    fixture.assert_nothing_left();
}

#[test]
fn ctrl_c_before_the_first_failover_is_5_and_leaves_nothing() {
    let fixture = DemoFixture::new("");
    let child = fixture
        .command(&["--once", "--steady", "10m"])
        .spawn()
        .unwrap();
    fixture.wait_for(|dir| dir.join("leader").exists());
    signal(&child, libc::SIGTERM);
    let ran = read(child.wait_with_output().unwrap());
    ran.assert_code(5);
    fixture.assert_nothing_left();
}

#[test]
fn even_sigkill_leaves_no_agent() {
    let fixture = DemoFixture::new("");
    let mut child = fixture.command(&["--steady", "10m"]).spawn().unwrap();
    fixture.wait_for(|dir| dir.join("node-3.pid").exists());
    child.kill().unwrap();
    child.wait().unwrap();
    for _ in 0..6_000 {
        if fixture.processes().is_empty() {
            return;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    panic!("still there: {:?}", fixture.processes());
}

#[test]
fn a_client_that_changes_its_server_fails_the_demo() {
    let fixture = DemoFixture::new("changes server");
    let ran = fixture.run(&["--once", "--steady", "300ms"]);
    ran.assert_failure(1, &["moved from alpha to beta although alpha was usable"]);
    fixture.assert_nothing_left();
}

#[test]
fn an_agent_that_fails_is_quoted_and_nothing_is_left() {
    for (fault, what, words) in [
        (
            "init fails",
            "`ha-agent init` of node-1 failed",
            "cluster.toml:3: nobody likes this",
        ),
        (
            "run ends",
            "`ha-agent run` of node-1 exited unexpectedly",
            "the disk is on fire",
        ),
    ] {
        assert!(fake_agent::FAULTS.contains(&fault));
        let fixture = DemoFixture::new(fault);
        let ran = fixture.run(&["--once"]);
        ran.assert_failure(1, &[what, words]);
        fixture.assert_nothing_left();
    }
}

#[test]
fn missing_agent_is_reported_before_anything_starts() {
    let fixture = DemoFixture::new("");
    let mut command = command("127.0.0.1:1");
    command.env("TMPDIR", fixture.tmp.path()).args([
        "demo",
        "--once",
        "--agent",
        "/nowhere/ha-agent",
    ]);
    let ran = read(command.output().unwrap());
    assert!(
        ran.code == 2 && ran.err.contains("/nowhere/ha-agent") && ran.out.is_empty(),
        "{ran:?}"
    );
    fixture.assert_nothing_left();
}

#[test]
#[ignore = "needs ha-agent: use tests/run"]
fn printers_leave_a_hung_server_and_can_use_it_after_its_restart() {
    let site = Site::start();
    site.press("node-2/hang-sign-in");
    site.press("node-2/hang-sign-in");
    site.wait_for("a printer without an answer", |state| waiting(state) > 0);
    let state = site.wait_for("the printers to move", |state| {
        printers_on(state, "node-2") == 0 && waiting(state) == 0
    });
    assert_eq!(total(&state, "repeated"), 4, "only its own printers fail");
    let status = site.status();
    assert!(
        status.contains("accepts connections, but does not answer"),
        "{status}"
    );

    site.press("node-2/restart-sign-in");
    site.wait_for("the restart", |state| {
        state["servers"][1]["sign_in"] == "running"
    });
    site.wait_for("the server to be usable", |_| {
        site.cli(&["status", "--check"]).code == 0
    });
    site.cli(&["rebalance", "--idle", "1s", "--yes"])
        .assert_code(0);
    let state = site.wait_for("a printer to return", |state| {
        printers_on(state, "node-2") > 0
    });
    assert_eq!(total(&state, "repeated"), 4);
}

#[test]
#[ignore = "needs ha-agent: use tests/run"]
fn a_reboot_of_the_vip_owner_or_another_server_cuts_no_job() {
    let site = Site::start();
    for (index, node) in [(0, "node-1"), (2, "node-3")] {
        site.press(&format!("{node}/reboot"));
        site.press(&format!("{node}/reboot"));
        site.wait_for_power(index, "booting");
        let status = site.status();
        assert!(status.to_lowercase().contains("restarting"), "{status}");
        site.wait_for("the printers to move", |state| {
            printers_on(state, node) == 0
        });
        site.wait_for_power(index, "on");
        site.wait_for("the machine to return", |_| {
            site.cli(&["status", "--check"]).code == 0
        });
        assert_eq!(total(&site.state(), "repeated"), 0, "after {node}");
    }
}

#[test]
#[ignore = "needs ha-agent: use tests/run"]
fn a_power_cut_ends_a_reboot_and_ctrl_c_during_one_leaves_nothing() {
    let mut site = Site::start();
    site.press("node-3/hang-sign-in");
    site.press("node-3/reboot");
    site.wait_for_power(2, "shutting-down");
    site.press("node-3/power-off");
    site.wait_for_power(2, "off");

    // The site has no quorum until this server is back.
    site.press("node-2/reboot");
    site.wait_for_power(1, "booting");
    let state = site.wait_for_power(1, "on");
    let printed = total(&state, "printed");
    let state = site.wait_for("printing to resume", |state| {
        total(state, "printed") > printed && waiting(state) == 0
    });
    assert_eq!(state["servers"][2]["power"], "off");

    site.press("node-3/power-on");
    let state = site.wait_for_power(2, "on");
    assert_eq!(state["servers"][2]["sign_in"], "running");

    site.press("node-1/reboot");
    site.wait_for_power(0, "shutting-down");
    signal(&site.demo, libc::SIGINT);
    assert!(site.demo.wait().unwrap().success());
    site.fixture.assert_nothing_left();
}

fn printers(state: &Value) -> impl Iterator<Item = &Value> {
    state["printers"].as_array().unwrap().iter()
}

fn printers_on(state: &Value, node: &str) -> usize {
    printers(state).filter(|one| one["server"] == node).count()
}

fn waiting(state: &Value) -> usize {
    printers(state)
        .filter(|one| one["is_waiting"] == true)
        .count()
}

fn total(state: &Value, key: &str) -> u64 {
    printers(state).map(|one| one[key].as_u64().unwrap()).sum()
}

/// The print site with real agents, operated through the requests of its panel.
struct Site {
    demo: Child,
    /// The demo ends if its output is closed.
    _output: BufReader<ChildStdout>,
    host: String,
    cookie: String,
    addresses: String,
    fixture: DemoFixture,
    _turn: Taken,
}

impl Site {
    /// Returns when the printers are printing, four on each server.
    fn start() -> Site {
        let turn = Turn::BesideOthers.take();
        let fixture = DemoFixture::new("");
        let agent = Path::new(env!("CARGO_BIN_EXE_ha-cli")).with_file_name("ha-agent");
        let script = fixture.bin.path().join("ha-agent");
        std::fs::remove_file(&script).unwrap();
        std::os::unix::fs::symlink(agent, script).unwrap();
        let mut command = fixture.command(&["--site", "--output", "json"]);
        let mut demo = command.stderr(Stdio::inherit()).spawn().unwrap();
        let mut output = BufReader::new(demo.stdout.take().unwrap());
        let open = (&mut output)
            .lines()
            .map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap())
            .find(|line| line["phase"] == "open")
            .expect("the demo starts");
        let link = open["url"].as_str().unwrap().trim_start_matches("http://");
        let (host, path) = link.split_once('/').unwrap();
        let addresses: Vec<String> = serde_json::from_value(open["addresses"].clone()).unwrap();
        let mut site = Site {
            demo,
            _output: output,
            host: host.to_owned(),
            cookie: String::new(),
            addresses: addresses.join(","),
            fixture,
            _turn: turn,
        };
        let reply = site.request("GET", path);
        let (_, cookie) = reply.split_once("set-cookie: ").expect(&reply);
        site.cookie = cookie.split(';').next().unwrap().to_owned();
        site.wait_for("the first jobs", |state| {
            printers_on(state, "node-2") == 4 && total(state, "printed") > 0
        });
        site
    }

    fn request(&self, method: &str, path: &str) -> String {
        let Site { host, cookie, .. } = self;
        let request = format!(
            "{method} /{path} HTTP/1.1\r\nHost: {host}\r\nOrigin: http://{host}\r\nCookie: {cookie}\r\nConnection: close\r\n\r\n"
        );
        let mut stream = TcpStream::connect(host).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        let mut reply = String::new();
        stream.read_to_string(&mut reply).unwrap();
        reply
    }

    fn press(&self, button: &str) {
        let reply = self.request("POST", &format!("demo/{button}"));
        assert!(reply.starts_with("HTTP/1.1 202"), "{reply}");
    }

    fn state(&self) -> Value {
        let reply = self.request("GET", "demo/state");
        let (_, body) = reply.split_once("\r\n\r\n").expect(&reply);
        serde_json::from_str(body).expect(&reply)
    }

    fn cli(&self, args: &[&str]) -> CliOutput {
        run(&self.addresses, args)
    }

    fn status(&self) -> String {
        self.cli(&["status"]).out
    }

    /// Waits for at least a minute until `done` is true for the panel's state, and returns it.
    #[track_caller]
    fn wait_for(&self, what: &str, done: impl Fn(&Value) -> bool) -> Value {
        for _ in 0..600 {
            let state = self.state();
            if done(&state) {
                return state;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        panic!(
            "timed out waiting for {what}: {}\n{}",
            self.state(),
            self.status()
        );
    }

    #[track_caller]
    fn wait_for_power(&self, index: usize, power: &str) -> Value {
        self.wait_for(power, |state| state["servers"][index]["power"] == power)
    }
}

impl Drop for Site {
    /// The agents die with the demo.
    fn drop(&mut self) {
        let _ = self.demo.kill();
        let _ = self.demo.wait();
    }
}

/// A temporary directory for the demo, and another with the script that replaces `ha-agent`.
struct DemoFixture {
    tmp: tempfile::TempDir,
    bin: tempfile::TempDir,
    fault: String,
}

impl DemoFixture {
    fn new(fault: &str) -> DemoFixture {
        let bin = tempfile::tempdir().unwrap();
        let path = bin.path().join("ha-agent");
        let script = "#!/bin/sh\nHA_FAKE_ARGS=$(printf '%s\\n' \"$@\")\nexport HA_FAKE_ARGS\nexec \"$HA_FAKE_BINARY\" --ignored --exact demo::acts_as_an_agent_when_asked --nocapture\n";
        std::fs::write(&path, script).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
        DemoFixture {
            tmp: tempfile::tempdir().unwrap(),
            bin,
            fault: fault.into(),
        }
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = command("127.0.0.1:1");
        command.env("TMPDIR", self.tmp.path());
        command
            .env("HA_FAKE_BINARY", std::env::current_exe().unwrap())
            .env("HA_FAKE_FAULT", &self.fault);
        command
            .args(["demo", "--agent"])
            .arg(self.bin.path().join("ha-agent"))
            .args(args);
        command
    }

    fn run(&self, args: &[&str]) -> CliOutput {
        read(self.command(args).output().unwrap())
    }

    /// Waits until `done` is true for the demo's directory, and returns it.
    fn wait_for(&self, done: impl Fn(&Path) -> bool) -> PathBuf {
        for _ in 0..6_000 {
            let entries = std::fs::read_dir(self.tmp.path())
                .unwrap()
                .flatten()
                .map(|entry| entry.path());
            if let Some(dir) = entries.into_iter().find(|dir| done(dir)) {
                return dir;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        panic!("timed out waiting in {:?}", self.tmp.path());
    }

    /// The processes that this demo started.
    fn processes(&self) -> Vec<String> {
        let wanted = format!("HA_FAKE_FAULT={}\0", self.fault);
        let here = format!("TMPDIR={}\0", self.tmp.path().display());
        let processes = std::fs::read_dir("/proc").unwrap().flatten();
        let environment =
            |pid: &str| std::fs::read_to_string(format!("/proc/{pid}/environ")).unwrap_or_default();
        let names = processes.filter_map(|entry| entry.file_name().into_string().ok());
        names
            .filter(|pid| environment(pid).contains(&here) && environment(pid).contains(&wanted))
            .collect()
    }

    fn assert_nothing_left(&self) {
        assert_eq!(self.processes(), Vec::<String>::new());
        let left: Vec<_> = std::fs::read_dir(self.tmp.path())
            .unwrap()
            .flatten()
            .map(|entry| entry.path())
            .collect();
        assert!(left.is_empty(), "{left:?}");
    }
}
