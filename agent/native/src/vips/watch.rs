//! Asks during a drill which machine answers ARP for a VIP.
//!
//! Windows returns one answer to each request, so a second machine shows only if it is sometimes
//! the quicker one. Announcements are invisible.

use super::shared::Shared;
use crate::neighbours;
use ha_os::boot_now;
use ha_packet::sync::lock;
use ha_segment::ArpAnswer;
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
    loop {
        let next = boot_now() + INTERVAL;
        let asked = (!is_owner())
            .then(|| neighbours::claims(&shared.stack, std::slice::from_ref(vip), INTERVAL));
        let claims = asked.filter(|_| !is_owner()).transpose()?;
        let answers = claims.into_iter().flatten().map(|(_, mac)| ArpAnswer {
            mac,
            is_announcement: false,
        });
        if !report(&Vec::from_iter(answers)) {
            return Ok(());
        }
        std::thread::sleep(next.saturating_since(boot_now()));
    }
}
