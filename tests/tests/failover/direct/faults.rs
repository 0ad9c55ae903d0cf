//! Random faults, during which every server has the VIP. `HA_SEED` sets the seed.

use std::time::Duration;

use ha_tests::cluster::Plan;
use ha_tests::netns::Family;
use ha_tests::random_faults::{Fault, Series};
use ha_tests::turn::Turn;

use super::{is_full, plan, start};

ha_tests::in_both_families!(only_one_node_answers_arp_and_neighbour_discovery);

fn only_one_node_answers_arp_and_neighbour_discovery(family: Family) {
    let mut cluster = start(Plan {
        turn: Turn::Alone,
        ..plan(family)
    });
    // The short run divides the faults that `survival` lacks between the families.
    let faults: &[Fault] = match family {
        _ if is_full() => &Fault::ALL,
        Family::Four => &[Fault::ShortSuspension, Fault::Partition],
        Family::Six => &[Fault::Suspension, Fault::OneWayPartition, Fault::Unplugged],
    };
    let series = Series {
        seed: std::env::var("HA_SEED").map_or(0, |seed| seed.parse().unwrap()),
        count: if is_full() { 50 } else { faults.len() },
        faults,
        failover_timeout: Duration::from_millis(300),
    };
    series.run(&mut cluster);
}
