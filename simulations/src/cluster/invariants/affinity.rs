//! A client stays on its server, on all ports, while that is usable and its sticky session lasts.

use ha_core::base::id::ServerId;
use ha_core::base::time::Timestamp;
use ha_core::routing::view::{ClientKind, ServerView};
use ha_core::state::stick::{StickEntry, StickKey, StickTable};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The server and time of each client's last session on an acknowledged binding.
#[derive(Debug, Default)]
pub struct Affinity {
    last: BTreeMap<usize, (ServerId, Timestamp)>,
    /// Unacknowledged bindings, which may still be committed.
    doubts: BTreeMap<usize, BTreeSet<ServerId>>,
}

impl Affinity {
    /// The server that a client must get at `now`.
    pub fn server_of(&self, client: usize, now: Timestamp, expire: Duration) -> Option<ServerId> {
        let (server, used) = self.last.get(&client)?;
        (now.saturating_since(*used) < expire).then_some(*server)
    }

    /// Checks a session. `usable` says whether the client's previous server was available.
    pub fn on_session(
        &mut self,
        client: usize,
        server: ServerId,
        how: Assignment,
        usable: bool,
        now: Timestamp,
    ) -> Result<(), String> {
        let doubts = self.doubts.entry(client).or_default();
        if let Some((last, _)) = self.last.get(&client)
            && *last != server
            && usable
            // Any of them may be committed by now, and its server may be unusable.
            && doubts.is_empty()
        {
            return Err(format!(
                "affinity: client {client} moved from the usable server {} to {}",
                last.0, server.0
            ));
        }
        match how {
            Assignment::Proposed => {
                doubts.insert(server);
                self.last.remove(&client);
            }
            Assignment::Acknowledged => {
                doubts.clear();
                self.last.insert(client, (server, now));
            }
            Assignment::Bound => drop(self.last.insert(client, (server, now))),
            Assignment::Meanwhile => {}
        }
        Ok(())
    }
}

/// How a session got its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assignment {
    /// By an existing binding.
    Bound,
    /// By a new binding that is not committed.
    Proposed,
    /// By a new or refreshed binding that is committed.
    Acknowledged,
    /// Temporarily, while its own server is suspect.
    Meanwhile,
}

/// A binding that a session used in `commit` mode reaches every later VIP owner until it expires.
#[derive(Debug, Default)]
pub struct Bindings {
    acknowledged: BTreeMap<StickKey, StickEntry>,
}

impl Bindings {
    pub fn on_acknowledged(&mut self, key: StickKey, entry: StickEntry) {
        if self
            .acknowledged
            .get(&key)
            .is_none_or(|known| known.server != entry.server || known.used_at < entry.used_at)
        {
            self.acknowledged.insert(key, entry);
        }
    }

    pub fn len(&self) -> usize {
        self.acknowledged.len()
    }

    pub fn is_empty(&self) -> bool {
        self.acknowledged.is_empty()
    }

    /// Checks the stick table of a new VIP owner.
    pub fn on_claim(&self, me: usize, known: &StickTable, now: Timestamp) -> Result<(), String> {
        for (key, entry) in &self.acknowledged {
            if now.saturating_since(entry.used_at) >= entry.expire {
                continue;
            }
            let found = known.get(key, now);
            // A later decision replaces an earlier one.
            if found.is_none_or(|f| f.server != entry.server && f.bound_at <= entry.bound_at) {
                return Err(format!(
                    "what was acknowledged survives: {} was bound to server {}, but the VIP owner node-{me} has {:?}",
                    key.client,
                    entry.server.0,
                    found.map(|f| f.server.0)
                ));
            }
        }
        Ok(())
    }
}

/// Suspicion alone never rewrites a binding. `failed` lists the servers that the session has tried.
pub fn on_bind(
    client: usize,
    own: &ServerView,
    proposed: ServerId,
    failed: &[ServerId],
) -> Result<(), String> {
    let could_be_kept = own.accepts(ClientKind::Bound) && !failed.contains(&own.id);
    if own.is_suspect() && !own.is_silent() && could_be_kept && own.id != proposed {
        return Err(format!(
            "suspicion: client {client} is rebound from server {}, which is only suspect, to {}",
            own.id.0, proposed.0
        ));
    }
    Ok(())
}

/// A binding moves only to a server that the session has `reached`.
pub fn on_move(
    client: usize,
    own: &ServerView,
    proposed: ServerId,
    reached: Option<ServerId>,
) -> Result<(), String> {
    if reached == Some(proposed) {
        return Ok(());
    }
    Err(format!(
        "affinity: client {client} is rebound from server {} to {} before it has connected",
        own.id.0, proposed.0
    ))
}

/// One second in nanoseconds, less a margin for a fast clock.
const TURN_AROUND: u64 = 900_000_000;

/// A service that restarts within the turn-around time keeps its clients. Holds the rebound clients
/// per node, with the time of the first refusal.
#[derive(Debug, Default)]
pub struct TurnAround {
    left: BTreeMap<usize, Vec<(usize, ServerId, u64)>>,
}

impl TurnAround {
    /// Records a client that was rebound only because `server` refused connections.
    pub fn on_left(&mut self, node: usize, client: usize, server: ServerId, refused: u64) {
        let left = self.left.entry(node).or_default();
        left.push((client, server, refused));
    }

    /// Checks a service that accepts connections again.
    pub fn on_back(&mut self, node: usize, now: u64) -> Result<(), String> {
        let left = self.left.remove(&node).unwrap_or_default();
        match left.iter().find(|(.., at)| now < at + TURN_AROUND) {
            None => Ok(()),
            Some((client, server, at)) => Err(format!(
                "turn-around: client {client} was moved off server {}, which was back {} ms after it refused",
                server.0,
                (now - at) / 1_000_000
            )),
        }
    }
}
