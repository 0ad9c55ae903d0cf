//! Lists the periods in which a service was not known to be available.

use crate::base::time::Timestamp;
use crate::state::outage_history::{ServiceState, Timeline};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Period {
    pub start: Timestamp,
    pub end: Timestamp,
    /// `None` if it is unknown.
    pub state: Option<ServiceState>,
}

/// The outages and unknown periods between two times, oldest first.
pub fn periods(timeline: &Timeline, since: Timestamp, until: Timestamp) -> Vec<Period> {
    let mut all: Vec<Period> = Vec::new();
    let mut push = |start: Timestamp, end: Timestamp, state| {
        let (start, end) = (start.max(since), end.min(until));
        match all.last_mut() {
            _ if start >= end || state == Some(ServiceState::Available) => {}
            Some(last) if (last.end, last.state) == (start, state) => last.end = end,
            _ => all.push(Period { start, end, state }),
        }
    };
    let mut done = since;
    for span in &timeline.spans {
        push(done, span.start, None);
        push(span.start, span.end, Some(span.finding.1));
        done = span.end;
    }
    push(done, until, None);
    all
}
