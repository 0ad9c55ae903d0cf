//! Executes the engine's decisions, feeds the TCP stack and sends the announcements.

mod carry_over;
mod handover;
mod next_hops;
mod refusals;

use crate::clients::{Clients, Datagram};
use crate::counters::count_drop;
use crate::egress::Egress;
use crate::engine::passing::PassedTable;
use crate::engine::{Action, Engine, Frame, Mode, Setup, is_stale, without_priority_tag};
use crate::link::Sink;
use crate::sync::Alarm;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_os::boot_now;
use ha_vip::announce::AnnounceSchedule;
use ha_vip::conflict::ConflictTracker;
use ha_vip::frames::{self, AddressClaim};
use ha_vip::handover::SynForwarder;
use ha_vip::{VipEvent, VipSettings};
use ha_vip_packet_tcp::{Hop, Stack, Wire as _};
use refusals::Refusals;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::mpsc::Sender;

pub(crate) struct Plane {
    pub(crate) settings: VipSettings,
    pub(crate) egress: Arc<Egress>,
    pub(crate) clients: Clients,
    pub(crate) stack: Stack,
    pub(crate) refusals: Refusals,
    pub(crate) conflicts: Mutex<ConflictTracker>,
    /// Wakes the `ha-adapters` thread.
    pub(crate) monitor: Alarm,
    /// Only its holder feeds and polls the stack. It may be held during a send, so the lease thread
    /// never takes it.
    feed: Mutex<Feed>,
    must_announce: AtomicBool,
    /// When the timer thread wakes next.
    timer_due: AtomicU64,
    /// When this node began to hand the VIPs over, or 0.
    handover: AtomicU64,
    /// See [`SynForwarder::misdirected`]. Zero: never.
    misdirected_since: AtomicU64,
    /// Until when unknown segments get no reset.
    withhold_until: AtomicU64,
    events: Sender<VipEvent>,
}

#[derive(Default)]
struct Feed {
    engine: Engine,
    /// The period of ownership to which the neighbours and the announcements belong.
    period: Option<Instant>,
    announcements: Option<AnnounceSchedule>,
    /// The handover to which `syns` belongs.
    handover: u64,
    syns: Option<SynForwarder>,
    passed: PassedTable,
}

impl Plane {
    pub(crate) fn new(settings: VipSettings, clients: Clients, events: Sender<VipEvent>) -> Plane {
        let egress = clients.egress().clone();
        let clock = Arc::new(|| boot_now().since_boot());
        Plane {
            stack: Stack::new(
                ha_vip_packet_tcp::Settings::new(clock, rand::random()),
                egress.clone(),
            ),
            settings,
            egress,
            clients,
            refusals: Refusals::default(),
            conflicts: Mutex::default(),
            monitor: Alarm::default(),
            feed: Mutex::default(),
            must_announce: AtomicBool::new(false),
            timer_due: AtomicU64::new(u64::MAX),
            handover: AtomicU64::new(0),
            misdirected_since: AtomicU64::new(0),
            withhold_until: AtomicU64::new(0),
            events,
        }
    }

    pub(crate) fn emit(&self, event: VipEvent) {
        if let Err(error) = self.events.try_send(event) {
            tracing::debug!(%error, "virtual IP event dropped");
        }
    }

    /// Starts a new burst of announcements. Never blocks.
    pub(crate) fn announce(&self) {
        self.must_announce.store(true, SeqCst);
        self.egress.timer.ring();
    }

    /// Locks the feed and returns the time. Connections outlast a period, because they may resume.
    fn feed(&self) -> (MutexGuard<'_, Feed>, Instant) {
        let (mut feed, now) = (lock(&self.feed), boot_now());
        let period = self.egress.fence.period(now);
        if feed.period != period {
            // The entries outlast the lease, because a former owner cannot ask for its clients again.
            if period.is_some() {
                for link in self.egress.links().iter() {
                    lock(&link.neighbours).clear();
                }
            }
            feed.period = period;
            feed.announcements = period.map(|_| AnnounceSchedule::claimed(now.since_boot()));
        }
        (feed, now)
    }

    /// Resets the connections of the VIPs that leave their adapter, and announces new VIPs.
    pub(crate) fn configure(&self, setup: Setup) {
        let (mut feed, _) = self.feed();
        let places = |setup: &Setup| -> Vec<_> {
            let vips = setup.vips.iter();
            vips.map(|(vip, service)| (*vip, service.adapter)).collect()
        };
        let (old, new) = (places(&feed.engine.setup), places(&setup));
        feed.engine.setup = setup;
        if old != new {
            for (vip, _) in old.iter().filter(|place| !new.contains(place)) {
                self.stack.reset_address(*vip);
            }
            self.egress.flush();
            self.announce();
        }
    }

    pub(crate) fn never_defend(&self) {
        lock(&self.feed).engine.never_defends = true;
    }

    /// Resets every connection, as far as the lease allows.
    pub(crate) fn reset_connections(&self) {
        self.send_all(|| {
            self.stack.reset_all();
            self.clients.clear();
        });
    }

    /// Sends every frame that waits, and then those that `queue` adds.
    pub(crate) fn send_all(&self, queue: impl FnOnce()) {
        let _feed = self.feed();
        self.expire_neighbours(Duration::MAX);
        queue();
        self.egress.flush_now();
        // Another thread may be sending some of the frames, and shutting the fence would discard them.
        for link in self.egress.links().iter() {
            link.wait_for_sender();
        }
    }

    /// Runs the timers, and returns how long the timer thread may sleep.
    pub(crate) fn run_timers(&self) -> Option<Duration> {
        let (mut feed, now) = self.feed();
        let announcement = self.send_announcements(&mut feed, now);
        self.send_deferred_requests(now);
        let arp_timeout = self.expire_neighbours(now.since_boot());
        let fence = &self.egress.fence;
        let lease_end = feed.period.map(|_| fence.until().saturating_since(now));
        let timers = [self.poll(), announcement, arp_timeout, lease_end];
        let wait = timers.into_iter().flatten().min();
        let due = wait.map_or(u64::MAX, |wait| after(now, wait));
        self.timer_due.store(due, SeqCst);
        wait
    }

    /// Returns the time until the next announcement.
    fn send_announcements(&self, feed: &mut Feed, now: Instant) -> Option<Duration> {
        let is_requested = self.must_announce.swap(false, SeqCst) && !feed.engine.never_defends;
        let is_serving = matches!(self.egress.fence.mode(now), Mode::Serving { .. });
        let schedule = feed.announcements.as_mut().filter(|_| is_serving)?;
        let (now, is_first) = (now.since_boot(), schedule.is_first());
        if is_requested {
            schedule.restart_burst(now);
        }
        schedule.thin_out(now, &lock(&self.conflicts));
        if schedule.due() <= now {
            let vips = feed.engine.setup.vips.iter();
            let on_segment = Vec::from_iter(vips.filter(|(_, service)| !service.is_routed));
            for &(vip, service) in &on_segment {
                self.egress.with_link(service.adapter, |link| {
                    for frame in frames::announcements((*vip).into(), link.own.mac) {
                        link.queue(&[&frame], &self.egress.totals);
                    }
                });
            }
            self.egress.flush();
            if schedule.is_in_burst(now) {
                self.egress
                    .links()
                    .iter()
                    .for_each(|link| self.ask_gateways(link));
                self.egress.flush();
            }
            schedule.announced(now);
            if is_first && !on_segment.is_empty() {
                let at = boot_now().since_boot();
                self.emit(VipEvent::Announced { at });
            }
        }
        Some(schedule.due().saturating_sub(now))
    }

    /// The caller holds the feed.
    fn poll(&self) -> Option<Duration> {
        let wait = self.stack.poll();
        while let Some(connection) = self.stack.accept() {
            if !self.clients.add_connection(connection) {
                self.egress.totals.overflows.add(1);
            }
        }
        self.egress.flush();
        wait
    }

    fn execute(&self, own: Hop, action: Action<'_>, now: Duration) {
        let (egress, totals) = (&self.egress, &self.egress.totals);
        match action {
            Action::Arp(frame) => egress.with_link(own.adapter, |l| l.queue(&[&frame], totals)),
            Action::Send(hop, message) => egress.queue_message(hop, &message),
            Action::Tcp { local, is_syn, .. } if is_syn && self.clients.is_congested(local) => {
                totals.overflows.add(1);
            }
            Action::Tcp {
                hop,
                packet,
                local,
                listens,
                is_syn,
            } => {
                let is_forwarded = listens && (!is_syn || self.refusals.admit(local, packet));
                let listens = is_forwarded || self.clients.has_listener(local);
                self.stack.receive(hop, packet, listens);
            }
            Action::Udp {
                hop,
                client,
                local,
                payload,
            } => {
                let datagram = Datagram {
                    client: client.into(),
                    local: local.into(),
                    hop,
                    payload: payload.to_vec(),
                };
                if !self.clients.add_datagram(datagram) {
                    totals.overflows.add(1);
                }
            }
            Action::TooBig {
                client,
                mtu,
                quoted,
            } => {
                lock(&egress.fragmenter).lower_mtu(client, mtu, now);
                self.stack.packet_too_big(quoted, mtu);
            }
            Action::Conflict(claim) => {
                let is_new = lock(&self.conflicts).record(claim, self.settings.on_conflict, now);
                if is_new {
                    let AddressClaim { address, mac } = claim;
                    self.emit(VipEvent::AddressConflict { address, mac });
                    self.announce();
                }
            }
            Action::Beacon {
                payload,
                source,
                at,
            } => {
                let payload = payload.to_vec();
                self.emit(VipEvent::Beacon {
                    payload,
                    source,
                    at,
                });
            }
        }
    }
}

fn after(now: Instant, wait: Duration) -> u64 {
    Instant::from(now.since_boot().saturating_add(wait)).0
}

impl Sink for Arc<Plane> {
    fn frame(&self, own: Hop, frame: Frame<'_>) {
        let (mut feed, now) = self.feed();
        let (mode, now) = (self.egress.fence.mode(now), now.since_boot());
        let bytes = &*without_priority_tag(frame.bytes);
        if mode != Mode::Standby && !is_stale(frame.age, mode) {
            self.learn_neighbour(&feed.engine, own, bytes, now);
        }
        if !matches!(mode, Mode::Serving { .. }) {
            self.forward_syns(&mut feed, own, bytes, now);
        }
        let frame = Frame { bytes, ..frame };
        let Feed { engine, passed, .. } = &mut *feed;
        let act = &mut |action: Action<'_>| {
            if let Action::Tcp { packet, is_syn, .. } = action
                && self.carry(passed, own.adapter, packet, is_syn, mode, now)
            {
                return;
            }
            self.execute(own, action, now);
        };
        self.egress.totals.received.add(1);
        if let Err(why) = engine.receive(own, frame, mode, now, act) {
            count_drop(&self.egress.totals, why);
        }
    }

    fn end_of_batch(&self) {
        let (_feed, now) = self.feed();
        if let Some(due) = self.poll().map(|wait| after(now, wait))
            && due < self.timer_due.fetch_min(due, SeqCst)
        {
            self.egress.timer.ring();
        }
    }

    fn link_failed(&self) {
        self.monitor.ring();
    }
}
