//! Only the VIP owner forwards. A draining server gets no new client, and a server gets no session
//! at all in maintenance, when forced down, or when long known to be down.

use ha_core::base::id::ServerId;
use std::collections::BTreeMap;

/// A view follows the log within this many nanoseconds.
const FOLLOWS: u64 = 20_000_000;
/// Any leader detects a failed server within this many nanoseconds.
const FOUND_DOWN: u64 = 8_000_000_000;
/// A new leader knows of a failure this many nanoseconds after its commit.
const KNOWN_DOWN: u64 = 4_000_000_000;

/// The world time since which each node has known each server state.
#[derive(Debug, Default)]
pub struct Service {
    maintenance: Known,
    draining: Known,
    down: Known,
    forced_down: Known,
}

type Known = BTreeMap<(usize, ServerId), u64>;

fn learn(known: &mut Known, me: usize, now: u64, servers: &[ServerId]) {
    known.retain(|(node, server), _| *node != me || servers.contains(server));
    for server in servers {
        known.entry((me, *server)).or_insert(now);
    }
}

impl Service {
    /// Records the server states that `me` has applied.
    pub fn on_applied(
        &mut self,
        me: usize,
        now: u64,
        in_maintenance: &[ServerId],
        draining: &[ServerId],
        down: &[ServerId],
        forced_down: &[ServerId],
    ) {
        learn(&mut self.maintenance, me, now, in_maintenance);
        learn(&mut self.draining, me, now, draining);
        learn(&mut self.down, me, now, down);
        learn(&mut self.forced_down, me, now, forced_down);
    }

    pub fn on_ended(&mut self, me: usize) {
        self.on_applied(me, 0, &[], &[], &[], &[]);
    }

    /// Checks the server chosen for a client without a binding.
    pub fn on_new_client(&self, me: usize, now: u64, server: ServerId) -> Result<(), String> {
        if self
            .draining
            .get(&(me, server))
            .is_some_and(|since| now > since + FOLLOWS)
        {
            return Err(format!(
                "drain: node-{me} sends a new client to server {}, which it knows is draining",
                server.0
            ));
        }
        Ok(())
    }

    /// Checks a connection attempt. `broken` is the world time at which the server failed.
    pub fn on_attempt(
        &self,
        me: usize,
        now: u64,
        server: ServerId,
        broken: Option<u64>,
    ) -> Result<(), String> {
        if self
            .forced_down
            .get(&(me, server))
            .is_some_and(|since| now > since + FOLLOWS)
        {
            return Err(format!(
                "override: node-{me} knows that server {} is forced down and sends it a client",
                server.0
            ));
        }
        let long_known = self
            .down
            .get(&(me, server))
            .is_some_and(|since| now > since + KNOWN_DOWN);
        if long_known && broken.is_some_and(|since| now > since + FOUND_DOWN) {
            return Err(format!(
                "health: node-{me} has long known that server {} is down and sends it a client",
                server.0
            ));
        }
        Ok(())
    }

    /// Checks a forwarded session.
    pub fn on_session(
        &self,
        me: usize,
        now: u64,
        owners: &[usize],
        server: ServerId,
    ) -> Result<(), String> {
        if !owners.contains(&me) {
            return Err(format!(
                "served by the holder: node-{me} forwards without owning the VIP"
            ));
        }
        if self
            .maintenance
            .get(&(me, server))
            .is_some_and(|since| now > since + FOLLOWS)
        {
            return Err(format!(
                "maintenance: node-{me} knows that server {} is in maintenance and sends it a session",
                server.0
            ));
        }
        Ok(())
    }
}
