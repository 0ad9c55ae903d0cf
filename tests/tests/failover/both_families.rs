//! The IPv4 and IPv6 virtual IPs of a frontend stay on one node and move together.

use ha_tests::client::GapClient;
use ha_tests::cluster::{Cluster, Plan};
use ha_tests::netns::{Family, VIP4, VIP6};
use ha_tests::observer::Observer;
use ha_tests::require_root;
use ha_tests::scenario::SOON;
use ha_tests::system::System;
use ha_tests::wait;
use std::net::{IpAddr, SocketAddr};

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn both_families_share_servers_and_fail_over_together() {
    require_root!();
    let mut cluster = Cluster::start(Plan::beside_others());
    let file = cluster.topology().dir().join("both.toml");
    std::fs::write(&file, with_both(&cluster)).expect("a file");
    let file = file.to_string_lossy().into_owned();
    cluster.cli(&["apply", "--yes", &file]).expect("applied");
    let vips: [IpAddr; 2] = [VIP4, VIP6].map(|a| a.parse().expect("an address"));
    let observer = Observer::start(cluster.topology(), &vips);
    let machine = cluster.topology().client(1);
    let clients =
        vips.map(|vip| GapClient::start(machine, SocketAddr::new(vip, cluster.plan.ports[0])));
    let together = |cluster: &Cluster| {
        for client in &clients {
            client.wait_for_service(50, SOON);
        }
        wait::until("one node to hold both", SOON, || {
            let held = vips.map(|vip| cluster.topology().who_has(vip));
            match (&held[0][..], &held[1][..]) {
                ([a], [b]) if a == b => Ok(*a),
                _ => Err(format!("{held:?}")),
            }
        })
    };
    let old = together(&cluster);
    status_shows_both(&cluster, old);
    bound_by_address(&cluster, [machine.ip4(), machine.ip6()]);

    cluster.move_leader(None).expect("move-leader");
    cluster.wait_for_other_owner(old, SOON);
    let new = together(&cluster);
    assert_ne!(new, old);
    observer.phase("who holds loses power");
    cluster.kill_machine(new);
    cluster.wait_for_other_owner(new, SOON);
    let last = together(&cluster);
    status_shows_both(&cluster, last);

    let report = observer.finish();
    println!("{report}");
    report.assert_single_owner();
    for (vip, client) in vips.into_iter().zip(clients) {
        assert_eq!(report.changes_of_hand(vip), 2, "{vip}\n{report}");
        println!("{vip}: {}", client.finish());
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_node_without_ipv6_reports_it() {
    require_root!();
    let mut cluster = Cluster::start(Plan::beside_others());
    let owner = cluster.wait_for_agreed_owner(SOON);
    let node = cluster.machine(owner);
    node.sysctl("net/ipv6/conf/eth0/disable_ipv6", "1");
    let file = cluster.topology().dir().join("both.toml");
    std::fs::write(&file, with_both(&cluster)).expect("a file");
    let file = file.to_string_lossy().into_owned();
    let refused = cluster.cli_at(owner, &["apply", "--yes", &file], SOON);
    let words = format!("{}{}", refused.stderr, refused.text());
    assert_ne!(refused.code, Some(0), "{words}");
    for word in ["IPv6 is disabled on eth0", VIP6, "disable_ipv6=0"] {
        assert!(words.contains(word), "{word}: {words}");
    }
    assert_eq!(cluster.owner(), Some(owner), "nothing was changed");
    // A follower without IPv6 refuses the change too. If it loses IPv6 later, it reports that.
    node.sysctl("net/ipv6/conf/eth0/disable_ipv6", "0");
    let other = cluster.other_than(owner);
    cluster
        .machine(other)
        .sysctl("net/ipv6/conf/eth0/disable_ipv6", "1");
    let apply = || cluster.cli_at(owner, &["apply", "--yes", &file], SOON).ok();
    let refused = apply().expect_err("the follower's refusal");
    assert!(
        refused.contains(&format!("node-{other} cannot carry out")),
        "{refused}"
    );
    let set_disabled = |value| {
        cluster
            .machine(other)
            .sysctl("net/ipv6/conf/eth0/disable_ipv6", value)
    };
    set_disabled("0");
    apply().expect("applied");
    wait::until("the follower to fence the new VIP", SOON, || {
        let rules = cluster.machine(other).sh("nft list ruleset");
        rules.contains(VIP6).then_some(()).ok_or(rules)
    });
    // The follower ends its configuration, so that only its periodic check can see the loss.
    std::thread::sleep(std::time::Duration::from_secs(1));
    set_disabled("1");
    wait::until("the follower to say why it cannot take over", SOON, || {
        let output = cluster.cli_at(owner, &["explain", "vip"], SOON).text();
        match output.contains("IPv6 is disabled on eth0") {
            true => Ok(()),
            false => Err(output),
        }
    });
    cluster
        .machine(other)
        .sysctl("net/ipv6/conf/eth0/disable_ipv6", "0");
    wait::until("it to be fit again", SOON, || {
        let output = cluster.cli_at(owner, &["explain", "vip"], SOON).text();
        match output.contains("IPv6 is disabled") {
            false => Ok(()),
            true => Err(output),
        }
    });
    cluster.stop_agent(owner);
    cluster.wait_for_owner(SOON);
}

fn with_both(cluster: &Cluster) -> String {
    let mut config = cluster.plan.config.clone();
    config.virtual_ips = [Family::Four, Family::Six].map(Family::vip).to_vec();
    let both = "virtual_ip = [\"print\", \"print-2\"]";
    config.to_toml().replace("virtual_ip = \"print\"", both)
}

fn status_shows_both(cluster: &Cluster, owner: u8) {
    let status = cluster.cli_json(&["status"]).expect("a status");
    let shown: Vec<_> = status["virtual_ips"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|v| {
            (
                v["address"].as_str().unwrap_or_default(),
                v["holder"].as_str().unwrap_or_default(),
            )
        })
        .collect();
    let (owner, vips) = (
        format!("node-{owner}"),
        [Family::Four, Family::Six].map(Family::vip),
    );
    assert_eq!(shown, vips.each_ref().map(|v| (v.as_str(), owner.as_str())));
    assert_eq!(status["frontends"][0]["virtual_ip"], "print,print-2");
}

/// A machine with two addresses is two clients.
fn bound_by_address(cluster: &Cluster, clients: [IpAddr; 2]) {
    for client in clients {
        let found = cluster
            .cli(&["whereis", &client.to_string()])
            .expect("bound");
        assert!(
            found.contains(&client.to_string()) && found.contains("server-"),
            "{found}"
        );
    }
}
