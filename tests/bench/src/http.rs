//! Single-threaded epoll client and server of the HTTP benchmark.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::os::fd::RawFd;
use std::time::{Duration, Instant};

use super::load::{accept, close, connect, listen, read, write};
use ha_tests::figures::quantile;
use ha_tests::poll::Poll;

/// A typical browser request.
pub const REQUEST: &[u8] = b"GET /jobs/list?page=1 HTTP/1.1\r\nHost: print.example.org\r\nUser-Agent: bench/1\r\n\
    Accept: text/html,application/xhtml+xml\r\nAccept-Language: en\r\nCookie: session=0123456789abcdef\r\n\r\n";
const REQUEST_AND_CLOSE: &[u8] = b"GET /jobs/list?page=1 HTTP/1.1\r\nHost: print.example.org\r\nConnection: close\r\n\
    User-Agent: bench/1\r\nAccept: text/html,application/xhtml+xml\r\nCookie: session=0123456789abcdef\r\n\r\n";
const ANSWER: &[u8] = b"HTTP/1.1 200 OK\r\nServer: bench\r\nDate: Mon, 30 Nov 2026 00:00:00 GMT\r\nContent-Type: text/plain\r\n\
    Content-Length: 128\r\n\r\n................................................................................................................................";
const BODY: usize = 128;
/// The number of latency samples kept. New samples replace the oldest.
const TIMES_MOST: usize = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Asks {
    /// On this many persistent connections.
    Kept(usize),
    /// A new connection for each request, this many at a time.
    New(usize),
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Answered {
    pub rate: f64,
    /// The 99th percentile of latency, in microseconds.
    pub p99_us: f64,
    pub failures: u64,
}

/// Serves until the process exits.
pub fn serve(address: SocketAddr, threads: usize) -> io::Result<()> {
    for _ in 0..threads {
        let listener = listen(address)?;
        std::thread::spawn(move || serve_on(listener));
    }
    Ok(())
}

fn serve_on(listener: RawFd) {
    let poll = Poll::new();
    poll.add(listener, true, false);
    let mut buffer = vec![0_u8; 64 << 10];
    loop {
        for fd in poll.wait(1000) {
            if fd == listener {
                while let Some(fd) = accept(listener) {
                    poll.add(fd, true, false);
                }
                continue;
            }
            // Requests and replies are small enough for a single read and write.
            let ends = match read(fd, &mut buffer, false) {
                Ok(0) => true,
                Ok(got) if buffer[..got].ends_with(b"\r\n\r\n") => write(fd, ANSWER).is_err(),
                Ok(_) => true,
                Err(error) => error.kind() != io::ErrorKind::WouldBlock,
            };
            if ends {
                close(fd);
            }
        }
    }
}

struct Load {
    asks: Asks,
    to: SocketAddr,
    poll: Poll,
    open: Vec<Option<Open>>,
    count: u64,
    failures: u64,
    times: VecDeque<u32>,
}

struct Open {
    connecting: bool,
    heard: Vec<u8>,
    began: Instant,
}

pub fn run(asks: Asks, to: SocketAddr, time: Duration) -> Answered {
    let mut load = Load {
        asks,
        to,
        poll: Poll::new(),
        open: (0..4096).map(|_| None).collect(),
        count: 0,
        failures: 0,
        times: VecDeque::new(),
    };
    let (Asks::Kept(many) | Asks::New(many)) = asks;
    (0..many).for_each(|_| load.begin());
    let mut buffer = vec![0_u8; 64 << 10];
    let began = Instant::now();
    while began.elapsed() < time {
        for fd in load.poll.wait(100) {
            if !load.step(fd, &mut buffer) {
                load.end(fd);
                load.begin();
            }
        }
    }
    let rate = load.count as f64 / began.elapsed().as_secs_f64();
    for fd in 0..load.open.len() {
        load.end(fd as RawFd);
    }
    let mut times: Vec<f64> = load.times.iter().map(|t| f64::from(*t)).collect();
    times.sort_by(f64::total_cmp);
    Answered {
        rate,
        p99_us: quantile(&times, 0.99),
        failures: load.failures,
    }
}

impl Load {
    fn begin(&mut self) {
        match connect(self.to) {
            Ok(fd) => {
                self.poll.add(fd, false, true);
                self.open[fd as usize] = Some(Open {
                    connecting: true,
                    heard: Vec::new(),
                    began: Instant::now(),
                });
            }
            Err(_) => self.failures += 1,
        }
    }

    fn end(&mut self, fd: RawFd) {
        if self.open[fd as usize].take().is_some() {
            close(fd);
        }
    }

    /// Returns whether the connection stays open.
    fn step(&mut self, fd: RawFd, buffer: &mut [u8]) -> bool {
        let Some(open) = &mut self.open[fd as usize] else {
            return true;
        };
        if open.connecting {
            open.connecting = false;
            self.poll.change(fd, true, false);
            return self.ask(fd);
        }
        match read(fd, buffer, false) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return true,
            Ok(got) if got > 0 => open.heard.extend(&buffer[..got]),
            _ => {
                self.failures += 1;
                return false;
            }
        }
        let head = open.heard.windows(4).position(|w| w == b"\r\n\r\n");
        if head.is_none_or(|at| open.heard.len() < at + 4 + BODY) {
            return true;
        }
        if !open.heard.starts_with(b"HTTP/1.1 200") {
            self.failures += 1;
            return false;
        }
        if self.times.len() == TIMES_MOST {
            self.times.pop_front();
        }
        let took = open.began.elapsed().as_micros();
        self.times
            .push_back(u32::try_from(took).unwrap_or(u32::MAX));
        self.count += 1;
        match self.asks {
            Asks::New(_) => false,
            Asks::Kept(_) => {
                open.heard.clear();
                open.began = Instant::now();
                self.ask(fd)
            }
        }
    }

    fn ask(&mut self, fd: RawFd) -> bool {
        let request = match self.asks {
            Asks::Kept(_) => REQUEST,
            Asks::New(_) => REQUEST_AND_CLOSE,
        };
        let sent = write(fd, request).is_ok_and(|n| n == request.len());
        self.failures += u64::from(!sent);
        sent
    }
}
