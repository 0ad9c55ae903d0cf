//! The lease clock: `CLOCK_BOOTTIME`, which keeps counting while the machine is suspended.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// Time since boot, suspended time included.
pub fn boot_now() -> Duration {
    read(ClockId::Boottime)
}

/// What the kernel's wall clock will show at this boot time, unless it steps.
pub(crate) fn wall_time_at(boot_time: Duration) -> Duration {
    // In this order, a delay between the readings makes the result early, and never late.
    let wall = read(ClockId::Realtime);
    (wall + boot_time).saturating_sub(boot_now())
}

fn read(clock: ClockId) -> Duration {
    let now = clock_gettime(clock);
    Duration::new(
        u64::try_from(now.tv_sec).unwrap_or(0),
        u32::try_from(now.tv_nsec).unwrap_or(0),
    )
}
