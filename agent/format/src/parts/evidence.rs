//! Layouts of the evidence that the VIP owner shares, from version 7.

use crate::RecordError;
use crate::bytes::{Decoder, Encoder};
use crate::form::Codec;
use ha_core::base::id::ServerId;
use ha_core::control::controller::{Part, SharedEvidence, SharedServer};
use ha_core::state::overlay::Liveness;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

structs! {
    SharedEvidence {
        epoch: u64,
        tenure: u64,
        sequence: u64,
        servers: BTreeMap<ServerId, SharedServer>,
    }
    SharedServer {
        failures: BTreeMap<Part, Duration>,
        doubted_for: Option<Duration>,
        unserved_for: Option<Duration>,
        hangs: BTreeMap<u16, (Duration, Duration)>,
        is_avoided: bool,
        confirmed_ports: BTreeSet<u16>,
        liveness: Liveness,
    }
}

enums! {
    Part {
        0 => Check,
        1 => NodeCheck,
        2 => Port(port: u16),
    }
    Liveness {
        0 => Heard,
        1 => MayBeCold,
        2 => Suspect,
        3 => Silent,
        4 => Overdue,
    }
}
