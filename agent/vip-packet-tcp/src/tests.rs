//! Tests with a virtual clock and a peer in memory. Each run is determined by its seed.
#![allow(clippy::unwrap_used)]

mod client;
mod closing;
mod hostile;
mod losses;
mod network;
mod resources;
mod transfers;

use std::sync::LazyLock;
use std::time::Duration;

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

const fn secs(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// The bytes at `position` of every stream, at most 64 KiB. The period is a prime.
fn pattern(position: i64, len: usize) -> &'static [u8] {
    const PERIOD: usize = 65_521;
    static BYTES: LazyLock<Vec<u8>> = LazyLock::new(|| {
        let mut random = Random(0);
        let period: Vec<_> = (0..PERIOD).map(|_| random.below(256) as u8).collect();
        period.repeat(3)
    });
    &BYTES[position as usize % PERIOD..][..len]
}

/// `quick` seeds, or twenty times as many with `HA_FULL=1`.
fn seeds(quick: u64) -> std::ops::Range<u64> {
    let full = std::env::var_os("HA_FULL").is_some_and(|value| value == "1");
    0..if full { quick * 20 } else { quick }
}

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ z >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ z >> 31) % limit
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize]
    }
}
