//! Injects and heals faults.

use super::{Planted, World};
use ha_core::control::controller::{Event, HandoverReason};

pub const FAULTS: [&str; 9] = [
    "crash",
    "crash and restart at once",
    "all others restart at once",
    "pause",
    "cut",
    "cut one way",
    "move",
    "move and cut",
    "move and pause",
];

impl World {
    pub(super) fn mend(&mut self, trace: &mut dyn FnMut(u64, &str)) {
        if !self.cut.is_empty() && self.now >= self.cut_until {
            self.cut.clear();
            self.note("the partition is healed", trace);
        }
        for i in 0..self.nodes.len() {
            if self.nodes[i].running.is_none() && self.now >= self.down_until[i] {
                self.note(&format!("node-{} starts", i + 1), trace);
                self.start(i, trace);
            }
            // A running node that reaches the leader learns the current term.
            let knows = self.nodes[i]
                .running
                .as_ref()
                .is_some_and(|r| r.controller.raft().term == self.election.term);
            if !knows
                && self
                    .election
                    .leader
                    .is_some_and(|l| l != i && self.can_reach(l, i))
            {
                let news = self.news(i);
                self.feed(i, Event::Raft(news), trace);
            }
        }
    }

    fn start(&mut self, i: usize, trace: &mut dyn FnMut(u64, &str)) {
        // Startup removes the VIP entry of a crashed agent.
        self.nodes[i].kernel = None;
        self.nodes[i].start(self.now, self.planted != Planted::NoWaitAfterRestart);
        self.election.heard[i] = self.now;
        let facts = self.state.facts.clone();
        self.feed(i, Event::Applied(facts), trace);
    }

    fn crash(&mut self, i: usize, for_us: u64, trace: &mut dyn FnMut(u64, &str)) {
        self.note(
            &format!("node-{} crashes for {} ms", i + 1, for_us / 1000),
            trace,
        );
        self.nodes[i].running = None;
        self.down_until[i] = self.now + for_us;
        if self.election.leader == Some(i) {
            self.election.leader = None;
        }
    }

    pub(super) fn make_fault(&mut self, trace: &mut dyn FnMut(u64, &str)) {
        if self.now < self.next_fault {
            return;
        }
        self.next_fault = self.now + self.rng.within(300_000, 2_000_000);
        let kind = self.rng.within(0, FAULTS.len() as u64) as usize;
        self.summary.faults[kind] += 1;
        let n = self.nodes.len() as u64;
        let leader = self.election.leader.unwrap_or(0);
        // Faults favour the leader.
        let victim = if self.rng.percent(60) {
            leader
        } else {
            self.rng.within(0, n) as usize
        };
        let length = self.rng.within(50_000, 2_500_000);
        self.note(
            &format!("FAULT {} at node-{}", FAULTS[kind], victim + 1),
            trace,
        );
        match FAULTS[kind] {
            "crash" => self.crash(victim, length, trace),
            "crash and restart at once" => {
                self.crash(victim, 1_000, trace);
                self.cut_off(leader, length, trace);
            }
            // The voters forget their grants, and the leader cannot notice.
            "all others restart at once" => {
                self.cut_off(leader, length, trace);
                for other in (0..self.nodes.len()).filter(|o| *o != leader) {
                    self.crash(other, 1_000, trace);
                }
            }
            "pause" => self.pause(victim, length),
            "cut" => self.cut_off(victim, length, trace),
            "cut one way" => {
                let out = self.rng.percent(50);
                self.cut.extend(
                    (0..self.nodes.len())
                        .filter(|o| *o != victim)
                        .map(|o| if out { (victim, o) } else { (o, victim) }),
                );
                self.cut_until = self.now + length;
            }
            _ => {
                let to = self.nodes[(leader + 1) % self.nodes.len()].id;
                self.feed(
                    leader,
                    Event::MoveLeader {
                        to: Some(to),
                        reason: HandoverReason::Operator("simulation".into()),
                    },
                    trace,
                );
                match FAULTS[kind] {
                    "move and cut" => self.cut_off(leader, length, trace),
                    "move and pause" => self.pause(leader, length),
                    _ => {}
                }
            }
        }
    }

    fn pause(&mut self, i: usize, for_us: u64) {
        let until = self.now + for_us;
        if let Some(r) = &mut self.nodes[i].running {
            r.paused_until = until;
        }
    }

    fn cut_off(&mut self, i: usize, for_us: u64, trace: &mut dyn FnMut(u64, &str)) {
        self.note(
            &format!("node-{} is partitioned for {} ms", i + 1, for_us / 1000),
            trace,
        );
        self.cut.extend(
            (0..self.nodes.len())
                .filter(|o| *o != i)
                .flat_map(|o| [(i, o), (o, i)]),
        );
        self.cut_until = self.now + for_us;
    }
}
