//! Records the outage history with the product's observer, and compares it with the devices' view.

use super::bounds::Cause;
use super::machines::{Episode, Machine, Trouble};
use super::services::State;
use super::{Site, TICK, excuses, now};
use crate::cluster::machine::Running;
use crate::cluster::planted::Planted;
use crate::cluster::scheduler;
use crate::cluster::trace;
use crate::cluster::universe::EPOCH_MS;
use crate::cluster::world::node_now;
use ha_core::base::time::Timestamp;
use ha_core::base::units::millis;
use ha_core::control::failover_report::ClockReading;
use ha_core::control::outage_history::{Observer, SAMPLE_EVERY, Sample};
use ha_core::state::outage_history::{Report, ServiceState, Timeline};
use std::collections::BTreeMap;

/// The history may contradict the devices for this long at a time.
const PRECISION: u64 = 2000;

#[derive(Default)]
pub(super) struct History {
    /// The observations of each process, by its node and its start.
    reports: BTreeMap<(usize, u64), Report>,
    /// The times of all samples, in order.
    sampled_at: Vec<u64>,
    /// The last sample of each process before its first pause or its end.
    ran_until: BTreeMap<(usize, u64), u64>,
}

impl History {
    fn timeline(&self, name: &str) -> Timeline {
        let mut timeline = Timeline::default();
        for (service, spans) in self.reports.values().flatten() {
            if service.name == name {
                spans.iter().for_each(|span| timeline.add(*span));
            }
        }
        timeline
    }

    /// Whether one outage of some service covers that time.
    pub fn has_outage(&self, time: std::ops::Range<u64>) -> bool {
        let mut spans = self.reports.values().flatten().flat_map(|(_, spans)| spans);
        spans.any(|span| {
            span.finding.1 == ServiceState::NoServer
                && span.start.0 <= EPOCH_MS + time.start
                && span.end.0 >= EPOCH_MS + time.end
        })
    }

    /// Whether any agent ran around that time.
    fn is_observed(&self, at: u64) -> bool {
        let (before, after) = self
            .sampled_at
            .split_at(self.sampled_at.partition_point(|t| *t < at));
        before
            .last()
            .zip(after.first())
            .is_some_and(|(last, next)| next - last < PRECISION)
    }
}

/// Samples one process until it ends.
pub(super) async fn record(site: &Site, node: usize, running: &Running) {
    let process = (node, now());
    let mut observer = Observer::default();
    let Some(mut observations) = running.driver.observations() else {
        return;
    };
    let clocks = || ClockReading {
        boot: node_now(),
        wall: Timestamp(EPOCH_MS + now()),
    };
    while let Some(sample) = running.driver.ask(move |c| Sample::of(c, clocks())).await {
        while let Ok(seen) = observations.try_recv() {
            observer.on_seen(seen);
        }
        observer.step(&sample);
        let mut report = observer.report();
        if site.universe.planted == Planted::HistoryStartsLate {
            super::tamper::delay_outages(&mut report);
        }
        site.with(|m| {
            m.history.reports.insert(process, report);
            m.history.sampled_at.push(now());
            let ran_until = m.history.ran_until.entry(process).or_insert_with(now);
            if now() - *ran_until < PRECISION {
                *ran_until = now();
            }
        });
        scheduler::sleep(SAMPLE_EVERY).await;
    }
}

/// Whether an agent ran around that time, but stopped before it could tell an outage from its own
/// search for the leader, or before its first sample without the owner that `failed_at`.
fn has_brief_agent(site: &Site, at: u64, failed_at: u64) -> bool {
    let failover = site.setup.bound(Cause::Failover);
    site.with(|m| {
        m.history.ran_until.iter().any(|((_, start), end)| {
            let is_brief = end - start < 2 * failover
                || (failed_at..failed_at + failover + TICK).contains(end);
            is_brief && (*start..end + PRECISION).contains(&at)
        })
    })
}

/// The first survey begins with the next sample, and the sample after the second records the outage.
fn isolation_noticed_after(site: &Site) -> u64 {
    site.setup.bound(Cause::Failover) + 3 * SAMPLE_EVERY.as_millis() as u64
}

/// Whether the only voter was cut off at that time, and died before it had surveyed the segment twice.
fn dies_before_survey(site: &Site, at: u64) -> bool {
    let surveyed_at = at + isolation_noticed_after(site);
    site.with(|m| {
        m.machines.iter().any(|machine| {
            let mut troubles = machine.troubles_since(at);
            let dies = troubles.any(|e| {
                matches!(e.trouble, Trouble::Off | Trouble::AgentCrashed)
                    && (at..surveyed_at).contains(&e.began_at)
            });
            dies && machine.cut_off_owner_at > Some(at)
        })
    })
}

/// Whether the only voter was cut off at that time, for less than its segment lease or two surveys.
fn is_briefly_isolated(site: &Site, at: u64) -> bool {
    let noticed_after = isolation_noticed_after(site);
    site.with(|m| {
        m.machines.iter().any(|machine| {
            let mut troubles = machine.troubles_since(at);
            let is_brief = troubles.any(|e| {
                e.trouble == Trouble::Unplugged
                    && e.began_at <= at + TICK
                    && e.length() < noticed_after
            });
            is_brief && machine.cut_off_owner_at > Some(at)
        })
    })
}

/// Whether the service failed because an application stopped behind a firewall and without its agent,
/// and the first connect to it has not timed out by `at`.
fn is_first_connect_pending(site: &Site, at: u64, failed_at: u64) -> bool {
    let has_stopped_unseen = |machine: &Machine| {
        let has_stopped = machine.troubles_since(failed_at).any(|e| {
            e.trouble == Trouble::ApplicationStopped && e.began_at.abs_diff(failed_at) < PRECISION
        });
        let lacks_agent = machine.troubles_since(at).any(|e| {
            matches!(e.trouble, Trouble::Restarting | Trouble::AgentCrashed)
                && e.began_at <= failed_at
        });
        has_stopped && lacks_agent
    };
    let connect_timeout = millis(site.setup.config.backends[0].connect_timeout);
    site.setup.has_firewall
        && at < failed_at + connect_timeout
        && site.with(|m| m.machines.iter().any(has_stopped_unseen))
}

/// Whether the VIP has returned behind a firewall, and the first connect since then has not timed out
/// by `at`. An agent that started after its application had stopped knows of no closed port. A machine
/// that has lost power since is as silent as a firewall.
fn is_connect_after_return_pending(site: &Site, at: u64, failed_at: u64) -> bool {
    let connect_timeout = millis(site.setup.config.backends[0].connect_timeout);
    let claimed_at = site.with(|m| m.waits.claimed_at(at));
    // The first device connects a moment after the claim.
    let has_returned = failed_at < claimed_at + PRECISION && at < claimed_at + connect_timeout;
    let has_missed_stop = |machine: &Machine| {
        let mut stops = machine
            .troubles_since(at)
            .filter(|e| e.trouble == Trouble::ApplicationStopped);
        stops.any(|stop| {
            machine.troubles_since(stop.began_at).any(|e| {
                matches!(e.trouble, Trouble::Off | Trouble::AgentCrashed)
                    && e.began_at + e.length() <= at
            })
        })
    };
    // Only a server that could get devices makes the owner believe in the service.
    let is_absent = |machine: &Machine| {
        let mut troubles = machine.troubles_since(at).filter(|e| e.began_at <= at);
        troubles.any(|e| matches!(e.trouble, Trouble::Off | Trouble::TakenOut))
    };
    let misleads = |machine: &Machine| has_missed_stop(machine) && !is_absent(machine);
    let has_lost_other_server = |node: usize| {
        let is_loss =
            |e: &Episode| e.trouble == Trouble::Off && (claimed_at..=at).contains(&e.began_at);
        let is_out = |e: &Episode| e.trouble == Trouble::TakenOut && e.began_at <= at;
        let is_owner = site.with(|m| m.waits.has_claimed_at(node, claimed_at));
        site.machine(node, |m| {
            m.troubles_since(claimed_at).any(is_loss) && !m.troubles_since(at).any(is_out)
        }) && !is_owner
    };
    let is_hidden = site.setup.has_firewall && site.with(|m| m.machines.iter().any(misleads));
    has_returned && (is_hidden || site.nodes().any(has_lost_other_server))
}

/// Runs after the events, because a node may date an outage back.
pub(super) fn check(site: &Site) {
    for (name, changes) in site.with(|m| m.services.changes.clone()) {
        let timeline = site.with(|m| m.history.timeline(&name));
        for span in &timeline.spans {
            trace::note(&format!(
                "history of {name}: {:?} from {} to {}",
                span.finding,
                span.start.0 - EPOCH_MS,
                span.end.0 - EPOCH_MS
            ));
        }
        let mut agreed_at = changes[0].0;
        for at in (changes[0].0..now()).step_by(TICK as usize) {
            let (changed_at, state) =
                changes[changes.partition_point(|(since, _)| *since <= at) - 1];
            let span = timeline
                .spans
                .iter()
                .find(|s| (s.start.0..s.end.0).contains(&(EPOCH_MS + at)));
            let recorded = span.map(|span| span.finding.1);
            let agrees = match (state, recorded) {
                (State::WouldFail, _) => true,
                (State::Serves, Some(recorded)) => recorded == ServiceState::Available,
                (State::Fails, Some(recorded)) => recorded != ServiceState::Available,
                (_, None) => !site.with(|m| m.history.is_observed(at)),
            };
            if agrees {
                agreed_at = at;
            } else if at - agreed_at > PRECISION {
                let is_isolated =
                    site.with(|m| m.services.isolated_at.range(agreed_at..at).next().is_some());
                let excuse = if state != State::Fails {
                    None
                } else if is_isolated
                    || dies_before_survey(site, agreed_at)
                    || is_briefly_isolated(site, agreed_at)
                {
                    Some(excuses::UNRECORDED_ISOLATION)
                } else if is_first_connect_pending(site, at, changed_at)
                    || is_connect_after_return_pending(site, at, changed_at)
                {
                    Some(excuses::UNRECORDED_WAIT)
                } else {
                    let is_brief = recorded.is_none() && has_brief_agent(site, at, changed_at);
                    is_brief.then_some(excuses::BRIEF_AGENT)
                };
                site.violate_unless(excuse, format!(
                    "history: {name} {state:?} after {agreed_at} ms, but the record is {recorded:?}"
                ));
                agreed_at = at;
            }
        }
    }
}
