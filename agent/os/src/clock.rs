//! The machine's clocks, and a timer on the clock that leases use.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(windows)]
mod windows;

#[cfg(target_os = "linux")]
use linux as platform;
#[cfg(windows)]
use windows as platform;

pub use platform::{Timer, awake_now, boot_now, is_synchronised, local_offset};

use ha_core::base::expiry_clock::ExpiryClock;
use ha_core::base::time::Timestamp;
use std::sync::LazyLock;
use std::time::{SystemTime, UNIX_EPOCH};

static EXPIRY_CLOCK: LazyLock<ExpiryClock> = LazyLock::new(ExpiryClock::default);

/// Unix time for sticky sessions and the connection history: see [`ExpiryClock`].
pub fn expiry_now() -> Timestamp {
    EXPIRY_CLOCK.read(boot_now(), wall_now())
}

/// Whether the last result of [`expiry_now`] is safe to delete data by.
pub fn is_expiry_confirmed() -> bool {
    EXPIRY_CLOCK.is_confirmed(boot_now())
}

/// Unix time. It can jump, so use [`boot_now`] to measure durations.
#[allow(
    clippy::disallowed_methods,
    reason = "all other code reads the wall clock through this function"
)]
pub fn wall_now() -> Timestamp {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    Timestamp(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}
