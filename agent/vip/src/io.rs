//! The access to the network that the probes need.

use crate::frames::Mac;
use std::io;
use std::time::Duration;

/// An Ethernet interface.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Nic {
    /// Its number in the [`FrameIo`].
    pub index: u32,
    pub mac: Mac,
}

/// Sends frames, and receives at least ARP and neighbour advertisements. It delivers
/// no frame that arrived before its creation. Times count from boot.
pub trait FrameIo {
    fn now(&self) -> Duration;
    /// Whether an adapter of this machine has this address.
    fn is_own(&self, mac: Mac) -> bool;
    /// Sends a frame whose sender is not a VIP.
    fn send(&self, nic: Nic, frame: &[u8]) -> io::Result<()>;
    /// Waits up to `timeout` for a frame, and returns it with its interface. May return early.
    fn receive(&self, timeout: Duration) -> io::Result<Option<(u32, Vec<u8>)>>;
}

/// Returns the next frame from another machine, or `None` at `end`.
pub(crate) fn next(io: &dyn FrameIo, end: Duration) -> io::Result<Option<(u32, Vec<u8>)>> {
    /// A thread that was delayed still reads what has arrived, but a flood cannot keep it for long.
    const OVERTIME: Duration = Duration::from_millis(100);
    while io.now() < end + OVERTIME {
        let left = end.saturating_sub(io.now());
        match io.receive(left)? {
            Some((index, frame))
                if crate::frames::source(&frame).is_some_and(|mac| !io.is_own(mac)) =>
            {
                return Ok(Some((index, frame)));
            }
            None if left.is_zero() => break,
            _ => {}
        }
    }
    Ok(None)
}
