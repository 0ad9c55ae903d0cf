//! Ideal leader election, with the product's vote guard.

use super::World;
use ha_core::control::controller::{Event, RaftRole, RaftStatus};
use ha_core::control::lease::{Ballot, VoteDecision};

pub(super) const ELECTION_US: (u64, u64) = (150_000, 300_000);

/// One leader per term. Entries commit at once while a majority is reachable.
pub(super) struct Election {
    pub(super) term: u64,
    pub(super) leader: Option<usize>,
    /// When each node last received a heartbeat.
    pub(super) heard: Vec<u64>,
    pub(super) timeout: Vec<u64>,
}

impl World {
    pub(super) fn can_reach(&self, a: usize, b: usize) -> bool {
        a == b
            || (!self.cut.contains(&(a, b))
                && !self.cut.contains(&(b, a))
                && self.nodes[a].is_awake(self.now)
                && self.nodes[b].is_awake(self.now))
    }

    /// Delivers a heartbeat to every node that the leader reaches.
    pub(super) fn hear(&mut self) {
        let Some(leader) = self.election.leader else {
            return;
        };
        for i in 0..self.nodes.len() {
            if self.can_reach(leader, i) {
                self.election.heard[i] = self.now;
            }
        }
    }

    /// Starts an election on each node whose timeout has elapsed.
    pub(super) fn elect(&mut self, trace: &mut dyn FnMut(u64, &str)) {
        for i in 0..self.nodes.len() {
            if self.nodes[i].is_awake(self.now) && self.gives_up(i) <= self.now {
                self.election.timeout[i] = self.rng.within(ELECTION_US.0, ELECTION_US.1);
                self.election.heard[i] = self.now;
                self.try_to_lead(i, trace);
            }
        }
    }

    /// A node's election deadline.
    pub(super) fn gives_up(&self, i: usize) -> u64 {
        self.election.heard[i] + self.election.timeout[i]
    }

    /// Holds a pre-vote and a vote, guarded on both sides. An unreachable old leader is not told.
    pub(super) fn try_to_lead(&mut self, i: usize, trace: &mut dyn FnMut(u64, &str)) {
        let term = self.election.term + 1;
        for ballot in [Ballot::PreVote, Ballot::Vote] {
            let votes = self.ballot(i, term, ballot);
            if votes * 2 <= self.nodes.len() {
                return self.note(
                    &format!("node-{} is not elected: {votes} in the {ballot:?}", i + 1),
                    trace,
                );
            }
        }
        self.summary.elections += 1;
        self.election.term = term;
        self.election.leader = Some(i);
        self.note(&format!("node-{} leads term {term}", i + 1), trace);
        for v in 0..self.nodes.len() {
            // An unreachable node keeps its old view.
            if self.can_reach(i, v) && self.nodes[v].running.is_some() {
                self.nodes[v].durable_term = term;
                let news = self.news(v);
                self.feed(v, Event::Raft(news), trace);
            }
        }
    }

    /// How many nodes vote for `i`, itself included.
    fn ballot(&mut self, i: usize, term: u64, ballot: Ballot) -> usize {
        let (me, local) = (self.nodes[i].id, self.nodes[i].local(self.now));
        let allowed = self.nodes[i]
            .running
            .as_mut()
            .is_some_and(|r| r.grant.vote_out(local, me, term, ballot) == VoteDecision::Pass);
        if !allowed || !self.nodes[i].is_awake(self.now) {
            return 0;
        }
        let mut votes = 1;
        for v in 0..self.nodes.len() {
            let local = self.nodes[v].local(self.now);
            if v == i || !self.can_reach(i, v) {
                continue;
            }
            let Some(r) = &mut self.nodes[v].running else {
                continue;
            };
            if r.grant.vote_in(local, me, term, ballot) == VoteDecision::Pass {
                votes += 1;
                if ballot == Ballot::Vote {
                    r.grant.vote_answered(term);
                }
            }
        }
        votes
    }

    pub(super) fn news(&self, i: usize) -> RaftStatus {
        let leads = self.election.leader == Some(i);
        RaftStatus {
            role: if leads {
                RaftRole::Leader
            } else {
                RaftRole::Follower
            },
            term: self.election.term,
            leader: self.election.leader.map(|l| self.nodes[l].id),
            voters: vec![self.nodes.iter().map(|n| n.id).collect()],
            applied_term: self.election.term,
            ..RaftStatus::default()
        }
    }
}
