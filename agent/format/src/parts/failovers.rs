//! Layouts of failover reports.

use crate::RecordError;
use crate::bytes::{Decoder, Encoder};
use crate::form::Codec;
use ha_core::base::id::Epoch;
use ha_core::base::time::Timestamp;
use ha_core::state::failover_report::{
    Downtime, FailoverReport, FailoverReports, FailoverSubject, FailoverTimeline, SurvivorTakeover,
    TimelineEntry,
};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

structs! {
    FailoverReports { last: u64, kept: VecDeque<Arc<FailoverReport>> }
    FailoverReport { number: u64, at: Timestamp, what: FailoverSubject, course: Option<Arc<FailoverTimeline>> }
    FailoverTimeline {
        began: Timestamp,
        gap: Option<Downtime>,
        sessions: Option<u32>,
        moved: Option<u32>,
        unheard: Vec<String>,
        lines: Vec<TimelineEntry>,
    }
    SurvivorTakeover {
        at: Timestamp,
        from: String,
        to: String,
        course: FailoverTimeline,
        next_report_at: Option<Timestamp>,
        kept_vip: bool,
    }
    Downtime { length: Duration, within: Duration, seen_by: String }
    TimelineEntry { at: Timestamp, node: String, text: String }
}

enums! {
    FailoverSubject {
        0 => Owner { from: String, to: String, epoch: Epoch, reason: String },
        1 => Servers { names: Vec<String>, count: u32, why: String },
    }
}
