//! The types of kernel mode, beside those that all modes share.

pub use ha_vip::types::*;

/// The oldest version of `nft` that accepts the agent's rulesets.
pub const NFT_MIN: &str = "0.9.8";

/// The fence that is in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ActiveFence {
    /// Stops answering within the lease. The address expires about a second later.
    NftablesAndLifetime,
    /// Stops answering within the lease; the address stays.
    Nftables,
    /// Stops answering 1.00 to 1.28 s after the last refresh.
    Lifetime,
}

impl ActiveFence {
    /// Whether the fence uses nftables lease elements.
    pub fn nftables(self) -> bool {
        self != ActiveFence::Lifetime
    }

    /// Whether addresses are added with a lifetime.
    pub fn lifetime(self) -> bool {
        self != ActiveFence::Nftables
    }
}

/// An interface that carries virtual IPs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interface {
    pub name: String,
    /// Whether the interface is up and has a link.
    pub carrier: bool,
}

/// A program that manages the firewall.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FirewallManager {
    Firewalld,
    Ufw,
}

/// Called once from a background thread. Must not block.
pub type DoneCallback = Box<dyn FnOnce(Result<(), VipError>) + Send>;
