//! A stack with a virtual clock and a recording wire, and helpers that send single segments.

use super::pattern;
use crate::environment::lock;
use crate::segment::{self, Key, Origin, number};
use crate::{Connection, Hop, Settings, Stack, Wire};
use smoltcp::wire::{Ipv4Packet, TcpControl, TcpPacket, TcpRepr};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub const VIP: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
pub const HOP: Hop = Hop {
    adapter: 0,
    mac: [2, 0, 0, 0, 0, 1],
    mtu: 1500,
};
/// The first byte of each client's stream. The sequence numbers wrap within a transfer.
pub const CLIENT: Origin = Origin(u32::MAX - 20_000);
pub const CLIENT_SCALE: u8 = 8;

#[derive(Default)]
pub struct Recorder {
    queued: Mutex<Vec<Vec<u8>>>,
    flushed: Mutex<Vec<Vec<u8>>>,
    pub last_hop: Mutex<Hop>,
    pub panic_once: AtomicBool,
    woken: AtomicBool,
}

impl Wire for Recorder {
    fn send(&self, hop: Hop, packet: &[u8]) {
        assert!(!self.panic_once.swap(false, Relaxed), "a planned panic");
        *lock(&self.last_hop) = hop;
        lock(&self.queued).push(packet.to_vec());
    }

    fn flush(&self) {
        lock(&self.flushed).append(&mut lock(&self.queued));
    }

    fn wake(&self) {
        self.woken.store(true, Relaxed);
    }
}

pub struct Network {
    pub stack: Stack,
    pub wire: Arc<Recorder>,
    time: Arc<Mutex<Duration>>,
    next_poll: Option<Duration>,
}

impl Network {
    pub fn new() -> Self {
        Self::with(|_| ())
    }

    pub fn with(change: impl FnOnce(&mut Settings)) -> Self {
        let time = Arc::new(Mutex::new(Duration::from_secs(1000)));
        let (wire, clock) = (Arc::<Recorder>::default(), time.clone());
        let mut settings = Settings::new(Arc::new(move || *lock(&clock)), [7; 16]);
        change(&mut settings);
        Self {
            stack: Stack::new(settings, wire.clone()),
            wire,
            time,
            next_poll: None,
        }
    }

    pub fn now(&self) -> Duration {
        *lock(&self.time)
    }

    pub fn poll(&mut self) {
        self.next_poll = self.stack.poll().map(|wait| self.now() + wait);
    }

    /// When the stack wants to be polled.
    pub fn due(&mut self) -> Option<Duration> {
        if self.wire.woken.swap(false, Relaxed) {
            self.poll();
        }
        self.next_poll
    }

    /// Lets time pass, and polls only when the stack has asked for it.
    pub fn wait(&mut self, time: Duration) {
        let end = self.now() + time;
        while let Some(due) = self.due().filter(|&due| due <= end) {
            *lock(&self.time) = due;
            self.poll();
            assert!(self.next_poll != Some(due), "a timer fires without end");
        }
        *lock(&self.time) = end;
    }

    /// The packets that have left since the last call.
    pub fn packets(&self) -> Vec<Vec<u8>> {
        let packets = std::mem::take(&mut *lock(&self.wire.flushed));
        for packet in &packets {
            let ip = Ipv4Packet::new_checked(&packet[..]).unwrap();
            let tcp = TcpPacket::new_checked(ip.payload()).unwrap();
            assert!(ip.verify_checksum() && ip.dont_frag());
            assert!(tcp.verify_checksum(&ip.src_addr().into(), &ip.dst_addr().into()));
        }
        packets
    }

    pub fn inject(&mut self, packet: &[u8]) {
        self.stack.receive(HOP, packet, true);
        self.poll();
    }

    /// Sends a SYN, and returns the client if it got a SYN-ACK.
    pub fn knock(&mut self, client: u32) -> Option<Script> {
        let key = client_key(client);
        self.knock_with(key, &syn(key))
    }

    pub fn knock_with(&mut self, key: Key, syn: &TcpRepr<'_>) -> Option<Script> {
        self.inject(&key.packet(syn));
        let packet = self.packets().pop()?;
        let (_, answer) = segment::parse(&packet)?;
        let server = Origin(number(answer.seq_number + 1));
        (answer.control == TcpControl::Syn).then_some(Script { key, server })
    }

    pub fn connect(&mut self, client: u32) -> (Script, Connection) {
        let script = self.knock(client).unwrap();
        self.inject(&script.ack(0, 0, 256));
        (script, self.stack.accept().unwrap())
    }

    pub fn connect_without_scaling(&mut self, client: u32) -> (Script, Connection) {
        let key = client_key(client);
        let mut syn = syn(key);
        syn.window_scale = None;
        let script = self.knock_with(key, &syn).unwrap();
        self.inject(&script.ack(0, 0, u16::MAX));
        (script, self.stack.accept().unwrap())
    }
}

/// A connection as the client with this number sees it.
pub fn client_key(client: u32) -> Key {
    Key {
        local: SocketAddrV4::new(Ipv4Addr::from(0x0a00_0001 + client), 50_000),
        peer: SocketAddrV4::new(VIP, 9100),
    }
}

/// The SYN of Windows: window scaling and SACK, but no timestamps.
pub fn syn(key: Key) -> TcpRepr<'static> {
    TcpRepr {
        max_seg_size: Some(1460),
        window_scale: Some(CLIENT_SCALE),
        sack_permitted: true,
        ..key.segment(TcpControl::Syn, CLIENT.seq(-1), None, 64_240)
    }
}

/// A client whose segments a test writes one by one. All numbers are stream positions.
#[derive(Clone, Copy)]
pub struct Script {
    pub key: Key,
    pub server: Origin,
}

/// A segment from the stack.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Seen {
    pub control: TcpControl,
    pub start: i64,
    pub len: usize,
    pub ack: i64,
    pub window: u16,
}

impl Script {
    pub fn segment(&self, control: TcpControl, at: i64, ack: i64, window: u16) -> TcpRepr<'static> {
        let ack = Some(self.server.seq(ack));
        self.key.segment(control, CLIENT.seq(at), ack, window)
    }

    pub fn ack(&self, at: i64, ack: i64, window: u16) -> Vec<u8> {
        (self.key).packet(&self.segment(TcpControl::None, at, ack, window))
    }

    pub fn data(&self, control: TcpControl, at: i64, len: usize, ack: i64) -> Vec<u8> {
        self.key.packet(&TcpRepr {
            payload: pattern(at, len),
            ..self.segment(control, at, ack, 256)
        })
    }

    pub fn seen(&self, network: &Network) -> Vec<Seen> {
        let see = |packet: &Vec<u8>| {
            let (_, segment) = segment::parse(packet).unwrap();
            let ack = segment.ack_number.map(number);
            Seen {
                control: segment.control,
                start: self.server.position(number(segment.seq_number), 0),
                len: segment.payload.len(),
                ack: ack.map_or(-1, |ack| CLIENT.position(ack, 0)),
                window: segment.window_len,
            }
        };
        network.packets().iter().map(see).collect()
    }

    pub fn controls(&self, network: &Network) -> Vec<TcpControl> {
        self.seen(network).iter().map(|seen| seen.control).collect()
    }
}

/// Reads and verifies a stream from its start. Returns its length, and the error that ended it.
pub fn read_all(connection: &Connection) -> (usize, Option<std::io::ErrorKind>) {
    let (mut room, mut total) = ([0; 4096], 0);
    loop {
        match connection.try_read(&mut room) {
            Ok(0) => return (total, None),
            Ok(len) => {
                assert!(room[..len] == *pattern(total as i64, len));
                total += len;
            }
            Err(e) => return (total, Some(e.kind())),
        }
    }
}
