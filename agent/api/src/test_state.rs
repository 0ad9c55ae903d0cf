//! Builds replicated state for unit tests.

use crate::context::internal_command;
use ha_core::base::id::NodeId;
use ha_core::base::time::Timestamp;
use ha_core::base::version::CURRENT;
use ha_core::model::check::CheckKind;
use ha_core::model::{ClusterConfig, Member, Role};
use ha_core::state::ClusterState;
use ha_core::state::command::Command;

pub fn apply(state: &mut ClusterState, command: Command) {
    let stamped = internal_command(Timestamp(1), command);
    state.apply(&stamped).unwrap();
}

pub fn configure(state: &mut ClusterState, config: ClusterConfig) {
    let command = Command::Configure {
        config,
        text: String::new(),
        expect: None,
    };
    apply(state, command);
}

/// Adds the cluster's only member.
pub fn add_member(state: &mut ClusterState, name: &str, role: Role) -> NodeId {
    let id = NodeId::from_random(1);
    let member = Member {
        id,
        name: name.into(),
        listen: ([10, 0, 0, 9], 7400).into(),
        address: [10, 0, 0, 9].into(),
        role,
        version: String::new(),
        record_versions: CURRENT,
        checks: CheckKind::known_set(),
    };
    apply(state, Command::AddMember(member));
    id
}
