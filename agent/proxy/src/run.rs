//! The main loop of a worker, which is a thread with its own runtime.
//!
//! ```text
//!   view      --> follow_view: look up counters, end the sessions of servers that are cut off
//!   gate      --> tick: end all sessions when the lease ends; check timers; flush byte counts
//!   listeners --> accept loops, UDP receivers --> sessions
//! ```

use super::entry::SessionEntry;
use super::handoff;
use super::listen::{self, ListenerFactory, Listeners};
use super::outbox::Outbox;
use super::platform::{sockets as sys, udp_sockets};
use super::records;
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
use ha_packet::Datagrams;
use std::net::{TcpListener, UdpSocket};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::{LocalSet, spawn_local};

/// The longest interval between gate checks while the worker has sessions.
const TICK: Duration = Duration::from_millis(5);
/// The tick interval of a worker without sessions.
const IDLE_TICK: Duration = Duration::from_millis(500);
/// Shorter than the time after which a connect counts as slow.
const SPARE_TIMER_DELAY: Duration = Duration::from_millis(50);

/// The arguments of a worker thread.
pub(super) struct WorkerInit {
    pub(super) index: usize,
    pub(super) shared: Arc<Shared>,
    pub(super) view: watch::Receiver<Arc<View>>,
    pub(super) own: WorkerListeners,
    /// This worker's share of the datagrams, in packet mode.
    pub(super) datagrams: Option<Datagrams>,
    pub(super) handoffs: Vec<mpsc::Sender<Handoff>>,
    pub(super) handoff_receiver: mpsc::Receiver<Handoff>,
    pub(super) journal: Outbox<JournalEntry>,
    pub(super) log: Outbox<LogLine>,
    pub(super) tcp: SharedListeners<TcpListener>,
    pub(super) udp: SharedListeners<UdpSocket>,
}

/// The `bind` mode listeners of all workers.
pub(super) struct SharedListeners<L> {
    open: watch::Receiver<Arc<Listeners<L>>>,
    /// Set on the worker that opens and closes them.
    publisher: Option<watch::Sender<Arc<Listeners<L>>>>,
}

impl<L> SharedListeners<L> {
    pub(super) fn of(
        all: &watch::Sender<Arc<Listeners<L>>>,
        publisher: bool,
    ) -> SharedListeners<L> {
        SharedListeners {
            open: all.subscribe(),
            publisher: publisher.then(|| all.clone()),
        }
    }
}

/// Runs a worker until the proxy stops.
pub(super) fn run(start: WorkerInit) -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let local = LocalSet::new();
    let stop = start.shared.stop.clone();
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
        for (listener, arrival) in start.own.listeners {
            let accepting = accept::accept_loop(worker.clone(), listener, arrival);
            essential.push(spawn_local(accepting));
        }
        for socket in start.own.datagrams {
            let receiving = receiver.clone().run(socket, SocketRole::Anywhere);
            essential.push(spawn_local(receiving));
        }
        if let Some(clients) = worker.shared.packets.clone() {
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
            let (shared, view) = (worker.shared.clone(), start.view.clone());
            let keeping = listen::keep_listening(shared, view, publish, opens);
            essential.push(spawn_local(keeping));
        }
        if let Some(publish) = start.udp.publisher {
            let opens = ListenerFactory {
                protocol: Protocol::Udp,
                open: udp_sockets::bind,
            };
            let (shared, view) = (worker.shared.clone(), start.view.clone());
            let keeping = listen::keep_listening(shared, view, publish, opens);
            essential.push(spawn_local(keeping));
        }
        // These tasks never return. If one fails, the worker exits and ends all its sessions,
        // because without `tick` a session could outlive the lease.
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = tick(&worker) => {}
            () = follow_view(&worker, start.view.clone()) => {}
            _ = select_all(essential) => {}
        }
        worker.table.cut(|_| Some(CloseReason::Shutdown));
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

async fn tick(worker: &Worker) {
    let shared = &worker.shared;
    let mut gate = shared.gate.subscribe();
    let mut closings = shared.gate.closings();
    // Registering a timer earlier than all others wakes the runtime with a system call. Right after
    // a tick, each connect's timers would do that. This timer is always earlier, and never expires.
    let mut earliest = pin!(tokio::time::sleep(IDLE_TICK));
    loop {
        worker.update_coarse();
        shared.last_ticks[worker.index].store((shared.clock.now)().0, Relaxed);
        let busy = worker.table.len() > 0;
        let left = shared.gate.left((shared.clock.now)());
        let closed = std::mem::replace(&mut closings, shared.gate.closings()) != closings;
        if (left.is_zero() && busy) || closed {
            worker.table.cut(|_| Some(CloseReason::LeaseEnded));
        }
        let on_progress = |entry: &SessionEntry| records::record_progress(worker, entry);
        worker
            .sweep
            .turn(&worker.table, worker.coarse(), &on_progress);
        worker.journal.settle(worker.coarse(), busy);
        worker.log.settle(worker.coarse(), busy);
        shared.report.settle();
        let pause = match busy {
            true if left.is_zero() => TICK,
            true => left.min(TICK),
            // Without sessions, the end of the lease needs no prompt action.
            false => IDLE_TICK,
        };
        let after_next_tick = tokio::time::Instant::now() + pause + SPARE_TIMER_DELAY;
        earliest.as_mut().reset(after_next_tick);
        tokio::select! {
            biased;
            changed = gate.changed() => if changed.is_err() { return },
            () = worker.first_session.notified(), if !busy => {}
            () = tokio::time::sleep(pause) => {}
            () = &mut earliest => {}
        }
    }
}
