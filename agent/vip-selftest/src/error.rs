//! The errors that end the command without a verdict.

use crate::verdicts::CHOOSE_ANOTHER;
use crate::{native, transfer};
use ha_core::base::network::Network;
use ha_vip_packet::measure::TargetError;
use std::io;
use std::net::Ipv4Addr;

/// Why the test has no result. A failed check is a result.
#[derive(Debug, thiserror::Error)]
pub enum SelftestError {
    #[error("--neighbour and --peer-of belong to the test of native mode: add --vip native")]
    NeedsNativeMode,
    #[error(
        "--connect and --adapter-restart belong to the test of packet mode: remove them, or remove --vip native"
    )]
    NeedsPacketMode,
    #[error("native mode needs Windows, also on the peer: run this command on a Windows server")]
    NeedsWindows,
    #[error("pass a spare address with --address")]
    NoAddress,
    #[error("{why}: {}", CHOOSE_ANOTHER)]
    UnusableAddress { why: TargetError },
    #[error("cannot resolve the peer {name:?}: {why}; pass its IPv4 address to --peer")]
    UnresolvedPeer { name: String, why: io::Error },
    #[error("the peer {peer} is this machine or the spare address: pass another machine to --peer")]
    PeerIsLocal { peer: Ipv4Addr },
    #[error("{host} is the peer: pass a third machine to --neighbour")]
    NeighbourIsPeer { host: Ipv4Addr },
    #[error("{host} is not another machine in {subnet}: pass one to {option}")]
    NotOnLink {
        host: Ipv4Addr,
        subnet: Network,
        option: &'static str,
    },
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("cannot create the report {shown}: {error}; name a new file with --report")]
    CreateReport { shown: String, error: io::Error },
    #[error("{text}cannot write the report {shown}: {error}")]
    WriteReport {
        text: String,
        shown: String,
        error: io::Error,
    },
    #[error("the test was interrupted")]
    Interrupted,
    #[error(
        "the transfer with {spare} failed: {fault}. Check that `ha-agent selftest --address {spare}` runs with this machine as its --peer, and read its report"
    )]
    Transfer {
        spare: Ipv4Addr,
        fault: transfer::Fault,
    },
    #[error(transparent)]
    NativePeer(#[from] native::PeerError),
}
