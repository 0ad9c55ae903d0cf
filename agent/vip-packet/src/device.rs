//! What the devices of Linux and Windows have in common.
//!
//! Each `platform` module has these items:
//!
//! - `driver` and `settings` describe the capture driver and an adapter's settings.
//! - `adapters` and `neighbours` read the system's tables, and `Watcher` reports their changes.
//! - `open` returns a `Capture` and a `Transmitter` for all ARP frames and the packets to the VIPs.

use std::io;
use std::ops::Range;
use std::time::Duration;

/// The longest wait for a frame, after which a reader checks whether it should stop.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// The size of the system's queue of received frames. It overflows instead of growing.
pub(crate) const CAPTURE_BUFFER: usize = 8 << 20;
/// Ethernet's minimum without the frame check sequence. Not every driver pads shorter frames.
const FRAME_MIN: usize = 60;

/// The component that captures and sends frames.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Driver {
    /// Its name and version.
    pub description: String,
    /// Whether only administrators may use it. `None` where that is unknown or does not apply.
    pub admin_only: Option<bool>,
}

/// Frames that wait to be sent, in one allocation.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Batch {
    /// Appends the frame that consists of `parts`.
    pub(crate) fn push(&mut self, parts: &[&[u8]]) {
        let start = self.bytes.len();
        for part in parts {
            self.bytes.extend_from_slice(part);
        }
        let end = self.bytes.len().max(start + FRAME_MIN);
        self.bytes.resize(end, 0);
        self.ends.push(end);
    }

    pub(crate) fn frames(&self) -> impl DoubleEndedIterator<Item = &[u8]> + ExactSizeIterator {
        (0..self.count()).map(|index| &self.bytes[self.place(index)])
    }

    /// # Panics
    /// There is no frame at `index`.
    pub(crate) fn remove(&mut self, index: usize) {
        let length = self.bytes.drain(self.place(index)).len();
        self.ends.remove(index);
        for end in &mut self.ends[index..] {
            *end -= length;
        }
    }

    fn place(&self, index: usize) -> Range<usize> {
        index.checked_sub(1).map_or(0, |before| self.ends[before])..self.ends[index]
    }

    pub(crate) fn count(&self) -> usize {
        self.ends.len()
    }

    pub(crate) fn size(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.ends.clear();
    }
}

/// The result of sending a batch. Frames that are not counted here were stopped by the fence.
#[derive(Debug, Default)]
pub(crate) struct Sent {
    pub(crate) sent: usize,
    pub(crate) failed: usize,
    /// The cause of the last failure.
    pub(crate) error: Option<io::Error>,
}

impl Sent {
    pub(crate) fn record(&mut self, frames: usize, result: io::Result<()>) {
        match result {
            Ok(()) => self.sent += frames,
            Err(error) => {
                self.failed += frames;
                self.error = Some(error);
            }
        }
    }
}

/// The time since a frame received its wall clock timestamp.
pub(crate) fn age(now_ms: u64, seconds: u64, microseconds: u64) -> Duration {
    let stamp = seconds.saturating_mul(1000);
    Duration::from_millis(now_ms.saturating_sub(stamp.saturating_add(microseconds / 1000)))
}
