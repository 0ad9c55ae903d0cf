//! The messages about open sessions: those of a former VIP owner, from version 5, and those of a
//! machine that shuts down, from version 6.

use crate::RecordError;
use crate::bytes::{Decoder, Encoder};
use crate::form::Codec;
use ha_core::base::id::ServerId;
use ha_core::base::time::Timestamp;
use ha_core::control::carry_over::{
    CarriedList, CarriedSession, Connections, ListReply, SessionOrder,
};
use ha_core::control::tickle::ClientConnection;
use ha_core::routing::jobs::{JobCount, JobQuery};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

structs! {
    CarriedList { term: u64, sequence: u64, has_released: bool, macs: BTreeMap<IpAddr, [u8; 6]>, connections: Connections }
    ClientConnection { vip: SocketAddr, client: SocketAddr }
    CarriedSession {
        client: SocketAddr,
        server: Option<ServerId>,
        uses_slot: bool,
        is_job: bool,
        started: Timestamp,
        bytes_in: u64,
        bytes_out: u64,
    }
    ListReply { is_owner: bool, orders: BTreeMap<ClientConnection, SessionOrder>, dead: BTreeSet<ServerId> }
    JobQuery { min_age: Duration, [7] hung_ports: Option<std::collections::BTreeSet<u16>> }
    JobCount { jobs: u64, [7] stalled: u64 = 0 }
}

enums! {
    SessionOrder { 0 => Leave, 1 => Expire, 2 => Kill }
}
