//! The errors of the kernel's part in direct mode.

use crate::types::VipError;
use std::io;
use std::net::IpAddr;

/// Why a node can never forward or accept packets. Each message follows the node's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DirectUnsupported {
    #[error("its `vip` mode does not manage addresses in the Linux kernel")]
    VipMode,
    #[error("it runs without the nftables fence")]
    NoFence,
}

/// Why a call of [`DirectKernel`](crate::DirectKernel) failed.
#[derive(Debug, thiserror::Error)]
pub enum DirectError {
    #[error("cannot install the rules of direct mode: {0}")]
    Install(InstallError),
    #[error("cannot read the recent clients of direct mode from nftables: {0}")]
    SeenClients(io::Error),
    /// The kernel did not answer a query or did not reset a connection.
    #[error(transparent)]
    Kernel(io::Error),
}

/// Why the rules of a plan are not in effect.
#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    #[error("cannot list the interfaces: {0}")]
    ListInterfaces(io::Error),
    #[error("cannot list the addresses: {0}")]
    ListAddresses(io::Error),
    #[error("the virtual IP {0} has no interface on this node; check `interface` in agent.toml")]
    NoInterface(IpAddr),
    #[error(
        "interface {interface} of the virtual IP {vip} is not an Ethernet interface, which direct mode needs"
    )]
    NotEthernet { interface: String, vip: IpAddr },
    #[error("cannot change the routing rules or the addresses of lo: {0}")]
    Routes(io::Error),
    /// nftables refused the rules, or the agent is stopping.
    #[error(transparent)]
    Rules(#[from] VipError),
}
