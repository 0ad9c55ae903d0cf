//! The events of a site's year.

use super::cuts::LONGEST_FREEZE;
use super::machines::{MISTYPED_PORT, QUICKEST_RESTART, Trouble};
use super::scenario::Kind;
use super::{Site, coincidences, lasting_faults};
use crate::cluster::operator::within_patience;
use crate::cluster::planted::Planted;
use crate::cluster::scheduler::{self, WORLD, world_ms};
use crate::cluster::world::wall_of;
use crate::cluster::{agent, trace};
use ha_core::base::time::Timestamp;
use ha_core::model::check::{CheckClose, CheckKind};
use ha_core::model::{AdminState, ClusterConfig, StickyPolicy};
use ha_core::state::command::{AdminChange, AdminTarget, Command};
use ha_core::state::{Facts, placement};
use std::time::Duration;

/// The names of the counters that a sweep reports for one kind of event.
pub(super) struct Report {
    pub runs: &'static str,
    pub downtime: &'static str,
    /// Includes the time without a quorum, which depends on the choice of voters.
    pub total_downtime: &'static str,
    pub cut: &'static str,
    pub moved: &'static str,
}

macro_rules! report {
    ($name:literal) => {
        Report {
            runs: concat!($name, ": runs"),
            downtime: concat!($name, ": avoidable downtime in ms"),
            total_downtime: concat!($name, ": downtime with a usable server in ms"),
            cut: concat!($name, ": cut jobs"),
            moved: concat!($name, ": moved devices"),
        }
    };
}

macro_rules! events {
    ($($event:ident $name:literal,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(super) enum SiteEvent { $($event,)* }

        pub(super) const EVENTS: [SiteEvent; [$($name),*].len()] = [$(SiteEvent::$event),*];

        impl SiteEvent {
            pub(super) const fn report(self) -> Report {
                match self { $(SiteEvent::$event => report!($name),)* }
            }
        }
    };
}

events! {
    Backup "backup",
    ApplicationRestart "application restart",
    ServiceRestart "restart of one service",
    PatchDay "patch day",
    Reboot "reboot",
    SpanningTree "reboot with a spanning-tree delay",
    PowerLoss "power loss",
    SwitchReboot "switch reboot",
    GatewayReboot "gateway reboot",
    DeadPort "dead switch port",
    CrashLoop "crash loop",
    FullDisk "full disk",
    ClockStep "clock step",
    PaperOut "server that stops reading",
    Hang "hung application",
    AgentCrash "agent crash",
    AgentCrashLoop "crash loop of an agent",
    MistypedCheck "mistyped check",
    NoSourcePorts "lack of source ports",
    AbsenceWithStop "absence and a clean reboot",
    AbsenceWithFreeze "absence and a freeze",
    AbsenceWithCrash "absence and a crash",
    AbsenceWithBreakdown "absence and a breakdown",
    PatchNight "patch night",
    PatchNightWithDeath "patch night and a power loss",
    PatchNightWithoutQuorum "patch night and a lost quorum",
    PatchNightWithSecondReboot "patch night and a second reboot",
    SwitchPause "pause of the switch",
    FrozenStandbys "freeze of all standbys",
    FrozenOwner "freeze of the VIP owner",
    FrozenFormerOwner "freeze of a former owner",
    SlowDisks "election on slow disks",
    UnseenHang "hang that passes its checks",
    UnseenHangOfAll "hang of every application that passes its checks",
    LastingFault "lasting fault",
    Relapse "relapse during a warm-up",
    FaultAfterReboots "fault after six reboots",
    RestartWithAgent "restart of an application and its agent",
    RebootBesideSurvivor "reboot beside a survivor",
    FailureDuringWarmUp "failure during a warm-up",
    StopOfAll "stop of every application",
    UncheckedPort "stop of an unchecked service everywhere",
    StopBesideSurvivor "stop of the last application beside a survivor",
    HangOfAll "hang of every application",
    RestartWithoutAgent "restart of an application without its agent",
    MoveToFullDisk "move to a full disk",
    SurvivorWithFullDisk "survivor with a full disk",
}

/// The events from this index on are faults of a program or of its configuration.
pub(super) const FIRST_OF_SOFTWARE: usize = SiteEvent::PaperOut as usize;
/// The events from this index on need three nodes.
pub(super) const FIRST_ABSENCE: usize = SiteEvent::AbsenceWithStop as usize;
/// The events from this index on are unattended reboots.
pub(super) const FIRST_NIGHT: usize = SiteEvent::PatchNight as usize;
/// The events from this index on are the side effects of a backup.
pub(super) const FIRST_PAUSE: usize = SiteEvent::SwitchPause as usize;
/// The events from this index on are hangs that no check sees.
pub(super) const FIRST_HANG: usize = SiteEvent::UnseenHang as usize;
/// The events from this index on last for more than a minute.
pub(super) const FIRST_LASTING: usize = SiteEvent::LastingFault as usize;
/// The events from this index on are coincidences, which only their own scenarios play.
pub(super) const FIRST_COINCIDENCE: usize = SiteEvent::RestartWithAgent as usize;

pub(super) const PAIRS: Report = report!("two events");
const DAY: i64 = 86_400_000;
pub(super) const SPANNING_TREE_DELAY: u64 = 30_000;
/// Devices that stay connected would hold a drain for the default 30 minutes.
pub(super) const DRAIN_DEADLINE: u64 = 5000;
/// How many seconds an administrator waits for one step of a patch.
const PATIENCE: u64 = 400;

impl SiteEvent {
    pub(super) fn may_overlap(self, other: SiteEvent) -> bool {
        match (self, other) {
            // Another fault could delay the rollback, and a wrong check then rightly stops the site.
            (SiteEvent::MistypedCheck, _) | (_, SiteEvent::MistypedCheck) => false,
            // One administrator does not patch twice at once, and a second lack of ports within an hour
            // moves no VIP.
            (SiteEvent::PatchDay | SiteEvent::NoSourcePorts, _) => self != other,
            _ => true,
        }
    }
}

/// What a sweep must cover.
pub fn must_happen(scenario: super::Scenario) -> Vec<&'static str> {
    if !matches!(scenario.0, Kind::Mixed | Kind::Routine) {
        return vec!["sessions"];
    }
    vec![
        PAIRS.runs,
        "sessions",
        "machines patched",
        "jobs carried over",
        "devices rebalanced",
        "claims without quorum",
    ]
}

/// Returns when the events have ended and everything is repaired.
pub(super) async fn play(site: &Site) {
    tokio::join!(happen(site, site.setup.event), async {
        if let Some(second) = site.setup.second_event {
            world_ms(site.between(0, 30_000)).await;
            happen(site, second).await;
        }
    });
}

async fn happen(site: &Site, event: SiteEvent) {
    let size = site.universe.size();
    let node = 1 + site.between(0, size as u64) as usize;
    let in_turn = (0..size).map(|turn| 1 + (node + turn) % size);
    let restart = site.between(
        QUICKEST_RESTART,
        [2000, 10_000, 50_000][site.between(0, 3) as usize],
    );
    match event {
        SiteEvent::Backup => {
            for node in in_turn {
                site.suffer(node, Trouble::Frozen, site.between(1000, LONGEST_FREEZE))
                    .await;
                world_ms(site.between(5000, 15_000)).await;
            }
        }
        SiteEvent::ApplicationRestart => {
            site.suffer(node, Trouble::ApplicationStopped, restart)
                .await
        }
        SiteEvent::ServiceRestart => {
            // The checks of the first backend come first, and have one port or two.
            let port = site.setup.checked_ports().take(2).last();
            let trouble = Trouble::PortClosed(port.expect("a profile checks a port"));
            let lasts = match site.universe.planted {
                Planted::DivertsForOnePort | Planted::WarmUpCutsJobs => 1700,
                Planted::MoveKeepsSessions | Planted::MoveCutsJobs => 8000,
                _ => restart,
            };
            site.suffer(node, trouble, lasts).await;
        }
        SiteEvent::PatchDay => {
            for node in in_turn {
                if patch(site, node).await.is_none() {
                    return site.violate(format!(
                        "liveness: the patch of node-{node} does not finish"
                    ));
                }
            }
        }
        SiteEvent::Reboot => reboot(site, node, site.between(8000, 50_000), 0).await,
        SiteEvent::SpanningTree => {
            reboot(site, node, site.between(8000, 20_000), SPANNING_TREE_DELAY).await
        }
        SiteEvent::PowerLoss => {
            on_all(site, |site, node| async move {
                // The batteries do not last equally long.
                world_ms(site.between(0, 5000)).await;
                reboot(&site, node, site.between(10_000, 60_000), 0).await;
            })
            .await;
        }
        SiteEvent::SwitchReboot => {
            let lasts = site.between(20_000, 50_000);
            on_all(site, |site, node| async move {
                site.suffer(node, Trouble::Unplugged, lasts + site.between(0, 3000))
                    .await;
            })
            .await;
        }
        SiteEvent::GatewayReboot => {
            trace::note("FAULT of the gateway");
            site.universe.with(|s| s.segment.has_no_hosts = true);
            // The devices are on the segment, and a node loses one round before it asks them.
            world_ms(300).await;
            site.universe.with(|s| s.segment.has_no_hosts = false);
            world_ms(59_700).await;
        }
        SiteEvent::DeadPort => {
            site.suffer(node, Trouble::Unplugged, site.between(40_000, 70_000))
                .await
        }
        SiteEvent::CrashLoop => {
            for _ in 0..3 {
                reboot(site, node, site.between(8000, 15_000), 0).await;
                world_ms(site.between(1000, 15_000)).await;
            }
        }
        SiteEvent::AbsenceWithStop
        | SiteEvent::AbsenceWithFreeze
        | SiteEvent::AbsenceWithCrash
        | SiteEvent::AbsenceWithBreakdown => super::absence::play(site, event).await,
        SiteEvent::PatchNight
        | SiteEvent::PatchNightWithDeath
        | SiteEvent::PatchNightWithoutQuorum
        | SiteEvent::PatchNightWithSecondReboot => {
            super::patch_night::play(site, event, in_turn.collect()).await
        }
        SiteEvent::SwitchPause
        | SiteEvent::FrozenStandbys
        | SiteEvent::FrozenOwner
        | SiteEvent::FrozenFormerOwner
        | SiteEvent::SlowDisks => super::pauses::play(site, event).await,
        SiteEvent::UnseenHang | SiteEvent::UnseenHangOfAll => {
            super::hangs::play(site, event, node).await
        }
        SiteEvent::PaperOut => {
            site.suffer(node, Trouble::Stalled, site.between(20_000, 70_000))
                .await
        }
        SiteEvent::Hang => {
            site.suffer(node, Trouble::Stalled, site.between(35_000, 60_000))
                .await;
            site.suffer(node, Trouble::ApplicationStopped, QUICKEST_RESTART)
                .await;
        }
        SiteEvent::NoSourcePorts => site.suffer(node, Trouble::NoSourcePorts, 40_000).await,
        SiteEvent::AgentCrash => site.suffer(node, Trouble::AgentCrashed, restart).await,
        SiteEvent::AgentCrashLoop => {
            for _ in 0..8 {
                site.suffer(node, Trouble::AgentCrashed, agent::RESTART_AFTER)
                    .await;
                world_ms(site.between(1000, 5000)).await;
            }
        }
        SiteEvent::MistypedCheck => {
            if mistype_check(site).await.is_none() {
                site.violate("liveness: the cluster accepts no change of a check".to_owned());
            }
        }
        SiteEvent::LastingFault => lasting_faults::fail(site, node).await,
        SiteEvent::Relapse => lasting_faults::relapse(site, node).await,
        SiteEvent::FaultAfterReboots => lasting_faults::fail_after_reboots(site, node).await,
        SiteEvent::RestartWithAgent => coincidences::restart_with_agent(site, node).await,
        SiteEvent::RebootBesideSurvivor => coincidences::reboot_beside_survivor(site).await,
        SiteEvent::FailureDuringWarmUp => coincidences::fail_during_warm_up(site, node).await,
        SiteEvent::MoveToFullDisk => coincidences::move_to_full_disk(site).await,
        SiteEvent::SurvivorWithFullDisk => coincidences::survive_with_full_disk(site, node).await,
        SiteEvent::StopOfAll => {
            on_all(site, |site, node| async move {
                site.suffer(node, Trouble::ApplicationStopped, 45_000).await;
            })
            .await;
        }
        SiteEvent::HangOfAll => {
            on_all(site, |site, node| async move {
                site.suffer(node, Trouble::Stalled, site.between(15_000, 45_000))
                    .await;
            })
            .await;
        }
        SiteEvent::UncheckedPort => coincidences::close_unchecked_port(site, node).await,
        SiteEvent::StopBesideSurvivor => coincidences::stop_beside_survivor(site, node).await,
        SiteEvent::RestartWithoutAgent => coincidences::restart_without_agent(site, node).await,
        SiteEvent::FullDisk => site.suffer(node, Trouble::FullDisk, 60_000).await,
        SiteEvent::ClockStep => {
            let behind = if site.happens(700) {
                -55 * DAY
            } else {
                DAY / 24
            };
            trace::note(&format!(
                "FAULT of node-{node}: its clock is {behind} ms behind"
            ));
            scheduler::set_wall_back(node, behind);
            world_ms(site.between(5000, 20_000)).await;
            scheduler::set_wall_back(node, 0);
        }
    }
}

pub(super) async fn on_all<F>(site: &Site, event: impl Fn(Site, usize) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let begin = |node| scheduler::spawn_on(WORLD, event(site.clone(), node));
    for task in Vec::from_iter(site.nodes().map(begin)) {
        task.await.expect("the event does not panic");
    }
}

/// The application opens its ports together with the agent, or some seconds later.
pub(super) async fn reboot(site: &Site, node: usize, off_for: u64, blocked_for: u64) {
    let starts_in = if site.happens(300) {
        0
    } else {
        site.between(0, 10_000)
    };
    tokio::join!(
        site.suffer(node, Trouble::Off, off_for),
        site.suffer(node, Trouble::Unplugged, off_for + blocked_for),
        site.suffer(node, Trouble::ApplicationStopped, off_for + starts_in),
    );
}

/// The administrator checks a wrong port, and rolls back before `fall` checks have failed.
async fn mistype_check(site: &Site) -> Option<()> {
    let mut mistyped = site.setup.config.clone();
    let check = mistyped.backends[0].check.as_mut()?;
    check.kind = CheckKind::Tcp {
        port: Some(MISTYPED_PORT),
        close: CheckClose::Rst,
    };
    if site.universe.planted == Planted::EditForgetsHealth {
        // This has the effect of an edit that discards the earlier results.
        check.fall = 1;
    }
    let configure = |config: &ClusterConfig| Command::Configure {
        config: config.clone(),
        text: site.setup.text.clone(),
        expect: None,
    };
    submit(site, || configure(&mistyped)).await?;
    trace::note("FAULT of the check: a wrong port");
    world_ms(site.between(3000, 7000)).await;
    submit(site, || configure(&site.setup.config)).await?;
    trace::note("REPAIR of the check");
    Some(())
}

/// Follows the steps of docs/tasks/patch.md.
async fn patch(site: &Site, node: usize) -> Option<()> {
    let id = site.universe.id_of(node);
    site.begin(node, Trouble::TakenOut);
    order(site, node, || AdminChange {
        state: AdminState::Drain,
        sticky: StickyPolicy::Move,
        deadline: Some(leader_time(site) + Duration::from_millis(DRAIN_DEADLINE)),
        then: Some(AdminState::Maintenance),
        ..AdminChange::default()
    })
    .await?;
    until(site, |facts| {
        placement::on_node(facts, id).all(|server| facts.in_maintenance(server.id))
            && site.universe.owner().is_some_and(|owner| owner != node)
    })
    .await?;
    world_ms(2000).await;
    let blocked_for = if site.happens(400) {
        SPANNING_TREE_DELAY
    } else {
        0
    };
    reboot(site, node, site.between(8000, 15_000), blocked_for).await;
    until(site, |_| site.with(|m| !m.machines[node].is_cold())).await?;
    order(site, node, AdminChange::default).await?;
    site.end(node, Trouble::TakenOut);
    let is_up = |facts: &Facts| placement::on_node(facts, id).all(|server| facts.is_up(server.id));
    // A second event can stop the application before a warm-up ends, which begins the wait again.
    loop {
        let waits_from = super::now();
        let has_stopped_again = || {
            site.machine(node, |m| {
                m.troubles_since(waits_from)
                    .any(|e| e.trouble == Trouble::ApplicationStopped && e.began_at > waits_from)
            })
        };
        until(site, |facts| is_up(facts) || has_stopped_again()).await?;
        if !has_stopped_again() {
            break;
        }
    }
    // The fault tolerance is back once the node has its vote.
    world_ms(super::SETTLES_IN).await;
    site.universe.with(|s| s.counts.add("machines patched"));
    Some(())
}

/// The API dates a deadline by this clock.
fn leader_time(site: &Site) -> Timestamp {
    wall_of(site.universe.leader().map_or(WORLD, |(node, _)| node))
}

async fn order(site: &Site, node: usize, change: impl Fn() -> AdminChange) -> Option<()> {
    let command = || Command::SetAdmin {
        target: AdminTarget::Node(site.universe.id_of(node)),
        order: change(),
        force: false,
        expect: None,
    };
    submit(site, command).await
}

/// Repeats a command until the cluster accepts it.
async fn submit(site: &Site, command: impl Fn() -> Command) -> Option<()> {
    for _ in 0..PATIENCE {
        // An only voter still leads behind a dead port, where the administrator cannot reach it.
        if let Some((at, leader)) = site.universe.leader()
            && site.with(|m| m.machines[at].is_connected())
        {
            let mut stamped = agent::stamped(&leader, command());
            stamped.at = wall_of(at);
            let proposal =
                scheduler::spawn_on(at, async move { leader.consensus.propose(stamped).await });
            if let Some(Ok(Ok(_))) = within_patience(proposal).await {
                return Some(());
            }
        }
        world_ms(1000).await;
    }
    None
}

pub(super) async fn until(site: &Site, holds: impl Fn(&Facts) -> bool) -> Option<()> {
    for _ in 0..PATIENCE {
        world_ms(1000).await;
        let leader = site.universe.leader();
        if leader.is_some_and(|(_, leader)| holds(&leader.consensus.facts())) {
            return Some(());
        }
    }
    None
}
