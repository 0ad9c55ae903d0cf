//! Samba, DNS and SNMP through the virtual IP, as described in `docs/concepts/balancing.md#udp`.

use std::time::Duration;

use ha_tests::cluster::{Cluster, Config};
use ha_tests::hangs;
use ha_tests::netns::Machine;
use ha_tests::require_root;
use ha_tests::scenario::SOON;
use ha_tests::servers::{dns, samba};
use ha_tests::system::System;
use ha_tests::wait;

const BOUND: Duration = Duration::from_secs(10);

/// A cluster with these listeners, a server on every node and a health check on that port.
fn behind(listeners: &str, check: u16) -> Cluster {
    let mut config = Config::simple(check, &[1, 2, 3]);
    config.frontends[0].listeners = listeners.into();
    config.backends[0].settings += "persistence = {}\n";
    Cluster::start_without_servers(config)
}

/// The output of a program that must succeed on the client.
fn run(client: &Machine, words: &[&str]) -> Result<String, String> {
    client.run(words, BOUND).ok()
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn names_and_shares_of_samba_are_reached_through_the_virtual_ip() {
    require_root!("nmbd", "smbd", "nmblookup", "smbclient");
    let cluster = behind("\"udp/137\", \"udp/138\", 139, 445", 445);
    let samba: Vec<_> = (1..=3).map(|n| samba::start(cluster.machine(n))).collect();
    cluster.wait_for_all_serving();
    cluster.wait_for_open_port(139);
    cluster.wait_for_open_port(445);
    let client = cluster.topology().client(1);
    let vip = cluster.address().ip().to_string();
    let lookup = |words: &[&str]| {
        let all = [&["nmblookup", "-s", "/dev/null"], words].concat();
        run(client, &all)
    };
    let met = wait::until("the name service to answer", SOON, || {
        let reported = lookup(&["-A", &vip])?;
        let node = (1..=3).find(|n| reported.contains(&format!("NODE-{n} ")));
        node.ok_or(reported)
    });
    let name = format!("NODE-{met}");
    let reported = lookup(&["-U", &vip, "--recursion", &name]).expect("its own name");
    let own = cluster.machine(met).ip4().to_string();
    assert!(
        reported.contains(&own),
        "it names its own address, not the virtual IP: {reported}"
    );
    let other = format!("NODE-{}", met % 3 + 1);
    let reported = lookup(&["-U", &vip, "--recursion", &other]);
    assert!(reported.is_err(), "each answers for itself: {reported:?}");

    // A client reaches the same server on both ports, under any NetBIOS name.
    for (port, name) in [
        ("445", name.as_str()),
        ("139", name.as_str()),
        ("139", "PRINT"),
    ] {
        let share = format!("//{name}/share");
        let words = ["smbclient", "-s", "/dev/null", "-N", "-p", port, "-I", &vip];
        let all = [&words[..], &[share.as_str(), "-c", "get who -"]].concat();
        let reported = run(client, &all).expect("a file");
        assert!(
            reported.contains(&format!("node-{met}")),
            "{port} {name}: {reported}"
        );
    }

    let share = format!("//{vip}/share");
    for device in 1..=9 {
        hangs::act_as(&cluster, device);
        let words = ["smbclient", "-s", "/dev/null", "-N", &share, "-c", "ls"];
        run(client, &words).expect("a listing");
    }
    hangs::scan(&cluster, 445);
    hangs::assert_no_mark(&cluster);
    drop(samba);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn dns_and_snmp_are_answered_through_the_virtual_ip() {
    require_root!("dnsmasq", "dig", "snmpd", "snmpget");
    let cluster = behind("53, \"udp/53\", \"udp/161\"", 53);
    let servers: Vec<_> = (1..=3)
        .map(|n| {
            let machine = cluster.machine(n);
            let address = format!("--address=/who.test/10.0.0.{n}");
            let file = machine.dir().join("snmpd.conf");
            let text = format!("rocommunity public\nsysName node-{n}\n");
            std::fs::write(&file, text).expect("snmpd.conf");
            let file = file.to_string_lossy();
            [
                dns(machine, &[&address]),
                machine.spawn(
                    "snmpd",
                    "snmpd",
                    &["-f", "-C", "-c", &file, "-Lo", "udp:161"],
                ),
            ]
        })
        .collect();
    cluster.wait_for_all_serving();
    let client = cluster.topology().client(1);
    let vip = cluster.address().ip().to_string();
    let server = format!("@{vip}");
    let asked = |how: &str| {
        let words = [
            "dig", "+short", "+tries=1", "+time=2", how, &server, "who.test",
        ];
        run(client, &words).map(|reported| reported.trim().to_owned())
    };
    let met = wait::until("DNS to answer", SOON, || {
        let reported = asked("+notcp")?;
        let number = reported.strip_prefix("10.0.0.").map(str::to_owned);
        number.ok_or(reported)
    });
    for how in ["+notcp", "+tcp", "+notcp"] {
        let reported = asked(how).expect("an answer");
        assert_eq!(
            reported,
            format!("10.0.0.{met}"),
            "{how}: one client, one server"
        );
    }
    let words = [
        "snmpget",
        "-v2c",
        "-c",
        "public",
        "-Ovq",
        "-t",
        "2",
        &vip,
        ".1.3.6.1.2.1.1.5.0",
    ];
    let reported = wait::until("SNMP to answer", SOON, || run(client, &words));
    assert!(reported.contains(&format!("node-{met}")), "{reported}");
    drop(servers);
}
