//! Lease messages in flight, which may be delayed, lost or buffered for a paused node.

use super::{Planted, World};
use crate::controllers::node::FAILOVER_TIMEOUT;
use ha_core::base::id::NodeId;
use ha_core::base::time::Instant;
use ha_core::control::controller::Event;
use ha_core::control::lease::{Lease, LeaseRefusal, VoterGrant};
use std::collections::BTreeSet;

pub(super) enum Message {
    Lease(Lease),
    LeaseAnswer(Lease, Result<(), LeaseRefusal>),
    Release(Lease),
    ReleaseAnswer(Lease),
}

pub(super) struct Packet {
    pub(super) at: u64,
    from: usize,
    to: usize,
    message: Message,
}

impl World {
    pub(super) fn send_all(
        &mut self,
        from: usize,
        to: &BTreeSet<NodeId>,
        message: impl Fn() -> Message,
    ) {
        let targets: Vec<usize> = self
            .nodes
            .iter()
            .enumerate()
            .filter(|(_, n)| to.contains(&n.id))
            .map(|(i, _)| i)
            .collect();
        for target in targets {
            self.send(from, target, message());
        }
    }

    fn send(&mut self, from: usize, to: usize, message: Message) {
        if self.cut.contains(&(from, to)) || (!self.is_reliable && self.rng.percent(1)) {
            return;
        }
        // Some messages are very late, to show that a lease must not count from their arrival.
        let delay = if !self.is_reliable && self.rng.percent(3) {
            self.rng.within(20_000, 400_000)
        } else {
            self.rng.within(200, 5_000)
        };
        self.put(Packet {
            at: self.now + delay,
            from,
            to,
            message,
        });
    }

    /// Queues a message after those with the same arrival time.
    fn put(&mut self, packet: Packet) {
        let place = self.in_flight.partition_point(|other| other.at > packet.at);
        self.in_flight.insert(place, packet);
    }

    pub(super) fn deliver(&mut self, trace: &mut dyn FnMut(u64, &str)) {
        while let Some(packet) = self.in_flight.pop_if(|packet| packet.at <= self.now) {
            let Some(running) = &self.nodes[packet.to].running else {
                continue;
            };
            if running.paused_until > self.now {
                // The kernel buffers messages for a paused agent.
                let at = running.paused_until + 1;
                self.put(Packet { at, ..packet });
                continue;
            }
            self.receive(packet.from, packet.to, packet.message, trace);
        }
    }

    fn receive(
        &mut self,
        from: usize,
        to: usize,
        message: Message,
        trace: &mut dyn FnMut(u64, &str),
    ) {
        let (sender, local) = (self.nodes[from].id, self.nodes[to].local(self.now));
        let planted = self.planted;
        let Some(running) = &mut self.nodes[to].running else {
            return;
        };
        match message {
            Message::Lease(lease) => {
                if planted == Planted::GrantsToTwo {
                    running.grant = VoterGrant::starting(Instant::ZERO, FAILOVER_TIMEOUT, 0);
                }
                running.grant.note_term(lease.term); // A leader's entries come before its lease.
                let result = running.grant.on_lease(local, sender, lease);
                if result.is_ok() {
                    self.feed(to, Event::LeaseGranted { to: sender }, trace);
                }
                self.send(to, from, Message::LeaseAnswer(lease, result));
            }
            Message::LeaseAnswer(mut lease, result) => {
                if planted == Planted::CountedFromArrival {
                    lease.sent = local;
                }
                self.feed(to, self.answered(from, lease, result), trace);
            }
            Message::Release(release) => {
                running.grant.on_release(sender, release);
                self.send(to, from, Message::ReleaseAnswer(release));
            }
            Message::ReleaseAnswer(release) => self.feed(
                to,
                Event::ReleaseAnswered {
                    from: sender,
                    release,
                },
                trace,
            ),
        }
    }
}
