//! Layouts of identifiers, times, addresses and members.

use crate::RecordError;
use crate::bytes::{Decoder, Encoder};
use crate::form::Codec;
use ha_core::base::id::{Epoch, NodeId, ServerId};
use ha_core::base::time::{Instant, Timestamp};
use ha_core::base::version::{RecordVersion, VersionRange};
use ha_core::model::{AdminState, Member, Role, StickyPolicy, Timing};
use ha_core::state::command::DrainEnd;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

macro_rules! wrapped {
    ($($name:ident($ty:ty)),* $(,)?) => {$(
        impl Codec for $name {
            #[inline]
            fn write(&self, out: &mut Encoder) {
                <$ty as Codec>::write(&self.0, out);
            }
            #[inline]
            fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
                <$ty as Codec>::read(from).map($name)
            }
        }
    )*};
}

wrapped! { ServerId(u32), Epoch(u64), Instant(u64), Timestamp(u64), RecordVersion(u32) }

/// 16 bytes.
impl Codec for NodeId {
    fn write(&self, out: &mut Encoder) {
        out.raw(self.0.as_bytes());
    }
    fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
        NodeId::from_slice(from.raw(16)?).ok_or(RecordError::CUT)
    }
}

/// Whole seconds, then nanoseconds.
impl Codec for Duration {
    fn write(&self, out: &mut Encoder) {
        out.number(self.as_secs());
        out.number(self.subsec_nanos().into());
    }
    fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
        let (seconds, nanos) = (u64::read(from)?, u32::read(from)?);
        if nanos >= 1_000_000_000 {
            return Err(RecordError::Malformed("nanoseconds out of range"));
        }
        Ok(Duration::new(seconds, nanos))
    }
}

/// 4 or 6, then the octets.
impl Codec for IpAddr {
    fn write(&self, out: &mut Encoder) {
        match self {
            IpAddr::V4(address) => {
                out.byte(4);
                out.raw(&address.octets());
            }
            IpAddr::V6(address) => {
                out.byte(6);
                out.raw(&address.octets());
            }
        }
    }
    fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
        match from.byte()? {
            4 => Ok(IpAddr::from(from.array::<4>()?)),
            6 => Ok(IpAddr::from(from.array::<16>()?)),
            _ => Err(RecordError::Malformed("unknown address family")),
        }
    }
}

/// The address and port. The IPv6 scope is omitted, because it is local to a machine.
impl Codec for SocketAddr {
    fn write(&self, out: &mut Encoder) {
        self.ip().write(out);
        self.port().write(out);
    }
    fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
        Ok(SocketAddr::new(IpAddr::read(from)?, u16::read(from)?))
    }
}

structs! {
    VersionRange { min: RecordVersion, max: RecordVersion }
    Member {
        id: NodeId,
        name: String,
        listen: SocketAddr,
        address: IpAddr,
        role: Role,
        version: String,
        record_versions: VersionRange,
        checks: BTreeSet<String>,
    }
}

enums! {
    Timing { 0 => Lan, 1 => Fast, 2 => Wan }
    Role { 0 => Server, 1 => Witness }
    AdminState { 0 => Ready, 1 => Drain, 2 => Maintenance }
    StickyPolicy { 0 => Honour, 1 => Move }
    DrainEnd { 0 => Empty, 1 => Deadline }
}
