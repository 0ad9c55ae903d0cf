//! The owner leaves ARP and neighbour discovery for a routed VIP to a balancer on its segment.

use ha_tests::cluster::{Cluster, Mode, Plan, Timing};
use ha_tests::netns::{Family, Machine};
use ha_tests::scenario::SOON;
use ha_tests::system::System as _;
use ha_tests::{require_root, wait};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_millis(500);
/// The numbers of the client machines.
const BALANCER: u8 = 1;
const DEVICE: u8 = 2;

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_owner_yields_in_kernel_mode() {
    require_root!();
    the_owner_yields(Mode::Proxy, Family::Four);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_owner_yields_in_ipv6() {
    require_root!();
    the_owner_yields(Mode::Proxy, Family::Six);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_owner_yields_in_packet_mode() {
    require_root!();
    the_owner_yields(Mode::Packet, Family::Four);
}

fn the_owner_yields(mode: Mode, family: Family) {
    let mut plan = Plan {
        clients: 2,
        agent_lines: "probe_vip = false\n",
        ..mode.plan(515).in_family(family)
    };
    plan.config.timing = Timing::Wan;
    plan.config.vip_settings += "routed = true\n";
    let cluster = Cluster::start(plan);
    let vip = cluster.plan.vip();
    let balancer = cluster.topology().client(BALANCER);
    let device = cluster.topology().client(DEVICE);
    wait_for_service(&cluster, device);

    let path = cluster.topology().dir().join("probe.toml");
    let probe = format!("[owner_probe]\nallow = '{}'\n", balancer.ip());
    std::fs::write(&path, cluster.plan.config.to_toml() + &probe).unwrap();
    cluster
        .cli(&["apply", "--yes", &path.to_string_lossy()])
        .unwrap();
    // Nobody else answers yet, so the device still depends on the owner.
    move_vip(&cluster);
    wait_for_service(&cluster, device);

    balancer.sh(&format!("ip address add {vip} dev eth0 nodad"));
    let owner = move_vip(&cluster);
    if matches!(mode, Mode::Proxy) {
        // The filter must return after a firewall reload.
        owner.sh("nft flush ruleset");
        let table_family = if vip.is_ipv4() { "arp" } else { "ip6" };
        let list = format!("list set {table_family} ha_routed hidden");
        wait::until("the filter", SOON, || {
            let set = owner.run(&["nft", &list], SOON).ok()?;
            set.contains(&vip.to_string()).then_some(()).ok_or(set)
        });
    }
    assert_hidden(&cluster, owner, balancer, device);
}

fn assert_hidden(cluster: &Cluster, owner: &Machine, balancer: &Machine, device: &Machine) {
    let vip = cluster.plan.vip();
    let from_vip = match cluster.plan.family {
        Family::Four => format!("arp saddr ip {vip}"),
        Family::Six => {
            format!("ip6 saddr {vip} icmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert }}")
        }
    };
    let owners_mac = owner.mac_text();
    device.sh(&format!(
        "nft 'add table netdev seen
        add chain netdev seen frames {{ type filter hook ingress device eth0 priority 0; }}
        add rule netdev seen frames ether saddr {owners_mac} {from_vip} counter'"
    ));
    // This outlasts the owner's search, after which it would answer.
    wait::throughout(
        "the owner to stay out of ARP",
        Duration::from_secs(2),
        || {
            device.sh("ip neigh flush all");
            // The attempt only makes the device resolve the VIP.
            device.connect(cluster.address(), PATIENCE).ok();
            let entry = device.sh(&format!("ip neigh show {vip}"));
            (!entry.contains(&owners_mac)).then_some(()).ok_or(entry)
        },
    );
    assert!(
        device
            .sh(&format!("ip neigh show {vip}"))
            .contains(&balancer.mac_text())
    );

    // The packets now arrive as a balancer forwards them, and the owner must resolve the device.
    device.sh(&format!(
        "ip neigh replace {vip} dev eth0 lladdr {owners_mac} nud permanent"
    ));
    owner.sh("ip neigh flush all");
    wait_for_service(cluster, device);
    let seen = device.sh("nft list table netdev seen");
    assert!(seen.contains("packets 0 "), "{seen}");
}

/// Returns the new owner. `make_owner` would look for it by ARP in packet mode.
fn move_vip(cluster: &Cluster) -> &Machine {
    let former = cluster.wait_for_agreed_owner(SOON);
    wait::until("a move", SOON, || cluster.cli(&["move-leader", "--yes"]));
    wait::until("another owner", SOON, || {
        let name = cluster.status()?.owner.ok_or("no owner")?;
        let owner = Cluster::number(&name);
        (owner != former)
            .then(|| cluster.machine(owner))
            .ok_or(name)
    })
}

fn wait_for_service(cluster: &Cluster, device: &Machine) {
    wait::until("a connection to the VIP", SOON, || {
        device.sh("ip neigh flush all");
        device
            .connect(cluster.address(), PATIENCE)
            .map_err(|error| error.to_string())
    });
}
