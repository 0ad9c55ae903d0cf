//! Records whether this node owns the VIP under a lease, and numbers the drops of the VIP.

use super::pause::SessionPause;
use crate::base::id::Epoch;
use crate::base::time::Instant;
use crate::control::controller::inputs::Inputs;
use crate::control::controller::{Action, DropReason};

/// This node's ownership of the VIP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnerState {
    pub epoch: Epoch,
    /// The lease expires at this instant, unconditionally.
    pub until: Instant,
    pub since: Instant,
    /// This is the node's first ownership since it started, and it began as the only voter.
    pub alone: bool,
    /// The node was ineligible when it took the VIP, but knew of no successor.
    pub last_resort: bool,
}

#[derive(Debug)]
pub struct Ownership {
    holding: Option<OwnerState>,
    has_held: bool,
    has_survived: bool,
    claim_permitted: bool,
    is_unplugged: bool,
    drops: u64,
    pause: SessionPause,
}

impl Ownership {
    pub const fn new() -> Self {
        Ownership {
            holding: None,
            has_held: false,
            has_survived: false,
            claim_permitted: true,
            is_unplugged: false,
            drops: 0,
            pause: SessionPause::new(),
        }
    }

    pub const fn holding(&self) -> Option<OwnerState> {
        self.holding
    }

    /// Whether this node has owned the VIP since it started.
    pub const fn has_held(&self) -> bool {
        self.has_held
    }

    pub const fn is_claim_permitted(&self) -> bool {
        self.claim_permitted
    }

    /// Whether no client could reach this node, so that it is not even a last resort.
    pub const fn is_unplugged(&self) -> bool {
        self.is_unplugged
    }

    pub const fn set_unplugged(&mut self, is_unplugged: bool) {
        self.is_unplugged = is_unplugged;
    }

    /// The number of the latest [`Action::Drop`].
    pub const fn last_drop(&self) -> u64 {
        self.drops
    }

    /// Whether this node has served without quorum since it started.
    pub const fn has_survived(&self) -> bool {
        self.has_survived
    }

    pub const fn note_held_as_survivor(&mut self) {
        (self.has_held, self.has_survived) = (true, true);
    }

    /// Lets running sessions continue after the next drop.
    pub const fn carry_over(&mut self) {
        self.pause.carry_over();
    }

    /// Keeps running sessions through the next drop, which is in favour of a rival.
    pub const fn give_way(&mut self) {
        self.pause.give_way();
    }

    /// Drops the VIP even if this node does not own it, because a handover waits for the drop.
    pub fn hand_over(&mut self, carries_over: bool, actions: &mut Vec<Action>) {
        if carries_over {
            self.pause.carry_over();
        }
        self.holding = None;
        self.drop_addresses(DropReason::Handover, actions);
    }

    pub const fn permit_claim(&mut self, permitted: bool) {
        self.claim_permitted = permitted;
    }

    pub fn release(&mut self, why: DropReason, actions: &mut Vec<Action>) {
        if self.holding.take().is_some() {
            self.drop_addresses(why, actions);
        }
    }

    pub fn drop_addresses(&mut self, why: DropReason, actions: &mut Vec<Action>) {
        self.drops += 1;
        actions.push(Action::Drop {
            why,
            number: self.drops,
            sessions: self.pause.on_drop(why),
        });
    }

    pub fn hold_addresses(&mut self, epoch: Epoch, until: Instant, actions: &mut Vec<Action>) {
        self.pause.on_hold(until);
        actions.push(Action::Hold { epoch, until });
    }

    /// Whether this node has lost the VIP by accident, and knows of no later owner.
    pub fn has_paused_sessions(&self) -> bool {
        self.pause.is_paused()
    }

    pub fn on_step(&mut self, inputs: &Inputs, now: Instant) {
        self.pause.on_step(now, inputs.can_finish());
    }

    /// Has the paused sessions reset once another node owns the VIP.
    pub const fn strand_sessions(&mut self) {
        self.pause.strand();
    }

    pub fn on_other_owner(&mut self, actions: &mut Vec<Action>) {
        if self.pause.on_other_owner() {
            actions.push(Action::ResetSessions);
        }
    }

    /// Acquires the VIP or extends its lease. Returns whether the ownership is new in `epoch`.
    pub fn hold_vip(
        &mut self,
        inputs: &Inputs,
        now: Instant,
        epoch: Epoch,
        until: Instant,
        actions: &mut Vec<Action>,
    ) -> bool {
        if let Some(held) = &mut self.holding
            && held.epoch == epoch
        {
            if until > held.until {
                held.until = until;
                self.hold_addresses(epoch, until, actions);
            }
            return false;
        }
        self.holding = Some(OwnerState {
            epoch,
            until,
            since: now,
            alone: !self.has_held && inputs.other_voters().next().is_none(),
            last_resort: !inputs.own.eligible,
        });
        self.has_held = true;
        self.hold_addresses(epoch, until, actions);
        true
    }
}
