//! Printers and PCs. Each has some habits, and repeats a connection that has failed.

use super::session::Session;
use super::waits::{self, Target};
use super::{Site, TICK, affinity, cuts, excuses, kept, naming, now, proxy};
use crate::cluster::planted::Planted;
use crate::cluster::scheduler::world_ms;
use crate::controllers::rng::Rng;
use ha_core::base::hash::mix;
use ha_core::routing::close::CloseReason;
use std::fmt;

const KINDS: [&[Habit]; 6] = [
    &[Habit::Polls],
    &[Habit::Polls, Habit::StaysConnected],
    &[Habit::Prints],
    // Several users behind one address.
    &[Habit::Polls, Habit::PrintsLong],
    &[Habit::GivesUp, Habit::Holds],
    &[Habit::Holds, Habit::OutwaitsExpiry],
];
/// The devices of every fourth site. Beside a long job, every stop would wait anyway.
const LIGHT_KINDS: [&[Habit]; KINDS.len()] = [
    &[Habit::Polls],
    &[Habit::Polls, Habit::PrintsSmall],
    &[Habit::PrintsSmall],
    &[Habit::Polls, Habit::Downloads],
    KINDS[4],
    KINDS[5],
];
pub(super) const RETRY_AFTER: u64 = 500;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Habit {
    Polls,
    /// Polls, and aborts a connection that has had no answer for 3 s.
    GivesUp,
    /// Sends small requests on one connection.
    StaysConnected,
    /// Holds an idle connection until it is reset.
    Holds,
    /// Connects less often than a sticky session expires, in the profiles where a run is that long.
    OutwaitsExpiry,
    Prints,
    /// Sends jobs that outlast the checks of a failing server.
    PrintsLong,
    /// Sends jobs of a few bytes, each block of which the server confirms.
    PrintsSmall,
    Downloads,
    /// A new device, which connects once.
    Visits,
}

impl Habit {
    pub const fn is_job(self) -> bool {
        matches!(self, Habit::Prints | Habit::PrintsLong)
    }

    /// Whether it counts as a job only while its server answers.
    pub const fn is_light_job(self) -> bool {
        matches!(self, Habit::PrintsSmall | Habit::Downloads)
    }

    /// How long the device waits for an answer. Only `GivesUp` also aborts a connect.
    pub const fn patience(self) -> u64 {
        match self {
            Habit::GivesUp => 3000,
            Habit::StaysConnected => 15_000,
            _ => u64::MAX,
        }
    }
}

/// A device and one of its habits, which uses one connection at a time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Activity {
    pub device: usize,
    pub habit: Habit,
}

impl fmt::Display for Activity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "device {} ({:?})", self.device, self.habit)
    }
}

pub(super) fn is_resident(site: &Site, device: usize) -> bool {
    device < KINDS.len() * site.universe.size()
}

fn kinds(site: &Site) -> [&'static [Habit]; KINDS.len()] {
    let is_light = match site.universe.planted {
        // With this question, the recorded seeds keep the jobs for which they are there.
        Planted::Nothing => {
            super::setup::choose(site.setup.seed, 676_945, &[true, false, false, false])
        }
        planted => planted == Planted::IdleBetweenBlocks,
    };
    if is_light { LIGHT_KINDS } else { KINDS }
}

pub(super) async fn start(site: Site) {
    let begin = |device, habit| site.spawn_routine(live(site.clone(), Activity { device, habit }));
    // Round robin gives each server one device of each kind.
    let servers = site.universe.size();
    let residents = KINDS.len() * servers;
    for device in 0..residents {
        for habit in kinds(&site)[device / servers] {
            begin(device, *habit);
        }
        world_ms(TICK).await;
    }
    let visitors = residents + kept::terminals(&site);
    (residents..visitors).for_each(|terminal| begin(terminal, Habit::Holds));
    let mut rng = Rng::new(site.setup.seed);
    for device in visitors..=usize::MAX {
        world_ms(rng.within(5000, 15_000)).await;
        begin(device, Habit::Visits);
    }
}

async fn live(site: Site, activity: Activity) {
    let Activity { device, habit } = activity;
    let mut rng = Rng::new(mix(mix(site.setup.seed) ^ device as u64) ^ habit as u64);
    let mut ports = site.setup.ports();
    if site.setup.has_hang() {
        ports = vec![site.setup.polled_port()];
    }
    // A second choice at the same moment would take a turn of the round robin.
    if kinds(&site)
        .get(device / site.universe.size())
        .is_some_and(|habits| habits[0] != habit)
    {
        world_ms(TICK).await;
    }
    loop {
        while site.with(|m| m.is_quiet) {
            world_ms(rng.within(500, 1500)).await;
        }
        let (port, backend) = ports[rng.within(0, ports.len() as u64) as usize];
        let (lasts, pause) = match habit {
            Habit::Polls | Habit::GivesUp | Habit::Visits => (0, rng.within(500, 1500)),
            Habit::StaysConnected | Habit::Holds => (u64::MAX, 0),
            Habit::OutwaitsExpiry => (0, site.setup.expire(backend) * 3 / 2),
            Habit::Prints => (rng.within(1000, 6000), rng.within(5000, 25_000)),
            Habit::PrintsSmall => (rng.within(1000, 6000), rng.within(1000, 5000)),
            Habit::Downloads => (rng.within(2000, 15_000), rng.within(5000, 25_000)),
            Habit::PrintsLong => (rng.within(60_000, 120_000), rng.within(1000, 5000)),
        };
        loop {
            site.with(|m| m.waits.on_waiting(activity, port));
            let outcome = match proxy::open(&site, activity, port, backend).await {
                Ok(session) => transfer(&site, activity, session, lasts).await,
                Err(failure) => Err(failure),
            };
            match outcome {
                Ok(()) => break,
                Err(Failure::Reset(reset)) => cuts::on_reset(&site, activity, reset),
                Err(Failure::Unanswered) => {}
            }
            site.with(|m| m.waits.on_waiting(activity, port));
            world_ms(RETRY_AFTER).await;
        }
        if habit == Habit::Visits {
            return;
        }
        world_ms(pause).await;
    }
}

/// Why a device has to connect again.
#[derive(Clone, Copy)]
pub(super) enum Failure {
    Reset(proxy::Reset),
    /// The VIP is down, the application is not ready, or the device has given up.
    Unanswered,
}

/// Succeeds when the application has answered for `lasts` milliseconds in total.
async fn transfer(
    site: &Site,
    activity: Activity,
    mut session: Session,
    lasts: u64,
) -> Result<(), Failure> {
    let route = session.route;
    if !session.is_trial() {
        affinity::on_session(site, route, session.entry().accepted_at);
    }
    if site.setup.warmup(route.backend) > 0 && site.machine(route.node, |m| m.is_cold()) {
        // The warm-up rule has just judged whether the device may be there.
        site.with(|m| m.waits.excuse(activity, excuses::COLD_SERVER, now()));
        return Err(Failure::Unanswered);
    }
    if kept::is_terminal(site, activity) {
        // A terminal polls as soon as it has connected.
        session.behave_as(Habit::StaysConnected);
    }
    let mut done = 0;
    let mut answered_at = now();
    while now() - answered_at < activity.habit.patience() {
        let habit = kept::habit_at(site, activity, now());
        // A PC connects again before it prints, if its connection was closed.
        if !session.entry().is_closed() {
            session.behave_as(habit);
        }
        if let Some(reset) = session.poll() {
            let habit = session.route.habit;
            naming::on_lost(site, session.entry(), activity.device, habit, reset);
            cuts::check_light_job(site, activity, route, reset);
            if habit.is_job() && habit != activity.habit {
                site.violate(format!(
                    "job: a patch night cut a job of {activity} on its kept connection"
                ));
            }
            return Err(Failure::Reset(reset));
        }
        let is_connected = session.is_connected();
        let is_hung = site.machine(route.node, |m| m.hangs_for(route.opened_at));
        let is_patient = activity.habit.is_light_job() || activity.habit == Habit::Holds;
        if is_connected && !is_hung && !site.machine(route.node, |m| m.is_stalled()) {
            site.with(|m| m.waits.on_served(activity));
            if done >= lasts {
                naming::on_arrived(site, session.entry(), activity.device, activity.habit);
                return Ok(());
            }
            done += TICK;
            answered_at = now();
        } else if is_connected && (activity.habit.is_job() || (is_hung && is_patient)) {
            // The job would wait for its server without the cluster too.
            site.with(|m| m.waits.on_served(activity));
        } else {
            site.with(|m| m.waits.on_waiting(activity, route.port));
            let target = Target {
                node: route.node,
                port: route.port,
                is_established: true,
            };
            waits::on_target(site, activity, target);
            if is_hung && now() - answered_at >= super::hangs::PATIENCE {
                break;
            }
        }
        world_ms(TICK).await;
    }
    session.end(CloseReason::ClientAbort);
    Err(Failure::Unanswered)
}
