//! Why a node could not serve without quorum, or does not serve now.

use super::{Round, SegmentAnswer, SegmentTiming, is_within};
use crate::base::time::Instant;
use serde::Serialize;
use std::fmt;

/// Unanswered queries in a row that make a fault.
const MISSES_MAX: u32 = 3;

/// Displays as the cause and the remedy, for a sentence that has named the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum SegmentFault {
    NoHost,
    NoBeacon,
    ForeignAnswer,
    /// The node has lost the other servers, and the gateway does not answer it.
    NoGateway,
}

impl fmt::Display for SegmentFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoHost => "neither a gateway nor another host answers it on the VIP's network. Check its network connection. If that network has no router, set `gateway` in its agent.toml to a host that is always on",
            Self::NoGateway => "neither the other servers nor the gateway answer it, so it may be the one that is cut off. Check the network connection of its host. If the other servers are off, run `ha-cli serve-alone` on it",
            Self::NoBeacon => "it does not receive the VIP owner's beacons. Check its VLAN, and the port isolation, ARP inspection and ARP suppression of the switch. With ARP suppression, two servers need a witness and on_quorum_loss = \"stop\"",
            Self::ForeignAnswer => "something that sends no beacons answers for the VIP. If the switch has ARP suppression, turn that off, or use a witness and on_quorum_loss = \"stop\". Otherwise check for an IP address conflict and ARP inspection",
        })
    }
}

/// The first and the last of a series of observations.
#[derive(Clone, Copy, Debug, Default)]
struct Series(Option<(Instant, Instant)>);

impl Series {
    fn current(self, now: Instant, timing: SegmentTiming) -> Option<(Instant, Instant)> {
        self.0
            .filter(|(_, last)| is_within(now, Some(*last), timing.survivor_wait))
    }

    fn add(&mut self, now: Instant, timing: SegmentTiming) {
        let first = self.current(now, timing).map_or(now, |(first, _)| first);
        self.0 = Some((first, now));
    }

    fn lasts(self, now: Instant, timing: SegmentTiming) -> bool {
        self.current(now, timing)
            .is_some_and(|(first, last)| last >= first + timing.lease)
    }
}

/// Debounces the evidence of faults.
#[derive(Debug, Default)]
pub(super) struct FaultTracker {
    misses: u32,
    /// Answers for the VIP since the last beacon of a node that answers for it.
    foreign: Series,
    /// Such beacons that came only over the peer port.
    indirect: Series,
}

impl FaultTracker {
    pub(super) fn on_answer(
        &mut self,
        now: Instant,
        round: Round,
        answer: SegmentAnswer,
        timing: SegmentTiming,
    ) {
        if !answer.is_live {
            self.misses = self.misses.saturating_add(1);
        } else if !round.members_count {
            self.misses = 0;
        }
        if answer.vip_answered {
            self.foreign.add(now, timing);
        }
    }

    pub(super) fn on_owner_heard(&mut self, now: Instant, on_segment: bool, timing: SegmentTiming) {
        self.foreign = Series::default();
        match on_segment {
            true => self.indirect = Series::default(),
            false => self.indirect.add(now, timing),
        }
    }

    pub(super) fn fault(&self, now: Instant, timing: SegmentTiming) -> Option<SegmentFault> {
        let faults = [
            (self.foreign.lasts(now, timing), SegmentFault::ForeignAnswer),
            (self.misses >= MISSES_MAX, SegmentFault::NoHost),
            (self.indirect.lasts(now, timing), SegmentFault::NoBeacon),
        ];
        faults
            .into_iter()
            .find_map(|(holds, fault)| holds.then_some(fault))
    }
}
