//! The `ha-parking` thread, which forwards SYNs from the old VIP owner to the new one in a
//! handover. [`ha_vip::handover`] has the rules.

use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _, Write as _};
use std::net::IpAddr;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use ha_vip::handover::{MAX_BUFFERED, SendOutcome, SynForwarder};

use super::answered::AnsweredSyns;
use crate::linux::address::plan::VipPlan;
use crate::linux::clock::boot_now;
use crate::linux::direct::marker::{FINAL, FIRST};
use crate::linux::packet::frames::Mac;
use crate::linux::packet::tcp::read_syn;
use crate::linux::packet::{LONGEST_SYN, PacketFilter, PacketSocket, wait_readable};
use crate::linux::shared::Shared;

const IDLE: Duration = Duration::from_secs(1);
/// Positions in a frame.
const IPV4_TTL: usize = 14 + 8;
const IPV6_HOP_LIMIT: usize = 14 + 7;

/// The mailbox of this thread. Callers never block on it.
pub(crate) struct Parking {
    requests: Mutex<ParkingRequests>,
    waker: UnixStream,
}

#[derive(Default)]
struct ParkingRequests {
    begin: Option<Handover>,
    /// Cleared to end the handover that began last.
    live: Option<Arc<AtomicBool>>,
    claims: BTreeMap<IpAddr, Mac>,
    is_finishing: bool,
    misdirected_since: Option<Instant>,
}

impl Parking {
    /// Returns the mailbox and the socket that wakes its thread.
    pub(crate) fn new() -> io::Result<(Parking, UnixStream)> {
        let (waker, receiver) = UnixStream::pair()?;
        waker.set_nonblocking(true)?;
        receiver.set_nonblocking(true)?;
        Ok((
            Parking {
                requests: Mutex::default(),
                waker,
            },
            receiver,
        ))
    }

    /// Starts capturing, and calls `block` to stop the kernel's answers. The kernel answers a SYN that
    /// arrives in between. If its connection is to continue, that SYN is not forwarded, because a second
    /// SYN-ACK would break the connection.
    pub(crate) fn begin(&self, plan: Arc<VipPlan>, block: impl FnOnce()) -> io::Result<()> {
        let is_finishing = self.lock().is_finishing;
        // This watch begins first, so that it covers every SYN that the taps capture.
        let answered = is_finishing
            .then(|| AnsweredSyns::watch(&plan))
            .transpose()?;
        let indexes: BTreeSet<u32> = plan.placed.iter().map(|p| p.index).collect();
        let tap = |index| {
            PacketSocket::open(PacketFilter::Syns(index), None).map(|socket| (index, socket))
        };
        let taps: BTreeMap<_, _> = indexes.into_iter().map(tap).collect::<io::Result<_>>()?;
        block();
        let live = Arc::new(AtomicBool::new(true));
        let handover = Handover {
            live: live.clone(),
            plan,
            taps,
            answered,
            syns: SynForwarder::new(boot_now()),
        };
        self.end();
        // This drops any handover that has not started yet, which is rare and takes milliseconds.
        let mut requests = self.lock();
        requests.begin = Some(handover);
        requests.live = Some(live);
        requests.claims.clear();
        drop(requests);
        self.wake();
        Ok(())
    }

    /// Sets whether the node is finishing its connections, which prolongs the forwarding.
    pub(crate) fn keep_forwarding(&self, is_finishing: bool) {
        self.lock().is_finishing = is_finishing;
    }

    /// See [`SynForwarder::misdirected`].
    pub(crate) fn misdirected_since(&self) -> Option<Instant> {
        self.lock().misdirected_since
    }

    /// Stops forwarding. At most one frame that is already being sent follows.
    pub(crate) fn end(&self) {
        if let Some(live) = self.lock().live.take() {
            live.store(false, Ordering::Relaxed);
            self.wake();
        }
    }

    /// Records that another machine announced a managed address on the address's interface.
    pub(crate) fn claimed(&self, address: IpAddr, mac: Mac) {
        let mut requests = self.lock();
        if requests.live.is_some() {
            requests.claims.insert(address, mac);
            drop(requests);
            self.wake();
        }
    }

    /// Wakes the thread. A full socket means that a wake-up is already pending.
    pub(crate) fn wake(&self) {
        let _ = (&self.waker).write(&[1]);
    }

    fn lock(&self) -> MutexGuard<'_, ParkingRequests> {
        // No critical section can panic with the value half updated.
        lock(&self.requests)
    }
}

/// Runs until shutdown.
pub(crate) fn run(shared: &Arc<Shared>, mut waker: UnixStream) {
    let mut current: Option<Handover> = None;
    while !shared.is_stopping() {
        wait(&waker, current.as_ref());
        while waker.read(&mut [0; 64]).is_ok_and(|read| read > 0) {}
        let (begin, claims) = {
            let mut requests = shared.parking.lock();
            (requests.begin.take(), std::mem::take(&mut requests.claims))
        };
        current = begin.or(current);
        let Some(handover) = &mut current else {
            continue;
        };
        handover.syns.is_finishing = shared.parking.lock().is_finishing;
        handover.step(claims);
        shared.parking.lock().misdirected_since = handover.syns.misdirected.since();
        if handover.is_over() {
            tracing::info!(
                received = handover.syns.received,
                forwarded = handover.syns.forwarded,
                "handover SYN forwarding finished"
            );
            current = None;
        }
    }
}

fn wait(waker: &UnixStream, handover: Option<&Handover>) {
    let mut fds = vec![waker.as_fd()];
    fds.extend(
        handover
            .iter()
            .flat_map(|h| h.taps.values())
            .map(PacketSocket::fd),
    );
    let timeout = handover.map_or(IDLE, |h| h.syns.timeout(boot_now()));
    // Round up, so that the deadline has passed when the wait ends.
    wait_readable(&fds, Duration::from_millis(timeout.as_millis() as u64 + 1));
}

/// The state of one handover.
struct Handover {
    live: Arc<AtomicBool>,
    plan: Arc<VipPlan>,
    taps: BTreeMap<u32, PacketSocket>,
    /// Present while SYNs are buffered, if the open connections continue.
    answered: Option<AnsweredSyns>,
    syns: SynForwarder,
}

impl Handover {
    fn step(&mut self, claims: BTreeMap<IpAddr, Mac>) {
        // Nothing is forwarded before a claim, and by then this kernel has stopped answering.
        if let Some(answered) = &self.answered {
            answered.report_to(&mut self.syns);
        }
        // A raw socket costs the kernel a copy of every TCP packet.
        self.answered
            .take_if(|_| !self.syns.is_buffering(boot_now()));
        for (vip, mac) in claims {
            self.syns.claimed(vip, mac, boot_now());
        }
        self.collect();
        self.syns.forward(boot_now(), |index, frame| {
            let tap = self
                .taps
                .get(&index)
                .filter(|_| self.live.load(Ordering::Relaxed));
            match tap.map(|tap| tap.send(index, frame)) {
                Some(Ok(())) => SendOutcome::Sent,
                Some(Err(e)) if matches!(e.raw_os_error(), Some(libc::EAGAIN | libc::ENOBUFS)) => {
                    SendOutcome::QueueFull
                }
                _ => SendOutcome::Dropped,
            }
        });
    }

    fn is_over(&self) -> bool {
        !self.live.load(Ordering::Relaxed) || self.syns.is_over(boot_now())
    }

    fn collect(&mut self) {
        let mut buffer = [0; LONGEST_SYN];
        for (index, tap) in &self.taps {
            for _ in 0..MAX_BUFFERED {
                let Ok((_, frame)) = tap.receive(&mut buffer) else {
                    break;
                };
                let Some(syn) = read_syn(frame) else { continue };
                let ours = self.plan.find(syn.to).is_some_and(|p| p.index == *index);
                // In direct mode, an owner steers SYNs to this node's server, which answers them.
                let ttl = frame[if syn.to.is_ipv4() {
                    IPV4_TTL
                } else {
                    IPV6_HOP_LIMIT
                }];
                if ours && !(FIRST..=FINAL).contains(&ttl) && self.plan.find(syn.from).is_none() {
                    self.syns.add(*index, syn, frame, boot_now());
                }
            }
        }
    }
}
