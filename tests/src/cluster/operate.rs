//! Runs `ha-cli` on a node's local socket, which a network partition does not affect.

use std::io::ErrorKind;
use std::time::Duration;

use ha_proto::control::control_client::ControlClient;
use ha_proto::control::{OutagesReply, OutagesRequest};

use super::{Cluster, Config, Status};
use crate::process::Finished;
use crate::system::System;
use crate::{wait, wine};

/// The exit code of `ha-cli` when the agent has no quorum.
pub const CUT_OFF: i32 = 9;
const BOUND: Duration = Duration::from_secs(20);
const STATUS_WITHIN: Duration = Duration::from_secs(3);

impl Cluster {
    /// The start of a command line that runs `ha-cli` against the node's own agent.
    pub fn cli_launcher(&self, node: u8) -> Vec<String> {
        if let Some(windows) = self.windows(node) {
            return windows.launcher(wine::CLI);
        }
        vec![
            self.plan.cli_program(),
            "--address".to_owned(),
            self.control_address(node),
        ]
    }

    fn control_address(&self, node: u8) -> String {
        let socket = self.machine(node).dir().join("data/control.sock");
        format!("unix:{}", socket.display())
    }

    /// The outage history as one node knows it.
    pub fn outages_at(&self, node: u8) -> OutagesReply {
        // Only a request with an end, as for a report, gets the faults too.
        let until_ms = u64::MAX;
        let request = async {
            let client = ControlClient::connect(self.control_address(node)).await;
            client
                .expect("an agent")
                .outages(OutagesRequest {
                    until_ms,
                    ..OutagesRequest::default()
                })
                .await
        };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        runtime
            .expect("a runtime")
            .block_on(request)
            .expect("outages")
            .into_inner()
    }

    pub fn cli_at(&self, node: u8, words: &[&str], bound: Duration) -> Finished {
        let launcher = self.cli_launcher(node);
        let mut line: Vec<&str> = launcher.iter().map(String::as_str).collect();
        line.extend(["--output", "json"].iter().chain(words));
        let start_up = self.windows(node).map_or(Duration::ZERO, |_| BOUND);
        self.machine(node).run(&line, bound + start_up)
    }

    pub fn cli(&self, words: &[&str]) -> Result<String, String> {
        let node = self.nodes_to_ask().next().ok_or("no agent runs")?;
        self.cli_at(node, words, BOUND).ok()
    }

    pub fn cli_json(&self, words: &[&str]) -> Result<serde_json::Value, String> {
        let text = self.cli(words)?;
        serde_json::from_str(&text).map_err(|error| format!("{error}: {text}"))
    }

    /// The status that one node reports, even without quorum.
    pub fn status_at(&self, node: u8) -> Result<Status, String> {
        // The `ha-cli` of a release or for Windows is itself under test.
        if self.plan.release.is_none()
            && self.windows(node).is_none()
            && let Some(status) = Status::if_settled(self.control_address(node), STATUS_WITHIN)?
        {
            return Ok(status);
        }
        let output = self.cli_at(node, &["status"], STATUS_WITHIN);
        let printed = if output.code == Some(CUT_OFF) {
            output.text()
        } else {
            output.ok()?
        };
        serde_json::from_str(&printed)
            .map_err(|error| format!("status of node-{node} is not understood: {error}: {printed}"))
    }

    /// The status with the highest term that any running node gives.
    pub fn status(&self) -> Result<Status, String> {
        let mut why = String::from("no agent runs");
        let mut best: Option<Status> = None;
        for node in self.nodes_to_ask() {
            match self.status_at(node) {
                Ok(status) if best.as_ref().is_none_or(|known| known.term < status.term) => {
                    best = Some(status)
                }
                Ok(_) => {}
                Err(error) => why = error,
            }
        }
        best.ok_or(why)
    }

    pub fn move_leader(&self, to: Option<u8>) -> Result<String, String> {
        let target = to.map(|number| format!("node-{number}"));
        let words: Vec<_> = ["move-leader"]
            .into_iter()
            .chain(target.as_deref())
            .collect();
        self.cli(&words)
    }

    pub fn apply(&self, config: &Config) -> Result<String, String> {
        self.cli(&["apply", "--yes", &self.write_config(config)])
    }

    /// Adds `on_move = "reset"` to the running configuration.
    #[track_caller]
    pub fn reset_on_move(&self) {
        let running = self
            .cli_json(&["config", "show"])
            .expect("the configuration");
        let text = running["text"].as_str().expect("its text");
        let text = text.replacen("[cluster]\n", "[cluster]\non_move = \"reset\"\n", 1);
        let path = self.topology.dir().join("reset.toml");
        std::fs::write(&path, text).expect("reset.toml");
        self.cli(&["apply", "--yes", &path.to_string_lossy()])
            .expect("the setting is applied");
    }

    /// Waits until the server's status starts with `state`.
    #[track_caller]
    pub fn wait_for_server(&self, server: &str, state: &str) {
        wait::until(&format!("{server} to be {state}"), BOUND, || {
            let status = self.status()?;
            let seen = status.server(server);
            if seen.starts_with(state) {
                Ok(())
            } else {
                Err(format!("{seen}: {:?}", status.servers))
            }
        });
    }

    /// Waits until the VIP accepts `client-1`. A port opens about a second after its first listener.
    #[track_caller]
    pub fn wait_for_open_port(&self, port: u16) {
        wait::until(&format!("port {port} to open"), BOUND, || {
            let opened = self
                .topology
                .client(1)
                .connect(self.address_on(port), BOUND);
            opened.map(drop).map_err(|error| error.to_string())
        });
    }

    /// Waits until the VIP refuses the handshake of `client-1`.
    #[track_caller]
    pub fn wait_for_refusal(&self, port: u16) {
        wait::until(&format!("port {port} to refuse"), BOUND, || {
            match self
                .topology
                .client(1)
                .connect(self.address_on(port), BOUND)
            {
                Err(error) if error.kind() == ErrorKind::ConnectionRefused => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }

    /// Each condition of this kind, as its subject and severity.
    #[track_caller]
    pub fn conditions(&self, kind: &str) -> Vec<String> {
        let status = wait::until("the status", BOUND, || self.cli_json(&["status"]));
        let all = status["conditions"].as_array().into_iter().flatten();
        let found = all.filter(|c| c["kind"] == kind);
        Vec::from_iter(
            found.map(|c| format!("{} {}", c["subject"], c["severity"]).replace('"', "")),
        )
    }

    /// Waits until [`Cluster::conditions`] returns `expected`.
    #[track_caller]
    pub fn wait_for_conditions(&self, kind: &str, expected: &[&str], bound: Duration) {
        wait::until(&format!("{kind} for {expected:?}"), bound, || {
            let found = self.conditions(kind);
            (found == expected)
                .then_some(())
                .ok_or(format!("{found:?}"))
        });
    }

    pub fn number(name: &str) -> u8 {
        name.strip_prefix("node-")
            .and_then(|text| text.parse().ok())
            .unwrap_or_else(|| panic!("{name} is not node-N"))
    }

    /// Any node but this one, and with a running agent.
    pub fn other_than(&self, node: u8) -> u8 {
        *self
            .agents
            .keys()
            .find(|&&number| number != node)
            .expect("another node runs")
    }

    /// Moves the VIP to `node` if needed. A node that has just started may briefly refuse it.
    #[track_caller]
    pub fn make_owner(&self, node: u8, bound: Duration) {
        wait::until("the address to be where it is wanted", bound, || {
            if self.wait_for_agreed_owner(bound) == node {
                return Ok(());
            }
            Err(self.move_leader(Some(node))?)
        });
    }

    /// Waits until status and kernel agree on the VIP owner.
    #[track_caller]
    pub fn wait_for_agreed_owner(&self, bound: Duration) -> u8 {
        wait::until("status and kernel to agree on the holder", bound, || {
            let (output, seen) = (self.status()?.owner, self.owner());
            match (&output, seen) {
                (Some(name), Some(number)) if *name == format!("node-{number}") => Ok(number),
                _ => Err(format!("status says {output:?}, the kernels say {seen:?}")),
            }
        })
    }
}
