//! Samples of labels, hooks, meshes and consistency checks.

use super::*;
use ha_core::control::hooks::HookReport;
use ha_core::control::mesh::{BrokenPath, CrossCheckReport, DigestReport, MeshReport};
use ha_core::state::hooks::HookTurn;
use ha_core::state::labels::NodeLabels;

pub(in crate::samples) fn node_labels() -> NodeLabels {
    NodeLabels {
        labels: ["management".to_owned()].into(),
        facts: [("guid".to_owned(), "4d36".to_owned())].into(),
    }
}

pub(in crate::samples) fn hook_report() -> HookReport {
    HookReport {
        turn: 3,
        failed: "no room".to_owned(),
        differs: "+serverIP2=10.0.0.2".to_owned(),
        problem: "no such file".to_owned(),
    }
}

pub(in crate::samples) fn cross_check_report() -> CrossCheckReport {
    let broken = BrokenPath {
        to: node(3),
        port: 7200,
        why: "refused".to_owned(),
    };
    let mesh = MeshReport {
        reached: [node(2)].into(),
        broken: vec![broken],
    };
    let copy = DigestReport {
        digest: digest(7),
        problem: "no such file".to_owned(),
    };
    CrossCheckReport {
        meshes: [("agents".to_owned(), mesh)].into(),
        copies: [("queues".to_owned(), copy)].into(),
    }
}

pub(super) fn meshes() -> Vec<Mesh> {
    vec![Mesh {
        name: "agents".to_owned(),
        label: "imagenow".to_owned(),
        ports: vec![7200, 6000],
        within: Duration::from_millis(100),
    }]
}

pub(super) fn consistency_checks() -> Vec<ConsistencyCheck> {
    let copies = [
        DigestSource::Action("export".to_owned()),
        DigestSource::File("queues".to_owned()),
    ];
    let same = |copy: DigestSource| ConsistencyCheck {
        name: copy.to_string(),
        copy,
        label: "collector".to_owned(),
        every: MINUTE,
    };
    copies.map(same).into()
}

pub(super) fn hook_turn() -> HookTurn {
    HookTurn {
        turn: 3,
        node: node(2),
        since: NOW,
        ended: Some(NOW),
        failed: "no room".to_owned(),
        again: true,
    }
}
