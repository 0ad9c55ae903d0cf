//! The `ha-fence` thread, whose only job is to renew and remove the expiring elements.
//!
//! ```text
//!  hold(until) ──> late? ──> not sent, FenceLate
//!                  in time ─> claim missing elements (20 ms), renew all until `until`
//!                             └─ slow transaction? renew with a shorter timeout, or remove
//!  release ──────> remove the elements, then notify the address thread
//!  parking ──────> SYNs are buffered and not answered, until the next hold
//! ```
//!
//! An element never outlives its lease, because:
//! 1. its timeout is computed from the clock just before sending, less a margin, and rounded down;
//! 2. the kernel rejects a renewal that arrives after the element has expired;
//! 3. a claim, which the kernel cannot reject in that way, lasts only 20 ms;
//! 4. a transaction that took longer than the margin is corrected immediately.
//!
//! The kernel's tick can still expire an element late, so each transaction also sets a
//! [deadline](super::nftables::deadline).

mod answered;
pub(crate) mod detect;
mod expiring;
pub(crate) mod parking;

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ha_core::routing::gate::PAUSE_MAX;

use super::clock::boot_now;
use super::nftables::elements::{ElementSocket, MIN_TTL};
use super::shared::Shared;
use crate::types::{DoneCallback, VipEvent};
use expiring::ExpiringElements;

/// How long a transaction may take before it needs a correction. Measured: 0.1 ms.
const MARGIN: Duration = Duration::from_millis(2);
const TRIES: usize = 3;
const IDLE: Duration = Duration::from_secs(1);

/// The mailbox of this thread.
#[derive(Default)]
pub(crate) struct FenceRequests {
    pub(crate) until: Option<Duration>,
    /// Until when the proxy's open connections pass without a lease.
    pub(crate) finish_until: Option<Duration>,
    /// Until when unknown segments get no reset.
    pub(crate) withhold_until: Option<Duration>,
    pub(crate) releases: Vec<DoneCallback>,
    /// A handover is imminent, so new connections are blocked.
    pub(crate) parking: bool,
    /// The first of the releases is for a handover.
    pub(crate) handover: bool,
    /// One of the releases is not for a pause.
    pub(crate) ends_connections: bool,
    pub(crate) members: BTreeSet<IpAddr>,
    /// Incremented for each request; `done` catches up when it has been handled.
    pub(crate) requested: u64,
    pub(crate) done: u64,
    /// Number of renewal transactions up to `done`. Wraps like the kernel's ruleset generation.
    pub(crate) renewals: u32,
}

/// Runs until shutdown. Without `elements`, it only forwards requests to the address thread.
pub(crate) fn run(shared: &Arc<Shared>, elements: Option<ElementSocket>) {
    let mut fence = FenceThread {
        shared: shared.clone(),
        elements,
        alive: BTreeSet::new(),
        seen: None,
        parked: false,
        silenced: false,
        renewals: 0,
        finishing: ExpiringElements::FINISHING,
        withheld: ExpiringElements::WITHHELD,
    };
    while !shared.is_stopping() {
        let request = shared.lease.wait(IDLE, |o| {
            (o.requested != o.done).then(|| FenceRequests {
                releases: std::mem::take(&mut o.releases),
                handover: std::mem::take(&mut o.handover),
                ends_connections: std::mem::take(&mut o.ends_connections),
                members: o.members.clone(),
                ..*o
            })
        });
        if let Some(request) = request {
            let requested = request.requested;
            fence.handle(request);
            shared
                .lease
                .change(|o| (o.done, o.renewals) = (requested, fence.renewals));
        }
    }
    fence.remove();
    let last = shared.lease.change(|o| std::mem::take(&mut o.releases));
    fence.notify_address_thread(None, last);
}

enum Renewal {
    Sent,
    /// No element in the kernel outlasts the lease.
    NotSent,
    TableLost,
    Failed(io::Error),
}

struct FenceThread {
    shared: Arc<Shared>,
    elements: Option<ElementSocket>,
    /// Members that have had an element since the last removal.
    alive: BTreeSet<IpAddr>,
    seen: Option<Duration>,
    /// SYNs are being buffered for the next owner.
    parked: bool,
    /// The kernel has been told to drop SYNs.
    silenced: bool,
    finishing: ExpiringElements,
    withheld: ExpiringElements,
    renewals: u32,
}

impl FenceThread {
    fn handle(&mut self, request: FenceRequests) {
        self.withheld.set(
            &self.shared,
            &mut self.elements,
            &request.members,
            request.withhold_until,
        );
        // The open connections must always have one of the two elements. These therefore change before
        // the lease ends, and after it has begun.
        if request.until.is_none() {
            self.finishing.set(
                &self.shared,
                &mut self.elements,
                &request.members,
                request.finish_until,
            );
        }
        if !request.releases.is_empty() {
            if request.handover && request.until.is_none() {
                self.park(&request.members);
            }
            self.parked = false;
            self.remove();
            if request.ends_connections {
                self.shared.address.change(|o| o.pause_end = Duration::ZERO);
            }
            self.notify_address_thread(None, request.releases);
        }
        let gone: Vec<IpAddr> = self.alive.difference(&request.members).copied().collect();
        if !gone.is_empty() {
            self.remove_these(&gone);
        }
        if let Some(until) = request.until {
            match request.parking {
                true => self.park(&request.members),
                false => self.unpark(&request.members),
            }
            self.hold(until, &request.members);
            self.finishing.set(
                &self.shared,
                &mut self.elements,
                &request.members,
                request.finish_until,
            );
        }
    }

    /// Buffers SYNs for the next owner, unless the lease has expired. The local kernel stops
    /// answering them, because the handover would lose a half-open connection.
    fn park(&mut self, members: &BTreeSet<IpAddr>) {
        if self.parked {
            return;
        }
        let held = self
            .shared
            .address
            .read(|o| o.held.is_some_and(|until| until > boot_now()));
        if !held {
            return;
        }
        let shared = self.shared.clone();
        if let Err(error) = shared
            .parking
            .begin(shared.plan(), || self.block_syns(members, true))
        {
            return shared.report_failure(format!(
                "cannot capture connection attempts for the handover: {error}"
            ));
        }
        (self.parked, self.silenced) = (true, true);
    }

    /// Ends parking because this node owns the VIPs again.
    fn unpark(&mut self, members: &BTreeSet<IpAddr>) {
        self.shared.parking.end();
        self.parked = false;
        if std::mem::take(&mut self.silenced) {
            self.block_syns(members, false);
        }
    }

    fn block_syns(&mut self, members: &BTreeSet<IpAddr>, stop: bool) {
        let members: Vec<IpAddr> = members.iter().copied().collect();
        match self.elements.as_mut().map(|e| e.park(&members, stop)) {
            // `NotFound` is harmless: the elements expire, and are deleted with their table.
            Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => {
                self.shared.report_failure(format!(
                    "cannot change the block on new connections during the handover: {error}"
                ))
            }
            _ => {}
        }
    }

    fn hold(&mut self, until: Duration, members: &BTreeSet<IpAddr>) {
        let is_new = self.seen.replace(until) != Some(until);
        let late = boot_now().checked_sub(until);
        if let Some(by) = late {
            if is_new {
                self.shared.emit(VipEvent::FenceLate { by });
            }
            return;
        }
        match self.renew(until, members) {
            Renewal::Sent => self.notify_address_thread(Some(until), Vec::new()),
            Renewal::NotSent => {}
            Renewal::TableLost => {
                self.shared.tables.change(|o| o.check = true);
                // An owned VIP stays, because the table is restored within milliseconds. A VIP that
                // is not owned yet waits for the table.
                let held = self
                    .shared
                    .address
                    .read(|o| o.held.is_some_and(|h| h > boot_now()));
                if held {
                    self.notify_address_thread(Some(until), Vec::new());
                }
            }
            Renewal::Failed(error) => {
                self.shared
                    .report_failure(format!("cannot renew the lease in the kernel: {error}"));
            }
        }
    }

    fn renew(&mut self, until: Duration, members: &BTreeSet<IpAddr>) -> Renewal {
        let Some(elements) = &mut self.elements else {
            return Renewal::Sent;
        };
        let all: Vec<IpAddr> = members.iter().copied().collect();
        // A packet that has passed the fence still needs time to leave.
        let deadline = until.saturating_sub(MARGIN);
        let (mut margin, mut too_long) = (MARGIN, None);
        for _ in 0..TRIES {
            let missing: Vec<IpAddr> = members.difference(&self.alive).copied().collect();
            if until.saturating_sub(boot_now() + margin) < MIN_TTL {
                break;
            }
            match elements.claim(&missing, MIN_TTL, deadline) {
                Ok(()) => self.alive.extend(missing),
                Err(e) if e.kind() == io::ErrorKind::NotFound => return Renewal::TableLost,
                Err(e) => return Renewal::Failed(e),
            }
            let before = boot_now();
            let ttl = until.saturating_sub(before + margin);
            if ttl < MIN_TTL {
                break;
            }
            match elements.renew(&all, ttl, deadline) {
                Ok(()) => {
                    let took = boot_now().saturating_sub(before);
                    // No transaction is sent for an empty list.
                    self.renewals = self.renewals.wrapping_add(u32::from(!all.is_empty()));
                    if took <= margin {
                        return Renewal::Sent;
                    }
                    too_long = Some(took);
                    margin = took * 2;
                }
                // The elements expired or the table is gone. The next claim shows which.
                Err(e) if e.kind() == io::ErrorKind::NotFound => self.alive.clear(),
                Err(e) => return Renewal::Failed(e),
            }
        }
        if let Some(took) = too_long {
            self.remove();
            self.shared.emit(VipEvent::FenceLate { by: took });
        }
        Renewal::NotSent
    }

    fn remove(&mut self) {
        let all: Vec<IpAddr> = self.alive.iter().copied().collect();
        self.remove_these(&all);
    }

    fn remove_these(&mut self, members: &[IpAddr]) {
        let Some(elements) = &mut self.elements else {
            return;
        };
        match elements.remove(members) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                self.shared
                    .report_failure(format!("cannot end the lease in the kernel: {error}"));
            }
            _ => self.alive.retain(|m| !members.contains(m)),
        }
    }

    /// Forwards the lease to the address thread, and wakes it only if it must act immediately.
    fn notify_address_thread(&self, held: Option<Duration>, releases: Vec<DoneCallback>) {
        let refresh_now = !self.shared.fence.nftables();
        self.shared.address.change_and_wake_if(|o| {
            let begins = o.held.is_none_or(|h| h <= boot_now());
            let is_urgent = begins || refresh_now || held.is_none();
            if is_urgent {
                o.requested += 1;
            }
            o.held = held;
            if let Some(until) = held {
                o.pause_end = until + PAUSE_MAX;
            }
            o.releases.extend(releases);
            is_urgent
        });
    }
}
