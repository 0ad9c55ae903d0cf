//! The simulated world: an unreliable network, an ideal log and random faults.

mod election;
mod faults;
mod network;
#[cfg(test)]
mod vip_probe;

pub use faults::FAULTS;

use super::Summary;
use super::invariant::OneOwner;
use super::node::{FAILOVER_TIMEOUT, Node};
use super::rng::Rng;
use election::{ELECTION_US, Election};
use ha_core::base::hash::mix;
use ha_core::base::id::NodeId;
use ha_core::base::time::Timestamp;
use ha_core::base::version::CURRENT;
use ha_core::control::controller::{Action, Event, NodeReport};
use ha_core::control::lease::{Lease, LeaseRefusal};
use ha_core::model::check::CheckKind;
use ha_core::model::{Member, Role};
use ha_core::state::ClusterState;
use ha_core::state::command::{Command, StampedCommand};
use network::{Message, Packet};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

/// A deliberate bug that tests the invariant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Planted {
    #[default]
    Nothing,
    /// A restarted voter does not wait out its earlier lease grant.
    NoWaitAfterRestart,
    /// A voter grants every lease request.
    GrantsToTwo,
    /// The lease is longer than its grant.
    LeaseTooLong,
    /// Validity is counted from the arrival of the answer.
    CountedFromArrival,
}

impl Planted {
    pub const ALL: [(&'static str, Planted); 4] = [
        ("no-wait-after-restart", Planted::NoWaitAfterRestart),
        ("promises-to-two", Planted::GrantsToTwo),
        ("lease-too-long", Planted::LeaseTooLong),
        ("counted-from-arrival", Planted::CountedFromArrival),
    ];
}

/// The period without faults at the end of a run.
const CALM_US: u64 = 6_000_000;

pub struct World {
    rng: Rng,
    now: u64,
    nodes: Vec<Node>,
    state: ClusterState,
    election: Election,
    /// Messages in flight, with the next to arrive last.
    in_flight: Vec<Packet>,
    cut: BTreeSet<(usize, usize)>,
    cut_until: u64,
    /// No message is lost or very late.
    is_reliable: bool,
    /// What each node sends with its lease replies.
    reports: Vec<Arc<NodeReport>>,
    down_until: Vec<u64>,
    planted: Planted,
    watch: OneOwner,
    summary: Summary,
    next_fault: u64,
    held_us: u64,
    total_us: u64,
}

impl World {
    /// A cluster that has formed.
    pub fn new(seed: u64, nodes: u8, planted: Planted) -> Self {
        let mut rng = Rng::new(seed);
        let lease = if planted == Planted::LeaseTooLong {
            FAILOVER_TIMEOUT * 3 / 2
        } else {
            FAILOVER_TIMEOUT * 4 / 5
        };
        let mut state = ClusterState::default();
        let make = |i: u8| Node {
            id: NodeId::from_random(u128::from(i)),
            rate: 1_000_000,
            running: None,
            kernel: None,
            durable_term: 0,
            lease,
            wake: 0,
        };
        let mut all: Vec<Node> = (1..=nodes).map(make).collect();
        for (i, node) in all.iter_mut().enumerate() {
            let ip = IpAddr::from([10, 0, 0, i as u8 + 1]);
            let member = Member {
                id: node.id,
                name: format!("node-{}", i + 1),
                listen: (ip, 7400).into(),
                address: ip,
                role: Role::Server,
                version: String::new(),
                record_versions: CURRENT,
                checks: CheckKind::known_set(),
            };
            // Cannot be refused, because names and addresses are unique.
            let _ = state.apply(&StampedCommand {
                at: Timestamp(1),
                by: String::new(),
                command: Command::AddMember(member),
                request: None,
            });
            node.rate = rng.within(995_000, 1_005_000); // Half a percent of drift, either connection.
            node.start(0, false);
        }
        std::sync::Arc::make_mut(&mut state.facts).active_version = CURRENT.max;
        let n = all.len();
        let timeout = (0..n)
            .map(|_| rng.within(ELECTION_US.0, ELECTION_US.1))
            .collect();
        World {
            rng,
            now: 1_000_000,
            nodes: all,
            state,
            election: Election {
                term: 0,
                leader: None,
                heard: vec![0; n],
                timeout,
            },
            in_flight: Vec::new(),
            cut: BTreeSet::new(),
            cut_until: 0,
            is_reliable: false,
            reports: vec![HEALTHY.clone(); n],
            down_until: vec![0; n],
            planted,
            watch: OneOwner::default(),
            summary: Summary::default(),
            next_fault: 3_000_000,
            held_us: 0,
            total_us: 0,
        }
    }

    pub fn run(mut self, seconds: u64, trace: &mut dyn FnMut(u64, &str)) -> Summary {
        let end = self.now + seconds * 1_000_000;
        let facts = self.state.facts.clone();
        for i in 0..self.nodes.len() {
            self.feed(i, Event::Applied(facts.clone()), trace);
        }
        self.run_until(end, end - CALM_US, trace);
        (self.summary.total_ms, self.summary.held_ms) = (self.total_us / 1000, self.held_us / 1000);
        if self.summary.violation.is_none()
            && !self.nodes.iter().any(|n| n.answers(self.now).is_some())
        {
            self.violate(
                "the VIP has no owner after the last fault".to_owned(),
                trace,
            );
        }
        self.summary.changes = self.watch.changes;
        self.summary
    }

    /// Advances to `end`, with random faults until `faults_end`.
    fn run_until(&mut self, end: u64, faults_end: u64, trace: &mut dyn FnMut(u64, &str)) {
        while self.now < end && self.summary.violation.is_none() {
            let next = self.next_change(faults_end).min(end);
            let (passed, answering) = (
                next - self.now,
                self.nodes
                    .iter()
                    .filter(|n| n.answers(self.now).is_some())
                    .count(),
            );
            self.total_us += passed;
            self.held_us += if answering == 1 { passed } else { 0 };
            self.now = next;
            self.hear();
            if self.now < faults_end {
                self.make_fault(trace);
            }
            self.mend(trace);
            self.deliver(trace);
            self.elect(trace);
            for i in 0..self.nodes.len() {
                if self.nodes[i].is_due(self.now) {
                    self.feed(i, Event::Tick, trace);
                }
            }
            self.look(trace);
        }
    }

    /// The event for node `i`'s reply to a lease.
    fn answered(&self, i: usize, lease: Lease, result: Result<(), LeaseRefusal>) -> Event {
        Event::LeaseAnswered {
            from: self.nodes[i].id,
            lease,
            result,
            report: self.reports[i].clone(),
        }
    }

    /// The time of the next event.
    fn next_change(&self, faults_end: u64) -> u64 {
        let in_flight = self.in_flight.last().map(|packet| packet.at);
        let fault = (self.next_fault < faults_end).then_some(self.next_fault);
        let healed = (!self.cut.is_empty()).then_some(self.cut_until);
        let of_nodes = self.nodes.iter().enumerate().map(|(i, n)| {
            n.next_change(self.now, self.gives_up(i))
                .unwrap_or(self.down_until[i])
        });
        of_nodes
            .chain(in_flight)
            .chain(fault)
            .chain(healed)
            .min()
            .map_or(u64::MAX, |at| at.max(self.now + 1))
    }

    fn look(&mut self, trace: &mut dyn FnMut(u64, &str)) {
        let now = self.now;
        if let Err(what) = self.watch.look(
            self.nodes
                .iter()
                .filter_map(|n| Some((n.id, n.answers(now)?))),
        ) {
            self.violate(what, trace);
        }
    }

    fn violate(&mut self, what: String, trace: &mut dyn FnMut(u64, &str)) {
        self.note(&format!("VIOLATION {what}"), trace);
        self.summary.violation = Some(format!("{} ms: {what}", self.now / 1000));
    }

    fn note(&mut self, what: &str, trace: &mut dyn FnMut(u64, &str)) {
        for b in self.now.to_le_bytes().iter().chain(what.as_bytes()) {
            self.summary.trace = mix(self.summary.trace ^ u64::from(*b));
        }
        trace(self.now, what);
    }

    fn feed(&mut self, i: usize, event: Event, trace: &mut dyn FnMut(u64, &str)) {
        let actions = self.nodes[i].feed(self.now, event);
        for action in actions {
            self.act(i, action, trace);
        }
    }

    fn act(&mut self, i: usize, action: Action, trace: &mut dyn FnMut(u64, &str)) {
        let local = self.nodes[i].local(self.now);
        match action {
            Action::SendLease { lease, to } => {
                let me = self.nodes[i].id;
                let own = self.nodes[i].running.as_mut().map(|r| {
                    r.grant.note_term(lease.term);
                    r.grant.on_lease(local, me, lease)
                });
                if own == Some(Ok(())) {
                    self.send_all(i, &to, || Message::Lease(lease));
                    self.feed(i, self.answered(i, lease, Ok(())), trace);
                }
            }
            Action::Ping { ping, to } => self.send_all(i, &to, || Message::Lease(ping)),
            Action::SendRelease { release, to } => {
                let me = self.nodes[i].id;
                if let Some(r) = &mut self.nodes[i].running {
                    r.grant.on_release(me, release);
                }
                self.send_all(i, &to, || Message::Release(release));
            }
            Action::Hold { epoch, until } => {
                let left = self.nodes[i].global(until.saturating_since(local));
                let until = self.now + left;
                if self.nodes[i].answers(self.now).is_none() {
                    self.note(
                        &format!("node-{} owns the VIP, epoch {epoch}", i + 1),
                        trace,
                    );
                }
                self.nodes[i].kernel = Some((until, epoch));
            }
            Action::Drop { why, number, .. } => {
                self.note(&format!("node-{} released the VIP: {why:?}", i + 1), trace);
                self.nodes[i].kernel = None;
                self.feed(i, Event::Dropped { number }, trace);
            }
            Action::Campaign => {
                self.summary.campaigns += 1;
                self.try_to_lead(i, trace);
            }
            Action::Transfer { to } => {
                self.note(&format!("node-{} asks {to} to lead", i + 1), trace);
                if let Some(target) = self.nodes.iter().position(|n| n.id == to)
                    && self.can_reach(i, target)
                {
                    self.try_to_lead(target, trace);
                }
            }
            _ => {}
        }
    }
}

/// The report of a healthy node, shared by all.
static HEALTHY: LazyLock<Arc<NodeReport>> = LazyLock::new(|| {
    Arc::new(NodeReport {
        eligible: true,
        ..NodeReport::default()
    })
});
