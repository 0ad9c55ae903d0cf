//! Samples of the messages between a former VIP owner and the other servers.

use super::{Samples, model};
use crate::RecordError;
use ha_core::base::id::ServerId;
use ha_core::control::carry_over::{CarriedList, CarriedSession, ListReply, SessionOrder};
use ha_core::control::controller::{Part, SharedEvidence, SharedServer};
use ha_core::control::cut_jobs::{Job, JobList};
use ha_core::control::tickle::ClientConnection;
use ha_core::routing::jobs::{JobCount, JobQuery};
use ha_core::state::overlay::Liveness;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

/// All are encoded as plain records, without the sender's versions.
pub(super) fn lists(samples: &mut Samples) -> Result<(), RecordError> {
    if samples.at.0 < 5 {
        return Ok(());
    }
    if samples.at.0 >= 6 {
        let min_age = Duration::from_secs(3);
        samples.record(
            "job-query",
            "shutdown",
            JobQuery {
                min_age,
                hung_ports: None,
            },
        )?;
        let stalled = u64::from(samples.at.0 >= 7);
        samples.record("job-count", "two", JobCount { jobs: 2, stalled })?;
    }
    let cut = model::cut_jobs::jobs(samples.at);
    if let Some(first) = cut.first() {
        let running = vec![Job {
            id: first.id,
            client: [10, 0, 7, 21].into(),
            local: ([10, 0, 0, 100], 9100).into(),
            server: Some(ServerId(1)),
            bytes: 300_000,
        }];
        let list = JobList {
            run: 7,
            sequence: 3,
            running,
            cut,
        };
        samples.record("job-list", "all", list)?;
    }
    if samples.at.0 >= 7 {
        samples.record("evidence", "all", shared_evidence())?;
    }
    let vip4 = IpAddr::from([10, 0, 0, 100]);
    let vip6 = IpAddr::V6(Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 100));
    let over_ipv4 = |port: u16| ClientConnection {
        vip: (vip4, 9100).into(),
        client: ([10, 0, 0, 7], port).into(),
    };
    let over_ipv6 = ClientConnection {
        vip: (vip6, 631).into(),
        client: (Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 7), 50_000).into(),
    };
    let job = CarriedSession {
        client: ([192, 0, 2, 7], 40_000).into(),
        server: Some(ServerId(2)),
        uses_slot: true,
        is_job: true,
        started: model::NOW,
        bytes_in: 5_000_000,
        bytes_out: 300,
    };
    let unrouted = CarriedSession {
        server: None,
        uses_slot: false,
        ..job
    };
    let list = CarriedList {
        term: 7,
        sequence: 300,
        has_released: true,
        macs: [(vip4, [2, 0, 0, 0, 0, 1]), (vip6, [2, 0, 0, 0, 0, 2])].into(),
        connections: [
            (over_ipv4(50_000), Some(job)),
            (over_ipv4(50_001), None),
            (over_ipv6, Some(unrouted)),
        ]
        .into(),
    };
    samples.record("carried-list", "connections", list)?;
    samples.record("carried-list", "empty", CarriedList::default())?;
    let reply = ListReply {
        is_owner: true,
        orders: [
            (over_ipv4(50_000), SessionOrder::Leave),
            (over_ipv4(50_001), SessionOrder::Expire),
            (over_ipv6, SessionOrder::Kill),
        ]
        .into(),
        dead: [ServerId(7)].into(),
    };
    samples.record("list-reply", "owner", reply)?;
    samples.record("list-reply", "standby", ListReply::default())
}

fn shared_evidence() -> SharedEvidence {
    let age = Duration::from_millis(7500);
    let parts = [Part::Check, Part::NodeCheck, Part::Port(515)];
    let failing = SharedServer {
        failures: parts.map(|part| (part, age)).into(),
        doubted_for: Some(age),
        unserved_for: Some(age),
        hangs: [(9100, (age * 2, age))].into(),
        is_avoided: true,
        confirmed_ports: [9100].into(),
        liveness: Liveness::Heard,
    };
    let mut servers = BTreeMap::from([(ServerId(1), failing)]);
    let doubts = [
        Liveness::MayBeCold,
        Liveness::Suspect,
        Liveness::Silent,
        Liveness::Overdue,
    ];
    for (id, liveness) in (2..).zip(doubts) {
        servers.entry(ServerId(id)).or_default().liveness = liveness;
    }
    SharedEvidence {
        epoch: 7,
        tenure: 2,
        sequence: 3,
        servers,
    }
}
