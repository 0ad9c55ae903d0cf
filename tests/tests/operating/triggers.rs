//! Triggers run once per incident, even if the node that runs the action is killed. `HA_FULL=1`
//! runs 100 kills.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use ha_tests::cluster::{Backend, Cluster, Config, Plan};
use ha_tests::netns::Machine;
use ha_tests::process::write_executable;
use ha_tests::scenario::SOON;
use ha_tests::servers::postgres::Postgres;
use ha_tests::system::System;
use ha_tests::{require_root, wait};
use serde_json::Value;

/// The Windows connect timeout for a dead machine, according to the vendor.
const TRIES: Duration = Duration::from_secs(21);
const CHECK: &str = "check = { tcp = 5022, inter = \"200ms\", fall = 2, rise = 1 }\n";

const TABLES: &str = "\
    CREATE TABLE Servers (ServerId int PRIMARY KEY, ServerName text);\
    CREATE TABLE UserPrintActivity (ActivityId int PRIMARY KEY, UserName text, ServerId int);\
    CREATE TABLE HaForgotten (Incident text, ActivityId int, UserName text, ServerId int);\
    INSERT INTO Servers VALUES (1, 'node-1'), (2, 'node-2'), (3, 'node-3'), (30, 'node-30');\
    INSERT INTO UserPrintActivity VALUES (1, 'eve', 1), (2, 'eve', 3), (3, 'bob', 3), (4, 'bob', 30);";

fn statements() -> Vec<String> {
    let page = include_str!("../../../docs/advanced/triggers.md");
    let blocks = page.split("```sql\n").skip(1);
    let text = |block: &str| block.split("```").next().unwrap_or_default().to_owned();
    blocks.map(text).collect()
}

fn script(dir: &Path, name: &str, text: &str) {
    write_executable(&dir.join(name), &format!("#!/bin/sh\n{text}\n"));
}

fn incidents(cluster: &Cluster) -> Result<Vec<Value>, String> {
    let text = cluster.cli(&["actions"])?;
    serde_json::from_str(&text).map_err(|error| format!("{error}: {text}"))
}

/// Lists jobs as a terminal does: query the database, then each Collector that it names.
fn list_jobs(
    from: &Machine,
    sites: &BTreeMap<String, SocketAddr>,
    db: &Postgres,
) -> (Duration, usize) {
    let began = Instant::now();
    let who = "SELECT DISTINCT ServerName FROM UserPrintActivity JOIN Servers USING (ServerId) WHERE UserName = 'eve'";
    let named = db.ask(from, who).expect("the database answers");
    let asked = named.lines().filter_map(|name| {
        let mut server = from.connect(sites[name], TRIES).ok()?;
        let mut list = [0; 8];
        server.read_exact(&mut list).ok()
    });
    let answered = asked.count();
    (began.elapsed(), answered)
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_failed_collectors_jobs_are_removed_once_and_restored() {
    require_root!("psql", "pg_ctlcluster", "runuser");
    let when = "\n[[when]]\nname = \"dead\"\nserver = \"collectors/*\"\ndown_for = \"6s\"\ndo = \"forget\"\nundo = \"remember\"\nlabel = \"sql\"\n";
    let mut config = Config {
        backends: vec![Backend::on_nodes("collectors", CHECK, &[1, 2, 3])],
        further: when.into(),
        ..Config::print(&[1, 2, 3])
    };
    config
        .frontends
        .iter_mut()
        .for_each(|f| f.backend = "collectors".into());
    let actions = "labels = [\"sql\"]\naction = [{ name = \"forget\", command = [\"{dir}/forget\"] }, { name = \"remember\", command = [\"{dir}/remember\"], idempotent = true }]\n";
    let plan = Plan {
        config,
        agent_says: [1, 2].map(|n| (n, actions.to_owned())).into(),
        ..Plan::beside_others()
    };
    let mut cluster = Cluster::machines_only(plan);
    let db = Postgres::start(cluster.topology().client(1));
    let first =
        |cluster: &Cluster, text: &str| db.ask(cluster.machine(1), text).expect("an answer");
    first(&cluster, TABLES);
    let [_, forget, remember] = statements().try_into().expect("three blocks");
    for node in 1..=3 {
        let dir = cluster.machine(node).dir().to_owned();
        for (name, sql) in [("forget", &forget), ("remember", &remember)] {
            std::fs::write(dir.join(format!("{name}.sql")), sql).expect("statements");
            let command = format!(
                "exec psql -h {} -U postgres -v ON_ERROR_STOP=1 -v server=\"$HA_NODE\" -v incident=\"$HA_INCIDENT\" -f {}/{name}.sql",
                db.at,
                dir.display()
            );
            script(&dir, name, &command);
        }
        cluster.start_server(node);
    }
    cluster.init_three();
    cluster.wait_for_all_serving();
    let sites: BTreeMap<String, SocketAddr> = (1..=3)
        .map(|n| (format!("node-{n}"), (cluster.machine(n).ip(), 5022).into()))
        .collect();
    wait::until("somebody who could run it", SOON, || {
        let shown = cluster.cli_json(&["actions", "preview", "dead"])?;
        let is_ready = shown[0]["nodes"] == serde_json::json!(["node-1", "node-2"]);
        is_ready.then_some(()).ok_or(shown.to_string())
    });

    // A reboot does nothing.
    cluster.kill_server(2);
    cluster.wait_for_server("server-2", "DOWN");
    cluster.start_server(2);
    cluster.wait_for_server("server-2", "UP");
    assert_eq!(incidents(&cluster), Ok(vec![]));

    let (took, answered) = list_jobs(cluster.machine(1), &sites, &db);
    assert_eq!(answered, 2);
    ha_tests::assert_timing!(Latency, took < Duration::from_secs(1), "{took:?}");
    // A static neighbour entry simulates a router, so no error reports the dead machine.
    let (ip, mac) = (cluster.machine(3).ip().to_string(), "02:77:00:01:00:03");
    let neighbour = [
        "ip",
        "neigh",
        "replace",
        &ip,
        "lladdr",
        mac,
        "nud",
        "permanent",
        "dev",
        "eth0",
    ];
    let known = cluster.machine(1).run(&neighbour, SOON).ok();
    known.expect("a neighbour");
    cluster.kill_machine(3);
    let (took, answered) = list_jobs(cluster.machine(1), &sites, &db);
    println!("with the dead Collector's jobs: {took:?}");
    assert!(took >= TRIES && answered == 1, "{took:?} {answered}");
    wait::until("its jobs to be forgotten", SOON, || {
        let found = incidents(&cluster)?;
        let is_done = found.len() == 1 && found[0]["state"] == "done";
        is_done.then_some(()).ok_or(format!("{found:?}"))
    });
    let (took, answered) = list_jobs(cluster.machine(1), &sites, &db);
    println!("without: {took:?}");
    assert_eq!(answered, 1);
    ha_tests::assert_timing!(Latency, took < Duration::from_secs(1), "{took:?}");
    let jobs = "SELECT ActivityId FROM UserPrintActivity ORDER BY 1";
    assert_eq!(first(&cluster, jobs), "1\n4\n", "node-30 is another one");
    let events = cluster
        .cli(&["events", "--grep", "forget on node-"])
        .expect("events");
    assert_eq!(events.lines().count(), 1, "{events}");
    assert!(
        events.contains("exit 0 after") && events.contains("DELETE 2"),
        "{events}"
    );

    let forgotten = ["ip", "neigh", "del", &ip, "dev", "eth0"];
    let forgotten = cluster.machine(1).run(&forgotten, SOON).ok();
    forgotten.expect("the router forgets it");
    cluster.restore(3);
    wait::until("its jobs to be back", SOON, || {
        let found = first(&cluster, jobs);
        let is_over = found == "1\n2\n3\n4\n" && incidents(&cluster)?.is_empty();
        is_over.then_some(()).ok_or(found)
    });
}

/// The number of starts of each action, per incident.
fn begun(ledger: &Path) -> BTreeMap<(String, String), usize> {
    let text = std::fs::read_to_string(ledger).unwrap_or_default();
    let mut found = BTreeMap::new();
    for (when, incident) in text.lines().filter_map(|l| l.split_once(' ')) {
        let number = incident.rsplit('-').next().unwrap_or_default();
        *found
            .entry((when.to_owned(), number.to_owned()))
            .or_default() += 1;
    }
    found
}

/// A non-idempotent action runs at most once. An idempotent one is repeated until it succeeds.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_trigger_tolerates_runner_failure_at_any_point() {
    require_root!();
    let when = |name: &str| {
        format!(
            "\n[[when]]\nname = \"{name}\"\nserver = \"back/server-3\"\ndown_for = \"1ms\"\ndo = \"{name}\"\n"
        )
    };
    let action = |name: &str| {
        format!(
            "{{ name = \"{name}\", command = [\"{{dir}}/act\"], idempotent = {} }}",
            name == "again"
        )
    };
    let actions = format!("action = [{}, {}]\n", action("once"), action("again"));
    let mut config = Config::simple(5022, &[1, 2, 3]);
    config.backends = vec![Backend::on_nodes("back", CHECK, &[1, 2, 3])];
    config.further = when("once") + &when("again");
    let plan = Plan {
        ports: vec![5022],
        config,
        agent_says: [1, 2].map(|n| (n, actions.clone())).into(),
        ..Plan::beside_others()
    };
    let mut cluster = Cluster::machines_only(plan);
    let ledger = cluster.topology().dir().join("ledger");
    for node in 1..=3 {
        let act = format!(
            "echo \"$HA_WHEN $HA_INCIDENT\" >>{}\nsleep 0.4",
            ledger.display()
        );
        script(cluster.machine(node).dir(), "act", &act);
        cluster.start_server(node);
    }
    cluster.init_three();
    cluster.wait_for_all_serving();

    let kills = if std::env::var("HA_FULL").is_ok() {
        100
    } else {
        5
    };
    let (mut unknown, mut again) = (0, 0);
    for kill in 0..kills {
        cluster.kill_server(3);
        // Spread the kills over the whole life of the incident.
        std::thread::sleep(Duration::from_millis(400 + 2000 * kill / kills));
        cluster.kill_process(1);
        cluster.start_agent(1);
        let found = wait::until("both to be settled", Duration::from_secs(40), || {
            let found = incidents(&cluster)?;
            let settled = |i: &Value| i["state"] == "done" || i["state"] == "unknown";
            let is_over = found.len() == 2 && found.iter().all(settled);
            is_over.then_some(found.clone()).ok_or(format!("{found:?}"))
        });
        for incident in found {
            let (when, number) = (
                incident["when"].as_str().expect("a name"),
                &incident["number"],
            );
            let key = (when.to_owned(), number.to_string());
            let times = begun(&ledger).get(&key).copied().unwrap_or(0);
            if when == "again" {
                assert!(
                    times >= 1 && incident["state"] == "done",
                    "{times} {incident}"
                );
                again += usize::from(times > 1);
                continue;
            }
            assert!(times <= 1, "{times} times: {incident}");
            if incident["state"] == "done" {
                assert_eq!(times, 1, "{incident}");
                continue;
            }
            unknown += 1;
            let retried = cluster.cli(&["actions", "retry", &number.to_string()]);
            retried.expect("an operator decides");
            wait::until("it to be done", SOON, || {
                let found = incidents(&cluster)?;
                let is_done = |i: &Value| i["number"] == *number && i["state"] == "done";
                let done = found.iter().any(is_done);
                done.then_some(()).ok_or(format!("{found:?}"))
            });
        }
        cluster.start_server(3);
        cluster.wait_for_server("server-3", "UP");
        wait::until("nothing to be left", SOON, || match incidents(&cluster)? {
            left if left.is_empty() => Ok(()),
            left => Err(format!("{left:?}")),
        });
    }
    println!("{kills} kills: {unknown} times nobody knew, {again} times it was run again");
}
