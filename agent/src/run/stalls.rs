//! Detects pauses of this machine, such as a VM snapshot, a live migration or a suspend, with a
//! thread that wakes ten times a second.
//!
//! This only helps users explain a failover. The lease and the fence do not depend on it.

use ha_api::Consensus;
use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::control::controller::{Controller, Stalls};
use ha_core::state::Facts;
use ha_core::state::command::Command;
use ha_core::state::events::typed::TypedEvent;
use ha_node::driver::DriverHandle;
use ha_node::environment::Environment;
use ha_os::process::{Priority, set_thread_priority};
use ha_os::{awake_now, boot_now, wall_now};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const EVERY: Duration = Duration::from_millis(100);
/// A delay above this is more than scheduling latency, and longer than a single-site lease.
const LATE: Duration = Duration::from_millis(500);
/// How often the leader reads the members' reports.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A new leader does not record pauses older than this.
const RECORD_WITHIN: Duration = Duration::from_secs(300);
/// Least time between two events about one node. The later event has the total count.
const RECORD_EVERY: Duration = Duration::from_secs(60);
/// The member dates a pause, and the leader its event. If the member's clock is further ahead than
/// this, a new leader may record the last pause again. A clock that is behind can hide an equal
/// pause that follows within that difference.
const CLOCK_SKEW: Duration = Duration::from_secs(2);

/// One wake-up, on the clocks with and without suspended time.
#[derive(Clone, Copy, Debug)]
struct Beat {
    boot: Instant,
    awake: Instant,
}

/// A period in which the machine was paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stall {
    length: Duration,
    /// The part of it during which the machine was suspended.
    suspended: Duration,
}

impl Beat {
    fn now() -> Beat {
        Beat {
            boot: boot_now(),
            awake: awake_now(),
        }
    }

    /// The pause between two wake-ups, if any.
    fn until(self, next: Beat) -> Option<Stall> {
        let passed = next.boot.saturating_since(self.boot);
        let awake = next.awake.saturating_since(self.awake);
        // On average the pause began halfway through the sleep.
        (passed >= EVERY + LATE).then(|| Stall {
            length: passed - EVERY / 2,
            suspended: passed.saturating_sub(awake),
        })
    }
}

impl Stall {
    fn words(&self) -> String {
        let seconds = |d: Duration| d.as_secs_f64();
        let mut text = format!("stalled for {:.1} s", seconds(self.length));
        if self.suspended >= LATE {
            text += &format!(", suspended for {:.1} s of it", seconds(self.suspended));
        }
        text + ": this machine was paused (possibly by a VM snapshot or live migration)"
    }
}

/// The pauses since the agent started.
#[derive(Clone, Debug, Default)]
pub struct SharedStalls(Arc<Mutex<Stalls>>);

impl SharedStalls {
    /// Starts the watcher thread, which ends soon after the last clone is dropped.
    pub fn watch() -> io::Result<SharedStalls> {
        let seen = SharedStalls::default();
        let mine = Arc::downgrade(&seen.0);
        let beat = move || {
            // Without raised priority, an overloaded machine also counts as paused.
            set_thread_priority(Priority::High).ok();
            let mut last = Beat::now();
            while let Some(seen) = mine.upgrade() {
                let now = Beat::now();
                if let Some(stall) = last.until(now) {
                    tracing::warn!("{}", stall.words());
                    add(&seen, stall);
                }
                last = now;
                drop(seen);
                std::thread::sleep(EVERY);
            }
        };
        std::thread::Builder::new()
            .name("ha-heartbeat".to_owned())
            .spawn(beat)?;
        Ok(seen)
    }

    pub fn get(&self) -> Stalls {
        *lock(&self.0)
    }
}

fn add(seen: &Mutex<Stalls>, stall: Stall) {
    let mut seen = lock(seen);
    *seen = Stalls {
        count: seen.count.saturating_add(1),
        last_at: wall_now(),
        last_for: stall.length,
    };
}

/// On the leader, records the pauses that members report as events. Those that a previous leader
/// recorded are skipped.
pub async fn record_stalls(env: Environment, consensus: Consensus, driver: DriverHandle) {
    let mut recorded: BTreeMap<NodeId, ReportedStalls> = BTreeMap::new();
    loop {
        env.clock.rest(LOOK_EVERY).await;
        let facts = consensus.facts();
        let ids: Vec<NodeId> = facts.members.keys().copied().collect();
        let of = move |c: &Controller| {
            let reported = |id| Some((id, c.report_of(id)?.stalls));
            ids.into_iter().filter_map(reported).collect::<Vec<_>>()
        };
        let Some(reported) = driver.ask(of).await else {
            return;
        };
        let (now, at) = (env.clock.now(), env.clock.wall());
        recorded.retain(|id, _| facts.members.contains_key(id));
        for (id, stalls) in reported {
            if !is_news(recorded.get(&id), &stalls, now, at) {
                continue;
            }
            let node = facts.node_name(id);
            let event = TypedEvent::Stall {
                text: words(&node, &stalls),
                node,
            };
            // Only the leader can commit the event.
            let record = || consensus.propose(Command::Record(event.clone()).stamp(at, ""));
            if is_written(&facts, &event, stalls.last_at) || record().await.is_ok() {
                recorded.insert(id, ReportedStalls { stalls, at: now });
            }
        }
    }
}

/// The last event recorded for a node.
#[derive(Clone, Copy, Debug)]
struct ReportedStalls {
    stalls: Stalls,
    at: Instant,
}

/// Whether a report is new, recent and within the rate limit.
fn is_news(
    recorded: Option<&ReportedStalls>,
    stalls: &Stalls,
    now: Instant,
    at: Timestamp,
) -> bool {
    let age = Duration::from_millis(at.0.saturating_sub(stalls.last_at.0));
    let waits =
        |t: &ReportedStalls| t.stalls == *stalls || now.saturating_since(t.at) < RECORD_EVERY;
    stalls.count > 0 && age <= RECORD_WITHIN && !recorded.is_some_and(waits)
}

/// Leaders deduplicate these events by their text, so it must be the same in every version.
fn words(node: &str, stalls: &Stalls) -> String {
    let length = stalls.last_for.as_secs_f64();
    let number = stalls.count;
    format!(
        "{node} stalled for {length:.1} s (number {number} since its agent started): its machine ran nothing"
    )
}

/// Whether the log has the event of the pause that ended at `ended`. The numbers restart with the
/// agent, so an older event can have the same text.
fn is_written(facts: &Facts, event: &TypedEvent, ended: Timestamp) -> bool {
    let event = Some(event.map(String::as_str));
    facts
        .events
        .kept()
        .any(|e| e.at + CLOCK_SKEW >= ended && e.what.typed() == event)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_begins_at_half_a_second_and_reports_suspension() {
        let at = |ms| Instant::from(Duration::from_millis(ms));
        let start = Beat {
            boot: at(9000),
            awake: at(7000),
        };
        // Elapsed milliseconds on both clocks; the expected pause and suspended time.
        let rows = [
            (100, 100, None),
            (599, 599, None),
            (599, 100, None),
            (2050, 2050, Some((2000, 0))),
            (60_050, 100, Some((60_000, 59_950))),
        ];
        for (boot, awake, expected) in rows {
            let next = Beat {
                boot: at(9000 + boot),
                awake: at(7000 + awake),
            };
            let stall = start.until(next);
            let found = stall.map(|s| (s.length.as_millis(), s.suspended.as_millis()));
            assert_eq!(found, expected, "{boot} {awake}");
        }
        let snapshot = start.until(Beat {
            boot: at(11_050),
            awake: at(9_050),
        });
        assert_eq!(
            snapshot.map(|s| s.words()).as_deref(),
            Some(
                "stalled for 2.0 s: this machine was paused (possibly by a VM snapshot or live migration)"
            )
        );
    }

    /// Otherwise one member could push all other events out of the log.
    #[test]
    fn frequent_stalls_are_recorded_once_a_minute() {
        let mut recorded: Option<ReportedStalls> = None;
        let mut written = Vec::new();
        for second in 0..180u64 {
            let (now, at) = (
                Instant::from(Duration::from_secs(second)),
                Timestamp(1_000_000 + second * 1000),
            );
            let stalls = Stalls {
                count: u32::try_from(second + 1).expect("few"),
                last_at: at,
                last_for: Duration::from_secs(1),
            };
            if is_news(recorded.as_ref(), &stalls, now, at) {
                written.push(second);
                recorded = Some(ReportedStalls { stalls, at: now });
            }
        }
        assert_eq!(written, [0, 60, 120]);
        let last = recorded.expect("told").stalls;
        let later = |s: u64| {
            let at = Timestamp(last.last_at.0 + s * 1000);
            let now = Instant::from(Duration::from_secs(120 + s));
            is_news(recorded.as_ref(), &last, now, at) || is_news(None, &last, now, at)
        };
        assert!(later(10), "a new leader records it");
        assert!(!later(301), "old pauses are not recorded");
    }

    #[test]
    fn an_equal_pause_after_a_restart_is_recorded() {
        let event = TypedEvent::Stall {
            node: "node-1".to_owned(),
            text: words("node-1", &Stalls::default()),
        };
        let mut facts = Facts::default();
        let what = ha_core::state::events::EventKind::Typed(event.clone());
        Arc::make_mut(&mut facts.events).add(Timestamp(100_000), what, "");
        assert!(is_written(&facts, &event, Timestamp(99_000)));
        assert!(
            is_written(&facts, &event, Timestamp(101_000)),
            "the node's clock is ahead"
        );
        assert!(!is_written(&facts, &event, Timestamp(110_000)));
    }
}
