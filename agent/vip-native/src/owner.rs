//! Keeps the address table in step with the lease.

use crate::lifetime;
use crate::plan::Placed;
use crate::stack::{AddressEntry, AddressState, Binding, Detection, IpStack};
use ha_core::base::time::Instant;
use ha_core::model::native::REACHABLE_WITHIN;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

/// Each renewal notifies the programs that watch addresses, so it must gain this much time.
pub const RENEWAL_GAIN: Duration = Duration::from_millis(400);
/// The wait before a duplicate address is added again.
const DUPLICATE_RETRY: Duration = Duration::from_secs(1);

/// The permission to have the addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lease {
    pub(crate) until: Instant,
    pub(crate) detection: Detection,
}

/// The state of the addresses after a step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub(crate) usable: BTreeSet<Binding>,
    /// Found to be duplicates, unless the next detection has passed or is overdue.
    pub(crate) duplicates: BTreeSet<Binding>,
    /// Expired, or removed by another program or an adapter reset, and added again.
    pub(crate) restored: Vec<Binding>,
    /// Present as static addresses, which the agent leaves alone.
    pub(crate) foreign: BTreeSet<Binding>,
    /// Windows reports no lifetime for an address that the agent has added.
    pub(crate) lacks_lifetime: bool,
    pub(crate) failure: Option<String>,
}

impl Outcome {
    fn succeeded(&mut self, verb: &str, binding: Binding, result: io::Result<()>) -> bool {
        let Err(error) = result else { return true };
        let remedy = match error.kind() {
            io::ErrorKind::PermissionDenied => {
                "run the agent as its service or as an administrator"
            }
            _ => "check the adapter with `Get-NetIPAddress`",
        };
        self.failure = Some(format!(
            "cannot {verb} the virtual IP {}: {error}; {remedy}",
            binding.address
        ));
        false
    }
}

/// The addresses that this agent is responsible for.
#[derive(Debug, Default)]
pub(crate) struct Owner {
    /// The addresses that may be in the table, with the ends of their lifetimes.
    assigned: BTreeMap<Binding, Instant>,
    /// When each duplicate address may be added again.
    duplicates: BTreeMap<Binding, Instant>,
    /// The addresses that have been usable since they were last added under this lease.
    served: BTreeSet<Binding>,
}

impl Owner {
    pub(crate) fn assigned(&self) -> impl Iterator<Item = Binding> {
        self.assigned.keys().copied()
    }

    /// Adds and renews the addresses under a valid lease, and removes all others.
    pub(crate) fn step(
        &mut self,
        stack: &dyn IpStack,
        clock: &dyn Fn() -> Instant,
        placed: &[Placed],
        lease: Option<Lease>,
    ) -> Outcome {
        let mut outcome = Outcome::default();
        let valid_lease = || lease.filter(|lease| clock() < lease.until);
        let is_wanted = |binding: &Binding| {
            valid_lease().is_some() && placed.iter().any(|p| p.binding == *binding)
        };
        // The fence must not wait for the table.
        self.remove_unwanted(stack, &is_wanted, &mut outcome);
        match stack.addresses() {
            Ok(table) => {
                for vip in placed {
                    let copies = table
                        .iter()
                        .filter(|e| e.binding.address == vip.binding.address);
                    for left_over in copies.filter(|entry| entry.is_managed()) {
                        self.assigned.entry(left_over.binding).or_default();
                    }
                    if let Some(lease) = valid_lease() {
                        let entry = table.iter().find(|entry| entry.binding == vip.binding);
                        self.keep(stack, clock, (vip, entry), lease, &mut outcome);
                    }
                }
            }
            // The plan reports this error on a standby, and needs no hold-down.
            Err(_) if lease.is_none() => {}
            Err(error) => outcome.failure = Some(format!("cannot list the IP addresses: {error}")),
        }
        // A call may have outlasted the lease.
        self.remove_unwanted(stack, &is_wanted, &mut outcome);
        outcome.usable.retain(is_wanted);
        let recent = self
            .duplicates
            .iter()
            .filter(|(_, retry_at)| clock() < **retry_at + REACHABLE_WITHIN);
        outcome.duplicates = recent.map(|(binding, _)| *binding).collect();
        outcome
    }

    fn remove_unwanted(
        &mut self,
        stack: &dyn IpStack,
        is_wanted: &dyn Fn(&Binding) -> bool,
        outcome: &mut Outcome,
    ) {
        self.duplicates.retain(|binding, _| is_wanted(binding));
        self.served.retain(is_wanted);
        self.assigned.retain(|binding, _| {
            is_wanted(binding) || !outcome.succeeded("remove", *binding, stack.remove(*binding))
        });
    }

    fn keep(
        &mut self,
        stack: &dyn IpStack,
        clock: &dyn Fn() -> Instant,
        (vip, entry): (&Placed, Option<&AddressEntry>),
        lease: Lease,
        outcome: &mut Outcome,
    ) {
        let (binding, now) = (vip.binding, clock());
        let lifetime = lifetime::seconds(now, lease.until);
        let end_of = |seconds: u32| clock() + Duration::from_secs(seconds.into());
        let Some(entry) = entry else {
            let retry_at = self.duplicates.get(&binding).copied();
            let Some(seconds) = lifetime.filter(|_| retry_at <= Some(now)) else {
                return;
            };
            // An optimistic address would take clients from the other machine at each attempt.
            let detection = retry_at.map_or(lease.detection, |_| Detection::Ordinary);
            if outcome.succeeded(
                "add",
                binding,
                stack.add(binding, vip.prefix, seconds, detection),
            ) {
                let old_end = self.assigned.insert(binding, end_of(seconds));
                if self.served.remove(&binding) || old_end > Some(now) {
                    outcome.restored.push(binding);
                }
            }
            return;
        };
        let Some(expires) = self.assigned.get_mut(&binding) else {
            outcome.foreign.insert(binding);
            return;
        };
        let is_too_long = lifetime::is_too_long(*expires, lease.until);
        if entry.state == AddressState::Duplicate {
            self.duplicates.insert(binding, now + DUPLICATE_RETRY);
            // A conflict has its own event.
            self.served.remove(&binding);
        }
        if matches!(entry.state, AddressState::Duplicate | AddressState::Invalid)
            || (is_too_long && lifetime.is_none())
        {
            if outcome.succeeded("remove", binding, stack.remove(binding)) {
                self.assigned.remove(&binding);
            }
            return;
        }
        if let Some(seconds) = lifetime
            && (is_too_long || end_of(seconds) >= *expires + RENEWAL_GAIN)
            && outcome.succeeded("renew", binding, stack.renew(binding, seconds))
        {
            *expires = end_of(seconds);
        }
        outcome.lacks_lifetime |= entry.lifetime.is_none();
        if entry.state == AddressState::Usable {
            self.duplicates.remove(&binding);
            self.served.insert(binding);
            outcome.usable.insert(binding);
        }
    }
}

#[cfg(test)]
mod tests;
