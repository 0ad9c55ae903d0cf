//! Plans the forwarding table of direct mode on the VIP owner.
//!
//! ```text
//!   routes, reports, probes --> Planner --Command::Direct--> every node installs it and reports
//!                ^                                                                      |
//!                +----------------------------------------------------------------------+
//! ```
//!
//! Buckets move in one step, because the owner [searches](crate::routing::direct) for the socket of
//! a misdirected packet. Only the set of servers changes in [phases](crate::state::direct::Phase).

mod planner;
mod probes;
mod table;
#[cfg(test)]
mod tests;

pub(crate) use planner::Planner;

use crate::base::id::ServerId;
use crate::base::text::printable;
use crate::state::direct::{Link, Mac};
use serde::Serialize;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// A node's state in direct mode.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct DirectReport {
    /// Why the node can never forward or accept packets, such as its `vip` mode, or empty. This is
    /// reported even if no frontend is direct.
    pub unsupported: String,
    /// Why its kernel rules are missing or outdated at present, or empty.
    pub problem: String,
    /// The number of the last table that this run of the agent has installed.
    pub installed: u64,
    /// Its link for each virtual IP of a direct frontend.
    pub links: Vec<Link>,
    /// The TCP connections of each local server, counted after `installed` was installed. A server
    /// is missing if the count failed.
    pub connections: BTreeMap<ServerId, u32>,
    /// Why clients fail on a local server although the rules are in effect.
    pub faults: BTreeMap<ServerId, String>,
    /// It has been installing a table for long. Its earlier rules are in effect meanwhile.
    pub is_installing: bool,
    /// Like `faults`, for those that leave the server in rotation.
    pub warnings: BTreeMap<ServerId, String>,
}

/// Why clients fail on a local server although the rules are in effect. Each text has the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DirectFault {
    /// The server should get no new clients.
    Major(String),
    /// Few clients fail, and they may fail on every node.
    Minor(String),
}

/// Limit on the bytes of a text in a report or in the table.
const TEXT_MAX: usize = 512;
/// Limit on the links and on the counts in a report.
const ENTRIES_MAX: usize = 1024;
/// Limit on the faults in a report.
const FAULTS_MAX: usize = 32;

impl DirectReport {
    /// Truncates a report from an untrusted sender to the size limits.
    #[must_use]
    pub fn bounded(mut self) -> Self {
        self.unsupported = bounded_text(&self.unsupported);
        self.problem = bounded_text(&self.problem);
        self.links.truncate(ENTRIES_MAX);
        while self.connections.len() > ENTRIES_MAX {
            self.connections.pop_last();
        }
        for texts in [&mut self.faults, &mut self.warnings] {
            let kept = texts.iter().take(FAULTS_MAX);
            *texts = kept.map(|(id, why)| (*id, bounded_text(why))).collect();
        }
        self
    }

    /// Whether the agent confirms that its kernel follows a table.
    fn is_working(&self) -> bool {
        self.installed > 0 && self.problem.is_empty() && self.unsupported.is_empty()
    }
}

/// Makes a text acceptable to the state machine.
fn bounded_text(text: &str) -> String {
    let text = printable(text);
    text[..text.floor_char_boundary(TEXT_MAX)].to_owned()
}

/// Tests whether a server accepts forwarded packets. The VIP owner probes all servers but its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectProbe {
    /// The server's own address.
    pub address: IpAddr,
    /// The links of its node. Empty for a receive-only server, whose MAC address the probe resolves.
    pub links: Vec<Link>,
    /// Each virtual IP with one or more of its direct TCP ports, or `None` if it has only UDP ports.
    pub targets: Vec<(IpAddr, Option<u16>)>,
}

impl DirectProbe {
    /// How long each round of requests waits for an answer, in milliseconds.
    pub const ROUNDS_MS: [u64; 5] = [20, 30, 100, 150, 250];
}

/// The server's MAC address if it accepts all targets and answers ARP for none.
pub type DirectProbeResult = Result<Mac, DirectProbeError>;

/// Why a probe failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectProbeError {
    /// The reason, with its remedy.
    pub text: String,
    /// The VIP owner could not send the probe.
    pub is_local: bool,
}

impl DirectProbeError {
    pub fn of_server(text: impl Into<String>) -> Self {
        let (text, is_local) = (text.into(), false);
        DirectProbeError { text, is_local }
    }

    pub fn local(text: impl Into<String>) -> Self {
        let (text, is_local) = (text.into(), true);
        DirectProbeError { text, is_local }
    }
}
