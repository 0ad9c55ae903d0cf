//! A generated profile works unmodified with servers that behave as the vendor documents.

use std::io::{Read as _, Write as _};
use std::time::Duration;

use ha_tests::cluster::{Cluster, Plan};
use ha_tests::require_root;
use ha_tests::scenario::SOON;
use ha_tests::servers::patient::{Fault, Patient};
use ha_tests::system::System as _;
use ha_tests::wait;

/// ImageNow Server, probed as its installation guide describes.
const PORT: u16 = 6000;
const HEALTHY: &str = "answer 000000009SUCCESS000000008END_MARK";
/// The reply of a running server without a database.
const ILL: &str = "answer 000000009FAILURE000000008END_MARK";

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_imagenow_profile_serves_its_clients() {
    require_root!();
    let cluster = Cluster::form(Plan {
        nodes: 2,
        first_members: 2,
        clients: 1,
        sample_servers: false,
        ..Plan::beside_others()
    });
    let machines = cluster.topology().nodes();
    let mut servers: Vec<_> = machines
        .iter()
        .map(|m| Patient::start(m, "imagenow", PORT, HEALTHY))
        .collect();
    let address = cluster.address_on(PORT);
    apply(&cluster, "imagenow", &["nodes=node-1,node-2"]);
    for server in ["server-1", "server-2"] {
        cluster.wait_for_server(server, "UP");
    }

    let client = cluster.topology().client(1);
    wait::until("a document", SOON, || -> Result<(), String> {
        let asked = client.connect(address, SOON).and_then(|mut stream| {
            stream.set_read_timeout(Some(SOON))?;
            stream.write_all(b"open")?;
            let mut answer = [0; 16];
            stream.read_exact(&mut answer)?;
            Ok(answer)
        });
        let answer = asked.map_err(|error| error.to_string())?;
        assert_eq!(&answer, b"000000009SUCCESS");
        Ok(())
    });

    // The server accepts connections but reports a failure, which only the exchange detects.
    servers[0].suffer(Fault::Does(ILL));
    wait::until(
        "the ill server to be noticed",
        Duration::from_secs(50),
        || {
            let status = cluster.status()?;
            let state = status.server("server-1").to_owned();
            if state.starts_with("DOWN") {
                Ok(())
            } else {
                Err(state)
            }
        },
    );
    assert!(cluster.status().is_ok_and(|s| s.server("server-2") == "UP"));
}

/// Applies an unmodified profile with the cluster's virtual IP and these further settings.
pub fn apply(cluster: &Cluster, profile: &str, settings: &[&str]) {
    let virtual_ip = format!("virtual_ip={}/24", cluster.address_on(PORT).ip());
    let mut words = vec!["profile", "new", profile, "--set", &virtual_ip];
    words.extend(settings.iter().flat_map(|setting| ["--set", *setting]));
    let written = cluster.cli(&words).expect("a configuration");
    let written: serde_json::Value = serde_json::from_str(&written).expect("JSON");
    let file = cluster.topology().dir().join("profile.toml");
    std::fs::write(&file, written["text"].as_str().expect("a text")).expect("a file");
    let file = file.to_string_lossy();
    wait::until("the configuration to be taken", SOON, || {
        cluster.cli(&["apply", &file, "--yes"])
    });
}
