//! A backup from either platform restores on the other.

use ha_tests::client::Session;
use ha_tests::cluster::{Cluster, agent_program};
use ha_tests::system::System as _;
use ha_tests::wine::{AGENT, BOUND, Windows};

use crate::{eventually, has, is_ready, plan};

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_backup_goes_from_linux_to_windows_and_back() {
    if !is_ready() {
        return;
    }
    let mut cluster = Cluster::start(plan(2));
    let windows = Windows::boot(cluster.machine(2));
    let on_linux = |path: &str| windows.path(path).to_string_lossy().into_owned();
    let (first, second, phrase) = (r"C:\first", r"C:\second", r"C:\phrase");
    windows.write(phrase, "correct horse battery\r\n");
    let linux_phrase = ["--passphrase-file", &on_linux(phrase)];

    let pinned = cluster.cli(&["pin", "10.9.0.1", "back/server-1"]);
    pinned.expect("a change on Linux");
    let saved = cluster.cli(&[&["backup", &on_linux(first)], &linux_phrase[..]].concat());
    saved.expect("a backup on Linux");
    cluster.stop_agent(1);

    windows.must(&[windows.unpack(), "install"]);
    let config = "name = \"node-2\"\nlisten = \"10.77.0.2:7400\"\ndata_dir = 'C:\\ProgramData\\ha-agent\\data'\n";
    windows.write(r"C:\ProgramData\ha-agent\agent.toml", config);
    windows.must(&[AGENT, "restore", first, "--passphrase-file", phrase]);
    windows.must(&["net", "start", "ha-agent"]);
    eventually("the pin on Windows", || {
        has(windows.cli(&["config", "history"])?, "version")?;
        has(windows.cli(&["events"])?, "10.9.0.1")
    });
    eventually("a change on Windows", || {
        windows.cli(&["pin", "10.9.0.2", "back/server-1"])
    });
    let saved = windows.cli(&["backup", second, "--passphrase-file", phrase]);
    saved.expect("a backup on Windows");
    windows.stop_agent();

    std::fs::remove_dir_all(cluster.machine(1).dir().join("data")).expect("an empty disk");
    let (program, agent) = (agent_program(), cluster.write_agent(1));
    let words = [&program, "restore", &on_linux(second), "--config", &agent];
    let restored = cluster
        .machine(1)
        .run(&[&words, &linux_phrase[..]].concat(), BOUND);
    restored.ok().expect("a restore on Linux");
    cluster.start_agent(1);
    for client in ["10.9.0.1", "10.9.0.2"] {
        eventually("the pins on Linux", || {
            has(cluster.cli(&["whereis", client])?, "back/server-1")
        });
    }
    eventually("a client to be served", || {
        let session = Session::open(cluster.topology().client(1), cluster.address(), BOUND);
        session.map(drop).map_err(|error| error.to_string())
    });
}
