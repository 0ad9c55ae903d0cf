//! Tracks whether an outer balancer polls this node's [owner probe](crate::model::OwnerProbe).

use crate::base::time::Instant;
use crate::control::vip_segment::route_delay_max;
use crate::model::ClusterConfig;
use serde::Serialize;
use std::net::IpAddr;
use std::time::Duration;

/// A node learns of a TCP poll up to 1.5 s late.
const SILENCE_MIN: Duration = Duration::from_secs(5);

/// The address to which a balancer sends its polls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum PollTarget {
    Node,
    /// Only the VIP owner notices these polls.
    VirtualIp,
}

/// What a node reports about the polls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum Polling {
    /// The node offers no probe.
    #[default]
    Off,
    /// The first poll is not overdue yet.
    Awaited,
    Seen(PollTarget),
    Missing {
        /// The node owned the VIP throughout the silence, so it would have noticed any poll.
        as_owner: bool,
        /// The last address outside `allow` that connected during the silence.
        refused: Option<IpAddr>,
    },
}

/// The longest time between two polls. A slower balancer could not follow a move in time.
pub fn silence_limit(config: &ClusterConfig) -> Duration {
    route_delay_max(config).max(SILENCE_MIN)
}

/// The latest polls of one port.
#[derive(Debug)]
pub struct PollHistory {
    opened: Instant,
    last_as_standby: Instant,
    last_on_node: Option<Instant>,
    last_on_vip: Option<Instant>,
    last_refused: Option<(IpAddr, Instant)>,
}

impl PollHistory {
    pub const fn new(now: Instant) -> PollHistory {
        PollHistory {
            opened: now,
            last_as_standby: now,
            last_on_node: None,
            last_on_vip: None,
            last_refused: None,
        }
    }

    pub const fn record_poll(&mut self, now: Instant, target: PollTarget) {
        match target {
            PollTarget::Node => self.last_on_node = Some(now),
            PollTarget::VirtualIp => self.last_on_vip = Some(now),
        }
    }

    pub const fn record_refusal(&mut self, now: Instant, from: IpAddr) {
        self.last_refused = Some((from, now));
    }

    /// Call this regularly while the node does not own the VIP.
    pub const fn record_standby(&mut self, now: Instant) {
        self.last_as_standby = now;
    }

    /// `limit` is the [`silence_limit`].
    pub fn polling(&self, now: Instant, limit: Duration) -> Polling {
        let is_recent = |at: Instant| now.saturating_since(at) < limit;
        if self.last_on_node.is_some_and(is_recent) {
            Polling::Seen(PollTarget::Node)
        } else if self.last_on_vip.is_some_and(is_recent) {
            Polling::Seen(PollTarget::VirtualIp)
        } else if is_recent(self.opened) {
            Polling::Awaited
        } else {
            Polling::Missing {
                as_owner: !is_recent(self.last_as_standby),
                refused: self
                    .last_refused
                    .and_then(|(from, at)| is_recent(at).then_some(from)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::at_ms;

    #[test]
    fn polls_refusals_and_takeovers_count_for_one_limit() {
        let stranger = IpAddr::from([10, 0, 9, 5]);
        let missing = |as_owner, refused| Polling::Missing { as_owner, refused };
        let mut history = PollHistory::new(at_ms(0));
        assert_eq!(history.polling(at_ms(4999), SILENCE_MIN), Polling::Awaited);
        history.record_poll(at_ms(1000), PollTarget::Node);
        history.record_poll(at_ms(2000), PollTarget::VirtualIp);
        history.record_standby(at_ms(3000));
        history.record_refusal(at_ms(4000), stranger);
        for (now, expected) in [
            (5999, Polling::Seen(PollTarget::Node)),
            (6000, Polling::Seen(PollTarget::VirtualIp)),
            (7000, missing(false, Some(stranger))),
            (8000, missing(true, Some(stranger))),
            (9000, missing(true, None)),
        ] {
            assert_eq!(history.polling(at_ms(now), SILENCE_MIN), expected);
        }
    }
}
