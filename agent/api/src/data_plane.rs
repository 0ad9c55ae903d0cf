//! What the control API needs from the component that forwards client traffic.

use ha_core::base::id::ServerId;
use ha_core::base::time::Instant;
use ha_core::routing::proxy_stats::{ProxyCounters, SessionFilter, SessionInfo};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// This node's data plane. No method waits for the network or a disk.
pub trait DataPlane: Send + Sync {
    /// The counters since the agent started.
    fn counters(&self) -> ProxyCounters;
    /// The totals of packet mode, by name. Empty in the other modes.
    fn packet_events(&self) -> Vec<(&'static str, u64)>;
    /// Resets the peak values among the counters.
    fn reset_peaks(&self);
    /// By frontend: the client with the most open sessions, and their number.
    fn heaviest(&self) -> BTreeMap<String, (IpAddr, u64)>;
    /// The client of each open session.
    fn open_clients(&self) -> Vec<IpAddr>;
    /// Up to `limit` matching sessions, and the number of all matches.
    fn sessions(&self, filter: SessionFilter, limit: usize) -> (Vec<SessionInfo>, usize);
    /// Whether the sessions from before this time have at most paused.
    fn has_kept_sessions_since(&self, _: Instant) -> bool {
        false
    }
    /// The number of sessions that `end_sessions` would close.
    fn count_sessions(&self, id: Option<u64>, server: Option<ServerId>) -> usize;
    /// Closes the sessions that match `id` and `server`, and returns their number.
    fn end_sessions(&self, id: Option<u64>, server: Option<ServerId>) -> usize;
}
