//! One node: the product's controller and lease grant, a local clock and the kernel's VIP entry.

use ha_core::base::id::{Epoch, NodeId};
use ha_core::base::time::{Instant, Timestamp};
use ha_core::control::controller::{Action, Controller, ControllerSettings, Event, NodeReport};
use ha_core::control::lease::VoterGrant;
use ha_core::model::Role;
use std::time::Duration;

/// The failover timeout.
pub const FAILOVER_TIMEOUT: Duration = Duration::from_millis(300);

pub struct Running {
    pub controller: Controller,
    pub grant: VoterGrant,
    /// Events are deferred until this time, in global microseconds.
    pub paused_until: u64,
}

pub struct Node {
    pub id: NodeId,
    /// Local microseconds per million global ones.
    pub rate: u64,
    /// `None` while the agent is down.
    pub running: Option<Running>,
    /// Until when its kernel answers, in global microseconds, and in which epoch.
    pub kernel: Option<(u64, Epoch)>,
    /// The term of its vote on disk.
    pub durable_term: u64,
    /// Four fifths of the failover timeout, unless a planted bug changes it.
    pub lease: Duration,
    /// The controller's next deadline, in global microseconds.
    pub wake: u64,
}

/// The shortest interval between ticks, in microseconds.
const MIN_TICK_US: u64 = 1000;

impl Node {
    /// Converts a global time to the node's clock.
    pub const fn local(&self, global_us: u64) -> Instant {
        Instant((global_us as u128 * self.rate as u128 / 1000) as u64)
    }

    /// How long a local duration takes in global microseconds.
    pub const fn global(&self, local: Duration) -> u64 {
        local.as_nanos() as u64 * 1000 / self.rate
    }

    /// Starts the agent. With `quiet`, it waits out an earlier lease grant.
    pub fn start(&mut self, now: u64, quiet: bool) {
        let local = self.local(now);
        let settings = ControllerSettings {
            lease: self.lease,
            ..ControllerSettings::of(self.id, Role::Server, FAILOVER_TIMEOUT)
        };
        let mut controller = Controller::new(settings, local);
        controller.step(
            local,
            Timestamp(0),
            Event::Own(
                NodeReport {
                    eligible: true,
                    ..NodeReport::default()
                }
                .into(),
            ),
        );
        let grant = if quiet {
            VoterGrant::starting(local, FAILOVER_TIMEOUT, self.durable_term)
        } else {
            VoterGrant::starting(Instant::ZERO, FAILOVER_TIMEOUT, self.durable_term)
        };
        self.running = Some(Running {
            controller,
            grant,
            paused_until: 0,
        });
        self.wake = now;
    }

    pub fn is_awake(&self, now: u64) -> bool {
        self.running.as_ref().is_some_and(|r| r.paused_until <= now)
    }

    pub fn is_due(&self, now: u64) -> bool {
        self.wake <= now && self.is_awake(now)
    }

    /// The node's next deadline, including `also`, or `None` while its agent is down.
    pub fn next_change(&self, now: u64, also: u64) -> Option<u64> {
        let wakes = self
            .running
            .as_ref()
            .map(|r| self.wake.min(also).max(r.paused_until))?;
        let silent = self
            .kernel
            .map(|(until, _)| until)
            .filter(|until| *until > now);
        Some(silent.map_or(wakes, |at| at.min(wakes)))
    }

    pub fn feed(&mut self, now: u64, event: Event) -> Vec<Action> {
        let local = self.local(now);
        let Some(r) = &mut self.running else {
            return Vec::new();
        };
        let actions = r.controller.step(local, Timestamp(now / 1000), event);
        let wait = r.controller.next_deadline(local).saturating_since(local);
        self.wake = now + (self.global(wait) + 1).max(MIN_TICK_US);
        actions
    }

    /// The epoch in which its kernel answers for the VIP.
    pub fn answers(&self, now: u64) -> Option<Epoch> {
        self.kernel
            .filter(|(until, _)| *until > now)
            .map(|(_, epoch)| epoch)
    }
}
