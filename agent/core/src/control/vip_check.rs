//! Schedules the checks that the virtual IPs follow on this node, and derives its eligibility.
//!
//! The result travels as the `why_not` text of the node's report. The leader interprets it through
//! [`VipCheckState::of`] and may run another release, so the prefixes must not change.

use crate::base::time::Instant;
use crate::model::check::{CheckResult, CheckRun, Probe};
use crate::model::{Check, InitState, OnAllDown, VirtualIp};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Why the checks make a node ineligible, from the weakest reason to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum VipCheckState {
    /// The node owns the virtual IPs only if no other node can.
    Failing,
    /// Like `Failing`, but the node also has another obstacle.
    Impaired,
    /// The node does not take the virtual IPs before the first result.
    Pending,
    /// The node does not own the virtual IPs at all.
    Barred,
}

impl VipCheckState {
    const fn prefix(self) -> &'static str {
        match self {
            VipCheckState::Failing => "the check of virtual IP ",
            VipCheckState::Impaired => "it has two faults: ",
            VipCheckState::Pending => "the first check of virtual IP ",
            VipCheckState::Barred => "the required check of virtual IP ",
        }
    }

    /// Reads the state from the `why_not` of a report.
    pub fn of(why_not: &str) -> Option<VipCheckState> {
        let states = [Self::Failing, Self::Impaired, Self::Pending, Self::Barred];
        states.into_iter().find(|s| why_not.starts_with(s.prefix()))
    }
}

/// The `why_not` of a node, given [`VipChecks::obstacle`] and any `other` obstacle.
pub fn why_not(check: Option<String>, other: Option<String>) -> Option<String> {
    match (check, other) {
        (Some(check), Some(other)) if VipCheckState::of(&check) == Some(VipCheckState::Failing) => {
            let prefix = VipCheckState::Impaired.prefix();
            Some(format!("{prefix}{check}; {other}"))
        }
        (check, other) => check.or(other),
    }
}

/// A probe to run. Its result goes to [`VipChecks::on_checked`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DueCheck {
    pub virtual_ip: String,
    pub check: Check,
    pub probe: Probe,
}

struct Tracked {
    run: CheckRun,
    on_all_down: OnAllDown,
    /// The latest failed result, which still explains the state while the check rises.
    failure: Option<CheckResult>,
}

/// The checks of the virtual IPs, by name.
#[derive(Default)]
pub struct VipChecks(BTreeMap<String, Tracked>);

impl VipChecks {
    /// Applies the configuration and returns the probes that are due. `own` is this node's address.
    pub fn begin_due(&mut self, now: Instant, vips: &[VirtualIp], own: IpAddr) -> Vec<DueCheck> {
        let mut before = std::mem::take(&mut self.0);
        let mut due = Vec::new();
        for vip in vips {
            let Some(check) = &vip.floating.check else {
                continue;
            };
            let known = before.remove(&vip.name).filter(|t| t.run.check() == check);
            let mut tracked = known.unwrap_or_else(|| Tracked {
                // With this state, the first result decides.
                run: CheckRun::new(check, None, InitState::Down, now, 0),
                on_all_down: OnAllDown::Keep,
                failure: None,
            });
            tracked.on_all_down = vip.floating.on_all_down;
            let address = check.addr.unwrap_or(own);
            if tracked.run.next_deadline() <= now
                && let Some(probe) = check.kind.probe(address, None, check.timeout)
            {
                tracked.run.begin(now);
                due.push(DueCheck {
                    virtual_ip: vip.name.clone(),
                    check: check.clone(),
                    probe,
                });
            }
            self.0.insert(vip.name.clone(), tracked);
        }
        due
    }

    /// Records a result, unless the check has been changed since the probe began.
    pub fn on_checked(&mut self, now: Instant, of: &DueCheck, result: CheckResult) {
        let tracked = self.0.get_mut(&of.virtual_ip);
        if let Some(tracked) = tracked.filter(|t| *t.run.check() == of.check) {
            if !result.passed() {
                tracked.failure = Some(result.clone());
            }
            tracked.run.on_checked(now, result);
        }
    }

    /// Why the checks make this node ineligible, if they do. The VIP owner stays eligible until a
    /// new check has a result, so that a configuration change does not move the address.
    pub fn obstacle(&self, is_owner: bool) -> Option<String> {
        let down = self.0.iter().filter(|(_, t)| !t.run.health().is_up());
        let reasons = down.filter_map(|(name, tracked)| {
            let Some(failure) = &tracked.failure else {
                let text = format!("{name} is still running");
                return (!is_owner).then_some((VipCheckState::Pending, text));
            };
            let state = match tracked.on_all_down {
                OnAllDown::Keep => VipCheckState::Failing,
                OnAllDown::Release => VipCheckState::Barred,
            };
            let kind = &tracked.run.check().kind;
            Some((state, format!("{name} ({kind}) fails: {failure}")))
        });
        let (state, text) = reasons.max_by_key(|(state, _)| *state)?;
        Some(format!("{}{text}", state.prefix()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Floating;
    use crate::model::check::CheckKind;
    use crate::testing::at_ms;

    const OWN: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

    fn vips(kind: CheckKind, on_all_down: OnAllDown) -> [VirtualIp; 1] {
        [VirtualIp {
            name: "db".to_owned(),
            address: [10, 0, 0, 100].into(),
            prefix: 24,
            floating: Floating {
                check: Some(Check::of(kind)),
                on_all_down,
                ..Floating::default()
            },
        }]
    }

    fn state(checks: &VipChecks, is_owner: bool) -> Option<VipCheckState> {
        let why_not = checks.obstacle(is_owner)?;
        Some(VipCheckState::of(&why_not).unwrap())
    }

    #[test]
    fn the_first_result_decides_and_later_ones_count_by_rise_and_fall() {
        for (on_all_down, down) in [
            (OnAllDown::Keep, VipCheckState::Failing),
            (OnAllDown::Release, VipCheckState::Barred),
        ] {
            let (mut checks, vips) = (VipChecks::default(), vips(CheckKind::Icmp, on_all_down));
            let passes = [true, false, false, false, true, true];
            let expected = [None, None, None, Some(down), Some(down), None];
            for (round, (passes, expected)) in (0..).zip(passes.into_iter().zip(expected)) {
                let now = at_ms(2000 * round);
                let due = checks.begin_due(now, &vips, OWN).pop().unwrap();
                assert_eq!(due.probe.address, OWN);
                assert!(checks.begin_due(now, &vips, OWN).is_empty());
                if round == 0 {
                    assert_eq!(state(&checks, false), Some(VipCheckState::Pending));
                    assert_eq!(state(&checks, true), None);
                }
                let result = match passes {
                    true => CheckResult::connected(),
                    false => CheckResult::refused(),
                };
                checks.on_checked(now, &due, result);
                assert_eq!(state(&checks, true), expected, "round {round}");
            }
        }
    }

    #[test]
    fn the_result_of_a_replaced_check_is_ignored() {
        let (mut checks, now) = (VipChecks::default(), at_ms(0));
        let old = checks.begin_due(now, &vips(CheckKind::Icmp, OnAllDown::Keep), OWN);
        let new = vips(CheckKind::Always { up: false }, OnAllDown::Keep);
        assert_eq!(checks.begin_due(now, &new, OWN).len(), 1);
        checks.on_checked(now, &old[0], CheckResult::connected());
        assert_eq!(state(&checks, false), Some(VipCheckState::Pending));
        checks.begin_due(now, &[], OWN);
        assert_eq!(state(&checks, false), None);
    }
}
