//! The forged replies of the compromised member.

use super::scheduler::{self, between, draw, happens};
use super::universe::Universe;
use super::upgrade::NEW;
use ha_core::base::id::NodeId;
use ha_core::control::lease::LeaseRefusal;
use ha_format::lease::LeaseAnswer;
use ha_format::peer::{AppendAnswer, TransferAnswer, VoteAnswer};
use ha_format::vote::{LogId, Vote};
use ha_format::{Record, decode_message, encode_message};
use ha_node::consensus::terms::TERM_STEP;
use ha_node::consensus::validate::{INDEX_MAX, TERM_AHEAD_MAX};
use ha_node::environment::Call;
use std::cell::Cell;
use std::sync::{Arc, PoisonError};

fn who(universe: &Universe) -> Option<NodeId> {
    *universe.evil.lock().unwrap_or_else(PoisonError::into_inner)
}

thread_local! {
    static LIAR: Cell<Option<(usize, NodeId)>> = const { Cell::new(None) };
}

/// The member that is or was compromised. Its own agent may crash as a result.
pub fn liar() -> Option<(usize, NodeId)> {
    LIAR.get()
}

/// Sets or clears the compromised member.
pub fn set(universe: &Universe, member: Option<NodeId>) {
    if let Some(id) = member {
        LIAR.set(Some((universe.size(), id)));
    }
    *universe.evil.lock().unwrap_or_else(PoisonError::into_inner) = member;
}

/// Whether to drop a request from the compromised member's real agent.
pub fn is_suppressed(universe: &Universe, from: NodeId, call: Call) -> bool {
    who(universe) == Some(from) && !matches!(call, Call::PreVote)
}

/// Replaces one in ten replies of the compromised member with a forged one.
pub fn answered(universe: &Universe, to: usize, call: Call, answer: Vec<u8>) -> Vec<u8> {
    let is_evil = who(universe) == Some(universe.id_of(to));
    if !is_evil || !happens(100) {
        return answer;
    }
    lie(universe, to, call, &answer).unwrap_or(answer)
}

fn lie(universe: &Universe, to: usize, call: Call, answer: &[u8]) -> Option<Vec<u8>> {
    let running = universe.running(to)?;
    let known = running.consensus.raft_status().term;
    let vote = Vote {
        term: term(known),
        node: NodeId::from_random(u128::from(draw())),
        committed: happens(500),
    };
    let upto = Some(LogId {
        term: term(known),
        index: index(0),
    });
    match call {
        Call::Lease => {
            let mut reply: LeaseAnswer = decode_message(NEW, answer).ok()?;
            reply.result = Err(match scheduler::below(4) {
                0 => LeaseRefusal::LaterTerm(vote.term),
                1 => LeaseRefusal::GrantedTo(vote.node),
                2 => LeaseRefusal::UnknownTerm(vote.term),
                _ => LeaseRefusal::Released,
            });
            let report = Arc::make_mut(&mut reply.report);
            (report.eligible, report.why_not) = (true, "\u{1b}[2J\n".repeat(100));
            encoded(&reply)
        }
        Call::AppendEntries => encoded(&match scheduler::below(3) {
            0 => AppendAnswer::HigherVote(vote),
            1 => AppendAnswer::Conflict,
            _ => AppendAnswer::Partial(upto.filter(|_| happens(700))),
        }),
        Call::Vote | Call::PreVote => encoded(&VoteAnswer {
            vote,
            granted: false,
            last: upto,
        }),
        Call::TransferLeader => encoded(&TransferAnswer::VoteChanged {
            expected: vote,
            actual: vote,
        }),
        Call::InstallSnapshot
        | Call::Release
        | Call::Merge
        | Call::CarryOver
        | Call::Jobs
        | Call::Evidence
        | Call::JobList => None,
    }
}

pub(super) fn encoded<T: Record>(message: &T) -> Option<Vec<u8>> {
    encode_message(NEW.max, NEW, message).ok()
}

/// A forged term, given the real one.
pub(super) fn term(known: u64) -> u64 {
    match scheduler::below(8) {
        0 => u64::MAX,
        1 => known.saturating_add(TERM_AHEAD_MAX).saturating_add(1),
        2 => known.saturating_add(between(1, 4) * TERM_STEP),
        3 if happens(500) => known.saturating_add(between(1, TERM_AHEAD_MAX)),
        3 => known.saturating_sub(between(1, 4)),
        4 => 0,
        5 => known.saturating_add(between(1, 4)),
        _ => known,
    }
}

/// A forged log index, given the real one.
pub(super) fn index(known: u64) -> u64 {
    match scheduler::below(4) {
        0 => u64::MAX,
        1 => INDEX_MAX - 1,
        2 => known.saturating_add(between(1, 1000)),
        _ => known,
    }
}
