//! Serving without quorum in a cluster of two releases.

use ha_tests::cluster::{Cluster, Plan, agent_program, release_dir};
use ha_tests::require_root;
use ha_tests::survivor::faults::{self, Fault};
use ha_tests::survivor::{BOUND, plan};

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn no_fault_gives_two_owners_during_an_upgrade_or_after_its_rollback() {
    require_root!();
    let Some(release) = release_dir(super::LATEST_RELEASE) else {
        return;
    };
    let mut cluster = Cluster::start(Plan {
        release: Some(release),
        ..plan(2, "kernel")
    });
    let (old, new) = (cluster.plan.agent_program(), agent_program());
    for (program, owner) in [(&new, 1), (&new, 2), (&old, 2)] {
        cluster.stop_agent(2);
        cluster.start_agent_of(2, program);
        for fault in Fault::ALL {
            cluster.wait_for_all_serving();
            cluster.make_owner(owner, BOUND);
            faults::assert_one_owner(&mut cluster, &[fault]);
        }
    }
}
