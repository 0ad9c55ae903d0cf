//! How long each kind of event may keep a device waiting.
//!
//! The figures are those of the README and the manual. Only the times of the checks come from the
//! profile. The others are literal, so that a slower product fails the judge.

use super::Setup;
use ha_core::base::units::millis;
use ha_core::model::{Check, Timing};

/// Added once to each wait: the device's pause before a retry, and a second for the manual's "about".
/// It is the whole bound of an event that is no [`Cause`], such as a planned move.
pub(super) const MARGIN: u64 = super::devices::RETRY_AFTER + 1000;

/// A reason for which a device may wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    /// The VIP owner has failed, and the others have a quorum.
    Failover,
    /// A node must first listen for another owner, because there is or was no quorum.
    Takeover,
    /// The VIP moves while each flush takes 1.2 s.
    SlowElection,
    /// The VIP owner can open no connection.
    Shortage,
    /// The machine of the device's server is silent, and the device has no session there.
    SilentServer,
    /// The same, and the device has a session there.
    SilentServerInUse,
    /// The same, and the device only waits on an open connection.
    SilentConnection,
    /// A server has failed, and every other one that is ready may still be warming up.
    WarmingSpare,
    /// The former owner that has the device's connection is silent.
    SilentFormerOwner,
    /// The same, and the connection may be a job.
    JobOnSilentFormerOwner,
    /// The port is closed, and no agent reports that the whole application has stopped.
    ClosedPort,
    /// The same, and the device gives up before the last retry.
    ClosedPortDeadline,
    /// The application listens, but neither accepts nor reads.
    StalledApplication,
    /// The application passes its checks, and answers nobody.
    HungApplication,
    /// The only servers that can serve have just returned.
    Recovery,
}

impl Setup {
    pub(super) fn bound(&self, cause: Cause) -> u64 {
        let by_timing = |lan, wan| if self.timing == Timing::Lan { lan } else { wan };
        match cause {
            // docs/tasks/change-the-timing.md.
            Cause::Failover => by_timing(300, 2000),
            Cause::Takeover => by_timing(3000, 6000),
            Cause::SlowElection => 12_000,
            // docs/outages/cannot-open-connections.md.
            Cause::Shortage => 10_000,
            // docs/reference/server-failures.md#a-frozen-or-dead-machine.
            Cause::SilentServer => by_timing(1000, 3000),
            Cause::SilentServerInUse | Cause::WarmingSpare => 5000,
            // 12 s, and a second review of a job.
            Cause::SilentConnection => 13_000,
            // The VIP owner then resets its clients. It waits for a job as for one on a silent server.
            Cause::SilentFormerOwner => 2000,
            Cause::JobOnSilentFormerOwner => 12_000,
            // docs/reference/server-failures.md#retries: three, 1 s or one connect timeout apart.
            Cause::ClosedPort if self.has_firewall => 15_000,
            Cause::ClosedPort => 3000,
            // The port's deadline, and the rest of the attempt that began before it.
            Cause::ClosedPortDeadline if self.has_firewall => 8000,
            Cause::ClosedPortDeadline => 6000,
            // docs/reference/health-checks.md.
            Cause::StalledApplication => self.time_to_fall(),
            Cause::Recovery => self.time_to_rise(),
            // docs/reference/hung-applications.md.
            Cause::HungApplication => 30_000,
        }
    }

    /// How long the checks take to mark a server down: 30 s in most profiles.
    pub(super) fn time_to_fall(&self) -> u64 {
        let time = |check: &Check| millis((check.inter + check.timeout) * check.fall.into());
        self.checks().map(time).max().unwrap_or_default()
    }

    /// How long they take to mark it up: 15 s in most profiles.
    fn time_to_rise(&self) -> u64 {
        let time = |check: &Check| millis(check.timeout + check.downinter * check.rise.into());
        self.checks().map(time).max().unwrap_or_default()
    }

    /// For how long an event can still change verdicts and alerts. This is no bound on a wait.
    pub(super) fn aftermath(&self) -> u64 {
        self.time_to_fall().max(self.time_to_rise()) + self.bound(Cause::Takeover) + MARGIN
    }
}
