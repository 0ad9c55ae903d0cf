//! The planted bugs of survivors, which alter a controller's events.

use super::Scenario;
use crate::cluster::planted::Planted;
use crate::cluster::universe::Universe;
use ha_core::control::controller::Event;
use ha_core::control::survivor::BeaconKind::{OwnerHeard, Removed, Role};
use ha_core::control::survivor::SegmentRole::{Candidate, Owner, Ready, Standby, Survivor};

/// The scenario that exposes a bug.
pub(super) fn scenario(planted: Planted) -> Option<Scenario> {
    Some(match planted {
        Planted::RenewsOnSilence | Planted::ServesOnTwoSegments => Scenario::Orders,
        Planted::LeaderAlwaysProbes => Scenario::Failover,
        Planted::ClaimsUnannounced | Planted::LeaderSkipsProbe | Planted::SurvivorKeepsVip => {
            Scenario::Candidates
        }
        Planted::ForeignAnswerIgnored => Scenario::ForeignHost,
        Planted::YieldsToAnyMember => Scenario::Revert,
        Planted::RivalIgnored => Scenario::Split,
        Planted::PeerIgnored => Scenario::DeadPath,
        Planted::RelayLost => Scenario::PortIsolation,
        Planted::GuestProvesLink | Planted::ForgetsGateway => Scenario::Uplink,
        Planted::SurvivorUndoesMove => Scenario::SlowMove,
        Planted::StopsAtOnce => Scenario::Leaving,
        Planted::RemovalIgnored => Scenario::Removal,
        Planted::GenerationIgnored => Scenario::Recovery,
        _ => return None,
    })
}

pub fn on_event(universe: &Universe, me: usize, event: &mut Event) {
    let holds = || universe.with(|s| s.segment.owners().contains(&me));
    match event {
        Event::SegmentAnswered { answer, .. } => match universe.planted {
            Planted::RenewsOnSilence => answer.is_live |= holds(),
            Planted::GuestProvesLink => answer.gateway_answered = answer.is_live,
            Planted::ForeignAnswerIgnored => answer.vip_answered = false,
            _ => {}
        },
        Event::Released { .. } if universe.planted == Planted::SurvivorUndoesMove => {
            *event = Event::Tick;
        }
        Event::Beacon { beacon, on_segment } => match (universe.planted, beacon.kind) {
            (Planted::LeaderSkipsProbe, Role(Survivor)) => beacon.kind = Role(Owner),
            (Planted::LeaderAlwaysProbes, Role(Owner)) => *on_segment = None,
            (Planted::YieldsToAnyMember, Role(_)) if holds() => {
                (beacon.kind, beacon.is_confirmed, beacon.log) = (Role(Ready), true, u64::MAX);
            }
            (Planted::ClaimsUnannounced, Role(Candidate))
            | (Planted::SurvivorKeepsVip, Role(Ready))
            | (Planted::PeerIgnored, OwnerHeard(_))
            | (Planted::RemovalIgnored, Removed(_)) => *event = Event::Tick,
            (Planted::RivalIgnored, Role(_)) if holds() => beacon.kind = Role(Standby),
            (Planted::GenerationIgnored, _) => {
                let own = universe
                    .running(me)
                    .map(|r| r.consensus.facts().generation());
                if own < Some(beacon.generation) {
                    *event = Event::Tick;
                }
            }
            _ => {}
        },
        _ => {}
    }
}
