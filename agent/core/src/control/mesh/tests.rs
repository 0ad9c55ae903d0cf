//! Tests of connectivity and consistency checks between three nodes.

use super::*;
use crate::base::time::Timestamp;
use crate::model::ClusterConfig;
use crate::model::DigestSource;
use crate::state::ClusterState;
use crate::state::command::Command;
use crate::state::labels::NodeLabels;
use crate::testing::{apply_at, config, configure, member, new_cluster, node};
use std::time::Duration;

const PORTS: [u16; 2] = [7200, 6000];

struct Site {
    state: ClusterState,
    reported: BTreeMap<NodeId, CrossCheckReport>,
}

fn mesh() -> Mesh {
    Mesh {
        name: "agents".into(),
        label: "imagenow".into(),
        ports: PORTS.to_vec(),
        within: Duration::from_secs(2),
    }
}

fn same() -> ConsistencyCheck {
    ConsistencyCheck {
        name: "queues".into(),
        copy: DigestSource::File("queues".into()),
        label: "imagenow".into(),
        every: Duration::from_secs(60),
    }
}

/// Nodes 1 to 3 have the label and node 4 does not. All paths work and all digests match.
fn site() -> Site {
    let mut site = Site {
        state: new_cluster(),
        reported: BTreeMap::new(),
    };
    for i in 1..=4 {
        site.apply(Command::AddMember(member(i)));
    }
    for i in 1..=3 {
        let labels = ["imagenow".to_owned()].into();
        let node_labels = NodeLabels {
            labels,
            ..NodeLabels::default()
        };
        let node = node(i);
        site.apply(Command::SetLabels { node, node_labels });
        let all = (1..=3).filter(|other| *other != i);
        let reached = all.map(crate::testing::node).collect();
        let mut reported = CrossCheckReport::default();
        let healthy = MeshReport {
            reached,
            broken: Vec::new(),
        };
        reported.meshes.insert("agents".into(), healthy);
        reported
            .copies
            .insert("queues".into(), DigestReport::default());
        site.reported.insert(node, reported);
    }
    let (meshes, checks) = (vec![mesh()], vec![same()]);
    site.apply(configure(ClusterConfig {
        meshes,
        consistency_checks: checks,
        ..config(Vec::new())
    }));
    site
}

impl Site {
    fn apply(&mut self, command: Command) {
        let at = Timestamp(self.state.clock.0 + 1000);
        apply_at(&mut self.state, at, command);
    }
    fn reported(&mut self, i: u8) -> &mut CrossCheckReport {
        self.reported.get_mut(&node(i)).unwrap()
    }
    fn found(&self) -> (CheckProblems, CheckProblems) {
        let (facts, reported) = (&self.state.facts, |id| self.reported.get(&id));
        (
            mesh_problems(facts, &mesh(), reported),
            consistency_problems(facts, &same(), reported),
        )
    }
    /// Logs and returns the new events.
    fn new_events(&mut self) -> Vec<String> {
        let (ways, copies) = self.found();
        let mut all = Vec::new();
        let kinds = [ConditionKind::Connectivity, ConditionKind::Consistency];
        for (kind, found) in kinds.into_iter().zip([ways, copies]) {
            for event in new_events(&self.state.facts, kind, &found) {
                all.push(event.display());
                self.apply(Command::Record(event));
            }
        }
        all
    }
}

#[test]
fn each_node_probes_every_port_of_every_peer() {
    let site = site();
    let facts = &site.state.facts;
    let ways = probe_targets(facts, &mesh(), node(1));
    let to = |i: u8, port: u16| (node(i), SocketAddr::from(([10, 0, 0, i], port)));
    let mut wanted: Vec<_> = [2, 3]
        .into_iter()
        .flat_map(|i| PORTS.map(|p| to(i, p)))
        .collect();
    wanted.sort();
    let mut sorted = ways;
    sorted.sort();
    assert_eq!(sorted, wanted);
    assert!(super::probe_targets(facts, &mesh(), node(4)).is_empty());
    let (found, _) = site.found();
    assert_eq!(found.len(), 3 * 2 * PORTS.len());
    assert!(found.values().all(Option::is_none));
}

#[test]
fn failure_and_recovery_are_each_logged_once() {
    let mut site = site();
    assert_eq!(site.new_events(), [""; 0], "everything is healthy at first");
    let way = BrokenPath {
        to: node(3),
        port: 7200,
        why: "refused".into(),
    };
    let healthy = site.reported(1).clone();
    let mesh = site.reported(1).meshes.get_mut("agents").unwrap();
    mesh.reached.remove(&node(3));
    mesh.broken.push(way);
    site.reported(2).copies.get_mut("queues").unwrap().digest.0[0] = 1;
    let faults = [
        "agents: node-1 to node-3 at port 7200: refused",
        "queues: nodes differ: node-1, node-3 | node-2",
    ];
    assert_eq!(site.new_events(), faults);
    let mesh = site.reported(1).meshes.get_mut("agents").unwrap();
    mesh.broken[0].why = "no answer within 2003 ms".into();
    assert_eq!(site.new_events(), [""; 0], "once for each fault");
    let (ways, _) = site.found();
    let other = &ways["agents: node-1 to node-3 at port 6000"];
    assert!(other.is_none(), "its other port is healthy");
    site.reported.remove(&node(1));
    let silent = site.new_events();
    assert!(
        silent.iter().all(|t| !t.starts_with("agents")),
        "{silent:?}"
    );
    site.reported.insert(node(1), healthy);
    site.reported(2).copies.get_mut("queues").unwrap().digest.0[0] = 0;
    let over = [
        "agents: node-1 to node-3 at port 7200: recovered",
        "queues: recovered",
    ];
    assert_eq!(site.new_events(), over);
    assert_eq!(site.new_events(), [""; 0]);
}

#[test]
fn node_in_maintenance_raises_nothing() {
    use crate::model::AdminState;
    use crate::state::command::AdminTarget;
    let mut site = site();
    for (from, to) in [(1, 3), (3, 2)] {
        let report = site.reported(from).meshes.get_mut("agents").unwrap();
        let (to, port, why) = (node(to), PORTS[0], "L4CON".to_owned());
        report.broken.push(BrokenPath { to, port, why });
    }
    site.reported(3).copies.get_mut("queues").unwrap().problem = "no such file".into();
    let set = |state| crate::testing::set_admin(AdminTarget::Node(node(3)), state, true);
    site.apply(set(AdminState::Maintenance));
    assert_eq!(site.new_events(), [""; 0]);
    site.apply(set(AdminState::Ready));
    assert_eq!(site.new_events().len(), 3);
}

#[test]
fn node_without_a_digest_is_named() {
    let mut site = site();
    site.reported(3).copies.get_mut("queues").unwrap().problem = "no such file".into();
    let (_, found) = site.found();
    assert_eq!(found["queues"].as_deref(), Some("node-3: no such file"));
    site.reported.remove(&node(3));
    assert!(
        site.found().1.is_empty(),
        "the differing node has not reported, so the status is unknown"
    );
    site.reported.clear();
    assert!(site.found().1.is_empty());
}

#[test]
fn report_is_bounded() {
    let mut reported = CrossCheckReport::default();
    for i in 0..1000 {
        let name = format!("{i:04}");
        let broken = BrokenPath {
            to: node(1),
            port: 1,
            why: "ä".repeat(i),
        };
        let mesh = MeshReport {
            reached: BTreeSet::new(),
            broken: vec![broken; 1000],
        };
        reported.meshes.insert(name.clone(), mesh);
        reported.copies.insert(name, DigestReport::default());
    }
    let kept = reported.bounded();
    assert_eq!(
        (kept.meshes.len(), kept.copies.len()),
        (ENTRIES_MAX, ENTRIES_MAX)
    );
    assert!(kept.meshes.values().all(|m| m.broken.len() == ENTRIES_MAX));
    let longest = kept.meshes.values().flat_map(|m| &m.broken);
    let longest = longest.map(|way| way.why.chars().count()).max();
    assert_eq!(longest, Some(255), "the first 256 of them");
}

#[test]
fn the_failure_of_a_check_that_is_removed_ends() {
    let mut site = site();
    site.reported(2).copies.get_mut("queues").unwrap().digest.0[0] = 1;
    assert_eq!(site.new_events().len(), 1);
    let (mut facts, none) = (Facts::clone(&site.state.facts), CheckProblems::new());
    assert_eq!(new_events(&facts, ConditionKind::Consistency, &none), []);
    std::sync::Arc::make_mut(&mut facts.config)
        .consistency_checks
        .clear();
    let ends = new_events(&facts, ConditionKind::Consistency, &none);
    let ends: Vec<String> = ends.iter().map(TypedEvent::display).collect();
    assert_eq!(ends, ["queues: no longer checked"]);
}
