//! Layouts of command outcomes and the response cache.

use crate::RecordError;
use crate::bytes::{Decoder, Encoder};
use crate::form::Codec;
use ha_core::base::id::{Epoch, NodeId, ServerId};
use ha_core::base::time::Timestamp;
use ha_core::base::version::{RecordVersion, VersionRange};
use ha_core::state::command::{CommandResult, Outcome, Rejection};
use ha_core::state::request::{CachedResponse, RequestId, ResponseCache};
use std::net::IpAddr;

impl Codec for RequestId {
    fn write(&self, out: &mut Encoder) {
        self.0.write(out);
    }
    fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
        <[u8; 16]>::read(from).map(RequestId)
    }
}

/// The timestamp of the newest evicted response, then the cached responses.
impl Codec for ResponseCache {
    fn write(&self, out: &mut Encoder) {
        self.forgotten().write(out);
        out.number(self.kept().len() as u64);
        self.kept().for_each(|answered| answered.write(out));
    }
    fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
        let forgotten = Timestamp::read(from)?;
        Ok(ResponseCache::of(
            forgotten,
            Vec::<CachedResponse>::read(from)?,
        ))
    }
}

impl Codec for CommandResult {
    fn write(&self, out: &mut Encoder) {
        match self {
            Ok(outcome) => {
                out.byte(0);
                outcome.write(out);
            }
            Err(rejection) => {
                out.byte(1);
                rejection.write(out);
            }
        }
    }
    fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
        Ok(if bool::read(from)? {
            Err(Rejection::read(from)?)
        } else {
            Ok(Outcome::read(from)?)
        })
    }
}

structs! {
    CachedResponse { id: RequestId, at: Timestamp, answer: CommandResult }
}

enums! {
    Outcome {
        0 => Done,
        1 => Configured(version: u64),
        2 => Ordered { since: Timestamp, number: u64 },
        3 => Incident(number: u64),
    }
    Rejection {
        0 => ConfigMoved { now: u64, expected: u64 },
        1 => OrderMoved { now: u64, expected: u64 },
        2 => AskedTooLongAgo,
        3 => VersionUnknown(version: u64),
        4 => NoEarlierVersion,
        5 => NodeUnknown(node: String),
        6 => ServerUnknown(server: ServerId),
        7 => IdTaken(node: NodeId, by: String),
        8 => NameTaken(name: String),
        9 => AddressTaken(address: String, by: String),
        10 => TokenUnknown(token: String),
        11 => TokenUsed(token: String, by: String),
        12 => TokenRevoked(token: String),
        13 => TokenExpired(token: String, seconds: u64),
        14 => TokenRole(token: String, of: String, wanted: String),
        15 => NodeRemoved(node: NodeId),
        16 => UserUnknown(user: String),
        17 => AuthorityUnknown(authority: String),
        18 => RotationUnderWay,
        19 => TooMany(what: String, max: u64),
        20 => LastServer { backend: String },
        21 => OtherNodeOut { node: String, by: String },
        22 => Locked { by: String, purpose: String, seconds: u64 },
        23 => CheckUnknown { kind: String, node: String },
        24 => VersionUnsupported { version: RecordVersion, node: String },
        25 => VersionNotHigher { version: RecordVersion, active: RecordVersion },
        26 => VersionUnsuitable { node: String, record_versions: VersionRange, needed: RecordVersion },
        27 => TextRefused { field: String, why: String },
        50 => HookUnknown(hook: String),
        51 => TurnOver(hook: String),
        52 => IncidentUnknown(number: u64),
        53 => IncidentMoved(number: u64),
        28 => AlreadyFounded,
        29 => EpochOver(epoch: Epoch, now: Epoch),
        30 => AddressOfVirtualIp(address: String, virtual_ip: String),
        31 => NotBound(client: IpAddr),
        32 => NotPinned(clients: String, backend: String),
        [2] 70 => ActivePassive(backend: String),
        [2] 71 => CannotActivate(server: String),
        60 => PlanUnderWay(target: String),
        61 => NothingPlanned(target: String),
        62 => CursorMoved(notify: String),
        63 => SecretUnknown(secret: String),
        [3] 80 => TimingWithSurvivors,
        [3] 95 => WebUiMoved,
        [3] 96 => UserExists(name: String),
        [3] 97 => UserMoved(name: String),
    }
}
