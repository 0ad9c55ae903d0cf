//! Samples of direct mode, which are empty before record version 2.

use super::*;
use ha_core::control::direct::DirectReport;
use ha_core::state::direct::{
    Destination, DirectHost, DirectServer, DirectTable, Link, Phase, Search,
};

fn links() -> Vec<Link> {
    vec![Link {
        vip: [10, 0, 0, 100].into(),
        mac: [2, 0, 0, 0, 0, 1],
        address: [10, 0, 0, 1].into(),
    }]
}

pub(super) fn table(at: RecordVersion) -> Arc<DirectTable> {
    if at < RecordVersion(2) {
        return Arc::default();
    }
    let (on_node, own) = (DirectHost::Node(node(1)), Destination::Server(ServerId(2)));
    let external = DirectHost::ReceiveOnly([2, 0, 0, 0, 0, 9]);
    let rows = [
        (
            DirectHost::Unknown,
            Phase::Joining,
            Destination::Wait,
            Search::Skip,
        ),
        (external, Phase::Active, own, Search::Skip),
        (on_node, Phase::Stopped, Destination::Divert, Search::Skip),
        (on_node, Phase::Leaving, Destination::Nowhere, Search::Ask),
        (
            on_node,
            Phase::Closing,
            Destination::Nowhere,
            Search::Unreachable,
        ),
    ];
    let servers = (1..).zip(rows).map(|(id, (host, phase, sticky, search))| {
        let server = DirectServer {
            backend: "a".to_owned(),
            address: Some([10, 0, 0, 1].into()),
            host,
            phase,
            since: 4,
            share: 100,
            sticky,
            pinned: Destination::Nowhere,
            search,
            problem: "no answer".to_owned(),
        };
        (ServerId(id), server)
    });
    Arc::new(DirectTable {
        number: 7,
        nodes: [(node(1), links())].into(),
        servers: servers.collect(),
    })
}

pub(in crate::samples) fn report(at: RecordVersion) -> DirectReport {
    if at < RecordVersion(2) {
        return DirectReport::default();
    }
    let fault = (at >= RecordVersion(3)).then(|| (ServerId(1), "no route".to_owned()));
    DirectReport {
        is_installing: at >= RecordVersion(3),
        warnings: fault
            .iter()
            .map(|(_, why)| (ServerId(2), why.clone()))
            .collect(),
        faults: fault.into_iter().collect(),
        unsupported: "packet mode".to_owned(),
        problem: "no nftables".to_owned(),
        installed: 7,
        links: links(),
        connections: [(ServerId(1), 3)].into(),
    }
}
