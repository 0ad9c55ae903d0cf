//! Tests native mode: takes the measurements in order, and records the verdict on each.
//!
//! Everything here blocks. An interruption ends the current wait, so the cleanup always runs.

mod local;
mod moves;
mod peer;
mod ping;
mod spare;
mod verdicts;

use crate::progress;
use crate::report::{Check, Report};
use ha_setup::preflight::CheckOutcome;
use ha_vip_packet::measure::Target;
use peer::Peer;
use spare::{Fault, Spare};
use std::net::Ipv4Addr;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The other machines of a test.
#[derive(Clone, Copy)]
pub(crate) struct Others {
    /// Takes turns with this machine in owning the address.
    pub(crate) peer: Option<Ipv4Addr>,
    /// Answers pings, and so reveals its ARP entry for the address.
    pub(crate) neighbour: Option<Ipv4Addr>,
    /// How long the peer may take to start.
    pub(crate) wait: Duration,
}

pub(crate) fn run(target: &Target, others: Others, report: &mut Report, stop: &CancellationToken) {
    let spare = match Spare::open(target, stop) {
        Ok(spare) => spare,
        Err(fault) => return report.set(Check::Adapter, verdicts::fault(&fault)),
    };
    let found = format!("{} is connected", target.interface());
    report.set(Check::Adapter, CheckOutcome::ok(found));
    let mut test = Test { spare, report };
    test.run(others);
    if test.spare.is_reserved() {
        let outcome = verdicts::cleanup(target.spare, test.spare.release());
        test.report.set(Check::Cleanup, outcome);
    }
}

/// Why this machine has failed as the peer of a test.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    #[error("{0}: {remedy}", remedy = verdicts::remedy(.0))]
    Request(#[from] Fault),
    #[error("{0}: {remedy}", remedy = verdicts::removal(*.1))]
    Cleanup(Fault, Ipv4Addr),
}

/// Follows the requests of the test that runs on `tester`.
pub(crate) fn run_as_peer(
    target: &Target,
    tester: Ipv4Addr,
    wait: Duration,
    stop: &CancellationToken,
) -> Result<(), PeerError> {
    let mut spare = Spare::open(target, stop)?;
    progress(&format!(
        "Waiting up to {} s for the test on {tester}. This machine then owns {} a few times.",
        wait.as_secs(),
        target.spare
    ));
    let served = peer::serve(&mut spare, tester, wait);
    spare
        .release()
        .map_err(|fault| PeerError::Cleanup(fault, target.spare))?;
    Ok(served?)
}

struct Test<'a> {
    spare: Spare<'a>,
    report: &'a mut Report,
}

impl Test<'_> {
    /// Returns `None` if the test has ended early.
    fn run(&mut self, others: Others) -> Option<()> {
        self.step(
            Check::Address,
            "Checking that the address is unused",
            |spare| {
                spare.reserve()?;
                Ok(crate::verdicts::address(spare.target.spare, Ok(None)))
            },
        )?;
        self.step(
            Check::Detection,
            "Adding the address with duplicate address detection",
            |spare| local::detection(spare).map(verdicts::detection),
        )?;
        self.step(
            Check::Renewal,
            "Renewing the lifetime with an open connection",
            |spare| local::renewal(spare).map(verdicts::renewal),
        )?;
        self.step(
            Check::Expiry,
            "Letting the lifetime expire several times",
            |spare| {
                let rounds = local::expiry(spare)?;
                Ok(verdicts::expiry(&rounds, local::stays_if_abandoned(spare)?))
            },
        )?;
        self.step(
            Check::Watchdog,
            "Letting the watchdog process remove the address",
            |spare| local::watchdog(spare).map(verdicts::watchdog),
        )?;
        let mut peer = self.meet(others);
        if let Some(peer) = &mut peer {
            self.step(
                Check::Fence,
                "Letting the peer observe an expiry",
                |spare| moves::fence(spare, peer).map(verdicts::fence),
            )?;
            self.step(
                Check::Announce,
                "Moving the address with only Windows' gratuitous ARP",
                |spare| moves::announce(spare, peer, others.neighbour).map(verdicts::announce),
            )?;
        }
        // The remaining steps start the agent's threads, which remove an address that has no lease.
        self.step(
            Check::Takeover,
            "Taking the address as after a failover",
            |spare| local::takeover(spare).map(verdicts::takeover),
        )?;
        if let Some(peer) = &mut peer {
            self.step(
                Check::Move,
                "Moving the address as the agent does",
                |spare| moves::moved(spare, peer, others.neighbour).map(verdicts::moved),
            )?;
            self.step(
                Check::Duplicate,
                "Taking the address while the peer still has it",
                |spare| moves::duplicate(spare, peer).map(verdicts::duplicate),
            )?;
        }
        Some(())
    }

    /// Runs one measurement and removes the address. Only a [`Fault`] ends the test.
    fn step(
        &mut self,
        check: Check,
        what: &str,
        mut measure: impl FnMut(&mut Spare) -> Result<CheckOutcome, Fault>,
    ) -> Option<()> {
        let mut repeats = 0..2;
        let result = loop {
            self.spare.check_interruption().ok()?;
            progress(&format!("{what}..."));
            match (measure(&mut self.spare), self.spare.release()) {
                (Err(Fault::Paused), Ok(())) if repeats.next().is_some() => {}
                (result, released) => break released.and(result),
            }
        };
        match result {
            Ok(outcome) => {
                self.report.set(check, outcome);
                return Some(());
            }
            Err(Fault::Interrupted) => {}
            Err(fault @ Fault::InUse(_)) => {
                self.report.set(Check::Address, verdicts::fault(&fault))
            }
            Err(fault) => self.report.set(check, verdicts::fault(&fault)),
        }
        None
    }

    fn meet(&mut self, others: Others) -> Option<Peer> {
        let Some(address) = others.peer else {
            let checks = [
                Check::Peer,
                Check::Fence,
                Check::Announce,
                Check::Move,
                Check::Duplicate,
            ];
            self.report
                .skip(&checks, "not run: add --peer with another Windows server");
            return None;
        };
        let Target { spare, own, .. } = self.spare.target;
        progress(&format!(
            "Run this command as an administrator on {address} within {} s:\n\n    ha-agent selftest --vip native --address {spare} --peer-of {own}\n",
            others.wait.as_secs()
        ));
        let mut peer = None;
        self.step(Check::Peer, "Waiting for the peer", |spare| {
            peer = Some(Peer::meet(spare, address, others.wait)?);
            Ok(CheckOutcome::ok(format!(
                "{address} takes part in the test"
            )))
        })?;
        peer
    }
}
