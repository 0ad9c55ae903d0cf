//! Layouts of direct mode. Only fields and commands of record version 2 and later contain them.

use crate::RecordError;
use crate::bytes::{Decoder, Encoder};
use crate::form::Codec;
use ha_core::base::id::{NodeId, ServerId};
use ha_core::control::direct::DirectReport;
use ha_core::state::direct::{
    Destination, DirectHost, DirectServer, DirectTable, Link, Mac, Phase, Search,
};
use std::collections::BTreeMap;
use std::net::IpAddr;

structs! {
    DirectTable {
        number: u64,
        nodes: BTreeMap<NodeId, Vec<Link>>,
        servers: BTreeMap<ServerId, DirectServer>,
    }
    Link { vip: IpAddr, mac: Mac, address: IpAddr }
    DirectServer {
        backend: String,
        address: Option<IpAddr>,
        host: DirectHost,
        phase: Phase,
        since: u64,
        share: u32,
        sticky: Destination,
        pinned: Destination,
        search: Search,
        problem: String,
    }
    DirectReport {
        unsupported: String,
        problem: String,
        installed: u64,
        links: Vec<Link>,
        connections: BTreeMap<ServerId, u32>,
        [3] faults: BTreeMap<ServerId, String>,
        [3] is_installing: bool = false,
        [3] warnings: BTreeMap<ServerId, String> = BTreeMap::new(),
    }
}

enums! {
    DirectHost { 0 => Unknown, 1 => Node(node: NodeId), 2 => ReceiveOnly(mac: Mac) }
    Phase { 0 => Joining, 1 => Active, 2 => Stopped, 3 => Leaving, 4 => Closing }
    Destination { 0 => Server(server: ServerId), 1 => Wait, 2 => Divert, 3 => Nowhere }
    Search { 0 => Skip, 1 => Ask, 2 => Unreachable }
}
