//! The thread-local state of one worker: its view, cached counters, sessions and buffer.
//!
//! Workers share only [`Shared`] and the handoff queues. `run` has the worker's main loop.

use super::outbox::Outbox;
use super::shared::Shared;
use super::stats::RouteStats;
use super::sweep::Sweep;
use super::table::Table;
use crate::platform::splice::Pipes;
use crate::tcp::stream::Accepted;
use ha_core::base::hash::mix;
use ha_core::model::{OnDown, Protocol};
use ha_core::routing::balance::RoundRobinStates;
use ha_core::routing::close::CloseReason;
use ha_core::routing::journal::JournalEntry;
use ha_core::routing::session_log::LogLine;
use ha_core::routing::view::{CutReason, Routes, View};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::{Notify, mpsc, watch};

/// The size of the worker's buffer, and so of the largest read, in bytes.
pub(super) const BUFFER: usize = 64 * 1024;

/// Minimum milliseconds between a worker's warnings about peers outside `accept_proxy`.
const UNTRUSTED_WARNING_INTERVAL: u32 = 10_000;

/// Owns an accepted connection, and admits it on the given worker.
pub(crate) type Handoff = Box<dyn FnOnce(&Rc<Worker>) + Send>;

/// A view and the stats of everything in it.
pub(super) struct CountedView {
    pub(super) view: Arc<View>,
    pub(super) stats: Rc<RouteStats>,
}

/// The state of one worker. Never leaves its thread.
pub(super) struct Worker {
    pub(super) index: usize,
    pub(super) shared: Arc<Shared>,
    pub(super) table: Arc<Table>,
    /// The handoff queues of all workers, by index.
    pub(super) handoffs: Vec<mpsc::Sender<Handoff>>,
    pub(super) sweep: Sweep,
    pub(super) buffer: RefCell<Box<[u8]>>,
    pub(super) pipes: Pipes,
    /// Fires when servers or frontends have changed.
    pub(super) routes_changed: Notify,
    /// Fires when an idle worker gets a session.
    pub(super) first_session: Notify,
    /// Connection history entries.
    pub(super) journal: Outbox<JournalEntry>,
    /// Lines of the session log.
    pub(super) log: Outbox<LogLine>,
    view: RefCell<watch::Receiver<Arc<View>>>,
    counted: RefCell<Rc<CountedView>>,
    pub(super) turns: RefCell<RoundRobinStates>,
    random: Cell<u64>,
    sessions_begun: Cell<u64>,
    started: tokio::time::Instant,
    coarse: Cell<u32>,
    /// The `coarse` time of the last warning about a peer outside `accept_proxy`.
    untrusted_warned_at: Cell<Option<u32>>,
}

impl Worker {
    pub(super) fn new(
        index: usize,
        shared: Arc<Shared>,
        mut view: watch::Receiver<Arc<View>>,
        (journal, log): (Outbox<JournalEntry>, Outbox<LogLine>),
        handoffs: Vec<mpsc::Sender<Handoff>>,
    ) -> Rc<Worker> {
        let first = view.borrow_and_update().clone();
        let stats = Rc::new(shared.stats.of_routes(&first.routes));
        Rc::new(Worker {
            index,
            table: shared.tables[index].clone(),
            handoffs,
            sweep: Sweep::default(),
            buffer: RefCell::new(vec![0; BUFFER].into_boxed_slice()),
            pipes: Pipes::new(shared.pipes_open.clone(), shared.pipes_max),
            routes_changed: Notify::new(),
            first_session: Notify::new(),
            journal,
            log,
            view: RefCell::new(view),
            counted: RefCell::new(Rc::new(CountedView { view: first, stats })),
            turns: RefCell::new(RoundRobinStates::of_worker(index)),
            random: Cell::new(mix((shared.clock.wall)().0 ^ (index as u64) << 56)),
            sessions_begun: Cell::new(0),
            started: tokio::time::Instant::now(),
            coarse: Cell::new(0),
            untrusted_warned_at: Cell::new(None),
            shared,
        })
    }

    pub(super) fn counted_view(&self) -> Rc<CountedView> {
        // An error means that the publisher is gone. The last view stays in use.
        if self.view.borrow().has_changed().unwrap_or(false) {
            self.refresh();
        }
        self.counted.borrow().clone()
    }

    fn refresh(&self) {
        let view = self.view.borrow_mut().borrow_and_update().clone();
        let old = self.counted.borrow().clone();
        let changed = !Arc::ptr_eq(&view.routes, &old.view.routes);
        let stats = if changed {
            Rc::new(self.shared.stats.of_routes(&view.routes))
        } else {
            old.stats.clone()
        };
        let (routes, before) = (view.routes.clone(), old.view.routes.clone());
        self.counted.replace(Rc::new(CountedView { view, stats }));
        drop(old);
        if changed {
            self.shared.stats.forget_all_but(&routes);
            self.turns
                .borrow_mut()
                .keep_only(|name| routes.has_balancer(name));
            self.cut_servers(&routes);
            self.cut_inactive_servers(&routes, &before);
            self.cut_direct_ports(&routes, &before);
            self.routes_changed.notify_waiters();
        }
    }

    /// Ends the sessions on ports that have switched to direct mode, whose packets no longer reach
    /// the proxy.
    fn cut_direct_ports(&self, routes: &Routes, before: &Routes) {
        let mut frontends = routes.frontends.iter();
        if frontends.any(|f| f.spec.is_direct() && !before.frontends.contains(f)) {
            self.table.cut(|entry| {
                let is_direct = |routes: &Routes| {
                    let frontend = routes.frontend_at(entry.protocol, entry.local);
                    frontend.is_some_and(|f| f.spec.is_direct())
                };
                (is_direct(routes) && !is_direct(before)).then_some(CloseReason::NoFrontend)
            });
        }
    }

    /// Ends the sessions that would keep a second server of an active/passive backend in use.
    fn cut_inactive_servers(&self, routes: &Routes, before: &Routes) {
        let inactive: BTreeSet<_> = routes.inactive_servers(before).collect();
        if !inactive.is_empty() {
            self.table.cut(|entry| {
                let is_inactive = inactive.contains(&entry.held_server()?);
                is_inactive.then_some(CloseReason::ServerInactive)
            });
        }
    }

    fn cut_servers(&self, routes: &Routes) {
        let counted = self.counted.borrow().clone();
        let in_use = |id| {
            counted
                .stats
                .servers
                .get(&id)
                .is_some_and(|s| s.pool.used() > 0)
        };
        let servers = routes.backends.iter().flat_map(|b| {
            let purges = b.on_down == OnDown::Purge;
            b.servers.iter().map(move |s| (s, purges && !s.up))
        });
        let cut: BTreeMap<_, _> = servers
            .filter_map(|(s, dead)| {
                let all = s.cut.map(|cut| (cut, true));
                Some((s.id, all.or(dead.then_some((CutReason::Down, false)))?))
            })
            .filter(|(id, _)| in_use(*id))
            .collect();
        if cut.is_empty() {
            return;
        }
        self.table.cut(|entry| {
            // A session that has not connected yet is dispatched again instead.
            let (cut, all) = cut.get(&entry.held_server()?)?;
            // TCP sessions survive, but a UDP flow ends so that its next datagram gets another
            // server.
            if !all && entry.protocol == Protocol::Tcp {
                return None;
            }
            Some(match cut {
                CutReason::Down => CloseReason::ServerDown,
                CutReason::Maintenance => CloseReason::Maintenance,
                CutReason::Drained => CloseReason::Drained,
                CutReason::ActiveUp => CloseReason::ActiveServerUp,
            })
        });
    }

    /// Returns a session ID that is unique within this proxy.
    pub(super) fn next_session(&self) -> u64 {
        self.sessions_begun.set(self.sessions_begun.get() + 1);
        // The worker index is in the high bits. The ID stays exact when parsed as a double.
        (self.index as u64 + 1) << 45 | self.sessions_begun.get()
    }

    /// A pseudo-random number, good enough for load balancing.
    pub(super) fn random(&self) -> u64 {
        self.random.set(self.random.get().wrapping_add(1));
        mix(self.random.get())
    }

    /// Milliseconds since the worker started, as of the last tick. It is at most one tick old while
    /// there are sessions.
    pub(super) fn coarse(&self) -> u32 {
        self.coarse.get()
    }

    pub(super) fn update_coarse(&self) {
        // The value wraps after 49 days, so all differences use wrapping arithmetic.
        self.coarse.set(self.started.elapsed().as_millis() as u32);
    }

    /// Warns, with a rate limit, about a peer that is not in the frontend's `accept_proxy`.
    pub(super) fn warn_untrusted_peer(&self, frontend: &str, client: IpAddr) {
        let (now, told) = (self.coarse(), self.untrusted_warned_at.get());
        if told.is_none_or(|told| now.wrapping_sub(told) >= UNTRUSTED_WARNING_INTERVAL) {
            self.untrusted_warned_at.set(Some(now));
            tracing::warn!(%frontend, %client, "rejected connections from an address outside `accept_proxy`");
        }
    }

    /// Prepares to abort a client's connection. Closing it sends a reset, or nothing if the lease
    /// has expired. Packet mode needs no help with that: it checks the lease before every frame.
    pub(super) fn prepare_abort(&self, client: &impl Accepted) {
        if self.shared.intercepts && self.shared.gate.has_lapsed((self.shared.clock.now)()) {
            client.silent_on_close();
        }
    }

    /// Whether this node may serve right now.
    pub(super) fn may_serve(&self) -> bool {
        self.shared.gate.is_open((self.shared.clock.now)())
    }
}
