//! Layouts of sticky sessions.

use crate::RecordError;
use crate::bytes::{Decoder, Encoder};
use crate::form::{Codec, read_text, write_text};
use ha_core::base::id::ServerId;
use ha_core::base::time::Timestamp;
use ha_core::state::rebalancing::{RebalanceEnd, RebalanceOrder, Rebalancing};
use ha_core::state::stick::{StickEntry, StickIndex, StickKey};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

structs! {
    StickKey { table: Arc<str>, client: IpAddr }
    StickEntry {
        server: ServerId,
        host: IpAddr,
        bound_at: Timestamp,
        used_at: Timestamp,
        expire: Duration,
    }
    RebalanceOrder { idle: Duration, servers: BTreeSet<ServerId>, [7] closes_idle: bool }
    Rebalancing { order: RebalanceOrder, since: Timestamp, by: String, end: Option<RebalanceEnd> }
}

enums! {
    RebalanceEnd {
        0 => Complete,
        1 => Cancelled,
        2 => Expired,
        3 => ServerLost(server: ServerId),
        4 => Reconfigured,
    }
}

/// All sticky sessions, in the order that every node uses. There are few table names, so
/// consecutive entries share one string in memory.
impl Codec for StickIndex {
    fn write(&self, out: &mut Encoder) {
        out.number(self.table().len() as u64);
        for (StickKey { table, client }, entry) in self.table().iter() {
            write_text(table, out);
            client.write(out);
            entry.write(out);
        }
    }
    fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
        let many = from.length()?;
        // The count is untrusted, so it must not size the allocation.
        let mut entries = Vec::with_capacity(many.min(1024));
        let mut last: Arc<str> = Arc::default();
        for _ in 0..many {
            let table = read_text(from)?;
            if *last != *table {
                last = Arc::from(table);
            }
            let key = StickKey {
                table: last.clone(),
                client: IpAddr::read(from)?,
            };
            entries.push((key, StickEntry::read(from)?));
        }
        Ok(entries.into_iter().collect())
    }
}
