//! A whole transfer: a client that receives as Windows does, a lossy path and an application.

use super::network::{CLIENT, CLIENT_SCALE, HOP, Network, Script, client_key, syn};
use super::{Random, ms, pattern, secs};
use crate::Connection;
use crate::segment::{self, Origin, number};
use smoltcp::wire::{TcpControl, TcpRepr};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub seed: u64,
    pub upload: i64,
    pub download: i64,
    /// The percentage of packets that is lost in each direction.
    pub loss: u64,
    /// The percentage of packets that is reordered or doubled.
    pub disorder: u64,
    pub one_way: Duration,
    pub path_mtu: usize,
    /// Whether packets above the path MTU vanish without an ICMP message.
    pub black_hole: bool,
    pub mss: u16,
    /// The size of the client's receive buffer.
    pub buffer: i64,
    /// The application reads this many bytes, writes everything, and only then reads on.
    pub answers_after: Option<i64>,
    /// Whether the client changes the size of its receive buffer, down to 0.
    pub shrinks: bool,
    /// Whether the application pauses while it reads.
    pub slow_reader: bool,
    /// Whether the client offers SACK and window scaling.
    pub modern: bool,
}

impl Plan {
    pub const LAN: Self = Self {
        seed: 0,
        upload: 0,
        download: 0,
        loss: 0,
        disorder: 0,
        one_way: Duration::from_micros(250),
        path_mtu: 1500,
        black_hole: false,
        mss: 1460,
        buffer: 1 << 20,
        answers_after: None,
        shrinks: false,
        slow_reader: false,
        modern: true,
    };
}

struct Client {
    plan: Plan,
    script: Option<Script>,
    out: Vec<Vec<u8>>,
    buffer: i64,
    received: i64,
    ahead: BTreeMap<i64, i64>,
    fin: Option<i64>,
    ack_due: Option<Duration>,
    acked: i64,
    next: i64,
    edge: i64,
    duplicates: u32,
    timeout: Duration,
}

impl Client {
    fn has_fin(&self) -> bool {
        self.fin == Some(self.received)
    }

    fn scale(&self, shift: u8) -> u8 {
        if self.plan.modern { shift } else { 0 }
    }

    fn window(&self) -> u16 {
        (self.buffer >> self.scale(CLIENT_SCALE)).min(65_535) as u16
    }

    fn send(&mut self, control: TcpControl, at: i64, len: i64) {
        let Some(script) = self.script else { return };
        let ack = self.received + i64::from(self.has_fin());
        let mut segment = script.segment(control, at, ack, self.window());
        segment.payload = pattern(at.max(0), len as usize);
        let ahead = self.ahead.iter().filter(|_| self.plan.modern);
        for (range, (&from, &to)) in segment.sack_ranges.iter_mut().zip(ahead) {
            *range = Some((script.server.seq(from), script.server.seq(to)));
        }
        self.out.push(script.key.packet(&segment));
        self.ack_due = None;
    }

    fn send_ack(&mut self) {
        self.send(
            TcpControl::None,
            self.next.min(self.edge).max(self.acked),
            0,
        );
    }

    /// Sends the segment at `at`, and returns its end.
    fn send_data(&mut self, at: i64) -> i64 {
        let len = (self.plan.upload.min(self.edge.max(at + 1)) - at).min(self.plan.mss.into());
        let last = at + len == self.plan.upload;
        let control = [TcpControl::None, TcpControl::Fin][usize::from(last)];
        self.send(control, at, len);
        at + len + i64::from(last)
    }

    fn receive(&mut self, packet: &[u8], now: Duration) {
        let (key, segment) = segment::parse(packet).unwrap();
        if segment.control == TcpControl::Syn {
            let server = Origin(number(segment.seq_number + 1));
            self.script = Some(Script { key, server });
            self.edge = self.edge.max(segment.window_len.into());
            return self.send_ack();
        }
        let script = self.script.unwrap();
        if segment.control == TcpControl::Rst {
            // A late segment may reach a connection that has ended.
            assert!(self.has_fin(), "reset in {:?}", self.plan);
            self.acked = self.plan.upload + 1;
            return;
        }
        let start = script
            .server
            .position(number(segment.seq_number), self.received);
        let end = start + segment.payload.len() as i64;
        let limit = self.received + (i64::from(self.window()) << self.scale(CLIENT_SCALE));
        let expected = self.received + i64::from(self.has_fin());
        if start + segment.segment_len() as i64 >= expected && start <= limit.max(expected) {
            self.take_ack(&segment, now);
        } else if start > expected && segment.segment_len() == 0 {
            return;
        }
        if segment.segment_len() == 0 {
            if start < expected {
                self.send_ack();
            }
            return;
        }
        assert!(segment.payload == pattern(start, segment.payload.len()));
        assert!(segment.payload.len() <= self.plan.mss.into());
        let in_order = start == self.received && end <= limit && self.ahead.is_empty();
        if segment.control == TcpControl::Fin && end <= limit {
            self.fin = Some(end);
        }
        let (mut from, mut to) = (start.max(self.received), end.min(limit));
        if from < to {
            self.ahead.retain(|&a, &mut b| {
                let apart = b < from || to < a;
                if !apart {
                    (from, to) = (from.min(a), to.max(b));
                }
                apart
            });
            self.ahead.insert(from, to);
            self.received = self.ahead.remove(&self.received).unwrap_or(self.received);
        }
        if in_order && self.ack_due.is_none() && !self.has_fin() {
            self.ack_due = Some(now + ms(200));
        } else {
            self.send_ack();
        }
    }

    fn take_ack(&mut self, segment: &TcpRepr<'_>, now: Duration) {
        let ack = CLIENT.position(number(segment.ack_number.unwrap()), self.acked);
        if ack < self.acked {
            return;
        }
        self.edge = ack + (i64::from(segment.window_len) << self.scale(4));
        if ack > self.acked {
            (self.acked, self.next) = (ack, self.next.max(ack));
            (self.duplicates, self.timeout) = (0, now + ms(300));
        }
        if segment.sack_ranges[0].is_some() {
            self.duplicates += 1;
            if self.duplicates == 2 {
                self.send_data(self.acked);
            }
        }
    }

    fn run(&mut self, now: Duration) {
        if now >= self.timeout {
            self.timeout = now + ms(300);
            if self.script.is_none() {
                let mut syn = syn(client_key(0));
                syn.max_seg_size = Some(self.plan.mss);
                if !self.plan.modern {
                    (syn.window_scale, syn.sack_permitted) = (None, false);
                }
                self.out.push(client_key(0).packet(&syn));
            } else if self.acked <= self.plan.upload {
                self.next = self.send_data(self.acked);
            }
        }
        while self.script.is_some() && self.next <= self.plan.upload && self.next < self.edge {
            self.next = self.send_data(self.next);
        }
        if self.ack_due.is_some_and(|due| due <= now) {
            self.send_ack();
        }
    }
}

/// Reads and writes, but only after it has been woken.
#[derive(Default)]
struct Application {
    woken: Arc<Flag>,
    read: i64,
    written: i64,
    eof: bool,
}

#[derive(Default)]
struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Relaxed);
    }
}

impl Application {
    fn must_answer(&self, plan: &Plan) -> bool {
        self.written < plan.download && plan.answers_after.is_some_and(|at| self.read >= at)
    }

    fn run(&mut self, connection: &Connection, plan: &Plan, reads: bool) {
        let waker = Waker::from(self.woken.clone());
        let cx = &mut Context::from_waker(&waker);
        let mut room = [0; 8000];
        while reads
            && !self.eof
            && !self.must_answer(plan)
            && connection.poll_read_ready(cx).is_ready()
        {
            let len = connection.try_read(&mut room).unwrap();
            assert!(room[..len] == *pattern(self.read, len), "{plan:?}");
            self.read += len as i64;
            self.eof = len == 0;
        }
        let writes = plan.answers_after.is_none() || self.eof || self.must_answer(plan);
        while writes && self.written < plan.download && connection.poll_write_ready(cx).is_ready() {
            let bytes = pattern(
                self.written,
                (plan.download - self.written).min(16_384) as usize,
            );
            self.written += connection.try_write(bytes).unwrap() as i64;
            self.woken
                .0
                .fetch_or(self.written == plan.download, Relaxed);
        }
        if self.written == plan.download {
            connection.finish_writing();
        }
    }
}

/// The packets in one direction, with their times of arrival.
#[derive(Default)]
struct Path(VecDeque<(Duration, Vec<u8>)>);

impl Path {
    fn send(&mut self, packet: Vec<u8>, plan: &Plan, random: &mut Random, now: Duration) {
        if random.below(100) < plan.loss {
            return;
        }
        if random.below(100) < plan.disorder {
            self.0.push_back((now + plan.one_way, packet.clone()));
        }
        self.0.push_back((now + plan.one_way, packet));
        if random.below(100) < plan.disorder {
            let last = self.0.len() - 1;
            self.0
                .swap(last, last.saturating_sub(random.below(5) as usize));
        }
    }

    fn arrived(&mut self, now: Duration) -> Option<Vec<u8>> {
        self.0.front().filter(|(at, _)| *at <= now)?;
        self.0.pop_front().map(|(_, packet)| packet)
    }
}

pub struct Outcome {
    pub time: Duration,
    pub connection: Connection,
}

/// Runs until both streams have arrived whole. Panics if that takes more than 120 s.
pub fn transfer(network: &mut Network, plan: Plan) -> Outcome {
    let (mut random, started) = (Random(plan.seed), network.now());
    let mut client = Client {
        plan,
        script: None,
        out: Vec::new(),
        buffer: plan.buffer,
        received: 0,
        ahead: BTreeMap::new(),
        fin: None,
        ack_due: None,
        acked: 0,
        next: 0,
        edge: 0,
        duplicates: 0,
        timeout: started,
    };
    let (mut up, mut down) = (Path::default(), Path::default());
    let (mut application, mut connection) = (Application::default(), None);
    let (mut change, mut reads) = (started, true);
    loop {
        let now = network.now();
        assert!(now - started < secs(120), "hung: {plan:?}");
        if now >= change {
            change = now + plan.one_way * random.below(40) as u32;
            if plan.shrinks {
                client.buffer = random.pick(&[0, 0, 512, 3000, 20_000, 1 << 20, 1 << 20]);
                client.send_ack();
            }
            if plan.slow_reader {
                reads = !reads;
                application.woken.0.store(true, Relaxed);
            }
        }
        while let Some(packet) = down.arrived(now) {
            match packet.len() > plan.path_mtu {
                true if plan.black_hole => {}
                true => (network.stack).packet_too_big(&packet[..28], plan.path_mtu as u16),
                false => client.receive(&packet, now),
            }
        }
        client.run(now);
        for packet in client.out.drain(..) {
            up.send(packet, &plan, &mut random, now);
        }
        let batch = std::iter::from_fn(|| up.arrived(now));
        if batch.map(|p| network.stack.receive(HOP, &p, true)).count() > 0 {
            network.poll();
        }
        if let Some(accepted) = network.stack.accept() {
            connection = Some(accepted);
            application.woken.0.store(true, Relaxed);
        }
        if let Some(connection) = &connection {
            while application.woken.0.swap(false, Relaxed) {
                application.run(connection, &plan, reads);
            }
        }
        let due = network.due();
        for packet in network.packets() {
            down.send(packet, &plan, &mut random, now);
        }
        let done = application.eof && client.has_fin();
        if let Some(connection) = connection.take_if(|c| done && c.unacknowledged() == 0) {
            let lengths = (application.read, client.received);
            assert_eq!(lengths, (plan.upload, plan.download), "{plan:?}");
            assert_eq!(network.stack.counters().panics, 0, "{plan:?}");
            return Outcome {
                time: now - started,
                connection,
            };
        }
        let arrivals = [&up, &down].map(|path| path.0.front().map(|(at, _)| *at));
        let timers = [due, client.ack_due, Some(client.timeout), Some(change)];
        let next = arrivals.into_iter().chain(timers).flatten().min().unwrap();
        network.wait(next.saturating_sub(now));
    }
}
