//! The table of connections, and the timers of all of them.
//!
//! A thread may lock the table or the schedule while it holds a connection, never the reverse.

use crate::budget::Budget;
use crate::connection::Connection;
use crate::flow::Flow;
use crate::handshake::{Completion, Handshakes};
use crate::segment::{self, Key, number};
use crate::shared::Shared;
use crate::{Clock, Counters, Hop, Settings, Wire};
use smoltcp::wire::{TcpControl, TcpRepr};
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::panic::catch_unwind;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Locks a mutex even after a panic, which must cost one connection at most.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// What every connection uses without a lock.
pub(crate) struct Environment {
    pub(crate) clock: Clock,
    pub(crate) wire: Arc<dyn Wire>,
    pub(crate) budget: Arc<Budget>,
    pub(crate) retransmissions: AtomicU64,
    pub(crate) invalid: AtomicU64,
    pub(crate) panics: AtomicU64,
    connections: AtomicUsize,
    max_connections: usize,
}

impl Environment {
    /// Whether connections skip TIME-WAIT, to leave room for new ones.
    pub(crate) fn is_crowded(&self) -> bool {
        self.connections.load(Relaxed) > self.max_connections / 4
    }
}

struct Table {
    connections: HashMap<Key, Arc<Shared>>,
    handshakes: Handshakes,
    backlog: VecDeque<Arc<Shared>>,
    accepted: u64,
    refused: u64,
}

#[derive(Default)]
struct Schedule {
    /// At most one entry for each connection, by time and connection number.
    due: BTreeMap<(Duration, u64), Arc<Shared>>,
    /// The connections that have received packets since the last poll.
    touched: Vec<Arc<Shared>>,
    /// When the caller will poll next.
    next_poll: Option<Duration>,
}

pub(crate) struct Core {
    pub(crate) environment: Arc<Environment>,
    max_backlog: usize,
    table: Mutex<Table>,
    schedule: Mutex<Schedule>,
}

impl Core {
    /// Moves a connection's timer. Returns whether it precedes the next poll.
    pub(crate) fn reschedule(
        &self,
        shared: &Arc<Shared>,
        from: Option<Duration>,
        to: Option<Duration>,
    ) -> bool {
        let mut schedule = lock(&self.schedule);
        if let Some(from) = from {
            schedule.due.remove(&(from, shared.number));
        }
        let Some(to) = to else { return false };
        schedule.due.insert((to, shared.number), shared.clone());
        let earlier = schedule.next_poll.is_none_or(|next| to < next);
        if earlier {
            schedule.next_poll = Some(to);
        }
        earlier
    }

    pub(crate) fn touch(&self, shared: &Arc<Shared>) {
        lock(&self.schedule).touched.push(shared.clone());
    }

    pub(crate) fn remove(&self, key: Key) {
        lock(&self.table).connections.remove(&key);
        self.environment.connections.fetch_sub(1, Relaxed);
    }

    fn end(&self, local: Option<Ipv4Addr>, tell_peers: bool) {
        let chosen = |key: &Key| local.is_none_or(|local| *key.local.ip() == local);
        let wire = tell_peers.then_some(&*self.environment.wire);
        let ending: Vec<_> = {
            let mut table = lock(&self.table);
            table.handshakes.end(chosen, wire);
            table.backlog.retain(|shared| !chosen(&shared.key));
            let all = table.connections.values();
            all.filter(|shared| chosen(&shared.key)).cloned().collect()
        };
        for shared in ending {
            shared.run_in_batch(|flow| flow.abort(ErrorKind::ConnectionAborted, tell_peers));
        }
        if let Some(wire) = wire {
            wire.flush();
        }
    }
}

/// Breaks the cycles between the core and its connections when the last [`Stack`] is dropped.
struct Owner(Arc<Core>);

impl Drop for Owner {
    fn drop(&mut self) {
        self.0.end(None, false);
        lock(&self.0.schedule).touched.clear();
    }
}

/// All connections of a node. Clones share them, and dropping the last ends them silently.
#[derive(Clone)]
pub struct Stack(Arc<Owner>);

impl Stack {
    /// Creates a stack without connections.
    pub fn new(settings: Settings, wire: Arc<dyn Wire>) -> Self {
        let environment = Environment {
            clock: settings.clock,
            wire,
            budget: Budget::new(settings.buffer_budget),
            retransmissions: AtomicU64::new(0),
            invalid: AtomicU64::new(0),
            panics: AtomicU64::new(0),
            connections: AtomicUsize::new(0),
            max_connections: settings.max_connections,
        };
        let table = Table {
            connections: HashMap::new(),
            handshakes: Handshakes::new(&settings.secret),
            backlog: VecDeque::new(),
            accepted: 0,
            refused: 0,
        };
        Self(Arc::new(Owner(Arc::new(Core {
            environment: Arc::new(environment),
            max_backlog: settings.backlog,
            table: Mutex::new(table),
            schedule: Mutex::default(),
        }))))
    }

    /// Takes one unfragmented IPv4 packet of TCP whose checksums the caller has verified. It may
    /// exceed the MTU and have padding. Unless `listens` is set, a new connection is reset.
    pub fn receive(&self, hop: Hop, packet: &[u8], listens: bool) {
        let Ok(Some((key, segment))) = catch_unwind(|| segment::parse(packet)) else {
            self.core().environment.invalid.fetch_add(1, Relaxed);
            return;
        };
        let mut known = self.find(key);
        if let Some(shared) = &known
            && segment.control == TcpControl::Syn
            && shared.inspect(Flow::is_complete)
        {
            // The peer uses the port of a connection in TIME-WAIT again.
            shared.run_in_batch(|flow| flow.abort(ErrorKind::ConnectionAborted, false));
            known = None;
        }
        if let Some(shared) = known.or_else(|| self.open(key, hop, &segment, listens)) {
            shared.receive(hop, &segment);
        }
    }

    /// Handles a segment without a connection, and returns the connection that it establishes.
    fn open(
        &self,
        key: Key,
        hop: Hop,
        segment: &TcpRepr<'_>,
        listens: bool,
    ) -> Option<Arc<Shared>> {
        let core = self.core();
        let environment = &core.environment;
        let (now, seq) = ((environment.clock)(), number(segment.seq_number));
        let mut table = lock(&core.table);
        let has_room = table.connections.len() < environment.max_connections;
        match (segment.control, segment.ack_number) {
            (TcpControl::Rst, _) => table.handshakes.reset(key, seq),
            _ if !listens => table.handshakes.remove(key),
            (TcpControl::Syn, None) if has_room => {
                let wire = &*environment.wire;
                table.handshakes.answer(key, hop, segment, now, wire);
                return None;
            }
            (TcpControl::Syn, None) => table.refused += 1,
            (TcpControl::Syn, Some(_)) => {}
            (_, None) => return None,
            (_, Some(ack)) => match table.handshakes.complete(key, seq, number(ack), now) {
                Completion::Unknown => {}
                Completion::Mismatch => _ = environment.invalid.fetch_add(1, Relaxed),
                Completion::Complete(..)
                    if !has_room || table.backlog.len() >= core.max_backlog =>
                {
                    table.handshakes.remove(key);
                    table.refused += 1;
                }
                Completion::Complete(agreement, round_trip) => {
                    table.handshakes.remove(key);
                    table.accepted += 1;
                    let flow = Flow::new(environment.clone(), agreement, hop, round_trip, now);
                    let shared = Shared::new(core.clone(), key, table.accepted, flow);
                    table.connections.insert(key, shared.clone());
                    table.backlog.push_back(shared.clone());
                    environment.connections.fetch_add(1, Relaxed);
                    return Some(shared);
                }
            },
        }
        if let Some(reset) = segment::refusal(key, segment) {
            environment.wire.send(hop, &reset);
        }
        None
    }

    /// Answers the packets received since the last call, runs timers and flushes the wire. Returns
    /// the time until the next timer. Call it after each batch of packets.
    pub fn poll(&self) -> Option<Duration> {
        let core = self.core();
        let Environment { clock, wire, .. } = &*core.environment;
        let now = clock();
        let work = {
            let mut schedule = lock(&core.schedule);
            let mut work = std::mem::take(&mut schedule.touched);
            // Each connection moves its own entry, while it is locked.
            let due = schedule.due.range(..=(now, u64::MAX));
            work.extend(due.map(|(_, shared)| shared.clone()));
            work
        };
        for shared in work {
            shared.run_in_batch(|_| ());
        }
        let handshake = lock(&core.table).handshakes.poll(now, &**wire);
        wire.flush();
        let mut schedule = lock(&core.schedule);
        let connection = schedule.due.first_key_value().map(|(&(due, _), _)| due);
        schedule.next_poll = connection.into_iter().chain(handshake).min();
        schedule.next_poll.map(|due| due.saturating_sub(clock()))
    }

    /// Takes the oldest connection that has completed its handshake.
    pub fn accept(&self) -> Option<Connection> {
        let shared = lock(&self.core().table).backlog.pop_front();
        shared.map(Connection::new)
    }

    /// Handles ICMP "fragmentation needed". `quoted` is the message's payload, from the IP header.
    pub fn packet_too_big(&self, quoted: &[u8], mtu: u16) {
        if let Some((key, seq)) = segment::parse_quoted(quoted)
            && let Some(shared) = self.find(key)
        {
            shared.run(|flow| flow.packet_too_big(seq, mtu));
        }
    }

    /// Ends every connection with a reset.
    pub fn reset_all(&self) {
        self.core().end(None, true);
    }

    /// Ends every connection without sending anything.
    pub fn forget_all(&self) {
        self.core().end(None, false);
    }

    /// Ends the connections to one local address with a reset.
    pub fn reset_address(&self, local: Ipv4Addr) {
        self.core().end(Some(local), true);
    }

    /// Ends the connections to one local address without sending anything.
    pub fn forget_address(&self, local: Ipv4Addr) {
        self.core().end(Some(local), false);
    }

    /// The current figures.
    pub fn counters(&self) -> Counters {
        let environment = &self.core().environment;
        let table = lock(&self.core().table);
        Counters {
            connections: table.connections.len() as u64,
            buffer_bytes: environment.budget.used() as u64,
            accepted: table.accepted,
            refused: table.refused,
            syn_cookies: table.handshakes.cookies_sent,
            retransmissions: environment.retransmissions.load(Relaxed),
            invalid: environment.invalid.load(Relaxed),
            panics: environment.panics.load(Relaxed),
        }
    }

    fn find(&self, key: Key) -> Option<Arc<Shared>> {
        lock(&self.core().table).connections.get(&key).cloned()
    }

    fn core(&self) -> &Arc<Core> {
        &self.0.0
    }
}
