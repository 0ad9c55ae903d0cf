//! Planted bugs that restore rules under which a site's routine stopped printing.

use super::calendar::SiteEvent;
use crate::cluster::machine::Running;
use crate::cluster::planted::Planted;
use crate::cluster::scheduler;
use crate::cluster::universe::Universe;
use ha_core::base::time::Instant;
use ha_core::control::conditions::{Condition, ConditionKind};
use ha_core::control::controller::{CheckPurpose, Event};
use ha_core::control::lease::{Lease, LeaseRefusal};
use ha_core::control::notify::{DeliveryAttempt, News};
use ha_core::model::Severity;
use ha_core::routing::replies::Outcome;
use ha_core::routing::view::{Routes, View};
use ha_core::state::Facts;
use ha_core::state::outage_history::{Report, ServiceState};
use ha_core::state::overlay::Overlay;
use std::sync::Arc;
use std::time::Duration;

/// The profile and the event that expose a bug.
pub(super) const fn scenario(planted: Planted) -> Option<(&'static str, SiteEvent)> {
    Some(match planted {
        Planted::ProbesCountAsChecks => ("paragon", SiteEvent::Backup),
        Planted::RestartUnreported => ("paragon", SiteEvent::ApplicationRestart),
        Planted::NoLastResort | Planted::StatusOmitsWarnings => ("paragon", SiteEvent::PowerLoss),
        Planted::DivertsForOnePort | Planted::MoveKeepsSessions | Planted::MoveCutsJobs => {
            ("windows-print", SiteEvent::ServiceRestart)
        }
        Planted::ExpiresByWallClock => ("windows-print", SiteEvent::ClockStep),
        Planted::PagesInMaintenance | Planted::MovesConnected => {
            ("windows-print", SiteEvent::PatchDay)
        }
        Planted::DownCutsJobs => ("custom", SiteEvent::PaperOut),
        Planted::WarmUpCutsJobs => ("paragon", SiteEvent::ServiceRestart),
        Planted::EditForgetsHealth => ("windows-print", SiteEvent::MistypedCheck),
        Planted::ExpiresWhileConnected => ("blueprint-tracker", SiteEvent::GatewayReboot),
        Planted::ShortageFailsChecks => ("windows-print", SiteEvent::NoSourcePorts),
        Planted::HandoverResetsJobs | Planted::FormerOwnerAccepts | Planted::OutlastsElement => {
            ("custom", SiteEvent::PatchDay)
        }
        Planted::IdleBetweenBlocks => ("custom", SiteEvent::AbsenceWithStop),
        Planted::ShutdownCutsJobs
        | Planted::ShutdownUnannounced
        | Planted::KeepsIdleConnections
        | Planted::ForgetsIdleSessions => ("custom", SiteEvent::PatchNight),
        Planted::HidesCutJobs => ("custom", SiteEvent::AbsenceWithCrash),
        Planted::TakeoverResetsJobs => ("custom", SiteEvent::FrozenOwner),
        Planted::PauseResetsJobs => ("custom", SiteEvent::Backup),
        Planted::OverlooksHang | Planted::InventsHang => {
            ("blueprint-tracker", SiteEvent::UnseenHang)
        }
        Planted::NoFirstTurn => ("custom", SiteEvent::SwitchPause),
        Planted::IgnoresLateVotes => ("custom", SiteEvent::SlowDisks),
        Planted::AcceptsWithoutServer | Planted::JobDoesNotWait => ("custom", SiteEvent::StopOfAll),
        Planted::ForgetsListeners => ("paragon", SiteEvent::RestartWithAgent),
        Planted::StatusAwaitsChecks | Planted::AlertAwaitsChecks | Planted::HistoryStartsLate => {
            ("custom", SiteEvent::HangOfAll)
        }
        Planted::PagesForOneServer => ("custom", SiteEvent::Hang),
        Planted::HoldsNewProblem => ("custom", SiteEvent::FaultAfterReboots),
        Planted::NeverResolves => ("custom", SiteEvent::LastingFault),
        _ => return None,
    })
}

pub(super) fn profile(planted: Planted, text: String) -> String {
    match planted {
        Planted::DownCutsJobs | Planted::WarmUpCutsJobs | Planted::MoveCutsJobs => {
            text.replace("\n[[backend]]\n", "\n[[backend]]\non_down = \"purge\"\n")
        }
        // Only the default limit passes a new problem. The channel is the last table.
        Planted::HoldsNewProblem => text + "rate_limit = \"9/1h\"\n",
        _ => text,
    }
}

pub fn on_event(universe: &Universe, me: usize, event: &mut Event) {
    match (universe.planted, event) {
        // This event comes four times a second, so the follower always seems to hear a voter.
        (Planted::NoFirstTurn, event @ Event::Sessions(_)) => {
            *event = Event::LeaseAnswered {
                from: universe.id_of(1 + me % universe.size()),
                lease: Lease {
                    term: 0,
                    sent: Instant(scheduler::clock_of(me)),
                },
                result: Err(LeaseRefusal::LaterTerm(1)),
                report: Arc::default(),
            }
        }
        (Planted::OverlooksHang, Event::Exchange(seen)) => seen.outcome = Outcome::Answered,
        // Each device has had its first replies by then.
        (Planted::InventsHang, Event::Exchange(seen))
            if super::now() > super::SETTLES_IN + 8000 =>
        {
            seen.outcome = Outcome::Failed
        }
        (Planted::ProbesCountAsChecks, Event::Checked { purpose, .. }) => {
            *purpose = CheckPurpose::Scheduled
        }
        (Planted::RestartUnreported, Event::Own(report) | Event::LeaseAnswered { report, .. }) => {
            Arc::make_mut(report).warmth.clear()
        }
        (
            Planted::ShutdownUnannounced,
            Event::Own(report) | Event::LeaseAnswered { report, .. },
        ) => Arc::make_mut(report).is_shutting_down = false,
        _ => {}
    }
}

pub(super) fn view(planted: Planted, running: &Running) -> Arc<View> {
    let view = running.view.borrow().clone();
    if planted != Planted::NoLastResort {
        return view;
    }
    Arc::new(View {
        routes: Arc::new(Routes::from_facts(
            &running.consensus.facts(),
            &Overlay::default(),
        )),
        stick: view.stick.clone(),
    })
}

pub(super) fn facts_for_alerts(planted: Planted, mut facts: Arc<Facts>) -> Arc<Facts> {
    if planted == Planted::PagesInMaintenance {
        Arc::make_mut(&mut facts).node_admin = Default::default();
    }
    facts
}

pub(super) fn conditions(planted: Planted, found: &mut Vec<Condition>) {
    match planted {
        Planted::StatusOmitsWarnings => found.retain(|c| c.severity != Severity::Warning),
        Planted::StatusAwaitsChecks => {
            found.retain(|c| c.began.is_none() || c.severity != Severity::Critical)
        }
        Planted::PagesForOneServer => {
            for condition in found
                .iter_mut()
                .filter(|c| c.kind == ConditionKind::ServerDown)
            {
                condition.kind = ConditionKind::BackendDown;
                condition.severity = Severity::Critical;
            }
        }
        _ => {}
    }
}

pub(super) fn conditions_for_alerts(planted: Planted, found: &mut Vec<Condition>) {
    if planted == Planted::AlertAwaitsChecks {
        found.retain(|c| c.began.is_none());
    }
}

pub(super) fn mail(planted: Planted, attempt: &mut DeliveryAttempt) {
    if planted == Planted::NeverResolves
        && let Some(briefing) = &mut attempt.briefing
    {
        briefing
            .news
            .retain(|news| !matches!(news, News::Ended { .. }));
    }
}

/// Lets each available span cover the first seconds of the outage after it.
pub(super) fn delay_outages(report: &mut Report) {
    const DELAY: Duration = Duration::from_secs(5);
    for span in report.iter_mut().flat_map(|(_, spans)| spans) {
        if span.finding.1 == ServiceState::Available {
            span.end = span.end + DELAY;
        } else {
            span.start = span.start + DELAY;
        }
    }
}
