//! The packet thread's side: routes packets to connections and handshakes, and runs timers.

use crate::budget::Budget;
use crate::connection::Connection;
use crate::environment::{Environment, lock};
use crate::flow::Flow;
use crate::handshake::{Completion, Handshakes};
use crate::segment::{self, Key, number};
use crate::shared::{Registry, Shared, Table};
use crate::{Counters, Hop, Settings, Wire};
use smoltcp::wire::{TcpControl, TcpRepr};
use std::collections::{HashMap, VecDeque};
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::panic::catch_unwind;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Breaks the cycles between the registry and its connections when the last [`Stack`] is dropped.
struct Owner(Arc<Registry>);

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
        Self(Arc::new(Owner(Arc::new(Registry {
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
            self.registry().environment.invalid.fetch_add(1, Relaxed);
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
        let registry = self.registry();
        let environment = &registry.environment;
        let (now, seq) = ((environment.clock)(), number(segment.seq_number));
        let mut table = lock(&registry.table);
        let has_room = table.connections.len() < environment.max_connections;
        match (segment.control, segment.ack_number) {
            (TcpControl::Rst, _) if table.handshakes.is_reset_by(key, seq) => {
                table.handshakes.remove(key);
            }
            (TcpControl::Rst, _) => {}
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
                // A reset would end the other node's connection.
                Completion::Superseded => return None,
                Completion::Complete(..)
                    if !has_room || table.backlog.len() >= registry.max_backlog =>
                {
                    table.handshakes.remove(key);
                    table.refused += 1;
                }
                Completion::Complete(agreement, round_trip) => {
                    table.handshakes.remove(key);
                    table.accepted += 1;
                    let flow = Flow::new(environment.clone(), agreement, hop, round_trip, now);
                    let shared = Shared::new(registry.clone(), key, table.accepted, flow);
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
        let registry = self.registry();
        let Environment { clock, wire, .. } = &*registry.environment;
        let now = clock();
        let work = {
            let mut schedule = lock(&registry.schedule);
            let mut work = std::mem::take(&mut schedule.touched);
            // Each connection moves its own entry, while it is locked.
            let due = schedule.due.range(..=(now, u64::MAX));
            work.extend(due.map(|(_, shared)| shared.clone()));
            work
        };
        for shared in work {
            shared.run_in_batch(|_| ());
        }
        let handshake = lock(&registry.table).handshakes.poll(now, &**wire);
        wire.flush();
        let mut schedule = lock(&registry.schedule);
        let connection = schedule.due.first_key_value().map(|(&(due, _), _)| due);
        schedule.next_poll = connection.into_iter().chain(handshake).min();
        schedule.next_poll.map(|due| due.saturating_sub(clock()))
    }

    /// Takes the oldest connection that has completed its handshake.
    pub fn accept(&self) -> Option<Connection> {
        let shared = lock(&self.registry().table).backlog.pop_front();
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

    /// Whether the sequence numbers of a packet fit a connection or a handshake of this stack.
    /// Another node may have one with the same addresses and ports.
    pub fn recognises(&self, packet: &[u8]) -> bool {
        let Ok(Some((key, segment))) = catch_unwind(|| segment::parse(packet)) else {
            return false;
        };
        if let Some(shared) = self.find(key) {
            return shared.inspect(|flow| flow.recognises(&segment));
        }
        let seq = number(segment.seq_number);
        let now = (self.registry().environment.clock)();
        let handshakes = &lock(&self.registry().table).handshakes;
        match (segment.control, segment.ack_number) {
            (TcpControl::Rst, _) => handshakes.is_reset_by(key, seq),
            (_, None) => false,
            (_, Some(ack)) => {
                let completion = handshakes.complete(key, seq, number(ack), now);
                matches!(completion, Completion::Complete(..))
            }
        }
    }

    /// The way to the peer of a connection or a handshake, if the stack has one.
    pub fn hop_of(&self, local: SocketAddrV4, peer: SocketAddrV4) -> Option<Hop> {
        let key = Key { local, peer };
        match self.find(key) {
            Some(shared) => Some(shared.inspect(Flow::hop)),
            None => lock(&self.registry().table).handshakes.hop_of(key),
        }
    }

    /// The local and the remote end of each handshake, and of each connection before TIME-WAIT.
    pub fn unfinished(&self) -> Vec<(SocketAddrV4, SocketAddrV4)> {
        let table = lock(&self.registry().table);
        let handshakes = Vec::from_iter(table.handshakes.keys());
        let mut connections = table.connections.clone();
        // A connection takes the table's lock while it holds its own.
        drop(table);
        connections.retain(|_, shared| !shared.inspect(Flow::is_complete));
        let keys = connections.into_keys().chain(handshakes);
        keys.map(|key| (key.local, key.peer)).collect()
    }

    /// Sends no further SYN-ACK and no reset for the present handshakes, unless a peer repeats its
    /// SYN. The peers can still complete them.
    pub fn silence_handshakes(&self) {
        lock(&self.registry().table).handshakes.silence();
    }

    /// Ends every connection with a reset.
    pub fn reset_all(&self) {
        self.registry().end(None, true);
    }

    /// Ends the connections to one local address with a reset.
    pub fn reset_address(&self, local: Ipv4Addr) {
        self.registry().end(Some(local), true);
    }

    /// The current figures.
    pub fn counters(&self) -> Counters {
        let environment = &self.registry().environment;
        let table = lock(&self.registry().table);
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
        lock(&self.registry().table).connections.get(&key).cloned()
    }

    fn registry(&self) -> &Arc<Registry> {
        &self.0.0
    }
}
