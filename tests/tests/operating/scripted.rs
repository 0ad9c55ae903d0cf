//! The manual's recipe for a site from a script and git can be repeated.

use ha_test_support::manual::section;
use ha_tests::cluster::{Cluster, Config, Plan};
use ha_tests::require_root;

const PAGE: &str = include_str!("../../../docs/advanced/automation.md");

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_recipe_changes_nothing_the_second_time() {
    require_root!();
    let mut config = Config::print(&[1]);
    let cluster = Cluster::start(Plan {
        nodes: 1,
        first_members: 1,
        config: config.clone(),
        ..Plan::beside_others()
    });
    let machine = cluster.machine(1);
    config.further = "[[notify]]\nname = 'log'\nsyslog = 'udp/127.0.0.1:9'\n".to_owned();
    for (name, text) in [
        ("cluster.toml", config.to_toml().as_str()),
        ("alice.txt", "quiet-Harbour-7-lamps\n"),
        ("prtg.txt", "Zk3vQ9xTb7LmW2cYh8RdN5uFj4GsP6aE\n"),
    ] {
        std::fs::write(machine.dir().join(name), text).expect("a file of the site");
    }
    let cli = cluster.cli_launcher(1).join(" ");
    let run = |heading: &str| {
        let lines = section(PAGE, heading).lines();
        let commands = Vec::from_iter(lines.filter_map(|line| line.strip_prefix("ha-cli ")));
        assert!(!commands.is_empty(), "{heading}");
        for command in commands {
            machine.sh(&format!(
                "cd {} && {cli} {command}",
                machine.dir().display()
            ));
        }
    };
    let state = || {
        let versions = cluster.cli_json(&["config", "history"]).expect("versions");
        let users = cluster.cli_json(&["user", "list"]).expect("users");
        (versions["versions"].clone(), users["users"].clone())
    };
    run("## Configure the cluster");
    let first = state();
    assert_eq!(first.0[0]["version"], 2);
    assert_eq!(first.1.as_array().map(Vec::len), Some(2));
    run("## Configure the cluster");
    run("## Detect drift");
    assert_eq!(state(), first);
}
