//! Applying and rolling back a configuration resets no session and does not move the VIP.

use std::time::Duration;

use ha_tests::client::Session;
use ha_tests::cluster::{Backend, Cluster, Config, Frontend, Plan};
use ha_tests::require_root;
use ha_tests::scenario::{SOON, Watched, assert_gap};
use ha_tests::system::System;
use ha_tests::turn::Turn;
use ha_tests::wait;

const EXTRA_PORT: u16 = 9100;

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn join_and_rollback_refuse_a_node_address_as_vip() {
    require_root!();
    let mut cluster = Cluster::machines_only(Plan {
        agent_says: [(2, "address = \"10.77.0.151\"\n".to_owned())].into(),
        ..Plan::beside_others()
    });
    let without = cluster.plan.config.clone();
    cluster
        .plan
        .config
        .virtual_ips
        .push("10.77.0.151/24".to_owned());
    cluster.init(1);
    cluster.wait_for_member(1);
    let join = |cluster: &Cluster| {
        let token = cluster.token(1, &[]).expect("a token");
        cluster.join_with(2, 1, &["--token", &token, "--skip-preflight"])
    };
    let own = "10.77.0.151 is node-2's own address";
    let refused = join(&cluster).expect_err("it would be cut off");
    assert!(refused.contains(own), "{refused}");
    cluster.apply(&without).expect("the address is given up");
    join(&cluster).expect("now it may have it");
    cluster.start_agent(2);
    cluster.wait_for_member(2);
    let refused = cluster
        .cli(&["rollback", "--yes"])
        .expect_err("it would be cut off");
    assert!(refused.contains(own), "{refused}");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_frontend_serves_after_apply_and_stops_after_rollback() {
    require_root!();
    let run = Watched::start(plan());
    let client = run.cluster.topology().client(1);
    let mut session = Session::open(client, run.on(5022), SOON).expect("a session");
    let meets = || {
        Session::open(client, run.on(EXTRA_PORT), Duration::from_secs(1))
            .map(|session| session.server)
    };
    assert!(
        meets().is_err(),
        "nothing forwards {EXTRA_PORT} yet: {:?}",
        meets()
    );

    run.cluster.apply(&with_extra_frontend()).expect("apply");
    wait::until("the new frontend to serve", SOON, || {
        meets().map_err(|error| error.to_string())
    });
    session.ping().expect("open sessions go on over an apply");

    run.cluster.cli(&["rollback", "--yes"]).expect("rollback");
    wait::until("the new frontend to be gone", SOON, || match meets() {
        Err(_) => Ok(()),
        Ok(server) => Err(format!("{server} still answers")),
    });
    session.ping().expect("open sessions go on over a rollback");
    run.served_again();
    run.finish()
        .assert_changes_of_hand(0)
        .assert_nothing_failed();
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn repeated_reconfiguration_under_load_resets_nothing() {
    require_root!();
    let times = if std::env::var("HA_FULL").is_ok() {
        1000
    } else {
        50
    };
    let run = Watched::start(Plan {
        turn: Turn::Alone,
        ..plan()
    });
    let owner = run.owner();
    let client = run.cluster.topology().client(1);
    let mut sessions: Vec<_> = (0..20)
        .map(|_| Session::open(client, run.on(5022), SOON).expect("a session"))
        .collect();
    let (with, without) = (with_extra_frontend(), plan().config);
    for number in 1..=times {
        let config = if number % 2 == 1 { &with } else { &without };
        run.cluster
            .apply(config)
            .unwrap_or_else(|why| panic!("apply {number}: {why}"));
        for session in &mut sessions {
            session
                .ping()
                .unwrap_or_else(|error| panic!("apply {number} broke an open session: {error}"));
        }
        if number % 50 == 0 {
            println!("{number}/{times} reconfigurations");
        }
    }
    run.served_again();
    run.assert_still_owner(owner);
    let history = run.client.history();
    assert_gap(&history.gap(), Duration::from_millis(150), &history);
    run.finish()
        .assert_changes_of_hand(0)
        .assert_nothing_failed();
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_broken_configuration_is_refused_and_changes_nothing() {
    require_root!();
    let run = Watched::start(plan());
    let mut unknown = plan().config;
    unknown.frontends[0].backend = "nowhere".into();
    let mut twice = plan().config;
    twice.frontends[1].listeners = "5022".into();
    for (config, named) in [(unknown, "nowhere"), (twice, "5022")] {
        let refused = run
            .cluster
            .apply(&config)
            .expect_err("a broken configuration");
        assert!(
            refused.contains(named),
            "the error names {named}: {refused}"
        );
    }
    run.served_again();
    run.finish()
        .assert_changes_of_hand(0)
        .assert_nothing_failed();
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_address_in_use_is_refused_without_disturbing_its_machine() {
    require_root!();
    let run = Watched::start(plan());
    let leader = run.owner();
    let nodes = || run.cluster.topology().nodes().iter();
    let ip = |number: u8| run.cluster.machine(number).ip4().to_string();
    let other = run.cluster.other_than(leader);
    // Simulate an address that keepalived left behind.
    let stray = ["10.77.0.151", "10.77.0.152"];
    for (number, address) in [(leader, stray[0]), (other, stray[1])] {
        let words = [
            "ip",
            "address",
            "add",
            &format!("{address}/24"),
            "dev",
            "eth0",
        ];
        let added = run.cluster.machine(number).run(&words, SOON);
        added.ok().expect("a stray address");
    }
    let client = run.cluster.topology().client(1).ip4().to_string();
    let own = |number| format!("that {} is node-{number}'s own address", ip(number));
    let rows = [
        (ip(leader), own(leader)),
        (ip(other), own(other)),
        (
            client.clone(),
            format!("{client} is already in use by the machine"),
        ),
        (
            stray[0].to_owned(),
            "is a static address of this machine".to_owned(),
        ),
        (
            stray[1].to_owned(),
            format!("{} is already in use by the machine", stray[1]),
        ),
    ];
    for (address, words) in rows {
        let mut config = plan().config;
        config.virtual_ips.push(format!("{address}/24"));
        let refused = run.cluster.apply(&config).expect_err(&address);
        assert!(
            refused.contains(&words) && refused.contains("virtual_ip.address"),
            "{address}: {refused}"
        );
        if address == client {
            let preview = run
                .cluster
                .cli(&["diff", &run.cluster.write_config(&config)]);
            let preview = preview.expect("a migration can be previewed");
            assert!(
                preview.contains("+ virtual_ip")
                    && preview.contains("needs the address to be free"),
                "{preview}"
            );
        }
        for node in nodes() {
            run.cluster
                .status_at(node.number)
                .unwrap_or_else(|why| panic!("{} after {address}: {why}", node.name));
        }
    }
    run.served_again();
    run.assert_still_owner(leader);
    run.finish()
        .assert_changes_of_hand(0)
        .assert_nothing_failed();
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_configuration_applied_on_one_leader_is_there_on_the_next() {
    require_root!();
    let mut run = Watched::start(plan());
    run.cluster.apply(&with_extra_frontend()).expect("apply");
    let old = run.owner();
    let at = run.cluster.kill_machine(old);
    run.taken_over(old, at);
    let client = run.cluster.topology().client(1);
    wait::until("the new frontend to serve on the new leader", SOON, || {
        Session::open(client, run.on(EXTRA_PORT), Duration::from_secs(1))
            .map_err(|error| error.to_string())
    });
    run.finish().assert_changes_of_hand(1);
}

/// The sample servers listen on one port more than the cluster forwards.
fn plan() -> Plan {
    let mut plan = Plan::beside_others();
    plan.ports.push(EXTRA_PORT);
    plan
}

fn with_extra_frontend() -> Config {
    let mut config = plan().config;
    let settings = format!(
        "balance = \"leastconn\"\ncheck = {{ tcp = {EXTRA_PORT}, inter = \"1s\", fall = 3, rise = 2 }}\n"
    );
    config
        .backends
        .push(Backend::on_nodes("extra", &settings, &[1, 2, 3]));
    config.frontends.push(Frontend {
        name: "extra".into(),
        listeners: EXTRA_PORT.to_string(),
        backend: "extra".into(),
        settings: String::new(),
    });
    config
}
