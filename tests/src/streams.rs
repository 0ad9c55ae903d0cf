//! Long-lived connections to sample servers, each from its own address. Every byte depends on its
//! connection and position, so the echo shows loss, repetition and corruption in both directions.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::ops::Range;
use std::os::fd::{AsRawFd as _, RawFd};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::client::{connect_from, many};
use crate::netns::Machine;
use crate::poll::Poll;
use crate::{sys, wait};

/// Bytes per message.
const MESSAGE: u64 = 200;
/// How often the thread looks for messages that are due.
const TICK: Duration = Duration::from_millis(5);
/// The limit for one attempt to connect. It allows for one lost SYN.
const CONNECT: Duration = Duration::from_secs(2);
/// The limit for all attempts of one client.
const BOUND: Duration = Duration::from_secs(40);
/// Clients that no stream uses, and enough of them to reach each of a few servers.
const SCOUTS: Range<u32> = 50_000..50_030;

/// Sends on every connection at a fixed interval until it is dropped.
pub struct Streams {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
    namespace: String,
    to: SocketAddr,
    count: u32,
}

/// What happened since the last [`Streams::settle`].
#[derive(Debug, Default)]
pub struct Tally {
    pub lost: Vec<Lost>,
    pub verified_bytes: u64,
    pub corrupt_bytes: u64,
    /// The longest wait for an echo that did arrive.
    pub silence: Duration,
}

#[derive(Debug)]
pub struct Lost {
    pub client: IpAddr,
    pub server: String,
    /// `TimedOut` if the connection hung.
    pub cause: ErrorKind,
    at: Instant,
}

struct Shared {
    poll: Poll,
    every: Duration,
    stop: AtomicBool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    open: BTreeMap<RawFd, Stream>,
    tally: Tally,
}

struct Stream {
    socket: TcpStream,
    client: IpAddr,
    server: String,
    seed: u64,
    sent: u64,
    echoed: u64,
    /// The value of `echoed` that [`Streams::settle`] waits for.
    goal: u64,
    due: Instant,
    waiting_since: Option<Instant>,
}

impl Streams {
    /// Returns when `count` connections are established. `machine` must be `client-1`.
    pub fn open(machine: &Machine, to: SocketAddr, count: u32, every: Duration) -> Streams {
        let shared = Arc::new(Shared {
            poll: Poll::new(),
            every,
            stop: AtomicBool::new(false),
            state: Mutex::default(),
        });
        let thread = std::thread::spawn({
            let shared = shared.clone();
            move || shared.run()
        });
        let streams = Streams {
            shared,
            thread: Some(thread),
            namespace: machine.namespace().to_owned(),
            to,
            count,
        };
        streams.refill();
        streams
    }

    /// Connects every client that has no connection.
    pub fn refill(&self) {
        let connected: BTreeSet<_> = self.shared.lock().open.values().map(|s| s.client).collect();
        let open = |index: u32| {
            let client = many::address_like(self.to.ip(), index);
            if connected.contains(&client) {
                return;
            }
            let (socket, server) = wait::until(&format!("{client} to connect"), BOUND, || {
                greet(client, self.to).map_err(|error| error.to_string())
            });
            socket.set_nonblocking(true).expect("an open socket");
            let fd = socket.as_raw_fd();
            let stream = Stream {
                socket,
                client,
                server,
                seed: u64::from(index) << 40,
                sent: 0,
                echoed: 0,
                goal: 0,
                due: Instant::now() + self.shared.every * index / self.count,
                waiting_since: None,
            };
            self.shared.lock().open.insert(fd, stream);
            self.shared.poll.add(fd, true, false);
        };
        sys::in_netns(&self.namespace, || (0..self.count).for_each(open))
            .expect("the client's namespace exists");
    }

    /// The number of open connections, by server.
    pub fn servers(&self) -> BTreeMap<String, usize> {
        let mut servers = BTreeMap::new();
        for stream in self.shared.lock().open.values() {
            *servers.entry(stream.server.clone()).or_default() += 1;
        }
        servers
    }

    /// Closes the connections to a server that died at `death`. They do not count as lost.
    pub fn abandon(&self, server: &str, death: Instant) {
        let mut state = self.shared.lock();
        state.open.retain(|_, stream| stream.server != server);
        let lost = &mut state.tally.lost;
        lost.retain(|lost| lost.server != server || lost.at < death);
    }

    /// Waits until every connection has echoed a new message. One that takes longer than `bound`
    /// is closed and counts as lost.
    pub fn settle(&self, bound: Duration) -> Tally {
        for stream in self.shared.lock().open.values_mut() {
            stream.goal = stream.sent + MESSAGE;
        }
        let hung = wait::try_until(bound, || match self.shared.lock().behind().len() {
            0 => Ok(()),
            count => Err(count.to_string()),
        });
        let mut state = self.shared.lock();
        if hung.is_err() {
            for fd in state.behind() {
                state.lose(fd, ErrorKind::TimedOut);
            }
        }
        std::mem::take(&mut state.tally)
    }
}

impl Drop for Streams {
    fn drop(&mut self) {
        self.shared.stop.store(true, Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl Tally {
    /// Panics if a connection was lost or a byte was wrong.
    #[track_caller]
    pub fn assert_intact(&self, when: &str) {
        assert_eq!(self.corrupt_bytes, 0, "{when}: corrupt bytes");
        let (count, first) = (self.lost.len(), &self.lost[..self.lost.len().min(5)]);
        assert_eq!(count, 0, "{when}: connections were lost, such as {first:?}");
        assert!(self.verified_bytes > 0, "{when}: no byte was echoed");
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread panics with the lock")
    }

    fn run(&self) {
        let mut ticked = Instant::now();
        while !self.stop.load(Relaxed) {
            let ready = self.poll.wait(TICK.as_millis() as i32);
            let (state, now) = (&mut *self.lock(), Instant::now());
            let mut failed = Vec::new();
            for fd in ready {
                if let Some(stream) = state.open.get_mut(&fd) {
                    failed.extend(stream.receive(now, &mut state.tally).err().map(|e| (fd, e)));
                }
            }
            if now - ticked >= TICK {
                ticked = now;
                for (fd, stream) in state.open.iter_mut().filter(|(_, s)| s.due <= now) {
                    // Keeping the phase spreads the load again after a pause.
                    while stream.due <= now {
                        stream.due += self.every;
                    }
                    failed.extend(stream.send(now).err().map(|e| (*fd, e)));
                }
            }
            for (fd, error) in failed {
                if error.kind() != ErrorKind::WouldBlock {
                    state.lose(fd, error.kind());
                }
            }
        }
    }
}

impl State {
    fn behind(&self) -> Vec<RawFd> {
        let behind = self.open.iter().filter(|(_, s)| s.echoed < s.goal);
        behind.map(|(fd, _)| *fd).collect()
    }

    fn lose(&mut self, fd: RawFd, cause: ErrorKind) {
        if let Some(Stream { client, server, .. }) = self.open.remove(&fd) {
            let at = Instant::now();
            self.tally.lost.push(Lost {
                client,
                server,
                cause,
                at,
            });
        }
    }
}

impl Stream {
    fn byte(&self, position: u64) -> u8 {
        let mixed = (self.seed + position).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        ((mixed ^ (mixed >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 56) as u8
    }

    fn send(&mut self, now: Instant) -> io::Result<()> {
        let positions = self.sent..self.sent + MESSAGE;
        let message: Vec<u8> = positions.map(|position| self.byte(position)).collect();
        self.sent += self.socket.write(&message)? as u64;
        self.waiting_since.get_or_insert(now);
        Ok(())
    }

    fn receive(&mut self, now: Instant, tally: &mut Tally) -> io::Result<()> {
        let mut buffer = [0; 4096];
        let length = self.socket.read(&mut buffer)?;
        if length == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        for &byte in &buffer[..length] {
            match self.echoed < self.sent && byte == self.byte(self.echoed) {
                true => tally.verified_bytes += 1,
                false => tally.corrupt_bytes += 1,
            }
            self.echoed += 1;
        }
        if let Some(since) = self.waiting_since {
            tally.silence = tally.silence.max(now - since);
        }
        self.waiting_since = (self.echoed < self.sent).then_some(now);
        Ok(())
    }
}

/// Connects in the calling thread's namespace, and reads the server's banner.
fn greet(client: IpAddr, to: SocketAddr) -> io::Result<(TcpStream, String)> {
    let mut socket = connect_from(client, to).ok_or(ErrorKind::NotConnected)?;
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(CONNECT))?;
    let (mut banner, mut byte) = (String::new(), [0]);
    loop {
        socket.read_exact(&mut byte)?;
        match byte {
            [b'\n'] => return Ok((socket, banner)),
            [other] => banner.push(char::from(other)),
        }
    }
}

/// Connects each of these clients of `client-1` once, and returns the banners in order.
pub fn banners(
    machine: &Machine,
    clients: Range<u32>,
    to: SocketAddr,
) -> Result<Vec<String>, String> {
    let banner = |index| {
        let client = many::address_like(to.ip(), index);
        let greeted = greet(client, to).map_err(|error| format!("{client} to {to}: {error}"));
        greeted.map(|(_, banner)| banner)
    };
    sys::in_netns(machine.namespace(), || clients.map(banner).collect())
        .expect("the client's namespace exists")
}

/// Waits until new connections reach exactly the sample servers of these nodes.
#[track_caller]
pub fn wait_for_servers(machine: &Machine, to: SocketAddr, nodes: &[u8]) {
    let wanted: BTreeSet<_> = nodes.iter().map(|node| format!("server-{node}")).collect();
    wait::until(&format!("clients to reach {wanted:?}"), BOUND, || {
        let reached = BTreeSet::from_iter(banners(machine, SCOUTS, to)?);
        let is_complete = reached == wanted;
        is_complete.then_some(()).ok_or(format!("{reached:?}"))
    });
}
