//! The machines with their applications: what is wrong with each, and what a connection finds.

use super::affinity::SEEN_WITHIN;
use super::bounds::Cause;
use super::cuts::LONGEST_FREEZE;
use super::{Setup, Site, now, proxy, waits};
use crate::cluster::disk::DiskFault;
use crate::cluster::planted::Planted;
use crate::cluster::scheduler::{self, world_ms};
use crate::cluster::segment::Port;
use crate::cluster::universe::Universe;
use crate::cluster::world::node_now;
use crate::cluster::{agent, trace};
use ha_core::base::units::millis;
use ha_core::control::warm_up::ListenerRecord;
use ha_core::model::check::{CheckResult, CheckStatus, Probe, Shortage};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

pub(super) const QUICKEST_RESTART: u64 = 700;
/// No application listens on this port.
pub(super) const MISTYPED_PORT: u16 = 455;
/// The longest pause between two SYNs of one connect.
const SYN_PAUSE: u64 = 2000;
/// The machine's uptime when its agent starts.
const BOOTS_IN: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trouble {
    Off,
    Frozen,
    /// The switch port passes nothing, but keeps its carrier.
    Unplugged,
    FullDisk,
    ApplicationStopped,
    /// One service of the application has stopped.
    PortClosed(u16),
    /// An administrator has begun to take the machine out.
    TakenOut,
    /// The operating system has begun a reboot.
    Restarting,
    /// The agent hands over before a clean reboot.
    ShuttingDown,
    /// The machine and its application keep running.
    AgentCrashed,
    /// The application listens but does not read, and its listen queue is full. The machine still
    /// acknowledges packets.
    Stalled,
    /// The application accepts connections, and answers nobody.
    Hung,
    /// The same, and it resets each request.
    ResetsRequests,
    /// The same, and it closes each request politely.
    ClosesRequests,
    /// It answers no new connection, but still those that were open.
    HungForNew,
    /// The machine can open no connection, but accepts them.
    NoSourcePorts,
}

impl Trouble {
    pub const fn is_hang(self) -> bool {
        matches!(
            self,
            Trouble::Hung | Trouble::ResetsRequests | Trouble::ClosesRequests | Trouble::HungForNew
        )
    }

    const fn affects_server(self) -> bool {
        !matches!(
            self,
            Trouble::FullDisk
                | Trouble::ShuttingDown
                | Trouble::AgentCrashed
                | Trouble::NoSourcePorts
        )
    }
}

/// A past or present trouble.
pub(super) struct Episode {
    pub trouble: Trouble,
    pub began_at: u64,
    ended_at: Option<u64>,
}

impl Episode {
    pub fn length(&self) -> u64 {
        self.ended_at.unwrap_or_else(now) - self.began_at
    }
}

#[derive(Default)]
pub(super) struct Machine {
    /// Overlapping events may add the same trouble twice.
    episodes: Vec<Episode>,
    /// How many present troubles will be so short that they must cost no session.
    pub brief_troubles: usize,
    /// When the machine last recovered from a trouble that clients can notice.
    pub recovered_at: Option<u64>,
    /// When the application last opened a port.
    pub restarted_at: Option<u64>,
    /// When each port last opened again, unless the whole application has started since.
    reopened_at: BTreeMap<u16, u64>,
    started_at: u64,
    /// What its agent has saved since the boot.
    pub saved_listeners: Option<ListenerRecord>,
    /// Another node has seen a connect fail since the application last stopped.
    pub was_seen_stopped: bool,
    /// A device's connect has met the present trouble.
    pub has_failed_device: bool,
    pub restarted_without_agent: bool,
    /// When the machine last ran without its agent.
    pub agent_down_at: Option<u64>,
    /// When each such time began.
    pub agent_outages: Vec<u64>,
    /// When its agent last died while it served without quorum.
    pub ended_as_survivor_at: Option<u64>,
    /// When it last owned the VIP as the only voter, and checked the servers, behind a dead port.
    pub cut_off_owner_at: Option<u64>,
    /// When the VIP owner must have noticed the last recovery, and how long that takes a new owner.
    pub up_by: u64,
    pub rises_in: u64,
    /// When it last returned from maintenance or a stall, each of which begins a warm-up.
    pub returned_at: Option<u64>,
    pub booted_at: u64,
    thawed_at: u64,
    ready_at: u64,
}

impl Machine {
    pub fn has(&self, trouble: Trouble) -> bool {
        self.present().any(|e| e.trouble == trouble)
    }

    pub fn has_server_trouble(&self) -> bool {
        self.present().any(|e| e.trouble.affects_server())
    }

    fn present(&self) -> impl Iterator<Item = &Episode> {
        self.episodes.iter().filter(|e| e.ended_at.is_none())
    }

    /// The troubles that had not ended before `since`.
    pub fn troubles_since(&self, since: u64) -> impl Iterator<Item = &Episode> {
        self.episodes
            .iter()
            .filter(move |e| e.ended_at.is_none_or(|at| at >= since))
    }

    /// The whole length of the silences among those troubles.
    pub fn silence_since(&self, since: u64) -> u64 {
        let is_silence = |e: &&Episode| matches!(e.trouble, Trouble::Frozen | Trouble::Unplugged);
        self.troubles_since(since)
            .filter(is_silence)
            .map(Episode::length)
            .sum()
    }

    /// When the server's latest fault began, unless connects have had the time to notice its end.
    pub fn failed_at(&self) -> Option<u64> {
        let faults = self.troubles_since(now() - SYN_PAUSE);
        let faults = faults.filter(|e| {
            e.trouble.affects_server()
                && !matches!(e.trouble, Trouble::TakenOut | Trouble::Restarting)
        });
        faults.map(|e| e.began_at).max()
    }

    pub fn await_checks(&mut self, rises_in: u64) {
        if now() + rises_in > self.up_by {
            self.up_by = now() + rises_in;
            self.rises_in = rises_in;
        }
    }

    /// Whether other nodes can hear its agent.
    pub fn is_heard(&self) -> bool {
        self.is_connected() && !self.has(Trouble::AgentCrashed)
    }

    pub fn is_stalled(&self) -> bool {
        self.has(Trouble::Stalled)
    }

    pub fn has_hung_since(&self, since: u64) -> bool {
        self.troubles_since(since).any(|e| e.trouble.is_hang())
    }

    pub fn is_hung(&self) -> bool {
        self.hang().is_some()
    }

    pub fn hang(&self) -> Option<Trouble> {
        self.present()
            .map(|e| e.trouble)
            .find(|trouble| trouble.is_hang())
    }

    /// Whether a connection that was opened at that time gets no answer.
    pub fn hangs_for(&self, opened_at: u64) -> bool {
        let mut hangs = self.present().filter(|e| e.trouble.is_hang());
        hangs.any(|e| e.trouble != Trouble::HungForNew || opened_at >= e.began_at)
    }

    pub fn is_connected(&self) -> bool {
        !(self.has(Trouble::Off) || self.has(Trouble::Frozen) || self.has(Trouble::Unplugged))
    }

    pub fn listens_on(&self, port: u16) -> bool {
        port != MISTYPED_PORT
            && !self.has(Trouble::ApplicationStopped)
            && !self.has(Trouble::PortClosed(port))
    }

    pub fn accepts(&self, port: u16) -> bool {
        self.is_connected() && self.listens_on(port) && !self.is_stalled()
    }

    /// The application has opened its ports, but cannot serve yet.
    pub fn is_cold(&self) -> bool {
        now() < self.ready_at
    }

    /// A ready application that is in service can be reached.
    pub fn can_serve(&self) -> bool {
        !self.is_cold() && !self.present().any(|e| e.trouble.affects_server())
    }
}

impl Site {
    pub(super) async fn suffer(&self, node: usize, trouble: Trouble, lasts: u64) {
        let backend = &self.setup.config.backends[0];
        let has_more_ports = self.setup.ports().len() > 1;
        // HAProxy's clients sit out one connect timeout, or the retries of a refused connect.
        let is_brief = match trouble {
            Trouble::Frozen => lasts < millis(backend.connect_timeout) - 500,
            Trouble::PortClosed(_) => {
                has_more_ports && lasts < u64::from(backend.retries - 1) * 900
            }
            _ => false,
        };
        self.with(|m| m.machines[node].brief_troubles += usize::from(is_brief));
        self.begin(node, trouble);
        world_ms(lasts).await;
        // An application freezes with its machine, so its start needs time after the freeze.
        let starts = matches!(
            trouble,
            Trouble::ApplicationStopped | Trouble::PortClosed(_)
        );
        let is_held_up =
            |m: &Machine| m.has(Trouble::Frozen) || now() < m.thawed_at + QUICKEST_RESTART;
        while starts && self.with(|m| is_held_up(&m.machines[node])) {
            world_ms(super::TICK).await;
        }
        self.end(node, trouble);
        self.with(|m| m.machines[node].brief_troubles -= usize::from(is_brief));
    }

    pub(super) fn begin(&self, node: usize, trouble: Trouble) {
        trace::note(&format!("FAULT of node-{node}: {trouble:?}"));
        // The fault may end a leader that has changed the voters since the last tick.
        super::judge::read_voters(self);
        let owner = proxy::owner(self);
        let was_heard = self.machine(node, Machine::is_heard);
        let ends_survivor = matches!(trouble, Trouble::Off | Trouble::AgentCrashed)
            && self.universe.running(node).is_some_and(|r| r.is_survivor());
        let episode = Episode {
            trouble,
            began_at: now(),
            ended_at: None,
        };
        self.with(|m| {
            let machine = &mut m.machines[node];
            if !machine.present().any(|e| e.trouble.affects_server()) {
                machine.has_failed_device = false;
            }
            if matches!(
                trouble,
                Trouble::ApplicationStopped | Trouble::PortClosed(_)
            ) {
                machine.was_seen_stopped = false;
            }
            if ends_survivor {
                machine.ended_as_survivor_at = Some(now());
            }
            machine.episodes.push(episode)
        });
        match trouble {
            Trouble::Off => self.universe.lose_power(node),
            Trouble::AgentCrashed => {
                self.universe.kill(node);
                // The warden removes the address at once. The other themes show safety without it.
                self.universe.give_up(node);
            }
            _ => {}
        }
        self.apply(node);
        if was_heard && !self.machine(node, Machine::is_heard) {
            waits::on_agent_lost(self, node, owner);
        }
    }

    pub(super) fn end(&self, node: usize, trouble: Trouble) {
        trace::note(&format!("REPAIR of node-{node}: {trouble:?}"));
        // A profile without a warm-up is for an application that serves once its ports are open.
        let cold_for = self.setup.warmup(0) * self.between(5, 70) / 100;
        let boots = self.with(|m| {
            let machine = &mut m.machines[node];
            let mut present = machine.episodes.iter_mut().filter(|e| e.ended_at.is_none());
            let episode = present.find(|e| e.trouble == trouble);
            episode.expect("the trouble has begun").ended_at = Some(now());
            match trouble {
                Trouble::FullDisk
                | Trouble::ShuttingDown
                | Trouble::AgentCrashed
                | Trouble::NoSourcePorts => return false,
                Trouble::TakenOut | Trouble::Stalled => machine.returned_at = Some(now()),
                // An overlapping event keeps the port closed.
                Trouble::ApplicationStopped | Trouble::PortClosed(_) if machine.has(trouble) => {}
                // A service that no check covers needs no warm-up.
                Trouble::PortClosed(port)
                    if self.setup.checked_ports().all(|checked| checked != port) => {}
                Trouble::ApplicationStopped | Trouble::PortClosed(_) => {
                    (machine.restarted_at, machine.ready_at) = (Some(now()), now() + cold_for);
                    if let Trouble::PortClosed(port) = trouble {
                        machine.reopened_at.insert(port, now());
                    } else {
                        machine.reopened_at.clear();
                        machine.started_at = now();
                    }
                    machine.restarted_without_agent =
                        machine.agent_down_at >= Some(now() - SEEN_WITHIN);
                }
                Trouble::Off => {
                    machine.booted_at = now();
                    machine.saved_listeners = None;
                }
                Trouble::Frozen => machine.thawed_at = now(),
                Trouble::Unplugged
                | Trouble::Restarting
                | Trouble::Hung
                | Trouble::ResetsRequests
                | Trouble::ClosesRequests
                | Trouble::HungForNew => {}
            }
            // One freeze is too short for the checks to mark the server down.
            let silence = machine.silence_since(now().saturating_sub(self.setup.time_to_fall()));
            if trouble == Trouble::Frozen && silence <= LONGEST_FREEZE {
                machine.await_checks(SYN_PAUSE);
            } else {
                machine.await_checks(self.setup.bound(Cause::Recovery));
            }
            machine.recovered_at = Some(now());
            trouble == Trouble::Off && !machine.has(Trouble::Off)
        });
        if boots {
            scheduler::set_uptime(node, BOOTS_IN);
        }
        let may_run = self.machine(node, |m| {
            !m.has(Trouble::Off) && !m.has(Trouble::AgentCrashed)
        });
        if may_run && matches!(trouble, Trouble::Off | Trouble::AgentCrashed) {
            agent::start(&self.universe, node, false);
        }
        self.apply(node);
    }

    /// Makes the scheduler, the disk and the network follow a machine's troubles.
    fn apply(&self, node: usize) {
        match self.with(|m| m.machines[node].has(Trouble::Frozen)) {
            true => scheduler::pause(node, true),
            false => scheduler::resume(node),
        }
        self.universe.with(|s| {
            let machine = &s.site.machines[node];
            let is_full = machine.has(Trouble::FullDisk);
            s.nodes[node]
                .disk
                .set_fault(is_full.then_some(DiskFault::Full));
            match machine.is_connected() {
                true => s.segment.ports.remove(&node),
                false => s.segment.ports.insert(node, Port::Dead),
            };
            let pairs = self.nodes().flat_map(|a| self.nodes().map(move |b| (a, b)));
            s.network.cut = pairs
                .filter(|&(a, b)| a != b && !s.segment.connects(a, b))
                .collect();
        });
    }

    /// Sends SYNs at TCP's intervals. Returns whether the port accepts, or `None` after a timeout.
    /// Without a port, the machine only has to answer.
    pub(super) async fn connect(
        &self,
        from: usize,
        to: usize,
        port: Option<u16>,
        within: Duration,
    ) -> Option<bool> {
        let (deadline, mut pause) = (now() + millis(within), 1000);
        world_ms(1).await;
        while now() < deadline {
            let listens = self.with(|m| port.is_none_or(|port| m.machines[to].listens_on(port)));
            let is_dropped = if listens {
                port.is_some() && self.machine(to, Machine::is_stalled)
            } else {
                self.setup.has_firewall
            };
            if self.reaches(from, to) && !is_dropped {
                self.with(|m| m.machines[to].was_seen_stopped |= !listens && from != to);
                return Some(listens);
            }
            world_ms(pause.min(deadline - now())).await;
            pause *= 2;
        }
        self.with(|m| m.machines[to].was_seen_stopped |= from != to);
        None
    }

    pub(super) fn reaches(&self, from: usize, to: usize) -> bool {
        from == to || self.universe.with(|s| s.segment.connects(from, to))
    }
}

/// Runs a health check. Every part of a shipped profile's check must pass.
pub async fn probe(
    universe: Arc<Universe>,
    setup: Arc<Setup>,
    from: usize,
    probe: Probe,
) -> CheckResult {
    let to = universe
        .node_with(probe.address)
        .expect("servers are nodes");
    let site = Site { universe, setup };
    if site.machine(from, |m| m.has(Trouble::NoSourcePorts)) {
        world_ms(1).await;
        return match site.universe.planted {
            Planted::ShortageFailsChecks => CheckResult::refused(),
            _ => CheckResult::of(CheckStatus::NoSocket),
        };
    }
    let began = node_now();
    for part in probe.kind.leaves() {
        let port = part
            .connects()
            .map(|connect| connect.port().unwrap_or(probe.port));
        let mut result = match site
            .connect(from, to, part.port().or(port), probe.within)
            .await
        {
            Some(true) => continue,
            Some(false) => CheckResult::refused(),
            None => CheckResult::timed_out(),
        };
        if *part != probe.kind {
            let text = format!("{part}: {}", result.in_words());
            result = result.with_text(&text);
        }
        return result.after(node_now() - began);
    }
    CheckResult::connected().after(node_now() - began)
}

/// What a machine lacks for a new connection.
pub fn shortage(universe: &Universe, node: usize) -> Option<Shortage> {
    universe.site.as_ref()?;
    let lacks_ports = universe.with(|s| s.site.machines[node].has(Trouble::NoSourcePorts));
    (lacks_ports && universe.planted != Planted::ShortageFailsChecks)
        .then_some(Shortage::PortsOrBuffers)
}

/// The checked ports that are open on a machine.
pub fn listeners(universe: &Universe, node: usize) -> Option<Vec<SocketAddr>> {
    let setup = universe.site.as_ref()?;
    let forwarded = setup.ports().into_iter().map(|(port, _)| port);
    let ports = setup.checked_ports().chain(forwarded);
    let open = ports.filter(|port| universe.with(|s| s.site.machines[node].listens_on(*port)));
    Some(
        open.map(|port| (universe.address_of(node), port).into())
            .collect(),
    )
}

/// The time at which a port opened identifies its listener.
pub fn identify_listeners(universe: &Universe, node: usize) -> Option<ListenerRecord> {
    let open = listeners(universe, node)?;
    universe.with(|s| {
        let machine = &s.site.machines[node];
        let opened_at = |port| {
            *machine
                .reopened_at
                .get(&port)
                .unwrap_or(&machine.started_at)
        };
        Some(ListenerRecord {
            at: node_now(),
            listeners: open.iter().map(|at| (*at, opened_at(at.port()))).collect(),
        })
    })
}

pub fn saved_listeners(universe: &Universe, node: usize) -> Option<ListenerRecord> {
    universe.with(|s| s.site.machines.get(node)?.saved_listeners.clone())
}

pub fn save_listeners(universe: &Universe, node: usize, record: ListenerRecord) {
    universe.with(|s| {
        let machine = &mut s.site.machines[node];
        if !machine.has(Trouble::FullDisk) && universe.planted != Planted::ForgetsListeners {
            machine.saved_listeners = Some(record);
        }
    });
}
