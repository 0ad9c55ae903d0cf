//! An established session, to which the model applies the product's rules as the proxy does.

use super::devices::Habit;
use super::host::Entry;
use super::machines::Trouble;
use super::proxy::{Accepted, Reset, Route};
use super::{now, waits};
use crate::cluster::planted::Planted;
use crate::cluster::scheduler;
use crate::cluster::sessions::Carried;
use crate::cluster::traffic::address_of;
use crate::cluster::universe::VIP;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::control::carry_over::SessionOrder;
use ha_core::control::controller::Event;
use ha_core::model::{OnDown, Protocol};
use ha_core::routing::close::CloseReason;
use ha_core::routing::dispatch::{Forward, RecentBinding, binding_after_trial};
use ha_core::routing::jobs::{
    BULK_WINDOW, BulkMeter, JobWatch, Occasion, RESPONSE_WAIT, REVIEW_EVERY, Ruling,
    SessionEvidence,
};
use ha_core::routing::replies::{Exchange, Outcome, ReplyWatch};
use ha_core::routing::sticky_use::StickyUse;
use ha_core::routing::view::View;
use ha_node::environment::CarryOverHost as _;
use std::time::Duration;

/// The bytes that a job sends in each tick, and that the proxy holds while its server takes none.
const JOB_BYTES: u32 = 64 * 1024;
/// The same for a device that sends small requests.
const REQUEST_BYTES: u32 = 10;

pub(super) struct Session {
    pub route: Route,
    id: u64,
    accepted: Accepted,
    forward: Forward,
    reply: ReplyWatch,
    last_seen: SessionEvidence,
    meter: BulkMeter,
    download: BulkMeter,
    /// When the application last answered.
    answered_at: u64,
    /// When a terminal's last poll began.
    polled_at: Option<u64>,
    /// Set while `on_down = "finish"` applies, with the time of the next review.
    watch: Option<(JobWatch, Instant)>,
    /// Set while the session runs after a move.
    progress: Option<JobWatch>,
    was_carried: bool,
    was_server_down: bool,
    acknowledged_at: u64,
    refresh_at: Instant,
    _counted: Carried,
}

impl Session {
    pub fn new(accepted: Accepted, route: Route, forward: Forward) -> Session {
        Session {
            route,
            id: accepted.site.with(|m| m.sessions.insert(route)),
            forward,
            reply: ReplyWatch::default(),
            last_seen: SessionEvidence::default(),
            meter: BulkMeter::default(),
            download: BulkMeter::default(),
            answered_at: now(),
            polled_at: None,
            watch: None,
            progress: None,
            was_carried: false,
            was_server_down: false,
            acknowledged_at: now(),
            refresh_at: Instant::ZERO,
            _counted: Carried::begin(accepted.running.open.clone(), route.server),
            accepted,
        }
    }

    /// Whether packets pass between the device and the server's machine.
    pub fn is_connected(&self) -> bool {
        let path = [self.route.owner, self.route.node];
        (self.accepted.entry.host.owns_vip() || self.accepted.is_carried())
            && self
                .accepted
                .site
                .with(|m| path.iter().all(|node| m.machines[*node].is_connected()))
    }

    /// Lets the device send for one tick, and returns the reset that has ended the session, if any.
    pub fn poll(&mut self) -> Option<Reset> {
        let route = self.route;
        if let Some(reset) = self.accepted.poll() {
            let site = &self.accepted.site;
            if self.was_carried && !site.universe.is_started(route.owner) {
                waits::on_orphaned(site, route);
            }
            return Some(reset);
        }
        let is_forgotten = self.accepted.site.machine(route.node, |m| {
            let closes = [Trouble::ApplicationStopped, Trouble::PortClosed(route.port)];
            m.troubles_since(route.opened_at + 1)
                .any(|e| closes.contains(&e.trouble))
        });
        // A reset from the owner's own application needs no network.
        let is_local = route.node == route.owner && !scheduler::is_paused(route.owner);
        if is_forgotten && (is_local || self.is_connected()) {
            self.end(CloseReason::ServerAbort);
            return Some(Reset::ByServer);
        }
        if scheduler::is_paused(route.owner) {
            return None;
        }
        if self.accepted.entry.is_closed() {
            return Some(Reset::Emptied(route));
        }
        let clock = Instant(scheduler::clock_of(route.owner));
        let view = self.accepted.view();
        let seen = self.send(clock);
        self.report_sign(clock, &view, seen);
        self.watch_reply(seen);
        self.follow_document(clock, seen);
        if self.is_connected() {
            self.accepted.entry.list_as(seen.is_idle());
        }
        let ends = match self.accepted.site.machine(route.node, |m| m.hang()) {
            Some(Trouble::ResetsRequests) => Some(CloseReason::ServerAbort),
            Some(Trouble::ClosesRequests) => Some(CloseReason::Finished),
            _ => None,
        };
        if let Some(reason) = ends.filter(|_| seen.unanswered_for.is_some()) {
            self.end(reason);
            return Some(Reset::ByServer);
        }
        if !self.continues(clock, &view, seen) {
            return Some(Reset::ByProxy(route));
        }
        self.review(clock, seen);
        self.refresh_sticky_session(clock, &view);
        None
    }

    pub fn entry(&self) -> &Entry {
        &self.accepted.entry
    }

    /// Lets a device that keeps its connection begin or end a job or a poll.
    pub fn behave_as(&mut self, habit: Habit) {
        if std::mem::replace(&mut self.route.habit, habit) == habit {
            return;
        }
        if habit == Habit::StaysConnected {
            self.polled_at = Some(now());
        }
        self.accepted
            .site
            .with(|m| m.sessions.open.insert(self.id, self.route));
        // The proxy takes a session for a job from its next byte.
        self.accepted.entry.update(|session| session.is_job = true);
        self.answered_at = now();
    }

    /// A paused session keeps what it had.
    fn follow_document(&self, clock: Instant, seen: SessionEvidence) {
        let entry = &self.accepted.entry;
        if entry.host.gate.carries_sessions(clock) {
            let is_unfinished = seen.is_unfinished(entry.has_document());
            entry.set_document(is_unfinished, Some(self.route.server));
        }
    }

    pub const fn is_trial(&self) -> bool {
        self.forward.is_trial
    }

    pub fn end(&mut self, reason: CloseReason) {
        if let Some(outcome) = self.reply.on_end(reason, &self.last_seen) {
            self.report(outcome);
        }
    }

    /// Ends a session whose request no server would answer.
    pub fn end_unanswered(&mut self, reason: CloseReason, asked_at: u64) {
        self.last_seen.unanswered_for = Some(Duration::from_millis(now() - asked_at));
        self.end(reason);
    }

    fn watch_reply(&mut self, seen: SessionEvidence) {
        self.last_seen = seen;
        let site = &self.accepted.site;
        let answers = site.machine(self.route.node, |m| {
            !m.is_stalled() && !m.hangs_for(self.route.opened_at)
        });
        if self.route.habit == Habit::Holds || !answers || !self.is_connected() {
            if let Some(outcome) = self.reply.review(&seen) {
                self.report(outcome);
            }
            return;
        }
        let Some(outcome) = self.reply.on_reply() else {
            return;
        };
        self.report(outcome);
        if !self.is_trial() {
            return;
        }
        let client = address_of(self.route.device);
        let binding = self
            .accepted
            .decide(|cx| binding_after_trial(client, self.route.server, cx));
        if let Some((key, entry)) = binding {
            site.with(|m| m.affinity.on_trial_passed(self.route));
            let binder = self.accepted.running.binder.clone();
            scheduler::spawn_on(self.route.owner, async move {
                binder.bind(key, entry, RecentBinding::Replace);
            });
        }
    }

    fn report(&self, outcome: Outcome) {
        let Some(port) = self.forward.watched_port else {
            return;
        };
        let Route { server, device, .. } = self.route;
        let host = &self.accepted.entry.host;
        let mut filters = lock(&host.replies);
        let filter = filters.entry(server).or_default();
        let age = Duration::from_millis(now() - self.route.opened_at);
        let seen = Exchange {
            server,
            port,
            local: (VIP, self.route.port).into(),
            client: address_of(device),
            outcome,
            began: host.clock().saturating_sub(age),
        };
        if filter.admits(host.clock(), &seen, self.is_trial()) {
            self.accepted.running.driver.send(Event::Exchange(seen));
        }
    }

    /// Returns what the proxy's sockets show afterwards.
    fn send(&mut self, clock: Instant) -> SessionEvidence {
        let bytes = match self.route.habit {
            Habit::Holds => 0,
            habit if habit.is_job() => JOB_BYTES,
            _ => REQUEST_BYTES,
        };
        let site = &self.accepted.site;
        let is_reached = site.reaches(self.route.owner, self.route.node);
        let is_stalled = site.machine(self.route.node, |m| {
            m.is_stalled() || m.hangs_for(self.route.opened_at)
        });
        if is_reached {
            self.acknowledged_at = now();
        }
        if self.is_connected() && !is_stalled {
            self.meter.record(clock, bytes.into());
            self.answered_at = now();
            if self.route.habit == Habit::Downloads {
                self.download.record(clock, JOB_BYTES.into());
            }
            self.accepted
                .entry
                .update(|session| session.bytes_in += u64::from(bytes));
            if !self.was_carried && self.accepted.is_carried() {
                self.was_carried = true;
                site.count("jobs carried over", self.route.habit.is_job().into());
                site.count(
                    "small jobs and downloads carried over",
                    self.route.habit.is_light_job().into(),
                );
            }
        }
        // A small request fits into the receive buffer of an application that does not read.
        let is_window_closed = is_reached && is_stalled && self.route.habit.is_job();
        if is_window_closed && site.setup.has_hang() {
            // The proxy has read the job's first block.
            self.accepted
                .entry
                .update(|session| session.bytes_in = session.bytes_in.max(bytes.into()));
        }
        let waited = Duration::from_millis(now() - self.answered_at);
        let sees_answer = waited.is_zero() && site.universe.planted != Planted::IdleBetweenBlocks;
        SessionEvidence {
            is_bulk_download: self.download.is_bulk(clock, RESPONSE_WAIT),
            unanswered_for: (bytes > 0 && !waited.is_zero()).then_some(waited),
            answered_for: (bytes > 0 && sees_answer).then_some(waited),
            age: Duration::from_millis(now() - self.route.opened_at),
            is_bulk_upload: self.meter.is_bulk(clock, BULK_WINDOW),
            held_bytes: if is_window_closed || !is_reached {
                bytes
            } else {
                0
            },
            is_backed_up: is_window_closed,
            server_silent_for: Duration::from_millis(now() - self.acknowledged_at),
            ..SessionEvidence::default()
        }
    }

    /// An idle connection and a closed window cause too few packets to count.
    fn report_sign(&self, clock: Instant, view: &View, seen: SessionEvidence) {
        let server = self.route.server;
        let is_acknowledged = self.route.habit != Habit::Holds && seen.held_bytes == 0;
        if is_acknowledged
            && view
                .routes
                .server(server)
                .is_some_and(|(_, s)| s.is_silent())
        {
            self.accepted
                .running
                .driver
                .send(Event::ServerHeard { server, at: clock });
        }
    }

    /// Decides whether a former owner or a stop counts the session as a job.
    fn review(&mut self, clock: Instant, seen: SessionEvidence) {
        let entry = &self.accepted.entry;
        let Some(occasion) = entry.host.review_occasion() else {
            self.progress = None;
            return entry.update(|session| session.is_job = true);
        };
        // A terminal's report gets no reply, so the proxy never closes its session.
        let since_poll = self.polled_at.map(|at| Duration::from_millis(now() - at));
        let seen = SessionEvidence {
            unanswered_for: seen.unanswered_for.or(since_poll),
            ..seen
        };
        let watch = self.progress.get_or_insert_default();
        let is_job = watch.review(clock, occasion, &seen) != Ruling::NoJob;
        entry.update(|session| session.is_job = is_job);
        entry.set_unanswered(seen.unanswered_for.is_some());
    }

    /// Applies `on_down`, maintenance and the end of a drain.
    fn continues(&mut self, clock: Instant, view: &View, seen: SessionEvidence) -> bool {
        let Some((backend, server)) = view.routes.server(self.route.server) else {
            return false;
        };
        let is_server_down = backend.finishes_jobs_on(server);
        let has_moved = match self.accepted.entry.order() {
            Some(SessionOrder::Expire | SessionOrder::Kill) => return false,
            Some(SessionOrder::Leave) => true,
            None => false,
        };
        let is_cut = server.cut.is_some() && !is_server_down;
        if is_cut || (has_moved && backend.on_down == OnDown::Purge) {
            return false;
        }
        if !has_moved && !is_server_down {
            self.watch = None;
            return true;
        }
        let (watch, due) = self.watch.get_or_insert((JobWatch::default(), clock));
        // The proxy reviews a session at once when its server's state changes.
        let was_down = std::mem::replace(&mut self.was_server_down, is_server_down);
        if clock < *due && was_down == is_server_down {
            return true;
        }
        *due = clock + REVIEW_EVERY;
        let occasion = if is_server_down {
            Occasion::ServerDown
        } else {
            Occasion::ClientMoved
        };
        watch.review(clock, occasion, &seen) == Ruling::Job
    }

    fn refresh_sticky_session(&mut self, clock: Instant, view: &View) -> Option<()> {
        let planted = self.accepted.site.universe.planted;
        if clock < self.refresh_at || planted == Planted::ExpiresWhileConnected {
            return None;
        }
        let running = &self.accepted.running;
        let frontend = view
            .routes
            .frontend_at(Protocol::Tcp, (VIP, self.route.port).into())?;
        let client = address_of(self.route.device);
        let wall = running.clock.expiry_time();
        let used = StickyUse::of(view, frontend, client, self.route.server, wall)?;
        self.refresh_at = clock + used.next_in;
        let (key, entry) = used
            .refresh
            .filter(|_| self.accepted.entry.host.owns_vip())?;
        let binder = running.binder.clone();
        scheduler::spawn_on(self.route.owner, async move {
            binder.refresh(key, entry);
        });
        Some(())
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.accepted.site.with(|m| {
            m.sessions.open.remove(&self.id);
            if self.was_carried {
                m.waits.on_carried_session_end(self.route);
            }
        });
    }
}
