//! Samples of log entries, peer messages and stored metadata.

use super::{Samples, model};
use crate::RecordError;
use crate::backup::Backup;
use crate::entry::{Entry, Payload};
use crate::lease::{LeaseAnswer, Released};
use crate::membership::{Membership, MembershipRecord};
use crate::peer::{
    Append, AppendAnswer, Snapshot, SnapshotAnswer, Transfer, TransferAnswer, VoteAnswer,
    VoteRequest,
};
use crate::snapshot::Header;
use crate::vote::{LogId, Vote};
use ha_core::base::id::{Epoch, ServerId};
use ha_core::base::time::{Instant, Timestamp};
use ha_core::base::version::RecordVersion;
use ha_core::control::controller::ObstacleKind;
use ha_core::control::controller::SurvivorVerdict;
use ha_core::control::controller::{NodeReport, Stalls};
use ha_core::control::hooks::NodeDetails;
use ha_core::control::lease::{Lease, LeaseRefusal};
use ha_core::control::owner_probe::Polling;
use ha_core::control::survivor::{PathFaults, SegmentFault};
use ha_core::control::vip_check::{ApplicationPhase, VipCheckState};
use ha_core::control::vip_probe::{
    ClientPath, NativeObservation, ProbeFailure, ProbeFault, RouteReport, VipObservation,
};
use ha_core::control::vip_segment::SegmentReport;
use ha_core::control::warm_up::Warmth;
use ha_core::routing::waiting::WaitingJobs;
use ha_core::state::trust::Credentials;
use model::hooks::{hook_report, node_labels};
use model::incidents::action_report;
use model::{digest, node};
use std::sync::Arc;
use std::time::Duration;

const AT: LogId = LogId {
    term: 7,
    index: 1_000_000,
};

fn asks() -> Vote {
    Vote {
        term: 300,
        node: node(2),
        committed: false,
    }
}

fn leads() -> Vote {
    Vote {
        term: 7,
        node: node(1),
        committed: true,
    }
}

fn membership() -> Membership {
    Membership {
        voters: vec![
            [node(1), node(2), node(3)].into(),
            [node(1), node(2)].into(),
        ],
        nodes: (1..=4)
            .map(|i| (node(i), format!("10.0.0.{i}:7400")))
            .collect(),
    }
}

fn header() -> Header {
    Header {
        last: Some(AT),
        membership: MembershipRecord {
            at: Some(LogId { term: 1, index: 0 }),
            membership: membership(),
        },
    }
}

/// An entry for each command, a blank entry and a membership entry.
pub(super) fn entries(samples: &mut Samples) -> Result<(), RecordError> {
    let version = samples.at;
    let entry = |payload| Entry {
        version,
        id: AT,
        payload,
    };
    samples.record("entry", "blank", entry(Payload::Blank))?;
    samples.record(
        "entry",
        "membership",
        entry(Payload::Membership(membership())),
    )?;
    for (name, stamped) in model::commands::commands(version) {
        samples.record("entry", name, entry(Payload::Command(Arc::new(stamped))))?;
    }
    Ok(())
}

pub(super) fn messages(samples: &mut Samples) -> Result<(), RecordError> {
    let version = samples.at;
    let entry = |index, payload| Entry {
        version: if index == 2 {
            RecordVersion(1)
        } else {
            version
        },
        id: LogId { term: 7, index },
        payload,
    };
    // A command keeps the version at which it was proposed.
    let (_, stamped) = model::commands::commands(RecordVersion(1)).remove(0);
    if samples.at >= RecordVersion(4) {
        samples.record("local-change", "local-change", (stamped.clone(), 7u64))?;
    }
    if samples.at >= RecordVersion(7) {
        let saved = (9u64, vec![(stamped.clone(), 7u64)]);
        samples.record("local-changes", "local-changes", saved)?;
    }
    samples.message(
        "append",
        "entries",
        Append {
            vote: leads(),
            previous: Some(LogId::default()),
            committed: Some(AT),
            entries: vec![
                entry(1, Payload::Blank),
                entry(2, Payload::Command(Arc::new(stamped))),
            ],
        },
    )?;
    samples.message(
        "append",
        "heartbeat",
        Append {
            vote: leads(),
            previous: None,
            committed: None,
            entries: Vec::new(),
        },
    )?;
    for (name, answer) in [
        ("success", AppendAnswer::Success),
        ("partial", AppendAnswer::Partial(Some(AT))),
        ("conflict", AppendAnswer::Conflict),
        ("higher-vote", AppendAnswer::HigherVote(leads())),
    ] {
        samples.message("append-answer", name, answer)?;
    }
    votes(samples)?;
    samples.message(
        "snapshot-message",
        "snapshot",
        Snapshot {
            vote: leads(),
            header: header(),
            state: vec![1, 5, 255, 0],
        },
    )?;
    samples.message(
        "snapshot-answer",
        "snapshot-answer",
        SnapshotAnswer { vote: leads() },
    )?;
    leases(samples)
}

fn votes(samples: &mut Samples) -> Result<(), RecordError> {
    samples.message(
        "vote-request",
        "transfer",
        VoteRequest {
            vote: asks(),
            last: Some(AT),
            transfer: true,
        },
    )?;
    samples.message(
        "vote-answer",
        "granted",
        VoteAnswer {
            vote: leads(),
            granted: true,
            last: None,
        },
    )?;
    samples.message(
        "transfer",
        "transfer",
        Transfer {
            from: leads(),
            to: node(2),
            last: Some(AT),
        },
    )?;
    for (name, answer) in [
        ("begun", TransferAnswer::Begun),
        (
            "vote-changed",
            TransferAnswer::VoteChanged {
                expected: leads(),
                actual: asks(),
            },
        ),
        (
            "log-not-flushed",
            TransferAnswer::LogNotFlushed {
                expected: Some(AT),
                actual: None,
            },
        ),
    ] {
        samples.message("transfer-answer", name, answer)?;
    }
    Ok(())
}

fn vip_observation(at: RecordVersion) -> VipObservation {
    if at < RecordVersion(2) {
        return VipObservation::default();
    }
    let faults = [
        ProbeFault::Refused,
        ProbeFault::NoAnswer,
        ProbeFault::NoRoute,
        ProbeFault::Silent,
        ProbeFault::LargePackets,
        ProbeFault::Foreign,
        ProbeFault::NoReturnRoute,
    ];
    let faults = faults
        .into_iter()
        .chain((at >= RecordVersion(3)).then_some(ProbeFault::NeverOpen));
    let failure = |(fault, port)| ProbeFailure {
        at: ([10, 0, 0, 100], port).into(),
        fault,
        epoch: Epoch(6),
    };
    let route = RouteReport {
        reached: Some(Epoch(5)),
        began_as_owner: true,
        failure: Some(failure((ProbeFault::NoAnswer, 515u16))),
    };
    VipObservation {
        epoch: Epoch(7),
        routes: if at >= RecordVersion(5) {
            [([10, 0, 0, 100].into(), route)].into()
        } else {
            Default::default()
        },
        watched: [[10, 0, 0, 100].into()].into(),
        failures: faults.zip(5012u16..).map(failure).collect(),
        clients: vec![ClientPath {
            vip: [10, 0, 0, 100].into(),
            client: [10, 0, 7, 21].into(),
        }],
        gave_up: true,
        overloaded: false,
        segment: if at >= RecordVersion(5) {
            SegmentReport {
                confirmed: [([10, 0, 0, 100].into(), false)].into(),
                hears: [(node(2), true)].into(),
                lacks_beacons: true,
            }
        } else {
            SegmentReport::default()
        },
        is_proxy_only: at >= RecordVersion(3),
        reaches_nothing: false,
        wants_vip_back: at >= RecordVersion(3),
        may_have_routes: at >= RecordVersion(3),
        native: (at >= RecordVersion(3)).then(|| NativeObservation {
            outage: Some("duplicate".to_owned()),
            closed: [([10, 0, 0, 100], 9100).into()].into(),
        }),
        served: Vec::from_iter((at >= RecordVersion(3)).then(|| ([10, 0, 0, 100], 515).into())),
    }
}

fn leases(samples: &mut Samples) -> Result<(), RecordError> {
    let lease = Lease {
        term: 7,
        sent: Instant(123_456_789_012_345),
    };
    samples.message("lease", "lease", lease)?;
    samples.message("released", "released", Released)?;
    let is_typed = samples.at >= RecordVersion(3);
    let has_jobs = samples.at >= RecordVersion(7);
    let waiting = WaitingJobs {
        jobs: 3,
        is_long: true,
        is_full: true,
    };
    let report = NodeReport {
        obstacle: match is_typed {
            true => ObstacleKind::Check(VipCheckState::Barred),
            false => ObstacleKind::Other,
        },
        disk: if is_typed { "its disk is full" } else { "" }.to_owned(),
        adapter: if is_typed { "wrong checksums" } else { "" }.to_owned(),
        cannot_write: is_typed,
        is_shutting_down: samples.at >= RecordVersion(6),
        has_slow_disk: samples.at >= RecordVersion(6),
        is_stopping: samples.at >= RecordVersion(4),
        closed_ports: (samples.at >= RecordVersion(5))
            .then(|| (ServerId(1), [515, 9100].into()))
            .into_iter()
            .collect(),
        absent_ports: FromIterator::from_iter(has_jobs.then(|| (ServerId(1), [9101].into()))),
        new_ports: FromIterator::from_iter(has_jobs.then(|| (ServerId(2), [631].into()))),
        waiting_jobs: FromIterator::from_iter(
            has_jobs.then(|| (([10, 0, 0, 100], 9100).into(), waiting)),
        ),
        lacks_sockets: samples.at >= RecordVersion(5),
        can_carry_over: samples.at >= RecordVersion(5),
        owner_probe: if samples.at >= RecordVersion(5) {
            Polling::Missing {
                as_owner: true,
                refused: Some([10, 0, 9, 5].into()),
            }
        } else {
            Polling::Off
        },
        verdicts: match samples.at >= RecordVersion(4) {
            true => [
                (ServerId(1), SurvivorVerdict::Up),
                (ServerId(2), SurvivorVerdict::Warming),
                (ServerId(3), SurvivorVerdict::Down),
            ]
            .into(),
            false => [].into(),
        },
        warmth: match samples.at >= RecordVersion(4) {
            true => [
                (ServerId(1), Warmth::Restarted),
                (ServerId(2), Warmth::Warm),
            ]
            .into(),
            false => [].into(),
        },
        application: match is_typed {
            true => ApplicationPhase::Warming,
            false => ApplicationPhase::Normal,
        },
        timers: model::timing::report(samples.at),
        paths: PathFaults {
            has_arp_cache: samples.at >= RecordVersion(5),
            has_lost_relay: false,
        },
        segment_fault: is_typed.then_some(SegmentFault::NoBeacon),
        eligible: true,
        why_not: "its proxy".to_owned(),
        fence: "agent, nftables".to_owned(),
        down: [(ServerId(3), model::finding())].into(),
        failing: [ServerId(3), ServerId(300)].into(),
        config_version: 4,
        credentials: Credentials {
            trusts: vec![digest(1), digest(2)],
            shows: digest(2),
        },
        agent_version: "0.2.0".to_owned(),
        record_versions: model::record_versions(),
        checks: ["tcp".to_owned()].into(),
        stalls: Stalls {
            count: 2,
            last_at: Timestamp(1_753_000_000_000),
            last_for: Duration::from_millis(2040),
        },
        unheard: [node(3)].into(),
        clientip: "no nftables".to_owned(),
        details: NodeDetails {
            node_labels: node_labels(),
            hooks: [("spoc".to_owned(), hook_report())].into(),
            runs: action_report(),
            cross_checks: model::hooks::cross_check_report(),
        },
        backup: "there is no backup".to_owned(),
        unwritten: "no space left".to_owned(),
        erased: 9,
        vip_probe: vip_observation(samples.at),
        direct: super::model::direct::report(samples.at),
    };
    for (name, result) in [
        ("promised", Ok(())),
        ("later-term", Err(LeaseRefusal::LaterTerm(9))),
        ("promised-to-another", Err(LeaseRefusal::GrantedTo(node(3)))),
        ("released", Err(LeaseRefusal::Released)),
        ("just-started", Err(LeaseRefusal::JustStarted)),
        ("unknown-term", Err(LeaseRefusal::UnknownTerm(9))),
    ] {
        let report = Arc::new(report.clone());
        samples.message("lease-answer", name, LeaseAnswer { result, report })?;
    }
    Ok(())
}

/// The records that are stored beside the log entries.
pub(super) fn kept(samples: &mut Samples) -> Result<(), RecordError> {
    samples.record("vote", "candidate", asks())?;
    samples.record("vote", "leader", leads())?;
    samples.record("log-id", "none", None::<LogId>)?;
    samples.record("log-id", "some", Some(AT))?;
    samples.record("snapshot-header", "joint", header())?;
    samples.record("snapshot-header", "empty", Header::default())?;
    samples.record("state", "everything", model::state::state(samples.at))?;
    samples.record("replay", "all-commands", model::state::replayed(samples.at))?;
    samples.record(
        "backup",
        "backup",
        Backup {
            made: model::NOW,
            version: "0.2.0".to_owned(),
            failover_timeout_ms: 300,
            seal: [9; 32],
            facts: (*model::state::state(samples.at).facts).clone(),
            bindings: model::state::state(samples.at).stick,
        },
    )
}
