//! Entries of the connection history, which `ha-connection-history` stores.

use crate::base::network::{Network, bits};
use crate::base::time::Timestamp;
use crate::model::{Journal, Protocol};
use crate::routing::close::CloseReason;
use std::net::IpAddr;
use std::sync::Arc;

/// A client's use of a server: one session or, in HTTP mode, the requests of a session that one
/// server connection carries.
///
/// An entry is recorded when it ends. A long one is also recorded while open, so that it survives a
/// node failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalEntry {
    /// Unique within one run of the agent.
    pub session: u64,
    pub protocol: Protocol,
    pub client: IpAddr,
    /// The destination port.
    pub port: u16,
    pub frontend: Arc<str>,
    /// As `BACKEND/SERVER`. `None` if the client got no server.
    pub server: Option<Arc<str>>,
    pub began: Timestamp,
    /// `None` if the session was still open.
    pub end: Option<SessionEnd>,
    /// Bytes from the client.
    pub bytes_in: u64,
    /// Bytes to the client.
    pub bytes_out: u64,
}

/// When and why a session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionEnd {
    pub at: Timestamp,
    pub reason: CloseReason,
}

impl Journal {
    /// Whether the connection history is enabled.
    pub fn is_enabled(&self) -> bool {
        !self.keep.is_zero()
    }

    /// The prefix length with which `client` is recorded.
    pub fn mask_of(&self, client: IpAddr) -> u8 {
        let mask = match client {
            IpAddr::V4(_) => self.mask_v4,
            IpAddr::V6(_) => self.mask_v6,
        };
        mask.min(bits(client))
    }

    /// The network under which `client` is recorded.
    pub fn recorded_as(&self, client: IpAddr) -> Network {
        let client = client.to_canonical();
        Network::of(client, self.mask_of(client))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_address_is_masked() {
        let journal = Journal {
            mask_v4: 24,
            mask_v6: 56,
            ..Journal::default()
        };
        let known = |client: &str| journal.recorded_as(client.parse().unwrap()).to_string();
        assert_eq!(known("10.0.7.21"), "10.0.7.0/24");
        assert_eq!(known("::ffff:10.0.7.21"), "10.0.7.0/24");
        assert_eq!(known("2001:db8:1:2::1"), "2001:db8:1::/56");
        let all = Journal::default().recorded_as([10, 0, 7, 21].into());
        assert_eq!(all.to_string(), "10.0.7.21");
    }
}
