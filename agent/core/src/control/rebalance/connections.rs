//! Finds the idle connections that a rebalancing closes, so that their clients connect again.

use super::{Activity, Round};
use crate::base::network::mask;
use crate::control::emptying::OpenSession;
use crate::control::tickle::ClientConnection;
use crate::state::placement;
use crate::state::stick::StickKey;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The clients that the rebalancing may move. A pinned one is not among them.
type Movable = BTreeMap<IpAddr, Activity>;

/// The idle connections that lead to another host than their client's sticky session in `table`.
pub(super) fn left_behind(
    round: &Round<'_>,
    table: &str,
    movable: &Movable,
) -> Vec<ClientConnection> {
    let idle = round.idle.iter();
    let left = idle.filter(|session| has_moved(round, table, movable, session) == Some(true));
    left.map(|session| session.connection).collect()
}

fn has_moved(
    round: &Round<'_>,
    table: &str,
    movable: &Movable,
    session: &OpenSession,
) -> Option<bool> {
    let place = placement::of(round.facts, session.server?)?;
    let persistence = place.backend.persistence.as_ref();
    let persistence = persistence.filter(|persistence| persistence.table == table)?;
    let client = session.connection.client.ip();
    let key = StickKey {
        table: table.into(),
        client: mask(client, persistence.mask_v4, persistence.mask_v6),
    };
    movable.get(&key.client)?;
    let entry = round.stick.get(&key, round.wall)?;
    // An entry of another backend of the table stands for the server on the same host.
    let is_shared = placement::of(round.facts, entry.server)?.backend.name != place.backend.name;
    let is_same = entry.server == place.id || (is_shared && place.address() == Some(entry.host));
    Some(!is_same)
}

/// Drops the sessions of each client that has further ones among the `open`, such as a UDP flow.
pub fn keep_wholly_idle(idle: &mut Vec<OpenSession>, open: &[IpAddr]) {
    let mut others: BTreeMap<IpAddr, isize> = BTreeMap::new();
    for client in open {
        *others.entry(*client).or_default() += 1;
    }
    for session in idle.iter() {
        *others.entry(session.connection.client.ip()).or_default() -= 1;
    }
    idle.retain(|session| others[&session.connection.client.ip()] <= 0);
}
