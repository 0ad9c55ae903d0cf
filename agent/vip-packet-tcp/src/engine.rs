//! One smoltcp socket with an interface and a clock of its own.
//!
//! The socket joins its connection in mid-stream through a replayed handshake, and stays in the
//! state ESTABLISHED. It shares the peer's sequence numbers, but has its own for what it sends.

use crate::budget::{Grant, Sizes};
use crate::handshake::Agreement;
use crate::sack::Block;
use crate::segment::{HEADERS, IP_HEADER, Origin, number};
use smoltcp::iface::{Config, Interface, SocketHandle, SocketSet};
use smoltcp::phy::{self, ChecksumCapabilities, DeviceCapabilities, Medium};
use smoltcp::socket::tcp::{CongestionControl, Socket, SocketBuffer, State};
use smoltcp::time::{self, Instant};
use smoltcp::wire::{HardwareAddress, IpCidr, TcpControl, TcpPacket, TcpRepr};
use std::time::Duration;

/// How much faster than real time the socket's clock runs. This turns smoltcp's fixed range of
/// retransmission timeouts, 1 to 60 s, into 333 ms to 20 s. The lower end has to stay above the
/// 200 ms for which Windows delays an ACK.
const CLOCK_SPEED: u32 = 3;
/// The initial congestion window in segments (RFC 6928). smoltcp starts with 2048 bytes, which is
/// one full segment, and so would wait for a delayed ACK.
const INITIAL_WINDOW: usize = 10;
/// The most parts into which one ACK is divided.
const MAX_ACK_PARTS: i64 = 32;

/// Where a new socket joins its connection.
pub(crate) struct Start {
    pub(crate) agreement: Agreement,
    pub(crate) mtu: u16,
    /// The position of the first byte that the peer has not acknowledged.
    pub(crate) acked: i64,
    /// The position of the first byte that the application has not read.
    pub(crate) read: i64,
    /// The peer's window, not yet scaled.
    pub(crate) window: u16,
    pub(crate) round_trip: Duration,
    pub(crate) now: Duration,
}

/// A segment that the socket wants to send. [`Engine::packet`] holds it.
#[derive(Clone, Copy)]
pub(crate) struct Output {
    pub(crate) position: i64,
    pub(crate) len: usize,
    /// The receive window in bytes.
    pub(crate) window: usize,
}

pub(crate) struct Engine {
    interface: Interface,
    sockets: SocketSet<'static>,
    handle: SocketHandle,
    port: Port,
    agreement: Agreement,
    /// The socket's own sequence numbers.
    outgoing: Origin,
    /// The scale of the socket's windows, which it derives from its buffer size.
    shift: u8,
    /// The acknowledgement and window that the socket saw last.
    acked: i64,
    window: u16,
    read: i64,
    clock: Instant,
    /// The real time at which `clock` was last set.
    now: Duration,
    grant: Grant,
}

impl Engine {
    pub(crate) fn new(start: &Start, grant: Grant) -> Box<Self> {
        let buffer = |size| SocketBuffer::new(vec![0; size]);
        let mut socket = Socket::new(buffer(grant.sizes.receive), buffer(grant.sizes.send));
        socket.set_congestion_control(CongestionControl::Reno);
        // The stack polls once for each batch of packets, which already combines ACKs.
        socket.set_ack_delay(None);
        socket
            .listen(start.agreement.key.local.port())
            .expect("a parsed segment has no port 0");
        let mut sockets = SocketSet::new(Vec::with_capacity(1));
        let mut port = Port {
            mtu: start.mtu.into(),
            input: Vec::new(),
            output: Vec::new(),
        };
        let mut engine = Box::new(Self {
            interface: port.interface(&start.agreement),
            handle: sockets.add(socket),
            sockets,
            port,
            agreement: start.agreement,
            outgoing: Origin(0),
            shift: 0,
            acked: start.acked,
            window: start.window,
            read: start.read,
            clock: Instant::ZERO,
            now: start.now,
            grant,
        });
        engine.replay_handshake(start.round_trip);
        engine.open_congestion_window(INITIAL_WINDOW - 1);
        engine
    }

    fn replay_handshake(&mut self, round_trip: Duration) {
        let Agreement { key, options, .. } = self.agreement;
        let seq = self.agreement.incoming.seq(self.read - 1);
        self.input(&TcpRepr {
            max_seg_size: Some(self.mss() as u16),
            window_scale: options.scale,
            sack_permitted: options.sack,
            ..key.reversed().segment(TcpControl::Syn, seq, None, 0)
        });
        self.transmit(false);
        let (_, answer) = crate::segment::parse(&self.port.output).expect("smoltcp answers a SYN");
        self.shift = answer.window_scale.unwrap_or(0);
        self.outgoing = Origin(number(answer.seq_number + 1).wrapping_sub(self.acked as u32));
        self.clock += time::Duration::from(round_trip * CLOCK_SPEED);
        self.repeat_ack();
        assert_eq!(self.socket().state(), State::Established);
    }

    /// Widens the congestion window of an empty socket, by acknowledging bytes that it never sent.
    fn open_congestion_window(&mut self, segments: usize) {
        let len = self.mss().min(self.sizes().send);
        for _ in 0..segments {
            let queued = self.socket_mut().send(|_| (len, ()));
            queued.expect("the socket is established");
            self.outgoing.0 = self.outgoing.0.wrapping_add(len as u32);
            self.repeat_ack();
        }
    }

    /// Moves the queued bytes to a socket with other buffers. `sent` is the end of the bytes in
    /// flight. Bytes that were received out of order are lost.
    pub(crate) fn resized(
        mut self: Box<Self>,
        start: &Start,
        grant: Grant,
        sent: i64,
    ) -> Box<Self> {
        let mut unread = vec![0; self.socket().recv_queue()];
        self.peek(&mut unread);
        let queued = self.take_send_queue();
        let (in_flight, unsent) = queued.split_at((sent - start.acked) as usize);

        let mut next = Self::new(start, grant);
        next.open_congestion_window((in_flight.len() / next.mss()).saturating_sub(INITIAL_WINDOW));
        for part in unread.chunks(next.mss()) {
            next.receive(next.received(), part);
            // An unscaled window is smaller than the buffer, and only an ACK moves it on. A scaled
            // one must stay as large as it starts, because an ACK would round it down.
            if next.shift == 0 {
                next.transmit(false);
            }
        }
        let mut copied = next.write(in_flight);
        while next.transmit(false).is_some() {}
        copied += next.write(unsent);
        assert_eq!(copied, queued.len());
        assert_eq!(next.received(), self.received());
        next
    }

    /// smoltcp has no access to its send queue, so this plays a peer that receives all of it.
    fn take_send_queue(&mut self) -> Vec<u8> {
        let mut queued = Vec::with_capacity(self.socket().send_queue());
        self.acknowledge(self.acked, u16::MAX);
        self.rewind();
        while self.socket().send_queue() > 0 {
            let output = self.transmit(false).expect("the window is open");
            assert!(output.position == self.acked && output.len > 0);
            queued.extend_from_slice(&self.port.output[self.port.output.len() - output.len..]);
            self.acknowledge(self.acked + output.len as i64, u16::MAX);
        }
        queued
    }

    pub(crate) const fn sizes(&self) -> Sizes {
        self.grant.sizes
    }

    pub(crate) fn mss(&self) -> usize {
        usize::from(self.agreement.options.mss).min(self.port.mtu - HEADERS)
    }

    /// smoltcp ignores ICMP, and reads the MTU only when an interface is created.
    pub(crate) fn set_mtu(&mut self, mtu: u16) {
        self.port.mtu = mtu.into();
        self.interface = self.port.interface(&self.agreement);
    }

    /// Advances the socket's clock to `now`, or lets the time pass without it.
    pub(crate) fn advance(&mut self, now: Duration, paused: bool) {
        if !paused {
            self.clock += time::Duration::from(now.saturating_sub(self.now) * CLOCK_SPEED);
        }
        self.now = now;
    }

    /// The real time of the socket's next timer.
    pub(crate) fn deadline(&mut self) -> Option<Duration> {
        let at = self.interface.poll_at(self.clock, &self.sockets)?;
        let micros = (at.total_micros() - self.clock.total_micros()).max(0) as u64;
        Some(self.now + Duration::from_micros(micros / u64::from(CLOCK_SPEED) + 1))
    }

    /// The end of the bytes that have been received in order.
    pub(crate) fn received(&self) -> i64 {
        self.read + self.socket().recv_queue() as i64
    }

    pub(crate) fn peek(&mut self, room: &mut [u8]) -> usize {
        self.socket_mut().peek_slice(room).unwrap_or(0)
    }

    pub(crate) fn read(&mut self, room: &mut [u8]) -> usize {
        let len = self.socket_mut().recv_slice(room).unwrap_or(0);
        self.read += len as i64;
        len
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) -> usize {
        let written = self.socket_mut().send_slice(bytes);
        written.expect("the socket is established")
    }

    /// Passes on bytes that lie within the receive buffer. Bytes out of order get an answer.
    pub(crate) fn receive(&mut self, position: i64, payload: &[u8]) -> Option<Output> {
        self.input(&TcpRepr {
            payload,
            ..self.peer_segment(position)
        })
    }

    /// Passes on a new acknowledgement or window, and never a duplicate.
    ///
    /// smoltcp widens its congestion window for each ACK, whatever that covers. An ACK for many
    /// segments is therefore divided, which amounts to byte counting (RFC 3465).
    pub(crate) fn acknowledge(&mut self, acked: i64, window: u16) {
        if (acked, window) == (self.acked, self.window) {
            return;
        }
        self.window = window;
        let step = (self.mss() as i64).max((acked - self.acked) / MAX_ACK_PARTS);
        loop {
            self.acked = acked.min(self.acked + step);
            self.repeat_ack();
            if self.acked == acked {
                break;
            }
        }
    }

    /// Passes on the last acknowledgement again.
    pub(crate) fn repeat_ack(&mut self) {
        self.input(&self.peer_segment(self.received()));
    }

    /// Makes the socket send its oldest segment again, by showing it three duplicate ACKs.
    pub(crate) fn provoke(&mut self) {
        // A change of the window restarts smoltcp's count of duplicates.
        let window = self.window;
        self.acknowledge(self.acked, if window == 1 { 2 } else { 1 });
        self.acknowledge(self.acked, window);
        for _ in 0..3 {
            self.repeat_ack();
        }
    }

    /// Makes the socket send all unacknowledged bytes again, as after a timeout.
    pub(crate) fn rewind(&mut self) {
        // Sending a segment starts the timer, if it is not running.
        self.provoke();
        self.transmit(false);
        self.clock += time::Duration::from_secs(60);
    }

    /// Takes the next segment. With `only_full`, a short one waits while others are in flight.
    pub(crate) fn transmit(&mut self, only_full: bool) -> Option<Output> {
        self.socket_mut().set_nagle_enabled(only_full);
        self.port.output.clear();
        self.interface
            .poll_egress(self.clock, &mut self.port, &mut self.sockets);
        self.output()
    }

    /// The packet of the latest [`Output`], without checksums.
    pub(crate) fn packet(&mut self) -> &mut [u8] {
        &mut self.port.output
    }

    /// The block that the latest [`Output`] reports by SACK.
    pub(crate) fn reported_block(&self) -> Option<Block> {
        let (_, answer) = crate::segment::parse(&self.port.output)?;
        let (from, to) = answer.sack_ranges[0]?;
        let incoming = self.agreement.incoming;
        Some((
            incoming.position(from, self.read),
            incoming.position(to, self.read),
        ))
    }

    fn peer_segment(&self, position: i64) -> TcpRepr<'static> {
        let seq = self.agreement.incoming.seq(position);
        let ack = self.outgoing.seq(self.acked);
        let peer = self.agreement.key.reversed();
        peer.segment(TcpControl::None, seq, Some(ack), self.window)
    }

    fn input(&mut self, segment: &TcpRepr<'_>) -> Option<Output> {
        let peer = self.agreement.key.reversed();
        peer.build(segment, &mut self.port.input);
        self.port.output.clear();
        self.interface
            .poll_ingress_single(self.clock, &mut self.port, &mut self.sockets);
        self.output()
    }

    fn output(&self) -> Option<Output> {
        let tcp = TcpPacket::new_unchecked(self.port.output.get(IP_HEADER..)?);
        assert!(!tcp.rst(), "smoltcp has closed the socket");
        Some(Output {
            position: self.outgoing.position(number(tcp.seq_number()), self.acked),
            len: tcp.payload().len(),
            window: usize::from(tcp.window_len()) << self.shift,
        })
    }

    fn socket(&self) -> &Socket<'static> {
        self.sockets.get(self.handle)
    }

    fn socket_mut(&mut self) -> &mut Socket<'static> {
        self.sockets.get_mut(self.handle)
    }
}

/// A device that holds one packet in each direction.
struct Port {
    mtu: usize,
    input: Vec<u8>,
    output: Vec<u8>,
}

impl Port {
    fn interface(&mut self, agreement: &Agreement) -> Interface {
        let mut interface = Interface::new(Config::new(HardwareAddress::Ip), self, Instant::ZERO);
        let address = IpCidr::new((*agreement.key.local.ip()).into(), 32);
        interface.update_ip_addrs(|addresses| addresses.extend([address]));
        interface
    }
}

struct Incoming<'a>(&'a [u8]);
struct Outgoing<'a>(&'a mut Vec<u8>);

impl phy::RxToken for Incoming<'_> {
    fn consume<R, F: FnOnce(&[u8]) -> R>(self, read: F) -> R {
        read(self.0)
    }
}

impl phy::TxToken for Outgoing<'_> {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, len: usize, fill: F) -> R {
        self.0.resize(len, 0);
        fill(self.0)
    }
}

impl phy::Device for Port {
    type RxToken<'a> = Incoming<'a>;
    type TxToken<'a> = Outgoing<'a>;

    fn receive(&mut self, _: Instant) -> Option<(Incoming<'_>, Outgoing<'_>)> {
        Some((Incoming(&self.input), Outgoing(&mut self.output)))
    }

    fn transmit(&mut self, _: Instant) -> Option<Outgoing<'_>> {
        Some(Outgoing(&mut self.output))
    }

    fn capabilities(&self) -> DeviceCapabilities {
        let mut capabilities = DeviceCapabilities::default();
        capabilities.medium = Medium::Ip;
        capabilities.max_transmission_unit = self.mtu;
        capabilities.checksum = ChecksumCapabilities::ignored();
        capabilities
    }
}
