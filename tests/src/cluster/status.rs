//! The fields of `ha-cli status --output json` that the tests read.

use std::time::Duration;

use ha_proto::control::StatusRequest;
use ha_proto::control::control_client::ControlClient;
use serde::Deserialize;

#[derive(Clone, Debug, Deserialize)]
pub struct Status {
    #[serde(default)]
    pub cluster: String,
    pub term: u64,
    pub leader: Option<String>,
    #[serde(rename = "holder")]
    pub owner: Option<String>,
    pub nodes: Vec<Node>,
    #[serde(default)]
    #[serde(rename = "endures")]
    pub fault_tolerance: Option<FaultTolerance>,
    pub servers: Vec<Server>,
    #[serde(default)]
    pub bindings: u64,
}

#[derive(Clone, Debug, Deserialize)]
pub struct Node {
    pub id: String,
    pub name: String,
    /// `server` or `witness`.
    pub role: String,
    /// `leader`, `follower`, `learner`, `unreachable` or `detached`.
    pub state: String,
    /// `ready`, `drain` or `maint`.
    #[serde(default)]
    pub admin: String,
    /// How often its machine was paused.
    #[serde(default)]
    pub stalls: u32,
    /// The length of the last pause.
    #[serde(default)]
    pub stalled_ms: u64,
    #[serde(default)]
    pub slow_disk: bool,
    /// `sound` if the leader can count on it. Release 0.7.0 does not say.
    #[serde(default)]
    pub standing: String,
}

#[derive(Clone, Debug, Deserialize)]
pub struct FaultTolerance {
    #[serde(default)]
    deaths: u32,
    #[serde(default)]
    without_quorum: u32,
    #[serde(default)]
    critical: Vec<String>,
    #[serde(default)]
    weaknesses: Vec<String>,
}

#[derive(Clone, Debug, Deserialize)]
pub struct Server {
    pub backend: String,
    pub server: String,
    /// HAProxy's state words: `UP`, `DOWN 1/2`, `DRAIN`, `MAINT`, ...
    pub status: String,
    /// `ready`, `drain` or `maintenance`.
    #[serde(default)]
    pub admin: String,
    #[serde(default)]
    pub sessions: u64,
}

impl Status {
    /// Asks an agent without starting `ha-cli`, which would cost more than the agent's answer.
    /// Returns `None` for a refusal or a possible election, which `ha-cli` knows how to wait out.
    pub(super) fn if_settled(address: String, bound: Duration) -> Result<Option<Status>, String> {
        let request = async {
            let mut client = ControlClient::connect(address.clone()).await.ok()?;
            Some(client.status(StatusRequest {}).await.ok()?.into_inner())
        };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime");
        let reply = runtime
            .block_on(async { tokio::time::timeout(bound, request).await })
            .map_err(|_| format!("{address} gave no status within {bound:?}"))?;
        reply
            .filter(|reply| reply.cut_off.is_empty() && !reply.holder.is_empty())
            .map(|reply| serde_json::to_value(reply).and_then(serde_json::from_value))
            .transpose()
            .map_err(|error| format!("the status of {address} is not understood: {error}"))
    }

    pub fn votes(&self, name: &str) -> bool {
        self.nodes
            .iter()
            .any(|node| node.name == name && ["leader", "follower"].contains(&node.state.as_str()))
    }

    pub fn follows(&self, name: &str) -> bool {
        let mut nodes = self.nodes.iter();
        nodes.any(|node| node.name == name && node.state == "learner")
    }

    /// The fault tolerance. `None` unless the leader answered.
    pub fn tolerated_failures(&self) -> Option<u32> {
        self.fault_tolerance.as_ref().map(|e| e.deaths)
    }

    /// How many nodes may fail before the quorum is lost.
    pub fn tolerated_failures_with_quorum(&self) -> Option<u32> {
        let tolerance = self.fault_tolerance.as_ref()?;
        if tolerance.weaknesses.is_empty() {
            return Some(tolerance.deaths - tolerance.without_quorum);
        }
        // A service without a spare server makes the figure 0, whatever the quorum tolerates.
        let voters = Vec::from_iter(self.nodes.iter().filter(|node| node.state != "learner"));
        let sound = voters.iter().filter(|node| node.standing == "sound");
        let spare = sound.count().checked_sub(voters.len() / 2 + 1)?;
        u32::try_from(spare).ok()
    }

    /// The nodes whose loss causes an outage.
    pub fn critical_nodes(&self) -> Vec<&str> {
        let critical = self.fault_tolerance.iter().flat_map(|e| &e.critical);
        critical.map(String::as_str).collect()
    }

    pub fn server(&self, name: &str) -> &str {
        self.servers
            .iter()
            .find(|server| server.server == name)
            .map_or("unknown", |server| &server.status)
    }

    pub fn names(&self) -> Vec<&str> {
        let mut names: Vec<_> = self.nodes.iter().map(|node| node.name.as_str()).collect();
        names.sort_unstable();
        names
    }
}
