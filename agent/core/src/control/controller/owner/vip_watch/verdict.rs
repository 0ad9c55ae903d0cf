//! Derives from the probes whether the VIP is reachable, and whether its owner is at fault.

use crate::base::time::{Instant, outlasting};
use crate::control::vip_probe::{ProbeFailure, UNTIL_REPORTED};
use std::time::Duration;

/// All standbys must fail for this long. One whose link has just recovered needs the time to
/// withdraw its failures.
const CONFIRM_TIME: Duration = Duration::from_secs(2);
/// Some standbys must fail for this long. It exceeds the time that the others need to get to the
/// same port.
const DOUBT_TIME: Duration = outlasting(10, &UNTIL_REPORTED);
/// After its return or a takeover, a standby needs up to this long to report one port of ten.
pub const RETURN_TIME: Duration = outlasting(15, &[DOUBT_TIME]);

/// Everything that the owner's verdict depends on. An observer is a reachable standby that probes.
#[derive(Clone, Debug, Default)]
pub struct VipEvidence {
    /// The ports on which every observer fails under this owner, and no client proves them wrong.
    pub unanimous: Vec<SharedFailure>,
    /// The ports of a known outage that no observer has reached since, even if the failed probes
    /// date from the previous owner.
    pub unresolved: Vec<ProbeFailure>,
    /// The ports on which any observer fails under this owner.
    pub reported: Vec<ProbeFailure>,
    /// Since when `reported` has not been empty.
    pub reported_since: Option<Instant>,
    /// A node that gave the VIP up as unreachable now fails as an observer.
    pub former_owner_fails: bool,
    pub has_observers: bool,
    /// There is no observer, although there was one or a standby is unreachable.
    pub lacks_observers: bool,
    pub lacked_observers_at: Option<Instant>,
}

/// A port on which every observer fails, or a network to which the owner has no route.
#[derive(Clone, Copy, Debug)]
pub struct SharedFailure {
    pub failure: ProbeFailure,
    pub since: Instant,
    /// The number of observers that report it.
    pub standbys: usize,
    /// A user chose this owner while the failure was known.
    pub is_overridden: bool,
    pub may_be_application: bool,
    pub may_be_overload: bool,
    /// The route or the outer balancer may not lead to this owner.
    pub may_be_network: bool,
}

/// A [`VipVerdict`](crate::control::vip_probe::VipVerdict) without the names for its message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    Unreachable(Vec<ProbeFailure>),
    Doubtful(Vec<ProbeFailure>),
    Unobserved,
    Reachable,
    Unknown,
}

impl VipEvidence {
    /// The first rule that applies decides.
    pub fn finding(&self, now: Instant) -> Finding {
        // One confirmed port makes an outage, which then includes the ports that failed later.
        if self.unanimous.iter().any(|shared| shared.is_confirmed(now)) {
            return Finding::Unreachable(
                self.unanimous.iter().map(|shared| shared.failure).collect(),
            );
        }
        // Only a probe that passes ends an outage. A handover does not.
        if !self.unresolved.is_empty() {
            return Finding::Unreachable(self.unresolved.clone());
        }
        let is_lasting = self
            .reported_since
            .is_some_and(|since| now >= since + DOUBT_TIME);
        // A former owner that fails where others pass has a fault of its own, such as its MTU.
        let is_explained = self.former_owner_fails && self.unanimous.is_empty();
        if is_lasting || is_explained {
            return Finding::Doubtful(self.reported.clone());
        }
        // An observer that has just returned reports no failure yet, which proves nothing.
        let is_returning = self
            .lacked_observers_at
            .is_some_and(|at| now < at + RETURN_TIME);
        if self.lacks_observers || is_returning {
            Finding::Unobserved
        } else if self.has_observers {
            Finding::Reachable
        } else {
            Finding::Unknown
        }
    }

    /// Whether another owner may do better. That implies [`Finding::Unreachable`].
    pub fn blames_owner(&self, now: Instant) -> bool {
        self.unanimous.iter().any(|shared| {
            // One standby cannot tell its own route or MTU from the owner's.
            let may_be_standby = shared.failure.fault.is_ambiguous() && shared.standbys < 2;
            shared.is_confirmed(now)
                && !may_be_standby
                && !shared.may_be_application
                && !shared.may_be_overload
                && !shared.may_be_network
                && !shared.is_overridden
        })
    }
}

impl SharedFailure {
    fn is_confirmed(&self, now: Instant) -> bool {
        now >= self.since + CONFIRM_TIME
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::Epoch;
    use crate::control::vip_probe::ProbeFault::{self, LargePackets, Refused};

    #[test]
    fn the_verdict_and_the_blame_follow_the_evidence() {
        type Change = fn(&mut VipEvidence);
        #[rustfmt::skip]
        let rows: &[(&str, Change, &str, bool)] = &[
            ("no failure", |_| {}, "Reachable", false),
            ("nobody probes", |e| e.has_observers = false, "Unknown", false),
            ("standbys are down", |e| e.lacks_observers = true, "Unobserved", false),
            ("they have just returned", |e| e.lacked_observers_at = Some(ago(14)), "Unobserved", false),
            ("they have probed again", |e| e.lacked_observers_at = Some(ago(15)), "Reachable", false),
            ("one fails briefly", |e| one_fails(e, 9), "Reachable", false),
            ("one keeps failing", |e| one_fails(e, 10), "Doubtful 1", false),
            ("a former owner fails", |e| { one_fails(e, 0); e.former_owner_fails = true }, "Doubtful 1", false),
            ("all fail with it", |e| { all_fail(e, Refused, 1); e.former_owner_fails = true }, "Reachable", false),
            ("all fail briefly", |e| _ = all_fail(e, Refused, 1), "Reachable", false),
            ("all keep failing", |e| _ = all_fail(e, Refused, 2), "Unreachable 1", true),
            ("all fail for long", |e| _ = all_fail(e, Refused, 60), "Unreachable 1", true),
            ("a second port follows", |e| { all_fail(e, Refused, 2); all_fail(e, Refused, 0); }, "Unreachable 2", true),
            ("the only standby is refused", |e| all_fail(e, Refused, 2).standbys = 1, "Unreachable 1", true),
            ("its MTU may be wrong", |e| all_fail(e, LargePackets, 2).standbys = 1, "Unreachable 1", false),
            ("two agree on the MTU", |e| _ = all_fail(e, LargePackets, 2), "Unreachable 1", true),
            ("a user chose the owner", |e| all_fail(e, Refused, 2).is_overridden = true, "Unreachable 1", false),
            ("the application starts", |e| all_fail(e, Refused, 2).may_be_application = true, "Unreachable 1", false),
            ("only an excused port is confirmed", |e| { all_fail(e, Refused, 2).is_overridden = true; all_fail(e, Refused, 1); }, "Unreachable 2", false),
            ("the outage is inherited", |e| e.unresolved.push(failure(Refused)), "Unreachable 1", false),
        ];
        for (case, change, expected, blames_owner) in rows {
            let mut evidence = VipEvidence {
                has_observers: true,
                ..VipEvidence::default()
            };
            change(&mut evidence);
            let found = match evidence.finding(ago(0)) {
                Finding::Unreachable(ports) => format!("Unreachable {}", ports.len()),
                Finding::Doubtful(ports) => format!("Doubtful {}", ports.len()),
                other => format!("{other:?}"),
            };
            assert_eq!(found, *expected, "{case}");
            assert_eq!(evidence.blames_owner(ago(0)), *blames_owner, "{case}");
        }
    }

    fn ago(seconds: u64) -> Instant {
        Instant::from(Duration::from_secs(100 - seconds))
    }

    fn failure(fault: ProbeFault) -> ProbeFailure {
        ProbeFailure {
            at: ([10, 0, 0, 100], 9100).into(),
            fault,
            epoch: Epoch(1),
        }
    }

    fn one_fails(evidence: &mut VipEvidence, seconds: u64) {
        evidence.reported.push(failure(Refused));
        evidence.reported_since.get_or_insert(ago(seconds));
    }

    fn all_fail(evidence: &mut VipEvidence, fault: ProbeFault, seconds: u64) -> &mut SharedFailure {
        one_fails(evidence, seconds);
        evidence.unanimous.push(SharedFailure {
            failure: failure(fault),
            since: ago(seconds),
            standbys: 2,
            is_overridden: false,
            may_be_application: false,
            may_be_overload: false,
            may_be_network: false,
        });
        evidence.unanimous.last_mut().unwrap()
    }
}
