//! Layouts of a timing change.

use crate::RecordError;
use crate::bytes::{Decoder, Encoder};
use crate::form::Codec;
use ha_core::model::{Timers, TimersReport, Timing, TimingSettings};
use ha_core::state::timing::{Retiming, TimingChange, TimingPhase};
use std::time::Duration;

structs! {
    TimingSettings { timing: Timing, failover_timeout: Duration }
    Retiming { from: TimingSettings, to: TimingSettings }
    Timers { step: u64, timing: Timing, grant: Duration, shortest_grant: Duration }
    TimersReport { stored: Timers, raft: Timing, fence_minimum: Duration }
    TimingChange { to: TimingSettings, phase: TimingPhase, timers: Timers }
}

enums! {
    TimingPhase { 0 => Prepare, 1 => Switch, 2 => Complete }
}
