//! A pinned client goes only to its server, and a group's new clients go to its first member while
//! that is healthy. A recovered member is held back for `hold_down` and no longer.

use crate::cluster::configuration::{HOLD_DOWN, PINNED};
use ha_core::base::id::ServerId;
use ha_core::routing::view::{GroupView, Target, View};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Nanoseconds beyond `hold_down`, for the polling interval and clock drift.
const SLACK: u64 = 700_000_000;
/// After this many nanoseconds without a choice, a node may have been paused or lost the VIP.
const SEEN_AGAIN: u64 = 400_000_000;

/// Per node, the world times at which the hold-down began and of the last choice.
#[derive(Debug, Default)]
pub struct Groups {
    held: BTreeMap<usize, (u64, u64)>,
}

/// A choice of server, with the view that it was based on.
#[derive(Clone, Copy, Debug)]
pub struct Chosen<'a> {
    pub view: &'a View,
    pub client: IpAddr,
    pub server: ServerId,
    /// The client has no binding and no failed attempt.
    pub is_new: bool,
}

fn group_of(view: &View) -> Option<&GroupView> {
    match &view.routes.frontends.first()?.to {
        Target::Group(group) => Some(group),
        Target::Backend(_) => None,
    }
}

impl Groups {
    pub fn on_choice(&mut self, me: usize, now: u64, chosen: Chosen<'_>) -> Result<(), String> {
        let Chosen { view, server, .. } = chosen;
        let (Some(group), Some((backend, found))) = (group_of(view), view.routes.server(server))
        else {
            return Ok(());
        };
        if PINNED.contains(chosen.client) && found.name != "server-1" {
            return Err(format!(
                "pin: client {} is pinned to server-1, and is sent to {}",
                chosen.client, found.name
            ));
        }
        let Some(member) = group.members.first() else {
            return Ok(());
        };
        let first = &view.routes.backends[member.backend];
        let healthy = first.places(|i| first.servers[i].is_suspect());
        if !member.held_back {
            self.held.remove(&me);
            if chosen.is_new && !healthy.is_empty() && backend.name != first.name {
                return Err(format!(
                    "group: client {} is new and {} is healthy, but the client is sent to {}",
                    chosen.client, first.name, backend.name
                ));
            }
            return Ok(());
        }
        let (since, last) = self.held.entry(me).or_insert((now, now));
        if now.saturating_sub(*last) > SEEN_AGAIN || healthy.is_empty() {
            *since = now;
        }
        *last = now;
        if now - *since > HOLD_DOWN.as_nanos() as u64 + SLACK {
            return Err(format!(
                "group: {} is usable again and held back for longer than {HOLD_DOWN:?}",
                first.name
            ));
        }
        Ok(())
    }
}
