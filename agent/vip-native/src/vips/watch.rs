//! Asks during a drill which machine answers ARP for a VIP.
//!
//! Windows returns one answer to each request, so a second machine shows only if it is sometimes
//! the quicker one, or if the new owner finds its address Duplicate. Announcements are invisible.

use super::shared::Shared;
use super::state::State;
use crate::neighbours;
use crate::stack::Binding;
use ha_core::base::sync::lock;
use ha_os::boot_now;
use ha_vip::ArpAnswer;
use ha_vip::frames::Mac;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

/// An unanswered request occupies a thread for 3 s. A late answer is dropped, because it could
/// follow the next owner's.
const INTERVAL: Duration = Duration::from_millis(250);

pub fn run(
    shared: &Shared,
    address: IpAddr,
    report: &mut dyn FnMut(&[ArpAnswer]) -> bool,
) -> io::Result<()> {
    let plan = lock(&shared.state).plan.clone().unwrap_or_default();
    let vip = plan
        .placed
        .iter()
        .find(|vip| vip.binding.address == address);
    let vip = vip.ok_or_else(|| io::Error::other("no network adapter is on its subnet"))?;
    // Windows does not ask for an address that it has.
    let is_owner = || lock(&shared.state).lease.is_some();
    let mut last = Mac::default();
    loop {
        let next = boot_now() + INTERVAL;
        let asked = (!is_owner())
            .then(|| neighbours::claims(&shared.stack, std::slice::from_ref(vip), INTERVAL));
        let claims = asked.filter(|_| !is_owner()).transpose()?;
        let answer = claims.into_iter().flatten().next().map(|(_, mac)| mac);
        last = answer.unwrap_or(last);
        let answer = answer.or_else(|| rival(&lock(&shared.state), vip.binding, last));
        let answers = answer.map(|mac| ArpAnswer {
            mac,
            is_announcement: false,
        });
        if !report(&Vec::from_iter(answers)) {
            return Ok(());
        }
        std::thread::sleep(next.saturating_since(boot_now()));
    }
}

/// The machine that has made the address Duplicate. Until it is known, it is the `last` to answer.
fn rival(state: &State, vip: Binding, last: Mac) -> Option<Mac> {
    let claim = state
        .claims
        .iter()
        .find(|(address, _)| *address == vip.address);
    state
        .outcome
        .duplicates
        .contains(&vip)
        .then(|| claim.map_or(last, |(_, mac)| *mac))
}
