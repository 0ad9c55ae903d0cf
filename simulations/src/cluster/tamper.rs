//! Planted bugs that alter peer messages and the events in the driver's inbox.

use super::direct;
use super::plan::Theme;
use super::planted::Planted;
use super::scheduler;
use super::stalls::LIBRARY;
use super::universe::Universe;
use super::upgrade::NEW;
use ha_core::base::id::NodeId;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::base::version::RecordVersion;
use ha_core::control::controller::{Event, RaftStatus};
use ha_core::control::lease::{Lease, LeaseRefusal, VoterSets};
use ha_core::state::ClusterState;
use ha_core::state::command::{Command, StampedCommand};
use ha_core::state::stick::StickIndex;
use ha_format::entry::{Entry, Payload};
use ha_format::lease::LeaseAnswer;
use ha_format::peer::{Append, Snapshot, VoteAnswer, VoteRequest};
use ha_format::{
    Record, decode, decode_message, encode, encode_message, sender_versions, version_of,
};
use ha_node::environment::Call;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

fn read<T: Record>(body: &[u8]) -> Option<T> {
    decode_message(NEW, body).ok()
}

/// Encodes a changed message with the versions of the original.
fn written<T: Record>(message: &T, as_was: &[u8]) -> Vec<u8> {
    let (Some(at), Some(record_versions)) = (version_of(as_was), sender_versions(as_was)) else {
        return as_was.to_vec();
    };
    encode_message(at, record_versions, message).unwrap_or_else(|_| as_was.to_vec())
}

/// Applies the bug to an outgoing message.
pub async fn on_send(universe: &Universe, from: usize, call: Call, body: &[u8]) {
    match (universe.planted, call) {
        (Planted::TransferBeforeRelease, Call::Release) => {
            tokio::time::sleep(Duration::from_secs(1)).await
        }
        (Planted::PreVoteWrittenDown, Call::PreVote) => write_down(universe, from, body),
        _ => {}
    }
}

/// The task name under which a call is answered. Lease calls do not wait for Raft.
pub fn waits_for(planted: Planted, call: Call) -> &'static str {
    match call {
        Call::Lease | Call::Release if planted != Planted::LeaseWaitsForState => "from memory",
        _ => LIBRARY,
    }
}

/// Planted bug: only the target of the handover gets votes.
pub fn is_kept_waiting(universe: &Universe, from: usize, call: Call) -> bool {
    universe.planted == Planted::VotesForTargetOnly
        && matches!(call, Call::Vote | Call::PreVote)
        && universe.with(|s| s.network.waits_for.is_some_and(|target| target != from))
}

/// Applies the bug to a request that `to` receives.
pub fn asked(planted: Planted, to: usize, call: Call, body: &[u8]) -> Vec<u8> {
    let tampered = match (planted, call) {
        (Planted::SnapshotWithoutBindings, Call::InstallSnapshot) => with_snapshot(body, |state| {
            state.stick = StickIndex::default();
        }),
        (Planted::SnapshotWithoutAnswers, Call::InstallSnapshot) => with_snapshot(body, |state| {
            Arc::make_mut(&mut state.facts).answers = Arc::default();
        }),
        (Planted::RelocationsLost, Call::AppendEntries) => with_commands(body, |stamped| {
            if let Command::Relocate { .. } = &stamped.command {
                stamped.command = Command::Health(Vec::new());
            }
        }),
        (Planted::VoteGuardOff, Call::Vote) => as_if_transferred(body),
        (Planted::OwnClock, Call::AppendEntries) => with_commands(body, |stamped| {
            stamped.at = Timestamp(stamped.at.0 + to as u64)
        }),
        (Planted::WritesAtNewest, Call::AppendEntries) => {
            let newest = sender_versions(body).map_or(RecordVersion(1), |s| s.max);
            with_entries(body, |entry| entry.version = newest)
        }
        (Planted::HealthForgotten, Call::AppendEntries) => with_commands(body, |stamped| {
            if let Command::Health(changes) = &mut stamped.command {
                changes.clear();
            }
        }),
        _ => None,
    };
    tampered.unwrap_or_else(|| body.to_vec())
}

/// The apparent sender of a call to a node that has granted its lease to `granted`.
pub fn heard_as(planted: Planted, call: Call, from: NodeId, granted: Option<NodeId>) -> NodeId {
    match (planted, call) {
        (Planted::ReleasesFromAnyone, Call::Release) => granted.unwrap_or(from),
        _ => from,
    }
}

thread_local! {
    static UNGUARDED: Cell<bool> = const { Cell::new(false) };
}

/// Whether the clock must read so late that every lease grant appears expired.
pub fn is_unguarded() -> bool {
    UNGUARDED.get()
}

/// Handles a call. With the vote guard off, votes see the grants as expired without ending them.
pub async fn hearing<T>(planted: Planted, call: Call, heard: impl Future<Output = T>) -> T {
    let unguarded = planted == Planted::VoteGuardOff && matches!(call, Call::Vote | Call::PreVote);
    let mut heard = pin!(heard);
    poll_fn(|cx| {
        UNGUARDED.set(unguarded);
        let polled = heard.as_mut().poll(cx);
        UNGUARDED.set(false);
        polled
    })
    .await
}

/// Applies the bug to the reply of `to`.
pub fn answered(
    universe: &Universe,
    to: usize,
    call: Call,
    body: &[u8],
    answer: Vec<u8>,
) -> Vec<u8> {
    if (universe.planted, call) == (Planted::PreVoteWrittenDown, Call::PreVote) {
        write_down(universe, to, body);
    }
    if (universe.planted, call) == (Planted::VoteGuardOff, Call::PreVote) {
        return granted(&answer).unwrap_or(answer);
    }
    if call != Call::Lease {
        return answer;
    }
    let (Some(lease), Some(mut reply)) = (read::<Lease>(body), read::<LeaseAnswer>(&answer)) else {
        return answer;
    };
    if universe.planted == Planted::Impersonates {
        let report = Arc::make_mut(&mut reply.report);
        report.record_versions = NEW;
        report.agent_version = format!("0.{}", NEW.max);
    }
    reply.result = match (universe.planted, reply.result) {
        (Planted::GrantsToTwo, Err(LeaseRefusal::GrantedTo(_) | LeaseRefusal::LaterTerm(_)))
        | (Planted::IgnoresLaterTerm, Err(LeaseRefusal::LaterTerm(_))) => Ok(()),
        (Planted::PreVoteWrittenDown, Ok(())) => {
            let known = universe.with(|s| s.nodes[to].pre_voted);
            if known > lease.term {
                Err(LeaseRefusal::LaterTerm(known))
            } else {
                Ok(())
            }
        }
        (_, result) => result,
    };
    written(&reply, &answer)
}

fn write_down(universe: &Universe, node: usize, body: &[u8]) {
    let Some(request) = read::<VoteRequest>(body) else {
        return;
    };
    universe.with(|s| s.nodes[node].pre_voted = s.nodes[node].pre_voted.max(request.vote.term));
}

/// Marks a vote request as a transfer, which bypasses Raft's own leader lease.
fn as_if_transferred(body: &[u8]) -> Option<Vec<u8>> {
    let request: VoteRequest = read(body)?;
    let transfer = true;
    Some(written(
        &VoteRequest {
            transfer,
            ..request
        },
        body,
    ))
}

fn granted(answer: &[u8]) -> Option<Vec<u8>> {
    let before: VoteAnswer = read(answer)?;
    let granted = true;
    Some(written(&VoteAnswer { granted, ..before }, answer))
}

fn with_snapshot(body: &[u8], change: impl Fn(&mut ClusterState)) -> Option<Vec<u8>> {
    let message: Snapshot = read(body)?;
    let mut state: ClusterState = decode(NEW, &message.state).ok()?;
    change(&mut state);
    let message = Snapshot {
        state: encode(version_of(&message.state)?, &state).ok()?,
        ..message
    };
    Some(written(&message, body))
}

fn with_entries(body: &[u8], change: impl Fn(&mut Entry)) -> Option<Vec<u8>> {
    let mut request: Append = read(body)?;
    request.entries.iter_mut().for_each(change);
    Some(written(&request, body))
}

fn with_commands(body: &[u8], change: impl Fn(&mut StampedCommand)) -> Option<Vec<u8>> {
    with_entries(body, |entry| {
        if let Payload::Command(stamped) = &mut entry.payload {
            change(Arc::make_mut(stamped));
        }
    })
}

/// A filter that changes or drops the events for the driver of `me`.
pub fn inbox(universe: Arc<Universe>, me: usize) -> impl FnMut(Event) -> Option<Event> + Send {
    let mut memberships = Vec::new();
    move |event| {
        let planted = universe.planted;
        let mut event = match event {
            Event::Raft(news) if planted == Planted::StaleMembership => {
                Event::Raft(with_old_voters(me, news, &mut memberships))
            }
            other => other,
        };
        // The product never drops these: it keeps the newest, or the sender waits.
        let kept = matches!(
            event,
            Event::Raft(_) | Event::Dropped { .. } | Event::MoveLeader { .. }
        );
        let lost = !kept && universe.with(|s| s.nodes[me].inbox_full);
        if lost {
            return None;
        }
        if universe.theme == Theme::Direct {
            direct::on_event(&universe, me, &mut event);
        }
        if universe.theme == Theme::Timing {
            super::timing::on_event(&universe, me, &mut event);
        }
        if universe.theme == Theme::Survivors {
            super::survivors::on_event(&universe, me, &mut event);
        }
        super::site::on_event(&universe, me, &mut event);
        changed(planted, (me, universe.id_of(me)), event)
    }
}

/// Every cluster has formed by this world time, in nanoseconds.
const MADE_BY: u64 = 4_000_000_000;

/// Substitutes the voters of more than a second ago, or the first seen. Inactive while the cluster
/// forms, because no node would ever be promoted.
fn with_old_voters(
    me: usize,
    mut news: RaftStatus,
    seen: &mut Vec<(u64, VoterSets)>,
) -> RaftStatus {
    if scheduler::world_now() < MADE_BY {
        return news;
    }
    let now = scheduler::clock_of(me);
    seen.push((now, news.voters.clone()));
    let old = seen.iter().rposition(|(at, _)| at + 1_000_000_000 < now);
    seen.drain(..old.unwrap_or(0));
    if let Some((_, voters)) = seen.first() {
        news.voters = voters.clone();
    }
    news
}

fn changed(planted: Planted, (me, own): (usize, NodeId), event: Event) -> Option<Event> {
    Some(match (planted, event) {
        (
            Planted::CountedFromArrival,
            Event::LeaseAnswered {
                from,
                lease,
                result,
                report,
            },
        ) => {
            let lease = Lease {
                sent: Instant(scheduler::clock_of(me)),
                ..lease
            };
            Event::LeaseAnswered {
                from,
                lease,
                result,
                report,
            }
        }
        (
            Planted::OwnLeaseCounts,
            Event::LeaseAnswered {
                from,
                lease,
                result: Err(_),
                report,
            },
        ) if from == own => Event::LeaseAnswered {
            from,
            lease,
            result: Ok(()),
            report,
        },
        (Planted::HalfOfJoint, Event::Raft(mut news)) => {
            if news.voters.len() == 2 {
                news.voters.remove(0);
            }
            Event::Raft(news)
        }
        (Planted::SessionsNotCounted, Event::Sessions(_)) => Event::Sessions(BTreeMap::new()),
        (Planted::DrainsNeverEnd, Event::Sessions(_)) => return None,
        (_, event) => event,
    })
}
