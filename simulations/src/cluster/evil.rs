//! A compromised member that sends arbitrary peer messages, sometimes in floods.
//!
//! It is the last node and a witness. The product's code on it still answers requests, with some
//! replies forged, but its own requests are dropped.
//!
//! Attacks that no check can prevent (`docs/reference/limits.md`) are left out: granting two leases, voting
//! twice, acknowledging unwritten entries, and writing the log as an accepted leader. The member
//! does claim leadership, which takes the VIP down.

use super::forgery::{encoded, index, set, term};
use super::network::{self, Sender};
use super::plan::Theme;
use super::scheduler::{self, WORLD, between, draw, happens};
use super::trace;
use super::universe::{Running, Universe};
use super::upgrade::NEW;
use ha_core::base::id::NodeId;
use ha_core::base::time::Instant;
use ha_core::base::version::RecordVersion;
use ha_core::control::lease::Lease;
use ha_format::entry::{Entry, Payload};
use ha_format::peer::{Append, Snapshot, Transfer, VoteRequest};
use ha_format::snapshot::Header;
use ha_format::vote::{LogId, Vote};
use ha_node::environment::{Call, CallTarget};
use std::sync::Arc;

const FLOOD: u64 = 200;

/// The kind of attack, which changes every 0.5 to 3 s.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attack {
    /// Sends nothing, so that the cluster recovers.
    Silent,
    /// Releases its own lease and those of others.
    Releases,
    /// Requests votes out of turn and for distant terms.
    Votes,
    /// Sends invalid messages.
    Nonsense,
    /// Claims leadership and requests lease grants.
    Claims,
}

const ATTACKS: [Attack; 6] = [
    Attack::Silent,
    Attack::Releases,
    Attack::Releases,
    Attack::Votes,
    Attack::Nonsense,
    Attack::Claims,
];

/// Starts the attacker. Theme `evil` only.
pub fn start(universe: &Arc<Universe>) {
    let node = universe.size();
    if universe.theme != Theme::Evil || node < 3 {
        return;
    }
    let (universe, id) = (universe.clone(), universe.id_of(node));
    set(&universe, Some(id));
    scheduler::spawn_on(WORLD, async move {
        while !universe.is_calm() && universe.id_of(node) == id {
            let attack = ATTACKS[scheduler::below(ATTACKS.len() as u64) as usize];
            trace::note(&format!("node-{node} attacks: {attack:?}"));
            let until = scheduler::world_now() + between(500, 3000) * 1_000_000;
            while scheduler::world_now() < until && !universe.is_calm() {
                let often = if attack == Attack::Releases { 150 } else { 20 };
                let many = if happens(often) { FLOOD } else { 1 };
                let alive = universe.with(|s| s.nodes[node].powered) && universe.id_of(node) == id;
                for _ in 0..if alive { many } else { 0 } {
                    send_forged(&universe, Sender { node, id }, attack);
                }
                scheduler::world_ms(between(2, 60)).await;
            }
        }
        set(&universe, None);
        trace::note(&format!("node-{node} stopped attacking"));
    });
}

fn send_forged(universe: &Arc<Universe>, me: Sender, attack: Attack) {
    // Releases also go to its own node, whose lease grant obstructs it.
    let others = universe.size() as u64 - u64::from(attack != Attack::Releases);
    let to = 1 + scheduler::below(others) as usize;
    let Some(target) = universe.running(to) else {
        return;
    };
    // A removed member cannot connect.
    if !target.consensus.facts().members.contains_key(&me.id) {
        return;
    }
    let Some((call, body)) = message(attack, me.id, &target) else {
        return;
    };
    let to = CallTarget {
        node: universe.id_of(to),
        at: universe.listen_of(to).to_string(),
    };
    universe.with(|s| s.counts.add("forged messages"));
    network::say(universe.clone(), me, to, call, body);
}

fn instant() -> Instant {
    Instant(match scheduler::below(3) {
        0 => u64::MAX,
        1 => draw(),
        _ => scheduler::clock_of(1 + scheduler::below(3) as usize),
    })
}

fn message(attack: Attack, me: NodeId, target: &Running) -> Option<(Call, Vec<u8>)> {
    let known = target.consensus.raft_status().term;
    let last = target.consensus.read().applied_index;
    let own = |term, committed| Vote {
        term,
        node: me,
        committed,
    };
    match attack {
        Attack::Silent => None,
        Attack::Releases => {
            let lease = Lease {
                term: if happens(700) { known } else { term(known) },
                sent: instant(),
            };
            let call = if happens(850) {
                Call::Release
            } else {
                Call::Lease
            };
            Some((call, encoded(&lease)?))
        }
        Attack::Votes => {
            let transfer = happens(500);
            let request = VoteRequest {
                vote: own(term(known), happens(200)),
                last: happens(800).then(|| LogId {
                    term: term(known),
                    index: index(last),
                }),
                transfer,
            };
            let call = if happens(300) {
                Call::PreVote
            } else {
                Call::Vote
            };
            Some((call, encoded(&request)?))
        }
        Attack::Claims => Some(claim(me, known)?),
        Attack::Nonsense => nonsense(me, target, known, last),
    }
}

/// Claims leadership without entries. The VIP has no owner while the others follow it.
fn claim(me: NodeId, known: u64) -> Option<(Call, Vec<u8>)> {
    let vote = Vote {
        term: known + scheduler::below(3),
        node: me,
        committed: happens(900),
    };
    let lease = Lease {
        term: vote.term,
        sent: instant(),
    };
    Some(match scheduler::below(4) {
        0 => (Call::Lease, encoded(&lease)?),
        1 => (Call::Release, encoded(&lease)?),
        2 => {
            let to = NodeId::from_random(u128::from(draw()));
            let (from, last) = (vote, None);
            (Call::TransferLeader, encoded(&Transfer { from, to, last })?)
        }
        _ => {
            let heartbeat = Append {
                vote,
                previous: None,
                // Beyond every log, so that it is never stored.
                committed: happens(300).then(|| LogId {
                    term: scheduler::below(4),
                    index: 1 << between(20, 60),
                }),
                entries: Vec::new(),
            };
            (Call::AppendEntries, encoded(&heartbeat)?)
        }
    })
}

/// A message that must be refused from any sender: a past or distant term, another node's vote, a
/// gap, an unknown version, or random bytes.
fn nonsense(me: NodeId, target: &Running, known: u64, last: u64) -> Option<(Call, Vec<u8>)> {
    // A node does halt for an unknown version from its accepted leader.
    let settled = target
        .consensus
        .raft_status()
        .leader
        .is_some_and(|leader| leader != me);
    let past = Vote {
        term: known.saturating_sub(between(1, 4)),
        node: me,
        committed: true,
    };
    if past.term == known {
        return None;
    }
    let far = Vote {
        term: u64::MAX,
        ..past
    };
    let other = Vote {
        term: known + scheduler::below(3),
        node: target.consensus.granted_to().filter(|id| *id != me)?,
        committed: true,
    };
    let (vote, is_refused) = match scheduler::below(4) {
        0 => (far, true),
        1 => (other, true),
        2 => (past, true),
        _ => (
            Vote {
                term: known + 1,
                ..past
            },
            false,
        ),
    };
    let previous = happens(700).then(|| LogId {
        term: past.term,
        index: index(last),
    });
    let first = previous.map_or(0, |p| p.index.saturating_add(1));
    let entry = |version, index| Entry {
        version,
        id: LogId {
            term: vote.term,
            index,
        },
        payload: Payload::Blank,
    };
    let call = [
        Call::AppendEntries,
        Call::InstallSnapshot,
        Call::TransferLeader,
        Call::Vote,
        Call::Lease,
        Call::Release,
        Call::PreVote,
    ][scheduler::below(7) as usize];
    if happens(150) {
        let noise = (0..scheduler::below(200)).map(|_| draw() as u8).collect();
        return Some((call, noise));
    }
    let body = match call {
        Call::AppendEntries => {
            let entries = if is_refused {
                // An unknown version in a refused message must not halt the node.
                let version = if happens(500) || !settled {
                    NEW.max
                } else {
                    RecordVersion(99)
                };
                vec![
                    entry(version, first),
                    entry(NEW.max, first.saturating_add(1)),
                ]
            } else {
                // A gap.
                vec![entry(NEW.max, first.saturating_add(between(1, 9)))]
            };
            encoded(&Append {
                vote,
                previous,
                committed: previous,
                entries,
            })?
        }
        Call::InstallSnapshot => {
            let vote = if is_refused { vote } else { far };
            let header = Header {
                last: previous,
                ..Header::default()
            };
            let state = (0..scheduler::below(4000)).map(|_| draw() as u8).collect();
            encoded(&Snapshot {
                vote,
                header,
                state,
            })?
        }
        Call::TransferLeader => encoded(&Transfer {
            from: vote,
            to: target.consensus.me(),
            last: previous,
        })?,
        Call::Vote | Call::PreVote => encoded(&VoteRequest {
            vote,
            last: previous,
            transfer: true,
        })?,
        Call::Lease
        | Call::Release
        | Call::Merge
        | Call::CarryOver
        | Call::Jobs
        | Call::Evidence
        | Call::JobList => encoded(&Lease {
            term: vote.term,
            sent: instant(),
        })?,
    };
    // Sometimes truncated.
    let keep = if happens(100) {
        scheduler::below(body.len() as u64) as usize
    } else {
        body.len()
    };
    Some((call, body[..keep].to_vec()))
}
