//! Fixtures shared by the tests of several modules.

use crate::base::id::{Epoch, ServerId};
use crate::base::time::{Instant, Timestamp};
use crate::base::version::CURRENT;
use crate::control::vip_check::{NEVER_OWNS_VIP, ObstacleKind, VipCheckState};
use crate::model::check::HealthReason;
pub use crate::model::testing::*;
use crate::model::{AdminState, ClusterConfig, Timing};
use crate::state::command::{AdminChange, AdminTarget, Command, HealthChange};
use crate::state::stick::StickEntry;
use crate::state::{ClusterState, Facts};
use std::sync::Arc;
use std::time::Duration;

pub fn at_ms(ms: u64) -> Instant {
    Instant(ms * 1_000_000)
}

pub fn configure(config: ClusterConfig) -> Command {
    Command::Configure {
        config,
        text: String::new(),
        expect: None,
    }
}

pub fn rollback(version: Option<u64>) -> Command {
    let expect = None;
    Command::Rollback { version, expect }
}

pub fn change_admin(target: AdminTarget, order: AdminChange, force: bool) -> Command {
    Command::SetAdmin {
        target,
        order,
        force,
        expect: None,
    }
}

pub fn set_admin(target: AdminTarget, state: AdminState, force: bool) -> Command {
    change_admin(
        target,
        AdminChange {
            state,
            ..AdminChange::default()
        },
        force,
    )
}

pub fn vip_owner(i: u8, epoch: u64, reason: &str) -> Command {
    Command::Owner {
        node: node(i),
        epoch: Epoch(epoch),
        reason: reason.into(),
    }
}

pub fn health_change(server: ServerId, up: bool, why: impl Into<HealthReason>) -> HealthChange {
    HealthChange {
        server,
        up,
        warms: false,
        why: why.into(),
    }
}

/// A binding to `server` at `10.0.0.host`, created and last used at `at`.
pub fn binding(server: ServerId, host: u8, at: Timestamp, expire_secs: u64) -> StickEntry {
    StickEntry {
        server,
        host: [10, 0, 0, host].into(),
        bound_at: at,
        used_at: at,
        expire: Duration::from_secs(expire_secs),
    }
}

/// The kind that a node reports with this `why_not`.
pub fn obstacle_kind(why_not: &str) -> ObstacleKind {
    let states = [
        ("the check ", VipCheckState::Failing),
        ("it has two faults", VipCheckState::Impaired),
        ("the first check ", VipCheckState::Pending),
        ("the required check ", VipCheckState::Barred),
    ];
    match states.iter().find(|(start, _)| why_not.starts_with(start)) {
        Some((_, state)) => ObstacleKind::Check(*state),
        None if why_not == NEVER_OWNS_VIP => ObstacleKind::NeverOwnsVip,
        None => ObstacleKind::Other,
    }
}

/// A cluster without members, at the newest record version.
pub fn new_cluster() -> ClusterState {
    let mut state = ClusterState::default();
    let found = Command::Found {
        cluster_id: node(99),
        timing: Timing::default(),
        version: CURRENT.max,
    };
    apply(&mut state, found);
    state
}

pub fn three_members() -> ClusterState {
    let mut state = new_cluster();
    for i in 1..=3 {
        apply(&mut state, Command::AddMember(member(i)));
    }
    state
}

pub fn state_with(facts: &Arc<Facts>) -> ClusterState {
    ClusterState {
        facts: facts.clone(),
        ..ClusterState::default()
    }
}

/// The facts after applying a command that must succeed.
pub fn apply(state: &mut ClusterState, command: Command) -> Arc<Facts> {
    apply_at(state, Timestamp(1), command)
}

pub fn apply_at(state: &mut ClusterState, at: Timestamp, command: Command) -> Arc<Facts> {
    state.apply(&command.stamp(at, "")).unwrap();
    state.facts.clone()
}
