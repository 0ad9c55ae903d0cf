//! Counts an open session as a use of the sticky session that names its server.

use crate::base::id::ServerId;
use crate::base::time::Timestamp;
use crate::routing::view::{FrontendView, View};
use crate::state::stick::{StickEntry, StickKey};
use std::net::IpAddr;
use std::time::Duration;

/// What an open session does for its client's sticky session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StickyUse {
    /// The use to replicate, if one is due.
    pub refresh: Option<(StickKey, StickEntry)>,
    /// The time until the next one is due.
    pub next_in: Duration,
}

impl StickyUse {
    /// Returns `None` unless the client's sticky session leads to `server`.
    pub fn of(
        view: &View,
        frontend: &FrontendView,
        client: IpAddr,
        server: ServerId,
        now: Timestamp,
    ) -> Option<StickyUse> {
        let (backend, bound) = view.routes.bound(frontend, &view.stick, client, now)?;
        let place = backend.servers.iter().position(|s| s.id == server)?;
        if backend.bound_as(place) != bound {
            return None;
        }
        let key = backend.stick_key(client)?;
        let entry = view.stick.get(&key, now)?;
        if !entry.wants_refresh(now) {
            let next_in = (entry.used_at + entry.unrecorded()).saturating_since(now);
            return Some(StickyUse {
                refresh: None,
                next_in,
            });
        }
        // A pending refresh would delay the client's move away from a failing server, so there the
        // refresh waits until the entry is about to expire.
        let is_healthy = backend.servers[place].up && !backend.servers[place].is_silent();
        let is_urgent = now + entry.unrecorded() * 2 >= entry.ends_at();
        let used = StickEntry {
            used_at: now,
            ..*entry
        };
        Some(StickyUse {
            refresh: (is_healthy || is_urgent).then_some((key, used)),
            next_in: entry.unrecorded(),
        })
    }
}
