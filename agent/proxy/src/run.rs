//! Starts, runs and stops the workers. Each is a thread with its own runtime.
//!
//! ```text
//!   view      --> follow_view: look up counters, end the sessions of servers that are cut off
//!   gate      --> tick: resume or reset the paused sessions; check timers; flush byte counts
//!   listeners --> accept loops, UDP receivers --> sessions
//! ```

use super::events::ProxyEvent;
use super::handoff;
use super::health::ProxyHealth;
use super::listen::{self, ListenerFactory, Listeners};
use super::outbox::{Outbox, OutboxReader, outboxes};
use super::platform::{sockets as sys, udp_sockets};
use super::settings::{ListenMode, ProxyError};
use super::shared::Shared;
use super::tcp::accept::{self, ListenerKind};
use super::udp::receive::{Receiver, SocketRole};
use super::udp::state::UdpWorker;
use super::worker::{Handoff, Worker};
use super::worker_listeners::WorkerListeners;
use futures_util::future::select_all;
use ha_core::model::Protocol;
use ha_core::routing::close::CloseReason;
use ha_core::routing::journal::JournalEntry;
use ha_core::routing::session_log::LogLine;
use ha_core::routing::view::View;
use ha_vip_packet::Datagrams;
use std::net::{TcpListener, UdpSocket};
use std::sync::{Arc, Mutex, PoisonError, mpsc as std_mpsc};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::{LocalSet, spawn_local};

/// How long [`WorkerThreads::join`] waits in total.
const SHUTDOWN: Duration = Duration::from_secs(2);

/// The streams of session records, for the threads that write them.
#[derive(Debug)]
pub struct SessionFeeds {
    /// Connection history entries, if the history is enabled.
    pub journal: OutboxReader<JournalEntry>,
    /// Session log lines of frontends with `log`.
    pub log: OutboxReader<LogLine>,
}

pub(super) struct WorkerThreads {
    threads: Vec<JoinHandle<()>>,
    /// The lock only makes the proxy shareable. It is never contended.
    ended: Mutex<std_mpsc::Receiver<usize>>,
}

impl WorkerThreads {
    /// Starts one worker for each session table, and adds its listeners to `health`.
    pub(super) fn start(
        shared: &Arc<Shared>,
        mode: &ListenMode,
        view: &watch::Receiver<Arc<View>>,
        health: &mut ProxyHealth,
    ) -> Result<(WorkerThreads, SessionFeeds), ProxyError> {
        let workers = shared.tables().len();
        let (binds, tcp, udp) = (
            matches!(mode, ListenMode::Bind),
            watch::Sender::default(),
            watch::Sender::default(),
        );
        let (ended_here, ended) = std_mpsc::channel();
        let ((journals, journal), (logs, log)) = (outboxes(workers), outboxes(workers));
        let stop_on_error = shared.stop_token().clone().drop_guard();
        let mut threads = Vec::new();
        let packets = shared.packets().into_iter();
        let mut queues = packets.flat_map(|clients| clients.datagram_queues(workers));
        let (handoffs, handoff_receivers) = handoff::queues(workers);
        let channels = journals.into_iter().zip(logs).zip(handoff_receivers);
        for (index, ((journal, log), handoff_receiver)) in channels.enumerate() {
            let own = WorkerListeners::open(mode)?;
            health.add_listeners(own.addresses());
            let start = WorkerInit {
                index,
                shared: shared.clone(),
                view: view.clone(),
                own,
                datagrams: queues.next(),
                handoffs: handoffs.clone(),
                handoff_receiver,
                journal,
                log,
                tcp: SharedListeners::of(&tcp, binds && index == 0),
                udp: SharedListeners::of(&udp, binds && index == 0),
            };
            let ended = ended_here.clone();
            let thread = std::thread::Builder::new()
                .name(format!("proxy-{index}"))
                .spawn(move || run_worker(start, &ended))?;
            threads.push(thread);
        }
        stop_on_error.disarm();
        let ended = Mutex::new(ended);
        Ok((
            WorkerThreads { threads, ended },
            SessionFeeds { journal, log },
        ))
    }

    /// Waits for the workers, after the caller has cancelled the stop token.
    pub(super) fn join(&mut self) {
        let mut left = self.threads.len();
        let ended = self.ended.get_mut().unwrap_or_else(PoisonError::into_inner);
        while left > 0 && ended.recv_timeout(SHUTDOWN / left as u32).is_ok() {
            left -= 1;
        }
        if left > 0 {
            tracing::error!(workers = left, "proxy workers did not stop in time");
            return;
        }
        for thread in self.threads.drain(..) {
            // The worker has announced its exit, and any panic was already logged.
            let _ = thread.join();
        }
    }
}

fn run_worker(start: WorkerInit, ended: &std_mpsc::Sender<usize>) {
    let (index, shared) = (start.index, start.shared.clone());
    let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| run(start)));
    if !shared.stop_token().is_cancelled() {
        tracing::error!(worker = index, ?result, "proxy worker exited unexpectedly");
        shared
            .events()
            .send(ProxyEvent::WorkerEnded { worker: index });
    }
    // The receiver is gone if the proxy was dropped instead of shut down.
    let _ = ended.send(index);
}

/// The arguments of a worker thread.
struct WorkerInit {
    index: usize,
    shared: Arc<Shared>,
    view: watch::Receiver<Arc<View>>,
    own: WorkerListeners,
    /// This worker's share of the datagrams, in packet mode.
    datagrams: Option<Datagrams>,
    handoffs: Vec<mpsc::Sender<Handoff>>,
    handoff_receiver: mpsc::Receiver<Handoff>,
    journal: Outbox<JournalEntry>,
    log: Outbox<LogLine>,
    tcp: SharedListeners<TcpListener>,
    udp: SharedListeners<UdpSocket>,
}

/// The `bind` mode listeners of all workers.
struct SharedListeners<L> {
    open: watch::Receiver<Arc<Listeners<L>>>,
    /// Set on the worker that opens and closes them.
    publisher: Option<watch::Sender<Arc<Listeners<L>>>>,
}

impl<L> SharedListeners<L> {
    fn of(all: &watch::Sender<Arc<Listeners<L>>>, publisher: bool) -> SharedListeners<L> {
        SharedListeners {
            open: all.subscribe(),
            publisher: publisher.then(|| all.clone()),
        }
    }
}

/// Runs a worker until the proxy stops.
fn run(start: WorkerInit) -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let local = LocalSet::new();
    let stop = start.shared.stop_token().clone();
    let ended = runtime.block_on(local.run_until(async {
        let outboxes = (start.journal, start.log);
        let worker = Worker::new(
            start.index,
            start.shared.clone(),
            start.view.clone(),
            outboxes,
            start.handoffs,
        );
        let receiver = Receiver::new(UdpWorker::new(worker.clone())?);
        let receiving = handoff::receive(worker.clone(), start.handoff_receiver);
        let mut essential = vec![spawn_local(receiving)];
        essential.extend(start.own.serve(&worker, &receiver));
        if let Some(clients) = worker.shared().packets().cloned() {
            let accepting = accept::accept_packet_clients(worker.clone(), clients);
            essential.push(spawn_local(accepting));
        }
        if let Some(queue) = start.datagrams {
            essential.push(spawn_local(receiver.clone().run_packet_queue(queue)));
        }
        let accepting = listen::follow(worker.clone(), start.tcp.open, {
            let worker = worker.clone();
            move |listener, address| {
                accept::accept_loop(worker.clone(), listener, ListenerKind::Frontend(address))
            }
        });
        let receiving = listen::follow(worker.clone(), start.udp.open, move |socket, address| {
            receiver.clone().run(socket, SocketRole::At(address))
        });
        essential.extend([spawn_local(accepting), spawn_local(receiving)]);
        if let Some(publish) = start.tcp.publisher {
            let opens = ListenerFactory {
                protocol: Protocol::Tcp,
                open: sys::listen,
            };
            let (shared, view) = (worker.shared().clone(), start.view.clone());
            let keeping = listen::keep_listening(shared, view, publish, opens);
            essential.push(spawn_local(keeping));
        }
        if let Some(publish) = start.udp.publisher {
            let opens = ListenerFactory {
                protocol: Protocol::Udp,
                open: udp_sockets::bind,
            };
            let (shared, view) = (worker.shared().clone(), start.view.clone());
            let keeping = listen::keep_listening(shared, view, publish, opens);
            essential.push(spawn_local(keeping));
        }
        // These tasks never return. If one fails, the worker exits and ends all its sessions,
        // because without `tick` a session could outlive the lease.
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = worker.tick() => {}
            () = follow_view(&worker, start.view.clone()) => {}
            _ = select_all(essential) => {}
        }
        worker.end_sessions(CloseReason::Shutdown);
        Ok(())
    }));
    // Dropping the tasks resets their remaining sessions.
    drop(local);
    ended
}

async fn follow_view(worker: &Worker, mut view: watch::Receiver<Arc<View>>) {
    while view.changed().await.is_ok() {
        worker.counted_view();
    }
    // The publisher is gone. The last view stays in use.
    std::future::pending().await
}
