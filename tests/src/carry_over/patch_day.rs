//! The manual's patch day and a rolling restart, while a client sends jobs.

use super::{BOUND, Job, Jobs, wait_for_fault_tolerance};
use crate::cluster::Cluster;
use crate::observer::{Observer, Reign};
use crate::system::System as _;
use crate::{assert_timing, wait};

const JOBS_MIN: usize = 200;

/// Asserts that no job is cut. Node-1 both loses and gains the VIP.
pub fn run(cluster: &mut Cluster) {
    cluster.make_owner(1, BOUND);
    let observer = cluster.observe();
    let jobs = Jobs::start(cluster.topology().client(1), cluster.address());
    for node in cluster.plan.members() {
        patch_as_owner(cluster, &observer, node);
    }
    observer.phase("back to node-1");
    cluster.make_owner(1, BOUND);
    wait_for_fault_tolerance(cluster);
    rolling_restart(cluster, &observer);
    wait::until("enough jobs", BOUND, || {
        let count = jobs.count();
        (count >= JOBS_MIN).then_some(()).ok_or(count.to_string())
    });
    let report = observer.finish();
    let jobs = jobs.finish();
    println!("{report}");
    report.assert_single_owner();
    judge(&jobs, &report.reigns[&cluster.plan.vip()]);
}

fn patch_as_owner(cluster: &mut Cluster, observer: &Observer, node: u8) {
    let name = format!("node-{node}");
    let other = cluster.other_than(node);
    observer.phase(&format!("move to {name}"));
    cluster.make_owner(node, BOUND);
    // A new leader counts its predecessor as unreachable until that node has answered.
    wait_for_fault_tolerance(cluster);
    observer.phase(&format!("patch {name}"));
    let patched = cluster.cli_at(other, &["patch", &name], BOUND);
    patched.ok().expect("the node becomes empty");
    cluster.kill_server(node);
    restart_agent(cluster, node);
    cluster.start_server(node);
    let returned = cluster.cli_at(other, &["return", &name], BOUND);
    returned.ok().expect("the node returns");
    cluster.wait_for_all_serving();
    wait_for_fault_tolerance(cluster);
}

fn rolling_restart(cluster: &mut Cluster, observer: &Observer) {
    let dir = cluster.topology().dir().to_owned();
    // The command asks for a restart with a file, and waits until this test removes it.
    let command = format!(
        "f={}/$HA_NODE.restart; touch $f; while [ -e $f ]; do sleep 0.1; done",
        dir.display()
    );
    let request = |node: u8| dir.join(format!("node-{node}.restart"));
    let linux = cluster
        .plan
        .members()
        .filter(|node| cluster.windows(*node).is_none());
    let socket = |node: u8| {
        format!(
            "unix:{}/data/control.sock",
            cluster.machine(node).dir().display()
        )
    };
    let sockets = Vec::from_iter(linux.map(socket)).join(",");
    let words = [
        "--address",
        &sockets,
        "rolling-restart",
        "--command",
        &command,
    ];
    observer.phase("rolling restart");
    let client = cluster.topology().client(1);
    let mut rolling = client.spawn("rolling-restart", cluster.plan.cli_program(), &words);
    for _ in cluster.plan.members() {
        let node = wait::until("the next node's turn", BOUND, || {
            let asked = cluster.plan.members().find(|node| request(*node).exists());
            asked.ok_or_else(|| rolling.tail())
        });
        observer.phase(&format!("restart node-{node}"));
        restart_agent(cluster, node);
        std::fs::remove_file(request(node)).expect("the request exists");
    }
    let status = wait::until("the rolling restart to end", BOUND, || {
        rolling.ended().ok_or_else(|| rolling.tail())
    });
    assert!(status.success(), "{}", rolling.tail());
}

fn restart_agent(cluster: &mut Cluster, node: u8) {
    match cluster.windows(node) {
        Some(windows) => windows.stop_agent(),
        None => cluster.stop_agent(node),
    }
    cluster.start_agent(node);
}

fn judge(jobs: &[Job], reigns: &[Reign]) {
    let cut = Vec::from_iter(jobs.iter().filter_map(|job| job.as_ref().err()));
    let changes = reigns.windows(2).filter(|pair| pair[0].mac != pair[1].mac);
    let moves = Vec::from_iter(changes.map(|pair| pair[1].first));
    // A job that had its banner before the new owner's first frame belongs to a former owner.
    let carried = Vec::from_iter(moves.iter().map(|at| {
        let whole = jobs.iter().flatten();
        whole.filter(|open| open.contains(at)).count()
    }));
    println!(
        "{} of {} jobs cut; whole jobs across each move: {carried:?}",
        cut.len(),
        jobs.len()
    );
    assert_timing!(
        Stability,
        cut.is_empty(),
        "moves at {moves:.3?} cut {cut:#?}"
    );
    assert!(
        moves.len() >= 4,
        "each patch and the rolling restart must move the VIP"
    );
    assert_timing!(
        Coverage,
        !carried.contains(&0),
        "a move met no job: {carried:?}"
    );
}
