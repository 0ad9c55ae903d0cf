//! Runs `session.txt` against a three-node cluster on loopback, without a terminal, and collects
//! what a script would see.

use std::collections::BTreeMap;
use std::fs;
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;

use ha_tests::process::{self, Process};
use ha_tests::turn::Turn;
use ha_tests::wait;
use serde_json::Value;

use crate::{Items, TIMEOUT, fixture, http, json, program};

/// The exit code for a command or flag that a release does not have.
const USAGE: i32 = 2;

pub fn collect() -> Items {
    let _turn = Turn::BesideOthers.take();
    let mut session = Session::new();
    let mut items = Items::new();
    for line in fs::read_to_string(fixture("session.txt")).unwrap().lines() {
        match line.split_once(' ') {
            None | Some(("#", _)) => {}
            Some(("start", node)) => session.start(node),
            Some(("stop", node)) => drop(session.agents.remove(node)),
            Some(("connect", address)) => session.connect(address),
            Some((expected, step)) => session.step(expected.parse().unwrap(), step, &mut items),
        }
    }
    items
}

struct Session {
    agents: BTreeMap<String, Process>,
    variables: BTreeMap<String, String>,
    clients: Vec<TcpStream>,
    /// The kernel completes connections to these listeners, which is all that the session needs.
    _servers: Vec<TcpListener>,
    dir: tempfile::TempDir,
}

impl Session {
    fn new() -> Session {
        let dir = tempfile::tempdir().unwrap();
        let mut variables = BTreeMap::from([("dir".to_owned(), dir.path().display().to_string())]);
        let mut bind = |name: String, host: u8| {
            let listener = TcpListener::bind(format!("127.0.31.{host}:0")).unwrap();
            variables.insert(name, listener.local_addr().unwrap().port().to_string());
            listener
        };
        let servers = (1..=3)
            .map(|n| bind(format!("server{n}"), 10 + n))
            .collect();
        for (name, host) in [
            ("node1", 1),
            ("node2", 2),
            ("node3", 3),
            ("web", 4),
            ("ui", 1),
            ("front", 99),
            ("service", 99),
            ("port", 99),
        ] {
            bind(name.to_owned(), host);
        }
        let session = Session {
            agents: BTreeMap::new(),
            variables,
            clients: Vec::new(),
            _servers: servers,
            dir,
        };
        for entry in fs::read_dir(fixture("files")).unwrap() {
            let entry = entry.unwrap();
            let path = session.dir.path().join(entry.file_name());
            fs::write(
                &path,
                session.expand(&fs::read_to_string(entry.path()).unwrap()),
            )
            .unwrap();
            fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
        }
        session
    }

    fn expand(&self, text: &str) -> String {
        self.variables
            .iter()
            .fold(text.to_owned(), |text, (name, value)| {
                text.replace(&format!("${{{name}}}"), value)
            })
    }

    fn start(&mut self, node: &str) {
        let path = |name: String| self.dir.path().join(name);
        let mut command = program("ha-agent");
        command
            .args(["run", "--config"])
            .arg(path(format!("{node}.toml")));
        let agent = Process::start(node, command, &path(format!("{node}.log")));
        self.agents.insert(node.to_owned(), agent);
    }

    fn connect(&mut self, address: &str) {
        let address = self.expand(address);
        self.clients
            .push(wait::until("the frontend to open", TIMEOUT, || {
                TcpStream::connect(&address).map_err(|error| error.to_string())
            }));
    }

    /// Collects items only if the step has the expected result, so that a release can be recorded
    /// with steps for features that it lacks.
    fn step(&mut self, expected: i32, step: &str, items: &mut Items) {
        let (command, awaited) = step.split_once(" | ").unwrap_or((step, ""));
        let (code, output) = wait::until(step, TIMEOUT, || {
            let (code, output) = self.execute(command);
            let arrived = code == expected
                && match awaited.strip_prefix('!') {
                    Some(unwanted) => !output.contains(unwanted),
                    None => output.contains(awaited),
                };
            if awaited.is_empty() || arrived || code == USAGE {
                Ok((code, output))
            } else {
                Err(output)
            }
        });
        if code != expected {
            return println!("{command}: expected {expected}, got {code}: {output}");
        }
        if !command.starts_with("ha-") {
            return http::collect(command, code, &output, items);
        }
        items.insert(format!("exit {command} => {code}"));
        json::collect(command, &output, items);
        let document: Value = serde_json::from_str(&output).unwrap_or_default();
        for name in ["token", "id", "password"] {
            if let Some(value) = document[name].as_str() {
                self.variables.insert(name.to_owned(), value.to_owned());
            }
        }
    }

    /// Returns the exit code and output of a command, or the status and body of an HTTP request.
    fn execute(&self, line: &str) -> (i32, String) {
        if !line.starts_with("ha-") {
            let (address, login) = (
                self.expand("127.0.31.4:${web}"),
                self.expand("monitor:${password}"),
            );
            return http::request(&address, &login, line)
                .unwrap_or_else(|error| (USAGE, error.to_string()));
        }
        let words: Vec<_> = line.split(' ').map(|word| self.expand(word)).collect();
        let mut command = program(&words[0]);
        command
            .args(&words[1..])
            .args(["--output", "json"])
            .current_dir(&self.dir)
            .env("HA_ADDRESS", self.expand("unix:${dir}/node-1/control.sock"))
            .env("HA_PASSPHRASE", "a passphrase for this test");
        let ran = process::run(command, b"the value of a secret\n", TIMEOUT);
        let output = if ran.stdout.is_empty() {
            ran.stderr.clone()
        } else {
            ran.text()
        };
        (ran.code.unwrap_or(-1), output)
    }
}
