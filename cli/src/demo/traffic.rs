//! The demo's client. It connects to the virtual IP repeatedly from one source address, and records
//! which server responded and when.

use ha_core::base::sync::lock;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tokio::io::AsyncReadExt;
use tokio::net::TcpSocket;

use crate::clock;

/// Delay between requests.
const PAUSE: Duration = Duration::from_millis(10);
/// Request timeout, including the connect.
const TIMEOUT: Duration = Duration::from_millis(250);

#[derive(Clone, Debug, Default)]
pub struct ClientStats {
    pub answers: u64,
    /// Requests without a response.
    pub failures: u64,
    /// The last server to respond; empty before the first response.
    pub server: String,
    /// Each change of server, as (from, to).
    pub moves: Vec<(String, String)>,
    pub answers_since_mark: u64,
    last_answer: Option<Instant>,
    longest_gap: Duration,
}

impl ClientStats {
    pub fn answered(&mut self, now: Instant, server: &str) {
        self.longest_gap = self.gap(now);
        self.last_answer = Some(now);
        self.answers += 1;
        self.answers_since_mark += 1;
        if self.server != server {
            if !self.server.is_empty() {
                self.moves.push((self.server.clone(), server.to_string()));
            }
            self.server = server.to_string();
        }
    }

    pub fn failed(&mut self) {
        self.failures += 1;
    }

    /// Starts a new measurement. A pause in progress counts from its beginning.
    pub fn mark(&mut self) {
        self.longest_gap = Duration::ZERO;
        self.answers_since_mark = 0;
    }

    /// The longest pause between responses since the mark, including the current one.
    pub fn gap(&self, now: Instant) -> Duration {
        self.longest_gap
            .max(self.since_last(now).unwrap_or_default())
    }

    /// Time since the last response.
    pub fn since_last(&self, now: Instant) -> Option<Duration> {
        self.last_answer
            .map(|last| now.saturating_duration_since(last))
    }
}

/// A client that sends requests until it is dropped.
#[derive(Debug)]
pub struct Traffic {
    shared: Arc<(AtomicBool, Mutex<ClientStats>)>,
    thread: Option<JoinHandle<()>>,
}

impl Traffic {
    /// Starts the client thread. A response counts only if it is one of `names`.
    pub fn start(from: IpAddr, to: SocketAddr, names: &'static [&'static str]) -> io::Result<Self> {
        let shared: Arc<(AtomicBool, Mutex<ClientStats>)> = Arc::default();
        let theirs = shared.clone();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let thread = std::thread::Builder::new()
            .name("client".into())
            .spawn(move || {
                let (stop, stats) = &*theirs;
                runtime.block_on(async {
                    while !stop.load(Ordering::Relaxed) {
                        let answer = tokio::time::timeout(TIMEOUT, ask(from, to)).await;
                        let name = answer.ok().and_then(Result::ok).unwrap_or_default();
                        {
                            let mut stats = lock(stats);
                            match names.iter().find(|known| **known == name.trim_end()) {
                                Some(name) => stats.answered(clock::now(), name),
                                None => stats.failed(),
                            }
                        }
                        tokio::time::sleep(PAUSE).await;
                    }
                });
            })?;
        Ok(Traffic {
            shared,
            thread: Some(thread),
        })
    }

    pub fn stats(&self) -> ClientStats {
        self.lock().clone()
    }

    /// See [`ClientStats::mark`].
    pub fn mark(&self) {
        self.lock().mark();
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, ClientStats> {
        // The statistics are consistent after every statement, so poisoning can be ignored.
        lock(&self.shared.1)
    }
}

impl Drop for Traffic {
    fn drop(&mut self) {
        self.shared.0.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Connects and reads until the server closes.
async fn ask(from: IpAddr, to: SocketAddr) -> io::Result<String> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(SocketAddr::new(from, 0))?;
    let mut stream = socket.connect(to).await?;
    let mut text = String::new();
    (&mut stream).take(64).read_to_string(&mut text).await?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_gap_counts_from_the_answer_before_the_mark() {
        let start = clock::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut stats = ClientStats::default();
        stats.answered(at(0), "alpha");
        stats.answered(at(900), "alpha");
        stats.mark();
        assert_eq!(
            stats.gap(at(910)),
            Duration::from_millis(10),
            "what was before the mark is forgotten"
        );
        stats.failed();
        stats.answered(at(1_300), "alpha");
        stats.answered(at(1_310), "alpha");
        assert_eq!(stats.gap(at(1_311)), Duration::from_millis(400));
        assert_eq!(
            (stats.answers, stats.answers_since_mark, stats.failures),
            (4, 2, 1)
        );
    }

    #[test]
    fn only_a_change_of_server_counts_as_a_move() {
        let now = clock::now();
        let mut stats = ClientStats::default();
        stats.answered(now, "alpha");
        assert!(stats.moves.is_empty());
        stats.answered(now, "beta");
        assert_eq!(stats.moves, [("alpha".to_string(), "beta".to_string())]);
    }
}
