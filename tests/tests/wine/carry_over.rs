//! Jobs outlast the moves of the VIP between a Windows node and Linux nodes in kernel mode.

use ha_tests::carry_over::{PORT, patch_day};
use ha_tests::cluster::{Cluster, Config};
use ha_tests::wine::Adapter;

use crate::{is_ready, plan};

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_patch_day_cuts_no_job_between_windows_and_linux() {
    if !is_ready() {
        return;
    }
    let mut plan = plan(3);
    plan.first_members = 3;
    plan.config.backends = Config::simple(PORT, &[1, 2, 3]).backends;
    let mut cluster = Cluster::machines_only(plan);
    (1..=3).for_each(|node| cluster.start_server(node));
    cluster.init_with_npcap(1, Adapter::default());
    cluster.join(2, 1);
    cluster.join(3, 1);
    cluster.wait_for_all_serving();
    patch_day::run(&mut cluster);
}
