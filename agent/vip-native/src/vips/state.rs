//! The state of native mode, and the faults that follow from it. Does no I/O.

use crate::owner::{Lease, Outcome};
use crate::plan::Plan;
use crate::stack::{Binding, Detection};
use ha_core::base::time::Instant;
use ha_vip::frames::Mac;
use ha_vip::{Vip, format_mac};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// A single failed call, as during an adapter reset, must not move the VIPs.
const FAILURE_AFTER: Duration = Duration::from_secs(1);
/// Duplicate address detection ends within this time, even if it restarts once.
const USABLE_WITHIN: Duration = Duration::from_secs(8);
/// A standby cannot repeat the call that failed, so it stays ineligible for this long.
const FAILURE_HOLD_DOWN: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct State {
    pub vips: Option<Arc<[Vip]>>,
    pub plan: Option<Arc<Plan>>,
    pub lease: Option<Lease>,
    /// The callers that wait for the addresses to be removed.
    pub releases: Vec<Box<dyn FnOnce() + Send>>,
    /// The addresses that the agent has added, or is adding.
    pub assigned: BTreeSet<Binding>,
    /// The result of the last step.
    pub outcome: Outcome,
    /// The machines that answer for the duplicates.
    pub claims: Vec<(IpAddr, Mac)>,
    pub must_announce: bool,
    pub is_stopping: bool,
    /// When the lease began, or Windows last had a result for every address.
    settled_at: Instant,
    failing_since: Option<Instant>,
    /// A lasting failure, and when it last occurred.
    failure: Option<(String, Instant)>,
}

impl State {
    /// The lease thread calls this even while a call to Windows hangs, so it detects that.
    pub fn hold(&mut self, now: Instant, until: Instant, probe_first: bool) {
        let Some(lease) = &mut self.lease else {
            let detection = if probe_first {
                Detection::Ordinary
            } else {
                Detection::Optimistic
            };
            (self.lease, self.settled_at) = (Some(Lease { until, detection }), now);
            return;
        };
        lease.until = until;
        if now > self.settled_at + USABLE_WITHIN {
            let stuck = || {
                "Windows does not make the virtual IP usable: check the adapter with `Get-NetIPAddress`".to_owned()
            };
            self.failure = Some((self.outcome.failure.clone().unwrap_or_else(stuck), now));
            self.outcome.usable.clear();
        }
    }

    /// Records a step under `plan`. Returns whether an address has become usable.
    pub fn record(&mut self, now: Instant, plan: &Plan, outcome: Outcome) -> bool {
        // The plan reports an adapter without a carrier.
        let expected = plan.placed.iter().filter(|vip| vip.adapter.carrier).count();
        let is_settled = outcome.usable.len() + outcome.duplicates.len() >= expected;
        if is_settled {
            self.settled_at = now;
        }
        let since = self.failing_since.unwrap_or(now);
        self.failing_since = outcome.failure.as_ref().map(|_| since);
        match &outcome.failure {
            Some(text) if now >= since + FAILURE_AFTER => self.failure = Some((text.clone(), now)),
            None if is_settled => self.failure = None,
            _ => {}
        }
        let has_gained = !outcome.usable.is_subset(&self.outcome.usable);
        if has_gained && let Some(lease) = &mut self.lease {
            lease.detection = Detection::Optimistic;
            self.must_announce = true;
        }
        self.outcome = outcome;
        has_gained
    }

    pub fn obstacle(&self, now: Instant) -> Option<String> {
        let Some(plan) = &self.plan else {
            return Some("its virtual IPs are not configured yet".to_owned());
        };
        let failure = self
            .failure
            .as_ref()
            .filter(|(_, at)| now < *at + FAILURE_HOLD_DOWN);
        plan.obstacles
            .first()
            .or(failure.map(|(text, _)| text))
            .cloned()
    }

    pub fn adapter_fault(&self) -> Option<String> {
        if self.outcome.lacks_lifetime {
            let text = "Windows keeps no lifetime for the virtual IP, so only the agent and its watchdog remove it: run `ha-agent selftest --vip native --address SPARE`";
            return Some(text.to_owned());
        }
        let mut placed = self.plan.as_ref()?.placed.iter();
        let (found, remedy) = placed.find_map(|vip| vip.adapter.announcement_fault())?;
        Some(format!("{found}: {remedy}"))
    }

    /// See [`crate::NativeVips::outage`].
    pub fn outage(&self, now: Instant) -> Option<String> {
        self.lease?;
        if let Some(duplicate) = self.outcome.duplicates.first() {
            let address = IpAddr::from(duplicate.address);
            let claim = self.claims.iter().find(|(claimed, _)| *claimed == address);
            let mac = claim.map_or_else(String::new, |(_, mac)| format!(" ({})", format_mac(*mac)));
            return Some(format!(
                "Windows refuses the virtual IP {address}, because another machine{mac} answers for it: remove the address from that machine; the agent keeps trying"
            ));
        }
        let answered = self.outcome.usable.len() + self.plan.as_ref()?.in_use.len();
        let configured = self.vips.as_ref()?.len();
        self.obstacle(now).filter(|_| answered < configured)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{FakeStack, VIP, at, settings, vip};

    fn holding() -> (State, Arc<Plan>) {
        let plan =
            Arc::new(crate::preflight(&FakeStack::default(), &settings(), &[vip()]).unwrap());
        let mut state = State {
            vips: Some([vip()].into()),
            plan: Some(plan.clone()),
            ..State::default()
        };
        state.hold(at(0), at(3200), true);
        (state, plan)
    }

    fn usable() -> Outcome {
        Outcome {
            usable: [VIP].into(),
            ..Outcome::default()
        }
    }

    #[test]
    fn disabled_announcements_are_only_a_warning() {
        use ha_vip_packet::host::AnnouncementsOff::{ArpRetryCount, DadTransmits};
        for (setting, remedy) in [
            (ArpRetryCount, "reg delete"),
            (DadTransmits, "-InterfaceIndex 7"),
        ] {
            let (mut state, mut plan) = holding();
            assert_eq!(state.adapter_fault(), None);
            Arc::make_mut(&mut plan).placed[0].adapter.announcements_off = Some(setting);
            state.plan = Some(plan);
            assert!(state.adapter_fault().unwrap().contains(remedy));
            assert_eq!((state.obstacle(at(0)), state.outage(at(0))), (None, None));
        }
    }

    #[test]
    fn only_the_first_claim_waits_for_detection() {
        let (mut state, plan) = holding();
        state.hold(at(600), at(3800), false);
        assert_eq!(state.lease.unwrap().detection, Detection::Ordinary);
        assert!(state.record(at(3000), &plan, usable()));
        state.hold(at(3100), at(6300), true);
        assert_eq!(state.lease.unwrap().detection, Detection::Optimistic);
    }

    #[test]
    fn a_hanging_call_is_an_outage_and_an_obstacle() {
        let (mut state, plan) = holding();
        state.record(at(0), &plan, usable());
        state.hold(at(8000), at(11_200), false);
        assert_eq!(state.obstacle(at(8000)), None);
        state.hold(at(9000), at(12_200), false);
        assert!(state.outage(at(9000)).is_some());
        state.lease = None;
        state.record(at(10_000), &plan, Outcome::default());
        assert_eq!(state.outage(at(10_000)), None);
        assert!(state.obstacle(at(68_000)).is_some());
        assert_eq!(state.obstacle(at(69_000)), None);
    }

    #[test]
    fn a_duplicate_is_an_outage_but_no_obstacle() {
        let (mut state, plan) = holding();
        for now in (0..30_000).step_by(1000) {
            state.record(
                at(now),
                &plan,
                Outcome {
                    duplicates: [VIP].into(),
                    ..Outcome::default()
                },
            );
            state.hold(at(now), at(now + 3200), false);
            assert_eq!(
                (state.outage(at(now)).is_some(), state.obstacle(at(now))),
                (true, None)
            );
        }
    }

    #[test]
    fn only_a_lasting_failure_is_an_obstacle() {
        let (mut state, plan) = holding();
        for (now, fails, is_obstacle) in [
            (0, true, false),
            (200, false, false),
            (1000, true, false),
            (2000, true, true),
            (2200, false, false),
        ] {
            state.record(
                at(now),
                &plan,
                Outcome {
                    failure: fails.then(String::new),
                    ..usable()
                },
            );
            assert_eq!(state.obstacle(at(now)).is_some(), is_obstacle, "{now}");
        }
    }
}
