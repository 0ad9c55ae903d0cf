//! Decides whether a group makes up for a backend that has no usable server.

use crate::model::GroupMember;
use crate::routing::view::{BackendView, Routes, ServerView};
use crate::state::Facts;
use crate::state::events::rating::has_frontend;

/// Whether other backends serve this backend's clients: it is reached only through groups, and each
/// of them has a member that accepts new clients.
pub fn spills_over(facts: &Facts, routes: &Routes, backend: &str) -> bool {
    let takes = |m: &GroupMember| {
        let mut all = routes.backends.iter();
        all.any(|b| b.name == m.backend && !b.places(|_| false).is_empty())
    };
    has_other_member(facts, backend, takes)
}

/// Keeps the sessions of a dead machine while their clients have nowhere to go. A reset would gain
/// nothing, and the machine may yet resume.
pub(super) fn spare_stranded_sessions(facts: &Facts, backends: &mut [BackendView]) {
    for place in 0..backends.len() {
        let has_dead = backends[place].servers.iter().any(|s| s.dead);
        if has_dead && !has_server(facts, backends, place) {
            for server in &mut backends[place].servers {
                server.dead = false;
            }
        }
    }
}

/// Lets restarting servers keep their clients unless another server is known to take them.
pub(super) fn keep_last_servers(facts: &Facts, backends: &mut [BackendView]) {
    for place in 0..backends.len() {
        let is_restarting = backends[place].servers.iter().any(|s| s.restarting);
        if is_restarting && !has_server(facts, backends, place) {
            for server in &mut backends[place].servers {
                // A machine that has gone off is no help.
                server.restarting &= server.is_silent();
            }
        }
    }
}

/// Whether every client of the backend at `place` finds a usable server, there or in its group.
fn has_server(facts: &Facts, backends: &[BackendView], place: usize) -> bool {
    let is_usable = ServerView::can_stand_in;
    let takes = |m: &GroupMember| {
        let mut all = backends.iter();
        all.any(|b| b.name == m.backend && b.servers.iter().any(is_usable))
    };
    let backend = &backends[place];
    backend.servers.iter().any(is_usable) || has_other_member(facts, &backend.name, takes)
}

/// Whether every client of the backend comes through a group with a member that `takes` it.
fn has_other_member(facts: &Facts, backend: &str, takes: impl Fn(&GroupMember) -> bool) -> bool {
    let groups = facts.config.groups.iter();
    let mut groups = groups.filter(|g| g.has(backend)).peekable();
    groups.peek().is_some()
        && !has_frontend(facts, backend)
        && groups.all(|g| g.members.iter().any(&takes))
}
