//! Faults in packet mode, where no kernel has the VIP. `HA_SEED` sets the seed.
//!
//! During each fault of the VIP owner, the switch broadcasts ARP requests, and the observer checks
//! that only one node answers.

use ha_tests::cluster::{Cluster, Plan};
use ha_tests::random_faults::{Fault, Series};
use ha_tests::require_root;
use ha_tests::survivor::is_full;
use ha_tests::system::System as _;
use ha_tests::turn::Turn;

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn random_faults_never_cause_two_owners() {
    require_root!();
    // The long version has the `lan` timing, with which other tests could cause a failover.
    let turn = if is_full() {
        Turn::Alone
    } else {
        Turn::BesideOthers
    };
    let mut cluster = Cluster::start(Plan {
        vip: "packet",
        turn,
        ..Plan::default()
    });
    assert_eq!(cluster.topology().who_has(cluster.plan.vip()), [0_u8; 0]);
    let series = Series {
        seed: std::env::var("HA_SEED").map_or(0, |seed| seed.parse().unwrap()),
        count: if is_full() { 150 } else { Fault::ALL.len() },
        faults: &Fault::ALL,
        failover_timeout: cluster.plan.config.timing.failover_timeout(),
    };
    series.run(&mut cluster);
}
