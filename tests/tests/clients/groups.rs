//! Geographic groups with spill-over and hold-down, pins, and per-client rate limits.

use std::time::Duration;

use ha_tests::client::{Outcome, Session, many};
use ha_tests::cluster::{Backend, Cluster, Config, Frontend, Plan};
use ha_tests::scenario::SOON;
use ha_tests::system::System;
use ha_tests::{require_root, wait};

const RATED: u16 = 5014;

/// Europe is nodes 1 and 2. America is node 3, with half of the first 256 clients and the rest.
fn two_centres() -> Config {
    let settings = "persistence = { expire = \"30m\" }\n\
         check = { tcp = 5022, inter = \"1s\", fall = 3, rise = 2 }\n";
    let mut config = Config::print(&[1, 2, 3]);
    config.backends = vec![
        Backend::on_nodes("europe", settings, &[1, 2]),
        Backend::on_nodes("america", settings, &[3]),
    ];
    let frontend = |name: &str, listeners: &str, settings: &str| Frontend {
        name: name.into(),
        listeners: listeners.into(),
        backend: "centres".into(),
        settings: settings.into(),
    };
    config.frontends = vec![
        frontend("paragon", "5022", ""),
        frontend("rated", "5014", "limit = { rate = \"5/10m\" }\n"),
    ];
    config.further = "\n[[group]]\nname = \"centres\"\nbalance = \"geo\"\nhold_down = \"20s\"\n\
         [[group.member]]\nbackend = \"europe\"\nclients = [\"10.78.1.0/25\"]\n\
         [[group.member]]\nbackend = \"america\"\nclients = [\"10.78.1.128/25\", \"10.78.2.0/23\"]\n"
        .into();
    config
}

/// The state of a group member in `status`, also checked in the text output.
fn member(cluster: &Cluster, name: &str) -> String {
    let text = cluster
        .cli(&["status", "--output", "json"])
        .unwrap_or_default();
    let status: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
    let members = status["groups"][0]["members"].as_array().cloned();
    let found = members.into_iter().flatten().find(|m| m["backend"] == name);
    found.map_or_else(String::new, |m| m["status"].to_string())
}

fn is(cluster: &Cluster, name: &str, status: &str) -> Result<(), String> {
    let found = member(cluster, name);
    if found == format!("{status:?}") {
        return Ok(());
    }
    Err(found)
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn clients_of_two_sites_spill_over_stay_and_return() {
    require_root!();
    let cluster = Cluster::start(Plan {
        config: two_centres(),
        ..Plan::beside_others()
    });
    let client = cluster.topology().client(1);
    let ask = |count| many::ask(client, count, cluster.address(), SOON);
    let at = |server: u8| Outcome::Answered(format!("server-{server}"));
    let in_america = |from: u32, to: u32, map: &many::Map| {
        let there = (from..to).filter(|n| map[&many::address(*n)] == at(3));
        there.count() as u32
    };
    let home = ask(256);
    assert_eq!(in_america(0, 128, &home), 0, "{:?}", many::count(&home));
    assert_eq!(in_america(128, 256, &home), 128);
    assert!(many::count(&home).get(&at(1)).is_some_and(|n| *n >= 48));

    cluster
        .cli(&["maintenance", "america/server-3"])
        .expect("maintenance");
    cluster.wait_for_server("server-3", "MAINT");
    assert_eq!(member(&cluster, "america"), "\"DOWN\"");
    let spilled = ask(256);
    assert_eq!(in_america(0, 256, &spilled), 0, "all are in Europe");
    let europeans = (0..128).map(many::address);
    for client in europeans {
        assert_eq!(home[&client], spilled[&client], "nobody else moved");
    }

    cluster.cli(&["ready", "america/server-3"]).expect("ready");
    wait::until("America to be held back", SOON, || {
        is(&cluster, "america", "HELD")
    });
    let held = ask(512);
    many::assert_nobody_moved(
        &spilled,
        &held
            .iter()
            .take(256)
            .map(|(c, o)| (*c, o.clone()))
            .collect(),
    );
    assert_eq!(in_america(256, 512, &held), 0, "newcomers as well");
    wait::until("America to be back", Duration::from_secs(40), || {
        is(&cluster, "america", "UP")
    });
    let back = ask(768);
    many::assert_nobody_moved(
        &held,
        &back
            .iter()
            .take(512)
            .map(|(c, o)| (*c, o.clone()))
            .collect(),
    );
    assert_eq!(
        in_america(512, 768, &back),
        256,
        "newcomers are at home again"
    );

    // An operator's pin, also across members.
    let pinned = many::address(0);
    let clients = pinned.to_string();
    cluster
        .cli(&["pin", &clients, "america/server-3"])
        .expect("pin");
    let after = ask(3);
    assert_eq!(after[&pinned], at(3));
    assert_eq!(after[&many::address(1)], back[&many::address(1)]);
    let whereis = cluster.cli_json(&["whereis", &clients]).expect("whereis");
    let pin = &whereis["pins"][0];
    assert_eq!(pin["server"], "america/server-3", "{whereis}");
    let by = pin["by"].as_str();
    assert!(by.is_some_and(|by| !by.is_empty()), "{whereis}");
    cluster.cli(&["unpin", &clients, "america"]).expect("unpin");
    assert_eq!(ask(1)[&pinned], back[&pinned], "its binding counts again");

    // The limit is five sessions in ten minutes, including closed ones.
    let rated = cluster.address_on(RATED);
    let outcomes: Vec<bool> = (0..8)
        .map(|_| Session::open(client, rated, SOON).is_ok())
        .collect();
    let five = [true, true, true, true, true, false, false, false];
    assert_eq!(outcomes, five);
    let reported = cluster
        .cli_json(&["status", "--output", "json"])
        .expect("a status");
    let limited: Vec<_> = (0..2)
        .map(|n| reported["frontends"][n]["limited"].clone())
        .collect();
    assert!(limited.iter().any(|n| n == 3), "{limited:?}");
}
