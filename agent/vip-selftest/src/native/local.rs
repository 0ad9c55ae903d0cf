//! The measurements that need no other machine.

use super::spare::{Fault, LIFETIME, LIFETIME_SECONDS, Spare, WAIT_MAX, cannot};
use ha_os::boot_now;
use ha_vip_native::{AddressState, Detection, EXPIRY_DELAY_MAX};
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::time::Duration;

pub(super) const ROUNDS: usize = 5;
/// Longer than a lifetime that ends late.
pub(super) const RENEW_FOR: Duration = Duration::from_secs(5);
/// The guarantee assumes that the agent or the watchdog runs this soon after the lease's end.
pub(super) const WATCHDOG_DELAY_MAX: Duration = Duration::from_millis(700);
/// An address must be gone this long after its last renewal.
pub(super) const EXPIRED_AFTER: Duration = LIFETIME.saturating_add(EXPIRY_DELAY_MAX);

pub(super) fn detection(spare: &mut Spare) -> Result<Duration, Fault> {
    spare.add(Detection::Ordinary)
}

pub(super) fn takeover(spare: &mut Spare) -> Result<Duration, Fault> {
    spare.hold(Detection::Optimistic)?;
    spare.until_usable()
}

/// What went wrong while the address was renewed.
#[derive(Clone, Copy, Debug)]
pub(super) enum Flaw {
    /// `None` is infinite.
    Lifetime(Option<u32>),
    UsedAsSource,
    Tentative,
    Connection(io::ErrorKind),
}

pub(super) fn renewal(spare: &mut Spare) -> Result<Option<Flaw>, Fault> {
    spare.add(Detection::Optimistic)?;
    let (mut client, mut server) =
        connect(spare.target.spare).map_err(cannot("connect to the address"))?;
    let mut flaw = None;
    spare.wait(RENEW_FOR, |spare| {
        let exchange = client
            .write_all(&[0])
            .and_then(|()| server.read_exact(&mut [0]));
        let entry = spare.entry()?.ok_or_else(|| spare.loss())?;
        flaw = match entry.state {
            AddressState::Duplicate => return Err(Fault::InUse(None)),
            AddressState::Invalid => return Err(spare.loss()),
            AddressState::Tentative => Some(Flaw::Tentative),
            _ if entry.lifetime.is_none_or(|left| left > LIFETIME_SECONDS) => {
                Some(Flaw::Lifetime(entry.lifetime))
            }
            _ if !entry.skip_as_source => Some(Flaw::UsedAsSource),
            AddressState::Usable => exchange.err().map(|error| Flaw::Connection(error.kind())),
        };
        Ok(flaw.is_some())
    })?;
    Ok(flaw)
}

/// Both ends of a connection to `address`.
fn connect(address: Ipv4Addr) -> io::Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind((address, 0))?;
    let client = TcpStream::connect_timeout(&listener.local_addr()?, LIFETIME)?;
    let (server, _) = listener.accept()?;
    client.set_nodelay(true)?;
    server.set_read_timeout(Some(LIFETIME / 2))?;
    Ok((client, server))
}

/// How long an address lasted. The limits are far apart if the machine paused the test.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lasted {
    pub(super) at_least: Duration,
    /// `None` if the address stayed.
    pub(super) at_most: Option<Duration>,
}

impl Lasted {
    /// Renews the address once more, and waits until it is no longer usable.
    fn measure(spare: &mut Spare) -> Result<Lasted, Fault> {
        let earliest = boot_now();
        spare.expire_in(LIFETIME_SECONDS)?;
        let (latest, mut at_least) = (boot_now(), Duration::ZERO);
        let gone = spare.wait(WAIT_MAX, |spare| {
            let (asked, is_usable) = (boot_now(), spare.is_usable()?);
            if is_usable {
                at_least = asked - latest;
            }
            Ok(!is_usable)
        })?;
        Ok(Lasted {
            at_least,
            at_most: gone.map(|_| boot_now() - earliest),
        })
    }

    pub(super) fn is_late(&self) -> bool {
        self.at_least > EXPIRED_AFTER
    }

    /// The upper limit, if it proves a punctual expiry.
    pub(super) fn punctual(&self) -> Option<Duration> {
        self.at_most.filter(|lasted| *lasted <= EXPIRED_AFTER)
    }
}

/// Lets a usable address expire without any call, because a read of the table might prompt Windows
/// to end the lifetime.
pub(super) fn abandon(spare: &mut Spare) -> Result<(), Fault> {
    spare.expire_in(LIFETIME_SECONDS)?;
    spare.sleep(EXPIRED_AFTER)
}

/// Whether a program can still use an abandoned address.
pub(super) fn stays_if_abandoned(spare: &mut Spare) -> Result<bool, Fault> {
    spare.add(Detection::Optimistic)?;
    abandon(spare)?;
    Ok(TcpListener::bind((spare.target.spare, 0)).is_ok())
}

/// Repeats a round that proves nothing, and stops at a delay that no failover timeout covers.
pub(super) fn expiry(spare: &mut Spare) -> Result<Vec<Lasted>, Fault> {
    let mut rounds = Vec::new();
    for round in 0..2 * ROUNDS {
        spare.add(Detection::Optimistic)?;
        // A round ends at a tick of Windows' timer. Each begins at another distance from it.
        spare.sleep(Duration::from_secs_f32(
            (round % ROUNDS) as f32 / ROUNDS as f32,
        ))?;
        let lasted = Lasted::measure(spare)?;
        spare.release()?;
        rounds.push(lasted);
        let conclusive = rounds
            .iter()
            .filter(|r| r.is_late() || r.punctual().is_some());
        if conclusive.count() == ROUNDS || lasted.at_least > EXPIRED_AFTER + LIFETIME {
            break;
        }
    }
    Ok(rounds)
}

/// How long the address outlasts the lease, and the pipe to the agent.
pub(super) type Removal = [Option<Duration>; 2];

pub(super) fn is_slow(removal: &Removal) -> bool {
    removal
        .iter()
        .any(|delay| *delay > Some(WATCHDOG_DELAY_MAX))
}

/// Repeats a slow round, because the delay may be the test's own. Returns the last round, and the
/// number of slow ones before it.
pub(super) fn watchdog(spare: &mut Spare) -> Result<(Removal, usize), Fault> {
    let mut repeats = 0;
    loop {
        let removal = watchdog_round(spare)?;
        if !is_slow(&removal) || removal.contains(&None) || repeats + 1 == ROUNDS {
            return Ok((removal, repeats));
        }
        spare.release()?;
        repeats += 1;
    }
}

fn watchdog_round(spare: &mut Spare) -> Result<Removal, Fault> {
    const SHORT_LEASE: Duration = Duration::from_millis(500);
    // The lifetime is so long that only the watchdog can remove the address.
    let add = |spare: &mut Spare| {
        spare
            .add(Detection::Optimistic)
            .and_then(|_| spare.expire_in(120))
    };
    let is_gone = |spare: &Spare| Ok(!spare.is_usable()?);
    let watchdog = spare.start_watchdog()?;
    add(spare)?;
    let end = boot_now() + SHORT_LEASE;
    spare.order(&watchdog, end)?;
    let after_lease = spare.wait(WAIT_MAX, is_gone)?.map(|_| boot_now() - end);

    spare.order(&watchdog, end + Duration::MAX)?;
    spare.release()?;
    add(spare)?;
    drop(watchdog);
    Ok([after_lease, spare.wait(WAIT_MAX, is_gone)?])
}
