//! Raft log entries. An entry keeps its proposer's record version, on disk and on the wire.

use crate::RecordError;
use crate::bytes::{Decoder, Encoder};
use crate::form::Codec;
use crate::membership::Membership;
use crate::vote::LogId;
use ha_core::base::version::RecordVersion;
use ha_core::state::command::StampedCommand;
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The active version when the entry was proposed.
    pub version: RecordVersion,
    pub id: LogId,
    pub payload: Payload,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Payload {
    /// A new leader's first entry.
    Blank,
    Command(Arc<StampedCommand>),
    /// The voters and learners from this entry on.
    Membership(Membership),
}

impl Codec for Entry {
    fn write(&self, out: &mut Encoder) {
        self.version.write(out);
        out.within(self.version, |out| {
            self.id.write(out);
            self.payload.write(out);
        });
    }
    fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
        from.within(|from, version| {
            Ok(Entry {
                version,
                id: LogId::read(from)?,
                payload: Payload::read(from)?,
            })
        })
    }
}

enums! {
    Payload { 0 => Blank, 1 => Command(stamped: Arc<StampedCommand>), 2 => Membership(membership: Membership) }
}
