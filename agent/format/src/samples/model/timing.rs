//! Samples of a timing change, which exists from version 3.

use ha_core::base::version::RecordVersion;
use ha_core::model::{Timers, TimersReport, Timing};
use ha_core::state::timing::{Retiming, TimingChange, TimingPhase};
use std::time::Duration;

pub(super) fn retiming(at: RecordVersion) -> Option<Retiming> {
    (at >= RecordVersion(3)).then(|| Retiming {
        from: Timing::Wan.into(),
        to: Timing::Fast.into(),
    })
}

pub(super) fn change(at: RecordVersion) -> Option<TimingChange> {
    retiming(at).map(|Retiming { from, to }| TimingChange {
        to,
        phase: TimingPhase::Prepare,
        timers: Timers {
            grant: from.failover_timeout,
            ..Timers::steady(3, to)
        },
    })
}

pub(in crate::samples) fn report(at: RecordVersion) -> Option<TimersReport> {
    change(at).map(|change| TimersReport {
        stored: change.timers,
        raft: Timing::Wan,
        fence_minimum: Duration::from_millis(1600),
    })
}
