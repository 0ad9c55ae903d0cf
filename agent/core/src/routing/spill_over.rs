//! Decides whether a group makes up for a backend that has no usable server.

use crate::model::GroupMember;
use crate::routing::view::Routes;
use crate::state::Facts;
use crate::state::events::rating::has_frontend;

/// Whether other backends serve this backend's clients: it is reached only through groups, and each
/// of them has a member that accepts new clients.
pub fn spills_over(facts: &Facts, routes: &Routes, backend: &str) -> bool {
    let takes = |m: &GroupMember| {
        let mut all = routes.backends.iter();
        all.any(|b| b.name == m.backend && !b.places(|_| false).is_empty())
    };
    let groups = facts.config.groups.iter();
    let mut groups = groups.filter(|g| g.has(backend)).peekable();
    groups.peek().is_some()
        && !has_frontend(facts, backend)
        && groups.all(|g| g.members.iter().any(takes))
}
