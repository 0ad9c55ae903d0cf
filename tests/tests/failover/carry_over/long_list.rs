//! A planned move whose list of connections is so long that the VIP reaches the next owner first.

use std::thread::sleep;

use ha_core::control::carry_over::LIST_WAIT;
use ha_tests::carry_over::{BOUND, plan, wait_for_fault_tolerance};
use ha_tests::cluster::{Cluster, Plan};
use ha_tests::turn::Turn;
use ha_tests::{require_root, sys};

use super::connect;
use super::frozen_owner::IDLE_AFTER;

const OPEN_FILES: u64 = 20_000;
/// Just within the default limit for one client, which follows from [`OPEN_FILES`].
const CONNECTIONS: usize = 1800;

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_move_resets_no_idle_connection_in_kernel_mode() {
    require_root!();
    move_idle_connections("kernel");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_move_resets_no_idle_connection_in_packet_mode() {
    require_root!();
    move_idle_connections("packet");
}

fn move_idle_connections(vip: &'static str) {
    sys::open_files_max(OPEN_FILES).expect("the open file limit");
    let cluster = Cluster::start(Plan {
        turn: Turn::Alone,
        ..plan(vip, &[3])
    });
    cluster.make_owner(1, BOUND);
    for next_owner in [2, 1, 2] {
        wait_for_fault_tolerance(&cluster);
        let open = Vec::from_iter((0..CONNECTIONS).map(|_| connect(&cluster)));
        sleep(IDLE_AFTER);
        cluster.make_owner(next_owner, BOUND);
        sleep(LIST_WAIT);
        let cut = Vec::from_iter(open.into_iter().filter_map(|idle| idle.close().err()));
        assert!(cut.is_empty(), "{} were cut: {}", cut.len(), cut[0]);
    }
}
