//! Layouts of the cut jobs, from version 7, and of the lists in which the nodes share them.

use crate::RecordError;
use crate::bytes::{Decoder, Encoder};
use crate::form::Codec;
use ha_core::base::id::ServerId;
use ha_core::base::network::Network;
use ha_core::base::time::Timestamp;
use ha_core::control::cut_jobs::{Job, JobList};
use ha_core::state::cut_jobs::{CutCause, CutJob, CutJobs, JobId};
use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};

structs! {
    CutJobs { kept: VecDeque<CutJob>, dropped_until: Timestamp }
    CutJob {
        id: JobId,
        client: Option<Network>,
        frontend: String,
        port: u16,
        server: String,
        node: String,
        at: Timestamp,
        bytes: u64,
        cause: CutCause,
        event: u64,
    }
    JobId { started: Timestamp, session: u64 }
    JobList { run: u64, sequence: u64, running: Vec<Job>, cut: Vec<CutJob> }
    Job { id: JobId, client: IpAddr, local: SocketAddr, server: Option<ServerId>, bytes: u64 }
}

enums! {
    CutCause {
        0 => ServerLost,
        1 => NoServer,
        2 => VipLost,
        3 => NodeLost,
        4 => Stop,
        5 => Maintenance,
        6 => Deadline,
        7 => User,
        8 => Rerouted,
    }
}
