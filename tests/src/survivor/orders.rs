//! Fails and restores nodes in a given order, and measures the downtime of each step.
//!
//! An order is a text such as `-ab +b +a`: the nodes `a` and `b` fail together, and then return one
//! by one. Node `a` is the VIP owner at the start.

use std::time::{Duration, Instant};

use super::{BOUND, STEADY};
use crate::client::Outcome;
use crate::cluster::{Cluster, Timing};
use crate::system::System as _;

const SERVED_WITHIN: Duration = Duration::from_secs(5);
/// Longer than it takes a node to notice a step.
const SETTLE: Duration = Duration::from_millis(1500);

/// Every order in which all nodes, or all but one, fail and return. For three nodes also each pair
/// at once, and the survivor's failure after the first return. `HA_SEED` selects the first order.
pub fn all(nodes: u8) -> Vec<String> {
    let permutations: &[&str] = match nodes {
        2 => &["ab", "ba"],
        _ => &["abc", "bca", "cab", "acb", "bac", "cba"],
    };
    let each =
        |sign, nodes: &str| Vec::from_iter(nodes.chars().map(|n| format!("{sign}{n}"))).join(" ");
    let mut orders = Vec::new();
    for failures in permutations {
        match Vec::from_iter(failures.chars())[..] {
            [x, y, z] => orders.extend([
                format!("-{x}{y} +{x} +{y}"),
                format!("-{x} -{y} +{x} +{y}"),
                format!("-{x} -{y} +{y} +{x}"),
                format!("-{x} -{y} +{x} -{z} +{y} +{z}"),
            ]),
            ref two => orders.push(format!("-{0} +{0}", two[0])),
        }
        let with = |returns: &&str| format!("{} {}", each('-', failures), each('+', returns));
        orders.extend(permutations.iter().map(with));
    }
    let first =
        std::env::var("HA_SEED").map_or(0, |seed| seed.parse().expect("a number")) % orders.len();
    orders.rotate_left(first);
    orders
}

/// Asserts that no two nodes answer at once, and that the client is served after each step that
/// leaves a node running: within 5 s, if the timing is `lan`.
pub fn run(cluster: &mut Cluster, orders: &[impl AsRef<str>]) {
    let name = format!(
        "{} nodes, {}, {}",
        cluster.plan.nodes,
        cluster.plan.vip,
        cluster.plan.vip()
    );
    let _asking = cluster.topology().keep_asking(cluster.plan.vip());
    let is_lan = matches!(cluster.plan.config.timing, Timing::Lan);
    let mut slow = Vec::new();
    for order in orders.iter().map(AsRef::as_ref) {
        let (observer, client) = (cluster.observe(), super::client(cluster, 1));
        let mut nodes = Vec::from_iter(cluster.plan.members());
        nodes.rotate_left(usize::from(cluster.wait_for_owner(BOUND)) - 1);
        let (mut running, mut downtimes) = (nodes.len(), Vec::new());
        for step in order.split(' ') {
            observer.phase(step);
            let (mut from, was_down) = (Instant::now(), running == 0);
            for node in step[1..]
                .bytes()
                .map(|letter| nodes[usize::from(letter - b'a')])
            {
                if step.starts_with('-') {
                    fail(cluster, node);
                    running -= 1;
                } else {
                    start(cluster, node);
                    running += 1;
                }
            }
            if running == 0 {
                continue;
            }
            if was_down {
                from = Instant::now();
            }
            std::thread::sleep(SETTLE);
            if running == nodes.len() {
                cluster.wait_for_all_serving();
            }
            client.wait_for_service(STEADY, BOUND);
            let history = client.history();
            let served = history
                .attempts
                .iter()
                .filter(|a| matches!(a.outcome, Outcome::Answered(_)));
            let mut times: Vec<_> = served
                .map(|a| a.ended)
                .filter(|at| *at > from)
                .chain([from])
                .collect();
            times.sort();
            let downtime = times
                .windows(2)
                .map(|pair| pair[1] - pair[0])
                .max()
                .expect("a success");
            if is_lan && downtime > SERVED_WITHIN + history.own_pause {
                slow.push(format!("{step} of `{order}`: {downtime:?}"));
            }
            downtimes.push(format!("{step} {:.1} s", downtime.as_secs_f64()));
        }
        println!("{name}: `{order}`: {}", downtimes.join(", "));
        observer.finish().assert_no_overlap(cluster.plan.vip());
    }
    crate::assert_timing!(Downtime, slow.is_empty(), "{name}: {slow:#?}");
}

/// Wine takes long to boot, so a Windows machine only loses its cable and its agent.
fn fail(cluster: &mut Cluster, node: u8) {
    if cluster.windows(node).is_some() {
        cluster.machine(node).unplug();
        cluster.kill_process(node);
    } else {
        cluster.kill_machine(node);
    }
}

fn start(cluster: &mut Cluster, node: u8) {
    if cluster.machine(node).is_on() {
        cluster.machine(node).plug();
    } else {
        cluster.machine(node).power_on();
        cluster.start_server(node);
    }
    cluster.start_agent(node);
}
