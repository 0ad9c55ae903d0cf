//! Chooses the member backend of a group.
//!
//! | client | member |
//! |---|---|
//! | pinned in a member | that one, always |
//! | sticky to a usable server | that server's, regardless of the group's algorithm |
//! | already connecting to a member | that one, while it has an untried server |
//! | any other | a usable one by the group's algorithm, preferably not in `hold_down` |

use super::RoundRobinState;
use crate::base::id::ServerId;
use crate::model::GroupBalance;
use crate::routing::view::{ClientKind, GroupView, Routes, ServerView};
use crate::state::overlay::Liveness;
use std::net::IpAddr;

pub struct GroupClient<'a> {
    pub client: IpAddr,
    /// Its sticky server, if that is usable.
    pub own: Option<&'a ServerView>,
    /// The server to retry.
    pub again: Option<ServerId>,
    /// The backend of the previous attempt.
    pub current: Option<&'a str>,
    /// Servers that this session cannot use.
    pub excludes: &'a dyn Fn(&ServerView) -> bool,
}

/// How suitable a member is for new clients, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Suitability {
    Healthy,
    /// In its hold-down period.
    HeldBack,
    /// Its servers may have restarted unreported.
    MayBeCold,
    /// Only suspect servers are available.
    Suspect,
    None,
}

/// The member for `request`, as an index into [`Routes::backends`]. `None` if the group is empty.
/// If no member is usable, one is still returned.
pub fn member(
    routes: &Routes,
    group: &GroupView,
    request: &GroupClient<'_>,
    turns: &mut RoundRobinState,
) -> Option<usize> {
    let members: Vec<(usize, _)> = group
        .members
        .iter()
        .enumerate()
        .filter_map(|(i, m)| Some((i, routes.backends.get(m.backend)?)))
        .collect();
    let with = |id: ServerId| {
        let mut members = members.iter();
        members.find(|(_, b)| b.servers.iter().any(|s| s.id == id))
    };
    // Do not retry a server that went down during the pause.
    let serves = |id: &ServerId| {
        let found = routes.server(*id);
        found.is_some_and(|(_, s)| s.accepts(ClientKind::Bound))
    };
    let uses = |i: usize| {
        let (member, backend) = (
            &group.members[i],
            &routes.backends[group.members[i].backend],
        );
        let places = backend.places(|s| (request.excludes)(&backend.servers[s]));
        match places.iter().map(|s| backend.servers[*s].liveness).min() {
            Some(Liveness::Heard) if member.held_back => Suitability::HeldBack,
            Some(Liveness::Heard) => Suitability::Healthy,
            Some(Liveness::MayBeCold) => Suitability::MayBeCold,
            Some(_) => Suitability::Suspect,
            None => Suitability::None,
        }
    };
    let pinned = members
        .iter()
        .find(|(_, b)| b.pinned(request.client).is_some());
    let again = || request.again.filter(serves).and_then(with);
    if let Some((i, _)) = pinned.or_else(again) {
        return Some(group.members[*i].backend);
    }
    let ranks: Vec<(usize, Suitability)> = members.iter().map(|(i, _)| (*i, uses(*i))).collect();
    let best = ranks.iter().map(|(_, rank)| *rank).min()?;
    // A client of a suspect server is diverted, within the same member if that has a better server.
    let stays = |own: &&ServerView| {
        !(request.excludes)(own) && (!own.is_suspect() || best >= Suitability::Suspect)
    };
    if let Some((i, _)) = request.own.filter(stays).and_then(|own| with(own.id)) {
        return Some(group.members[*i].backend);
    }
    let is_current = |(i, rank): &&(usize, Suitability)| {
        let name = &routes.backends[group.members[*i].backend].name;
        request.current == Some(name.as_str()) && *rank < Suitability::Suspect
    };
    let home_of_own = request.own.and_then(|own| with(own.id)).map(|(i, _)| *i);
    let is_home_of_own =
        |(i, rank): &&(usize, Suitability)| Some(*i) == home_of_own && *rank < Suitability::Suspect;
    let stay = ranks.iter().find(is_current);
    if let Some((i, _)) = stay.or_else(|| ranks.iter().find(is_home_of_own)) {
        return Some(group.members[*i].backend);
    }
    let best: Vec<usize> = ranks
        .iter()
        .filter(|(_, rank)| *rank == best)
        .map(|(i, _)| *i)
        .collect();
    let chosen = match request.own {
        // A diverted client must reach the same member on all its ports.
        Some(_) => home_member(group, request.client, &best)?,
        None => by_balance(group, request.client, &best, turns)?,
    };
    Some(group.members[chosen].backend)
}

/// The client's home member if it is in `from`, otherwise the first.
pub(crate) fn home_member(group: &GroupView, client: IpAddr, from: &[usize]) -> Option<usize> {
    let is_home = |i: &&usize| match group.homes.get(client) {
        Some(home) => home == *i,
        None => group.balance == GroupBalance::Geo && group.members[**i].is_default_home,
    };
    let home = from.iter().find(is_home).copied();
    home.or_else(|| from.first().copied())
}

/// Chooses among `from`, which is in priority order.
fn by_balance(
    group: &GroupView,
    client: IpAddr,
    from: &[usize],
    turns: &mut RoundRobinState,
) -> Option<usize> {
    match group.balance {
        GroupBalance::Priority => from.first().copied(),
        GroupBalance::Geo => home_member(group, client, from),
        GroupBalance::RoundRobin => {
            let weights = from
                .iter()
                .map(|i| (*i as u32, u32::from(group.members[*i].weight)));
            turns.next(weights).map(|place| from[place])
        }
    }
}
