//! Adds, keeps and removes the spare address through `ha_vip_native`.

use crate::server::{self, NoProxy};
use ha_core::base::time::Instant;
use ha_core::control::controller::ControllerSettings;
use ha_os::boot_now;
use ha_vip::frames::Mac;
use ha_vip::{ReleaseReason, VirtualIps as _, format_mac};
use ha_vip_native::watchdog::{Order, Watchdog};
use ha_vip_native::{
    AddressEntry, AddressState, Detection, FAILOVER_TIMEOUT_MIN, IpStack, NativeVips, Placed,
    neighbours,
};
use ha_vip_packet::measure::Target;
use std::io;
use std::net::Ipv4Addr;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The lease and the address lifetime at the shortest failover timeout.
const LEASE: Duration = ControllerSettings::lease_of(FAILOVER_TIMEOUT_MIN);
pub(super) const LIFETIME_SECONDS: u32 = LIFETIME.as_secs() as u32;
pub(super) const LIFETIME: Duration = ha_vip_native::lifetime_of(LEASE);
/// The longest wait for one effect.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(15);
/// The resolution of the measurements.
const POLL: Duration = Duration::from_millis(25);

/// Why a measurement has no result.
#[derive(Debug, thiserror::Error)]
pub enum Fault {
    #[error("the test was interrupted")]
    Interrupted,
    #[error("the address is in use by another machine{}", .0.map(|mac| format!(" ({})", format_mac(mac))).unwrap_or_default())]
    InUse(Option<Mac>),
    #[error("the address is in use by this machine")]
    Local,
    #[error("this machine cannot own the address: {0}")]
    Obstacle(String),
    #[error("cannot {0}: {1}")]
    Call(&'static str, io::Error),
    #[error("the address was not usable after {} s, so this machine would not serve the virtual IP", WAIT_MAX.as_secs())]
    NeverUsable,
    #[error(
        "Windows removed the address although it was renewed in time, so the owner would keep losing the virtual IP"
    )]
    Vanished,
    #[error(
        "Windows still lists the address after its removal, so two nodes could answer for the virtual IP"
    )]
    Remains,
    #[error(
        "this machine paused the test until the address expired, which would also interrupt the virtual IP"
    )]
    Paused,
    #[error("the watchdog process did not reply, so this machine would decline the virtual IP")]
    NoWatchdog,
    #[error("the selftest on {0} did not answer")]
    NoAnswer(Ipv4Addr),
    #[error("the selftest on {0} has failed or was interrupted")]
    PeerFailed(Ipv4Addr),
    #[error("cannot use UDP port {0}: {1}")]
    Port(u16, io::Error),
}

/// Names the operation that an error belongs to.
pub(super) fn cannot(what: &'static str) -> impl Fn(io::Error) -> Fault {
    move |error| Fault::Call(what, error)
}

/// What [`Spare::wait`] renews.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Renewing {
    Nothing,
    Lifetime,
    Lease,
}

pub(super) struct Spare<'a> {
    pub(super) target: &'a Target,
    pub(super) stack: Arc<dyn IpStack>,
    pub(super) placed: Placed,
    stop: &'a CancellationToken,
    /// Removes the address if this process is killed, even if lifetimes do not work.
    guard: Option<Watchdog>,
    agent: Option<Arc<NativeVips>>,
    renewing: Renewing,
    renewed: Instant,
}

impl<'a> Spare<'a> {
    /// Changes nothing and sends nothing.
    pub(super) fn open(target: &'a Target, stop: &'a CancellationToken) -> Result<Self, Fault> {
        let stack = ha_vip_native::system().map_err(cannot("use native mode"))?;
        let mut plan =
            ha_vip_native::preflight(&*stack, &target.settings(), &[server::vip(target)])
                .map_err(cannot("list the adapters"))?;
        let placed = plan.placed.pop().filter(|_| plan.obstacles.is_empty());
        Ok(Spare {
            target,
            stack,
            placed: placed.ok_or_else(|| Fault::Obstacle(plan.obstacles.join("; ")))?,
            stop,
            guard: None,
            agent: None,
            renewing: Renewing::Nothing,
            renewed: Instant::ZERO,
        })
    }

    /// Checks that the address is unused. Only then may the test add or remove it.
    pub(super) fn reserve(&mut self) -> Result<(), Fault> {
        if let Some(mac) = self.other_owner()? {
            return Err(Fault::InUse(Some(mac)));
        }
        if self.entry()?.is_some() {
            return Err(Fault::Local);
        }
        self.guard = Some(self.start_watchdog()?);
        Ok(())
    }

    pub(super) const fn is_reserved(&self) -> bool {
        self.guard.is_some()
    }

    /// Starts a watchdog process whose lease does not end.
    pub(super) fn start_watchdog(&mut self) -> Result<Watchdog, Fault> {
        let watchdog = Watchdog::start().map_err(cannot("start the watchdog"))?;
        self.order(&watchdog, Instant(u64::MAX))?;
        Ok(watchdog)
    }

    /// Waits until the watchdog knows the end of the lease.
    pub(super) fn order(&mut self, watchdog: &Watchdog, until: Instant) -> Result<(), Fault> {
        let order = Order {
            until,
            bindings: [self.placed.binding].into(),
        };
        let replied = self.wait(2 * WAIT_MAX, |_| match watchdog.fault() {
            Some(why) => Err(Fault::Obstacle(why)),
            None => Ok(watchdog.send(order.clone(), POLL)),
        })?;
        replied.map(drop).ok_or(Fault::NoWatchdog)
    }

    /// The other machine that answers ARP for the address.
    pub(super) fn other_owner(&self) -> Result<Option<Mac>, Fault> {
        let claims = neighbours::claims(
            &self.stack,
            std::slice::from_ref(&self.placed),
            neighbours::TWO_REQUESTS,
        );
        Ok(claims
            .map_err(cannot("send an ARP request"))?
            .pop()
            .map(|(_, mac)| mac))
    }

    pub(super) fn entry(&self) -> Result<Option<AddressEntry>, Fault> {
        let table = self
            .stack
            .addresses()
            .map_err(cannot("list the IP addresses"))?;
        Ok(table
            .into_iter()
            .find(|entry| entry.binding.address == self.target.spare))
    }

    pub(super) fn state(&self) -> Result<Option<AddressState>, Fault> {
        if let Some(agent) = &self.agent {
            // The agent removes a duplicate at once, so the table hardly shows it.
            if agent.has_duplicate() {
                return Ok(Some(AddressState::Duplicate));
            }
            if let Some(why) = agent.obstacle() {
                return Err(Fault::Obstacle(why));
            }
        }
        Ok(self.entry()?.map(|entry| entry.state))
    }

    /// Fails if another machine has claimed the address.
    pub(super) fn is_usable(&self) -> Result<bool, Fault> {
        match self.state()? {
            Some(AddressState::Duplicate) => Err(Fault::InUse(None)),
            state => Ok(state == Some(AddressState::Usable)),
        }
    }

    pub(super) fn until_usable(&mut self) -> Result<Duration, Fault> {
        self.wait(WAIT_MAX, Spare::is_usable)?
            .ok_or(Fault::NeverUsable)
    }

    /// Adds the address without announcing it, and keeps renewing it. Returns how long it took to
    /// become usable.
    pub(super) fn add(&mut self, detection: Detection) -> Result<Duration, Fault> {
        let (
            Placed {
                binding, prefix, ..
            },
            start,
        ) = (&self.placed, boot_now());
        self.stack
            .add(*binding, *prefix, LIFETIME_SECONDS, detection)
            .map_err(cannot("add the address"))?;
        (self.renewing, self.renewed) = (Renewing::Lifetime, start);
        self.until_usable()?;
        Ok(boot_now() - start)
    }

    /// Renews the lifetime for the last time.
    pub(super) fn expire_in(&mut self, seconds: u32) -> Result<(), Fault> {
        self.renewing = Renewing::Nothing;
        self.renew(seconds)
    }

    fn renew(&self, seconds: u32) -> Result<(), Fault> {
        match self.stack.renew(self.placed.binding, seconds) {
            Ok(()) => Ok(()),
            Err(error) if self.entry()?.is_some() => Err(Fault::Call("renew the address", error)),
            Err(_) => Err(self.loss()),
        }
    }

    /// Explains why an address is gone that the test was renewing.
    pub(super) fn loss(&self) -> Fault {
        match boot_now() - self.renewed > LIFETIME / 2 {
            true => Fault::Paused,
            false => Fault::Vanished,
        }
    }

    /// Gives the agent's own code a lease, and keeps renewing that. [`Spare::add`] must not follow.
    pub(super) fn hold(&mut self, detection: Detection) -> Result<(), Fault> {
        let agent = match self.agent.clone() {
            Some(agent) => agent,
            None => self.start_agent()?,
        };
        (self.renewing, self.renewed) = (Renewing::Lease, boot_now());
        agent.hold(self.renewed + LEASE, detection == Detection::Ordinary);
        self.agent = Some(agent);
        Ok(())
    }

    fn start_agent(&mut self) -> Result<Arc<NativeVips>, Fault> {
        let (events, _) = tokio::sync::mpsc::channel(1);
        let agent = NativeVips::start(
            self.stack.clone(),
            self.target.settings(),
            Arc::new(NoProxy),
            events,
        )
        .map_err(cannot("start native mode"))?;
        agent.configure(vec![server::vip(self.target)], Vec::new());
        self.wait(WAIT_MAX, |_| Ok(agent.obstacle().is_none()))?;
        agent
            .obstacle()
            .map_or(Ok(agent), |why| Err(Fault::Obstacle(why)))
    }

    /// Removes the address, also after an interruption.
    pub(super) fn release(&mut self) -> Result<(), Fault> {
        if !self.is_reserved() {
            return Ok(());
        }
        self.renewing = Renewing::Nothing;
        if let Some(agent) = &self.agent {
            let (done, released) = mpsc::channel::<()>();
            agent.release(ReleaseReason::Ended, Box::new(move || drop(done)));
            let _ = released.recv_timeout(WAIT_MAX);
        }
        // Without privileges, even the removal of an absent address fails.
        if self.entry()?.is_some() {
            self.stack
                .remove(self.placed.binding)
                .map_err(cannot("remove the address"))?;
        }
        match self.entry()? {
            Some(entry) if entry.state != AddressState::Invalid => Err(Fault::Remains),
            _ => Ok(()),
        }
    }

    pub(super) fn check_interruption(&self) -> Result<(), Fault> {
        (!self.stop.is_cancelled())
            .then_some(())
            .ok_or(Fault::Interrupted)
    }

    /// Returns how long the condition took to become true, or `None` if it was false after `within`.
    pub(super) fn wait(
        &mut self,
        within: Duration,
        mut is_done: impl FnMut(&Self) -> Result<bool, Fault>,
    ) -> Result<Option<Duration>, Fault> {
        let start = boot_now();
        loop {
            self.check_interruption()?;
            let now = boot_now();
            if now >= self.renewed + ha_vip_native::RENEWAL_GAIN {
                match (self.renewing, &self.agent) {
                    (Renewing::Lifetime, _) => self.renew(LIFETIME_SECONDS)?,
                    (Renewing::Lease, Some(agent)) => agent.hold(now + LEASE, false),
                    _ => {}
                }
                self.renewed = now;
            }
            if is_done(self)? {
                return Ok(Some(boot_now() - start));
            } else if now - start >= within {
                return Ok(None);
            }
            std::thread::sleep(POLL);
        }
    }

    pub(super) fn sleep(&mut self, time: Duration) -> Result<(), Fault> {
        self.wait(time, |_| Ok(false)).map(drop)
    }
}
