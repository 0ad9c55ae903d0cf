//! Schedules the checks that the virtual IPs follow on this node, and derives its eligibility.

use crate::base::time::Instant;
use crate::control::availability::REPEAT_ABOVE;
use crate::model::check::{CheckResult, CheckRun, Probe};
use crate::model::{Check, InitState, OnAllDown, VirtualIp};
use serde::Serialize;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// The `why_not` of a server with `vip = "none"`.
pub const NEVER_OWNS_VIP: &str = "it has vip = \"none\"";

/// A failed check is repeated after this time, if `fastinter` exceeds [`REPEAT_ABOVE`]. One lost
/// reply would otherwise make the status critical.
const REPEAT_AFTER: Duration = Duration::from_secs(2);

/// Why a node is ineligible, as far as that affects the choice of the VIP owner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum ObstacleKind {
    /// Also if the node is eligible.
    #[default]
    Other,
    /// The node is ineligible by design, which is no fault.
    NeverOwnsVip,
    Check(VipCheckState),
    /// The node cannot write, but has no other obstacle. It can serve a VIP that it has.
    Disk,
    /// The `gateway` in its agent.toml is silent, but it has no other obstacle. The router may have
    /// failed, and the node can still serve the clients on its own segment.
    Gateway,
}

/// Why the checks make a node ineligible, from the weakest reason to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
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
    /// How `why_not` begins.
    const fn prefix(self) -> &'static str {
        match self {
            VipCheckState::Failing => "the check of virtual IP ",
            VipCheckState::Impaired => "it has two faults: ",
            VipCheckState::Pending => "the first check of virtual IP ",
            VipCheckState::Barred => "the required check of virtual IP ",
        }
    }
}

/// What the checks say about a node's application, besides whether they pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum ApplicationPhase {
    #[default]
    Normal,
    /// The checks pass, but one has done so for less than its `warmup`.
    Warming,
    /// Each failing check has `expected_up`, and the application answers it.
    Passive,
}

/// The state of the checks that make a node ineligible, and the text for its `why_not`.
pub type CheckObstacle = (VipCheckState, String);

/// Why a node is ineligible, given [`VipChecks::obstacle`] and any `other` obstacle.
pub fn why_not(
    check: Option<CheckObstacle>,
    other: Option<String>,
) -> Option<(ObstacleKind, String)> {
    match (check, other) {
        (Some((VipCheckState::Failing, check)), Some(other)) => {
            let state = VipCheckState::Impaired;
            Some((
                ObstacleKind::Check(state),
                format!("{}{check}; {other}", state.prefix()),
            ))
        }
        (Some((state, check)), _) => Some((ObstacleKind::Check(state), check)),
        (None, other) => Some((ObstacleKind::Other, other?)),
    }
}

/// A probe to run. Its result goes to [`VipChecks::on_checked`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DueCheck {
    pub virtual_ip: String,
    pub check: Check,
    pub probe: Probe,
    /// The result does not count for `rise` and `fall`.
    is_repeat: bool,
}

/// The first of a series of failed results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FirstFailure {
    pub at: Instant,
    /// Half the time since the last pass, or zero if there was none.
    pub margin: Duration,
}

struct Tracked {
    run: CheckRun,
    /// The check was edited and has not passed since, so it may name the wrong service.
    is_unproven: bool,
    on_all_down: OnAllDown,
    /// The latest failed result, which still explains the state while the check rises.
    failure: Option<CheckResult>,
    passed_at: Option<Instant>,
    /// Set from a failed result until the next pass.
    first_failure: Option<FirstFailure>,
    repeat_at: Option<Instant>,
    warmup: Duration,
    may_be_passive: bool,
    warmth: Warmth,
}

impl Tracked {
    fn on_repeated(&mut self, now: Instant, result: &CheckResult) {
        // After a verdict, only the scheduled checks end the failure.
        if result.passed() && self.run.health().is_up() {
            self.passed_at = Some(now);
            self.first_failure = None;
        }
        self.plan_repeat(now);
    }

    fn plan_repeat(&mut self, now: Instant) {
        let awaits_verdict = self.first_failure.is_some() && self.run.health().is_up();
        let is_slow = self.run.check().fastinter > REPEAT_ABOVE;
        self.repeat_at = (awaits_verdict && is_slow).then(|| now + REPEAT_AFTER);
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Warmth {
    /// The application may be restarted at any time.
    Maintenance,
    /// The application is down, or may have just started.
    Cold,
    UpSince(Instant),
    /// The application was already running when the agent began to check it.
    Warm,
}

/// The checks of the virtual IPs, by name.
#[derive(Default)]
pub struct VipChecks(BTreeMap<String, Tracked>);

impl VipChecks {
    /// Applies the configuration and returns the probes that are due. `own` is this node's address.
    ///
    /// A warm-up follows every maintenance, because the checks can miss a quick restart. A first
    /// result that passes starts one only soon after the boot, from which `now` counts.
    pub fn begin_due(
        &mut self,
        now: Instant,
        vips: &[VirtualIp],
        own: IpAddr,
        in_maintenance: bool,
    ) -> Vec<DueCheck> {
        let mut before = std::mem::take(&mut self.0);
        let mut due = Vec::new();
        for vip in vips {
            let Some(check) = &vip.floating.check else {
                continue;
            };
            let (known, warmup) = (before.remove(&vip.name), vip.floating.warmup);
            let warmth = match &known {
                _ if in_maintenance => Warmth::Maintenance,
                Some(known) if known.warmth == Warmth::Maintenance => Warmth::Cold,
                Some(known) => known.warmth,
                None if now.saturating_since(Instant::ZERO) < warmup => Warmth::Cold,
                None => Warmth::Warm,
            };
            // A check without a result has no state that an edit could keep.
            let known = known.filter(|t| {
                t.run.check() == check || t.run.health().is_up() || t.failure.is_some()
            });
            let mut tracked = known.unwrap_or_else(|| Tracked {
                // With this state, the first result decides.
                run: CheckRun::new(check, None, InitState::Down, now, 0),
                is_unproven: false,
                on_all_down: OnAllDown::Keep,
                failure: None,
                passed_at: None,
                first_failure: None,
                repeat_at: None,
                warmup,
                may_be_passive: false,
                warmth,
            });
            if tracked.run.check() != check {
                // An edit keeps a passing state, so that a mistake in it needs `fall` failures. A
                // failing check is up after its first pass, because the edit may be its repair.
                let stays_up = tracked.run.health().is_up().then_some(true);
                tracked.is_unproven |= tracked.run.check().kind != check.kind;
                tracked.run = CheckRun::new(check, stays_up, InitState::Down, now, 0);
            }
            tracked.on_all_down = vip.floating.on_all_down;
            (tracked.warmup, tracked.warmth) = (warmup, warmth);
            tracked.may_be_passive = vip.floating.expected_up > 0;
            let address = check.addr.unwrap_or(own);
            let is_scheduled = tracked.run.next_deadline() <= now;
            if (is_scheduled || tracked.repeat_at.is_some_and(|at| at <= now))
                && let Some(mut probe) = check.kind.probe(address, None, check.timeout)
            {
                probe.connect_within = check.connect_timeout;
                tracked.repeat_at = None;
                if is_scheduled {
                    tracked.run.begin(now);
                }
                due.push(DueCheck {
                    virtual_ip: vip.name.clone(),
                    check: check.clone(),
                    probe,
                    is_repeat: !is_scheduled,
                });
            }
            self.0.insert(vip.name.clone(), tracked);
        }
        due
    }

    /// Records a result, unless the check has been changed since the probe began.
    pub fn on_checked(&mut self, now: Instant, of: &DueCheck, mut result: CheckResult) {
        let tracked = self.0.get_mut(&of.virtual_ip);
        if let Some(tracked) = tracked.filter(|t| *t.run.check() == of.check) {
            if of.is_repeat {
                return tracked.on_repeated(now, &result);
            }
            if !result.is_verdict() {
                return tracked.run.postpone(now);
            }
            let has_passed = result.passed();
            tracked.is_unproven &= !has_passed;
            result.certain &= !tracked.is_unproven;
            if has_passed {
                tracked.passed_at = Some(now);
                tracked.first_failure = None;
            } else {
                let margin = (now - tracked.passed_at.unwrap_or(now)) / 2;
                tracked
                    .first_failure
                    .get_or_insert(FirstFailure { at: now, margin });
                tracked.failure = Some(result.clone());
            }
            tracked.run.on_checked(now, result);
            tracked.plan_repeat(now);
            if !tracked.run.health().is_up() {
                tracked.warmth = Warmth::Cold;
            } else if has_passed && tracked.warmth == Warmth::Cold {
                tracked.warmth = Warmth::UpSince(now);
            }
        }
    }

    /// Set while the latest result of any check is a failure, whether or not that check is down.
    pub fn first_failure(&self) -> Option<FirstFailure> {
        // An edited check may be mistyped, so only its verdict counts.
        let trusted = self
            .0
            .values()
            .filter(|t| !t.is_unproven || !t.run.health().is_up());
        trusted.filter_map(|t| t.first_failure).min()
    }

    pub fn phase(&self, now: Instant) -> ApplicationPhase {
        let is_passive = |t: &Tracked| {
            t.may_be_passive && t.failure.as_ref().is_some_and(CheckResult::is_answer)
        };
        let is_warming = |t: &Tracked| match t.warmth {
            Warmth::Maintenance | Warmth::Cold => true,
            Warmth::UpSince(at) => now.saturating_since(at) < t.warmup,
            Warmth::Warm => false,
        };
        let mut down = self
            .0
            .values()
            .filter(|t| !t.run.health().is_up())
            .peekable();
        match down.peek().is_some() {
            true if down.all(is_passive) => ApplicationPhase::Passive,
            false if self.0.values().any(is_warming) => ApplicationPhase::Warming,
            _ => ApplicationPhase::Normal,
        }
    }

    /// Why the checks make this node ineligible, if they do. The VIP owner stays eligible until a
    /// new check has a result, so that a configuration change does not move the address.
    pub fn obstacle(&self, is_owner: bool) -> Option<CheckObstacle> {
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
            let (kind, failure) = (&tracked.run.check().kind, failure.describe());
            Some((state, format!("{name} ({kind}) fails: {failure}")))
        });
        let (state, text) = reasons.max_by_key(|(state, _)| *state)?;
        Some((state, format!("{}{text}", state.prefix())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Floating;
    use crate::model::check::{CheckKind, CheckStatus};
    use crate::testing::at_ms;

    const OWN: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

    fn vips(kind: CheckKind, on_all_down: OnAllDown) -> [VirtualIp; 1] {
        [VirtualIp {
            name: "db".to_owned(),
            address: [10, 0, 0, 100].into(),
            prefix: 24,
            routing: Default::default(),
            floating: Floating {
                check: Some(Check::of(kind)),
                on_all_down,
                ..Floating::default()
            },
        }]
    }

    fn state(checks: &VipChecks, is_owner: bool) -> Option<VipCheckState> {
        checks.obstacle(is_owner).map(|(state, _)| state)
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
                let due = checks.begin_due(now, &vips, OWN, false).pop().unwrap();
                assert_eq!(due.probe.address, OWN);
                assert!(checks.begin_due(now, &vips, OWN, false).is_empty());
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

    /// Takes a result every 2 s (`+` passes, `-` is refused, `5` is HTTP 503). Returns the initials of the phases.
    fn phases(uptime_ms: u64, in_maintenance: bool, results: &str) -> String {
        let (mut checks, mut vips) = (VipChecks::default(), vips(CheckKind::Icmp, OnAllDown::Keep));
        (vips[0].floating.warmup, vips[0].floating.expected_up) = (Duration::from_secs(3), 1);
        let step = |(round, result): (u64, char)| {
            let now = Instant::ZERO + Duration::from_millis(uptime_ms + 2000 * round);
            let due = checks
                .begin_due(now, &vips, OWN, in_maintenance && round < 2)
                .remove(0);
            let result = match result {
                '+' => CheckResult::connected(),
                '-' => CheckResult::refused(),
                _ => CheckResult::of(CheckStatus::L7Sts).with_code(503),
            };
            checks.on_checked(now, &due, result);
            format!("{:?}", checks.phase(now)).remove(0)
        };
        (0..).zip(results.chars()).map(step).collect()
    }

    #[test]
    fn warmup_follows_a_recovery_or_boot_but_no_agent_restart() {
        assert_eq!(phases(60_000, false, "+-+---++++"), "NNNNNNNWWN");
        assert_eq!(phases(1000, false, "+++"), "WWN");
        // The maintenance lasts for two results.
        assert_eq!(phases(60_000, true, "++-+++"), "WWWWWN");
    }

    #[test]
    fn an_edit_needs_fall_failures_and_a_lack_of_sockets_is_none() {
        let mut checks = VipChecks::default();
        let mut now = at_ms(0);
        let mut run = |kind, result| {
            now = now + Duration::from_secs(2);
            let due = checks.begin_due(now, &vips(kind, OnAllDown::Release), OWN, false);
            checks.on_checked(now, &due[0], result);
            state(&checks, true)
        };
        run(CheckKind::Always { up: true }, CheckResult::connected());
        for _ in 0..5 {
            assert_eq!(
                run(CheckKind::Icmp, CheckResult::of(CheckStatus::NoSocket)),
                None
            );
        }
        for expected in [None, None, Some(VipCheckState::Barred)] {
            let stopped = CheckResult {
                certain: true,
                ..CheckResult::refused()
            };
            assert_eq!(run(CheckKind::Icmp, stopped), expected);
        }
    }

    #[test]
    fn only_an_application_that_answers_is_passive() {
        assert_eq!(phases(60_000, false, "5-5"), "PNP");
    }

    #[test]
    fn the_result_of_a_replaced_check_is_ignored() {
        let (mut checks, now) = (VipChecks::default(), at_ms(0));
        let old = checks.begin_due(now, &vips(CheckKind::Icmp, OnAllDown::Keep), OWN, false);
        let new = vips(CheckKind::Always { up: false }, OnAllDown::Keep);
        assert_eq!(checks.begin_due(now, &new, OWN, false).len(), 1);
        checks.on_checked(now, &old[0], CheckResult::connected());
        assert_eq!(state(&checks, false), Some(VipCheckState::Pending));
        checks.begin_due(now, &[], OWN, false);
        assert_eq!(state(&checks, false), None);
    }
}
