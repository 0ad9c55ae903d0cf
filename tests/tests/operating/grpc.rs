//! The gRPC API, called with grpcurl as its page in the manual says.

use std::path::PathBuf;

use ha_tests::cluster::{Cluster, Plan};
use ha_tests::require_root;
use ha_tests::scenario::SOON;
use ha_tests::system::System;
use serde_json::Value;

use crate::remote_user::context;

const PAGE: &str = include_str!("../../../docs/reference/grpc.md");

/// The code block of the page that contains `words`.
fn example(words: &str) -> &'static str {
    let mut blocks = PAGE.split("```").skip(1).step_by(2);
    let block = blocks.find(|block| block.contains(words)).expect(words);
    block.split_once('\n').expect("a language").1
}

/// A client machine with the files that the page asks for.
pub struct Grpcurl<'a> {
    cluster: &'a Cluster,
    dir: PathBuf,
}

impl<'a> Grpcurl<'a> {
    pub fn connect(cluster: &'a Cluster) -> Self {
        let dir = cluster.topology().dir().to_owned();
        context(cluster, "robot", "operator");
        let proto = include_str!("../../../proto/control.proto");
        std::fs::write(dir.join("control.proto"), proto).expect("a copy");
        let client = Grpcurl { cluster, dir };
        client.run(example("umask"));
        client
    }

    fn run(&self, script: &str) -> String {
        let topology = self.cluster.topology();
        let function =
            example("grpcurl -cacert").replace("10.0.0.1", &topology.node(1).ip4().to_string());
        let script = format!("cd {}\n{function}{script}", self.dir.display());
        let done = topology
            .client(1)
            .run(&["bash", "-eo", "pipefail", "-c", &script], 3 * SOON);
        done.ok().unwrap_or_else(|why| panic!("{script}: {why}"))
    }

    pub fn call(&self, method: &str, request: &Value) -> Value {
        serde_json::from_str(&self.run(&format!("call {method} '{request}'"))).expect("JSON")
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_examples_of_the_manual_read_the_status_and_drain_a_node() {
    require_root!("grpcurl", "jq", "pwsh");
    let cluster = Cluster::start(Plan::beside_others());
    let client = Grpcurl::connect(&cluster);
    let admin = || cluster.cli_json(&["status"]).expect("a status")["nodes"][1]["admin"].clone();

    let servers = client.run(example("call Status"));
    assert!(
        servers.contains("terminal-servers/server-2 serving"),
        "{servers}"
    );
    let drained = client.run(example("follow="));
    assert!(drained.contains("Running jobs can finish"), "{drained}");
    assert!(drained.trim_end().ends_with("done"), "{drained}");
    assert_eq!(admin(), "drain");

    std::fs::write(client.dir.join("convert.ps1"), example("Write-Pem")).expect("a script");
    client.run("rm ca.pem robot.pem robot.key; pwsh -NoProfile -File convert.ps1");
    client.run(example("\"return\""));
    assert_eq!(admin(), "ready");
}
