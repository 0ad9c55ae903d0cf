//! Samples of the jobs that were cut, and of the ports that have worked.

use super::*;
use ha_core::base::network::Network;
use ha_core::state::cut_jobs::{CutCause, CutJob, JobId};
use ha_core::state::working_ports::BackendPorts;

/// One job of each cause.
pub(in crate::samples) fn jobs(at: RecordVersion) -> Vec<CutJob> {
    use CutCause::*;
    let causes = [
        ServerLost,
        NoServer,
        VipLost,
        NodeLost,
        Stop,
        Maintenance,
        Deadline,
        User,
        Rerouted,
    ];
    let job = |(session, cause)| CutJob {
        id: JobId {
            started: NOW,
            session,
        },
        client: (cause != User).then(|| Network::of([10, 0, 7, 21].into(), 32)),
        frontend: "print".to_owned(),
        port: 9100,
        server: "print/node-2".to_owned(),
        node: "node-1".to_owned(),
        at: NOW,
        bytes: 300_000,
        cause,
        event: 0,
    };
    (1..)
        .zip(causes)
        .filter(|_| at >= RecordVersion(7))
        .map(job)
        .collect()
}

pub(super) fn working_ports(at: RecordVersion) -> BackendPorts {
    BackendPorts::from_iter(
        (at >= RecordVersion(7)).then(|| ("print".to_owned(), [515, 9100].into())),
    )
}
